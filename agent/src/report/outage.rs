//! Failures of something that is tried until it works. They become an alarm when they last.

use super::shared::Shared;
use crate::config::{Config, sandbox};
use std::fmt::Display;
use std::time::{Duration, Instant};

/// The shortest time between two causes in the log.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// The failures in a row of something that is tried until it works.
pub(crate) struct Outage<'a> {
    shared: &'a Shared,
    part: String,
    alarm_after: Duration,
    since: Option<Instant>,
    /// The cause that the alarm names.
    raised: Option<String>,
    /// The cause that was last logged, and when.
    logged: Option<(String, Instant)>,
}

impl<'a> Outage<'a> {
    /// `part` says what does not work.
    pub(crate) fn new(
        shared: &'a Shared,
        part: impl Into<String>,
        alarm_after: Duration,
    ) -> Outage<'a> {
        let part = part.into();
        Outage { shared, part, alarm_after, since: None, raised: None, logged: None }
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
            tracing::warn!(error, "Trying again: {}.", self.part);
            self.logged = Some((cause, Instant::now()));
        }
        if self.is_alarm() || self.lasted() >= self.alarm_after {
            self.raise(error);
        }
    }

    /// Records a failure that is an alarm at once.
    pub(crate) fn raise(&mut self, error: &str) {
        self.since.get_or_insert_with(Instant::now);
        if self.raised.replace(cause(error)) != self.raised {
            set_outage(self.shared, &self.part, Some(sandbox::explain(error.to_owned())));
        }
    }

    /// The time since the first failure.
    pub(crate) fn lasted(&self) -> Duration {
        self.since.map(|since| since.elapsed()).unwrap_or_default()
    }

    pub(crate) fn is_alarm(&self) -> bool {
        self.raised.is_some()
    }

    /// Records that it works.
    pub(crate) fn ended(&mut self) {
        (self.since, self.logged) = (None, None);
        if self.raised.take().is_some() {
            set_outage(self.shared, &self.part, None);
        }
    }
}

/// What a daemon keeps up beside its rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Log,
    Vault,
    Files,
    /// By the number of the store.
    Replica(usize),
    Locks(usize),
}

const INHERITED: &str = "this is not known to be solved since the restart";

/// A restart solves nothing, and finding an outage again takes time. So that of the last run stays
/// an alarm until every part has worked once.
pub(crate) fn inherit(shared: &Shared, config: &Config) {
    let text = shared.lock().state.last_outage.clone();
    if text.is_empty() {
        return;
    }
    let replicas = (1..=config.vault.replicas.len()).map(Part::Replica);
    let locks = config.vault.locked_stores().into_iter().map(|(number, _)| Part::Locks(number));
    let log = config.revision_log.map(|_| Part::Log);
    let files = config.control_plane.as_ref().map(|_| Part::Files);
    shared.lock().unproven =
        replicas.chain(locks).chain(log).chain(files).chain([Part::Vault]).collect();
    set_outage(shared, INHERITED, Some(text));
}

/// Records that a part works.
pub(crate) fn works(shared: &Shared, part: Part) {
    let mut current = shared.lock();
    if current.unproven.remove(&part) && current.unproven.is_empty() {
        drop(current);
        set_outage(shared, INHERITED, None);
    }
}

/// Puts a current outage into the state, for the next run.
pub(crate) fn remember(shared: &Shared) {
    let state = &mut shared.lock().state;
    let text = |(part, error): (&String, &String)| match part.as_str() {
        INHERITED => error.clone(),
        _ => format!("{part}: {error}"),
    };
    state.last_outage = state.alarms.outages().iter().next().map(text).unwrap_or_default();
}

/// An error without the numbers and ids that change from one attempt to the next.
fn cause(error: &str) -> String {
    error.chars().filter(|char| !char.is_ascii_hexdigit()).collect()
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        self.ended();
    }
}

pub(crate) fn set_outage(shared: &Shared, part: &str, error: Option<String>) {
    if let Some(error) = &error {
        tracing::error!(alarm = part, error, "Raised an alarm.");
    }
    shared.lock().state.alarms.set_outage(part, error);
    shared.changed.notify_one();
}
