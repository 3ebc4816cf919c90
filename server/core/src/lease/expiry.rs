//! Expiry of leases: a queue of times, read from its front.
//!
//! The queue holds (time, id) and is never searched. An entry is stale if its lease is gone or was
//! queued again. Stale entries are dropped when they reach the front. If they outnumber the current
//! entries, all of them are removed. So the queue's size stays linear in the number of leases.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use super::{Leases, SECOND, nanos, seconds};

/// Up to this number of stale entries, no cleanup is done.
const SWEEP_ABOVE: usize = 64;

/// Times in nanoseconds with lease ids, the earliest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Deadlines {
    heap: BinaryHeap<Reverse<(u64, i64)>>,
}

impl Deadlines {
    pub(super) fn push(&mut self, at: u64, id: i64) {
        self.heap.push(Reverse((at, id)));
    }

    /// Removes and returns the first entry if it is due.
    pub(super) fn pop_due(&mut self, now: u64) -> Option<(u64, i64)> {
        let Reverse((at, _)) = self.heap.peek()?;
        if *at > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry)
    }

    /// Removes stale entries when they outnumber the `live` ones.
    pub(super) fn shrink(&mut self, live: usize, mut is_current: impl FnMut(u64, i64) -> bool) {
        if self.heap.len() > 2 * live + SWEEP_ABOVE {
            self.heap.retain(|Reverse((at, id))| is_current(*at, *id));
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.heap.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, i64)> {
        self.heap.iter().map(|Reverse(entry)| *entry)
    }
}

impl Leases {
    /// Returns expired leases, the earliest first, for the caller to propose their revocation. It
    /// returns at most half of the revoke rate, so that two calls a second keep to that rate. A
    /// lease that still exists after the retry time is returned again. Empty unless this member is
    /// the leader.
    pub fn expired(&mut self, now: Duration) -> Vec<i64> {
        let now = nanos(now);
        let retry_at = now.saturating_add(nanos(self.config.retry_after).max(1));
        let most = (self.config.revoke_rate / 2).max(1);
        let Some(leading) = &mut self.leading else { return Vec::new() };
        let mut out = Vec::new();
        while out.len() < most {
            let Some((at, id)) = leading.expiry.pop_due(now) else { break };
            let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.queued == at) else {
                continue;
            };
            // A renewed lease is queued again at its actual expiry, even if that is past, so that
            // the order stays right.
            lease.queued = if lease.expires > at {
                lease.expires
            } else {
                out.push(id);
                retry_at
            };
            leading.expiry.push(lease.queued, id);
        }
        out
    }

    /// Restarts a lease with its remaining TTL plus `extend`. Does nothing unless this member is
    /// the leader.
    pub(super) fn refresh(&mut self, id: i64, now: Duration, extend: Duration) {
        let Some(leading) = &mut self.leading else { return };
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let rest = self.checkpoints.get(&id).copied().unwrap_or(lease.ttl_seconds);
        lease.expires = nanos(now).saturating_add(nanos(extend)).saturating_add(seconds(rest));
        // The queue entry can stay if it is early enough. A new lease has none.
        if lease.queued == 0 || lease.queued > lease.expires {
            lease.queued = lease.expires;
            leading.expiry.push(lease.queued, id);
            leading.expiry.shrink(self.leases.len(), |at, id| {
                self.leases.get(&id).is_some_and(|lease| lease.queued == at)
            });
        }
    }

    /// The number of entries in the expiry queue, including stale ones.
    #[cfg(test)]
    pub(crate) fn queue_len(&self) -> usize {
        self.leading.as_ref().map_or(0, |leading| leading.expiry.len())
    }
}

/// Nanoseconds rounded up to seconds.
pub(super) fn ceil_seconds(nanos: u64) -> i64 {
    i64::try_from(nanos.div_ceil(SECOND)).unwrap_or(i64::MAX)
}
