//! Connects to a bucket of Google Cloud Storage.

use super::connection::Connection;
use super::environment::read_file;
use super::silence::{Impatient, LIMIT};
use super::{Environment, StoreError, error, http};
use object_store::gcp::GoogleCloudStorageBuilder;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;

/// The variables that name a key file.
const KEY_FILES: [&str; 3] =
    ["GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH", "GOOGLE_APPLICATION_CREDENTIALS"];
/// In the home directory: the one that counts without them.
const OF_GCLOUD: &str = ".config/gcloud/application_default_credentials.json";

/// A variable for gcloud's file, if that is what logs in.
pub(super) fn file_of_gcloud(environment: &Environment) -> Vec<(&'static str, String)> {
    let mut logins = KEY_FILES.iter().chain(&["GOOGLE_SERVICE_ACCOUNT_KEY", "GOOGLE_BEARER_TOKEN"]);
    let has_login = logins.any(|name| environment.get(name).is_some());
    let file = environment.home.as_ref().map(|home| home.join(OF_GCLOUD));
    let file = file.filter(|file| !has_login && file.is_file());
    Vec::from_iter(file.map(|file| (KEY_FILES[2], file.display().to_string())))
}

/// Creates the client. Sends no request.
pub(super) fn connect(bucket: &str, environment: &Environment) -> Result<Connection, StoreError> {
    let endpoint = environment.get("GOOGLE_BASE_URL");
    let options = http::client_options(environment, endpoint, None)?;
    let mut builder =
        GoogleCloudStorageBuilder::new().with_client_options(options).with_retry(http::retry());
    for (key, value) in environment.settings("GOOGLE_") {
        builder = builder.with_config(key, value);
    }
    // Batches need the JSON interface, which not every endpoint has.
    let builder = builder.with_disable_bulk_delete(true);
    let builder = builder.with_http_connector(Impatient(LIMIT)).with_bucket_name(bucket);
    let client = builder.build().map_err(|cause| {
        let detail = match unsupported_type(environment) {
            Some(kind) => format!(
                "Google credentials of the type {kind:?} are not supported; use the key file of a \
                 service account, or the account of the machine or pod"
            ),
            None => format!("{}; check GOOGLE_APPLICATION_CREDENTIALS", error::brief(&cause)),
        };
        StoreError::Configuration { detail }
    })?;
    Ok(Connection::of(Arc::new(client), endpoint.map(str::to_owned)))
}

/// The type of the credentials, such as `external_account`, if object_store does not know it.
fn unsupported_type(environment: &Environment) -> Option<String> {
    #[derive(Deserialize)]
    struct Credentials {
        r#type: String,
    }
    let found: Credentials = match environment.get("GOOGLE_SERVICE_ACCOUNT_KEY") {
        Some(text) => serde_json::from_str(text).ok()?,
        None => {
            let named = KEY_FILES.iter().find_map(|name| environment.get(name)).map(PathBuf::from);
            let file = named.or_else(|| Some(environment.home.as_ref()?.join(OF_GCLOUD)))?;
            serde_json::from_slice(&read_file(&file).ok()?).ok()?
        }
    };
    let is_known = ["service_account", "authorized_user"].contains(&found.r#type.as_str());
    (!is_known).then(|| error::shorten(found.r#type))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn federated_credentials_are_refused_by_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = r#"{"type": "external_account", "audience": "hidden"}"#;
        std::fs::write(&file, text).unwrap();
        for (name, value) in [
            ("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().unwrap()),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", text),
        ] {
            let environment = Environment::new([(name.to_owned(), value.to_owned())], None);
            let error = connect("backups", &environment).err().unwrap().to_string();
            assert!(error.contains("\"external_account\" are not supported"), "{error}");
        }
    }
}
