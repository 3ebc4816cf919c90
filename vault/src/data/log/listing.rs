//! Which log objects a store has, from one listing.
//!
//! A listing may be out of date, so the names after its end and in its holes are asked for one by
//! one. The agent's status names the last object that it stored, which shows a lost end.

use super::Place;
use crate::chain::access::Access;
use crate::chain::{Chain, ChainError};
use crate::data::status;
use crate::proto::{LogEpoch, LogPosition};
use crate::store::{ObjectInfo, PAGE_OBJECTS, StoreError};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::ops::Range;

/// Numbers from here on belong to no epoch: one lasts 30 days at most.
const MAX_NUMBER: u64 = 1 << 23;
const MAX_OBJECTS: usize = 4_000_000;
const PAGES_AT_ONCE: usize = 20;
/// After this many holes that are real, the listing of an epoch is believed.
const HOLES_ASKED: usize = 8;

/// The objects of one epoch, as far as they were stored when it was listed.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// The epoch, as the head lists it.
    pub listed: LogEpoch,
    /// The numbers that must exist.
    pub numbers: Range<u64>,
    /// The sizes of those that do, by number.
    pub sizes: BTreeMap<u64, u64>,
    /// The store has no wrap of its data seed, so its records cannot be opened.
    pub(super) lacks_seed: bool,
    /// A revision that it is known to have reached, even if those objects are lost; 0: none.
    pub(super) reached: i64,
}

/// What a store has of the log.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Listing {
    /// All epochs that the head lists, oldest first.
    pub(super) runs: Vec<Run>,
    /// The end of a later epoch, whose commit is lost.
    pub(super) unlisted_end: Option<LogPosition>,
}

impl Run {
    /// The epoch's number.
    pub fn epoch(&self) -> u64 {
        self.listed.epoch
    }

    /// The bytes of its objects.
    pub fn bytes(&self) -> u64 {
        self.sizes.values().sum()
    }

    /// Adds the objects that the listing has missed. `stored`: the agent has stored this number.
    async fn complete(mut self, access: &Access, stored: u64) -> Result<Run, StoreError> {
        let known = self.sizes.last_key_value().map_or(0, |(number, _)| *number).max(stored);
        let (mut number, mut holes) = (self.numbers.start, 0);
        while number < MAX_NUMBER {
            if !self.sizes.contains_key(&number) {
                match access.store().head(&access.names().log(self.epoch(), number)).await {
                    Ok(found) => drop(self.sizes.insert(number, found.size_bytes)),
                    Err(error) if !error.is_loss() => return Err(error),
                    Err(_) if number > known => break,
                    Err(_) => holes += 1,
                }
            }
            number = if holes < HOLES_ASKED { number } else { number.max(known) } + 1;
        }
        self.numbers.end = number;
        // The messages are sealed under the index seed.
        if let Some((last, _)) = self.sizes.last_key_value().filter(|_| self.lacks_seed)
            && let Ok(last) = access.read_log(self.epoch(), *last).await
        {
            self.reached = self.reached.max(last.through());
        }
        Ok(self)
    }
}

/// Lists the objects of these epochs, and perhaps others. A day of log has 18 pages, which are
/// asked for at the same time.
async fn list(access: &Access, epochs: &[LogEpoch]) -> Result<Vec<ObjectInfo>, StoreError> {
    let (store, folder) = (access.store(), access.names().logs());
    match store.list_page(&folder, None).await? {
        Some(all) if all.len() < PAGE_OBJECTS => return Ok(all),
        Some(_) => {}
        None => return store.list_all(&folder, MAX_OBJECTS).await,
    }
    let next = epochs.last().map(|last| LogEpoch { epoch: last.epoch + 1, ..LogEpoch::default() });
    let listings: Vec<_> =
        epochs.iter().chain(&next).map(|listed| list_epoch(access, listed)).collect();
    let mut listings = futures::stream::iter(listings).buffer_unordered(16);
    let mut all = Vec::new();
    while let Some(listed) = listings.try_next().await? {
        all.extend(listed);
        if all.len() > MAX_OBJECTS {
            return Err(StoreError::Size {
                name: folder,
                detail: format!("more than {MAX_OBJECTS} objects"),
            });
        }
    }
    Ok(all)
}

async fn list_epoch(access: &Access, listed: &LogEpoch) -> Result<Vec<ObjectInfo>, StoreError> {
    let (names, mut found) = (access.names(), Vec::new());
    let folder = format!("{}/{}", names.logs(), listed.epoch);
    let page = async |after: u64| {
        let page = access.store().list_page(&folder, Some(&names.log(listed.epoch, after))).await?;
        Ok::<_, StoreError>(page.unwrap_or_default())
    };
    let (mut after, mut width) = (listed.first_number.clamp(1, MAX_NUMBER) - 1, 1);
    while after < MAX_NUMBER && found.len() <= MAX_OBJECTS {
        let starts = (after..).step_by(PAGE_OBJECTS).take(width);
        let pages = try_join_all(starts.map(&page).collect::<Vec<_>>()).await?;
        let is_last = pages.last().is_none_or(|last| last.len() < PAGE_OBJECTS);
        found.extend(pages.into_iter().flatten());
        if is_last {
            break;
        }
        (after, width) = (after + (width * PAGE_OBJECTS) as u64, PAGES_AT_ONCE);
    }
    Ok(found)
}

impl Chain {
    /// Whether the store has lost every wrap of an epoch's data seed.
    pub async fn lacks_log_seed(&self, epoch: u64) -> bool {
        let head = self.head();
        let Some(listed) = head.log_epochs().iter().find(|listed| listed.epoch == epoch) else {
            return false;
        };
        let Some(seed) = head.seeds.iter().find(|seed| seed.seed_id == listed.data_seed_id) else {
            return false;
        };
        self.access().is_seed_lost(seed).await
    }
}

impl Listing {
    pub(super) async fn of(chain: &Chain) -> Result<Listing, ChainError> {
        let (access, head) = (chain.access(), chain.head());
        let epochs = head.log_epochs();
        if epochs.is_empty() {
            return Ok(Listing::default());
        }
        let empty = async |listed: &LogEpoch| {
            let first = listed.first_number.clamp(1, MAX_NUMBER);
            let lacks_seed = chain.lacks_log_seed(listed.epoch).await;
            let (numbers, sizes) = (first..first, BTreeMap::new());
            (listed.epoch, Run { listed: listed.clone(), numbers, sizes, lacks_seed, reached: 0 })
        };
        let empties: Vec<_> = epochs.iter().map(empty).collect();
        let empties = futures::stream::iter(empties).buffered(32).collect::<BTreeMap<u64, Run>>();
        let (objects, status, mut runs) =
            futures::join!(list(access, epochs), status::read(access), empties);
        let mut unlisted = None;
        for object in objects? {
            let Some(place @ (epoch, number)) = access.names().parse_log(&object.name) else {
                continue;
            };
            match runs.get_mut(&epoch) {
                Some(run) if (run.numbers.start..MAX_NUMBER).contains(&number) => {
                    run.sizes.insert(number, object.size_bytes);
                }
                None if epoch > head.epoch => unlisted = unlisted.max(Some(place)),
                _ => {}
            }
        }
        let end = status.ok().and_then(|status| status.log_end).unwrap_or_default();
        let complete = |run: Run| match run.epoch() == end.epoch {
            true => Run { reached: end.through_revision, ..run }
                .complete(access, end.number.min(MAX_NUMBER - 1)),
            false => run.complete(access, 0),
        };
        let completed: Vec<_> = runs.into_values().map(complete).collect();
        let runs = futures::stream::iter(completed).buffered(32).try_collect().await?;
        Ok(Listing { runs, unlisted_end: unlisted_end(chain, unlisted).await? })
    }
}

/// Opens an object of an epoch above the head's, unless its commit is only on the way: the chain
/// was read before it, or a replica is being updated.
async fn unlisted_end(
    chain: &Chain,
    last: Option<Place>,
) -> Result<Option<LogPosition>, StoreError> {
    let Some((epoch, number)) = last else { return Ok(None) };
    let (access, head) = (chain.access(), chain.head());
    for name in [access.names().commit(head.era, head.number + 1), access.names().replica()] {
        if access.store().exists(&name).await? {
            return Ok(None);
        }
    }
    Ok(access.read_log(epoch, number).await.ok().map(|object| object.position))
}
