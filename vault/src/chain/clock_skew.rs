//! Finds the snapshots and the parts of the log that were dated by a clock that disagreed with the
//! store's.

use super::access::Access;
use super::load::read;
use super::{Chain, ChainError};
use crate::proto::{CatalogueEntry, Commit, SealingKey};
use holdfast_policies::clocks::{Clocks, STOP_MS, Skew};

impl Access {
    /// The store's clock: by S3's `Date`, or else by a test object. `None`: neither is allowed.
    #[crate::boxed]
    pub async fn store_time_ms(&self) -> Option<i64> {
        if let Ok(Some(time_ms)) = self.store().clock_ms().await {
            return Some(time_ms);
        }
        let name = self.names().probe(self.random_object_id());
        self.store().put_if_absent(&name, bytes::Bytes::new()).await.ok()?;
        let stored = self.store().head(&name).await;
        if let Err(error) = self.store().delete(&name).await {
            tracing::debug!(%error, "cannot delete the test object");
        }
        Some(stored.ok()?.modified_ms)
    }

    /// This machine's clock and the store's, by the wrap of a sealing key that was just stored.
    pub(crate) async fn clocks_by_wrap(&self, key: &SealingKey) -> Option<Clocks> {
        let [name, _] = self.wrap_names(key, key.wraps.first()?);
        let stored = self.store().head(&name).await.ok()?;
        Some(Clocks { own_ms: self.clock().now_ms(), store_ms: Some(stored.modified_ms) })
    }
}

impl Chain {
    /// Like [`CatalogueEntry::clock_skew`]. An earlier version records no skew, but the snapshot's
    /// commit shows a clock that was behind.
    ///
    /// # Errors
    /// The store fails.
    #[crate::boxed]
    pub async fn clock_skew(&self, snapshot: &CatalogueEntry) -> Result<Option<Skew>, ChainError> {
        if let Some(skew) = snapshot.clock_skew() {
            return Ok(Some(skew));
        }
        let Some(commit) = self.kept_commit(snapshot.number).await? else { return Ok(None) };
        let lag_ms = |time_ms: i64| commit.store_time_ms.saturating_sub(time_ms);
        if lag_ms(snapshot.moment_ms()) <= STOP_MS {
            return Ok(None);
        }
        // A slow or imported snapshot is stored late too, but its commit has the right time. The
        // commit of a clock that was set back has the time of the one before it, plus one.
        let is_behind = lag_ms(commit.time_ms) > STOP_MS || {
            let previous = self.kept_commit(snapshot.number - 1).await?;
            previous.is_some_and(|previous| commit.time_ms == previous.time_ms + 1)
        };
        Ok(is_behind.then(|| Skew { ahead_ms: -lag_ms(snapshot.moment_ms()) }))
    }

    async fn kept_commit(&self, number: u64) -> Result<Option<Commit>, ChainError> {
        if number < self.head().floor {
            return Ok(None);
        }
        match read(&self.access, self.head().era, number).await {
            Ok(stored) => Ok(Some(stored.commit)),
            Err(error) if error.is_lost_or_unavailable() => Ok(None),
            Err(error) => Err(error),
        }
    }
}
