//! Finds what goes when some objects are deleted: the contents of a namespace, the objects of a
//! definition, the dependents of an owner, the objects of a Helm release, the Endpoints of a
//! Service, the tokens of an account, and the claims that a StatefulSet cannot do without.

use std::collections::{BTreeSet, HashMap};

use super::stateful;
use crate::State;
use crate::deletions::{is_release_record, release_of};
use crate::layout::{CLAIMS, DEFINITIONS, NAMESPACES, Place, SERVICES};
use crate::resources::Resource;
use crate::state::Entry;

pub(super) struct Scope {
    pub(super) places: BTreeSet<Place>,
    /// The roots, and the contents of those that are namespaces, definitions or Helm releases.
    pub(super) meant: BTreeSet<Place>,
    /// The claims of its StatefulSets.
    pub(super) claims: BTreeSet<Place>,
    /// The objects outside of it that cannot be read, so that their owners are unknown.
    pub(super) unreadable: Vec<Place>,
}

/// The roots alone.
pub(super) fn only(roots: &[Place]) -> Scope {
    let places = BTreeSet::from_iter(roots.iter().cloned());
    Scope { meant: places.clone(), places, claims: BTreeSet::new(), unreadable: Vec::new() }
}

pub(super) fn scope(state: &State, roots: &[Place]) -> Scope {
    let (mut dependents, mut released) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
    let mut unreadable = Vec::new();
    for entry in state.all() {
        let Ok(object) = entry.metadata() else {
            unreadable.push(entry.place());
            continue;
        };
        let account = Some(object.annotation("kubernetes.io/service-account.uid"));
        let account = account.filter(|it| entry.folder == "secrets" && !it.is_empty());
        for owner in object.owners().iter().filter_map(|it| it["uid"].as_str()).chain(account) {
            dependents.entry(owner.to_owned()).or_default().push(entry);
        }
        if let Some(release) = release_of(&object) {
            released.entry(release).or_default().push(entry);
        }
    }
    let (named, mut claims) = (BTreeSet::from_iter(roots), BTreeSet::new());
    let mut meant = BTreeSet::from_iter(roots.iter().cloned());
    let (mut places, mut open) =
        (BTreeSet::new(), Vec::from_iter(roots.iter().filter_map(|it| state.get(it))));
    while let Some(entry) = open.pop() {
        if !places.insert(entry.place()) {
            continue;
        }
        let mut contents = Vec::new();
        if entry.folder == NAMESPACES {
            contents.extend(state.all().filter(|it| it.namespace == entry.name));
        }
        if entry.folder == SERVICES {
            open.extend(state.get(&Place::new("services/endpoints", entry.namespace, entry.name)));
        }
        if let Some(definition) =
            (entry.folder == DEFINITIONS).then(|| entry.object().ok()).flatten()
        {
            contents.extend(state.entries(&Resource::of_definition(&definition).folder, None));
        }
        if let Some(set) = (entry.folder == "statefulsets").then(|| entry.object().ok()).flatten() {
            let mounted = stateful::claims(&set).filter_map(|it| state.get(&it.1));
            // One without replicas needs its claims when it gets some again.
            let idle = (set.json["spec"]["replicas"] == 0)
                .then(|| state.entries(CLAIMS, Some(entry.namespace)));
            let idle =
                idle.into_iter().flatten().filter(|it| stateful::is_claim_of(&set, &it.place()));
            for claim in mounted.chain(idle) {
                claims.insert(claim.place());
                open.push(claim);
            }
        }
        let is_root = named.contains(&entry.place());
        if let Ok(object) = entry.metadata() {
            open.extend(dependents.remove(object.uid()).unwrap_or_default());
            // A namespace takes Helm's records with it, but not what the release has elsewhere.
            let release = release_of(&object).filter(|_| is_root && is_release_record(&object));
            contents.extend(release.and_then(|it| released.remove(&it)).unwrap_or_default());
        }
        meant.extend(contents.iter().filter(|_| is_root).map(Entry::place));
        open.extend(contents);
    }
    // Only an owner without a namespace has dependents in other namespaces than its own.
    let owners = places.iter().filter(|it| it.folder != NAMESPACES);
    let namespaces = BTreeSet::from_iter(owners.map(|it| it.namespace.clone()));
    let may_depend = |it: &Place| namespaces.contains("") || namespaces.contains(&it.namespace);
    unreadable.retain(|it| !places.contains(it) && may_depend(it));
    Scope { places, meant, claims, unreadable }
}
