//! Finds what was deleted from a namespace, a definition, a Helm release or an object that needs
//! others, and is not in its plan. Without that, an undelete would call it whole.

use std::collections::BTreeMap;

use holdfast_kube::deletions::{Mark, Trace, group, is_container, is_inside, recorded_release};
use holdfast_kube::layout::{ACCOUNTS, Place, SERVICES};
use holdfast_kube::undelete::is_claim_of;
use holdfast_kube::{Object, State};

use super::deletions::{Past, Since};
use super::moment::listed_around;
use crate::read::point::PointError;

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
    /// A StatefulSet with its claims, a Service with its addresses, or an account with its tokens.
    Kept(&'a Place, Object),
    /// Such an object that comes back. It needs all of those, whenever they went.
    Missing(&'a Place, Object),
}

/// The object at a place, if it needs others that it does not own.
fn with_parts(place: &Place, state: &State) -> Option<Object> {
    match &*place.folder {
        "statefulsets" | ACCOUNTS => state.object(place),
        SERVICES => state.object(place).filter(|it| it.json["spec"]["selector"].is_null()),
        _ => None,
    }
}

impl<'a> Holder<'a> {
    fn kept(place: &'a Place, state: &State) -> Option<Holder<'a>> {
        match recorded_release(place.parts()) {
            Some(name) => Some(Holder::Release(&place.namespace, name)),
            None if is_container(&place.folder) => Some(Holder::Container(place)),
            None => Some(Holder::Kept(place, with_parts(place, state)?)),
        }
    }

    fn had(&self, trace: &Trace) -> bool {
        match self {
            Holder::Container(place) => is_inside(place, trace.place.parts()),
            Holder::Release(namespace, name) => {
                trace.release().is_some_and(|it| it.0 == *namespace && it.1 == *name)
            }
            Holder::Missing(..) if trace.is_back => false,
            Holder::Kept(place, object) | Holder::Missing(place, object) => {
                trace.part_of() == Some(place) || is_claim_of(object, &trace.place)
            }
        }
    }

    /// Whether it is its own deletion.
    fn ends_with(&self, trace: &Trace) -> bool {
        match self {
            Holder::Container(place) | Holder::Kept(place, _) => trace.place == **place,
            Holder::Release(..) => trace.is_uninstall() && self.had(trace),
            Holder::Missing(..) => false,
        }
    }

    fn exists(&self) -> bool {
        !matches!(self, Holder::Missing(..))
    }
}

impl Past<'_> {
    /// What was deleted from some objects of a state: those that the cluster has, and those that it
    /// lacks.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn losses(
        &self,
        kept: &[&Place],
        missing: &[&Place],
        state: &State,
    ) -> Result<Losses, PointError> {
        let missing = missing
            .iter()
            .filter_map(|it| Some((*it, Holder::Missing(it, with_parts(it, state)?))));
        let holders =
            kept.iter().filter_map(|it| Some((*it, Holder::kept(it, state)?))).chain(missing);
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
        Ok(Losses { doubts: oldest.map(|it| found.doubts(it)).unwrap_or_default(), ..losses })
    }
}
