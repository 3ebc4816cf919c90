//! A database file as a [`Disk`], under the exclusive lock that bbolt takes.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, DiskError, DiskOperation, StoreDisk};
use crate::lock::LockedFile;
use crate::map::{FilePages, SharedMap};
use crate::ownership::{copy_ownership, give_to_directory_owner};

/// A real file under an exclusive lock, the one that bbolt takes.
#[derive(Debug)]
pub struct FileDisk {
    file: Arc<LockedFile>,
    path: PathBuf,
    poisoned: bool,
    map: Option<Arc<SharedMap>>,
    /// The file is never cut below this length, because readers may use the bytes before it.
    mapped_bytes: u64,
}

impl FileDisk {
    /// Creates a file that must not exist yet, readable by its owner only.
    ///
    /// # Errors
    /// If it exists, cannot be created, or is locked.
    pub fn create_new(path: &Path) -> Result<FileDisk, DiskError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true);
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        FileDisk::open_with(path, &options)
    }

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// If it cannot be opened, or is locked.
    pub fn open(path: &Path) -> Result<FileDisk, DiskError> {
        FileDisk::open_with(path, OpenOptions::new().read(true).write(true))
    }

    /// Opens a file for reading and writing, or creates it, readable by its owner only.
    ///
    /// # Errors
    /// If it cannot be opened or created, or is locked.
    pub(crate) fn open_or_create(path: &Path) -> Result<FileDisk, DiskError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true);
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        FileDisk::open_with(path, &options)
    }

    fn open_with(path: &Path, options: &OpenOptions) -> Result<FileDisk, DiskError> {
        let opened = options.open(path).map_err(|source| failed(DiskOperation::Open, path, source));
        FileDisk::of_file(opened?, path)
    }

    /// Takes a file that is open for reading and writing, and that has or will get this `path`.
    ///
    /// # Errors
    /// If it is locked.
    pub fn of_file(file: std::fs::File, path: &Path) -> Result<FileDisk, DiskError> {
        let open_failed = |source| failed(DiskOperation::Open, path, source);
        give_to_directory_owner(&file, path);
        let locked = LockedFile::exclusive(file).map_err(open_failed)?;
        let in_use = || DiskError::InUse { path: path.to_owned() };
        Ok(FileDisk {
            file: Arc::new(locked.ok_or_else(in_use)?),
            path: path.to_owned(),
            poisoned: false,
            map: None,
            mapped_bytes: 0,
        })
    }

    /// Gives the file the owner and the permissions of the one at `path`, which it will replace.
    ///
    /// # Errors
    /// There is no file at `path`, or the permissions cannot be set.
    pub fn copy_ownership(&self, path: &Path) -> Result<(), DiskError> {
        let replaced = std::fs::metadata(path);
        let taken = replaced.and_then(|replaced| copy_ownership(&self.file, &replaced));
        taken.map_err(|source| self.failed(DiskOperation::Open, source))
    }

    /// Renames the file, replacing one that has the name already, and makes the name durable. Lock
    /// and map stay.
    ///
    /// # Errors
    /// If it cannot be renamed, nothing has changed. If the directory's sync fails, it is unknown
    /// which file has the name after a crash, and the disk is poisoned.
    pub fn move_to(&mut self, path: &Path) -> Result<(), DiskError> {
        self.check_usable()?;
        let moved = std::fs::rename(&self.path, path);
        moved.map_err(|source| self.failed(DiskOperation::Rename, source))?;
        path.clone_into(&mut self.path);
        let synced = sync_directory(path.parent().unwrap_or(Path::new(".")));
        self.poisoned = synced.is_err();
        synced
    }

    fn check_usable(&self) -> Result<(), DiskError> {
        if self.poisoned {
            return Err(DiskError::Poisoned { place: self.path.display().to_string() });
        }
        Ok(())
    }

    fn failed(&self, operation: DiskOperation, source: io::Error) -> DiskError {
        failed(operation, &self.path, source)
    }

    fn poison_on_error(
        &mut self,
        operation: DiskOperation,
        outcome: io::Result<()>,
    ) -> Result<(), DiskError> {
        outcome.map_err(|source| {
            self.poisoned = true;
            self.failed(operation, source)
        })
    }
}

impl Disk for FileDisk {
    fn size_bytes(&self) -> Result<u64, DiskError> {
        self.check_usable()?;
        let metadata = self.file.metadata();
        metadata.map(|m| m.len()).map_err(|e| self.failed(DiskOperation::Size, e))
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<(), DiskError> {
        self.check_usable()?;
        let read = self.file.read_exact_at(out, offset);
        read.map_err(|e| self.failed(DiskOperation::Read, e))
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.check_usable()?;
        let written = self.file.write_all_at(bytes, offset);
        written.map_err(|e| self.failed(DiskOperation::Write, e))
    }

    fn set_len(&mut self, len: u64) -> Result<(), DiskError> {
        self.check_usable()?;
        if len < self.mapped_bytes {
            let mapped = io::Error::other("readers still use the part that would be cut off");
            return Err(self.failed(DiskOperation::SetLen, mapped));
        }
        self.file.set_len(len).map_err(|e| self.failed(DiskOperation::SetLen, e))
    }

    fn sync_data(&mut self) -> Result<(), DiskError> {
        self.check_usable()?;
        let outcome = self.file.sync_data();
        self.poison_on_error(DiskOperation::SyncData, outcome)
    }

    fn sync_all(&mut self) -> Result<(), DiskError> {
        self.check_usable()?;
        let outcome = self.file.sync_all();
        self.poison_on_error(DiskOperation::SyncAll, outcome)
    }
}

impl StoreDisk for FileDisk {
    type Pages = FilePages;

    /// The map is replaced only when it is too small; the new one is twice as large as needed.
    /// Readers keep the map that they began with.
    fn pages(&mut self, len: u64, reserve_bytes: u64) -> Result<FilePages, DiskError> {
        self.check_usable()?;
        if len > self.size_bytes()? {
            let short = io::ErrorKind::UnexpectedEof.into();
            return Err(self.failed(DiskOperation::Map, short));
        }
        let map = match &self.map {
            Some(map) if map.len() >= len => Arc::clone(map),
            _ => {
                let reserve_bytes = reserve_bytes.max(len.saturating_mul(2));
                let map = SharedMap::new(&self.file, len, reserve_bytes);
                Arc::new(map.map_err(|error| self.failed(DiskOperation::Map, error))?)
            }
        };
        self.map = Some(Arc::clone(&map));
        self.mapped_bytes = self.mapped_bytes.max(len);
        Ok(FilePages::new(map, len))
    }
}

/// Makes the names in a directory durable: call it after creating or renaming a file in it.
///
/// # Errors
/// [`DiskError::Failed`]; then it is unknown which names are there after a crash.
pub fn sync_directory(path: &Path) -> Result<(), DiskError> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(|source| failed(DiskOperation::SyncDirectory, path, source))
}

fn failed(operation: DiskOperation, path: &Path, source: io::Error) -> DiskError {
    DiskError::Failed { operation, place: path.display().to_string(), source }
}
