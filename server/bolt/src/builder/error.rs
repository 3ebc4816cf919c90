//! Errors of building a database file.

use crate::disk::DiskError;
use crate::entry::EntryError;

/// Why a file cannot be built, or an entry is refused.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// An option has a wrong value.
    #[error("cannot build with {0}")]
    Options(String),
    /// The disk is not empty.
    #[error("the target file already has {size_bytes} bytes: build into an empty file")]
    NotEmpty {
        /// Its length.
        size_bytes: u64,
    },
    /// bbolt cannot hold the key or the value.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The key does not come after the one before; or it is the same.
    #[error(
        "key {key} does not come after {previous}: entries must be in key order, each key once"
    )]
    OutOfOrder {
        /// The key, escaped, shortened.
        key: String,
        /// The one before it, escaped, shortened.
        previous: String,
    },
    /// Two top-level buckets of one name.
    #[error("bucket {name} exists already")]
    DuplicateBucket {
        /// The name, escaped, shortened.
        name: String,
    },
    /// Too many buckets, open or in all.
    #[error("more than {limit} {what}")]
    TooMany {
        /// What there are too many of.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// An entry was added while no bucket was open.
    #[error("no bucket is open: begin one first")]
    NoBucket,
    /// The file was finished with a bucket still open.
    #[error("{open} buckets are still open: end them first")]
    BucketsOpen {
        /// How many.
        open: usize,
    },
    /// An earlier call failed in the middle of a write.
    #[error("an earlier step of this build failed: delete the file and build it again")]
    Failed,
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}
