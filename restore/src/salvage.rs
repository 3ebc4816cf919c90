//! Rescues the data of a member that does not start: opens its files for
//! [`holdfast_core::salvage`], and writes the result as a snapshot. Those files are only read.

mod file;
mod print;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use holdfast_bolt::{FileDisk, PageSource};
use holdfast_core::bootstrap::{
    self, CarryOutError, DatabaseStep, MemberDirs, Obstacle, SurveyError,
};
use holdfast_core::disk::FileSystem;
pub use holdfast_core::salvage::{Backup, Report, Salvaged, Verdict};
use holdfast_core::salvage::{Input, SalvageError, Source, ValueCheck};
use holdfast_core::wal::{LogDisk, parse_segment_name};
use holdfast_kube::layout::Layout;
use holdfast_policies::outcome::{Caveat, Kind, Permit};

use crate::database::export::{Export, ExportError, Exported};
use crate::database::rebuild::{RebuildError, RecordSink, SourceRecord};
use crate::read::fetch::{self, FetchError};
use crate::read::state::StateReader;
use crate::support::sandbox::Sandbox;
use file::InputFile;
pub use print::{as_json, as_text};

/// Why a member's files cannot be examined, or the result cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// A file or directory cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Path {
        /// Which one.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A server has locked this file.
    #[error("{} is in use: stop etcd, and keep it from starting again", .0.display())]
    InUse(PathBuf),
    /// The directory has neither a database nor a WAL.
    #[error("{} has neither member/snap nor member/wal: give etcd's --data-dir", .0.display())]
    NoMember(PathBuf),
    /// Reading has failed.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    /// The backup cannot be read.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The records cannot be written.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The snapshot cannot be written.
    #[error(transparent)]
    Export(#[from] ExportError),
}

fn at(path: &Path) -> impl Fn(io::Error) -> RescueError {
    move |source| RescueError::Path { path: path.to_owned(), source }
}

/// The open files of a member. etcd cannot start while they, or a result made of them, are held.
pub struct MemberFiles {
    database: Option<Arc<InputFile>>,
    segments: Vec<(String, Arc<InputFile>)>,
    snapshot_index: u64,
    obstacle: Option<Obstacle>,
    notes: Vec<String>,
    read_bytes: Arc<AtomicU64>,
    check_value: fn(&[u8], &[u8]) -> ValueCheck,
}

impl MemberFiles {
    /// Opens a data directory, its `member` folder or a copy of that, or a lone database.
    ///
    /// # Errors
    /// It is none of these, cannot be read, or is in use.
    pub fn open(path: &Path, wal_dir: Option<&Path>) -> Result<MemberFiles, RescueError> {
        let real = fs::canonicalize(path).map_err(at(path))?;
        if let Some(dir) = wal_dir
            && names(dir)?.iter().all(|name| parse_segment_name(name).is_none())
        {
            return Err(at(dir)(io::Error::other("it has no WAL files")));
        }
        if !real.is_dir() {
            let mut files = MemberFiles::of_files(&real, wal_dir)?;
            if wal_dir.is_none()
                && real.ends_with("snap/db")
                && real.with_file_name("../wal").exists()
            {
                files
                    .notes
                    .push("the WAL beside this file is not read: give the data directory".into());
            }
            return Ok(files);
        }
        fs::read_dir(&real).map_err(at(path))?;
        let has = |member: &PathBuf| {
            ["snap", "wal"].iter().any(|name| member.join(name).try_exists().unwrap_or(true))
        };
        // Debian has its data directory in /var/lib/etcd/default.
        let member = [real.join("member"), real.join("default/member"), real].into_iter().find(has);
        let member = member.ok_or_else(|| RescueError::NoMember(path.to_owned()))?;
        MemberFiles::of_member(&MemberDirs::of_member(&member, wal_dir))
    }

    pub(crate) fn of_member(dirs: &MemberDirs) -> Result<MemberFiles, RescueError> {
        let mut files = MemberFiles::of_files(&dirs.db(), Some(dirs.wal()))?;
        if files.segments.is_empty() {
            files.notes.push("if etcd has a --wal-dir, give that flag here too".into());
        }
        for name in names(&dirs.snap())? {
            let index = holdfast_core::snap::parse_file_name(&name).map_or(0, |(_, index)| index);
            files.snapshot_index = files.snapshot_index.max(index);
        }
        match bootstrap::inspect(&FileSystem, dirs) {
            Err(obstacle) => files.obstacle = Some(obstacle),
            Ok(None) => {}
            Ok(Some(plan)) => {
                // A .snap file that the WAL does not record was still being received.
                files.snapshot_index = 0;
                files.notes.extend(
                    plan.set_aside.iter().map(|name| format!("{name} is damaged, and not needed")),
                );
                if let DatabaseStep::TakeReceived(path) = &plan.database {
                    files.database = Some(InputFile::open(path, &files.read_bytes)?);
                    files.notes.push(format!(
                        "the database is {}, which a leader has sent",
                        path.display()
                    ));
                }
            }
        }
        Ok(files)
    }

    fn of_files(database: &Path, wal_dir: Option<&Path>) -> Result<MemberFiles, RescueError> {
        let (read_bytes, mut segments) = (Arc::default(), Vec::new());
        let exists = database.try_exists().map_err(at(database))?;
        let database = exists.then(|| InputFile::open(database, &read_bytes)).transpose()?;
        if let Some(dir) = wal_dir {
            for name in names(dir)?.into_iter().filter(|name| parse_segment_name(name).is_some()) {
                let file = InputFile::open(&dir.join(&name), &read_bytes)?;
                segments.push((name, file));
            }
        }
        Ok(MemberFiles {
            database,
            segments,
            snapshot_index: 0,
            obstacle: None,
            notes: Vec::new(),
            read_bytes,
            check_value,
        })
    }

    /// An application may store anything, so no value counts as damaged because of its format.
    pub(crate) fn with_opaque_values(self) -> MemberFiles {
        MemberFiles { check_value: |_, _| ValueCheck::Opaque, ..self }
    }

    /// What keeps the member from starting, if that is no damage.
    pub(crate) fn other_obstacle(&self) -> Option<&Obstacle> {
        self.obstacle.as_ref().filter(|obstacle| !obstacle.is_damage())
    }

    /// The bytes that were read so far, and about how many a salvage reads.
    pub fn progress(&self, is_written: bool) -> impl Fn() -> (u64, u64) + use<> {
        let database = self.database.as_ref().map_or(0, |file| file.size_bytes());
        let wal: u64 = self.segments.iter().map(|(_, file)| file.size_bytes()).sum();
        let (read, total) =
            (self.read_bytes.clone(), database * (2 + u64::from(is_written)) + wal * 3);
        move || (read.load(Ordering::Relaxed), total)
    }

    /// Works out the member's state. Records that only the WAL has go into a file without a name in
    /// the temporary directory.
    ///
    /// # Errors
    /// A file cannot be read, or that one cannot be written.
    pub fn salvage(&self, backup: Option<Backup>) -> Result<Salvaged, RescueError> {
        let folder = tempfile::tempdir().map_err(at(&std::env::temp_dir()))?;
        let scratch =
            FileDisk::create_new(&folder.path().join("records")).map_err(SalvageError::from)?;
        drop(folder);
        let source = |file: &Arc<InputFile>| file.clone() as Source;
        let has_right_digest = self.database.as_ref().map(|file| file.has_right_digest());
        let has_right_digest = has_right_digest.transpose().map_err(SalvageError::from)?.flatten();
        let run = match has_right_digest {
            Some(true) if self.segments.is_empty() => holdfast_core::salvage::salvage_verified,
            _ => holdfast_core::salvage::salvage,
        };
        let mut salvaged = run(Input {
            database: self.database.as_ref().map_or_else(|| Arc::new(Vec::new()) as Source, source),
            segments: self
                .segments
                .iter()
                .map(|(name, file)| (name.clone(), source(file)))
                .collect(),
            snapshot_index: self.snapshot_index,
            backup,
            scratch: Box::new(scratch),
            check_value: self.check_value,
        })?;
        self.add_findings(&mut salvaged.report, has_right_digest);
        Ok(salvaged)
    }

    fn all(&self) -> impl Iterator<Item = &Arc<InputFile>> {
        self.database.iter().chain(self.segments.iter().map(|(_, file)| file))
    }

    /// Lets etcd start again, although the files stay open.
    pub(crate) fn unlock(&self) {
        self.all().for_each(|file| file.unlock());
    }

    /// Takes the locks again. `false`: the member in `dirs` no longer has these very files.
    pub(crate) fn lock_if_unchanged(&self, dirs: &MemberDirs) -> bool {
        let is_segment = |name: &String| parse_segment_name(name).is_some();
        let own = self.segments.iter().map(|(name, _)| name);
        let is_same = names(dirs.wal())
            .is_ok_and(|all| all.iter().filter(|name| is_segment(name)).eq(own))
            && self.database.is_some() == dirs.db().exists()
            && self.all().all(|file| file.lock() && file.is_unchanged());
        if !is_same {
            self.unlock();
        }
        is_same
    }

    fn add_findings(&self, report: &mut Report, has_right_digest: Option<bool>) {
        report.notes.extend_from_slice(&self.notes);
        match &self.obstacle {
            Some(
                Obstacle::Survey(SurveyError::Database { .. } | SurveyError::Log { .. })
                | Obstacle::CarryOut(CarryOutError::Open(_)),
            ) if !report.damage.is_empty() => {}
            // Without the advice that follows the cause.
            Some(obstacle) => {
                report.damage.extend(obstacle.to_string().split("; ").next().map(str::to_owned));
            }
            None => {}
        }
        report.damage.extend(self.all().filter_map(|file| file.read_errors()));
        match has_right_digest.filter(|_| report.revision > 0) {
            None => {}
            Some(true) => report.evidence.push("the SHA-256 at the file's end is right".into()),
            Some(false) => {
                report.damage.push("the SHA-256 at the file's end does not match".into());
                report.doubts.push("any value that was not compared may have wrong bytes".into());
            }
        }
    }
}

fn names(dir: &Path) -> Result<Vec<String>, RescueError> {
    match FileSystem.names(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(at(dir)),
    }
}

fn check_value(key: &[u8], value: &[u8]) -> ValueCheck {
    static LAYOUT: std::sync::LazyLock<Layout> = std::sync::LazyLock::new(Layout::default);
    let is_object = value.starts_with(b"k8s\0") || LAYOUT.parts(key).is_some();
    match is_object.then(|| holdfast_kube::is_well_formed(value)).flatten() {
        Some(true) => ValueCheck::Decoded,
        Some(false) => ValueCheck::Damaged,
        None => ValueCheck::Opaque,
    }
}

/// Writes a state of a vault as a database, into a private file below `folder` that then loses its
/// name.
///
/// # Errors
/// The state cannot be read, or the file cannot be written.
pub async fn backup_of(state: &StateReader, folder: &Path) -> Result<Backup, RescueError> {
    let sandbox = Sandbox::create(folder).map_err(at(folder))?;
    let path = sandbox.path().join("backup.db");
    let export = Export::begin(&path, state.small_buckets().await?, state.trim_to)?;
    fetch::finish_export(state, export).await?;
    let facts = state.reader.facts();
    let has_exact_index = state.revision() == facts.revision && !facts.is_from_log();
    Ok(Backup { database: InputFile::open(&path, &Arc::default())?, has_exact_index })
}

/// What the result may lack. The report's own text says the same.
pub fn caveats(report: &Report) -> Vec<Caveat> {
    let (verdict, revision) = (report.verdict(), report.revision);
    let partial = (verdict == Verdict::Partial).then(|| {
        Caveat::new(Kind::SalvagePartial, "a part of the member's data is lost or doubtful")
    });
    let backup = report
        .later_backup
        .map(|later| format!("the backup has revision {later}, and the result only {revision}"));
    let wal = report.is_wal_behind.then(|| {
        format!(
            "the WAL has lost its last entries, so writes may have followed revision {revision}"
        )
    });
    let later = backup.into_iter().chain(wal).filter(|_| verdict != Verdict::Nothing);
    partial.into_iter().chain(later.map(|text| Caveat::new(Kind::LaterWrites, text))).collect()
}

/// Writes the result as a snapshot file, which must not exist.
///
/// # Errors
/// See [`ExportError`]; no file is left behind.
pub fn write(salvaged: &Salvaged, to: &Path, _: &Permit) -> Result<Exported, RescueError> {
    let mut export = Export::begin(to, salvaged.small.clone(), None)?;
    copy_records(salvaged, &mut export)?;
    Ok(export.finish()?)
}

pub(crate) fn copy_records(
    salvaged: &Salvaged,
    sink: &mut dyn RecordSink,
) -> Result<(), RescueError> {
    salvaged.for_each(|record| {
        let (at, tombstone) = (record.at.revision, record.at.tombstone);
        Ok(sink.push(&SourceRecord {
            main: at.main,
            sub: at.sub,
            tombstone,
            value: record.raw_value,
        })?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_result_falls_short_if_writes_may_have_followed_it() {
        let found = |change: fn(&mut Report)| {
            let mut report = Report::default();
            report.revision = 7;
            change(&mut report);
            Vec::from_iter(caveats(&report).iter().map(|it| (it.kind(), it.stops())))
        };
        assert_eq!(found(|_| {}), []);
        assert_eq!(found(|report| report.later_backup = Some(9)), [(Kind::LaterWrites, false)]);
        assert_eq!(found(|report| report.is_wal_behind = true), [(Kind::LaterWrites, false)]);
        assert_eq!(found(|report| report.lost_entries = 1), [(Kind::SalvagePartial, true)]);
    }
}
