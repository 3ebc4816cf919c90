//! Settings that say how long data is kept, and whose `m` may be meant as months.
//!
//! Checks and reloads refuse them. An upgrade must stop no backups, so an agent that starts with
//! one takes it as left out, deletes nothing, and raises an alarm.

use super::Config;
use holdfast_policies::document::Node;
use holdfast_policies::duration;

const FIELDS: [&str; 5] = [
    "retention.within",
    "retention.lineages",
    "revisionLog.window",
    "prune.grace",
    "vault.objectLock.period",
];

/// A setting with two readings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ambiguous {
    /// Its path, such as `retention.within`.
    pub field: &'static str,
    /// What is wrong, and how to write it.
    pub reason: String,
}

impl Config {
    /// Finds them in the file, and withdraws them. A lock cannot be taken back, so its period stays
    /// in minutes.
    pub(super) fn set_ambiguous_aside(&mut self, file: &Node) {
        for field in FIELDS {
            let value = field.split('.').fold(file, Node::field).scalar();
            let Some(Err(error)) = value.map(duration::parse_retention) else { continue };
            self.ambiguous.push(Ambiguous { field, reason: error.to_string() });
            self.prune.enabled = false;
            match field {
                "retention.within" | "retention.lineages" => self.retention = None,
                "revisionLog.window" => self.inherits_window = true,
                "prune.grace" => self.prune.grace = super::defaults::prune_grace(),
                _ => {}
            }
        }
    }

    /// Why nothing may be deleted by this configuration.
    pub fn prune_obstacle(&self) -> Option<String> {
        let Ambiguous { field, reason } = self.ambiguous.first()?;
        Some(format!("nothing is pruned until {field} is corrected: {reason}"))
    }
}
