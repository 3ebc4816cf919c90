//! Drills that ran elsewhere: `holdfast drill` records in the vault what it has proven.
//!
//! A failed drill of the newest state is superseded by one of that state that passed later, on any
//! machine. A failure at L7 needs a drill that reached L7: without the keys, one passes below it.

use super::{JobResult, Worker};
use crate::daemon::cycle::{Ending, Job};
use crate::report::metrics::{gauge, seconds};
use crate::report::state::{DrillFailure, DrillTarget};
use holdfast_restore::drill::Level;
use holdfast_restore::readiness::last_reports;
use holdfast_vault::proto::{CatalogueEntry, Report};
use std::time::Duration;

/// The time limit for reading the chain, so that a due round does not wait for a slow store.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

impl Worker {
    /// After a failed drill: reads the chain and looks for a later drill that passed.
    pub(super) async fn check_drills(&mut self) -> JobResult {
        let reading = async {
            let vault = self.opened().await.map_err(|error| error.to_string())?;
            vault.refresh().await.map_err(|error| error.to_string())
        };
        let read = match tokio::time::timeout(READ_TIMEOUT, reading).await {
            Ok(read) => read,
            Err(_) => {
                // The refresh was interrupted, so the chain in memory may be incomplete.
                self.vault = None;
                Err("the store did not answer in time".to_owned())
            }
        };
        if let Err(error) = read {
            // The next round reports what is wrong with the vault.
            tracing::debug!(error, "Cannot check whether a later drill has passed.");
        }
        self.supersede_failed_drill().await;
        let stands = self.context.shared.lock().state.drill_failure.is_some();
        let ending = if stands { Ending::Failed } else { Ending::Done };
        JobResult { job: Job::DrillCheck, ending, report: None, error: None }
    }

    /// Updates metrics and the state from the catalogue as it was last read: proven snapshots, and
    /// a newest snapshot that another process stored.
    pub(super) fn read_catalogue(&self) {
        let Some(vault) = &self.vault else { return };
        let (metrics, catalogue) = (&self.context.metrics, vault.chain().catalogue());
        let proven = catalogue.entries().filter(|entry| entry.proven_level > 0);
        if let Some(newest) = proven.max_by_key(|entry| entry.proven_ms)
            && metrics.proven_time.get() < seconds(newest.proven_ms)
        {
            metrics.proven_time.set(seconds(newest.proven_ms));
            metrics.proven_level.set(i64::from(newest.proven_level) - 1);
        }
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

    /// Forgets a failed drill of the newest state if a later one has passed.
    pub(super) async fn supersede_failed_drill(&self) {
        let failure = self.context.shared.lock().state.drill_failure.clone();
        let failure = failure.filter(|one| one.target == DrillTarget::Newest);
        let (Some(vault), Some(failure)) = (&self.vault, failure) else { return };
        let entries: Vec<&CatalogueEntry> = vault.chain().catalogue().entries().collect();
        let Some(snapshot) = superseded_by(&failure, &entries) else { return };
        // The catalogue does not say how much of the log was drilled.
        let reports = tokio::time::timeout(READ_TIMEOUT, last_reports(vault)).await;
        let is_proof = |report: &Report| {
            let is_as_high = failure.level != "L7" || report.level >= Level::L7.number();
            report.passed
                && !report.is_of_older_state
                && report.finished_ms > failure.at_ms
                && is_as_high
        };
        if reports.unwrap_or_default().iter().any(is_proof) {
            tracing::info!(snapshot, "A later drill has passed; the failed one no longer counts.");
            self.context.shared.lock().state.drill_failure = None;
            self.context.metrics.drill_passed.set(1);
        }
    }
}

/// The snapshot of a later, passed drill that supersedes a failure.
fn superseded_by(failure: &DrillFailure, entries: &[&CatalogueEntry]) -> Option<u64> {
    let newest_then = entries.iter().filter(|entry| entry.taken_ms <= failure.at_ms);
    let newest_then = newest_then.map(|entry| entry.number).max().unwrap_or(0);
    let at_least = newest_then.max(failure.snapshot);
    let passed = |entry: &&&CatalogueEntry| {
        entry.proven_level > 0 && entry.proven_ms > failure.at_ms && entry.number >= at_least
    };
    entries.iter().filter(passed).map(|entry| entry.number).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: u64, taken_ms: i64, proven_ms: i64) -> CatalogueEntry {
        let proven_level = if proven_ms > 0 { 7 } else { 0 };
        CatalogueEntry { number, taken_ms, proven_level, proven_ms, ..CatalogueEntry::default() }
    }

    #[test]
    fn only_a_later_drill_of_the_newest_snapshot_supersedes_a_failure() {
        let failure = DrillFailure { at_ms: 100, ..DrillFailure::default() };
        let superseded_by = |failure: &DrillFailure, entries: &[CatalogueEntry]| {
            super::superseded_by(failure, &entries.iter().collect::<Vec<_>>())
        };
        let after = |entries: &[CatalogueEntry]| superseded_by(&failure, entries);
        assert_eq!(after(&[]), None);
        assert_eq!(after(&[entry(2, 10, 90), entry(3, 50, 0)]), None, "it passed before");
        assert_eq!(after(&[entry(2, 10, 110), entry(3, 50, 0)]), None, "an older snapshot");
        assert_eq!(after(&[entry(2, 10, 0), entry(3, 50, 110)]), Some(3));
        // Snapshot 4 was taken after the failure; the drill proved 3, the newest one at that time.
        assert_eq!(after(&[entry(3, 50, 110), entry(4, 120, 0)]), Some(3));
        let failure = DrillFailure { snapshot: 4, at_ms: 100, ..DrillFailure::default() };
        let entries = [entry(3, 50, 110), entry(4, 120, 0)];
        assert_eq!(superseded_by(&failure, &entries), None, "the one that failed is newer");
    }
}
