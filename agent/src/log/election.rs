//! Elects the agent that writes the log: the one that grants a lease with an agreed id.
//!
//! etcd grants an id only once, so no key is needed, and the cluster's revision does not change.
//! The lease is no fence: an agent that was paused renews its successor's lease. It stops when it
//! sees that agent's epoch in the vault.

use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use holdfast_vault::format::ClusterId;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const TTL_SECONDS: i64 = 4;
const RENEW_EVERY: Duration = Duration::from_secs(1);
/// How often an agent on standby looks at the lease.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(500);

/// The lease, which is renewed until it is dropped.
pub(super) struct Lease {
    pub(super) client: Client,
    id: i64,
    renewing: JoinHandle<()>,
}

/// `None`: another agent has the lease.
pub(super) async fn try_acquire(
    client: &Client,
    cluster: ClusterId,
) -> Result<Option<Lease>, ClientError> {
    let id = cluster.as_bytes()[..7].iter().fold(0x48, |id, byte| id << 8 | i64::from(*byte));
    // Asked first, because a refused grant is an entry in etcd's raft log too.
    let answer =
        client.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await;
    let answer = client.check("LeaseTimeToLive", answer)?;

    if answer.granted_ttl > 0 || !grant(client, id).await? {
        return Ok(None);
    }
    Ok(Some(Lease { client: client.clone(), id, renewing: tokio::spawn(keep(client.clone(), id)) }))
}

async fn grant(client: &Client, id: i64) -> Result<bool, ClientError> {
    match client.lease().lease_grant(LeaseGrantRequest { ttl: TTL_SECONDS, id }).await {
        Err(status) if status.message().ends_with("lease already exists") => Ok(false),
        answer => client.check("LeaseGrant", answer).map(|_| true),
    }
}

/// Ends when another agent has the lease. While etcd does not answer, nobody can take it.
async fn keep(client: Client, id: i64) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        let renew = async {
            let request = futures::stream::iter([LeaseKeepAliveRequest { id }]);
            client.lease().lease_keep_alive(request).await?.into_inner().message().await
        };
        match timeout(RENEW_EVERY, renew).await {
            Ok(Ok(Some(renewed)))
                if renewed.ttl <= 0 && matches!(grant(&client, id).await, Ok(false)) =>
            {
                return;
            }
            Ok(Ok(_)) => {}
            // The member may have sent its headers and then lost its leader. This chooses another
            // one.
            _ => drop(timeout(RENEW_EVERY, client.serving()).await),
        }
    }
}

impl Lease {
    /// Waits until another agent has it.
    pub(super) async fn lost(&mut self) {
        let _ = (&mut self.renewing).await;
    }

    /// Lets another agent take over at once. If this fails, the lease expires.
    pub(super) async fn resign(self) {
        self.renewing.abort();
        let _ = timeout(
            RENEW_EVERY,
            self.client.lease().lease_revoke(LeaseRevokeRequest { id: self.id }),
        )
        .await;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}
