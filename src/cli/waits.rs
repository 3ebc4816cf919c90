//! Says what the program waits for, once a wait has lasted ten seconds.
//!
//! A wait is a span named `wait`, with the fields `what` and `at`. One with the field `answered`
//! may end without an answer. The next wait for the same `what` then continues it, so that a series
//! of time limits counts as one wait.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{LazyLock, Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};
use tracing::Subscriber;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing_subscriber::layer::{Context, Layer};

const FIRST_AFTER: Duration = Duration::from_secs(10);
const AGAIN_AFTER: Duration = Duration::from_secs(60);
/// A shorter wait is not named, and not continued.
const MOMENT: Duration = Duration::from_secs(1);
/// The longest pause within a series.
const GAP: Duration = Duration::from_secs(3);

static WAITS: LazyLock<Mutex<Waits>> = LazyLock::new(Mutex::default);

struct Wait {
    what: String,
    at: String,
    is_answered: bool,
    began: Instant,
    /// The beginning of its series.
    since: Instant,
}

#[derive(Default)]
struct Waits {
    open: HashMap<u64, Wait>,
    /// By `what`: when a series without an answer has begun, and when its last wait has ended.
    unanswered: HashMap<String, (Instant, Instant)>,
    /// By `what` and `at`: when it was last named.
    named: HashMap<(String, String), Instant>,
}

impl Waits {
    fn begin(&mut self, id: u64, mut wait: Wait) {
        let series = self.unanswered.get(&wait.what).filter(|(_, end)| wait.began - *end < GAP);
        wait.since = series.map_or(wait.began, |(since, _)| *since);
        self.open.insert(id, wait);
    }

    fn end(&mut self, id: u64, now: Instant) {
        let ended = self.open.remove(&id);
        if let Some(wait) = ended.filter(|wait| !wait.is_answered && now - wait.began >= MOMENT) {
            self.unanswered.insert(wait.what, (wait.since, now));
        }
    }

    fn due(&mut self, now: Instant) -> Vec<String> {
        self.named.retain(|_, last| now - *last < AGAIN_AFTER);
        let mut lines = Vec::new();
        for Wait { what, at, began, since, .. } in self.open.values() {
            let key = || (what.clone(), at.clone());
            if now - *since >= FIRST_AFTER
                && now - *began >= MOMENT
                && !self.named.contains_key(&key())
            {
                self.named.insert(key(), now);
                lines.push(format!(
                    "Waiting for {what} ({at}), {}s so far.",
                    (now - *since).as_secs()
                ));
            }
        }
        lines
    }
}

fn waits() -> MutexGuard<'static, Waits> {
    WAITS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The layer that sees the spans.
pub(super) struct Watcher;

impl<S: Subscriber> Layer<S> for Watcher {
    fn on_new_span(&self, span: &Attributes<'_>, id: &Id, _: Context<'_, S>) {
        static THREAD: Once = Once::new();
        if span.metadata().name() != "wait" {
            return;
        }
        let (now, (what, at)) = (Instant::now(), Default::default());
        let mut wait = Wait { what, at, is_answered: true, began: now, since: now };
        span.record(&mut wait);
        waits().begin(id.into_u64(), wait);
        // A thread of its own also speaks while the runtime is blocked.
        THREAD.call_once(|| drop(std::thread::Builder::new().name("waits".into()).spawn(watch)));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, _: Context<'_, S>) {
        if let Some(wait) = waits().open.get_mut(&id.into_u64()) {
            values.record(wait);
        }
    }

    fn on_close(&self, id: Id, _: Context<'_, S>) {
        waits().end(id.into_u64(), Instant::now());
    }
}

fn watch() {
    loop {
        std::thread::sleep(MOMENT);
        let lines = waits().due(Instant::now());
        for line in lines {
            tracing::warn!("{}", line.replace(char::is_control, " "));
        }
    }
}

impl Visit for Wait {
    fn record_bool(&mut self, _: &Field, is_answered: bool) {
        self.is_answered = is_answered;
    }

    fn record_str(&mut self, field: &Field, text: &str) {
        text.clone_into(if field.name() == "what" { &mut self.what } else { &mut self.at });
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a line is due during waits of these lengths, one after the other.
    fn named(lengths: &[u64], is_answered: bool) -> Vec<u64> {
        let (start, mut waits, mut second, mut named) =
            (Instant::now(), Waits::default(), 0, vec![]);
        for length in lengths {
            let (began, (what, at)) = (start + Duration::from_secs(second), Default::default());
            waits.begin(1, Wait { what, at, is_answered, began, since: began });
            for _ in 0..*length {
                second += 1;
                named.extend(waits.due(start + Duration::from_secs(second)).iter().map(|_| second));
            }
            waits.end(1, start + Duration::from_secs(second));
        }
        named
    }

    #[test]
    fn a_long_wait_is_named_and_so_is_a_series_without_an_answer() {
        assert_eq!(named(&[100], true), [10, 70]);
        assert_eq!(named(&[4, 4, 4], false), [10]);
        assert_eq!(named(&[9, 9, 9], true), [0; 0]);
    }
}
