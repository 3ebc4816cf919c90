//! Groups traces into deletions. What took an object is read from the objects themselves. Time
//! decides only which deletions share an entry, and how long Helm and the Endpoints' controller
//! may take.

use std::collections::HashMap;

use super::mark::{Mark, Pause};
use super::trace::{Fate, GoneIn, Trace};
use crate::layout::{DEFINITIONS, NAMESPACES, NODES, Place, SERVICES};

/// An object that someone deleted.
#[derive(Debug, Clone)]
pub struct Root<'t> {
    /// Its own deletion.
    pub trace: &'t Trace,
    /// What went with it, oldest first.
    pub taken: Vec<&'t Trace>,
}

/// Objects that were deleted together: one entry of a list.
#[derive(Debug, Clone)]
pub struct Deletion<'t> {
    /// Oldest first, and never empty.
    pub roots: Vec<Root<'t>>,
    /// Whether a controller removed one of its own objects, and nothing is lost with it.
    pub is_routine: bool,
}

impl<'t> Root<'t> {
    /// Its own trace, and those that it took.
    pub fn traces(&self) -> impl Iterator<Item = &'t Trace> {
        [self.trace].into_iter().chain(self.taken.iter().copied())
    }

    /// Its own trace and, for a release, those of its other records.
    fn records(&self) -> impl Iterator<Item = &'t Trace> {
        let is_record = |own: &&Trace| self.trace.is_uninstall && own.is_release_record();
        self.traces().filter(is_record).chain([self.trace])
    }

    /// The write that made it again. A release that is back may have other records.
    pub fn successor(&self) -> Option<Mark> {
        self.records().filter_map(|trace| trace.successor).min()
    }

    /// What has become of it. A release is there if any of its records is.
    pub fn fate(&self) -> Fate {
        [Fate::Replaced, Fate::Unknown, Fate::Back]
            .into_iter()
            .find(|fate| self.records().any(|trace| trace.fate() == *fate))
            .unwrap_or(Fate::Missing)
    }
}

impl<'t> Deletion<'t> {
    /// Its first write. That revision identifies it.
    pub fn began(&self) -> Mark {
        self.roots[0].trace.began
    }

    /// The first write of its last root.
    pub(crate) fn last_began(&self) -> Mark {
        self.roots.last().map_or_else(Mark::default, |root| root.trace.began)
    }

    /// See [`Trace::unseen`].
    pub fn unseen(&self) -> Option<GoneIn> {
        self.roots[0].trace.unseen
    }

    /// Set if it is one `helm uninstall`: the release's namespace and name.
    pub fn release(&self) -> Option<&'t (String, String)> {
        self.roots[0].trace.uninstalled()
    }

    /// The traces of its roots.
    pub fn root_traces(&self) -> impl DoubleEndedIterator<Item = &'t Trace> + Clone {
        self.roots.iter().map(|root| root.trace)
    }

    /// The traces of all its objects.
    pub fn traces(&self) -> impl Iterator<Item = &'t Trace> {
        self.roots.iter().flat_map(Root::traces)
    }

    /// The objects that are not back: they are missing or replaced. Lists, counts and commands all
    /// go by this.
    pub fn missing(&self) -> impl Iterator<Item = &'t Trace> {
        let roots = self.roots.iter().filter(|root| root.fate() != Fate::Back);
        let taken = self.roots.iter().flat_map(|root| root.taken.iter().copied());
        roots.map(|root| root.trace).chain(taken.filter(|trace| trace.is_open()))
    }

    /// Whether a controller may have carried all of it out on purpose.
    pub(super) fn is_automatic(&self) -> bool {
        self.root_traces().all(Trace::is_automatic)
    }

    /// Whether a period leaves it out. A Node or a controller's object may have gone on purpose,
    /// and a release cannot return beside the one that has replaced it.
    pub(crate) fn needs_name(&self) -> bool {
        let is_replaced_release =
            self.release().is_some() && self.roots[0].fate() == Fate::Replaced;
        self.is_automatic() || self.is_of_node() || is_replaced_release
    }

    /// Whether it is that of a Node, which only its name brings back.
    pub fn is_of_node(&self) -> bool {
        self.roots[0].trace.place.folder == NODES
    }
}

/// Finds traces by what other objects know of them.
#[derive(Default)]
struct Causes<'t> {
    by_place: HashMap<&'t Place, Vec<usize>>,
    by_uid: HashMap<&'t str, usize>,
    by_release: HashMap<&'t (String, String), Vec<usize>>,
}

impl<'t> Causes<'t> {
    fn new(traces: &[&'t Trace]) -> Causes<'t> {
        let mut causes = Causes::default();
        for (at, trace) in traces.iter().enumerate() {
            causes.by_place.entry(&trace.place).or_default().push(at);
            causes.by_uid.insert(&trace.relations().uid, at);
            if let Some(release) = trace.uninstalled() {
                causes.by_release.entry(release).or_default().push(at);
            }
        }
        causes
    }

    /// The deletion that took the object of a trace.
    fn of(&self, traces: &[&Trace], own: usize) -> Option<usize> {
        let (trace, relations) = (traces[own], traces[own].relations());
        let Place { folder, namespace, name } = &trace.place;
        let is_earlier = |at: &usize| *at != own && traces[*at].began <= trace.began;
        let last = |all: Option<&Vec<usize>>| all?.iter().copied().rfind(is_earlier);
        let at_place = |place: &Place| last(self.by_place.get(place));
        let is_under_way = |at: &usize| !traces[*at].is_gone || trace.began <= traces[*at].ended;
        let ended_within = |pause: Pause| {
            move |at: &usize| is_under_way(at) || pause.joins(traces[*at].ended, trace.began)
        };
        let definition = || {
            let (group, plural) = folder.split_once('/')?;
            at_place(&Place::new(DEFINITIONS, "", &format!("{plural}.{group}")))
        };
        let owner = || {
            let mut owners = relations.owners.iter().filter_map(|uid| self.by_uid.get(&**uid));
            owners.find(|at| is_earlier(at)).copied()
        };
        let claim = || {
            at_place(relations.destroyed_with.as_ref()?)
                .filter(|at| traces[*at].volume() == Some(&trace.place))
        };
        let service = || {
            // Addresses that were written after the Service had gone did not go with it.
            let version = trace.version.as_ref().filter(|_| relations.part_of.is_some());
            let written = version.map_or(0, |version| version.revision);
            let place = Place::new(SERVICES, namespace, name);
            at_place((folder == "services/endpoints").then_some(&place)?)
                .filter(ended_within(Pause::SERIES))
                .filter(|at| written < traces[*at].ended.revision)
        };
        let uninstall = || {
            last(self.by_release.get(relations.release.as_ref()?))
                .filter(ended_within(Pause::ENTRY))
                .filter(|at| !trace.is_uninstall || traces[*at].began == trace.began)
        };
        (at_place(&Place::new(NAMESPACES, "", namespace)).filter(is_under_way))
            .or_else(|| definition().filter(is_under_way))
            .or_else(owner)
            .or_else(claim)
            .or_else(service)
            .or_else(uninstall)
    }
}

/// Each deleted object with all that it took, oldest first.
fn roots<'t>(traces: &[&'t Trace]) -> Vec<Root<'t>> {
    let (causes, mut root_of) = (Causes::new(traces), vec![None; traces.len()]);
    for start in 0..traces.len() {
        // The path is marked with its first trace, which is the root if the path is a circle.
        let (mut path, mut at) = (Vec::new(), start);
        while root_of[at].is_none() {
            root_of[at] = Some(at);
            path.push(at);
            at = causes.of(traces, at).unwrap_or(at);
        }
        let root = root_of[at];
        path.into_iter().for_each(|step| root_of[step] = root);
    }
    let mut all = Vec::from_iter(traces.iter().map(|trace| Root { trace, taken: Vec::new() }));
    for (at, root) in root_of.iter().enumerate() {
        if let Some(root) = root.filter(|root| *root != at) {
            all[root].taken.push(traces[at]);
        }
    }
    let is_root = |(at, root): (usize, Root<'t>)| (root_of[at] == Some(at)).then_some(root);
    all.into_iter().enumerate().filter_map(is_root).collect()
}

/// The deletions that these traces belong to, oldest first.
pub fn group<'t>(traces: impl IntoIterator<Item = &'t Trace>) -> Vec<Deletion<'t>> {
    let mut traces = Vec::from_iter(traces);
    traces.sort_by(|a, b| (a.began, &a.key).cmp(&(b.began, &b.key)));
    let (mut deletions, mut open) = (Vec::<Deletion<'t>>::new(), HashMap::<&str, usize>::new());
    for root in roots(&traces) {
        // `kubectl delete secrets --all` also removes those that have a controller.
        let trace = root.trace;
        let can_join = !trace.stands_alone() && (!trace.is_automatic() || trace.is_ambiguous());
        let entry = open.get(&*trace.place.namespace).copied().filter(|at| {
            can_join
                && deletions[*at].unseen() == trace.unseen
                && Pause::ENTRY.joins(deletions[*at].last_began(), trace.began)
        });
        let at = entry.unwrap_or_else(|| {
            deletions.push(Deletion { roots: Vec::new(), is_routine: false });
            deletions.len() - 1
        });
        deletions[at].roots.push(root);
        if can_join {
            open.insert(&trace.place.namespace, at);
        }
    }
    // Objects with controllers share an entry only if a deliberate deletion is among them.
    let alone =
        |root: Root<'t>| Deletion { is_routine: root.trace.is_routine(), roots: vec![root] };
    let (automatic, mut all): (Vec<_>, Vec<_>) =
        deletions.into_iter().partition(Deletion::is_automatic);
    all.extend(automatic.into_iter().flat_map(|one| one.roots).map(alone));
    all.sort_by_key(Deletion::began);
    all
}
