//! Bridges a gap below the head, so that backups go on in the same chain.
//!
//! The bridge is one ordinary commit with a ledger. So of two writers one wins, and a crash before
//! the commit leaves only an orphan. Its floor lies above the lost commits: no check and no copy
//! asks for them again, and one that comes back is ignored.

use super::hidden::LogSearch;
use crate::chain::{Bridge, ChainError, CommitOutcome, Gap};
use crate::data::vault::Vault;
use crate::open::fallback::superseded::delete_stale_marks;
use crate::open::init::VaultError;
use crate::store::StoreError;

/// How often a bridge is planned while other writers commit first.
const ATTEMPTS: u32 = 4;

impl Vault {
    /// Makes a chain writable that has lost older commits or its ledger. Returns the objects that
    /// it has given up; none if there is no gap, or if another writer has ended it.
    ///
    /// # Errors
    /// The head or a page of the catalogue is lost, an object that tells what must be kept cannot
    /// be read, or the store fails. The gap stays then.
    #[crate::boxed]
    pub async fn bridge_gap(&mut self) -> Result<Vec<Gap>, VaultError> {
        for _ in 0..ATTEMPTS {
            if self.chain().gaps().is_empty() {
                return Ok(Vec::new());
            }
            let lost = self.try_bridge().await?;
            if let Some(first) = lost.first() {
                tracing::error!(
                    objects = lost.len(),
                    %first,
                    "The vault has lost a part of its chain. Bridged the gap, so backups go on; \
                     find out what damaged the store."
                );
            }
            self.refresh().await?;
            if !lost.is_empty() {
                return Ok(lost);
            }
        }
        Ok(self.chain().check_writable().map(|()| Vec::new())?)
    }

    /// Gives no objects if the chain has changed meanwhile.
    async fn try_bridge(&self) -> Result<Vec<Gap>, VaultError> {
        let operation = self.begin_operation();
        self.chain().check_head().await?;
        let Some(Bridge { chain, mut draft, lost }) = self.chain().plan_bridge().await? else {
            return Ok(Vec::new());
        };
        let mut writer = Vault::from_chain(chain, self.root().clone());
        writer.prepare_to_write().await?;
        // Somebody has deleted these on purpose. The alarm about them ends at the floor.
        if self.chain().hidden(LogSearch::Missing).await?.is_some() {
            draft.floor = 0;
        }
        if draft.floor > self.head().floor {
            self.prepare_to_raise_floor().await?;
        }
        match writer.into_chain().commit(&draft, operation, 0).await {
            Ok(CommitOutcome::Won(_)) => Ok(lost),
            // The winner's commit need not fit the rebuilt state.
            Ok(CommitOutcome::Lost) | Err(ChainError::State(_)) => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Without a hint, the head of a chain with a floor and with a further gap would not be found.
    async fn prepare_to_raise_floor(&self) -> Result<(), ChainError> {
        let hint = self.head().number.to_string();
        match self.store().put(&self.access().names().hint(), hint.into()).await {
            // An older hint will do.
            Ok(()) | Err(StoreError::Retained { .. }) => delete_stale_marks(self.chain()).await,
            Err(error) => Err(error.into()),
        }
    }
}
