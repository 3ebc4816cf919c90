//! Moves the write-ahead log of a member that keeps it outside of its data directory (`etcd
//! --wal-dir`), together with the data directory.
//!
//! A restore moves the log first, an undo moves it last. So after a crash, the data directory shows
//! how far the operation came. Each function here can be interrupted at any step and called again.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::place::suffixed;
use super::{DirectoryOps, SwapError, exists, io_error, rename};

/// The paths of a log that is moved together with a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMove {
    /// The log's directory.
    pub dir: PathBuf,
    /// The new path of the old log; `None` if there was none.
    pub aside: Option<PathBuf>,
    /// The new path of the restored log, for an undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone: Option<PathBuf>,
}

impl LogMove {
    /// The path of the new log before it is put in place.
    pub(super) fn built(&self) -> PathBuf {
        suffixed(&self.dir, ".partial")
    }

    /// Moves the log out of the new member.
    pub(super) fn take(&self, log: &Path, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        move_directory(log, &self.built(), ops)
    }

    /// Puts the new log in place.
    pub(super) fn swap_in(&self, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        if let Some(aside) = &self.aside {
            rename(ops, &self.dir, aside)?;
        }
        rename(ops, &self.built(), &self.dir)
    }

    /// Puts the old log back after an interrupted restore, and removes the new one.
    pub(super) fn put_back(&self, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        let built = self.built();
        if !exists(&built) && exists(&self.dir) && self.aside.as_deref().is_none_or(exists) {
            rename(ops, &self.dir, &built)?;
        }
        if let Some(aside) = self.aside.as_ref().filter(|aside| exists(aside))
            && !exists(&self.dir)
        {
            rename(ops, aside, &self.dir)?;
        }
        self.remove_built(ops)
    }

    /// Removes a new log that was not put in place.
    pub(super) fn remove_built(&self, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        let built = self.built();
        if exists(&built) {
            ops.remove_tree(&built).map_err(io_error("remove", &built))?;
        }
        Ok(())
    }

    /// Undoes a finished restore. The restored log is kept under another name.
    pub(super) fn undo(&self, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        let Some(undone) = &self.undone else { return Ok(()) };
        if !exists(undone) && exists(&self.dir) && self.aside.as_deref().is_none_or(exists) {
            rename(ops, &self.dir, undone)?;
        }
        match &self.aside {
            Some(aside) if exists(aside) && !exists(&self.dir) => rename(ops, aside, &self.dir),
            _ => Ok(()),
        }
    }
}

/// Moves a directory of files; copies them if the target is on another file system.
pub(super) fn move_directory(
    from: &Path,
    to: &Path,
    ops: &mut dyn DirectoryOps,
) -> Result<(), SwapError> {
    match ops.rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        moved => return moved.map_err(io_error("move the log to", to)),
    }
    copy_files(from, to).map_err(io_error("copy the log to", to))?;
    ops.remove_tree(from).map_err(io_error("remove", from))
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        fs::copy(entry.path(), &copy)?;
        File::open(&copy)?.sync_all()?;
    }
    File::open(to)?.sync_all()?;
    File::open(to.parent().unwrap_or(Path::new("/")))?.sync_all()
}
