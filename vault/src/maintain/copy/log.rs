//! The part of the revision log that a copy compares.

use super::CopyMark;
use crate::chain::inventory::Item;
use crate::chain::{Chain, ChainError};
use crate::data::log::{Log, Place};
use crate::proto::ObjectKind;
use crate::store::{ObjectInfo, Store, StoreError};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::ops::Range;

/// That part, in both stores.
pub(super) struct Comparison {
    /// What the target must have.
    pub(super) items: Vec<Item>,
    /// What it has.
    pub(super) present: Vec<ObjectInfo>,
    /// The last of the items that the source has.
    pub(super) last: Place,
}

impl Comparison {
    /// Adds the log objects that the source still has of the packs that both stores have `lost`.
    pub(super) async fn add_originals(
        &mut self,
        chain: &Chain,
        target: &Store,
        lost: &[String],
    ) -> Result<(), StoreError> {
        if lost.is_empty() {
            return Ok(());
        }
        let access = chain.access();
        for pack in chain.packs().iter().filter(|pack| lost.contains(&pack.name)) {
            let list = |store| access.list_log(store, pack.range.epoch, pack.numbers());
            let (kept, present) = futures::try_join!(list(access.store()), list(target))?;
            let item = |kept: ObjectInfo| Item::sealed(kept.name, Some(kept.size_bytes));
            self.items.extend(kept.into_iter().map(item));
            self.present.extend(present);
        }
        Ok(())
    }
}

/// The mark of an earlier copy, if the target is still the one that it has left.
pub(super) async fn confirmed(
    chain: &Chain,
    target: &Store,
    mark: CopyMark,
) -> Result<CopyMark, StoreError> {
    let (names, (epoch, number)) = (chain.access().names(), mark.log);
    let is_same = mark.commit > 0
        && target.exists(&names.commit(chain.head().era, mark.commit)).await?
        && (number == 0 || target.exists(&names.log(epoch, number)).await?);
    Ok(if is_same { mark } else { CopyMark::default() })
}

/// Lists the log from the mark on, and adds the `doubted` objects before it.
pub(super) async fn compare(
    chain: &Chain,
    target: &Store,
    earlier: CopyMark,
    doubted: &BTreeSet<String>,
) -> Result<Comparison, ChainError> {
    let (names, first) = (chain.access().names(), earlier.log);
    let log = Log::list_from(chain, first).await?;
    let mut unpacked = Vec::new();
    for run in log.runs() {
        let start =
            if run.epoch() == first.0 { first.1.max(run.numbers.start) } else { run.numbers.start };
        let parts = log.unpacked(run.epoch(), start..run.numbers.end).into_iter();
        unpacked.extend(parts.map(|numbers| (run.epoch(), numbers)));
    }
    let list = |(epoch, numbers): &(u64, Range<u64>)| {
        chain.access().list_log(target, *epoch, numbers.clone())
    };
    let listings = futures::stream::iter(Vec::from_iter(unpacked.iter().map(list))).buffered(16);
    let mut found =
        Comparison { items: Vec::new(), present: listings.try_concat().await?, last: first };
    for place in
        unpacked.into_iter().flat_map(|(epoch, numbers)| numbers.map(move |number| (epoch, number)))
    {
        found.items.push(Item::sealed(names.log(place.0, place.1), log.size(place)));
        found.last = if log.size(place).is_some() { place } else { found.last };
    }
    if earlier.commit > 0 {
        found.present.extend(present_packs(chain, target, earlier.commit).await?);
    }
    let lost = log.lost_ends(chain).await?.into_iter();
    found
        .items
        .extend(lost.map(|((epoch, number), _)| Item::sealed(names.log(epoch, number), None)));
    let is_earlier = |place: Place| {
        place < first && !chain.head().has_expired(place) && log.packs().of(place).is_none()
    };
    for name in doubted.iter().filter(|name| names.parse_log(name).is_some_and(is_earlier)) {
        found.items.push(Item::sealed(name.clone(), None));
        match target.head(name).await {
            Err(error) if error.is_lost_or_unavailable() => {}
            present => found.present.push(present?),
        }
    }
    Ok(found)
}

/// The packs up to the `copied` commit, and those of the later ones that the target has.
async fn present_packs(
    chain: &Chain,
    target: &Store,
    copied: u64,
) -> Result<Vec<ObjectInfo>, StoreError> {
    let mut present = Vec::new();
    for (id, stored) in chain.state().objects().iter().filter(|(_, one)| one.object.pack.is_some())
    {
        let (name, size_bytes) =
            (chain.access().names().object(ObjectKind::Pack, *id), stored.object.size_bytes);
        if stored.added <= copied {
            present.push(ObjectInfo { name, size_bytes, modified_ms: 0, version: None });
            continue;
        }
        match target.head(&name).await {
            Err(error) if error.is_lost_or_unavailable() => {}
            found => present.push(found?),
        }
    }
    Ok(present)
}
