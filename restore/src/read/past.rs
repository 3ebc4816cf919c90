//! Reads the deletions in a vault into a [`Timeline`], in all histories of the cluster.
//!
//! A deletion's record has no value. So one pass finds the deletions, the newest state adds what is
//! still terminating, `breaks` adds what went where there is no log, and `follow` finds the last
//! version of each. The log's key indexes keep each pass to the log objects that matter.

mod breaks;
mod follow;
mod versions;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashSet};

use holdfast_kube::Lifecycle;
use holdfast_kube::deletions::{Breaks, Mark, Pause, Period, Timeline, Trace};
use holdfast_kube::layout::{CLAIMS, VOLUMES};
use holdfast_kube::state::Reader;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::chain::Chain;
use holdfast_vault::log::Writes;
use holdfast_vault::restorable::RecoveryPoint;

use versions::Values;
pub use versions::Wanted;
pub(crate) use versions::first_word;

use crate::read::browse::{BrowseError, KeyChange, KeyHistory, KeyIndex, Keys, changes_hidden};
use crate::read::point::{PointError, Points};
use crate::read::select::Selected;
use crate::support::text;

const MAX_DELETIONS: usize = 1_000_000;
/// The most damaged parts that are named.
const MAX_DAMAGED: usize = 20;
/// How far a search looks back at first. It bounds the cost, and decides nothing.
const FIRST_REACH_MS: i64 = 3 * Pause::NEARBY.ms;

/// The part of the vault that is searched.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    /// The times. Later deletions may be found too.
    pub period: Period,
    /// Whether the states around each break are compared. Otherwise only writes show deletions.
    pub compares_states: bool,
}

/// A newest state of this age is not taken for that of the running cluster.
pub const STALE_MS: i64 = 60_000;

/// Reads the history of keys or objects.
pub struct Past<'a> {
    /// The vault.
    pub chain: &'a Chain,
    /// What it holds.
    pub points: &'a Points<'a>,
    /// Where it lacks writes.
    pub breaks: Breaks,
    values: Values,
    needs_terminating: bool,
    /// The ids of the histories, oldest first.
    timelines: Vec<&'a [u8]>,
    /// The parts of the vault that any search so far could not read.
    damage: RefCell<BTreeSet<String>>,
    /// What stands against the states that it has read.
    of_states: RefCell<Vec<Caveat>>,
    /// Set if a search has looked only into so many gaps.
    gap_limit: Cell<Option<usize>>,
}

impl Window {
    /// All from this time on.
    pub fn since(since_ms: i64) -> Window {
        Window { period: Period { since_ms, ..Period::ALWAYS }, compares_states: true }
    }

    /// All in a period and shortly after it.
    pub fn around(period: Period) -> Window {
        let until_ms = period.until_ms.saturating_add(Pause::NEARBY.ms);
        Window { period: Period { until_ms, ..period }, compares_states: true }
    }
}

impl<'a> Past<'a> {
    /// With a reader, values are read as Kubernetes objects.
    pub fn new(chain: &'a Chain, points: &'a Points<'a>, reader: Option<&Reader>) -> Past<'a> {
        let spans = &points.restorable.spans;
        let mut timelines = Vec::from_iter(spans.iter().map(|span| &span.base.timeline_id[..]));
        timelines.dedup();
        let (values, breaks) = (Values(reader.cloned()), breaks::find(spans));
        Past {
            chain,
            points,
            breaks,
            values,
            needs_terminating: true,
            timelines,
            damage: RefCell::default(),
            of_states: RefCell::default(),
            gap_limit: Cell::default(),
        }
    }

    /// For a caller who looks only at keys that are gone. If none is, no state has to be read.
    #[must_use]
    pub fn only_gone(self) -> Past<'a> {
        Past { needs_terminating: false, ..self }
    }

    /// A warning for each part that could not be read.
    pub fn damage(&self) -> Vec<String> {
        let parts = self.damage.borrow().clone().into_iter().chain(self.cut_short());
        parts.map(|part| changes_hidden(&part).text().to_owned()).collect()
    }

    /// Says if a search has left old gaps out.
    pub(crate) fn cut_short(&self) -> Option<String> {
        let limit = self.gap_limit.get()?;
        Some(format!("only the last {limit} gaps in the log were looked into"))
    }

    /// What the searches so far may have missed, apart from [`Past::gaps`].
    pub fn caveats(&self) -> Vec<Caveat> {
        let (parts, states) = (self.damage.borrow(), self.of_states.borrow());
        let states = states.iter().filter(|caveat| !parts.contains(caveat.text())).cloned();
        let cut = self.cut_short().map(|text| Caveat::new(Kind::SnapshotsOnly, text));
        parts.iter().map(|part| changes_hidden(part)).chain(states).chain(cut).collect()
    }

    /// Keeps the doubts of a state for [`Past::caveats`]. Its notes are about choosing it.
    fn keep(&self, state: &Noted<Selected>) -> Selected {
        let mut kept = self.of_states.borrow_mut();
        for caveat in state.caveats() {
            if !caveat.is_note() && !kept.contains(caveat) {
                kept.push(caveat.clone());
            }
        }
        state.peek().clone()
    }

    /// The newest state.
    pub(crate) async fn newest(&self) -> Result<Selected, PointError> {
        Ok(self.keep(&self.points.newest().await?))
    }

    fn note_damage(&self, obstacles: &[String]) {
        let mut damage = self.damage.borrow_mut();
        let room = MAX_DAMAGED.saturating_sub(damage.len());
        damage.extend(obstacles.iter().take(room).cloned());
    }

    /// The write after the newest state, with that state's time.
    pub fn end(&self) -> Mark {
        let end = self.points.restorable.spans.last().map(|span| span.end());
        let (revision, time_ms) = end.map_or((0, 0), |end| (end.revision, end.time_ms));
        Mark::new(self.timelines.len().saturating_sub(1), revision + 1, Some(time_ms))
    }

    /// Where a search for the last deletion begins.
    pub(crate) fn newest_window(&self) -> Window {
        Window::since(self.end().served.since_ms)
    }

    /// The time of the last snapshot before a revision.
    pub(crate) fn time_before(&self, revision: i64) -> Option<i64> {
        let mut snapshots = self.chain.catalogue().entries().rev();
        snapshots.find(|entry| entry.revision < revision).map(|entry| entry.time_ms)
    }

    /// The id of the history of a write.
    pub(crate) fn timeline_id(&self, write: Mark) -> &'a [u8] {
        self.timelines.get(write.history).copied().unwrap_or_default()
    }

    /// The number of the history with this id.
    pub fn history_of(&self, timeline: &[u8]) -> usize {
        self.timelines.iter().rposition(|own| *own == timeline).unwrap_or(0)
    }

    /// The write after a state, with that state's time.
    pub fn mark_after(&self, state: &Selected) -> Mark {
        let Some(entry) = self.chain.catalogue().get(state.number) else { return Mark::default() };
        let time_ms = state.log.as_ref().map_or(entry.moment_ms(), |tail| tail.time_ms);
        let revision = state.revision(entry.revision) + 1;
        Mark::new(self.history_of(&entry.timeline_id), revision, Some(time_ms))
    }

    /// The write with this revision that follows `first` most closely: in the same history if that
    /// reaches so far, and otherwise after a restore.
    pub(crate) fn mark_from(&self, first: Mark, revision: i64) -> Option<Mark> {
        let (spans, newest) = (&self.points.restorable.spans, self.end().history);
        let mut marks = (first.history..=newest).map(|history| Mark::new(history, revision, None));
        marks.find(|mark| {
            let mut own =
                spans.iter().filter(|span| span.base.timeline_id == self.timeline_id(*mark));
            *mark >= first
                && (mark.history == newest || own.any(|span| span.end().revision >= revision))
        })
    }

    /// The options that choose the state before a write.
    pub(crate) fn options_before(&self, write: Mark) -> Vec<String> {
        [revision_before(write), self.earlier_history_options(write)].concat()
    }

    /// The options that name the history of a write, if a later one may have its revision too.
    pub fn earlier_history_options(&self, write: Mark) -> Vec<String> {
        let last = self.points.restorable.spans.last().map(|span| span.base.number);
        if self.snapshot_of(write) == last { Vec::new() } else { self.history_options(write) }
    }

    /// Like [`Past::options_before`], but they also name the history while it is the newest.
    pub(crate) fn pinned_before(&self, write: Mark) -> Vec<String> {
        [revision_before(write), self.history_options(write)].concat()
    }

    /// The options that name the history of a write.
    pub fn history_options(&self, write: Mark) -> Vec<String> {
        let number = self.snapshot_of(write).into_iter();
        number.flat_map(|number| ["--snapshot".to_owned(), number.to_string()]).collect()
    }

    /// A snapshot that names the history of a write: the base of its last span.
    pub fn snapshot_of(&self, write: Mark) -> Option<u64> {
        let mut bases = self.points.restorable.spans.iter().map(|span| &span.base);
        bases.rfind(|base| base.timeline_id == self.timeline_id(write)).map(|base| base.number)
    }

    /// The state before a write or, if the log is damaged, the last one before the damage.
    pub(crate) async fn state_before(&self, write: Mark) -> Result<Selected, PointError> {
        let (revision, timeline) = (write.revision - 1, Some(self.timeline_id(write)));
        let state = match self.points.at_revision(revision, timeline).await {
            Err(PointError::Unreached { reached, obstacle: Some(obstacle), .. })
                if reached < revision =>
            {
                self.note_damage(&[obstacle]);
                self.points.at_revision(reached, timeline).await
            }
            found => found,
        };
        Ok(self.keep(&state?))
    }

    /// The writes of some keys from a time on, newest first.
    pub(crate) fn history(&self, keys: Keys, since_ms: i64) -> KeyHistory<'a> {
        let mut history = KeyHistory::new(self.chain, &self.points.restorable, keys);
        history.skip_before(since_ms);
        if self.values.0.is_some() { history.with_values() } else { history }
    }

    /// The next change from a time on. All histories are read with this, so that no damage goes
    /// untold.
    pub(crate) async fn next(
        &self,
        history: &mut KeyHistory<'_>,
        since_ms: i64,
    ) -> Result<Option<(Mark, KeyChange)>, BrowseError> {
        history.read_ahead(RecoveryPoint { revision: 0, time_ms: since_ms });
        let change = history.next().await;
        self.note_damage(history.obstacles());
        Ok(change?.filter(|change| change.served_ms.1 >= since_ms).map(|change| {
            let (history, (since_ms, until_ms)) =
                (self.history_of(&change.timeline), change.served_ms);
            let mark = Mark::new(history, change.entry.mod_revision, change.time_ms);
            (Mark { served: Period { since_ms, until_ms }, ..mark }, change)
        }))
    }

    /// Reads further and further back from the beginning of a window, until the timeline
    /// `is_enough` or has the whole backup.
    pub async fn search(
        &self,
        wanted: &Wanted,
        mut window: Window,
        is_enough: impl Fn(&Timeline) -> bool,
    ) -> Result<Timeline, PointError> {
        let (start_ms, mut reach_ms) = (window.period.since_ms, FIRST_REACH_MS);
        loop {
            window.period.since_ms = start_ms.saturating_sub(reach_ms);
            let timeline = Box::pin(self.timeline(wanted, window)).await?;
            if timeline.since_ms == 0 || is_enough(&timeline) {
                return Ok(timeline);
            }
            reach_ms = reach_ms.saturating_mul(4);
        }
    }

    /// The deletions of the wanted keys that have a write in a window.
    pub async fn timeline(&self, wanted: &Wanted, window: Window) -> Result<Timeline, PointError> {
        let Period { since_ms, until_ms } = window.period;
        let since_ms = if since_ms <= self.breaks.first.served.until_ms { 0 } else { since_ms };
        let mut history = self.history(wanted.keys(Writes::Deletions), since_ms);
        history.skip_after(until_ms);
        let mut traces = Vec::new();
        while let Some((mark, KeyChange { entry, deleted, .. })) =
            self.next(&mut history, since_ms).await?
        {
            traces.extend(
                deleted.then(|| Trace::new(&entry.key, self.values.place(&entry.key), mark)),
            );
            check_count(traces.len())?;
        }
        drop(history);
        if window.compares_states {
            self.add_keys_deleted_in_gaps(&mut traces, wanted, Period { since_ms, until_ms })
                .await?;
        }
        if traces.is_empty() && !self.needs_terminating {
            return Ok(Timeline::new(traces, since_ms, self.end().history, []));
        }

        let deleted = HashSet::from_iter(traces.iter().map(|trace| trace.key.clone()));
        let newest = async { self.versions(&self.newest().await?, wanted, Some(deleted)).await };
        let (newest, followed) = futures::join!(newest, self.follow_writes(&mut traces, since_ms));
        let (history, newest) = (self.end().history, self.or_damage(newest));
        followed?;

        // The disk of a terminating claim or volume can be saved, however long ago that began.
        let going = newest.iter().filter(|(_, version)| version.is_going);
        let going =
            going.map(|(key, last)| Trace::terminating(key, self.values.place(key), history, last));
        let (claims, others): (Vec<_>, _) =
            going.partition(|trace| [CLAIMS, VOLUMES].contains(&&*trace.place.folder));
        for (mut going, since_ms) in [(claims, 0), (others, since_ms)] {
            self.follow_writes(&mut going, since_ms).await?;
            traces.extend(going.into_iter().filter(|trace| {
                let served = self.breaks.with_state_before(trace.ended).served;
                since_ms == 0 || served != Period::ALWAYS && served.until_ms >= since_ms
            }));
        }
        check_count(traces.len())?;
        self.follow_states(&mut traces).await;
        let newest = newest.into_iter().map(|(key, last)| (self.values.place(&key), key, last));
        let mut timeline = Timeline::new(traces, since_ms, history, newest);
        self.follow_successors(&mut timeline).await?;
        Ok(timeline)
    }

    /// Reads the first versions of the objects that seem to have replaced deleted ones.
    async fn follow_successors(&self, timeline: &mut Timeline) -> Result<(), BrowseError> {
        let (mut open, since_ms) = (timeline.replaced_keys(), timeline.since_ms);
        if open.is_empty() {
            return Ok(());
        }
        let keys = Wanted::among(open.keys().cloned()).keys(Writes::All);
        let mut history = self.history(keys, since_ms);
        while !open.is_empty()
            && let Some((_, KeyChange { entry, deleted, .. })) =
                self.next(&mut history, since_ms).await?
        {
            let is_creation = !deleted && entry.version == 1;
            if let Some(traces) = is_creation.then(|| open.remove(&entry.key[..])).flatten() {
                let version = self.values.version(&entry, Lifecycle::of(&entry.value));
                timeline.note_creation(&traces, &version);
            }
        }
        Ok(())
    }

    /// Only the names of the wanted keys that were ever deleted. Beyond `limit`, the oldest are
    /// left out and [`Past::damage`] says so.
    pub async fn deleted_keys(
        &self,
        wanted: &Wanted,
        limit: usize,
    ) -> Result<KeyIndex, PointError> {
        let mut history = self.history(wanted.keys(Writes::Deletions), 0).with_limit(limit);
        let (mut keys, mut unseen) = (BTreeSet::new(), Vec::new());
        while keys.len() < limit
            && let Some((_, change)) = self.next(&mut history, 0).await?
        {
            keys.extend(change.deleted.then(|| change.entry.key.into_boxed_slice()));
        }
        self.add_keys_deleted_in_gaps(&mut unseen, wanted, Period::ALWAYS).await?;
        keys.extend(unseen.into_iter().rev().take(limit - keys.len()).map(|trace| trace.key));
        if keys.len() == limit {
            self.note_damage(&[format!("only the last {limit} deleted names were read")]);
        }
        Ok(KeyIndex::of_deleted(keys))
    }

    /// A state that cannot be read must not hide what the others tell.
    pub(crate) fn or_damage<T: Default>(&self, read: Result<T, PointError>) -> T {
        read.inspect_err(|error| self.note_damage(&[error.to_string()])).unwrap_or_default()
    }
}

fn revision_before(write: Mark) -> Vec<String> {
    vec!["--revision".to_owned(), (write.revision - 1).to_string()]
}

/// The time of a write, to follow its revision in a sentence.
pub(crate) fn in_brackets(write: Mark) -> String {
    write.time_ms.map(|ms| format!(" ({})", text::time(ms))).unwrap_or_default()
}

fn check_count(count: usize) -> Result<(), BrowseError> {
    let many = BrowseError::TooMany("1,000,000 keys were deleted in that time");
    (count <= MAX_DELETIONS).then_some(()).ok_or(many)
}
