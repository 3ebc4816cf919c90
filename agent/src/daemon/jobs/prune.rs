//! Prunes the vault by the policy of all present nodes.
//!
//! The decisions are the policy's; this file only gathers its input. The search for orphans lists
//! every object, so it runs at most once a week. A snapshot that is known to be broken does not
//! take the place of a good one in a retention rule. If the clocks differ too much, nothing is
//! deleted and the prune fails with that reason.

use super::{JobResult, Worker};
use crate::context::{Context, Tenure};
use crate::snapshot::BackupError;
use crate::stores::findings;
use crate::vaults::manual_prune::UNUSABLE_POLICY;
use holdfast_policies::prune::Grace;
use holdfast_restore::evidence::damaged_objects;
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::nodes::Policy;
use holdfast_vault::prune::{Precautions, PruneOptions, PruneReport};
use std::time::Duration;

/// The time between two searches for orphans.
const ORPHANS_EVERY_MS: i64 = 7 * 86_400_000;

/// How far a prune has come.
enum Pruned {
    /// The prune has run. `orphans`: whether it has searched for orphans too.
    Done { report: Box<PruneReport>, orphans: bool },
    /// The prune has not begun, because it is not known what to keep.
    WithoutPolicy(String),
}

impl Worker {
    /// Tells the prunes of other nodes what this one keeps; a warning if that fails.
    pub(crate) async fn record_node(&self) -> Option<String> {
        let tenure = if self.once { Tenure::Once } else { Tenure::Running };
        let error = self.context.record_node(tenure).await.err()?;
        Some(format!("cannot record this node's policy, so other nodes may keep less: {error}"))
    }

    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn prune(&self) -> JobResult {
        let now_ms = self.context.env.clock.now_ms();
        let context = self.context.clone();
        let prune = async |vault: &mut Vault| {
            vault.refresh().await?;
            let nodes = context.read_nodes(vault.access()).await.map_err(ChainError::from)?;
            let options = prune_options(&context, &nodes.policy(vault.head()), now_ms);
            let mut options = match (nodes.doubt(), options) {
                (Some(doubt), _) => return Ok(Pruned::WithoutPolicy(doubt)),
                (None, None) => return Ok(Pruned::WithoutPolicy(UNUSABLE_POLICY.to_owned())),
                (None, Some(options)) => options,
            };
            let verdict = findings::examine(&context, vault, 0).await?;
            options.broken.clone_from(&verdict.broken);
            vault.chain().damage().report(damaged_objects(vault.chain(), &verdict));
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
                nodes.sweep(vault.access()).await;
            }
            Ok(Pruned::Done { report: Box::new(report), orphans: options.orphans })
        };
        let pruned = context.vault.lend::<_, BackupError>(prune).await;
        let metrics = &self.context.metrics;
        let (kind, text) = match pruned {
            Ok(Pruned::WithoutPolicy(reason)) => {
                ("policy", format!("nothing was deleted: {reason}"))
            }
            Ok(Pruned::Done { report, orphans }) => match report.stopped.clone() {
                None => {
                    self.pruned(&report, orphans.then_some(now_ms));
                    let Some(reason) = report.unsound_packs.first() else {
                        metrics.done("prune");
                        return JobResult::of(None);
                    };
                    ("chain", format!("the log objects of a damaged pack stay: {reason}"))
                }
                Some(reason) => ("clocks", format!("nothing was deleted: {reason}")),
            },
            Err(error) => (error.kind(), error.to_string()),
        };
        metrics.failed("prune", kind);
        tracing::error!(kind, error = text, "Prune failed.");
        JobResult::of(Some(text))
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
        self.context.vault.last_read().inspect(|vault| self.read_catalogue(vault));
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

fn prune_options(context: &Context, policy: &Policy, now_ms: i64) -> Option<PruneOptions> {
    let current = context.shared.lock();
    let longest_ms = u64::try_from(current.state.longest_restore_ms).unwrap_or(0);
    let since_ms = now_ms.saturating_sub(current.state.last_orphans_ms);
    let mut options = options_of(policy)?;
    options.grace.longest_restore = (longest_ms > 0).then(|| Duration::from_millis(longest_ms));
    options.orphans = !(0..ORPHANS_EVERY_MS).contains(&since_ms);
    Some(options)
}

/// The options that keep what `policy` keeps; `None`: it has no usable rules.
fn options_of(policy: &Policy) -> Option<PruneOptions> {
    // With no interval, quick backups count like all others.
    let mut zones = policy.by_zone(Some(Duration::ZERO));
    let first = zones.next()?;
    Some(PruneOptions {
        zone: first.zone,
        log_window_ms: policy.window_ms,
        precautions: Precautions {
            earlier: zones.collect(),
            spared_below: policy.spared_below,
            ..Precautions::default()
        },
        grace: Grace { configured: policy.grace, ..Grace::default() },
        ..PruneOptions::new(first.retention)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::vaults::manual_prune::{Choice, Request};
    use holdfast_vault::nodes::Nodes;
    use holdfast_vault::proto::Commit;
    use holdfast_vault::prune::History;

    fn config(schedule: &str) -> Config {
        let text = format!(
            "etcd: {{endpoints: ['http://127.0.0.1:1']}}\nvault: {{url: /v, encryptionConfig: k}}\n\
             retention: {{last: 2, daily: 7}}\n{schedule}"
        );
        Config::parse(text, std::path::Path::new("agent.yaml")).expect("a configuration")
    }

    #[test]
    fn both_prunes_count_days_in_the_time_zone_of_each_node() {
        let in_berlin = config("schedule: {timeZone: Europe/Berlin}");
        let nodes = Nodes::default().with(in_berlin.node(1)).with(config("").node(2));
        let (head, request) = (Commit::default(), Request::default());
        let choice = Choice::among(&nodes, &head, &request, None).expect("a policy");
        let (by_hand, weakened) = choice.options(&request, None, History::default());
        assert!(weakened.is_empty(), "{weakened:?}");
        for options in [options_of(&nodes.policy(&head)).expect("a policy"), by_hand] {
            let [other] = &options.precautions.earlier[..] else { panic!("{options:?}") };
            assert_eq!([options.zone.name(), other.zone.name()], ["UTC", "Europe/Berlin"]);
            assert_eq!([options.policy.daily, other.retention.daily], [7, 7]);
        }
    }
}
