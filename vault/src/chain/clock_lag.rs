//! Finds out whether a snapshot was dated by a clock that was behind the store's.

use super::load::read;
use super::{Chain, ChainError};
use crate::proto::{CatalogueEntry, Commit};
use holdfast_policies::clocks::STOP_MS;

impl Chain {
    /// How far the clock that dated a snapshot was behind the store's. `None`: by ten minutes at
    /// most, or the commits that show it are gone.
    ///
    /// # Errors
    /// The store fails.
    #[doc(hidden)]
    #[crate::boxed]
    pub async fn clock_lag_ms(&self, snapshot: &CatalogueEntry) -> Result<Option<i64>, ChainError> {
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
        Ok(is_behind.then(|| lag_ms(snapshot.moment_ms())))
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
