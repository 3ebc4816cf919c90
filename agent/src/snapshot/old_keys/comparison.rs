//! Compares a cluster's keys with their last versions in the vault. No input or output happens
//! here.
//!
//! A rollback loses the end of a history. So the keys that were written last decide, and a write
//! that both sides have vouches for all writes before it.

use crate::admission::OldKeys;
use holdfast_core::record::KeyValue;
use holdfast_restore::text::count;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// At least this many of the vault's last keys are kept, and at most twice as many, in 45 MiB.
pub(super) const WINDOW_KEYS: usize = 200_000;

/// A key's last record, without the value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Version {
    /// The key's create revision; 0: the key is deleted, or has never existed.
    created: i64,
    revision: i64,
    /// etcd's version of the key: how often it was written since its creation.
    writes: i64,
    content: u64,
    is_leased: bool,
}

/// Takes all records of the vault, and then all of the cluster, each in their order.
#[derive(Default)]
pub(super) struct KeyComparison {
    /// The revision of the vault's newest snapshot.
    snapshot: i64,
    /// The last revision of the log after that snapshot.
    end: i64,
    window: usize,
    /// The versions in the cluster and in the vault, by the digest of the key. The second table has
    /// the keys that were written earlier.
    keys: [HashMap<u64, (Version, Version)>; 2],
    /// Keys that were last written up to this revision may be in neither table.
    forgotten: i64,
    /// The number of the cluster's records whose keys the vault should have, but lacks.
    unknown: usize,
}

fn digest(content: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(content)
}

impl Version {
    fn of(revision: i64, record: &KeyValue<'_>) -> Version {
        let (created, writes) = (record.create_revision, record.version);
        let content = digest((record.lease, record.value));
        Version { created, revision, writes, content, is_leased: record.lease != 0 }
    }

    /// Whether writes after revision `end` can have made this version of the `stored` one.
    fn continues(&self, stored: &Version, end: i64) -> bool {
        match self.revision - end {
            ..=0 => self == stored,
            revisions => {
                self.created == stored.created
                    && (1..=revisions).contains(&self.writes.saturating_sub(stored.writes))
            }
        }
    }
}

impl KeyComparison {
    pub(super) fn new(snapshot: i64, end: i64, window: usize) -> KeyComparison {
        KeyComparison { snapshot, end, window, ..KeyComparison::default() }
    }

    pub(super) fn add_from_vault(&mut self, revision: i64, record: &KeyValue<'_>) {
        // The record that raises a restored cluster's revision has no key.
        if record.key.is_empty() || revision > self.end {
            return;
        }
        let [newer, older] = &mut self.keys;
        if newer.len() >= self.window {
            let dropped = older.drain().map(|(_, (_, stored))| stored.revision);
            self.forgotten = dropped.fold(self.forgotten, i64::max);
            std::mem::swap(newer, older);
        }
        let key = digest(record.key);
        older.remove(&key);
        newer.insert(key, (Version::default(), Version::of(revision, record)));
    }

    pub(super) fn add_from_cluster(&mut self, revision: i64, record: &KeyValue<'_>) {
        // The last revision of the vault about which this record says something.
        let written = if revision <= self.end { revision } else { record.create_revision };
        if record.key.is_empty() || !(1..=self.end).contains(&written) {
            return;
        }
        let key = digest(record.key);
        match self.keys.iter_mut().find_map(|keys| keys.get_mut(&key)) {
            Some((own, _)) => *own = Version::of(revision, record),
            None if written > self.forgotten && revision > self.snapshot => self.unknown += 1,
            None => {}
        }
    }

    /// The result of the comparison. A record that the snapshot lacks, or has with other content,
    /// is left to the backup, which can tell corruption from a rollback. A key with a lease may
    /// vanish.
    pub(super) fn result(&self) -> OldKeys {
        let (keys, end) = (|| self.keys.iter().flat_map(HashMap::values), self.end);
        let present = || keys().filter(|(own, _)| own.created > 0);
        let differing = present().filter(|(own, stored)| {
            let is_for_backup = (stored.revision..=self.snapshot).contains(&own.revision);
            !is_for_backup && !own.continues(stored, end)
        });
        if let differing @ 1.. = differing.count() + self.unknown {
            let records = count(differing, "record");
            return OldKeys::Differs(format!(
                "for {records}, it has another history up to revision {end}"
            ));
        }
        // Only an unchanged record proves a shared history, since a key can be created again.
        let equal = present().filter(|(own, stored)| own == stored);
        let shared = equal.map(|(own, _)| own.revision).max().unwrap_or(0);
        let missing = keys().filter(|(own, stored)| {
            own.created == 0 && stored.created > shared && !stored.is_leased
        });
        match missing.count() {
            0 if shared >= self.forgotten => OldKeys::Continues,
            0 => {
                OldKeys::Lacks(format!("all records of revisions {} to {end}", self.forgotten + 1))
            }
            keys => OldKeys::Lacks(format!("the newest {} of revision {end}", count(keys, "key"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// A key, and its new value or its deletion. The first write has revision 2.
    type Write = (u8, Option<u8>);

    /// Each key's last record: its revision, the one that created it, its version and its value.
    fn compacted(writes: &[Write]) -> BTreeMap<u8, (i64, i64, i64, u8)> {
        let mut keys = BTreeMap::<u8, (i64, i64, i64, u8)>::new();
        for (revision, (key, value)) in (2..).zip(writes) {
            let old = keys.get(key).copied().filter(|(_, created, ..)| *created > 0);
            let (_, created, version, _) = old.unwrap_or((0, revision, 0, 0));
            let put = |value| (revision, created, version + 1, value);
            keys.insert(*key, value.map_or((revision, 0, 0, 0), put));
        }
        keys
    }

    /// The vault has a snapshot after so many of the `stored` writes, and the rest in its log.
    fn compare(stored: &[Write], in_snapshot: usize, cluster: &[Write], window: usize) -> OldKeys {
        let revision = |writes: usize| i64::try_from(writes).unwrap() + 1;
        let mut keys = KeyComparison::new(revision(in_snapshot), revision(stored.len()), window);
        let sides = [
            (stored, KeyComparison::add_from_vault as fn(&mut KeyComparison, i64, &KeyValue<'_>)),
            (cluster, KeyComparison::add_from_cluster),
        ];
        for (writes, add) in sides {
            let mut records = Vec::from_iter(compacted(writes));
            records.sort_by_key(|(_, (revision, ..))| *revision);
            for (key, (mod_revision, create_revision, version, value)) in records {
                let (key, value) = (&[key][..], &[value][..]);
                let record =
                    KeyValue { key, create_revision, mod_revision, version, value, lease: 0 };
                add(&mut keys, mod_revision, &record);
            }
        }
        keys.result()
    }

    fn differs(stored: &[Write], in_snapshot: usize, cluster: &[Write]) -> bool {
        matches!(compare(stored, in_snapshot, cluster, WINDOW_KEYS), OldKeys::Differs(_))
    }

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        vec((0..5_u8, proptest::option::weighted(0.8, 0..3_u8)), 0..12)
    }

    proptest! {
        #[test]
        fn a_cluster_that_went_on_never_differs(
            first in writes(), logged in writes(), later in writes(), window in 1..6_usize,
        ) {
            let mut stored = [&first[..], &logged].concat();
            let found = compare(&stored, first.len(), &[&stored[..], &later].concat(), window);
            prop_assert!(!matches!(found, OldKeys::Differs(_)));
            // A last record that it still has explains all missing keys.
            stored.push((9, Some(0)));
            let found = compare(&stored, first.len(), &[&stored[..], &later].concat(), window);
            prop_assert_eq!(found, OldKeys::Continues);
        }

        #[test]
        fn a_lost_key_never_passes_however_many_keys_there_are(
            first in writes(), lost in writes(), later in writes(), window in 1..6_usize,
        ) {
            let stored = [&first[..], &[(9, Some(0))], &lost].concat();
            let hidden = vec![(7, None); lost.len() + 2];
            let cluster = [&first[..], &hidden, &later].concat();
            prop_assert_ne!(compare(&stored, first.len(), &cluster, window), OldKeys::Continues);
        }

        #[test]
        fn one_key_that_has_missed_a_write_or_is_too_old_shows_a_rollback(
            first in writes(), lost in writes(), later in writes(),
        ) {
            let (old, new) = ((8, Some(0)), (9, Some(0)));
            let first = [&first[..], &[old]].concat();
            let later = [&later[..], &lost, &[(7, Some(0))]].concat();
            for missed in [old, (8, None)] {
                let stored = [&first[..], &[missed], &lost].concat();
                let cluster = [&first[..], &[(7, None)], &later].concat();
                prop_assert!(differs(&stored, first.len(), &cluster));
                prop_assert!(differs(&stored, stored.len(), &cluster));
            }
            // The key is created in a revision of the vault, and written again afterwards.
            let stored = [&first[..], &[(7, Some(1))], &lost].concat();
            let cluster = [&first[..], &[new], &later, &[new]].concat();
            prop_assert!(differs(&stored, stored.len(), &cluster));
        }
    }

    #[test]
    fn a_key_that_is_written_all_the_time_shows_it_by_its_version() {
        let (busy, other) = ((1, Some(0)), (2, None));
        assert!(differs(&[busy, busy, busy], 3, &[busy, other, other, busy]));
        assert!(differs(&[busy, other, other], 3, &[busy, busy, busy, busy]));
    }

    #[test]
    fn a_changed_value_in_the_snapshot_is_left_to_the_backup() {
        assert!(!differs(&[(1, Some(0))], 1, &[(1, Some(1)), (2, Some(0))]));
    }
}
