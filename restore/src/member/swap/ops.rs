//! The file operations of a swap, as a trait, so that tests can simulate a crash at each of them.

use std::fs::{self, File};
use std::io::{self};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use holdfast_vault::ownership::replace_file;

/// Operations on files and directories. Each is durable when it returns.
pub trait DirectoryOps {
    /// Renames `from` to `to`, which does not exist.
    ///
    /// # Errors
    /// The operating system's.
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()>;

    /// Replaces a small file atomically: after a crash it has the old content or the new one.
    ///
    /// # Errors
    /// The operating system's.
    fn replace_file(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Removes a file, if it exists.
    ///
    /// # Errors
    /// The operating system's.
    fn remove_file(&mut self, path: &Path) -> io::Result<()>;

    /// Removes a directory with its content, without following symbolic links.
    ///
    /// # Errors
    /// The operating system's.
    fn remove_tree(&mut self, path: &Path) -> io::Result<()>;
}

/// Uses the file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct DurableOps;

impl DirectoryOps for DurableOps {
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        sync_parent(from)?;
        if from.parent() == to.parent() { Ok(()) } else { sync_parent(to) }
    }

    fn replace_file(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        replace_file(path, bytes)
    }

    fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(()) => sync_parent(path),
        }
    }

    fn remove_tree(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)?;
        sync_parent(path)
    }
}

/// Syncs a path's parent directory, so that its entries are durable.
fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// User and group for new files in a folder: those of the folder; `None` for a shared folder such
/// as /tmp.
pub(super) fn owner_of(folder: &Path) -> Option<(u32, u32)> {
    const STICKY: u32 = 0o1000;
    let meta = fs::metadata(folder).ok().filter(|meta| meta.mode() & STICKY == 0)?;
    Some((meta.uid(), meta.gid()))
}

/// Changes the owner of a directory tree. Only root can do that; for other users the files keep
/// their owner, which the result of a restore then names.
pub(super) fn change_owner(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    let meta = fs::symlink_metadata(path)?;
    if (meta.uid(), meta.gid()) != owner {
        match lchown(path, Some(owner.0), Some(owner.1)) {
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied
                    && !rustix::process::geteuid().is_root() =>
            {
                return Ok(());
            }
            given => given?,
        }
    }
    if meta.is_dir() {
        for entry in fs::read_dir(path)? {
            change_owner(&entry?.path(), owner)?;
        }
    }
    Ok(())
}
