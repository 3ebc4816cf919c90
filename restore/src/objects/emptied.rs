//! Finds what was deleted from a namespace or of a definition just before that went too, as
//! `kubectl delete -f FOLDER` does it. Whoever names the one expects the other back as well.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use holdfast_kube::deletions::{
    Deletion, Mark, Trace, is_container, is_going, is_inside, is_near, may_be_near, must_be_near,
    recorded_release,
};
use holdfast_kube::layout::{CLAIMS, Place};
use holdfast_kube::print::{release_title, title};
use holdfast_kube::undelete::{is_unfinished, volume_of};
use holdfast_kube::{Object, State};
use holdfast_vault::log::Writes;

use super::breaks::Break;
use super::deletions::{Past, Since};
use super::moment::{GUESSED, Moment, MomentError, SERIES_MS};
use super::object;
use super::state::{KeyTest, among};
use crate::read::browse::BrowseError;
use crate::read::point::PointError;
use crate::support::text;

/// Each deletion needs a state of its own.
const MOST_DELETIONS: usize = 16;
/// The most containers that a warning names.
const MOST_NAMED: usize = 5;
const VOLUMES: &str = "persistentvolumes";

/// Objects that a moment lacks, and a state that has them.
pub struct Addition {
    pub(super) places: BTreeSet<Place>,
    pub(super) state: State,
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

/// Names the namespaces, definitions and releases of `roots` that a deletion took from.
fn taken_from(roots: &[Trace], deletion: &Deletion) -> String {
    let name = |root: &Trace| match root.release().filter(|_| root.is_uninstall()) {
        Some((namespace, name)) => release_title(namespace, name),
        None => title(&root.place),
    };
    let mut names = Vec::from_iter(roots.iter().filter(|it| deletion.has_taken_from(it)).map(name));
    if names.len() > MOST_NAMED {
        let more = names.drain(MOST_NAMED..).len();
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

/// The deletions that began inside of `roots` in the minute before, oldest first. Warns of others
/// that took something from them and may be that recent.
fn just_before(moment: &mut Moment, roots: &[Trace], mut all: Vec<Deletion>) -> Vec<Deletion> {
    let first = roots.first().map(|it| it.began).unwrap_or_default();
    all.retain(|it| {
        it.began < first
            && may_be_near(it.began, first, SERIES_MS)
            && !it.is_routine
            && it.unseen().is_none()
            && roots.iter().any(|root| it.has_taken_from(root))
    });
    let doubtful = Vec::from_iter(all.extract_if(.., |it| !is_near(it.began, first, SERIES_MS)));
    for earlier in
        roots.iter().filter_map(|root| doubtful.iter().rfind(|it| it.has_taken_from(root)))
    {
        moment.warn(&format!(
            "what was deleted from {} in revision {} is not in this plan, and the backup does \
             not tell how much earlier that was; `holdfast kube deleted` lists it",
            taken_from(roots, earlier),
            earlier.began.revision
        ));
    }

    let is_contained =
        |it: &Trace| roots.iter().any(|root| is_inside(&root.place, it.place.parts()));
    let (mut own, mut others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| it.roots.iter().any(is_contained));
    others.extend(own.drain(..own.len().saturating_sub(MOST_DELETIONS)));
    for other in others.iter().take(MOST_DELETIONS) {
        moment.warn(&format!(
            "what another deletion removed from {} just before is not in this plan; \
             --deletion {} returns that",
            taken_from(roots, other),
            other.began.revision
        ));
    }
    if others.len() > MOST_DELETIONS {
        let more = text::count(others.len() - MOST_DELETIONS, "more deletion");
        moment
            .warn(&format!("this plan also lacks {more} just before; see `holdfast kube deleted`"));
    }
    own
}

impl Past<'_> {
    /// Warns of containers that had been deleted before, and were not brought back by an undelete.
    /// They may be nearly empty successors of what the operator wants.
    pub(super) async fn warn_of_predecessors(
        &self,
        moment: &mut Moment,
        roots: &[Trace],
    ) -> Result<(), BrowseError> {
        let containers = roots.iter().filter(|it| is_container(&it.place.folder));
        let mut open = BTreeMap::from_iter(containers.map(|it| (it.place.clone(), it.began)));
        let is_one = among(open.keys().cloned().collect());
        let mut history =
            self.history(move |it| if is_one(it) { Writes::All } else { Writes::None });
        let (mut created, mut successors) = (BTreeMap::new(), Vec::new());
        while !open.is_empty()
            && let Some(change) = self.step(&mut history).await?
        {
            let (place, at) = (self.reader.layout.place(&change.entry.key), self.mark(&change));
            let Some((&began, place)) = place.and_then(|it| Some((open.get(&it)?, it))) else {
                continue;
            };
            if at.revision > began.revision || at.history > began.history {
                continue;
            }
            if !change.deleted {
                let first = Mark { revision: change.entry.create_revision, ..at };
                created.entry(place.clone()).or_insert(first);
            }
            let is_undeleted =
                || object(self.reader, &change.entry).is_ok_and(|it| is_unfinished(&it));
            if at.revision < began.revision && (change.deleted || is_undeleted()) {
                open.remove(&place);
                created.remove(&place);
                successors.extend(change.deleted.then_some(place));
            }
        }
        for place in successors.into_iter().chain(self.replaced_in_breaks(created).await) {
            moment.warn(&format!(
                "{} had been deleted and created again before; this plan has only what it had \
                 since then. `holdfast kube deleted` lists both deletions",
                title(&place)
            ));
        }
        Ok(())
    }

    /// Those of these objects, each with its creation, whose name was taken before the last break
    /// that began before that.
    async fn replaced_in_breaks(&self, mut created: BTreeMap<Place, Mark>) -> Vec<Place> {
        let mut replaced = Vec::new();
        for Break { from, .. } in self.breaks(Since::default()) {
            let is_later =
                |it: &(Place, Mark)| it.1.history >= from.history && it.1.revision >= from.revision;
            let due: BTreeMap<_, _>;
            (due, created) = created.into_iter().partition(is_later);
            if due.is_empty() {
                continue;
            }
            let read = async {
                let before = self.state_before(from).await?;
                Ok::<_, PointError>(self.read_among(&before, due.into_keys().collect()).await?)
            };
            match read.await {
                Ok(state) => replaced.extend(state.all().map(|it| it.place())),
                Err(error) => self.note_damage(&[error.to_string()]),
            }
        }
        replaced
    }

    /// Adds to a moment what its containers had lost just before, each object in its last version.
    /// What was made anew meanwhile stays as the moment has it, except for a claim that has lost
    /// its volume that way.
    pub(super) async fn add_emptied(
        &self,
        moment: &mut Moment,
        roots: &[Trace],
        deletions: Vec<Deletion>,
    ) -> Result<(), MomentError> {
        let own = just_before(moment, roots, deletions);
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
                    recorded_release(it.parts()) == Some(name)
                        && base.object(it).is_none_or(|it| it.label("status") != "superseded")
                })
            };
            if deletion.release.as_ref().is_some_and(is_installed) {
                continue;
            }
            let alone = std::slice::from_ref(deletion);
            let Some(before) = self.before_first(&deletion.roots, alone).await? else { continue };
            let draft = self.draft(&before, needed(alone)).await?;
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
            let records = places.iter().filter(|it| recorded_release(it.parts()).is_some());
            moment.roots.extend(records.cloned());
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
            let is_certain = |it: &Deletion| {
                roots.first().is_some_and(|first| must_be_near(it.began, first.began, SERIES_MS))
            };
            if !own.iter().all(is_certain) {
                moment.warn(GUESSED);
            }
        }
        Ok(())
    }
}
