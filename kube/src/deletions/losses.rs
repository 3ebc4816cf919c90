//! Finds what was deleted from a namespace, a definition, a Helm release or an object that needs
//! others. Without that, an undelete would call such an object whole.

use super::group::Deletion;
use super::kinds::{is_container, is_inside, recorded_release};
use super::timeline::Timeline;
use super::trace::Trace;
use crate::layout::{ACCOUNTS, NAMESPACES, Place, SERVICES};
use crate::undelete::{Action, Plan, is_claim_of};
use crate::{Object, State};

/// The objects of a plan that have others.
pub struct Holders<'a>(Vec<Holder<'a>>);

struct Holder<'a> {
    place: &'a Place,
    /// Set for a StatefulSet with its claims, a Service with its addresses, and an account with its
    /// tokens.
    object: Option<Object>,
    /// Otherwise the plan creates it. It then needs all its parts, whenever they went.
    exists: bool,
}

impl Holder<'_> {
    fn had(&self, trace: &Trace) -> bool {
        let relations = trace.relations();
        match (&self.object, recorded_release(self.place.parts())) {
            (Some(_), _) if !self.exists && trace.is_back() => false,
            (Some(object), _) => {
                relations.part_of.as_ref() == Some(self.place) || is_claim_of(object, &trace.place)
            }
            (None, Some(release)) => {
                (relations.release.as_ref()).is_some_and(|(namespace, name)| {
                    *namespace == self.place.namespace && name == release
                })
            }
            (None, None) => is_inside(self.place, trace.place.parts()),
        }
    }

    /// Whether it is its own deletion.
    fn ends_with(&self, trace: &Trace) -> bool {
        match recorded_release(self.place.parts()) {
            Some(_) => trace.is_uninstall && self.had(trace),
            None => self.exists && trace.place == *self.place,
        }
    }
}

impl<'a> Holders<'a> {
    /// Takes the objects that a plan creates in namespaces that exist, and the `named` ones that it
    /// keeps.
    pub fn new(plan: &'a Plan<'_>, named: &[Place], state: &State) -> Holders<'a> {
        let missing = plan.steps.iter().filter(|step| step.is_missing()).map(|step| &step.place);
        let namespaces = Vec::from_iter(missing.clone().filter(|own| own.folder == NAMESPACES));
        let missing = missing.filter(|own| namespaces.iter().all(|new| new.name != own.namespace));
        let kept = plan.steps.iter().filter(|step| matches!(step.action, Action::Keep(_)));
        let kept = kept.map(|step| (&step.place, true)).filter(|(own, _)| named.contains(own));
        let holder = |(place, exists): (&'a Place, bool)| {
            let object = match &*place.folder {
                "statefulsets" | ACCOUNTS => state.object(place),
                SERVICES => {
                    state.object(place).filter(|own| own.json["spec"]["selector"].is_null())
                }
                _ => None,
            };
            let has_contents =
                is_container(&place.folder) || recorded_release(place.parts()).is_some();
            (object.is_some() || exists && has_contents).then_some(Holder { place, object, exists })
        };
        Holders(kept.chain(missing.map(|place| (place, false))).filter_map(holder).collect())
    }

    /// Where they are.
    pub fn places(&self) -> impl Iterator<Item = &'a Place> {
        self.0.iter().map(|holder| holder.place)
    }

    /// Whether the cluster has one of them.
    pub fn has_existing(&self) -> bool {
        self.0.iter().any(|holder| holder.exists)
    }

    /// Whether each was deleted itself in a timeline, so that no earlier loss is its own.
    pub fn all_end_in(&self, timeline: &Timeline) -> bool {
        self.0.iter().all(|holder| timeline.traces().any(|trace| holder.ends_with(trace)))
    }

    /// What they have lost since their own last deletion, newest first: the objects that are still
    /// gone, and the claims that had a volume. `with_own` adds what that deletion took.
    pub fn losses<'t>(&self, deletions: &[Deletion<'t>], with_own: bool) -> Vec<&'t Trace> {
        let (mut holders, mut losses) = (Vec::from_iter(&self.0), Vec::new());
        let may_lack = |trace: &&Trace| {
            !trace.is_back() && !trace.relations().had_finished || trace.volume().is_some()
        };
        for deletion in deletions.iter().rev() {
            for root in deletion.roots.iter().filter(|_| !deletion.is_routine) {
                let is_back = root.successor().is_some();
                let is_lost = |trace: &&Trace| {
                    // An owner makes its pods and the like anew, or is a loss itself.
                    !(trace.is_routine() || is_back && root.trace.is_uninstall)
                        && holders
                            .iter()
                            .any(|own| own.had(trace) && (with_own || !own.ends_with(root.trace)))
                };
                losses.extend(root.traces().filter(may_lack).filter(is_lost));
            }
            holders.retain(|holder| !deletion.traces().any(|trace| holder.ends_with(trace)));
        }
        losses
    }
}
