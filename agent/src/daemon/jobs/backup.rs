//! The backup as a job: runs it, with or without the KMS, and records the result in
//! the metrics, the log and the state.

use super::fallback_check::LaterBackup;
use super::{BackupRequest, JobResult, Worker};
use crate::config::sandbox;
use crate::daemon::cycle::Ending;
use crate::failure;
use crate::log::Role;
use crate::report::health::keeps_schedule;
use crate::report::metrics::{gauge, seconds};
use crate::report::problems::{Alarm, Kind};
use crate::report::state::SnapshotMark;
use crate::snapshot::{Backup, BackupError, BackupReport, Cause, MemberSnapshot};
use crate::stores::findings;
use crate::vaults::damage::{self, DamagedObject};
use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_policies::outcome::Failure;
use holdfast_vault::vault::Vault;

impl Worker {
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn backup(&mut self) -> JobResult {
        let now_ms = self.context.env.clock.now_ms();
        self.context.shared.lock().state.last_started_ms = now_ms;
        self.context.metrics.read_certificates(&self.context.config.etcd);
        let owner = self.context.vault.clone();
        let report =
            match owner.lend(async |vault| self.backup_with_keys(vault, now_ms).await).await {
                Err(error) => match error.kms_error() {
                    Some(away) => self.backup_without_kms(&away, now_ms).await,
                    None => Err(error),
                },
                done => done,
            };
        let unrecorded = match &report {
            Err(error) if !error.is_etcd() => None,
            _ => self.record_node().await,
        };
        match report {
            Ok(mut report) => {
                report.fall_short(Cause::Policy, unrecorded);
                let why = "it was missing when a backup read it";
                let found = Stamp::time(self.context.env.clock.now_ms());
                let lost = report.lost.iter().map(|id| DamagedObject::new(*id, why, found));
                self.add_damage(lost);
                self.backup_done(report, now_ms)
            }
            Err(error) => {
                if let BackupError::Verify(error) = &error
                    && let Some(number) = error.damaged_snapshot()
                    && let Some(mut vault) = owner.last_read()
                {
                    let found = damage::search(&mut vault, number).await;
                    let is_known = found.is_ok();
                    self.record_search(number, found);
                    if is_known {
                        self.context.shared.lock().state.skip_searched(number);
                    }
                }
                // The monitor repairs or bridges the chain.
                if error.is_loss() {
                    self.link.check_wanted.send_replace(());
                }
                if error.is_full() && self.context.config.prune.enabled {
                    // A prune normally follows a completed backup, but a full store lets no backup
                    // complete.
                    self.prune().await;
                }
                self.backup_failed(&error)
            }
        }
    }

    /// Runs a backup into the cluster's own chain. Then adds the wraps that are missing since the
    /// KMS was away, and checks the fallback chains of earlier processes.
    #[holdfast_vault::boxed(?Send)]
    async fn backup_with_keys(
        &mut self,
        vault: &mut Vault,
        now_ms: i64,
    ) -> Result<BackupReport, BackupError> {
        let context = self.context.clone();
        vault.refresh().await?;
        context.shared.note_store("reading", false);
        let newest = vault.chain().catalogue().latest().map_or(0, |newest| newest.number);
        if let Err(error) = findings::examine(&context, vault, newest).await {
            // The backup goes on without these findings. Prunes fail until they can be read.
            tracing::warn!(%error, "Cannot read what drills and other agents have found.");
        }
        // Also on standby, because a prune or a pack may follow.
        context.vault.ensure_readable(vault).await.map_err(BackupError::of_opening)?;
        if let Some(report) = self.left_to_active_agent(vault) {
            return Ok(report);
        }
        let takes_over = self.request == Some(BackupRequest::TakeOver);
        let is_for_reclaim = self.request == Some(BackupRequest::Reclaim);
        if self.request.is_some() {
            self.keyless.earlier.expire();
        }
        let listing = self.keyless.earlier.list(vault, now_ms).await;
        let state = self.mark_unverified(vault);
        let Worker { context, keyless, link, checksums, .. } = self;
        let mut backup = Backup::new(context, link, checksums, state, now_ms);
        backup.takes_over = takes_over;
        backup.is_for_reclaim = is_for_reclaim;
        let timeline = vault.head().timeline.clone();
        let mut report = run_or_store_waiting(&backup, vault, keyless.waiting.as_ref()).await?;
        // If the take-over has begun a timeline, as after a recovery, it does not also give up the
        // fallback chains.
        let takes_over = takes_over && (timeline.is_none() || vault.head().timeline == timeline);
        // A stream that has waited may be older than a fallback chain.
        let is_confirmed = report.is_confirmed && keyless.waiting.is_none();
        report.fall_short(Cause::Policy, context.config.window_problem(vault));
        report.fall_short(Cause::Policy, context.config.prune_obstacle());
        keyless.waiting = None;
        context.metrics.waiting.set(0.0);
        self.clear_unverified();
        report.alarms.extend(self.rewrap_open_vaults(vault).await);
        let backup = LaterBackup { report: &mut report, is_confirmed, takes_over };
        self.check_fallback_chains(vault, listing, Some(backup)).await;
        report.alarms.extend(self.keyless.earlier.alarms());
        let (agent, at) = (self.context.shared.lock().state.agent_id, Stamp::time(now_ms));
        let passed =
            |check| Observation { agent, ..Observation::passed(check, Subject::Cluster, at) };
        self.context.observe(Check::OF_BACKUP.map(passed));
        Ok(report)
    }

    /// An agent on standby takes no snapshot as long as the active one keeps the schedule. Only
    /// a backup of its own ends its alarms.
    fn left_to_active_agent(&self, vault: &Vault) -> Option<BackupReport> {
        let has_problems = {
            let current = self.context.shared.lock();
            !current.damaged.is_empty()
                || current.state.problems.alarms().next().is_some()
                || current.state.refused.is_some()
                || current.state.unrelated.is_some()
                || self.keyless.earlier.has_unmarked
                || *self.link.has_loss.borrow()
        };
        let waits =
            self.link.role() == Role::Standby || *self.link.has_writer_without_lease.borrow();
        if has_problems || self.request.is_some() || !waits {
            return None;
        }
        let (backups, now) = (&self.context.backups, self.context.env.clock.now());
        let entry = vault
            .chain()
            .catalogue()
            .latest()
            .filter(|entry| keeps_schedule(entry.taken_ms, backups, now))
            .cloned();
        entry.map(|entry| BackupReport { entry, ..BackupReport::default() })
    }

    fn backup_done(&self, mut report: BackupReport, now_ms: i64) -> JobResult {
        let shared = &self.context.shared;
        let mut loss = shared.lock().state.problems.causes(Kind::SuspectedLoss, "").to_vec();
        loss.retain(|text| report.alarms.iter().all(|alarm| alarm.text != *text));
        report.alarms.extend(loss.into_iter().map(|text| Alarm::new(Kind::SnapshotFinding, text)));
        shared.note_store("backup", false);
        let metrics = &self.context.metrics;
        let entry = &report.entry;
        metrics.last_success.set(seconds(now_ms));
        metrics.recovery_point.set(seconds(entry.taken_ms));
        metrics.snapshot.set(gauge(entry.number));
        metrics.revision.set(entry.revision);
        metrics.records.set(gauge(entry.record_count));
        metrics.live_bytes.set(gauge(entry.live_bytes));
        metrics.stream_bytes.set(gauge(report.stream_bytes));
        metrics.failures_in_a_row.set(0);
        self.context.vault.last_read().inspect(|vault| self.read_catalogue(vault));
        if report.stored {
            metrics.uploaded_bytes.set(gauge(entry.uploaded_bytes));
            metrics.uploaded_bytes_total.inc_by(entry.uploaded_bytes);
        }
        tracing::info!(
            snapshot = entry.number,
            revision = entry.revision,
            records = entry.record_count,
            uploaded_bytes = if report.stored { entry.uploaded_bytes } else { 0 },
            received_bytes = report.stream_bytes,
            whole = report.whole,
            hash_equal = ?report.hash_equal,
            alarms = report.alarms.len(),
            "Round complete."
        );
        let mut current = self.context.shared.lock();
        current.state.snapshot = Some(SnapshotMark {
            number: entry.number,
            revision: entry.revision,
            taken_ms: entry.taken_ms,
        });
        if report.whole && report.stored {
            current.state.last_whole_ms = now_ms;
        }
        current.state.last_error.clear();

        current.state.waiting_since_ms = 0;
        current.state.problems.set(Kind::BackupWarning, "", report.warnings.clone());
        drop(current);
        let was_examined = |kind| kind != Kind::HashMismatch || report.hash_equal.is_some();
        self.context.set_alarms(was_examined, report.alarms.iter().cloned());
        shared.set_problem(Kind::SuspectedLoss, "", None);
        self.context.set_alarms(|_| false, self.link.incident().map(|open| open.alarm()));
        // Counted last, so that everything else is up to date for a reader that waits for the
        // count.
        metrics.done("round");
        let needs_recovery_key =
            report.alarms.iter().any(|alarm| alarm.kind == Kind::RecoveryKeyOnly);
        let ending = if needs_recovery_key { Ending::RecoveryKeyOnly } else { Ending::Done };
        JobResult { ending, report: Some(report), error: None }
    }

    fn backup_failed(&mut self, error: &BackupError) -> JobResult {
        self.backup_failure = failure::of_backup(error).unwrap_or(Failure::Other);
        let metrics = &self.context.metrics;
        let text = sandbox::explain(error.to_string());
        metrics.failures_in_a_row.set(metrics.failures_in_a_row.get().saturating_add(1));
        self.context.shared.note_store("backup", error.is_store());
        tracing::error!(kind = error.kind(), error = text, "Round failed.");
        let without_keys = matches!(
            error,
            BackupError::Waiting { .. }
                | BackupError::NothingStored { .. }
                | BackupError::FallbackWaits { .. }
        );
        if without_keys || error.kms_error().is_some() {
            self.context.shared.note_kms(true);
        }
        let mut current = self.context.shared.lock();
        current.state.last_error.clone_from(&text);
        if error.is_store() || error.is_etcd() {
            current.state.lose_contact();
        }
        drop(current);
        if error.is_alarm() {
            let alarm = Alarm::new(Kind::BackupFailed, text.clone());
            self.context.set_alarms(|kind| kind == alarm.kind, [alarm.clone()]);
        }
        // Counted last, so that everything else is up to date for a reader that waits for the
        // count.
        metrics.failed("round", error.kind());
        JobResult::of(Some(text))
    }
}

/// Runs a backup. If etcd gives no snapshot, the one that waits in the spool is stored instead.
pub(super) async fn run_or_store_waiting(
    backup: &Backup<'_>,
    vault: &mut Vault,
    waiting: Option<&MemberSnapshot>,
) -> Result<BackupReport, BackupError> {
    match (backup.run(vault).await, waiting) {
        (Err(error), Some(waiting)) if error.is_etcd() => {
            tracing::warn!(
                %error,
                "etcd gives no snapshot; storing the one that waits in the spool."
            );
            backup.run_with(vault, waiting).await
        }
        (done, _) => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ScheduleConfig;
    use jiff::Timestamp;

    #[test]
    fn a_missed_backup_and_a_snapshot_from_the_future_do_not_keep_the_schedule() {
        let hourly = ScheduleConfig::default();
        let (backups, now) = (
            hourly.rounds.schedule(&hourly.time_zone),
            "2026-12-25T12:00:00Z".parse::<Timestamp>().unwrap(),
        );
        let kept = [-1, 1, 59, 61]
            .map(|minutes| keeps_schedule(now.as_millisecond() - minutes * 60_000, &backups, now));
        assert_eq!(kept, [false, true, true, false]);
    }
}
