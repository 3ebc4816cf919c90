//! Finds out what was deleted together, and when each deletion began.
//!
//! Kubernetes deletes in steps: an object gets a `deletionTimestamp`, controllers remove what
//! belongs to it, and its key goes last. A [`Trace`] follows one object back through these writes.
//! [`group`] puts each object with the namespace, definition, owner or Helm release that took it.

mod merge;
mod watch;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::iter::successors;

use serde_json::{Value, json};

pub use merge::merge;
pub use watch::Watch;

use crate::Object;
use crate::layout::{ACCOUNTS, CLAIMS, DEFINITIONS, NAMESPACES, Place, SERVICES};
use crate::undelete::{is_unfinished, volume_of};

/// Deletions in one namespace are one event if they are at most this far apart.
const SERIES_MS: i64 = 2_000;
/// How long a collector may need to notice that an owner is gone.
const COLLECTED_MS: i64 = 60_000;
/// How far a chain of owners is followed.
const MOST_OWNERS: usize = 8;
/// How the names of Helm's records begin.
const RECORD: &str = "sh.helm.release.v1.";
/// Folders whose objects come and go by themselves.
const SHORT_LIVED: [&str; 6] = [
    "events",
    "leases",
    "leasecandidates",
    "ipaddresses",
    "certificatesigningrequests",
    "volumeattachments",
];

/// Folders from which controllers delete all day.
const REPLACED: [&str; 6] =
    ["pods", "replicasets", "controllerrevisions", "jobs", "endpointslices", "services/endpoints"];

/// Whether the objects in a folder come and go by themselves.
pub fn is_short_lived(folder: &str) -> bool {
    SHORT_LIVED.contains(&folder)
}

/// Whether the objects in a folder take others with them, and may be terminating for long.
pub fn is_container(folder: &str) -> bool {
    [NAMESPACES, DEFINITIONS].contains(&folder)
}

/// Whether an object lies in a namespace, or is of a definition.
pub fn is_inside(container: &Place, [folder, namespace, _]: [&str; 3]) -> bool {
    match &*container.folder {
        NAMESPACES => namespace == container.name,
        DEFINITIONS => folder
            .split_once('/')
            .is_some_and(|(group, plural)| container.name.split_once('.') == Some((plural, group))),
        _ => false,
    }
}

/// The Helm release that an object belongs to or records, as its namespace and name.
pub(crate) fn release_of(object: &Object) -> Option<(String, String)> {
    let names = match is_release_record(object) {
        true => (object.namespace(), object.label("name")),
        // Controllers copy annotations to what they make.
        false if object.controller().is_some() => return None,
        false => (
            object.annotation("meta.helm.sh/release-namespace"),
            object.annotation("meta.helm.sh/release-name"),
        ),
    };
    (!names.1.is_empty()).then(|| (names.0.to_owned(), names.1.to_owned()))
}

/// Whether it is a Secret or ConfigMap in which Helm keeps one version of a release.
pub(crate) fn is_release_record(object: &Object) -> bool {
    object.label("owner") == "helm" && object.name().starts_with(RECORD)
}

/// The Helm release of which a key names a version.
pub fn recorded_release(parts: [&str; 3]) -> Option<&str> {
    recorded_version(parts).map(|it| it.0)
}

/// That release, and the version.
pub fn recorded_version([folder, _, name]: [&str; 3]) -> Option<(&str, u64)> {
    let (release, version) = name.strip_prefix(RECORD)?.rsplit_once(".v")?;
    ["secrets", "configmaps"].contains(&folder).then_some((release, version.parse().ok()?))
}

/// Whether its deletion has begun. Helm notes that in a release's record before it deletes.
pub fn is_going(object: &Object) -> bool {
    object.is_terminating() || is_uninstalled(object)
}

/// Whether an owner is the pod that a StatefulSet removes along with this claim. Nothing makes such
/// a claim again. That of an ephemeral volume begins with the pod's name, and has no lasting files.
pub(crate) fn is_scaled_down_pod(object: &Object, owner: &Value) -> bool {
    let pod = owner["name"].as_str().filter(|_| owner["kind"] == "Pod");
    object.built_in_kind() == "PersistentVolumeClaim"
        && pod.is_some_and(|pod| object.name().ends_with(&format!("-{pod}")))
}

pub(crate) fn is_finished_pod(object: &Object) -> bool {
    object.built_in_kind() == "Pod"
        && ["Succeeded", "Failed"].contains(&object.text("/status/phase"))
}

/// The controller of Endpoints leaves no owner, but names a pod beside each address.
fn has_manual_addresses(object: &Object) -> bool {
    let has_no_pod = |subset: &Value| {
        let lists = [&subset["addresses"], &subset["notReadyAddresses"]];
        lists.into_iter().filter_map(Value::as_array).flatten().any(|it| it["targetRef"].is_null())
    };
    match object.built_in_kind() {
        "EndpointSlice" => object.controller().is_none(),
        "Endpoints" => object.list("/subsets").iter().any(has_no_pod),
        _ => false,
    }
}

/// The Service or the account that needs an object without being its owner.
fn part_of(object: &Object) -> Option<Place> {
    let (folder, name) = match object.built_in_kind() {
        "Secret" => (ACCOUNTS, object.annotation("kubernetes.io/service-account.name")),
        _ if !has_manual_addresses(object) => return None,
        "Endpoints" => (SERVICES, object.name()),
        _ => (SERVICES, object.label("kubernetes.io/service-name")),
    };
    (!name.is_empty()).then(|| Place::new(folder, object.namespace(), name))
}

fn is_uninstalled(object: &Object) -> bool {
    is_release_record(object) && object.label("status").starts_with("uninstall")
}

/// A write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The cluster's history that has it. Each restore of the cluster begins the next one.
    pub history: usize,
    /// Its revision.
    pub revision: i64,
    /// When the agent received it, in ms since 1970; `None` if only a snapshot tells of it.
    pub time_ms: Option<i64>,
    /// The earliest and the latest time at which etcd may have served it.
    pub served_ms: (i64, i64),
}

impl Mark {
    /// A write that etcd served at that time or, without one, at any time.
    pub fn new(history: usize, revision: i64, time_ms: Option<i64>) -> Mark {
        Mark { history, revision, time_ms, served_ms: time_ms.map_or((0, i64::MAX), |it| (it, it)) }
    }
}

/// The deletion of one object, as far as its writes have been read.
#[derive(Debug, Clone)]
pub struct Trace {
    /// The object.
    pub place: Place,
    /// The first write that is known to belong to the deletion.
    pub began: Mark,
    /// The last one.
    pub ended: Mark,
    /// Whether its key is gone. Otherwise it is still terminating.
    pub is_gone: bool,
    /// Whether the write before the deletion was found.
    pub is_complete: bool,
    /// The revision of that write, if it could be read.
    pub last_active: Option<i64>,
    /// `None`: no value of it could be read.
    pub relations: Option<Relations>,
    /// Whether an `undelete` had created it and not finished.
    pub was_unfinished: bool,
    /// Whether an object of its name was created later.
    pub is_back: bool,
    /// Set if no write tells of it, but only a state with the object and a later one without.
    pub unseen: Option<GoneIn>,
}

/// Where an object has gone unseen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GoneIn {
    /// In revisions that the backup lacks.
    Gap,
    /// At a restore of the cluster.
    Restore,
}

/// What ties an object to others.
#[derive(Debug, Clone, Default)]
pub struct Relations {
    uid: String,
    owners: Vec<String>,
    /// The kind of the owner that manages it.
    controller: Option<String>,
    release: Option<(String, String)>,
    is_record: bool,
    is_uninstalled: bool,
    /// It is the record of the version that runs, which Helm never prunes.
    is_deployed: bool,
    had_finished: bool,
    /// It has addresses of a Service that no controller has written.
    has_manual_addresses: bool,
    part_of: Option<Place>,
    volume: Option<Place>,
    /// Its labels.
    pub labels: Value,
}

impl Trace {
    /// Begins with the last write of a deletion.
    pub fn new(place: Place, ended: Mark, is_gone: bool) -> Trace {
        let (last_active, relations) = (None, None);
        let [is_complete, was_unfinished, is_back] = [false; 3];
        Trace {
            place,
            began: ended,
            ended,
            is_gone,
            is_complete,
            last_active,
            relations,
            was_unfinished,
            is_back,
            unseen: None,
        }
    }

    /// An object that was last seen just before `ended`, as it was written in `revision`.
    /// `has_successor`: it is a record of Helm, and its release goes on in others.
    pub fn unseen(
        place: Place,
        (ended, cause): (Mark, GoneIn),
        (revision, object): (i64, Option<&Object>),
        has_successor: bool,
    ) -> Trace {
        let mut trace = Trace::new(place, ended, true);
        trace.go_back(Mark { revision, ..ended }, object, false);
        trace.unseen = trace.is_complete.then_some(cause);
        if let (Some(relations), Some(object)) = (&mut trace.relations, object) {
            let is_last = object.label("status") != "superseded" && !has_successor;
            relations.is_uninstalled |= relations.is_record && is_last;
            relations.is_deployed &= is_last;
        }
        trace
    }

    /// Whether its value was found, and cannot be read.
    pub fn is_unreadable(&self) -> bool {
        self.is_complete && self.relations.is_none()
    }

    /// The object's UID, if a value of it could be read.
    pub fn uid(&self) -> Option<&str> {
        self.relations.as_ref().map(|it| &*it.uid)
    }

    /// Takes the write before those that it has; `None` if it cannot be read. `is_first` says that
    /// it created the object.
    pub fn go_back(&mut self, mark: Mark, object: Option<&Object>, is_first: bool) {
        let is_going = object.is_some_and(is_going);
        if is_going {
            self.began = mark;
        }
        self.is_complete = !is_going || is_first;
        self.last_active = (!is_going && object.is_some()).then_some(mark.revision);
        let Some(object) = object else { return };
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let is_usual = |owner: &&Value| !is_scaled_down_pod(object, owner);
        self.was_unfinished = is_unfinished(object);
        self.relations = Some(Relations {
            uid: object.uid().to_owned(),
            owners: object.owners().iter().filter(is_usual).map(|it| text(&it["uid"])).collect(),
            controller: object.controller().filter(is_usual).map(|it| text(&it["kind"])).or_else(
                || {
                    let is_automatic =
                        !object.label("kube-aggregator.kubernetes.io/automanaged").is_empty();
                    is_automatic.then(|| "the API server".to_owned())
                },
            ),
            release: release_of(object),
            is_record: is_release_record(object),
            is_deployed: object.label("status") == "deployed",
            had_finished: is_finished_pod(object),
            has_manual_addresses: has_manual_addresses(object),
            part_of: part_of(object),
            volume: volume_of(object),
            is_uninstalled: is_uninstalled(object)
                || self.relations.as_ref().is_some_and(|it| it.is_uninstalled),
            labels: json!(object.json["metadata"]["labels"]),
        });
    }

    /// Whether it is the record in which Helm noted that it uninstalls a release.
    pub fn is_uninstall(&self) -> bool {
        self.relations.as_ref().is_some_and(|it| it.is_uninstalled)
    }

    /// Whether its controller, or Helm, removes such objects in the normal course of things.
    pub fn is_routine(&self) -> bool {
        let is_derived = ["services/endpoints", "endpointslices"].contains(&&*self.place.folder)
            && !self.relations.as_ref().is_some_and(|it| it.has_manual_addresses);
        // No controller makes a claim's files again, and those of a pod's own claim do not last.
        let is_made = |kind: &String| self.place.folder != CLAIMS || kind == "Pod";
        let is_managed = |it: &Relations| {
            it.controller.as_ref().is_some_and(is_made)
                || it.is_record && !it.is_uninstalled && !it.is_deployed
        };
        is_derived || self.relations.as_ref().is_some_and(is_managed)
    }

    /// Whether it is routine only because it has a controller, and may have been deleted by hand.
    pub fn is_ambiguous(&self) -> bool {
        self.relations.as_ref().is_some_and(|it| it.controller.is_some())
            && self.is_routine()
            && self.unseen.is_none()
            && !self.place.namespace.is_empty()
            && self.place.folder != CLAIMS
            && !REPLACED.contains(&&*self.place.folder)
    }

    /// Whether it is a pod that had run to its end.
    pub fn had_finished(&self) -> bool {
        self.relations.as_ref().is_some_and(|it| it.had_finished)
    }

    /// The Service whose hand-written addresses it has, or the account whose token it is.
    pub fn part_of(&self) -> Option<&Place> {
        self.relations.as_ref()?.part_of.as_ref()
    }

    /// Its volume, if it is a claim that had one.
    pub fn volume(&self) -> Option<&Place> {
        self.relations.as_ref()?.volume.as_ref()
    }

    /// The Helm release that it belongs to or records, as its namespace and name.
    pub fn release(&self) -> Option<&(String, String)> {
        self.relations.as_ref()?.release.as_ref()
    }
}

/// Objects that were deleted together.
#[derive(Debug, Clone, Default)]
pub struct Deletion {
    /// Its first write. That revision identifies it.
    pub began: Mark,
    /// The objects that someone deleted, oldest first.
    pub roots: Vec<Trace>,
    /// The objects that went with them.
    pub others: Vec<Place>,
    /// For each of those, the index of the root that took it.
    takers: Vec<usize>,
    /// Set if it is one `helm uninstall`: the release's namespace and name.
    pub release: Option<(String, String)>,
    /// Whether one of that release's older records was created again.
    pub has_record_back: bool,
    /// Whether a controller removed one of its own objects.
    pub is_routine: bool,
}

impl Deletion {
    /// All its objects.
    pub fn places(&self) -> impl Iterator<Item = &Place> {
        self.roots.iter().map(|it| &it.place).chain(&self.others)
    }

    /// The objects that went with a root, each after that root.
    pub fn taken(&self) -> impl Iterator<Item = (&Trace, &Place)> {
        self.takers.iter().map(|at| &self.roots[*at]).zip(&self.others)
    }

    /// Whether it took a part of the namespace, the definition or the release that went in `whole`.
    pub fn has_taken_from(&self, whole: &Trace) -> bool {
        if whole.is_uninstall() {
            let is_lost = |it: &Trace| !it.is_back && !it.is_uninstall() && !it.is_routine();
            return self.roots.iter().any(|it| is_lost(it) && it.release() == whole.release());
        }
        is_container(&whole.place.folder)
            && self.places().any(|it| is_inside(&whole.place, it.parts()))
    }

    /// See [`Trace::unseen`].
    pub fn unseen(&self) -> Option<GoneIn> {
        self.roots.first()?.unseen
    }
}

/// Whether no time rules out that `later` is at most `limit_ms` after `earlier`.
pub fn may_be_near(earlier: Mark, later: Mark, limit_ms: i64) -> bool {
    match earlier.history == later.history {
        true => later.served_ms.0.saturating_sub(earlier.served_ms.1) <= limit_ms,
        false => earlier.history > later.history,
    }
}

/// Whether the times prove that `later` is at most `limit_ms` after `earlier`. Both must be of one
/// history.
pub fn must_be_near(earlier: Mark, later: Mark, limit_ms: i64) -> bool {
    earlier.time_ms.and(later.time_ms).is_some()
        && later.served_ms.1 - earlier.served_ms.0 <= limit_ms
}

/// Whether `later` counts as at most `limit_ms` after `earlier`. Where the times leave that open,
/// each revision counts as 100 ms.
pub fn is_near(earlier: Mark, later: Mark, limit_ms: i64) -> bool {
    may_be_near(earlier, later, limit_ms)
        && (earlier.history != later.history
            || must_be_near(earlier, later, limit_ms)
            || later.revision - earlier.revision <= limit_ms / 100)
}

/// For each trace, the one that caused it.
fn causes(traces: &[Trace]) -> Vec<Option<usize>> {
    let (mut by_place, mut by_uid, mut uninstalls) =
        (HashMap::new(), HashMap::new(), HashMap::new());
    for (at, trace) in traces.iter().enumerate() {
        by_place.entry(&trace.place).or_insert_with(Vec::new).push(at);
        let Some(relations) = &trace.relations else { continue };
        by_uid.insert(&relations.uid, at);
        if relations.is_uninstalled {
            uninstalls.entry(&relations.release).or_insert_with(Vec::new).push(at);
        }
    }
    let cause = |(own, trace): (usize, &Trace)| {
        let Place { folder, namespace, name } = &trace.place;
        let is_during = |slack_ms| {
            move |at: &&usize| {
                let Trace { began, ended, is_gone, .. } = &traces[**at];
                let is_before_end = trace.ended <= *ended || is_near(*ended, trace.began, slack_ms);
                **at != own && *began <= trace.began && (!is_gone || is_before_end)
            }
        };
        let during =
            |all: Option<&Vec<usize>>, slack_ms| all?.iter().rfind(is_during(slack_ms)).copied();
        let definition = folder.split_once('/').map(|(group, plural)| format!("{plural}.{group}"));
        let relations = trace.relations.as_ref();
        let mut owners =
            relations.into_iter().flat_map(|it| &it.owners).filter_map(|it| by_uid.get(it));
        let service =
            (folder == "services/endpoints").then(|| Place::new(SERVICES, namespace, name));
        during(by_place.get(&Place::new(NAMESPACES, "", namespace)), -1)
            .or_else(|| during(by_place.get(&Place::new(DEFINITIONS, "", &definition?)), -1))
            .or_else(|| owners.find(|at| **at != own && traces[**at].began <= trace.began).copied())
            .or_else(|| {
                // Addresses that were written after the Service had gone did not go with it.
                let written = trace.last_active.filter(|_| trace.part_of().is_some()).unwrap_or(0);
                during(by_place.get(&service?), COLLECTED_MS)
                    .filter(|at| written < traces[*at].ended.revision)
            })
            .or_else(|| {
                let uninstall = during(uninstalls.get(&relations?.release), SERIES_MS);
                uninstall.filter(|at| !trace.is_uninstall() || traces[*at].began == trace.began)
            })
    };
    traces.iter().enumerate().map(cause).collect()
}

/// Oldest first. Of those that began at once, causes come before what they took.
fn in_order(mut traces: Vec<Trace>) -> Vec<Trace> {
    traces.sort_by_key(|trace| trace.began);
    let causes = causes(&traces);
    let depth = |at: usize| successors(causes[at], |at| causes[*at]).take(MOST_OWNERS).count();
    let mut all = Vec::from_iter(traces.into_iter().enumerate());
    all.sort_by_cached_key(|(at, trace)| (trace.began, depth(*at)));
    all.into_iter().map(|it| it.1).collect()
}

/// The ambiguous roots that lie in a series with a deliberate one, as after `kubectl delete
/// secrets --all`.
fn swept_along(traces: &[Trace], roots: &[usize]) -> HashSet<usize> {
    let is_plain = |it: &Trace| !it.is_routine() && !it.is_uninstall() && it.unseen.is_none();
    let mut own = Vec::from_iter((0..traces.len()).filter(|at| roots[*at] == *at));
    own.retain(|at| is_plain(&traces[*at]) || traces[*at].is_ambiguous());
    own.sort_by_key(|at| &traces[*at].place.namespace);
    let series = own.chunk_by(|a, b| {
        let (a, b) = (&traces[*a], &traces[*b]);
        a.place.namespace == b.place.namespace && is_near(a.began, b.began, SERIES_MS)
    });
    series.filter(|it| it.iter().any(|at| is_plain(&traces[*at]))).flatten().copied().collect()
}

/// The deletions that these traces belong to, oldest first.
pub fn group(traces: Vec<Trace>) -> Vec<Deletion> {
    let traces = in_order(traces);
    let causes = causes(&traces);
    // A cause comes first, so references in a circle end here too.
    let mut roots: Vec<usize> = Vec::with_capacity(traces.len());
    for (at, cause) in causes.into_iter().enumerate() {
        roots.push(cause.filter(|cause| *cause < at).map_or(at, |cause| roots[cause]));
    }
    let (mut deletions, mut placed) = (Vec::<Deletion>::new(), Vec::with_capacity(traces.len()));
    let (mut open, swept) = (BTreeMap::<String, usize>::new(), swept_along(&traces, &roots));
    for (at, trace) in traces.into_iter().enumerate() {
        if roots[at] != at {
            let (home, taker): (usize, usize) = placed[roots[at]];
            let is_record = trace.relations.as_ref().is_some_and(|it| it.is_record);
            deletions[home].has_record_back |= is_record && trace.is_back;
            deletions[home].others.push(trace.place);
            deletions[home].takers.push(taker);
            placed.push((home, taker));
            continue;
        }
        let uninstalled = trace.relations.as_ref().filter(|it| it.is_uninstalled);
        let release = uninstalled.and_then(|it| it.release.clone());
        let is_routine = trace.is_routine() && !swept.contains(&at);
        let can_join = release.is_none() && !is_routine && !is_container(&trace.place.folder);
        let continues = |home: &usize| {
            let last = deletions[*home].roots.last().filter(|it| it.unseen == trace.unseen);
            can_join && last.is_some_and(|last| is_near(last.began, trace.began, SERIES_MS))
        };
        let home =
            open.get(&trace.place.namespace).copied().filter(continues).unwrap_or(deletions.len());
        if home == deletions.len() {
            deletions.push(Deletion {
                began: trace.began,
                release,
                is_routine,
                ..Deletion::default()
            });
        }
        if can_join {
            open.insert(trace.place.namespace.clone(), home);
        }
        placed.push((home, deletions[home].roots.len()));
        deletions[home].roots.push(trace);
    }
    deletions
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One revision a second.
    fn trace(path: &str, (began, ended): (i64, i64), metadata: Value) -> Trace {
        let mark = |revision| Mark::new(0, revision, Some(revision * 1000));
        let place =
            crate::layout::Layout::default().place(format!("/registry/{path}").as_bytes()).unwrap();
        let mut object = Object::from(Value::from_iter([("metadata", metadata)]));
        object.json["metadata"]["name"] = place.name.clone().into();
        object.json["metadata"]["namespace"] = place.namespace.clone().into();
        let mut trace = Trace::new(place, mark(ended), true);
        trace.go_back(mark(began), Some(&object), false);
        Trace { began: mark(began), ..trace }
    }

    #[test]
    fn revisions_decide_what_is_near_only_where_the_times_leave_it_open() {
        let in_snapshot = |revision, served_ms| Mark { served_ms, ..Mark::new(0, revision, None) };
        let late =
            |revision, at| Mark { served_ms: (1_500, at), ..Mark::new(0, revision, Some(at)) };
        let earlier = Mark::new(0, 10, Some(1_000));
        // How many of the three tests it passes, from the weakest on.
        for (later, expected) in [
            (Mark::new(0, 900, Some(2_000)), 3),
            (Mark::new(0, 11, Some(2_001)), 0),
            (in_snapshot(20, (2_000, 9_000)), 2),
            (in_snapshot(21, (2_000, 9_000)), 1),
            (in_snapshot(11, (2_001, 9_000)), 0),
            (late(900, 2_000), 3),
            (late(20, 2_001), 2),
            (late(21, 2_001), 1),
        ] {
            let found = [may_be_near, is_near, must_be_near].map(|it| it(earlier, later, 1_000));
            assert_eq!(found, [1, 2, 3].map(|it| it <= expected), "{later:?}");
        }
        assert!(!is_near(earlier, Mark::new(1, 11, Some(1_000)), 1_000));
    }

    fn summary(traces: Vec<Trace>) -> Vec<String> {
        let line = |it: Deletion| {
            let roots = Vec::from_iter(it.roots.iter().map(|it| &*it.place.name)).join(",");
            format!(
                "{} {roots} +{}{}",
                it.began.revision,
                it.others.len(),
                if it.is_routine { " routine" } else { "" }
            )
        };
        group(traces).into_iter().map(line).collect()
    }

    fn owned_by(uid: &str, own: &str) -> Value {
        json!({"uid": own, "ownerReferences": [{"uid": uid, "kind": "Any", "controller": true}]})
    }

    #[test]
    fn a_namespace_takes_only_what_went_while_it_was_terminating() {
        let traces = vec![
            trace("namespaces/shop", (10, 20), json!({"uid": "n"})),
            trace("configmaps/shop/before", (9, 9), json!({"uid": "a"})),
            trace("configmaps/shop/with", (12, 12), json!({"uid": "b"})),
            trace("configmaps/other/meanwhile", (13, 13), json!({"uid": "c"})),
            trace("configmaps/shop/later", (21, 21), json!({"uid": "d"})),
        ];
        assert_eq!(
            summary(traces),
            ["9 before +0", "10 shop +1", "13 meanwhile +0", "21 later +0"]
        );
    }

    #[test]
    fn dependents_go_with_their_owner_and_a_series_is_one_deletion() {
        let traces = vec![
            trace("pods/shop/replaced", (1, 40), owned_by("r", "p0")),
            trace("deployments/shop/web", (10, 10), json!({"uid": "d"})),
            trace("services/specs/shop/web", (11, 11), json!({"uid": "s"})),
            trace("services/endpoints/shop/web", (12, 12), json!({"uid": "e"})),
            trace("replicasets/shop/web-1", (13, 13), owned_by("d", "r")),
            trace("pods/shop/web-1-a", (14, 44), owned_by("r", "p1")),
            trace("secrets/shop/later", (15, 15), json!({"uid": "x"})),
            trace("persistentvolumeclaims/shop/data", (30, 30), owned_by("set", "c")),
            trace("secrets/shop/a", (50, 50), owned_by("b", "a")),
            trace("secrets/shop/b", (50, 50), owned_by("a", "b")),
        ];
        let expected = [
            "1 replaced +0 routine",
            "10 web,web +3",
            "15 later +0",
            "30 data +0",
            "50 a +1 routine",
        ];
        assert_eq!(summary(traces), expected);
    }

    #[test]
    fn a_controlled_object_joins_a_deliberate_series_unless_it_is_replaced_all_day() {
        let traces = vec![
            trace("secrets/shop/alone", (1, 1), owned_by("db", "0")),
            trace("secrets/shop/first", (10, 10), owned_by("db", "1")),
            trace("secrets/other/elsewhere", (11, 11), owned_by("db", "2")),
            trace("secrets/shop/plain", (12, 12), json!({"uid": "3"})),
            trace("pods/shop/pod", (13, 13), owned_by("r", "4")),
            trace("secrets/shop/last", (14, 14), owned_by("db", "5")),
        ];
        let expected = [
            "1 alone +0 routine",
            "10 first,plain,last +0",
            "11 elsewhere +0 routine",
            "13 pod +0 routine",
        ];
        assert_eq!(summary(traces), expected);
    }

    #[test]
    fn what_went_at_once_is_grouped_whatever_the_order_of_its_keys() {
        let traces = vec![
            trace("configmaps/gone/a", (5, 5), json!({"uid": "a"})),
            trace("pods/shop/web-1-a", (5, 5), owned_by("r", "p")),
            trace("replicasets/shop/web-1", (5, 5), owned_by("d", "r")),
            trace("deployments/shop/web", (5, 5), json!({"uid": "d"})),
            trace("namespaces/gone", (5, 5), json!({"uid": "n"})),
        ];
        assert_eq!(summary(traces), ["5 web +2", "5 gone +1"]);
    }

    #[test]
    fn an_uninstall_takes_the_release_and_a_pruned_history_is_routine() {
        let record = |status| json!({"labels": {"owner": "helm", "name": "a", "status": status}});
        let member = json!({"annotations": {
            "meta.helm.sh/release-name": "a", "meta.helm.sh/release-namespace": "shop"}});
        let traces = vec![
            trace("secrets/shop/sh.helm.release.v1.a.v1", (1, 1), record("superseded")),
            trace("secrets/shop/sh.helm.release.v1.a.v3", (10, 20), record("uninstalling")),
            trace("clusterroles/a", (12, 12), member),
            trace("secrets/shop/sh.helm.release.v1.a.v2", (21, 21), record("superseded")),
        ];
        let expected = ["1 sh.helm.release.v1.a.v1 +0 routine", "10 sh.helm.release.v1.a.v3 +2"];
        assert_eq!(summary(traces), expected);
        let by_hand = trace("secrets/shop/sh.helm.release.v1.a.v1", (1, 1), record("deployed"));
        assert_eq!(summary(vec![by_hand]), ["1 sh.helm.release.v1.a.v1 +0"]);
    }
}
