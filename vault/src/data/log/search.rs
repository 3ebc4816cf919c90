//! Finds an object in an epoch by reading few of them.

use super::listing::Run;
use super::objects::{Log, LogSummary};
use crate::chain::ChainError;
use futures::future::try_join_all;
use std::ops::Range;
use std::sync::Arc;

/// Objects that one step of a search asks a remote store for.
const SEARCH_WIDTH: usize = 12;
/// The first steps of a search for a revision assume that etcd was written to at a steady rate.
const INTERPOLATED_STEPS: usize = 2;

/// What a search can ask of an object. The chain has it for the last object of each pack.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark {
    /// Its last revision.
    pub(crate) through: i64,
    pub(crate) sealed_ms: i64,
    pub(crate) unbroken_after: i64,
}

impl Log {
    /// The last of these objects that is neither lost nor damaged.
    pub(crate) async fn last_readable(
        &self,
        run: &Run,
        numbers: Range<u64>,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        for number in numbers.rev() {
            if self.may_be_sound(run, number)
                && let Some(last) = self.summary((run.epoch(), number)).await?
            {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// The first readable one of these objects for which `holds` is true. It must be true for all
    /// later ones too.
    pub(crate) async fn first_where(
        &self,
        run: &Run,
        numbers: Range<u64>,
        holds: &(dyn Fn(Mark) -> bool + Sync),
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        self.search(run, numbers, holds, None).await
    }

    /// The first readable one of these objects that ends above a revision.
    pub(super) async fn first_above(
        &self,
        run: &Run,
        numbers: Range<u64>,
        revision: i64,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        self.search(run, numbers, &|object| object.through > revision, Some(revision)).await
    }

    async fn search(
        &self,
        run: &Run,
        mut left: Range<u64>,
        holds: &(dyn Fn(Mark) -> bool + Sync),
        revision: Option<i64>,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        for pack in self.packs().among(run.epoch(), left.clone()) {
            let end = pack.numbers().end.min(left.end);
            if holds(pack.mark())
                && let Some(found) = self.bisect(run, left.start..end, holds, None).await?
            {
                return Ok(Some(found));
            }
            left.start = end;
        }
        self.bisect(run, left, holds, revision).await
    }

    async fn bisect(
        &self,
        run: &Run,
        mut left: Range<u64>,
        holds: &(dyn Fn(Mark) -> bool + Sync),
        revision: Option<i64>,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        let epoch = run.epoch();
        let range = (epoch, left.start)..(epoch, left.end);
        let mut probed: Vec<_> =
            self.learned().summaries.range(range).map(|(_, known)| known.clone()).collect();
        let mut found: Option<Arc<LogSummary>> = None;
        // The number and the last revision of an object before the wanted one.
        let mut low = self.packs().last_of(epoch).map_or((0, run.listed.after_revision), |pack| {
            (pack.range.last_number, pack.range.through_revision)
        });
        for step in 0.. {
            let at = probed.partition_point(|summary| !holds(summary.mark()));
            if let Some(before) = probed[..at].last() {
                (left.start, low) = (before.number() + 1, (before.number(), before.through()));
            }
            found = probed.get(at).cloned().or(found);
            left.end = found.as_ref().map_or(left.end, |found| found.number());
            let high = found.as_ref().filter(|_| step < INTERPOLATED_STEPS);
            let guess =
                high.and_then(|high| interpolate(low, (high.number(), high.through()), revision?));
            let probes = self.probes(run, left.clone(), guess);
            if probes.is_empty() {
                break;
            }
            let reads: Vec<_> =
                probes.iter().map(|number| self.summary((epoch, *number))).collect();
            probed = try_join_all(reads).await?.into_iter().flatten().collect();
        }
        Ok(found)
    }

    /// The objects to read next. What is looked for is often the first one, or in the listed end.
    fn probes(&self, run: &Run, left: Range<u64>, guess: Option<u64>) -> Vec<u64> {
        let mut near =
            Vec::from_iter(guess.into_iter().flat_map(|at| at - 1..=at.saturating_add(1)));
        near.retain(|number| left.contains(number) && self.may_be_sound(run, *number));
        if !near.is_empty() {
            return near;
        }
        let first_of = |mut part: Range<u64>| part.find(|number| self.may_be_sound(run, *number));
        let (early, late) = (left.start..run.listed_from, run.listed_from..left.end);
        if !early.is_empty()
            && let Some(late) = first_of(late)
            && let Some(early) = first_of(early)
        {
            return vec![early, late];
        }
        let Some(start) = first_of(left.clone()) else { return Vec::new() };
        // One request gives all of a pack.
        if self.pack_of((run.epoch(), start)).is_some() {
            return vec![first_of(start.midpoint(left.end)..left.end).unwrap_or(start)];
        }
        // The packer and a prune usually want the oldest object that has no pack.
        if start == run.numbers.start.max(self.packs().end_of(run.epoch())) {
            return [start].into_iter().chain(first_of(start + 1..left.end)).collect();
        }
        let width = if self.is_remote() { SEARCH_WIDTH } else { 2 };
        let step = (start..left.end).count().div_ceil(width);
        let parts = (start..left.end).step_by(step);
        parts.filter_map(|first| first_of(first..left.end.min(first + step as u64))).collect()
    }
}

/// The number of the first object above `revision`, if all between two objects have equally many
/// revisions. Those two are given by number and last revision.
fn interpolate(low: (u64, i64), high: (u64, i64), revision: i64) -> Option<u64> {
    let part = u64::try_from(revision.checked_sub(low.1)?).ok()?;
    let before =
        high.0.checked_sub(low.0)?.checked_mul(part)?.checked_div(high.1.abs_diff(low.1))?;
    Some(low.0 + before + 1)
}
