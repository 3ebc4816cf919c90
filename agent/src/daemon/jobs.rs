//! Runs the jobs that `cycle.rs` starts: rounds, prunes, drills and what belongs to them. Each
//! records its result in the metrics, the log and the state.
//!
//! The vault stays open between jobs, so that there is one data seed for each run and no LIST in
//! steady state. It is opened again after opening it failed. The witness only ever moves forward. A
//! failed job is counted with its kind, not only logged.

mod catalogue;
mod drill;
mod keyless;
mod pack;
mod prune;
mod relief_check;
mod relief_descent;
mod relief_pause;
mod round;
mod standby;
mod unverified;

use super::drill::Drill;
use crate::context::Context;
use crate::log::LogLink;
use crate::report::notes;
use crate::snapshot::audit::Checksums;
use crate::stores::findings;
use std::cell::RefCell;
use std::sync::Arc;

use crate::daemon::cycle::{Ending, Job};
use crate::report::state::StateError;
use crate::snapshot::{RoundError, RoundReport};
use crate::vaults::damage::{self, DamagedObject};
use crate::vaults::{KeyFileDigest, OpenError};

use holdfast_policies::outcome::Failure;
use holdfast_vault::chain::ChainError;
use holdfast_vault::clock::{Clock, SystemClock};

use holdfast_vault::keys::ProviderKind;
use holdfast_vault::vault::Vault;
use keyless::Keyless;

/// A data seed is used for 30 days at most. Opening the vault again makes another one.
const SEED_AGE_MS: i64 = 30 * 86_400_000;

/// Runs jobs, one at a time.
pub struct Worker {
    context: Context,
    drill: Arc<dyn Drill>,
    link: Arc<LogLink>,
    checksums: RefCell<Option<Arc<Checksums>>>,
    vault: Option<Vault>,
    opened_boot_ms: i64,
    key_file: KeyFileDigest,
    keyless: Keyless,
    /// The process ends after this round, so nothing can wait in its spool.
    once: bool,
    /// Somebody waits for the next round, so the snapshot of another agent will not do.
    pub(crate) request: Option<RoundRequest>,
    /// The kind of the last round that has failed.
    pub(crate) round_failure: Failure,
}

/// A round that an operator has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoundRequest {
    Plain,
    /// It frees a full cluster, also one that cannot be told from a copy.
    Reclaim,
    /// The cluster's history becomes the vault's newest, whoever else writes there.
    TakeOver,
}

/// The result of a job.
#[derive(Debug)]
pub struct JobResult {
    /// The job.
    pub job: Job,
    /// How it ended.
    pub ending: Ending,
    /// The report of a completed round.
    pub report: Option<RoundReport>,
    /// The error of a failed job.
    pub error: Option<String>,
}

impl Worker {
    /// A worker that has not opened the vault yet.
    pub fn new(context: Context, drill: Arc<dyn Drill>, link: Arc<LogLink>) -> Worker {
        let keyless = Keyless::default();
        Worker {
            context,
            drill,
            link,
            checksums: RefCell::default(),
            vault: None,
            opened_boot_ms: 0,
            keyless,
            once: false,
            request: None,
            round_failure: Failure::Other,
            key_file: KeyFileDigest::default(),
        }
    }

    /// A worker for a process that ends after one round: it keeps no stream in the spool.
    pub(crate) fn for_one_round(context: Context, drill: Arc<dyn Drill>) -> Worker {
        Worker { once: true, ..Worker::new(context, drill, Arc::default()) }
    }

    /// Runs a job.
    #[holdfast_vault::boxed(?Send)]
    pub async fn run(&mut self, job: Job) -> JobResult {
        let label = [job_label(job)];
        let directory = &self.context.config.state_directory;
        notes::take_notes(directory, |found| self.save_damage(found));
        // Checking for drills of others is quick and not worth a sample.
        if job != Job::DrillCheck {
            self.context.metrics.running.with_label_values(&label).set(1);
        }
        let done = match job {
            Job::Round => self.round().await,
            Job::Prune if self.is_pruned_elsewhere().await => left_to_others(job, Ending::Done),
            Job::Prune => self.prune().await,
            Job::Drill => match self.drill_elsewhere().await {
                Some(ending) => left_to_others(job, ending),
                None => self.drill().await,
            },
            Job::Pack => self.pack().await,
            Job::Rewrap => self.add_missing_wraps().await,
            Job::DrillCheck => self.check_drills(),
        };
        match job {
            Job::DrillCheck => {}
            _ => self.context.metrics.running.with_label_values(&label).set(0),
        }
        if job == Job::Prune {
            self.record_prune(&done);
        }
        self.read_catalogue();
        if let Some(vault) = &self.vault {
            self.link.saw_commit(vault.head().number);
            self.context.hold_seeds(vault);
            let witness = vault.witness();
            let mut current = self.context.shared.lock();
            current.update_damage(vault.chain());
            vault.cluster_name().clone_into(&mut current.state.cluster_name);
            current.access = Some(vault.access().clone());
            let known = current.state.witness.as_ref();
            if known.is_none_or(|known| (known.era, known.number) <= (witness.era, witness.number))
            {
                current.state.witness = Some(witness);
            }
        }
        done
    }

    /// A prune that fails endangers no snapshot, but the store fills up.
    fn record_prune(&self, done: &JobResult) {
        self.context.shared.lock().state.prune_failure = done.error.clone().unwrap_or_default();
    }

    /// Whether the vault has a revision log, as far as this process knows.
    pub(crate) fn has_seen_log(&self) -> bool {
        self.vault.as_ref().is_some_and(|vault| !vault.head().log_epochs().is_empty())
    }

    /// Whether this process has opened the vault.
    pub(crate) fn has_read_vault(&self) -> bool {
        self.vault.is_some()
    }

    async fn opened(&mut self) -> Result<&mut Vault, RoundError> {
        let now_boot_ms = SystemClock.boot_ms();
        let key_file = KeyFileDigest::of(&self.context.config.vault);
        let is_old = now_boot_ms - self.opened_boot_ms > SEED_AGE_MS;
        if self.vault.is_none() || is_old || key_file != self.key_file {
            match self.open_again().await {
                Ok(opened) => {
                    if opened.is_unsealed() {
                        tracing::warn!(
                            "This vault is not encrypted: anybody who can read the store can read \
                             the cluster's data."
                        );
                    }
                    crate::vaults::promote_replica(&opened).await;
                    self.vault = Some(opened);
                    (self.opened_boot_ms, self.key_file) = (now_boot_ms, key_file);
                }
                // A round checks by itself that the key file will open what it stores.
                Err(error)
                    if self.vault.is_some() && (!is_old || error.key_service().is_some()) =>
                {
                    tracing::warn!(%error, "Cannot open the vault again; the open one stays in use.");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.vault.as_mut().expect("the vault was opened above"))
    }

    /// Fails if a changed key file has not opened the vault, and only the name of a KMS says that
    /// it has the same key.
    fn check_kms_of_key_file(&self) -> Result<(), OpenError> {
        let config = &self.context.config.vault;
        let first = self.vault.as_ref().map(|vault| vault.access().providers().first_name());
        let is_kms = first.is_some_and(|first| first.kind == ProviderKind::Kms);
        if !is_kms || self.key_file == KeyFileDigest::of(config) {
            return Ok(());
        }
        let path = config.encryption_config.clone().unwrap_or_default();
        let reason = "the key file was changed, and none of its keys has opened the vault since. \
                      Check the endpoint of its KMS, and that the plugin runs"
            .to_owned();
        Err(OpenError::Keys { path, reason })
    }

    /// Opens the vault from the store and the key file. If the store has lost what that needs, the
    /// vault that is open already writes it first.
    #[holdfast_vault::boxed(?Send)]
    async fn open_again(&mut self) -> Result<Vault, OpenError> {
        let opened = self.context.open_vault().await;
        let Some(vault) = &mut self.vault else { return opened };
        self.context.hold_seeds(vault);
        if opened.as_ref().is_err_and(|error| error.key_service().is_none())
            && let Ok(repair) = self.context.ensure_readable(vault).await
            && (repair.has_written_root || repair.wrapped > 0)
        {
            return self.context.open_vault().await;
        }
        opened
    }

    /// Remembers damaged objects and writes the state file before the job goes on, so that the note
    /// they came from can be deleted.
    fn save_damage(
        &self,
        found: impl IntoIterator<Item = DamagedObject>,
    ) -> Result<(), StateError> {
        let mut current = self.context.shared.lock();
        damage::add(&mut current.state.damaged, found);
        let saved = current.saved.as_ref().map_or(&[][..], |saved| &saved.damaged);
        if saved != current.state.damaged {
            current.save(&self.context.config.state_directory)?;
        }
        Ok(())
    }

    /// Remembers damage that this process found. If the state file cannot be written now, a later
    /// save includes it.
    fn add_damage(&self, found: impl IntoIterator<Item = DamagedObject>) {
        if let Err(error) = self.save_damage(found) {
            tracing::error!(
                %error,
                "Found damaged objects, but cannot write them to the state file yet."
            );
        }
    }

    /// Records the result of a search for damaged objects.
    fn record_search(&self, snapshot: u64, found: Result<Vec<DamagedObject>, ChainError>) {
        match found {
            Ok(found) => {
                tracing::error!(
                    snapshot, damaged = ?found,
                    "Checked every object of the snapshot for damage."
                );
                self.context.observe(damage::located(snapshot, &found));
                self.add_damage(found);
            }
            Err(error) => tracing::warn!(
                snapshot, %error,
                "Cannot check the snapshot for damaged objects."
            ),
        }
    }

    /// Whether the failed drill still counts, or has passed elsewhere since.
    fn check_drills(&self) -> JobResult {
        let stands = self.context.shared.lock().state.drill_failure.is_some();
        let ending = if stands { Ending::Failed } else { Ending::Done };
        JobResult { job: Job::DrillCheck, ending, report: None, error: None }
    }

    /// For a process that ends after its round.
    pub(crate) async fn read_findings(&mut self) {
        if self.vault.is_some() {
            findings::look(&self.context, &mut self.vault).await;
        }
    }
}

fn left_to_others(job: Job, ending: Ending) -> JobResult {
    match ending {
        Ending::Postponed => tracing::info!(%job, "Waiting for another agent to do this job."),
        _ => tracing::info!(%job, "Another agent has done this job."),
    }
    JobResult { job, ending, report: None, error: None }
}

fn job_label(job: Job) -> &'static str {
    match job {
        Job::Round => "round",
        Job::Prune => "prune",
        Job::Pack => "pack",
        Job::Drill => "drill",
        Job::Rewrap => "wraps",
        Job::DrillCheck => "proofs",
    }
}
