//! Finds the log objects that continue a state, across epochs, as far as no revision is missing.
//!
//! Only a few objects are read for that. Damage in the others shows when a cursor reads them, and
//! it then asks for another route.

use super::objects::{Log, LogSummary};
use super::{Mark, Place, Run, record_digest};
use crate::chain::{Chain, ChainError};
use crate::data::snapshot::SnapshotError;
use crate::data::snapshot::view::SnapshotView;
use crate::proto::CatalogueEntry;
use bytes::Bytes;
use futures::future::OptionFuture;
use futures::{StreamExt, TryStreamExt};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// A state that the log may continue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Position {
    pub(super) timeline: Bytes,
    pub(super) revision: i64,
    /// Of its last record; empty: unknown.
    pub(super) digest: Bytes,
}

/// Consecutive objects of one epoch, and the revisions that they add.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leg {
    pub(super) epoch: u64,
    pub(super) numbers: Range<u64>,
    pub(super) after: i64,
    pub(super) through: i64,
}

/// The log after a state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Route {
    pub(super) start: Position,
    pub(super) legs: Vec<Leg>,
    /// The last revision that it reaches.
    pub through: i64,
    /// It has everything that etcd had acknowledged at this time; 0: unknown.
    pub complete_ms: i64,
    /// What hides later revisions; `None`: the log ends here.
    pub obstacle: Option<Obstacle>,
}

/// Why the log goes on, but a route does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// An object is lost or damaged.
    Lost(String),
    /// The agent has missed revisions.
    Gap(String),
    /// The log has other records for this revision.
    OtherHistory(i64),
    /// The log is kept only after this revision: earlier objects have expired as planned, or the
    /// log was switched on there.
    BeginsAfter(i64),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Lost(text) | Obstacle::Gap(text) => f.write_str(text),
            Obstacle::BeginsAfter(revision) => {
                write!(f, "the log is kept only after revision {revision}")
            }
            Obstacle::OtherHistory(revision) => write!(
                f,
                "the log after it belongs to another history, with other records in revision \
                 {revision}"
            ),
        }
    }
}

impl Route {
    /// The revision that it continues.
    pub fn after(&self) -> i64 {
        self.start.revision
    }

    /// The first and the last object of each of its parts.
    pub(crate) fn ends(&self) -> impl Iterator<Item = super::Place> {
        let legs = self.legs.iter().filter(|leg| !leg.numbers.is_empty());
        legs.flat_map(|leg| [(leg.epoch, leg.numbers.start), (leg.epoch, leg.numbers.end - 1)])
    }

    /// The epochs that it passes through.
    pub fn epochs(&self) -> impl Iterator<Item = u64> {
        self.legs.iter().map(|leg| leg.epoch)
    }

    /// Whether it has this object.
    pub(crate) fn has(&self, (epoch, number): Place) -> bool {
        self.legs.iter().any(|leg| leg.epoch == epoch && leg.numbers.contains(&number))
    }
}

/// What an epoch does for a state.
enum Step {
    Continues(Leg, Arc<LogSummary>),
    Blocked(Obstacle),
    /// It ends at or before the state.
    Behind,
}

impl Log {
    /// The log that continues a snapshot.
    #[crate::boxed]
    pub async fn route(
        &self,
        chain: &Chain,
        base: &CatalogueEntry,
    ) -> Result<Route, SnapshotError> {
        // The route without the proof shows whether the snapshot must be read at all, and has the
        // same objects.
        let route = self.find(base).await?;
        if route.legs.is_empty() && route.complete_ms <= base.taken_ms {
            return Ok(route);
        }
        let digest = self.last_record_digest(chain, base).await?;
        Ok(self.route_from(Position { digest, ..route.start }).await?)
    }

    /// The route from a snapshot's revision, without the proof that it continues that snapshot.
    pub(crate) async fn find(&self, base: &CatalogueEntry) -> Result<Route, ChainError> {
        let (timeline, revision) = (base.timeline_id.clone(), base.revision);
        self.route_from(Position { timeline, revision, digest: Bytes::new() }).await
    }

    /// Like [`Log::find`], and lists all objects of the route, so that it avoids the missing ones.
    #[crate::boxed]
    pub(crate) async fn find_listed(&self, base: &CatalogueEntry) -> Result<Route, ChainError> {
        loop {
            let (route, mut has_learned) = (self.find(base).await?, false);
            for leg in &route.legs {
                has_learned |= self.list_part(leg.epoch, leg.numbers.clone()).await?;
            }
            if !has_learned {
                return Ok(route);
            }
        }
    }

    /// Empty if the snapshot has no record of its own revision, or only the one that raises it.
    pub(crate) async fn last_record_digest(
        &self,
        chain: &Chain,
        base: &CatalogueEntry,
    ) -> Result<Bytes, SnapshotError> {
        if let Some(known) = self.learned().snapshots.get(&base.number) {
            return Ok(known.clone());
        }
        let view = SnapshotView::open(chain, base.number).await?;
        let last = view.last_records(&self.access, 1).await?.pop();
        let last = last.filter(|record| !record.value.is_empty());
        let digest = last.map(|record| record_digest(&record.value)).unwrap_or_default();
        self.learned().snapshots.insert(base.number, digest.clone());
        Ok(digest)
    }

    #[crate::boxed]
    pub(super) async fn route_from(&self, start: Position) -> Result<Route, ChainError> {
        let runs: Vec<&Run> = self.runs_of(&start.timeline).collect();
        // Of a long window, most epochs have ended before the start, and the chain shows that.
        let last = |(age, run): (usize, &'_ &Run)| {
            let pack = self.packs().last_of(run.epoch()).filter(|_| age > 0);
            let is_behind = pack.is_some_and(|pack| {
                pack.numbers().end == run.numbers.end
                    && pack.range.through_revision < start.revision
            });
            if is_behind { 0..0 } else { run.numbers.clone() }
        };
        let numbers = Vec::from_iter(runs.iter().enumerate().map(last));
        let ends: Vec<_> = runs
            .iter()
            .zip(numbers)
            .map(|(run, numbers)| self.read_ends(run, numbers, start.revision))
            .collect();
        let ends: Vec<_> = futures::stream::iter(ends).buffered(32).try_collect().await?;
        let (mut at, mut route) = (start.clone(), Route::default());
        'legs: loop {
            route.obstacle = None;
            for (run, end) in runs.iter().zip(&ends) {
                match self.step(run, end.as_deref(), &at).await? {
                    Step::Continues(leg, last) => {
                        (at.revision, at.digest) =
                            (leg.through, last.message.last_record_digest.clone());
                        route.complete_ms = last.message.complete_ms;
                        route.legs.push(leg);
                        continue 'legs;
                    }
                    // The oldest epoch that is blocked is the nearest to the cause.
                    Step::Blocked(obstacle) => route.obstacle = Some(obstacle),
                    Step::Behind => {}
                }
            }
            break;
        }
        // Objects without revisions show that nothing was written since.
        let idle = ends.iter().flatten().find(|end| {
            end.through() == at.revision && agree(&end.message.last_record_digest, &at.digest)
        });
        route.complete_ms = idle.map_or(route.complete_ms, |end| end.message.complete_ms);
        if let Some((run, end)) =
            runs.first().zip(ends.first()).filter(|_| route.obstacle.is_none())
        {
            let next = end.as_ref().map_or(run.numbers.start, |end| end.number() + 1);
            let reached = end.as_ref().map_or(run.listed.after_revision, |end| end.through());
            let is_needed =
                next < run.numbers.end && (reached >= at.revision || run.reached > at.revision);
            route.obstacle =
                self.fault((run.epoch(), next)).filter(|_| is_needed).map(Obstacle::Lost);
        }
        let unlisted = || self.unlisted_after(&start.timeline, at.revision).map(Obstacle::Lost);
        route.obstacle = route.obstacle.or_else(unlisted);
        Ok(Route { start, through: at.revision, ..route })
    }

    /// The last readable one of these objects. A route from `revision` enters a later epoch at its
    /// beginning, so a remote store is asked for that at the same time.
    async fn read_ends(
        &self,
        run: &Run,
        numbers: Range<u64>,
        revision: i64,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        let is_entered =
            self.is_remote() && run.listed.after_revision >= revision && !numbers.is_empty();
        let first = is_entered.then(|| self.summary((run.epoch(), numbers.start)));
        futures::join!(self.last_readable(run, numbers), OptionFuture::from(first)).0
    }

    async fn step(
        &self,
        run: &Run,
        end: Option<&LogSummary>,
        at: &Position,
    ) -> Result<Step, ChainError> {
        let (epoch, reached) = (run.epoch(), at.revision);
        let missing =
            |last: i64| format!("revisions {} to {last} are missing in the log", reached + 1);
        let after = run.listed.after_revision;
        if after > reached {
            if self.runs_of(&at.timeline).any(|other| other.epoch() < epoch) {
                return Ok(Step::Blocked(Obstacle::Lost(missing(after))));
            }
            let first = self.summary((epoch, run.numbers.start)).await?;
            let after = first.map_or(after, |first| first.message.after_revision);
            return Ok(Step::Blocked(Obstacle::BeginsAfter(after)));
        }
        if end.is_none_or(|end| end.through() <= reached) {
            return Ok(Step::Behind);
        }
        let Some(first) = self.first_above(run, run.numbers.clone(), reached).await? else {
            return Ok(Step::Behind);
        };
        if first.message.after_revision > reached {
            let text = missing(first.message.after_revision);
            let before = Some(first.number() - 1).filter(|before| *before >= run.numbers.start);
            return Ok(Step::Blocked(match &first.message.gap {
                Some(gap) if gap.after_revision <= reached => {
                    Obstacle::Gap(format!("{text}: {}", gap.reason))
                }
                _ if before.is_none() && run.listed.first_number > 1 => {
                    Obstacle::BeginsAfter(first.message.after_revision)
                }
                _ => match before.and_then(|before| self.fault((epoch, before))) {
                    Some(fault) => Obstacle::Lost(format!("{text}: {fault}")),
                    None => Obstacle::Gap(text),
                },
            }));
        }
        if !at.digest.is_empty() && !agree(&self.digest_at(&first, reached).await?, &at.digest) {
            return Ok(Step::Blocked(Obstacle::OtherHistory(reached)));
        }
        let hole = self.first_fault(run, first.number() + 1..run.numbers.end);
        let mut numbers = first.number()..hole.unwrap_or(run.numbers.end);
        let mut last = self.last_readable(run, numbers.clone()).await?;
        let is_after_gap = |object: Mark| object.unbroken_after > reached;
        if last.as_ref().is_some_and(|last| is_after_gap(last.mark())) {
            let gap = self.first_where(run, numbers.clone(), &is_after_gap).await?;
            numbers.end = gap.map_or(numbers.end, |gap| gap.number());
            last = self.last_readable(run, numbers.clone()).await?;
        }
        let mut last = last.unwrap_or(first);
        // A writer that was paused has received late what its successor has with the right times.
        let late = reached + 1..last.message.late_through.min(last.through());
        if let Some(takeover) = self.takeover_among(run, &late) {
            last = self.first_above(run, numbers.clone(), takeover - 1).await?.unwrap_or(last);
        }
        numbers.end = last.number() + 1;
        Ok(Step::Continues(Leg { epoch, numbers, after: reached, through: last.through() }, last))
    }

    /// The lowest of these revisions after which a later epoch of the same timeline begins.
    fn takeover_among(&self, run: &Run, revisions: &Range<i64>) -> Option<i64> {
        let later =
            self.runs_of(&run.listed.timeline_id).filter(|other| other.epoch() > run.epoch());
        later.map(|other| other.listed.after_revision).filter(|at| revisions.contains(at)).min()
    }

    /// The digest of the last record of `revision` in the history of an object that contains that
    /// revision or begins after it; empty: unknown.
    async fn digest_at(&self, object: &LogSummary, revision: i64) -> Result<Bytes, ChainError> {
        let (epoch, number) = (object.position.epoch, object.number());
        if object.message.after_revision < revision {
            let (_, records) = self.read_records((epoch, number)).await?;
            let last = records.iter().rfind(|record| record.revision.0 == revision);
            return Ok(last.map(|record| record_digest(&record.value)).unwrap_or_default());
        }
        if !object.message.after_record_digest.is_empty() {
            return Ok(object.message.after_record_digest.clone());
        }
        let before = self.summary((epoch, number - 1)).await?;
        let before = before.filter(|before| before.through() == revision);
        Ok(before.map(|before| before.message.last_record_digest.clone()).unwrap_or_default())
    }

    /// For each epoch whose last objects are lost although no number is missing: the first of
    /// them, and the revisions that the next epoch shows to be missing.
    pub(crate) async fn lost_ends(
        &self,
        chain: &Chain,
    ) -> Result<Vec<(Place, String)>, ChainError> {
        let mut lost = Vec::new();
        // A chain with a gap does not know its packs, which may hold these objects.
        if chain.head().packs_log && !chain.gaps().is_empty() {
            return Ok(lost);
        }
        for runs in self.runs().chunk_by(|a, b| a.listed.timeline_id == b.listed.timeline_id) {
            let mut reached = 0;
            for (run, next) in runs.iter().zip(&runs[1..]) {
                let end = self.last_readable(run, run.numbers.clone()).await?;
                let after = next.listed.after_revision;
                reached = end
                    .as_ref()
                    .map_or(run.listed.after_revision, |end| end.through())
                    .max(reached);
                let is_reported = end.as_ref().map_or(run.numbers.start, |end| end.number() + 1)
                    < run.numbers.end;
                // After an epoch without any object, the next one begins at the newest snapshot.
                let follows_snapshot = end.is_none()
                    && chain.catalogue().entries().any(|entry| {
                        entry.number < next.listed.since_number && entry.revision >= after
                    });
                if reached < after && !is_reported && !follows_snapshot {
                    let text =
                        format!("it is missing, and with it revisions {} to {after}", reached + 1);
                    lost.push(((run.epoch(), run.numbers.end), text));
                }
            }
        }
        Ok(lost)
    }
}

/// Whether nothing shows that two digests belong to different records.
fn agree(a: &Bytes, b: &Bytes) -> bool {
    a.is_empty() || b.is_empty() || a == b
}
