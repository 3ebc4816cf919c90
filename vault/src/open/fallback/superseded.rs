//! The marks that order fallback chains and the cluster's own chain without a clock.
//!
//! A mark is the name `relief/<cluster>/<fallback>-<bodies>-<snapshot>-<era>-<commit>-<sha256>`. It
//! names both chains by their content, because a chain that loses commits uses their numbers again.
//! So a mark holds for every copy of the two chains, and for nothing else.

use super::{CONTENT, FALLBACKS, Fallback, LIST_LIMIT};
use crate::chain::access::sha256;
use crate::chain::witness::Witness;
use crate::chain::{Chain, ChainError, Names, newest_listed};
use crate::format::{ClusterId, ObjectId, hex};
use crate::proto::ObjectKind;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;

/// How many chains are listed or read at the same time.
pub const CHAINS_AT_ONCE: usize = 8;

/// A fallback chain as a listing shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkedFallback {
    /// The chain.
    pub fallback: Fallback,
    /// The era of its newest commit.
    pub era: u64,
    /// The number of its newest commit; 0: it has none.
    pub newest_commit: u64,
    /// The bodies of its snapshots. They outlast the loss of a commit, and a rewrap adds none.
    pub bodies: BTreeSet<ObjectId>,
    /// The marks for these bodies.
    marks: Vec<Mark>,
}

/// A snapshot of the cluster's own chain, and a head that had it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Mark {
    snapshot: u64,
    head: Witness,
}

/// The fallback chains of a cluster.
#[crate::boxed]
pub async fn marked_fallbacks(
    store: &Store,
    stands_for: ClusterId,
) -> Result<Vec<MarkedFallback>, StoreError> {
    let names = list(store, stands_for).await?;
    let chains = Vec::from_iter(names.iter().filter_map(|name| Fallback::of_name(name)));
    let marked = |fallback| MarkedFallback::read(store, fallback, &names);
    stream::iter(chains).map(marked).buffered(CHAINS_AT_ONCE).try_collect().await
}

/// For each of the `chains`, whether this `snapshot` of the cluster's `own` chain supersedes it.
#[crate::boxed]
pub async fn are_superseded(chains: &[MarkedFallback], own: &Chain, snapshot: u64) -> Vec<bool> {
    let checks = Vec::from_iter(chains.iter().map(|chain| chain.is_superseded(own, snapshot)));
    stream::iter(checks).buffered(CHAINS_AT_ONCE).collect().await
}

async fn list(store: &Store, stands_for: ClusterId) -> Result<Vec<String>, StoreError> {
    let listed = store.list_all(&format!("{FALLBACKS}/{stands_for}"), LIST_LIMIT).await?;
    Ok(listed.into_iter().map(|item| item.name).collect())
}

/// Copies the marks that hold, and deletes the stale ones of the `target`.
#[crate::boxed]
pub(crate) async fn copy_marks(own: &Chain, target: &Store) -> Result<(), ChainError> {
    let cluster = own.access().cluster();
    let names = list(own.access().store(), cluster).await?;
    if names.is_empty() {
        return Ok(());
    }
    let present = list(target, cluster).await?;
    for name in names.iter().filter(|name| !present.contains(name)) {
        if let Some(mark) = Mark::of_name(cluster, name)
            && own.check_witness(&mark.head).await.is_ok()
        {
            target.put(name, Bytes::from_static(CONTENT)).await?;
        }
    }
    delete_stale(own, target, present).await
}

/// Deletes the marks whose commits the cluster's `own` chain has replaced. Nobody could tell that
/// once its floor has passed them.
#[crate::boxed]
pub(crate) async fn delete_stale_marks(own: &Chain) -> Result<(), ChainError> {
    let store = own.access().store();
    delete_stale(own, store, list(store, own.access().cluster()).await?).await
}

async fn delete_stale(own: &Chain, store: &Store, names: Vec<String>) -> Result<(), ChainError> {
    let cluster = own.access().cluster();
    for name in names {
        let mark = Mark::of_name(cluster, &name);
        let Some(mark) = mark.filter(|mark| mark.head.number <= own.head().number) else {
            continue;
        };
        match own.check_witness(&mark.head).await {
            Err(
                ChainError::Replaced { .. }
                | ChainError::RolledBack { .. }
                | ChainError::Store(StoreError::NotFound { .. }),
            ) => store.delete(&name).await?,
            checked => checked?,
        }
    }
    Ok(())
}

impl MarkedFallback {
    async fn read(store: &Store, fallback: Fallback, marks: &[String]) -> Result<Self, StoreError> {
        let (era, newest_commit) =
            newest_listed(store, fallback.cluster).await?.unwrap_or_default();
        let names = Names::new(fallback.cluster);
        let listed = store.list_all(&names.objects(ObjectKind::Body), LIST_LIMIT).await?;
        let bodies = listed.iter().filter_map(|item| Some(names.parse_object(&item.name)?.1));
        let mut chain = MarkedFallback {
            fallback,
            era,
            newest_commit,
            bodies: bodies.collect(),
            marks: Vec::new(),
        };
        let prefix = chain.prefix();
        let own = marks.iter().filter(|name| name.starts_with(&prefix));
        chain.marks = own.filter_map(|name| Mark::of_name(fallback.stands_for, name)).collect();
        Ok(chain)
    }

    fn prefix(&self) -> String {
        let ids = self.bodies.iter().fold("bodies".to_owned(), |text, id| text + &id.to_string());
        format!("{}-{}-", self.fallback.name(), hex(&sha256(ids.as_bytes())[..16]))
    }

    fn name_of(&self, Mark { snapshot, head }: &Mark) -> String {
        format!("{}{snapshot}-{}-{}-{}", self.prefix(), head.era, head.number, head.sha256)
    }

    /// Whether `other` is a copy of this chain that has no further snapshot.
    pub fn includes(&self, other: &MarkedFallback) -> bool {
        self.fallback == other.fallback && self.bodies.is_superset(&other.bodies)
    }

    /// Whether this `snapshot` of the cluster's `own` chain, or an earlier one, supersedes it.
    #[crate::boxed]
    pub async fn is_superseded(&self, own: &Chain, snapshot: u64) -> bool {
        for mark in &self.marks {
            if mark.snapshot <= snapshot && own.check_witness(&mark.head).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Records that this `snapshot` of the cluster's `own` chain supersedes it.
    pub async fn supersede(&self, own: &Chain, snapshot: u64) -> Result<(), StoreError> {
        let name = self.name_of(&Mark { snapshot, head: own.witness() });
        own.access().store().put(&name, Bytes::from_static(CONTENT)).await
    }
}

impl Mark {
    fn of_name(cluster: ClusterId, name: &str) -> Option<Mark> {
        let [_, _, snapshot, era, number, sha256] =
            Vec::from_iter(name.split('-')).try_into().ok()?;
        let head = Witness {
            cluster: cluster.to_string(),
            era: era.parse().ok()?,
            number: number.parse().ok()?,
            sha256: sha256.to_owned(),
            high_water_revision: 0,
        };
        Some(Mark { snapshot: snapshot.parse().ok()?, head })
    }
}
