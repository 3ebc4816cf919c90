//! The disk as writers see it. Every write of this crate goes through [`Disk`].
//!
//! What must hold: after a failed sync the content of the disk is unknown (the kernel may have
//! dropped the dirty pages and forgotten the error), so the disk is *poisoned*: all later calls
//! fail. Bytes are durable only after a sync that succeeded, the length only after `sync_all`, and
//! a new file's name only after [`sync_directory`](crate::sync_directory).

use std::fmt;
use std::io;
use std::path::PathBuf;

use crate::source::PageSource;

/// A file-like disk with explicit syncs.
pub trait Disk {
    /// Current length in bytes.
    ///
    /// # Errors
    /// As every call: [`DiskError::Failed`], or [`DiskError::Poisoned`] after a failed sync.
    fn size_bytes(&self) -> Result<u64, DiskError>;

    /// Fills `out` from `offset` on.
    ///
    /// # Errors
    /// Also if the range goes beyond the end.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<(), DiskError>;

    /// Writes all of `bytes` at `offset`, growing the file if needed. After an error any part of
    /// it may have been written.
    ///
    /// # Errors
    /// As every call.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Cuts or grows (with zeros) to `len` bytes.
    ///
    /// # Errors
    /// As every call.
    fn set_len(&mut self, len: u64) -> Result<(), DiskError>;

    /// Makes the written bytes durable, and of the metadata what is needed to read them.
    ///
    /// # Errors
    /// After an error the disk is poisoned.
    fn sync_data(&mut self) -> Result<(), DiskError>;

    /// Makes bytes and all metadata durable.
    ///
    /// # Errors
    /// After an error the disk is poisoned.
    fn sync_all(&mut self) -> Result<(), DiskError>;
}

/// A disk whose pages can be read while it is written to.
pub trait StoreDisk: Disk + Send + 'static {
    /// The type that reads the pages.
    type Pages: StorePages;

    /// A source of the first `len` bytes. They lie within the file, which is never cut below them.
    /// While the source lives, pages that its user refers to must not be written to; others may.
    ///
    /// `reserve_bytes`: the least address space to reserve, so that a growing file needs no new
    /// map.
    ///
    /// # Errors
    /// If the file cannot be mapped.
    fn pages(&mut self, len: u64, reserve_bytes: u64) -> Result<Self::Pages, DiskError>;
}

/// The pages of a store, shared between readers.
pub trait StorePages: PageSource + Clone + Send + Sync + 'static {
    /// Copies bytes, also from pages that may be written to at the same time.
    ///
    /// # Errors
    /// As reads.
    fn copy_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
}

/// An operation on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DiskOperation {
    /// Creating or opening, with its lock.
    Open,
    /// Reading the length.
    Size,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Changing the length.
    SetLen,
    /// Syncing data.
    SyncData,
    /// Syncing data and metadata.
    SyncAll,
    /// Renaming.
    Rename,
    /// Syncing a directory.
    SyncDirectory,
    /// Mapping into memory.
    Map,
}

/// Why an operation on a disk failed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The system reported an error.
    #[error("cannot {operation} {place}: {source}")]
    Failed {
        /// The operation.
        operation: DiskOperation,
        /// The file's path, or a test disk's name.
        place: String,
        /// The system's error.
        source: io::Error,
    },
    /// Another process holds the file.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// An earlier sync failed, so the content of the file is unknown.
    #[error(
        "an earlier sync of {place} failed, so its content on the disk is unknown: open the file \
         again, or write it again if it was new"
    )]
    Poisoned {
        /// The file's path, or a test disk's name.
        place: String,
    },
}

impl fmt::Display for DiskOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskOperation::Open => "open",
            DiskOperation::Size => "read the size of",
            DiskOperation::Read => "read",
            DiskOperation::Write => "write",
            DiskOperation::SetLen => "set the length of",
            DiskOperation::SyncData | DiskOperation::SyncAll => "sync",
            DiskOperation::Rename => "rename",
            DiskOperation::SyncDirectory => "sync the directory",
            DiskOperation::Map => "map",
        })
    }
}
