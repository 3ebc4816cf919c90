//! The model of raft. Like the real one, it takes two entries with the same index and term for the
//! same, which old disks make false.

use super::world::World;
use crate::state::{Data, Disk, Peer, Server};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Change {
    /// With a unique value.
    Key(u64),
    /// The same without a revision.
    User(u64),
    Leader,
    Members(Vec<Peer>),
}

/// A member's log and term. The first entry has the members.
#[derive(Debug, Clone, Default)]
pub(super) struct Log {
    /// Each with its term.
    pub(super) entries: Vec<(u64, Change)>,
    pub(super) applied: usize,
    pub(super) term: u64,
    /// The cluster's first revision.
    pub(super) revision: i64,
}

fn members(entries: &[(u64, Change)]) -> &[Peer] {
    let mut lists = entries.iter().filter_map(|(_, change)| match change {
        Change::Members(members) => Some(&members[..]),
        _ => None,
    });
    lists.next_back().unwrap_or_default()
}

/// The values of the writes, with those of users or without.
pub(super) fn values(entries: &[(u64, Change)], with_users: bool) -> Vec<u64> {
    let value = |(_, change): &(u64, Change)| match change {
        Change::Key(value) => Some(*value),
        Change::User(value) if with_users => Some(*value),
        _ => None,
    };
    entries.iter().filter_map(value).collect()
}

/// The values of the changes of users.
pub(super) fn users(entries: &[(u64, Change)]) -> Vec<u64> {
    let value = |(_, change): &(u64, Change)| match change {
        Change::User(value) => Some(*value),
        _ => None,
    };
    entries.iter().filter_map(value).collect()
}

/// The auth revision after these changes.
pub(super) fn auth_revision(users: &[u64]) -> u64 {
    users.len() as u64 + 1
}

impl Log {
    pub(super) fn committed(&self) -> &[(u64, Change)] {
        &self.entries[..self.applied]
    }

    pub(super) fn members(&self) -> &[Peer] {
        members(&self.entries)
    }

    pub(super) fn revision_at(&self, index: usize) -> i64 {
        let keys = self.entries[..index].iter().filter(|entry| matches!(entry.1, Change::Key(_)));
        self.revision + i64::try_from(keys.count()).unwrap()
    }

    fn last(&self) -> (u64, usize) {
        (self.entries.last().map_or(0, |entry| entry.0), self.entries.len())
    }

    /// How many of its entries stay under this leader; `None`: it would lose committed ones.
    fn shared_with(&self, leader: &Log) -> Option<usize> {
        let mut pairs = self.entries.iter().zip(&leader.entries);
        let shared = pairs.rposition(|(own, other)| own.0 == other.0).map_or(0, |last| last + 1);
        (shared >= self.applied).then_some(shared)
    }

    /// Only files tell the end of the log.
    pub(super) fn describe(&self, data: &mut Data, is_stopped: bool) {
        (data.revision, data.applied_index) = (self.revision_at(self.applied), self.applied as u64);
        members(self.committed()).clone_into(&mut data.members);
        data.auth_revision = Some(auth_revision(&users(self.committed())));
        let (term, end) = self.last();
        let user = self.entries.iter().rposition(|entry| matches!(entry.1, Change::User(_)));
        (data.unconfirmed, data.bound, data.last_entry) = Default::default();
        if is_stopped {
            data.unconfirmed = (end > self.applied).then(|| (self.revision_at(end), end as u64));
            data.bound = (self.revision_at(end), user.map_or(0, |place| place as u64 + 1));
            data.last_entry = (term, end as u64);
        }
    }
}

impl World {
    fn running(&self, index: usize) -> Option<&Data> {
        let state = &self.nodes[index].state;
        state.data().filter(|_| state.server != Server::Stopped)
    }

    /// The cluster in which this node's server gets new entries.
    pub(super) fn follows(&self, index: usize) -> Option<u64> {
        self.nodes[index].leader.and(Some(self.running(index)?.cluster_id))
    }

    /// The nodes that could follow this one, if they have most votes by its list.
    fn quorum(&self, leader: usize, is_free: impl Fn(usize) -> bool) -> Option<Vec<usize>> {
        let (log, own) = (&self.nodes[leader].log, self.running(leader)?);
        let entry = |index: usize| {
            let data = self.running(index).filter(|data| data.cluster_id == own.cluster_id)?;
            self.nodes[index].log.shared_with(log)?;
            let entry = log.members().iter().find(|peer| peer.id == data.member_id);
            entry.filter(|_| self.is_near(leader, index) && is_free(index))
        };
        let all = Vec::from_iter((0..self.nodes.len()).filter(|index| entry(*index).is_some()));
        let is_voter = |index: usize| entry(index).is_some_and(|peer| !peer.is_learner);
        let votes = all
            .iter()
            .filter(|index| is_voter(**index) && self.nodes[**index].log.last() <= log.last());
        let voters = log.members().iter().filter(|peer| !peer.is_learner).count();
        (is_voter(leader) && votes.count() * 2 > voters).then_some(all)
    }

    /// Lets the leaders that still have a quorum go on, and elects others.
    pub(super) fn elect(&mut self) {
        let mut order = Vec::from_iter(0..self.nodes.len());
        let leads = Vec::from_iter(order.iter().map(|at| self.nodes[*at].leader == Some(*at)));
        order.sort_by_key(|at| std::cmp::Reverse((leads[*at], self.nodes[*at].log.last())));
        self.nodes.iter_mut().for_each(|node| node.leader = None);
        for leader in order {
            let Some(all) = self.quorum(leader, |at| self.nodes[at].leader.is_none()) else {
                continue;
            };
            let term = all.iter().map(|at| self.nodes[*at].log.term).max().unwrap_or(0);
            all.iter().for_each(|at| self.nodes[*at].leader = Some(leader));
            let log = &mut self.nodes[leader].log;
            if !leads[leader] || term > log.term {
                log.term = term + 1;
                log.entries.push((log.term, Change::Leader));
            }
            self.replicate(leader);
        }
    }

    /// The followers get all entries, and learn only later that they are committed.
    fn replicate(&mut self, leader: usize) {
        let log = std::mem::take(&mut self.nodes[leader].log);
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if node.leader == Some(leader) && index != leader {
                let shared = node.log.shared_with(&log).unwrap();
                node.log.entries.truncate(shared);
                node.log.entries.extend_from_slice(&log.entries[shared..]);
                (node.log.term, node.log.revision) = (log.term, log.revision);
            }
        }
        self.nodes[leader].log = log;
        self.catch_up(leader);
    }

    pub(super) fn catch_up(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let (Some(_), Disk::Holds(data)) = (node.leader, &mut node.state.disk)
            && node.log.applied < node.log.entries.len()
        {
            node.log.applied = node.log.entries.len();
            node.log.describe(data, false);
        }
    }

    /// Commits a change if this node follows a leader.
    pub(super) fn commit(&mut self, index: usize, change: Change) -> bool {
        let Some(leader) = self.nodes[index].leader else { return false };
        let is_membership = matches!(change, Change::Members(_));
        let log = &mut self.nodes[leader].log;
        log.entries.push((log.term, change));
        self.replicate(leader);
        self.catch_up(index);
        if is_membership {
            // Raft has it take effect on a majority.
            (0..self.nodes.len()).for_each(|other| self.catch_up(other));
            self.elect();
        }
        true
    }

    /// The same for the members, through any node of this cluster that `index` reaches.
    pub(super) fn change_members(
        &mut self,
        index: usize,
        cluster_id: Option<u64>,
        change: impl FnOnce(&mut Vec<Peer>) -> bool,
    ) -> bool {
        let is_asked = |other: &usize| {
            self.is_near(index, *other)
                && self.follows(*other).is_some_and(|id| cluster_id.is_none_or(|own| own == id))
        };
        let asked = [index].into_iter().chain(0..self.nodes.len()).find(is_asked);
        let Some(leader) = asked.and_then(|asked| self.nodes[asked].leader) else { return false };
        let mut members = self.nodes[leader].log.members().to_vec();
        change(&mut members) && self.commit(leader, Change::Members(members))
    }
}
