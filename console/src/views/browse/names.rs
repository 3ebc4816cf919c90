//! The keys of the chosen states, from cached indexes that hold no values.

use std::sync::Arc;

use anyhow::Context;
use holdfast_kube::deletions::{Period, is_short_lived};
use holdfast_restore::browse::{KeyIndex, Stamp, merge};
use holdfast_restore::past::{Past, Wanted};
use holdfast_restore::point::Points;

use crate::cache::Cache;
use crate::cluster::Request;
use crate::point::Point;

const MAX_DELETED: usize = 100_000;

/// 150,000 objects take about 12 MiB.
pub(crate) type IndexCache = Cache<Index, { 48 << 20 }>;

#[derive(Default)]
pub(crate) struct Index {
    keys: KeyIndex,
    /// Why keys may be missing.
    warnings: Vec<String>,
}

/// The indexes of a snapshot and of the log after it.
type State = [Arc<Index>; 2];

pub(super) struct Names {
    pub(super) compares: bool,
    from: State,
    at: State,
    /// The keys that were ever deleted; only read for a search.
    deleted: Arc<Index>,
}

/// What the shown state has of a key, beside the one that it is compared with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is the same in both, or nothing is compared.
    Present,
    Added,
    Changed,
    Removed,
    /// Neither has it.
    Deleted,
}

impl Names {
    pub(super) async fn read(
        request: &Request<'_>,
        from: Option<&Point>,
        at: &Point,
    ) -> anyhow::Result<Names> {
        Ok(Names {
            compares: from.is_some(),
            at: state(request, at).await?,
            from: match from {
                Some(from) => state(request, from).await?,
                None => State::default(),
            },
            deleted: match request.query.text("q").trim() {
                "" => Arc::default(),
                _ => deleted(request).await?,
            },
        })
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.deleted.warnings
    }

    /// In etcd's order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], Fate)> {
        let [from, at] =
            [&self.from, &self.at].map(|[snapshot, log]| snapshot.keys.with(&log.keys));
        merge(merge(from, at), self.deleted.keys.iter()).map(|(key, (stamps, _))| {
            let ((old, new), exists) = (stamps.unwrap_or_default(), |stamp: &Stamp| stamp.exists);
            let fate = match (old.filter(exists), new.filter(exists)) {
                (None, None) => Fate::Deleted,
                (Some(_), None) => Fate::Removed,
                (None, Some(_)) if self.compares => Fate::Added,
                (Some(old), Some(new)) if old != new => Fate::Changed,
                (_, Some(_)) => Fate::Present,
            };
            (key, fate)
        })
    }
}

async fn state(request: &Request<'_>, Point { selected, .. }: &Point) -> anyhow::Result<State> {
    let index = |keys| Ok(Index { keys, warnings: Vec::new() });
    let read = async { index(KeyIndex::of_snapshot(request.chain(), selected).await?) };
    let part = format!("up to {:?}", selected.trim_to);
    let snapshot = cached(request, selected.number, &part, read).await?;
    let Some(tail) = &selected.log else { return Ok([snapshot, Arc::default()]) };
    let read = async { index(KeyIndex::of_log(tail).await?) };
    Ok([snapshot, cached(request, selected.number, &format!("log {}", tail.through), read).await?])
}

/// It is read once for each snapshot, since the index of the log has the later deletions.
async fn deleted(request: &Request<'_>) -> anyhow::Result<Arc<Index>> {
    let (chain, layout) = (request.chain(), request.console.settings.layout.clone());
    let lasts = move |key: &[u8]| layout.parts(key).is_none_or(|parts| !is_short_lived(parts[0]));
    let read = async {
        let points = Points::find(chain).await?;
        let past = Past::new(chain, &points, None);
        let keys = past.deleted_keys(&Wanted::Matching(Arc::new(lasts)), MAX_DELETED).await?;
        let gaps = past.gaps(Period::ALWAYS);
        let reasons = gaps.iter().map(|gap| gap.text().to_owned()).chain(past.damage());
        let warnings = reasons.map(|reason| format!("The search may lack deleted names: {reason}"));
        Ok(Index { keys, warnings: warnings.collect() })
    };
    cached(request, chain.catalogue().latest().map_or(0, |last| last.number), "deleted", read).await
}

async fn cached(
    request: &Request<'_>,
    snapshot: u64,
    part: &str,
    read: impl Future<Output = anyhow::Result<Index>>,
) -> anyhow::Result<Arc<Index>> {
    // A store that was rolled back gives the number to another snapshot.
    let entry = request.chain().catalogue().get(snapshot).context("the snapshot is gone")?;
    let name = format!("{:?} {snapshot} {} {part}", request.opened.flags, entry.time_ms);
    let sized = async { read.await.map(|index| (index.keys.size_bytes(), index)) };
    request.console.indexes.get_or_read(name, |_| true, Box::pin(sized)).await
}
