//! Batches of linearizable reads: many readers share one confirmation by raft.
//!
//! One batch is in flight at a time. A reader that arrives meanwhile waits for the next batch,
//! since the index of the one in flight may be older than its request.
//!
//! Invariants:
//! - A reader gets an index that raft confirmed after the reader arrived.
//! - A batch without an answer is requested again under a new context. An answer to any of its
//!   contexts completes it.

use std::time::Duration;

/// A batch without an answer is requested again after this time: as upstream.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Readers of type `W` that wait for an index.
#[derive(Debug)]
pub(crate) struct ReadBatches<W> {
    next: Vec<W>,
    in_flight: Option<InFlight<W>>,
}

#[derive(Debug)]
struct InFlight<W> {
    contexts: Vec<u64>,
    asked_at: Duration,
    readers: Vec<W>,
}

/// Number of contexts remembered per batch. Answers to older ones are not expected any more.
const MAX_CONTEXTS: usize = 64;

impl<W> ReadBatches<W> {
    /// Without readers.
    pub(crate) fn new() -> ReadBatches<W> {
        ReadBatches { next: Vec::new(), in_flight: None }
    }

    /// Adds a reader to the next batch.
    pub(crate) fn add(&mut self, reader: W) {
        self.next.push(reader);
    }

    /// Forgets the readers that have given up, which pile up while there is no leader.
    pub(crate) fn retain(&mut self, waits: impl FnMut(&W) -> bool) {
        self.next.retain(waits);
    }

    /// Starts a batch under `context()` if readers wait and none is in flight. Returns the context
    /// to ask raft with.
    pub(crate) fn start(&mut self, now: Duration, context: impl FnOnce() -> u64) -> Option<u64> {
        if self.in_flight.is_some() || self.next.is_empty() {
            return None;
        }
        let context = context();
        let readers = std::mem::take(&mut self.next);
        self.in_flight = Some(InFlight { contexts: vec![context], asked_at: now, readers });
        Some(context)
    }

    /// Returns a new context if the batch in flight must be requested again: because it is late, or
    /// always with `always` (at the first commit of a term, since raft drops earlier requests).
    pub(crate) fn retry(
        &mut self,
        now: Duration,
        always: bool,
        context: impl FnOnce() -> u64,
    ) -> Option<u64> {
        let in_flight = self.in_flight.as_mut()?;
        if !always && now.saturating_sub(in_flight.asked_at) < RETRY_AFTER {
            return None;
        }
        let context = context();
        if in_flight.contexts.len() == MAX_CONTEXTS {
            in_flight.contexts.remove(0);
        }
        in_flight.contexts.push(context);
        in_flight.asked_at = now;
        Some(context)
    }

    /// Raft confirmed `context`: returns the readers of that batch, or none if it isn't in flight.
    pub(crate) fn confirmed(&mut self, context: u64) -> Vec<W> {
        match &self.in_flight {
            Some(in_flight) if in_flight.contexts.contains(&context) => {
                self.in_flight.take().map(|in_flight| in_flight.readers).unwrap_or_default()
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    #[test]
    fn late_readers_wait_for_the_next_batch() {
        let mut batches = ReadBatches::new();
        assert_eq!(batches.start(START, || 1), None);
        batches.add("a");
        batches.add("b");
        assert_eq!(batches.start(START, || 1), Some(1));
        batches.add("late");
        assert_eq!(batches.start(START, || 2), None);
        assert_eq!(batches.confirmed(7), [""; 0]);
        assert_eq!(batches.confirmed(1), ["a", "b"]);
        assert_eq!(batches.confirmed(1), [""; 0]);
        assert_eq!(batches.start(START, || 2), Some(2));
        assert_eq!(batches.confirmed(2), ["late"]);
    }

    #[test]
    fn retried_batch_accepts_an_answer_to_any_context() {
        let mut batches = ReadBatches::new();
        batches.add("a");
        batches.start(START, || 1);
        assert_eq!(batches.retry(RETRY_AFTER / 2, false, || 2), None);
        assert_eq!(batches.retry(RETRY_AFTER / 2, true, || 2), Some(2));
        assert_eq!(batches.retry(RETRY_AFTER, false, || 3), None);
        assert_eq!(batches.retry(RETRY_AFTER * 2, false, || 3), Some(3));
        batches.add("late");
        assert_eq!(batches.confirmed(2), ["a"]);
        assert_eq!(batches.retry(RETRY_AFTER * 9, true, || 4), None);
    }

    #[test]
    fn number_of_contexts_is_bounded() {
        let mut batches = ReadBatches::new();
        batches.add(());
        batches.start(START, || 0);
        for context in 1..=100 {
            batches.retry(START, true, || context);
        }
        assert!(batches.confirmed(0).is_empty());
        assert_eq!(batches.confirmed(100).len(), 1);
    }
}
