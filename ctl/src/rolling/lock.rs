//! One rolling defragmentation at a time in the whole cluster.
//!
//! The lock is a lease with a fixed id, which only one caller can be granted. It has no key, so it
//! adds no revision to the cluster's data. If its holder dies, it expires.

use futures::future::select_ok;
use holdfast_api::client::{Client, Member};
use holdfast_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio::time::{sleep, timeout};
use tonic::Status;

const ID: i64 = i64::from_be_bytes(*b"hfdefrag");
const RENEW_EVERY: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(1);

/// The lock. It is renewed until it is dropped.
pub struct Lock {
    client: Client,
    expiry: Arc<Mutex<Instant>>,
    _renewal: JoinSet<()>,
}

impl Lock {
    /// For a holder that renews it through all voters.
    pub const TTL: Duration = Duration::from_secs(30);
    /// How long to wait for other runs.
    pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

    /// Waits for the lock. `None`: etcd grants no lease during NOSPACE, and nobody renews one.
    ///
    /// # Errors
    /// etcd refuses, or another run keeps the lock for an hour.
    pub async fn acquire(
        client: &Client,
        ttl: Duration,
        say: &dyn Fn(String),
    ) -> Result<Option<Lock>, Status> {
        let (began, mut has_said) = (Instant::now(), false);
        while began.elapsed() < Lock::WAIT_TIMEOUT {
            let expiry = Arc::new(Mutex::new(Instant::now() + ttl));
            let request = LeaseGrantRequest { id: ID, ttl: ttl.as_secs().cast_signed() };
            match client.lease().lease_grant(request).await {
                Ok(_) => {
                    let mut renewal = JoinSet::new();
                    renewal.spawn(keep(client.clone(), ttl, expiry.clone()));
                    return Ok(Some(Lock { client: client.clone(), expiry, _renewal: renewal }));
                }
                Err(status) if status.message().contains("lease already exists") => {}
                Err(status) if super::is_no_space(&status) => {
                    let request = LeaseTimeToLiveRequest { id: ID, keys: false };
                    let lease = client.lease().lease_time_to_live(request).await?.into_inner();
                    let idle = lease.granted_ttl - lease.ttl;
                    if lease.granted_ttl <= 0 {
                        return Ok(None);
                    } else if idle > Lock::TTL.as_secs().cast_signed() {
                        say(format!("Passing over a lock that nobody has renewed for {idle}s."));
                        return Ok(None);
                    }
                }
                Err(status) => return Err(status),
            }
            if !std::mem::replace(&mut has_said, true) {
                say(format!(
                    "Waiting for another defragmentation, which holds lease {ID:x}. If it was killed, \
                     `holdfast ctl lease revoke {ID:x}` ends the wait"
                ));
            }
            sleep(PAUSE).await;
        }
        Err(Status::aborted("another defragmentation has held the lock for an hour"))
    }

    /// `false`: another run may have the lock by now.
    pub fn is_held(&self) -> bool {
        lasts(&self.expiry)
    }

    /// Lets the next run begin. If this fails, the lease expires.
    pub async fn release(self) {
        if self.is_held() {
            let request = LeaseRevokeRequest { id: ID };
            let _ = timeout(super::PROBE_TIMEOUT, self.client.lease().lease_revoke(request)).await;
        }
    }
}

fn lasts(expiry: &Mutex<Instant>) -> bool {
    Instant::now() + RENEW_EVERY < *expiry.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Renews through all members, because the one that defragments does not answer. A lease that may
/// have expired is left alone: it may be that of another run.
async fn keep(client: Client, ttl: Duration, expiry: Arc<Mutex<Instant>>) {
    while lasts(&expiry) {
        let asked_at = Instant::now();
        let attempts = Vec::from_iter(client.members().iter().cloned().map(renew).map(Box::pin));
        if let Ok(Ok((exists, _))) = timeout(RENEW_EVERY, select_ok(attempts)).await {
            let left = if exists { ttl } else { Duration::ZERO };
            *expiry.lock().unwrap_or_else(PoisonError::into_inner) = asked_at + left;
        }
        sleep(RENEW_EVERY).await;
    }
}

async fn renew(member: Member) -> Result<bool, Status> {
    let request = futures::stream::iter([LeaseKeepAliveRequest { id: ID }]);
    let answer = member.lease().lease_keep_alive(request).await?.into_inner().message().await?;
    Ok(answer.ok_or_else(|| Status::unavailable("no answer"))?.ttl > 0)
}
