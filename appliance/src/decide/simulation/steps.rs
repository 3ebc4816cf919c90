//! Takes a member's surveys and steps in the model, one read or write at a time, and checks what
//! must always hold.

use super::raft::{Change, Log, auth_revision, users, values};
use super::world::{Flaw, IS_TRACED, SITE, World};
use crate::decide::tests::member;
use crate::decide::{
    Foundation, History, Joining, OwnUsers, Silence, Step, StoredUsers, Unproven, VaultState, View,
    decide,
};
use crate::state::{
    Comparison, Data, Disk, MemberState, Peer, Promise, Record, Server, Source, Start,
};
use std::collections::BTreeMap;

/// What a member's process does next.
#[derive(Default)]
pub(super) enum Progress {
    #[default]
    Idle,
    Surveying(Box<View>),
    Decided(Step),
    /// It replaces its files, then writes its record, and then starts the learner if it has one.
    Replacing(Disk, Box<Log>, Record, Option<Data>),
    Recording(Record, Option<Data>),
    Learning(Data),
}

impl World {
    pub(super) fn advance(&mut self, index: usize) -> Result<(), String> {
        if !std::mem::replace(&mut self.nodes[index].is_up, true) {
            self.nodes[index].state.process_id = self.new_id();
            self.nodes[index].owed = Some((
                self.vault.cluster_id,
                values(&self.stored, false),
                self.stored_users.clone(),
            ));
        }
        let node = &mut self.nodes[index];
        self.nodes[index].progress = match std::mem::take(&mut node.progress) {
            Progress::Idle => {
                self.promote(index);
                self.keep_claim(index);
                self.check_history(index);
                let (own, others, history) =
                    (self.answer(index), BTreeMap::new(), self.nodes[index].history);
                Progress::Surveying(
                    View { own, others, vault: None, history, asks_first: false }.into(),
                )
            }
            Progress::Surveying(view) => self.survey(index, view)?,
            Progress::Decided(step) => self.take(index, step)?,
            Progress::Replacing(disk, log, record, learner) => {
                (node.state.disk, node.log, node.state.compared_with) = (disk, *log, None);
                Progress::Recording(record, learner)
            }
            Progress::Recording(record, learner) => {
                node.state.record = record;
                learner.map_or(Progress::Idle, Progress::Learning)
            }
            Progress::Learning(data) => {
                (node.state.disk, node.state.is_joining) = (Disk::Holds(data), true);
                self.start(index);
                Progress::Idle
            }
        };
        self.check_one_cluster()
    }

    /// Even while the vault's cluster is down, no other one may take a write. Old volumes may,
    /// until the store answers.
    fn check_one_cluster(&self) -> Result<(), String> {
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(id) = self.follows(index).filter(|id| *id != self.vault.cluster_id) else {
                continue;
            };
            let mut quorum = self.nodes.iter().filter(|other| other.leader == node.leader);
            let is_unchecked = quorum.any(|other| other.state.record.unchecked.is_some());
            if !(self.given_up.contains(&id) || is_unchecked && self.has_had("set back")) {
                return Err(format!(
                    "two clusters: {id} takes writes beside {}",
                    self.vault.cluster_id
                ));
            }
        }
        Ok(())
    }

    /// For a moment at which every member has had the time to ask the others.
    pub(super) fn check_ready_members(&mut self) -> Result<(), String> {
        let mut ready = self.in_use();
        ready.retain(|index| self.nodes[*index].state.is_ready && self.follows(*index).is_some());
        for (one, other) in
            ready.iter().flat_map(|one| ready.iter().map(move |other| (*one, *other)))
        {
            if self.is_near(one, other) && self.content(one) != self.content(other) {
                return Err(format!("ready members differ: {one} and {other}"));
            }
        }
        Ok(())
    }

    /// For a member that is ready, and counts as checked.
    fn check_floor(&mut self, index: usize) -> Result<(), String> {
        let (keys, node) = (self.keys(index), &self.nodes[index]);
        let cluster_id = node.state.data().map(|data| data.cluster_id);
        let owed = node.owed.as_ref().filter(|(id, ..)| Some(*id) == cluster_id);
        let Some((_, owed_keys, owed_users)) = owed else { return Ok(()) };
        for (own, owed) in [(keys, owed_keys), (users(node.log.committed()), owed_users)] {
            if !own.starts_with(owed) {
                return Err(format!(
                    "old data serves: {index} has {own:?}, and the vault had {owed:?}"
                ));
            }
        }
        Ok(())
    }

    /// Without old volumes, nobody has old data. Only the log's writer can prove that after a
    /// compaction, and only the snapshot's source after a change of users.
    fn check_retirement(&mut self, view: &View, reason: &str) -> Result<(), String> {
        if !reason.starts_with("it has started") || self.has_had("set back") {
            return Ok(());
        }
        self.count("stopped for want of a witness");
        let lacks_witness = |unproven: Unproven| {
            let start = view.own.record.unchecked.unwrap_or_default();
            let is_source =
                |member: &MemberState| (unproven.users.source, member.process_id) == self.source;
            start.revision < unproven.revision
                && view
                    .serving()
                    .all(|(member, _)| member.epoch.is_none() || member.epoch != unproven.epoch)
                || !unproven.users.were_in(start, false)
                    && !view.serving().any(|(member, _)| is_source(member))
        };
        match view.history {
            Some(History::Continues(unproven)) if lacks_witness(unproven) => Ok(()),
            _ => Err(format!("a sound member stops: {reason}")),
        }
    }

    fn find(&self, index: usize, name: &str) -> Option<usize> {
        let other = self.site(index).find(|other| self.nodes[*other].state.name == name)?;
        (self.nodes[other].is_up && self.is_near(index, other)).then_some(other)
    }

    fn survey(&mut self, index: usize, mut view: Box<View>) -> Result<Progress, String> {
        if let Some(name) = view.unasked().into_keys().next() {
            let mut answer = match self.find(index, &name) {
                Some(other) => Ok(self.answer(other)),
                None if self.flaw == Some(Flaw::SilenceIsEmptiness) => {
                    Ok(member(name[1..].parse().unwrap(), 0..self.size, "own"))
                }
                None => Err(Silence::default()),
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
            return Ok(Progress::Surveying(view));
        }
        let (step, node) = (decide(&view), &mut self.nodes[index]);
        if step == Step::ReadVault {
            assert!(view.vault.is_none());
            view.vault = Some(node.reaches_store.then(|| self.vault.clone()).ok_or(String::new()));
            if node.reaches_store && node.state.server == Server::Stopped {
                node.state.floor = Some((self.vault.cluster_id, self.vault.position()));
            }
            return Ok(Progress::Surveying(view));
        }
        node.is_asking = matches!(step, Step::Ask(_) | Step::Diverged(_));
        if !node.confirmation.allows(&view, &step) {
            return Ok(Progress::Idle);
        }
        if let Step::Retire(reason) = step {
            self.check_retirement(&view, reason)?;
        }
        Ok(Progress::Decided(step))
    }

    fn take(&mut self, index: usize, step: Step) -> Result<Progress, String> {
        if *IS_TRACED {
            let own = values(self.nodes[index].log.committed(), true);
            let stored = (values(&self.stored, false), &self.stored_users);
            println!("{index} has {own:?}, the vault {stored:?}: {step:?}");
        }
        let (nonce, reaches_store) = (self.new_id(), self.nodes[index].reaches_store);
        let state = &mut self.nodes[index].state;
        if !matches!(step, Step::Checked(_) | Step::Unchecked(_) | Step::CompareWith(_)) {
            state.is_ready = matches!(step, Step::Serve(_));
        }
        match step {
            Step::Wait(text) => state.activity = text,
            Step::Ask(text) => (state.activity, state.has_majority) = (text, false),
            Step::Diverged(_) => (state.record.has_diverged, state.has_majority) = (true, false),
            Step::Serve(checked) => {
                state.record.has_diverged = false;
                state.has_majority = true;
                state.last_checked = checked.unwrap_or(state.last_checked);
                if state.record.unchecked.is_none() {
                    self.check_floor(index)?;
                }
            }
            Step::Start(start) => {
                state.last_checked = start;
                state.record.unchecked = (self.flaw != Some(Flaw::NoFloor)).then_some(start);
                self.start(index);
            }
            Step::Unchecked(start) => self.record_start(index, Some(start)),
            Step::Checked(processes) => {
                state.checked_with = processes;
                self.record_start(index, None);
            }
            Step::CompareWith(name) => self.compare_with(index, &name),
            Step::Stop => self.stop(index),
            Step::Retire(_) => state.record = state.retired(None),
            Step::Promise(timeline) => {
                state.record = state.retired(Some(Promise { timeline, nonce, order: None }));
            }
            Step::Remove(id) => {
                self.change_members(index, None, |members| {
                    let count = members.len();
                    members.retain(|peer| peer.id != id);
                    members.len() < count
                });
            }
            Step::Join(joining) => return Ok(self.join(index, &joining)),
            Step::Compare if reaches_store => self.compare_with_vault(index),
            Step::Found(foundation) if reaches_store => return self.found(index, &foundation),
            Step::Compare | Step::Found(_) | Step::ReadVault | Step::Idle => {}
        }
        Ok(Progress::Idle)
    }

    fn record_start(&mut self, index: usize, unchecked: Option<Start>) {
        let node = &mut self.nodes[index];
        node.state.set_unchecked(unchecked);
        node.history = node.history.filter(|_| unchecked.is_some());
    }

    fn start(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        (node.state.server, node.state.floor) = (Server::Running, None);
        if let Disk::Holds(data) = &mut node.state.disk {
            node.log.describe(data, false);
        }
        self.elect();
    }

    fn compare_with(&mut self, index: usize, name: &str) {
        let Some(other) = self.find(index, name) else { return };
        if self.follows(index).and(self.follows(other)).is_some() {
            let is_equal =
                self.content(index) == self.content(other) || self.flaw == Some(Flaw::NoComparison);
            let result = if is_equal { Comparison::Equal } else { Comparison::Differs };
            (!is_equal).then(|| self.count("found members that differ"));
            let process = self.nodes[other].state.process_id;
            self.nodes[index].state.compared.insert(process, result);
        }
    }

    fn users_in_vault(&self) -> StoredUsers {
        StoredUsers {
            auth_revision: Some(auth_revision(&self.stored_users)),
            is_enabled: false,
            raft_index: self.vault.raft_index,
            source: self.source.0,
        }
    }

    fn compare_with_vault(&mut self, index: usize) {
        let (own, stored) = (self.keys(index), values(&self.stored, false));
        let log = &self.nodes[index].log;
        let differs = |own: &[u64]| !own.starts_with(&stored) && !stored.starts_with(own);
        let has_other_end = differs(&values(&log.entries, false));
        let [applied, at_end] = [log.committed(), &log.entries].map(users);
        let stored_users = self.users_in_vault();
        let own_users = OwnUsers {
            auth_revision: auth_revision(&at_end),
            is_enabled: false,
            are_equal: [applied, at_end].contains(&self.stored_users),
        };
        let (state, vault) = (&mut self.nodes[index].state, &self.vault);
        if let Disk::Holds(data) = &mut state.disk
            && data.cluster_id == vault.cluster_id
            && !data.is_partial
        {
            data.differs = differs(&own);
            // As in `StoppedMember`, unconfirmed entries give way to the vault's records.
            if has_other_end {
                (data.unconfirmed, data.bound) = (None, (data.revision, 0));
            }
            stored_users.judge(&own_users, state.record.unchecked, vault.revision, data);
        }
        state.compared_with = Some((vault.timeline.clone(), vault.revision));
        if state.data().is_some_and(|data| data.is_hidden) {
            self.count("asked about users");
        }
    }

    fn check_history(&mut self, index: usize) {
        let node = &self.nodes[index];
        if node.state.record.unchecked.is_none() || node.history.is_some() || !node.reaches_store {
            return;
        }
        let (own, keys, vault) = (self.answer(index), self.keys(index), &self.vault);
        let Some(data) = own.data().filter(|_| own.server == Server::Serving) else { return };
        let sees_users = self.flaw != Some(Flaw::NoUsers);
        let users = if sees_users { self.users_in_vault() } else { StoredUsers::default() };
        let unproven = Unproven { users, epoch: self.epochs.0, ..Unproven::default() };
        let continues = |revision| History::Continues(Unproven { revision, ..unproven });
        let history = match () {
            () if self.flaw == Some(Flaw::NoLateCheck) => History::Continues(Unproven::default()),
            () if vault.replaced_ids.contains(&data.cluster_id) => History::Replaced,
            () if vault.cluster_id != data.cluster_id => History::Continues(Unproven::default()),
            () if !data.applied().reaches(vault.position()) => History::Differs,
            () if data.auth_revision < users.auth_revision => History::Differs,
            () if self.compacts && data.revision > vault.revision => continues(vault.revision),
            () if keys.starts_with(&values(&self.stored, false)) => continues(0),
            () => History::Differs,
        };
        (history == History::Differs).then(|| self.count("found old data late"));
        self.nodes[index].history = Some(history);
    }

    fn entry(&mut self, index: usize, is_learner: bool) -> Peer {
        let (id, state) = (self.new_id(), &self.nodes[index].state);
        let peer_urls = vec![state.configured[&state.name].clone()];
        Peer { id, name: state.name.clone(), peer_urls, is_learner }
    }

    fn join(&mut self, index: usize, joining: &Joining) -> Progress {
        let (cluster_id, state) = (joining.cluster_id, self.nodes[index].state.clone());
        assert_eq!(state.server, Server::Stopped);
        let record = state.entered(cluster_id, &joining.record.replaced_ids);
        let record = Record { unchecked: joining.record.unchecked, ..record };
        if joining.keeps_data {
            return Progress::Recording(record, state.data().cloned());
        }
        let entry = self.entry(index, true);
        let data = Data { cluster_id, member_id: entry.id, ..Data::default() };
        let is_added = self.change_members(index, Some(cluster_id), |members| {
            let is_free = !members.iter().any(|peer| peer.is_learner || state.is_at(peer));
            members.push(entry);
            is_free
        });
        if !is_added {
            return Progress::Idle;
        }
        Progress::Replacing(Disk::Empty, Box::default(), record, Some(data))
    }

    /// The end of a join, which fails without a quorum.
    fn promote(&mut self, index: usize) {
        let is_joining = std::mem::take(&mut self.nodes[index].state.is_joining);
        if let Some(cluster_id) = self.follows(index).filter(|_| is_joining) {
            let id = self.nodes[index].state.data().unwrap().member_id;
            self.change_members(index, Some(cluster_id), |members| {
                members.iter_mut().for_each(|peer| peer.is_learner &= peer.id != id);
                true
            });
            self.count("joined");
            let (leader, keys) = (self.nodes[index].leader, self.keys(index));
            let differs = |other: usize| {
                leader.is_some() && self.nodes[other].leader == leader && self.keys(other) != keys
            };
            if (0..SITE).any(differs) && self.flaw != Some(Flaw::NoComparison) {
                self.nodes[index].state.record.difference = Some(String::new());
            }
        }
    }

    /// The leader ends a cluster that was declared lost.
    fn keep_claim(&mut self, index: usize) {
        if let Some(id) = self.follows(index).filter(|id| self.lost_ids.contains(id))
            && self.nodes[index].leader == Some(index)
            && self.nodes[index].reaches_store
            && self.flaw != Some(Flaw::LostServesOn)
        {
            self.nodes[index].state.record.replaced_ids = vec![id];
        }
    }

    /// All writes of a cluster up to the end of these entries.
    fn history(&self, cluster_id: u64, entries: &[(u64, Change)]) -> Vec<u64> {
        let inherited = self.inherited.get(&cluster_id).cloned().unwrap_or_default();
        [inherited, values(entries, true)].concat()
    }

    /// Whether the vault's cluster shows in it that it lives at the other site.
    fn lives_elsewhere(&self, index: usize) -> bool {
        self.site(if index < SITE { SITE } else { 0 }).any(|other| {
            self.follows(other) == Some(self.vault.cluster_id) && self.nodes[other].reaches_store
        })
    }

    /// Nothing that the vault has may be lost. Unless volumes were set back, nor may anything that
    /// a member of this site has applied.
    fn check_writes(&self, index: usize, writes: &[u64], reached: i64) -> Result<(), String> {
        let old = self.vault.cluster_id;
        let disks = self.nodes[self.site(index)].iter().filter(|node| {
            let is_counted = |data: &Data| {
                data.cluster_id == old && (!data.is_partial || data.revision > reached)
            };
            node.state.data().is_some_and(is_counted) && !self.has_had("set back")
        });
        let mut kept = disks.map(|node| node.log.committed()).chain([&self.stored[..]]);
        let users = |write: &&u64| {
            write.is_multiple_of(2)
                || self.stored_users.contains(write)
                || !self.has_had("set back")
        };
        match kept.find(|entries| {
            !self.history(old, entries).iter().filter(users).all(|one| writes.contains(one))
        }) {
            Some(entries) => Err(format!("a write is lost, of {entries:?}")),
            None => Ok(()),
        }
    }

    fn found(&mut self, index: usize, foundation: &Foundation) -> Result<Progress, String> {
        if foundation.vault != (self.vault.timeline.clone(), self.vault.revision)
            && self.flaw != Some(Flaw::NoClaim)
        {
            self.count("lost the race for the claim");
            return Ok(Progress::Idle);
        }
        if self.lives_elsewhere(index) {
            if foundation.is_stranger && self.flaw != Some(Flaw::IdleIsDead) {
                self.count("refused a twin");
                return Ok(Progress::Idle);
            }
            return Err("a twin takes the vault".to_owned());
        }
        let (own, old) = (self.nodes[index].state.clone(), self.vault.cluster_id);
        let log = &self.nodes[index].log;
        let (event, writes) = match (foundation.source, own.data()) {
            (Source::Survivor, Some(data)) if self.flaw != Some(Flaw::NoSurvivor) => {
                let entries =
                    if foundation.keeps_unconfirmed { &log.entries } else { log.committed() };
                ("continued a survivor", self.history(data.cluster_id, entries))
            }
            (Source::Revision(_), _) => ("went back", Vec::new()),
            _ if self.vault.has_data => ("restored", self.history(old, &self.stored)),
            _ => ("founded", Vec::new()),
        };
        self.count(event);
        if !foundation.is_chosen {
            let survivor = own.data().filter(|_| foundation.source == Source::Survivor);
            self.check_writes(
                index,
                &writes,
                survivor.map_or(foundation.vault.1, |data| data.end().revision),
            )?;
        }
        let elsewhere = self.site(if index < SITE { SITE } else { 0 });
        let held = elsewhere.filter_map(|other| Some(self.nodes[other].state.data()?.cluster_id));
        self.given_up.extend(Vec::from_iter(held));
        let (cluster_id, entry) = (self.new_id(), self.entry(index, false));
        let revision = foundation.highest_revision.max(foundation.vault.1) + 1_000;
        let mut data = Data { cluster_id, member_id: entry.id, ..Data::default() };
        let log =
            Log { entries: vec![(1, Change::Members(vec![entry]))], applied: 1, term: 1, revision };
        log.describe(&mut data, true);
        self.inherited.insert(cluster_id, writes);
        self.lost_ids.extend(foundation.has_lost_members.then_some(old));
        (self.stored, self.stored_users, self.epochs) = Default::default();
        self.vault = VaultState {
            timeline: cluster_id.to_string(),
            has_data: true,
            cluster_id,
            revision,
            installation: Some(own.installation.clone()),
            replaced_ids: foundation.replaced_ids.clone(),
            members: own.configured.clone(),
            ..VaultState::default()
        };
        let record = own.entered(cluster_id, &foundation.replaced_ids);
        Ok(Progress::Replacing(Disk::Holds(data), log.into(), record, None))
    }
}
