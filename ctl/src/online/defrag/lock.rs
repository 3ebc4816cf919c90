//! `defrag --exclusive`: one run at a time in the whole cluster.
//!
//! The lock is a lease with a fixed id, which only one caller can be granted. It has no key, so it
//! adds no revision to the cluster's data. If its holder dies, it expires.

use super::super::queue::wait_for_interrupt;
use super::super::session::Call;
use crate::failure::Failure;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const ID: i64 = i64::from_be_bytes(*b"hfdefrag");
/// Longer than a defragmentation may take: while upstream's member works, it renews nothing.
const TTL: Duration = Duration::from_secs(15 * 60);
const RENEW_EVERY: Duration = Duration::from_secs(30);
/// How long to wait for other runs.
const PATIENCE: Duration = Duration::from_secs(60 * 60);
const PAUSE: Duration = Duration::from_secs(1);

/// Does `work` while no other run holds the lock.
pub(super) async fn exclusively(
    call: &Call,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let client = call.session()?.client;
    acquire(call, &client).await?;
    let outcome = tokio::select! {
            outcome = work => outcome,
    () = wait_for_interrupt() => Err(Failure::error("interrupted")),
            Err(lost) = keep(&client) => return Err(lost),
        };
    // If this fails, the lease expires.
    let _ = client.lease().lease_revoke(LeaseRevokeRequest { id: ID }).await;
    outcome
}

async fn acquire(call: &Call, client: &Client) -> Result<(), Failure> {
    let (began, mut has_said) = (Instant::now(), false);
    let request = LeaseGrantRequest { id: ID, ttl: TTL.as_secs().cast_signed() };
    loop {
        match client.lease().lease_grant(request).await {
            Ok(_) => return Ok(()),
            Err(status) if status.message().contains("lease already exists") => {}
            Err(status) => return Err(status.into()),
        }
        if began.elapsed() > PATIENCE {
            return Err(Failure::error("another defragmentation has held the lock for an hour"));
        }
        if !std::mem::replace(&mut has_said, true) {
            call.console
                .log(format!("Waiting for another defragmentation, which holds lease {ID:x}"));
        }
        sleep(PAUSE).await;
    }
}

/// Renews the lock. Ends if that has failed for so long that another run may get it.
async fn keep(client: &Client) -> Result<Infallible, Failure> {
    let mut renewed_at = Instant::now();
    while renewed_at.elapsed() + 2 * RENEW_EVERY < TTL {
        sleep(RENEW_EVERY).await;
        let asked_at = Instant::now();
        let renew = async {
            let request = futures::stream::iter([LeaseKeepAliveRequest { id: ID }]);
            client.lease().lease_keep_alive(request).await?.into_inner().message().await
        };
        match tokio::time::timeout(RENEW_EVERY, renew).await {
            Ok(Ok(Some(answer))) if answer.ttl > 0 => renewed_at = asked_at,
            Ok(Ok(Some(_))) => break,
            _ => {}
        }
    }
    Err(Failure::error("the lock is lost; no further member is defragmented"))
}
