//! Lists the log, and says which of its objects can be read.
//!
//! What was not listed at first is listed a page at a time: before a reader asks a remote store for
//! its objects, and when one of them turns out to be lost.

use super::Place;
use super::listing::{Extent, Listing, Run, list_numbers};
use super::objects::Log;
use crate::chain::{Chain, ChainError};
use crate::proto::CatalogueEntry;
use crate::store::{PAGE_OBJECTS, StoreError};
use std::ops::Range;

/// A page has the numbers from its index times this.
const PAGE: u64 = PAGE_OBJECTS as u64;

impl Log {
    /// Lists all of the log. Without one, the store is not asked.
    pub async fn list(chain: &Chain) -> Result<Log, ChainError> {
        Log::list_from(chain, (0, 0)).await
    }

    /// Lists all objects from a place on. Earlier epochs are left out.
    pub(crate) async fn list_from(chain: &Chain, first: Place) -> Result<Log, ChainError> {
        Log::listed(chain, Extent::From(first)).await
    }

    /// Lists only the end of each epoch, so the cost does not grow with the window. A lost object
    /// before that shows when it is read, as a damaged one does.
    pub async fn list_ends(chain: &Chain) -> Result<Log, ChainError> {
        Log::listed(chain, Extent::Ends(0)).await
    }

    /// Like [`Log::list_ends`], without the epochs that were replaced before a snapshot was taken.
    /// What their writers stored late is left out too, so this is not for a restore.
    pub async fn list_ends_after(chain: &Chain, base: &CatalogueEntry) -> Result<Log, ChainError> {
        let first = chain.head().log_epochs().iter().rfind(|listed| {
            listed.lineage_id == base.lineage_id && listed.after_revision <= base.revision
        });
        Log::listed(chain, Extent::Ends(first.map_or(0, |listed| listed.epoch))).await
    }

    #[crate::boxed]
    async fn listed(chain: &Chain, extent: Extent) -> Result<Log, ChainError> {
        Ok(Log::new(chain, Listing::of(chain, extent).await?))
    }

    /// Lists all that was not listed yet. What is missing there counts as [`Log::damaged`].
    pub async fn list_rest(&self) -> Result<(), ChainError> {
        for run in self.runs() {
            self.list_part(run.epoch(), run.numbers.clone()).await?;
        }
        Ok(())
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
            let sizes = list_numbers(&self.access, epoch, first..end).await?;
            let mut learned = self.learned();
            learned.pages.extend(pages.iter().map(|page| (epoch, *page)));
            for number in first..end {
                let (place, size) = ((epoch, number), sizes.get(&number).copied());
                learned.forget_other_summary(place, size);
                learned.sizes.extend(size.map(|size| (place, size)));
                learned.damaged.extend(self.absence(place, size).map(|text| (place, text)));
            }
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

    /// Why an object cannot be read, as far as that is known.
    pub(super) fn fault(&self, place @ (epoch, number): Place) -> Option<String> {
        let absence = (!self.is_early(place)).then(|| self.absence(place, self.size(place)));
        let lacks_seed = self.run(epoch).is_some_and(|run| run.lacks_seed).then(|| {
            format!("the wrapped keys of {} are missing", self.access.names().log(epoch, number))
        });
        absence.flatten().or(lacks_seed).or_else(|| self.learned().damaged.get(&place).cloned())
    }

    /// The first of these objects that has a [`Log::fault`].
    pub(super) fn first_fault(&self, run: &Run, numbers: Range<u64>) -> Option<u64> {
        if numbers.is_empty() || run.lacks_seed {
            return numbers.min();
        }
        let places = (run.epoch(), numbers.start)..(run.epoch(), numbers.end);
        let damaged = self.learned().damaged.range(places).next().map(|(place, _)| place.1);
        let mut listed = numbers.start.max(run.listed_from)..damaged.unwrap_or(numbers.end);
        listed.find(|number| run.sizes.get(number).is_none_or(|size| *size == 0)).or(damaged)
    }

    /// Whether an object of this run has no [`Log::fault`].
    pub(super) fn may_be_sound(&self, run: &Run, number: u64) -> bool {
        self.first_fault(run, number..number + 1).is_none()
    }
}
