//! One backup: from a member's snapshot stream to a verified snapshot in the vault.
//!
//! ```text
//! reach the store → compare the members → plan → choose one → stream into the spool
//!   → first pass: which records are alive → ask that member and a second for HashKV(R)
//!   → second pass: into the vault, with HashKV computed beside it → commit → read back
//! ```
//!
//! - etcd is not asked for anything while the store cannot be reached.
//! - Nothing is committed from an incomplete stream.
//! - A different hash, a record that vanished or changed, and a different history are alarms. They
//!   are recorded in the snapshot's facts, and the snapshot is kept, because it may be the last
//!   one.
//! - Dropping the future at any moment leaves either a complete snapshot or none.

mod admission;
mod appliance;
pub(crate) mod audit;
mod error;
mod facts;
mod findings;
mod from_log;
pub mod import;
mod majority;
mod old_keys;
mod plan;
mod recognition;
mod shortfall;
mod store;
mod take;
mod whole;

pub use crate::admission::Refusal;
pub use error::BackupError;
pub(crate) use from_log::{Audit, Witness};
pub use shortfall::{Cause, Shortfall};
pub use take::MemberSnapshot;

use crate::admission::Request;
use crate::config::Config;
use crate::context::Context;

use crate::log::{LogLink, Role};
use crate::report::metrics::Metrics;
use crate::report::problems::Alarm;
use crate::report::state::AgentState;
use crate::stop::Stop;
use crate::vaults::{damage, verify};
use audit::Checksums;

use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::format::{ObjectId, SegmentSettings};
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::{SnapshotError, SnapshotOptions};
use holdfast_vault::vault::Vault;
use plan::{LogState, Plan, Reading, Situation};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use take::Content;
use tokio::time::Instant;

/// The input of a backup.
pub struct Backup<'a> {
    context: &'a Context,
    config: &'a Config,
    metrics: &'a Metrics,
    link: &'a LogLink,
    /// The checksums of the records in the snapshot that the last backup left.
    checksums: &'a RefCell<Option<Arc<Checksums>>>,
    /// When the backup began, milliseconds since 1970.
    now_ms: i64,
    /// The agent's state when the backup began.
    state: AgentState,
    agreement: RefCell<Option<Rc<majority::Agreement>>>,
    /// The first snapshot that any attempt of this backup has committed.
    first_commit: OnceCell<u64>,
    /// `--take-over`.
    pub(crate) takes_over: bool,
    /// Whether `reclaim` has asked for this backup.
    pub(crate) is_for_reclaim: bool,
}

/// The report of a completed backup.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct BackupReport {
    /// The catalogue entry of the snapshot that protects the cluster now.
    pub entry: CatalogueEntry,
    /// Whether this backup stored it. If not, it is another writer's and as new as this backup's
    /// would have been.
    pub stored: bool,
    /// Whether the member's whole database was read.
    pub whole: bool,
    /// Whether this backup has stored a snapshot with every write that a quorum had confirmed.
    pub is_confirmed: bool,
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
    /// Why this snapshot is less than a whole backup. The alarms and warnings may repeat these.
    pub shortfalls: Vec<Shortfall>,
    /// Objects that were missing while the backup stored its records. Their content was stored
    /// again.
    pub lost: Vec<ObjectId>,
}

impl BackupReport {
    /// Adds a shortfall that `status` shows as a warning.
    pub(crate) fn fall_short(&mut self, cause: Cause, text: Option<impl Into<String>>) {
        if let Some(shortfall) = text.map(|text| cause.because(text)) {
            self.warnings.push(shortfall.text.clone());
            self.shortfalls.push(shortfall);
        }
    }

    /// The shortfalls, and a note for each other warning.
    pub fn caveats(&self) -> Vec<Caveat> {
        let is_repeated = |text: &String| self.shortfalls.iter().any(|one| one.text == *text);
        let notes = self.warnings.iter().filter(|text| !is_repeated(text)).map(|text| {
            Caveat::new(Kind::AgentAlarm, format!("the snapshot was saved, but {text}"))
        });
        notes.chain(self.shortfalls.iter().map(Shortfall::caveat)).collect()
    }
}

/// A snapshot in the vault that has not been read back yet.
struct Stored {
    report: BackupReport,
    /// The number of the first snapshot that this attempt committed; `None` if it committed none.
    first: Option<u64>,
    stop: Stop,
}

impl<'a> Backup<'a> {
    pub(crate) fn new(
        context: &'a Context,
        link: &'a LogLink,
        checksums: &'a RefCell<Option<Arc<Checksums>>>,
        state: AgentState,
        now_ms: i64,
    ) -> Backup<'a> {
        let (config, metrics) = (&*context.config, &context.metrics);
        Backup {
            context,
            config,
            metrics,
            link,
            checksums,
            now_ms,
            state,
            agreement: RefCell::default(),
            first_commit: OnceCell::new(),
            takes_over: false,
            is_for_reclaim: false,
        }
    }

    /// A backup into a fallback chain. Of the state it has only the failed members, because the
    /// rest is about the cluster's own chain.
    pub(crate) fn for_fallback(
        context: &'a Context,
        link: &'a LogLink,
        checksums: &'a RefCell<Option<Arc<Checksums>>>,
        now_ms: i64,
    ) -> Backup<'a> {
        let failed_members = context.shared.lock().state.failed_members.clone();
        let state = AgentState { failed_members, ..AgentState::default() };
        Backup::new(context, link, checksums, state, now_ms)
    }

    fn plan(&self, has_left_log: bool, has_incident: bool) -> Plan {
        let since_ms = self.now_ms.checked_sub(self.state.last_whole_ms);
        let plan = plan::plan(&Situation {
            since_whole: since_ms
                .and_then(|ms| ms.try_into().ok())
                .filter(|_| self.state.last_whole_ms > 0)
                .map(Duration::from_millis),
            whole_every: self.config.etcd.whole_reading,
            takes_over: self.takes_over,
            last_backup_failed: !self.state.last_error.is_empty(),
            has_damaged_member: self.state.failed_members.iter().any(|member| member.damaged),
            log: match self.link.role() {
                _ if has_left_log => LogState::Left,
                _ if has_incident => LogState::Interrupted,
                Role::Active => LogState::Written,
                Role::Standby | Role::Undecided => LogState::NotWritten,
            },
        });
        tracing::debug!(reading = ?plan.reading, reason = plan.reason, "Planned the backup.");
        plan
    }

    /// Objects that are known to be missing or damaged. Their content is stored again.
    fn damaged(&self) -> BTreeSet<ObjectId> {
        damage::ids(&self.state.damaged)
    }

    /// Runs the backup.
    ///
    /// # Errors
    /// See [`BackupError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn run(&self, vault: &mut Vault) -> Result<BackupReport, BackupError> {
        match self.attempt(vault).await {
            // Start over, since the outvoted member's answers about the vault's history are void
            // too.
            Err(BackupError::Outvoted { .. }) => self.attempt(vault).await,
            done => done,
        }
    }

    #[holdfast_vault::boxed(?Send)]
    async fn attempt(&self, vault: &mut Vault) -> Result<BackupReport, BackupError> {
        self.timed("store", vault.refresh()).await?;
        self.forget_settled_refusal(vault);
        let known = vault.head().number;
        let incident = self.link.incident();
        let timeline = vault.head().timeline.clone().unwrap_or_default().timeline_id;
        let left_log = self.left_log(vault, incident.as_ref()).await;
        let mut left_log =
            self.admit(vault, Request::Read(left_log.as_deref()), None).await?.differs;
        let plan = self.plan(left_log.is_some(), incident.is_some());
        let audit = match vault.chain().catalogue().latest().filter(|_| plan.audits_log).cloned() {
            Some(latest) => self.audit(vault, latest, None).await?,
            None => Audit::NoSnapshot,
        };
        // The watch may not have noticed a rollback yet.
        if left_log.is_none() && matches!(audit, Audit::Failed(_)) {
            left_log = self.compare_with_log(vault, None).await;
        }
        let (mut taken, audit) = match (plan.reading, audit) {
            (Reading::Log, Audit::Passed(taken)) => {
                self.confirm(&taken.choice, taken.content.asked_hash()).await?;
                (*taken, Audit::NoSnapshot)
            }
            (Reading::Whole, Audit::Passed(_)) => (self.take().await?, Audit::NoSnapshot),
            (_, audit) => (self.take().await?, audit),
        };
        let options = |known| SnapshotOptions { left_log: left_log.clone(), ..self.options(known) };
        let stored = match self.store(vault, &taken, options(known)).await {
            // Another writer was faster, or an object is missing by now, so the logged changes no
            // longer fit.
            Err(BackupError::Snapshot(error @ SnapshotError::Unfit { .. })) => {
                tracing::info!(
                    %error,
                    "The changes no longer fit the vault; reading the whole database."
                );
                let known = vault.head().number;
                taken = self.take().await?;
                self.store(vault, &taken, options(known)).await?
            }
            stored => stored?,
        };
        // The spool is not needed any more. This frees its disk space and cache before the
        // verification.
        let _guard = taken.guard;
        if let (Content::Log(logged), Some(number)) = (&taken.content, stored.first) {
            logged.live.snapshot.get_or_init(|| number);
            self.checksums.replace(Some(logged.live.clone()));
            self.metrics.log.snapshots.inc();
        }
        drop(taken.content);
        let mut report = self.read_back(vault, stored).await?;
        self.finish_audit(vault, audit, &mut report).await;
        if let Some(incident) = incident.filter(|open| open.revision <= report.entry.revision) {
            self.link.close(&incident);
            // If the timeline had changed before, the agent that changed it has raised the alarm.
            if incident.left_timeline.as_ref().is_none_or(|left| *left == timeline) {
                report.alarms.push(incident.alarm());
            }
        }
        Ok(report)
    }

    /// Stores a snapshot that was taken before.
    ///
    /// # Errors
    /// See [`BackupError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn run_with(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
    ) -> Result<BackupReport, BackupError> {
        let stored = self.store(vault, taken, self.options(0)).await?;
        self.read_back(vault, stored).await
    }

    /// The options for storing. `known` is the newest commit from before etcd was asked.
    fn options(&self, known: u64) -> SnapshotOptions {
        let zstd_level = self.config.vault.compression_level;
        SnapshotOptions {
            segment: SegmentSettings { zstd_level, ..SegmentSettings::default() },
            known: Some(known),
            damaged: self.damaged(),
            verdicts: None,
            ..SnapshotOptions::default()
        }
    }

    async fn read_back(
        &self,
        vault: &mut Vault,
        stored: Stored,
    ) -> Result<BackupReport, BackupError> {
        if let Some(from) = self.state.unverified_from.or(self.first_commit.get().copied()) {
            let read = self.timed("verify", verify::verify(vault, from, &stored.stop)).await?;
            tracing::info!(
                from_commit = from,
                read_bytes = read,
                "Read the stored objects back; they match what was sent."
            );
        }
        Ok(stored.report)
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
