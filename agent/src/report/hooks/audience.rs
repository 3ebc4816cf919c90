//! Decides which of several agents that name the same receiver tells it of a problem of the
//! cluster. No input or output happens here.
//!
//! The agent that has found a problem tells its receivers. A standby leaves the rest to the log's
//! writer, and tells only the receivers that the writer lacks. In doubt an agent tells: a second
//! message does less harm than none.

use crate::report::shared::CurrentState;
use holdfast_vault::proto::{HookReceiver, Status};
use std::collections::BTreeSet;

/// What an agent has told counts for its successor if its record is at most this old. The log's
/// writer renews its record twice as often.
const RECENT_MS: i64 = 600_000;

/// The other agents, as far as they name receivers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Audience {
    own: u64,
    peers: Vec<Peer>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Peer {
    agent: u64,
    is_running: bool,
    /// Whether it writes the log, while this agent is on standby.
    is_writer: bool,
    is_recent: bool,
    receivers: Vec<HookReceiver>,
}

impl Audience {
    /// The other agents, as they were last read from the vault.
    pub(crate) fn of(current: &CurrentState, is_standby: bool, now_ms: i64) -> Audience {
        let (own, evidence) = (current.state.agent_id, &current.seen.evidence);
        let writer = evidence.status.as_ref().filter(|_| is_standby).map(|status| status.agent);
        let peer = |status: &Status| Peer {
            agent: status.agent,
            is_running: !status.has_stopped && now_ms < status.overdue_ms,
            is_writer: writer == Some(status.agent),
            is_recent: now_ms.abs_diff(status.written_ms) <= RECENT_MS.unsigned_abs(),
            receivers: status.receivers.clone(),
        };
        let records = evidence.records.iter().filter_map(|record| record.content.as_ref().ok());
        Audience { own, peers: records.filter(|status| status.agent != own).map(peer).collect() }
    }

    /// Whether another agent tells `receiver` of all that these agents have found. The agent 0
    /// stands for a fact about the vault or about etcd.
    pub(crate) fn is_left_to_others(&self, receiver: &[u8], finders: &BTreeSet<u64>) -> bool {
        let tells = |finder: u64| {
            self.naming(receiver)
                .any(|(peer, _)| peer.is_running && (peer.is_writer || peer.agent == finder))
        };
        !finders.contains(&self.own) && finders.iter().all(|finder| tells(*finder))
    }

    /// An agent that has lately told `receiver` of this kind of problem, which others have found.
    pub(super) fn teller(
        &self,
        receiver: &[u8],
        kind: &str,
        finders: &BTreeSet<u64>,
    ) -> Option<u64> {
        let mut recent = self.naming(receiver).filter(|(peer, _)| peer.is_recent);
        let (peer, _) = recent.find(|(_, named)| named.told.iter().any(|told| told == kind))?;
        (!finders.contains(&self.own)).then_some(peer.agent)
    }

    fn naming(&self, receiver: &[u8]) -> impl Iterator<Item = (&Peer, &HookReceiver)> {
        self.peers.iter().filter_map(move |peer| {
            Some((peer, peer.receivers.iter().find(|named| named.id == receiver)?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Agent 1 writes the log. Each bit of `naming` is an agent that names the receiver.
    fn audience(own: u64, naming: u64) -> Audience {
        let peer = |agent: u64| Peer {
            agent,
            is_running: true,
            is_writer: agent == 1,
            is_recent: true,
            receivers: Vec::from_iter((naming >> agent & 1 == 1).then(HookReceiver::default)),
        };
        Audience { own, peers: (1..=3).filter(|agent| *agent != own).map(peer).collect() }
    }

    #[test]
    fn a_receiver_hears_each_problem_and_only_once_if_the_writer_or_the_finder_names_it() {
        for naming in (2..16).step_by(2) {
            let names = |agent: u64| naming >> agent & 1 == 1;
            for finder in 0..=3 {
                let finders = BTreeSet::from([finder]);
                let tells = |own: &u64| !audience(*own, naming).is_left_to_others(&[], &finders);
                let tellers = (1..=3).filter(|own| names(*own)).filter(tells).count();
                let most = if names(1) || names(finder) { 1 } else { 2 };
                assert!((1..=most).contains(&tellers), "{naming:b} {finder}: {tellers}");
            }
        }
    }

    #[test]
    fn nothing_is_left_to_an_agent_that_has_stopped() {
        let mut audience = audience(2, 0b110);
        audience.peers[0].is_running = false;
        assert!(!audience.is_left_to_others(&[], &BTreeSet::from([1])));
    }
}
