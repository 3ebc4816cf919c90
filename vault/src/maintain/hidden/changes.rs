//! Reads from a listing of versions which names do not show their originals.

use crate::chain::inventory::{self, Item, by_name};
use crate::chain::{Chain, Names};
use crate::format::ROOT_NAME;
use crate::open::fallback::Fallback;
use crate::store::{ObjectVersion, Usage, distinct};
use std::collections::BTreeMap;

/// The versions that brought new bytes to a free name, oldest first.
pub(super) fn created(all: &[ObjectVersion]) -> impl Iterator<Item = &ObjectVersion> {
    distinct(all).filter_map(|(version, was_free)| was_free.then_some(version))
}

/// A listing of versions, compared with a chain.
pub(super) struct Versions<'v> {
    chain: &'v Chain,
    listed: BTreeMap<&'v str, &'v [ObjectVersion]>,
    needed: BTreeMap<String, Item>,
    /// When the chain's head was written.
    head_ms: i64,
}

impl<'v> Versions<'v> {
    /// `read_ms`: the moment that the chain was read from.
    pub(super) fn new(chain: &'v Chain, all: &'v [ObjectVersion], read_ms: i64) -> Versions<'v> {
        let (head, listed) = (chain.head(), by_name(all));
        let name = chain.access().names().commit(head.era, head.number);
        let of_head = created(listed.get(name.as_str()).copied().unwrap_or_default());
        let head_ms = of_head.map(|it| it.modified_ms).filter(|ms| *ms <= read_ms).last();
        let needed = inventory::needed(chain).into_iter().map(|item| (item.name.clone(), item));
        Versions { chain, listed, needed: needed.collect(), head_ms: head_ms.unwrap_or(i64::MIN) }
    }

    pub(super) fn item(&self, name: &str) -> Option<&Item> {
        self.needed.get(name)
    }

    /// The newest version of each name that the chain needs, where that is not the original. The
    /// oldest of them comes first.
    pub(super) fn changes(&self) -> Vec<&'v ObjectVersion> {
        let (head, names) = (self.chain.head(), self.chain.access().names());
        let packs = self.chain.packs();
        let (mut found, mut written) = (Vec::new(), BTreeMap::new());
        for (name, all) in &self.listed {
            let is_needed = match names.parse_log(name) {
                // Deleted before a lower number was written: the epoch was used again.
                Some(place) => {
                    let below_ms = written.entry(place.0).or_insert(i64::MIN);
                    let is_given_up = all[0].is_marker && all[0].modified_ms < *below_ms;
                    *below_ms = created(all).fold(*below_ms, |ms, it| ms.max(it.modified_ms));
                    !is_given_up && !head.has_expired(place) && packs.of(place).is_none()
                }
                None => *name == ROOT_NAME || self.needed.contains_key(*name),
            };
            // An earlier moment knows which version it shows.
            let shown = self.chain.access().store().past_version(name);
            let is_commit = Usage::of(name) == Usage::Commit;
            let used = created(all).filter(|it| is_commit && it.modified_ms <= self.head_ms).last();
            let original = all.iter().find(|it| Some(&*it.id) == shown).or(used);
            if is_needed
                && original.or(created(all).next()).is_some_and(|it| !all[0].has_bytes_of(it))
            {
                found.push(&all[0]);
            }
        }
        found.sort_by_key(|it| it.modified_ms);
        found
    }

    /// A commit that followed the head, and was deleted. Those that are older than the head belong
    /// to a history that was given up.
    pub(super) fn later_commit(&self) -> Option<&'v str> {
        let (head, names) = (self.chain.head(), self.chain.access().names());
        let found = self.listed.iter().find(|(name, all)| {
            names.parse_commit(name) > Some((head.era, head.number))
                && all[0].is_marker
                && created(all).any(|it| it.modified_ms >= self.head_ms)
        });
        found.map(|(name, _)| *name)
    }

    /// When the last commit or log object of this cluster, or of its fallback chains, was written.
    pub(super) fn last_added_ms(&self) -> i64 {
        let (names, own) = (self.chain.access().names(), self.chain.access().cluster());
        let fallbacks = self.listed.keys().filter_map(|name| Fallback::of_name(name));
        let fallbacks =
            fallbacks.filter(|it| it.stands_for == own).map(|it| Names::new(it.cluster));
        let fallbacks = Vec::from_iter(fallbacks);
        let added = self.listed.iter().filter(|(name, _)| {
            names.parse_log(name).is_some()
                || fallbacks.iter().any(|it| it.parse_commit(name).is_some())
        });
        let times = added.filter_map(|(_, all)| Some(created(all).last()?.modified_ms));
        times.fold(self.head_ms, i64::max)
    }

    /// The time of the newest version.
    pub(super) fn last_ms(&self) -> i64 {
        self.listed.values().map(|all| all[0].modified_ms).max().unwrap_or(0)
    }
}
