//! Prunes the vault by the configured retention policy, or else by the recorded one.
//!
//! The decisions are the policy's; this file only gathers its input. The search for orphans lists
//! every object, so it runs at most once a week. A snapshot that is known to be broken does not
//! take the place of a good one in a retention rule. If the clocks differ too much, nothing is
//! deleted and the prune fails with that reason.

use super::{JobResult, Worker};
use crate::context::Context;
use crate::daemon::cycle::{Ending, Job};
use crate::report::metrics::gauge;
use crate::snapshot::{RoundError, chain_kind};
use crate::stores::findings;
use holdfast_policies::prune::Grace;
use holdfast_restore::evidence::damaged_objects;
use holdfast_vault::Vault;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::prune::{PruneOptions, PruneReport};
use std::time::Duration;

/// The time between two searches for orphans.
const ORPHANS_EVERY_MS: i64 = 7 * 86_400_000;

const UNUSABLE_POLICY: &str = "nothing was deleted: the policy that the vault records keeps \
    nothing, or has a time zone that is unknown here; add `retention` to the configuration";

impl Worker {
    pub(super) async fn prune(&mut self) -> JobResult {
        let now_ms = SystemClock.now_ms();
        let context = self.context.clone();
        let pruning = async {
            let vault = self.opened().await?;
            vault.refresh().await?;
            let Some(mut options) = prune_options(&context, vault, now_ms) else { return Ok(None) };
            let verdict = findings::examine(&context, vault, 0).await?;
            options.broken.clone_from(&verdict.broken);
            options.suspects = damaged_objects(vault.chain(), &verdict);
            let report = vault.prune(&options).await?;
            if !report.damaged.is_empty() {
                tracing::error!(
                    objects = ?report.damaged,
                    "Objects of an older state are damaged; run `holdfast vault check`."
                );
                context.shared.lock().add_damage(vault.chain(), &report.damaged);
            }
            if report.stopped.is_none() {
                findings::sweep(&context, vault.chain(), &verdict).await;
            }
            Ok(Some((report, options.orphans)))
        };
        let pruned = pruning.await;
        let metrics = &self.context.metrics;
        let (kind, text) = match pruned {
            Ok(None) => ("policy", UNUSABLE_POLICY.to_owned()),
            Ok(Some((report, orphans))) => match report.stopped.clone() {
                None => {
                    self.pruned(&report, orphans.then_some(now_ms));
                    let Some(reason) = report.unsound_packs.first() else {
                        metrics.done("prune");
                        let (job, ending) = (Job::Prune, Ending::Done);
                        return JobResult { job, ending, report: None, error: None };
                    };
                    ("chain", format!("the log objects of a damaged pack stay: {reason}"))
                }
                Some(reason) => ("clocks", format!("nothing was deleted: {reason}")),
            },
            Err(RoundError::Chain(error)) => (chain_kind(&error), error.to_string()),
            Err(error) => (error.kind(), error.to_string()),
        };
        metrics.failed("prune", kind);
        tracing::error!(kind, error = text, "Prune failed.");
        JobResult { job: Job::Prune, ending: Ending::Failed, report: None, error: Some(text) }
    }

    fn pruned(&self, report: &PruneReport, orphans_ms: Option<i64>) {
        let metrics = &self.context.metrics;
        if let Some(skew) = &report.skew {
            tracing::warn!(
                "{skew}. Set the clock: nothing is deleted when the difference exceeds 10 \
                 minutes."
            );
        }
        metrics.forgotten.inc_by(report.forgotten.len() as u64);
        metrics.swept.inc_by(report.swept as u64);
        if let Some(vault) = &self.vault {
            metrics.snapshots.set(gauge(vault.chain().catalogue().entries().count() as u64));
        }
        if let Some(now_ms) = orphans_ms {
            self.context.shared.lock().state.last_orphans_ms = now_ms;
        }
        tracing::info!(
            forgotten = ?report.forgotten,
            condemned = report.condemned,
            swept = report.swept,
            freed_bytes = report.freed_bytes,
            hidden_bytes = report.hidden_bytes,
            "Prune complete."
        );
    }
}

fn prune_options(context: &Context, vault: &Vault, now_ms: i64) -> Option<PruneOptions> {
    let config = &context.config;
    let policy = config.policy_for(vault)?;
    let current = context.shared.lock();
    let longest_ms = u64::try_from(current.state.longest_restore_ms).unwrap_or(0);
    let since_ms = now_ms.saturating_sub(current.state.last_orphans_ms);
    Some(PruneOptions {
        zone: policy.zone,
        log_window_ms: config.log_window_ms_for(vault),
        grace: Grace {
            configured: policy.grace,
            longest_restore: (longest_ms > 0).then(|| Duration::from_millis(longest_ms)),
        },
        orphans: !(0..ORPHANS_EVERY_MS).contains(&since_ms),
        ..PruneOptions::new(policy.retention)
    })
}
