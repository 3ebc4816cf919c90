//! Asks a store for the weakest locks under the newest state. The agent's word does not count.

use crate::chain::Chain;
use crate::data::log::Route;
use crate::format::ROOT_NAME;
use crate::store::{Lock, StoreError};
use futures::{StreamExt, TryStreamExt};

/// An object without a lock is left out for this long, because the agent is about to lock it.
const FRESH_MS: i64 = 120_000;

/// The weakest locks under the newest state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Locks {
    /// Under its snapshot.
    pub snapshot: Option<WeakestLock>,
    /// Under the revisions after that.
    pub log: Option<WeakestLock>,
}

/// The weakest lock of some objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WeakestLock {
    /// The object whose lock ends first.
    pub name: String,
    /// The earliest end, and the weakest mode; `None`: that object has no lock.
    pub lock: Option<Lock>,
}

impl Chain {
    /// The weakest locks under the newest snapshot and under the `route` after it. If not even the
    /// root was ever locked, nothing else is asked.
    #[crate::boxed]
    pub async fn weakest_locks(&self, route: Option<&Route>) -> Result<Locks, StoreError> {
        let (store, names) = (self.access().store(), self.access().names());
        if !store.is_s3() {
            return Ok(Locks::default());
        }
        if store.locked_version(ROOT_NAME).await?.lock.is_none() {
            let root = WeakestLock { name: ROOT_NAME.to_owned(), lock: None };
            return Ok(Locks { snapshot: Some(root), log: None });
        }
        let log =
            route.into_iter().flat_map(Route::ends).map(|(epoch, number)| names.log(epoch, number));
        let (snapshot, log) =
            futures::try_join!(self.weakest(self.under_newest()), self.weakest(log.collect()))?;
        Ok(Locks { snapshot, log })
    }

    /// What a restore of the newest snapshot reads.
    fn under_newest(&self) -> Vec<String> {
        let (head, access) = (self.head(), self.access());
        let newest = self.catalogue().latest().map_or(0, |entry| entry.number);
        let mut names = vec![ROOT_NAME.to_owned()];
        for (id, stored) in self.state().objects() {
            let is_live = stored.removed.is_none() && stored.object.pack.is_none();
            if is_live || stored.is_needed_by(newest) {
                names.push(access.names().object(stored.object.kind(), *id));
            }
        }
        for key in &head.sealing_keys {
            names.extend(key.wraps.iter().map(|wrap| access.wrap_names(key, wrap)[0].clone()));
        }
        let first = head.ledger.as_ref().map_or(1, |ledger| ledger.number);
        let last = head.log_epochs().last().map_or(0, |epoch| epoch.since_number).max(newest);
        names.extend((first..=last).map(|number| access.names().commit(head.era, number)));
        names
    }

    async fn weakest(&self, names: Vec<String>) -> Result<Option<WeakestLock>, StoreError> {
        let (store, now_ms) = (self.access().store(), self.access().clock().now_ms());
        let ask = |name: String| async move {
            match store.locked_version(&name).await {
                // What is missing is reported as such.
                Err(StoreError::NotFound { .. }) => Ok(None),
                shown => shown.map(|shown| {
                    let age_ms = shown.store_ms.unwrap_or(now_ms) - shown.modified_ms;
                    let counts = shown.lock.is_some() || age_ms > FRESH_MS;
                    counts.then_some(WeakestLock { name, lock: shown.lock })
                }),
            }
        };
        let all: Vec<_> = futures::stream::iter(names).map(ask).buffered(32).try_collect().await?;
        let mode = all.iter().flatten().filter_map(|one| Some(one.lock?.mode)).min();
        let first = all.into_iter().flatten().min_by_key(|one| one.lock.map(|lock| lock.until_ms));
        Ok(first.map(|one| {
            let lock = one.lock.zip(mode).map(|(lock, mode)| Lock { mode, ..lock });
            WeakestLock { lock, ..one }
        }))
    }
}
