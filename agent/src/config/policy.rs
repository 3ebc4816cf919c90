//! What a configuration states about the vault, and what it leaves to the other nodes.

use super::Config;
use holdfast_vault::nodes::{Node, Settings};

impl Config {
    /// This configuration as the node with the agent's `id`. A section `retention` also states the
    /// time zone and the grace period, even if they have their defaults.
    pub(crate) fn node(&self, id: u64) -> Node {
        let replicas = self.vault.replica_addresses().unwrap_or_default();
        let is_stated = |is_inherited: bool| self.retention.is_some() || !is_inherited;
        let mut settings = Settings::default();
        settings.retention.clone_from(&self.retention);
        settings.zone = is_stated(self.inherited.zone).then(|| self.schedule.time_zone.clone());
        settings.grace = is_stated(self.inherited.grace).then_some(self.prune.grace);
        settings.interval = self.interval();
        settings.has_log = self.revision_log.is_some();
        settings.window = self.revision_log.filter(|_| !self.inherits_window).map(|log| log.window);
        settings.replicas = replicas.iter().map(ToString::to_string).collect();
        let state_directory = self.state_directory.display().to_string();
        Node { id, host: self.host.clone(), state_directory, settings, ..Node::default() }
    }
}
