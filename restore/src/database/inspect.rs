//! Level L3: checks that a database file is a sound bolt file and follows etcd's schema.
//!
//! Combines `holdfast_bolt::check` and `holdfast_core::schema` for files that were just built. Do
//! not use it on a running member's file.

use std::path::{Path, PathBuf};

use holdfast_bolt::{Db, MapError, MappedFile, PageSource, ReadError};
use holdfast_core::buckets::KEY;
use holdfast_core::database::{DatabaseError, DatabaseRecords, read_small};
use holdfast_core::datadir;
use holdfast_core::hashkv::{self, HashScope};
use holdfast_core::meta::CompactionMarks;
use holdfast_core::record::Record;
use holdfast_core::schema::{Findings, Severity, check_schema};

/// A database that cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file cannot be mapped.
    #[error(transparent)]
    Map(#[from] MapError),
    /// It is no database.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: ReadError,
    },
    /// Its content cannot be read.
    #[error(transparent)]
    Content(#[from] DatabaseError),
}

/// Opens a database file that no process writes to.
///
/// # Errors
/// The file is not a database.
pub fn open_database(path: &Path) -> Result<Db<MappedFile>, OpenError> {
    let file = MappedFile::open(path)?;
    Db::open(file).map_err(|source| OpenError::Read { path: path.to_owned(), source })
}

/// The revision of the stopped member's database in a data directory; 0 if there is none, or it is
/// damaged or in use.
pub(crate) fn stored_revision(data_dir: &Path) -> i64 {
    let read = || {
        let db = open_database(&datadir::db_path(data_dir)).ok()?;
        let mut records = db.bucket(KEY).ok()??.cursor();
        let last = records.last().ok()?.and_then(|last| Record::parse(last.key, last.value).ok());
        let marks = read_small(&db).ok().and_then(|small| CompactionMarks::read(&small).ok());
        Some(marks.unwrap_or_default().logical_revision(last.map(|last| last.at.revision.main)))
    };
    read().unwrap_or(0)
}

/// Checks a whole database. Returns faults, warnings and notes.
pub fn check_database<S: PageSource>(db: &Db<S>) -> Findings {
    let mut findings = Findings::default();
    match holdfast_bolt::check(db) {
        Ok(report) => {
            for fault in &report.faults {
                findings.push(Severity::Fault, "bolt", fault);
            }
            findings.faults = findings.faults.max(report.fault_count);
        }
        Err(error) => findings.push(Severity::Fault, "bolt", error),
    }
    let schema = check_schema(db);
    findings.more += schema.more;
    findings.faults += schema.faults;
    findings.all.extend(schema.all);
    findings
}

/// The faults in one line; `None` without any.
pub fn faults_line(findings: &Findings) -> Option<String> {
    if findings.is_sound() {
        return None;
    }
    let faults = findings.all.iter().filter(|one| one.severity == Severity::Fault);
    let mut shown: Vec<String> =
        faults.take(5).map(|one| format!("{}: {}", one.place, one.what)).collect();
    let more = findings.faults.saturating_sub(shown.len() as u64);
    if more > 0 {
        shown.push(format!("and {more} more"));
    }
    Some(shown.join("; "))
}

/// HashKV of a database, as a member with it would return for this scope.
///
/// # Errors
/// Damage, or a scope whose revision lies below its compaction.
pub fn hashkv_of<S: PageSource>(db: &Db<S>, scope: HashScope) -> Result<u32, OpenError> {
    Ok(hashkv::hashkv(&DatabaseRecords::new(db), scope)?)
}
