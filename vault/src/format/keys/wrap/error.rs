//! Errors of wrapping sealing keys and opening wraps, and how messages name a wrap.
//!
//! No message contains key material. Fields of a wrap are shortened before they are printed.

use crate::format::keys::{KeyName, ProviderKind, ServiceError};
use crate::format::{ClearError, hex};
use crate::proto::Wrap;
use std::fmt;

/// Longest id that is printed. A valid id has 16 bytes.
const SHOWN_ID_BYTES: usize = 64;

/// Why a sealing key could not be wrapped, or a wrap not opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WrapError {
    /// No configured provider matches the one that the wrap names.
    #[error("{wrap} needs {needed}. Configured keys: {configured}. {}", hint(needed))]
    NoProvider {
        /// The wrap.
        wrap: WrapName,
        /// The key that opens it.
        needed: Box<KeyName>,
        /// The configured keys, by id.
        configured: String,
    },
    /// A key with that kind and name is configured, but with other content.
    #[error(
        "{wrap} needs {needed}; the configured key with that name is a different one, with key id \
         {found:?}. Keys may have the same name: add the old key below the new one"
    )]
    WrongKey {
        /// The wrap.
        wrap: WrapName,
        /// The key that opens it.
        needed: Box<KeyName>,
        /// Id of the configured key with that name.
        found: String,
    },
    /// The recovery key's public half is a weak curve point that cannot protect anything.
    #[error(
        "the recovery key {key_id} is weak and cannot be used: create another one with `holdfast \
         vault recovery-key`"
    )]
    WeakRecipient {
        /// Its id.
        key_id: String,
    },
    /// The wrap contains an unencrypted key, which is not allowed here.
    #[error(
        "{wrap} contains an unencrypted data key (identity), which is allowed only in a vault created \
         without sealing and with `sealing: none` in the local configuration"
    )]
    UnencryptedSealingKey {
        /// The wrap.
        wrap: WrapName,
    },
    /// The first provider is `identity`, but the vault is sealed.
    #[error(
        "the first provider is identity, which would store new data keys unencrypted in a sealed \
         vault; put a provider with a key first"
    )]
    IdentityInSealedVault,
    /// The first key is the one from the documentation.
    #[error(
        "the first key is the one from the example file, which is public; create your own key: \
         head -c 32 /dev/urandom | base64"
    )]
    ExampleKey,
    /// The stored bytes are damaged: another copy, or another wrap of the sealing key, is needed.
    #[error("{wrap} is damaged: {reason}")]
    Damaged {
        /// The wrap.
        wrap: WrapName,
        /// What is wrong.
        reason: &'static str,
    },
    /// A sound wrap of another vault, cluster or sealing key.
    #[error("{wrap} is in the wrong place: {reason}")]
    Exchanged {
        /// The wrap.
        wrap: WrapName,
        /// What differs.
        reason: &'static str,
    },
    /// The object that contains the wrap is damaged or too new.
    #[error(transparent)]
    Object(#[from] ClearError),
    /// The KMS failed.
    #[error("{wrap} needs {needed}: {source}")]
    Service {
        /// The wrap.
        wrap: WrapName,
        /// The key that opens or makes it.
        needed: Box<KeyName>,
        /// What it returned.
        source: ServiceError,
    },
}

/// How messages name a wrap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrapName {
    /// Its id in hex; empty if it has none.
    pub wrap: String,
    /// The sealing key's id in hex.
    pub sealing_key: String,
}

impl fmt::Display for WrapName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wrap {} of data key {}", self.wrap, self.sealing_key)
    }
}

/// What to do about a missing key.
fn hint(needed: &KeyName) -> &'static str {
    match needed.kind {
        ProviderKind::Recovery => {
            "Type the printed recovery key into a file and pass it with --recovery-key-file"
        }
        _ => "Add that key to the providers",
    }
}

pub(super) fn name_of(wrap: &Wrap) -> WrapName {
    let shown = |id: &[u8]| hex(&id[..id.len().min(SHOWN_ID_BYTES)]);
    WrapName { wrap: shown(&wrap.wrap_id), sealing_key: shown(&wrap.sealing_key_id) }
}

pub(super) fn damaged(wrap: &Wrap, reason: &'static str) -> WrapError {
    WrapError::Damaged { wrap: name_of(wrap), reason }
}
