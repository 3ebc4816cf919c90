//! What jobs, the main loop, the pages and the hooks share: the agent's state and the means to
//! work with it.

use crate::config::Config;
use crate::cycle::RunHistory;
use crate::damage;
use crate::drill::Drill;
use crate::health::{Health, Problem};
use crate::hooks::HookStatus;
use crate::metrics::Metrics;
use crate::revision_log::LogLink;
use crate::state::{AgentState, Lock, StateError};
use crate::vaults::{self, ConnectKms, OpenError};
use holdfast_vault::Vault;
use holdfast_vault::access::Access;
use jiff::Timestamp;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The agent's state behind a lock.
#[derive(Debug, Default)]
pub struct Shared {
    current: Mutex<CurrentState>,
    /// What the jobs and the revision log tell each other.
    pub log: LogLink,
}

/// The state of the running process.
#[derive(Debug, Default)]
pub struct CurrentState {
    /// What the state file holds.
    pub state: AgentState,
    /// The state as it was last written to the state file; `None`: not written yet.
    pub saved: Option<AgentState>,
    /// When the process started.
    pub started: Timestamp,
    /// One message for each damaged object that the newest snapshot needs. Updated when a job has
    /// ended, so damage that a round repairs is not reported.
    pub damaged: Vec<String>,
    /// The open vault's store and keys, for what is written outside of jobs.
    pub access: Option<Arc<Access>>,
    /// Whether the [`StateGuard`] was dropped.
    pub is_released: bool,
}

/// Holds the state directory. Dropping it waits for a write of the state file that has begun, and
/// refuses later ones: aborted tasks and abandoned jobs run on for a moment.
#[derive(Debug)]
pub struct StateGuard {
    shared: Arc<Shared>,
    _lock: Lock,
}

impl StateGuard {
    /// `lock` is that of the directory in which `shared` is saved.
    pub fn new(shared: Arc<Shared>, lock: Lock) -> StateGuard {
        StateGuard { shared, _lock: lock }
    }
}

impl Drop for StateGuard {
    fn drop(&mut self) {
        self.shared.lock().is_released = true;
    }
}

impl CurrentState {
    /// Writes the state file, unless it holds this state already.
    ///
    /// # Errors
    /// [`StateError::Io`] and [`StateError::Released`].
    pub fn save(&mut self, directory: &Path) -> Result<(), StateError> {
        if self.is_released {
            return Err(StateError::Released);
        }
        if self.saved.as_ref() != Some(&self.state) {
            self.state.save(directory)?;
            self.saved = Some(self.state.clone());
        }
        Ok(())
    }

    /// The state as `/healthz` evaluates it.
    pub fn health(&self) -> Health<'_> {
        Health { state: &self.state, started: self.started, damaged: &self.damaged }
    }
}

impl Shared {
    /// With a state that was read from the state file.
    pub fn new(state: AgentState, started: Timestamp) -> Shared {
        let damaged = damage::unrepaired_messages(&state.damaged);
        let current = CurrentState { state, started, damaged, ..CurrentState::default() };
        Shared { current: Mutex::new(current), log: LogLink::default() }
    }

    /// Locks the state.
    pub fn lock(&self) -> MutexGuard<'_, CurrentState> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What all jobs need. Cheap to clone.
#[derive(Clone)]
pub struct JobContext {
    /// The configuration.
    pub config: Arc<Config>,
    /// This machine's name; the schedule's jitter depends on it.
    pub machine: Arc<str>,
    /// Makes clients of KMS plugins.
    pub connect: ConnectKms,
    /// Runs drills.
    pub drill: Arc<dyn Drill>,
    /// The metrics.
    pub metrics: Metrics,
    /// The agent's state.
    pub shared: Arc<Shared>,
}

impl JobContext {
    /// Opens the vault from the store and the key files alone.
    pub(crate) async fn open_vault(&self) -> Result<Vault, OpenError> {
        let state = self.shared.lock().state.clone();
        vaults::open(&self.config, &self.connect, &state).await
    }

    /// Takes over the run history and writes the state file.
    ///
    /// # Errors
    /// [`StateError::Io`].
    pub fn save_state(&self, history: &RunHistory) -> Result<(), StateError> {
        let mut current = self.shared.lock();
        current.state.set_run_history(history);
        current.state.metrics = self.metrics.written();
        let now = Timestamp::now();
        let rounds = self.config.rounds(&self.machine);
        let problems = current.health().problems_and_warnings(&rounds, now);
        current.state.note_problems(problems.iter().map(Problem::id), now.as_millisecond());
        current.save(&self.config.state_directory)
    }

    /// The agent's status as hooks report it.
    pub fn hook_status(&self, now: Timestamp) -> HookStatus {
        let current = self.shared.lock();
        let health = current.health();
        let report = health.evaluate(&self.config.rounds(&self.machine), now);
        let after = self.config.hooks.as_ref().map_or(1, |hooks| hooks.after_failures);
        let problems = health.problems_for_hooks(&report, after);
        HookStatus::of(&current.state, problems, &self.config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_file_is_not_written_after_the_lock_was_released() {
        let folder = tempfile::tempdir().unwrap();
        let shared = Arc::new(Shared::default());
        let guard = StateGuard::new(shared.clone(), Lock::take(folder.path()).unwrap());
        let save = |failures| {
            shared.lock().state.failures = failures;
            shared.lock().save(folder.path())
        };
        save(1).unwrap();
        drop(guard);
        let _next_agent = Lock::take(folder.path()).unwrap();
        assert!(matches!(save(2), Err(StateError::Released)));
        assert_eq!(AgentState::load(folder.path()).unwrap().failures, 1);
    }
}
