//! The part of the revision log that a copy compares.

use crate::chain::inventory::Item;
use crate::chain::{Chain, ChainError};
use crate::data::log::{Log, Place};
use crate::store::{ObjectInfo, Store};
use futures::{StreamExt, TryStreamExt};

/// That part, in both stores.
pub(super) struct Comparison {
    /// What the target must have.
    pub(super) items: Vec<Item>,
    /// What it has.
    pub(super) present: Vec<ObjectInfo>,
    /// The last of the items that the source has.
    pub(super) last: Place,
}

/// Lists the log from `first` on, and adds the suspects before that. If the target lacks that
/// object, it is not the one that an earlier copy has left, and all of the log is listed.
pub(super) async fn compare(
    chain: &Chain,
    target: &Store,
    mut first: Place,
    suspects: &[String],
) -> Result<Comparison, ChainError> {
    let (access, names) = (chain.access(), chain.access().names());
    if first.1 > 0 && !target.exists(&names.log(first.0, first.1)).await? {
        first = (0, 0);
    }
    let log = Log::list_from(chain, first).await?;
    let listings =
        log.runs().iter().map(|run| access.list_epoch(target, (run.epoch(), run.listed_from)));
    let listings = futures::stream::iter(Vec::from_iter(listings)).buffered(16);
    let mut found =
        Comparison { items: Vec::new(), present: listings.try_concat().await?, last: first };
    for run in log.runs() {
        let item =
            |number| Item::sealed(names.log(run.epoch(), number), run.sizes.get(&number).copied());
        found.items.extend((run.listed_from..run.numbers.end).map(item));
        found.last =
            run.sizes.last_key_value().map_or(found.last, |(number, _)| (run.epoch(), *number));
    }
    let lost = log.lost_ends(chain).await?.into_iter();
    found
        .items
        .extend(lost.map(|((epoch, number), _)| Item::sealed(names.log(epoch, number), None)));
    let is_earlier = |place: Place| place < first && !chain.head().has_expired(place);
    for name in suspects.iter().filter(|name| names.parse_log(name).is_some_and(is_earlier)) {
        found.items.push(Item::sealed(name.clone(), None));
        match target.head(name).await {
            Err(error) if error.is_loss() => {}
            present => found.present.push(present?),
        }
    }
    Ok(found)
}
