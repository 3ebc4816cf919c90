//! Asks a remote store, while the chain is read, for what a command needs next.
//!
//! These answers are a moment older than the chain. Readers allow for that anyway, since a listing
//! may be out of date. A reader that finds no answer here asks the store itself, so an error here
//! is left for that reader to meet.

use super::Access;
use crate::format::{SeedId, WrapId};
use crate::store::{PAGE_OBJECTS, StoreError};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};

/// Older answers about the log are not used, as after a question to the operator.
const MAX_AGE_MS: i64 = 2_000;

/// The answers so far.
#[derive(Default)]
pub(super) struct ReadAhead {
    wraps: BTreeSet<(SeedId, WrapId)>,
    /// With the time at which it was asked for, by the clock that also counts suspend.
    log: Option<(i64, LogHints)>,
}

/// What a listing of the log begins with.
pub(crate) struct LogHints {
    /// The agent's status as it is stored; `None`: there is none.
    pub(crate) status: Option<Bytes>,
    /// The epochs that have a folder.
    pub(crate) folders: Vec<u64>,
}

impl Access {
    fn ahead(&self) -> MutexGuard<'_, ReadAhead> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work`, and reads ahead meanwhile if this is a command on a remote store.
    /// `status` fetches the agent's status.
    pub(crate) async fn while_reading_ahead<T>(
        &self,
        status: impl Future<Output = Result<Bytes, StoreError>>,
        work: impl Future<Output = T>,
    ) -> T {
        let ahead = async {
            if self.store.keeps_small_objects() && self.store.past_ms().is_none() {
                futures::join!(self.list_wraps_ahead(), self.read_log_ahead(status));
            }
            std::future::pending().await
        };
        let (ahead, work) = (Box::pin(ahead), std::pin::pin!(work));
        futures::future::select(work, ahead).await.factor_first().0
    }

    /// Only a listing that fits into one answer saves time.
    async fn list_wraps_ahead(&self) {
        let [first, second] = self.names.keys();
        let list = |folder| self.store.list_between(folder, ("", "\u{10ffff}"), PAGE_OBJECTS);
        let Ok(both) = futures::try_join!(list(&first), list(&second)) else { return };
        if both.0.len().max(both.1.len()) < PAGE_OBJECTS {
            let ids = |name: &str| {
                let mut parts = name.rsplit('/');
                let wrap = parts.next()?.parse().ok()?;
                Some((parts.next()?.parse().ok()?, wrap))
            };
            let listed = both.0.iter().chain(&both.1);
            self.ahead().wraps = listed.filter_map(|item| ids(&item.name)).collect();
        }
    }

    async fn read_log_ahead(&self, status: impl Future<Output = Result<Bytes, StoreError>>) {
        let asked_ms = self.clock.boot_ms();
        let (status, folders) = futures::join!(status, self.epoch_folders(&self.store));
        if let Ok(folders) = folders
            && status.as_ref().err().is_none_or(|error| error.is_not_found())
        {
            self.ahead().log = Some((asked_ms, LogHints { status: status.ok(), folders }));
        }
    }

    /// The wraps of a seed that were listed ahead.
    pub(super) fn wraps_listed_ahead(&self, seed: SeedId) -> Vec<WrapId> {
        self.ahead().wraps.iter().filter(|(own, _)| *own == seed).map(|(_, wrap)| *wrap).collect()
    }

    /// What was read ahead of the log. Only the first caller gets it.
    pub(crate) fn take_log_hints(&self) -> Option<LogHints> {
        let (asked_ms, hints) = self.ahead().log.take()?;
        (0..MAX_AGE_MS).contains(&(self.clock.boot_ms() - asked_ms)).then_some(hints)
    }
}
