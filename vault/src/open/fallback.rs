//! Fallback chains: snapshots that are taken while the KMS is away, when nobody can open the
//! cluster's own chain.
//!
//! A fallback chain is a cluster of its own in the same vault, `c/<fallback>/…`. Its sealing keys
//! are wrapped for the recovery key; the other wraps are added when the KMS is back. Its
//! first snapshot contains everything, because the snapshots in the vault cannot be read then.
//!
//! The name `relief/<cluster>/<fallback>` shows without encryption which cluster a fallback chain
//! belongs to. Each of its commits repeats that in encrypted form. The name only decides which
//! chain is opened when nobody names a cluster.
//!
//! A fallback chain is never taken for the cluster's own chain. Without a recovery key no fallback
//! chain is begun.
//!
//! To remove a superseded chain by hand, delete `c/<fallback>/` before
//! `relief/<cluster>/<fallback>*`; in the opposite order the remains count as another cluster.

pub mod superseded;

use crate::chain::access::AccessError;
use crate::chain::{ChainError, newest_listed};
use crate::data::vault::Vault;
use crate::format::{ClusterId, FALLBACKS};
use crate::open::clusters::choose;
use crate::open::init::{VaultError, VaultOptions, begin_chain, make_access};
use crate::open::root::read_root;
use crate::store::{Store, StoreError};
use bytes::Bytes;

/// The largest number of names in a listing.
const LIST_LIMIT: usize = 100_000;
const CONTENT: &[u8] =
    b"A relief chain of a Holdfast vault: docs/internals/format.md, Relief chains.\n";

/// A fallback chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fallback {
    /// Its own id as a cluster of the vault.
    pub cluster: ClusterId,
    /// The cluster that it belongs to.
    pub stands_for: ClusterId,
}

/// A fallback chain as it looks without any key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedFallback {
    /// Its own id as a cluster of the vault.
    pub cluster: ClusterId,
    /// When it was begun, in milliseconds since 1970, by the store's clock.
    pub begun_ms: i64,
    /// Whether it has more than its first commit.
    pub holds_snapshot: bool,
}

/// All fallback chains of a vault.
pub async fn fallbacks(store: &Store) -> Result<Vec<Fallback>, StoreError> {
    let listed = store.list_all(FALLBACKS, LIST_LIMIT).await?;
    Ok(listed.iter().filter_map(|item| Fallback::of_name(&item.name)).collect())
}

/// The fallback chains of a cluster, or of the vault's only one, that were begun at `since_ms` or
/// later. Doesn't open anything.
pub async fn begun_since(
    store: &Store,
    cluster: Option<ClusterId>,
    since_ms: i64,
) -> Result<Vec<ListedFallback>, VaultError> {
    let stands_for = choose(store, cluster).await?;
    let mut begun = Vec::new();
    for item in store.list_all(&format!("{FALLBACKS}/{stands_for}"), LIST_LIMIT).await? {
        let fallback = Fallback::of_name(&item.name).filter(|_| item.modified_ms >= since_ms);
        let Some(Fallback { cluster, .. }) = fallback else { continue };
        // A name without any commit is no chain: its writer stopped before the first commit.
        let Some((_, number)) = newest_listed(store, cluster).await? else { continue };
        let holds_snapshot = number > 1;
        begun.push(ListedFallback { cluster, begun_ms: item.modified_ms, holds_snapshot });
    }
    Ok(begun)
}

impl Fallback {
    pub(crate) fn of_name(name: &str) -> Option<Fallback> {
        let (stands_for, cluster) =
            name.strip_prefix(FALLBACKS)?.strip_prefix('/')?.split_once('/')?;
        Some(Fallback { cluster: cluster.parse().ok()?, stands_for: stands_for.parse().ok()? })
    }

    fn name(self) -> String {
        format!("{FALLBACKS}/{}/{}", self.stands_for, self.cluster)
    }

    /// Writes its name. That comes first, so that an unfinished fallback chain is never taken for a
    /// second cluster of the vault.
    pub(crate) async fn mark(self, store: &Store) -> Result<(), StoreError> {
        let name = self.name();
        if store.exists(&name).await? {
            return Ok(());
        }
        store.put(&name, Bytes::from_static(CONTENT)).await
    }
}

impl Vault {
    /// Begins a fallback chain for the cluster that `options` name, or the vault's only one.
    ///
    /// # Errors
    /// If the options' providers have no recovery key: the KMS's error.
    pub async fn begin_fallback(store: Store, options: VaultOptions) -> Result<Vault, VaultError> {
        let root = read_root(&store).await?;
        let stands_for = choose(&store, options.cluster).await?;
        let mut options = options;
        let cluster = ClusterId::random(&mut *options.entropy);
        let access = make_access(store, &root, cluster, options)?;
        Fallback { cluster, stands_for }.mark(access.store()).await?;
        begin_chain(access, root, Some(stands_for), ("", false)).await
    }

    /// The cluster that this fallback chain belongs to; `None`: this is no fallback chain.
    pub fn fallback_of(&self) -> Option<ClusterId> {
        ClusterId::from_bytes(&self.head().fallback_of).ok()
    }

    /// The number of sealing keys that only the recovery key opens. A rewrap adds the other wraps
    /// when the KMS is back.
    pub fn recovery_only_keys(&self) -> usize {
        let sealing_keys = self.head().sealing_keys.iter().filter(|key| !key.wraps.is_empty());
        let alone = |key: &&crate::proto::SealingKey| {
            key.wraps.iter().all(|wrap| crate::chain::access::is_recovery(wrap, None))
        };
        sealing_keys.filter(alone).count()
    }
}

/// The KMS's error, if the vault could not be opened because the KMS is away.
pub fn kms_away(error: &VaultError) -> Option<&AccessError> {
    match error {
        VaultError::Chain(ChainError::Keys(error)) if error.is_kms() => Some(error),
        _ => None,
    }
}
