//! Which log objects a store has, from one listing.
//!
//! A listing may be out of date, so the names after its end and in its holes are asked for one by
//! one. The agent's status names the last object that it stored, which shows a lost end.

use crate::access::Access;
use crate::chain::{Chain, ChainError};
use crate::proto::LogEpoch;
use crate::status;
use crate::store::StoreError;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::ops::Range;

/// Numbers from here on belong to no epoch: one lasts 30 days at most.
const MAX_NUMBER: u64 = 1 << 23;
const MAX_OBJECTS: usize = 4_000_000;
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

/// All epochs that the head lists, oldest first.
pub(super) async fn runs(chain: &Chain) -> Result<Vec<Run>, ChainError> {
    let (access, epochs) = (chain.access(), chain.head().log_epochs());
    if epochs.is_empty() {
        return Ok(Vec::new());
    }
    let folder = access.names().logs();
    let (objects, status) =
        futures::join!(access.store().list_all(&folder, MAX_OBJECTS), status::read(access));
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
