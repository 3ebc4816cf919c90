//! Chooses the objects that an undelete begins with, and the state in which they are whole.
//!
//! That is the state before the first write of their deletion. A deletion may be too young for the
//! vault, or lie between two snapshots: then it is the last state that has them.

use std::collections::BTreeMap;

use holdfast_kube::State;
use holdfast_kube::deletions::{
    Deletion, Mark, Trace, group, is_container, is_going, is_near, is_short_lived,
};
use holdfast_kube::layout::Place;
use holdfast_kube::print::title;
use holdfast_kube::undelete::is_unfinished;
use holdfast_vault::log::Writes;

use super::deletions::{Past, Since};
use super::state::{Draft, find};
use super::{mark, object};
use crate::browse::{BrowseError, KeyHistory, Keys};
use crate::point::{PointError, WARNING};
use crate::select::Selected;
use crate::text;

/// Objects are returned together if their deletions are at most this far apart.
const SERIES_MS: i64 = 60_000;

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
    #[error("{0} and {1} were deleted at different times; undelete them one after the other")]
    Apart(String, String),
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
    /// The objects that were deleted, each with its last write before that if it is known.
    pub roots: BTreeMap<Place, Option<i64>>,
}

/// Whether the objects in a folder are named after a Helm release, and may say that it is going.
fn is_record([folder, _, name]: [&str; 3]) -> bool {
    ["secrets", "configmaps"].contains(&folder) && name.starts_with("sh.helm.release.")
}

/// The writes from which a list of deletions is made.
pub fn listed(parts: [&str; 3]) -> Writes {
    match parts[0] {
        folder if is_short_lived(folder) => Writes::None,
        folder if is_container(folder) || is_record(parts) => Writes::All,
        _ => Writes::Deletions,
    }
}

fn before(began: Mark) -> String {
    let time = began.time_ms.map(|it| format!(" ({})", text::time(it))).unwrap_or_default();
    format!("the last moment before the deletion began in revision {}{time}", began.revision)
}

impl Past<'_> {
    /// The newest deletion of an object, or else its newest write; and their history. What an
    /// unfinished undelete has written does not count.
    async fn last_deletion(
        &self,
        place: &Place,
    ) -> Result<Option<(Result<Trace, i64>, Vec<u8>)>, BrowseError> {
        for key in self.reader.layout.keys(place) {
            let mut history =
                KeyHistory::new(self.chain, &self.points.restorable, Keys::Exact(key))
                    .with_values();
            let mut found: Option<(Trace, Vec<u8>)> = None;
            while let Some(change) = history.next().await? {
                let (at, read) = (mark(&change), object(self.reader, &change.entry).ok());
                if read.as_ref().is_some_and(is_unfinished) {
                    found = None;
                    continue;
                }
                let is_of_deletion = change.deleted || read.as_ref().is_some_and(is_going);
                let (trace, _) = match &mut found {
                    None if !is_of_deletion => return Ok(Some((Err(at.revision), change.lineage))),
                    None => found.insert((
                        Trace::new(place.clone(), at, change.deleted),
                        change.lineage.clone(),
                    )),
                    Some((_, lineage)) if change.deleted || *lineage != change.lineage => break,
                    Some(found) => found,
                };
                if !change.deleted {
                    trace.go_back(at, read.as_ref(), change.entry.version == 1);
                }
                if trace.is_complete {
                    break;
                }
            }
            if let Some((trace, lineage)) = found {
                return Ok(Some((Ok(trace), lineage)));
            }
        }
        Ok(None)
    }

    /// The last state before `began` in which an object is whole.
    async fn last_state(
        &self,
        place: &Place,
        began: Option<Mark>,
        lineage: &[u8],
    ) -> Result<(Selected, String), MomentError> {
        let spans = &self.points.restorable.spans;
        let limit = began.map_or(i64::MAX, |it| it.revision);
        let ends = spans
            .iter()
            .rev()
            .filter(|it| it.base.lineage_id == lineage && it.route.through < limit);
        let gap = "the last state that has it: the vault lacks the beginning of its deletion";
        let ends = ends.map(|span| match began.is_none() && spans.last() == Some(span) {
            true => (
                span.route.through,
                "the newest state: the vault knows of no deletion yet".to_owned(),
            ),
            false => (span.route.through, gap.to_owned()),
        });
        for (revision, reason) in
            began.map(|it| (it.revision - 1, before(it))).into_iter().chain(ends)
        {
            let selected = match self.points.at_revision(revision, Some(lineage)).await {
                Err(PointError::Select(_) | PointError::Unreached { .. }) => continue,
                other => other?,
            };
            let entry = find(self.chain, &selected, self.reader, place).await?;
            if entry.is_some_and(|it| !object(self.reader, &it).is_ok_and(|it| is_going(&it))) {
                return Ok((selected, reason));
            }
        }
        Err(MomentError::Unknown(title(place)))
    }

    async fn moment(&self, mut traces: Vec<Trace>, lineage: &[u8]) -> Result<Moment, MomentError> {
        traces.sort_by_key(|it| it.began);
        let first = traces.first().ok_or(MomentError::NoDeletion(0))?;
        let (mut selected, reason) =
            self.last_state(&first.place, Some(first.began), lineage).await?;
        if first.last_active.is_none() {
            let doubt = "cannot be read as it was before, so its deletion may have begun earlier";
            selected.notes.push(format!("{WARNING}{} {doubt}", title(&first.place)));
        }
        Ok(Moment {
            selected,
            reason,
            roots: traces.into_iter().map(|it| (it.place, it.last_active)).collect(),
        })
    }

    /// For the newest deletion of named objects.
    ///
    /// # Errors
    /// See [`MomentError`].
    pub async fn before_deletion_of(&self, places: &[Place]) -> Result<Moment, MomentError> {
        let (mut traces, mut others, mut lineages) = (Vec::new(), BTreeMap::new(), Vec::new());
        for place in places {
            let (last, lineage) = self
                .last_deletion(place)
                .await?
                .ok_or_else(|| MomentError::Unknown(title(place)))?;
            match last {
                Ok(trace) => traces.push(trace),
                Err(revision) => drop(others.insert(place.clone(), Some(revision))),
            }
            lineages.push(lineage);
        }
        if let Some(at) = lineages.iter().position(|it| *it != lineages[0]) {
            return Err(MomentError::Apart(title(&places[0]), title(&places[at])));
        }
        traces.sort_by_key(|it| it.began);
        if let Some([a, b]) =
            traces.windows(2).find(|pair| !is_near(pair[0].began, pair[1].began, SERIES_MS))
        {
            return Err(MomentError::Apart(title(&a.place), title(&b.place)));
        }
        let lineage = lineages.first().map_or(self.lineage(), Vec::as_slice);
        let mut moment = match (traces.is_empty(), places.first()) {
            (true, Some(first)) => {
                let (selected, reason) = self.last_state(first, None, lineage).await?;
                Moment { selected, reason, roots: BTreeMap::new() }
            }
            _ => self.moment(traces, lineage).await?,
        };
        moment.roots.append(&mut others);
        if lineage != self.lineage() {
            moment.selected.notes.push(format!(
                "{WARNING}this state is from before the cluster's history was replaced"
            ));
        }
        Ok(moment)
    }

    /// For the deletion that `holdfast kube deleted` lists with this revision.
    ///
    /// # Errors
    /// See [`MomentError`].
    pub async fn before_deletion(&self, revision: i64) -> Result<Moment, MomentError> {
        let found = self.deletions(Since { time_ms: 0, revision }, listed).await?;
        let own = group(found.traces).into_iter().filter(|it| it.began.revision == revision);
        let roots = Vec::from_iter(own.flat_map(|it| it.roots));
        if roots.is_empty() {
            return Err(MomentError::NoDeletion(revision));
        }
        self.moment(roots, self.lineage()).await
    }

    /// For the newest series of deletions among the objects that pass both tests and are still
    /// missing; `None` if the vault has none.
    ///
    /// # Errors
    /// See [`MomentError`].
    pub async fn before_last_series(
        &self,
        covers: impl Fn([&str; 3]) -> bool + Send + Sync + 'static,
        matches: impl Fn(&Trace) -> bool,
    ) -> Result<Option<Moment>, MomentError> {
        let wanted =
            move |parts: [&str; 3]| if covers(parts) { listed(parts) } else { Writes::None };
        let mut found = self.deletions(Since::default(), wanted).await?;
        found.traces.retain(|it| !it.is_back && !it.was_unfinished && matches(it));
        let mut deletions = group(found.traces);
        if deletions.iter().any(|it| !it.is_routine) {
            deletions.retain(|it| !it.is_routine);
        }
        let last = |it: &Deletion| it.roots.last().map_or(it.began, |it| it.began);
        let series = deletions.chunk_by(|a, b| is_near(last(a), b.began, SERIES_MS)).next_back();
        let Some(series) = series else { return Ok(None) };
        self.moment(series.iter().flat_map(|it| it.roots.clone()).collect(), self.lineage())
            .await
            .map(Some)
    }

    /// All objects at that moment. A root that was written between it and its own deletion has that
    /// later value.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn state(&self, moment: &Moment) -> Result<State, BrowseError> {
        let is_wanted = Box::new(|[folder, ..]: [&str; 3]| folder != "events");
        let mut draft = Draft::read(self.chain, &moment.selected, self.reader, is_wanted).await?;
        let entry = self.chain.catalogue().get(moment.selected.number);
        let revision = moment.selected.revision(entry.map_or(0, |it| it.revision)) + 1;
        let mut late = moment.roots.clone();
        late.retain(|_, last| last.is_some_and(|it| it >= revision));
        let mut history = self.history_of(late.keys().cloned().collect());
        while !late.is_empty()
            && let Some((place, change)) =
                self.next(&mut history, Since { time_ms: 0, revision }).await?
        {
            if late.get(&place) == Some(&Some(change.entry.mod_revision)) {
                draft.put(&change.entry.key, change.entry.mod_revision, &change.entry.value)?;
                late.remove(&place);
            }
        }
        draft.finish(self.chain, &moment.selected, self.reader)
    }
}
