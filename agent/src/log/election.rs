//! Elects the agent that writes the log: the one that grants a lease with an agreed id.
//!
//! etcd grants an id only once, so no key is needed, and the cluster's revision does not change.
//! The lease is no fence: an agent that was paused renews its successor's lease. It stops when it
//! sees that agent's epoch in the vault.
//!
//! Renewals show that the log's writer is in this cluster. So a candidate renews nothing while
//! the last writer may live in another cluster.
//!
//! During NOSPACE etcd grants no lease. The epochs alone then decide, and the writer goes on asking
//! for the lease.

use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use holdfast_ctl::rolling::is_no_space;
use holdfast_vault::format::ClusterId;
use std::cell::Cell;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio::time::timeout;

const TTL_SECONDS: i64 = 4;
const RENEW_EVERY: Duration = Duration::from_secs(1);
/// How often an agent on standby looks at the lease.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(500);

/// After NOSPACE, the writer has this time to get the lease before any other agent asks.
pub(super) const HEAD_START: Duration = Duration::from_secs(5);

/// An agent that has held the lease for so long has taken over.
const TAKEOVER: Duration = Duration::from_secs(30);

/// The lease that elects the log's writer. After `keep`, it is renewed until it is dropped.
pub(super) struct Lease {
    pub(super) client: Client,
    id: i64,
    runtime: Handle,
    /// When this agent's last grant ends, unless it is renewed.
    expiry: Cell<Option<Instant>>,
    renewing: Option<JoinHandle<()>>,
}

/// Whether the lease is renewed, and so the log's writer is in this cluster. A copy of a member's
/// disk has the lease too, until it expires.
#[derive(Default)]
pub(super) struct Renewals {
    /// When the lease would have expired, by the first answer.
    expiry: Option<Instant>,
    renewed: Option<Instant>,
}

impl Renewals {
    /// Takes an answer of [`Lease::remaining`]. A new grant after the lease's end is no renewal.
    pub(super) fn saw(&mut self, remaining: Option<i64>) {
        let Some(seconds) = remaining.filter(|seconds| *seconds > 0) else {
            self.expiry = None;
            return;
        };
        let expiry = Instant::now() + Duration::from_secs(seconds.min(60).unsigned_abs());
        // The remaining time is given in whole seconds.
        let moved = expiry.saturating_duration_since(*self.expiry.get_or_insert(expiry));
        if moved > RENEW_EVERY * 5 / 4 {
            self.renewed = (moved < TAKEOVER).then(Instant::now);
            self.expiry = Some(expiry);
        }
    }

    /// Whether the lease was renewed a short time ago.
    pub(super) fn is_recent(&self) -> bool {
        self.renewed.is_some_and(|renewed| renewed.elapsed() < TAKEOVER * 2)
    }
}

/// The answer to a request for the lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Grant {
    Granted,
    /// Another agent has it.
    Taken,
    NoSpace,
}

async fn grant(client: &Client, id: i64) -> Result<Grant, ClientError> {
    match client.lease().lease_grant(LeaseGrantRequest { ttl: TTL_SECONDS, id }).await {
        Err(status) if status.message().ends_with("lease already exists") => Ok(Grant::Taken),
        Err(status) if is_no_space(&status) => Ok(Grant::NoSpace),
        answer => client.check("LeaseGrant", answer).map(|_| Grant::Granted),
    }
}

/// Renews the lease until another agent has it. While etcd does not answer, nobody can take it.
async fn keep(client: Client, id: i64) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        let renew = async {
            let request = futures::stream::iter([LeaseKeepAliveRequest { id }]);
            client.lease().lease_keep_alive(request).await?.into_inner().message().await
        };
        match timeout(RENEW_EVERY, renew).await {
            Ok(Ok(Some(renewed)))
                if renewed.ttl <= 0 && matches!(grant(&client, id).await, Ok(Grant::Taken)) =>
            {
                return;
            }
            Ok(Ok(_)) => {}
            // The member may have sent its headers and then lost its leader, so choose another.
            _ => drop(timeout(RENEW_EVERY, client.serving()).await),
        }
    }
}

impl Lease {
    /// A lease that is not granted yet. Its renewals will run on `runtime`.
    pub(super) fn new(client: Client, cluster: ClusterId, runtime: Handle) -> Lease {
        let id = cluster.as_bytes()[..7].iter().fold(0x48, |id, byte| id << 8 | i64::from(*byte));
        Lease { client, id, runtime, expiry: Cell::default(), renewing: None }
    }

    pub(super) async fn is_taken(&self) -> Result<bool, ClientError> {
        Ok(self.remaining().await?.is_some())
    }

    /// The seconds that the lease has left; `None` if nobody has it. Ask this before a grant,
    /// because even a refused grant is an entry in etcd's raft log.
    pub(super) async fn remaining(&self) -> Result<Option<i64>, ClientError> {
        let request = LeaseTimeToLiveRequest { id: self.id, keys: false };
        let answer = self.client.lease().lease_time_to_live(request).await;
        let answer = self.client.check("LeaseTimeToLive", answer)?;
        Ok((answer.granted_ttl > 0).then_some(answer.ttl))
    }

    pub(super) async fn request(&self) -> Result<Grant, ClientError> {
        let expiry = Instant::now() + Duration::from_secs(TTL_SECONDS.unsigned_abs());
        let answer = grant(&self.client, self.id).await?;
        self.expiry.set((answer == Grant::Granted).then_some(expiry));
        Ok(answer)
    }

    /// Renews the lease from now on, and asks for it whenever it does not exist.
    pub(super) fn keep(&mut self) {
        self.renewing.get_or_insert_with(|| self.runtime.spawn(keep(self.client.clone(), self.id)));
    }

    /// Ends when another agent has taken over. While the store is away, the lease is left to any
    /// agent that reaches it.
    pub(super) async fn hold(&mut self, mut is_store_away: watch::Receiver<bool>) {
        while let Some(renewing) = &mut self.renewing {
            tokio::select! {
                _ = renewing => return,
                _ = is_store_away.wait_for(|is_away| *is_away) => {}
            }
            tracing::warn!("The store is away; another agent may take over the revision log.");
            self.resign().await;
            let mut free_at = Instant::now();
            while free_at.elapsed() < TAKEOVER {
                tokio::time::sleep(ASK_EVERY).await;
                let is_back = !*is_store_away.borrow();
                if is_back && let Ok(answer) = self.request().await {
                    if answer != Grant::Taken {
                        self.keep();
                    }
                    break;
                }
                if !self.is_taken().await.unwrap_or(false) {
                    free_at = Instant::now();
                }
            }
        }
    }

    /// Ends when another agent has held the lease for long enough to have taken over.
    pub(super) async fn until_taken_over(&self) {
        let mut free_at = Instant::now();
        while free_at.elapsed() < TAKEOVER {
            tokio::time::sleep(ASK_EVERY).await;
            if !self.is_taken().await.unwrap_or(false) {
                free_at = Instant::now();
            }
        }
    }

    /// Lets another agent take over at once. If this fails, the lease expires.
    pub(super) async fn resign(&mut self) {
        let is_granted = self.expiry.take().is_some_and(|expiry| expiry > Instant::now());
        if self.renewing.take().inspect(JoinHandle::abort).is_some() || is_granted {
            let request = LeaseRevokeRequest { id: self.id };
            let _ = timeout(RENEW_EVERY, self.client.lease().lease_revoke(request)).await;
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewing.iter().for_each(JoinHandle::abort);
    }
}
