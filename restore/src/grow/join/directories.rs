//! The directories of a joining member: whose data they hold, whether they can be used, and making
//! room in them.
//!
//! Invariants:
//! - Data that was there before is moved, never deleted.
//! - A directory that may be a mount point keeps its place; its files move into a folder within it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_bolt::MapError;
use holdfast_core::bootstrap::{MemberDirs, SurveyError, read_cluster_buckets, survey};
use holdfast_core::disk::{FileSystem, MemberDisk, free_bytes};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use crate::grow::GrowError;
use crate::support::text;

/// The first segment of the write-ahead log, and the next one.
const WAL_BYTES: u64 = 2 * 64_000_000;
/// What a member keeps in the directory `member`.
const MEMBER_FOLDERS: [&str; 2] = ["snap", "wal"];
/// Where `--auto-tls` keeps its certificates, in the data directory.
const AUTO_TLS_FOLDER: &str = "fixtures";
/// The endings of what it keeps in the directory of the log.
const WAL_ENDINGS: [&str; 3] = ["wal", "tmp", "broken"];

/// The directories, and what is to be moved aside in them.
#[derive(Debug)]
pub(super) struct Directories {
    dirs: MemberDirs,
    /// Old and new names.
    pub(super) moves: Vec<(PathBuf, PathBuf)>,
    /// The name of the folders that take the old data.
    aside: String,
    /// The cluster and the member whose data they held when the join was planned.
    found: Option<(u64, u64)>,
    /// Those that did not exist then, the deepest first.
    missing: Vec<PathBuf>,
}

fn failed(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> GrowError {
    let text = format!("cannot {what} {}", path.display());
    move |error| GrowError::Directory(format!("{text}: {error}"))
}

impl Directories {
    /// For a member that continues with the data in them.
    pub(super) fn in_use(dirs: &MemberDirs, found: Option<(u64, u64)>) -> Directories {
        let certificates = dirs.data().join(AUTO_TLS_FOLDER);
        let all = dirs.wal().ancestors().chain(certificates.ancestors());
        let missing = all.filter(|dir| !dir.exists()).map(Path::to_owned).collect();
        Directories { dirs: dirs.clone(), moves: Vec::new(), aside: String::new(), found, missing }
    }

    /// For a new member. Checks that they can be written and have room for the database.
    pub(super) fn for_newcomer(
        mut self,
        database_bytes: u64,
        now_ms: i64,
    ) -> Result<Directories, GrowError> {
        let (snap, wal) = (self.dirs.snap(), self.dirs.wal());
        let has_own_disk = device(&snap) != device(wal);
        check_room(wal, WAL_BYTES)?;
        check_room(&snap, database_bytes + if has_own_disk { 0 } else { WAL_BYTES })?;
        self.aside = format!("before-join-{}", text::file_time(now_ms));
        self.moves = self.needed_moves();
        for (old, _) in &self.moves {
            check_room(old.parent().unwrap_or(old), 0)?;
        }
        Ok(self)
    }

    fn needed_moves(&self) -> Vec<(PathBuf, PathBuf)> {
        let within = |path: PathBuf| {
            let new = path.with_file_name(&self.aside).join(path.file_name().unwrap_or_default());
            (path, new)
        };
        let mut moves: Vec<_> = self.separate_log().into_iter().map(within).collect();
        let member = self.dirs.member();
        if is_mounted(&member) || self.member_folders().any(|folder| is_mounted(&folder)) {
            moves.extend(self.member_contents().into_iter().map(within));
        } else if fs::read_dir(&member).is_ok_and(|mut entries| entries.next().is_some()) {
            moves.push((member.clone(), member.with_file_name(format!("member.{}", self.aside))));
        }
        moves
    }

    /// Keeps a second join out of the data directory for as long as the file is open.
    pub(super) fn lock(&self) -> Result<fs::File, GrowError> {
        let dir = self.dirs.data();
        let missing = dir.ancestors().filter(|it| !it.as_os_str().is_empty() && !it.exists());
        for new in missing.collect::<Vec<_>>().into_iter().rev() {
            FileSystem.create_dir(new).map_err(failed("create", new))?;
        }
        let file = fs::File::open(dir).map_err(failed("open", dir))?;
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => {
                Err(GrowError::Directory(format!("another join is using {}", dir.display())))
            }
            // Not every file system has locks.
            _ => Ok(file),
        }
    }

    /// Removes the directories that the join has created, if they are empty.
    pub(super) fn remove_created(&self) {
        self.missing.iter().for_each(|dir| drop(fs::remove_dir(dir)));
    }

    /// The files of a log that lies outside of the directory `member`.
    fn separate_log(&self) -> Vec<PathBuf> {
        let wal = Some(self.dirs.wal()).filter(|wal| **wal != self.dirs.member().join("wal"));
        let is_log = |path: &PathBuf| {
            path.extension().is_some_and(|it| WAL_ENDINGS.iter().any(|end| it == *end))
        };
        wal.into_iter().flat_map(files).filter(is_log).collect()
    }

    /// The folders in `member`, and in place of one that is mounted, its files.
    fn member_contents(&self) -> Vec<PathBuf> {
        let movable =
            |folder: PathBuf| if is_mounted(&folder) { files(&folder) } else { vec![folder] };
        self.member_folders().flat_map(movable).collect()
    }

    fn member_folders(&self) -> impl Iterator<Item = PathBuf> {
        let member = self.dirs.member();
        MEMBER_FOLDERS.iter().map(move |name| member.join(name)).filter(|path| path.exists())
    }

    /// Moves the old data aside. After a failure it is back in its place, as far as that works.
    pub(super) fn make_room(&self) -> Result<(), GrowError> {
        if local_ids(&self.dirs)? != self.found || self.needed_moves() != self.moves {
            let dir = self.dirs.data().display();
            return Err(GrowError::Directory(format!("{dir} has changed while the join waited")));
        }
        let moved = self.moves.iter().try_for_each(|(old, new)| {
            let folder = new.parent().unwrap_or(new);
            FileSystem.create_dir(folder).map_err(failed("create", folder))?;
            fs::rename(old, new).map_err(failed("move aside", old))
        });
        moved.inspect_err(|_| drop(self.move_back()))
    }

    /// After [`Directories::make_room`]: deletes what the new member has written, and puts the old
    /// data back.
    pub(super) fn undo(&self) -> Result<(), GrowError> {
        let certificates = Some(self.dirs.data().join(AUTO_TLS_FOLDER));
        let certificates = certificates.filter(|it| it.exists() && self.missing.contains(it));
        for path in
            self.separate_log().into_iter().chain(self.member_contents()).chain(certificates)
        {
            let deleted =
                if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            deleted.map_err(failed("delete", &path))?;
        }
        // Fails for a mount point, which stays.
        let _ = fs::remove_dir(self.dirs.member());
        self.move_back()
    }

    fn move_back(&self) -> Result<(), GrowError> {
        for (old, new) in self.moves.iter().rev().filter(|(_, new)| new.exists()) {
            fs::rename(new, old).map_err(failed("move back", new))?;
            // Succeeds only for a folder of ours that is empty now.
            let _ = fs::remove_dir(new.parent().unwrap_or(new));
        }
        Ok(())
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|it| it.path()).filter(|it| it.is_file()).collect();
    files.sort();
    files
}

/// Whether a directory is a mount point, or a link that does the same job.
fn is_mounted(dir: &Path) -> bool {
    let facts = statx(CWD, dir, AtFlags::empty(), StatxFlags::empty());
    dir.is_symlink()
        || device(dir) != dir.parent().and_then(device)
        || facts.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// The directory itself, or the nearest one above it that exists.
fn existing(dir: &Path) -> &Path {
    dir.ancestors().find(|it| it.symlink_metadata().is_ok()).unwrap_or(Path::new("."))
}

fn device(dir: &Path) -> Option<u64> {
    existing(dir).metadata().ok().map(|it| it.dev())
}

fn check_room(dir: &Path, needed_bytes: u64) -> Result<(), GrowError> {
    let dir = existing(dir);
    tempfile::tempfile_in(dir).map_err(failed("write in", dir))?;
    match free_bytes(dir) {
        Some(free) if free < needed_bytes => Err(GrowError::Directory(format!(
            "{} has {} free, and the member needs {}",
            dir.display(),
            text::bytes(free),
            text::bytes(needed_bytes)
        ))),
        _ => Ok(()),
    }
}

/// The cluster id and member id of the data in the directories. Damaged data is nobody's.
pub(super) fn local_ids(dirs: &MemberDirs) -> Result<Option<(u64, u64)>, GrowError> {
    if matches!(read_cluster_buckets(&dirs.db()), Err(SurveyError::Map(MapError::InUse { .. }))) {
        return Err(GrowError::Directory(format!(
            "etcd is running on {}; stop it first",
            dirs.data().display()
        )));
    }
    match survey(&FileSystem, dirs) {
        Ok(facts) => {
            Ok(facts.log.map(|log| (log.summary.metadata.cluster_id, log.summary.metadata.node_id)))
        }
        Err(error @ SurveyError::Disk { .. }) => Err(GrowError::Directory(error.to_string())),
        Err(_) => Ok(None),
    }
}
