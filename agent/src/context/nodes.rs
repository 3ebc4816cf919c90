//! This agent among the nodes of its vault: records its settings, and reads those of the others.

use super::Context;
use crate::report::shared::CurrentState;
use holdfast_policies::duration::millis;
use holdfast_vault::StoreError;
use holdfast_vault::access::Access;
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::nodes::{self, Node, Nodes, Policy};

/// How often a daemon writes its record while all nodes name its replicas.
pub(crate) const RENEWAL_MS: i64 = 3_600_000;
/// A daemon's lease lasts for two renewals and this time, by which clocks may differ.
const LEASE_MARGIN_MS: i64 = 60_000;

/// For how long this process answers for its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tenure {
    /// It ends after its backup.
    Once,
    /// It is a running daemon.
    Running,
    /// It is a daemon that stops, and may start again at once.
    Stopping,
}

impl Context {
    /// Reads the present nodes. This agent's configuration takes the place of its record.
    pub(crate) async fn read_nodes(&self, access: &Access) -> Result<Nodes, StoreError> {
        let read = nodes::read(access, self.env.clock.now_ms()).await?;
        let mut current = self.shared.lock();
        let own = self.node(&current);
        if read.get(own.id).is_none_or(|stored| stored.settings != own.settings) {
            current.nodes.written = None;
        }
        let nodes = read.with(own);
        current.nodes.read = Some(nodes.clone());
        Ok(nodes)
    }

    /// The vault's policy as of now.
    pub(crate) async fn policy(&self, chain: &Chain) -> Result<Policy, StoreError> {
        Ok(self.read_nodes(chain.access()).await?.policy(chain.head()))
    }

    /// The vault's policy by the nodes that were last read.
    pub(crate) fn known_policy(&self, chain: &Chain) -> Policy {
        let current = self.shared.lock();
        let nodes = current.nodes.read.clone().unwrap_or_default();
        nodes.with(self.node(&current)).policy(chain.head())
    }

    /// Writes this node's record, unless the vault has a recent one that says the same. A backup
    /// without a configuration is no node, and neither is an agent whose cluster the vault refuses.
    pub(crate) async fn record_node(&self, tenure: Tenure) -> Result<(), ChainError> {
        let Some(node) = self.due_record(tenure) else { return Ok(()) };
        let Some(access) = self.vault.access() else { return Ok(()) };
        nodes::write(&access, &node).await?;
        self.shared.lock().nodes.written = Some(node);
        Ok(())
    }

    fn due_record(&self, tenure: Tenure) -> Option<Node> {
        let current = self.shared.lock();
        let is_refused = current.state.refused.is_some() || current.state.unrelated.is_some();
        if is_refused || !self.config.has_file() {
            return None;
        }
        // The other nodes then depend on this one, and must soon notice if it dies.
        let is_sole_keeper = !self.config.vault.replicas.is_empty()
            && current.nodes.read.as_ref().is_some_and(Nodes::disagree_on_replicas);
        let poll_ms = millis(self.config.timings.findings_poll);
        let renewal_ms = if is_sole_keeper { poll_ms } else { RENEWAL_MS };
        let contact_ms = self.env.clock.now_ms();
        let lease_ms = match tenure {
            Tenure::Once => 0,
            Tenure::Running => 2 * renewal_ms + LEASE_MARGIN_MS,
            Tenure::Stopping => poll_ms,
        };
        let recent = current.nodes.written.as_ref().filter(|written| {
            written.lease_ms == lease_ms
                && (0..renewal_ms).contains(&contact_ms.saturating_sub(written.contact_ms))
        });
        if recent.is_some() && tenure == Tenure::Running {
            return None;
        }
        let node = Node { contact_ms, lease_ms, ..self.node(&current) };
        recent.is_none_or(|recent| recent.copied != node.copied).then_some(node)
    }

    fn node(&self, current: &CurrentState) -> Node {
        let mut node = self.config.node(current.state.agent_id);
        let addresses = self.config.vault.replica_addresses().unwrap_or_default();
        for (url, address) in self.config.vault.replicas.iter().zip(addresses) {
            let last = current.state.replicas.get(url);
            node.copied.extend(last.map(|last| (address.to_string(), last.mark.commit)));
        }
        node
    }
}
