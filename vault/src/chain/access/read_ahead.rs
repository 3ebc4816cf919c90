//! Asks a remote store, while the chain is read, for what a command needs next.
//!
//! These answers are a moment older than the chain. Readers allow for that anyway, since a listing
//! may be out of date. A reader that finds no answer here asks the store itself, so an error here
//! is left for that reader to meet.

use super::Access;
use super::wraps::WRAP_LIMIT;
use crate::format::{Header, ObjectName, SealingKeyId, WrapId};
use crate::proto::ObjectKind;
use crate::store::{Fetch, ObjectInfo, PAGE_OBJECTS, StoreError};
use bytes::Bytes;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};

/// Older answers are not used, as after a question to the operator.
const MAX_AGE_MS: i64 = 2_000;
/// The most wraps that are fetched before the head names their sealing key.
const MAX_WRAPS: usize = 4;

/// The answers so far.
#[derive(Default)]
pub(super) struct ReadAhead {
    wraps: BTreeSet<(SealingKeyId, WrapId)>,
    /// With the time at which it was asked for, by the clock that also counts suspend.
    log: Option<(i64, LogHints)>,
    /// Objects that never change, by name, with the same time.
    objects: BTreeMap<String, (i64, Fetch<Bytes>)>,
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
                self.fetch_wraps_ahead();
            }
            std::future::pending().await
        };
        let (ahead, work) = (Box::pin(ahead), std::pin::pin!(work));
        futures::future::select(work, ahead).await.factor_first().0
    }

    /// Only the first page of each listing saves time.
    async fn list_wraps_ahead(&self) {
        let [first, second] = self.names.keys();
        let list = |folder| self.store.list_between(folder, ("", "\u{10ffff}"), PAGE_OBJECTS);
        let Ok(pages) = futures::try_join!(list(&first), list(&second)) else { return };
        let ids = |item: &ObjectInfo| {
            let mut parts = item.name.rsplit('/');
            let wrap: WrapId = parts.next()?.parse().ok()?;
            Some((parts.next()?.parse::<SealingKeyId>().ok()?, wrap))
        };
        let pages = [pages.0, pages.1];
        // The sealing key at the end of a full page may have more wraps.
        let ends = pages.iter().filter_map(|page| ids(page.get(PAGE_OBJECTS - 1)?));
        let end = ends.map(|(key, _)| key).min();
        let listed = pages.iter().flatten().filter_map(ids);
        self.ahead().wraps = listed.filter(|(key, _)| end.is_none_or(|end| *key < end)).collect();
    }

    /// The head is usually sealed under the same index key as the status. Nothing is opened here,
    /// since anybody may have written that header.
    fn fetch_wraps_ahead(&self) {
        let status = self.ahead().log.as_ref().and_then(|(_, hints)| hints.status.clone());
        let name = ObjectName { kind: ObjectKind::Status, id: None };
        let Some(header) = status.and_then(|bytes| Header::parse(&bytes, name).ok()) else {
            return;
        };
        if self.keyring().index(&header.index_key).is_some() {
            return;
        }
        for wrap in self.wraps_listed_ahead(header.index_key).into_iter().take(MAX_WRAPS) {
            let [name, _] = self.names.wrap(header.index_key, wrap);
            self.fetch_ahead(name, WRAP_LIMIT);
        }
    }

    /// Begins to fetch an object that never changes, for [`Access::get_once_ahead`].
    pub(crate) fn fetch_ahead(&self, name: String, limit_bytes: u64) {
        let (store, own) = (self.store.clone(), name.clone());
        let fetch = async move { store.get(&own, limit_bytes).await.ok() }.boxed().shared();
        tokio::spawn(fetch.clone());
        self.ahead().objects.insert(name, (self.clock.boot_ms(), fetch));
    }

    /// Reads an object. Only its first reader gets what was fetched ahead.
    pub(crate) async fn get_once_ahead(
        &self,
        name: &str,
        limit_bytes: u64,
    ) -> Result<Bytes, StoreError> {
        let fetched = self.ahead().objects.remove(name);
        if let Some((_, fetch)) = fetched.filter(|(asked_ms, _)| self.is_recent(*asked_ms))
            && let Some(bytes) = fetch.await
        {
            return Ok(bytes);
        }
        self.store.get(name, limit_bytes).await
    }

    fn is_recent(&self, asked_ms: i64) -> bool {
        (0..MAX_AGE_MS).contains(&(self.clock.boot_ms() - asked_ms))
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

    /// The wraps of a sealing key that were listed ahead.
    pub(super) fn wraps_listed_ahead(&self, key: SealingKeyId) -> Vec<WrapId> {
        self.ahead().wraps.iter().filter(|(own, _)| *own == key).map(|(_, wrap)| *wrap).collect()
    }

    /// What was read ahead of the log. Only the first caller gets it.
    pub(crate) fn take_log_hints(&self) -> Option<LogHints> {
        let (asked_ms, hints) = self.ahead().log.take()?;
        self.is_recent(asked_ms).then_some(hints)
    }
}
