//! The revision log: every record between snapshots, in small objects.
//!
//! A writer takes over with a commit that raises the epoch, and then stores numbered objects under
//! that epoch without further commits. No two writers share a name. Epochs may overlap: a revision
//! has the same records whoever received it, so what a replaced writer stores late does no harm,
//! and may fill a gap. Readers follow revisions and change the epoch where one ends.

mod cursor;
pub(crate) mod expiry;
mod run;
mod tail;
mod writer;

pub use cursor::LogCursor;
pub use run::Run;
pub(crate) use tail::TailRecords;
pub use tail::{LogTail, Until};
pub use writer::{LogWriter, NewEpoch, SealedLog, store_verified};

use crate::chain::{Chain, ChainError};
use crate::format::OpenedLog;
use crate::proto::{Commit, Facts, LogEpoch};

/// `Facts.disappearance_rule` of a snapshot that was made from the log.
pub const FROM_LOG: &str = "log";

impl Facts {
    /// Whether the snapshot was made from the log. Then HashKV proves it instead of a digest.
    pub fn is_from_log(&self) -> bool {
        self.disappearance_rule == FROM_LOG
    }
}

impl Commit {
    /// The epochs of the revision log, oldest first.
    pub fn log_epochs(&self) -> &[LogEpoch] {
        self.revision_log.as_ref().map_or(&[], |log| &log.epochs)
    }

    /// Whether a log object has expired. One of an epoch after this commit has not.
    pub fn has_expired(&self, (epoch, number): (u64, u64)) -> bool {
        let listed = self.log_epochs().iter().find(|one| one.epoch == epoch);
        listed.map_or(epoch <= self.epoch, |one| number < one.first_number)
    }

    /// Whether an audit failed for any revision above `after`, up to `through`.
    pub fn has_failed_audit(&self, lineage: &[u8], after: i64, through: i64) -> bool {
        let mut failed = self.revision_log.iter().flat_map(|log| &log.failed_audits);
        failed.any(|one| {
            one.lineage_id == lineage
                && one.after_revision < through
                && after < one.through_revision
        })
    }
}

/// The last readable object of the newest epoch that has one.
#[crate::boxed]
pub async fn newest(chain: &Chain) -> Result<Option<OpenedLog>, ChainError> {
    for epoch in chain.head().log_epochs().iter().rev() {
        let run = Run::find(chain.access(), epoch).await?;
        if let Some(last) = run.first_readable(chain.access(), run.numbers.clone().rev()).await? {
            return Ok(Some(last));
        }
    }
    Ok(None)
}

/// The newest state that a store holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// Its revision.
    pub revision: i64,
    /// It contains everything that etcd had acknowledged at this time.
    pub time_ms: i64,
}

/// The end of the log if that continues the newest snapshot, else the snapshot. Only the last log
/// object is read; `vault check` finds lost ones before it.
pub async fn recovery_point(chain: &Chain) -> Result<Option<RecoveryPoint>, ChainError> {
    let Some(entry) = chain.catalogue().latest() else { return Ok(None) };
    let mut point = RecoveryPoint { revision: entry.revision, time_ms: entry.taken_ms };
    if let Some(last) = newest(chain).await?
        && last.position.lineage_id == entry.lineage_id
        && (last.message.unbroken_after..=last.through()).contains(&entry.revision)
    {
        point = RecoveryPoint {
            revision: last.through(),
            time_ms: last.message.complete_ms.max(point.time_ms),
        };
    }
    Ok(Some(point))
}
