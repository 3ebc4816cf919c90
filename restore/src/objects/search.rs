//! Finds the state and the objects that the arguments of `holdfast kube undelete` mean.

use std::any::Any;
use std::collections::BTreeSet;
use std::error::Error;

use futures::future::LocalBoxFuture;
use holdfast_kube::State;
use holdfast_kube::client::{ApiError, Client};
use holdfast_kube::deletions::{Trace, is_short_lived, recorded_release};
use holdfast_kube::layout::{DEFINITIONS, NAMESPACES, Place};
use holdfast_kube::print::title;
use holdfast_kube::resources::Resources;
use holdfast_kube::selection::{Selection, SelectionError, Target};
use holdfast_kube::state::Reader;
use holdfast_kube::undelete::{Action, Loss, Options, Plan, Step, first_loss};
use holdfast_vault::chain::Chain;

use super::deletions::Past;
use super::losses::Losses;
use super::moment::{Moment, MomentError, Series};
use super::state::Draft;
use crate::read::browse::BrowseError;
use crate::read::point::{self, PointError};
use crate::read::select::Selected;
use crate::support::text;

/// Why a search has no result.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// Nothing matches, or the operator must say more exactly what is meant.
    #[error("{0}")]
    Refused(String),
    /// The state that the operator has given cannot be selected.
    #[error(transparent)]
    Given(Box<dyn Error + Send + Sync>),
    /// No moment fits the deletion.
    #[error(transparent)]
    Moment(#[from] MomentError),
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

/// The command that searches: it has the operator's options, and the terminal.
pub trait Caller {
    /// The state that the options give, or else the newest.
    fn select<'a>(&'a self, chain: &'a Chain) -> LocalBoxFuture<'a, Result<Selected, SearchError>>;
    /// The options for a plan that is made now.
    fn options(&self, selection: &Selection) -> Options;
    /// Shows that the vault is being read, until the result is dropped.
    fn progress(&self, chain: &Chain) -> Box<dyn Any>;
    /// Shows the warnings of a state that the search has chosen.
    fn announce(&self, chain: &Chain, selected: &Selected);
    /// Shows a warning.
    fn warn(&self, text: &str);
}

/// What is searched for, and where.
pub struct Search<'a> {
    /// Who searches.
    pub caller: &'a dyn Caller,
    /// The objects.
    pub selection: &'a Selection,
    /// Only the records of this Helm release.
    pub helm_release: Option<String>,
    /// The deletion that began in this revision.
    pub deletion: Option<i64>,
    /// Whether the operator has chosen a moment.
    pub has_moment: bool,
    /// The vault.
    pub past: Past<'a>,
}

/// Where an undelete begins.
pub struct Choice {
    /// The state from which the objects return.
    pub state: State,
    /// The objects that are meant.
    pub roots: Vec<Place>,
    /// When it was.
    pub time: String,
    /// The options that choose it.
    pub options: String,
    /// Why it is this state.
    pub reason: String,
    /// Whether it was chosen for a deletion that the backup has.
    pub is_before_deletion: bool,
    /// Whether it has more than the state of its revision.
    pub has_additions: bool,
    /// The warnings for the plan.
    pub warnings: Vec<String>,
    /// The warnings that were printed when it was chosen.
    pub printed: Vec<String>,
    /// If it is the newest state: the last deletion of these objects, which were created again.
    pub undone: Option<Moment>,
    /// Whether the backup may lack the deletion that is meant.
    pub is_blind: bool,
    /// The roots that a later state has.
    roots_seen_later: BTreeSet<Place>,
    /// If it is before the last deletions of a selection: the objects that these have taken.
    gone: BTreeSet<Place>,
}

impl Choice {
    fn new(past: &Past<'_>, state: State, roots: Vec<Place>, moment: Moment) -> Choice {
        let notes = moment.selected.warnings();
        // A snapshot does not tell when its earlier revisions were written.
        let limit = if moment.selected.trim_to.is_some() { "before " } else { "" };
        Choice {
            time: format!("{limit}{}", text::time(state.time_ms)),
            options: past.options_for(past.mark_of(&moment.selected)).join(" "),
            state,
            roots,
            printed: notes.map(str::to_owned).collect(),
            has_additions: !moment.additions.is_empty(),
            reason: moment.reason,
            is_before_deletion: moment.is_before_deletion,
            warnings: Vec::new(),
            undone: None,
            is_blind: moment.selected.is_ambiguous,
            roots_seen_later: moment.roots_seen_later,
            gone: BTreeSet::new(),
        }
    }

    /// The warning of the first of these deletions that is not undone.
    pub async fn loss(&self, traces: Vec<Trace>, client: &Client) -> Option<String> {
        let (trace, fate) = match first_loss(client, &self.state, traces).await? {
            Loss::Gone(trace) => (trace, "is not in this plan".to_owned()),
            Loss::Replaced(trace) => (trace, "the new PVC does not have its volume".to_owned()),
            Loss::Unknown(trace, error) => {
                (trace, format!("the cluster does not tell if it is back ({error})"))
            }
        };
        let time = trace.began.time_ms.map(|it| format!(" ({})", text::time(it)));
        let whole = match self.undone {
            Some(_) => ". Some of them were also deleted as a whole",
            None => "",
        };
        Some(format!(
            "{}, a part of the chosen objects, was deleted{}, and {fate}{whole}; `holdfast kube \
             deleted` lists each deletion with its command",
            title(&trace.place),
            time.unwrap_or_default()
        ))
    }

    /// For a plan that creates objects from the newest state.
    pub fn unseen_warning(&self, plan: &Plan<'_>) -> Option<String> {
        (!self.is_before_deletion && plan.steps.iter().any(Step::is_missing)).then(|| {
            format!(
                "the backup does not have this deletion, so it may lack what was changed or \
                 created after {}",
                self.time
            )
        })
    }

    fn unless_empty(self) -> Result<Choice, SearchError> {
        if self.roots.is_empty() {
            return Err(SearchError::Refused(format!(
                "nothing matches at revision {}, {}; `holdfast kube deleted` lists what was deleted",
                self.state.revision, self.reason
            )));
        }
        Ok(self)
    }
}

impl Search<'_> {
    /// Chooses the state and the objects.
    pub async fn choose(&self) -> Result<Choice, SearchError> {
        if self.has_moment {
            return self.at_chosen_state("the moment that was given").await?.unless_empty();
        }
        let progress = self.caller.progress(self.past.chain);
        if let Some(revision) = self.deletion {
            let moment = self.past.before_deletion(revision).await?;
            drop(progress);
            return self.before(moment).await;
        }
        let (targets, mut newest) =
            (targets(self.past.chain, self.past.reader, self.selection).await?, None);
        if self.selection.has_names() {
            let places = Vec::from_iter(targets.iter().filter_map(Target::place));
            let moment = self.past.before_deletion_of(&places).await?;
            if moment.is_before_deletion {
                drop(progress);
                return self.before(moment).await;
            }
            newest = Some(moment);
        }
        let Series { moment, gone, is_certain, unseen, warnings } =
            self.past.last_series(self.covers(targets), |it| self.matches(it)).await?;
        drop(progress);
        let (choice, undone) = match (newest, moment) {
            (Some(newest), undone) => (self.before(newest).await?, undone),
            (None, Some(moment)) if !gone.is_empty() => {
                let choice = Choice { gone, ..self.before(moment).await? };
                if unseen.is_some() {
                    return Err(SearchError::Refused(format!(
                        "the backup has no deletion of {}, only {}. Add {} for all that \
                         matches there, or name the objects; `holdfast kube deleted` lists them",
                        choice.gone.first().map(title).unwrap_or_default(),
                        choice.reason,
                        choice.options
                    )));
                }
                if !is_certain {
                    return Err(SearchError::Refused(format!(
                        "the last matching deletion that the backup has may not be the last one: {}. Add \
                         {} to take it, or choose a later moment",
                        [warnings, self.past.damage()].concat().join("; "),
                        choice.options
                    )));
                }
                (choice, None)
            }
            (None, undone) => {
                let reason = match self.helm_release {
                    Some(_) => "the newest state: the backup has no uninstall of it",
                    None => {
                        "the newest state: the backup has no deletion of them since their creation"
                    }
                };
                let choice = self.at_chosen_state(reason).await?.unless_empty();
                let tell = |_: &_| warnings.iter().for_each(|text| self.caller.warn(text));
                (choice.inspect_err(tell)?, undone)
            }
        };
        Ok(Choice { warnings, undone, is_blind: !is_certain, ..choice })
    }

    /// The choice of a moment before a deletion.
    pub async fn before(&self, moment: Moment) -> Result<Choice, SearchError> {
        self.caller.announce(self.past.chain, &moment.selected);
        let state = self.past.state(&moment).await?;
        if let Some(absent) = moment.roots.iter().find(|it| state.get(it).is_none()) {
            return Err(SearchError::Refused(format!(
                "{} and the other objects were deleted at different times; undelete them one after \
                 the other",
                title(absent)
            )));
        }
        Ok(Choice::new(&self.past, state, moment.roots.iter().cloned().collect(), moment))
    }

    /// All that matches in the state that the options give, or else in the newest.
    async fn at_chosen_state(&self, reason: &str) -> Result<Choice, SearchError> {
        let moment = Moment::at(self.caller.select(self.past.chain).await?, reason.to_owned());
        let state = self.past.state(&moment).await?;
        let targets = self.selection.targets(&state.resources)?;
        let mut named = targets.iter().filter_map(Target::place);
        if let Some(missing) = named.find(|it| state.get(it).is_none()) {
            return Err(SearchError::Refused(format!(
                "{} did not exist at revision {}",
                title(&missing),
                state.revision
            )));
        }
        let covers = self.covers(targets);
        let roots = state.all().filter(|it| {
            covers([it.folder, it.namespace, it.name]) && self.selection.may_match(it)
        });
        let roots = Vec::from_iter(roots.map(|it| it.place()));
        let warnings = Vec::from_iter(self.past.gap_after(&moment.selected));
        Ok(Choice { warnings, ..Choice::new(&self.past, state, roots, moment) })
    }

    /// What the named objects that the plan keeps, and those that it creates, may lack.
    pub async fn losses(&self, choice: &Choice, plan: &Plan<'_>) -> Result<Losses, SearchError> {
        // A broad selection means the objects that match, not what is in them.
        let is_named = self.selection.has_names() || self.helm_release.is_some();
        if self.has_moment {
            return Ok(Losses::default());
        }
        let _progress = self.caller.progress(self.past.chain);
        let roots = BTreeSet::from_iter(&choice.roots);
        let kept = plan.steps.iter().filter(|it| matches!(it.action, Action::Keep(_)));
        let kept = kept.map(|it| &it.place).filter(|it| is_named && roots.contains(it));
        let missing = plan.steps.iter().filter(|it| it.is_missing()).map(|it| &it.place);
        let namespaces = missing.clone().filter(|it| it.folder == NAMESPACES).map(|it| &it.name);
        let namespaces = BTreeSet::from_iter(namespaces);
        let missing = Vec::from_iter(missing.filter(|it| !namespaces.contains(&it.namespace)));
        let mut losses = self.past.losses(&Vec::from_iter(kept), &missing, &choice.state).await?;
        let planned = plan.steps.iter().filter(|it| it.action.writes());
        let planned = BTreeSet::from_iter(planned.map(|it| &it.place));
        losses.since.retain(|it| !planned.contains(&it.place));
        Ok(losses)
    }

    /// Refuses to take an object or its contents from the moment of another one, if the backup has
    /// a later state with it.
    pub async fn check_no_later_state(
        &self,
        choice: &Choice,
        client: &Client,
    ) -> Result<(), SearchError> {
        let roots = Vec::from_iter(choice.roots_seen_later.iter().cloned());
        let Some(first) = roots.first() else { return Ok(()) };
        let options = self.caller.options(self.selection);
        let plan = Plan::make(&choice.state, &roots, client, options).await?;
        let is_own =
            |it: &Place| choice.roots.contains(it) && !choice.roots_seen_later.contains(it);
        let is_changed =
            |it: &&Step| it.action.writes() && it.action != Action::Finish && !is_own(&it.place);
        match plan.steps.iter().find(is_changed) {
            None => Ok(()),
            Some(step) => Err(SearchError::Refused(format!(
                "{} must not come from the moment before another deletion, since the backup has a \
                 later state with {}{}; undelete them one after the other",
                title(&step.place),
                if *first == step.place { "it".to_owned() } else { title(first) },
                if roots.len() > 1 { " and more of what you named" } else { "" }
            ))),
        }
    }

    /// Refuses a series if the cluster has lost matching objects since the backup's last state.
    pub async fn check_is_newest(
        &self,
        series: &Choice,
        client: &Client,
    ) -> Result<(), SearchError> {
        if series.gone.is_empty() {
            return Ok(());
        }
        let Choice { state, mut roots, options, .. } = self.at_chosen_state("").await?;

        let is_routine = |it: &Place| {
            is_short_lived(&it.folder)
                || state.object(it).is_some_and(|it| it.controller().is_some())
        };
        roots.retain(|it| !series.gone.contains(it) && !is_routine(it));
        let plan = Plan::make(&state, &roots, client, self.caller.options(self.selection)).await?;
        let roots = BTreeSet::from_iter(&roots);
        match plan.steps.iter().find(|it| it.is_missing() && roots.contains(&it.place)) {
            None => Ok(()),
            Some(step) => Err(SearchError::Refused(format!(
                "{} is missing too, and the backup does not have its deletion yet. Add {options} \
                 for what is missing since the backup's last state, or {} to include the deletion \
                 before that",
                title(&step.place),
                series.options
            ))),
        }
    }

    /// Whether the options mean the key with this folder, namespace and name, whatever its labels.
    fn covers(&self, targets: Vec<Target>) -> impl Fn([&str; 3]) -> bool + Send + Sync + use<> {
        let (selection, release) = (self.selection.clone(), self.helm_release.clone());
        move |parts| {
            selection.covers(&targets, parts)
                && release.as_deref().is_none_or(|it| recorded_release(parts) == Some(it))
        }
    }

    fn matches(&self, trace: &Trace) -> bool {
        let (labels, relations) = (&self.selection.labels, trace.relations.as_ref());
        // The plan then says which key is missing.
        trace.is_unreadable()
            || (labels.is_empty() || relations.is_some_and(|it| labels.matches_labels(&it.labels)))
                && (self.helm_release.is_none() || trace.is_uninstall())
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
    let selected = point::select(chain, None).await?;
    let draft = Draft::read(chain, &selected, reader, Box::new(|it| it[0] == DEFINITIONS));
    let state = draft.await?.finish(chain, &selected, reader)?;
    Ok(selection.targets(&state.resources)?)
}
