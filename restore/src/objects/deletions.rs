//! Finds the deletions of objects in all histories of the cluster that the vault has.
//!
//! A deletion's record has no value, so there are up to three passes: one for the deletions, one
//! for the writes before them, and one through a state for the objects that were not written since.
//! The log's key indexes keep the first two to the log objects that matter.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use holdfast_kube::State;
use holdfast_kube::deletions::{Mark, Trace, is_going, merge};
use holdfast_kube::layout::Place;
use holdfast_kube::print::title;
use holdfast_kube::state::Reader;
use holdfast_kube::undelete::is_unfinished;
use holdfast_vault::chain::Chain;
use holdfast_vault::log::Writes;
use holdfast_vault::restorable::RecoveryPoint;

use super::breaks::Break;
use super::object;
use super::state::{among, read_places};
use crate::read::browse::{BrowseError, KeyChange, KeyHistory, Keys, Unknown};
use crate::read::point::{PointError, Points};
use crate::read::select::Selected;
use crate::support::text;

const MOST_DELETIONS: usize = 500_000;
/// The most states that are read for one purpose. Each gap in the log needs another.
const MOST_STATES: usize = 48;
/// The most damaged parts that are named.
const MOST_DAMAGED: usize = 20;

/// Where the search ends.
#[derive(Debug, Clone, Copy, Default)]
pub struct Since {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// A revision, in each history.
    pub revision: i64,
}

/// Reads the history of objects.
pub struct Past<'a> {
    /// The vault.
    pub chain: &'a Chain,
    /// What it holds.
    pub points: &'a Points<'a>,
    /// What reads its values.
    pub reader: &'a Reader,
    /// The parts of the vault that any search so far could not read.
    damage: Mutex<BTreeSet<String>>,
}

/// What a search has found.
#[derive(Debug, Default)]
pub struct Found {
    /// Each object's deletion.
    pub traces: Vec<Trace>,
    /// The end of each gap in the log, newest first.
    gaps: Vec<Mark>,
    /// Other reasons why deletions may be missing, each up to a write. [`Past`] knows of damage.
    doubts: Vec<(Mark, String)>,
}

impl Found {
    /// Why there may be more deletions from this write on.
    pub fn warnings(&self, from: Mark) -> Vec<String> {
        let gaps = Vec::from_iter(self.gaps.iter().filter(|it| **it >= from));
        let of_gaps = gaps.first().map(|last| {
            format!(
                "the backup has only snapshots for {} up to revision {}, and knows nothing of \
                 objects that came and went in there",
                text::count(gaps.len(), "period"),
                last.revision
            )
        });
        of_gaps.into_iter().chain(self.doubts(from)).collect()
    }

    /// The same, other than gaps.
    pub(super) fn doubts(&self, from: Mark) -> Vec<String> {
        self.doubts.iter().filter(|it| it.0 >= from).map(|it| it.1.clone()).collect()
    }
}

/// The deletions of each object, newest first.
type Traces = BTreeMap<Place, Vec<Trace>>;

/// Chooses writes by folder, namespace and name.
pub(super) type Wanted = Arc<dyn Fn([&str; 3]) -> Writes + Send + Sync>;

impl<'a> Past<'a> {
    /// Nothing is read yet.
    pub fn new(chain: &'a Chain, points: &'a Points<'a>, reader: &'a Reader) -> Past<'a> {
        Past { chain, points, reader, damage: Mutex::default() }
    }

    /// A warning for each damaged part that was met.
    pub fn damage(&self) -> Vec<String> {
        let all = self.damage.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().map(|it| format!("changes may be missing: {it}")).collect()
    }

    /// The next change. All histories are read with this, so that no damage goes untold.
    pub(super) async fn step(
        &self,
        history: &mut KeyHistory<'_>,
    ) -> Result<Option<KeyChange>, BrowseError> {
        let change = history.next().await;
        self.note_damage(history.obstacles());
        change
    }

    pub(super) fn note_damage(&self, obstacles: &[String]) {
        let mut damage = self.damage.lock().unwrap_or_else(PoisonError::into_inner);
        let room = MOST_DAMAGED.saturating_sub(damage.len());
        damage.extend(obstacles.iter().take(room).cloned());
    }

    /// The ids of the histories, oldest first.
    pub(super) fn lineages(&self) -> Vec<&'a [u8]> {
        let spans = self.points.restorable.spans.iter();
        let mut all = Vec::from_iter(spans.map(|span| &span.base.lineage_id[..]));
        all.dedup();
        all
    }

    pub(super) fn lineage(&self, history: usize) -> &'a [u8] {
        self.lineages().get(history).copied().unwrap_or_default()
    }

    pub(super) fn mark_in(&self, lineage: &[u8], revision: i64, time_ms: Option<i64>) -> Mark {
        let history = self.lineages().iter().rposition(|it| *it == lineage).unwrap_or(0);
        Mark::new(history, revision, time_ms)
    }

    pub(super) fn mark(&self, change: &KeyChange) -> Mark {
        let mark = self.mark_in(&change.lineage, change.entry.mod_revision, change.time_ms);
        Mark { served_ms: change.served_ms, ..mark }
    }

    /// The last write that a state has.
    pub fn mark_of(&self, state: &Selected) -> Mark {
        let entry = self.chain.catalogue().get(state.number);
        let revision = state.revision(entry.map_or(0, |it| it.revision));
        self.mark_in(entry.map_or(&[][..], |it| &it.lineage_id), revision, None)
    }

    /// The options that choose the state after a write. A later history may have its revision too.
    pub fn options_for(&self, write: Mark) -> Vec<String> {
        let (spans, lineage) = (&self.points.restorable.spans, self.lineage(write.history));
        let newest = spans.iter().rfind(|it| it.base.lineage_id == lineage);
        let earlier = newest.filter(|it| spans.last() != Some(it));
        let snapshot = earlier.map(|it| ["--snapshot".to_owned(), it.base.number.to_string()]);
        let revision = ["--revision".to_owned(), write.revision.to_string()];
        [revision].into_iter().chain(snapshot).flatten().collect()
    }

    pub(super) async fn state_before(&self, write: Mark) -> Result<Selected, PointError> {
        self.points.at_revision(write.revision - 1, Some(self.lineage(write.history))).await
    }

    pub(super) async fn read_among(
        &self,
        selected: &Selected,
        places: BTreeSet<Place>,
    ) -> Result<State, BrowseError> {
        read_places(self.chain, selected, self.reader, places).await
    }

    /// The writes that `wanted` chooses by folder, namespace and name.
    pub(super) fn history(
        &self,
        wanted: impl Fn([&str; 3]) -> Writes + Send + Sync + 'static,
    ) -> KeyHistory<'a> {
        let layout = self.reader.layout.clone();
        let filter = Arc::new(move |key: &[u8]| layout.parts(key).map_or(Writes::None, &wanted));
        KeyHistory::new(self.chain, &self.points.restorable, Keys::Chosen(filter)).with_values()
    }

    /// The next change in one lineage, unless it is older than `since`.
    pub(super) async fn next(
        &self,
        history: &mut KeyHistory<'_>,
        lineage: &[u8],
        since: Since,
    ) -> Result<Option<(Place, KeyChange)>, BrowseError> {
        history.skip_before(since.time_ms);
        history.skip_below(lineage, since.revision);
        history.read_ahead(RecoveryPoint { revision: since.revision, time_ms: since.time_ms });

        let is_inside = |it: &KeyChange| {
            it.served_ms.1 >= since.time_ms && it.entry.mod_revision >= since.revision
        };
        let change = self.step(history).await?.filter(is_inside);
        Ok(change.and_then(|change| Some((self.reader.layout.place(&change.entry.key)?, change))))
    }

    /// The deletions among the wanted writes. Where all writes are wanted, an object that is still
    /// terminating counts too. Breaks before a deletion that `is_enough` are not looked into.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn deletions(
        &self,
        since: Since,
        wanted: impl Fn([&str; 3]) -> Writes + Send + Sync + 'static,
        is_enough: impl Fn(&Trace) -> bool,
    ) -> Result<Found, PointError> {
        let wanted: Wanted = Arc::new(wanted);
        let (mut found, mut traces) = (Found::default(), Traces::new());
        for history in (0..self.lineages().len()).rev() {
            for (place, own) in self.recorded(history, since, &wanted, &mut found).await? {
                traces.entry(place).or_default().extend(own);
            }
        }
        let breaks = self.breaks(since);
        let mut enough =
            traces.values().flatten().filter(|it| is_enough(it)).map(|it| it.began).max();
        for (count, one) in breaks.iter().enumerate() {
            found.gaps.extend(one.last_lacking);
            if enough.is_some_and(|it| it >= one.from) {
                continue;
            }
            let doubt = |why: String| (one.to, format!("deletions may be missing: {why}"));
            if count >= MOST_STATES {
                let why = format!("only the last {MOST_STATES} gaps in the log were looked into");
                found.doubts.extend((count == MOST_STATES).then(|| doubt(why)));
                continue;
            }
            match self.gone_in(one, &wanted).await {
                Ok((gone, unreadable)) => {
                    found.doubts.extend(unreadable.map(|it| {
                        doubt(format!("{} has changed in a gap and cannot be read", title(&it)))
                    }));
                    enough = enough.max(gone.iter().any(&is_enough).then_some(one.from));
                    self.add_unseen(&mut traces, gone, one).await?;
                }
                Err(error) => found.doubts.push(doubt(error.to_string())),
            }
        }
        found.traces = self.merged(traces, breaks.first()).await?;
        Ok(found)
    }

    /// Adds the objects that have gone in a break, unless the snapshot after it tells how.
    async fn add_unseen(
        &self,
        traces: &mut Traces,
        mut gone: Vec<Trace>,
        Break { from, to, .. }: &Break,
    ) -> Result<(), BrowseError> {
        let is_inside = |it: &Trace| (*from..=*to).contains(&it.ended);
        gone.retain(|trace| {
            let Some(own) = traces.get_mut(&trace.place) else { return true };
            own.retain(|it| !is_inside(it) || it.is_complete);
            let is_same = |it: &Trace| it.uid().zip(trace.uid()).is_none_or(|(a, b)| a == b);
            !own.iter().any(|it| is_inside(it) && is_same(it))
        });
        self.follow_states(gone.iter_mut().collect(), &[], None).await?;
        for trace in gone {
            traces.entry(trace.place.clone()).or_default().push(trace);
        }
        check_count(traces.len())
    }

    /// After a break, only the newest state tells whether an object is back.
    async fn merged(&self, traces: Traces, last: Option<&Break>) -> Result<Vec<Trace>, PointError> {
        let is_before =
            |own: &[Trace]| last.is_some_and(|last| own.iter().all(|it| it.ended <= last.from));
        let before =
            BTreeSet::from_iter(traces.iter().filter(|it| is_before(it.1)).map(|it| it.0.clone()));
        let newest = match before.is_empty() {
            true => None,
            false => Some(self.read_among(&self.points.newest().await?, before).await?),
        };
        let merged = traces.into_iter().flat_map(|(place, own)| {
            let newest = newest.as_ref().filter(|_| is_before(&own));
            merge(own, newest.map(|state| state.get(&place).map(|it| it.object().ok())))
        });
        Ok(merged.collect())
    }

    /// The deletions of which one history has writes.
    async fn recorded(
        &self,
        number: usize,
        since: Since,
        wanted: &Wanted,
        found: &mut Found,
    ) -> Result<Traces, BrowseError> {
        let (lineage, wanted) = (self.lineage(number), Arc::clone(wanted));
        let (mut history, mut traces) = (self.history(move |parts| wanted(parts)), Traces::new());
        let (mut seen, mut count, mut oldest) = (HashSet::new(), 0, i64::MAX);
        while let Some((place, change)) = self.next(&mut history, lineage, since).await? {
            let is_newest = seen.insert(place.clone());
            let is_going = || object(self.reader, &change.entry).is_ok_and(|it| is_going(&it));
            if change.deleted || is_newest && is_going() {
                let trace = Trace::new(place.clone(), self.mark(&change), change.deleted);
                let own = traces.entry(place).or_default();
                own.push(Trace { is_back: !own.is_empty(), ..trace });
                (count, oldest) = (count + 1, change.entry.mod_revision);
            } else if traces.contains_key(&place) && is_going() {
                oldest = change.entry.mod_revision;
            }
            check_count(count.max(seen.len()))?;
        }
        let gaps = Vec::from_iter(
            history.unknown().iter().filter(|it| it.last >= since.revision).cloned(),
        );
        if count > 0 {
            // The oldest deletion needs this state in any case, so it is read meanwhile.
            let places = traces.keys().cloned().collect();
            let first = async {
                let selected = self.state_before(self.mark_in(lineage, oldest, None)).await.ok()?;
                self.read_among(&selected, places).await.ok()
            };
            let (followed, first) =
                futures::join!(self.follow_writes(&mut traces, (lineage, oldest), &gaps), first);
            followed?;
            self.follow_states(traces.values_mut().flatten().collect(), &gaps, first).await?;
        }

        let first = self.points.restorable.spans.first().map_or(0, |it| it.base.revision);
        if let Some(gap) = gaps.last().filter(|it| number == 0 && it.last < first) {
            let text = format!(
                "the backup begins with revision {}, and knows no deletion before it",
                gap.last + 1
            );
            found.doubts.push((self.mark_in(lineage, gap.last, None), text));
        }
        Ok(traces)
    }

    /// Gives each trace the writes before it, back to the oldest deletion. The earlier writes of
    /// an object whose traces are complete are not fetched.
    async fn follow_writes(
        &self,
        traces: &mut Traces,
        (lineage, oldest): (&[u8], i64),
        gaps: &[Unknown],
    ) -> Result<(), BrowseError> {
        let open = Arc::new(Mutex::new(HashSet::<Place>::from_iter(traces.keys().cloned())));
        let (is_one, shared) = (among(traces.keys().cloned().collect()), Arc::clone(&open));
        let mut history = self.history(move |parts @ [folder, namespace, name]| {
            let open = || shared.lock().unwrap_or_else(PoisonError::into_inner);
            match is_one(parts) && open().contains(&Place::new(folder, namespace, name)) {
                true => Writes::All,
                false => Writes::None,
            }
        });
        while let Some((place, change)) =
            self.next(&mut history, lineage, Since { time_ms: 0, revision: oldest }).await?
        {
            let Some(own) = traces.get_mut(&place).filter(|_| !change.deleted) else { continue };
            let (at, read) = (self.mark(&change), || object(self.reader, &change.entry).ok());
            match own.iter().rposition(|it| it.ended >= at) {
                Some(next)
                    if !own[next].is_complete && is_unbroken(gaps, at.revision, &own[next]) =>
                {
                    own[next].go_back(at, read().as_ref(), change.entry.version == 1);
                }
                None if !own[0].is_back => {
                    own[0].is_back = !read().is_some_and(|it| is_unfinished(&it));
                }
                _ => {}
            }
            if own.last().is_some_and(|oldest| oldest.is_complete) {
                open.lock().unwrap_or_else(PoisonError::into_inner).remove(&place);
            }
        }
        Ok(())
    }

    /// Reads the other objects from the state before the oldest of them. That may be a terminating
    /// one again, which leads to an earlier state. `first` is an earlier one that was read already.
    async fn follow_states(
        &self,
        mut open: Vec<&mut Trace>,
        gaps: &[Unknown],
        mut first: Option<State>,
    ) -> Result<(), BrowseError> {
        open.retain(|it| !it.is_complete);
        for _ in 0..MOST_STATES {
            let Some(oldest) = open.iter().map(|it| it.began).min() else { break };
            let revision = first.as_ref().map_or(oldest.revision - 1, |it| it.revision);
            let (due, later): (Vec<_>, _) =
                open.into_iter().partition(|it| is_unbroken(gaps, revision, it));
            open = later;
            let state = if let Some(state) = first.take() {
                state
            } else if let Ok(selected) = self.state_before(oldest).await {
                self.read_among(&selected, due.iter().map(|it| it.place.clone()).collect()).await?
            } else {
                open.extend(due.into_iter().filter(|it| it.began.revision - 1 > revision));
                continue;
            };
            for trace in due {
                let Some(entry) = state.get(&trace.place) else { continue };
                // The state does not tell when a write was made. The next one is close to it.
                let at = Mark { revision: entry.revision(), ..trace.began };
                trace.go_back(at, entry.object().ok().as_ref(), false);
                open.extend((!trace.is_complete).then_some(trace));
            }
        }
        Ok(())
    }
}

fn check_count(count: usize) -> Result<(), BrowseError> {
    let many = BrowseError::TooMany("500,000 objects were changed or deleted in that time");
    (count <= MOST_DELETIONS).then_some(()).ok_or(many)
}

/// Whether the vault has all revisions between this one and the beginning of a trace.
fn is_unbroken(gaps: &[Unknown], revision: i64, trace: &Trace) -> bool {
    gaps.iter().all(|gap| gap.last <= revision || gap.first >= trace.began.revision)
}
