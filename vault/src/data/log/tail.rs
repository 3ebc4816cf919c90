//! The part of the log that a restore adds to a snapshot.
//!
//! Its objects are opened first to find out how far it reaches and which leases exist at its end,
//! which a restore needs before the first record. A [`Log`] that caches fetches each of them once.

use super::times::{TimeDoubt, TimeSearch};
use super::{Log, LogCursor, Obstacle, Place, Route};
use crate::chain::{Chain, ChainError};
use crate::data::snapshot::SnapshotError;
use crate::format::{OwnedRecord, Record};
use crate::proto::{CatalogueEntry, LogLease, LogObject};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The most objects after a tail's end that are searched for the TTLs that it lacks. The writer
/// stores a list of leases as soon as etcd answers again.
const MOST_ANSWERING_OBJECTS: usize = 1_000;

/// The TTL of a lease about which etcd has never answered. Its client may live, and must get the
/// time to renew it after a restore.
pub const STAND_IN_TTL_SECONDS: i64 = 3600;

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
#[derive(Debug, Clone, PartialEq)]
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
    pub obstacle: Option<Obstacle>,
    /// Why its end may not be the state at the requested time.
    pub doubt: Option<TimeDoubt>,
    /// If the log ends with it: the time up to which it is complete; 0: unknown.
    pub complete_ms: i64,
    /// etcd's compaction revision at its end; -1: none. `None`: the log does not record it.
    pub compact_revision: Option<i64>,
    /// Its records; estimated for an object of which it has only a part.
    pub record_count: u64,
    /// The bytes of their values.
    pub record_bytes: u64,
    /// The bytes of its objects as stored.
    pub stored_bytes: u64,
    /// Leases at its end, by id. One is unanswered only if the later log does not know it either.
    pub leases: BTreeMap<i64, LogLease>,
    /// Whether those are all leases; otherwise the snapshot's exist too.
    pub has_all_leases: bool,
    log: Log,
    route: Route,
}

impl LogTail {
    /// Follows the log from a snapshot.
    #[crate::boxed]
    pub async fn find(
        log: &Log,
        chain: &Chain,
        base: &CatalogueEntry,
        until: Until,
    ) -> Result<LogTail, SnapshotError> {
        let mut tail = LogTail {
            after: base.revision,
            through: base.revision,
            time_ms: 0,
            continues: false,
            obstacle: None,
            doubt: None,
            complete_ms: 0,
            compact_revision: None,
            record_count: 0,
            record_bytes: 0,
            stored_bytes: 0,
            leases: BTreeMap::new(),
            has_all_leases: false,
            log: log.clone(),
            route: log.route(chain, base).await?,
        };
        tail.read(base, until).await?;
        Ok(tail)
    }

    async fn read(&mut self, base: &CatalogueEntry, until: Until) -> Result<(), ChainError> {
        let moment_ms = if let Until::Time(time_ms) = until { time_ms } else { i64::MAX };
        let (mut cursor, mut search) =
            (self.cursor(), TimeSearch::new(base.moment_ms(), moment_ms));
        let mut last: Option<Place> = None;
        while !self.continues && until != Until::Revision(self.through) {
            let Some((log, _)) = cursor.next(false).await? else {
                (self.obstacle, self.complete_ms) =
                    (cursor.obstacle().cloned(), cursor.complete_ms());
                break;
            };
            let place = (log.position.epoch, log.position.number);
            if let Some(last) = last.filter(|(epoch, number)| (*epoch, number + 1) != place) {
                self.read_answers(&base.timeline_id, last, Some(place)).await?;
            }
            let known = self.through;
            for (revision, time_ms) in log.times().filter(|(revision, _)| *revision > known) {
                self.continues = match until {
                    Until::End => false,
                    Until::Revision(last) => revision > last,
                    Until::Time(_) => search.is_after(&log, revision, time_ms),
                };
                if self.continues {
                    break;
                }
                (self.through, self.time_ms) = (revision, time_ms);
            }
            search.passed(&log);
            // A compaction that came later would take history from the chosen moment, but no key.
            if self.through > known || !self.continues {
                self.compact_revision = Some(log.message.compact_revision)
                    .filter(|recorded| *recorded != 0)
                    .map(|recorded| recorded.min(self.through));
            }
            let (taken, all) =
                (self.through.abs_diff(known), log.message.time_deltas_ms.len() as u64);
            let share = |whole: u64| whole.saturating_mul(taken).div_ceil(all.max(1));
            self.record_count += share(log.message.record_count);
            self.record_bytes += share(log.message.record_bytes);
            self.stored_bytes += log.size_bytes();
            self.add_leases(&log.message);
            self.answer_leases(&log.message);
            last = Some(place);
        }
        if let Some(last) = last {
            self.read_answers(&base.timeline_id, last, None).await?;
        }
        self.doubt = search.doubt;
        if self.doubt.is_none() && moment_ms < i64::MAX {
            let newest = self.log.newest().await?;
            self.doubt = newest.and_then(|last| last.message.clock_step?.doubt(moment_ms));
        }
        Ok(())
    }

    /// Reads the objects between `last` and `next` until each lease has its TTL. A route leaves out
    /// objects without revisions. Damage there fails no restore.
    async fn read_answers(
        &mut self,
        timeline: &Bytes,
        last: Place,
        next: Option<Place>,
    ) -> Result<(), ChainError> {
        let log = self.log.clone();
        let later = log.runs_of(timeline).filter(|run| run.epoch() >= last.0).map(|run| {
            let first = if run.epoch() == last.0 { last.1 + 1 } else { 0 };
            (run.epoch(), run.numbers.start.max(first)..run.numbers.end)
        });
        let mut left = MOST_ANSWERING_OBJECTS;
        for (epoch, numbers) in Vec::from_iter(later) {
            for number in numbers {
                let has_arrived = next.is_some_and(|next| next <= (epoch, number));
                if left == 0 || has_arrived || self.unanswered_leases().next().is_none() {
                    return Ok(());
                }
                left -= 1;
                match log.read((epoch, number)).await {
                    Ok(object) => self.answer_leases(&object.message),
                    Err(error) if error.is_lost_or_unavailable() => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Takes the TTL of an unanswered lease from a witness that is not older than its record.
    pub fn answer_lease(&mut self, id: i64, ttl_seconds: i64, witnessed_revision: i64) {
        if let Some(lease) = self.leases.get_mut(&id)
            && lease.is_unanswered
            && lease.revision <= witnessed_revision
        {
            (lease.ttl_seconds, lease.is_unanswered) = (ttl_seconds, false);
        }
    }

    /// Ends the doubt about each lease that was named by `revision`, and that a list of all leases
    /// at that revision lacks. It has ended: it keeps a TTL that etcd has told, or is left out.
    pub fn end_unanswered_leases(&mut self, revision: i64, is_listed: impl Fn(i64) -> bool) {
        self.leases.retain(|id, lease| {
            let has_ended = lease.is_unanswered && lease.revision <= revision && !is_listed(*id);
            lease.is_unanswered &= !has_ended;
            !has_ended || lease.ttl_seconds != STAND_IN_TTL_SECONDS
        });
    }

    /// The leases at its end whose TTL is a guess.
    pub fn unanswered_leases(&self) -> impl Iterator<Item = &LogLease> {
        self.leases.values().filter(|lease| lease.is_unanswered)
    }

    /// The log that it is part of.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// A cursor at its beginning.
    pub fn cursor(&self) -> LogCursor {
        LogCursor::new(&self.log, &self.route)
    }

    /// Whether the packs that it needs are sound. Finding it has read only their indexes.
    #[crate::boxed]
    pub async fn has_sound_packs(&self) -> Result<bool, ChainError> {
        for leg in &self.route.legs {
            let stretches = self.log.stretches(leg.epoch, leg.numbers.clone());
            for stretch in stretches {
                if let Some(pack) = &stretch.pack
                    && pack.range.after_revision < self.through
                    && !self.log.verify_pack(pack).await?
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Fails unless `cursor` has reached the end of this tail.
    pub fn check_reached(&self, cursor: &LogCursor) -> Result<(), SnapshotError> {
        if cursor.reached() >= self.through {
            return Ok(());
        }
        let reason = cursor.obstacle().map_or("it ends early".to_owned(), Obstacle::to_string);
        Err(SnapshotError::Base {
            detail: format!("a part of the revision log cannot be read: {reason}"),
        })
    }

    /// A lease that a list lacks has ended by the list's last revision, or was granted after its
    /// first one. In that case a later record names it, or no key needs it.
    fn add_leases(&mut self, object: &LogObject) {
        let used = object.used_leases.iter().filter(|lease| lease.revision <= self.through);
        for used in used {
            // An earlier answer may be about another grant of that id, but is the better guess.
            let is_stand_in = used.is_unanswered && used.ttl_seconds == STAND_IN_TTL_SECONDS;
            let guess = self.leases.get(&used.id).filter(|_| is_stand_in).unwrap_or(used);
            self.leases.insert(used.id, LogLease { ttl_seconds: guess.ttl_seconds, ..*used });
        }
        if let Some(list) = &object.lease_list
            && self.after < list.from_revision
            && list.to_revision <= self.through
        {
            self.leases.retain(|_, lease| lease.revision > list.from_revision);
            for lease in &list.leases {
                self.leases.entry(lease.id).or_insert(*lease);
            }
            self.has_all_leases = true;
        }
    }

    /// Takes the TTLs of unanswered leases from an object, which may lie beyond the tail's end.
    fn answer_leases(&mut self, object: &LogObject) {
        if self.unanswered_leases().next().is_none() {
            return;
        }
        for told in object.used_leases.iter().filter(|told| !told.is_unanswered) {
            self.answer_lease(told.id, told.ttl_seconds, told.revision);
        }
        if let Some(list) = &object.lease_list {
            for told in list.leases.iter().filter(|told| !told.is_unanswered) {
                self.answer_lease(told.id, told.ttl_seconds, list.from_revision);
            }
            let is_listed = |id| list.leases.iter().any(|listed| listed.id == id);
            self.end_unanswered_leases(list.from_revision, is_listed);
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
    pub(crate) fn new(tail: &LogTail) -> TailRecords {
        let (cursor, runtime) = (tail.cursor(), tokio::runtime::Handle::current());
        TailRecords { tail: tail.clone(), cursor, runtime, records: Vec::new(), next: 0 }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Record<'_>>, SnapshotError> {
        while self.next == self.records.len() {
            let Some((_, records)) = crate::store::blocking::wait(
                &self.runtime,
                self.cursor.next_records(self.tail.through),
            )?
            else {
                return self.tail.check_reached(&self.cursor).map(|()| None);
            };
            (self.records, self.next) = (records, 0);
        }
        self.next += 1;
        Ok(Some(self.records[self.next - 1].as_record()))
    }
}
