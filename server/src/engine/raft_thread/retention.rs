//! Which entries stay in memory after the database's file holds them.
//!
//! A member that needs a dropped entry gets the whole database. So entries stay for a connected
//! member that lags, and for one that is receiving a snapshot, which would otherwise need the next
//! snapshot as soon as it has this one.
//!
//! Invariants: the kept entries are limited in bytes. No entry is dropped before it is stored.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdfast_core::raft::{LogStorage, MemoryLog};

/// Limit without other members. It lets the first learner of a young cluster read the log.
const ALONE_BYTES: usize = 1 << 20;
/// Limit for `--snapshot-catchup-entries`.
const CATCH_UP_BYTES: usize = 32 << 20;
/// Limits for entries that a connected member still needs.
const NEEDED_BYTES: usize = 256 << 20;
const NEEDED_ENTRIES: u64 = 1_000_000;
/// How long entries are kept after a snapshot was sent, while its receiver installs it.
const AFTER_SNAPSHOT: Duration = Duration::from_secs(30);

/// See the file's header.
pub(super) struct Retention {
    catch_up_entries: u64,
    /// The last entry in the database's file.
    stored: u64,
    /// By receiver: the index of its snapshot, and when sending ended.
    snapshots: HashMap<u64, (u64, Option<Instant>)>,
}

impl Retention {
    pub(super) fn new(catch_up_entries: u64) -> Retention {
        Retention { catch_up_entries, stored: u64::MAX, snapshots: HashMap::new() }
    }

    pub(super) fn snapshot_began(&mut self, to: u64, index: u64) {
        self.snapshots.insert(to, (index, None));
    }

    pub(super) fn snapshot_ended(&mut self, to: u64, succeeded: bool, now: Instant) {
        if let Some((index, _)) = self.snapshots.remove(&to).filter(|_| succeeded) {
            self.snapshots.insert(to, (index, Some(now)));
        }
    }

    /// Whether a follower must stop taking entries, because its database is too far behind.
    pub(super) fn is_full(&self, log: &MemoryLog, committed: u64) -> bool {
        self.stored < committed && log.size_bytes() > NEEDED_BYTES
    }

    /// The last entry to drop when the file holds all up to `stored`. `followers` has the id and
    /// the last matching entry of each connected member, if this one leads.
    pub(super) fn last_to_drop(
        &mut self,
        log: &MemoryLog,
        stored: u64,
        followers: &[(u64, u64)],
        is_alone: bool,
        now: Instant,
    ) -> u64 {
        self.stored = stored;
        self.snapshots.retain(|_, (_, ended)| ended.is_none_or(|at| now < at + AFTER_SNAPSHOT));
        let limit = if is_alone { ALONE_BYTES } else { CATCH_UP_BYTES };
        let usual = stored.saturating_sub(self.catch_up_entries).max(log.index_to_fit(limit));
        let oldest = stored.saturating_sub(NEEDED_ENTRIES).max(log.index_to_fit(NEEDED_BYTES));
        let has =
            |(id, matched): &(u64, u64)| self.snapshots.get(id).map_or(0, |it| it.0).max(*matched);
        let needed = followers.iter().map(has).filter(|index| *index >= oldest);
        needed.fold(usual.min(stored), u64::min).max(log.first_index() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_core::raft::Entry;
    use holdfast_core::raftpb::EntryKind;

    /// Entries 11 to 1,000.
    fn log(entry_bytes: usize) -> MemoryLog {
        let (mut log, data) = (MemoryLog::default(), bytes::Bytes::from(vec![0; entry_bytes]));
        let entry = |index| Entry { kind: EntryKind::Normal, term: 1, index, data: data.clone() };
        log.append(&(1..=1_000).map(entry).collect::<Vec<_>>()).unwrap();
        log.compact(10).unwrap();
        log
    }

    #[test]
    fn entries_are_kept_by_count_bytes_and_need() {
        let last = |bytes, stored, followers: &[_], is_alone| {
            Retention::new(100).last_to_drop(
                &log(bytes),
                stored,
                followers,
                is_alone,
                Instant::now(),
            )
        };
        assert_eq!(last(1, 1_000, &[], true), 900);
        assert_eq!(last(1 << 20, 1_000, &[], true), 999);
        assert_eq!(last(1 << 20, 1_000, &[], false), 968);
        assert_eq!(last(1 << 20, 500, &[], false), 500, "the rest is not stored yet");
        assert_eq!(last(1, 1_000, &[(2, 50), (3, 5)], false), 50, "3 needs a snapshot anyway");
        assert_eq!(last(1 << 20, 1_000, &[(2, 50), (3, 800)], false), 800, "2 is too far behind");
    }

    #[test]
    fn entries_after_a_sent_snapshot_are_kept_for_30_seconds() {
        let (mut retention, log, now) = (Retention::new(100), log(1), Instant::now());
        let last = |it: &mut Retention, seconds| {
            it.last_to_drop(&log, 1_000, &[(2, 0)], false, now + Duration::from_secs(seconds))
        };
        retention.snapshot_began(2, 20);
        assert_eq!(last(&mut retention, 3_600), 20);
        retention.snapshot_ended(2, true, now);
        assert_eq!((last(&mut retention, 29), last(&mut retention, 30)), (20, 900));
        retention.snapshot_began(2, 20);
        retention.snapshot_ended(2, false, now);
        assert_eq!(last(&mut retention, 0), 900);
    }
}
