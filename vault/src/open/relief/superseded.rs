//! The marks that order relief chains and the cluster's own chain without a clock.
//!
//! The name `relief/<cluster>/<relief>-<commit>-by-<snapshot>` says that this snapshot of the
//! cluster's own chain supersedes the relief chain up to this commit. The agent decides that.

use super::{CONTENT, LIST_LIMIT, RELIEFS, Relief};
use crate::chain::{Names, newest_listed};
use crate::format::ClusterId;
use crate::proto::ObjectKind;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

/// How many chains are listed or read at the same time.
pub const CHAINS_AT_ONCE: usize = 8;

/// A relief chain, and the snapshots of the cluster's own chain that supersede it.
#[non_exhaustive]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkedRelief {
    /// The chain.
    pub relief: Relief,
    /// The era of its newest commit.
    pub era: u64,
    /// The number of its newest commit; 0: it has none.
    pub newest_commit: u64,
    marks: Vec<Mark>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    commit: u64,
    snapshot: u64,
}

/// The relief chains of a cluster.
#[crate::boxed]
pub async fn marked_reliefs(
    store: &Store,
    stands_for: ClusterId,
) -> Result<Vec<MarkedRelief>, StoreError> {
    let listed = store.list_all(&format!("{RELIEFS}/{stands_for}"), LIST_LIMIT).await?;
    let names = Vec::from_iter(listed.into_iter().map(|item| item.name));
    let chains = Vec::from_iter(names.iter().filter_map(|name| Relief::of_name(name)));
    let marked = |relief| MarkedRelief::read(store, relief, &names);
    stream::iter(chains).map(marked).buffered(CHAINS_AT_ONCE).try_collect().await
}

impl MarkedRelief {
    async fn read(store: &Store, relief: Relief, names: &[String]) -> Result<Self, StoreError> {
        let newest = newest_listed(store, relief.cluster).await?;
        Ok(MarkedRelief::of(relief, newest.unwrap_or_default(), names))
    }

    fn of(relief: Relief, (era, newest_commit): (u64, u64), names: &[String]) -> MarkedRelief {
        let prefix = format!("{}-", relief.name());
        let mark = |name: &String| {
            let (commit, snapshot) = name.strip_prefix(&prefix)?.split_once("-by-")?;
            Some(Mark { commit: commit.parse().ok()?, snapshot: snapshot.parse().ok()? })
        };
        MarkedRelief { relief, era, newest_commit, marks: names.iter().filter_map(mark).collect() }
    }

    fn name_of(&self, Mark { commit, snapshot }: Mark) -> String {
        format!("{}-{commit}-by-{snapshot}", self.relief.name())
    }

    /// Whether this `snapshot` of the cluster's own chain supersedes this `commit`.
    pub fn is_superseded(&self, commit: u64, snapshot: u64) -> bool {
        self.marks.iter().any(|mark| commit <= mark.commit && mark.snapshot <= snapshot)
    }

    /// Whether the store has the body of a snapshot, which outlasts the loss of its commit.
    pub async fn has_bodies(&self, store: &Store) -> Result<bool, StoreError> {
        let folder = Names::new(self.relief.cluster).objects(ObjectKind::Body);
        Ok(!store.list_all(&folder, LIST_LIMIT).await?.is_empty())
    }

    /// Records that this `snapshot` supersedes the chain up to this `commit`.
    pub async fn supersede(
        &self,
        store: &Store,
        commit: u64,
        snapshot: u64,
    ) -> Result<(), StoreError> {
        store.put(&self.name_of(Mark { commit, snapshot }), Bytes::from_static(CONTENT)).await
    }

    /// Deletes the marks of snapshots after `head`, the newest commit of the cluster's own chain.
    /// That chain has lost them, and will give their numbers to other snapshots.
    pub async fn unmark_after(&mut self, store: &Store, head: u64) -> Result<(), StoreError> {
        let stale = Vec::from_iter(self.marks.extract_if(.., |mark| mark.snapshot > head));
        for mark in stale {
            store.delete(&self.name_of(mark)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_covers_neither_later_commits_nor_earlier_snapshots_nor_other_chains() {
        let id = |byte| ClusterId::from_bytes(&[byte; 16]).unwrap();
        let [own, other] = [2, 3].map(|byte| Relief { cluster: id(byte), stands_for: id(1) });
        let names =
            [own.name(), own.name() + "-4-by-20", own.name() + "-9-1", other.name() + "-9-by-1"];
        assert_eq!(Vec::from_iter(names.iter().filter_map(|name| Relief::of_name(name))), [own]);
        let chain = MarkedRelief::of(own, (0, 5), &names);
        let asked = [(4, 20), (3, 21), (5, 20), (4, 19)];
        let found = asked.map(|(commit, snapshot)| chain.is_superseded(commit, snapshot));
        assert_eq!(found, [true, true, false, false]);
    }
}
