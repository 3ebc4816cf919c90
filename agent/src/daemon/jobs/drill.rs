//! Runs the scheduled drill, and records its result in the metrics, the log and the state.
//!
//! It restores the newest state, and then one of these in turn: a random revision of the log, the
//! oldest snapshot, each replica. What has failed is tried again, also after a restart, until it
//! passes or the vault no longer offers it.

use super::{JobResult, Worker};
use crate::config::DrillConfig;
use crate::report::metrics::seconds;
use crate::report::state::{DrillFailure, DrillTarget};
use crate::stores::{files, findings};
use crate::vaults::{self, damage};
use holdfast_policies::health::Check;
use holdfast_restore::drill::{DrillReport, Recorded};
use holdfast_restore::point;
use holdfast_restore::select::Selector;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::vault::Vault;
use std::error::Error;

type Proof = Result<DrillReport, Box<dyn Error>>;

impl Worker {
    pub(super) async fn drill(&self) -> JobResult {
        let (context, mut target) = (self.context.clone(), DrillTarget::Newest);
        let report = self.prove_all(&mut target).await;
        let now_ms = self.context.env.clock.now_ms();
        context.metrics.drill_time.set(seconds(now_ms));
        let failure = failure(&report, context.config.drill.as_ref(), now_ms)
            .map(|failure| DrillFailure { target, ..failure });
        context.metrics.drill_passed.set(i64::from(failure.is_none()));
        let text = failure.as_ref().map(ToString::to_string);
        let mut current = context.shared.lock();
        current.state.drill_turn = current.state.drill_turn.wrapping_add(failure.is_none().into());
        current.state.drill_failure = failure;
        drop(current);
        if let Some(error) = &text {
            context.metrics.failed("drill", if report.is_ok() { "level" } else { "undone" });
            tracing::error!(error, "Drill FAILED.");
        } else {
            context.metrics.done("drill");
        }
        JobResult::of(text)
    }

    /// Drills the newest state and then one further target. Gives the last report, and sets
    /// `target` to what that report is about.
    async fn prove_all(&self, target: &mut DrillTarget) -> Proof {
        let config = self.context.config.drill.as_ref().ok_or("no drill is configured")?;
        // The first drill follows the first backup, and needs the keys in the node's stored files.
        files::wait_for_first(&self.context).await;
        // The drill must also prove that the configured keys open the vault.
        let mut vault = self.context.vault.open_cold().await?;
        if vault.chain().catalogue().is_empty() {
            return Err("the vault holds no snapshot yet".into());
        }
        let newest = self.prove(&mut vault, None, config).await?;
        self.record_report(&newest);
        if failure_of(&newest, config).is_some() {
            return Ok(newest);
        }
        // The report just stored ends earlier failures. If reading it fails, a later look does.
        drop(findings::learn(&self.context, vault.chain()).await);
        let Some(next) = self.next_target(&vault).await? else { return Ok(newest) };
        tracing::info!(target = ?next, "The drill goes on.");
        *target = next;
        match target {
            DrillTarget::Newest => Ok(newest),
            DrillTarget::Revision(revision) => {
                self.prove(&mut vault, Some(Selector::Revision(*revision)), config).await
            }
            DrillTarget::Snapshot(number) => {
                self.prove(&mut vault, Some(Selector::Number(*number)), config).await
            }
            DrillTarget::Replica(address) => self.prove_replica(&mut vault, address, config).await,
        }
    }

    /// Runs one drill. Only the report on the newest state is stored in the vault.
    async fn prove(
        &self,
        vault: &mut Vault,
        selector: Option<Selector>,
        config: &DrillConfig,
    ) -> Proof {
        let selected = point::select(vault.chain(), selector).await?;
        let log = selected.peek().log.as_ref().map(|tail| tail.log().clone());
        let report = self.drill.prove(vault, selected, selector.is_none(), config).await?;
        self.add_damage(log.iter().flat_map(|log| damage::of_log(vault.chain(), log)));
        if !report.passed() {
            if let Some(number) = damage::suspected_by(&report) {
                self.record_search(number, damage::search(vault, number).await);
            }
            self.link.check_wanted.send_replace(());
        }
        Ok(report)
    }

    /// Drills a replica. If that fails, heals the replica from the vault for the next attempt.
    async fn prove_replica(&self, vault: &mut Vault, address: &str, config: &DrillConfig) -> Proof {
        let index = self.replicas().iter().position(|known| known == address).unwrap_or_default();
        let place = (index + 1, vault.access().cluster());
        let mut replica =
            vaults::open_cluster(&self.context.config, &self.context.env, place).await?;
        let proving = async {
            let selected = point::select(replica.chain(), None).await?;
            Proof::Ok(self.drill.prove(&mut replica, selected, false, config).await?)
        };
        let proof = proving.await;
        if !proof.as_ref().is_ok_and(DrillReport::passed) {
            match vault.copy_to(replica.store(), CopyMode::Heal).await {
                Ok(healed) => {
                    tracing::warn!(address, objects = healed.copied, "Healed the replica.");
                }
                Err(error) => tracing::warn!(address, %error, "Cannot heal the replica."),
            }
        }
        proof
    }

    fn replicas(&self) -> Vec<String> {
        let addresses = self.context.config.vault.replica_addresses().unwrap_or_default();
        addresses.iter().map(ToString::to_string).collect()
    }

    async fn next_target(&self, vault: &Vault) -> Result<Option<DrillTarget>, Box<dyn Error>> {
        let (chain, state) = (vault.chain(), self.context.shared.lock().state.clone());
        let found = Restorable::of(chain, Scope::All).await?;
        let logged = found.intervals().pop().filter(|last| last.has_log && last.first < last.last);
        let broken = damage::broken(&state.damaged, chain);
        let mut older = chain.catalogue().numbers();
        older.pop_last();
        older.retain(|number| !broken.contains(number) && !found.broken.contains_key(number));
        let is_offered = |target: &DrillTarget| match target {
            DrillTarget::Newest => false,
            DrillTarget::Revision(revision) => {
                found.intervals().iter().any(|one| (one.first..=one.last).contains(revision))
            }
            DrillTarget::Snapshot(number) => older.contains(number),
            DrillTarget::Replica(address) => self.replicas().contains(address),
        };
        if let Some(failed) = state.drill_failure.map(|one| one.target).filter(is_offered) {
            return Ok(Some(failed));
        }
        let mut random = [0; 4];
        vault.access().entropy().fill(&mut random);
        let random = i64::from(u32::from_le_bytes(random));
        let revision = logged.map(|one| one.last - random % (one.last - one.first));
        let mut targets = Vec::from_iter(revision.map(DrillTarget::Revision));
        targets.extend(older.first().copied().map(DrillTarget::Snapshot));
        targets.extend(self.replicas().into_iter().map(DrillTarget::Replica));
        let turn = (state.drill_turn as usize).checked_rem(targets.len());
        Ok(turn.map(|turn| targets.swap_remove(turn)))
    }

    fn record_report(&self, report: &DrillReport) {
        let metrics = &self.context.metrics;
        for step in &report.steps {
            let took = seconds(i64::try_from(step.milliseconds).unwrap_or(i64::MAX));
            metrics.drill_step_seconds.with_label_values(&[&step.name]).set(took);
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
            if let Some(objects) = &report.kubernetes {
                let api_server = objects.api_server.is_some();
                tracing::info!(api_server, "Kubernetes: {}.", objects.summary());
                report.notes.iter().for_each(|note| tracing::info!(note, "A note of the drill."));
            }
            report
                .control_plane
                .iter()
                .for_each(|it| tracing::info!("The control plane {}.", it.summary()));
        }
    }
}

/// The failure to remember, if the drill did not pass.
fn failure(report: &Proof, config: Option<&DrillConfig>, at_ms: i64) -> Option<DrillFailure> {
    let failure = match report {
        Ok(report) => failure_of(report, config?)?,
        Err(error) => DrillFailure { reason: error.to_string(), ..DrillFailure::default() },
    };
    Some(DrillFailure { at_ms, ..failure })
}

fn failure_of(report: &DrillReport, config: &DrillConfig) -> Option<DrillFailure> {
    let checks = report.checks(config.encryption_config.is_some());
    let Some(failure) = &report.failure else {
        let is_skipped = config.api_server_binary.is_some() && !checks.contains(&Check::ApiServer);
        let reason = "no API server was started, and the agent's log says why; correct that, or \
                      remove drill.apiServerBinary";
        let (reason, check) = (reason.to_owned(), Some(Check::ScheduledDrill));
        return is_skipped.then(|| DrillFailure { reason, check, ..DrillFailure::default() });
    };
    Some(DrillFailure {
        snapshot: report.snapshot,
        level: failure.level.to_string(),
        reason: failure.reason.clone(),
        commit: if let Recorded::InCommit(number) = report.recorded { number } else { 0 },
        check: checks.first().copied(),
        ..DrillFailure::default()
    })
}
