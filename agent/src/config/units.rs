//! Settings that say how long data is kept, and whose `m` may be meant as months.
//!
//! Checks and reloads refuse them. An upgrade must stop no backups, so an agent that starts with
//! one deletes nothing, and raises an alarm.

use super::revision_log::LONGEST_WINDOW;
use super::{Config, PruneConfig};
use holdfast_policies::document::Node;
use holdfast_policies::duration;
use std::time::Duration;

const FIELDS: [&str; 5] = [
    "retention.within",
    "retention.lineages",
    "revisionLog.window",
    "prune.grace",
    "vault.objectLock.period",
];

/// A duration whose `m` may be meant as minutes or as months.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ambiguous {
    /// Its path, such as `retention.within`.
    pub field: &'static str,
    /// What is wrong, and how to write it.
    pub reason: String,
}

impl Config {
    /// Finds the ambiguous durations in the file and reads them as months, because other nodes go
    /// on pruning by these values. A lock cannot be taken back, so its period stays in minutes.
    pub(super) fn lengthen_ambiguous(&mut self, file: &Node) {
        let as_months = |span: Duration| span.saturating_mul(31 * 24 * 60).min(duration::LONGEST);
        for field in FIELDS {
            let value = field.split('.').fold(file, Node::field).scalar();
            let Some(Err(error)) = value.map(duration::parse_retention) else { continue };
            self.ambiguous.push(Ambiguous { field, reason: error.to_string() });
            self.prune.enabled = false;
            match (field, &mut self.retention, &mut self.revision_log) {
                ("retention.within", Some(rules), _) => rules.within = rules.within.map(as_months),
                ("retention.lineages", Some(rules), _) => {
                    rules.lineages = as_months(rules.lineages);
                }
                ("revisionLog.window", _, Some(log)) => {
                    log.window = as_months(log.window).min(LONGEST_WINDOW);
                }
                ("prune.grace", ..) => {
                    self.prune.grace = self.prune.grace.max(PruneConfig::default().grace);
                }
                _ => {}
            }
        }
    }

    /// Why nothing may be deleted by this configuration.
    pub(crate) fn prune_obstacle(&self) -> Option<String> {
        let Ambiguous { field, reason } = self.ambiguous.first()?;
        Some(format!("nothing is pruned until {field} is corrected: {reason}"))
    }
}
