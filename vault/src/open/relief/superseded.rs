//! Orders relief chains and the cluster's own chain without a clock.
//!
//! An agent lists the relief chains, then stores a snapshot that a quorum confirms, and then writes
//! the name `relief/<cluster>/<relief>-<commit>-<snapshot>`. It says that this snapshot of the
//! cluster's own chain was taken after this commit of the relief chain.

use super::{CONTENT, LIST_LIMIT, RELIEFS, Relief};
use crate::chain::newest_listed;
use crate::format::ClusterId;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

/// How many chains are listed at the same time.
const CHAINS_AT_ONCE: usize = 8;

/// A relief chain, and the snapshots of the cluster's own chain that have followed it.
#[non_exhaustive]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkedRelief {
    /// The chain.
    pub relief: Relief,
    /// The number of its newest commit.
    pub newest_commit: u64,
    /// A commit of this chain, and a snapshot that was taken after it.
    marks: Vec<(u64, u64)>,
}

/// The relief chains of a cluster that have more than their first commit.
pub async fn marked_reliefs(
    store: &Store,
    stands_for: ClusterId,
) -> Result<Vec<MarkedRelief>, StoreError> {
    let listed = store.list_all(&format!("{RELIEFS}/{stands_for}"), LIST_LIMIT).await?;
    let names = Vec::from_iter(listed.into_iter().map(|item| item.name));
    let chains = Vec::from_iter(names.iter().filter_map(|name| Relief::of_name(name)));
    let marked = |relief| MarkedRelief::read(store, relief, &names);
    let mut all: Vec<_> =
        stream::iter(chains).map(marked).buffered(CHAINS_AT_ONCE).try_collect().await?;
    all.retain(|chain| chain.newest_commit > 1);
    Ok(all)
}

impl MarkedRelief {
    async fn read(store: &Store, relief: Relief, names: &[String]) -> Result<Self, StoreError> {
        let newest = newest_listed(store, relief.cluster).await?;
        Ok(MarkedRelief::of(relief, newest.map_or(0, |(_, number)| number), names))
    }

    fn of(relief: Relief, newest_commit: u64, names: &[String]) -> MarkedRelief {
        let prefix = format!("{}-", relief.name());
        let mark = |name: &String| {
            let (commit, snapshot) = name.strip_prefix(&prefix)?.split_once('-')?;
            Some((commit.parse().ok()?, snapshot.parse().ok()?))
        };
        MarkedRelief { relief, newest_commit, marks: names.iter().filter_map(mark).collect() }
    }

    /// Whether this `snapshot` of the cluster's own chain is later than this `commit`.
    pub fn is_superseded(&self, commit: u64, snapshot: u64) -> bool {
        self.marks.iter().any(|mark| commit <= mark.0 && mark.1 <= snapshot)
    }

    /// Records that this snapshot was taken after the chain was listed.
    pub async fn supersede(&self, store: &Store, snapshot: u64) -> Result<(), StoreError> {
        let name = format!("{}-{}-{snapshot}", self.relief.name(), self.newest_commit);
        store.put(&name, Bytes::from_static(CONTENT)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_covers_neither_later_commits_nor_earlier_snapshots_nor_other_chains() {
        let id = |byte| ClusterId::from_bytes(&[byte; 16]).unwrap();
        let [own, other] = [2, 3].map(|byte| Relief { cluster: id(byte), stands_for: id(1) });
        let names = [own.name(), format!("{}-4-20", own.name()), format!("{}-9-1", other.name())];
        assert_eq!(Vec::from_iter(names.iter().filter_map(|name| Relief::of_name(name))), [own]);
        let chain = MarkedRelief::of(own, 5, &names);
        let asked = [(4, 20), (3, 21), (5, 20), (4, 19)];
        let found = asked.map(|(commit, snapshot)| chain.is_superseded(commit, snapshot));
        assert_eq!(found, [true, true, false, false]);
    }
}
