//! The agent's state while it runs, for the jobs, the log, the pages and the hooks.

use super::health::Health;
use super::problems::Kind;
use super::state::{AgentState, Lock, StateError};
use crate::env::WallClock;
use crate::vaults::damage;
use holdfast_policies::health::{Check, Observation};
use holdfast_restore::evidence::Evidence;
use holdfast_vault::care;
use holdfast_vault::chain::Chain;
use holdfast_vault::nodes::{Node, Nodes};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, broadcast};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The agent's state behind a lock.
#[derive(Debug, Default)]
pub struct Shared {
    current: Mutex<CurrentState>,
    pub(crate) clock: WallClock,
    pub(crate) deletions: Deletions,
    /// Wakes the main loop, which publishes the problems.
    pub(crate) changed: Notify,
}

/// What was last read from the vault.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    pub(crate) evidence: Evidence,
    /// The commit and the time of `evidence`.
    pub(crate) read: Option<(u64, Instant)>,
    pub(crate) control_plane: Vec<Observation>,
    /// The commit and the time of `control_plane`.
    pub(crate) covered: Option<(u64, Instant)>,
}

/// What this agent knows of the vault's nodes.
#[derive(Debug, Default)]
pub(crate) struct KnownNodes {
    /// As they were last read, with this agent's configuration.
    pub(crate) read: Option<Nodes>,
    /// The newest commit and the known agents when the nodes were last read.
    pub(crate) occasion: (u64, BTreeSet<u64>),
    /// This node's record, unless the vault lacks it.
    pub(crate) written: Option<Node>,
}

/// Carries what the log has to say of large deletions to the hooks.
#[derive(Debug)]
pub(crate) struct Deletions(pub(crate) broadcast::Sender<String>);

impl Default for Deletions {
    fn default() -> Deletions {
        Deletions(broadcast::Sender::new(64))
    }
}

/// The state of the running process.
#[derive(Debug, Default)]
pub struct CurrentState {
    /// What the state file holds.
    pub state: AgentState,
    /// The state as it was last written to the state file; `None`: not written yet.
    pub saved: Option<AgentState>,
    pub(crate) seen: Seen,
    pub(crate) nodes: KnownNodes,
    /// Why the last backup was not compared with a second member. This fails no health check.
    pub(crate) not_compared: Option<String>,
    /// The last examination of etcd; `None`: there was none, or another agent examines it.
    pub(crate) care: Option<care::Report>,
    /// Whether `care` includes the findings of the report in the vault.
    pub(crate) has_adopted_care: bool,
    /// The free disk space of this machine's member, as it is published for other agents.
    pub(crate) room: Option<care::Room>,
    /// Whether `room` is published regularly, as an unattended `reclaim` needs.
    pub(crate) renews_room: bool,
    /// Whether the daemon has tried to read the findings of others.
    pub(crate) has_looked: bool,
    /// One message for each damaged object that the newest snapshot needs.
    pub damaged: Vec<String>,
    /// The tasks that tell the hooks of a new key or a shortfall.
    pub(crate) notices: Vec<JoinHandle<()>>,
    /// The time up to which each store has every acknowledged write, by its address.
    pub(crate) recovery_points_ms: BTreeMap<String, i64>,
    /// The last time at which the vault's store may have been away, since it failed this process.
    pub(crate) store_away_at: Option<Instant>,
    /// Whether this process has compared the vault with its policy.
    pub(crate) has_checked_promise: bool,
    /// What other agents have told the hooks, and this one does not repeat: agent, receiver, kind.
    pub(crate) taken_over: BTreeSet<(u64, [u8; 32], String)>,
    /// Whether the daemon is stopping. The problems of its duties then stay for the next daemon.
    pub(crate) is_stopping: bool,
    /// Whether the [`StateGuard`] was dropped.
    pub is_released: bool,
}

/// Holds the state directory. Dropping it waits for a write of the state file that has begun, and
/// refuses later ones: aborted tasks and abandoned jobs run on for a moment.
#[derive(Debug)]
pub struct StateGuard {
    shared: Arc<Shared>,
    _lock: Arc<Lock>,
}

impl StateGuard {
    /// `lock` is that of the directory in which `shared` is saved.
    pub fn new(shared: Arc<Shared>, lock: Arc<Lock>) -> StateGuard {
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

    /// Whether another daemon has written the vault's status, and its next backup is still to come.
    pub(crate) fn has_other_writer(&self, now: Timestamp) -> bool {
        let other = self
            .seen
            .evidence
            .status
            .as_ref()
            .filter(|status| ![0, self.state.agent_id].contains(&status.agent));
        other.is_some_and(|status| !status.has_stopped && status.next_run_ms > now.as_millisecond())
    }

    /// Whether the vault's status may hold deadlines by which readers notice a missing agent.
    pub(crate) fn may_have_agent(&self) -> bool {
        self.seen.read.is_none()
            || self.seen.evidence.status.as_ref().is_some_and(|status| {
                status.overdue_ms > 0 || status.log_overdue_ms > 0 || status.lock_margin_ms > 0
            })
    }

    /// Remembers objects that cannot be read.
    pub(crate) fn add_damage(&mut self, chain: &Chain, names: &[String]) {
        damage::add(&mut self.state.damaged, damage::of_unreadable(chain, names));
        self.update_damage(chain);
    }

    /// Updates which damaged objects the newest snapshot still needs.
    pub(crate) fn update_damage(&mut self, chain: &Chain) {
        if self.state.witness.as_ref().is_none_or(|known| known.number <= chain.head().number) {
            damage::update(&mut self.state.damaged, chain);
            self.damaged = damage::unrepaired_messages(&self.state.damaged);
        }
    }

    /// The state as `/healthz` evaluates it.
    pub fn health(&self) -> Health<'_> {
        Health { state: &self.state, damaged: &self.damaged }
    }
}

impl Shared {
    /// With a state that was read from the state file.
    pub fn new(state: AgentState, clock: WallClock) -> Shared {
        let damaged = damage::unrepaired_messages(&state.damaged);
        let known = state.learned.iter().filter(|found| found.check == Check::ControlPlane);
        let seen = Seen { control_plane: known.cloned().collect(), ..Seen::default() };
        let current = CurrentState { state, damaged, seen, ..CurrentState::default() };
        Shared { current: Mutex::new(current), clock, ..Shared::default() }
    }

    /// Sets the causes of one problem. An empty list ends the problem.
    pub(crate) fn set_problem(
        &self,
        kind: Kind,
        subject: &str,
        causes: impl IntoIterator<Item = String>,
    ) {
        let causes = Vec::from_iter(causes);
        if !self.lock().state.problems.set(kind, subject, causes.clone()) {
            return;
        }
        for cause in causes.iter().filter(|_| kind.is_of_duty()) {
            tracing::error!(alarm = kind.describe(subject, cause), "Raised an alarm.");
        }
        self.changed.notify_one();
    }

    /// Records whether the store has failed the last request of a duty.
    pub(crate) fn note_store(&self, duty: &str, has_failed: bool) {
        let mut current = self.lock();
        if has_failed || !current.state.problems.causes(Kind::StoreUnreachable, duty).is_empty() {
            current.store_away_at = Some(Instant::now());
        }
        drop(current);
        self.set_problem(Kind::StoreUnreachable, duty, has_failed.then(String::new));
    }

    /// Records whether the KMS has failed the last request.
    pub(crate) fn note_kms(&self, has_failed: bool) {
        self.set_problem(Kind::KmsUnreachable, "", has_failed.then(String::new));
    }

    /// Records that a store has every write up to this time; 0: unknown.
    pub(crate) fn note_recovery_point(&self, store: &str, time_ms: i64) {
        if time_ms > 0 {
            self.lock().recovery_points_ms.insert(store.to_owned(), time_ms);
        }
    }

    /// Locks the state.
    pub fn lock(&self) -> MutexGuard<'_, CurrentState> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_file_is_not_written_after_the_lock_was_released() {
        let folder = tempfile::tempdir().unwrap();
        let shared = Arc::new(Shared::default());
        let guard = StateGuard::new(shared.clone(), Lock::take(folder.path()).unwrap().into());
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
