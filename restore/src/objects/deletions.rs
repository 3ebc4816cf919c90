//! Finds the deletions of objects in the cluster's present history.
//!
//! A deletion's record has no value, so there are up to three passes: one for the deletions, one
//! for the writes before them, and one through a state for the objects that were not written since.
//! The log's key indexes keep the first two to the log objects that matter.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use holdfast_kube::deletions::{Mark, Trace, is_going};
use holdfast_kube::layout::Place;
use holdfast_kube::state::Reader;
use holdfast_kube::undelete::is_unfinished;
use holdfast_vault::chain::Chain;
use holdfast_vault::log::Writes;

use super::state::Draft;
use super::{mark, object};
use crate::browse::{BrowseError, KeyChange, KeyHistory, Keys, Unknown};
use crate::point::Points;
use crate::text;

const MOST_DELETIONS: usize = 500_000;
/// The most states that are read. Each gap in the log needs another.
const MOST_STATES: usize = 48;

/// Where the search ends.
#[derive(Debug, Clone, Copy, Default)]
pub struct Since {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// A revision.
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
}

/// What a search has found.
#[derive(Debug, Default)]
pub struct Found {
    /// Each object's deletion.
    pub traces: Vec<Trace>,
    /// The periods without a log, newest first.
    gaps: Vec<Unknown>,
    /// What could not be read.
    obstacles: Vec<String>,
    /// Whether the period of the search reaches into a history that a restore has replaced.
    was_restored: bool,
}

impl Found {
    /// Why there may be more deletions from `revision` on.
    pub fn warnings(&self, revision: i64) -> Vec<String> {
        let gaps = Vec::from_iter(self.gaps.iter().filter(|it| it.last >= revision));
        let of_gaps = gaps.first().map(|Unknown { last, .. }| {
            format!(
                "the backup has only snapshots for {} up to revision {last}, so deletions in there \
                 are missing; `holdfast kube diff` compares two moments",
                text::count(gaps.len(), "period")
            )
        });
        let of_obstacles =
            self.obstacles.iter().map(|it| format!("deletions may be missing: {it}"));
        let of_restore = (self.was_restored && revision == 0).then(|| {
            "the cluster was restored, and deletions before that are not seen; name the objects, \
             or choose a moment"
                .to_owned()
        });
        of_obstacles.chain(of_restore).chain(of_gaps).collect()
    }
}

/// The deletions of each object, newest first.
type Traces = BTreeMap<Place, Vec<Trace>>;

impl<'a> Past<'a> {
    /// The present history.
    pub(super) fn lineage(&self) -> &[u8] {
        self.points.restorable.spans.last().map_or(&[], |span| &span.base.lineage_id)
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

    /// All writes of these objects.
    pub(super) fn history_of(&self, places: BTreeSet<Place>) -> KeyHistory<'a> {
        let is_one = among(places);
        self.history(move |parts| if is_one(parts) { Writes::All } else { Writes::None })
    }

    /// The next change, unless it is older than `since` or of an earlier history.
    pub(super) async fn next(
        &self,
        history: &mut KeyHistory<'_>,
        since: Since,
    ) -> Result<Option<(Place, KeyChange)>, BrowseError> {
        history.skip_before(since.time_ms);
        history.skip_below(self.lineage(), since.revision);
        let is_inside = |it: &KeyChange| {
            it.served_ms.1 >= since.time_ms && it.entry.mod_revision >= since.revision
        };
        let change = history.next().await?.filter(is_inside);
        Ok(change.and_then(|change| Some((self.reader.layout.place(&change.entry.key)?, change))))
    }

    /// The deletions among the wanted writes. Where all writes are wanted, an object that is still
    /// terminating counts too.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn deletions(
        &self,
        since: Since,
        wanted: impl Fn([&str; 3]) -> Writes + Send + Sync + 'static,
    ) -> Result<Found, BrowseError> {
        let (mut history, mut traces) = (self.history(wanted), Traces::new());
        let (mut seen, mut count, mut oldest) = (HashSet::new(), 0, i64::MAX);
        while let Some((place, change)) = self.next(&mut history, since).await? {
            let is_newest = seen.insert(place.clone());
            if change.deleted
                || is_newest && object(self.reader, &change.entry).is_ok_and(|it| is_going(&it))
            {
                let trace = Trace::new(place.clone(), mark(&change), change.deleted);
                let own = traces.entry(place).or_default();
                own.push(Trace { is_back: !own.is_empty(), ..trace });
                (count, oldest) = (count + 1, change.entry.mod_revision);
            }
            if count.max(seen.len()) > MOST_DELETIONS {
                return Err(BrowseError::TooMany(
                    "500,000 objects were changed or deleted in that time",
                ));
            }
        }
        let gaps = Vec::from_iter(
            history.unknown().iter().filter(|it| it.last >= since.revision).cloned(),
        );
        if count > 0 {
            self.follow_writes(&mut traces, oldest, &gaps).await?;
            self.follow_states(&mut traces, &gaps).await?;
        }
        let obstacles = Vec::from_iter(history.obstacles().iter().map(ToString::to_string));
        let mut spans = self.points.restorable.spans.iter();
        let was_restored = spans
            .any(|it| it.base.lineage_id != self.lineage() && it.end().time_ms >= since.time_ms);
        Ok(Found {
            traces: traces.into_values().flatten().collect(),
            gaps,
            obstacles,
            was_restored,
        })
    }

    /// Gives each trace the writes before it, back to the oldest deletion.
    async fn follow_writes(
        &self,
        traces: &mut Traces,
        oldest: i64,
        gaps: &[Unknown],
    ) -> Result<(), BrowseError> {
        let mut history = self.history_of(traces.keys().cloned().collect());
        while let Some((place, change)) =
            self.next(&mut history, Since { time_ms: 0, revision: oldest }).await?
        {
            let Some(own) = traces.get_mut(&place).filter(|_| !change.deleted) else { continue };
            let (at, read) = (mark(&change), || object(self.reader, &change.entry).ok());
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
        }
        Ok(())
    }

    /// Reads the other objects from the state before the oldest of them. That may be a terminating
    /// one again, which leads to an earlier state.
    async fn follow_states(
        &self,
        traces: &mut Traces,
        gaps: &[Unknown],
    ) -> Result<(), BrowseError> {
        let mut open = Vec::from_iter(traces.values_mut().flatten().filter(|it| !it.is_complete));
        for _ in 0..MOST_STATES {
            let Some(revision) = open.iter().map(|it| it.began.revision - 1).min() else { break };
            let (due, later): (Vec<_>, _) =
                open.into_iter().partition(|it| is_unbroken(gaps, revision, it));
            open = later;
            let Ok(selected) = self.points.at_revision(revision, Some(self.lineage())).await else {
                open.extend(due.into_iter().filter(|it| it.began.revision - 1 > revision));
                continue;
            };
            let places = Box::new(among(due.iter().map(|it| it.place.clone()).collect()));
            let draft = Draft::read(self.chain, &selected, self.reader, places).await?;
            let state = draft.finish(self.chain, &selected, self.reader)?;
            for trace in due {
                let Some(entry) = state.get(&trace.place) else { continue };
                // The state does not tell when a write was made. The next one is close to it.
                let at = Mark { revision: entry.revision(), time_ms: trace.began.time_ms };
                trace.go_back(at, entry.object().ok().as_ref(), false);
                open.extend((!trace.is_complete).then_some(trace));
            }
        }
        Ok(())
    }
}

/// Whether the vault has all revisions between this one and the beginning of a trace.
fn is_unbroken(gaps: &[Unknown], revision: i64, trace: &Trace) -> bool {
    gaps.iter().all(|gap| gap.last <= revision || gap.first >= trace.began.revision)
}

/// Tests the parts of a key.
pub(super) fn among(places: BTreeSet<Place>) -> impl Fn([&str; 3]) -> bool + Send + Sync {
    let names = HashSet::<String>::from_iter(places.iter().map(|it| it.name.clone()));
    move |[folder, namespace, name]| {
        names.contains(name) && places.contains(&Place::new(folder, namespace, name))
    }
}
