//! Limits the memory of the packs or vaults that one process reads at the same time.
//!
//! What the reader of a vault holds grows with the ledger, whose length the head tells. So it waits
//! for its share before it reads the ledger. It takes a share only once, and therefore never waits
//! while it holds one.

use super::Store;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Memory that several readers share.
#[derive(Debug, Clone)]
pub struct MemoryBudget {
    free_kib: Arc<Semaphore>,
    total_kib: u32,
}

/// One reader's part of a budget.
#[derive(Debug)]
pub(super) struct Share {
    budget: MemoryBudget,
    asked: OnceLock<Instant>,
    /// With the time at which it was granted.
    permit: OnceCell<(OwnedSemaphorePermit, Instant)>,
}

impl MemoryBudget {
    /// A budget of so many MiB.
    pub fn new(mib: u16) -> MemoryBudget {
        let total_kib = u32::from(mib) << 10;
        MemoryBudget { free_kib: Arc::new(Semaphore::new(total_kib as usize)), total_kib }
    }

    /// Waits until so many bytes are free. Callers are served in order, and one that needs more
    /// than the whole budget works alone.
    pub(crate) async fn reserve(self, bytes: u64) -> OwnedSemaphorePermit {
        let kib = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(self.total_kib);
        self.free_kib.acquire_many_owned(kib).await.expect("it is never closed")
    }
}

impl Store {
    /// The store for one reader. Its share is free again when the last clone is dropped.
    #[must_use]
    pub fn within(self, budget: &MemoryBudget) -> Store {
        let share =
            Share { budget: budget.clone(), asked: OnceLock::new(), permit: OnceCell::new() };
        Store { share: Some(Arc::new(share)), ..self }
    }

    /// Waits until the budget, if there is one, has so many bytes for this reader.
    pub(crate) async fn reserve_memory(&self, bytes: u64) {
        let Some(Share { budget, asked, permit }) = self.share.as_deref() else { return };
        asked.get_or_init(Instant::now);
        permit.get_or_init(async || (budget.clone().reserve(bytes).await, Instant::now())).await;
    }

    /// How long this reader has waited for its share so far. That is no fault of its store.
    pub fn waited_for_memory(&self) -> Duration {
        let Some(Share { asked, permit, .. }) = self.share.as_deref() else {
            return Duration::ZERO;
        };
        let end = permit.get().map_or_else(Instant::now, |(_, granted)| *granted);
        asked.get().map_or(Duration::ZERO, |asked| end - *asked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoreOptions;
    use futures::FutureExt;

    #[test]
    fn a_reader_waits_only_for_the_shares_of_others() {
        let (objects, budget) =
            (Arc::new(object_store::memory::InMemory::new()), MemoryBudget::new(4));
        let store = Store::with_backend(objects, "memory", StoreOptions::default());
        let [first, second, huge] = [(); 3].map(|()| store.clone().within(&budget));
        let gets =
            |store: &Store, mib: u64| store.reserve_memory(mib << 20).now_or_never().is_some();
        assert!(gets(&first, 3) && gets(&first.clone(), 3) && gets(&store, 9));
        assert!(!gets(&second, 2) && gets(&second, 1) && !gets(&huge, 9));
        drop((first, second));
        assert!(gets(&huge, 9));
    }
}
