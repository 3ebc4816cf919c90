//! Asks etcd about leases, which a watch does not show. A granted time to live never changes, but a
//! client that chooses its ids can revoke one and grant it again.

use futures::{StreamExt, TryStreamExt};
use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::{LeaseLeasesRequest, LeaseTimeToLiveRequest};
use holdfast_vault::proto::{LeaseList, LogLease};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Leases by id. A lease without a TTL had already ended when etcd was asked for it.
pub(crate) type KnownLeases = BTreeMap<i64, LogLease>;

/// Asks for these leases. Each counts as unanswered in `known` until its answer has come, even if
/// the future is dropped. A lease that has ended keeps the TTL that is known for it.
pub(crate) async fn learn(
    member: &Member,
    known: &RefCell<KnownLeases>,
    ids: impl Iterator<Item = i64>,
) -> Result<(), ClientError> {
    let ids: BTreeSet<i64> = ids.filter(|id| *id != 0).collect();
    for id in &ids {
        known.borrow_mut().entry(*id).and_modify(|lease| lease.is_unanswered = true);
    }
    let mut answers = futures::stream::iter(ids).map(|id| ask(member, id)).buffer_unordered(16);
    while let Some(lease) = answers.try_next().await? {
        let mut known = known.borrow_mut();
        let earlier = known.get(&lease.id).filter(|_| lease.ttl_seconds <= 0).copied();
        known.insert(lease.id, LogLease { is_unanswered: false, ..earlier.unwrap_or(lease) });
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

/// Lists all leases, and adds them to `known`. Only unknown TTLs are asked for.
pub(crate) async fn list(
    member: &Member,
    known: &RefCell<KnownLeases>,
) -> Result<LeaseList, ClientError> {
    let from_revision = member.linearizable_header().await?.revision;
    let listed =
        member.check("LeaseLeases", member.lease().lease_leases(LeaseLeasesRequest {}).await)?;
    let ids: BTreeSet<i64> = listed.leases.iter().map(|lease| lease.id).collect();
    let is_told = |lease: &LogLease| lease.ttl_seconds > 0 && !lease.is_unanswered;
    let new = Vec::from_iter(ids.iter().filter(|id| !known.borrow().get(id).is_some_and(is_told)));
    learn(member, known, new.into_iter().copied()).await?;
    let leases = ids.iter().filter_map(|id| known.borrow().get(id).copied());
    let leases = leases.filter(|lease| lease.ttl_seconds > 0).collect();
    let to_revision = member.linearizable_header().await?.revision;
    Ok(LeaseList { from_revision, to_revision, leases })
}
