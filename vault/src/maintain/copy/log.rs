//! The part of the revision log that a copy compares.

use super::CopyMark;
use crate::chain::inventory::Item;
use crate::chain::{Chain, ChainError};
use crate::data::log::{Log, Place};
use crate::proto::ObjectKind;
use crate::store::{ObjectInfo, Store, StoreError};
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// That part, in both stores.
pub(super) struct Comparison {
    /// What the target must have.
    pub(super) items: Vec<Item>,
    /// What it has.
    pub(super) present: Vec<ObjectInfo>,
    /// The last of the items that the source has.
    pub(super) last: Place,
    /// The epochs of which the target has another version that may end earlier.
    pub(super) shorter: Vec<u64>,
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
    let listings: Vec<_> = listings.try_collect().await?;
    let mut found =
        Comparison { items: Vec::new(), present: Vec::new(), last: first, shorter: Vec::new() };
    for ((epoch, numbers), present) in unpacked.iter().zip(listings) {
        let places = numbers.clone().map(|number| (*epoch, number));
        if has_forked(chain, target, &log, (places.clone(), &present), earlier.commit == 0).await? {
            let own = last_revision(chain, chain.access().store(), *epoch, numbers.start).await?;
            let other = last_revision(chain, target, *epoch, numbers.start).await?;
            found.shorter.extend(own.is_none_or(|own| other < Some(own)).then_some(*epoch));
        } else {
            for place in places {
                found.items.push(Item::sealed(names.log(place.0, place.1), log.size(place)));
                found.last = if log.size(place).is_some() { place } else { found.last };
            }
        }
        found.present.extend(present);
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

/// Whether the target has sound objects of its own at these `places`.
/// A machine that has come back old writes those while the vault is away. Each version of the log
/// is readable, but no mixture of them. Objects are linked, so the last common one tells. It is
/// read only if a length differs, unless the comparison `is_thorough`.
async fn has_forked(
    chain: &Chain,
    target: &Store,
    log: &Log,
    (places, present): (impl Iterator<Item = Place>, &[ObjectInfo]),
    is_thorough: bool,
) -> Result<bool, StoreError> {
    let (access, names) = (chain.access(), chain.access().names());
    let sizes =
        present.iter().filter_map(|one| Some((names.parse_log(&one.name)?, one.size_bytes)));
    let sizes = BTreeMap::from_iter(sizes);
    let own = Vec::from_iter(places.filter(|place| log.size(*place).is_some()));
    let differs =
        is_thorough || own.iter().any(|place| log.size(*place) != sizes.get(place).copied());
    let Some(&place) = own.iter().rfind(|place| differs && sizes.contains_key(place)) else {
        return Ok(false);
    };
    let name = names.log(place.0, place.1);
    match futures::try_join!(access.store().get_sealed(&name), target.get_sealed(&name)) {
        Ok((Some(own), Some(other))) => {
            // An object whose key does not open may be sound.
            let is_damaged =
                async |bytes| access.open_log(place, bytes).await.is_err_and(|it| it.is_loss());
            Ok(own != other && !is_damaged(own).await && !is_damaged(other).await)
        }
        Err(error) if !error.is_lost_or_unavailable() => Err(error),
        _ => Ok(false),
    }
}

/// The revision at which an epoch ends in a store, from its `first` object on; `None`: unknown.
async fn last_revision(
    chain: &Chain,
    store: &Store,
    epoch: u64,
    first: u64,
) -> Result<Option<i64>, StoreError> {
    let access = chain.access();
    let listed = access.list_log(store, epoch, first..u64::MAX).await?;
    let read = async {
        let name = &listed.last()?.name;
        let (place, bytes) = (access.names().parse_log(name)?, store.get_sealed(name).await.ok()??);
        Some(access.open_log(place, bytes).await.ok()?.position.through_revision)
    };
    Ok(read.await)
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
