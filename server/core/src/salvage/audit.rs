//! Checks the records at an anchor against the entries before it.
//!
//! Those entries cannot be replayed, because a compaction has removed the records that they read.
//! But most requests say by themselves what became of their key. That shows keys that an outdated
//! page would bring back, and gives the values of keys whose page is lost.
//!
//! A request that compares a mod revision has most likely succeeded if it is the first to name that
//! revision. That is a guess, and only used where records are known to be lost.

mod expectation;

use std::collections::{BTreeMap, HashMap, HashSet};

use super::access::{Access, Permission};
use super::anchor::Anchor;
use super::base::History;
use super::checkpoint::Checkpoint;
use super::files::{self, Link, Located, Place};
use super::log::{self, Entry, Kind};
use super::machine::Machine;
use super::scan::FIRST_ESTIMATED_SUB;
use super::writes::{Condition, Ranges, Writes, covers};
use super::{Doubt, Remains, SalvageError};
use crate::backend::shared;
use crate::buckets::{LEASE, Lease, META, SmallBuckets};
use crate::meta::{CompactionMarks, FINISHED_COMPACT_REV, SCHEDULED_COMPACT_REV};
use crate::record::KeyValue;
use crate::revision::{BucketKey, Revision};
use expectation::{Expectation, Expected};

/// A few late requests may be for keys that were deleted before the WAL begins. So many are not.
pub(super) const VANISHED_KEYS: usize = 8;

/// The state at an anchor, of all keys that the WAL may touch.
pub(super) struct Audited {
    pub(super) small: SmallBuckets,
    /// The newest record of each such key.
    pub(super) records: Vec<Located>,
    /// Records that replace those of the history, or are added to it.
    pub(super) corrections: Vec<Located>,
    /// Doubtful keys that have no record.
    pub(super) absent: Vec<(Vec<u8>, Doubt)>,
    /// The number of keys that only a lost entry explains.
    pub(super) unexplained: usize,
}

#[derive(Default)]
struct Key {
    /// Its record at the anchor, if it exists then.
    record: Option<Located>,
    /// The main revision of that record or of its tombstone.
    revision: i64,
    lease: i64,
    expectation: Expectation,
    /// The last entry that may write it.
    last_request: u64,
    /// The condition of the first write after the anchor.
    next: Option<Condition>,
}

pub(super) struct Audit<'a> {
    pub(super) remains: &'a Remains,
    pub(super) history: &'a History,
    pub(super) anchor: Anchor,
    pub(super) access: &'a Access,
    /// Whether records up to the anchor are known to be lost.
    pub(super) has_losses: bool,
    /// All anchors of the run, in order.
    pub(super) anchors: &'a [Anchor],
    /// The entries before which the WAL may lack some that the records have seen, in order.
    pub(super) term_starts: &'a [u64],
}

/// For each lease, the last entry that has granted or revoked it.
type LeaseChanges = HashMap<i64, u64>;

impl Audit<'_> {
    pub(super) fn run(
        mut self,
        run: &[Entry],
        checkpoint: &Checkpoint,
    ) -> Result<Audited, SalvageError> {
        let (before, after) = log::split_after(run, self.anchor.index);
        let mut keys = self.load()?;
        let mut machine = Machine::open(&self.remains.files, &checkpoint.small, [])?;
        let changes = self.follow(before, checkpoint, &mut machine, &mut keys)?;
        let vanished =
            keys.values().filter(|key| key.revision == 0 && key.expectation.is_only_put());
        self.has_losses |= vanished.count() >= VANISHED_KEYS;
        if self.has_losses {
            self.look_ahead(after, &mut keys)?;
        }
        let mut small = machine.into_small_buckets()?;
        let in_use = keys.values().map(|key| key.lease).collect();
        self.undo_leases(after, checkpoint, (&changes, &in_use), &mut small)?;
        self.set_compaction(&mut small);

        let (records, corrections, absent) = Default::default();
        let mut audited = Audited { small, records, corrections, absent, unexplained: 0 };
        for (sub, (name, mut key)) in (FIRST_ESTIMATED_SUB..).zip(keys) {
            let exists = |id| audited.small.get(LEASE, &Lease::bucket_key(id)).is_some();
            key.expectation.end_lease(|id, put| !exists(id) || changes.get(&id) > Some(&put));
            if changes.contains_key(&key.lease) && !exists(key.lease) {
                key.expectation.revoke_record();
            }
            let correction = if self.may_lack_request(&key) {
                let fingerprint = key.record.map(|record| record.fingerprint);
                audited.unexplained += usize::from(key.expectation.rules_out(fingerprint));
                None
            } else {
                self.correct((&name, &key), sub, &mut audited.absent)?
            };
            audited.corrections.extend(correction);
            audited.records.extend(correction.or(key.record));
        }
        Ok(audited)
    }

    /// Whether a term has begun after the entry `after`, up to the entry `through`.
    fn has_new_term(&self, after: u64, through: u64) -> bool {
        let later = self.term_starts.partition_point(|start| *start <= after);
        self.term_starts.get(later).is_some_and(|start| *start <= through)
    }

    /// Whether an entry that was lost after the key's last request can have given what it has.
    fn may_lack_request(&self, key: &Key) -> bool {
        let earlier = self.anchors.partition_point(|anchor| anchor.index <= key.last_request);
        let reached = self.anchors[..earlier].last().map_or(0, |anchor| anchor.revision);
        let is_later = |record: Located| {
            record.doubt.is_none() && record.main > reached.max(key.expectation.after)
        };
        !self.has_losses
            && !key.expectation.is_replaced
            && key.last_request > 0
            && self.has_new_term(key.last_request, u64::MAX)
            && key.record.is_none_or(is_later)
    }

    fn load(&self) -> Result<BTreeMap<Vec<u8>, Key>, SalvageError> {
        let (log, mut keys) = (&self.remains.log, BTreeMap::new());
        let (ranges, mut leased) = (Ranges::of(&log.ranges), HashSet::new());
        for record in files::split_after(&self.history.records, self.anchor.revision).0 {
            let checksum = record.fingerprint.key;
            leased.extend(record.has_lease.then_some(checksum));
            let is_named = log.keys.contains(&checksum) || leased.contains(&checksum);
            if !is_named && log.ranges.is_empty() {
                continue;
            }
            let bytes = self.remains.files.read(record)?;
            let KeyValue { key, lease, .. } = record.content(&bytes)?;
            if is_named || ranges.contains(key) {
                let (revision, record) = (record.main, (!record.is_tombstone).then_some(*record));
                keys.insert(key.to_vec(), Key { record, revision, lease, ..Key::default() });
            }
        }
        Ok(keys)
    }

    /// Notes what each entry does to its keys, and brings leases and users up to the anchor.
    fn follow(
        &self,
        entries: &[Entry],
        checkpoint: &Checkpoint,
        machine: &mut Machine,
        keys: &mut BTreeMap<Vec<u8>, Key>,
    ) -> Result<LeaseChanges, SalvageError> {
        let (mut changes, mut old_revoked) = (LeaseChanges::new(), 0);
        let mut outliving = self.leases_after_anchor()?;
        outliving.extend(keys.values().filter(|key| key.record.is_some()).map(|key| key.lease));
        for entry in entries.iter().filter(|entry| entry.changes_data()) {
            let request = self.remains.log.request(entry)?;
            let is_granted = match self.access.permission(machine, entry.index, &request) {
                Permission::Skipped => continue,
                permission => permission == Permission::Granted,
            };
            // Whether another user may use a lease depends on the keys that it had.
            let is_admin =
                is_granted && shared(&machine.state.auth).check_admin(&request.identity()).is_ok();
            if entry.kind != Kind::Keys {
                let revoked = request.request.lease_revoke.map(|revoke| revoke.id);
                let granted = request.request.lease_grant.map(|grant| grant.id);
                let was_refused = !is_admin
                    && entry.index <= checkpoint.index
                    && revoked.is_some_and(|id| {
                        // Records outlive their lease only until a later request revokes it.
                        let is_repeated = self.remains.log.revoked.get(&id) > Some(&entry.index);
                        checkpoint.has_lease(id) || is_repeated && outliving.contains(&id)
                    })
                    || (!is_granted || self.has_new_term(entry.index, checkpoint.index))
                        && granted.is_some_and(|id| !checkpoint.knows_lease(id, &self.remains.log));
                if !was_refused {
                    machine.apply(&request)?;
                    if revoked.is_some_and(|id| !changes.contains_key(&id)) {
                        old_revoked = entry.index;
                    }
                    changes.extend(revoked.or(granted).map(|id| (id, entry.index)));
                }
            }
            for (write, condition) in Writes::of(&request.request).writes {
                let condition = if is_granted { condition } else { Condition::Other };
                let (first, end) = write.range();
                if end.is_empty() && !keys.contains_key(first) {
                    keys.insert(first.to_vec(), Key::default());
                }
                let later = keys.range_mut(first.to_vec()..);
                for (_, key) in later.take_while(|(name, _)| covers((first, end), name)) {
                    if self.has_new_term(key.last_request, entry.index) && !self.has_losses {
                        key.expectation.forget();
                    }
                    key.last_request = entry.index;
                    key.expectation.end_lease(|id, put| changes.get(&id) > Some(&put));
                    key.expectation.add((write, condition), (entry.index, is_admin), key.record);
                }
            }
        }
        keys.values_mut().for_each(|key| key.expectation.end_old_leases(old_revoked));
        Ok(changes)
    }

    fn look_ahead(
        &self,
        entries: &[Entry],
        keys: &mut BTreeMap<Vec<u8>, Key>,
    ) -> Result<(), SalvageError> {
        for entry in entries.iter().filter(|entry| entry.kind == Kind::Keys) {
            for (write, condition) in Writes::of(&self.remains.log.request(entry)?.request).writes {
                let key = keys.entry(write.range().0.to_vec()).or_default();
                if !key.expectation.is_stale(condition) {
                    key.next.get_or_insert(condition);
                }
            }
        }
        Ok(())
    }

    /// The checkpoint may be later than the anchor. A lease that is revoked next was there, and one
    /// that is granted next was not.
    fn undo_leases(
        &self,
        after: &[Entry],
        checkpoint: &Checkpoint,
        (changes, in_use): (&LeaseChanges, &HashSet<i64>),
        small: &mut SmallBuckets,
    ) -> Result<(), SalvageError> {
        let (mut seen, leases) = (HashSet::new(), small.create(LEASE));
        let used_later = self.leases_after_anchor()?;
        for entry in after.iter().filter(|entry| entry.kind == Kind::Lease) {
            let request = self.remains.log.request(entry)?.request;
            let revoked = request.lease_revoke.map(|revoke| revoke.id);
            let id = revoked.or(request.lease_grant.map(|grant| grant.id));
            let Some(id) = id.filter(|id| !changes.contains_key(id) && seen.insert(*id)) else {
                continue;
            };
            let is_contained = entry.index <= checkpoint.index;
            // A client may revoke a lease that has long expired.
            let is_needed = used_later.contains(&id) || !self.remains.database.is_tree_sound;
            if in_use.contains(&id) || revoked.is_some() && is_contained && is_needed {
                leases.entry(Lease::bucket_key(id).into()).or_insert_with(|| made_up_lease(id));
            } else if is_contained && revoked.is_none() {
                leases.remove(&Lease::bucket_key(id)[..]);
            }
        }
        Ok(())
    }

    fn leases_after_anchor(&self) -> Result<HashSet<i64>, SalvageError> {
        let later = files::split_after(&self.history.records, self.anchor.revision).1;
        let lease = |record: &Located| Ok(record.content(&self.remains.files.read(record)?)?.lease);
        later.iter().filter(|record| record.has_lease).map(lease).collect()
    }

    /// A transaction that reads below the compaction revision is refused.
    fn set_compaction(&self, small: &mut SmallBuckets) {
        let (before, after): (Vec<_>, Vec<_>) =
            self.remains.log.compactions.iter().partition(|(index, _)| *index <= self.anchor.index);
        let marked = CompactionMarks::read(small).unwrap_or_default().effective();
        let marked = after.iter().all(|&&(_, revision)| revision != marked).then_some(marked);
        let known = before.iter().map(|(_, revision)| *revision).chain(marked);
        set_marks(small, known.filter(|revision| *revision <= self.history.compacted).max());
    }

    /// The record that the WAL calls for, if the key has another.
    fn correct(
        &self,
        (name, key): (&[u8], &Key),
        sub: u32,
        absent: &mut Vec<(Vec<u8>, Doubt)>,
    ) -> Result<Option<Located>, SalvageError> {
        let (expectation, files) = (&key.expectation, &self.remains.files);
        let is_guess = key.record.is_some_and(|record| record.doubt.is_some());
        let is_proven = expectation.is_proven(key.record.is_some());
        let is_likely = self.has_losses && key.revision <= expectation.after;
        let at = |main| Revision::new(main, sub.into());
        let tombstone = |record: Located| {
            files.add(
                BucketKey::tombstone(at(record.main)),
                &KeyValue { key: name, ..KeyValue::default() },
            )
        };
        // The next request tells the revision of a lost record.
        let named = match key.next {
            Some(Condition::Revision(main)) if key.revision < main => Some(main),
            _ => None,
        };
        let named = named.filter(|main| *main <= self.anchor.revision && self.is_lost(*main));
        Ok(match (expectation.expected, key.record) {
            (Expected::Put { fingerprint, .. }, Some(record))
                if fingerprint == record.fingerprint
                    && named.is_none()
                    && !expectation.is_replaced =>
            {
                // An earlier audit's estimate is from this very request.
                Some(Located {
                    doubt: record.doubt.filter(|doubt| *doubt == Doubt::FromWal),
                    ..record
                })
            }
            (Expected::Put { index, .. }, Some(record))
                if record.is_damaged() && record.main > expectation.after =>
            {
                Some(self.estimate((name, key), Some(index), record.revision())?)
            }
            (Expected::Put { index, .. }, _) if is_proven || is_likely => {
                let main = named.unwrap_or(self.anchor.revision);
                Some(self.estimate((name, key), Some(index), at(main))?)
            }
            _ if named.is_some() => {
                named.map(|main| self.estimate((name, key), None, at(main))).transpose()?
            }
            (Expected::Absent, Some(record)) if is_proven || is_likely => {
                let is_outdated =
                    record.link != Link::Linked && record.main <= self.history.compacted;
                if !is_outdated || record.place == Place::Backup && !is_guess {
                    absent.push((name.to_vec(), Doubt::LeftOut));
                }
                Some(tombstone(record)?)
            }
            (_, Some(record)) if is_guess && key.next == Some(Condition::Absent) => {
                Some(tombstone(record)?)
            }
            (Expected::Unknown { .. }, Some(record)) if expectation.is_replaced => {
                Some(Located { doubt: Some(Doubt::Outdated), ..record })
            }
            (_, Some(record))
                if self.may_be_compacted(&record) && expectation.may_have_deleted(record.main) =>
            {
                Some(Located { doubt: record.doubt.or(Some(Doubt::FreedPage)), ..record })
            }
            (Expected::Unknown { may_be_deleted: false }, None)
                if is_likely && key.next.is_none() =>
            {
                absent.push((name.to_vec(), Doubt::Outdated));
                None
            }
            _ => None,
        })
    }

    /// Whether only a branch that may be older than the last compaction leads to it.
    fn may_be_compacted(&self, record: &Located) -> bool {
        self.history.is_from_database
            && record.link == Link::Relinked
            && record.main <= self.history.compacted
    }

    fn is_lost(&self, main: i64) -> bool {
        let at = Revision::new(main, 0);
        files::find(&self.history.records, at).is_none()
            && (main > self.history.floor || self.history.has_hole_at(at))
    }

    /// A record with the value of an entry's put. Without an entry, the record only stands for one
    /// that the next request replaces.
    fn estimate(
        &self,
        (name, key): (&[u8], &Key),
        index: Option<u64>,
        at: Revision,
    ) -> Result<Located, SalvageError> {
        let Remains { log, files, .. } = self.remains;
        let entry = index.and_then(|index| log.entry(index));
        let request = entry.map(|entry| log.request(entry)).transpose()?;
        let all = request.as_ref().map(|entry| Writes::of(&entry.request)).unwrap_or_default();
        let put = all.puts().filter(|put| put.key == name).last();
        let mut content = KeyValue {
            key: name,
            create_revision: at.main,
            mod_revision: at.main,
            version: 1,
            value: put.map_or(&[], |put| &put.value),
            lease: put.map_or(0, |put| put.lease),
        };
        if let Some(record) = &key.record {
            let bytes = files.read(record)?;
            let old = record.content(&bytes)?;
            content.create_revision = old.create_revision;
            content.version = old.version + i64::from(record.revision() != at);
        }
        let doubt = Some(if put.is_some() { Doubt::FromWal } else { Doubt::Damaged });
        Ok(Located { doubt, ..files.add(BucketKey::put(at), &content)? })
    }
}

/// A lease whose TTL is not known gets that of Kubernetes' events.
pub(super) fn made_up_lease(id: i64) -> Vec<u8> {
    Lease { id, ttl_seconds: 3600, remaining_ttl_seconds: 0 }.to_bytes()
}

/// Sets the marks of a finished compaction, or removes them.
pub(super) fn set_marks(small: &mut SmallBuckets, compacted: Option<i64>) {
    for mark in [SCHEDULED_COMPACT_REV, FINISHED_COMPACT_REV] {
        match compacted.filter(|revision| *revision >= 0) {
            Some(revision) => small.put(META, mark, Revision::new(revision, 0).encode()),
            None => drop(small.create(META).remove(mark)),
        }
    }
}
