//! Reads a snapshot without a restore: single keys, lists of keys, differences between snapshots.
//!
//! The result is what a restore of the same snapshot would serve, in etcd's order of keys. Nothing
//! is written except an encrypted temporary file, and that only if the keys do not fit into memory.

pub mod diff;
mod get;
mod hint;
mod history;
mod index;
mod list;
mod logged;
mod patch;
mod scan;
mod sensitive;
mod sorted;
mod table;

pub use get::get;
pub use hint::{is_kubernetes, value_hint};
pub use history::{KeyChange, KeyHistory, Keys};
pub(crate) use history::{changes_hidden, is_in_window};
pub use holdfast_kube::Lifecycle;
pub use index::{KeyIndex, Stamp, merge};
pub use list::{Listing, Values, list};
pub use patch::{as_text, patch, value_patch};
pub(crate) use scan::scan;
pub use sensitive::{SensitivePrefixes, sensitive_prefixes};
pub(crate) use table::TableWriter;
pub use table::{KeyRange, KeyTable, join};

use holdfast_core::record::KeyValue;
use holdfast_vault::chain::ChainError;

use holdfast_vault::snapshot::SnapshotError;

use crate::read::fetch::FetchError;
use crate::support::spool::SpoolError;

/// A key with its metadata and value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyEntry {
    /// The key.
    pub key: Vec<u8>,
    /// Revision at which it was created.
    pub create_revision: i64,
    /// Revision at which it was changed last.
    pub mod_revision: i64,
    /// Changes since it was created, from 1.
    pub version: i64,
    /// The lease it is attached to; 0: none.
    pub lease: i64,
    /// Length of its value in bytes.
    pub value_bytes: u64,
    /// Its value, or the part that was requested.
    pub value: Vec<u8>,
}

impl KeyEntry {
    pub(crate) fn of(content: &KeyValue<'_>) -> KeyEntry {
        KeyEntry {
            key: content.key.to_vec(),
            create_revision: content.create_revision,
            mod_revision: content.mod_revision,
            version: content.version,
            lease: content.lease,
            value_bytes: content.value.len() as u64,
            value: content.value.to_vec(),
        }
    }
}

/// Why a snapshot could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BrowseError {
    /// The vault.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// A record is not one of etcd's.
    #[error("the record at revision {revision} is not a valid etcd record: {reason}")]
    Record {
        /// Its main revision.
        revision: i64,
        /// What is wrong.
        reason: String,
    },
    /// The temporary file for keys that do not fit into memory cannot be used.
    #[error(
        "cannot use a temporary file in {directory}: {reason}; set TMPDIR to use another directory"
    )]
    Scratch {
        /// The directory for temporary files.
        directory: String,
        /// The system's error.
        reason: String,
    },
    /// More is selected than a command may hold in memory.
    #[error("more than {0}; select fewer")]
    TooMany(&'static str),
    /// The output failed.
    #[error(transparent)]
    Output(#[from] std::io::Error),
}

impl From<SnapshotError> for BrowseError {
    fn from(error: SnapshotError) -> Self {
        FetchError::from(error).into()
    }
}

impl From<ChainError> for BrowseError {
    fn from(error: ChainError) -> Self {
        SnapshotError::from(error).into()
    }
}

impl BrowseError {
    fn scratch(reason: &dyn std::fmt::Display) -> BrowseError {
        let directory = std::env::temp_dir().display().to_string();
        BrowseError::Scratch { directory, reason: reason.to_string() }
    }
}

impl From<SpoolError> for BrowseError {
    fn from(error: SpoolError) -> Self {
        match error {
            SpoolError::Create { source, .. } | SpoolError::Io { source, .. } => {
                BrowseError::scratch(&source)
            }
            SpoolError::DiskFull { .. } => BrowseError::scratch(&"the disk is full"),
            other => BrowseError::scratch(&other),
        }
    }
}

pub(crate) fn decode(revision: i64, value: &[u8]) -> Result<KeyValue<'_>, BrowseError> {
    KeyValue::decode(value)
        .map_err(|error| BrowseError::Record { revision, reason: error.to_string() })
}
