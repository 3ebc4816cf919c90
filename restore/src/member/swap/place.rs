//! The paths of a restore, and what exists there now.
//!
//! Symbolic links are resolved here, once. Normally the data directory is renamed. Only `member` in
//! it is renamed, and the data directory keeps its owner and mode, if it is a mount point, has no
//! member yet, or is in a directory without write access. If there is already a journal for one of
//! the two ways, that way is used.

use super::ops::owner_of;
use super::{LogMove, SwapError, exists, io_error};
use crate::support::text;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Suffix of the journal's name.
const JOURNAL: &str = ".holdfast-restore.json";

/// The paths of a restore, and what exists there now.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Place {
    /// The data directory, with symbolic links resolved.
    pub data_dir: PathBuf,
    /// The directory that is renamed: the data directory, or `member` in it.
    pub target: PathBuf,
    /// The directory in which the new member is built. [`Place::built`] replaces `target`.
    pub build_dir: PathBuf,
    /// Whether `target` exists.
    pub occupied: bool,
    /// User and group for the new files: those of the existing data directory, or for root those of
    /// its parent if there is none.
    pub owner: Option<(u32, u32)>,
    /// Mode of the existing data directory, for the new one.
    pub mode: Option<u32>,
    /// The directory of the write-ahead log, if it is not `member/wal` (`etcd --wal-dir`).
    pub log_dir: Option<PathBuf>,
    /// Whether the existing member keeps its log in another, unknown directory.
    pub log_elsewhere: bool,
}

impl Place {
    /// Inspects a data directory, which need not exist.
    ///
    /// # Errors
    /// The path cannot be a data directory, or its parent does not exist.
    pub fn inspect(data_dir: &Path) -> Result<Place, SwapError> {
        let data_dir = resolved(data_dir)?;
        let stays = stays(&data_dir);
        Place::with_layout(data_dir, stays)
    }

    /// The same for a data directory that keeps its name and its other files. The new files belong
    /// to this process's user.
    ///
    /// # Errors
    /// As [`Place::inspect`].
    pub fn within(data_dir: &Path) -> Result<Place, SwapError> {
        Ok(Place { owner: None, ..Place::with_layout(resolved(data_dir)?, true)? })
    }

    /// The same for a given layout. `stays`: only `member` in the data directory is renamed.
    pub(crate) fn with_layout(data_dir: PathBuf, stays: bool) -> Result<Place, SwapError> {
        let target = if stays { data_dir.join("member") } else { data_dir.clone() };
        let build_dir = suffixed(&target, ".partial");
        let (owner, mode) = match fs::metadata(&data_dir) {
            Ok(meta) if !meta.is_dir() => {
                return Err(SwapError::Path { path: data_dir, reason: "it is not a directory" });
            }
            Ok(meta) => (Some((meta.uid(), meta.gid())), Some(meta.mode() & 0o7777)),
            Err(_) if rustix::process::geteuid().is_root() => {
                (data_dir.parent().and_then(owner_of), None)
            }
            Err(_) => (None, None),
        };
        let member = data_dir.join("member");
        let log_elsewhere = exists(&member.join("snap").join("db")) && !exists(&member.join("wal"));
        Ok(Place {
            occupied: exists(&target),
            mode: mode.filter(|_| !stays),
            log_dir: None,
            data_dir,
            target,
            build_dir,
            owner,
            log_elsewhere,
        })
    }

    /// Fails for a directory just above or below a member's data directory, such as Debian's
    /// /var/lib/etcd. A restore would move that member away, even while it runs.
    ///
    /// # Errors
    /// [`SwapError::Path`].
    pub fn check_level(&self) -> Result<(), SwapError> {
        let has_member = |dir: &PathBuf| exists(&dir.join("member/snap/db"));
        let below = fs::read_dir(&self.data_dir).into_iter().flatten().flatten();
        let above = self.data_dir.ends_with("member").then(|| self.data_dir.with_file_name(""));
        let mut near = below.map(|entry| entry.path()).chain(above);
        if !has_member(&self.data_dir) && near.any(|dir| has_member(&dir)) {
            let reason = "an etcd has its data one level away from it; give the directory that \
                          contains `member`, or an empty one";
            return Err(SwapError::Path { path: self.data_dir.clone(), reason });
        }
        Ok(())
    }

    /// Sets the directory of the write-ahead log (`etcd --wal-dir`).
    ///
    /// # Errors
    /// etcd could not use this directory.
    pub fn with_log_dir(self, dir: &Path) -> Result<Place, SwapError> {
        let dir = resolved(dir)?;
        if is_mount_point(&dir) {
            // etcd creates the directory under another name and renames it.
            let reason = "it is a mount point; use a directory below it for the log";
            return Err(SwapError::Path { path: dir, reason });
        }
        if exists(&dir) && !dir.is_dir() {
            return Err(SwapError::Path { path: dir, reason: "it is not a directory" });
        }
        if self.data_dir.starts_with(&dir) {
            let reason = "it contains the data directory; use a separate directory for the log";
            return Err(SwapError::Path { path: dir, reason });
        }
        let usual = self.data_dir.join("member").join("wal");
        let log_dir = Some(dir).filter(|dir| *dir != usual);
        Ok(Place { log_dir, log_elsewhere: false, ..self })
    }

    /// The log's path in the new member, if its directory is below `target`.
    pub(super) fn log_inside(&self) -> Option<PathBuf> {
        let below = self.log_dir.as_ref()?.strip_prefix(&self.target).ok()?;
        Some(self.built().join(below))
    }

    /// The paths for moving the log, if its directory is not below `target`.
    pub(super) fn log_move(&self, now_ms: i64) -> Option<LogMove> {
        let dir = self.log_dir.clone().filter(|dir| !dir.starts_with(&self.target))?;
        let suffix = format!(".holdfast-{}", text::file_time(now_ms));
        let aside = exists(&dir).then(|| free_name(&dir, &suffix));
        Some(LogMove { dir, aside, undone: None })
    }

    /// The new directory that is renamed to `target`.
    pub fn built(&self) -> PathBuf {
        if self.target == self.data_dir {
            self.build_dir.clone()
        } else {
            self.build_dir.join("member")
        }
    }

    /// The journal's path.
    pub(crate) fn journal_path(&self) -> PathBuf {
        suffixed(&self.target, JOURNAL)
    }

    /// The new name for the existing `target`: with this time, and not in use.
    pub fn aside(&self, now_ms: i64) -> PathBuf {
        free_name(&self.target, &format!(".holdfast-{}", text::file_time(now_ms)))
    }

    /// Checks that no server has the database open.
    ///
    /// # Errors
    /// [`SwapError::Running`].
    pub fn check_not_running(&self) -> Result<(), SwapError> {
        let database = self.data_dir.join("member").join("snap").join("db");
        let Ok(file) = File::open(&database) else { return Ok(()) };
        match holdfast_bolt::LockedFile::shared(file) {
            Ok(None) => Err(SwapError::Running(self.data_dir.clone())),
            _ => Ok(()),
        }
    }
}

/// Whether the data directory keeps its name and only `member` in it is renamed.
fn stays(data_dir: &Path) -> bool {
    let journal = |target: &Path| exists(&suffixed(target, JOURNAL));
    let member = data_dir.join("member");
    if is_mount_point(data_dir) || journal(&member) {
        return true;
    }
    if journal(data_dir) || !data_dir.is_dir() {
        return false;
    }
    let parent = data_dir.parent().unwrap_or(data_dir);
    !exists(&member) || rustix::fs::access(parent, rustix::fs::Access::WRITE_OK).is_err()
}

pub(super) fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

pub(crate) fn free_name(target: &Path, suffix: &str) -> PathBuf {
    let first = suffixed(target, suffix);
    let others = (2..1000).map(|n| suffixed(target, &format!("{suffix}-{n}")));
    std::iter::once(first.clone()).chain(others).find(|path| !exists(path)).unwrap_or(first)
}

/// The absolute path with symbolic links resolved.
fn resolved(path: &Path) -> Result<PathBuf, SwapError> {
    if let Ok(real) = fs::canonicalize(path) {
        return match real.parent() {
            Some(_) => Ok(real),
            None => Err(SwapError::Path { path: real, reason: "it is the root directory" }),
        };
    }
    let Some(name) = path.file_name() else {
        return Err(SwapError::Path { path: path.to_owned(), reason: "it has no name" });
    };
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let parent = fs::canonicalize(parent).map_err(io_error("find", parent))?;
    Ok(parent.join(name))
}

/// Whether the path is a mount point, which cannot be renamed.
pub fn is_mount_point(path: &Path) -> bool {
    let Ok(table) = fs::read_to_string("/proc/self/mountinfo") else { return false };
    let wanted = path.to_string_lossy();
    table.lines().filter_map(|line| line.split(' ').nth(4)).any(|mounted| {
        // The kernel escapes space, tab, newline and backslash in octal.
        let plain = mounted.replace("\\040", " ").replace("\\011", "\t");
        plain.replace("\\012", "\n").replace("\\134", "\\") == wanted
    })
}
