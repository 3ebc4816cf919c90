//! snapshot restore: creates a member's data directory from a snapshot file.
//!
//! What must hold: a new directory gets its name only when all of its content is on the disk; in an
//! existing empty directory the same holds for `member`. An existing directory keeps its owner and
//! permissions. The snapshot is only read, and its SHA-256 must be right unless the check is
//! switched off.

use super::digest::{self, DigestState};
use super::{copy, path_error};
use crate::args::ParsedArgs;
use crate::console::Console;
use crate::failure::Failure;
use crate::go::quote;
use holdfast_bolt::{BuildOptions, Builder, Db, FileDisk, MappedFile, sync_directory};
use holdfast_core::buckets::{CLUSTER, KEY, META, SmallBuckets};
use holdfast_core::database::{DatabaseRecords, KeyFacts, read_small};
use holdfast_core::datadir::{WriteError, write_member};
use holdfast_core::datadir::{create_dirs, db_path, founding_log, founding_snapshot, snap_dir};
use holdfast_core::disk::{FileSystem, MemberDisk};
use holdfast_core::hashkv::RecordSource;
use holdfast_core::membership::Founding;
use holdfast_core::meta::{CompactionMarks, STORAGE_VERSION};
use holdfast_core::rebuilt::{
    Bump, CLUSTER_VERSION, ChangeKind, FOUNDING_TERM, RebuildPlan, RebuiltBuckets, rebuild,
};
use holdfast_core::versions::{EtcdVersion, V3_5};
use holdfast_core::{snap, wal};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// `snapshot restore`
pub(super) fn run(args: &ParsedArgs, console: &Console) -> Result<(), Failure> {
    let [snapshot] = args.arguments() else {
        return Err(Failure::arguments("snapshot restore requires exactly one argument"));
    };
    let bump = args.uint("bump-revision");
    if (bump == 0) == args.bool("mark-compacted") {
        return Err(Failure::arguments("--mark-compacted required if --revision-bump > 0"));
    }
    let bump = i64::try_from(bump)
        .map_err(|_| Failure::arguments(format!("--bump-revision={bump} is too large")))?;
    let founding = founding(args)?;
    let name = args.text("name");
    let data_dir = match args.text("data-dir") {
        "" => PathBuf::from(format!("{name}.etcd")),
        args => PathBuf::from(args),
    };
    let wal_dir = Some(args.text("wal-dir")).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let place = DataDir::find(&data_dir)?;
    let wal_dir = wal_dir.map(|dir| WalDir::find(&dir)).transpose()?;
    let snapshot = Path::new(snapshot);
    let db = open(snapshot, args.bool("skip-hash-check"))?;
    let restore = Restore { db, snapshot, founding, bump, wal_dir };
    restore.run(&place, console)
}

/// The new cluster from the options. Errors have upstream's messages.
fn founding(args: &ParsedArgs) -> Result<Founding, Failure> {
    let (list, name) = (args.text("initial-cluster"), args.text("name"));
    let founding = Founding::parse(list, name, args.text("initial-cluster-token"));
    let founding = founding.map_err(|why| Failure::error(why.to_string()))?;
    let advertised = args.text("initial-advertise-peer-urls");
    let own: BTreeSet<&str> = founding.local().peer_urls.iter().map(String::as_str).collect();
    let expected: BTreeSet<&str> = advertised.split(',').map(str::trim).collect();
    if own != expected {
        return Err(Failure::error(format!(
            "--initial-cluster has {name}={} but missing from --initial-advertise-peer-urls={advertised}",
            founding.local().peer_urls.join(&format!(",{name}="))
        )));
    }
    Ok(founding)
}

/// The place of the new data directory.
struct DataDir {
    /// The path, as given by the user.
    data_dir: PathBuf,
    /// The existing empty directory, with symbolic links resolved. It may be the mount point of a
    /// volume, or the only place where this user can write.
    found: Option<PathBuf>,
}

/// In an existing directory the new files are built in this subdirectory.
const BUILD_DIR: &str = "restoring";

impl DataDir {
    fn find(data_dir: &Path) -> Result<DataDir, Failure> {
        let found = match is_empty(data_dir) {
            Ok(None) => None,
            Ok(Some(true)) => {
                Some(std::fs::canonicalize(data_dir).map_err(|why| path_error(data_dir, why))?)
            }
            Ok(Some(false)) | Err(_) => {
                let shown = quote::text(&data_dir.display().to_string());
                let message = format!("data-dir {shown} not empty or could not be read");
                return Err(Failure::error(message));
            }
        };
        if found.is_none() && data_dir.is_symlink() {
            let message = "this symbolic link leads to no directory: create that directory first";
            return Err(path_error(data_dir, message));
        }
        Ok(DataDir { data_dir: data_dir.to_owned(), found })
    }

    /// The directory to build in, and the path to rename from and to afterwards.
    fn steps(&self) -> (PathBuf, PathBuf, PathBuf) {
        if let Some(found) = &self.found {
            let aside = found.join(BUILD_DIR);
            return (aside.clone(), aside.join("member"), found.join("member"));
        }
        let mut aside = self.data_dir.as_os_str().to_owned();
        aside.push(".restoring");
        (PathBuf::from(&aside), aside.into(), self.data_dir.clone())
    }
}

/// The separate directory for the write-ahead log.
struct WalDir {
    path: PathBuf,
    /// Whether the directory existed before (and was empty).
    existed: bool,
}

impl WalDir {
    fn find(path: &Path) -> Result<WalDir, Failure> {
        match is_empty(path) {
            Ok(found) if found != Some(false) => {
                Ok(WalDir { path: path.to_owned(), existed: found.is_some() })
            }
            _ => {
                let shown = quote::text(&path.display().to_string());
                Err(Failure::error(format!("wal-dir {shown} exists")))
            }
        }
    }

    /// Removes the files of a failed restore.
    fn clear(&self) {
        if self.existed {
            let _ = std::fs::remove_file(self.segment());
        } else {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }

    fn segment(&self) -> PathBuf {
        self.path.join(wal::segment_name(0, 0))
    }
}

/// Whether a directory is empty; `lost+found`, which file systems keep in their root, doesn't
/// count. `None` if nothing exists at the path.
fn is_empty(path: &Path) -> std::io::Result<Option<bool>> {
    match std::fs::read_dir(path) {
        Ok(entries) => {
            for entry in entries {
                if entry?.file_name() != "lost+found" {
                    return Ok(Some(false));
                }
            }
            Ok(Some(true))
        }
        Err(why) if why.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(why) => Err(why),
    }
}

/// Opens the snapshot and checks its digest.
fn open(path: &Path, skips_check: bool) -> Result<Db<MappedFile>, Failure> {
    super::check_exists(path)
        .map_err(|failure| Failure::error(failure.message.replacen("stat ", "open ", 1)))?;
    let file = MappedFile::open(path).map_err(|why| Failure::error(why.to_string()))?;
    file.advise_sequential();
    if !skips_check {
        match digest::check(file.as_slice()) {
            DigestState::Good => {}
            DigestState::Wrong => return Err(digest::wrong(path)),
            DigestState::Missing => {
                return Err(Failure::error("snapshot missing hash but --skip-hash-check=false"));
            }
        }
    }
    Db::open(file).map_err(|why| path_error(path, why))
}

struct Restore<'a> {
    db: Db<MappedFile>,
    snapshot: &'a Path,
    founding: Founding,
    bump: i64,
    wal_dir: Option<WalDir>,
}

impl Restore<'_> {
    /// Builds the data directory under another name, then renames it.
    fn run(&self, place: &DataDir, console: &Console) -> Result<(), Failure> {
        let rebuilt = self.rebuild_small_buckets()?;
        let (aside, whole, named) = place.steps();
        let parent = match named.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        std::fs::create_dir_all(parent).map_err(|why| path_error(parent, why))?;
        if aside.exists() {
            let message = "another restore is running or was interrupted: if none is running, remove \
                           this directory";
            return Err(path_error(&aside, message));
        }
        let built = self.build(&aside, &rebuilt).and_then(|()| {
            std::fs::rename(&whole, &named).map_err(|why| path_error(&named, why))?;
            if whole != aside {
                std::fs::remove_dir(&aside).map_err(|why| path_error(&aside, why))?;
            }
            sync_directory(parent).map_err(|why| Failure::error(why.to_string()))
        });
        if let Err(failure) = built {
            let _ = std::fs::remove_dir_all(&aside);
            if let Some(wal_dir) = &self.wal_dir {
                wal_dir.clear();
            }
            return Err(failure);
        }
        let dropped = rebuilt.changes.iter().filter(|change| {
            change.kind == ChangeKind::Dropped && !change.place.starts_with("members")
        });
        dropped.for_each(|change| {
            console.log(format!("dropped {}: {}", change.place, change.what));
        });
        for member in self.founding.members() {
            let urls = member.peer_urls.join(",");
            console.log(format!("added member {:x} with peer URLs {urls}", member.id));
        }
        let (from, to) = (self.snapshot.display(), place.data_dir.display());
        console.log(format!("restored {from} to {to}"));
        Ok(())
    }

    /// All buckets except `key`, changed for the new cluster. Versions stay the same.
    fn rebuild_small_buckets(&self) -> Result<RebuiltBuckets, Failure> {
        let wrong = |why: String| path_error(self.snapshot, why);
        let source = read_small(&self.db).map_err(|why| wrong(why.to_string()))?;
        let target = version_of(&source).check_target().map_err(|why| wrong(why.to_string()))?;
        let bump = if self.bump > 0 { Some(self.bump_from(&source)?) } else { None };
        let plan = RebuildPlan { founding: &self.founding, target, bump };
        rebuild(&source, &plan).map_err(|why| wrong(why.to_string()))
    }

    fn bump_from(&self, source: &SmallBuckets) -> Result<Bump, Failure> {
        let marks = CompactionMarks::read(source).map_err(|why| path_error(self.snapshot, why))?;
        let mut facts = KeyFacts::default();
        let counted = DatabaseRecords::new(&self.db).scan(&mut |record| {
            facts.add(&record);
            Ok(())
        });
        counted.map_err(|why| path_error(self.snapshot, why))?;
        let from = marks.logical_revision(facts.last.map(|last| last.main));
        Ok(Bump { from, by: self.bump })
    }

    fn build(&self, aside: &Path, rebuilt: &RebuiltBuckets) -> Result<(), Failure> {
        let failed = |why: WriteError| Failure::error(why.to_string());
        create_dirs(&FileSystem, aside).map_err(failed)?;
        let path = db_path(aside);
        let disk = FileDisk::create_new(&path).map_err(|why| Failure::error(why.to_string()))?;
        let written = self.write_database(disk, rebuilt);
        written.map_err(|why| path_error(self.snapshot, why))?;
        match &self.wal_dir {
            None => write_member(&FileSystem, aside, &self.founding).map_err(failed),
            Some(wal_dir) => self.write_apart(aside, wal_dir),
        }
    }

    fn write_database(&self, disk: FileDisk, rebuilt: &RebuiltBuckets) -> Result<(), String> {
        let options = BuildOptions { page_size: self.db.page_size(), ..copy::options(&self.db) };
        let mut builder = Builder::new(disk, options).map_err(|why| why.to_string())?;
        let key = self.db.bucket(KEY).map_err(|why| why.to_string())?;
        let key = key.ok_or("there is no bucket `key`: this is not an etcd database")?;
        builder.begin_bucket(KEY).map_err(|why| why.to_string())?;
        let mut cursor = key.cursor();
        while let Some(entry) = cursor.next().map_err(|why| why.to_string())? {
            builder.push(entry.key, entry.value).map_err(|why| why.to_string())?;
        }
        if let Some(record) = &rebuilt.bump_record {
            builder.push(&record.raw_key, b"").map_err(|why| why.to_string())?;
        }
        builder.end_bucket().map_err(|why| why.to_string())?;
        rebuilt.small.write(&mut builder).map_err(|why| why.to_string())?;
        builder.finish().map(|_| ()).map_err(|why| why.to_string())
    }

    /// As [`write_member`], with the log in a directory of its own.
    fn write_apart(&self, aside: &Path, wal_dir: &WalDir) -> Result<(), Failure> {
        let disk = FileSystem;
        let index = self.founding.members().len() as u64;
        let snap_dir = snap_dir(aside);
        let snap = snap_dir.join(snap::file_name(FOUNDING_TERM, index));
        disk.write_new(&snap, &founding_snapshot(&self.founding), 0)
            .map_err(|why| path_error(&snap, why))?;
        let segment = wal_dir.segment();
        let wal_dir = &wal_dir.path;
        if let Some(parent) = wal_dir.parent() {
            std::fs::create_dir_all(parent).map_err(|why| path_error(parent, why))?;
        }
        MemberDisk::create_dir(&disk, wal_dir).map_err(|why| path_error(wal_dir, why))?;
        let log = founding_log(&self.founding);
        disk.write_new(&segment, &log, wal::SEGMENT_BYTES)
            .map_err(|why| path_error(&segment, why))?;
        for dir in [wal_dir, &snap_dir, &aside.join("member"), aside] {
            disk.sync_dir(dir).map_err(|why| path_error(dir, why))?;
        }
        Ok(())
    }
}

/// The highest version that is stored in the snapshot; 3.5 if there is none.
fn version_of(small: &SmallBuckets) -> EtcdVersion {
    let read = |bucket: &[u8], key: &[u8]| {
        std::str::from_utf8(small.get(bucket, key)?).ok()?.parse::<EtcdVersion>().ok()
    };
    let (storage, cluster) = (read(META, STORAGE_VERSION), read(CLUSTER, CLUSTER_VERSION));
    storage.max(cluster).map_or(V3_5, |version| version.max(V3_5))
}
