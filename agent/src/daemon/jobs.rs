//! Runs the jobs that `cycle.rs` starts: backups, prunes, drills and what belongs to them. Each
//! records its result in the metrics, the log and the state.
//!
//! A failed job is counted with its kind, not only logged.

mod backup;
mod catalogue;
mod drill;
mod fallback_check;
mod fallback_descent;
mod fallback_pause;
mod keyless;
mod pack;
mod prune;
mod standby;
mod unverified;

use super::drill::Drill;
use crate::context::Context;
use crate::log::LogLink;
use crate::report::notes;
use crate::report::problems::Kind;
use crate::snapshot::audit::Checksums;
use std::cell::RefCell;
use std::sync::Arc;

use crate::daemon::cycle::{Ending, Job};
use crate::report::state::{DrillFailure, StateError};
use crate::snapshot::BackupReport;
use crate::vaults::damage::{self, DamagedObject};

use holdfast_policies::outcome::Failure;
use holdfast_vault::chain::ChainError;
use keyless::Keyless;

/// Runs jobs, one at a time.
pub struct Worker {
    context: Context,
    drill: Arc<dyn Drill>,
    link: Arc<LogLink>,
    checksums: RefCell<Option<Arc<Checksums>>>,
    keyless: Keyless,
    /// The process ends after this backup, so nothing can wait in its spool.
    once: bool,
    /// Set if a client waits for the next backup. Another agent's snapshot will not do then.
    pub(crate) request: Option<BackupRequest>,
    /// The kind of failure of the last backup that failed.
    pub(crate) backup_failure: Failure,
}

/// A backup that an operator has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupRequest {
    /// As by the schedule.
    Plain,
    /// For `reclaim`. It is admitted even if the full cluster cannot be told from a copy.
    Reclaim,
    /// The cluster's history becomes the vault's newest, whoever else writes there.
    TakeOver,
}

/// The result of a job.
#[derive(Debug)]
pub struct JobResult {
    /// How it ended.
    pub ending: Ending,
    /// The report of a completed backup.
    pub report: Option<BackupReport>,
    /// The error of a failed job.
    pub error: Option<String>,
}

impl JobResult {
    fn ended(ending: Ending) -> JobResult {
        JobResult { ending, report: None, error: None }
    }

    /// A job that has failed with this error, or else is done.
    fn of(error: Option<String>) -> JobResult {
        let ending = if error.is_some() { Ending::Failed } else { Ending::Done };
        JobResult { ending, report: None, error }
    }
}

impl Worker {
    /// A worker for a daemon.
    pub fn new(context: Context, drill: Arc<dyn Drill>, link: Arc<LogLink>) -> Worker {
        let keyless = Keyless::default();
        Worker {
            context,
            drill,
            link,
            checksums: RefCell::default(),
            keyless,
            once: false,
            request: None,
            backup_failure: Failure::Other,
        }
    }

    /// A worker for a process that ends after one backup: it keeps no stream in the spool.
    pub(crate) fn for_one_backup(context: Context, drill: Arc<dyn Drill>) -> Worker {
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
            Job::Backup => self.backup().await,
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
            self.context.shared.set_problem(Kind::Prune, "", done.error.clone());
        }
        if let Some(vault) = self.context.vault.last_read() {
            self.read_catalogue(&vault);
            self.context.shared.lock().update_damage(vault.chain());
        }
        done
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

    /// Fails while the last drill's failure stands, and succeeds once a drill has passed elsewhere.
    fn check_drills(&self) -> JobResult {
        let stands = self.context.shared.lock().state.drill_failure.is_some();
        JobResult::ended(if stands { Ending::Failed } else { Ending::Done })
    }
}

/// Records that a job has panicked, as the job would have recorded a failure. Gives the reason.
pub(super) fn record_panic(context: &Context, job: Job) -> String {
    tracing::error!(%job, "A job panicked. Please report this with the log.");
    context.metrics.failed("internal", "panic");
    context.metrics.running.with_label_values(&[job_label(job)]).set(0);
    let reason = "it panicked; please report this with the log".to_owned();
    match job {
        Job::Backup => context.shared.lock().state.last_error.clone_from(&reason),
        Job::Drill => {
            context.metrics.drill_passed.set(0);
            let (reason, at_ms) = (reason.clone(), context.env.clock.now_ms());
            context.shared.lock().state.drill_failure =
                Some(DrillFailure { reason, at_ms, ..DrillFailure::default() });
        }
        Job::Prune => context.shared.set_problem(Kind::Prune, "", [reason.clone()]),
        Job::Pack => context.shared.set_problem(Kind::Pack, "", [reason.clone()]),
        // The problem that has started these stays.
        Job::Rewrap | Job::DrillCheck => {}
    }
    reason
}

fn left_to_others(job: Job, ending: Ending) -> JobResult {
    match ending {
        Ending::Postponed => tracing::info!(%job, "Waiting for another agent to do this job."),
        _ => tracing::info!(%job, "Another agent has done this job."),
    }
    JobResult::ended(ending)
}

fn job_label(job: Job) -> &'static str {
    match job {
        Job::Backup => "round",
        Job::Prune => "prune",
        Job::Pack => "pack",
        Job::Drill => "drill",
        Job::Rewrap => "wraps",
        Job::DrillCheck => "proofs",
    }
}
