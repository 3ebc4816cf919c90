//! Reports events, and says what the work waits for whenever it has been silent for a few seconds.
//!
//! It runs beside the work, so it also speaks while a call to a frozen member hangs.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout_at};

use super::GrowEvent;

/// The silence after which a reason for waiting is reported, unless it has been before.
const PATIENCE: Duration = Duration::from_secs(3);
/// The silence after which it is reported again.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// Receives the events.
pub type Report<'r> = &'r mut (dyn FnMut(GrowEvent) + Send);

/// The work's side.
pub(super) struct Narrator(UnboundedSender<GrowEvent>);

impl Narrator {
    pub(super) fn report(&self, event: GrowEvent) {
        // The receiver outlives the work.
        let _ = self.0.send(event);
    }

    /// Notes what the work waits for from now on, worded to follow "waiting for".
    pub(super) fn waiting_for(&self, reason: impl Into<String>) {
        self.report(GrowEvent::Waiting { reason: reason.into() });
    }
}

/// Runs `work` and passes its events on.
pub(super) async fn narrate<F: Future>(
    report: Report<'_>,
    work: impl FnOnce(Narrator) -> F,
) -> F::Output {
    let (events, mut received) = unbounded_channel();
    let mut work = Box::pin(work(Narrator(events.clone())));
    let (mut reason, mut said) = (None, BTreeSet::new());
    let (mut spoke_at, mut look_at) = (Instant::now(), Instant::now() + PATIENCE);
    let outcome = loop {
        let next = match select(pin!(timeout_at(look_at, received.recv())), &mut work).await {
            Either::Left((next, _)) => next.ok().flatten(),
            Either::Right((outcome, _)) => break outcome,
        };
        let now = Instant::now();
        match next {
            Some(GrowEvent::Waiting { reason: newer }) => reason = Some(newer),
            Some(event) => {
                report(event);
                said.clear();
                (spoke_at, look_at) = (now, now + PATIENCE);
            }
            None => {
                look_at = now + Duration::from_secs(1);
                if now >= spoke_at + REPEAT_AFTER {
                    said.clear();
                }
                if let Some(reason) = reason.clone().filter(|it| said.insert(it.clone())) {
                    report(GrowEvent::Waiting { reason });
                    (spoke_at, look_at) = (now, now + PATIENCE);
                }
            }
        }
    };
    let rest = std::iter::from_fn(|| received.try_recv().ok());
    rest.filter(|event| !matches!(event, GrowEvent::Waiting { .. })).for_each(report);
    outcome
}
