//! Finds what was deleted from a namespace or of a definition just before that went too, as
//! `kubectl delete -f FOLDER` does it. Whoever names the one expects the other back as well.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use holdfast_kube::deletions::{
    Deletion, Mark, Trace, group, is_container, is_going, is_inside, is_near, recorded_release,
};
use holdfast_kube::layout::{CLAIMS, DEFINITIONS, NAMESPACES, Place};
use holdfast_kube::print::title;
use holdfast_kube::undelete::{is_claim_of, volume_of};
use holdfast_kube::{Object, State};
use holdfast_vault::log::Writes;

use super::deletions::{Past, Since};
use super::moment::{GUESSED, Moment, MomentError, SERIES_MS, listed};
use super::state::{KeyTest, among};
use crate::point::{PointError, WARNING};
use crate::text;

/// Each deletion needs a state of its own.
const MOST_DELETIONS: usize = 16;
/// How far apart the deletions of one command are.
const AT_ONCE_MS: i64 = 2_000;
const VOLUMES: &str = "persistentvolumes";
const STATEFUL_SETS: &str = "statefulsets";

/// Objects that a moment lacks, and a state that has them.
pub struct Addition {
    pub(super) places: BTreeSet<Place>,
    pub(super) state: State,
}

/// What namespaces, definitions, Helm releases or StatefulSets may lack, newest first: the deleted
/// objects that are still gone, and the claims that had a volume.
#[derive(Default)]
pub struct Taken {
    /// Since their own last deletion.
    pub since: Vec<Trace>,
    /// With that deletion.
    pub along: Vec<Trace>,
}

fn parts(Place { folder, namespace, name }: &Place) -> [&str; 3] {
    [folder, namespace, name]
}

/// Whether a deleted object was in this container, of the release of this record, or a claim of
/// this StatefulSet.
fn holds(holder: &Place, trace: &Trace) -> bool {
    let release = trace.release().map(|(namespace, name)| (&**namespace, &**name));
    match recorded_release(parts(holder)) {
        Some(name) => release == Some((&holder.namespace, name)),
        None if holder.folder == STATEFUL_SETS => is_claim_of(holder, &trace.place),
        None => is_inside(holder, parts(&trace.place)),
    }
}

/// Whether it is the deletion of this object, or the uninstall of the release of this record.
fn ends(holder: &Place, trace: &Trace) -> bool {
    match recorded_release(parts(holder)) {
        Some(_) => trace.is_uninstall() && holds(holder, trace),
        None => trace.place == *holder,
    }
}

fn minute_before(write: Mark) -> Since {
    match write.time_ms {
        Some(time_ms) => Since { time_ms: time_ms - SERIES_MS, revision: 0 },
        None => Since { time_ms: 0, revision: write.revision - SERIES_MS / 100 },
    }
}

/// The objects of these deletions, the volumes that their claims may need, and Helm's records.
fn needed(deletions: &[Deletion]) -> KeyTest {
    let is_one = among(deletions.iter().flat_map(Deletion::places).cloned().collect());
    Box::new(move |it| it[0] == VOLUMES || recorded_release(it).is_some() || is_one(it))
}

/// The objects of a deletion that `is_lost`, without the dependents of those that are not.
fn lost(deletion: &Deletion, state: &State, is_lost: impl Fn(&Place) -> bool) -> BTreeSet<Place> {
    let read = |place: &Place| state.get(place).and_then(|it| it.metadata().ok());
    let stays = deletion.places().filter(|it| !is_lost(it)).filter_map(read);
    let mut stays = HashSet::<String>::from_iter(stays.map(|it| it.uid().to_owned()));
    let open = deletion.places().filter(|it| is_lost(it) && state.get(it).is_some());
    let mut open = Vec::from_iter(open.map(|it| (it, read(it))));
    loop {
        let is_dependent = |object: &Object| {
            object.owners().iter().any(|it| it["uid"].as_str().is_some_and(|it| stays.contains(it)))
        };
        let (dependents, rest): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|it| it.1.as_ref().is_some_and(is_dependent));
        if dependents.is_empty() {
            return rest.into_iter().map(|it| it.0.clone()).collect();
        }
        stays.extend(dependents.iter().filter_map(|it| Some(it.1.as_ref()?.uid().to_owned())));
        open = rest;
    }
}

/// A container that cannot share the moment of the roots before it. That moment gets the later
/// writes inside of it, but neither deletions nor what its resources own elsewhere.
fn needs_own_moment<'a>(roots: &'a [Trace], all: &[Deletion]) -> Option<&'a Trace> {
    let (first, own) =
        (roots.first()?.began, BTreeSet::from_iter(roots.iter().map(|it| &it.place)));
    let others = all.iter().filter(|it| {
        it.began > first && !it.is_routine && it.roots.iter().any(|it| !own.contains(&it.place))
    });
    let others = Vec::from_iter(others);
    let is_apart = |(before, root): &(&Trace, &Trace)| {
        let has_lost = |it: &&Deletion| {
            it.began < root.began && it.places().any(|it| is_inside(&root.place, parts(it)))
        };
        root.place.folder == DEFINITIONS && !is_near(before.began, root.began, AT_ONCE_MS)
            || others.iter().any(has_lost)
    };
    roots.iter().zip(&roots[1..]).find(is_apart).map(|it| it.1)
}

/// The writes that tell what went from these containers or records of releases. What a custom
/// resource owns or a release installs can be anywhere.
fn writes_around(holders: Vec<Place>) -> impl Fn([&str; 3]) -> Writes + Send + Sync {
    let is_everywhere = holders.iter().any(|it| it.folder != NAMESPACES);
    move |parts| {
        let is_contained = || holders.iter().any(|it| is_inside(it, parts));
        if is_everywhere || parts[1].is_empty() || is_contained() {
            listed(parts)
        } else {
            Writes::None
        }
    }
}

impl Past<'_> {
    /// What was deleted from these objects.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn taken_from(&self, mut holders: Vec<Place>) -> Result<Taken, PointError> {
        holders.retain(|it| {
            is_container(&it.folder)
                || it.folder == STATEFUL_SETS
                || recorded_release(parts(it)).is_some()
        });
        if holders.is_empty() {
            return Ok(Taken::default());
        }
        let ends_all = |it: &Trace| holders.iter().all(|holder| ends(holder, it));
        let wanted = writes_around(holders.clone());
        let traces = self.deletions(Since::default(), wanted, ends_all).await?.traces;
        let may_lack = |it: &&Trace| !it.is_back && !it.had_finished() || it.volume().is_some();
        let lacking = traces.iter().filter(may_lack).map(|it| (it.place.clone(), it.clone()));
        let (lacking, mut taken) = (BTreeMap::from_iter(lacking), Taken::default());
        for deletion in group(traces).iter().rev() {
            let is_ended = |holder: &mut Place| deletion.roots.iter().any(|it| ends(holder, it));
            let ended = Vec::from_iter(holders.extract_if(.., is_ended));
            if deletion.is_routine || deletion.has_record_back {
                continue;
            }
            // An owner that is back makes its own objects anew.
            let is_undone = deletion.roots.iter().all(|it| it.is_back);
            let others = deletion.others.iter().filter_map(|it| lacking.get(it));
            let others = others.filter(|it| !is_undone || !it.is_routine());
            let own = deletion.roots.iter().filter(may_lack).chain(others);
            for trace in own {
                let is_of = |all: &[Place]| all.iter().any(|holder| holds(holder, trace));
                taken.since.extend(is_of(&holders).then(|| trace.clone()));
                taken.along.extend(is_of(&ended).then(|| trace.clone()));
            }
        }
        Ok(taken)
    }

    /// The deletions that took something from the containers among `roots` in the minute before:
    /// those that began inside of them, and the others. Oldest first.
    async fn just_before(
        &self,
        roots: &[Trace],
    ) -> Result<(Vec<Deletion>, Vec<Deletion>), MomentError> {
        let containers = roots.iter().map(|it| &it.place).filter(|it| is_container(&it.folder));
        let containers = Vec::from_iter(containers.cloned());
        let Some(first) = roots.first().map(|it| it.began).filter(|_| !containers.is_empty())
        else {
            return Ok(Default::default());
        };
        let wanted = writes_around(containers.clone());
        let is_contained = |parts: [&str; 3]| containers.iter().any(|it| is_inside(it, parts));
        let mut found = group(self.deletions(minute_before(first), wanted, |_| true).await?.traces);
        if let Some(later) = needs_own_moment(roots, &found) {
            return Err(MomentError::Apart(title(&roots[0].place), title(&later.place)));
        }
        found.retain(|it| {
            it.began < first
                && is_near(it.began, first, SERIES_MS)
                && !it.is_routine
                && it.unseen().is_none()
                && it.places().any(|it| is_contained(parts(it)))
        });
        let is_inner = |it: &Deletion| it.roots.iter().any(|it| is_contained(parts(&it.place)));
        Ok(found.into_iter().partition(is_inner))
    }

    /// Adds to a moment what its containers had lost just before, each object in its last version.
    /// What was made anew meanwhile stays as the moment has it, except for a claim that has lost
    /// its volume that way.
    pub(super) async fn add_emptied(
        &self,
        moment: &mut Moment,
        roots: &[Trace],
    ) -> Result<(), MomentError> {
        let (mut own, mut others) = self.just_before(roots).await?;
        others.extend(own.drain(..own.len().saturating_sub(MOST_DELETIONS)));

        moment.selected.notes.extend(others.iter().take(MOST_DELETIONS).map(|it| {
            format!(
                "{WARNING}another deletion took objects from it just before, and is not in this \
                 plan; --deletion {} returns them",
                it.began.revision
            )
        }));
        let container = roots.iter().find(|it| is_container(&it.place.folder)).map(|it| it.began);
        if container.is_some_and(|it| self.breaks(minute_before(it)).iter().any(|at| at.from < it))
        {
            moment.selected.notes.push(format!(
                "{WARNING}a gap in the log or a restore lies just before this deletion, and what \
                 went earlier is not in this plan; `holdfast kube deleted` lists it"
            ));
        }
        if own.is_empty() {
            return Ok(());
        }
        let base = self.draft(moment, needed(&own)).await?;
        let base = base.finish(self.chain, &moment.selected, self.reader)?;
        let whole = base.all().filter(|it| !it.metadata().is_ok_and(|it| is_going(&it)));
        let (mut taken, mut count) = (BTreeSet::from_iter(whole.map(|it| it.place())), 0);
        for deletion in own.iter().rev() {
            let is_installed = |(namespace, name): &(String, String)| {
                let mut near = taken.iter().filter(|it| it.namespace == *namespace);
                // Helm marks only the last record, so the others tell nothing.
                near.any(|it| {
                    recorded_release(parts(it)) == Some(name)
                        && base.object(it).is_none_or(|it| it.label("status") != "superseded")
                })
            };
            if deletion.release.as_ref().is_some_and(is_installed) {
                continue;
            }
            let Some(before) = self.before_first(&deletion.roots).await? else { continue };
            let draft = self.draft(&before, needed(std::slice::from_ref(deletion))).await?;
            let state = draft.finish(self.chain, &before.selected, self.reader)?;
            let had_other_volume = |it: &Place| {
                let volume = |state: &State| state.object(it).as_ref().and_then(volume_of);
                let is_better = |old: Place| {
                    volume(&base).is_none_or(|new| new != old && base.get(&old).is_some())
                };
                it.folder == CLAIMS && volume(&state).is_some_and(is_better)
            };
            let mut places =
                lost(deletion, &state, |it| !taken.contains(it) || had_other_volume(it));
            // Its record brings what a release has elsewhere.
            let records = places.iter().filter(|it| recorded_release(parts(it)).is_some());
            moment.roots.extend(records.map(|it| (it.clone(), None)));
            count += places.len();
            let volumes = state.entries(VOLUMES, None).map(|it| it.place());
            places.extend(volumes.filter(|it| !taken.contains(it)));
            taken.extend(places.iter().cloned());
            moment.additions.push(Addition { places, state });
        }
        if count == 0 {
            moment.additions.clear();
        } else {
            let count = text::count(count, "object");
            moment.reason += &format!(", and {count} deleted in the minute before");
            let is_guess = own.iter().any(|it| it.began.time_ms.is_none());
            moment.selected.notes.extend(is_guess.then(|| format!("{WARNING}{GUESSED}")));
        }
        Ok(())
    }
}
