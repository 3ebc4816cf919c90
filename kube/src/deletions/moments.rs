//! Says from which revision each object returns.
//!
//! A chosen object, and all that it took, returns as it was just before its own deletion began.
//! Every other object is read from the base: the state before the last chosen deletion, or later.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::group::{Deletion, Root};
use super::kinds::{is_container, is_inside};
use super::mark::{Distance, Mark, Pause, Period};
use super::trace::Trace;
use crate::layout::Place;

/// The revisions of an undelete.
#[derive(Debug, Clone, Default)]
pub struct Moments {
    /// For some objects, the write before which they are read.
    objects: BTreeMap<Place, Mark>,
    /// The namespaces and definitions among those. Their marks also hold for their contents.
    containers: Vec<(Place, Mark)>,
    /// The objects that a plan begins with.
    pub roots: BTreeSet<Place>,
    /// How many objects were added because they had gone just before their container.
    pub added: usize,
    /// Whether only their revisions say that it was just before.
    pub is_guessed: bool,
}

impl Moments {
    /// For the `chosen` traces, oldest first, which `deletions` group with all others of that time.
    /// A namespace or definition also gets back what it lost in the `period` that the operator has
    /// given, or else in the minute before, as `kubectl delete -f FOLDER` does it.
    pub fn new(chosen: &[Trace], deletions: &[Deletion<'_>], period: Option<Period>) -> Moments {
        let mut moments = Moments::default();
        let roots = deletions.iter().flat_map(|deletion| &deletion.roots);
        let roots = HashMap::<_, _>::from_iter(roots.map(|root| (identity(root.trace), root)));
        for trace in chosen {
            moments.roots.insert(trace.place.clone());
            moments.objects.insert(trace.place.clone(), trace.began);
            if is_container(&trace.place.folder) {
                moments.containers.push((trace.place.clone(), trace.began));
            }
        }
        for root in chosen.iter().filter_map(|trace| roots.get(&identity(trace))) {
            moments.add_taken(root);
        }
        for container in chosen.iter().filter(|trace| is_container(&trace.place.folder)) {
            moments.add_emptied(container, deletions, period);
        }
        // What else went meanwhile stays in view. A plan takes it if a chosen object needs it.
        let first = moments.objects.values().min().copied().unwrap_or_default();
        let last = chosen.last().map(|trace| trace.began).unwrap_or_default();
        let deliberate = deletions.iter().filter(|deletion| !deletion.is_automatic());
        for trace in deliberate.flat_map(Deletion::traces) {
            if (first..last).contains(&trace.began) && moments.of(&trace.place).is_none() {
                moments.objects.insert(trace.place.clone(), trace.began);
            }
        }
        moments
    }

    /// The write before which an object is read; `None`: it is read from the base.
    pub fn of(&self, place: &Place) -> Option<Mark> {
        let around = self.containers.iter().filter(|(own, _)| is_inside(own, place.parts()));
        self.objects.get(place).copied().or_else(|| around.map(|(_, mark)| *mark).min())
    }

    /// All these writes.
    pub fn marks(&self) -> BTreeSet<Mark> {
        self.objects.values().copied().collect()
    }

    fn add_taken(&mut self, root: &Root<'_>) {
        for trace in &root.taken {
            self.objects.entry(trace.place.clone()).or_insert(root.trace.began);
        }
    }

    /// What was made anew meanwhile stays as the container had it, except for a claim whose first
    /// volume still exists.
    fn add_emptied(&mut self, container: &Trace, all: &[Deletion<'_>], period: Option<Period>) {
        let gone = all.iter().flat_map(Deletion::traces).filter(|trace| trace.is_gone);
        let gone = HashSet::<&Place>::from_iter(gone.map(|trace| &trace.place));
        let mut releases = HashSet::new();
        for deletion in all.iter().rev().filter(|one| !one.is_automatic()) {
            let distance = match period {
                Some(period) if deletion.traces().any(|own| period.overlaps(own.began.served)) => {
                    Distance::Near
                }
                None if deletion.unseen().is_none() => {
                    Pause::SERIES.distance(deletion.last_began(), container.began)
                }
                _ => continue,
            };
            for root in deletion.roots.iter().rev().filter(|_| distance <= Distance::ProbablyNear) {
                let trace = root.trace;
                let was_replaced = root.successor().is_some_and(|next| next < container.began);
                if trace.began >= container.began
                    || !container.holds(trace)
                    || period.is_some_and(|period| !period.overlaps(trace.began.served))
                    || !trace.has_whole_version()
                    || self.objects.get(&trace.place).is_some_and(|mark| *mark <= trace.began)
                    || trace.uninstalled().is_some_and(|release| !releases.insert(release))
                    || was_replaced && trace.volume().is_none_or(|volume| gone.contains(volume))
                {
                    continue;
                }
                // A record brings what its release has outside of the namespace.
                self.roots.extend(trace.is_uninstall.then(|| trace.place.clone()));
                self.is_guessed |= distance == Distance::ProbablyNear;
                for own in root.traces() {
                    let is_newer = own.successor.is_some_and(|next| next < container.began);
                    let keeps_disk = own.volume().is_some_and(|volume| !gone.contains(volume));
                    if !is_newer || keeps_disk {
                        self.objects.insert(own.place.clone(), trace.began);
                        self.added += 1;
                    }
                }
            }
        }
    }
}

/// Tells one deletion of a key from its others, also in another timeline.
fn identity(trace: &Trace) -> (&[u8], usize, i64) {
    (&trace.key, trace.began.history, trace.began.revision)
}
