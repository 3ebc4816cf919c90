//! KMS plugins: they encrypt 64 bytes and decrypt them later, as a Kubernetes KMS v2 plugin does.
//!
//! The vault uses only this trait; the client of the plugins is in another crate. Responses are
//! checked against the limits of Kubernetes (`k8s.io/apiserver`, kmsv2/envelope.go: 1 KiB of
//! ciphertext and key id, 32 KiB of annotations), so that every stored wrap could also come from a
//! plugin of kube-apiserver.

use std::collections::BTreeMap;
use std::time::Duration;
use zeroize::Zeroizing;

/// Longest ciphertext and longest key id, in bytes.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1024;
/// Maximum total length of annotation names and values, in bytes.
pub(crate) const MAX_ANNOTATION_BYTES: usize = 32 * 1024;

/// Status of a KMS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceStatus {
    /// The protocol version: `v2`, or `v2beta1`.
    pub version: String,
    /// `ok`, or a description of the problem.
    pub healthz: String,
    /// Id of the key that it currently encrypts with.
    pub key_id: String,
}

/// An encrypted plaintext.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encrypted {
    /// Opaque; 1 to 1,024 bytes.
    pub ciphertext: Vec<u8>,
    /// The key that encrypted it; 1 to 1,024 bytes.
    pub key_id: String,
    /// Passed back on decrypt; at most 32 KiB.
    pub annotations: BTreeMap<String, Vec<u8>>,
}

/// Why a call to a KMS failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// Unreachable or too slow. The call can be repeated.
    #[error("the KMS did not respond within {} ms: {detail}", timeout.as_millis())]
    Unavailable {
        /// The time limit of the call.
        timeout: Duration,
        /// The transport's message.
        detail: String,
    },
    /// It responded with a refusal (wrong key id, damaged ciphertext, no permission).
    #[error("the KMS refused: {detail}")]
    Refused {
        /// The service's message.
        detail: String,
    },
    /// Its response breaks the rules of the protocol.
    #[error("the KMS returned an invalid response: {detail}")]
    Protocol {
        /// Which rule.
        detail: String,
    },
}

/// A KMS.
#[async_trait::async_trait]
pub trait KmsService: Send + Sync {
    /// Asks for version, health and current key id.
    async fn status(&self) -> Result<ServiceStatus, ServiceError>;

    /// Encrypts a short plaintext under the current key. `uid` is for the service's logs.
    async fn encrypt(&self, uid: &str, plaintext: &[u8]) -> Result<Encrypted, ServiceError>;

    /// Decrypts a ciphertext.
    async fn decrypt(
        &self,
        uid: &str,
        encrypted: &Encrypted,
    ) -> Result<Zeroizing<Vec<u8>>, ServiceError>;
}

/// Checks a response against the protocol's limits.
pub(crate) fn check_response(answer: &Encrypted) -> Result<(), ServiceError> {
    let annotations: usize =
        answer.annotations.iter().map(|(name, value)| name.len() + value.len()).sum();
    let broken = |detail: String| Err(ServiceError::Protocol { detail });
    if answer.ciphertext.is_empty() || answer.ciphertext.len() > MAX_RESPONSE_BYTES {
        return broken(format!("a ciphertext of {} bytes", answer.ciphertext.len()));
    }
    if answer.key_id.is_empty() || answer.key_id.len() > MAX_RESPONSE_BYTES {
        return broken(format!("a key id of {} bytes", answer.key_id.len()));
    }
    if annotations > MAX_ANNOTATION_BYTES {
        return broken(format!("{annotations} bytes of annotations"));
    }
    Ok(())
}
