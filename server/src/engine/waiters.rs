//! Callers that wait for the answers to their requests.
//!
//! A caller registers its request's id; the apply thread answers by id.
//!
//! Invariants:
//! - An answer reaches at most one waiter.
//! - A waiter that gives up leaves no entry behind.
//! - An answer without a waiter (for another member's request, or one that timed out) is dropped.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::oneshot;

/// Number of maps. An id's low bits select the map, so that callers and the apply thread seldom
/// block each other.
const SHARDS: usize = 16;

type Shard<T> = Mutex<HashMap<u64, oneshot::Sender<T>>>;

/// All waiters of a member. Clones share them.
#[derive(Debug)]
pub(crate) struct Waiters<T> {
    shards: Arc<[Shard<T>; SHARDS]>,
}

impl<T> Clone for Waiters<T> {
    fn clone(&self) -> Self {
        Waiters { shards: self.shards.clone() }
    }
}

/// A registered waiter. Removes itself when dropped.
#[derive(Debug)]
pub(crate) struct Waiter<T> {
    waiters: Waiters<T>,
    id: u64,
    answer: oneshot::Receiver<T>,
}

impl<T> Waiters<T> {
    /// Without waiters.
    pub(crate) fn new() -> Waiters<T> {
        Waiters { shards: Arc::new(std::array::from_fn(|_| Mutex::default())) }
    }

    /// Registers a waiter for `id`, which must be new.
    pub(crate) fn register(&self, id: u64) -> Waiter<T> {
        let (sender, answer) = oneshot::channel();
        self.with(id, |shard| shard.insert(id, sender));
        Waiter { waiters: self.clone(), id, answer }
    }

    /// Whether a caller waits for `id`.
    pub(crate) fn has_waiter(&self, id: u64) -> bool {
        self.with(id, |shard| shard.contains_key(&id))
    }

    /// The number of callers that wait.
    pub(crate) fn count(&self) -> usize {
        self.shards.iter().map(|shard| crate::locks::lock(shard).len()).sum()
    }

    /// Sends `answer` to the caller that waits for `id`.
    pub(crate) fn answer(&self, id: u64, answer: T) {
        if let Some(sender) = self.with(id, |shard| shard.remove(&id)) {
            // Fails if the waiter is gone.
            let _ = sender.send(answer);
        }
    }

    fn with<R>(&self, id: u64, act: impl FnOnce(&mut HashMap<u64, oneshot::Sender<T>>) -> R) -> R {
        let low = usize::try_from(id % SHARDS as u64).unwrap_or_default();
        act(&mut self.shards[low].lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<T> Waiter<T> {
    /// The answer; `None` if the member stopped before there was one.
    pub(crate) async fn answer(mut self) -> Option<T> {
        (&mut self.answer).await.ok()
    }
}

impl<T> Drop for Waiter<T> {
    fn drop(&mut self) {
        self.waiters.with(self.id, |shard| shard.remove(&self.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_reach_only_their_waiter() {
        let waiters = Waiters::new();
        let (one, two) = (waiters.register(1), waiters.register(17));
        waiters.answer(17, "b");
        waiters.answer(3, "nobody");
        waiters.answer(1, "a");
        assert_eq!((one.answer().await, two.answer().await), (Some("a"), Some("b")));
    }

    #[tokio::test]
    async fn dropped_waiters_are_removed() {
        let waiters = Waiters::<u8>::new();
        drop(waiters.register(5));
        assert!(!waiters.has_waiter(5));
        let waiter = waiters.register(6);
        assert!(waiters.has_waiter(6));
        waiters.answer(6, 1);
        assert!(!waiters.has_waiter(6));
        assert_eq!(waiter.answer().await, Some(1));
    }
}
