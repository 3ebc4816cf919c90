//! The metrics that come from the vault's catalogue.

use super::Worker;
use crate::report::metrics::{gauge, seconds};
use holdfast_vault::Vault;

impl Worker {
    /// Counts the snapshots, and shows a newest one that another process has stored.
    pub(super) fn read_catalogue(&self, vault: &Vault) {
        let (metrics, catalogue) = (&self.context.metrics, vault.chain().catalogue());
        if let (false, Some(latest)) = (metrics.recovery_point.is_known(), catalogue.latest()) {
            metrics.recovery_point.set(seconds(latest.taken_ms));
            metrics.last_success.set(seconds(latest.taken_ms));
            metrics.snapshot.set(gauge(latest.number));
            metrics.revision.set(latest.revision);
        }
        metrics.snapshots.set(gauge(catalogue.len() as u64));
        if let (false, Some(latest)) = (metrics.records.is_known(), catalogue.latest()) {
            metrics.records.set(gauge(latest.record_count));
            metrics.live_bytes.set(gauge(latest.live_bytes));
        }
    }
}
