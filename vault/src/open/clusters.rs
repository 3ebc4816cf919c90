//! Several clusters in one vault: adds one, and finds the one that the user selected.
//!
//! Each cluster has a random id, sealing keys, a tag key and a chain of its own below `c/<id>/`;
//! they share only the root. A cluster is added only on request and only if the root is sound. An
//! ambiguous selection is an error.

use crate::chain::access::{Access, AccessError};
use crate::chain::{Names, newest_listed};
use crate::data::vault::Vault;
use crate::format::keys::Providers;
use crate::format::{CLUSTERS, ClusterId, MAX_COMMIT_BYTES, SystemEntropy};
use crate::open::init::{VaultError, VaultOptions, begin_chain, in_safe_store, make_access};
use crate::open::root::read_root;
use crate::proto::VaultIdentity;
use crate::store::clock::Clock;
use crate::store::{Store, StoreError};
use std::sync::Arc;

/// Minimum number of hex digits to select a cluster by the beginning of its id.
const PREFIX_DIGITS: usize = 4;
/// Longest name of a cluster, bytes.
const NAME_BYTES: usize = 64;

impl Vault {
    /// Adds a cluster to an existing vault, under the name in `options`.
    ///
    /// # Errors
    /// `NoVault`; `Sealing` if the vault was created with the other choice of sealing; `Cluster` if
    /// the name is taken or not valid.
    pub async fn add_cluster(store: Store, mut options: VaultOptions) -> Result<Vault, VaultError> {
        let root = read_root(&store).await?;
        let address = store.address().to_owned();

        let unsealed = options.providers.unsealed();
        options.providers.check_wraps(unsealed).map_err(AccessError::from)?;
        if root.unsealed != unsealed {
            let detail =
                "the vault was created with the other choice of sealing, which all its clusters \
                 share: use the same configuration, or another address"
                    .to_owned();
            return Err(VaultError::Sealing { detail });
        }
        in_safe_store(&store, crate::format::ObjectId::random(&mut *options.entropy), async {
            Ok(())
        })
        .await?;
        let known = named_clusters(&store, &root, &Opener::of(&options)).await?;
        if let Some(name) = options.name.clone() {
            check_name(&name).map_err(|detail| VaultError::Cluster { address, detail })?;
            if let Some(other) = known.iter().find(|one| selects(&name, one.cluster, &one.name)) {
                let what = format!("the name {name:?} is taken: it selects the cluster {other}");
                return Err(cluster_list_error(&store, &what, &known));
            }
        }
        let mut cluster = ClusterId::random(&mut *options.entropy);
        while known.iter().any(|other| begins_id(&other.name, cluster)) {
            cluster = ClusterId::random(&mut *options.entropy);
        }
        let name = options.name.take().unwrap_or_default();
        let packs_log = options.packs_log;
        begin_chain(make_access(store, &root, cluster, options)?, root, None, (&name, packs_log))
            .await
    }

    /// The other chains of this vault, which have sealing keys of their own.
    pub async fn other_clusters(&self) -> Result<Vec<ClusterId>, StoreError> {
        let mut others = with_commits(self.store()).await?;
        others.retain(|cluster| *cluster != self.access().cluster());
        Ok(others)
    }

    /// The chains of which the store lists a folder, but no commit.
    pub async fn removed_clusters(&self) -> Result<Vec<ClusterId>, StoreError> {
        let mut all = all(self.store()).await?;
        if all.len() < 2 {
            return Ok(Vec::new());
        }
        let living = keep_with_commits(self.store(), all.clone()).await?;
        all.retain(|cluster| !living.contains(cluster));
        Ok(all)
    }

    /// Whether `text` selects this cluster: by its name, or by the beginning of its id.
    pub fn is_selected_by(&self, text: &str) -> bool {
        selects(text, self.access().cluster(), self.cluster_name())
    }

    /// Checks the name for a new cluster; the error gives the rule that it breaks.
    pub fn check_cluster_name(name: &str) -> Result<(), String> {
        check_name(name)
    }

    /// The cluster's name, or its id if it has none.
    pub fn cluster_label(&self) -> String {
        match self.cluster_name() {
            "" => self.access().cluster().to_string(),
            name => name.to_owned(),
        }
    }

    /// The cluster's name; empty if it has none.
    pub fn cluster_name(&self) -> &str {
        &self.head().cluster_name
    }
}

/// The clusters of a vault, including fallback chains and those without a commit.
pub(crate) async fn all(store: &Store) -> Result<Vec<ClusterId>, StoreError> {
    let folders = store.folders(CLUSTERS).await?;
    Ok(folders.iter().filter_map(|name| name.parse().ok()).collect())
}

/// The clusters that have a chain, including fallback chains.
pub(crate) async fn with_commits(store: &Store) -> Result<Vec<ClusterId>, StoreError> {
    let all = all(store).await?;
    keep_with_commits(store, all).await
}

async fn keep_with_commits(
    store: &Store,
    all: Vec<ClusterId>,
) -> Result<Vec<ClusterId>, StoreError> {
    let mut found = Vec::new();
    for cluster in &all {
        // A bucket with versions also lists the folders of a removed chain. That matters only
        // beside another chain, so the usual vault is spared the longer listing.
        let has_commits = match all.len() {
            1 => !store.folders(&Names::new(*cluster).commits()).await?.is_empty(),
            _ => newest_listed(store, *cluster).await?.is_some(),
        };
        found.extend(has_commits.then_some(*cluster));
    }
    Ok(found)
}

/// The selected cluster, or the only one that is not a fallback chain.
pub(crate) async fn choose(
    store: &Store,
    wanted: Option<ClusterId>,
) -> Result<ClusterId, VaultError> {
    if let Some(cluster) = wanted {
        return Ok(cluster);
    }
    only_chain(store, own_folders(store).await?).await
}

/// Like [`choose`], but it takes the only folder for a chain without asking the store.
pub(crate) async fn presume(
    store: &Store,
    wanted: Option<ClusterId>,
) -> Result<ClusterId, VaultError> {
    if let Some(cluster) = wanted {
        return Ok(cluster);
    }
    let folders = own_folders(store).await?;
    if let [only] = folders[..] { Ok(only) } else { only_chain(store, folders).await }
}

/// Says an error of [`choose`] again with the clusters' names, which the keys can open.
pub(crate) async fn with_names(
    error: VaultError,
    store: &Store,
    root: &VaultIdentity,
    opener: &Opener,
) -> VaultError {
    let named = async {
        if !matches!(error, VaultError::Cluster { .. }) || all(store).await?.is_empty() {
            return Ok(error);
        }
        let known = named_clusters(store, root, opener).await?;
        if known.is_empty() {
            return Ok(error);
        }
        Ok(cluster_list_error(store, "the vault has several clusters", &known))
    };
    named.await.unwrap_or_else(|error| error)
}

/// The clusters that have a folder, without fallback chains.
async fn own_folders(store: &Store) -> Result<Vec<ClusterId>, StoreError> {
    let (fallbacks, mut all) =
        futures::try_join!(crate::open::fallback::fallbacks(store), all(store))?;
    all.retain(|cluster| fallbacks.iter().all(|fallback| fallback.cluster != *cluster));
    Ok(all)
}

async fn only_chain(store: &Store, folders: Vec<ClusterId>) -> Result<ClusterId, VaultError> {
    let there = keep_with_commits(store, folders).await?;
    let address = store.address().to_owned();
    match there[..] {
        [only] => Ok(only),
        [] => {
            let detail = "the vault has no cluster; `holdfast vault init` creates one".to_owned();
            Err(VaultError::Cluster { address, detail })
        }
        _ => {
            let names: Vec<String> = there.iter().map(ToString::to_string).collect();
            let detail =
                format!("the vault has several clusters, choose one: {}", names.join(", "));
            Err(VaultError::Cluster { address, detail })
        }
    }
}

/// Checks a cluster's name: printable, and not readable as a whole id.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let fine = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name.len() > NAME_BYTES || !name.chars().all(fine) {
        return Err(format!(
            "a cluster's name must have 1 to {NAME_BYTES} characters: letters, digits, dots, \
             hyphens and underscores"
        ));
    }
    if name.parse::<ClusterId>().is_ok() {
        return Err(format!("{name:?} could be a cluster's id; choose another name"));
    }
    Ok(())
}

fn selects(text: &str, cluster: ClusterId, name: &str) -> bool {
    name == text || begins_id(text, cluster)
}

fn begins_id(text: &str, cluster: ClusterId) -> bool {
    text.len() >= PREFIX_DIGITS && cluster.to_string().starts_with(text)
}

/// What is needed to open the heads of several clusters.
pub(crate) struct Opener {
    providers: Providers,
    clock: Arc<dyn Clock>,
}

impl Opener {
    /// The keys and the clock of `options`.
    pub(crate) fn of(options: &VaultOptions) -> Opener {
        Opener { providers: options.providers.clone(), clock: options.clock.clone() }
    }
}

/// A cluster of the vault and its name; the name is empty if no key opens the chain.
pub(crate) struct NamedCluster {
    cluster: ClusterId,
    name: String,
}

impl std::fmt::Display for NamedCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.name.as_str() {
            "" => write!(f, "{}", self.cluster),
            name => write!(f, "{} ({name})", self.cluster),
        }
    }
}

/// The clusters of a vault that have a chain, with their names where the configured keys open them.
pub(crate) async fn named_clusters(
    store: &Store,
    root: &VaultIdentity,
    opener: &Opener,
) -> Result<Vec<NamedCluster>, VaultError> {
    let mut found = Vec::new();
    for cluster in with_commits(store).await? {
        let name = name_of(store, root, opener, cluster).await.unwrap_or_default();
        found.push(NamedCluster { cluster, name });
    }
    Ok(found)
}

/// The cluster whose id begins with `text`, or whose name is `text`.
pub(crate) async fn find(
    store: &Store,
    root: &VaultIdentity,
    opener: &Opener,
    text: &str,
) -> Result<ClusterId, VaultError> {
    let known = named_clusters(store, root, opener).await?;
    let mut found = known.iter().filter(|one| selects(text, one.cluster, &one.name));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only.cluster),
        (None, _) => {
            Err(cluster_list_error(store, &format!("no cluster matches {text:?}"), &known))
        }
        _ => Err(cluster_list_error(store, &format!("several clusters match {text:?}"), &known)),
    }
}

/// An error that lists the vault's clusters.
pub(crate) fn cluster_list_error(store: &Store, what: &str, known: &[NamedCluster]) -> VaultError {
    let list: Vec<String> = known.iter().map(ToString::to_string).collect();
    let detail = format!(
        "{what}; select one with --cluster, by name or by the first digits of its id: {}",
        list.join(", ")
    );
    VaultError::Cluster { address: store.address().to_owned(), detail }
}

/// The name in the newest commit that the store lists.
async fn name_of(
    store: &Store,
    root: &VaultIdentity,
    opener: &Opener,
    cluster: ClusterId,
) -> Result<String, VaultError> {
    let options = VaultOptions {
        clock: opener.clock.clone(),
        entropy: Box::new(SystemEntropy),
        ..VaultOptions::new(opener.providers.clone())
    };
    let access: Access = make_access(store.clone(), root, cluster, options)?;
    let Some((era, number)) = newest_listed(store, cluster).await? else {
        return Ok(String::new());
    };
    let name = Names::new(cluster).commit(era, number);
    let bytes = store.get(&name, MAX_COMMIT_BYTES).await?;
    Ok(access.open_commit((era, number), &bytes).await?.commit.cluster_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_send<T: Send>(_: &T) {}

    /// Embedding programs spawn these futures, so they must be `Send`.
    #[expect(dead_code, reason = "it is enough that it compiles")]
    fn futures_can_be_spawned(store: &Store, options: fn() -> VaultOptions) {
        is_send(&Vault::open(store.clone(), options()));
        is_send(&Vault::init(store.clone(), options()));
        is_send(&Vault::add_cluster(store.clone(), options()));
    }

    #[test]
    fn names_that_look_like_ids_are_refused() {
        for name in ["prod", "edge-7", "a", "cafe-1", "beef.local", "abc", "dc01"] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
        for name in ["", &"ab".repeat(16), "with space", "ü", &"x".repeat(65)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
