//! One backup round: from a member's snapshot stream to a verified snapshot in the vault.
//!
//! ```text
//! reach the store → choose a member → stream into the spool
//!   → first pass: which records are alive → ask the same member for HashKV(R)
//!   → second pass: into the vault, with HashKV computed beside it → commit → read back
//! ```
//!
//! - etcd is not asked for anything while the store cannot be reached.
//! - Nothing is committed from an incomplete stream.
//! - A different hash, a record that vanished or changed, and a different history are alarms. They
//!   are recorded in the snapshot's facts, and the snapshot is kept, because it may be the last
//!   one.
//! - Dropping the future at any moment leaves either a complete snapshot or none.

pub(crate) mod audit;
mod changes;
mod error;
mod facts;
mod findings;
mod from_log;
mod from_server;
mod same;
mod take;
mod whole;

pub use error::{RoundError, chain_kind};
pub use take::MemberSnapshot;

use crate::config::Config;
use crate::etcd::contested::{self, Verdict};
use crate::etcd::failures::FailedMember;
use crate::log::LogLink;
use crate::report::alarm::{Alarm, AlarmId};
use crate::report::metrics::Metrics;
use crate::report::shared::Shared;
use crate::stop::Stop;
use crate::vaults::verify;
use audit::Checksums;
use findings::{MOST_FINDINGS, committed_entry, lost_objects, raise_alarms};
use from_log::Audit;
use holdfast_policies::clocks::Agreement;
use holdfast_vault::format::{ObjectId, SegmentSettings};
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::{Outcome, SnapshotError, SnapshotOptions, Summary};
use holdfast_vault::vault::Vault;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;
use take::Content;

/// The input of a round.
#[derive(Debug, Clone, Copy)]
pub struct Round<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The metrics.
    pub metrics: &'a Metrics,
    /// The agent's state, with the members whose stream failed.
    pub shared: &'a Shared,
    /// The revision log.
    pub link: &'a LogLink,
    /// Those of the snapshot that the last round left.
    pub(crate) checksums: &'a RefCell<Option<Arc<Checksums>>>,
    /// When the round began, milliseconds since 1970.
    pub now_ms: i64,
    /// Verdicts on contested records, by revision.
    pub verdicts: &'a BTreeMap<(i64, i64), String>,
    /// Objects that are known to be missing or damaged. Their content is stored again.
    pub damaged: &'a BTreeSet<ObjectId>,
    /// Whether to read the member's whole database, even if it offers changes; docs/adr/0005 says
    /// when.
    pub whole: bool,
    /// The first commit that an earlier round left unverified.
    pub unverified: Option<u64>,
}

/// The report of a completed round.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RoundReport {
    /// The catalogue entry of the snapshot that protects the cluster now.
    pub entry: CatalogueEntry,
    /// Whether this round stored it. If not, it is another writer's and as new as this round's
    /// would have been.
    pub stored: bool,
    /// Whether the member's whole database was read.
    pub whole: bool,
    /// Whether the records were compared one by one and not by one digest.
    pub compared: bool,
    /// The size of the member's stream.
    pub stream_bytes: u64,
    /// The member that gave the stream.
    pub endpoint: String,
    /// Whether the HashKV of the member equals the computed one; `None`: no member gave a usable
    /// hash.
    pub hash_equal: Option<bool>,
    /// Alarms.
    pub alarms: Vec<Alarm>,
    /// What failed, but endangers no snapshot yet.
    pub warnings: Vec<String>,
    /// Verdicts on contested records, by revision.
    pub verdicts: Vec<((i64, i64), Verdict)>,
    /// Objects that were missing while the round stored its records. Their content was stored
    /// again.
    pub lost: Vec<ObjectId>,
}

/// A snapshot in the vault that has not been read back yet.
struct Stored {
    report: RoundReport,
    summary: Option<Summary>,
    stop: Stop,
}

impl Round<'_> {
    /// Runs the round.
    ///
    /// # Errors
    /// See [`RoundError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn run(&self, vault: &mut Vault) -> Result<RoundReport, RoundError> {
        self.timed("store", vault.refresh()).await?;
        self.metrics.store_reachable.set(1);
        let known = vault.head().number;
        let left_log = self.left_log(vault).await;
        let (mut taken, audit) = match self.audit(vault).await? {
            _ if left_log.is_some() => {
                let mut taken = self.take().await?;
                taken.left_log = left_log;
                (taken, Audit::NoSnapshot)
            }
            Audit::Passed(taken) if !self.whole && self.link.incident().is_none() => {
                (*taken, Audit::NoSnapshot)
            }
            audit @ (Audit::Failed(_) | Audit::Incomplete(_)) => (self.take().await?, audit),
            _ => (self.take_from_any((!self.whole).then_some(&*vault)).await?, Audit::NoSnapshot),
        };
        let stored = match self.store(vault, &taken, Some(known)).await {
            // Another writer was faster, or an object is missing by now, so the received changes no
            // longer fit.
            Err(RoundError::Snapshot(error @ SnapshotError::Unfit { .. })) => {
                tracing::info!(
                    %error,
                    "The changes no longer fit the vault; reading the whole database."
                );
                let known = vault.head().number;
                taken = self.take().await?;
                self.store(vault, &taken, Some(known)).await?
            }
            stored => stored?,
        };
        // The spool is not needed any more. This frees its disk space and cache before the
        // verification.
        let _guard = taken.guard;
        if let (Content::Log(logged), Some(summary)) = (&taken.content, &stored.summary) {
            logged.live.snapshot.get_or_init(|| summary.number);
            self.checksums.replace(Some(logged.live.clone()));
            self.metrics.log.snapshots.inc();
        }
        drop(taken.content);
        let mut report = self.read_back(vault, stored).await?;
        self.finish_audit(vault, audit, &mut report).await;
        if let Some(incident) = taken.incident.filter(|open| open.revision <= report.entry.revision)
        {
            self.link.close(&incident, vault.head().number);
            report.alarms.push(incident.alarm());
        }
        Ok(report)
    }

    /// Stores a snapshot that was taken before.
    ///
    /// # Errors
    /// See [`RoundError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn run_with(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
    ) -> Result<RoundReport, RoundError> {
        let stored = self.store(vault, taken, None).await?;
        self.read_back(vault, stored).await
    }

    /// Writes the snapshot into the vault and collects the alarms. `known` is the newest commit
    /// that was known before etcd was asked.
    #[holdfast_vault::boxed(?Send)]
    async fn store(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        known: Option<u64>,
    ) -> Result<Stored, RoundError> {
        let mut alarms: Vec<Alarm> =
            Vec::from_iter(taken.alarm.map(|text| Alarm::new(AlarmId::CorruptCluster, text)));
        let failed = self.shared.lock().state.failed_members.clone();
        alarms.extend(
            failed
                .iter()
                .filter_map(FailedMember::alarm)
                .map(|text| Alarm::new(AlarmId::DamagedMember, text)),
        );
        let writing = self.write_to_vault(vault, taken, known, &mut alarms);
        let outcome = self.timed("write", writing).await?;
        let (entry, summary) = committed_entry(vault, &taken.choice, outcome)?;
        let (mut hash_equal, mut verdicts) = (None, Vec::new());
        if let Some(summary) = &summary {
            hash_equal = raise_alarms(&taken.client, taken, summary, &mut alarms).await;
            verdicts = self.decide_contested(vault, taken, summary).await;
        }
        for (revision, verdict) in &verdicts {
            let (main, sub) = revision;
            let text = format!("record {main}.{sub} is contested: {}", verdict.text);
            tracing::error!(alarm = text, "Raised an alarm.");
            alarms.push(Alarm::new(AlarmId::ContestedRecord, text));
        }
        if let Some(Agreement::Warn(skew) | Agreement::Stop(skew)) =
            summary.as_ref().map(|summary| summary.clocks.agreement())
        {
            let text = format!(
                "{skew}: set the clock; nothing is deleted when the difference exceeds 10 minutes"
            );
            alarms.push(Alarm::new(AlarmId::ClockSkew, text));
        }
        let report = RoundReport {
            entry,
            stored: summary.is_some(),
            whole: taken.is_whole(),
            compared: taken.is_compared(),
            stream_bytes: taken.stream_bytes(),
            endpoint: taken.choice.endpoint.clone(),
            hash_equal,
            alarms,
            warnings: Vec::new(),
            verdicts,
            lost: summary.as_ref().map(lost_objects).unwrap_or_default(),
        };
        Ok(Stored { report, summary, stop: taken.stop.clone() })
    }

    /// Asks the other members about contested records without a verdict.
    async fn decide_contested(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
        summary: &Summary,
    ) -> Vec<((i64, i64), Verdict)> {
        if !summary.entry.contested {
            return Vec::new();
        }
        let stored = match vault.contested(summary.number, MOST_FINDINGS).await {
            Ok(stored) => stored,
            Err(error) => {
                tracing::warn!(%error, "Cannot compare the versions of the contested records.");
                return Vec::new();
            }
        };
        let mut verdicts = Vec::new();
        for versions in stored {
            let revision = versions.revision;
            if self.verdicts.contains_key(&revision) {
                continue;
            }
            let Some(record) = taken.content.record(revision) else { continue };
            let (source, newest) = (&taken.choice, taken.revision());
            let verdict =
                contested::ask_members(&taken.client, source, &record, &versions, newest).await;
            self.metrics.contested(verdict.side.label());
            verdicts.push((revision, verdict));
        }
        verdicts
    }

    async fn read_back(
        &self,
        vault: &mut Vault,
        stored: Stored,
    ) -> Result<RoundReport, RoundError> {
        let own = stored.summary.as_ref().map(|summary| summary.number);
        if let Some(from) = self.unverified.or(own) {
            let read = self.timed("verify", verify::verify(vault, from, &stored.stop)).await?;
            tracing::info!(
                from_commit = from,
                read_bytes = read,
                "Read the stored objects back; they match what was sent."
            );
        }
        Ok(stored.report)
    }

    /// Writes the records into the vault. If the cluster's history differs from the vault's, a new
    /// lineage begins, but only if a quorum confirms that history.
    async fn write_to_vault(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        known: Option<u64>,
        alarms: &mut Vec<Alarm>,
    ) -> Result<Outcome, RoundError> {
        let source = || taken.content.source();
        let lineage = vault.head().lineage.as_ref().map(|lineage| lineage.lineage_id.clone());
        let left_log = taken
            .incident
            .clone()
            .filter(|open| open.left_lineage == lineage)
            .map(|open| open.text)
            .or_else(|| taken.left_log.clone());
        let mut options = SnapshotOptions {
            left_log,
            segment: SegmentSettings {
                zstd_level: self.config.vault.compression_level,
                ..SegmentSettings::default()
            },
            linearizable: taken.reached,
            known: Some(known.unwrap_or(0)),
            damaged: self.damaged.clone(),
            verdicts: self.verdicts.clone(),
            ..SnapshotOptions::default()
        };
        let outcome = vault.snapshot(source(), &options).await?;
        if matches!(taken.content, Content::Log(_))
            && let Outcome::Diverged { reason, .. } | Outcome::Unrelated { reason } = outcome
        {
            return Err(SnapshotError::Unfit { detail: reason }.into());
        }
        let Outcome::Diverged { fork, reason } = &outcome else { return Ok(outcome) };
        if !taken.linearizable {
            let reason = format!(
                "{reason}; there is no quorum to confirm this history, so it is not stored yet"
            );
            return Ok(Outcome::Late { reason });
        }
        tracing::error!(
            fork,
            reason,
            "The cluster's history differs from the one in the vault; beginning a new lineage."
        );
        let text = format!(
            "the cluster's history differs from the vault's since revision {fork}: {reason}"
        );
        alarms.push(Alarm::new(AlarmId::NewLineage, text));
        options.new_lineage = Some(reason.clone());
        Ok(vault.snapshot(source(), &options).await?)
    }

    async fn timed<T>(&self, step: &'static str, work: impl Future<Output = T>) -> T {
        let started = Instant::now();
        let done = work.await;
        let took = started.elapsed();
        self.metrics.step(step, took);
        tracing::debug!(step, milliseconds = took.as_millis(), "Step complete.");
        done
    }
}
