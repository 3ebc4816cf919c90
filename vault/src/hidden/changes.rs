//! Reads from a listing of versions which names do not show their originals, and since when.
//!
//! An object is written once, so its oldest version is the original. Only a commit can be created
//! again, after a rollback.

use crate::chain::Chain;
use crate::format::ROOT_NAME;
use crate::inventory::{self, Item, by_name};
use crate::store::{ObjectVersion, is_written_once};
use std::collections::BTreeMap;

/// A name that does not show its original.
#[derive(Clone, Copy)]
pub(super) struct Change<'v> {
    /// The versions that hide the original, newest first; at least one.
    others: &'v [ObjectVersion],
    /// Whether `Store::as_of` shows this name although it was deleted.
    ignores_markers: bool,
    /// From when on `Store::as_of` does not show the original; `None`: it always does.
    pub(super) unreadable_ms: Option<i64>,
}

impl<'v> Change<'v> {
    /// `all`: newest first.
    fn of(
        all: &'v [ObjectVersion],
        original: &ObjectVersion,
        ignores_markers: bool,
    ) -> Option<Change<'v>> {
        let others = &all[..all.iter().take_while(|one| !one.has_bytes_of(original)).count()];
        let hiding = others.iter().rfind(|one| !(one.is_marker && ignores_markers));
        let unreadable_ms = hiding.map(|it| it.modified_ms);
        (!others.is_empty()).then_some(Change { others, ignores_markers, unreadable_ms })
    }

    /// The change of a name from its oldest version.
    pub(super) fn of_oldest(all: &'v [ObjectVersion]) -> Option<Change<'v>> {
        let original = created(all).next_back()?;
        Change::of(all, original, is_written_once(&original.name))
    }

    pub(super) fn name(&self) -> &'v str {
        &self.others[0].name
    }

    /// Orders changes by how far back they force a reader, then by their age.
    pub(super) fn rank(&self) -> (i64, Option<i64>) {
        (self.unreadable_ms.unwrap_or(i64::MAX), self.others.last().map(|it| it.modified_ms))
    }

    /// The later versions with other bytes, newest first.
    pub(super) fn replacements(self) -> impl Iterator<Item = &'v ObjectVersion> {
        self.others.iter().filter(|one| !one.is_marker)
    }

    /// What is left of it if one of those is as good as the original.
    pub(super) fn since(self, sound: &ObjectVersion) -> Option<Change<'v>> {
        Change::of(self.others, sound, self.ignores_markers)
    }
}

/// The versions that brought new bytes to a free name, newest first.
pub(super) fn created(all: &[ObjectVersion]) -> impl DoubleEndedIterator<Item = &ObjectVersion> {
    let is_new = |at: &usize| {
        let (one, older) = (&all[*at], &all[at + 1..]);
        !one.is_marker
            && older.first().is_none_or(|before| before.is_marker)
            && !older.iter().any(|old| old.has_bytes_of(one))
    };
    (0..all.len()).filter(is_new).map(|at| &all[at])
}

/// A listing of versions, compared with a chain.
pub(super) struct Versions<'v> {
    chain: &'v Chain,
    listed: BTreeMap<&'v str, &'v [ObjectVersion]>,
    needed: BTreeMap<String, Item>,
    /// The moment that the chain was read from.
    read_ms: i64,
    /// When its head was written.
    head_ms: i64,
}

impl<'v> Versions<'v> {
    pub(super) fn new(chain: &'v Chain, all: &'v [ObjectVersion], read_ms: i64) -> Versions<'v> {
        let (head, listed) = (chain.head(), by_name(all));
        let name = chain.access().names().commit(head.era, head.number);
        let of_head = created(listed.get(name.as_str()).copied().unwrap_or_default());
        let head_ms = of_head.map(|it| it.modified_ms).find(|ms| *ms <= read_ms);
        let needed = inventory::needed(chain).into_iter().map(|item| (item.name.clone(), item));
        let (needed, head_ms) = (needed.collect(), head_ms.unwrap_or(i64::MIN));
        Versions { chain, listed, needed, read_ms, head_ms }
    }

    pub(super) fn item(&self, name: &str) -> Option<&Item> {
        self.needed.get(name)
    }

    /// The changes of the names that the chain needs.
    pub(super) fn changes(&self) -> Vec<Change<'v>> {
        let (head, names) = (self.chain.head(), self.chain.access().names());
        let is_needed = |name: &str| {
            name == ROOT_NAME
                || self.needed.contains_key(name)
                || names.parse_log(name).is_some_and(|place| !head.has_expired(place))
        };
        let change = |(name, all): (&&str, &&'v [ObjectVersion])| match names.parse_commit(name) {
            _ if !is_needed(name) => None,
            Some(place) => {
                let used = created(all).find(|it| it.modified_ms <= self.head_ms);
                Change::of(all, used.or(created(all).next_back())?, place < (head.era, head.number))
            }
            None => Change::of_oldest(all),
        };
        self.listed.iter().filter_map(change).collect()
    }

    /// The versions of each commit name above the head.
    fn above_head(&self) -> impl Iterator<Item = &'v [ObjectVersion]> {
        let (head, names) = (self.chain.head(), self.chain.access().names());
        let is_above = |name| names.parse_commit(name) > Some((head.era, head.number));
        self.listed.iter().filter(move |(name, _)| is_above(name)).map(|(_, all)| *all)
    }

    /// Whether a commit that followed the head was deleted. Those that are older than the head
    /// belong to a history that was given up.
    pub(super) fn has_later_commit(&self) -> bool {
        let is_later = |all| created(all).any(|it| it.modified_ms >= self.head_ms);
        self.above_head().any(|all| all[0].is_marker && is_later(all))
    }

    /// The latest moment up to `time_ms` at which no commit lies above the head.
    pub(super) fn before_later_commits(&self, mut time_ms: i64) -> i64 {
        loop {
            let shown = self.above_head().filter_map(|all| {
                all.iter().find(|it| it.modified_ms <= time_ms).filter(|it| !it.is_marker)
            });
            match shown.map(|it| it.modified_ms).filter(|ms| *ms > self.read_ms).min() {
                Some(since_ms) => time_ms = since_ms - 1,
                None => return time_ms,
            }
        }
    }

    /// The versions of the wraps, as the chain was opened with them.
    pub(super) fn wraps(&self) -> Vec<ObjectVersion> {
        let wraps =
            self.listed.iter().filter(|(name, _)| self.chain.access().names().is_wrap(name));
        wraps
            .flat_map(|(_, all)| *all)
            .filter(|it| it.modified_ms <= self.read_ms)
            .cloned()
            .collect()
    }

    /// The time of the newest version.
    pub(super) fn last_ms(&self) -> i64 {
        self.listed.values().map(|all| all[0].modified_ms).max().unwrap_or(0)
    }

    /// When the last commit or log object of this cluster got its first version.
    pub(super) fn last_added_ms(&self) -> Option<i64> {
        let names = self.chain.access().names();
        let is_backup = |name| names.parse_log(name).or(names.parse_commit(name)).is_some();
        let own = self.listed.iter().filter(|(name, _)| is_backup(name));
        own.filter_map(|(_, all)| Some(created(all).next_back()?.modified_ms)).max()
    }
}
