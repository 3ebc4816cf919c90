//! Takes a member's surveys and steps in the model, one read or write at a time, and checks what
//! must always hold.

use super::world::{Cluster, Flaw, World};
use crate::decide::tests::member;
use crate::decide::{Joining, Seeding, Step, VaultState, View, decide};
use crate::state::{Data, Disk, Peer, Promise, Record, Server, Source};
use std::collections::BTreeMap;

/// What a member's process does next.
#[derive(Default)]
pub(super) enum Progress {
    #[default]
    Idle,
    Surveying(Box<View>),
    Decided(Step),
    /// It replaces its files, then writes its record, and then starts the learner if it has one.
    Replacing(Disk, Record, Option<Data>),
    Recording(Record, Option<Data>),
    Learning(Data),
}

impl World {
    pub(super) fn advance(&mut self, index: usize) -> Result<(), String> {
        let node = &mut self.nodes[index];
        node.is_up = true;
        self.nodes[index].progress = match std::mem::take(&mut node.progress) {
            Progress::Idle => {
                self.promote(index);
                self.keep_claim(index);
                let (own, others) = (self.answer(index), BTreeMap::new());
                Progress::Surveying(View { own, others, vault: None, asks_first: false }.into())
            }
            Progress::Surveying(view) => self.survey(index, view),
            Progress::Decided(step) => self.take(index, step)?,
            Progress::Replacing(disk, record, learner) => {
                (node.state.disk, node.state.compared_with) = (disk, None);
                Progress::Recording(record, learner)
            }
            Progress::Recording(record, learner) => {
                node.state.record = record;
                learner.map_or(Progress::Idle, Progress::Learning)
            }
            Progress::Learning(data) => {
                let state = &mut node.state;
                (state.disk, state.server, state.is_joining) =
                    (Disk::Holds(data), Server::Running, true);
                Progress::Idle
            }
        };
        // Even while the vault's cluster is down, no other one may take a write.
        match (0..self.nodes.len())
            .filter_map(|index| self.follows(index))
            .find(|id| *id != self.vault.cluster_id && Some(*id) != self.mistaken_id)
        {
            Some(id) => {
                Err(format!("two clusters: {id} takes writes beside {}", self.vault.cluster_id))
            }
            None => Ok(()),
        }
    }

    fn survey(&mut self, index: usize, mut view: Box<View>) -> Progress {
        if let Some(name) = view.unasked().into_keys().next() {
            let other = self.nodes.iter().position(|node| node.state.name == name).unwrap();
            let mut answer = if self.nodes[other].is_up
                && self.nodes[other].partition == self.nodes[index].partition
            {
                Ok(self.answer(other))
            } else if self.flaw == Some(Flaw::SilenceIsEmptiness) {
                Ok(member(other, 0..self.size, "own"))
            } else {
                Err(String::new())
            };
            if let (Ok(state), Some(promise)) = (&mut answer, &view.own.record.promise)
                && (self.flaw == Some(Flaw::NoPromise)
                    || self.flaw == Some(Flaw::SilenceIsEmptiness) && state.disk == Disk::Empty)
            {
                state.record.promise = Some(Promise { order: None, ..promise.clone() });
                (state.server, state.compared_with) =
                    (Server::Stopped, view.own.compared_with.clone());
            }
            view.others.insert(name, answer);
            return Progress::Surveying(view);
        }
        let (step, node) = (decide(&view), &mut self.nodes[index]);
        if step == Step::ReadVault {
            assert!(view.vault.is_none());
            view.vault = Some(node.reaches_store.then(|| self.vault.clone()).ok_or(String::new()));
            return Progress::Surveying(view);
        }
        node.is_asking = matches!(step, Step::Ask(_));
        if node.confirmation.allows(&view, &step) {
            Progress::Decided(step)
        } else {
            Progress::Idle
        }
    }

    fn take(&mut self, index: usize, step: Step) -> Result<Progress, String> {
        let (nonce, reaches_store) = (self.new_id(), self.nodes[index].reaches_store);
        let state = &mut self.nodes[index].state;
        match step {
            Step::Wait(text) | Step::Ask(text) => state.activity = text,
            Step::Start => state.server = Server::Running,
            Step::Stop => self.stop(index),
            Step::Retire(_) => state.record = state.retired(None),
            Step::Promise(lineage) => {
                state.record = state.retired(Some(Promise { lineage, nonce, order: None }));
            }
            Step::Remove(id) => {
                self.change_members(index, self.vault.cluster_id, |members| {
                    members.retain(|peer| peer.id != id);
                });
            }
            Step::Join(joining) => return Ok(self.join(index, &joining)),
            Step::Compare if reaches_store => {
                state.compared_with = Some((self.vault.lineage.clone(), self.vault.revision));
            }
            Step::Seed(seeding) if reaches_store => return self.seed(index, &seeding),
            Step::Compare | Step::Seed(_) | Step::ReadVault | Step::Serve | Step::Idle => {}
        }
        Ok(Progress::Idle)
    }

    fn entry(&mut self, index: usize, is_learner: bool) -> Peer {
        let (id, state) = (self.new_id(), &self.nodes[index].state);
        let peer_urls = vec![state.configured[&state.name].clone()];
        Peer { id, name: state.name.clone(), peer_urls, is_learner }
    }

    fn join(&mut self, index: usize, joining: &Joining) -> Progress {
        let (cluster_id, state) = (joining.cluster_id, &self.nodes[index].state);
        assert_eq!(state.server, Server::Stopped);
        let record = state.entered(cluster_id, &joining.record.replaced_ids);
        if joining.keeps_data {
            return Progress::Recording(record, state.data().cloned());
        }
        let is_refused = self.clusters[&cluster_id]
            .members
            .iter()
            .any(|peer| peer.is_learner || state.is_at(peer));
        let entry = self.entry(index, true);
        let data = Data { cluster_id, member_id: entry.id, ..Data::default() };
        if is_refused || !self.change_members(index, cluster_id, |members| members.push(entry)) {
            return Progress::Idle;
        }
        Progress::Replacing(Disk::Empty, record, Some(data))
    }

    /// The end of a join, which fails without a quorum.
    fn promote(&mut self, index: usize) {
        let is_joining = std::mem::take(&mut self.nodes[index].state.is_joining);
        if let Some(cluster_id) = self.follows(index).filter(|_| is_joining) {
            let id = self.nodes[index].state.data().unwrap().member_id;
            self.change_members(index, cluster_id, |members| {
                members.iter_mut().for_each(|peer| peer.is_learner &= peer.id != id);
            });
            self.count("joined");
        }
    }

    /// The leader, here the first member that follows, ends a cluster that was declared lost.
    fn keep_claim(&mut self, index: usize) {
        if let Some(id) = self.follows(index).filter(|id| self.lost_ids.contains(id))
            && (0..index).all(|other| self.follows(other) != Some(id))
            && self.nodes[index].reaches_store
            && self.flaw != Some(Flaw::LostServesOn)
        {
            self.nodes[index].state.record.replaced_ids = vec![id];
        }
    }

    fn seed(&mut self, index: usize, seeding: &Seeding) -> Result<Progress, String> {
        if seeding.vault.0 != self.vault.lineage && self.flaw != Some(Flaw::NoClaim) {
            self.count("lost the race for the claim");
            return Ok(Progress::Idle);
        }
        let (own, old) = (self.nodes[index].state.clone(), self.vault.cluster_id);
        let (event, writes) = match (seeding.source, own.data()) {
            (Source::Survivor, Some(data)) if self.flaw != Some(Flaw::NoSurvivor) => {
                ("continued a survivor", self.history(data.cluster_id, data.applied_index))
            }
            (Source::Revision(_), _) => ("went back", Vec::new()),
            _ if self.vault.has_data => ("restored", self.history(old, self.vault.raft_index)),
            _ => ("founded", Vec::new()),
        };
        self.count(event);
        let reached = own
            .data()
            .filter(|_| seeding.source == Source::Survivor)
            .map_or(seeding.vault.1, |data| data.revision);
        let disks = self.nodes.iter().filter_map(|node| node.state.data());
        let newest = disks
            .filter(|data| data.cluster_id == old && (!data.is_partial || data.revision > reached))
            .map(|data| data.applied_index)
            .fold(self.vault.raft_index, u64::max);
        if !seeding.is_chosen && !writes.starts_with(&self.history(old, newest)) {
            return Err(format!("a write is lost: {event}, but index {newest} exists"));
        }
        let (cluster_id, entry) = (self.new_id(), self.entry(index, false));
        let revision = seeding.highest_revision.max(seeding.vault.1) + 1_000;
        let writes = writes.into_iter().map(|(_, value)| (0, value)).collect();
        let (member_id, members) = (entry.id, vec![entry]);
        self.clusters
            .insert(cluster_id, Cluster { writes, revision, index: 0, members: members.clone() });
        self.lost_ids.extend(seeding.has_lost_members.then_some(old));
        self.vault = VaultState {
            lineage: cluster_id.to_string(),
            has_data: true,
            cluster_id,
            revision,
            installation: Some(own.installation.clone()),
            replaced_ids: seeding.replaced_ids.clone(),
            members: own.configured.clone(),
            ..VaultState::default()
        };
        let data = Data { cluster_id, member_id, revision, members, ..Data::default() };
        Ok(Progress::Replacing(
            Disk::Holds(data),
            own.entered(cluster_id, &seeding.replaced_ids),
            None,
        ))
    }
}
