//! Finds the replicas that a node names and that nobody keeps current.
//!
//! The judgement needs no access to a replica, whose credentials or disk another machine may lack.
//! A node that names a replica copies its own backups there, and a running daemon also those of
//! others. Both raise an alarm if that fails. What remains is a replica that the vault's writer
//! does not name, while no daemon that names it is running.

use super::{Node, Nodes, names};
use crate::chain::Chain;
use crate::proto::Status;
use holdfast_policies::health::{Check, Observation, Subject};
use std::collections::BTreeMap;

impl Nodes {
    /// Whether some node names a replica that another one does not.
    pub fn disagree_on_replicas(&self) -> bool {
        self.present.windows(2).any(|pair| pair[0].settings.replicas != pair[1].settings.replicas)
    }

    /// One observation for each replica that nobody keeps. `status` tells who backs up.
    pub fn neglected_replicas(&self, chain: &Chain, status: Option<&Status>) -> Vec<Observation> {
        let snapshot = chain.catalogue().latest().map_or(0, |newest| newest.number);
        let epoch = chain.head().log_epochs().last().map_or(0, |epoch| epoch.since_number);
        self.replicas_behind(chain.access().store().address(), snapshot.max(epoch), status)
    }

    /// `address` is that of the store that was read, and `commit` the last one that added data.
    pub(super) fn replicas_behind(
        &self,
        address: &str,
        commit: u64,
        status: Option<&Status>,
    ) -> Vec<Observation> {
        let mut named: BTreeMap<&String, Vec<&Node>> = BTreeMap::new();
        // Such a node describes the vault of which this store is, or was, a replica.
        for node in self.present.iter().filter(|node| !node.settings.replicas.contains(address)) {
            for replica in &node.settings.replicas {
                named.entry(replica).or_default().push(node);
            }
        }
        let writer = status.and_then(|status| self.get(status.agent));
        let is_logging =
            status.is_some_and(|status| status.log_end.is_some() && !status.has_stopped);
        let judge = |(replica, nodes): (&String, Vec<&Node>)| {
            let is_kept = |node: &&Node| {
                let is_running = node.lease_ms > 0
                    && self.read_ms <= node.contact_ms.saturating_add(node.lease_ms);
                let has_all = !is_logging && node.copied.get(replica) >= Some(&commit);
                is_running || has_all
            };
            let is_named_by_writer =
                writer.is_some_and(|node| node.settings.replicas.contains(replica));
            (!is_named_by_writer && !nodes.iter().any(is_kept))
                .then(|| finding(replica, &nodes, writer))
        };
        named.into_iter().filter_map(judge).collect()
    }
}

fn finding(replica: &str, nodes: &[&Node], writer: Option<&Node>) -> Observation {
    let nodes = names(nodes);
    match writer {
        Some(writer) => {
            let text = format!(
                "the replica {replica} is not kept current: it is named on {nodes}, where no agent \
                 runs, but not on {writer}, which backs up. Add it to vault.replicas on every node"
            );
            Observation::failed(Check::Replica, Subject::Cluster, text)
        }
        // An earlier version, or a backup without a configuration.
        None => {
            let text = format!(
                "it is not known whether the replica {replica} is current: it is named on {nodes}, \
                 where no agent runs, and the node that backs up records no replicas"
            );
            Observation::unknown(Check::Replica, Subject::Cluster, text)
        }
    }
}
