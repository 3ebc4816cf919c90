//! Gaining and losing leadership.
//!
//! A new leader cannot know when leases were last renewed. So it gives each lease its full TTL (or
//! the rest from its checkpoint) plus an election timeout. If their clients are gone, all leases
//! with the same TTL would then expire at the same moment. Such bursts are spread: after the first
//! leases of a burst, at most three quarters of the revoke rate expire per second.

use std::time::Duration;

use super::{LeaderState, Leases, SECOND};

/// Leases that expire close together, counted in the order of their expiry.
struct ExpiryBurst {
    /// When the first of them expires.
    begins: u64,
    /// Leases that expire up to this time belong to the burst.
    ends: u64,
    count: u64,
    per_second: u64,
}

impl ExpiryBurst {
    fn new(begins: u64, per_second: u64) -> Self {
        ExpiryBurst { begins, ends: begins.saturating_add(SECOND), count: 0, per_second }
    }

    /// Adds the next lease. Returns by how much to delay its expiry.
    fn delay(&mut self, expires: u64) -> Option<u64> {
        if expires > self.ends {
            *self = ExpiryBurst { count: 1, ..ExpiryBurst::new(expires, self.per_second) };
            return None;
        }
        self.count += 1;
        if self.count <= self.per_second {
            return None;
        }
        let place = SECOND.saturating_mul(self.count) / self.per_second;
        let delay = place.saturating_sub(expires - self.begins);
        self.ends = self.begins.saturating_add(delay);
        Some(delay)
    }
}

impl Leases {
    /// This member becomes the leader. Every lease is refreshed and extended by `extend` (an
    /// election timeout), and bursts are spread.
    pub fn promote(&mut self, extend: Duration, now: Duration) {
        self.leading = Some(LeaderState::default());
        let mut ids: Vec<i64> = self.leases.keys().copied().collect();
        ids.sort_unstable();
        for &id in &ids {
            self.requeue(id, now, extend);
        }
        if ids.len() < self.config.revoke_rate {
            return;
        }
        let mut order: Vec<(u64, i64)> =
            self.leases.iter().map(|(id, lease)| (lease.expires, *id)).collect();
        order.sort_unstable();
        let per_second = u64::try_from(self.config.revoke_rate * 3 / 4).unwrap_or(1).max(1);
        let Some(&(first, _)) = order.first() else { return };
        let mut burst = ExpiryBurst::new(first, per_second);
        for (expires, id) in order {
            if let Some(delay) = burst.delay(expires) {
                self.requeue(id, now, Duration::from_nanos(delay).saturating_add(extend));
            }
        }
    }

    /// This member is no longer the leader. It expires no leases until it leads again.
    pub fn demote(&mut self) {
        self.leading = None;
        for lease in self.leases.values_mut() {
            (lease.expires, lease.queued) = (0, 0);
        }
    }

    fn requeue(&mut self, id: i64, now: Duration, extend: Duration) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.queued = 0;
        }
        self.refresh(id, now, extend);
        self.schedule_checkpoint(id, now);
    }

    /// When a lease expires, as time since the member's start; `None` unless this member is the
    /// leader.
    #[cfg(test)]
    pub(crate) fn expires_at(&self, id: i64) -> Option<Duration> {
        let lease = self.leases.get(&id).filter(|_| self.is_leading())?;
        Some(Duration::from_nanos(lease.expires))
    }
}
