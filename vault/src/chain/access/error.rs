//! Errors of opening sealed objects.

use crate::format::keys::{ServiceError, WrapError};
use crate::format::{FormatError, SealingKeyId};
use crate::store::StoreError;

/// Why a sealed object cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// From the store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The object itself.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The first provider cannot wrap a sealing key, or cannot open the wrap that was just stored.
    #[error(transparent)]
    Wrap(Box<WrapError>),
    /// The KMS does not report its current key id.
    #[error("cannot get the key id of the first provider's KMS: {source}")]
    Service {
        /// What it returned.
        source: ServiceError,
    },
    /// No configured provider opens the sealing key.
    #[error("{}", locked(*sealing_key, errors))]
    Locked {
        /// Its id.
        sealing_key: SealingKeyId,
        /// The name of each wrap that was tried, and why it does not open.
        errors: Vec<(String, WrapError)>,
    },
    /// A wrap that was just stored reads back with other content.
    #[error(
        "data key {sealing_key}: its wrapped key reads back different from what was written; run `holdfast \
         store doctor`"
    )]
    WrapMismatch {
        /// Its id.
        sealing_key: SealingKeyId,
    },
    /// A commit lists a sealing key with an invalid id.
    #[error(
        "the chain lists a data key whose id does not have 16 bytes: run `holdfast vault check`"
    )]
    BadSealingKeyId,
    /// The store lists no wrap of this sealing key, and no head that was read names one.
    #[error(
        "data key {sealing_key}: the store has no wrapped key for it, so the objects sealed under it cannot \
         be opened"
    )]
    NoWrap {
        /// Its id.
        sealing_key: SealingKeyId,
    },
    /// Every wrap that the head lists was read by name and is missing.
    #[error(
        "data key {sealing_key}: all {wraps} wrapped keys for it are missing from the store, both copies of \
         each. The objects sealed under it cannot be opened, unless another copy of the vault has \
         the wrapped keys"
    )]
    WrapsGone {
        /// Its id.
        sealing_key: SealingKeyId,
        /// How many wraps the head lists.
        wraps: usize,
    },
}

impl From<WrapError> for AccessError {
    fn from(error: WrapError) -> Self {
        AccessError::Wrap(Box::new(error))
    }
}

impl AccessError {
    /// Whether a KMS caused the error: it is unreachable, refuses, or returns an invalid
    /// response.
    pub fn is_kms(&self) -> bool {
        let by_service = |error: &WrapError| matches!(error, WrapError::Service { .. });
        match self {
            AccessError::Wrap(error) => by_service(error),
            AccessError::Service { .. } => true,
            AccessError::Locked { errors, .. } => errors.iter().any(|(_, error)| by_service(error)),
            _ => false,
        }
    }
}

/// A wrong key file is the usual cause, and needs none of the names of objects.
fn locked(key: SealingKeyId, errors: &[(String, WrapError)]) -> String {
    let (mut keys, mut given) = (Vec::new(), String::new());
    for (_, error) in errors {
        let needed = match error {
            WrapError::WrongKey { needed, .. } => {
                "; the configured key with that name is a different one".clone_into(&mut given);
                needed
            }
            WrapError::NoProvider { needed, configured, .. } => {
                if given.is_empty() {
                    given = format!(". Configured keys: {configured}");
                }
                needed
            }
            _ => {
                let lines = errors.iter().map(|(name, error)| format!("{name}: {error}"));
                let lines = Vec::from_iter(lines).join("; ");
                return format!("data key {key} cannot be opened: {lines}");
            }
        };
        keys.push(needed.to_string());
    }
    keys.sort();
    keys.dedup();
    format!(
        "the given keys do not open this vault. Its data cannot be opened without {}{given}. Add \
         that key to the key file, or give the vault's recovery sheet with --keys",
        keys.join(", or ")
    )
}
