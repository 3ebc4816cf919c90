//! Whether a member has restarted since a snapshot. No input or output happens here.

use super::Restart;
use holdfast_vault::proto::Facts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How far a member's clock may be behind that of the agent which took a snapshot.
const SKEW_MS: i64 = 10 * 60_000;

/// The processes of etcd when a snapshot was taken.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Processes {
    /// The snapshot's revision and time.
    pub(crate) snapshot: (i64, i64),
    pub(crate) term: u64,
    /// The member that gave the snapshot, unless it may have restarted since.
    pub(crate) source: Option<u64>,
    /// When each voter started, by its own clock, if it tells that.
    pub(crate) started_ms: BTreeMap<u64, Option<i64>>,
}

impl Processes {
    fn start_of(&self, member: u64) -> Option<i64> {
        *self.started_ms.get(&member)?
    }

    /// Whether a member has the same process as in `known`, if both tell its start.
    fn is_same(&self, member: u64, known: &Processes) -> Option<bool> {
        Some(self.start_of(member)? == known.start_of(member)?)
    }

    /// Whether this agent has seen all these processes at `revision` or before. `known` is from its
    /// last backup.
    pub(crate) fn has_run_since(&self, revision: i64, known: &Processes) -> bool {
        known.snapshot.0 <= revision
            && self.started_ms.keys().all(|id| self.is_same(*id, known) == Some(true))
    }

    /// Whether members have restarted since the `stored` snapshot. `known` is from this agent's
    /// last backup. No single sign suffices: an old disk can repeat a term, a clock can be wrong,
    /// and an agent can lose its state.
    pub(crate) fn restart_since(&self, stored: &Facts, known: &Processes) -> Restart {
        let is_same = |member| self.is_same(member, known);
        let is_own = known.snapshot == (stored.revision, stored.taken_ms);
        if is_own
            && (known.term, known.source) == (self.term, self.source)
            && self.source.and_then(is_same) == Some(true)
        {
            return Restart::Excluded;
        }
        let is_older = |member, ms| self.start_of(member).map(|start_ms| start_ms < ms);
        let has_run_on = |member: &u64| match is_same(*member) {
            Some(is_same) => is_same,
            None => is_older(*member, stored.taken_ms - SKEW_MS) == Some(true),
        };
        let members = || self.started_ms.keys();
        if self.source.as_ref().is_some_and(has_run_on)
            && members().filter(|member| has_run_on(member)).count() * 2 > members().count()
        {
            return Restart::OfMinority;
        }
        // A step of a member's clock moves its start time too, but not into the present.
        let is_new = |member: &u64| {
            is_same(*member) == Some(false)
                && is_older(*member, stored.taken_ms - SKEW_MS) == Some(false)
        };
        if is_own && self.term <= known.term && members().all(is_new) {
            return Restart::OnOldDisks;
        }
        let is_later = |member: &u64| {
            is_same(*member) == Some(false) || is_older(*member, stored.taken_ms) == Some(false)
        };
        if self.term != stored.raft_term || members().any(is_later) {
            Restart::Likely
        } else {
            Restart::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_witness_of_a_restart_counts_and_an_election_is_none() {
        use Restart::*;
        const TAKEN_MS: i64 = 1 << 40;
        let stored = Facts { revision: 9, taken_ms: TAKEN_MS, raft_term: 3, ..Facts::default() };
        let processes = |term, starts: [Option<i64>; 2]| Processes {
            snapshot: (9, TAKEN_MS),
            term,
            source: Some(1),
            started_ms: (1..).zip(starts).collect(),
        };
        let [old, recent, new] = [Some(5), Some(TAKEN_MS - 5), Some(TAKEN_MS + 5)];
        let (own, lost) = (processes(3, [old, recent]), Processes::default());
        let earlier = Processes { snapshot: (8, 0), ..own.clone() };
        for (case, term, starts, known, expected) in [
            ("nothing", 3, [old, recent], &own, Excluded),
            ("another agent's snapshot", 3, [old, recent], &earlier, OfMinority),
            ("an election", 4, [old, recent], &own, OfMinority),
            ("an election, without a state", 4, [old, old], &lost, OfMinority),
            ("no metrics", 3, [None, None], &own, Unknown),
            ("a recent start, without a state", 3, [recent, recent], &lost, Unknown),
            ("all, in a new term", 4, [new, new], &own, Likely),
            ("all, in the same term", 3, [new, new], &own, OnOldDisks),
            ("a new term, without metrics", 4, [None, None], &own, Likely),
            ("another member", 4, [old, new], &own, Likely),
            ("a repeated term and a wrong clock", 3, [Some(6), recent], &earlier, Likely),
            ("a repeated term, without a state", 3, [new, old], &lost, Likely),
            ("a wrong clock, without a state", 4, [recent, old], &lost, Likely),
        ] {
            assert_eq!(processes(term, starts).restart_since(&stored, known), expected, "{case}");
        }
        let mut with_silent_member = processes(4, [old, recent]);
        with_silent_member.started_ms.insert(3, None);
        assert_eq!(with_silent_member.restart_since(&stored, &own), OfMinority);
    }
}
