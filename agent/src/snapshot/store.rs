//! The second half of a backup: writes a snapshot into the vault, begins a timeline if the cluster
//! has another history, and collects the alarms. Every kind of source passes through here.

use super::admission::Examined;
use super::findings::{committed_entry, lost_objects, raise_alarms};
use super::shortfall::{Cause, Records};
use super::{Backup, BackupError, BackupReport, MemberSnapshot, Stored};
use crate::admission::{Cluster, Request};
use crate::etcd::contested::{self, Side};
use crate::etcd::{failures, v2};
use crate::report::problems::{Alarm, Kind};
use holdfast_core::versions::too_old_warning;
use holdfast_policies::clocks::Agreement;
use holdfast_vault::Vault;
use holdfast_vault::snapshot::contested::StoredVersion;
use holdfast_vault::snapshot::{IfSuspect, Outcome, SnapshotError, SnapshotOptions, Summary};
use std::collections::{BTreeMap, BTreeSet};

const NO_QUORUM: &str = "the member had no quorum during the last backup, so the cluster may have \
                         newer data; list all members as endpoints, and back up again";

impl Backup<'_> {
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn store(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        options: SnapshotOptions,
    ) -> Result<Stored, BackupError> {
        let options = SnapshotOptions { linearizable: taken.reached, ..options };
        let corrupt = taken.alarms.iter().map(|text| Alarm::new(Kind::CorruptCluster, text));
        let mut alarms = Vec::from_iter(corrupt);
        let mut examined = Examined::new(taken, self.processes(taken).await?);
        let write = self.write(vault, &mut examined, &options, &mut alarms);
        let outcome = self.timed("write", write).await?;
        let (entry, summary) = committed_entry(vault, &taken.choice, outcome)?;
        let mut hash_equal = None;
        let (first, lost) =
            (summary.as_ref().map(|one| one.number), summary.as_ref().map(lost_objects));
        if let Some(summary) = &summary {
            self.first_commit.get_or_init(|| summary.number);
            hash_equal = raise_alarms(taken, summary, &mut alarms).await;
        }
        alarms.extend(summary.as_ref().and_then(clock_alarm));
        let is_accepted = taken.linearizable && vault.fallback_of().is_none();
        if is_accepted {
            failures::forget_silent(&mut self.context.shared.lock().state.failed_members);
        }
        let undecided = self.agreement().await?.alarm();
        let facts = match &summary {
            Some(_) => taken.content.source().facts(),
            // Another agent has stored this snapshot, and verifies it itself.
            None => vault.facts(&entry).await?,
        };
        let findings = summary.as_ref().map_or(&[][..], |summary| &summary.findings);
        let is_undecided = undecided.is_some();
        let records = Records { entry: &entry, facts: &facts, findings, hash_equal, is_undecided };
        alarms.extend(self.member_alarms().into_iter().chain(undecided));
        let mut report = BackupReport {
            shortfalls: records.shortfalls(),
            entry,
            stored: summary.is_some(),
            whole: taken.is_whole(),
            is_confirmed: taken.reached && summary.is_some(),
            stream_bytes: taken.stream_bytes,
            endpoint: taken.choice.endpoint.clone(),
            hash_equal,
            alarms,
            warnings: Vec::new(),
            lost: lost.unwrap_or_default(),
        };
        self.judge_source(taken, &mut report).await;
        if is_accepted {
            let state = &mut self.context.shared.lock().state;
            let status = &taken.choice.status;
            state.follow(Cluster::new(vault.head(), status.cluster_id, status.raft_term).mark);
            state.unrelated = None;
        }
        Ok(Stored { report, first, stop: taken.stop.clone() })
    }

    /// Adds the shortfalls that are due to the source: v2 keys, no quorum, or an old version.
    async fn judge_source(&self, taken: &MemberSnapshot, report: &mut BackupReport) {
        let version = &taken.choice.status.version;
        let v2_keys = v2::find(&self.config.etcd, &taken.client, version).await;
        let v2_keys = v2::warning(v2_keys, self.context.has_problem(Kind::V2Keys));
        self.context.shared.set_problem(Kind::V2Keys, "", v2_keys.as_ref().map(|_| String::new()));
        report.fall_short(Cause::Unsupported, v2_keys);
        report.fall_short(Cause::Quorum, (!taken.linearizable).then_some(NO_QUORUM));
        report.fall_short(Cause::Unsupported, too_old_warning(version));
    }

    async fn write(
        &self,
        vault: &mut Vault,
        examined: &mut Examined<'_>,
        options: &SnapshotOptions,
        alarms: &mut Vec<Alarm>,
    ) -> Result<Outcome, BackupError> {
        let earlier_loss = self.state.problems.causes(Kind::SuspectedLoss, "").to_vec();
        let outcome = self.continue_or_fork(vault, examined, options, alarms).await;
        match &outcome {
            // The refusal is alarm enough. A loss that this backup has suspected does not apply to
            // the cluster that a later backup accepts.
            Err(BackupError::Refused(refusal)) if refusal.is_for_loss() => {
                self.context.shared.set_problem(Kind::SuspectedLoss, "", earlier_loss);
            }
            Err(_) | Ok(Outcome::Late { .. }) => {}
            Ok(_) => self.context.note_processes(&examined.processes),
        }
        outcome
    }

    #[holdfast_vault::boxed(?Send)]
    async fn continue_or_fork(
        &self,
        vault: &mut Vault,
        examined: &mut Examined<'_>,
        options: &SnapshotOptions,
        alarms: &mut Vec<Alarm>,
    ) -> Result<Outcome, BackupError> {
        let (taken, before) = (examined.taken, vault.head().timeline.clone());
        let source = &taken.for_admission(vault, self.now_ms);
        let request = Request::Store(source, options.left_log.as_deref());
        let granted = self.admit(vault, request, Some(examined)).await?;
        self.raise(vault, granted.doubt, alarms).await?;
        let options = &SnapshotOptions { left_log: granted.differs, ..options.clone() };
        // The revision log has seen the keys go, or the admission has found the loss already.
        let is_explained = !source.is_whole || alarms.iter().any(|it| it.kind == Kind::LostKeys);
        let if_suspect = if is_explained { options.if_suspect } else { IfSuspect::Stop };
        let wary = SnapshotOptions { if_suspect, ..options.clone() };
        let mut outcome = vault.snapshot(taken.content.source(), &wary).await?;
        if let Outcome::Suspect { number, revision } = outcome {
            let granted =
                self.admit(vault, Request::StoreShrunk(number, revision), Some(examined)).await?;
            self.raise(vault, granted.doubt, alarms).await?;
            outcome = vault.snapshot(taken.content.source(), options).await?;
        }
        if let Outcome::Contested(stored) = outcome {
            let options = self.decide_contested(vault, examined, &stored, options, alarms).await?;
            outcome = vault.snapshot(taken.content.source(), &options).await?;
        }
        let (fork, reason) = match outcome {
            Outcome::Diverged { fork, reason } => (fork, reason),
            Outcome::Unrelated { reason } => (0, reason),
            outcome => return Ok(outcome),
        };
        if !source.is_whole {
            return Err(SnapshotError::Unfit { detail: reason }.into());
        }
        examined.fork = (fork, reason.clone());
        let granted = self.admit(vault, Request::Fork(source, &reason), Some(examined)).await?;
        let (reason, is_confirmed) = (granted.differs.unwrap_or(reason), granted.is_confirmed);
        vault.refresh().await?;
        if vault.head().timeline != before {
            let reason = "another writer began a new timeline during this backup".to_owned();
            return Ok(Outcome::Late { reason });
        }
        tracing::error!(
            fork,
            reason,
            "The cluster's history differs from the one in the vault; beginning a new timeline."
        );
        let text = format!(
            "the cluster's history differs from the vault's since revision {fork}: {reason}"
        );
        alarms.push(Alarm::new(Kind::NewTimeline, text));
        let options =
            SnapshotOptions { new_timeline: Some(reason), is_confirmed, ..options.clone() };
        let outcome = vault.snapshot(taken.content.source(), &options).await?;
        if examined.is_unchecked && matches!(outcome, Outcome::Committed(_)) {
            self.confirm_start(vault).await;
        }
        Ok(outcome)
    }

    /// Asks the other members about the contested records. Gives the options that store the
    /// snapshot as the majority has decided, or else a person with `--take-over`. That counts only
    /// for records that the last backup has reported, since it may be given for another reason.
    #[holdfast_vault::boxed(?Send)]
    async fn decide_contested(
        &self,
        vault: &mut Vault,
        examined: &mut Examined<'_>,
        stored: &[StoredVersion],
        options: &SnapshotOptions,
        alarms: &mut Vec<Alarm>,
    ) -> Result<SnapshotOptions, BackupError> {
        let (taken, agreement) = (examined.taken, self.agreement().await?);
        let voters = &agreement.voters;
        let reached = Vec::from_iter(voters.reached.iter().map(|voter| voter.member.clone()));
        // Without a quorum, only the configured endpoints are known.
        let members = match reached.is_empty() {
            true => (taken.client.members(), 0),
            false => (&reached[..], voters.failures.len()),
        };
        let (mut verdicts, mut sides) = (BTreeMap::new(), Vec::new());
        for version in stored {
            let Some(record) = taken.content.record(version.revision) else { continue };
            let (source, newest, (main, sub)) = (&taken.choice, taken.revision, version.revision);
            let verdict = contested::ask_voters(members, source, &record, version, newest).await;
            self.metrics.contested(verdict.side.label());
            let text = format!("record {main}.{sub} is contested: {}", verdict.text);
            alarms.push(Alarm::new(Kind::ContestedRecord, text));
            verdicts.insert(version.revision, verdict.text);
            sides.push(verdict.side);
        }
        let if_timeline = vault.head().timeline.as_ref().map(|it| it.timeline_id.clone());
        let is_accepted = self.takes_over && are_reported(vault, stored).await?;
        let mut new_timeline = None;
        if sides.contains(&Side::Older) {
            let reason = "most members have another version of a record";
            self.member_failed(&taken.choice, reason, true);
        } else if sides.contains(&Side::Streamed) || is_accepted {
            new_timeline = self.admit(vault, Request::Replace, Some(examined)).await?.differs;
        }
        Ok(SnapshotOptions {
            verdicts: Some(verdicts),
            new_timeline,
            if_timeline,
            ..options.clone()
        })
    }
}

/// Whether the newest snapshot lists all these records as contested.
async fn are_reported(vault: &mut Vault, records: &[StoredVersion]) -> Result<bool, SnapshotError> {
    let Some(latest) = vault.chain().catalogue().latest() else { return Ok(false) };
    let reader = vault.reader(latest.number).await?;
    let listed = reader.body().contested.iter().filter_map(|record| record.revision);
    let listed = BTreeSet::from_iter(listed.map(|revision| (revision.main, revision.sub)));
    Ok(records.iter().all(|record| listed.contains(&record.revision)))
}

fn clock_alarm(summary: &Summary) -> Option<Alarm> {
    let (Agreement::Warn(skew) | Agreement::Stop(skew)) = summary.clocks.agreement() else {
        return None;
    };
    let text =
        format!("{skew}: set the clock; nothing is deleted when the difference exceeds 10 minutes");
    Some(Alarm::new(Kind::ClockSkew, text))
}
