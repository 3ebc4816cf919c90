//! The part of the log that a restore adds to a snapshot.
//!
//! It is read twice: first to find out how far it reaches and which leases exist at its end, which
//! a restore needs before the first record, and then for its records.

use super::{LogCursor, Run};
use crate::access::Access;
use crate::chain::{Chain, ChainError};
use crate::format::{OwnedRecord, Record};
use crate::proto::{CatalogueEntry, LogLease, LogObject};
use crate::snapshot::SnapshotError;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Where a tail should end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// At the last revision that can be reached.
    End,
    /// At this revision.
    Revision(i64),
    /// Before the first revision that was received after this time.
    Time(i64),
}

/// Consecutive revisions after a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogTail {
    /// The snapshot's revision.
    pub after: i64,
    /// The last revision; `after` if there is none.
    pub through: i64,
    /// When that revision was received.
    pub time_ms: i64,
    /// Whether the log goes on with a revision beyond the requested end.
    pub continues: bool,
    /// What ended it before the requested end and the end of the log.
    pub obstacle: Option<String>,
    /// The records in its objects.
    pub record_count: u64,
    /// The bytes of their values.
    pub record_bytes: u64,
    /// The bytes of its objects as stored.
    pub stored_bytes: u64,
    /// Leases at its end, by id.
    pub leases: BTreeMap<i64, LogLease>,
    /// Whether those are all leases; otherwise the snapshot's exist too.
    pub has_all_leases: bool,
    runs: Vec<Run>,
}

impl LogTail {
    /// Follows the log from a snapshot.
    #[crate::boxed]
    pub async fn find(
        chain: &Chain,
        base: &CatalogueEntry,
        until: Until,
    ) -> Result<LogTail, ChainError> {
        let runs = Run::of_lineage(chain, &base.lineage_id).await?;
        let mut tail =
            LogTail { after: base.revision, through: base.revision, runs, ..LogTail::default() };
        let mut cursor = tail.cursor(chain.access(), tail.after);
        while !tail.continues && until != Until::Revision(tail.through) {
            let Some(log) = cursor.next().await? else {
                tail.obstacle = cursor.obstacle().map(str::to_owned);
                break;
            };
            let known = tail.through;
            for (revision, time_ms) in log.times().filter(|(revision, _)| *revision > known) {
                tail.continues = match until {
                    Until::End => false,
                    Until::Revision(last) => revision > last,
                    Until::Time(last_ms) => time_ms > last_ms,
                };
                if tail.continues {
                    break;
                }
                (tail.through, tail.time_ms) = (revision, time_ms);
            }
            tail.record_count += log.message.record_count;
            tail.record_bytes += log.message.record_bytes;
            tail.stored_bytes += log.size_bytes();
            tail.add_leases(&log.message);
        }
        Ok(tail)
    }

    /// A cursor in the same log, whose first revision is the one above `after`.
    pub fn cursor(&self, access: &Arc<Access>, after: i64) -> LogCursor {
        LogCursor::new(access.clone(), self.runs.clone(), after)
    }

    /// Fails unless `cursor` has reached the end of this tail.
    pub fn check_reached(&self, cursor: &LogCursor) -> Result<(), SnapshotError> {
        if cursor.reached() >= self.through {
            return Ok(());
        }
        let reason = cursor.obstacle().unwrap_or("it ends early");
        Err(SnapshotError::Base { detail: format!("the log changed while it was read: {reason}") })
    }

    /// A lease that a list lacks has ended by the list's last revision, or was granted after its
    /// first one. In that case a later record names it, or no key needs it.
    fn add_leases(&mut self, object: &LogObject) {
        let used = object.used_leases.iter().filter(|lease| lease.revision <= self.through);
        self.leases.extend(used.map(|lease| (lease.id, *lease)));
        if let Some(list) = &object.lease_list
            && self.after < list.from_revision
            && list.to_revision <= self.through
        {
            self.leases.retain(|_, lease| lease.revision > list.from_revision);
            self.leases.extend(list.leases.iter().map(|lease| (lease.id, *lease)));
            self.has_all_leases = true;
        }
    }
}

/// The records of a tail, for a thread that may block.
pub(crate) struct TailRecords {
    tail: LogTail,
    cursor: LogCursor,
    runtime: tokio::runtime::Handle,
    records: Vec<OwnedRecord>,
    next: usize,
}

impl TailRecords {
    pub(crate) fn new(access: &Arc<Access>, tail: &LogTail) -> TailRecords {
        let (cursor, runtime) =
            (tail.cursor(access, tail.after), tokio::runtime::Handle::current());
        TailRecords { tail: tail.clone(), cursor, runtime, records: Vec::new(), next: 0 }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Record<'_>>, SnapshotError> {
        while self.next == self.records.len() {
            let Some((_, records)) =
                self.runtime.block_on(self.cursor.next_records(self.tail.through))?
            else {
                return self.tail.check_reached(&self.cursor).map(|()| None);
            };
            (self.records, self.next) = (records, 0);
        }
        self.next += 1;
        Ok(Some(self.records[self.next - 1].as_record()))
    }
}
