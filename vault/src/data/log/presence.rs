//! Lists the log, and says which of its objects can be read.
//!
//! What was not listed at first is listed a page at a time: before a reader asks a remote store for
//! its objects, and when one of them turns out to be lost.

use super::Place;
use super::listing::{Extent, Listing, Run, list_numbers};
use super::objects::{Log, LogSummary};
use super::packs::Pack;
use crate::chain::{Chain, ChainError};
use crate::data::restorable::{Faults, list_objects};
use crate::proto::CatalogueEntry;
use crate::store::{PAGE_OBJECTS, StoreError};
use std::ops::Range;
use std::sync::Arc;

/// A page has the numbers from its index times this.
const PAGE: u64 = PAGE_OBJECTS as u64;

/// The last epoch that begins at or before a snapshot; 0: none.
fn epoch_at(chain: &Chain, base: &CatalogueEntry) -> u64 {
    let found = chain.head().log_epochs().iter().rfind(|listed| {
        listed.timeline_id == base.timeline_id && listed.after_revision <= base.revision
    });
    found.map_or(0, |listed| listed.epoch)
}

impl Log {
    /// Lists all of the log. Without one, the store is not asked.
    pub async fn list(chain: &Chain) -> Result<Log, ChainError> {
        Log::list_from(chain, (0, 0)).await
    }

    /// Lists all objects from a place on. Earlier epochs are left out.
    pub async fn list_from(chain: &Chain, first: Place) -> Result<Log, ChainError> {
        let log = Log::listed(chain, Extent::From(first)).await?;
        for run in log.runs() {
            let start = if run.epoch() == first.0 { first.1 } else { 0 };
            log.list_part(run.epoch(), start..run.listed_from).await?;
        }
        Ok(log)
    }

    /// Lists only the end of each epoch, so the cost does not grow with the window. A lost object
    /// before that shows when it is read, as a damaged one does.
    pub async fn list_ends(chain: &Chain) -> Result<Log, ChainError> {
        Log::listed(chain, Extent::Ends).await
    }

    /// Like [`Log::list_ends`], without the old epochs that are packed and end before the newest
    /// snapshot. A long window has many of them.
    pub async fn list_ends_for_newest(chain: &Chain) -> Result<Log, ChainError> {
        let Some(base) = chain.catalogue().latest().filter(|_| chain.head().packs_log) else {
            return Log::list_ends(chain).await;
        };
        let packs = chain.packs();
        let later = packs.iter().find(|pack| pack.range.through_revision >= base.revision);
        let first = epoch_at(chain, base).min(later.map_or(u64::MAX, |pack| pack.range.epoch));
        Log::listed(chain, Extent::EndsWithUnpacked(first)).await
    }

    #[crate::boxed]
    async fn listed(chain: &Chain, extent: Extent) -> Result<Log, ChainError> {
        let log = Log::new(chain, Listing::of(chain, extent).await?);
        let places =
            log.runs().iter().flat_map(|run| run.sizes.keys().map(|at| (run.epoch(), *at)));
        log.note_unavailable(places.collect()).await?;
        Ok(log)
    }

    /// Makes routes avoid those of the listed objects that the store does not return.
    async fn note_unavailable(&self, places: Vec<Place>) -> Result<(), StoreError> {
        let store = self.access.store();
        if !store.may_show_unavailable() {
            return Ok(());
        }
        let names = self.access.names();
        let listed = places.into_iter().map(|(epoch, number)| names.log(epoch, number)).collect();
        for (name, condition) in store.unavailable(listed).await? {
            let reason = condition.fault().map(str::to_owned);
            self.learned().damaged.extend(names.parse_log(&name).zip(reason));
        }
        Ok(())
    }

    /// Lists all that was not listed yet. What is missing there counts as [`Log::damaged`], or
    /// among the [`Log::lost_packs`].
    pub async fn list_rest(&self) -> Result<(), ChainError> {
        let packs = self.packs().iter().map(|pack| (pack.name.clone(), &pack.object)).collect();
        self.note_packs(&list_objects(&self.access, &packs).await?).await?;
        for run in self.runs() {
            self.list_part(run.epoch(), run.numbers.clone()).await?;
        }
        Ok(())
    }

    /// Takes the packs that are missing, have the wrong length or are archived, and finds what is
    /// left of the objects that lie between the other packs.
    #[crate::boxed]
    pub(crate) async fn note_packs(&self, faults: &Faults) -> Result<(), ChainError> {
        if self.packs().iter().next().is_none() {
            return Ok(());
        }
        for pack in self.packs().iter() {
            if let Some(reason) = faults.get(&pack.name).and_then(|condition| condition.fault()) {
                self.lose_pack(pack, reason.to_owned());
            }
        }
        for run in self.runs() {
            let packed = run.numbers.start..self.packs().end_of(run.epoch());
            for numbers in self.unpacked(run.epoch(), packed) {
                // The packer leaves out an object that it cannot read, which no listing may show.
                self.list_part(run.epoch(), numbers.clone()).await?;
                self.summary((run.epoch(), numbers.start)).await?;
            }
        }
        Ok(())
    }

    /// From now on its objects are looked for under their own names.
    pub(crate) fn lose_pack(&self, pack: &Pack, reason: String) {
        let (mut learned, epoch, numbers) = (self.learned(), pack.range.epoch, pack.numbers());
        if learned.lost_packs.insert(pack.name.clone(), reason).is_none() {
            let pages = numbers.start / PAGE..numbers.end.div_ceil(PAGE);
            learned.pages.retain(|(own, page)| *own != epoch || !pages.contains(page));
            learned.summaries.retain(|(own, number), _| *own != epoch || !numbers.contains(number));
            learned.indexes.remove(&pack.last());
        }
    }

    /// Lists the pages with these numbers of an epoch. `false`: they were known already.
    #[crate::boxed]
    pub(crate) async fn list_part(
        &self,
        epoch: u64,
        numbers: Range<u64>,
    ) -> Result<bool, StoreError> {
        let Some(run) = self.run(epoch) else { return Ok(false) };
        let numbers = numbers.start.max(run.numbers.start)..numbers.end.min(run.listed_from);
        let pages = numbers.start / PAGE..numbers.end.div_ceil(PAGE);
        let unknown = |page: &u64| !self.learned().pages.contains(&(epoch, *page));
        let pages = Vec::from_iter(pages.filter(|page| !numbers.is_empty() && unknown(page)));
        for pages in pages.chunk_by(|a, b| a + 1 == *b) {
            let first = run.numbers.start.max(pages[0] * PAGE);
            let end = run.listed_from.min((pages[pages.len() - 1] + 1) * PAGE);
            for numbers in self.unpacked(epoch, first..end) {
                let sizes = list_numbers(&self.access, epoch, numbers.clone()).await?;
                self.note_unavailable(sizes.keys().map(|number| (epoch, *number)).collect())
                    .await?;
                let mut learned = self.learned();
                for number in numbers {
                    let (place, size) = ((epoch, number), sizes.get(&number).copied());
                    learned.forget_other_summary(place, size);
                    learned.sizes.extend(size.map(|size| (place, size)));
                    learned.damaged.extend(self.absence(place, size).map(|text| (place, text)));
                }
            }
            self.learned().pages.extend(pages.iter().map(|page| (epoch, *page)));
        }
        Ok(!pages.is_empty())
    }

    /// The length of an object; `None`: the store lacks it, or it was not listed.
    pub fn size(&self, place @ (epoch, number): Place) -> Option<u64> {
        let listed = self.run(epoch)?.sizes.get(&number).copied();
        listed.or_else(|| self.learned().sizes.get(&place).copied())
    }

    /// Whether it lies before the part that was listed at first.
    pub(super) fn is_early(&self, (epoch, number): Place) -> bool {
        self.run(epoch).is_some_and(|run| (run.numbers.start..run.listed_from).contains(&number))
    }

    fn absence(&self, (epoch, number): Place, size: Option<u64>) -> Option<String> {
        let name = || self.access.names().log(epoch, number);
        match size {
            None => Some(format!("{} is missing", name())),
            Some(0) => Some(format!("{} is empty", name())),
            Some(_) => None,
        }
    }

    /// The listed objects that are missing or empty, newest first.
    pub(crate) fn holes(&self) -> impl Iterator<Item = Place> {
        self.runs().iter().rev().flat_map(|run| {
            let listed = (run.listed_from.max(run.numbers.start)..run.numbers.end).rev();
            let holes = listed.filter(|number| run.sizes.get(number).is_none_or(|size| *size == 0));
            holes.map(|number| (run.epoch(), number))
        })
    }

    /// Why an object cannot be read, as far as that is known.
    pub(super) fn fault(&self, place @ (epoch, number): Place) -> Option<String> {
        let absence = (!self.is_early(place)).then(|| self.absence(place, self.size(place)));
        let lacks_data_key = self.run(epoch).is_some_and(|run| run.lacks_data_key).then(|| {
            format!("the wrapped keys of {} are missing", self.access.names().log(epoch, number))
        });
        let fault = absence.flatten().or(lacks_data_key);
        fault.or_else(|| {
            let learned = self.learned();
            let own = learned.damaged.get(&place)?;
            // With a pack, the object itself is gone as planned.
            self.packs()
                .of(place)
                .map_or(Some(own), |pack| learned.lost_packs.get(&pack.name))
                .cloned()
        })
    }

    /// The first of these objects that has a [`Log::fault`].
    pub(super) fn first_fault(&self, run: &Run, numbers: Range<u64>) -> Option<u64> {
        if numbers.is_empty() || run.lacks_data_key {
            return numbers.min();
        }
        let places = (run.epoch(), numbers.start)..(run.epoch(), numbers.end);
        let learned = self.learned();
        let is_needed = |place: &&Place| {
            self.packs().of(**place).is_none_or(|pack| learned.lost_packs.contains_key(&pack.name))
        };
        let damaged = learned
            .damaged
            .range(places)
            .map(|(place, _)| place)
            .find(is_needed)
            .map(|place| place.1);
        let mut listed = numbers.start.max(run.listed_from)..damaged.unwrap_or(numbers.end);
        listed.find(|number| run.sizes.get(number).is_none_or(|size| *size == 0)).or(damaged)
    }

    /// Whether the store has a pack but does not return it.
    pub(crate) async fn is_pack_unavailable(&self, pack: &Arc<Pack>) -> Result<bool, ChainError> {
        match self.open_pack(pack).await {
            Err(error) if error.is_unavailable() => Ok(true),
            Err(error) if !error.is_loss() && self.has_data_key(pack.range.epoch) => Err(error),
            _ => Ok(false),
        }
    }

    /// Whether the objects of an epoch after the `last` readable one begin or end with an
    /// unavailable object.
    pub(crate) async fn has_unavailable_end(
        &self,
        run: &Run,
        last: Option<&LogSummary>,
    ) -> Result<bool, StoreError> {
        let unread = last.map_or(run.numbers.start, |last| last.number() + 1)..run.numbers.end;
        for number in unread.clone().min().into_iter().chain(unread.max()) {
            let name = match self.packs().of((run.epoch(), number)) {
                Some(pack) => pack.name.clone(),
                None => self.access.names().log(run.epoch(), number),
            };
            if self.access.store().is_unavailable(&name).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the store has a wrap of an epoch's data key.
    pub(crate) fn has_data_key(&self, epoch: u64) -> bool {
        self.run(epoch).is_some_and(|run| !run.lacks_data_key)
    }

    /// Whether an object of this run has no [`Log::fault`].
    pub(super) fn may_be_sound(&self, run: &Run, number: u64) -> bool {
        self.first_fault(run, number..number + 1).is_none()
    }
}
