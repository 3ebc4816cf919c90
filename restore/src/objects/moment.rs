//! Chooses the objects that an undelete begins with, and the state in which they are whole.
//!
//! That is the state before the first write of their deletion. A deletion may be too young for the
//! vault, or lie between two snapshots: then it is the last state that has them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_kube::State;
use holdfast_kube::deletions::{
    Deletion, GoneIn, Mark, Trace, group, is_container, is_going, is_near, is_short_lived,
    must_be_near, recorded_release,
};
use holdfast_kube::layout::{NAMESPACES, Place};
use holdfast_kube::print::title;
use holdfast_kube::undelete::is_unfinished;
use holdfast_vault::log::Writes;

use super::deletions::{Past, Since};
use super::emptied::Addition;
use super::later::{Limits, check_no_loss_between, limits};
use super::object;
use super::state::{Draft, KeyTest, among, find};
use crate::read::browse::{BrowseError, KeyHistory, Keys};
use crate::read::point::PointError;
use crate::read::select::Selected;
use crate::support::note::Note;
use crate::support::text;

/// Objects are returned together if their deletions are at most this far apart.
pub(super) const SERIES_MS: i64 = 60_000;

/// The warning for [`is_guessed`].
pub const GUESSED: &str = "the backup has no exact times for these deletions, so those that are few \
    revisions apart count as one, although they may have nothing to do with each other";
const BEFORE_GAP: &str =
    "the last state that has it: the vault lacks the beginning of its deletion";
const BEFORE_RESTORE: &str = "the last state that has it: the cluster was restored without it";

/// No state can be chosen.
#[derive(Debug, thiserror::Error)]
pub enum MomentError {
    /// The vault.
    #[error(transparent)]
    Point(#[from] PointError),
    /// No state has the object, other than terminating.
    #[error(
        "the vault has no state with {0} before its deletion; `holdfast kube deleted` lists what was deleted"
    )]
    Unknown(String),
    /// One state cannot be right for both.
    #[error(
        "{0} and {1} were deleted at different times, or with other deletions or a gap in the log \
         in between; undelete them one after the other, or give one moment for all with --time or \
         --revision"
    )]
    Apart(String, String),
    /// Only the operator knows whether it was in use, or was a remnant.
    #[error(
        "{0} was deleted again after an undelete that had not finished. `holdfast kube deleted` \
         lists both deletions; choose one with --deletion"
    )]
    Unfinished(String),
    /// The number is wrong, or the log no longer reaches it.
    #[error(
        "the vault has no deletion that began in revision {0}; `holdfast kube deleted` lists them"
    )]
    NoDeletion(i64),
}

impl From<BrowseError> for MomentError {
    fn from(error: BrowseError) -> MomentError {
        PointError::from(error).into()
    }
}

/// Where an undelete begins.
pub struct Moment {
    /// The state.
    pub selected: Selected,
    /// Why this one.
    pub reason: String,
    /// The objects that were deleted.
    pub roots: BTreeSet<Place>,
    /// Those of them that a later state has, so that they may be kept but not taken from this one.
    pub roots_seen_later: BTreeSet<Place>,
    /// The objects that are taken from a later revision.
    pub limits: Limits,
    /// Whether it was chosen for a deletion that the backup has.
    pub is_before_deletion: bool,
    /// What its namespaces and definitions had lost just before.
    pub additions: Vec<Addition>,
}

impl Moment {
    /// A state that was not chosen for a deletion.
    pub fn at(selected: Selected, reason: String) -> Moment {
        Moment {
            selected,
            reason,
            roots: BTreeSet::new(),
            roots_seen_later: BTreeSet::new(),
            limits: Limits::new(),
            is_before_deletion: false,
            additions: Vec::new(),
        }
    }

    pub(super) fn warn(&mut self, text: &str) {
        let note = Note::warning(text);
        if !self.selected.notes.contains(&note) {
            self.selected.notes.push(note);
        }
    }
}

/// The newest series of deletions among some objects.
pub struct Series {
    /// The moment before it; `None` if the backup has no such deletion.
    pub moment: Option<Moment>,
    /// Those of its objects that were not created again since.
    pub gone: BTreeSet<Place>,
    /// Whether the backup has every write since.
    pub is_certain: bool,
    /// Set if no write tells of it.
    pub unseen: Option<GoneIn>,
    /// Why it may not be the deletion that is meant.
    pub warnings: Vec<String>,
}

/// The last thing that happened to an object.
enum Last {
    /// With whether the backup lacks writes after it.
    Deletion(Box<Trace>, bool),
    /// This one.
    Write(Mark),
}

/// The writes from which a list of deletions is made.
pub fn listed(parts: [&str; 3]) -> Writes {
    match parts[0] {
        folder if is_short_lived(folder) => Writes::None,
        folder if is_container(folder) || recorded_release(parts).is_some() => Writes::All,
        _ => Writes::Deletions,
    }
}

/// The same, for what can have gone with these objects or from them. What a custom resource owns or
/// a release installs can be anywhere.
pub(super) fn listed_around(
    places: &[&Place],
) -> impl Fn([&str; 3]) -> Writes + Send + Sync + use<> {
    let reach = |it: &&Place| match it.parts() {
        [NAMESPACES, _, name] => name.to_owned(),
        parts if recorded_release(parts).is_some() => String::new(),
        [_, namespace, _] => namespace.to_owned(),
    };
    let namespaces = BTreeSet::from_iter(places.iter().map(reach));
    let is_one = among(places.iter().copied().cloned().collect());
    move |parts @ [_, namespace, _]| {
        if is_one(parts) {
            Writes::All
        } else if namespace.is_empty() || namespaces.contains("") || namespaces.contains(namespace)
        {
            listed(parts)
        } else {
            Writes::None
        }
    }
}

/// All that may lie in the minute before a write.
fn minute_before(write: Mark) -> Since {
    Since { time_ms: write.served_ms.0 - SERIES_MS, revision: 0 }
}

/// Whether these deletions count as one only because few revisions lie between them.
pub fn is_guessed(roots: &[Trace]) -> bool {
    let mut marks = Vec::from_iter(roots.iter().map(|it| it.began));
    marks.sort();
    marks.windows(2).any(|pair| !must_be_near(pair[0], pair[1], SERIES_MS))
}

/// Leaves out the controllers' deletions, if there are others.
fn keep_deliberate(deletions: &mut Vec<Deletion>) {
    if deletions.iter().any(|it| !it.is_routine) {
        deletions.retain(|it| !it.is_routine);
    }
}

/// A series ends at a pause or a break, and at an object or a Helm release that was deleted again
/// later.
fn start_of_last_series(deletions: &[Deletion]) -> usize {
    let (mut seen, mut next) = (BTreeSet::<&Place>::new(), None);
    let mut releases = BTreeSet::new();
    for (at, deletion) in deletions.iter().enumerate().rev() {
        let last = deletion.roots.last().map_or(deletion.began, |it| it.began);
        let is_apart = |next: &Deletion| {
            !is_near(last, next.began, SERIES_MS) || next.unseen() != deletion.unseen()
        };
        if next.is_some_and(is_apart)
            || deletion.places().any(|it| seen.contains(it))
            || deletion.release.as_ref().is_some_and(|it| !releases.insert(it))
        {
            return at + 1;
        }
        seen.extend(deletion.places());
        next = Some(deletion);
    }
    0
}

fn before(began: Mark, unseen: Option<GoneIn>) -> String {
    match unseen {
        Some(GoneIn::Gap) => return BEFORE_GAP.to_owned(),
        Some(GoneIn::Restore) => return BEFORE_RESTORE.to_owned(),
        None => {}
    }
    let time = began.time_ms.map(|it| format!(" ({})", text::time(it))).unwrap_or_default();
    format!("the last moment before the deletion began in revision {}{time}", began.revision)
}

impl Past<'_> {
    /// The newest deletion of an object, or else its newest write. An object that an unfinished
    /// undelete has made, and that still exists, does not count.
    async fn last_deletion(&self, place: &Place) -> Result<Option<Last>, BrowseError> {
        for key in self.reader.layout.keys(place) {
            let mut history =
                KeyHistory::new(self.chain, &self.points.restorable, Keys::Exact(key))
                    .with_values();
            let (mut found, mut created) = (None::<Trace>, None);
            while let Some(change) = self.step(&mut history).await? {
                let (at, read) = (self.mark(&change), object(self.reader, &change.entry).ok());

                let own = change.entry.create_revision;
                let is_of_deletion = change.deleted || read.as_ref().is_some_and(is_going);
                let trace = match &mut found {
                    None if !is_of_deletion && read.as_ref().is_some_and(is_unfinished) => continue,
                    None if !is_of_deletion => return Ok(Some(Last::Write(at))),
                    None => found.insert(Trace::new(place.clone(), at, change.deleted)),
                    // The history before a restore may go on with writes that were abandoned.
                    Some(trace) if at.revision > trace.began.revision => continue,
                    Some(trace) if change.deleted && at.revision < trace.began.revision => break,
                    // A gap may hide that the name has gone to another object.
                    Some(_) if !change.deleted && created.is_some_and(|it| it != own) => break,
                    Some(trace) => trace,
                };
                if at.revision == trace.began.revision {
                    trace.began = at;
                }
                if !change.deleted {
                    created = Some(own);
                    trace.go_back(at, read.as_ref(), change.entry.version == 1);
                }
                if trace.is_complete {
                    break;
                }
            }
            if let Some(trace) = found {
                let mut gaps =
                    self.breaks(Since::default()).into_iter().filter_map(|it| it.last_lacking);
                // Nothing tells which object went in the first revision after a gap.
                let ended = (trace.ended.history, trace.ended.revision);
                let has_gap = gaps.any(|it| (it.history, it.revision + 1) >= ended);
                return Ok(Some(Last::Deletion(trace.into(), has_gap)));
            }
        }
        Ok(None)
    }

    /// The last state of a history in which an object is whole, before its deletion if it has one.
    async fn last_state(
        &self,
        place: &Place,
        deletion: Option<&Trace>,
        history: usize,
    ) -> Result<(Selected, String), MomentError> {
        let (spans, lineage) = (&self.points.restorable.spans, self.lineage(history));
        let limit = deletion.map_or(i64::MAX, |it| it.began.revision);
        let own = spans.iter().rev().filter(|it| it.base.lineage_id == lineage);
        let ends = own.enumerate().filter(|it| it.1.route.through < limit).map(|(later, span)| {
            let reason = match deletion {
                None if spans.last() == Some(span) => {
                    "the newest state: the backup has no deletion of it since its creation"
                }
                None if later == 0 => BEFORE_RESTORE,
                _ => BEFORE_GAP,
            };
            (span.route.through, reason.to_owned())
        });
        let exact = deletion.map(|it| (it.began.revision - 1, before(it.began, it.unseen)));
        let mut states = VecDeque::from_iter(exact.into_iter().chain(ends));
        while let Some((revision, reason)) = states.pop_front() {
            let selected = match self.points.at_revision(revision, Some(lineage)).await {
                Err(PointError::Unreached { reached, obstacle: Some(obstacle), .. })
                    if reached < revision =>
                {
                    self.note_damage(&[obstacle]);
                    states.push_front((reached, BEFORE_GAP.to_owned()));
                    continue;
                }
                Err(PointError::Select(_) | PointError::Unreached { .. }) => continue,
                other => other?,
            };
            let entry = find(self.chain, &selected, self.reader, place).await?;
            let Some(entry) = entry else { continue };
            let is_chosen = deletion.is_some_and(|it| it.was_unfinished);
            match object(self.reader, &entry) {
                // A damaged part of the log has hidden this write.
                Ok(it)
                    if is_going(&it) && deletion.is_some_and(|own| own.uid() == Some(it.uid())) =>
                {
                    let began = Mark::new(history, entry.mod_revision, None);
                    states.push_front((began.revision - 1, before(began, None)));
                }
                Ok(it) if is_going(&it) || is_unfinished(&it) && !is_chosen => {}
                _ => return Ok((selected, reason)),
            }
        }
        Err(MomentError::Unknown(title(place)))
    }

    /// `None`: there are no traces.
    async fn moment(&self, mut traces: Vec<Trace>) -> Result<Option<Moment>, MomentError> {
        traces.sort_by_key(|it| it.began);
        self.check_no_break_between(&traces)?;
        let (deletions, doubts) = self.deletions_around(&traces).await?;
        check_no_loss_between(&traces, &deletions)?;
        let Some(mut moment) = self.before_first(&traces, &deletions).await? else {
            return Ok(None);
        };
        for doubt in doubts {
            moment.warn(&doubt);
        }
        if let Some(gap) = traces.first().and_then(|it| self.gap_before(it.began)) {
            moment.warn(gap);
        }
        self.add_emptied(&mut moment, &traces, deletions).await?;
        self.warn_of_predecessors(&mut moment, &traces).await?;
        Ok(Some(moment))
    }

    /// The deletions that can bear on `roots`, and why there may be more.
    async fn deletions_around(
        &self,
        roots: &[Trace],
    ) -> Result<(Vec<Deletion>, Vec<String>), PointError> {
        let Some(first) = roots
            .first()
            .filter(|it| roots.len() > 1 || is_container(&it.place.folder) || it.is_uninstall())
        else {
            return Ok(Default::default());
        };
        let wanted = listed_around(&Vec::from_iter(roots.iter().map(|it| &it.place)));
        let found = self.deletions(minute_before(first.began), wanted, |_| true).await?;
        let doubts = found.doubts(first.began);
        Ok((group(found.traces), doubts))
    }

    /// `deletions` tell what went with `roots`.
    pub(super) async fn before_first(
        &self,
        roots: &[Trace],
        deletions: &[Deletion],
    ) -> Result<Option<Moment>, MomentError> {
        let Some(first) = roots.first() else { return Ok(None) };
        let (selected, reason) =
            self.last_state(&first.place, Some(first), first.began.history).await?;
        let mut moment = Moment {
            roots: roots.iter().map(|it| it.place.clone()).collect(),
            limits: limits(roots, deletions),
            is_before_deletion: true,
            ..Moment::at(selected, reason)
        };
        if moment.reason == BEFORE_GAP {
            moment.warn(
                "it may lack what was changed or created between that state and the deletion, and \
                 have what was deleted in that time",
            );
        }
        if first.last_active.is_none() {
            let doubt = "cannot be read as it was before, so its deletion may have begun earlier";
            moment.warn(&format!("{} {doubt}", title(&first.place)));
        }
        Ok(Some(moment))
    }

    /// Moves those of `others` to the traces that were deleted along with them and exist again.
    async fn add_those_that_are_back(
        &self,
        traces: &mut Vec<Trace>,
        others: &mut BTreeMap<Place, Mark>,
    ) -> Result<(), PointError> {
        let (Some(first), Some(last)) = (traces.first(), traces.last()) else { return Ok(()) };
        let (first, last) = (first.began, last.began);

        let is_one = among(others.keys().cloned().collect());
        let wanted =
            move |parts: [&str; 3]| if is_one(parts) { listed(parts) } else { Writes::None };
        for trace in self.deletions(minute_before(first), wanted, |_| true).await?.traces {
            let is_along =
                is_near(trace.began, first, SERIES_MS) && is_near(last, trace.began, SERIES_MS);
            if is_along && others.remove(&trace.place).is_some() {
                traces.push(trace);
            }
        }
        Ok(())
    }

    /// For objects without a deletion, each with its newest write: the oldest of their last states.
    async fn oldest_last_state(
        &self,
        objects: &BTreeMap<Place, Mark>,
    ) -> Result<Moment, MomentError> {
        let mut states = Vec::new();
        for (place, write) in objects {
            let (selected, reason) = self.last_state(place, None, write.history).await?;
            states.push((self.mark_of(&selected), place, selected, reason));
        }
        states.sort_by_key(|it| it.0);
        let mut states = states.into_iter();
        let (oldest, _, selected, reason) =
            states.next().ok_or_else(|| MomentError::Unknown("such an object".to_owned()))?;
        let roots_seen_later = states.filter(|it| it.0 != oldest).map(|it| it.1.clone()).collect();
        Ok(Moment { roots_seen_later, ..Moment::at(selected, reason) })
    }

    /// For the newest deletion of named objects.
    ///
    /// # Errors
    /// See [`MomentError`].
    pub async fn before_deletion_of(&self, places: &[Place]) -> Result<Moment, MomentError> {
        let (mut traces, mut others, mut doubtful) = (Vec::new(), BTreeMap::new(), None);
        for place in places {
            match self
                .last_deletion(place)
                .await?
                .ok_or_else(|| MomentError::Unknown(title(place)))?
            {
                Last::Deletion(trace, _) if trace.was_unfinished => {
                    return Err(MomentError::Unfinished(title(place)));
                }
                Last::Deletion(trace, has_gap) => {
                    doubtful = doubtful.or(has_gap.then_some(place));
                    traces.push(*trace);
                }
                Last::Write(mark) => drop(others.insert(place.clone(), mark)),
            }
        }
        traces.sort_by_key(|it| it.began);
        if let Some([a, b]) =
            traces.windows(2).find(|pair| !is_near(pair[0].began, pair[1].began, SERIES_MS))
        {
            return Err(MomentError::Apart(title(&a.place), title(&b.place)));
        }
        let roots_seen_later = others.keys().cloned().collect();
        if !traces.is_empty() && !others.is_empty() {
            self.add_those_that_are_back(&mut traces, &mut others).await?;
        }
        let mut moment = match self.moment(traces).await? {
            Some(moment) => Moment { roots_seen_later, ..moment },
            None => self.oldest_last_state(&others).await?,
        };
        let history = self.mark_of(&moment.selected).history;
        for (place, write) in others {
            if history == write.history {
                moment.limits.insert(place.clone(), write.revision + 1);
            }
            moment.roots.insert(place);
        }

        if let Some(place) = doubtful {
            moment.warn(&format!(
                "the backup has only snapshots for a time after this deletion; {} may have been \
                 created and deleted again in that time",
                title(place)
            ));
        }
        Ok(moment)
    }

    /// For the deletion that `holdfast kube deleted` lists with this revision.
    ///
    /// # Errors
    /// See [`MomentError`].
    pub async fn before_deletion(&self, revision: i64) -> Result<Moment, MomentError> {
        let is_it = |it: &Trace| it.began.revision == revision;
        let mut found = self.deletions(Since { time_ms: 0, revision }, listed, is_it).await?;
        let mut own = group(std::mem::take(&mut found.traces));
        own.retain(|it| it.began.revision == revision);
        let last = own.last().ok_or(MomentError::NoDeletion(revision))?.began;
        let mut warnings = found.doubts(last);
        if own.iter().any(|it| it.began.history != last.history) {
            warnings.push(format!(
                "revision {revision} also began a deletion before the cluster's history was \
                 replaced; choose that one with --time"
            ));
        }
        own.retain(|it| it.began.history == last.history);
        keep_deliberate(&mut own);
        let is_guess = own.iter().any(|it| is_guessed(&it.roots));
        let moment = self.moment(own.into_iter().flat_map(|it| it.roots).collect()).await?;
        let mut moment = moment.ok_or(MomentError::NoDeletion(revision))?;
        warnings.extend(is_guess.then(|| GUESSED.to_owned()));
        for warning in warnings {
            moment.warn(&warning);
        }
        Ok(moment)
    }

    /// The newest series of deletions among the objects that pass both tests.
    ///
    /// # Errors
    /// See [`MomentError`].
    pub async fn last_series(
        &self,
        covers: impl Fn([&str; 3]) -> bool + Send + Sync + 'static,
        matches: impl Fn(&Trace) -> bool,
    ) -> Result<Series, MomentError> {
        let wanted =
            move |parts: [&str; 3]| if covers(parts) { listed(parts) } else { Writes::None };

        let is_enough = |it: &Trace| matches(it) && !it.is_routine();
        let mut found = self.deletions(Since::default(), wanted, is_enough).await?;
        found.traces.retain(&matches);
        let mut deletions = group(std::mem::take(&mut found.traces));
        let mut routine = deletions.iter().filter(|it| it.is_routine).flat_map(|it| &it.roots);
        let ambiguous = routine.rfind(|it| it.is_ambiguous() && !it.is_back).cloned();
        keep_deliberate(&mut deletions);

        let (earlier, series) = deletions.split_at(start_of_last_series(&deletions));
        let mut warnings = found.warnings(series.first().map(|it| it.began).unwrap_or_default());
        let is_certain = warnings.is_empty() && self.damage().is_empty();
        let roots = Vec::from_iter(series.iter().flat_map(|it| it.roots.clone()));
        if let Some(root) = roots.iter().find(|it| it.was_unfinished && !it.is_back) {
            return Err(MomentError::Unfinished(title(&root.place)));
        }
        warnings.extend(is_guessed(&roots).then(|| GUESSED.to_owned()));
        let is_missing = |it: &&Deletion| it.roots.iter().any(|it| !it.is_back);
        warnings.extend(earlier.iter().rfind(is_missing).map(|earlier| {
            format!(
                "an earlier deletion also matches and is not in this plan: revision {}. \
                 `holdfast kube deleted` lists all",
                earlier.began.revision
            )
        }));
        let is_left_out =
            |it: &Trace| series.first().is_some_and(|own| !own.is_routine && own.began < it.began);
        warnings.extend(ambiguous.filter(is_left_out).map(|it| {
            format!(
                "{} also matches and was deleted, perhaps by its controller; name it to get it back",
                title(&it.place)
            )
        }));
        let gone = roots.iter().filter(|it| !it.is_back).map(|it| it.place.clone()).collect();
        let unseen = series.first().and_then(Deletion::unseen);
        Ok(Series { moment: self.moment(roots).await?, gone, is_certain, unseen, warnings })
    }

    /// All objects at that moment, with its additions and its later writes.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn state(&self, moment: &Moment) -> Result<State, BrowseError> {
        let is_wanted = Box::new(|[folder, ..]: [&str; 3]| folder != "events");
        let mut draft = self.draft(moment, is_wanted).await?;
        for Addition { places, state } in &moment.additions {
            for entry in places.iter().filter_map(|it| state.get(it)) {
                let (key, value) = entry.stored()?;
                draft.put(key, entry.revision(), &value)?;
            }
        }
        draft.finish(self.chain, &moment.selected, self.reader)
    }

    pub(super) async fn draft(
        &self,
        moment: &Moment,
        is_wanted: KeyTest,
    ) -> Result<Draft, BrowseError> {
        let mut draft = Draft::read(self.chain, &moment.selected, self.reader, is_wanted).await?;
        let Mark { history, revision, .. } = self.mark_of(&moment.selected);
        self.add_later_writes(&mut draft, &moment.limits, (self.lineage(history), revision + 1))
            .await?;
        Ok(draft)
    }
}
