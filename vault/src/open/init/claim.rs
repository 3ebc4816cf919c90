//! Lets all runs of `init` agree on the id of the first cluster, so that they compete for the same
//! first commit and exactly one wins.
//!
//! The claim is no lock: whoever finds it continues with its id, so a killed run blocks nobody.
//!
//! Invariants:
//! - The claim is deleted only once the vault has a chain.
//! - A run looks for chains after it has the claim. So a claim that is written after that deletion
//!   never begins a chain.

use super::VaultError;
use crate::chain::{ChainError, newest_listed};
use crate::format::{ClusterId, MAX_COMMIT_BYTES, hex};
use crate::open::clusters;
use crate::proto::VaultIdentity;
use crate::store::{Store, StoreError};
use bytes::Bytes;

/// How often a create with an unknown result is tried.
const MAX_TRIES: u32 = 8;

/// The agreed id of a vault's first cluster.
pub(super) struct Claim {
    name: String,
    pub(super) cluster: ClusterId,
}

impl Claim {
    /// Proposes an id, or adopts that of another run.
    pub(super) async fn agree(
        store: &Store,
        root: &VaultIdentity,
        proposed: ClusterId,
    ) -> Result<Claim, VaultError> {
        let name = format!("probe/{}", hex(&root.vault_id));
        let stored = create_or_read(store, &name, proposed.to_bytes()).await?;
        let cluster = ClusterId::from_bytes(&stored).map_err(|_| ChainError::Damaged {
            name: name.clone(),
            detail: "it holds no cluster id; delete it".to_owned(),
        })?;
        Ok(Claim { name, cluster })
    }

    /// Whether the vault has a chain already.
    pub(super) async fn is_too_late(&self, store: &Store) -> Result<bool, StoreError> {
        let listed = clusters::with_commits(store).await?;
        if listed == [self.cluster] {
            // In a directory, the folder of the first commit appears before the commit.
            return Ok(newest_listed(store, self.cluster).await?.is_some());
        }
        Ok(!listed.is_empty())
    }

    /// Deletes the claim. The vault must have a chain.
    pub(super) async fn release(self, store: &Store) {
        if let Err(error) = store.delete(&self.name).await {
            tracing::debug!(%error, "cannot delete the claim for the first cluster");
        }
    }
}

/// Creates an object unless it exists, and returns the bytes that are stored.
pub(crate) async fn create_or_read(
    store: &Store,
    name: &str,
    bytes: Bytes,
) -> Result<Bytes, StoreError> {
    let mut tries = 1;
    loop {
        match store.put_if_absent(name, bytes.clone()).await {
            Ok(()) => return Ok(bytes),
            Err(error)
                if tries < MAX_TRIES && (error.is_already_exists() || error.is_temporary()) =>
            {
                match store.get(name, MAX_COMMIT_BYTES).await {
                    // S3 also refuses a create while another one is in progress.
                    Err(StoreError::NotFound { .. }) => {}
                    found => return found,
                }
            }
            Err(error) => return Err(error),
        }
        store.pause(tries).await;
        tries += 1;
    }
}
