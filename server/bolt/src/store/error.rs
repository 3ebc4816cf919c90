//! Errors of a store and of its write transactions.

use crate::disk::DiskError;
use crate::entry::EntryError;
use crate::error::ReadError;
use crate::key_text::key_text;

/// Why a store cannot be opened, or a write transaction fails.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An option has a wrong value.
    #[error("cannot open a store with {0}")]
    Options(String),
    /// The file is damaged, or cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// bbolt cannot hold the key or the value.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The caller tried to write or delete a value, but the key is a bucket.
    #[error("{key} is a bucket, not a key with a value")]
    IsABucket {
        /// The key, escaped, shortened.
        key: String,
    },
    /// The caller tried to open or delete a bucket, but the key has a value.
    #[error("{key} is a key with a value, not a bucket")]
    NotABucket {
        /// The key, escaped, shortened.
        key: String,
    },
    /// Buckets are nested too deeply.
    #[error("more than {limit} buckets inside one another")]
    Nesting {
        /// The limit.
        limit: usize,
    },
    /// An earlier call in this transaction failed after it had changed something.
    #[error("an earlier step of this transaction failed: roll it back and begin another")]
    Failed,
    /// A sync or the write of a meta page failed, so the content of the disk is unknown.
    #[error(
        "an earlier sync or write of a meta page failed, so the content of the disk is unknown: \
         close the store and open it again"
    )]
    Poisoned,
}

impl StoreError {
    pub(super) fn is_a_bucket(key: &[u8]) -> StoreError {
        StoreError::IsABucket { key: key_text(key) }
    }

    pub(super) fn not_a_bucket(key: &[u8]) -> StoreError {
        StoreError::NotABucket { key: key_text(key) }
    }
}
