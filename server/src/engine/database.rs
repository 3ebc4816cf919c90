//! The database's file while the member runs: its size, snapshot reads, and defragmentation.
//!
//! Invariants:
//! - The commit thread defragments between two commits, so the new file has the same content.
//! - The new file replaces the old one only when it is complete and durable, so after a crash at
//!   any time there is a valid database under the name.
//! - Readers of the old file continue on it. Its space is freed when the last of them is done.

use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use holdfast_bolt::{
    BuildOptions, CommitTimes, CompactError, FileDisk, FilePages, ReadTx, Store, StoreError,
    StoreOptions, StoreStats, compact,
};
use holdfast_core::backend::{Backend, BackendError, BoltBase};

use crate::locks::{read, write};

/// Prefix of temporary files beside the database. Upstream also deletes such files at start.
const TEMPORARY_PREFIX: &str = "db.tmp.";

/// Why a defragmentation failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DefragmentError {
    /// The old file cannot be read or the new one cannot be written. The database is unchanged.
    #[error("cannot defragment {}: {why}; the database is unchanged", path.display())]
    Unchanged { path: PathBuf, why: String },
    /// The new file replaced the old one but cannot be used.
    #[error(
        "{} was defragmented, but the new file cannot be used: {source}; the member must stop",
        path.display()
    )]
    Replaced { path: PathBuf, source: StoreError },
    /// The state cannot be read from the new file.
    #[error(transparent)]
    Backend(#[from] BackendError),
}

impl DefragmentError {
    /// Whether the member must stop.
    pub(crate) fn is_final(&self) -> bool {
        !matches!(self, DefragmentError::Unchanged { .. })
    }
}

/// Sizes before and after a defragmentation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DefragmentSizes {
    pub(crate) before: StoreStats,
    pub(crate) after: StoreStats,
}

/// The database's file.
#[derive(Debug)]
pub(crate) struct Database {
    path: PathBuf,
    options: StoreOptions,
    store: RwLock<Arc<Store>>,
}

impl Database {
    /// Opens the file, or creates it.
    ///
    /// # Errors
    /// The file is in use, damaged, or cannot be created.
    pub(crate) fn open(path: &Path, options: StoreOptions) -> Result<Database, StoreError> {
        let store = RwLock::new(Arc::new(Store::open_path(path, options)?));
        Ok(Database { path: path.to_owned(), options, store })
    }

    /// The file as the base of a [`Backend`].
    pub(crate) fn base(&self) -> BoltBase<FileDisk> {
        BoltBase::new(self.store())
    }

    /// Sizes after the last commit.
    pub(crate) fn stats(&self) -> StoreStats {
        self.store().stats()
    }

    /// The number of open read transactions.
    pub(crate) fn readers(&self) -> usize {
        self.store().readers()
    }

    /// How long the parts of the last commit took.
    pub(crate) fn commit_times(&self) -> CommitTimes {
        self.store().commit_times()
    }

    /// The last committed state.
    pub(crate) fn read(&self) -> ReadTx<FilePages> {
        self.store().read()
    }

    /// Renames the file, durably.
    pub(crate) fn move_to(&self, path: &Path) -> Result<(), StoreError> {
        self.store().move_to(path)
    }

    /// Puts another database in the place of this one. No commit may be running.
    pub(crate) fn replace(&self, new: &Database) -> Result<(), StoreError> {
        new.move_to(&self.path)?;
        *write(&self.store) = new.store();
        Ok(())
    }

    fn store(&self) -> Arc<Store> {
        Arc::clone(&read(&self.store))
    }

    /// Copies the database into a new file without free pages, replaces the old file with it and
    /// switches the backend over. Must be called by the commit thread.
    ///
    /// # Errors
    /// [`DefragmentError`]; [`DefragmentError::is_final`] says whether the member must stop.
    pub(crate) fn defragment(&self, backend: &Backend) -> Result<DefragmentSizes, DefragmentError> {
        let unchanged = |why: String| DefragmentError::Unchanged { path: self.path.clone(), why };
        let old = self.store();
        let before = old.stats();
        let name = format!("{TEMPORARY_PREFIX}{}", std::process::id());
        let temporary = self.path.with_file_name(name);
        let new = self.copy(&old, &temporary).map_err(|why| {
            let _ = std::fs::remove_file(&temporary);
            unchanged(why)
        })?;
        new.move_to(&self.path).map_err(|source| {
            if std::fs::remove_file(&temporary).is_ok() {
                unchanged(source.to_string())
            } else {
                DefragmentError::Replaced { path: self.path.clone(), source }
            }
        })?;
        let after = new.stats();
        *write(&self.store) = Arc::new(new);
        backend.change_base(Box::new(self.base()))?;
        Ok(DefragmentSizes { before, after })
    }

    /// Writes a durable copy without free pages under a temporary name and opens it.
    fn copy(&self, old: &Store, temporary: &Path) -> Result<Store, String> {
        let state = old.read();
        let build = BuildOptions { page_size: state.page_size(), ..BuildOptions::default() };
        let disk = FileDisk::create_new(temporary).map_err(|error| error.to_string())?;
        disk.copy_ownership(&self.path).map_err(|error| error.to_string())?;
        let copied = compact(&state, disk, build);
        let (disk, _) = copied.map_err(|error: CompactError| error.to_string())?;
        Store::open(disk, self.options).map_err(|error: StoreError| error.to_string())
    }
}
