//! Finds the keys that an event has written, and how it has left them.
//!
//! An event is all writes to a range after one revision and through another. Its keys are those
//! that differ between the two states. A key that exists shows by its revision whether it was
//! written since. One that is missing does not, so the later deletions are read too.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use holdfast_api::client::Client;
use holdfast_kube::deletions::Mark;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::log::Writes;

use super::{Extent, RevertError, Scope, live};
use crate::read::browse::{
    BrowseError, KeyEntry, KeyHistory, KeyTable, TableWriter, is_kubernetes, join,
};
use crate::read::past::{Past, Wanted};
use crate::read::point::PointError;
use crate::read::select::Selected;
use crate::support::text;

const MAX_DELETED_KEYS: usize = 2_000_000;
/// The most bytes of values that an event has both written and deleted.
const MAX_REWRITTEN_BYTES: usize = 256 << 20;
/// In [`Target::left`], the revision of a key that is known to have been written since.
const WRITTEN_SINCE: i64 = i64::MAX;

/// What a revert is to reach.
pub(super) struct Target {
    /// The keys as they shall be.
    pub(super) wanted: KeyTable,
    /// The keys of the event, each with the revision that it has if nobody has written it since.
    /// That is 0 for a missing key. The table is empty if there is no event.
    pub(super) left: KeyTable,
    /// Why a missing key may have been deleted by another event.
    pub(super) doubts: Vec<Caveat>,
    /// etcd's revision up to which later deletions were looked for.
    pub(super) searched: Option<i64>,
}

/// An event in a vault.
pub(super) struct Event<'a> {
    pub(super) past: &'a Past<'a>,
    pub(super) scope: &'a Scope,
    /// The running etcd, if the vault is known to be its own.
    pub(super) etcd: Option<&'a Client>,
    /// Its first revision.
    pub(super) first: Mark,
    /// Its last revision.
    pub(super) last: Mark,
}

/// The keys that were deleted from the beginning of an event on.
#[derive(Default)]
struct Deletions {
    /// By the event, each with its last deletion.
    own: HashMap<Box<[u8]>, Mark>,
    /// By others, each with its last deletion.
    later: HashMap<Box<[u8]>, Mark>,
    doubts: Vec<Caveat>,
    searched: Option<i64>,
}

impl Event<'_> {
    /// `state` is the one before the event.
    pub(super) async fn read(&self, state: &Selected) -> Result<Noted<Target>, RevertError> {
        let is_of_deletions = self.scope.extent == Extent::Deleted;
        if is_of_deletions && self.last >= self.past.end() {
            return Err(RevertError::EndsTooLate(self.last.revision));
        }
        let before = KeyTable::read(self.past.chain, state, &self.scope.range).await?;
        let mut noted = Noted::new(());
        let (after, is_exact) = noted.take(self.state_after().await?);
        let mut deletions = self.deletions().await?;
        let rewritten = self.last_values(&deletions).await?;
        let (mut wanted, mut left) = (TableWriter::new()?, TableWriter::new()?);
        for sides in join([&before, &rewritten, &after]) {
            let [before, rewritten, after] = sides?;
            let Some(key) = [&before, &rewritten, &after].into_iter().flatten().next() else {
                continue;
            };
            let (key, old) = (&key.key[..], rewritten.as_ref().or(before.as_ref()));
            let is_own = match is_of_deletions {
                true => {
                    let created = |side: &Option<KeyEntry>| Some(side.as_ref()?.create_revision);
                    old.is_some()
                        && (deletions.own.remove(key).is_some()
                            || created(&before) != created(&after))
                        && !is_kubernetes(key, &[])
                }
                false => {
                    let is_later = |new: &KeyEntry| new.create_revision > self.last.revision;
                    before != after && (old.is_some() || !after.as_ref().is_some_and(is_later))
                }
            };
            if !is_own {
                continue;
            }
            let mod_revision = match &after {
                None if !deletions.later.contains_key(key) => 0,
                Some(new) if !is_of_deletions && new.mod_revision <= self.last.revision => {
                    new.mod_revision
                }
                _ => WRITTEN_SINCE,
            };
            left.push_entry(&KeyEntry { key: key.to_vec(), mod_revision, ..KeyEntry::default() })?;
            old.into_iter().try_for_each(|old| wanted.push_entry(old))?;
        }
        if !deletions.own.is_empty() {
            let keys = text::count(deletions.own.len(), "deleted key");
            noted.add(Kind::NotAllBack, format!("the vault has no value of {keys}"));
        }
        let mut doubts = deletions.doubts;
        doubts.extend((!is_exact).then(|| {
            let text = format!(
                "neither etcd nor the vault has revision {}, so keys that were deleted later may \
                 return too",
                self.last.revision
            );
            Caveat::new(Kind::ChangesHidden, text)
        }));
        let target = Target {
            wanted: wanted.finish()?,
            left: left.finish()?,
            doubts,
            searched: deletions.searched,
        };
        Ok(noted.map(|()| target))
    }

    /// The range after the event. If that state is lost: etcd's present one, and `false`.
    async fn state_after(&self) -> Result<Noted<(KeyTable, bool)>, RevertError> {
        let (Past { chain, points, .. }, range) = (self.past, &self.scope.range);
        let etcd = self.etcd.filter(|_| self.last.history == self.past.end().history);
        if let Some(client) = etcd
            && client.serving().await?.1.revision < self.last.revision
        {
            return Err(RevertError::EndsInFuture(self.last.revision));
        }
        if let Some(client) = etcd
            && let Some(table) = live::read_at(client, range, self.last.revision).await?
        {
            return Ok(Noted::new((table, true)));
        }
        let timeline = Some(self.past.timeline_id(self.last));
        match (points.at_revision(self.last.revision, timeline).await, etcd) {
            (Ok(state), _) => {
                let table = KeyTable::read(chain, state.peek(), range).await?;
                Ok(state.map(|_| (table, true)))
            }
            (Err(PointError::Select(_) | PointError::Unreached { .. }), Some(client)) => {
                Ok(Noted::new((live::read(client, range).await?.0, false)))
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// The writes from the event's beginning on, newest first.
    fn history(&self, keys: &Wanted, writes: Writes) -> KeyHistory<'_> {
        let mut history = self.past.history(keys.keys(writes), 0);
        history.skip_through(self.past.timeline_id(self.first), self.first.revision - 1);
        history
    }

    /// Reads the vault, and asks etcd for what is newer.
    async fn deletions(&self) -> Result<Deletions, RevertError> {
        let (past, range) = (self.past, self.scope.range.clone());
        let keys = match range.is_prefix {
            true => Wanted::Matching(Arc::new(move |key| range.contains(key))),
            false => Wanted::among([range.key]),
        };
        let (mut found, mut history) =
            (Deletions::default(), self.history(&keys, Writes::Deletions));
        while let Some((mark, change)) = past.next(&mut history, 0).await?
            && mark >= self.first
        {
            if change.deleted {
                self.sort(&mut found, change.entry.key.into(), mark);
            }
            if found.own.len() + found.later.len() > MAX_DELETED_KEYS {
                return Err(BrowseError::TooMany("2,000,000 keys were deleted since then").into());
            }
        }
        found.doubts = [past.gaps_beyond(self.last), past.caveats()].concat();
        let Some(client) = self.etcd else {
            let text = "the vault is not known to have this cluster's writes, so a missing key may \
                have been created and deleted again. If the cluster was restored, run `holdfast \
                backup` first";
            found.doubts.push(Caveat::new(Kind::ChangesHidden, text));
            return Ok(found);
        };
        let known = past.end().revision - 1;
        let known = match self.last.history == past.end().history {
            true => known.max(self.last.revision),
            false => known,
        };
        let newer = known + 1..=*found.searched.insert(client.serving().await?.1.revision);
        let is_whole = live::replay(client, newer, |write| {
            if write.is_deletion && keys.has(write.key) && found.later.len() <= MAX_DELETED_KEYS {
                found.later.insert(write.key.into(), past.end());
            }
        });
        if !is_whole.await || found.later.len() > MAX_DELETED_KEYS {
            let has_log = !past.chain.head().log_epochs().is_empty();
            let text = format!(
                "neither the vault nor etcd has all writes after revision {known}, so a missing \
                 key may have been created and deleted again"
            );
            let kind = if has_log { Kind::LogBehind } else { Kind::SnapshotsOnly };
            found.doubts.push(Caveat::new(kind, text));
        }
        Ok(found)
    }

    /// Takes a deletion that is older than those so far.
    fn sort(&self, found: &mut Deletions, key: Box<[u8]>, mark: Mark) {
        let is_of_deletions = self.scope.extent == Extent::Deleted;
        // What a restore has taken away has no deletion of its own.
        if mark > self.last || is_of_deletions && mark.history > self.first.history {
            found.later.entry(key).or_insert(mark);
            return;
        }
        // A restored history may begin with the same writes as the one before it.
        if found.later.get(&key).is_some_and(|later| later.revision == mark.revision) {
            found.later.remove(&key);
        }
        if is_of_deletions && !is_kubernetes(&key, &[]) {
            found.own.entry(key).or_insert(mark);
        }
    }

    /// The last values of the keys that the event has written before it deleted them.
    async fn last_values(&self, deletions: &Deletions) -> Result<KeyTable, RevertError> {
        let late = deletions.own.iter().filter(|(_, deleted)| **deleted > self.first);
        let late = Vec::from_iter(late.map(|(key, _)| key.clone()));
        let (mut values, mut bytes) = (BTreeMap::new(), 0);
        if !late.is_empty() {
            let mut history = self.history(&Wanted::among(late), Writes::All).with_values();
            while let Some((mark, change)) = self.past.next(&mut history, 0).await?
                && mark >= self.first
            {
                let entry = change.entry;
                let is_before = deletions.own.get(&entry.key[..]).is_some_and(|own| mark < *own);
                if is_before && !change.deleted && !values.contains_key(&entry.key) {
                    bytes += entry.value.len();
                    values.insert(entry.key.clone(), entry);
                }
                if bytes > MAX_REWRITTEN_BYTES {
                    return Err(BrowseError::TooMany("256 MiB were written and deleted").into());
                }
            }
        }
        let mut table = TableWriter::new()?;
        values.values().try_for_each(|entry| table.push_entry(entry))?;
        Ok(table.finish()?)
    }
}
