//! Time limits and retries of the stores behind HTTP, and the clients of Azure and Google.

use super::{Environment, StoreError, error};
use object_store::azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use std::time::Duration;

pub(super) fn client_options(plain_http: bool) -> ClientOptions {
    ClientOptions::new()
        .with_allow_http(plain_http)
        .with_timeout(Duration::from_secs(120))
        .with_connect_timeout(Duration::from_secs(10))
}

pub(super) fn retry() -> RetryConfig {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(5),
        base: 2.0,
    };
    RetryConfig { backoff, max_retries: 2, retry_timeout: Duration::from_secs(60) }
}

fn is_plain(environment: &Environment, endpoint: &str) -> bool {
    let plain = environment.get(endpoint).is_some_and(|url| url.starts_with("http://"));
    if plain {
        tracing::warn!(
            "{endpoint} uses plain http: contents are encrypted, but names and sizes are not"
        );
    }
    plain
}

/// Creates the client for a container of Azure Blob Storage. Sends no request.
pub(super) fn azure(
    container: &str,
    environment: &Environment,
) -> Result<MicrosoftAzure, StoreError> {
    let options = client_options(is_plain(environment, "AZURE_STORAGE_ENDPOINT"));
    let mut builder = MicrosoftAzureBuilder::new().with_client_options(options).with_retry(retry());
    // The names that Azure's own command line uses.
    let aliases = [
        (AzureConfigKey::AccountName, "AZURE_STORAGE_ACCOUNT"),
        (AzureConfigKey::AccessKey, "AZURE_STORAGE_KEY"),
    ];
    for (key, name) in aliases {
        if let Some(value) = environment.get(name) {
            builder = builder.with_config(key, value);
        }
    }
    for (key, value) in environment.settings("AZURE_") {
        builder = builder.with_config(key, value);
    }
    builder.with_container_name(container).build().map_err(|cause| StoreError::Configuration {
        detail: format!(
            "{}; check AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY",
            error::brief(&cause)
        ),
    })
}

/// Creates the client for a bucket of Google Cloud Storage. Sends no request.
pub(super) fn google(
    bucket: &str,
    environment: &Environment,
) -> Result<GoogleCloudStorage, StoreError> {
    let options = client_options(is_plain(environment, "GOOGLE_BASE_URL"));
    let mut builder =
        GoogleCloudStorageBuilder::new().with_client_options(options).with_retry(retry());
    for (key, value) in environment.settings("GOOGLE_") {
        builder = builder.with_config(key, value);
    }
    builder.with_bucket_name(bucket).build().map_err(|cause| StoreError::Configuration {
        detail: format!("{}; check GOOGLE_APPLICATION_CREDENTIALS", error::brief(&cause)),
    })
}
