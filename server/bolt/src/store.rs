//! A bolt file that is written to: one transaction at a time, beside any number of readers.
//!
//! A transaction changes nodes in memory, writes them to free pages, and syncs. Then it writes the
//! older of the two meta pages, and syncs again. So at every moment the file opens as the last
//! committed state, or as the new one if its meta page has reached the disk.
//!
//! ```
//! use holdfast_bolt::{Store, StoreOptions, fault::{MemoryDisk, SharedDisk}};
//! # fn main() -> Result<(), holdfast_bolt::StoreError> {
//! let store = Store::open(SharedDisk::new(MemoryDisk::new()), StoreOptions::default())?;
//! let mut change = store.write()?;
//! change.create_bucket_if_missing(b"key")?.put(b"k", b"v")?;
//! change.commit()?;
//! let state = store.read();
//! let bucket = state.bucket(b"key")?.ok_or(holdfast_bolt::StoreError::Failed)?;
//! assert_eq!(bucket.get(b"k")?.as_deref(), Some(&b"v"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! What must hold:
//! - Commit order: grow and sync if the file must grow, pages, sync, meta, sync. After a failed
//!   sync or meta write nothing more is written: the store is poisoned and must be opened again.
//! - A page that a reader can see is not written to. Readers read only pages that their meta
//!   counts; these lie within the file, and the file is never cut.
//! - When the file is opened, all unreachable pages are free, even if a freelist is stored. So
//!   pages that a crash left behind are free again.
//! - No input makes this panic or loop without end: damage is an error with page and reason, and
//!   the transaction that finds it does not commit.

mod arena;
mod balance;
mod bucket;
mod context;
mod error;
mod freelist;
mod look_up;
mod node;
mod open;
mod options;
mod output;
mod read;
mod spans;
mod spill;
mod split;
mod write;
mod writer;

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::disk::StoreDisk;
use crate::file_disk::FileDisk;
pub use error::StoreError;
pub use look_up::Item;
pub use options::{CommitTimes, StoreOptions, StoreStats};
pub use read::ReadTx;
use read::{Published, lock};
pub use write::{WriteBucket, WriteTx};
use writer::Writer;

/// An open bolt file. Shared by reference or `Arc`: reading and writing take `&self`.
pub struct Store<D: StoreDisk = FileDisk> {
    published: Arc<Mutex<Published<D::Pages>>>,
    writer: Mutex<Writer<D>>,
}

impl Store<FileDisk> {
    /// Opens the file at `path` under its exclusive lock, or creates it, readable by its owner
    /// only.
    ///
    /// # Errors
    /// A file that is in use, damaged, or no database.
    pub fn open_path(path: &Path, options: StoreOptions) -> Result<Store, StoreError> {
        Store::open(FileDisk::open_or_create(path)?, options)
    }

    /// Renames the file, replacing one that has the name already, and makes the name durable. Waits
    /// until no other thread has a write transaction open.
    ///
    /// # Errors
    /// As [`FileDisk::move_to`]; [`StoreError::Poisoned`] if a writer has panicked.
    pub fn move_to(&self, path: &Path) -> Result<(), StoreError> {
        let mut writer = self.writer.lock().map_err(|_| StoreError::Poisoned)?;
        Ok(writer.disk.move_to(path)?)
    }
}

impl<D: StoreDisk> Store<D> {
    /// Opens the database on a disk, or creates one if the disk is empty. Reads all nodes once to
    /// find the free pages.
    ///
    /// # Errors
    /// Bad options, the disk, no database, or damage.
    pub fn open(disk: D, options: StoreOptions) -> Result<Store<D>, StoreError> {
        let (writer, published) = open::open(disk, options)?;
        Ok(Store { published: Arc::new(Mutex::new(published)), writer: Mutex::new(writer) })
    }

    /// Begins to read the last committed state.
    pub fn read(&self) -> ReadTx<D::Pages> {
        ReadTx::begin(&self.published)
    }

    /// Begins a write transaction. Waits until no other thread has one open. A thread that has one
    /// open must not begin another: it would wait for itself.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`] after a sync or meta write has failed, or a writer has panicked.
    pub fn write(&self) -> Result<WriteTx<'_, D>, StoreError> {
        let writer = self.writer.lock().map_err(|_| StoreError::Poisoned)?;
        WriteTx::begin(&self.published, writer)
    }

    /// How long the last commit took. Waits until no other thread has a write transaction open.
    pub fn commit_times(&self) -> CommitTimes {
        self.writer.lock().map(|writer| writer.times).unwrap_or_default()
    }

    /// The number of open read transactions.
    pub fn readers(&self) -> usize {
        lock(&self.published).readers.values().sum()
    }

    /// Sizes after the last commit.
    pub fn stats(&self) -> StoreStats {
        lock(&self.published).stats
    }
}

impl<D: StoreDisk> fmt::Debug for Store<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("stats", &self.stats()).finish_non_exhaustive()
    }
}
