//! Decides by all keys whether one stored state descends from another.
//!
//! A higher revision proves nothing, because a cluster on an old disk gives the same revisions to
//! other writes. The later state is compared at the earlier one's revision, or else at its
//! compaction. A value that is missing there may have been replaced, or never have been written.

use super::sample::digest;
use std::collections::HashMap;

/// The live keys of a state at one revision, as digests.
#[derive(Debug, Clone)]
pub struct KeySpace {
    revision: i64,
    keys: HashMap<u64, KeyVersion>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct KeyVersion {
    created: i64,
    modified: i64,
    version: i64,
    lease: i64,
    value: u64,
}

/// How a state is related to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descent {
    /// It had every earlier key unchanged, and none that was deleted by then.
    Contains,
    /// This many keys show another history.
    Differs(u64),
    /// It lacks this many values, and a compaction hides whether it ever had them.
    Unknown(u64),
}

impl KeySpace {
    /// Collects the state at `revision`. Later records are ignored.
    pub fn at(revision: i64) -> KeySpace {
        KeySpace { revision, keys: HashMap::new() }
    }

    /// Takes the next record, with etcd's create revision, mod revision and version.
    pub fn put(&mut self, key: &[u8], numbers: [i64; 3], lease: i64, value: &[u8]) {
        let [created, modified, version] = numbers;
        if modified <= self.revision {
            let put = KeyVersion { created, modified, version, lease, value: digest(value) };
            self.keys.insert(digest(key), put);
        }
    }

    /// Takes the next record, a deletion.
    pub fn delete(&mut self, key: &[u8], revision: i64) {
        if revision <= self.revision {
            self.keys.remove(&digest(key));
        }
    }

    /// Compares with an `earlier` state, whose revision is not higher.
    pub fn descent_from(&self, earlier: &KeySpace) -> Descent {
        let end = earlier.revision;
        let is_kept = |(key, then): &(&u64, &KeyVersion)| self.keys.get(key) == Some(then);
        let missing = earlier.keys.iter().filter(|entry| !is_kept(entry)).count();
        let contradicts = |(key, own): &(&u64, &KeyVersion)| {
            let follows = |then| then == *own || own.is_update_of(then, end);
            own.created <= end && !earlier.keys.get(key).is_some_and(follows)
        };
        let differing = self.keys.iter().filter(contradicts).count();
        match (differing as u64, missing as u64) {
            (0, 0) => Descent::Contains,
            (0, keys) if self.revision <= end => Descent::Differs(keys),
            (0, keys) => Descent::Unknown(keys),
            (keys, _) => Descent::Differs(keys),
        }
    }
}

impl KeyVersion {
    /// Whether writes after revision `end` can have made this of the `earlier` version.
    fn is_update_of(&self, earlier: &KeyVersion, end: i64) -> bool {
        self.created == earlier.created
            && (1..=self.modified - end).contains(&(self.version - earlier.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// A key and its new value; `None` deletes it.
    type Write = (u8, Option<u64>);

    fn state(writes: &[Write]) -> KeySpace {
        let mut state = KeySpace::at(i64::try_from(writes.len()).unwrap());
        for (revision, (key, value)) in (1..).zip(writes) {
            let before = state.keys.get(&digest(&[*key][..]));
            let (created, version) = before.map_or((revision, 0), |old| (old.created, old.version));
            match value {
                Some(value) => {
                    state.put(&[*key], [created, revision, version + 1], 0, &value.to_be_bytes());
                }
                None => state.delete(&[*key], revision),
            }
        }
        state
    }

    fn writes(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Write>> {
        vec((0..8_u8, proptest::option::weighted(0.8, any::<u64>())), count)
    }

    proptest! {
        #[test]
        fn a_continued_history_never_differs(past in writes(0..20), later in writes(0..20)) {
            let found = state(&[&past[..], &later].concat()).descent_from(&state(&past));
            prop_assert!(!matches!(found, Descent::Differs(_)), "{found:?}");
            prop_assert!(found == Descent::Contains || !later.is_empty(), "{found:?}");
        }

        #[test]
        fn no_later_writes_hide_a_lost_value_or_a_revived_key(
            past in writes(0..10), lost in writes(1..4), other in writes(3..20),
        ) {
            let earlier = state(&[&past[..], &lost].concat());
            let fork = state(&[&past[..], &other].concat());
            let revives = fork.keys.iter().any(|(key, own)| {
                own.created <= earlier.revision && !earlier.keys.contains_key(key)
            });
            let found = fork.descent_from(&earlier);
            let has_lost = earlier.keys.values().any(|then| then.modified > state(&past).revision);
            prop_assert!(!(has_lost || revives) || found != Descent::Contains);
        }
    }

    #[test]
    fn only_a_compaction_leaves_a_missing_key_unknown() {
        let mut earlier = KeySpace::at(5);
        earlier.put(b"event", [5, 5, 1], 7, b"");
        let found = [5, 6].map(|revision| KeySpace::at(revision).descent_from(&earlier));
        assert_eq!(found, [Descent::Differs(1), Descent::Unknown(1)]);
    }
}
