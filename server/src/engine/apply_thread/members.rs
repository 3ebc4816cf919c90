//! Entries about the members and the cluster version.
//!
//! Invariants:
//! - Raft applies a membership change before the next entry is applied.
//! - The stored schema version is lowered only after a snapshot.

use std::sync::mpsc;
use std::time::Instant;

use holdfast_api::etcdserverpb::InternalRaftRequest;
use holdfast_core::buckets::META;
use holdfast_core::membership::{MemberChange, Refusal, Scope};
use holdfast_core::meta::STORAGE_VERSION;
use holdfast_core::raft::Entry;
use holdfast_core::raftpb::ConfChange;
use holdfast_core::request::EntryRequest;
use holdfast_core::versions::{EtcdVersion, V3_6};
use serde_json::json;
use tonic::Status;

use super::{ApplyEnd, ApplyState, ApplyThread};
use crate::engine::machine::Answer;
use crate::engine::raft_thread::Input;
use crate::grpc;
use crate::locks::{read, write};

impl ApplyThread {
    /// Applies member names, client URLs, the cluster version and downgrade settings.
    pub(super) fn apply_member_info(
        &mut self,
        request: &EntryRequest,
        scope: Scope,
        index: u64,
    ) -> Result<(), ApplyEnd> {
        let InternalRaftRequest {
            cluster_version_set: version,
            cluster_member_attr_set: attributes,
            downgrade_info_set: downgrade,
            ..
        } = &request.request;
        let failed = |source| ApplyEnd::Cluster { index, source };
        let mut changes = Vec::new();
        {
            let mut cluster = write(&self.cluster);
            if let Some(set) = attributes {
                let attributes = set.member_attributes.clone().unwrap_or_default();
                let (name, urls) = (&attributes.name, &attributes.client_urls);
                let stored = cluster.set_attributes(set.member_id, name, urls, scope);
                changes.extend(stored.map_err(failed)?);
            }
            if let Some(version) = version.as_ref().and_then(|set| set.ver.parse().ok()) {
                let set = cluster.set_version(version, scope).map_err(failed)?;
                self.snapshots.force(set.force_snapshot);
                if set.force_snapshot {
                    self.lowered_at = index;
                }
                changes.extend(set.changes);
            }
            if let Some(set) = downgrade {
                let target = set.enabled.then_some(set.ver.as_str());
                changes.extend(cluster.set_downgrade(target, scope));
            }
        }
        self.machine.store_changes(changes);
        self.waiters.answer(request.id, (Ok(Answer::Done), self.machine.store.revision()));
        Ok(())
    }

    /// Stores the version of the database's schema. It is lowered only when a saved snapshot covers
    /// the entry that asked for it, because an older server must not find that entry, or those
    /// before it, in the log.
    pub(super) fn set_storage_version(&mut self, version: EtcdVersion, state: &mut ApplyState) {
        let backend = self.machine.store.backend();
        let stored = backend.latest().get(META, STORAGE_VERSION).ok().flatten();
        let stored = stored.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok());
        let is_down = stored.is_some_and(|stored: EtcdVersion| version < stored);
        if is_down && self.snapshots.saved() < self.lowered_at {
            self.snapshots.force(true);
        } else if version < V3_6 {
            // 3.5 stores no schema version.
            backend.delete(META, STORAGE_VERSION);
        } else {
            let version = version.to_string().into_bytes();
            backend.put(META, STORAGE_VERSION, version.into());
        }
        state.due.get_or_insert_with(|| Instant::now() + self.commit_interval);
    }

    pub(super) fn change_members(
        &mut self,
        entry: &Entry,
        scope: Scope,
        state: &mut ApplyState,
    ) -> Result<(), ApplyEnd> {
        let index = entry.index;
        let change = ConfChange::decode(&entry.data)
            .map_err(|source| ApplyEnd::ConfChange { index, source })?;
        let outcome = write(&self.cluster).apply_conf_change(&change, scope);
        let outcome = outcome.map_err(|source| ApplyEnd::Cluster { index, source })?;
        self.machine.store_changes(outcome.changes);
        if let Ok(made) = &outcome.result {
            self.log_change(made, scope);
        }
        // Before raft knows a new member, so that its first message finds a link.
        if scope == Scope::Both {
            self.peers.follow(&read(&self.cluster));
        }
        let (answer, members) = mpsc::channel();
        let _ = self.raft.send(Input::MembersChanged(outcome.for_raft, answer));
        state.members = members.recv().ok().or(state.members.take());
        let result = outcome.result.map(|_| Answer::Done).map_err(to_status);
        self.waiters.answer(change.id, (result, self.machine.store.revision()));
        Ok(())
    }

    fn log_change(&self, change: &MemberChange, scope: Scope) {
        let (text, id) = match change {
            MemberChange::Promoted { id, forced: true } => {
                ("Forcibly apply member promotion request", *id)
            }
            MemberChange::Promoted { id, .. } if scope == Scope::Replayed => {
                ("ignore already promoted member", *id)
            }
            _ if scope == Scope::Replayed => return,
            MemberChange::Promoted { id, .. } => ("promoted member", *id),
            MemberChange::Added(member) => ("added member", member.id),
            MemberChange::Updated(member) => ("updated member", member.id),
            MemberChange::Removed { id, .. } => ("removed member", *id),
        };
        self.logger.info(text, &[("member-id", json!(format!("{id:x}")))]);
    }
}

pub(in crate::engine) fn to_status(refusal: Refusal) -> Status {
    Status::from(match refusal {
        Refusal::IdExists => grpc::Refusal::MemberExist,
        Refusal::PeerUrlExists => grpc::Refusal::PeerURLExist,
        Refusal::IdNotFound | Refusal::IdRemoved => grpc::Refusal::MemberNotFound,
        Refusal::NotLearner => grpc::Refusal::MemberNotLearner,
        Refusal::TooManyLearners => grpc::Refusal::TooManyLearners,
    })
}
