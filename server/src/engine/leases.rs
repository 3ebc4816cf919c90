//! The leader's work on leases: renewing, telling the time to live, expiring, checkpoints.
//!
//! Invariants:
//! - Only a confirmed leader answers or revokes, and only by expiry times of its present term.
//!   Under another leader in between, clients may have renewed their leases elsewhere.
//! - A revocation is never forwarded: it is dropped when the member loses the leadership.

use std::time::Duration;

use futures::StreamExt;
use holdfast_api::etcdserverpb::{
    InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader,
};
use holdfast_core::lease::{KeepAlive, TimeToLive};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::Status;

use super::handle::Handle;
use crate::locks::{lock, read, write};

/// How often leases and tokens are checked: as upstream.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of leases revoked at the same time.
const MAX_CONCURRENT_REVOKES: usize = 16;

impl Handle {
    /// Confirms the leadership, and starts the leases' clocks at the first call in a term.
    async fn lead_leases(&self) -> Result<Option<u64>, Status> {
        let asked_at = self.now();
        let Some(term) = self.confirm_leadership().await? else { return Ok(None) };
        let mut leases = write(&self.inner.shared.leases);
        let mut confirmed = lock(&self.inner.lease_term);
        if confirmed.0 < term {
            leases.promote(self.inner.limits.election, self.now());
        }
        *confirmed = (term, asked_at).max(*confirmed);
        Ok(Some(term))
    }

    /// Renews a lease without asking the other members, if they have confirmed this leader within
    /// an election timeout. A successor, elected since then, gives every lease that much extra.
    async fn renew_at_once(&self, id: i64) -> Option<i64> {
        let inner = &self.inner;
        timeout(inner.limits.election, inner.applied.wait(inner.view.committed())).await.ok()?;
        let mut leases = write(&inner.shared.leases);
        let ((term, asked_at), now) = (*lock(&inner.lease_term), self.now());
        if inner.view.leading_term() != Some(term) || now >= asked_at + inner.limits.election {
            return None;
        }
        let KeepAlive::Renewed { ttl_seconds } = leases.keep_alive(id, now) else { return None };
        inner.request_metrics.leases_renewed.inc();
        Some(ttl_seconds)
    }

    /// Renews a lease and returns its TTL, or 0 if it doesn't exist. `None`: ask the leader again.
    pub(super) async fn renew_as_leader(&self, id: i64) -> Result<Option<i64>, Status> {
        if let Some(ttl_seconds) = self.renew_at_once(id).await {
            return Ok(Some(ttl_seconds));
        }
        let Some(term) = self.lead_leases().await? else { return Ok(None) };
        let renewed = write(&self.inner.shared.leases).keep_alive(id, self.now());
        match renewed {
            KeepAlive::Renewed { ttl_seconds } => {
                self.inner.request_metrics.leases_renewed.inc();
                Ok(Some(ttl_seconds))
            }
            KeepAlive::Unknown => Ok(Some(0)),
            KeepAlive::NotLeader | KeepAlive::RunOut => Ok(None),
            KeepAlive::CheckpointFirst => {
                self.checkpoint(term, vec![LeaseCheckpoint { id, remaining_ttl: 0 }]).await?;
                Ok(None)
            }
        }
    }

    /// A lease's times and keys, with an empty header. `None`: ask the leader again.
    pub(super) async fn time_to_live_as_leader(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<Option<LeaseTimeToLiveResponse>, Status> {
        if self.lead_leases().await?.is_none() {
            return Ok(None);
        }
        let (leases, id) = (read(&self.inner.shared.leases), request.id);
        let (ttl, granted_ttl) = match leases.time_to_live(id, self.now()) {
            TimeToLive::Lease { remaining_seconds, granted_seconds } => {
                (remaining_seconds, granted_seconds)
            }
            TimeToLive::Unknown => (-1, 0),
            TimeToLive::NotLeader => return Ok(None),
        };
        let keys = leases.keys(id).take_while(|_| request.keys).map(<[u8]>::to_vec).collect();
        Ok(Some(LeaseTimeToLiveResponse {
            header: Some(ResponseHeader::default()),
            id,
            ttl,
            granted_ttl,
            keys,
        }))
    }

    async fn checkpoint(&self, term: u64, checkpoints: Vec<LeaseCheckpoint>) -> Result<(), Status> {
        let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
        self.propose_as_leader(term, InternalRaftRequest { lease_checkpoint, ..Default::default() })
            .await
            .map(drop)
    }

    /// What fails here is due again a few seconds later.
    async fn expire_leases(&self, term: u64) {
        let (expired, checkpoints) = {
            let mut leases = write(&self.inner.shared.leases);
            (leases.expired(self.now()), leases.due_checkpoints(self.now()))
        };
        let revoke = |id| async move {
            let request = InternalRaftRequest {
                lease_revoke: Some(LeaseRevokeRequest { id }),
                ..Default::default()
            };
            if self.propose_as_leader(term, request).await.is_ok() {
                self.inner.metrics.counter("etcd_debugging_server_lease_expired_total").inc();
            }
        };
        futures::stream::iter(expired).for_each_concurrent(MAX_CONCURRENT_REVOKES, revoke).await;
        if !checkpoints.is_empty() {
            let _ = self.checkpoint(term, checkpoints).await;
        }
    }
}

/// Revokes expired leases while the member leads, and removes expired tokens.
pub(crate) async fn keep_expiring(handle: Handle) {
    let (inner, mut ticks) = (&handle.inner, interval(CHECK_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leader = inner.view.watch_leader();
    loop {
        inner.authenticator.sweep(handle.now());
        {
            // Under the lock, so that the clocks of a new term are not stopped.
            let mut leases = write(&inner.shared.leases);
            if leases.is_leading() && !inner.view.leads() {
                leases.demote();
            }
        }
        let check = async {
            if let Ok(Some(term)) = handle.lead_leases().await {
                handle.expire_leases(term).await;
            }
            ticks.tick().await;
        };
        tokio::select! {
            () = check => {}
            _ = leader.changed() => {}
        }
    }
}
