//! Checkpoints: the leader regularly tells all members the remaining TTL of long leases.
//!
//! They are off by default. Without them, a new leader starts every lease again with its full TTL.
//! With them, it uses the rest from the last checkpoint. The leader proposes checkpoints. They are
//! stored only if the cluster version supports them (3.6) or a flag enables it.

use std::time::Duration;

use holdfast_api::etcdserverpb::LeaseCheckpoint;

use super::expiry::ceil_seconds;
use super::{Leases, SECOND, nanos};
use crate::change::BucketChange;

/// The most checkpoints in one proposal (lease/lessor.go).
pub(crate) const MAX_BATCH: usize = 1000;

impl Leases {
    /// Returns the checkpoints that are due, at most [`MAX_BATCH`], to be proposed in one request.
    /// etcd asks twice a second, up to 500 times each. Empty unless this member is the leader and
    /// checkpoints are on.
    pub fn due_checkpoints(&mut self, now: Duration) -> Vec<LeaseCheckpoint> {
        let interval = nanos(self.config.checkpoint_interval).max(SECOND);
        let now = nanos(now);
        let Some(leading) = &mut self.leading else { return Vec::new() };
        let mut out = Vec::new();
        while out.len() < MAX_BATCH {
            let Some((at, id)) = leading.checkpoints.pop_due(now) else { break };
            if leading.checkpoint_due.get(&id) != Some(&at) {
                continue;
            }
            leading.checkpoint_due.remove(&id);
            let Some(lease) = self.leases.get(&id).filter(|lease| lease.expires > now) else {
                continue;
            };
            let remaining_ttl = ceil_seconds(lease.expires - now);
            if remaining_ttl < lease.ttl_seconds {
                out.push(LeaseCheckpoint { id, remaining_ttl });
            }
            // Applying the checkpoint schedules the next one. This entry is for the case that it is
            // not applied, or that the lease was just renewed.
            let again = now.saturating_add(interval);
            leading.checkpoint_due.insert(id, again);
            leading.checkpoints.push(again, id);
        }
        out
    }

    /// Applies a checkpoint; 0 clears it. Returns the change to store if `persist` is set.
    /// Checkpoints of unknown leases are ignored.
    pub fn checkpoint(
        &mut self,
        id: i64,
        remaining_seconds: i64,
        persist: bool,
        now: Duration,
    ) -> Option<BucketChange> {
        let ttl_seconds = self.leases.get(&id)?.ttl_seconds;
        if remaining_seconds > 0 {
            self.checkpoints.insert(id, remaining_seconds);
        } else {
            self.checkpoints.remove(&id);
        }
        self.schedule_checkpoint(id, now);
        persist.then(|| self.stored(id, ttl_seconds))
    }

    /// Schedules the next checkpoint of a lease, if the lease lasts long enough.
    pub(super) fn schedule_checkpoint(&mut self, id: i64, now: Duration) {
        if !self.config.checkpoints {
            return;
        }
        let interval = self.config.checkpoint_interval;
        let Some(ttl_seconds) = self.leases.get(&id).map(|lease| lease.ttl_seconds) else { return };
        let rest = u64::try_from(self.rest_seconds(id, ttl_seconds)).unwrap_or(0);
        let Some(leading) = &mut self.leading else { return };
        if rest > interval.as_secs() {
            let at = nanos(now).saturating_add(nanos(interval));
            if leading.checkpoint_due.insert(id, at) != Some(at) {
                leading.checkpoints.push(at, id);
            }
            let due = &leading.checkpoint_due;
            leading.checkpoints.shrink(due.len(), |at, id| due.get(&id) == Some(&at));
        }
    }
}
