//! The buckets other than `key` for a snapshot from the log.
//!
//! Leases are asked for. The rest is taken over from the snapshot before if etcd shows that it has
//! not changed: password hashes, removed members and raft's configuration cannot be asked for.

use crate::etcd::leases::{self, KnownLeases};
use crate::etcd::member::MemberStatus;
use crate::etcd::users::{self, Users};
use crate::snapshot::audit::AuditError;
use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::MemberListRequest;
use holdfast_core::buckets::{LEASE, Lease, META, SmallBuckets};
use holdfast_core::meta::{CONSISTENT_INDEX, FINISHED_COMPACT_REV, SCHEDULED_COMPACT_REV};
use holdfast_core::revision::Revision;
use holdfast_core::versions::{V3_5, is_before};
use holdfast_restore::fetch::small_buckets;
use holdfast_vault::SnapshotReader;
use holdfast_vault::proto::{Facts, LeaseList, LogLease};
use std::collections::BTreeSet;

/// The buckets of the snapshot before, and what etcd says about them now.
pub(super) struct OtherBuckets {
    small: SmallBuckets,
    leases: LeaseList,
    changed: Option<&'static str>,
}

impl OtherBuckets {
    /// Asks etcd for its leases and for changes. Call this before asking for HashKV, so that a
    /// lease which the list lacks has no key any more, or is named in the log.
    pub(super) async fn ask(
        member: &Member,
        status: &MemberStatus,
        base: &SnapshotReader,
    ) -> Result<OtherBuckets, AuditError> {
        let small = small_buckets(base).await?;
        let leases = leases::list(member, &Default::default()).await?;
        let changed = changed(member, status, &base.facts(), &small).await?;
        Ok(OtherBuckets { small, leases, changed })
    }

    /// The buckets of the new snapshot. `used`: the leases that the log names.
    pub(super) fn finish(
        mut self,
        used: &KnownLeases,
        facts: &mut Facts,
    ) -> Result<SmallBuckets, AuditError> {
        if let Some(changed) = self.changed {
            return Err(AuditError::Unfit(changed));
        }
        let bucket = self.small.create(LEASE);
        bucket.clear();
        let later = used.values().filter(|lease| lease.revision > self.leases.from_revision);
        for logged in self.leases.leases.iter().chain(later) {
            let LogLease { id, ttl_seconds, is_unanswered, .. } = *logged;
            let key = Lease::bucket_key(id).to_vec();
            if !is_unanswered {
                bucket.insert(key, Lease { id, ttl_seconds, remaining_ttl_seconds: 0 }.to_bytes());
            } else if !bucket.contains_key(&key) {
                return Err(AuditError::Unfit("the log lacks the TTL of a new lease"));
            }
        }
        facts.lease_count = bucket.len() as u64;
        self.small.put(META, CONSISTENT_INDEX, facts.raft_index.to_be_bytes());
        if facts.compact_revision >= 0 {
            for mark in [SCHEDULED_COMPACT_REV, FINISHED_COMPACT_REV] {
                self.small.put(META, mark, Revision::new(facts.compact_revision, 0).encode());
            }
        }
        Ok(self.small)
    }
}

/// What has changed that only the database shows in full.
async fn changed(
    member: &Member,
    status: &MemberStatus,
    facts: &Facts,
    small: &SmallBuckets,
) -> Result<Option<&'static str>, ClientError> {
    let auth = if is_before(&status.version, V3_5) {
        let unknown = "etcd 3.4 does not tell whether users or roles have changed";
        (has_accounts(member, facts).await?, unknown)
    } else {
        (!Users::ask(member).await?.are_in(facts, small), "users or roles have changed")
    };
    let listed = member
        .check("MemberList", member.cluster().member_list(MemberListRequest::default()).await)?;
    let now: BTreeSet<_> = listed
        .members
        .iter()
        .map(|one| (one.id, &one.name, &one.peer_urls, &one.client_urls, one.is_learner))
        .collect();
    let before: BTreeSet<_> = facts
        .members
        .iter()
        .map(|one| (one.member_id, &one.name, &one.peer_urls, &one.client_urls, one.learner))
        .collect();
    let changes = [
        auth,
        (now != before || status.cluster_id != facts.etcd_cluster_id, "the members have changed"),
        (status.version != facts.server_version, "etcd's version has changed"),
        (!status.errors.is_empty() || facts.plain_alarms().count() > 0, "there is or was an alarm"),
    ];
    Ok(changes.into_iter().find_map(|(changed, what)| changed.then_some(what)))
}

/// Whether the snapshot or the cluster has users or roles. Without `AuthStatus`, a new password
/// does not show, so only their absence proves that nothing has changed.
async fn has_accounts(member: &Member, facts: &Facts) -> Result<bool, ClientError> {
    if facts.user_count > 0 || facts.role_count > 0 {
        return Ok(true);
    }
    Ok(users::names(member).await?.iter().any(|names| !names.is_empty()))
}
