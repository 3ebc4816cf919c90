//! The model: members with volumes and copies of them, at up to two sites, and a vault.

use super::raft::{Change, Log, users, values};
use super::steps::Progress;
use crate::decide::tests::member;
use crate::decide::{Confirmation, History, VaultState};
use crate::state::{Disk, MemberState, Order, Peer, Promise, Record, Server, Source};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

/// The nodes of the first site, of which [`World::size`] are in use. The second site follows.
pub(super) const SITE: usize = 5;

/// A single schedule prints its steps.
pub(super) static IS_TRACED: LazyLock<bool> =
    LazyLock::new(|| std::env::var("SCHEDULES").is_ok_and(|count| count == "1"));

/// A part of the protocol that is left out, to see the simulation fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The founder does not wait for the others' promises.
    NoPromise,
    /// A crash ends a promise.
    ForgottenPromise,
    /// The founder commits whatever has become of the vault since its decision.
    NoClaim,
    SilenceIsEmptiness,
    /// The vault is restored in place of a survivor.
    NoSurvivor,
    /// A cluster does not look whether the claim calls it lost.
    LostServesOn,
    /// Every start counts as checked.
    NoFloor,
    /// A store that is late finds nothing wrong.
    NoLateCheck,
    /// The late check sees only keys.
    NoUsers,
    /// All members count as equal.
    NoComparison,
    /// A stranger does not wait for the sign of an idle cluster.
    IdleIsDead,
    /// An agent takes the log over before its member's start is checked.
    EarlyLog,
}

/// What else writes to the vault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rival {
    None,
    /// An installation with another name.
    Other,
    /// One with the same name and members.
    Twin,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) state: MemberState,
    pub(super) log: Log,
    /// The node whose entries its server gets.
    pub(super) leader: Option<usize>,
    /// A disk snapshot of its volume.
    copies: Vec<(Record, Disk, Log)>,
    /// While its agent writes the log: the entries that it has for the vault.
    spool: Option<Log>,
    pub(super) is_up: bool,
    pub(super) partition: usize,
    pub(super) reaches_store: bool,
    pub(super) is_asking: bool,
    pub(super) history: Option<History>,
    /// The vault's cluster, keys and users when this process has first asked for them.
    pub(super) owed: Option<(u64, Vec<u64>, Vec<u64>)>,
    pub(super) progress: Progress,
    pub(super) confirmation: Confirmation,
}

#[derive(Default)]
pub(super) struct World {
    /// The members that the flags name.
    pub(super) size: usize,
    /// The members at the second site.
    rivals: usize,
    pub(super) nodes: Vec<Node>,
    /// The writes with which each cluster has begun.
    pub(super) inherited: BTreeMap<u64, Vec<u64>>,
    pub(super) vault: VaultState,
    /// The entries of its cluster that the vault has.
    pub(super) stored: Vec<(u64, Change)>,
    /// The users in its last snapshot.
    pub(super) stored_users: Vec<u64>,
    /// The member and the process that gave it.
    pub(super) source: (u64, u64),
    /// The epoch of the log that has the last of those entries, and the last epoch.
    pub(super) epochs: (Option<u64>, Option<u64>),
    /// The clusters that the claim calls lost.
    pub(super) lost_ids: Vec<u64>,
    /// The clusters that may take writes beside the vault's: a person has called their members
    /// lost, or the other site has taken the vault while they could not reach it.
    pub(super) given_up: BTreeSet<u64>,
    /// Whether all revisions are compacted at once.
    pub(super) compacts: bool,
    pub(super) flaw: Option<Flaw>,
    pub(super) events: BTreeMap<&'static str, u64>,
    last_id: u64,
}

impl World {
    pub(super) fn new(size: usize, rival: Rival, flaw: Option<Flaw>) -> World {
        let (rivals, name) = match rival {
            Rival::None => (0, ""),
            Rival::Other => (1, "other"),
            Rival::Twin => (size, "own"),
        };
        let own = (0..SITE).map(|index| member(index, 0..size, "own"));
        let states = own.chain((0..rivals).map(|index| member(index, 0..rivals, name)));
        let nodes = states.map(|state| Node { state, reaches_store: true, ..Node::default() });
        World { size, rivals, nodes: nodes.collect(), flaw, ..World::default() }
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn count(&mut self, event: &'static str) {
        if *IS_TRACED {
            println!("{event}");
        }
        *self.events.entry(event).or_default() += 1;
    }

    pub(super) fn has_had(&self, event: &str) -> bool {
        self.events.contains_key(event)
    }

    /// The nodes in use at the site of this one.
    pub(super) fn site(&self, index: usize) -> Range<usize> {
        if index < SITE { 0..self.size } else { SITE..SITE + self.rivals }
    }

    pub(super) fn in_use(&self) -> Vec<usize> {
        self.site(0).chain(self.site(SITE)).collect()
    }

    pub(super) fn is_near(&self, one: usize, other: usize) -> bool {
        (one < SITE) == (other < SITE) && self.nodes[one].partition == self.nodes[other].partition
    }

    /// The node's state page.
    pub(super) fn answer(&mut self, index: usize) -> MemberState {
        self.catch_up(index);
        let mut state = self.nodes[index].state.clone();
        if self.follows(index).is_some()
            && state.data().is_some_and(|data| data.voters().any(|one| one.id == data.member_id))
        {
            state.server = Server::Serving;
        }
        state
    }

    /// What a client reads from this node.
    pub(super) fn keys(&mut self, index: usize) -> Vec<u64> {
        self.catch_up(index);
        values(self.nodes[index].log.committed(), false)
    }

    /// What another member can compare: the keys, the users and the member list.
    pub(super) fn content(&mut self, index: usize) -> (Vec<u64>, Vec<u64>, Vec<Peer>) {
        let keys = self.keys(index);
        let data = self.nodes[index].state.data().cloned().unwrap_or_default();
        (keys, users(self.nodes[index].log.committed()), data.members)
    }

    /// Half of all writes, like those of users, raise no revision.
    pub(super) fn write(&mut self, index: usize) {
        let value = self.new_id();
        self.commit(
            index,
            if value.is_multiple_of(2) { Change::Key(value) } else { Change::User(value) },
        );
    }

    /// The agent logs what continues the vault. It needs the store only to take the log over, and
    /// uploads what it has spooled before it goes on.
    pub(super) fn back_up(&mut self, index: usize) {
        let continues = |log: &Log, stored: &[(u64, Change)]| {
            log.applied >= stored.len()
                && values(log.committed(), true).starts_with(&values(stored, true))
        };
        let node = &self.nodes[index];
        if self.follows(index) != Some(self.vault.cluster_id) || !node.state.is_ready {
            return;
        }
        let spooled = node.spool.clone().filter(|_| node.state.epoch == self.epochs.1);
        if !continues(&node.log, spooled.as_ref().map_or(&self.stored, Log::committed)) {
            return;
        }
        if spooled.is_none() {
            // Only a compaction makes it necessary to wait for the check.
            let waits = self.compacts && self.flaw != Some(Flaw::EarlyLog);
            if !node.reaches_store || waits && node.state.record.unchecked.is_some() {
                return;
            }
            self.epochs.1 = Some(self.new_id());
            self.nodes[index].state.epoch = self.epochs.1;
        }
        let node = &mut self.nodes[index];
        node.spool = Some(node.log.clone());
        let log = spooled.filter(|log| log.applied > self.stored.len()).unwrap_or(node.log.clone());
        if node.reaches_store {
            (self.stored, self.epochs.0) = (log.committed().to_vec(), self.epochs.1);
            self.vault.revision = log.revision_at(log.applied);
            self.vault.raft_index = log.applied as u64;
            self.vault.members.clone_from(&node.state.configured);
            if node.state.record.unchecked.is_none() {
                self.stored_users = users(&self.stored);
                self.source = (node.state.data().unwrap().member_id, node.state.process_id);
            }
        }
    }

    /// Ends the node's process. The next one has the present flags.
    pub(super) fn stop(&mut self, index: usize) {
        let site = self.site(index);
        let node = &mut self.nodes[index];
        let MemberState { record, mut disk, installation, .. } = std::mem::take(&mut node.state);
        if let Disk::Holds(data) = &mut disk {
            node.log.describe(data, true);
            (data.differs, data.is_hidden, data.lacks_users) = Default::default();
        }
        let blank = member(index - site.start, 0..site.len(), &installation);
        node.state = MemberState { record, disk, ..blank };
        (node.is_up, node.is_asking, node.progress, node.confirmation) = Default::default();
        (node.leader, node.history, node.owed, node.spool) = Default::default();
        self.elect();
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
        let node = &mut self.nodes[index];
        (node.state.record, node.state.disk) = (node.state.entered(0, &[]), Disk::Empty);
        node.log = Log::default();
    }

    pub(super) fn damage(&mut self, index: usize, is_partial: bool) {
        self.stop(index);
        if let Disk::Holds(data) = &mut self.nodes[index].state.disk {
            data.damage = Some("a torn page".to_owned());
            data.is_partial |= is_partial;
            is_partial.then(|| self.count("partial"));
        }
    }

    pub(super) fn copy_volume(&mut self, index: usize) {
        let Node { state, log, copies, .. } = &mut self.nodes[index];
        copies.push((state.record.clone(), state.disk.clone(), log.clone()));
    }

    /// The volume returns to one of its copies, counted from the newest.
    pub(super) fn set_back(&mut self, index: usize, age: usize) {
        self.stop(index);
        let node = &mut self.nodes[index];
        if let Some(copy) = node.copies.iter().rev().take(age + 1).next_back() {
            (node.state.record, node.state.disk, node.log) = copy.clone();
            self.stop(index);
            self.count("set back");
        }
    }

    pub(super) fn grow(&mut self) {
        let old = self.size;
        self.size = SITE.min(old + 2);
        (old..self.size).for_each(|index| self.wipe(index));
        self.count("resized");
    }

    /// The last member leaves while all others serve. A learner is only stopped.
    pub(super) fn shrink(&mut self) {
        let last = self.size - 1;
        if last == 0 || (0..last).any(|index| self.answer(index).server != Server::Serving) {
            return;
        }
        let own = self.nodes[last].state.clone();
        self.change_members(0, None, |members| {
            members.retain(|peer| peer.is_learner || !own.is_at(peer));
            true
        });
        self.wipe(last);
        self.size = last;
        (0..last).for_each(|index| self.stop(index));
        self.count("resized");
    }

    pub(super) fn reconnect(&mut self) {
        self.nodes.iter_mut().for_each(|node| (node.partition, node.reaches_store) = (0, true));
        self.elect();
    }

    /// `holdfast member recover`, by a person who calls only members lost that have left, or are
    /// empty while no cluster serves that they could join.
    pub(super) fn order(&mut self, index: usize, source: Source) {
        let (node, site) = (&self.nodes[index], self.site(index));
        let is_own = self.vault.installation.as_ref() == Some(&node.state.installation);
        if !is_own
            || !node.is_up
            || !matches!(node.progress, Progress::Idle | Progress::Surveying(_))
        {
            return;
        }
        let nodes = &self.nodes[site.clone()];
        let can_serve = nodes.iter().any(|node| node.state.usable().is_some());
        let lost =
            nodes.iter().filter(|node| !can_serve && node.state.disk == Disk::Empty && !node.is_up);
        let mut lost = Vec::from_iter(lost.map(|node| node.state.name.clone()));
        if self.has_had("stalled") {
            lost.extend((site.len()..SITE).map(|gone| format!("m{gone}")));
        }
        let number = self.new_id();
        let order = Some(Order { number, source, lost, accepts_partial: false });
        let promise = Promise { timeline: self.vault.timeline.clone(), nonce: number, order };
        let node = &mut self.nodes[index];
        (node.state.record, node.progress, node.is_asking) =
            (node.state.retired(Some(promise)), Progress::Idle, false);
    }

    /// Whether this node is ready with all that the vault has.
    pub(super) fn is_sound(&mut self, index: usize) -> bool {
        let state = self.answer(index);
        self.follows(index) == Some(self.vault.cluster_id)
            && self.nodes[index].leader.is_some_and(|leader| {
                self.nodes[leader].log.members() == self.nodes[index].log.members()
            })
            && state.is_ready
            && state.usable().is_some()
            && self.keys(index).starts_with(&values(&self.stored, false))
    }

    /// Whether all members of one site vote and are sound, and another installation asks.
    pub(super) fn is_healed(&mut self) -> bool {
        let is_whole = |start| {
            let site = self.site(start);
            !site.is_empty()
                && site.clone().all(|index| {
                    let voters =
                        self.nodes[index].log.members().iter().filter(|one| !one.is_learner);
                    voters.count() == site.len() && self.is_sound(index)
                })
        };
        [0, SITE].into_iter().any(is_whole)
            && self.in_use().into_iter().all(|index| {
                let node = &self.nodes[index];
                node.is_asking || self.vault.installation.as_ref() == Some(&node.state.installation)
            })
    }
}
