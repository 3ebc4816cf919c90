//! Chooses the deletions that a command means. All lists here are oldest first.

use std::collections::{HashMap, HashSet};

use super::group::Deletion;
use super::mark::{Distance, Mark, Pause, Period};
use super::timeline::{Breaks, Timeline};
use super::trace::{GoneIn, Trace};
use crate::layout::Place;

/// Leaves out the controllers' deletions, if there are others.
fn deliberate<'d, 't>(all: impl Iterator<Item = &'d Deletion<'t>>) -> Vec<&'d Deletion<'t>> {
    let (routine, others): (Vec<_>, Vec<_>) = all.partition(|deletion| deletion.is_automatic());
    if others.is_empty() { routine } else { others }
}

/// The last deletion of each key.
pub fn last_of_each(timeline: &Timeline) -> Vec<&Trace> {
    let mut keys = HashSet::new();
    let last = Vec::from_iter(timeline.traces().rev().filter(|trace| keys.insert(&trace.key)));
    last.into_iter().rev().collect()
}

/// The roots of the last deletions that began in a revision.
pub fn numbered<'t>(deletions: &[Deletion<'t>], revision: i64) -> Vec<&'t Trace> {
    let last = deletions.iter().map(Deletion::began).rfind(|began| began.revision == revision);
    let own = deliberate(deletions.iter().filter(|deletion| Some(deletion.began()) == last));
    own.into_iter().flat_map(Deletion::root_traces).collect()
}

/// The roots of the last series. A series ends at a pause or a break, and at an object or a Helm
/// release that was deleted again later.
pub fn last_series<'t>(deletions: &[Deletion<'t>], breaks: &Breaks) -> Vec<&'t Trace> {
    let (mut keys, mut releases) = (HashSet::new(), HashSet::new());
    let mut series = Vec::<&Deletion<'t>>::new();
    for deletion in deliberate(deletions.iter()).into_iter().rev() {
        let is_apart = |next: &&Deletion<'t>| {
            !Pause::SERIES.joins(deletion.last_began(), next.began())
                || next.unseen() != deletion.unseen()
                || breaks.stretch(next.began()) != breaks.stretch(deletion.began())
        };
        if series.last().is_some_and(is_apart)
            || deletion.traces().any(|trace| keys.contains(&trace.key))
            || deletion.release().is_some_and(|release| !releases.insert(release))
        {
            break;
        }
        keys.extend(deletion.traces().map(|trace| &trace.key));
        series.push(deletion);
    }
    series.into_iter().rev().flat_map(Deletion::root_traces).collect()
}

/// The last deletion of plain keys, with those that lead up to it if `is_series`. Also gives the
/// first two revisions in or before it of which no time says whether they belong together.
pub fn last_keys<'t>(
    all: impl Iterator<Item = &'t Trace>,
    is_series: bool,
) -> (Vec<&'t Trace>, Option<([i64; 2], Distance)>) {
    let (mut all, mut start, mut guess) = (Vec::from_iter(all), 0, None);
    let mut end = all.first().map(|first| first.began).unwrap_or_default();
    for (at, trace) in all.iter().enumerate() {
        let distance =
            if is_series { Pause::KEY_SERIES.distance(end, trace.began) } else { Distance::Far };
        if distance >= Distance::ProbablyFar {
            (start, guess) = (at, None);
        }
        if let Distance::ProbablyNear | Distance::ProbablyFar = distance {
            guess = guess.or(Some(([end.revision, trace.began.revision], distance)));
        }
        end = end.max(trace.ended);
    }
    (all.split_off(start), guess)
}

/// The objects that `matches` among those that were deleted in a period, without what they took.
/// Of two deletions of one object or release the first counts, and [`twice`] names the others.
/// What may have gone on purpose counts only if `is_named`.
pub fn between<'t>(
    deletions: &[Deletion<'t>],
    period: Period,
    is_named: bool,
    matches: impl Fn(&Trace) -> bool,
) -> Vec<&'t Trace> {
    let (mut keys, mut releases, mut chosen) = (HashSet::new(), HashSet::new(), Vec::new());
    let wanted = deletions.iter().filter(|deletion| is_named || is_accident(deletion));
    let mut roots = Vec::from_iter(wanted.flat_map(|deletion| &deletion.roots));
    roots.sort_by_key(|root| root.trace.began);
    for root in roots {
        if !root.traces().any(|trace| period.overlaps(trace.began.served))
            || root.trace.uninstalled().is_some_and(|release| !releases.insert(release))
        {
            continue;
        }
        if !matches(root.trace) {
            chosen.extend(root.traces().filter(|trace| matches(trace) && keys.insert(&trace.key)));
        } else if keys.insert(&root.trace.key) {
            chosen.push(root.trace);
            keys.extend(root.traces().map(|trace| &trace.key));
        }
    }
    chosen.sort_by_key(|trace| trace.began);
    chosen
}

/// An object that was deleted more than once, with different contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Twice {
    /// The object.
    pub place: Place,
    /// Where its first deletion began, and the last one with another content.
    pub deletions: [Mark; 2],
}

/// The objects of which a period does not tell which content is wanted.
pub fn twice(deletions: &[Deletion<'_>], period: Period) -> Vec<Twice> {
    let mut lives = HashMap::<_, Vec<_>>::new();
    for deletion in deletions {
        let counts = |trace: &&Trace| period.overlaps(trace.began.served) && !trace.is_routine();
        for trace in deletion.traces().filter(counts) {
            lives.entry(&trace.key).or_default().push(trace);
        }
    }
    let content = |trace: &Trace| (trace.relations().content_digest, trace.volume().cloned());
    let differing = lives.into_values().filter_map(|all| {
        let first = all.iter().min_by_key(|trace| trace.began)?;
        let others = all.iter().filter(|trace| content(trace) != content(first));
        let later = others.max_by_key(|trace| trace.began)?;
        Some(Twice { place: first.place.clone(), deletions: [first.began, later.began] })
    });
    let mut found = Vec::from_iter(differing);
    found.sort_by(|a, b| a.place.cmp(&b.place));
    found
}

/// The matching objects of a period that are not back, and that [`between`] leaves out unless they
/// are named. A Node that an autoscaler has removed is not missed.
pub fn left_out<'t>(
    deletions: &[Deletion<'t>],
    period: Period,
    matches: impl Fn(&Trace) -> bool,
) -> Vec<&'t Trace> {
    let unnamed = deletions.iter().filter(|one| !one.is_routine && one.needs_name());
    let unnamed = unnamed.filter(|one| !one.roots[0].trace.relations().is_scaled_away);
    let is_meant = |trace: &&Trace| period.overlaps(trace.began.served) && matches(trace);
    unnamed.flat_map(Deletion::missing).filter(is_meant).collect()
}

/// The runs of deliberate deletions that lie close together and are not undone.
pub fn runs<'d, 't>(deletions: &[&'d Deletion<'t>]) -> Vec<Vec<&'d Deletion<'t>>> {
    let is_open = |one: &&Deletion<'t>| is_accident(one) && one.missing().next().is_some();
    let open = Vec::from_iter(deletions.iter().copied().filter(is_open));
    // kubectl waits until an object is gone before it goes on with the next.
    let span = |deletion: &&Deletion<'t>| {
        let end = |trace: &Trace| if trace.is_gone { trace.ended } else { trace.began };
        (deletion.began(), deletion.root_traces().map(end).max().unwrap_or_default())
    };
    let runs = Pause::NEARBY.split(&open, span).into_iter();
    runs.filter(|run| run.len() > 1).map(<[_]>::to_vec).collect()
}

/// The objects that are still missing after deliberate deletions in or near the time from `first`
/// to `last`. Where times are unknown, all count that may have been that near.
pub fn nearby<'t>(deletions: &[Deletion<'t>], first: Mark, last: Mark) -> Vec<&'t Trace> {
    missing_near(deletions.iter().filter(|one| is_accident(one)), first, last)
}

/// The same for the objects that a period leaves out.
pub fn nearby_by_name<'t>(deletions: &[Deletion<'t>], first: Mark, last: Mark) -> Vec<&'t Trace> {
    missing_near(deletions.iter().filter(|one| !one.is_routine && one.needs_name()), first, last)
}

fn missing_near<'d, 't: 'd>(
    all: impl Iterator<Item = &'d Deletion<'t>>,
    first: Mark,
    last: Mark,
) -> Vec<&'t Trace> {
    let is_near = |trace: &&Trace| {
        Pause::NEARBY.distance(trace.began, first) != Distance::Far
            && Pause::NEARBY.distance(last, trace.began) != Distance::Far
    };
    let mut keys = HashSet::new();
    let found = all.flat_map(Deletion::missing).filter(is_near);
    found.filter(|trace| keys.insert(&trace.key)).collect()
}

/// Whether someone may have done it by mistake. A restore of the cluster is no such deletion.
fn is_accident(deletion: &Deletion<'_>) -> bool {
    !deletion.needs_name() && deletion.unseen() != Some(GoneIn::Restore)
}
