//! Works out a damaged member's state from its database, its WAL and perhaps a backup.
//!
//! ```text
//! database.rs    every record in any page (scan.rs), and which of them were alive (tree.rs)
//! log.rs         the WAL's entries, also behind damage
//! backup.rs      how much of a backup is the member's own history
//!  └ base.rs         records to begin with: the backup's, none, or the database's
//!    └ attempt.rs    for each unbroken run of entries:
//!       ├ anchor.rs     finds an entry whose revision is known
//!       ├ audit.rs      checks the records up to there against the entries before it
//!       └ replay.rs     applies the entries after it, and compares with the surviving records
//!         └ conclude.rs    compacts, and names what is lost or doubtful (keys.rs)
//! judge.rs       weighs what the attempts have found, and chooses among them
//! ```
//!
//! The method rests on three facts. A record never changes, so a copy in a freed page is as good
//! as any. Above the compaction revision no revision is missing, so losses show there. At or below
//! it, only the tree knows which records were alive, because a compaction removes the tombstones.
//!
//! The WAL is the database's history only within one term. etcd starts on a WAL that has lost its
//! last entries, and the next term uses their indexes again. So an earlier term's entries never
//! count against a sound tree where a lost entry explains the difference.
//!
//! Values stay in their files. Memory grows with the number of records and entries, which are
//! limited, and with the keys that the WAL names.

mod access;
mod anchor;
mod attempt;
mod audit;
mod backup;
mod base;
mod checkpoint;
mod conclude;
mod database;
mod files;
mod judge;
mod keys;
mod log;
mod machine;
mod members;
mod replay;
mod report;
mod scan;
mod tree;
mod writes;

use std::cell::Cell;
use std::sync::Arc;

use holdfast_bolt::{Disk, DiskError, PageSource, ReadError};

use crate::backend::BackendError;
use crate::buckets::SmallBuckets;
use crate::compaction::ScanError;
use crate::hashkv::RecordSource;
use crate::record::Record;
use backup::Snapshot;
use database::Database;
use files::{Files, Located, Place};
use log::Log;
use members::Members;
pub use report::Unconfirmed;
pub use report::{Doubt, Report, ValueCheck, Verdict};

/// The most records of a database, with those in freed pages, and the most entries of a WAL.
const MAX_ITEMS: usize = 100_000_000;

/// A file that is only read.
pub type Source = Arc<dyn PageSource + Send + Sync>;

/// What is left of a member.
pub struct Input {
    /// Its database; without bytes if there is none.
    pub database: Source,
    /// Its WAL segments with their names, in order.
    pub segments: Vec<(String, Source)>,
    /// The highest index in the name of a .snap file; the member had applied that entry.
    pub snapshot_index: u64,
    /// An earlier state, which may be of the same cluster.
    pub backup: Option<Backup>,
    /// An empty file, for the records that only the WAL has.
    pub scratch: Box<dyn Disk + Send>,
    /// Judges a value by its key and its format.
    pub check_value: fn(&[u8], &[u8]) -> ValueCheck,
}

/// A database that is known to be sound.
#[derive(Clone)]
pub struct Backup {
    /// The file.
    pub database: Source,
    /// Whether its consistent index is that of its last revision, as in a snapshot from a member.
    pub has_exact_index: bool,
}

/// Why a salvage could not be tried. Damage is no error; it is in the [`Report`].
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// A file cannot be read.
    #[error("cannot read the member's files: {0}")]
    Io(#[from] std::io::Error),
    /// The database cannot be read.
    #[error(transparent)]
    Pages(#[from] ReadError),
    /// The scratch file has failed.
    #[error("{0}; set TMPDIR to a directory with room for the WAL's content")]
    Scratch(#[from] DiskError),
    /// The state machine could not read a record.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// A record was sound at the first reading only.
    #[error("the files have changed while they were read: {0}")]
    Changed(#[from] ScanError),
    /// The input is past a limit.
    #[error("there are more than {MAX_ITEMS} {0}, which is the limit")]
    TooMany(&'static str),
}

/// The state that was worked out.
pub struct Salvaged {
    /// How far it can be trusted.
    pub report: Report,
    /// All buckets except `key`.
    pub small: SmallBuckets,
    records: Arc<Vec<Located>>,
    /// Later records do not belong to it.
    through: i64,
    /// The buckets before the unconfirmed entries, if the records reach back to there.
    confirmed_small: Option<SmallBuckets>,
    files: Arc<Files>,
}

impl Salvaged {
    /// The state without the unconfirmed entries. Its report keeps the counts of the whole.
    #[must_use]
    pub fn confirmed(&self) -> Salvaged {
        let mut report = self.report.clone();
        if let Some(tail) = report.unconfirmed.take_if(|_| self.confirmed_small.is_some()) {
            report.revision = tail.after_revision;
        }
        Salvaged {
            small: self.confirmed_small.as_ref().unwrap_or(&self.small).clone(),
            records: self.records.clone(),
            through: report.revision,
            confirmed_small: None,
            files: self.files.clone(),
            report,
        }
    }

    /// Visits the records in order.
    ///
    /// # Errors
    /// A file cannot be read, or `visit` fails.
    pub fn for_each<E: From<SalvageError>>(
        &self,
        mut visit: impl FnMut(Record<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        files::split_after(&self.records, self.through).0.iter().try_for_each(|record| {
            let at = record.key();
            visit(Record { at, raw_key: &at.encode(), raw_value: &self.files.read(record)? })
        })
    }
}

impl RecordSource for Salvaged {
    type Error = SalvageError;

    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>) -> Result<(), ScanError>,
    ) -> Result<(), SalvageError> {
        self.for_each(|record| Ok(visit(record)?))
    }
}

/// What was read of the input.
struct Remains {
    files: Arc<Files>,
    log: Log,
    database: Database,
    members: Members,
    /// Whether an attempt has met a record that an unconfirmed entry does not give.
    is_tail_disputed: Cell<bool>,
}

impl Remains {
    /// How many revisions the entries after an index can have made that the database has applied
    /// after the WAL's end. If it has lost its last leaf, nothing else shows them.
    fn unlogged_writes_after(&self, index: u64) -> i64 {
        let Remains { database, log, .. } = self;
        if database.is_tree_sound || database.has_last_leaf {
            return 0;
        }
        let entries = database.applied_index.saturating_sub(index.max(log.last_entry.1));
        i64::try_from(entries).unwrap_or(i64::MAX)
    }
}

/// Works out the newest state that the input shows.
///
/// # Errors
/// See [`SalvageError`].
pub fn salvage(input: Input) -> Result<Salvaged, SalvageError> {
    run(input, false)
}

/// Like [`salvage`], for a snapshot whose SHA-256 is right. No value counts as damaged, and it
/// needs no WAL to be exact.
///
/// # Errors
/// See [`SalvageError`].
pub fn salvage_verified(input: Input) -> Result<Salvaged, SalvageError> {
    run(input, true)
}

fn run(input: Input, is_verified: bool) -> Result<Salvaged, SalvageError> {
    let mut log = Log::read(input.segments, input.snapshot_index)?;
    let backup_file = input.backup.as_ref().map(|backup| backup.database.clone());
    let mut files = Files::new(input.database, backup_file, input.scratch, input.check_value);
    files.is_verified = is_verified;
    let files = Arc::new(files);
    let mut database = Database::read(&files, Place::Database, &log)?;
    for checkpoint in database
        .checkpoints
        .iter_mut()
        .filter(|read| read.has_user_pages || !database.is_tree_sound)
    {
        checkpoint.is_outdated = access::lacks_changes(&files, &log, checkpoint)?;
    }
    let backup = input.backup.map(|backup| Snapshot::read(&files, &backup)).transpose()?;
    let of_backup =
        backup.as_ref().filter(|_| log.entry(1).is_none()).map(|backup| &backup.checkpoint);
    let members = Members::read(&log, database.checkpoints.first().or(of_backup))?;
    let applied = database.root.map_or((0, 0), |root| (root.index, root.term));
    log.find_commit(applied, members.is_alone(&log));

    let mut remains = Remains { files, log, database, members, is_tail_disputed: Cell::new(false) };
    if backup.as_ref().is_some_and(|backup| backup.has_later_term(&remains)) {
        remains.log.drop_replaced();
    }
    let stored = backup.as_ref().map_or(0, |backup| backup.revision);
    let bound = backup.as_ref().map(|backup| backup.upper_bound(&remains));
    let mut backup = backup.map(|backup| backup.fit(&remains)).transpose();
    let mut salvaged = judge::best(&remains, backup.as_ref().ok().and_then(Option::as_ref))?;
    let is_raised = match (&mut backup, salvaged.report.revision_offset) {
        (Ok(Some(source)), offset @ 1..) if source.is_assumed_source => {
            source.raise_revision(offset);
            true
        }
        _ => false,
    };
    if remains.is_tail_disputed.get() {
        remains.log.drop_replaced();
    }
    if is_raised || remains.is_tail_disputed.get() {
        drop(salvaged);
        salvaged = judge::best(&remains, backup.as_ref().ok().and_then(Option::as_ref))?;
    }
    judge::finish(&remains, bound, &mut salvaged.report);
    let (Remains { log, database, members, .. }, report) = (remains, &mut salvaged.report);
    report.later_backup = (backup.is_ok() && stored > report.revision).then_some(stored);
    report.notes.extend(match backup {
        Err(reason) => Some(format!("the backup is not used: {reason}")),
        Ok(_) => report.later_backup.map(|to| format!("the backup goes further, to revision {to}")),
    });
    report.has_v2_data = log.has_v2_data;
    report.notes.extend(database.notes.into_iter().chain(log.notes));
    report.damage.splice(0..0, database.damage.into_iter().chain(log.damage));
    (report.ids, report.members) = (log.metadata, members.all.len());
    (report.last_entry, report.last_user_change) = (log.last_entry, log.last_user_change);
    members.store(&mut salvaged.small);
    salvaged.confirmed_small.iter_mut().for_each(|small| members.store(small));
    Ok(salvaged)
}
