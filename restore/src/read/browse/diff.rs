//! Compares two snapshots: keys that were added, removed or changed.
//!
//! Each snapshot lists the live records of each segment. Records that both snapshots have are
//! equal. So only frames with records of one snapshot are read, and those few shared records that
//! may hold the earlier version of such a key. A key is listed exactly if the two snapshots serve
//! different records for it. A value that was written again unchanged counts as a change, as it
//! does for a watcher.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_core::record::KeyValue;
use holdfast_vault::chain::Chain;
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::snapshot::view::{
    LocatedRecord, OpenSegments, SnapshotView, is_same, retry_missing, segments_of_both,
};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::{BrowseError, decode, logged};
use crate::read::select::Selected;

/// What happened to a key between the first and the second snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// Only the second has it.
    Added,
    /// Only the first has it.
    Removed,
    /// Both have it, but with different records.
    Changed,
}

type Rev = (i64, i64);

/// A record of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Version {
    rev: Rev,
    tombstone: bool,
    create_revision: i64,
    /// Digest of the whole record, because two histories can use the same revision.
    sha256: [u8; 32],
}

/// A key with records that only one of the snapshots has; each list ascends by revision.
#[derive(Debug, Default)]
struct ChangedKey {
    tag: u32,
    own: [Vec<Version>; 2],
}

/// One of the two snapshots.
struct Side {
    view: SnapshotView,
    up_to: i64,
}

impl Side {
    async fn open(chain: &Chain, selected: &Selected) -> Result<Side, SnapshotError> {
        let view = SnapshotView::open(chain, selected.number).await?;
        Ok(Side { view, up_to: selected.trim_to.unwrap_or(i64::MAX) })
    }

    fn has(&self, one: &LocatedRecord) -> bool {
        one.record.main <= self.up_to
            && self.view.live(&one.segment).is_some_and(|live| live.contains(one.record.ordinal))
    }

    fn revision(&self) -> i64 {
        self.up_to.min(self.view.entry().revision)
    }
}

/// The keys below `prefix` that differ, in etcd's order.
///
/// # Errors
/// See [`BrowseError`].
pub async fn diff(
    chain: &mut Chain,
    (first, second): (&Selected, &Selected),
    prefix: &[u8],
) -> Result<BTreeMap<Vec<u8>, Change>, BrowseError> {
    if first.log.is_some() || second.log.is_some() {
        return logged::diff(chain, [first, second], prefix).await;
    }
    let mut undecodable = None;
    let found = retry_missing(chain, async |chain| {
        let sides = [Side::open(chain, first).await?, Side::open(chain, second).await?];
        if is_same(&sides[0].view, &sides[1].view) && first.trim_to == second.trim_to {
            return Ok(BTreeMap::new());
        }
        let segments = segments_of_both(&sides[0].view, &sides[1].view);
        let shelf = OpenSegments::open(chain.access(), segments).await?;
        let mut comparison = Comparison::new(sides, shelf);
        if let Err(error) = comparison.read_changed_keys(prefix).await? {
            undecodable = Some(error);
            return Ok(BTreeMap::new());
        }
        comparison.changes().await
    })
    .await?;
    undecodable.map_or(Ok(found), Err)
}

struct Comparison {
    sides: [Side; 2],
    shelf: OpenSegments,
    /// Records that only one of the snapshots has.
    own: [Vec<LocatedRecord>; 2],
    changed: BTreeMap<Vec<u8>, ChangedKey>,
    /// Records that both have and whose tag is that of a changed key, by tag, newest first.
    shared: HashMap<u32, Vec<LocatedRecord>>,
    /// Shared records that were read, with their keys.
    read: HashMap<Rev, (Vec<u8>, Version)>,
}

/// The newest record of a key in one snapshot, if it is known.
enum Newest<'a> {
    Known(Option<&'a Version>),
    /// This shared record must be read to find out.
    Unread(LocatedRecord),
}

impl Comparison {
    fn new(sides: [Side; 2], shelf: OpenSegments) -> Comparison {
        let mut own = [Vec::new(), Vec::new()];
        for one in shelf.records() {
            match (sides[0].has(&one), sides[1].has(&one)) {
                (true, false) => own[0].push(one),
                (false, true) => own[1].push(one),
                _ => {}
            }
        }
        let mut comparison = Comparison {
            sides,
            shelf,
            own,
            changed: BTreeMap::new(),
            shared: HashMap::new(),
            read: HashMap::new(),
        };
        let moved = comparison.take_moved();
        comparison.find_shared(moved);
        comparison
    }

    /// Whether both snapshots belong to one timeline.
    fn same_timeline(&self) -> bool {
        let timeline = |side: usize| &self.sides[side].view.entry().timeline_id;
        timeline(0) == timeline(1)
    }

    /// Removes the records that both snapshots have in different segments, because they were
    /// copied, and returns them. Within one timeline a revision is written only once.
    fn take_moved(&mut self) -> Vec<LocatedRecord> {
        if !self.same_timeline() {
            return Vec::new();
        }
        let identity = |one: &LocatedRecord| {
            let record = &one.record;
            (record.revision(), record.tag, record.value_len, record.tombstone)
        };
        let second: BTreeSet<_> = self.own[1].iter().map(identity).collect();
        let (moved, first): (Vec<LocatedRecord>, Vec<LocatedRecord>) =
            std::mem::take(&mut self.own[0])
                .into_iter()
                .partition(|one| second.contains(&identity(one)));
        self.own[0] = first;
        let both: BTreeSet<_> = moved.iter().map(identity).collect();
        self.own[1].retain(|one| !both.contains(&identity(one)));
        moved
    }

    fn find_shared(&mut self, moved: Vec<LocatedRecord>) {
        let tags: BTreeSet<u32> = self.own.iter().flatten().map(|one| one.record.tag).collect();
        let in_both = |one: &LocatedRecord| self.sides.iter().all(|side| side.has(one));
        let fits = |one: &LocatedRecord| tags.contains(&one.record.tag);
        let shared = self.shelf.records().filter(|one| fits(one) && in_both(one));
        let mut all: HashMap<u32, Vec<LocatedRecord>> = HashMap::new();
        for one in shared.chain(moved.into_iter().filter(fits)) {
            all.entry(one.record.tag).or_default().push(one);
        }
        for list in all.values_mut() {
            list.sort_by_key(|one| Reverse(one.record.revision()));
        }
        self.shared = all;
    }

    /// Reads the records that only one snapshot has. The inner error is an invalid record.
    async fn read_changed_keys(
        &mut self,
        prefix: &[u8],
    ) -> Result<Result<(), BrowseError>, SnapshotError> {
        let mut outcome = Ok(());
        for side in 0..2 {
            let (changed, own) = (&mut self.changed, &self.own[side]);
            let read = self.shelf.read(own, |located, record| {
                let content = match decode(record.main, record.value) {
                    Ok(content) => content,
                    Err(error) => {
                        outcome = Err(error);
                        return;
                    }
                };
                if content.key.is_empty() || !content.key.starts_with(prefix) {
                    return;
                }
                let version =
                    Version::of(record.revision(), record.tombstone, record.value, &content);
                let key = changed.entry(content.key.to_vec()).or_default();
                key.tag = located.record.tag;
                key.own[side].push(version);
            });
            read.await?;
        }
        for changed in self.changed.values_mut() {
            changed.own.iter_mut().for_each(|own| own.sort_by_key(|version| version.rev));
        }
        Ok(outcome)
    }

    /// The newest record of a key in one snapshot.
    fn newest<'a>(&'a self, side: usize, key: &[u8], changed: &'a ChangedKey) -> Newest<'a> {
        let own = changed.own[side].last();
        for one in self.shared.get(&changed.tag).into_iter().flatten() {
            if own.is_some_and(|own| own.rev > one.record.revision()) {
                break;
            }
            match self.read.get(&one.record.revision()) {
                None => return Newest::Unread(*one),
                Some((found, version)) if found == key => return Newest::Known(Some(version)),
                // Another key of the same tag.
                Some(_) => {}
            }
        }
        Newest::Known(own)
    }

    /// Whether the older snapshot served the key, derived from the newer one's records alone;
    /// `None` if they do not show it. This avoids reading most of the shared records.
    fn existed_before(&self, older: usize, changed: &ChangedKey) -> Option<bool> {
        let first = changed.own[1 - older].first()?;
        let revision = self.sides[older].revision();
        let is_update = !first.tombstone && first.create_revision <= revision;
        (self.same_timeline() && first.rev.0 > revision && is_update).then_some(true)
    }

    fn compare_key(
        &self,
        key: &[u8],
        changed: &ChangedKey,
    ) -> Result<Option<Change>, LocatedRecord> {
        let mut serves = [false; 2];
        let mut versions = [None, None];
        for side in 0..2 {
            match self.newest(side, key, changed) {
                Newest::Known(version) => {
                    versions[side] = version.filter(|version| !version.tombstone);
                    serves[side] = versions[side].is_some();
                }
                Newest::Unread(one) => match self.existed_before(side, changed) {
                    Some(existed) => serves[side] = existed,
                    None => return Err(one),
                },
            }
        }
        Ok(match serves {
            [false, false] => None,
            [false, true] => Some(Change::Added),
            [true, false] => Some(Change::Removed),
            [true, true] => (versions[0] != versions[1]).then_some(Change::Changed),
        })
    }

    async fn changes(mut self) -> Result<BTreeMap<Vec<u8>, Change>, SnapshotError> {
        let mut changes = BTreeMap::new();
        let mut open = std::mem::take(&mut self.changed);
        while !open.is_empty() {
            let mut unread: BTreeMap<Rev, LocatedRecord> = BTreeMap::new();
            open.retain(|key, changed| match self.compare_key(key, changed) {
                Ok(change) => {
                    changes.extend(change.map(|change| (key.clone(), change)));
                    false
                }
                Err(one) => {
                    unread.insert(one.record.revision(), one);
                    true
                }
            });
            let unread: Vec<LocatedRecord> = unread.into_values().collect();
            let read = &mut self.read;
            let reading = self.shelf.read(&unread, |_, record| {
                let content = KeyValue::decode(record.value).unwrap_or_default();
                let version =
                    Version::of(record.revision(), record.tombstone, record.value, &content);
                read.insert(record.revision(), (content.key.to_vec(), version));
            });
            reading.await?;
        }
        Ok(changes)
    }
}

impl Version {
    fn of(rev: Rev, tombstone: bool, value: &[u8], content: &KeyValue<'_>) -> Version {
        let create_revision = content.create_revision;
        Version { rev, tombstone, create_revision, sha256: Sha256::digest(value).into() }
    }
}
