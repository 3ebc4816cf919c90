//! Collects the facts about a snapshot's source that are known before its records are stored.
//!
//! An endpoint is named without credentials. The vault adds counts and digests of the records; the
//! second pass adds HashKV and the keys of encrypted values.

use crate::etcd::member::Choice;
use crate::etcd::stream::Received;
use holdfast_core::database::DatabaseFacts;
use holdfast_core::versions::{V3_5, is_before};
use holdfast_policies::duration;
use holdfast_vault::proto::{Facts, Member};

/// The rule by which tombstones count as alive, as docs/internals/format.md names it.
const TOMBSTONE_RULE: &str = "keep-at-c";

/// Facts about the stream, which are needed after its spool was handed on.
#[derive(Default)]
pub(super) struct StreamFacts {
    pub(super) bytes: u64,
    pub(super) sha256: [u8; 32],
    pub(super) storage_version: String,
    pub(super) milliseconds: i64,
    pub(super) taken_ms: i64,
}

/// Facts about the source's database.
pub(super) struct DatabaseCounts<'a> {
    pub(super) database: &'a DatabaseFacts,
    /// The compaction revision for which the live records were found; -1: none.
    pub(super) compact_revision: i64,
    pub(super) key_count: u64,
    pub(super) source_bytes: u64,
}

impl StreamFacts {
    pub(super) fn of(received: &Received) -> StreamFacts {
        StreamFacts {
            bytes: received.spool.size_bytes() + received.sha256.len() as u64,
            sha256: received.sha256,
            storage_version: received.storage_version.clone(),
            milliseconds: duration::millis(received.elapsed),
            taken_ms: received.answered_ms,
        }
    }
}

/// Puts the facts together.
pub(super) fn facts(choice: &Choice, counted: &DatabaseCounts<'_>, stream: &StreamFacts) -> Facts {
    let answer = &choice.status;
    let mut stored = of_database(counted, stream);
    // etcd 3.4 saves its index only with some entries and at its own raft snapshots, so the files
    // of equal members can be far apart, which would look like a rollback. The stream has all that
    // the member had applied before.
    if is_before(&answer.version, V3_5) {
        stored.raft_index = stored.raft_index.max(answer.applied_index);
    }
    Facts {
        etcd_cluster_id: answer.cluster_id,
        etcd_member_id: answer.member_id,
        endpoint: choice.endpoint.clone(),
        server_version: answer.version.clone(),
        quota_bytes: answer.quota_bytes,
        ..stored
    }
}

/// The facts that need no member.
pub(super) fn of_database(counted: &DatabaseCounts<'_>, stream: &StreamFacts) -> Facts {
    let database = counted.database;
    let meta = &database.meta;
    let storage_version = match &meta.storage_version {
        Some(version) => version.clone(),
        None => stream.storage_version.clone(),
    };
    Facts {
        revision: database.revision,
        last_record_revision: database.key.last.map_or(0, |last| last.main),
        scheduled_compact_revision: meta.marks.scheduled.unwrap_or(-1),
        finished_compact_revision: meta.marks.finished.unwrap_or(-1),
        compact_revision: counted.compact_revision,
        tombstone_rule: TOMBSTONE_RULE.to_owned(),
        raft_index: meta.consistent_index,
        raft_term: meta.term,
        key_count: counted.key_count,
        source_bytes: counted.source_bytes,
        cluster_version: database.cluster_version.clone().unwrap_or_default(),
        storage_version,
        taken_ms: stream.taken_ms,
        stream_ms: stream.milliseconds,
        stream_sha256: stream.sha256.to_vec().into(),
        lease_count: database.leases,
        user_count: database.users,
        role_count: database.roles,
        auth_enabled: database.auth_enabled,
        unknown_buckets: database.unknown_buckets.clone(),
        alarms: database
            .alarms
            .iter()
            .map(|alarm| format!("{} on member {:x}", alarm.name(), alarm.member_id))
            .collect(),
        members: members(database),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Facts::default()
    }
}

fn members(database: &DatabaseFacts) -> Vec<Member> {
    let members = database.members.iter();
    members
        .map(|member| Member {
            member_id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
            learner: member.is_learner,
        })
        .collect()
}
