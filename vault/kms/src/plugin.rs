//! The client for one plugin on its socket.
//!
//! If a plugin is not running or restarts, calls wait until the timeout, as in kube-apiserver.
//! Refused calls are not repeated. After a refusal, the error contains the plugin's health message,
//! because plugins report there that their key store is locked.

use crate::limits::{check_encrypted, check_status, shorten};
use crate::v2::key_management_service_client::KeyManagementServiceClient;
use crate::v2::{DecryptRequest, EncryptRequest, StatusRequest};
use holdfast_vault::keys::{Encrypted, KmsConfig, KmsService, ServiceError, ServiceStatus};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Response, Status};
use tower::service_fn;
use zeroize::Zeroizing;

/// Pause between two attempts to reach a plugin that is not running.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Longest response that is read. The limits on its content are much lower.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A KMS v2 plugin on a unix socket. Connects at the first call, and again if the plugin restarts.
#[derive(Debug, Clone)]
pub struct Plugin {
    name: String,
    endpoint: String,
    timeout: Duration,
    client: KeyManagementServiceClient<Channel>,
}

/// Creates a client for the vault without connecting. Must be called inside a tokio runtime.
pub fn connect(config: &KmsConfig) -> Arc<dyn KmsService> {
    Arc::new(Plugin::new(config))
}

impl Plugin {
    /// Creates a client without connecting. Must be called inside a tokio runtime.
    pub fn new(config: &KmsConfig) -> Self {
        let path = socket_path(&config.endpoint);
        let connector = service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        // Plugins that use Kubernetes' library expect this authority for a local socket.
        let channel =
            Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector);
        let client =
            KeyManagementServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let (name, endpoint) = (config.name.clone(), config.endpoint.clone());
        Plugin { name, endpoint, timeout: config.timeout, client }
    }

    /// Repeats a call until the timeout while nothing listens on the socket.
    async fn call<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T, ServiceError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let at = &self.endpoint;
        let wait = tracing::warn_span!(parent: None, "wait", what = "the KMS plugin", at, answered = false);
        let end = Instant::now() + self.timeout;
        let mut last = "no response".to_owned();
        loop {
            let Ok(result) = timeout_at(end, call()).await else {
                return Err(self.unavailable(&last));
            };
            let status = match result {
                Ok(answer) => {
                    wait.record("answered", true);
                    return Ok(answer.into_inner());
                }
                Err(status) => status,
            };
            match status.code() {
                // A status with a source comes from the transport, whatever its code, for example
                // if the plugin was killed during the call. Repeating the call is safe.
                _ if status.source().is_some() => last = message(&status),
                Code::Unavailable => last = message(&status),
                Code::DeadlineExceeded | Code::Cancelled => {
                    return Err(self.unavailable(&message(&status)));
                }
                Code::Unimplemented => {
                    let detail = self.describe("it does not serve KMS v2", &status);
                    return Err(ServiceError::Protocol { detail });
                }
                code => {
                    let detail = self.describe(&format!("{code:?}"), &status);
                    return Err(ServiceError::Refused { detail });
                }
            }
            if Instant::now() + RETRY_PAUSE >= end {
                return Err(self.unavailable(&last));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn unavailable(&self, last: &str) -> ServiceError {
        let detail = format!("plugin {:?} at {}: {}", self.name, self.endpoint, shorten(last));
        ServiceError::Unavailable { timeout: self.timeout, detail }
    }

    fn describe(&self, what: &str, status: &Status) -> String {
        let message = message(status);
        format!("plugin {:?} at {}: {what}: {}", self.name, self.endpoint, shorten(&message))
    }

    /// Adds the plugin's health message if it is unhealthy.
    async fn with_health(&self, error: ServiceError) -> ServiceError {
        let ServiceError::Refused { detail } = error else { return error };
        let health = match self.status().await {
            Ok(status) if status.healthz == "ok" => return ServiceError::Refused { detail },
            Ok(status) => shorten(&status.healthz),
            Err(error) => error.to_string(),
        };
        ServiceError::Refused { detail: format!("{detail}; its health: {health}") }
    }
}

#[async_trait::async_trait]
impl KmsService for Plugin {
    async fn status(&self) -> Result<ServiceStatus, ServiceError> {
        let answer = self
            .call(|| {
                let mut client = self.client.clone();
                async move { client.status(StatusRequest {}).await }
            })
            .await?;
        let status = ServiceStatus {
            version: answer.version,
            healthz: answer.healthz,
            key_id: answer.key_id,
        };
        check_status(&status)?;
        Ok(status)
    }

    async fn encrypt(&self, uid: &str, plaintext: &[u8]) -> Result<Encrypted, ServiceError> {
        let result = self
            .call(|| {
                let mut client = self.client.clone();
                let request = EncryptRequest { plaintext: plaintext.to_vec(), uid: uid.to_owned() };
                async move { client.encrypt(request).await }
            })
            .await;
        let answer = match result {
            Ok(answer) => answer,
            Err(error) => return Err(self.with_health(error).await),
        };
        let encrypted = Encrypted {
            ciphertext: answer.ciphertext,
            key_id: answer.key_id,
            annotations: answer.annotations,
        };
        check_encrypted(&encrypted)?;
        Ok(encrypted)
    }

    async fn decrypt(
        &self,
        uid: &str,
        encrypted: &Encrypted,
    ) -> Result<Zeroizing<Vec<u8>>, ServiceError> {
        let result = self
            .call(|| {
                let mut client = self.client.clone();
                let request = DecryptRequest {
                    ciphertext: encrypted.ciphertext.clone(),
                    uid: uid.to_owned(),
                    key_id: encrypted.key_id.clone(),
                    annotations: encrypted.annotations.clone(),
                };
                async move { client.decrypt(request).await }
            })
            .await;
        match result {
            Ok(answer) => Ok(Zeroizing::new(answer.plaintext)),
            Err(error) => Err(self.with_health(error).await),
        }
    }
}

/// The socket to connect to: `unix:///path` is a path, `unix:///@name` an abstract name. The
/// configuration's parser has checked the form; anything else is treated as a path and fails to
/// connect.
fn socket_path(endpoint: &str) -> PathBuf {
    let path = endpoint.strip_prefix("unix://").unwrap_or(endpoint);
    match path.strip_prefix("/@").or_else(|| path.strip_prefix('@')) {
        Some(name) => PathBuf::from(format!("\0{name}")),
        None => PathBuf::from(path),
    }
}

/// A status's message, with the causes of a transport error.
fn message(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut cause = status.source();
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::socket_path;
    use std::path::Path;

    #[test]
    fn endpoints_are_paths_or_abstract_names() {
        assert_eq!(socket_path("unix:///run/kms.sock"), Path::new("/run/kms.sock"));
        assert_eq!(socket_path("unix:///@kms"), Path::new("\0kms"));
        assert_eq!(socket_path("unix://@kms"), Path::new("\0kms"));
    }
}
