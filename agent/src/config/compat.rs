//! Released functions that the product no longer calls. They do not know the other nodes.

use super::Config;
use holdfast_vault::Vault;
use holdfast_vault::nodes::{Nodes, Policy};
use holdfast_vault::prune::AgentPolicy;

impl Config {
    /// The retention policy of `vault` if this is its only node. `None`: the recorded policy
    /// applies, but cannot be used on this machine.
    pub fn policy_for(&self, vault: &Vault) -> Option<AgentPolicy> {
        self.policy_alone(vault).by_zone(self.interval()).next()
    }

    /// How far back the revision log of `vault` is kept if this is its only node.
    pub fn log_window_ms_for(&self, vault: &Vault) -> Option<i64> {
        self.revision_log.and(self.policy_alone(vault).window_ms)
    }

    fn policy_alone(&self, vault: &Vault) -> Policy {
        Nodes::default().with(self.node(0)).policy(vault.head())
    }
}
