//! Finds the leases that live keys refer to and that are missing in the lease bucket, and creates
//! them. etcd would keep such keys for ever.
//!
//! A missing lease has ended: a later snapshot lacks it, or etcd no longer knew it when the agent
//! asked. A lease about which the agent got no answer is not missing until it is known to have
//! ended.
//!
//! Only a key's newest record attaches it to a lease. So a key leaves the list when a later record
//! refers to a known lease or to none, or deletes the key. No needed lease is missed. Memory is
//! bounded: above [`MAX_KEY_BYTES`] of such keys only lease ids are kept. Then some leases may be
//! created that no key needs; they expire.

use std::collections::{BTreeSet, HashMap, HashSet};

use holdfast_core::buckets::{LEASE, Lease, SmallBuckets};
use holdfast_core::record::KeyValue;

/// The time to live of a lease that has ended, in seconds.
pub(crate) const ENDED_TTL_SECONDS: i64 = 10;

/// Limit for the keys that are kept, in bytes.
const MAX_KEY_BYTES: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct MissingLeases {
    known: HashSet<i64>,
    /// Live keys with a missing lease.
    orphans: HashMap<Box<[u8]>, i64>,
    orphan_bytes: usize,
    limit: usize,
    /// Ids of missing leases that were seen while there were too many keys.
    spilled: BTreeSet<i64>,
}

impl MissingLeases {
    /// Begins with the leases that a database has.
    pub(crate) fn of(small: &SmallBuckets) -> MissingLeases {
        let id = |key: &[u8]| <[u8; 8]>::try_from(key).ok().map(i64::from_be_bytes);
        MissingLeases {
            known: small.entries(LEASE).filter_map(|(key, _)| id(key)).collect(),
            orphans: HashMap::new(),
            orphan_bytes: 0,
            limit: MAX_KEY_BYTES,
            spilled: BTreeSet::new(),
        }
    }

    /// Takes the next record, in revision order.
    pub(crate) fn observe(&mut self, tombstone: bool, content: &KeyValue<'_>) {
        let lease = if tombstone { 0 } else { content.lease };
        if lease == 0 || self.known.contains(&lease) {
            if !self.orphans.is_empty() && self.orphans.remove(content.key).is_some() {
                self.orphan_bytes -= content.key.len();
            }
            return;
        }
        if self.orphan_bytes + content.key.len() > self.limit {
            self.spilled.insert(lease);
            return;
        }
        if self.orphans.insert(content.key.into(), lease).is_none() {
            self.orphan_bytes += content.key.len();
        }
    }

    /// Adds the missing leases to `small`, and gives them.
    pub(crate) fn create_in(&self, small: &mut SmallBuckets) -> Vec<Lease> {
        let create = |id| {
            let lease = Lease { id, ttl_seconds: ENDED_TTL_SECONDS, remaining_ttl_seconds: 0 };
            small.put(LEASE, &Lease::bucket_key(id), lease.to_bytes());
            lease
        };
        self.ids().into_iter().map(create).collect()
    }

    /// The ids of the missing leases, ascending.
    fn ids(&self) -> BTreeSet<i64> {
        self.orphans.values().chain(&self.spilled).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leases() -> MissingLeases {
        let mut small = SmallBuckets::empty();
        let lease = Lease { id: 7, ttl_seconds: 60, remaining_ttl_seconds: 0 };
        small.put(LEASE, &Lease::bucket_key(7), lease.to_bytes());
        MissingLeases::of(&small)
    }

    fn put(leases: &mut MissingLeases, key: &[u8], lease: i64) {
        leases.observe(false, &KeyValue { key, lease, ..KeyValue::default() });
    }

    #[test]
    fn only_the_newest_record_of_a_key_attaches_a_lease() {
        let mut leases = leases();
        for (key, lease) in [(b"a", 1), (b"b", 2), (b"c", 3), (b"d", 4), (b"e", 7), (b"f", 9)] {
            put(&mut leases, key, lease);
        }
        put(&mut leases, b"a", 0);
        put(&mut leases, b"b", 7);
        put(&mut leases, b"d", 5);
        leases.observe(true, &KeyValue { key: b"f", ..KeyValue::default() });
        assert_eq!(leases.ids().into_iter().collect::<Vec<_>>(), [3, 5]);
    }

    #[test]
    fn no_lease_is_missed_above_the_memory_limit() {
        let mut leases = MissingLeases { limit: 2, ..leases() };
        put(&mut leases, b"a", 1);
        put(&mut leases, b"b", 2);
        put(&mut leases, b"c", 3);
        put(&mut leases, b"a", 0);
        assert_eq!(leases.ids().into_iter().collect::<Vec<_>>(), [2, 3]);
        put(&mut leases, b"a", 4);
        assert_eq!(leases.ids().len(), 3);
    }
}
