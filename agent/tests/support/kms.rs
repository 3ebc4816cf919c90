//! A KMS in the test's process.

use async_trait::async_trait;
use holdfast_vault::keys::{Encrypted, KmsService, ServiceError, ServiceStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use zeroize::Zeroizing;

/// An EncryptionConfiguration that names it.
pub const KMS: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
resources:\n- resources: [\"*.*\"]\n  providers:\n  - kms: {apiVersion: v2, name: hsm, \
endpoint: \"unix:///nowhere\"}\n";

#[derive(Default)]
pub struct Kms {
    pub is_down: AtomicBool,
}

impl Kms {
    fn answer<T>(&self, answer: T) -> Result<T, ServiceError> {
        let (timeout, detail) = (Duration::from_secs(3), "no socket".to_owned());
        let is_down = self.is_down.load(Ordering::Relaxed);
        if is_down { Err(ServiceError::Unavailable { timeout, detail }) } else { Ok(answer) }
    }
}

fn masked(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| byte ^ 0x5a).collect()
}

#[async_trait]
impl KmsService for Kms {
    async fn status(&self) -> Result<ServiceStatus, ServiceError> {
        let (version, healthz, key_id) = ("v2".into(), "ok".into(), "kek-1".into());
        self.answer(ServiceStatus { version, healthz, key_id })
    }

    async fn encrypt(&self, _: &str, plain: &[u8]) -> Result<Encrypted, ServiceError> {
        let (ciphertext, key_id) = (masked(plain), "kek-1".into());
        self.answer(Encrypted { ciphertext, key_id, annotations: [].into() })
    }

    async fn decrypt(
        &self,
        _: &str,
        wrapped: &Encrypted,
    ) -> Result<Zeroizing<Vec<u8>>, ServiceError> {
        self.answer(Zeroizing::new(masked(&wrapped.ciphertext)))
    }
}
