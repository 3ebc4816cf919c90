//! The index of the last applied entry, and the tasks that wait for an index.
//!
//! Invariants:
//! - The index only grows.
//! - A waiter wakes as soon as the applied index is its own or higher, and never before.
//! - Advancing the index takes time in proportion to the waiters that wake, not to all waiters.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use tokio::sync::{Notify, oneshot};

/// The applied index and its waiters.
#[derive(Debug, Default)]
pub(crate) struct AppliedIndex {
    index: AtomicU64,
    /// Signalled when a snapshot takes the place of entries. Their callers get no answer.
    pub(crate) skipped: Notify,
    /// By the index waited for, highest first.
    waiting: Mutex<BTreeMap<Reverse<u64>, Vec<oneshot::Sender<()>>>>,
}

impl AppliedIndex {
    /// For a member that starts with everything up to `index` applied.
    pub(crate) fn new(index: u64) -> AppliedIndex {
        AppliedIndex { index: AtomicU64::new(index), ..AppliedIndex::default() }
    }

    /// Index of the last applied entry.
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// Records that the entry at `index` and all entries before it are applied.
    pub(crate) fn advance_to(&self, index: u64) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        self.index.fetch_max(index, Ordering::AcqRel);
        // The keys are reversed: the split-off part has `index` and everything lower.
        for sender in waiting.split_off(&Reverse(index)).into_values().flatten() {
            let _ = sender.send(());
        }
    }

    /// Waits until the entry at `index` is applied; false if the member ended before that.
    pub(crate) async fn wait(&self, index: u64) -> bool {
        if self.index() >= index {
            return true;
        }
        let receiver = {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            // Check again under the lock: the index may have advanced since the first check.
            if self.index() >= index {
                return true;
            }
            let (sender, receiver) = oneshot::channel();
            waiting.entry(Reverse(index)).or_default().push(sender);
            receiver
        };
        receiver.await.is_ok()
    }

    /// Wakes all waiters with a failure, because the member stops.
    pub(crate) fn close(&self) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test]
    async fn waiters_wake_when_their_index_is_applied() {
        let applied = Arc::new(AppliedIndex::new(5));
        assert!(applied.wait(5).await);
        let waiters: Vec<_> = [7u64, 6, 9, 7]
            .map(|index| {
                let applied = applied.clone();
                tokio::spawn(async move { (applied.wait(index).await, applied.index() >= index) })
            })
            .into();
        tokio::task::yield_now().await;
        applied.advance_to(6);
        applied.advance_to(8);
        tokio::task::yield_now().await;
        assert!(!waiters[2].is_finished());
        applied.advance_to(9);
        for waiter in waiters {
            assert_eq!(waiter.await.unwrap(), (true, true));
        }
        applied.advance_to(3);
        assert_eq!(applied.index(), 9);
    }

    #[tokio::test]
    async fn closing_wakes_all_waiters() {
        let applied = Arc::new(AppliedIndex::default());
        let waiting = applied.clone();
        let waiter = tokio::spawn(async move { waiting.wait(1).await });
        tokio::task::yield_now().await;
        applied.close();
        assert!(!waiter.await.unwrap());
    }
}
