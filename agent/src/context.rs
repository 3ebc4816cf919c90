//! What the log, the replicas and the jobs all need.

mod keys;
mod nodes;

pub(crate) use nodes::{RENEWAL_MS, Tenure};

use crate::config::Config;
use crate::etcd::failures::FailedMember;
use crate::report::alarm::{Alarm, AlarmId};
use crate::report::health::Problem;
use crate::report::hooks::HookStatus;
use crate::report::metrics::Metrics;
use crate::report::outage::{self, Outage, Part};
use crate::report::shared::Shared;
use crate::report::state::{RunHistory, StateError};
use crate::vaults::{self, ConnectKms, KeyFileDigest, OpenError};
use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_policies::schedule::Schedule;
use holdfast_vault::Vault;
use holdfast_vault::chain::{Chain, Witness};
use jiff::Timestamp;
use std::sync::Arc;

/// Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The configuration.
    pub config: Arc<Config>,
    /// This machine's name; the schedule's jitter depends on it.
    pub machine: Arc<str>,
    /// Makes clients of KMS plugins.
    pub connect: ConnectKms,
    /// The metrics.
    pub metrics: Metrics,
    /// The agent's state.
    pub shared: Arc<Shared>,
}

impl Context {
    /// The schedule of rounds on this machine.
    pub fn rounds(&self) -> Schedule {
        self.config.rounds(&self.machine)
    }

    /// The newest commit that this agent has seen.
    pub(crate) fn witness(&self) -> Option<Witness> {
        self.shared.lock().state.witness.clone()
    }

    /// The members that differ from the majority.
    pub(crate) fn outvoted(&self) -> Vec<FailedMember> {
        let state = &self.shared.lock().state;
        state.failed_members.iter().filter(|member| member.is_outvoted()).cloned().collect()
    }

    /// Opens the vault from the store and the key files alone.
    pub(crate) async fn open_vault(&self) -> Result<Vault, OpenError> {
        self.reopen_vault(None).await
    }

    /// The same without reading the commits of a `known` chain again.
    pub(crate) async fn reopen_vault(&self, known: Option<Chain>) -> Result<Vault, OpenError> {
        let witness = self.witness();
        let vault =
            vaults::open_or_repair(&self.config, &self.connect, witness.as_ref(), known).await?;
        // The status is written from now on, also before the first round.
        self.shared.lock().access.get_or_insert_with(|| vault.access().clone());
        Ok(vault)
    }

    /// Opens the vault again if the key file is no longer the `known` one. If the new file does not
    /// open it, the log goes on with the keys in memory, and the store's monitor raises an alarm.
    pub(crate) async fn open_with_new_keys(&self, known: &mut KeyFileDigest) -> Option<Vault> {
        let now = KeyFileDigest::of(&self.config.vault);
        if now == *known {
            return None;
        }
        match self.open_vault().await {
            Ok(vault) => {
                tracing::info!("The key file has changed; opened the vault with it.");
                *known = now;
                Some(vault)
            }
            Err(error) => {
                tracing::warn!(%error, "The key file has changed, but the keys in memory stay in use.");
                None
            }
        }
    }

    /// Replaces the alarms whose causes were looked for by those that were found.
    pub(crate) fn set_alarms(
        &self,
        was_examined: impl Fn(AlarmId) -> bool,
        found: impl IntoIterator<Item = Alarm>,
    ) {
        let mut current = self.shared.lock();
        let log = |alarm: &Alarm| tracing::error!(alarm = alarm.text, "Raised an alarm.");
        current.state.alarms.replace(was_examined, found.into_iter().inspect(log));
        self.metrics.show(&current.health().verdict(&self.rounds(), Timestamp::now()));
        self.shared.changed.notify_one();
    }

    /// Records the results of its own checks.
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
        let (subject, at) =
            (Subject::Named(name.to_owned()), Stamp::time(Timestamp::now().as_millisecond()));
        self.observe([match &problem {
            Some(text) => {
                Observation { at, ..Observation::failed(check, subject, format!("alarm: {text}")) }
            }
            None => Observation::passed(check, subject, at),
        }]);
        problem
    }

    /// `part` says what does not work.
    pub(crate) fn outage(&self, part: impl Into<String>) -> Outage<'_> {
        Outage::new(&self.shared, part, self.config.timings.outage_after)
    }

    /// Records that a part works.
    pub(crate) fn works(&self, part: Part) {
        outage::works(&self.shared, part);
    }

    /// Whether an outage of the last run waits for this part to work.
    pub(crate) fn is_unproven(&self, part: Part) -> bool {
        self.shared.lock().unproven.contains(&part)
    }

    /// Takes over the run history and writes the state file.
    ///
    /// # Errors
    /// [`StateError::Io`].
    pub(crate) fn save_state(&self, history: &RunHistory) -> Result<(), StateError> {
        let (mut current, now) = (self.shared.lock(), Timestamp::now());
        current.state.set_run_history(history);
        current.state.metrics = self.metrics.written();
        let problems = current.health().problems_and_warnings(&self.rounds(), now);
        current.state.note_problems(problems.iter().map(Problem::id), now.as_millisecond());
        current.save(&self.config.state_directory)
    }

    /// The agent's status as hooks report it.
    pub(crate) fn hook_status(&self, now: Timestamp) -> HookStatus {
        let current = self.shared.lock();
        let health = current.health();
        let report = health.evaluate(&self.rounds(), now);
        let after = self.config.hooks.as_ref().map_or(1, |hooks| hooks.after_failures);
        let problems = health.problems_for_hooks(&report, after);
        HookStatus::of(&current.state, problems, &self.config)
    }
}
