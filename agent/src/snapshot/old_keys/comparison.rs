//! Compares the keys that a cluster has had since the vault's last revision with their versions in
//! the vault. No input or output happens here.

use holdfast_core::record::KeyValue;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// Of more keys, those with the lowest digests are compared. They take about 30 MiB.
const MOST_KEYS: usize = 250_000;

/// A key's last record, without the value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Version {
    /// 0: the key is deleted, or has never existed.
    created: i64,
    revision: i64,
    /// How often it was written since.
    writes: i64,
    content: u64,
}

/// Takes all records of the cluster, and then all of the vault, each in their order.
pub(super) struct OldKeys {
    /// The revision of the vault's newest snapshot.
    snapshot: i64,
    /// The last revision of the log after it.
    end: i64,
    /// The versions in the cluster and in the vault, by the digest of the key.
    keys: BTreeMap<u64, (Version, Version)>,
}

fn digest(content: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(content)
}

impl Version {
    fn of(revision: i64, record: &KeyValue<'_>) -> Version {
        let (created, writes) = (record.create_revision, record.version);
        Version { created, revision, writes, content: digest((record.lease, record.value)) }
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

impl OldKeys {
    pub(super) fn new(snapshot: i64, end: i64) -> OldKeys {
        OldKeys { snapshot, end, keys: BTreeMap::new() }
    }

    pub(super) fn add_from_cluster(&mut self, revision: i64, record: &KeyValue<'_>) {
        // The record that raises a restored cluster's revision has no key.
        if record.key.is_empty() || !(1..=self.end).contains(&record.create_revision) {
            self.keys.remove(&digest(record.key));
            return;
        }
        self.keys.insert(digest(record.key), (Version::of(revision, record), Version::default()));
        if self.keys.len() > MOST_KEYS {
            self.keys.pop_last();
        }
    }

    pub(super) fn add_from_vault(&mut self, revision: i64, record: &KeyValue<'_>) {
        if let Some((_, stored)) = self.keys.get_mut(&digest(record.key))
            && revision <= self.end
        {
            *stored = Version::of(revision, record);
        }
    }

    /// Why the cluster has another history. A record that the snapshot lacks, or has with other
    /// content, is left to the round, which can tell corruption from a rollback.
    pub(super) fn difference(&self) -> Option<String> {
        let differing = self.keys.values().filter(|(own, stored)| {
            let is_for_round = (stored.revision..=self.snapshot).contains(&own.revision);
            !is_for_round && !own.continues(stored, self.end)
        });
        let (count, end) = (differing.count(), self.end);
        let keys = holdfast_restore::text::count(count, "key");
        (count > 0).then(|| format!("for {keys}, it has another history up to revision {end}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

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
    fn differs(stored: &[Write], in_snapshot: usize, cluster: &[Write]) -> bool {
        let revision = |writes: usize| i64::try_from(writes).unwrap() + 1;
        let mut keys = OldKeys::new(revision(in_snapshot), revision(stored.len()));
        let sides = [
            (cluster, OldKeys::add_from_cluster as fn(&mut OldKeys, i64, &KeyValue<'_>)),
            (stored, OldKeys::add_from_vault),
        ];
        for (writes, add) in sides {
            for (key, (mod_revision, create_revision, version, value)) in compacted(writes) {
                let (key, value) = (&[key][..], &[value][..]);
                let record =
                    KeyValue { key, create_revision, mod_revision, version, value, lease: 0 };
                add(&mut keys, mod_revision, &record);
            }
        }
        keys.difference().is_some()
    }

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        vec((0..5_u8, proptest::option::weighted(0.8, 0..3_u8)), 0..12)
    }

    proptest! {
        #[test]
        fn a_cluster_that_went_on_never_differs(
            first in writes(), logged in writes(), later in writes(),
        ) {
            let stored = [&first[..], &logged].concat();
            prop_assert!(!differs(&stored, first.len(), &[&stored[..], &later].concat()));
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
    fn a_changed_value_in_the_snapshot_is_left_to_the_round() {
        assert!(!differs(&[(1, Some(0))], 1, &[(1, Some(1)), (2, Some(0))]));
    }
}
