//! The state from which an undelete takes its objects, and what must be said about it.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use holdfast_kube::State;
use holdfast_kube::client::Client;
use holdfast_kube::deletions::choice::Twice;
use holdfast_kube::deletions::{
    Distance, GoneIn, Mark, Moments, Pause, Period, Timeline, Trace, choice, group, is_container,
    is_inside, recorded_release,
};
use holdfast_kube::layout::Place;
use holdfast_kube::print::{title, type_name};
use holdfast_kube::undelete::{Action, Loss, Options, Plan, Request, Step, first_loss};
use holdfast_policies::outcome::{Caveat, Kind};

use super::deleted::{naming, undelete_command};
use super::revisions;
use super::search::{Search, SearchError, When, owned};
use crate::read::past::{Past, Window, in_brackets};
use crate::read::select::Selected;
use crate::support::text;

/// The warning for [`Pause::is_guessed`].
pub const GUESSED: &str = "the backup has no exact times for these deletions, so those that are few \
    revisions apart count as one, although they may have nothing to do with each other";
const MAY_LACK: &str = "the vault lacks the last writes before the deletion, so it may lack what \
    was changed or created in that time, and have what was deleted";
const GAP_BEFORE: &str = "a gap in the log or a restore may lie shortly before this. What \
    went earlier may not be in this plan; `holdfast kube deleted` lists it";
const START_BEFORE: &str =
    "the backup may begin shortly before this. What went earlier is not in this plan";
const GAP_AFTER: &str = "a gap in the log follows this state. An object that was deleted in the \
    gap may have had later contents";
const CREATED_AGAIN: &str =
    "had been deleted and created again before; this plan has only what it had since then";
const DELETED_AGAIN: &str = "was deleted again later; this plan has it as it was the first time";
/// The most objects that are named for these.
const MAX_NAMED: usize = 10;
const REPLACED: &str = "this state is from before the cluster's history was replaced";

/// Where an undelete begins.
pub struct Choice {
    /// The objects, each as it returns.
    pub state: State,
    /// The objects that are meant.
    pub roots: Vec<Place>,
    /// When that was, and why it is this state.
    pub reason: String,
    /// How to change a command line so that it means these deletions at any later time.
    pub advice: String,
    /// The deletions that it undoes, oldest first.
    pub deletions: Vec<Trace>,
    /// If it has none: the last deletions of these objects, which were created again.
    pub undone: Vec<Trace>,
    /// What else was deleted around then, and is still missing.
    pub(super) nearby: Vec<Trace>,
    /// The same for the objects that return only by name.
    unnamed: Vec<Trace>,
    /// Those of them that went in the chosen period, and match the command.
    pub(super) left_out: Vec<Trace>,
    /// What was deleted with different contents in the chosen period.
    pub(super) twice: Vec<Twice>,
    /// The last deletions of named objects that it does not undo, and that others have replaced.
    pub(super) replaced: Vec<Trace>,
    /// Its roots were created again after its deletions, and have lost nothing since.
    pub(super) was_created_again: bool,
    /// See [`Timeline::restored`].
    restored: HashSet<(String, String)>,
    moments: Moments,
    /// The write before which the objects without a moment of their own are read.
    base: Mark,
}

/// The options that name the period of some writes.
pub(crate) fn period_options(marks: impl IntoIterator<Item = Mark>) -> Vec<String> {
    let (period, time) =
        (Period::reaching(marks), |ms: i64| text::time(ms.max(1)).replace(' ', "T"));
    vec!["--since".to_owned(), time(period.since_ms), "--until".to_owned(), time(period.until_ms)]
}

fn unplanned<'t>(traces: &'t [Trace], plan: &Plan<'_>) -> Vec<&'t Trace> {
    let planned = BTreeSet::from_iter(plan.steps.iter().map(|step| &step.place));
    traces.iter().filter(|trace| !planned.contains(&trace.place)).collect()
}

impl Choice {
    /// What a plan is made with. `newest` is the backup's newest state.
    pub fn request<'a>(&self, options: Options, newest: Option<&'a State>) -> Request<'a> {
        let mut request = Request::default();
        (request.options, request.newest) = (options, newest);
        request.undoes_deletions = !self.deletions.is_empty();
        request.restored.clone_from(&self.restored);
        request.left_out =
            self.left_out.iter().map(|own| (own.place.clone(), own.fate())).collect();
        request
    }

    fn holds(&self, trace: &Trace) -> bool {
        self.deletions.iter().any(|own| own.holds(trace))
    }

    /// What was deleted from its namespaces, definitions and releases in a period, and is left out.
    pub(super) fn parts_in(&self, period: Period, plan: &Plan<'_>) -> Vec<Trace> {
        let is_part = |trace: &&Trace| period.overlaps(trace.began.served) && self.holds(trace);
        unplanned(&self.nearby, plan).into_iter().filter(is_part).cloned().collect()
    }

    /// Says what else went around the same time and is not in a plan, and gives the options that
    /// return all of it.
    pub fn nearby(&self, plan: &Plan<'_>) -> Option<(String, Vec<String>)> {
        let (others, is_part) =
            (unplanned(&self.nearby, plan).into_iter(), |own: &&Trace| self.holds(own));
        let example = others.clone().find(is_part).or(others.clone().next())?;
        let parts = match others.clone().filter(is_part).count() {
            0 => String::new(),
            count => format!(" ({count} from what you chose)"),
        };
        let text = format!(
            "this plan lacks {}{parts} deleted at about the same time, such as {}",
            text::count(others.clone().count(), "other object"),
            title(&example.place)
        );
        // A chosen state has no deletions of its own, but what it returns is among the others.
        let all = self.nearby.iter().chain(&self.deletions);
        Some((text, period_options(all.map(|trace| trace.began))))
    }

    /// Says what went around the same time, and is neither in a plan nor in that of a period.
    pub fn nearby_by_name(&self, plan: &Plan<'_>) -> Option<String> {
        let others = unplanned(&self.unnamed, plan);
        Some(format!(
            "this plan leaves out {} that may have been deleted on purpose at about the same time, \
             such as {}; `holdfast kube deleted` lists each with its command",
            text::count(others.len(), "object"),
            title(&others.first()?.place)
        ))
    }

    /// The named objects that a plan keeps, although they have replaced deleted ones. It does not
    /// compare them with those.
    pub fn kept_replacements(&self, plan: &Plan<'_>) -> Vec<&Trace> {
        let is_kept = |trace: &&Trace| {
            let mut steps = plan.steps.iter();
            steps.any(|step| step.place == trace.place && matches!(step.action, Action::Keep(_)))
        };
        self.replaced.iter().filter(is_kept).collect()
    }

    /// For the replaced objects that a plan keeps: the words of the commands that give them their
    /// old content. Objects of one namespace and moment share one.
    pub fn overwrites(&self, plan: &Plan<'_>, past: &Past<'_>) -> Vec<Vec<String>> {
        let planned =
            plan.replaced().map(|place| (place, self.moments.of(place).unwrap_or(self.base)));
        let others = self.kept_replacements(plan).into_iter().map(|own| (&own.place, own.began));
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (place, mark) in planned.chain(others) {
            groups.entry((mark, &place.namespace)).or_default().push(place);
        }
        let words = |((mark, _), places): ((Mark, _), Vec<&Place>)| {
            [naming(&places), past.options_before(mark), vec!["--overwrite".to_owned()]].concat()
        };
        groups.into_iter().map(words).collect()
    }

    /// The words of the commands for the objects that a period leaves out and the cluster lacks.
    pub fn commands_by_name(&self, plan: &Plan<'_>, past: &Past<'_>) -> Vec<Vec<String>> {
        let lacking = BTreeSet::from_iter(plan.left_out());
        let traces = self.left_out.iter().filter(|trace| lacking.contains(&trace.place));
        // The record of a release cannot return beside the release that has replaced it.
        let traces = traces.filter(|trace| recorded_release(trace.place.parts()).is_none());
        let words = |trace: &Trace| {
            let overwrite = Vec::from_iter(trace.exists.then(|| "--overwrite".to_owned()));
            [naming(&[&trace.place]), past.options_before(trace.began), overwrite].concat()
        };
        traces.map(words).collect()
    }

    /// Says of which objects a plan writes the first of several contents. The `flags` name the
    /// backup and the cluster.
    pub fn deleted_twice(&self, plan: &Plan<'_>, past: &Past<'_>, flags: &[String]) -> Vec<String> {
        let written = plan.steps.iter().filter(|step| step.action.writes());
        let written = BTreeSet::from_iter(written.map(|step| &step.place));
        let describe = |Twice { place, deletions }: &Twice| {
            // `--deletion` would not do: both may belong to one series.
            let [first, later] = deletions.map(|mark| {
                undelete_command(&[&naming(&[place]), &past.options_before(mark), flags].concat())
            });
            let name = [&*type_name(&place.folder), &place.namespace, &place.name].join("/");
            format!(
                "{} was deleted twice in that time, with different contents. `{later}` returns the \
                 later one, and `{first}` the first. Add --exclude {} for the other objects",
                title(place),
                name.replace("//", "/")
            )
        };
        let twice = self.twice.iter().filter(|one| written.contains(&one.place));
        twice.take(MAX_NAMED).map(describe).collect()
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
        let whole = self.undone.first().map(|_| ". Some of them were also deleted as a whole");
        Some(format!(
            "{}, a part of the chosen objects, was deleted{}, and {fate}{}; `holdfast kube \
             deleted` lists each deletion with its command",
            title(&trace.place),
            in_brackets(trace.began),
            whole.unwrap_or_default()
        ))
    }

    /// Whether a plan creates objects whose deletion the backup does not have.
    pub fn has_unrecorded(&self, plan: &Plan<'_>) -> bool {
        let deleted = BTreeSet::from_iter(self.deletions.iter().map(|trace| &trace.place));
        let is_present =
            |root: &&Place| !deleted.contains(root) && recorded_release(root.parts()).is_none();
        let present = Vec::from_iter(self.roots.iter().filter(is_present));
        let is_unrecorded = |Step { place, .. }: &Step| {
            let has = |root: &&Place| *root == place || is_inside(root, place.parts());
            deleted.is_empty() || present.iter().any(has)
        };
        plan.steps.iter().filter(|step| step.is_missing()).any(is_unrecorded)
    }
}

impl Search<'_> {
    /// Reads the objects as they were before these deletions, and all others from a `base` state if
    /// there is one. `known` has all deletions around them, if it was read already.
    pub async fn before(
        &self,
        mut deletions: Vec<Trace>,
        base: Option<Selected>,
        known: Option<Timeline>,
    ) -> Result<Choice, SearchError> {
        let past = &self.past;
        deletions.sort_by_key(|trace| trace.began);
        if let Some(trace) = deletions.iter().find(|trace| !trace.has_whole_version()) {
            return Err(SearchError::Unknown(title(&trace.place)));
        }
        let end = base.as_ref().map_or(past.end(), |state| past.mark_after(state));
        let [first, last] =
            [deletions.first(), deletions.last()].map(|trace| trace.map_or(end, |own| own.began));
        let (timeline, moments) = self.around(&deletions, [first, last], known).await?;
        let earliest = moments.marks().first().copied().unwrap_or(first);
        let base = match base {
            Some(state) => (state, end),
            None => (past.state_before(last).await?, last),
        };
        let base_mark = base.1;
        let (draft, states) = revisions::read(past, &self.reader.layout, &moments, base).await?;
        let named = match states.iter().find(|(_, next)| *next == first) {
            Some((state, _)) => state.clone(),
            None => past.state_before(first).await?,
        };
        let state = draft.finish(past.chain, &named, self.reader)?;
        if let Some(absent) = moments.roots.iter().find(|place| state.get(place).is_none()) {
            return Err(SearchError::Unknown(title(absent)));
        }
        self.warn_of_other_lives(&deletions, &timeline);
        self.warn_of(&deletions, &states, earliest);
        self.warn_if(moments.is_guessed, Kind::SnapshotsOnly, GUESSED);
        // A snapshot does not tell when its earlier revisions were written.
        let limit = if named.trim_to.is_some() { "before " } else { "" };
        let advice = match deletions.len() {
            _ if earliest == last => format!("add {}", past.options_before(last).join(" ")),
            1 => format!("give --deletion {} instead of the names", first.revision),
            _ => format!("add {}", period_options(moments.marks()).join(" ")),
        };
        let is_asked =
            |own: &&Trace| self.period().is_some_and(|time| time.overlaps(own.began.served));
        let latest = timeline.traces().rfind(is_asked).map_or(last, |trace| trace.began);
        let all = group(timeline.traces());
        Ok(Choice {
            roots: moments.roots.iter().cloned().collect(),
            reason: format!(
                "({limit}{}), {}",
                text::time(state.time_ms),
                reason(&deletions, &moments)
            ),
            undone: Vec::new(),
            nearby: owned(choice::nearby(&all, earliest, latest)),
            unnamed: owned(choice::nearby_by_name(&all, earliest, latest)),
            left_out: Vec::new(),
            twice: Vec::new(),
            replaced: Vec::new(),
            was_created_again: false,
            restored: timeline.restored().collect(),
            base: base_mark,
            state,
            advice,
            deletions,
            moments,
        })
    }

    fn period(&self) -> Option<Period> {
        if let When::Between(period) = self.when { Some(period) } else { None }
    }

    /// All that was deleted around the time from one write to another, and what it means for these.
    async fn around(
        &self,
        chosen: &[Trace],
        [first, last]: [Mark; 2],
        known: Option<Timeline>,
    ) -> Result<(Timeline, Moments), SearchError> {
        let moments = |all: &Timeline| Moments::new(chosen, &group(all.traces()), self.period());
        let is_enough = |all: &Timeline| {
            all.covers(*moments(all).marks().first().unwrap_or(&first), Pause::NEARBY.ms)
        };
        let window = Window::around(Period { until_ms: last.served.until_ms, ..first.served });
        let wanted = self.related(chosen.iter().map(|trace| &trace.place));
        let read = self.past.search(&wanted, window, is_enough);
        let timeline = match known.filter(is_enough) {
            Some(timeline) => timeline,
            // A state that the operator has chosen must stay usable whatever else is wrong.
            None if chosen.is_empty() => self.past.or_damage(read.await),
            None => read.await?,
        };
        let moments = moments(&timeline);
        Ok((timeline, moments))
    }

    /// Only the operator knows which life of an object is the wanted one. A namespace or definition
    /// may be a nearly empty successor, and a first life may have been replaced on purpose.
    pub(super) fn warn_of_other_lives(&self, chosen: &[Trace], all: &Timeline) {
        let chosen = HashMap::<_, _>::from_iter(chosen.iter().map(|own| (&own.key, own.began)));
        let others = all.traces().filter_map(|trace| {
            let text = match trace.began.cmp(chosen.get(&trace.key)?) {
                Ordering::Less if is_container(&trace.place.folder) => CREATED_AGAIN,
                Ordering::Greater => DELETED_AGAIN,
                _ => return None,
            };
            Some(format!("{} {text}; `holdfast kube deleted` lists both", title(&trace.place)))
        });
        let others = Vec::from_iter(BTreeSet::from_iter(others));
        others.iter().take(MAX_NAMED).for_each(|text| self.outcome.add(Kind::OtherDeletions, text));
        self.warn_if(
            others.len() > MAX_NAMED,
            Kind::OtherDeletions,
            "more objects were deleted twice",
        );
    }

    /// Warns of what the backup may not know about these deletions and states.
    fn warn_of(&self, deletions: &[Trace], states: &[(Selected, Mark)], earliest: Mark) {
        let (past, breaks) = (&self.past, &self.past.breaks);
        for (state, next) in states {
            self.warn_if(state.is_from_earlier_history(past.chain), Kind::OtherTimeline, REPLACED);
            self.warn_if(past.mark_after(state) < *next, Kind::ChangesHidden, MAY_LACK);
            self.is_blind.set(self.is_blind.get() || state.is_ambiguous);
        }
        if let Some(trace) = deletions.iter().find(|trace| trace.is_unreadable()) {
            let doubt = "cannot be read as it was before, so its deletion may have begun earlier";
            self.outcome.add(Kind::DetailUnreadable, format!("{} {doubt}", title(&trace.place)));
        }
        for trace in deletions.iter().filter(|trace| trace.unseen == Some(GoneIn::Gap)) {
            let is_lost = breaks.all.iter().any(|one| one.from == trace.began && past.is_hole(one));
            let kind = if is_lost { Kind::ChangesHidden } else { Kind::SnapshotsOnly };
            self.weigh(Caveat::new(kind, MAY_LACK), Some(trace.began));
        }
        let is_near = |state: Mark| Pause::NEARBY.distance(state, earliest) != Distance::Far;
        for one in &breaks.all {
            self.warn_if(
                one.from < earliest && is_near(one.resumes),
                Kind::OtherDeletions,
                GAP_BEFORE,
            );
            self.warn_if(
                deletions.is_empty() && one.lacks_writes && one.from == earliest,
                Kind::OtherDeletions,
                GAP_AFTER,
            );
        }
        self.warn_if(
            breaks.first.revision > 1 && is_near(breaks.first),
            Kind::SnapshotsOnly,
            START_BEFORE,
        );
    }
}

fn reason(deletions: &[Trace], moments: &Moments) -> String {
    let Some(Trace { began, unseen, .. }) = deletions.first() else { return String::new() };
    let (revision, last) = (began.revision, "the last state that has it:");
    let mut reason = match unseen {
        Some(GoneIn::Gap) => format!("{last} the vault lacks the beginning of its deletion"),
        Some(GoneIn::Restore) => format!("{last} the cluster was restored without it"),
        None => format!(
            "the last moment before the deletion began in revision {revision}{}",
            in_brackets(*began)
        ),
    };
    if deletions.iter().any(|trace| trace.began != *began) {
        reason += ", and each later object as it was before its own deletion";
    }
    if moments.added > 0 {
        reason += &format!(", and {} deleted just before", text::count(moments.added, "object"));
    }
    reason
}
