//! Finds the vaults below an address, and the clusters in them. It needs no key.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::ensure;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use holdfast_vault::Store;
use holdfast_vault::chain::names::Names;
use holdfast_vault::fallback::fallbacks;
use holdfast_vault::format::{CLUSTERS, ClusterId, FALLBACKS, ROOT_NAME};
use holdfast_vault::store::Address;

use crate::monitor::within;

/// How many folders below the address a vault may lie.
const MAX_DEPTH: usize = 5;
/// The most folders that are looked into, and the most clusters of one vault.
const MAX_FOLDERS: usize = 20_000;
const AT_ONCE: usize = 64;
/// The folders of a vault itself.
const VAULT_FOLDERS: [&str; 3] = [CLUSTERS, FALLBACKS, "probe"];

/// A place at which clusters may be missed.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) address: String,
    pub(crate) reason: String,
}

/// What a folder holds.
struct Folder {
    store: Store,
    /// `None`: it is no vault.
    clusters: Option<Vec<ClusterId>>,
    folders: Vec<String>,
}

/// Calls `found` for each cluster as soon as it is known.
pub(crate) async fn search(
    root: &Store,
    address: &Address,
    timeout: Duration,
    found: impl Fn(&Store, ClusterId),
) -> Vec<Failure> {
    let (mut waiting, mut running) =
        (VecDeque::from([(address.clone(), 0)]), FuturesUnordered::new());
    let (mut failures, mut folders, mut vaults) = (Vec::new(), 0, 0);
    let failure =
        |address: &Address, reason: String| Failure { address: address.to_string(), reason };
    loop {
        while running.len() < AT_ONCE
            && let Some((address, depth)) = waiting.pop_front()
        {
            running
                .push(async move { (within(timeout, look(root, &address)).await, address, depth) });
        }
        let Some((folder, address, depth)) = running.next().await else { break };
        let folder = match folder {
            Ok(folder) => folder,
            Err(reason) => {
                failures.push(failure(&address, reason));
                continue;
            }
        };
        if let Some(clusters) = folder.clusters {
            vaults += 1;
            let is_empty = clusters.is_empty();
            failures
                .extend(is_empty.then(|| failure(&address, "this vault has no cluster".into())));
            clusters.into_iter().for_each(|cluster| found(&folder.store, cluster));
        }
        for name in folder.folders.iter().filter(|_| depth < MAX_DEPTH) {
            folders += 1;
            waiting.extend((folders <= MAX_FOLDERS).then(|| (address.join(name), depth + 1)));
        }
    }
    if folders > MAX_FOLDERS {
        let reason = format!("the search ended after {MAX_FOLDERS} folders; give longer addresses");
        failures.push(failure(address, reason));
    } else if vaults == 0 && failures.is_empty() {
        let reason = format!("there is no vault here, or up to {MAX_DEPTH} folders below");
        failures.push(failure(address, reason));
    }
    failures
}

async fn look(root: &Store, address: &Address) -> anyhow::Result<Folder> {
    // Opening a directory blocks if its file server is away.
    let (root, own) = (root.clone(), address.clone());
    let store = tokio::task::spawn_blocking(move || root.below(&own)).await??;
    let mut folders = store.folders("").await?;
    // File systems keep their snapshots and their lost files in such folders.
    folders.retain(|name| !name.starts_with('.') && name != "lost+found");
    let mut clusters: Vec<ClusterId> = Vec::new();
    if folders.iter().any(|name| name == CLUSTERS) {
        let names = store.folders(CLUSTERS).await?;
        clusters.extend(names.iter().filter_map(|name| name.parse::<ClusterId>().ok()));
    }
    if clusters.is_empty() && !store.exists(ROOT_NAME).await? {
        return Ok(Folder { store, clusters: None, folders });
    }
    ensure!(clusters.len() <= MAX_FOLDERS, "this vault has more than {MAX_FOLDERS} clusters");
    folders.retain(|name| !VAULT_FOLDERS.contains(&name.as_str()));
    if clusters.len() > 1 {
        let fallbacks = fallbacks(&store).await?;
        clusters.retain(|cluster| fallbacks.iter().all(|fallback| fallback.cluster != *cluster));
        clusters = with_objects(&store, clusters).await?;
    }
    Ok(Folder { store, clusters: Some(clusters), folders })
}

/// A bucket with versions also lists the folder of a chain that was removed.
async fn with_objects(store: &Store, clusters: Vec<ClusterId>) -> anyhow::Result<Vec<ClusterId>> {
    let asked = clusters.into_iter().map(|cluster| {
        let mut objects = store.list(&Names::new(cluster).folder(), None);
        async move { anyhow::Ok(objects.try_next().await?.map(|_| cluster)) }
    });
    let found: Vec<_> = futures::stream::iter(asked).buffered(AT_ONCE).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}
