//! What the clients of all stores behind HTTP share: time limits, retries, certificate authorities.

use super::environment::{CA_FILE, read_file};
use super::{Environment, StoreError};
use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};
use std::time::Duration;

/// An idle connection keeps the buffer of its largest answer, up to 400 KiB.
const IDLE_CONNECTIONS: usize = 64;

/// The options for a server at `endpoint`, or the service's own. It trusts the system's
/// certificate authorities, and those in the files that `SSL_CERT_FILE` and `ca_variable` name.
pub(super) fn client_options(
    environment: &Environment,
    endpoint: Option<&str>,
    ca_variable: Option<&str>,
) -> Result<ClientOptions, StoreError> {
    let mut options = ClientOptions::new()
        .with_allow_http(is_plain(endpoint))
        .with_pool_max_idle_per_host(IDLE_CONNECTIONS)
        .with_timeout_disabled()
        .with_connect_timeout(Duration::from_secs(10));
    // The TLS library reads the process's own variable.
    let is_known = std::env::var(CA_FILE).ok().as_deref() == environment.get(CA_FILE);
    let names = ca_variable.into_iter().chain((!is_known).then_some(CA_FILE));
    for name in names.filter(|_| !is_plain(endpoint)) {
        let Some(path) = environment.get(name) else { continue };
        let wrong =
            |why: String| StoreError::Configuration { detail: format!("{name}={path}: {why}") };
        let bytes = read_file(path.as_ref()).map_err(|error| wrong(error.to_string()))?;
        let text =
            holdfast_policies::document::read_text(&bytes).map_err(|it| wrong(it.to_string()))?;
        let found = Certificate::from_pem_bundle(text.as_bytes()).unwrap_or_default();
        if found.is_empty() {
            return Err(wrong("the file holds no PEM certificate".to_owned()));
        }
        options = found.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    Ok(options)
}

pub(super) fn is_plain(endpoint: Option<&str>) -> bool {
    endpoint.is_some_and(|url| url.starts_with("http://"))
}

pub(super) fn retry() -> RetryConfig {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(5),
        base: 2.0,
    };
    RetryConfig { backoff, max_retries: 2, retry_timeout: Duration::from_secs(60) }
}
