//! Connects to a container of Azure Blob Storage.

use super::archive::{SignReader, Signs};
use super::connection::Connection;
use super::silence::{AZURE_LIMIT, Impatient};
use super::{Environment, StoreError, error, http};
use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};
use std::sync::Arc;

pub(super) const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

/// Creates the client. Sends no request.
pub(super) fn connect(
    container: &str,
    environment: &Environment,
) -> Result<Connection, StoreError> {
    let builder = settings(environment).map_err(|detail| StoreError::Configuration { detail })?;
    let endpoint = builder.get_config_value(&Key::Endpoint);
    let options = http::client_options(environment, endpoint.as_deref(), None)?;
    let mut builder = builder.with_client_options(options).with_retry(http::retry());
    for (key, value) in environment.settings("AZURE_") {
        builder = builder.with_config(key, value);
    }
    let server = endpoint.or_else(|| builder.get_config_value(&Key::AccountName));
    let signs = Arc::<Signs>::default();
    let builder = builder.with_http_connector(SignReader(signs.clone(), Impatient(AZURE_LIMIT)));
    let client = builder.with_container_name(container).build().map_err(|cause| {
        let cause = error::brief(&cause);
        let detail = format!("{cause}; check AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY");
        StoreError::Configuration { detail }
    })?;
    let mut connection = Connection::of(Arc::new(client), server);
    connection.signs = signs;
    Ok(connection)
}

/// The settings under the names of Azure's own command line. Single variables win over the
/// connection string.
fn settings(environment: &Environment) -> Result<MicrosoftAzureBuilder, String> {
    let mut all = environment.get(CONNECTION_STRING).map(parse).transpose()?.unwrap_or_default();
    for (key, name) in [
        (Key::AccountName, "AZURE_STORAGE_ACCOUNT"),
        (Key::AccessKey, "AZURE_STORAGE_KEY"),
        (Key::Endpoint, "AZURE_STORAGE_ENDPOINT"),
    ] {
        all.extend(environment.get(name).map(|value| (key, value.to_owned())));
    }
    let builder = MicrosoftAzureBuilder::new();
    Ok(all.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

/// Reads `Name=value;Name=value`. An error repeats nothing of it.
fn parse(text: &str) -> Result<Vec<(Key, String)>, String> {
    let field = |wanted: &str| {
        let mut fields = text.split(';').filter_map(|part| part.split_once('='));
        let found = fields.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted));
        found.map(|(_, value)| value.trim().to_owned())
    };
    if field("UseDevelopmentStorage").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        return Ok(vec![(Key::UseEmulator, "true".to_owned())]);
    }
    let first_label = |url: String| Some(url.split_once("://")?.1.split('.').next()?.to_owned());
    let account = field("AccountName").or_else(|| first_label(field("BlobEndpoint")?));
    let secret = field("AccountKey").map(|key| (Key::AccessKey, key));
    let secret = secret.or_else(|| Some((Key::SasKey, field("SharedAccessSignature")?)));
    let (Some(account), Some(secret)) = (account, secret) else {
        return Err(format!(
            "{CONNECTION_STRING} needs AccountName or BlobEndpoint, and AccountKey or \
             SharedAccessSignature; in a shell, put it in single quotes"
        ));
    };
    let endpoint = field("BlobEndpoint").unwrap_or_else(|| {
        let scheme = field("DefaultEndpointsProtocol").unwrap_or_else(|| "https".to_owned());
        let suffix = field("EndpointSuffix").unwrap_or_else(|| "core.windows.net".to_owned());
        format!("{scheme}://{account}.blob.{suffix}")
    });
    let endpoint = endpoint.trim_end_matches('/').to_owned();
    Ok(vec![(Key::AccountName, account), (Key::Endpoint, endpoint), secret])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings_give_account_server_and_secret() {
        let values =
            |text| parse(text).map(|all| all.into_iter().map(|it| it.1).collect::<Vec<_>>());
        let portal = "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=a2V5==;\
                      EndpointSuffix=core.chinacloudapi.cn";
        assert_eq!(
            values(portal).unwrap(),
            ["a", "https://a.blob.core.chinacloudapi.cn", "a2V5=="]
        );
        let signed = "blobendpoint=https://b.blob.example/; SharedAccessSignature=sv=1&sig=x%3D;";
        assert_eq!(values(signed).unwrap(), ["b", "https://b.blob.example", "sv=1&sig=x%3D"]);
        let error = values("AccountKey=hidden").unwrap_err();
        assert!(error.contains("needs AccountName") && !error.contains("hidden"), "{error}");
    }
}
