//! The objects that a chain names, for copying, locking and searching them.

use crate::chain::access::Access;
use crate::chain::names::RANDOM_KINDS;
use crate::chain::{Chain, Names};
use crate::format::ROOT_NAME;
use crate::proto::{ObjectKind, SealingKey};
use crate::store::{MAX_LISTED, ObjectInfo, ObjectVersion, Store, StoreError};
use bytes::Bytes;
use futures::future::try_join_all;
use std::collections::BTreeMap;

/// An object of a cluster.
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) proof: Proof,
    /// Its length, if that is known.
    pub(crate) size_bytes: Option<u64>,
    /// False if a prune may have deleted it.
    pub(crate) needed: bool,
}

/// What shows that an object is sound.
pub(crate) enum Proof {
    /// The SHA-256 that the chain names.
    Digest(Bytes),
    /// Its own trailer.
    Trailer,
}

impl Item {
    pub(crate) fn sealed(name: String, size_bytes: Option<u64>) -> Item {
        Item { name, proof: Proof::Trailer, size_bytes, needed: true }
    }
}

/// Both copies of each wrap of a sealing key. `sizes`: their lengths, by name.
pub(crate) fn wraps(access: &Access, key: &SealingKey, sizes: &BTreeMap<String, u64>) -> Vec<Item> {
    let mut items = Vec::new();
    for wrap in key.wraps.iter().chain(&key.condemned_wraps) {
        for (copy, name) in (0..).zip(access.wrap_names(key, wrap)) {
            let needed = wrap.condemned_ms == 0 && copy < wrap.copies.max(1);
            let (proof, size_bytes) =
                (Proof::Digest(wrap.sha256.clone()), sizes.get(&name).copied());
            items.push(Item { name, proof, size_bytes, needed });
        }
    }
    items
}

/// The wraps and the objects that the chain names. `sizes`: those of wraps, by name.
pub(crate) fn objects(chain: &Chain, sizes: &BTreeMap<String, u64>) -> Vec<Item> {
    let access = chain.access();
    let sealing_keys = chain.head().sealing_keys.iter();
    let mut items = Vec::from_iter(sealing_keys.flat_map(|key| wraps(access, key, sizes)));
    items.extend(chain.state().objects().iter().map(|(id, stored)| Item {
        name: access.names().object(stored.object.kind(), *id),
        proof: Proof::Digest(stored.object.sha256.clone()),
        size_bytes: Some(stored.object.size_bytes),
        needed: stored.condemned.is_none(),
    }));
    items
}

/// The commits from the floor to the head.
pub(crate) fn commits(chain: &Chain, sizes: &BTreeMap<String, u64>) -> Vec<Item> {
    let (head, names) = (chain.head(), chain.access().names());
    let item = |name: String| {
        let size = sizes.get(&name).copied();
        Item::sealed(name, size)
    };
    (head.floor..=head.number).map(|number| item(names.commit(head.era, number))).collect()
}

/// All of them that no prune may delete.
pub(crate) fn needed(chain: &Chain) -> Vec<Item> {
    let none = BTreeMap::new();
    let all = objects(chain, &none).into_iter().chain(commits(chain, &none));
    all.filter(|item| item.needed).collect()
}

/// The objects in a cluster's folders, sorted by name, except for the log and the agents' findings.
pub(crate) async fn list_outside_log(
    names: &Names,
    store: &Store,
    with_packs: bool,
) -> Result<Vec<ObjectInfo>, StoreError> {
    let mut folders = store.folders(&names.folder()).await?;
    folders.iter_mut().for_each(|folder| *folder = format!("{}/{folder}", names.folder()));
    folders.retain(|folder| ![names.logs(), names.bundles(), names.agents()].contains(folder));
    folders.retain(|folder| with_packs || *folder != names.objects(ObjectKind::Pack));
    let listings: Vec<_> =
        folders.iter().map(|folder| store.list_all(folder, MAX_LISTED)).collect();
    let mut listed = try_join_all(listings).await?.concat();
    listed.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(listed)
}

/// The versions of the root and of all objects outside of the log, by name and newest first. The
/// log, the hint and the status are left out because they have many.
pub(crate) async fn versions(chain: &Chain) -> Result<Vec<ObjectVersion>, StoreError> {
    let (store, names) = (chain.access().store(), chain.access().names());
    let folders = RANDOM_KINDS.map(|kind| names.objects(kind)).into_iter();
    let folders = folders.chain(names.keys()).chain([names.commits()]);
    let starts: Vec<_> = folders.map(|folder| folder + "/").chain([ROOT_NAME.to_owned()]).collect();
    let listed = try_join_all(starts.iter().map(|start| store.versions(start))).await?;
    Ok(listed.into_iter().flatten().flatten().collect())
}

/// The versions of an epoch's log objects from the number `first` on.
pub(crate) async fn log_versions(
    chain: &Chain,
    epoch: u64,
    first: u64,
) -> Result<Vec<ObjectVersion>, StoreError> {
    let (store, names) = (chain.access().store(), chain.access().names());
    let (folder, last) = (names.epoch(epoch) + "/", names.log(epoch, first.saturating_sub(1)));
    Ok(store.versions_after(&folder, &last).await?.unwrap_or_default())
}

/// The versions of each name in a listing.
pub(crate) fn by_name(versions: &[ObjectVersion]) -> BTreeMap<&str, &[ObjectVersion]> {
    versions.chunk_by(|a, b| a.name == b.name).map(|all| (all[0].name.as_str(), all)).collect()
}
