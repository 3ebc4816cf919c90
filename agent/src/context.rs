//! The configuration, state and open vault that the log, the replicas and the jobs share.

mod nodes;
mod owner;
mod processes;

pub(crate) use nodes::{RENEWAL_MS, Tenure};
pub use owner::VaultOwner;

use crate::config::Config;
use crate::env::Env;
use crate::etcd::failures::FailedMember;
use crate::report::attempts::Attempts;
use crate::report::health::Problem;
use crate::report::hooks::{Audience, HookStatus, Receivers};
use crate::report::metrics::Metrics;
use crate::report::problems::{Alarm, Kind};
use crate::report::shared::Shared;
use crate::report::state::{AgentState, RunHistory, StateError};
use crate::report::status::{self, Plan};
use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_policies::schedule::Schedule;
use jiff::Timestamp;
use std::sync::Arc;

/// The subject of a problem with the check of the vault's own store.
pub(crate) const THE_VAULT: &str = "the vault";

/// What all parts of a running agent share. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The configuration.
    pub config: Arc<Config>,
    /// The world around the agent.
    pub env: Env,
    /// The metrics.
    pub metrics: Metrics,
    /// The agent's state.
    pub shared: Arc<Shared>,
    /// The open vault and its keys.
    pub vault: VaultOwner,
    /// The receivers of its hooks.
    pub(crate) receivers: Receivers,
    /// The schedule of backups on this machine.
    pub(crate) backups: Arc<Schedule>,
}

impl Context {
    /// For a process that has not opened the vault yet.
    pub fn new(config: Arc<Config>, env: Env, state: AgentState) -> Self {
        let metrics = Metrics::new();
        metrics.restore(&state);
        let shared = Arc::new(Shared::new(state, env.clock.clone()));
        let vault = VaultOwner::new(config.clone(), env.clone(), shared.clone());
        let receivers = Receivers::of(&config);
        let backups = Arc::new(config.backup_schedule());
        Context { config, env, metrics, shared, vault, receivers, backups }
    }

    /// The members that differ from the majority.
    pub(crate) fn outvoted(&self) -> Vec<FailedMember> {
        let state = &self.shared.lock().state;
        state.failed_members.iter().filter(|member| member.is_outvoted()).cloned().collect()
    }

    /// Replaces the alarms whose causes were looked for by those that were found.
    pub(crate) fn set_alarms(
        &self,
        was_examined: impl Fn(Kind) -> bool,
        found: impl IntoIterator<Item = Alarm>,
    ) {
        let log = |alarm: &Alarm| tracing::error!(alarm = alarm.text, "Raised an alarm.");
        self.shared.lock().state.problems.replace(was_examined, found.into_iter().inspect(log));
        self.shared.changed.notify_one();
    }

    /// Records the results of this agent's own checks.
    pub(crate) fn observe(&self, found: impl IntoIterator<Item = Observation>) {
        self.shared.lock().state.observe(found);
    }

    /// Records a check of a store or a node, and returns its `problem`.
    pub(crate) fn checked(
        &self,
        check: Check,
        name: &str,
        problem: Option<String>,
    ) -> Option<String> {
        let (subject, at) = (Subject::Named(name.to_owned()), Stamp::time(self.env.clock.now_ms()));
        self.observe([match &problem {
            Some(text) => {
                Observation { at, ..Observation::failed(check, subject, format!("alarm: {text}")) }
            }
            None => Observation::passed(check, subject, at),
        }]);
        problem
    }

    /// Begins the attempts of a duty whose lasting failure is this problem.
    pub(crate) fn attempts(&self, kind: Kind, subject: &str) -> Attempts<'_> {
        Attempts::new(&self.shared, kind, subject, self.config.timings.outage_after)
    }

    /// Whether the agent has a problem of this kind.
    pub(crate) fn has_problem(&self, kind: Kind) -> bool {
        self.shared.lock().state.problems.has(kind)
    }

    /// For a daemon that starts: the problems of the duties that it still has count again.
    pub(crate) fn resume_problems(&self) {
        let (config, locked) = (&self.config, self.config.vault.locked_stores());
        self.shared.lock().state.problems.resume(|kind, subject| match kind {
            Kind::LogStart
            | Kind::LogTakeover
            | Kind::LogWithoutLease
            | Kind::LogWatch
            | Kind::LogUpload
            | Kind::LogLag
            | Kind::LogChain => config.revision_log.is_none(),
            Kind::ReplicaCopy | Kind::ReplicaLog | Kind::ReplicaLoss => {
                config.vault.replicas.iter().all(|replica| replica != subject)
            }
            Kind::ObjectLocks | Kind::HiddenObjects => {
                locked.iter().all(|(_, address)| address.to_string() != subject)
            }
            Kind::NodeFiles => config.wanted_files().is_none(),
            Kind::StoreUnreachable => subject == "log",
            Kind::StoreCheck => subject != THE_VAULT,
            Kind::HookProgram | Kind::HookUnreachable | Kind::Thread => true,
            _ => false,
        });
        self.shared.set_problem(Kind::Configuration, "", config.prune_obstacle());
    }

    /// Copies the run history into the state, and writes the state file.
    ///
    /// # Errors
    /// [`StateError::Io`].
    pub(crate) fn save_state(&self, history: &RunHistory) -> Result<(), StateError> {
        let (mut current, now) = (self.shared.lock(), self.env.clock.now());
        current.state.set_run_history(history);
        current.state.metrics = self.metrics.written();
        let problems = current.health().problems_and_warnings(&self.backups, now);
        current.state.note_problems(problems.iter().map(Problem::id), now.as_millisecond());
        current.save(&self.config.state_directory)
    }

    /// The agent's status, ready to be written to the vault; `None` if the vault has never opened.
    pub(crate) fn status(&self, plan: Plan) -> Option<status::Pending> {
        Some(status::pending(&self.shared, self.vault.access()?, &self.backups, plan))
    }

    /// Writes the status of a process that is about to end.
    pub(crate) async fn write_last_status(&self, plan: Plan) {
        if let Some(status) = self.status(plan) {
            status.write_once().await;
        }
    }

    /// For a standby: whether it names a receiver that the log's writer lacks.
    pub(crate) fn has_own_receivers(&self) -> bool {
        let now_ms = self.env.clock.now_ms();
        self.receivers.has_own(&Audience::of(&self.shared.lock(), true, now_ms))
    }

    /// The agent's status as hooks report it.
    pub(crate) fn hook_status(&self, is_standby: bool, now: Timestamp) -> HookStatus {
        let current = self.shared.lock();
        let health = current.health();
        let report = health.evaluate(&self.backups, now);
        let after = self.config.hooks.as_ref().map_or(1, |hooks| hooks.after_failures);
        let problems = health.problems_for_hooks(&report, after);
        let mut status = HookStatus::of(&current.state, problems, &self.config);
        status.audience = Audience::of(&current, is_standby, now.as_millisecond());
        status
    }
}
