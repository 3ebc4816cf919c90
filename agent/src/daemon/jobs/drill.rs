//! Runs a drill of the newest snapshot and records its result in the metrics, the log and the
//! state.
//!
//! A failed drill is remembered until one passes, also after a restart.

use super::{JobResult, Worker};
use crate::config::DrillConfig;
use crate::daemon::cycle::{Ending, Job};
use crate::daemon::drill::Drill;
use crate::report::metrics::{StepLabel, seconds};
use crate::report::state::DrillFailure;
use crate::vaults::damage;
use holdfast_restore::drill::{DrillReport, Level};
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::vault::Vault;

impl Worker {
    pub(super) async fn drill(&mut self) -> JobResult {
        let context = self.context.clone();
        // The vault is opened again, because the drill must also prove that the configured keys
        // open its seeds.
        let report = match (&context.config.drill, self.context.open_vault().await) {
            (Some(config), Ok(mut vault)) => {
                let report = prove_newest(&mut vault, &*self.drill, config).await;
                if let Some(number) = report.as_ref().ok().and_then(possibly_damaged) {
                    let found = damage::search(&mut vault, number).await;
                    self.record_search(number, found);
                }
                report
            }
            (None, _) => Err("no drill is configured".to_owned()),
            (_, Err(error)) => Err(error.to_string()),
        };
        let now_ms = SystemClock.now_ms();
        context.metrics.drill_time.set(seconds(now_ms));
        if let Ok(report) = &report {
            self.record_report(report);
        }
        let failure = failure(&report, now_ms);
        context.metrics.drill_passed.set(i64::from(failure.is_none()));
        let text = failure.as_ref().map(ToString::to_string);
        let mut current = context.shared.lock();
        current.state.drill_failure = failure;
        drop(current);
        match text {
            None => {
                context.metrics.done("drill");
                JobResult { job: Job::Drill, ending: Ending::Done, report: None, error: None }
            }
            Some(error) => {
                let kind = if report.is_ok() { "level" } else { "undone" };
                context.metrics.failed("drill", kind);
                tracing::error!(error, "Drill FAILED.");
                JobResult {
                    job: Job::Drill,
                    ending: Ending::Failed,
                    report: None,
                    error: Some(error),
                }
            }
        }
    }

    fn record_report(&self, report: &DrillReport) {
        let metrics = &self.context.metrics;
        for step in &report.steps {
            let label = StepLabel { step: step.name.clone() };
            let took = seconds(i64::try_from(step.milliseconds).unwrap_or(i64::MAX));
            metrics.drill_step_seconds.get_or_create(&label).set(took);
        }
        let recovery_ms = report.recovery_ms.and_then(|ms| i64::try_from(ms).ok());
        if let Some(recovery_ms) = recovery_ms {
            metrics.drill_recovery.set(seconds(recovery_ms));
            let mut current = self.context.shared.lock();
            // A prune's grace period is at least twice the longest restore.
            let longest = current.state.longest_restore_ms.max(recovery_ms);
            current.state.longest_restore_ms = longest;
        }
        if let (true, Some(level)) = (report.passed(), report.level) {
            metrics.proven_level.set(i64::from(level.number()));
            metrics.proven_time.set(seconds(report.finished_ms));
            tracing::info!(snapshot = report.snapshot, ?level, ?recovery_ms, "Drill passed.");
        }
    }
}

/// The failure to remember, if the drill did not pass.
fn failure(report: &Result<DrillReport, String>, at_ms: i64) -> Option<DrillFailure> {
    match report {
        Ok(report) => report.failure.as_ref().map(|failure| DrillFailure {
            snapshot: report.snapshot,
            level: format!("{:?}", failure.level),
            reason: failure.reason.clone(),
            at_ms,
        }),
        Err(error) => {
            Some(DrillFailure { reason: error.clone(), at_ms, ..DrillFailure::default() })
        }
    }
}

/// The snapshot's number, if the drill failed at a level at which damaged objects can be the cause.
fn possibly_damaged(report: &DrillReport) -> Option<u64> {
    let failure = report.failure.as_ref()?;
    (failure.level <= Level::L3).then_some(report.snapshot)
}

/// Runs a drill of the newest snapshot.
async fn prove_newest(
    vault: &mut Vault,
    drill: &dyn Drill,
    config: &DrillConfig,
) -> Result<DrillReport, String> {
    vault.refresh().await.map_err(|error| error.to_string())?;
    let latest = vault.chain().catalogue().latest().map(|latest| latest.number);
    let number = latest.ok_or("the vault holds no snapshot yet")?;
    drill.prove(vault, number, config).await
}
