//! Leases: granting, renewing, attaching to keys, expiring.
//!
//! A pure state machine. Time is passed in as `now`, the time since the member started, from a
//! clock that never goes back. Changes to store are returned as [`BucketChange`]: id, TTL and
//! checkpoint. Keys are not stored with the lease, since their records contain the lease id.
//!
//! Only the leader's clock matters. Other members know the leases and their keys, but do not expire
//! them. A new leader refreshes all leases ([`Leases::promote`]).
//!
//! Invariants:
//! - A key has at most one lease, and each refers to the other.
//! - On the leader, each lease has a current entry in the expiry queue. Its time is the lease's
//!   expiry, an earlier time (the lease is then checked and queued again), or the time to return
//!   the lease again.
//! - A lease is never returned as expired before its time.
//! - Renewing a lease costs O(1): its queue entry stays in place.

mod checkpoint;
mod error;
mod expiry;
mod keys;
mod lifetime;
mod promotion;
mod restore;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use crate::buckets::{self, Lease as StoredLease};
use crate::change::BucketChange;
pub use error::{LeaseError, RestoreError};
use expiry::Deadlines;
use keys::KeySet;
pub use lifetime::{KeepAlive, TimeToLive};
pub use restore::OrphanKeys;

/// The longest TTL in seconds (lease/lessor.go: the duration has to fit into nanoseconds).
pub(crate) const MAX_TTL_SECONDS: i64 = 9_000_000_000;

/// Configuration of leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseConfig {
    /// A shorter TTL is raised to this value. In etcd: 1.5 election timeouts, rounded up to
    /// seconds.
    pub min_ttl_seconds: i64,
    /// The number of leases that may expire per second. One call returns at most half of it.
    pub revoke_rate: usize,
    /// If an expired lease has not been revoked after this time, it is returned again.
    pub retry_after: Duration,
    /// Whether the leader proposes checkpoints. Off by default.
    pub checkpoints: bool,
    /// Time between a lease's checkpoints.
    pub checkpoint_interval: Duration,
}

impl Default for LeaseConfig {
    /// The defaults of etcd: 100 ms heartbeats, 1 s elections.
    fn default() -> Self {
        LeaseConfig {
            min_ttl_seconds: 2,
            revoke_rate: 1000,
            retry_after: Duration::from_secs(3),
            checkpoints: false,
            checkpoint_interval: Duration::from_secs(300),
        }
    }
}

/// All leases of the cluster, as known to one member.
#[derive(Debug, Clone)]
pub struct Leases {
    config: LeaseConfig,
    leases: HashMap<i64, Lease>,
    /// The lease of each key that has one.
    of_key: HashMap<Arc<[u8]>, i64>,
    /// The remaining seconds at the last checkpoint, for leases that have one.
    checkpoints: HashMap<i64, i64>,
    /// `None` unless this member is the leader.
    leading: Option<LeaderState>,
}

/// One lease. Times are nanoseconds since the member's start. Both are only valid on the leader.
#[derive(Debug, Clone)]
struct Lease {
    ttl_seconds: i64,
    expires: u64,
    /// The time of its current entry in the expiry queue.
    queued: u64,
    keys: KeySet,
}

#[derive(Debug, Clone, Default)]
struct LeaderState {
    expiry: Deadlines,
    checkpoints: Deadlines,
    /// When the next checkpoint of each lease is due.
    checkpoint_due: HashMap<i64, u64>,
}

/// The result of a grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Granted {
    /// TTL in seconds, raised to the minimum.
    pub ttl_seconds: i64,
    /// The change to store.
    pub change: BucketChange,
}

/// The result of a revocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revoked {
    /// The lease's keys in order, to be deleted in one revision. They are detached already.
    pub keys: Vec<Arc<[u8]>>,
    /// The change to store, in the transaction that deletes the keys.
    pub change: BucketChange,
}

impl Leases {
    /// No leases.
    pub fn new(config: LeaseConfig) -> Self {
        Leases {
            config,
            leases: HashMap::new(),
            of_key: HashMap::new(),
            checkpoints: HashMap::new(),
            leading: None,
        }
    }

    /// Applies a grant. The id was chosen before the proposal.
    ///
    /// # Errors
    /// The id is 0 or already in use, or the TTL is above [`MAX_TTL_SECONDS`].
    pub fn grant(
        &mut self,
        id: i64,
        ttl_seconds: i64,
        now: Duration,
    ) -> Result<Granted, LeaseError> {
        if id == 0 {
            return Err(LeaseError::NotFound);
        }
        if ttl_seconds > MAX_TTL_SECONDS {
            return Err(LeaseError::TtlTooLarge);
        }
        if self.leases.contains_key(&id) {
            return Err(LeaseError::Exists);
        }
        let lease = Lease::new(ttl_seconds, self.config.min_ttl_seconds);
        let ttl_seconds = lease.ttl_seconds;
        self.leases.insert(id, lease);
        self.refresh(id, now, Duration::ZERO);
        self.schedule_checkpoint(id, now);
        Ok(Granted { ttl_seconds, change: self.stored(id, ttl_seconds) })
    }

    /// Applies a revocation, by a client or of an expired lease.
    ///
    /// # Errors
    /// The lease does not exist.
    pub fn revoke(&mut self, id: i64) -> Result<Revoked, LeaseError> {
        let lease = self.leases.remove(&id).ok_or(LeaseError::NotFound)?;
        let keys = lease.keys.into_sorted();
        for key in &keys {
            self.of_key.remove(key);
        }
        self.checkpoints.remove(&id);
        if let Some(leading) = &mut self.leading {
            leading.checkpoint_due.remove(&id);
            leading.expiry.shrink(self.leases.len(), |at, id| {
                self.leases.get(&id).is_some_and(|lease| lease.queued == at)
            });
        }
        let change = BucketChange::delete(buckets::LEASE, StoredLease::bucket_key(id));
        Ok(Revoked { keys, change })
    }

    /// Attaches a key to a lease, and detaches it from its previous one.
    ///
    /// # Errors
    /// The lease does not exist. Then the key keeps its previous lease.
    pub fn attach(&mut self, id: i64, key: &[u8]) -> Result<(), LeaseError> {
        if !self.leases.contains_key(&id) {
            return Err(LeaseError::NotFound);
        }
        if self.of_key.get(key) == Some(&id) {
            return Ok(());
        }
        self.detach(key);
        let key: Arc<[u8]> = Arc::from(key);
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.insert(Arc::clone(&key));
        }
        self.of_key.insert(key, id);
        Ok(())
    }

    /// Detaches a key that was deleted, or put without a lease. Returns its previous lease.
    pub fn detach(&mut self, key: &[u8]) -> Option<i64> {
        let id = self.of_key.remove(key)?;
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
        }
        Some(id)
    }

    /// The lease of a key.
    pub fn of_key(&self, key: &[u8]) -> Option<i64> {
        self.of_key.get(key).copied()
    }

    /// Whether the lease exists.
    pub fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The keys of a lease in order. A lease that does not exist has none.
    pub fn keys(&self, id: i64) -> impl Iterator<Item = &[u8]> {
        self.leases.get(&id).into_iter().flat_map(|lease| lease.keys.iter())
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// All ids: on the leader in order of expiry, otherwise by id.
    pub fn list(&self) -> Vec<i64> {
        let time = |lease: &Lease| if self.is_leading() { lease.expires } else { 0 };
        let mut out: Vec<_> = self.leases.iter().map(|(id, lease)| (time(lease), *id)).collect();
        out.sort_unstable();
        out.into_iter().map(|(_, id)| id).collect()
    }

    /// Whether this member is the leader.
    pub fn is_leading(&self) -> bool {
        self.leading.is_some()
    }

    /// Seconds from a refresh until a lease expires: the rest from its checkpoint, otherwise its
    /// TTL.
    fn rest_seconds(&self, id: i64, ttl_seconds: i64) -> i64 {
        self.checkpoints.get(&id).copied().unwrap_or(ttl_seconds)
    }

    fn stored(&self, id: i64, ttl_seconds: i64) -> BucketChange {
        let remaining_ttl_seconds = self.checkpoints.get(&id).copied().unwrap_or(0);
        let value = StoredLease { id, ttl_seconds, remaining_ttl_seconds }.to_bytes();
        BucketChange::put(buckets::LEASE, StoredLease::bucket_key(id), value)
    }

    /// Checks the invariants, in tests and simulations.
    ///
    /// # Panics
    /// If one is violated.
    pub fn check_invariants(&self) {
        let mut keys = 0;
        for (id, lease) in &self.leases {
            for key in lease.keys.iter() {
                assert_eq!(
                    self.of_key.get(key),
                    Some(id),
                    "a key and its lease refer to each other"
                );
                keys += 1;
            }
            assert!(lease.ttl_seconds >= self.config.min_ttl_seconds.max(1));
        }
        assert_eq!(keys, self.of_key.len(), "no key refers to a lease without that key");
        assert!(self.checkpoints.keys().all(|id| self.leases.contains_key(id)));
        if let Some(leading) = &self.leading {
            let current: HashSet<i64> = leading
                .expiry
                .iter()
                .filter(|(at, id)| self.leases.get(id).is_some_and(|lease| lease.queued == *at))
                .map(|(_, id)| id)
                .collect();
            assert_eq!(current.len(), self.leases.len(), "every lease has a current queue entry");
        }
    }
}

impl Lease {
    fn new(ttl_seconds: i64, min_ttl_seconds: i64) -> Self {
        let ttl_seconds = ttl_seconds.max(min_ttl_seconds).max(1);
        Lease { ttl_seconds, expires: 0, queued: 0, keys: KeySet::default() }
    }
}

/// Nanoseconds per second.
const SECOND: u64 = 1_000_000_000;

/// Converts a time to nanoseconds. The limit is 584 years.
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Converts seconds to nanoseconds.
fn seconds(count: i64) -> u64 {
    u64::try_from(count).unwrap_or(0).saturating_mul(SECOND)
}

#[cfg(test)]
mod tests;
