//! Which log objects a store has, from one listing.
//!
//! A listing may be out of date, so the names after its end and in its holes are asked for one by
//! one. The agent's status names the last object that it stored, which shows a lost end.

use crate::access::Access;
use crate::chain::{Chain, ChainError};
use crate::proto::LogEpoch;
use crate::status;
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
    let listings: Vec<_> = epochs.iter().map(|listed| list_epoch(access, listed)).collect();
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

/// All epochs that the head lists, oldest first.
pub(super) async fn runs(chain: &Chain) -> Result<Vec<Run>, ChainError> {
    let (access, epochs) = (chain.access(), chain.head().log_epochs());
    if epochs.is_empty() {
        return Ok(Vec::new());
    }

    let (objects, status) = futures::join!(list(access, epochs), status::read(access));
    let empty = |listed: &LogEpoch| {
        let first = listed.first_number.clamp(1, MAX_NUMBER);
        (
            listed.epoch,
            Run { listed: listed.clone(), numbers: first..first, sizes: BTreeMap::new() },
        )
    };
    let mut runs: BTreeMap<u64, Run> = epochs.iter().map(empty).collect();
    for object in objects? {
        if let Some((epoch, number)) = access.names().parse_log(&object.name)
            && let Some(run) = runs.get_mut(&epoch)
            && (run.numbers.start..MAX_NUMBER).contains(&number)
        {
            run.sizes.insert(number, object.size_bytes);
        }
    }
    let end = status.ok().and_then(|status| status.log_end).unwrap_or_default();
    let complete = |run: Run| {
        let stored = if run.epoch() == end.epoch { end.number.min(MAX_NUMBER - 1) } else { 0 };
        run.complete(access, stored)
    };
    let completed: Vec<_> = runs.into_values().map(complete).collect();
    Ok(futures::stream::iter(completed).buffered(32).try_collect().await?)
}
