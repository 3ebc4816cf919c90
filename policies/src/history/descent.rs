//! Decides by all keys whether one stored state descends from another.
//!
//! A higher revision proves nothing, because a cluster on an old disk gives the same revisions to
//! other writes. The later state is compared at the earlier one's revision, or else at its
//! compaction. A key that is missing there may have been deleted, or never have been written.

use super::sample::digest;
use std::collections::HashMap;

/// The live keys of a state at one revision, as digests.
#[non_exhaustive]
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
    has_lease: bool,
    value: u64,
}

/// How a state is related to an earlier one.
#[non_exhaustive]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descent {
    /// It had exactly the earlier keys.
    Same,
    /// It has each of the earlier keys, or seems to have replaced or deleted it.
    Descends,
    /// This many keys show another history.
    Differs(u64),
    /// It lacks this many keys, and a compaction hides whether it ever had them.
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
            let has_lease = lease != 0;
            let put = KeyVersion { created, modified, version, has_lease, value: digest(value) };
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
        if self.keys == earlier.keys {
            return Descent::Same;
        }
        let end = earlier.revision;
        let (mut differing, mut shared_through) = (0, 0);
        for (key, own) in self.keys.iter().filter(|(_, own)| own.created <= end) {
            match earlier.keys.get(key) {
                Some(then) if then == own => shared_through = own.modified.max(shared_through),
                Some(then) if own.is_update_of(then, end) => {}
                _ => differing += 1,
            }
        }
        let is_gone = |key| self.keys.get(key).is_none_or(|own| own.created > end);
        let gone = earlier.keys.iter().filter(|(key, _)| is_gone(*key)).map(|(_, then)| then);
        let mut unexplained = 0;
        for then in gone {
            if self.revision <= end {
                differing += 1;
            } else if then.modified > shared_through && !then.has_lease {
                unexplained += 1;
            }
        }
        match (differing, unexplained) {
            (0, 0) => Descent::Descends,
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

    fn is_continued(found: Descent) -> bool {
        matches!(found, Descent::Same | Descent::Descends)
    }

    proptest! {
        #[test]
        fn a_continued_history_never_differs(past in writes(0..20), later in writes(0..20)) {
            let found = state(&[&past[..], &later].concat()).descent_from(&state(&past));
            let has_deletions = later.iter().any(|(_, value)| value.is_none());
            let may_be_unknown = has_deletions && matches!(found, Descent::Unknown(_));
            prop_assert!(is_continued(found) || may_be_unknown, "{found:?}");
            prop_assert!(found == Descent::Same || !later.is_empty(), "{found:?}");
        }

        #[test]
        fn a_fork_descends_only_if_it_has_replaced_every_lost_value(
            past in writes(0..10), lost in writes(1..4), other in writes(3..20),
        ) {
            let earlier = state(&[&past[..], &lost].concat());
            let fork = state(&[&past[..], &other].concat());
            let is_replaced = |key| fork.keys.get(key).map(|own| own.modified > earlier.revision);
            let lacks = earlier.keys.iter().any(|(key, then)| {
                then.modified > state(&past).revision && is_replaced(key) != Some(true)
            });
            let revives = fork.keys.iter().any(|(key, own)| {
                own.created <= earlier.revision && !earlier.keys.contains_key(key)
            });
            prop_assert!(!(lacks || revives) || !is_continued(fork.descent_from(&earlier)));
        }
    }

    #[test]
    fn only_a_compaction_and_a_lease_explain_a_missing_last_write() {
        let found = [(5, 7), (6, 7), (6, 0)].map(|(revision, lease)| {
            let mut earlier = KeySpace::at(5);
            earlier.put(b"event", [5, 5, 1], lease, b"");
            KeySpace::at(revision).descent_from(&earlier)
        });
        assert_eq!(found, [Descent::Differs(1), Descent::Descends, Descent::Unknown(1)]);
    }
}
