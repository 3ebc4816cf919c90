//! Sealing keys, the keys that open them, and how.
//!
//! Errors, log lines and `Debug` output never contain a key of either kind. All memory of this
//! module that held one is wiped when it is dropped; docs/internals/format.md lists what wiping
//! does not reach.

mod config;
mod first;
mod keyring;
pub(crate) mod local;
mod locked;
mod place;
mod process;
pub(crate) mod provider;
pub(crate) mod recovery;
mod recovery_text;
mod sealing_key;
mod service;
mod wrap;

pub use config::{
    ConfigError, EncryptionConfig, KmsConfig, LocalSecret, ProviderConfig, parse_encryption_config,
    read_encryption_config,
};
pub use keyring::Keyring;
pub use place::WrapOwner;
pub use process::forbid_core_dumps;
pub use provider::{KeyName, ProviderKind, Providers, Sealing};
pub use recovery::{Recipient, RecoveryKey};
pub use recovery_text::RecoveryTextError;
pub use sealing_key::{DataKey, IndexKey, SealingKey};
pub use service::{Encrypted, KmsService, ServiceError, ServiceStatus};
pub use wrap::{NewWrap, OpenedKey, SealedWrap, WrapError, WrapName};

#[cfg(test)]
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::too_many_lines,
    reason = "small numbers and long tables of cases"
)]
mod tests;
