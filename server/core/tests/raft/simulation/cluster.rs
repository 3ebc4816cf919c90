//! The simulated cluster: members, messages between them, and the random choice of events.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::meta::ConfState;
use holdfast_core::raft::progress::InflightLimits;
use holdfast_core::raft::{Config, Message, MessageKind, RaftError, ReadMode, Ready};
use holdfast_core::raftpb::{ConfChange, ConfChangeKind};

use super::checks::Checks;
use super::member::Member;
use crate::random::{Random, fold};

/// How the members break raft's rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// They don't.
    None,
    /// They don't store their votes.
    VotesAreNotStored,
    /// They send answers before the disk write.
    AnswersBeforeDisk,
    /// They answer reads by lease, although the clocks have different speeds.
    ReadsByLease,
}

/// The maximum number of undelivered messages. Beyond it the oldest are lost.
const MAX_MESSAGES: usize = 300;
/// The maximum number of members, including removed ones, because ids are not used twice.
const MAX_MEMBERS: u64 = 8;

#[derive(Debug)]
pub(crate) struct Cluster {
    random: Random,
    fault: Fault,
    config: Config,
    members: BTreeMap<u64, Member>,
    messages: Vec<Message>,
    /// The members on one side of a network partition.
    partitioned: Vec<u64>,
    /// Unanswered reads, with the minimum index that each must see.
    reads: BTreeMap<u64, u64>,
    counter: u64,
    trace: u64,
    without_faults: bool,
    pub(crate) checks: Checks,
}

impl Cluster {
    pub(crate) fn new(seed: u64, fault: Fault) -> Self {
        let mut random = Random::new(seed);
        let voters = [1, 3, 3, 5, 5][random.below(5)];
        let limit = |random: &mut Random| [40, 100, 1000, u64::MAX][random.below(4)];
        let by_lease = fault == Fault::ReadsByLease;
        let config = Config {
            max_message_bytes: limit(&mut random),
            max_applying_bytes: limit(&mut random),
            max_uncommitted_bytes: limit(&mut random),
            inflight: InflightLimits {
                messages: 1 + random.below(4),
                bytes: random.once_in(2).then_some(50),
            },
            check_quorum: by_lease || random.once_in(2),
            pre_vote: random.once_in(2) && fault != Fault::VotesAreNotStored,
            reads: if by_lease { ReadMode::LeaseBased } else { ReadMode::Safe },
            step_down_on_removal: random.once_in(2),
            ..Config::etcd(1, 4, seed)
        };
        let first = ConfState::of_voters((1..=voters).collect());
        let mut cluster = Cluster {
            random,
            fault,
            config,
            members: BTreeMap::new(),
            messages: Vec::new(),
            partitioned: Vec::new(),
            reads: BTreeMap::new(),
            counter: 0,
            trace: 0,
            without_faults: false,
            checks: Checks::default(),
        };
        for id in 1..=voters {
            cluster.add_member(id, &first);
        }
        cluster
    }

    /// Runs random events.
    pub(crate) fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let action = self.random.below(1000);
            self.add_to_trace(action as u64);
            self.act(action);
        }
    }

    /// Stops all faults and checks that all members then reach the same state, with a new entry.
    pub(crate) fn settle(&mut self) {
        self.without_faults = true;
        self.partitioned.clear();
        let ids: Vec<u64> = self.members.keys().copied().collect();
        for id in &ids {
            self.start(*id);
        }
        for round in 0..4000 {
            for id in &ids {
                // With equal clocks, two candidates could block each other forever.
                if self.random.once_in(3) {
                    self.with(*id, |member| member.node.as_mut().unwrap().tick());
                }
                self.process(*id);
            }
            for message in std::mem::take(&mut self.messages) {
                self.deliver(message);
            }
            if round % 20 == 19 {
                self.propose_at_leader();
            }
            if round > 200 && self.has_converged() {
                return;
            }
        }
        panic!("the group does not settle: {:#?}", self.summary());
    }

    fn summary(&self) -> Vec<String> {
        let line = |member: &Member| {
            let (id, state) = (member.id, &member.state);
            let status = member.node.as_ref().map(holdfast_core::raft::Node::status);
            format!("{id}: removed {}, state {state:?}, {status:?}", member.is_removed)
        };
        self.members.values().map(line).collect()
    }

    /// A hash over all events.
    pub(crate) fn trace(&self) -> u64 {
        self.trace
    }

    fn act(&mut self, action: usize) {
        match action {
            0..360 => self.deliver_any(),
            360..370 => {
                if let Some(message) = self.take_message() {
                    self.sent(&message, false);
                }
            }
            370..380 => {
                if let Some(message) = self.take_message() {
                    self.send(vec![message.clone(), message]);
                }
            }
            380..650 => self.on_any(Self::process),
            650..860 => {
                self.on_any(|cluster, id| {
                    let slowness = cluster.member(id).slowness;
                    if cluster.random.once_in(slowness) {
                        cluster.with(id, |member| member.node.as_mut().unwrap().tick());
                    }
                });
            }
            860..880 => self.on_any(Self::propose),
            880..892 => self.propose_at_leader(),
            892..925 => self.on_any(Self::read),
            925..960 => {
                let down = self.members.values().filter(|m| m.node.is_none()).map(|m| m.id);
                let down: Vec<u64> = down.collect();
                if let Some(id) = self.random.pick(&down) {
                    self.start(id);
                }
            }
            960..962 => {
                let ids: Vec<u64> = self.members.keys().copied().collect();
                self.partitioned = match self.leader().filter(|_| self.random.once_in(2)) {
                    // The leader alone or with one other member.
                    Some(id) => vec![id, self.any_id()],
                    None => ids.into_iter().filter(|_| self.random.once_in(2)).collect(),
                };
            }
            962..963 => self.partitioned.clear(),
            963..967 => self.on_any(|cluster, id| {
                let loses = cluster.random.once_in(2);
                cluster.stop(id, loses);
            }),
            967..975 => {
                if let Some(id) = self.leader() {
                    self.change_members(id);
                }
            }
            975..979 => self.on_any(|cluster, id| {
                cluster.with(id, |member| member.node.as_mut().unwrap().campaign());
            }),
            979..983 => self.on_any(|cluster, id| {
                let to = cluster.any_id();
                cluster.with(id, |member| member.node.as_mut().unwrap().transfer_leader(to));
            }),
            983..990 => self.on_any(|cluster, id| {
                let keep = cluster.random.below(4) as u64;
                cluster.with(id, |member| member.compact(keep));
            }),
            990..996 => self.on_any(|cluster, id| {
                cluster.with(id, |member| member.stored_state = member.state.clone());
            }),
            _ => self.on_any(|cluster, id| {
                let of = cluster.any_id();
                cluster.with(id, |member| member.node.as_mut().unwrap().report_unreachable(of));
            }),
        }
    }

    /// Processes one `Ready` of a member like a server. The member can crash at each step.
    fn process(&mut self, id: u64) {
        self.apply_some(id, false);
        let Some(member) = self.members.get_mut(&id) else { return };
        let Some(node) = member.node.as_mut().filter(|node| node.has_ready()) else { return };
        let is_leader = node.is_leader();
        let mut ready = node.ready().unwrap();
        self.checks.persisting(member, &ready);
        let mut messages = std::mem::take(&mut ready.messages);
        for message in messages.iter_mut().filter(|message| message.snapshot.is_some()) {
            message.snapshot = Some(Box::new(member.snapshot()));
        }
        let answers = std::mem::take(&mut ready.answers);
        self.finish_reads(std::mem::take(&mut ready.read_states));
        let mut late = Vec::new();
        if is_leader {
            self.send(messages);
        } else {
            late = messages;
        }
        if self.fault == Fault::AnswersBeforeDisk {
            self.send(answers);
        } else {
            late.extend(answers);
        }
        if self.crashes_now() {
            return self.stop(id, true);
        }
        let stores_votes = self.fault != Fault::VotesAreNotStored;
        self.member(id).persist(&ready, stores_votes);
        if self.crashes_now() {
            let loses = self.random.once_in(2);
            return self.stop(id, loses);
        }
        let Ready { entries, snapshot, committed, .. } = ready;
        if let Some(snapshot) = &snapshot {
            self.apply_some(id, true);
            let member = self.members.get_mut(&id).unwrap();
            member.state = member.stored_state.clone();
            let node = member.node.as_mut().unwrap();
            node.storage_mut().apply_snapshot(snapshot.clone()).unwrap();
            self.checks.counts.snapshots += 1;
            self.checks.applied(member);
        }
        self.member(id).unapplied.extend(committed);
        self.apply_some(id, false);
        let voted = late.iter().any(|message| message.kind == MessageKind::VoteAnswer);
        self.send(late);
        if voted && !self.without_faults && self.random.once_in(5) {
            // A vote that was sent must survive a crash.
            self.stop(id, true);
            return self.start(id);
        }
        if self.random.once_in(3) {
            // A server receives messages while it waits for its disk.
            self.deliver_some(id);
        }
        self.with(id, |member| {
            let node = member.node.as_mut().unwrap();
            node.storage_mut().append(&entries).unwrap();
            node.advance().unwrap();
            node.take_events();
        });
    }

    /// Applies some of the handed-out entries, or all, as a separate thread would.
    fn apply_some(&mut self, id: u64, all: bool) {
        let most = if all || self.without_faults { usize::MAX } else { self.random.below(6) };
        for _ in 0..most {
            let running = self.members.get_mut(&id).filter(|member| member.node.is_some());
            let Some(member) = running else { return };
            let Some(entry) = member.unapplied.pop_front() else { return };
            if member.apply(&entry).is_some() {
                self.checks.counts.conf_changes += 1;
            }
            self.checks.applied(member);
        }
    }

    /// Delivers some of a member's messages.
    fn deliver_some(&mut self, id: u64) {
        for _ in 0..3 {
            let partitioned = &self.partitioned;
            let reaches = |message: &Message| {
                message.to == id && partitioned.contains(&message.from) == partitioned.contains(&id)
            };
            if let Some(at) = self.messages.iter().position(reaches) {
                let message = self.messages.remove(at);
                self.deliver(message);
            }
        }
    }

    fn deliver_any(&mut self) {
        if let Some(message) = self.take_message() {
            let is_cut =
                self.partitioned.contains(&message.from) != self.partitioned.contains(&message.to);
            if is_cut {
                self.sent(&message, false);
            } else {
                self.deliver(message);
            }
        }
    }

    fn deliver(&mut self, message: Message) {
        let (from, to) = (message.from, message.to);
        for number in [message.kind.number().unsigned_abs().into(), from, to, message.term] {
            self.add_to_trace(number);
        }
        for number in [message.index, message.commit, message.entries.len() as u64] {
            self.add_to_trace(number);
        }
        let is_up = self.members.get(&to).is_some_and(|member| member.node.is_some());
        // Upstream's transport refuses messages of removed members.
        let is_member = |id: &u64| self.members.get(id).is_some_and(|member| !member.is_removed);
        let arrives = is_up && is_member(&from);
        self.sent(&message, arrives);
        if arrives {
            self.with(to, |member| {
                let taken = member.node.as_mut().unwrap().step(message);
                let is_fatal = matches!(taken, Err(RaftError::Corrupt(_)));
                assert!(!is_fatal, "member {to} from {from}: {taken:?}");
                let is_malformed = matches!(taken, Err(RaftError::Malformed { .. }));
                assert!(!is_malformed, "member {to} from {from}: {taken:?}");
            });
        }
    }

    /// Reports to the sender whether a snapshot arrived, like the transport.
    fn sent(&mut self, message: &Message, arrives: bool) {
        let Message { kind, from, to, .. } = *message;
        if kind == MessageKind::Snapshot {
            self.with(from, |member| member.node.as_mut().unwrap().report_snapshot(to, arrives));
        }
    }

    fn propose(&mut self, id: u64) {
        let count = 1 + self.random.below(3) as u64;
        let first = self.counter + 1;
        self.counter += count;
        let data = |number: u64| Bytes::from((number * 7919).to_string());
        let proposals = (first..first + count).map(data);
        self.with(id, |member| drop(member.node.as_mut().unwrap().propose_all(proposals)));
    }

    fn propose_at_leader(&mut self) {
        if let Some(id) = self.leader() {
            self.propose(id);
        }
    }

    /// A member with the role of leader. There can be several, in different terms.
    fn leader(&self) -> Option<u64> {
        let is_leader = |member: &&Member| member.node.as_ref().is_some_and(|n| n.is_leader());
        self.members.values().find(is_leader).map(|member| member.id)
    }

    fn read(&mut self, id: u64) {
        self.counter += 1;
        let context = Bytes::copy_from_slice(&self.counter.to_be_bytes());
        self.reads.insert(self.counter, self.checks.acknowledged);
        self.with(id, |member| member.node.as_mut().unwrap().read_index(context));
    }

    fn finish_reads(&mut self, states: Vec<holdfast_core::raft::ReadState>) {
        for state in states {
            let number = u64::from_be_bytes(state.context[..].try_into().unwrap());
            // Ignores a duplicated answer.
            let Some(least) = self.reads.remove(&number) else { continue };
            assert!(state.index >= least, "a stale read: {} of {least}", state.index);
            self.checks.counts.reads += 1;
        }
    }

    fn change_members(&mut self, id: u64) {
        let conf = self.member(id).state.conf_state.clone();
        // Only a leader can change the members.
        if !self.member(id).node.as_ref().is_some_and(|node| node.is_leader()) {
            return;
        }
        let kind =
            [ConfChangeKind::AddNode, ConfChangeKind::AddLearner, ConfChangeKind::RemoveNode]
                [self.random.below(3)];
        let next = self.members.len() as u64 + 1;
        let node_id = match kind {
            // With two voters, the removed one can stop before the other learns of the removal.
            ConfChangeKind::RemoveNode if conf.voters.len() < 3 => return,
            ConfChangeKind::RemoveNode => self.random.pick(&conf.voters),
            // A learner becomes a voter.
            ConfChangeKind::AddNode if !conf.learners.is_empty() => {
                self.random.pick(&conf.learners)
            }
            _ if next > MAX_MEMBERS => return,
            _ => {
                self.add_member(next, &ConfState::default());
                Some(next)
            }
        };
        let change = ConfChange { id: 0, kind, node_id: node_id.unwrap(), context: Vec::new() };
        self.with(id, |member| {
            drop(member.node.as_mut().unwrap().propose_conf_change(&change));
        });
    }

    fn add_member(&mut self, id: u64, first: &ConfState) {
        self.members.insert(id, Member::new(id, first));
        self.start(id);
    }

    fn start(&mut self, id: u64) {
        let config = Config { id, seed: self.config.seed ^ self.counter, ..self.config.clone() };
        let slowness = [1, 1, 1, 8][self.random.below(4)];
        let member = self.member(id);
        if member.node.is_none() && !member.is_removed {
            member.slowness = slowness;
            member.start(config);
        }
    }

    fn stop(&mut self, id: u64, loses: bool) {
        self.checks.counts.crashes += 1;
        self.member(id).stop(loses);
    }

    /// Whether a member crashes at this step.
    fn crashes_now(&mut self) -> bool {
        !self.without_faults && self.random.once_in(300)
    }

    /// Runs `act` on a running member and checks the member afterwards.
    fn with(&mut self, id: u64, act: impl FnOnce(&mut Member)) {
        if !self.is_running(id) {
            return;
        }
        let member = self.members.get_mut(&id).unwrap();
        act(member);
        self.checks.observe(member);
        let is_idle = member.node.as_ref().is_some_and(|node| !node.has_ready());
        if member.is_removed && is_idle {
            member.node = None;
        }
    }

    fn on_any(&mut self, act: impl FnOnce(&mut Self, u64)) {
        let up = self.members.values().filter(|member| member.node.is_some());
        let up: Vec<u64> = up.map(|member| member.id).collect();
        if let Some(id) = self.random.pick(&up) {
            self.add_to_trace(id);
            act(self, id);
        }
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.messages.extend(messages);
        if self.messages.len() > MAX_MESSAGES {
            let too_many = self.messages.len() - MAX_MESSAGES;
            let lost: Vec<Message> = self.messages.drain(..too_many).collect();
            lost.iter().for_each(|message| self.sent(message, false));
        }
    }

    fn take_message(&mut self) -> Option<Message> {
        if self.messages.is_empty() {
            return None;
        }
        // Mostly nearly in order.
        let near = self.messages.len().min(if self.random.once_in(5) { 100 } else { 3 });
        let at = self.random.below(near);
        Some(self.messages.remove(at))
    }

    fn has_converged(&self) -> bool {
        let running = || self.members.values().filter_map(|m| Some((m, m.node.as_ref()?)));
        let leader = running().find(|(_, node)| node.is_leader());
        let Some((leader, node)) = leader else { return false };
        let own = node.term_at(leader.state.index) == Some(node.status().hard_state.term);
        let conf = &leader.state.conf_state;
        let mut expected = conf.voters.iter().chain(&conf.learners);
        own && expected.all(|id| self.members.get(id).is_some_and(|m| m.state == leader.state))
    }

    fn is_running(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.node.is_some())
    }

    fn any_id(&mut self) -> u64 {
        let ids: Vec<u64> = self.members.keys().copied().collect();
        self.random.pick(&ids).unwrap()
    }

    fn member(&mut self, id: u64) -> &mut Member {
        self.members.get_mut(&id).unwrap()
    }

    fn add_to_trace(&mut self, number: u64) {
        self.trace = fold(self.trace, number);
    }
}
