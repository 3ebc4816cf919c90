//! Failures of something that is tried until it works. They become an alarm when they last.

use super::metrics::{Metrics, gauge};
use super::shared::Shared;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Longer than a restart of etcd or an election.
pub(crate) const OUTAGE_AFTER: Duration = Duration::from_secs(30);

/// The failures in a row of something that is tried until it works.
pub(crate) struct Outage<'a> {
    shared: &'a Shared,
    metrics: &'a Metrics,
    part: String,
    since: Option<Instant>,
    /// Whether the log, and whether the alarm, has the present cause. Each gets only its first
    /// text, so that hooks report it once.
    is_logged: bool,
    is_raised: bool,
}

impl<'a> Outage<'a> {
    /// `part` says what does not work.
    pub(crate) fn new(
        shared: &'a Shared,
        metrics: &'a Metrics,
        part: impl Into<String>,
    ) -> Outage<'a> {
        Outage {
            shared,
            metrics,
            part: part.into(),
            since: None,
            is_logged: false,
            is_raised: false,
        }
    }

    /// Records a failure, and waits before the next attempt.
    pub(crate) async fn failed(&mut self, error: impl Display) {
        if !std::mem::replace(&mut self.is_logged, true) {
            tracing::warn!(%error, "Trying again: {}.", self.part);
        }
        let lasted = self.since.get_or_insert_with(Instant::now).elapsed();
        if lasted >= OUTAGE_AFTER && !std::mem::replace(&mut self.is_raised, true) {
            set_outage(self.shared, self.metrics, &self.part, Some(error.to_string()));
        }
        tokio::time::sleep(
            (lasted / 20).clamp(Duration::from_millis(200), Duration::from_secs(30)),
        )
        .await;
    }

    pub(crate) fn is_alarm(&self) -> bool {
        self.is_raised
    }

    /// The next failure has another cause, whose text replaces that of the alarm.
    pub(crate) fn cause_changed(&mut self) {
        (self.is_logged, self.is_raised) = (false, false);
    }

    /// Records that it works.
    pub(crate) fn ended(&mut self) {
        self.cause_changed();
        if self.since.take().is_some() {
            set_outage(self.shared, self.metrics, &self.part, None);
        }
    }
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        self.ended();
    }
}

pub(crate) fn set_outage(shared: &Shared, metrics: &Metrics, part: &str, error: Option<String>) {
    let outages = &mut shared.lock().state.outages;
    match error {
        Some(error) => {
            tracing::error!(alarm = part, error, "Raised an alarm.");
            outages.insert(part.to_owned(), error);
        }
        None => drop(outages.remove(part)),
    }
    metrics.log.outages.set(gauge(outages.len() as u64));
}
