//! Errors of creating or opening a vault.

use crate::chain::ChainError;
use crate::chain::access::AccessError;
use crate::format::{ClearError, ClusterId};
use crate::store::StoreError;

/// Why a vault was not created or opened.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// From the chain, its objects or keys.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The root object.
    #[error("the root object of the vault at {address} is not valid: {source}")]
    Root {
        /// The store's address.
        address: String,
        /// What is wrong.
        source: ClearError,
    },
    /// There is no vault.
    #[error(
        "{address}: there is no vault. Check the address, and whether the disk is mounted. \
         `holdfast vault init` creates a new vault"
    )]
    NoVault {
        /// The store's address.
        address: String,
    },
    /// The root is missing, but clusters with commits exist.
    #[error(
        "{address}: the root object is missing, but the chain of cluster {} exists. `holdfast \
         vault init --rebuild-root` restores the root object from the sealed copy in the chain",
        list(clusters)
    )]
    RootMissing {
        /// The store's address.
        address: String,
        /// The clusters with commits.
        clusters: Vec<ClusterId>,
    },
    /// The root needs no rebuild.
    #[error("{address}: the root object is present and sound; nothing was changed")]
    RootIntact {
        /// The store's address.
        address: String,
    },
    /// The vault exists already.
    #[error(
        "{address}: a vault with clusters exists already; nothing was changed. `--add-cluster` \
         adds another cluster to it"
    )]
    Exists {
        /// The store's address.
        address: String,
    },
    /// The vault has no such cluster, or it has several and none was selected.
    #[error("{address}: {detail}")]
    Cluster {
        /// The store's address.
        address: String,
        /// What is wrong, with the existing clusters.
        detail: String,
    },
    /// The configuration asks for sealing and the vault has none, or the reverse.
    #[error("{detail}")]
    Sealing {
        /// What differs and what to do.
        detail: String,
    },
    /// The root's fingerprint is not the expected one.
    #[error(
        "{address}: the vault's fingerprint is {found}, not {expected}: this is another vault or \
         cluster, or the vault was replaced. A fallback chain has a fingerprint of its own"
    )]
    Fingerprint {
        /// The store's address.
        address: String,
        /// The root's fingerprint.
        found: String,
        /// The expected fingerprint.
        expected: String,
    },
}

impl From<StoreError> for VaultError {
    fn from(error: StoreError) -> Self {
        VaultError::Chain(error.into())
    }
}

impl From<AccessError> for VaultError {
    fn from(error: AccessError) -> Self {
        VaultError::Chain(error.into())
    }
}

fn list(clusters: &[ClusterId]) -> String {
    clusters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
