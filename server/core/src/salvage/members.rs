//! The members of the cluster at the end of the WAL. A restore replaces them, but `recover` asks
//! for them first, and only a member that is alone has committed all that it wrote.

use std::collections::BTreeMap;

use super::SalvageError;
use super::checkpoint::Checkpoint;
use super::log::{Kind, Log};
use crate::buckets::{CLUSTER, MEMBERS, SmallBuckets};
use crate::membership::{Member, MemberRequest};
use crate::raftpb::ConfChange;
use crate::rebuilt::CLUSTER_VERSION;

#[derive(Default)]
pub(super) struct Members {
    pub(super) all: BTreeMap<u64, Member>,
    /// The cluster's version.
    version: Option<String>,
}

impl Members {
    pub(super) fn read(log: &Log, since: Option<&Checkpoint>) -> Result<Members, SalvageError> {
        let stored = since.into_iter().flat_map(|checkpoint| checkpoint.small.entries(MEMBERS));
        let stored = stored.filter_map(|(_, json)| Member::from_json(json).ok());
        let version = since.and_then(|checkpoint| checkpoint.small.get(CLUSTER, CLUSTER_VERSION));
        let version = version.map(|text| String::from_utf8_lossy(text).into_owned());
        let mut members = Members { version, ..Members::default() };
        members.all.extend(stored.map(|member| (member.id, member)));
        let later = since.map_or(1, |checkpoint| checkpoint.index + 1)..=log.commit;
        for entry in log.entries().filter(|entry| later.contains(&entry.index)) {
            if entry.kind == Kind::ConfChange {
                members.change(&log.payload(entry)?);
            } else if entry.kind == Kind::MemberInfo {
                let request = log.request(entry)?.request;
                members.version =
                    request.cluster_version_set.map(|set| set.ver).or(members.version);
                if let Some(set) = request.cluster_member_attr_set
                    && let Some(member) = members.all.get_mut(&set.member_id)
                {
                    let attributes = set.member_attributes.unwrap_or_default();
                    (member.name, member.client_urls) = (attributes.name, attributes.client_urls);
                }
            }
        }
        Ok(members)
    }

    /// `None`: the change is refused.
    fn change(&mut self, payload: &[u8]) -> Option<()> {
        match MemberRequest::of(&ConfChange::decode(payload).ok()?).ok()? {
            MemberRequest::Add(new) | MemberRequest::Update(new)
                if self.all.values().any(|member| member.peer_urls == new.peer_urls) =>
            {
                return None;
            }
            MemberRequest::Add(new) => drop(self.all.insert(new.id, new)),
            MemberRequest::Update(new) => self.all.get_mut(&new.id)?.peer_urls = new.peer_urls,
            MemberRequest::Promote(id) => self.all.get_mut(&id)?.is_learner = false,
            MemberRequest::Remove(id) => drop(self.all.remove(&id)?),
        }
        Some(())
    }

    /// Whether the WAL's member is the only voter. Raft's own list counts first, because the
    /// database of a restored etcd 3.4 or 3.5 can have the members of its old cluster.
    pub(super) fn is_alone(&self, log: &Log) -> bool {
        let changed = log.entries().rfind(|entry| entry.kind == Kind::ConfChange);
        let is_current = changed.is_none_or(|entry| entry.index <= log.last_snapshot.index);
        let stored = self.all.values().filter(|member| !member.is_learner);
        let voters = match &log.last_snapshot.conf_state {
            Some(state) if is_current => state.voters.clone(),
            _ => stored.map(|member| member.id).collect(),
        };
        log.metadata.is_some_and(|ids| voters == [ids.node_id])
    }

    pub(super) fn store(&self, small: &mut SmallBuckets) {
        let entry = |member: &Member| (crate::ids::hex(member.id).into_bytes(), member.to_json());
        *small.create(MEMBERS) = self.all.values().map(entry).collect();
        if let Some(version) = self.version.clone() {
            small.put(CLUSTER, CLUSTER_VERSION, version);
        }
    }
}
