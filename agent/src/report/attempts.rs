//! Paces a duty that is tried until it works, and makes its failures a problem when they last.

use super::problems::Kind;
use super::shared::Shared;
use crate::config::sandbox;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two log lines about different causes.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// The attempts of one duty. Dropping it ends the problem that it has raised, because the duty is
/// given up, unless the daemon stops.
pub(crate) struct Attempts<'a> {
    shared: &'a Shared,
    kind: Kind,
    subject: String,
    grace: Duration,
    /// When the failures in a row began.
    since: Option<Instant>,
    /// The cause that the problem names.
    raised: Option<String>,
    /// The cause that was last logged, and when.
    logged: Option<(String, Instant)>,
    /// Whether the agent may still have this problem from before these attempts.
    is_first: bool,
    /// Whether only later attempts end the problem.
    is_handed_over: bool,
}

impl<'a> Attempts<'a> {
    /// Failures become a problem after `grace`.
    pub(crate) fn new(shared: &'a Shared, kind: Kind, subject: &str, grace: Duration) -> Self {
        let (subject, (since, raised, logged)) = (subject.to_owned(), Default::default());
        let (is_first, is_handed_over) = (true, false);
        Attempts { shared, kind, subject, grace, since, raised, logged, is_first, is_handed_over }
    }

    /// Leaves the problem to the next attempts of this duty, which end it when they succeed.
    pub(crate) fn handed_over(mut self) -> Self {
        self.is_handed_over = true;
        self
    }

    /// Records a failure, and waits before the next attempt.
    pub(crate) async fn failed(&mut self, error: impl Display) {
        self.note(&error.to_string());
        let pause = (self.lasted() / 20).clamp(Duration::from_millis(200), Duration::from_secs(30));
        tokio::time::sleep(pause).await;
    }

    /// Records a failure.
    pub(crate) fn note(&mut self, error: &str) {
        self.since.get_or_insert_with(Instant::now);
        let cause = cause(error);
        if self.logged.as_ref().is_none_or(|(old, at)| *old != cause && at.elapsed() > LOG_EVERY) {
            tracing::warn!("Trying again: {}.", self.kind.describe(&self.subject, error));
            self.logged = Some((cause, Instant::now()));
        }
        if self.lasted() >= self.grace || self.is_problem() {
            self.raise(error);
        }
    }

    /// Records a failure that is a problem at once.
    pub(crate) fn raise(&mut self, error: &str) {
        self.since.get_or_insert_with(Instant::now);
        if self.raised.replace(cause(error)) != self.raised || !self.is_problem() {
            self.shared.set_problem(self.kind, &self.subject, [sandbox::explain(error.to_owned())]);
        }
    }

    /// The time since the first failure.
    pub(crate) fn lasted(&self) -> Duration {
        self.since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Whether the agent currently has this duty's problem.
    pub(crate) fn is_problem(&self) -> bool {
        !self.shared.lock().state.problems.causes(self.kind, &self.subject).is_empty()
    }

    /// Records that the duty works.
    pub(crate) fn succeeded(&mut self) {
        (self.since, self.logged) = (None, None);
        if self.raised.take().is_some() | std::mem::take(&mut self.is_first) {
            self.shared.set_problem(self.kind, &self.subject, None);
        }
    }
}

/// An error without the numbers and ids that change from one attempt to the next.
fn cause(error: &str) -> String {
    error.chars().filter(|char| !char.is_ascii_hexdigit()).collect()
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        if self.raised.is_some() && !self.is_handed_over && !self.shared.lock().is_stopping {
            self.succeeded();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::state::AgentState;

    #[tokio::test]
    async fn a_problem_that_is_handed_over_ends_only_with_a_success() {
        let shared = Shared::new(AgentState::default(), Default::default());
        let attempts = || Attempts::new(&shared, Kind::LogUpload, "", Duration::ZERO);
        attempts().note("given up");
        assert!(!attempts().is_problem());
        attempts().handed_over().note("away");
        assert!(attempts().is_problem());
        attempts().succeeded();
        assert!(!attempts().is_problem());
    }
}
