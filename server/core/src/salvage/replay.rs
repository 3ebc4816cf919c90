//! Applies the entries after an anchor, and compares each revision with the records that survive.
//!
//! One key that is wrongly there or missing can turn a compare, and so shift all later revisions.
//! Therefore a replay stops at the first record that contradicts it, and keeps only what an equal
//! record has confirmed. After the last such record, the revisions that compares name are the only
//! check: a client has read each of them from its key.

use holdfast_api::etcdserverpb::{InternalRaftRequest, RangeRequest};
use holdfast_api::mvccpb::Event;
use holdfast_api::mvccpb::event::EventType;

use super::access::{Access, Permission};
use super::anchor::Anchor;
use super::audit::Audited;
use super::checkpoint::Checkpoint;
use super::files::{Fingerprint, Located, Place, find, split_after};
use super::log::{Entry, Kind};
use super::machine::Machine;
use super::writes::{Write, Writes};
use super::{Doubt, Remains, SalvageError};
use crate::backend::shared;
use crate::buckets::SmallBuckets;
use crate::record::KeyValue;
use crate::revision::{BucketKey, Revision};

/// The result of one replay.
pub(super) struct Replayed {
    /// The records of all revisions up to `end`.
    pub(super) records: Vec<Located>,
    pub(super) end: Anchor,
    /// How many of the records equal a surviving record.
    pub(super) confirmed: u64,
    /// Whether a surviving record has another `version` than the replay gives it. Then an earlier
    /// write of its key is missing.
    pub(super) has_other_versions: bool,
    /// The revision at the database's consistent index, if the replay has passed that.
    pub(super) stored_revision: Option<i64>,
    /// The leases and users at that index, to compare with the database's. Set only if the replay
    /// has crossed a change of term, where an entry may be lost, and the database is not intact.
    pub(super) stored_small: Option<SmallBuckets>,
    /// The keys of the requests that were left out because etcd may have denied them.
    pub(super) skipped: Vec<(Vec<u8>, Doubt)>,
    /// Whether the permission of any request's user had to be guessed.
    pub(super) has_guessed: bool,
    /// The last entry whose records equal surviving ones, or else the anchor.
    pub(super) last_match: Anchor,
    /// The compares after `last_match` that name a revision which their key did not have.
    pub(super) unknown: Vec<UnknownRevision>,
    /// The state before the entries that nothing confirms as committed.
    pub(super) before_unconfirmed: Option<(Anchor, SmallBuckets)>,
    pub(super) outcome: Outcome,
}

/// A compare in a transaction that names a revision which the replay has not given to its key.
pub(super) struct UnknownRevision {
    pub(super) index: u64,
    pub(super) key: Vec<u8>,
    pub(super) revision: i64,
    /// For the first such compare: `revision` minus the key's revision in the replay. Otherwise 0.
    pub(super) offset: i64,
}

pub(super) enum Outcome {
    /// All entries were applied.
    Finished(SmallBuckets),
    /// The database or the backup has different records for this entry's revision.
    Contradicted(Anchor),
}

pub(super) struct Replay<'a> {
    pub(super) remains: &'a Remains,
    /// The records of the base and of earlier replays.
    pub(super) survivors: &'a [Located],
    /// Whether no record is missing up to the database's consistent index.
    pub(super) is_complete: bool,
    /// Whether compares are used to check the revisions. An intact database needs no such check.
    pub(super) checks_compares: bool,
    pub(super) checkpoint: &'a Checkpoint,
    pub(super) access: &'a Access,
}

impl Replay<'_> {
    /// Applies an entry. If its user's permission is unknown, the request counts as allowed only if
    /// it could have written the next surviving record.
    fn apply(
        &self,
        machine: &mut Machine,
        entry: &Entry,
        replayed: &mut Replayed,
    ) -> Result<Vec<Event>, SalvageError> {
        let request = self.remains.log.request(entry)?;
        if self.checks_compares {
            replayed.check_compares(entry.index, &request.request);
        }
        match self.access.permission(machine, entry.index, &request) {
            Permission::Granted => return Ok(machine.apply(&request)?),
            Permission::Skipped => return Ok(Vec::new()),
            Permission::Unknown => replayed.has_guessed = true,
        }
        let (all, revoked) =
            (Writes::of(&request.request), request.request.lease_revoke.map(|revoke| revoke.id));
        let leased = Vec::from_iter(
            shared(&machine.state.leases).keys(revoked.unwrap_or(0)).map(|key| key.to_vec()),
        );
        let was_allowed = match find(self.survivors, Revision::new(machine.store.revision() + 1, 0))
        {
            _ if all.writes.is_empty() && leased.is_empty() => {
                let granted = request.request.lease_grant.map(|grant| grant.id);
                revoked.is_none_or(|id| !self.checkpoint.has_lease(id))
                    && granted.is_none_or(|id| self.checkpoint.knows_lease(id, &self.remains.log))
            }
            Some(next) => {
                let key = self.remains.files.user_key(next)?;
                let fits = all.can_give(&key, next) || next.is_tombstone && leased.contains(&key);
                fits && !self.deletes_more(machine, &all, leased.len(), next.main)
            }
            None if self.is_complete && entry.index <= self.remains.database.applied_index => false,
            None => {
                let keys = all.writes.iter().map(|(write, _)| write.range().0.to_vec());
                replayed.skipped.extend(keys.chain(leased).map(|key| (key, Doubt::Outdated)));
                false
            }
        };
        Ok(if was_allowed { machine.apply(&request)? } else { Vec::new() })
    }

    /// Whether a request with one deletion, or the end of a lease with so many keys, would write
    /// more tombstones than `revision` has records.
    fn deletes_more(&self, machine: &Machine, all: &Writes, leased: usize, revision: i64) -> bool {
        let count = match all.writes[..] {
            [(write @ Write::Delete(_), _)] => {
                let (key, range_end) = (write.range().0.to_vec(), write.range().1.to_vec());
                let request =
                    RangeRequest { key, range_end, count_only: true, ..Default::default() };
                let found = machine.store.handle().range(&request);
                found.map_or(0, |found| found.count.try_into().unwrap_or(0))
            }
            _ => leased,
        };
        let records = split_after(split_after(self.survivors, revision).0, revision - 1).1;
        self.is_complete && count > records.len()
    }

    /// Applies the `entries` that follow the anchor, until the first contradiction.
    pub(super) fn run(
        &self,
        anchor: Anchor,
        audited: &Audited,
        entries: &[Entry],
    ) -> Result<Replayed, SalvageError> {
        let Replay { remains, survivors, .. } = *self;
        // A store takes its revision from its last record.
        let last = BucketKey::tombstone(Revision::new(anchor.revision, i32::MAX.into()));
        let records =
            audited.records.iter().copied().chain([Located::of(last, &KeyValue::default())]);
        let mut machine = Machine::open(&remains.files, &audited.small, records)?;
        let applied = remains.database.applied_index;
        let mut replayed = Replayed {
            records: Vec::new(),
            end: anchor,
            confirmed: 0,
            has_other_versions: false,
            stored_revision: (anchor.index == applied).then_some(anchor.revision),
            stored_small: None,
            outcome: Outcome::Contradicted(anchor),
            skipped: Vec::new(),
            has_guessed: false,
            last_match: anchor,
            unknown: Vec::new(),
            before_unconfirmed: None,
        };
        for entry in entries {
            let is_committed = entry.index <= remains.log.commit;
            if !is_committed && replayed.before_unconfirmed.is_none() {
                replayed.before_unconfirmed = Some((replayed.end, machine.small_buckets()?));
            }
            let compacts = entry.kind == Kind::Compaction && is_committed;
            let events = match entry.changes_data() || compacts {
                true => self.apply(&mut machine, entry, &mut replayed)?,
                false => Vec::new(),
            };
            let (revision, before) = (machine.store.revision(), replayed.confirmed);
            replayed.end = Anchor { index: entry.index, revision };
            let agrees = events.is_empty() || replayed.add(remains, survivors, &events)?;
            let is_wrong_guess = replayed.has_guessed
                && self.is_complete
                && ((1..events.len() as u64).contains(&(replayed.confirmed - before))
                    || entry.index <= applied && revision > remains.database.revision());
            if !agrees || is_wrong_guess {
                remains.is_tail_disputed.update(|is_disputed| is_disputed || !is_committed);
                let (end, outcome) = (replayed.last_match, Outcome::Contradicted(replayed.end));
                replayed.records.truncate(split_after(&replayed.records, end.revision).0.len());
                return Ok(Replayed {
                    end,
                    outcome,
                    confirmed: before,
                    stored_revision: None,
                    unknown: Vec::new(),
                    before_unconfirmed: None,
                    ..replayed
                });
            }
            replayed
                .records
                .iter()
                .rev()
                .take(events.len())
                .for_each(|record| machine.keep(*record));
            if replayed.confirmed > before {
                (replayed.last_match, replayed.before_unconfirmed) = (replayed.end, None);
                replayed.unknown.clear();
            }
            if entry.index == applied {
                replayed.stored_revision = Some(revision);
                let last_start = remains.log.term_starts(applied).last();
                if self.checks_compares && last_start.is_some_and(|start| *start > anchor.index) {
                    replayed.stored_small = Some(machine.small_buckets()?);
                }
            }
        }
        Ok(Replayed { outcome: Outcome::Finished(machine.into_small_buckets()?), ..replayed })
    }
}

impl Replayed {
    /// Notes each revision after the anchor that a request names for a key which did not get it.
    fn check_compares(&mut self, index: u64, request: &InternalRaftRequest) {
        let first = self.records.first().map_or(self.end.revision + 1, |record| record.main);
        for (key, revision) in Writes::of(request).named_revisions() {
            let written = split_after(split_after(&self.records, revision).0, revision - 1).1;
            let checksum = Fingerprint::of(key, &[]).key;
            if revision >= first && written.iter().all(|one| one.fingerprint.key != checksum) {
                let mut earlier = self.records.iter().rev().take_while(|_| self.unknown.is_empty());
                let last_write = earlier.find(|record| record.fingerprint.key == checksum);
                let offset = last_write.map_or(0, |record| revision - record.main);
                self.unknown.push(UnknownRevision { index, key: key.to_vec(), revision, offset });
            }
        }
    }

    /// Adds the records of the last revision. Returns false if a survivor contradicts them.
    fn add(
        &mut self,
        remains: &Remains,
        survivors: &[Located],
        events: &[Event],
    ) -> Result<bool, SalvageError> {
        let (main, files) = (self.end.revision, &remains.files);
        let survivors = split_after(split_after(survivors, main).0, main - 1).1;
        for (sub, event) in (0..).zip(events) {
            let tombstone = event.r#type() == EventType::Delete;
            let (at, content) =
                (BucketKey { revision: Revision::new(main, sub), tombstone }, content_of(event));
            let Some(survivor) = find(survivors, at.revision) else {
                self.records.push(files.add(at, &content)?);
                continue;
            };
            let bytes = files.read(survivor)?;
            let found = survivor.content(&bytes)?;
            let KeyValue { create_revision, version, .. } = found;
            if found == (KeyValue { create_revision, version, ..content }) && survivor.key() == at {
                self.confirmed += 1;
                self.has_other_versions |= found != content;
                self.records.push(Located { doubt: None, ..*survivor });
                continue;
            }
            // A survivor that no request in the WAL has written is a damaged copy of this record.
            let is_logged =
                !survivor.is_tombstone && remains.log.puts.contains_key(&survivor.fingerprint);
            let is_alike = found.key == content.key && found.version == content.version
                || !tombstone && found.value == content.value;
            let has_other_lease = found == KeyValue { lease: found.lease, ..content };
            let is_damaged_copy = survivor.place == Place::Database
                && bytes.len() == content.to_bytes().len()
                && (survivor.is_damaged()
                    || survivor.overflows && has_other_lease
                    || !is_logged && (survivor.overflows || is_alike));
            if !is_damaged_copy {
                return Ok(false);
            }
            self.records.push(Located {
                link: survivor.link,
                is_replaced: true,
                ..files.add(at, &content)?
            });
        }
        Ok(survivors.last().is_none_or(|last| (last.sub as usize) < events.len()))
    }
}

/// What the bucket `key` has for an event.
fn content_of(event: &Event) -> KeyValue<'_> {
    match &event.kv {
        None => KeyValue::default(),
        Some(kv) if event.r#type() == EventType::Delete => {
            KeyValue { key: &kv.key, ..KeyValue::default() }
        }
        Some(kv) => KeyValue {
            key: &kv.key,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            value: &kv.value,
            lease: kv.lease,
        },
    }
}
