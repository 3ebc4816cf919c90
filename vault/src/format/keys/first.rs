//! The first configured key, and which wraps are under it.

use super::provider::Backend;
use super::{KeyName, Providers, ServiceError};
use crate::proto::WrapRef;

impl KeyName {
    /// Whether a wrap is under this key. Without a key id, every version of a KMS's key counts.
    pub(crate) fn has_made(&self, wrap: &WrapRef) -> bool {
        self.is_provider_of(wrap) && self.key_id.as_ref().is_none_or(|id| *id == wrap.key_id)
    }

    /// Whether a wrap names this provider, whatever its key id is.
    pub(crate) fn is_provider_of(&self, wrap: &WrapRef) -> bool {
        self.kind.as_str() == wrap.provider_kind && self.name == wrap.provider_name
    }
}

impl Providers {
    /// The key that makes new wraps. A KMS is asked for its current key id.
    pub(crate) async fn first_key(&self) -> Result<KeyName, ServiceError> {
        let name = self.first().key_name();
        Ok(match &self.first().backend {
            Backend::Kms(service) => {
                KeyName { key_id: Some(service.status().await?.key_id), ..name }
            }
            _ => name,
        })
    }

    /// The first key as the configuration names it, without asking a KMS.
    pub fn first_name(&self) -> KeyName {
        self.first().key_name()
    }

    /// Only the local key that has made a wrap, if it is configured.
    pub(crate) fn only_local_key_of(&self, wrap: &WrapRef) -> Option<Providers> {
        let provider = self.list.iter().find(|provider| {
            matches!(provider.backend, Backend::Local(..)) && provider.key_name().has_made(wrap)
        })?;
        let mut only = self.clone();
        only.list = vec![provider.clone()];
        Some(only)
    }
}
