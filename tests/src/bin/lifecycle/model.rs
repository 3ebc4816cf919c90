//! The model: every state that any cluster of a sequence has had, and when.

use crate::users::Users;
use holdfast_tests::contents::Contents;
use std::time::{Duration, SystemTime};

/// What one cluster served for some time.
pub(crate) struct State {
    pub(crate) contents: Contents,
    pub(crate) users: Users,
    /// From before the request that made it.
    pub(crate) from_ms: i64,
    /// Until after the request that ended it.
    pub(crate) until_ms: i64,
}

/// A time between two steps, for `--time`.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) time_ms: i64,
    /// Production's state.
    pub(crate) state: usize,
    /// The first state of production's history.
    pub(crate) history: usize,
    /// The newest state that the vault was known to have.
    pub(crate) stored: Option<usize>,
    /// Set if the log had the state. Between moments with the same number it had no interruption.
    pub(crate) log_run: Option<usize>,
}

/// The last large deletion.
#[derive(Clone)]
pub(crate) struct Deletion {
    /// One of its keys. No other deletion has it.
    pub(crate) key: String,
    /// The state before it.
    pub(crate) before: usize,
    /// Whether the log has it.
    pub(crate) is_logged: bool,
}

#[derive(Default)]
pub(crate) struct Model {
    /// In the order in which they began. Other code names a state by its index.
    pub(crate) states: Vec<State>,
    pub(crate) moments: Vec<Moment>,
    pub(crate) deletion: Option<Deletion>,
    /// The time that steps have let pass.
    pub(crate) ahead: Duration,
}

impl Model {
    /// Adds the first state of a member that has just started.
    pub(crate) fn begin(&mut self, contents: Contents, users: Users, from_ms: i64) -> usize {
        self.states.push(State { contents, users, from_ms, until_ms: i64::MAX });
        self.states.len() - 1
    }

    /// Adds a state that follows `before`, and has its users.
    pub(crate) fn add(&mut self, before: usize, contents: Contents, from_ms: i64) -> usize {
        self.end(before);
        self.begin(contents, self.states[before].users.clone(), from_ms)
    }

    /// Notes that a state is no longer served.
    pub(crate) fn end(&mut self, state: usize) {
        self.states[state].until_ms = self.now_ms().min(self.states[state].until_ms);
    }

    /// The time of the sequence.
    pub(crate) fn now_ms(&self) -> i64 {
        let now = jiff::Timestamp::try_from(SystemTime::now() + self.ahead);
        now.expect("a time of our age").as_millisecond()
    }

    /// The states that have exactly these records.
    pub(crate) fn matching(&self, found: &Contents) -> Vec<usize> {
        let is_same = |at: &usize| self.states[*at].contents.records == found.records;
        (0..self.states.len()).filter(is_same).collect()
    }

    pub(crate) fn revision(&self, state: usize) -> i64 {
        self.states[state].contents.revision
    }

    /// Names states for the journal.
    pub(crate) fn describe(&self, states: &[usize]) -> String {
        let name = |state: &usize| format!("revision {} (state {state})", self.revision(*state));
        states.iter().map(name).collect::<Vec<_>>().join(" or ")
    }

    /// How `found` differs from the state that is most like it.
    pub(crate) fn nearest(&self, found: &Contents) -> String {
        let differences =
            |state: &State| (state.contents.differences(found), state.contents.revision);
        let nearest = self.states.iter().map(differences).min_by_key(|one| one.0.len());
        let (differences, revision) = nearest.expect("a cluster has a first state");
        format!("compared with a state at revision {revision}: {}", differences.join(", "))
    }
}
