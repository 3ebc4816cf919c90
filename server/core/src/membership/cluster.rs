//! The applied state of the cluster: members, removed ids, version, downgrade.
//!
//! It has two member lists, because after a restart some entries are applied to one of them only.
//! The *stored* list is in the buckets `members`, `members_removed` and `cluster`, and reflects the
//! entries up to the database's consistent index. The *replayed* list starts with the v2 store of
//! the last .snap file; a restart applies all later entries to it again. An entry that the database
//! already contains changes only the replayed list, and is checked against that list. So raft gets
//! the same result for each conf change as the first time.
//!
//! Invariant (see [`Cluster::check_invariants`]): each list is a valid
//! [`Roster`](super::roster::Roster).

use super::Member;
use super::change::MemberRequest;
use super::outcome::{ClusterError, ConfChangeOutcome, MemberChange, VersionChange};
use super::roster::{Refusal, Roster};
use super::stored::{self, Downgrade};
use crate::buckets::SmallBuckets;
use crate::change::BucketChange;
use crate::ids;
use crate::meta::ConfState;
use crate::raftpb::ConfChange;
use crate::v2store::V2Membership;
use crate::versions::{EtcdVersion, V3_5};

/// The default maximum number of learners in a cluster.
pub const MAX_LEARNERS: usize = 1;

/// Which member lists an entry changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Both, because the database doesn't contain the entry yet.
    Both,
    /// Only the replayed list: the entry's index is not above the database's consistent index.
    Replayed,
}

/// Settings that don't change while the server runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterConfig {
    /// The local member.
    pub local_id: u64,
    /// Its cluster.
    pub cluster_id: u64,
    /// This server's version.
    pub server_version: EtcdVersion,
    /// See [`MAX_LEARNERS`].
    pub max_learners: usize,
}

/// The applied state of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    config: ClusterConfig,
    stored: Roster,
    replayed: Roster,
    version: Option<EtcdVersion>,
    downgrade: Downgrade,
}

impl Cluster {
    /// Reads the stored list from the database's buckets. `replayed` is the membership in the .snap
    /// file, `None` without one. The second value has changes for the database that repair a defect
    /// of 3.5: a promotion that is in the snapshot but not in the database (upstream logs `Syncing
    /// member in v3store`).
    ///
    /// # Errors
    /// [`ClusterError::Stored`], [`ClusterError::ServerTooOld`].
    pub fn load(
        config: ClusterConfig,
        small: &SmallBuckets,
        replayed: Option<&V2Membership>,
    ) -> Result<(Self, Vec<BucketChange>), ClusterError> {
        let mut cluster = Cluster {
            config,
            stored: stored::read_roster(small)?,
            replayed: replayed.map(Roster::of_v2).unwrap_or_default(),
            version: stored::read_version(small)?,
            downgrade: stored::read_downgrade(small)?,
        };
        if let Some(version) = cluster.version {
            cluster.check_version(version)?;
        }
        let repairs = cluster.repair_promotions();
        Ok((cluster, repairs))
    }

    /// A cluster that is being founded or joined: no entry has been applied.
    pub fn new(config: ClusterConfig) -> Self {
        Cluster {
            config,
            stored: Roster::default(),
            replayed: Roster::default(),
            version: None,
            downgrade: Downgrade::default(),
        }
    }

    /// The cluster's id.
    pub fn id(&self) -> u64 {
        self.config.cluster_id
    }

    /// The local member's id.
    pub fn local_id(&self) -> u64 {
        self.config.local_id
    }

    /// Members by ascending id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.stored.members.values()
    }

    /// Members with a vote, by ascending id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| !member.is_learner)
    }

    /// The member with this id.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.stored.members.get(&id)
    }

    /// The ids of removed members.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        self.stored.removed.iter().copied()
    }

    /// Whether the local member is a learner.
    pub fn is_local_learner(&self) -> bool {
        self.member(self.config.local_id).is_some_and(|member| member.is_learner)
    }

    /// The cluster version; `None` until the first leader has set it.
    pub fn version(&self) -> Option<EtcdVersion> {
        self.version
    }

    /// The downgrade, running or not.
    pub fn downgrade(&self) -> &Downgrade {
        &self.downgrade
    }

    /// Voters and learners, for `meta/confState`, .snap files and snapshot records in the WAL.
    pub fn conf_state(&self) -> ConfState {
        let ids = |learners| {
            self.members().filter(move |it| it.is_learner == learners).map(|it| it.id).collect()
        };
        ConfState { voters: ids(false), learners: ids(true), ..ConfState::default() }
    }

    /// The membership for a .snap file; see [`crate::v2store::encode_membership`].
    pub fn to_v2(&self) -> V2Membership {
        V2Membership {
            members: self.members().cloned().collect(),
            removed: self.stored.removed.iter().map(|id| ids::hex(*id)).collect(),
            cluster_version: self.version.map(|version| version.to_string()),
        }
    }

    /// Applies a committed conf change.
    ///
    /// # Errors
    /// [`ClusterError::Request`]: the member must stop.
    pub fn apply_conf_change(
        &mut self,
        change: &ConfChange,
        scope: Scope,
    ) -> Result<ConfChangeOutcome, ClusterError> {
        let scope = if self.is_stored_ahead(change) { Scope::Replayed } else { scope };
        let roster = if scope == Scope::Both { &self.stored } else { &self.replayed };
        let request = match MemberRequest::of(change) {
            // Upstream checks the id before it parses the context.
            Err(_) if roster.removed.contains(&change.node_id) => Err(Refusal::IdRemoved),
            read => roster.check_request(&read?, self.config.max_learners),
        };
        match request {
            Err(refusal) => {
                let for_raft = ConfChange { node_id: 0, ..change.clone() };
                Ok(ConfChangeOutcome { for_raft, result: Err(refusal), changes: Vec::new() })
            }
            Ok(request) => {
                let (made, changes) = self.apply_request(request, scope);
                assert!(self.check_invariants().is_none(), "{:?}", self.check_invariants());
                Ok(ConfChangeOutcome { for_raft: change.clone(), result: Ok(made), changes })
            }
        }
    }

    /// etcd 3.4 saves its consistent index only with a write of keys, so its database may contain a
    /// change above that index. It judges changes by the replayed list.
    fn is_stored_ahead(&self, change: &ConfChange) -> bool {
        self.version.is_some_and(|version| version < V3_5)
            && MemberRequest::of(change).is_ok_and(|request| {
                [&self.stored, &self.replayed]
                    .iter()
                    .any(|roster| roster.check_request(&request, self.config.max_learners).is_err())
            })
    }

    /// Checks whether a change would be accepted if it were applied now.
    ///
    /// # Errors
    /// [`Refusal`].
    pub fn check(&self, request: &MemberRequest) -> Result<(), Refusal> {
        self.stored.check_request(request, self.config.max_learners).map(|_| ())
    }

    /// Sets the name and client URLs that a member publishes. Does nothing for a removed member.
    ///
    /// # Errors
    /// [`ClusterError::UnknownMember`]: the member must stop.
    pub fn set_attributes(
        &mut self,
        id: u64,
        name: &str,
        client_urls: &[String],
        scope: Scope,
    ) -> Result<Vec<BucketChange>, ClusterError> {
        let set = |member: &mut Member| {
            name.clone_into(&mut member.name);
            client_urls.clone_into(&mut member.client_urls);
        };
        if let Some(member) = self.replayed.members.get_mut(&id) {
            set(member);
        }
        if scope == Scope::Replayed {
            return Ok(Vec::new());
        }
        match self.stored.members.get_mut(&id) {
            Some(member) => {
                set(member);
                Ok(vec![stored::put_member(member)])
            }
            None if self.stored.removed.contains(&id) => Ok(Vec::new()),
            None => Err(ClusterError::UnknownMember { id }),
        }
    }

    /// Sets the cluster version, which the leader determines.
    ///
    /// # Errors
    /// [`ClusterError::ServerTooOld`]: the member must stop.
    pub fn set_version(
        &mut self,
        version: EtcdVersion,
        scope: Scope,
    ) -> Result<VersionChange, ClusterError> {
        let from = self.version;
        if scope == Scope::Replayed {
            return Ok(VersionChange { from, force_snapshot: false, changes: Vec::new() });
        }
        self.check_version(version)?;
        self.version = Some(version);
        let force_snapshot = from.is_some_and(|from| version < from);
        let changes = vec![stored::put_version(version)];
        Ok(VersionChange { from, force_snapshot, changes })
    }

    /// Starts a downgrade to the target's version, or ends it (`None`).
    pub fn set_downgrade(&mut self, target: Option<&str>, scope: Scope) -> Vec<BucketChange> {
        if scope == Scope::Replayed {
            return Vec::new();
        }
        let target_version = target.unwrap_or_default().to_owned();
        self.downgrade = Downgrade { target_version, enabled: target.is_some() };
        vec![stored::put_downgrade(&self.downgrade)]
    }

    /// The first violated invariant, if any.
    pub fn check_invariants(&self) -> Option<&'static str> {
        [&self.stored, &self.replayed].into_iter().find_map(Roster::check_invariants)
    }

    fn check_version(&self, cluster: EtcdVersion) -> Result<(), ClusterError> {
        let server = self.config.server_version;
        if server < cluster {
            return Err(ClusterError::ServerTooOld { server, cluster });
        }
        Ok(())
    }

    fn apply_request(
        &mut self,
        request: MemberRequest,
        scope: Scope,
    ) -> (MemberChange, Vec<BucketChange>) {
        self.replayed.apply(&request);
        let mut changes = Vec::new();
        let mut forced = false;
        match &request {
            MemberRequest::Promote(id) if scope == Scope::Replayed => {
                if let Some(member) = self.stored.members.get_mut(id).filter(|it| it.is_learner) {
                    (member.is_learner, forced) = (false, true);
                    changes.push(stored::put_member(member));
                }
            }
            _ if scope == Scope::Replayed => {}
            MemberRequest::Remove(id) => {
                self.stored.apply(&request);
                changes.extend(stored::remove_member(*id));
            }
            MemberRequest::Add(Member { id, .. })
            | MemberRequest::Update(Member { id, .. })
            | MemberRequest::Promote(id) => {
                self.stored.apply(&request);
                changes.extend(self.stored.members.get(id).map(stored::put_member));
            }
        }
        let made = match request {
            MemberRequest::Add(member) => MemberChange::Added(member),
            MemberRequest::Promote(id) => MemberChange::Promoted { id, forced },
            MemberRequest::Update(member) => MemberChange::Updated(member),
            MemberRequest::Remove(id) => {
                MemberChange::Removed { id, is_local: id == self.config.local_id }
            }
        };
        (made, changes)
    }

    fn repair_promotions(&mut self) -> Vec<BucketChange> {
        let voters = self.replayed.members.values().filter(|member| !member.is_learner);
        let mut changes = Vec::new();
        for Member { id, .. } in voters {
            if let Some(member) = self.stored.members.get_mut(id).filter(|it| it.is_learner) {
                member.is_learner = false;
                changes.push(stored::put_member(member));
            }
        }
        changes
    }
}
