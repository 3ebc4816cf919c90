//! The model: members with volumes, clusters that commit while most voters reach each other, and a
//! vault.

use super::steps::Progress;
use crate::decide::tests::member;
use crate::decide::{Confirmation, VaultState};
use crate::state::{Data, Disk, MemberState, Order, Peer, Promise, Server, Source};
use std::collections::BTreeMap;

/// A part of the protocol that is left out, to see the simulation fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The seed does not wait for the others' promises.
    NoPromise,
    /// A crash ends a promise.
    ForgottenPromise,
    /// The seed commits whatever has become of the vault since its decision.
    NoClaim,
    SilenceIsEmptiness,
    /// The vault is restored in place of a survivor.
    NoSurvivor,
    /// A cluster does not look whether the claim calls it lost.
    LostServesOn,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) state: MemberState,
    pub(super) is_up: bool,
    pub(super) partition: usize,
    pub(super) reaches_store: bool,
    pub(super) is_asking: bool,
    pub(super) progress: Progress,
    pub(super) confirmation: Confirmation,
}

/// What a cluster has committed.
#[derive(Default)]
pub(super) struct Cluster {
    /// Each write with its raft index and a unique value.
    pub(super) writes: Vec<(u64, u64)>,
    pub(super) revision: i64,
    pub(super) index: u64,
    pub(super) members: Vec<Peer>,
}

#[derive(Default)]
pub(super) struct World {
    /// The members of the installation. A further node is another one with the same vault.
    pub(super) size: usize,
    pub(super) nodes: Vec<Node>,
    pub(super) clusters: BTreeMap<u64, Cluster>,
    pub(super) vault: VaultState,
    /// The clusters that the claim calls lost.
    pub(super) lost_ids: Vec<u64>,
    /// A cluster whose members a person has called lost although they run. It may take writes.
    pub(super) mistaken_id: Option<u64>,
    pub(super) flaw: Option<Flaw>,
    pub(super) events: BTreeMap<&'static str, u64>,
    last_id: u64,
}

impl World {
    pub(super) fn new(size: usize, has_rival: bool, flaw: Option<Flaw>) -> World {
        let mut states = Vec::from_iter((0..size).map(|index| member(index, 0..size, "own")));
        states.extend(has_rival.then(|| member(size, size..size + 1, "other")));
        let nodes =
            states.into_iter().map(|state| Node { state, reaches_store: true, ..Node::default() });
        World { size, nodes: nodes.collect(), flaw, ..World::default() }
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn count(&mut self, event: &'static str) {
        *self.events.entry(event).or_default() += 1;
    }

    fn running(&self, index: usize) -> Option<&Data> {
        let state = &self.nodes[index].state;
        state.data().filter(|_| state.server != Server::Stopped)
    }

    /// Whether this node reaches most voters of a cluster.
    pub(super) fn reaches_quorum(&self, index: usize, cluster_id: u64) -> bool {
        let near = (0..self.nodes.len())
            .filter(|other| self.nodes[*other].partition == self.nodes[index].partition);
        let ids = Vec::from_iter(near.filter_map(|other| Some(self.running(other)?.member_id)));
        let voters = self.clusters[&cluster_id].members.iter().filter(|peer| !peer.is_learner);
        voters.clone().filter(|voter| ids.contains(&voter.id)).count() * 2 > voters.count()
    }

    /// The cluster in which this node's server gets new entries.
    pub(super) fn follows(&self, index: usize) -> Option<u64> {
        let data = self.running(index)?;
        let is_listed =
            self.clusters[&data.cluster_id].members.iter().any(|peer| peer.id == data.member_id);
        (is_listed && self.reaches_quorum(index, data.cluster_id)).then_some(data.cluster_id)
    }

    pub(super) fn catch_up(&mut self, index: usize) {
        if let Disk::Holds(data) = &mut self.nodes[index].state.disk {
            let cluster = &self.clusters[&data.cluster_id];
            (data.revision, data.applied_index) = (cluster.revision, cluster.index);
            data.members.clone_from(&cluster.members);
        }
    }

    /// The node's state page.
    pub(super) fn answer(&mut self, index: usize) -> MemberState {
        if self.follows(index).is_none() {
            return self.nodes[index].state.clone();
        }
        self.catch_up(index);
        let state = self.nodes[index].state.clone();
        let data = state.data().unwrap();
        let is_voter = data.voters().any(|voter| voter.id == data.member_id);
        MemberState { server: if is_voter { Server::Serving } else { Server::Running }, ..state }
    }

    /// Only this member learns that the write is committed. Half of all writes, like those of
    /// users, raise no revision.
    pub(super) fn write(&mut self, index: usize) {
        let Some(cluster_id) = self.follows(index) else { return };
        let (value, cluster) = (self.new_id(), self.clusters.get_mut(&cluster_id).unwrap());
        (cluster.revision, cluster.index) =
            (cluster.revision + i64::from(value % 2 == 0), cluster.index + 1);
        cluster.writes.push((cluster.index, value));
        self.catch_up(index);
    }

    /// Commits a change of the members if this node reaches a quorum. Raft has it take effect on a
    /// majority, so all that follow the leader learn of it.
    pub(super) fn change_members(
        &mut self,
        index: usize,
        cluster_id: u64,
        change: impl FnOnce(&mut Vec<Peer>),
    ) -> bool {
        if !self.reaches_quorum(index, cluster_id) {
            return false;
        }
        let followers = Vec::from_iter(
            (0..self.nodes.len()).filter(|other| self.follows(*other) == Some(cluster_id)),
        );
        let cluster = self.clusters.get_mut(&cluster_id).unwrap();
        cluster.index += 1;
        change(&mut cluster.members);
        followers.into_iter().for_each(|follower| self.catch_up(follower));
        true
    }

    pub(super) fn back_up(&mut self, index: usize) {
        let data = self.running(index).filter(|data| data.cluster_id == self.vault.cluster_id);
        if let Some(data) = data.filter(|_| self.nodes[index].reaches_store) {
            (self.vault.revision, self.vault.raft_index) =
                (self.vault.revision, self.vault.raft_index)
                    .max((data.revision, data.applied_index));
        }
    }

    /// The writes of a cluster up to a raft index.
    pub(super) fn history(&self, cluster_id: u64, index: u64) -> Vec<(u64, u64)> {
        let all = self.clusters.get(&cluster_id).into_iter().flat_map(|cluster| &cluster.writes);
        all.filter(|(written, _)| *written <= index).copied().collect()
    }

    /// Ends the node's process.
    pub(super) fn stop(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        (node.is_up, node.is_asking, node.progress, node.confirmation) = Default::default();
        (node.state.server, node.state.is_joining, node.state.compared_with) = Default::default();
    }

    pub(super) fn crash(&mut self, index: usize) {
        self.stop(index);
        if self.flaw == Some(Flaw::ForgottenPromise) {
            let record = &mut self.nodes[index].state.record;
            (record.promise, record.is_retired) = (None, false);
        }
    }

    pub(super) fn wipe(&mut self, index: usize) {
        self.stop(index);
        self.nodes[index].state = member(index, 0..self.size, "own");
    }

    pub(super) fn damage(&mut self, index: usize, is_partial: bool) {
        self.stop(index);
        if let Disk::Holds(data) = &mut self.nodes[index].state.disk {
            data.damage = Some("a torn page".to_owned());
            data.is_partial |= is_partial;
        }
    }

    pub(super) fn reconnect(&mut self) {
        self.nodes.iter_mut().for_each(|node| (node.partition, node.reaches_store) = (0, true));
    }

    /// `holdfast member recover`, by a person who calls only empty members lost, and only while
    /// no cluster serves that they could join.
    pub(super) fn order(&mut self, index: usize, source: Source) {
        let node = &self.nodes[index];
        let is_own = self.vault.installation.as_ref() == Some(&node.state.installation);
        if !is_own
            || !node.is_up
            || !matches!(node.progress, Progress::Idle | Progress::Surveying(_))
        {
            return;
        }
        let can_serve = self.nodes.iter().any(|node| node.state.usable().is_some());
        let lost = self
            .nodes
            .iter()
            .filter(|node| !can_serve && node.state.disk == Disk::Empty && !node.is_up);
        let (lost, number) = (lost.map(|node| node.state.name.clone()).collect(), self.new_id());
        let order = Some(Order { number, source, lost });
        let promise = Promise { lineage: self.vault.lineage.clone(), nonce: number, order };
        let node = &mut self.nodes[index];
        (node.state.record, node.progress, node.is_asking) =
            (node.state.retired(Some(promise)), Progress::Idle, false);
    }

    /// Whether all members of the vault's installation vote and serve, and all others ask.
    pub(super) fn is_healed(&mut self) -> bool {
        (0..self.nodes.len()).all(|index| {
            let state = self.answer(index);
            if self.vault.installation.as_ref() != Some(&state.installation) {
                return self.nodes[index].is_asking;
            }
            state.server == Server::Serving
                && state.usable().is_some_and(|data| data.members.len() == state.configured.len())
        })
    }
}
