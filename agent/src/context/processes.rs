//! Remembers which processes of etcd gave this agent's last snapshot. Losing that costs only a
//! comparison.

use super::Context;
use crate::admission::Processes;
use holdfast_vault::ownership::replace_file;

/// In the state directory.
const FILE: &str = "last-source";

impl Context {
    pub(crate) fn last_processes(&self) -> Processes {
        let known = std::fs::read(self.config.state_directory.join(FILE));
        serde_json::from_slice(&known.unwrap_or_default()).unwrap_or_default()
    }

    pub(crate) fn note_processes(&self, processes: &Processes) {
        let bytes = serde_json::to_vec(processes).unwrap_or_default();
        if let Err(error) = replace_file(&self.config.state_directory.join(FILE), &bytes) {
            tracing::warn!(%error, "Cannot note which process of etcd gave the snapshot.");
        }
    }
}
