//! The nodes that write to a vault, and the one policy that their configurations add up to.
//!
//! Retention, time zone, window and replicas describe the vault. Each node records what its own
//! file states (`record.rs`), and everything that deletes data uses the union (`policy.rs`).
//! `replicas.rs` finds the replicas that no node keeps current, and `disagreement.rs` the settings
//! in which the nodes differ. Only `record.rs` does I/O.
//!
//! A container without a lasting state directory is a new node at each start, so a smaller policy
//! takes effect there only after 14 days.

mod disagreement;
mod policy;
mod record;
mod replicas;

pub use disagreement::Disagreement;
pub use policy::{DEFAULT_WINDOW, Policy};
pub use record::{copy, copy_missing, read, write};

use crate::store::ObjectInfo;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_policies::zone::Zone;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// A node is present for this long after its last contact.
pub const PRESENCE_MS: i64 = 14 * 86_400_000;

/// What a node's configuration states about the vault. `None`: it follows the other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The rules that keep snapshots.
    pub retention: Option<RetentionPolicy>,
    /// The time zone of days and weeks.
    pub zone: Option<Zone>,
    /// How long condemned objects are kept.
    pub grace: Option<Duration>,
    /// The shortest time between two scheduled backups, if it is known.
    pub interval: Option<Duration>,
    /// Whether the node is configured to write the revision log.
    pub has_log: bool,
    /// How far back every revision can be restored.
    pub window: Option<Duration>,
    /// The addresses of the replicas.
    pub replicas: BTreeSet<String>,
}

/// An agent, or a machine that runs `holdfast backup` with a configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// The agent's id, which its state directory keeps.
    pub id: u64,
    /// The machine's name.
    pub host: String,
    /// The path of the state directory on that machine.
    pub state_directory: String,
    /// What its configuration states.
    pub settings: Settings,
    /// The newest commit that it has copied to each replica.
    pub copied: BTreeMap<String, u64>,
    /// For this long after its contact, a daemon keeps its replicas current or raises an alarm.
    pub lease_ms: i64,
    /// When it last wrote its record, by the store's clock.
    pub contact_ms: i64,
}

/// The record of a present node that cannot be used. The node's policy may be the greatest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableNode {
    /// The agent's id.
    pub id: u64,
    /// The name of the record, and what is wrong with it.
    pub reason: String,
}

/// The nodes of a vault at one moment.
#[derive(Debug, Clone, Default)]
pub struct Nodes {
    /// The present nodes, the latest contact first.
    pub present: Vec<Node>,
    /// The present nodes whose settings are not known.
    pub unreadable: Vec<UnreadableNode>,
    /// The moment.
    pub read_ms: i64,
    /// The records that no reader needs.
    obsolete: Vec<ObjectInfo>,
}

impl Nodes {
    /// Puts this machine's configuration first, in the place of its record.
    #[must_use]
    pub fn with(mut self, own: Node) -> Nodes {
        self.present.retain(|node| node.id != own.id);
        self.unreadable.retain(|node| node.id != own.id);
        self.present.insert(0, Node { contact_ms: self.read_ms, ..own });
        self
    }

    /// The present node with this id.
    pub fn get(&self, id: u64) -> Option<&Node> {
        self.present.iter().find(|node| node.id == id)
    }

    /// Why no prune may go by the nodes' policy.
    pub fn doubt(&self) -> Option<String> {
        let reason = &self.unreadable.first()?.reason;
        Some(format!(
            "the policy of a node is not known: {reason}. The node records it again with its next \
             backup. If the node is gone, delete that object"
        ))
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.host, self.state_directory)
    }
}

/// Names the first few nodes. The pods of a CronJob can be hundreds.
fn names(nodes: &[&Node]) -> String {
    const SHOWN: usize = 5;
    let shown = Vec::from_iter(nodes.iter().take(SHOWN).map(ToString::to_string)).join(", ");
    match nodes.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests;
