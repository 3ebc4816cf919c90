//! Providers: the keys that wrap and open sealing keys.
//!
//! The first provider (and the first key in it) wraps. A wrap names provider kind, name and key id,
//! and only that key is tried; otherwise an `identity` entry or an old key in the list would let
//! the store substitute its own sealing keys. `identity` opens and wraps only in a vault that was
//! created without sealing, and only with `sealing: none` in the local configuration. Errors
//! contain key ids, never key material.

use super::local::{CHECK_BYTES, LocalKey};
use super::{
    EncryptionConfig, KmsConfig, KmsService, ProviderConfig, Recipient, RecoveryKey, WrapError,
};
use holdfast_policies::providers::{Consents, Key};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Kinds of providers: those of a Kubernetes EncryptionConfiguration, and the recovery key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ProviderKind {
    /// A key of 16, 24 or 32 bytes.
    AesGcm,
    /// A key of 16, 24 or 32 bytes. The wrap uses AES-GCM too, see [`super::local`].
    AesCbc,
    /// A key of 32 bytes.
    Secretbox,
    /// No key: the sealing key is stored unencrypted.
    Identity,
    /// A KMS v2 plugin.
    Kms,
    /// The recovery key: its public half wraps, its printed secret half opens. It is not part of a
    /// provider configuration.
    Recovery,
}

impl ProviderKind {
    const ALL: [ProviderKind; 6] =
        [Self::AesGcm, Self::AesCbc, Self::Secretbox, Self::Identity, Self::Kms, Self::Recovery];

    /// The name in configurations and wraps.
    pub fn as_str(self) -> &'static str {
        match self {
            ProviderKind::AesGcm => "aesgcm",
            ProviderKind::AesCbc => "aescbc",
            ProviderKind::Secretbox => "secretbox",
            ProviderKind::Identity => "identity",
            ProviderKind::Kms => "kms",
            ProviderKind::Recovery => "recovery",
        }
    }
}

impl fmt::Display for ProviderKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ProviderKind {
    type Err = ();

    fn from_str(text: &str) -> Result<ProviderKind, ()> {
        ProviderKind::ALL.into_iter().find(|kind| kind.as_str() == text).ok_or(())
    }
}

/// Identifies a key, with everything that a wrap says about it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct KeyName {
    /// The provider's kind.
    pub kind: ProviderKind,
    /// The name of the key (local) or of the plugin (kms); empty for identity.
    pub name: String,
    /// Local: name and check value. Kms: the plugin's key id. Identity: empty. `None`: the plugin
    /// was not asked yet.
    pub key_id: Option<String>,
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind, &self.key_id) {
            (ProviderKind::Identity, _) => f.write_str("identity"),
            (ProviderKind::Recovery, id) => {
                let id = id.as_deref().unwrap_or_default();
                write!(f, "the recovery key {id} (--recovery-key-file)")
            }
            (kind, Some(id)) => write!(f, "{kind} {:?} with key id {id:?}", self.name),
            (kind, None) => write!(f, "{kind} {:?}", self.name),
        }
    }
}

/// Whether the local configuration allows an unsealed vault (`sealing: none`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Sealing {
    /// Sealing keys must be encrypted; `identity` never opens one.
    #[default]
    Required,
    /// `sealing: none`: `identity` may be used if the vault was created without sealing.
    None,
}

/// The configured providers, in order.
#[derive(Clone)]
pub struct Providers {
    pub(super) list: Vec<Provider>,
    pub(super) sealing: Sealing,
    pub(super) recipient: Option<Recipient>,
    /// Whether the first key is the public one from the example file.
    first_is_example: bool,
}

/// One key of one provider.
#[derive(Clone)]
pub(super) struct Provider {
    pub(super) name: String,
    pub(super) backend: Backend,
}

#[derive(Clone)]
pub(super) enum Backend {
    Local(ProviderKind, Box<LocalKey>),
    Identity,
    Kms(Arc<dyn KmsService>),
    Recovery(Box<RecoveryKey>),
}

impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

impl Providers {
    /// Creates the providers of a configuration. `connect` creates the client of a KMS plugin,
    /// which need not be running yet.
    pub fn from_config(
        config: &EncryptionConfig,
        sealing: Sealing,
        connect: &mut dyn FnMut(&KmsConfig) -> Arc<dyn KmsService>,
    ) -> Providers {
        let mut list = Vec::new();
        for provider in &config.providers {
            match provider {
                ProviderConfig::Local { kind, keys } => {
                    list.extend(keys.iter().map(|key| Provider {
                        name: key.name.clone(),
                        backend: Backend::Local(
                            *kind,
                            LocalKey::new(*kind, &key.name, &key.secret).into(),
                        ),
                    }));
                }
                ProviderConfig::Identity => {
                    list.push(Provider { name: String::new(), backend: Backend::Identity });
                }
                ProviderConfig::Kms(kms) => {
                    let backend = Backend::Kms(connect(kms));
                    list.push(Provider { name: kms.name.clone(), backend });
                }
            }
        }
        assert!(!list.is_empty(), "a parsed configuration has a provider");
        Providers { list, sealing, recipient: None, first_is_example: first_is_example(config) }
    }

    /// Uses only the recovery key.
    pub fn from_recovery_key(key: RecoveryKey) -> Providers {
        let recipient = Some(key.recipient());
        let list = vec![Provider { name: String::new(), backend: Backend::Recovery(key.into()) }];
        Providers { list, sealing: Sealing::Required, recipient, first_is_example: false }
    }

    /// Adds the recovery key, to open what the other providers don't.
    #[must_use]
    pub fn with_recovery_key(mut self, key: RecoveryKey) -> Providers {
        self.recipient = self.recipient.or(Some(key.recipient()));
        self.list.push(Provider { name: String::new(), backend: Backend::Recovery(key.into()) });
        self
    }

    /// Sets the recovery key that every new sealing key is also wrapped for.
    #[must_use]
    pub fn with_recipient(mut self, recipient: Option<Recipient>) -> Providers {
        self.recipient = recipient.or(self.recipient);
        self
    }

    /// The configured recovery key.
    pub fn recipient(&self) -> Option<Recipient> {
        self.recipient
    }

    /// All configured keys in order; the first one wraps.
    pub fn names(&self) -> Vec<KeyName> {
        self.list.iter().map(Provider::key_name).collect()
    }

    /// Whether the first provider is `identity` and the local configuration has `sealing: none`. A
    /// new vault without sealing needs both.
    pub fn unsealed(&self) -> bool {
        self.sealing == Sealing::None && self.first().kind() == ProviderKind::Identity
    }

    /// Checks that the first provider may wrap sealing keys of this vault. `unsealed`: the vault
    /// was created without sealing.
    pub fn check_wraps(&self, unsealed: bool) -> Result<(), WrapError> {
        let in_clear = self.first().kind() == ProviderKind::Identity;
        if in_clear && !self.consent(unsealed).allow_clear() {
            return Err(WrapError::IdentityInSealedVault);
        }
        if self.first_is_example {
            return Err(WrapError::ExampleKey);
        }
        Ok(())
    }

    /// Whether the recovery key comes first, so that no other provider wraps.
    pub(crate) fn is_recovery_only(&self) -> bool {
        self.first().kind() == ProviderKind::Recovery
    }

    /// Whether this machine and the vault (`unsealed`: created without sealing) allow unencrypted
    /// sealing keys.
    pub(super) fn consent(&self, unsealed: bool) -> Consents {
        Consents { vault_unsealed: unsealed, sealing_none: self.sealing == Sealing::None }
    }

    pub(super) fn first(&self) -> &Provider {
        &self.list[0]
    }
}

fn first_is_example(config: &EncryptionConfig) -> bool {
    match config.providers.first() {
        Some(ProviderConfig::Local { keys, .. }) => {
            keys.first().is_some_and(super::LocalSecret::is_example)
        }
        _ => false,
    }
}

impl Provider {
    /// The key as the provider rules compare it. A plugin or identity matches every wrap with its
    /// name.
    pub(super) fn key(&self) -> Key<'_, ProviderKind, (&str, [u8; CHECK_BYTES])> {
        let mark = match &self.backend {
            Backend::Local(_, key) => Some((&key.key_id[..], key.check)),
            Backend::Recovery(key) => Some(("", key.recipient().check())),
            Backend::Identity | Backend::Kms(_) => None,
        };
        Key { kind: self.kind(), name: &self.name, mark }
    }

    pub(super) fn kind(&self) -> ProviderKind {
        match &self.backend {
            Backend::Local(kind, _) => *kind,
            Backend::Identity => ProviderKind::Identity,
            Backend::Kms(_) => ProviderKind::Kms,
            Backend::Recovery(_) => ProviderKind::Recovery,
        }
    }

    pub(super) fn key_name(&self) -> KeyName {
        let key_id = match &self.backend {
            Backend::Local(_, key) => Some(key.key_id.clone()),
            Backend::Identity => Some(String::new()),
            Backend::Kms(_) => None,
            Backend::Recovery(key) => Some(key.recipient().key_id()),
        };
        KeyName { kind: self.kind(), name: self.name.clone(), key_id }
    }
}
