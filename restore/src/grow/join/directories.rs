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

use crate::grow::GrowError;
use crate::text;

/// The first segment of the write-ahead log, and the next one.
const WAL_BYTES: u64 = 2 * 64_000_000;
/// What a member keeps in the directory `member`.
const MEMBER_FOLDERS: [&str; 2] = ["snap", "wal"];
/// The endings of what it keeps in the directory of the log.
const WAL_ENDINGS: [&str; 3] = ["wal", "tmp", "broken"];

/// The directories, and what is to be moved aside in them.
#[derive(Debug)]
pub(super) struct Directories {
    dirs: MemberDirs,
    /// Old and new names.
    pub(super) moves: Vec<(PathBuf, PathBuf)>,
}

fn failed(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> GrowError {
    let text = format!("cannot {what} {}", path.display());
    move |error| GrowError::Directory(format!("{text}: {error}"))
}

impl Directories {
    /// For a member that continues with the data in them.
    pub(super) fn in_use(dirs: &MemberDirs) -> Directories {
        Directories { dirs: dirs.clone(), moves: Vec::new() }
    }

    /// For a new member. Checks that they can be written and have room for the database.
    pub(super) fn for_newcomer(
        dirs: &MemberDirs,
        database_bytes: u64,
        now_ms: i64,
    ) -> Result<Directories, GrowError> {
        let mut planned = Directories::in_use(dirs);
        let (member, aside) = (dirs.member(), format!("before-join-{}", text::file_time(now_ms)));
        let has_own_disk = device(&member) != device(dirs.wal());
        check_room(dirs.wal(), WAL_BYTES)?;
        check_room(&member, database_bytes + if has_own_disk { 0 } else { WAL_BYTES })?;
        let within = |path: PathBuf| {
            let new = path.with_file_name(&aside).join(path.file_name().unwrap_or_default());
            (path, new)
        };
        planned.moves.extend(planned.separate_log().into_iter().map(within));
        if member.is_symlink() || device(&member) != device(dirs.data()) {
            planned.moves.extend(planned.member_folders().map(within).collect::<Vec<_>>());
        } else if fs::read_dir(&member).is_ok_and(|mut entries| entries.next().is_some()) {
            check_room(dirs.data(), 0)?;
            planned.moves.push((member.clone(), member.with_file_name(format!("member.{aside}"))));
        }
        Ok(planned)
    }

    /// The files of a log that lies outside of the directory `member`.
    fn separate_log(&self) -> Vec<PathBuf> {
        let wal = Some(self.dirs.wal()).filter(|wal| **wal != self.dirs.member().join("wal"));
        let entries = wal.and_then(|wal| fs::read_dir(wal).ok()).into_iter().flatten().flatten();
        let is_log = |path: &PathBuf| {
            path.is_file()
                && path.extension().is_some_and(|it| WAL_ENDINGS.iter().any(|end| it == *end))
        };
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(is_log).collect();
        files.sort();
        files
    }

    fn member_folders(&self) -> impl Iterator<Item = PathBuf> {
        let member = self.dirs.member();
        MEMBER_FOLDERS.iter().map(move |name| member.join(name)).filter(|path| path.exists())
    }

    /// Moves the old data aside. After a failure it is back in its place, as far as that works.
    pub(super) fn make_room(&self) -> Result<(), GrowError> {
        // Refuses if a server has started on them while the join waited for its turn.
        local_ids(&self.dirs)?;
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
        for file in self.separate_log() {
            fs::remove_file(&file).map_err(failed("delete", &file))?;
        }
        for folder in self.member_folders() {
            fs::remove_dir_all(&folder).map_err(failed("delete", &folder))?;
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
