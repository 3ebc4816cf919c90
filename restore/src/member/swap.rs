//! Replaces an existing data directory by a restored one, and undoes that.
//!
//! These files are next to the data directory D. If D itself cannot be renamed (see `place.rs`), D
//! stands for `D/member` here.
//!
//! | name | what it is |
//! |---|---|
//! | `D.partial` | the new directory while it is built; locked by the building process |
//! | `D.holdfast-<time>` | the previous directory |
//! | `D.holdfast-undone-<time>` | a restored directory after an undo |
//! | `D.holdfast-restore.json` | the journal of finished and running steps |
//!
//! Nothing is deleted except a `D.partial` that the journal lists. After a crash between any two
//! steps, either the old or the complete new directory exists. The next restore or undo first calls
//! [`recover`], which puts the *old* directory back if in doubt. Renames and the journal are
//! durable (the directory is synced) before the next step. A directory that a running server uses
//! is not touched. A write-ahead log in a separate directory (`etcd --wal-dir`) is moved together
//! with the data directory, under the same kind of names.

mod journal;
mod log;
mod ops;
mod place;
mod recover;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub use journal::{Done, Journal, Pending};
pub use log::LogMove;
pub use ops::{DirectoryOps, DurableOps};
pub use place::{Place, is_mount_point};
pub use recover::{Recovered, recover};

use crate::support::{label, text};
pub(crate) use place::free_name;

/// About five seconds.
const JOURNAL_LOCK_ATTEMPTS: u32 = 250;

/// A locked directory in which the new member is built. If this is dropped, [`recover`] removes the
/// directory.
#[derive(Debug)]
pub struct Workspace {
    place: Place,
    _lock: BuildLock,
}

/// Why directories cannot be swapped.
#[derive(Debug, thiserror::Error)]
pub enum SwapError {
    /// A server has the database open.
    #[error(
        "etcd is running on the data directory. It has locked the database in {0}: stop it first, \
         as with `systemctl stop etcd`. If kubelet runs it, move its manifest out of \
         /etc/kubernetes/manifests"
    )]
    Running(PathBuf),
    /// Another restore is running.
    #[error("another restore is running in {0}: wait for it to finish")]
    Busy(PathBuf),
    /// The build directory exists, but no restore created it.
    #[error("{0} already exists and was not created by a restore: move it away")]
    NotOurs(PathBuf),
    /// The journal does not match the directories.
    #[error(
        "the restore journal {journal} does not match the directories ({found}): move the right data \
         directory into place by hand, then remove the journal"
    )]
    Inconsistent {
        /// The journal.
        journal: PathBuf,
        /// What was found.
        found: String,
    },
    /// A journal that cannot be read.
    #[error(
        "cannot read the restore journal {journal} ({reason}): make sure that the right data \
         directory is in place, then remove the journal"
    )]
    Journal {
        /// The journal.
        journal: PathBuf,
        /// Why.
        reason: String,
    },
    /// There is no restore to undo.
    #[error("there is no restore to undo at {0}")]
    NothingToUndo(PathBuf),
    /// The previous directory does not exist.
    #[error("cannot undo: the previous data directory {aside} does not exist; nothing was changed")]
    AsideGone {
        /// The missing directory.
        aside: PathBuf,
    },
    /// The path cannot be used.
    #[error("cannot use {path} as a directory of etcd: {reason}")]
    Path {
        /// The path.
        path: PathBuf,
        /// Why.
        reason: &'static str,
    },
    /// A file operation failed.
    #[error("cannot {what} {path}: {source}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
}

impl Workspace {
    /// Creates an empty, locked directory with mode 0700. Call [`recover`] before.
    ///
    /// # Errors
    /// See [`SwapError`].
    pub fn prepare(place: &Place, ops: &mut dyn DirectoryOps) -> Result<Workspace, SwapError> {
        let _journal = lock_journal(place);
        place.check_not_running()?;
        if exists(&place.build_dir) {
            lock_build_dir(place)?;
            return Err(SwapError::NotOurs(place.build_dir.clone()));
        }
        let mut journal = Journal::read(&place.journal_path())?;
        journal.pending = Some(Pending::Building);
        journal.write(&place.journal_path(), ops)?;
        let made = fs::DirBuilder::new().mode(0o700).create(&place.build_dir);
        made.map_err(io_error("create", &place.build_dir))?;
        let lock = lock_build_dir(place)?.expect("it was just created");
        Ok(Workspace { place: place.clone(), _lock: lock })
    }

    /// The data directory to build in.
    pub fn build_dir(&self) -> &Path {
        &self.place.build_dir
    }

    /// Removes the directory. The existing data directory stays unchanged.
    ///
    /// # Errors
    /// See [`SwapError`].
    pub(crate) fn discard(self, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        drop(self._lock);
        recover(&self.place, ops).map(|_| ())
    }

    /// Puts the new directory, which must be complete and durable, in place. Returns the new path
    /// of the previous directory.
    ///
    /// # Errors
    /// See [`SwapError`]; after an error, [`recover`] puts the old directory back.
    pub fn swap_in(
        self,
        ops: &mut dyn DirectoryOps,
        now_ms: i64,
    ) -> Result<Option<PathBuf>, SwapError> {
        let place = &self.place;
        let _journal = lock_journal(place);
        place.check_not_running()?;
        let log = self.move_log_out(ops, now_ms)?;
        self.set_owner(log.as_ref())?;
        let aside = exists(&place.target).then(|| place.aside(now_ms));
        let mut journal = Journal::read(&place.journal_path())?;
        journal.pending = Some(Pending::Swapping { aside: aside.clone() });
        journal.log.clone_from(&log);
        journal.write(&place.journal_path(), ops)?;
        if let Some(log) = &log {
            log.swap_in(ops)?;
        }
        if let Some(aside) = &aside {
            rename(ops, &place.target, aside)?;
        }
        rename(ops, &place.built(), &place.target)?;
        journal.pending = None;
        journal.done.push(Done { aside: aside.clone(), log });
        if place.built() != place.build_dir {
            ops.remove_tree(&place.build_dir).map_err(io_error("remove", &place.build_dir))?;
        }
        journal.write(&place.journal_path(), ops)?;
        Ok(aside)
    }

    /// Moves the log out of the new member, if it belongs into a separate directory.
    fn move_log_out(
        &self,
        ops: &mut dyn DirectoryOps,
        now_ms: i64,
    ) -> Result<Option<LogMove>, SwapError> {
        let place = &self.place;
        let built = holdfast_core::datadir::wal_dir(&place.build_dir);
        if let Some(inside) = place.log_inside() {
            let parent = inside.parent().unwrap_or(&place.build_dir);
            fs::create_dir_all(parent).map_err(io_error("create", parent))?;
            log::move_directory(&built, &inside, ops)?;
            return Ok(None);
        }
        let Some(log) = place.log_move(now_ms) else { return Ok(None) };
        if exists(&log.built()) {
            return Err(SwapError::NotOurs(log.built()));
        }
        let mut journal = Journal::read(&place.journal_path())?;
        journal.log = Some(log.clone());
        journal.write(&place.journal_path(), ops)?;
        log.take(&built, ops)?;
        Ok(Some(log))
    }

    /// Gives the new files the owner, mode and label of the directories that they replace.
    fn set_owner(&self, log: Option<&LogMove>) -> Result<(), SwapError> {
        let Place { build_dir, owner, mode, .. } = &self.place;
        let give = |path: &Path, owner| {
            ops::change_owner(path, owner).map_err(io_error("change the owner of", path))
        };
        if let Some(owner) = owner {
            give(build_dir, *owner)?;
        }
        if let Some(mode) = mode {
            let mode = fs::Permissions::from_mode(*mode);
            fs::set_permissions(build_dir, mode).map_err(io_error("set the mode of", build_dir))?;
        }
        label::copy(&self.place.data_dir, build_dir);
        if let Some(log) = log {
            label::copy(&log.dir, &log.built());
            let before = ops::owner_of(&log.dir).or(*owner);
            before.iter().try_for_each(|owner| give(&log.built(), *owner))?;
        }
        Ok(())
    }
}

/// The result of an undo.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undone {
    /// The new path of the restored directory.
    pub restored_now_at: PathBuf,
    /// Whether the previous directory was put back; false if there was none.
    pub put_back: bool,
}

impl std::fmt::Display for Undone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let before = if self.put_back {
            "Put the previous data directory back"
        } else {
            "There was no data directory before the last restore"
        };
        write!(f, "{before}. The restored one is kept as {}", self.restored_now_at.display())
    }
}

/// Puts the directory back that the last restore replaced. The restored one is kept next to it.
///
/// # Errors
/// See [`SwapError`].
pub fn undo(place: &Place, ops: &mut dyn DirectoryOps, now_ms: i64) -> Result<Undone, SwapError> {
    place.check_not_running()?;
    recover(place, ops)?;
    let mut journal = Journal::read(&place.journal_path())?;
    let Some(done) = journal.done.last().cloned() else {
        return Err(SwapError::NothingToUndo(place.data_dir.clone()));
    };
    if let Some(aside) = done.aside.as_ref().filter(|aside| !exists(aside)) {
        return Err(SwapError::AsideGone { aside: aside.clone() });
    }
    let suffix = format!(".holdfast-undone-{}", text::file_time(now_ms));
    let undone = free_name(&place.target, &suffix);
    let log = done.log.clone().map(|log| {
        let undone = Some(free_name(&log.dir, &suffix));
        LogMove { undone, ..log }
    });
    if let Some(aside) = log.as_ref().and_then(|log| log.aside.as_ref()).filter(|at| !exists(at)) {
        return Err(SwapError::AsideGone { aside: aside.clone() });
    }
    journal.pending = Some(Pending::Undoing { undone: undone.clone() });
    journal.log.clone_from(&log);
    journal.write(&place.journal_path(), ops)?;
    rename(ops, &place.target, &undone)?;
    if let Some(aside) = &done.aside {
        rename(ops, aside, &place.target)?;
    }
    if let Some(log) = &log {
        log.undo(ops)?;
    }
    journal.pending = None;
    journal.done.pop();
    journal.write(&place.journal_path(), ops)?;
    Ok(Undone { restored_now_at: undone, put_back: done.aside.is_some() })
}

/// Takes the last swap out of the journal, so that no undo takes it back.
pub(crate) fn forget_last(place: &Place, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
    let mut journal = Journal::read(&place.journal_path())?;
    journal.done.pop();
    journal.write(&place.journal_path(), ops)
}

/// The lock on a build directory, until it is dropped.
#[derive(Debug)]
struct BuildLock {
    /// `None`: the file system has no locks.
    _file: Option<holdfast_bolt::LockedFile>,
}

/// Keeps other processes from the journal, by a lock on its folder. They hold it for a few steps.
fn lock_journal(place: &Place) -> Option<holdfast_bolt::LockedFile> {
    let folder = place.journal_path().parent().map(Path::to_owned).unwrap_or_default();
    for _ in 0..JOURNAL_LOCK_ATTEMPTS {
        match File::open(&folder).and_then(holdfast_bolt::LockedFile::exclusive) {
            Ok(None) => std::thread::sleep(std::time::Duration::from_millis(20)),
            // The folder may not exist yet, and its file system may have no locks.
            locked => return locked.ok().flatten(),
        }
    }
    // Another program has locked the folder. The build directory's lock still keeps restores apart.
    None
}

/// Locks the build directory, if it exists.
fn lock_build_dir(place: &Place) -> Result<Option<BuildLock>, SwapError> {
    let file = match File::open(&place.build_dir) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error("open", &place.build_dir)(error)),
    };
    match holdfast_bolt::LockedFile::exclusive(file) {
        Ok(None) => Err(SwapError::Busy(place.build_dir.clone())),
        locked => Ok(Some(BuildLock { _file: locked.ok().flatten() })),
    }
}

fn rename(ops: &mut dyn DirectoryOps, from: &Path, to: &Path) -> Result<(), SwapError> {
    assert!(!exists(to), "a rename must never replace {}", to.display());
    ops.rename(from, to).map_err(io_error("rename", from))
}

fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

fn io_error(what: &'static str, path: &Path) -> impl Fn(io::Error) -> SwapError {
    let path = path.to_owned();
    move |source| SwapError::Io { what, path: path.clone(), source }
}

#[cfg(test)]
mod tests;
