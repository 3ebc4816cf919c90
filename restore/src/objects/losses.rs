//! Finds what was deleted from a namespace, a definition, a Helm release or a StatefulSet, and
//! is not in its plan. Without that, an undelete would call it whole.

use std::collections::BTreeMap;

use holdfast_kube::deletions::{Mark, Trace, group, is_container, is_inside, recorded_release};
use holdfast_kube::layout::Place;
use holdfast_kube::undelete::is_claim_of;
use holdfast_kube::{Object, State};

use super::deletions::{Past, Since};
use super::moment::listed_around;
use crate::point::PointError;

const STATEFUL_SETS: &str = "statefulsets";

/// What some objects may lack, newest first: the deleted objects that are still gone, and the
/// claims that had a volume.
#[derive(Default)]
pub struct Losses {
    /// Since their own last deletion.
    pub since: Vec<Trace>,
    /// With that deletion.
    pub along: Vec<Trace>,
    /// Why there may be more.
    pub doubts: Vec<String>,
}

/// An object that has others.
enum Holder<'a> {
    Container(&'a Place),
    /// The namespace and name of a Helm release.
    Release(&'a str, &'a str),
    StatefulSet(&'a Place, Object),
    /// One that comes back needs all its claims, whenever they went.
    MissingSet(Object),
}

impl<'a> Holder<'a> {
    fn of(place: &'a Place, state: &State) -> Option<Holder<'a>> {
        match &*place.folder {
            folder if is_container(folder) => Some(Holder::Container(place)),
            STATEFUL_SETS => Some(Holder::StatefulSet(place, state.object(place)?)),
            _ => Some(Holder::Release(&place.namespace, recorded_release(place.parts())?)),
        }
    }

    fn had(&self, trace: &Trace) -> bool {
        match self {
            Holder::Container(place) => is_inside(place, trace.place.parts()),
            Holder::Release(namespace, name) => {
                trace.release().is_some_and(|it| it.0 == *namespace && it.1 == *name)
            }
            Holder::StatefulSet(_, set) => is_claim_of(set, &trace.place),
            Holder::MissingSet(set) => !trace.is_back && is_claim_of(set, &trace.place),
        }
    }

    /// Whether it is its own deletion.
    fn ends_with(&self, trace: &Trace) -> bool {
        match self {
            Holder::Container(place) | Holder::StatefulSet(place, _) => trace.place == **place,
            Holder::Release(..) => trace.is_uninstall() && self.had(trace),
            Holder::MissingSet(_) => false,
        }
    }

    fn exists(&self) -> bool {
        !matches!(self, Holder::MissingSet(_))
    }
}

impl Past<'_> {
    /// What was deleted from some objects of a state: from those that the cluster has, and from the
    /// StatefulSets among those that it lacks.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn losses(
        &self,
        kept: &[&Place],
        missing: &[&Place],
        state: &State,
    ) -> Result<Losses, PointError> {
        let sets = missing.iter().filter(|it| it.folder == STATEFUL_SETS);
        let sets = sets.filter_map(|it| Some((*it, Holder::MissingSet(state.object(it)?))));
        let holders = kept.iter().filter_map(|it| Some((*it, Holder::of(it, state)?))).chain(sets);
        let (places, mut holders): (Vec<_>, Vec<_>) = holders.unzip();
        if holders.is_empty() {
            return Ok(Losses::default());
        }
        let ends_all =
            |it: &Trace| holders.iter().all(|holder| !holder.exists() || holder.ends_with(it));
        let mut found = self.deletions(Since::default(), listed_around(&places), ends_all).await?;
        let may_lack = |it: &&Trace| !it.is_back && !it.had_finished() || it.volume().is_some();
        let lacking = found.traces.iter().filter(may_lack).map(|it| (it.place.clone(), it.clone()));
        let (lacking, mut losses) = (BTreeMap::from_iter(lacking), Losses::default());
        let mut oldest = holders.iter().any(Holder::exists).then(Mark::default);
        for deletion in group(std::mem::take(&mut found.traces)).iter().rev() {
            let is_ended =
                |it: &mut Holder<'_>| deletion.roots.iter().any(|root| it.ends_with(root));
            let ended = Vec::from_iter(holders.extract_if(.., is_ended));
            if !ended.is_empty() && !holders.iter().any(Holder::exists) {
                oldest = Some(deletion.began);
            }
            if deletion.is_routine || deletion.has_record_back {
                continue;
            }
            // An owner that is back makes its own objects anew.
            let is_undone = deletion.roots.iter().all(|it| it.is_back);
            let others = deletion.others.iter().filter_map(|it| lacking.get(it));
            let others = others.filter(|it| !is_undone || !it.is_routine());
            for trace in deletion.roots.iter().filter(may_lack).chain(others) {
                let is_of = |all: &[Holder<'_>]| all.iter().any(|holder| holder.had(trace));
                losses.since.extend(is_of(&holders).then(|| trace.clone()));
                losses.along.extend(is_of(&ended).then(|| trace.clone()));
            }
        }
        Ok(Losses { doubts: oldest.map(|it| found.obstacles(it)).unwrap_or_default(), ..losses })
    }
}
