//! Finds the deletions, or the state, that the arguments of `holdfast kube undelete` mean.

use std::cell::Cell;
use std::collections::BTreeSet;

use holdfast_kube::State;
use holdfast_kube::client::ApiError;
use holdfast_kube::deletions::{
    Fate, Mark, Pause, Period, REPLACED, Timeline, Trace, choice, group, is_container,
    is_short_lived, recorded_release,
};
use holdfast_kube::layout::{DEFINITIONS, NAMESPACES, Place};
use holdfast_kube::print::title;
use holdfast_kube::resources::Resources;
use holdfast_kube::selection::{Selection, SelectionError, Target};
use holdfast_kube::state::{Entry, Reader};
use holdfast_policies::outcome::{Caveat, Kind, Outcome};
use holdfast_vault::chain::Chain;

use super::choice::{Choice, GUESSED};
use super::state::Draft;
use crate::read::browse::BrowseError;
use crate::read::past::{Past, Wanted, Window};
use crate::read::point::{self, PointError};
use crate::read::select::Selected;
use crate::support::text;

const LISTED: &str = "`holdfast kube deleted` lists what was deleted";
const APART: &str = "were deleted at different times; undelete them one after the other, or give \
    the time of both with --since";
const NEWEST: &str = "the newest state: the backup has no deletion of it since its creation";

/// Why a search has no result.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// Nothing matches, or the operator must say more exactly what is meant.
    #[error("{0}")]
    Refused(String),
    /// No state has this object, other than terminating.
    #[error("the vault has no state with {0} before its deletion; {LISTED}")]
    Unknown(String),
    /// A state cannot be reached.
    #[error(transparent)]
    Point(#[from] PointError),
    /// A state cannot be read.
    #[error(transparent)]
    Browse(#[from] BrowseError),
    /// The objects are named wrongly.
    #[error(transparent)]
    Selection(#[from] SelectionError),
    /// The cluster cannot be asked.
    #[error(transparent)]
    Cluster(#[from] ApiError),
}

/// How the operator has said when the objects were deleted.
pub enum When {
    /// Not at all: their last deletion is meant.
    Last,
    /// The deletion began in this revision.
    Deletion(i64),
    /// It began in this revision of the timeline that this state belongs to.
    DeletionIn(i64, Box<Selected>),
    /// They were deleted in this time.
    Between(Period),
    /// They are wanted as this state has them.
    Moment(Box<Selected>),
}

/// What is searched for, and where.
pub struct Search<'a> {
    /// The objects.
    pub selection: &'a Selection,
    /// Only the records of this Helm release.
    pub helm_release: Option<String>,
    /// Which deletion.
    pub when: When,
    /// The vault.
    pub past: Past<'a>,
    /// What reads its values.
    pub reader: &'a Reader,
    /// What the operator must be told, with a plan or with an error.
    pub outcome: &'a Outcome,
    /// Whether the backup has all that the cluster had when the command began.
    pub is_current: bool,
    /// Whether the backup may lack the deletion that is meant. An empty plan then proves nothing.
    pub is_blind: Cell<bool>,
}

pub(super) fn owned(traces: Vec<&Trace>) -> Vec<Trace> {
    traces.into_iter().cloned().collect()
}

fn replaced(traces: &[Trace]) -> Vec<Trace> {
    let is_replaced = |trace: &&Trace| trace.fate() == Fate::Replaced && trace.has_whole_version();
    traces.iter().filter(is_replaced).cloned().collect()
}

fn refuse<T>(reason: String) -> Result<T, SearchError> {
    Err(SearchError::Refused(reason))
}

/// Only the operator knows whether such an object was in use, or was a remnant.
fn check_finished(traces: &[Trace]) -> Result<(), SearchError> {
    let found = traces.iter().find(|trace| trace.relations().is_unfinished && !trace.is_back());
    let Some(object) = found.map(|trace| title(&trace.place)) else { return Ok(()) };
    refuse(format!(
        "{object} was deleted again after an undelete that had not finished. `holdfast kube \
         deleted` lists both deletions; choose one with --deletion"
    ))
}

/// The objects that a list of deletions is made from.
pub fn listed(reader: &Reader) -> Wanted {
    Wanted::objects(&reader.layout, |[folder, ..]| !is_short_lived(folder))
}

impl Search<'_> {
    /// Chooses the state and the objects.
    pub async fn choose(&self) -> Result<Choice, SearchError> {
        let targets = || targets(self.past.chain, self.reader, self.selection);
        match self.when {
            When::Moment(ref state) => self.matching(state, "the moment that was given").await,
            When::Deletion(revision) => self.numbered(revision, None).await,
            When::DeletionIn(revision, ref state) => self.numbered(revision, Some(state)).await,
            When::Between(period) => self.between(period, targets().await?).await,
            When::Last if self.selection.has_names() => self.named(&targets().await?).await,
            When::Last => self.last_series(targets().await?).await,
        }
    }

    /// Adds a caveat if it applies.
    pub fn warn_if(&self, applies: bool, kind: Kind, text: &str) {
        self.outcome.extend(applies.then(|| Caveat::new(kind, text)));
    }

    /// Adds reasons why the backup may lack the deletion that is meant.
    pub(super) fn doubt(&self, reasons: impl IntoIterator<Item = Caveat>, first: Option<Mark>) {
        for reason in reasons {
            self.is_blind.set(true);
            self.weigh(reason, first);
        }
    }

    /// Adds a caveat of the search, with its way on. `first` is the first deletion that was chosen.
    pub(super) fn weigh(&self, caveat: Caveat, first: Option<Mark>) {
        let (kind, text) = (caveat.kind(), caveat.text());
        match (&self.when, first) {
            // The search has only looked for what else went around the chosen state.
            (When::Moment(_), _) => self.outcome.add(Kind::OtherDeletions, text),
            (_, Some(first)) if caveat.stops() => {
                let options = self.past.options_before(first).join(" ");
                let way = format!("To take what the backup has, name the objects with {options}");
                self.outcome.add(kind, format!("{text}. {way}"));
            }
            _ => self.outcome.extend([caveat]),
        }
    }

    /// Adds what damage may have hidden from all searches. Call it after the last one.
    pub fn report_damage(&self, choice: Option<&Choice>) {
        let first = choice.map(|own| own.deletions.first().map_or(self.past.end(), |it| it.began));
        self.doubt(self.past.caveats(), first);
        if let (When::Between(_), Some(text)) = (&self.when, self.past.cut_short()) {
            self.outcome.add(Kind::NotAllBack, format!("{text}; give a shorter period"));
        }
    }

    /// The deletion that `holdfast kube deleted` lists with this revision.
    async fn numbered(
        &self,
        revision: i64,
        state: Option<&Selected>,
    ) -> Result<Choice, SearchError> {
        let history = state.map(|state| self.past.mark_after(state).history);
        let roots = |all: &Timeline| {
            let mut deletions = group(all.traces());
            deletions.retain(|one| history.is_none_or(|history| one.began().history == history));
            owned(choice::numbered(&deletions, revision))
        };
        let window = Window::since(self.past.time_before(revision).unwrap_or(0));
        let all =
            self.past.search(&listed(self.reader), window, |all| !roots(all).is_empty()).await?;
        let (roots, began) = (roots(&all), format!("began in revision {revision}"));
        let Some(first) = roots.first().map(|root| root.began) else {
            return refuse(format!("the vault has no deletion that {began}; {LISTED}"));
        };
        let twin =
            format!("a deletion before the last restore also {began}; choose it with --since");
        let is_twin =
            |began: Mark| history.is_none() && began.revision == revision && began != first;
        self.warn_if(all.traces().any(|trace| is_twin(trace.began)), Kind::OtherTimeline, &twin);
        self.warn_if(Pause::SERIES.is_guessed(&roots), Kind::SnapshotsOnly, GUESSED);
        self.before(roots, None, Some(all)).await
    }

    /// All that matches and was deleted in a period.
    async fn between(&self, period: Period, targets: Vec<Target>) -> Result<Choice, SearchError> {
        let named = Vec::from_iter(targets.iter().filter_map(Target::place));
        let (covers, past) = (self.covers(targets), &self.past);
        let all = past.search(&listed(self.reader), Window::around(period), |_| true).await?;
        let is_meant = |trace: &Trace| covers(trace.place.parts()) && self.matches(trace);
        let deletions = group(all.traces());
        let roots = choice::between(&deletions, period, !named.is_empty(), is_meant);
        let left_out = owned(choice::left_out(&deletions, period, is_meant));
        let (roots, unknown): (Vec<_>, Vec<_>) =
            roots.into_iter().partition(|root| root.has_whole_version());
        for root in unknown.iter().take(5) {
            self.outcome.add(Kind::NotAllBack, SearchError::Unknown(title(&root.place)));
        }
        self.doubt(past.gaps(period), roots.first().map(|root| root.began));
        let end = past.end().served.until_ms;
        let later = format!(
            "the backup lacks deletions and changes after {}. Run `holdfast backup`, and give its time \
             as --until",
            text::time(end)
        );
        // With a log, an object is expected back as it was before its last deletion.
        let has_log = !past.chain.head().log_epochs().is_empty();
        let kind = if has_log { Kind::LogBehind } else { Kind::NotAllBack };
        self.warn_if(!self.is_current && period.until_ms > end + 1000, kind, &later);
        let is_inexact = roots.iter().any(|root| !period.contains(root.began.served));
        let inexact = "some deletions in this plan may have begun outside of that time";
        self.warn_if(is_inexact, Kind::SnapshotsOnly, inexact);
        let absent = named.iter().find(|place| roots.iter().all(|root| root.place != **place));
        if let Some(first) = left_out.first().filter(|_| roots.is_empty() && absent.is_none()) {
            return refuse(format!(
                "what was deleted in that time may have gone on purpose, and returns only by name, \
                 such as {}; `holdfast kube deleted` lists each with its command",
                title(&first.place)
            ));
        }
        if roots.is_empty() || absent.is_some() {
            let what = absent.map_or("a matching object".to_owned(), title);
            return refuse(format!("the backup has no deletion of {what} in that time; {LISTED}"));
        }
        let twice = choice::twice(&deletions, period);
        let mut choice = self.before(owned(roots), None, Some(all)).await?;
        (choice.left_out, choice.twice) = (left_out, twice);
        Ok(choice)
    }

    /// The last deletion of each named object. One that exists is taken from the newest state.
    async fn named(&self, targets: &[Target]) -> Result<Choice, SearchError> {
        let (past, layout) = (&self.past, &self.reader.layout);
        let places = BTreeSet::from_iter(targets.iter().filter_map(Target::place));
        // A namespace or definition may be a nearly empty successor of the one that is wanted.
        let is_settled = |all: &Timeline, trace: &Trace| {
            let created = trace.version.as_ref().filter(|_| is_container(&trace.place.folder));
            let time_ms = created.and_then(|version| past.time_before(version.created));
            all.covers(trace.began, 0) && time_ms.is_none_or(|time_ms| all.since_ms < time_ms)
        };
        let is_enough = |all: &Timeline| {
            choice::last_of_each(all).iter().filter(|trace| is_settled(all, trace)).count()
                == places.len()
        };
        let wanted = Wanted::among(places.iter().flat_map(|place| layout.keys(place)));
        let all = past.search(&wanted, past.newest_window(), is_enough).await?;
        let last = owned(choice::last_of_each(&all));
        let has = |traces: &[Trace], place: &Place| traces.iter().any(|own| own.place == *place);
        let exists = |place: &Place| layout.keys(place).any(|key| all.has(&key));
        if let Some(place) = places.iter().find(|place| !has(&last, place) && !exists(place)) {
            return Err(SearchError::Unknown(title(place)));
        }
        check_finished(&last)?;
        let gone = Vec::from_iter(last.iter().filter(|trace| !trace.is_back()).cloned());
        let mut series = Pause::SERIES.split(&gone, |trace| (trace.began, trace.began));
        let Some(gone) = series.pop() else {
            // A gap hides nothing of an object that the newest state has.
            let gaps = past.gaps_after(last.first()).into_iter();
            self.doubt(gaps.map(|gap| Caveat::new(Kind::OtherDeletions, gap.text())), None);
            return self.newest(last).await;
        };
        if let Some(earlier) = series.last() {
            let names = format!("{} and {}", title(&earlier[0].place), title(&gone[0].place));
            return refuse(format!("{names} {APART}"));
        }
        self.warn_of_other_lives(gone, &all);
        for gap in past.gaps_after(gone.first()) {
            self.weigh(gap, Some(gone[0].began));
        }
        let present = Vec::from_iter(places.iter().filter(|place| !has(gone, place)).cloned());
        let base = if present.is_empty() { None } else { Some(past.newest().await?) };
        let mut choice = self.before(gone.to_vec(), base, None).await?;
        choice.roots.extend(present);
        choice.replaced = replaced(&last);
        Ok(choice)
    }

    /// The last series of deletions among the objects that match.
    async fn last_series(&self, targets: Vec<Target>) -> Result<Choice, SearchError> {
        let (covers, past) = (self.covers(targets), &self.past);
        let wanted = Wanted::objects(&self.reader.layout, move |parts| {
            !is_short_lived(parts[0]) && covers(parts)
        });
        let series = |all: &Timeline| {
            let deletions = group(all.traces().filter(|trace| self.matches(trace)));
            owned(choice::last_series(&deletions, &past.breaks))
        };
        let is_enough = |all: &Timeline| {
            let roots = series(all);
            !roots.iter().all(Trace::is_automatic) && all.covers(roots[0].began, Pause::SERIES.ms)
        };
        let roots = series(&past.search(&wanted, past.newest_window(), is_enough).await?);
        check_finished(&roots)?;
        self.doubt(past.gaps_after(roots.first()), roots.first().map(|root| root.began));
        self.is_blind.set(self.is_blind.get() || !past.damage().is_empty());
        self.warn_if(Pause::SERIES.is_guessed(&roots), Kind::SnapshotsOnly, GUESSED);
        let Some(gone) = roots.iter().find(|root| !root.is_back()) else {
            return self.newest(roots).await;
        };
        let reason = match (gone.unseen, title(&gone.place)) {
            (None, _) if !self.is_blind.get() => return self.before(roots, None, None).await,
            (None, _) => {
                "the last matching deletion in the backup may not be the last one".to_owned()
            }
            (_, name) => format!("the backup has no deletion of {name}, only a state with it"),
        };
        let options = past.options_before(roots[0].began).join(" ");
        refuse(format!(
            "{reason}. Add {options} for all that matches before it, or name the objects; {LISTED}"
        ))
    }

    /// All that matches in the newest state, after these deletions were undone.
    async fn newest(&self, undone: Vec<Trace>) -> Result<Choice, SearchError> {
        let newest = self.past.newest().await?;
        let mut choice = self.matching(&newest, NEWEST).await?;
        (choice.replaced, choice.undone) = (replaced(&undone), undone);
        Ok(choice)
    }

    /// All that matches in a state.
    async fn matching(&self, selected: &Selected, reason: &str) -> Result<Choice, SearchError> {
        let mut choice = self.before(Vec::new(), Some(selected.clone()), None).await?;
        let (state, revision) = (&choice.state, choice.state.revision);
        let targets = self.selection.targets(&state.resources)?;
        let mut named = targets.iter().filter_map(Target::place);
        if let Some(missing) = named.find(|place| state.get(place).is_none()) {
            return refuse(format!("{} did not exist at revision {revision}", title(&missing)));
        }
        let roots = self.roots_in(state)?;
        if roots.is_empty() {
            return refuse(format!("nothing matches at revision {revision}, {reason}; {LISTED}"));
        }
        (choice.roots, choice.reason) = (roots, choice.reason + reason);
        Ok(choice)
    }

    pub(super) fn roots_in(&self, state: &State) -> Result<Vec<Place>, SearchError> {
        let covers = self.covers(self.selection.targets(&state.resources)?);
        let is_covered = |entry: &Entry<'_>| covers([entry.folder, entry.namespace, entry.name]);
        let entries = state.all().filter(|own| is_covered(own) && self.selection.may_match(own));
        Ok(entries.map(|entry| entry.place()).collect())
    }

    /// All objects that may have gone with these, and of the others all that are not replaced all
    /// day. What a custom resource owns or a release installs can be in any namespace.
    pub(super) fn related<'p>(&self, places: impl Iterator<Item = &'p Place>) -> Wanted {
        let reach = |place: &Place| match place.parts() {
            [NAMESPACES, _, name] => name.to_owned(),
            parts if recorded_release(parts).is_some() => String::new(),
            [_, namespace, _] => namespace.to_owned(),
        };
        let namespaces = BTreeSet::from_iter(places.map(reach));
        Wanted::objects(&self.reader.layout, move |[folder, namespace, _]| {
            let is_near = namespaces.contains("") || namespaces.contains(namespace);
            !is_short_lived(folder) && (is_near || !REPLACED.contains(&folder))
        })
    }

    /// Whether the options mean the key with this folder, namespace and name, whatever its labels.
    fn covers(&self, targets: Vec<Target>) -> impl Fn([&str; 3]) -> bool + Send + Sync + use<> {
        let (selection, release) = (self.selection.clone(), self.helm_release.clone());
        move |parts| {
            selection.covers(&targets, parts)
                && release.as_deref().is_none_or(|name| recorded_release(parts) == Some(name))
        }
    }

    /// An unreadable object may match. The plan then says which key is missing.
    fn matches(&self, trace: &Trace) -> bool {
        trace.is_unreadable()
            || self.selection.labels.matches_labels(&trace.relations().labels)
                && (self.helm_release.is_none() || trace.is_uninstall)
    }
}

/// What a selection means with the newest definitions.
pub async fn targets(
    chain: &Chain,
    reader: &Reader,
    selection: &Selection,
) -> Result<Vec<Target>, SearchError> {
    if selection.is_built_in() || !selection.has_types() {
        return Ok(selection.targets(Resources::built_in())?);
    }
    // An older state gives the same types, or the name is refused as unknown.
    let selected = point::select(chain, None).await?;
    let draft = Draft::read(chain, selected.peek(), reader, Box::new(|it| it[0] == DEFINITIONS));
    let state = draft.await?.finish(chain, selected.peek(), reader)?;
    Ok(selection.targets(&state.resources)?)
}
