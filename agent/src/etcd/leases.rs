//! Asks etcd about leases, which a watch does not show. A granted time to live never changes, but a
//! client that chooses its ids can revoke one and grant it again.

use futures::{StreamExt, TryStreamExt};
use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::{LeaseLeasesRequest, LeaseTimeToLiveRequest};
use holdfast_vault::proto::{LeaseList, LogLease};
use std::collections::{BTreeMap, BTreeSet};

/// Leases by id. One without a time to live had ended when it was asked for.
pub(crate) type KnownLeases = BTreeMap<i64, LogLease>;

/// Asks for these leases. One that has ended keeps the time that is known for it.
pub(crate) async fn learn(
    member: &Member,
    known: &mut KnownLeases,
    ids: impl Iterator<Item = i64>,
) -> Result<(), ClientError> {
    let ids: BTreeSet<i64> = ids.filter(|id| *id != 0).collect();
    let mut answers = futures::stream::iter(ids).map(|id| ask(member, id)).buffer_unordered(16);
    while let Some(lease) = answers.try_next().await? {
        if lease.ttl_seconds > 0 || !known.contains_key(&lease.id) {
            known.insert(lease.id, lease);
        }
    }
    Ok(())
}

async fn ask(member: &Member, id: i64) -> Result<LogLease, ClientError> {
    let answer =
        member.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await;
    let answer = member.check("LeaseTimeToLive", answer)?;
    let (ttl_seconds, remaining_seconds) = (answer.granted_ttl, answer.ttl);
    Ok(LogLease { id, ttl_seconds, remaining_seconds, ..LogLease::default() })
}

/// Lists all leases, and leaves them in `known`. Those that it has already are not asked for.
pub(crate) async fn list(
    member: &Member,
    known: &mut KnownLeases,
) -> Result<LeaseList, ClientError> {
    let from_revision = member.linearizable_header().await?.revision;
    let listed =
        member.check("LeaseLeases", member.lease().lease_leases(LeaseLeasesRequest {}).await)?;
    let ids: BTreeSet<i64> = listed.leases.iter().map(|lease| lease.id).collect();
    let new: Vec<i64> = ids.iter().copied().filter(|id| !known.contains_key(id)).collect();
    learn(member, known, new.into_iter()).await?;
    known.retain(|id, lease| ids.contains(id) && lease.ttl_seconds > 0);
    let to_revision = member.linearizable_header().await?.revision;
    Ok(LeaseList { from_revision, to_revision, leases: known.values().copied().collect() })
}
