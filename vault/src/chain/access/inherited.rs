//! The parts of its retention policy that an agent leaves to the vault.
//!
//! They are taken from the head at each commit, so the agent never writes back a policy that
//! another agent has changed since.

use crate::proto::{AgentPolicy, Commit};

/// What an agent takes from the policy that the vault records. The default: nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Inherited {
    /// The rules that keep snapshots.
    pub retention: bool,
    /// The time zone of days and weeks.
    pub zone: bool,
    /// The grace period, if the recorded one is longer.
    pub grace: bool,
}

impl Inherited {
    /// The agent's `own` policy with these parts of the one that `head` records. If that has none,
    /// inherited rules are a default that nobody chose, and spare the snapshots that exist.
    pub fn apply(self, own: &AgentPolicy, head: &Commit) -> AgentPolicy {
        let first = AgentPolicy { spared_below: head.number + 1, ..own.clone() };
        let recorded = head.agent_policy.as_ref().unwrap_or(&first);
        let with_rules_of = |rules: &AgentPolicy| AgentPolicy {
            time_zone: if self.zone { recorded } else { own }.time_zone.clone(),
            grace_ms: own.grace_ms.max(if self.grace { recorded.grace_ms } else { 0 }),
            interval_ms: own.interval_ms,
            ..rules.clone()
        };
        let (ours, theirs) = (with_rules_of(own), with_rules_of(recorded));
        // Earlier releases have recorded a default that lacks the rule `last`.
        let is_earlier_default = theirs == AgentPolicy { last: 0, ..ours.clone() };
        if self.retention && !is_earlier_default { theirs } else { ours }
    }
}
