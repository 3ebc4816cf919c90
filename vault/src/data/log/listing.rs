//! Finds out which objects of the revision log a store has.
//!
//! An *epoch* is the log that one agent has written in one go. Its objects are numbered from 1, and
//! its older ones may have been merged into *packs*.
//!
//! A log can have millions of objects, so usually only the end of each epoch is listed. The objects
//! before it are taken to exist until a reader comes to them.
//!
//! A listing may be out of date, so the names after its end and in its holes are asked for one by
//! one. The agent's status names the last object that it stored, which shows a lost end.

use super::Place;
use super::packs::{Pack, Packs};
use crate::chain::access::Access;
use crate::chain::{Chain, ChainError};
use crate::data::status;
use crate::proto::{LogEpoch, LogPosition, Status};
use crate::store::{MAX_LISTED, ObjectInfo, Store, StoreError};
use futures::future::{OptionFuture, try_join_all};
use futures::{StreamExt, TryStreamExt};
use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::Range;
use std::sync::Arc;

/// No object has a number this high, because an epoch lasts 30 days at most.
const MAX_NUMBER: u64 = 1 << 23;
/// How many objects at the end of an epoch are listed. That is usually all since the last snapshot,
/// and fits into one page together with those that are newer than the status.
const END_OBJECTS: u64 = 800;
const PAGES_AT_ONCE: usize = 20;
/// A number that a listing lacks is asked for by name, until this many were really missing.
const MAX_HOLES_CHECKED: usize = 8;
/// The last listed object is fetched ahead if it has at most this length.
const AHEAD_BYTES: u64 = 4 << 20;

/// The lengths of objects of one epoch, by number.
pub(super) type Sizes = BTreeMap<u64, u64>;

/// The objects of one epoch, as far as they were stored when it was listed.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// The epoch, as the head lists it.
    pub listed: LogEpoch,
    /// The numbers that must exist.
    pub numbers: Range<u64>,
    /// The first number that was listed. All packed objects have lower numbers.
    pub listed_from: u64,
    /// How many objects below `listed_from` are in packs.
    packed: u64,
    /// The sizes of the listed objects, by number.
    pub sizes: BTreeMap<u64, u64>,
    /// Whether every wrapped copy of the epoch's data key is lost, so that its records are
    /// unreadable.
    pub(super) lacks_data_key: bool,
    /// A revision that the epoch is known to have reached, even if its last objects are lost; 0:
    /// none.
    pub(super) reached: i64,
}

/// How much of the log is listed. Epochs before the named one are left out. Only a listing from
/// epoch 0 also looks for an epoch that the head does not name, because its commit is lost.
#[derive(Debug, Clone, Copy)]
pub(super) enum Extent {
    /// All objects from this place on.
    From(Place),
    /// The ends of all epochs.
    Ends,
    /// The ends of this epoch, of all later ones, and of earlier ones that still have unpacked
    /// objects.
    EndsWithUnpacked(u64),
}

/// What a store has of the log.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Listing {
    /// The epochs that the head lists, oldest first.
    pub(super) runs: Vec<Run>,
    /// The end of a later epoch, whose commit is lost.
    pub(super) unlisted_end: Option<LogPosition>,
    pub(super) packs: Packs,
}

/// What the agent's status and the head say before the epochs are listed.
struct Expected {
    /// The last object that the agent's status names.
    end: LogPosition,
    /// The epochs of which the store has objects; `None`: it was not asked.
    folders: Option<Vec<u64>>,
    packs: Packs,
    /// Whether a command is taking its first look, and will read the last object next.
    reads_ahead: bool,
}

impl Run {
    /// The epoch's number.
    pub fn epoch(&self) -> u64 {
        self.listed.epoch
    }

    /// The number of its objects that are not packed.
    pub fn objects(&self) -> usize {
        self.sizes.len() + (self.numbers.start + self.packed..self.listed_from).count()
    }

    /// The bytes of its unpacked objects. An object that was not listed counts as an average one.
    pub fn bytes(&self) -> u64 {
        let listed: u64 = self.sizes.values().sum();
        let average = listed.checked_div(self.sizes.len() as u64).unwrap_or(0);
        listed + average * (self.listed_from - self.numbers.start - self.packed)
    }

    async fn list(
        chain: &Chain,
        listed: &LogEpoch,
        extent: Extent,
        known: &Expected,
    ) -> Result<Run, StoreError> {
        let (access, epoch) = (chain.access(), listed.epoch);
        let end = Some(&known.end).filter(|end| end.epoch == epoch).cloned().unwrap_or_default();
        let (first, stored) =
            (first_number(chain, listed, &known.packs).await?, end.number.min(MAX_NUMBER - 1));
        let unpacked = known.packs.end_of(epoch).clamp(first, MAX_NUMBER);
        let among = |pack: &Arc<Pack>| {
            (first.max(pack.numbers().start)..unpacked.min(pack.numbers().end)).count() as u64
        };
        let packed = known.packs.among(epoch, first..unpacked).map(among).sum();
        let lowest = match extent {
            Extent::From((first_epoch, number)) if first_epoch == epoch => {
                number.clamp(unpacked, MAX_NUMBER)
            }
            _ => unpacked,
        };
        if packed > 0
            && epoch < chain.head().epoch
            && known.folders.as_ref().is_some_and(|all| !all.contains(&epoch))
        {
            let (listed, numbers, sizes) = (listed.clone(), first..unpacked, Sizes::new());
            let lacks_data_key = chain.lacks_log_key(epoch).await;
            return Ok(Run {
                listed,
                numbers,
                listed_from: unpacked,
                packed,
                sizes,
                lacks_data_key,
                reached: 0,
            });
        }
        let (lacks_data_key, listed_end) =
            futures::join!(chain.lacks_log_key(epoch), list_end(access, (epoch, lowest), stored));
        let (mut listed_from, mut sizes) = listed_end?;
        let last = sizes.last_key_value().map_or(0, |(number, _)| *number).max(stored);
        let mut next = listed_from.max(last + 1);
        let is_small = sizes.get(&last).is_some_and(|size| *size <= AHEAD_BYTES);
        if known.reads_ahead && epoch == chain.head().epoch && is_small {
            access.fetch_ahead(access.names().log(epoch, last), AHEAD_BYTES);
        }
        fill_holes(access, epoch, listed_from..next, &mut sizes).await?;
        while next < MAX_NUMBER
            && let Some(size) = size_of(access, (epoch, next)).await?
        {
            sizes.insert(next, size);
            next += 1;
        }
        if matches!(extent, Extent::From(_)) {
            sizes.append(&mut list_numbers(access, epoch, lowest..listed_from).await?);
            listed_from = lowest;
        }
        let mut reached = end.through_revision;
        // An object's summary is encrypted with the index key, so it is readable without the data
        // key.
        if let Some((last, _)) = sizes.last_key_value().filter(|_| lacks_data_key)
            && let Ok(last) = access.read_log(epoch, *last).await
        {
            reached = reached.max(last.through());
        }
        let (listed, numbers) = (listed.clone(), first..next);
        Ok(Run { listed, numbers, listed_from, packed, sizes, lacks_data_key, reached })
    }
}

/// The first number that must exist. A chain with a gap may not know all its packs, so there the
/// log begins with the first pack or object that is left.
async fn first_number(chain: &Chain, listed: &LogEpoch, packs: &Packs) -> Result<u64, StoreError> {
    let (first, names) = (listed.first_number.clamp(1, MAX_NUMBER), chain.access().names());
    if chain.gaps().is_empty() || !chain.head().packs_log {
        return Ok(first);
    }
    let (after, last) = (names.log(listed.epoch, first - 1), names.log(listed.epoch, MAX_NUMBER));
    let left =
        chain.access().store().list_between(&names.epoch(listed.epoch), (&after, &last), 1).await?;
    let object = left.first().and_then(|item| names.parse_log(&item.name)).map(|place| place.1);
    let pack = packs.among(listed.epoch, first..MAX_NUMBER).next().map(|pack| pack.numbers().start);
    Ok(object.into_iter().chain(pack).min().map_or(first, |number| number.max(first)))
}

/// The length of a log object; `None` if it is missing or unavailable.
async fn size_of(access: &Access, (epoch, number): Place) -> Result<Option<u64>, StoreError> {
    match access.store().head(&access.names().log(epoch, number)).await {
        Err(error) if error.is_lost_or_unavailable() => Ok(None),
        found => Ok(Some(found?.size_bytes)),
    }
}

/// Lists the last objects of an epoch, from `lowest` at the earliest. Returns the first number of
/// that listing, and the lengths. `stored`: the last number in the agent's status; 0: unknown.
async fn list_end(
    access: &Access,
    (epoch, lowest): Place,
    stored: u64,
) -> Result<(u64, Sizes), StoreError> {
    let list = async |from: u64| {
        let (folder, after) = (access.names().epoch(epoch), access.names().log(epoch, from - 1));
        let objects = access.store().list_after(&folder, Some(&after), MAX_LISTED).await?;
        Ok::<_, StoreError>((from, sizes_among(access, &objects, from..MAX_NUMBER)))
    };
    if stored > 0 {
        let (from, sizes) = list(lowest.max(stored.saturating_sub(END_OBJECTS))).await?;
        if from == lowest || !sizes.is_empty() {
            return Ok((from, sizes));
        }
    }
    list(search_near_end(access, (epoch, lowest)).await?).await
}

/// Searches by single requests for a number at most [`END_OBJECTS`] below the last object. A
/// missing object only makes the result lower.
async fn search_near_end(access: &Access, (epoch, lowest): Place) -> Result<u64, StoreError> {
    let (mut low, mut high) = (lowest, MAX_NUMBER);
    let mut probes = vec![low + END_OBJECTS];
    loop {
        probes.retain(|number| *number < high);
        let asked: Vec<_> = probes.iter().map(|number| size_of(access, (epoch, *number))).collect();
        let found = try_join_all(asked).await?.iter().rposition(Option::is_some);
        low = found.map_or(low, |last| probes[last]);
        high = probes.get(found.map_or(0, |last| last + 1)).copied().unwrap_or(high);
        probes = match high - low {
            ..=END_OBJECTS => return Ok(low),
            _ if low == lowest + END_OBJECTS && high == MAX_NUMBER => {
                (1..=4).map(|power| low + END_OBJECTS * 8u64.pow(power - 1)).collect()
            }
            distance => (1..4).map(|quarter| low + distance * quarter / 4).collect(),
        };
    }
}

/// Lists these numbers of an epoch, with many pages at the same time.
pub(super) async fn list_numbers(
    access: &Access,
    epoch: u64,
    numbers: Range<u64>,
) -> Result<Sizes, StoreError> {
    let store = access.store();
    let page = |first: u64| {
        let end = numbers.end.min(first + store.page_objects() as u64);
        async move {
            let objects = access.list_log(store, epoch, first..end).await?;
            Ok::<_, StoreError>(sizes_among(access, &objects, first..end))
        }
    };
    let pages: Vec<_> = numbers.clone().step_by(store.page_objects()).map(page).collect();
    let (mut pages, mut sizes) =
        (futures::stream::iter(pages).buffered(PAGES_AT_ONCE), Sizes::new());
    while let Some(page) = pages.try_next().await? {
        sizes.extend(page);
    }
    fill_holes(access, epoch, numbers.clone(), &mut sizes).await?;
    Ok(sizes)
}

fn sizes_among(access: &Access, objects: &[ObjectInfo], numbers: Range<u64>) -> Sizes {
    let size =
        |object: &ObjectInfo| Some((access.names().parse_log(&object.name)?.1, object.size_bytes));
    objects.iter().filter_map(size).filter(|(number, _)| numbers.contains(number)).collect()
}

/// Adds the objects that a listing has missed.
async fn fill_holes(
    access: &Access,
    epoch: u64,
    numbers: Range<u64>,
    sizes: &mut Sizes,
) -> Result<(), StoreError> {
    let mut holes = 0;
    for number in numbers {
        if holes == MAX_HOLES_CHECKED {
            break;
        }
        if let Entry::Vacant(hole) = sizes.entry(number) {
            match size_of(access, (epoch, number)).await? {
                Some(size) => _ = hole.insert(size),
                None => holes += 1,
            }
        }
    }
    Ok(())
}

impl Chain {
    /// Whether the store has lost every wrap of an epoch's data key.
    pub async fn lacks_log_key(&self, epoch: u64) -> bool {
        let head = self.head();
        let Some(listed) = head.log_epochs().iter().find(|listed| listed.epoch == epoch) else {
            return false;
        };
        let Some(key) = head.sealing_keys.iter().find(|key| key.id == listed.data_key_id) else {
            return false;
        };
        self.access().is_key_lost(key).await
    }
}

impl Listing {
    pub(super) async fn of(chain: &Chain, extent: Extent) -> Result<Listing, ChainError> {
        let (access, epochs) = (chain.access(), chain.head().log_epochs());
        if epochs.is_empty() {
            return Ok(Listing::default());
        }
        let mut first = match extent {
            Extent::From((first, _)) | Extent::EndsWithUnpacked(first) => first,
            Extent::Ends => 0,
        };
        let needs_folders = first == 0 || matches!(extent, Extent::EndsWithUnpacked(_));
        let hints = access.take_log_hints();
        let reads_ahead = hints.is_some();
        let (status, folders) = match hints {
            Some(hints) => {
                let opened =
                    hints.status.as_ref().map(|bytes| status::open::<Status>(access, bytes));
                let status = OptionFuture::from(opened).await.and_then(Result::ok);
                (status, needs_folders.then_some(hints.folders))
            }
            None => {
                let folders = needs_folders.then(|| access.epoch_folders(access.store()));
                let (status, folders) =
                    futures::join!(status::read(access), OptionFuture::from(folders));
                (status.ok(), folders.transpose()?)
            }
        };
        let end = status.and_then(|status| status.log_end).unwrap_or_default();
        let known = Expected { end, folders, packs: chain.packs(), reads_ahead };
        first = known.folders.iter().flatten().copied().fold(first, u64::min);
        let wanted = epochs.iter().filter(|listed| listed.epoch >= first);
        let runs: Vec<_> = wanted.map(|listed| Run::list(chain, listed, extent, &known)).collect();
        let runs = futures::stream::iter(runs).buffered(32).try_collect();
        let (runs, unlisted_end) = futures::try_join!(
            runs,
            unlisted_end(chain, known.folders.as_deref().unwrap_or_default())
        )?;
        Ok(Listing { runs, unlisted_end, packs: known.packs })
    }
}

/// The end of an epoch that is newer than the head, which shows that a commit is lost. `None` also
/// if the commit may still come: it was written after the head was read, or this is a replica.
async fn unlisted_end(chain: &Chain, folders: &[u64]) -> Result<Option<LogPosition>, StoreError> {
    let (access, head) = (chain.access(), chain.head());
    for &epoch in folders.iter().rev().filter(|epoch| **epoch > head.epoch) {
        let Some((number, _)) = list_end(access, (epoch, 1), 0).await?.1.pop_last() else {
            continue;
        };
        for name in [access.names().commit(head.era, head.number + 1), access.names().replica()] {
            if access.store().exists(&name).await? {
                return Ok(None);
            }
        }
        return Ok(access.read_log(epoch, number).await.ok().map(|object| object.position));
    }
    Ok(None)
}

impl Access {
    /// The log objects with these numbers that a store lists.
    pub(crate) async fn list_log(
        &self,
        store: &Store,
        epoch: u64,
        numbers: Range<u64>,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        let before = |number: u64| self.names().log(epoch, number.saturating_sub(1));
        let (after, last) = (before(numbers.start), before(numbers.end));
        store.list_between(&self.names().epoch(epoch), (&after, &last), MAX_LISTED).await
    }

    /// The epochs that have a folder in a store, ascending.
    pub(crate) async fn epoch_folders(&self, store: &Store) -> Result<Vec<u64>, StoreError> {
        let folders = store.folders(&self.names().logs()).await?;
        let epoch =
            |name: &String| name.parse().ok().filter(|epoch: &u64| epoch.to_string() == *name);
        let mut epochs = Vec::from_iter(folders.iter().filter_map(epoch));
        epochs.sort_unstable();
        Ok(epochs)
    }
}
