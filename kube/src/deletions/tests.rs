//! Grouping, choices and moments on generated timelines, compared with what a model of a cluster
//! knows about the deletions that it has carried out.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::Object;
use crate::layout::{CLAIMS, NAMESPACES, Place, VOLUMES};

const START_MS: i64 = 1_000_000_000;

#[derive(Debug, Clone)]
enum Step {
    /// Creates an object of a sort in a namespace, with all that belongs to it.
    Create(usize, usize),
    Edit(usize),
    /// Someone deletes an object that nothing owns.
    Delete(usize),
    /// A controller replaces a pod.
    Replace(usize),
    /// A controller takes the next step of one of the deletions that are under way.
    Collect(usize),
    Wait(i64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let any = || 0..1000usize;
    let step = prop_oneof![
        4 => (0..4usize, 0..3usize).prop_map(|(sort, namespace)| Step::Create(sort, namespace)),
        2 => any().prop_map(Step::Edit),
        3 => any().prop_map(Step::Delete),
        1 => any().prop_map(Step::Replace),
        5 => any().prop_map(Step::Collect),
        2 => prop::sample::select(vec![1_500, 30_000, 90_000, 400_000]).prop_map(Step::Wait),
    ];
    prop::collection::vec(step, 1..120)
}

/// One life of an object.
#[derive(Debug, Clone)]
struct Life {
    place: Place,
    json: Value,
    /// What takes it along, other than its namespace.
    parent: Option<usize>,
    /// Each write, and whether the object was terminating after it.
    writes: Vec<(Mark, bool)>,
    gone: Option<Mark>,
    /// The life whose deletion someone asked for, once its own has begun.
    root: Option<usize>,
    is_routine: bool,
}

impl Life {
    fn began(&self) -> Option<Mark> {
        self.writes.iter().find(|write| write.1).map(|write| write.0).or(self.gone)
    }
}

#[derive(Default)]
struct Model {
    lives: Vec<Life>,
    revision: i64,
    waited_ms: i64,
}

impl Model {
    fn run(steps: &[Step]) -> Model {
        let mut model = Model::default();
        for step in steps {
            model.take(step);
        }
        model
    }

    fn mark(&mut self) -> Mark {
        self.revision += 1;
        Mark::new(0, self.revision, Some(START_MS + self.waited_ms + self.revision * 10))
    }

    fn choose(&self, number: usize, test: impl Fn(usize, &Life) -> bool) -> Option<usize> {
        let all = self.lives.iter().enumerate().filter(|(at, life)| test(*at, life));
        let all = Vec::from_iter(all.map(|(at, _)| at));
        all.get(number % all.len().max(1)).copied()
    }

    fn namespace(&self, name: &str) -> Option<usize> {
        let place = Place::new(NAMESPACES, "", name);
        self.choose(0, |_, life| life.place == place && life.gone.is_none())
    }

    fn add(&mut self, place: Place, mut json: Value, parent: Option<usize>) -> usize {
        json["metadata"]["uid"] = self.lives.len().to_string().into();
        let writes = vec![(self.mark(), false)];
        let life = Life { place, json, parent, writes, gone: None, root: None, is_routine: false };
        self.lives.push(life);
        self.lives.len() - 1
    }

    fn add_owned(&mut self, folder: &str, owner: usize) -> usize {
        let place = Place::new(folder, &self.lives[owner].place.namespace, &self.name());
        let reference = json!({"uid": owner.to_string(), "kind": "Any", "controller": true});
        self.add(place, json!({"metadata": {"ownerReferences": [reference]}}), Some(owner))
    }

    fn name(&self) -> String {
        format!("o{}", self.lives.len())
    }

    fn create(&mut self, sort: usize, namespace: &str) {
        let own = self.namespace(namespace);
        let own =
            own.unwrap_or_else(|| self.add(Place::new(NAMESPACES, "", namespace), json!({}), None));
        let (name, place) = (self.name(), |folder, name: &str| Place::new(folder, namespace, name));
        let reused = place("configmaps", "settings");
        match sort {
            _ if self.lives[own].root.is_some() => {}
            0 if self.lives.iter().all(|life| life.place != reused || life.gone.is_some()) => {
                self.add(reused, json!({}), None);
            }
            1 => {
                let deployment = self.add(place("deployments", &name), json!({}), None);
                let set = self.add_owned("replicasets", deployment);
                self.add_owned("pods", set);
            }
            2 => {
                let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"volumeName": name}});
                let claim = self.add(place(CLAIMS, &name), claim, None);
                let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": {"namespace": namespace, "name": name}});
                let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": spec});
                self.add(Place::new(VOLUMES, "", &name), volume, Some(claim));
            }
            _ => drop(self.add(place("secrets", &name), json!({}), None)),
        }
    }

    /// Namespaces, claims and pods terminate first.
    fn begin(&mut self, at: usize, root: usize) {
        let (mark, life) = (self.mark(), &mut self.lives[at]);
        life.root = Some(root);
        match [NAMESPACES, CLAIMS, "pods"].contains(&&*life.place.folder) {
            true => life.writes.push((mark, true)),
            false => life.gone = Some(mark),
        }
    }

    /// The root of the deletion that will take an object.
    fn taker(&self, life: &Life) -> Option<usize> {
        let parent = life.parent.map(|at| &self.lives[at]).filter(|parent| parent.gone.is_some());
        let namespace = self.namespace(&life.place.namespace).and_then(|at| self.lives[at].root);
        namespace.or(parent.and_then(|parent| parent.root))
    }

    fn take(&mut self, step: &Step) {
        let is_untouched = |life: &Life| life.root.is_none() && self.taker(life).is_none();
        match *step {
            Step::Create(sort, namespace) => self.create(sort, &format!("n{namespace}")),
            Step::Wait(ms) => self.waited_ms += ms,
            Step::Edit(number) => {
                let Some(at) = self.choose(number, |_, life| life.gone.is_none()) else { return };
                let (mark, life) = (self.mark(), &mut self.lives[at]);
                life.writes.push((mark, life.root.is_some()));
            }
            Step::Delete(number) => {
                let found =
                    self.choose(number, |_, life| life.parent.is_none() && is_untouched(life));
                found.inspect(|at| self.begin(*at, *at));
            }
            Step::Replace(number) => {
                let is_whole = |at: usize| {
                    self.lives[at].parent.is_some_and(|set| is_untouched(&self.lives[set]))
                };
                let is_pod = |at, life: &Life| {
                    life.place.folder == "pods" && is_untouched(life) && is_whole(at)
                };
                let Some(at) = self.choose(number, is_pod) else { return };
                self.begin(at, at);
                self.lives[at].is_routine = true;
                self.add_owned("pods", self.lives[at].parent.unwrap());
            }
            Step::Collect(number) => {
                let is_left = |name: &str| {
                    self.lives
                        .iter()
                        .any(|life| life.place.namespace == name && life.gone.is_none())
                };
                let is_due = |_, life: &Life| match life.root {
                    _ if life.gone.is_some() => false,
                    Some(_) => life.place.folder != NAMESPACES || !is_left(&life.place.name),
                    None => self.taker(life).is_some(),
                };
                let Some(at) = self.choose(number, is_due) else { return };
                match self.lives[at].root {
                    Some(_) => self.lives[at].gone = Some(self.mark()),
                    None => self.begin(at, self.taker(&self.lives[at]).unwrap()),
                }
            }
        }
    }

    /// Reads the writes backwards, as the vault's reader does.
    fn timeline(&self) -> Timeline {
        let (mut traces, mut newest) = (Vec::new(), Vec::new());
        for life in &self.lives {
            let key = life.place.to_string().into_bytes();
            let mut versions = life
                .writes
                .iter()
                .zip(1..)
                .map(|((mark, is_going), number)| {
                    let mut object = Object::from(life.json.clone());
                    if *is_going {
                        object.json["metadata"]["deletionTimestamp"] =
                            "2026-01-01T00:00:00Z".into();
                    }
                    let (revision, created) = (mark.revision, life.writes[0].0.revision);
                    let version = Version { revision, created, number, ..Version::default() };
                    (*mark, version.with_object(Some(&object)))
                })
                .collect::<Vec<_>>();
            let (last, version) = versions.last().cloned().unwrap();
            newest
                .extend(life.gone.is_none().then(|| (life.place.clone(), key[..].into(), version)));
            let mut trace = Trace::new(&key, life.place.clone(), life.gone.unwrap_or(last));
            trace.is_gone = life.gone.is_some();
            while let Some((mark, version)) = versions.pop().filter(|_| !trace.is_complete) {
                trace.go_back(trace.began, mark, version);
            }
            traces.extend(life.root.map(|_| trace));
        }
        Timeline::new(traces, 0, 0, newest)
    }

    /// The life that a state has at a place, with whether it is terminating.
    fn before(&self, write: Mark, place: &Place) -> Option<(usize, bool)> {
        let mut lives = self.lives.iter().enumerate().rev();
        lives.find_map(|(at, life)| {
            let last = life.writes.iter().rfind(|own| own.0 < write)?;
            (life.place == *place && life.gone.is_none_or(|gone| gone >= write))
                .then_some((at, last.1))
        })
    }
}

fn life(trace: &Trace) -> usize {
    trace.relations().uid.parse().unwrap()
}

proptest! {
    #[test]
    fn each_object_is_listed_once_and_with_what_took_it(steps in steps()) {
        let model = Model::run(&steps);
        let timeline = model.timeline();
        let (deletions, mut found) = (group(timeline.traces()), BTreeMap::new());
        for deletion in &deletions {
            for root in &deletion.roots {
                prop_assert_eq!(deletion.is_routine, model.lives[life(root.trace)].is_routine);
                for trace in root.traces() {
                    prop_assert_eq!(Some(trace.began), model.lives[life(trace)].began());
                    prop_assert!(found.insert(life(trace), life(root.trace)).is_none());
                }
            }
            for pair in deletion.roots.windows(2) {
                let [a, b] = [pair[0].trace, pair[1].trace];
                prop_assert_eq!(&a.place.namespace, &b.place.namespace);
                prop_assert!(b.began.served.since_ms - a.began.served.since_ms <= 2000);
            }
        }
        let expected = model.lives.iter().enumerate().filter_map(|(at, own)| Some((at, own.root?)));
        prop_assert_eq!(found, expected.collect());
        let shape = |all: &[Deletion<'_>]| {
            Vec::from_iter(all.iter().map(|one| Vec::from_iter(one.traces().map(life))))
        };
        prop_assert_eq!(shape(&group(timeline.traces().rev())), shape(&deletions));
    }

    #[test]
    fn the_period_of_a_run_returns_each_of_its_objects_whole(steps in steps()) {
        let model = Model::run(&steps);
        let timeline = model.timeline();
        let deletions = group(timeline.traces());
        for run in choice::runs(&Vec::from_iter(&deletions)) {
            let roots = || run.iter().flat_map(|deletion| &deletion.roots);
            let period = Period::reaching(roots().map(|root| root.trace.began));
            let chosen = choice::between(&deletions, period, false, |_| true);
            let chosen = Vec::from_iter(chosen.into_iter().cloned());
            let moments = Moments::new(&chosen, &deletions, Some(period));
            for trace in &chosen {
                let own = &model.lives[life(trace)];
                prop_assert!(own.root == Some(life(trace)) && !own.is_routine);
                prop_assert_eq!(moments.of(&trace.place), own.began());
            }
            for root in roots() {
                // An earlier life of the name is the original, and stands for this one.
                let is_own = chosen.iter().any(|trace| life(trace) == life(root.trace));
                for trace in root.traces().filter(|trace| is_own || trace.key == root.trace.key) {
                    let mark = moments.of(&trace.place);
                    let found = mark.and_then(|mark| model.before(mark, &trace.place));
                    prop_assert!(found.is_some_and(|(at, is_going)| !is_going && at <= life(trace)), "{:?}", trace);
                }
            }
        }
    }

    #[test]
    fn what_a_namespace_lost_shortly_before_is_returned_or_named(steps in steps()) {
        let model = Model::run(&steps);
        let timeline = model.timeline();
        let deletions = group(timeline.traces());
        for namespace in timeline.traces().filter(|trace| trace.place.folder == NAMESPACES) {
            let moments = Moments::new(std::slice::from_ref(namespace), &deletions, None);
            let earliest = *moments.marks().first().unwrap();
            let named = choice::nearby(&deletions, earliest, namespace.began);
            let named = BTreeSet::from_iter(named.iter().map(|trace| &trace.place));
            let created = model.lives[life(namespace)].writes[0].0;
            let is_own = |trace: &&Trace| namespace.holds(trace) && trace.began > created;
            for trace in timeline.traces().filter(is_own) {
                let earlier_ms = namespace.began.served.since_ms - trace.began.served.since_ms;
                let returned = model.before(moments.of(&trace.place).unwrap(), &trace.place);
                let is_returned = returned.is_some_and(|(_, is_going)| !is_going);
                if let Some((at, false)) = model.before(namespace.began, &trace.place) {
                    prop_assert_eq!(returned, Some((at, false)), "the namespace had it");
                } else if model.lives[life(trace)].is_routine {
                    prop_assert!(!is_returned || returned.is_some() && earliest < trace.began);
                } else if model.lives[life(trace)].root == Some(life(trace)) && earlier_ms > 0 {
                    prop_assert!(is_returned || earlier_ms > 60_000, "{:?}", trace);
                    let is_told = named.contains(&trace.place) || trace.exists;
                    prop_assert!(is_returned || is_told || earlier_ms > 300_000, "{:?}", trace);
                }
            }
        }
    }

    #[test]
    fn a_disk_is_at_risk_until_its_volume_goes(steps in steps()) {
        let model = Model::run(&steps);
        let timeline = model.timeline();
        let deletions = group(timeline.traces());
        let found = deletions.iter().flat_map(|one| timeline.volumes_at_risk(one.traces()));
        let is_at_risk = |volume: &&Life| {
            let claim = volume.parent.map(|at| &model.lives[at]);
            volume.place.folder == VOLUMES
                && volume.gone.is_none()
                && claim.is_some_and(|claim| claim.root.or(model.taker(claim)).is_some())
        };
        let expected = model.lives.iter().filter(is_at_risk).map(|volume| &volume.place);
        prop_assert_eq!(BTreeSet::from_iter(found), expected.collect());
    }
}

/// One revision a second.
fn trace(path: &str, (began, ended): (i64, i64), metadata: Value) -> Trace {
    let (mark, key) =
        (|revision| Mark::new(0, revision, Some(revision * 1000)), format!("/registry/{path}"));
    let place = crate::layout::Layout::default().place(key.as_bytes()).unwrap();
    let mut object = Object::from(Value::from_iter([("metadata", metadata)]));
    object.json["metadata"]["name"] = place.name.clone().into();
    object.json["metadata"]["namespace"] = place.namespace.clone().into();
    let mut trace = Trace::new(key.as_bytes(), place, mark(ended));
    trace.go_back(mark(ended), mark(began), Version::default().with_object(Some(&object)));
    Trace { began: mark(began), ..trace }
}

fn summary(traces: &[Trace]) -> Vec<String> {
    let line = |deletion: Deletion<'_>| {
        let roots = Vec::from_iter(deletion.root_traces().map(|trace| &*trace.place.name));
        let (taken, revision) =
            (deletion.traces().count() - roots.len(), deletion.began().revision);
        format!(
            "{revision} {} +{taken}{}",
            roots.join(","),
            if deletion.is_routine { " routine" } else { "" }
        )
    };
    group(traces).into_iter().map(line).collect()
}

fn owned_by(uid: &str, own: &str) -> Value {
    json!({"uid": own, "ownerReferences": [{"uid": uid, "kind": "Any", "controller": true}]})
}

#[test]
fn revisions_decide_what_is_near_only_where_the_times_leave_it_open() {
    let mark = |revision, time_ms, (since_ms, until_ms)| Mark {
        served: Period { since_ms, until_ms },
        ..Mark::new(0, revision, time_ms)
    };
    for (later, expected) in [
        (Mark::new(0, 900, Some(3_000)), Distance::Near),
        (Mark::new(0, 11, Some(3_001)), Distance::Far),
        (Mark::new(1, 11, Some(1_000)), Distance::Far),
        (mark(30, None, (3_000, 9_000)), Distance::ProbablyNear),
        (mark(31, None, (3_000, 9_000)), Distance::ProbablyFar),
        (mark(11, None, (3_001, 9_000)), Distance::Far),
        (mark(900, Some(3_000), (1_500, 3_000)), Distance::Near),
        (mark(30, Some(3_001), (1_500, 3_001)), Distance::ProbablyNear),
    ] {
        assert_eq!(
            Pause::ENTRY.distance(Mark::new(0, 10, Some(1_000)), later),
            expected,
            "{later:?}"
        );
    }
}

#[test]
fn endpoints_go_with_their_service_and_a_circle_of_owners_ends() {
    let traces = [
        trace("services/specs/shop/web", (11, 11), json!({"uid": "s"})),
        trace("services/endpoints/shop/web", (12, 12), json!({"uid": "e"})),
        trace("persistentvolumeclaims/shop/data", (30, 30), owned_by("set", "c")),
        trace("secrets/shop/a", (50, 50), owned_by("b", "a")),
        trace("secrets/shop/b", (50, 50), owned_by("a", "b")),
    ];
    assert_eq!(summary(&traces), ["11 web +1", "30 data +0", "50 a +1"]);
}

#[test]
fn the_run_of_an_object_that_was_replaced_and_deleted_again_begins_with_the_original() {
    let lives = [(10, "original"), (20, "empty")].map(|(at, uid)| {
        let mut trace = trace("namespaces/shop", (at, at), json!({"uid": uid}));
        trace.version.as_mut().unwrap().created = at - 1;
        trace
    });
    let timeline = Timeline::new(lives.into(), 0, 0, []);
    let deletions = group(timeline.traces());
    assert_eq!(choice::runs(&Vec::from_iter(&deletions))[0][0].began().revision, 10);
    let last = deletions[1].began();
    assert_eq!(choice::nearby(&deletions, last, last)[0].began.revision, 10);
}

#[test]
fn a_controlled_object_joins_a_deliberate_series_unless_it_is_replaced_all_day() {
    let traces = [
        trace("secrets/shop/alone", (1, 1), owned_by("db", "0")),
        trace("secrets/shop/first", (10, 10), owned_by("db", "1")),
        trace("secrets/other/elsewhere", (11, 11), owned_by("db", "2")),
        trace("secrets/shop/plain", (12, 12), json!({"uid": "3"})),
        trace("pods/shop/pod", (13, 13), owned_by("r", "4")),
        trace("secrets/shop/last", (14, 14), owned_by("db", "5")),
    ];
    let expected = ["1 alone +0", "10 first,plain,last +0", "11 elsewhere +0", "13 pod +0 routine"];
    assert_eq!(summary(&traces), expected);
}

#[test]
fn an_owned_object_is_routine_only_once_it_is_back_and_no_period_returns_it_or_a_node() {
    let key = |value: &str, uid: &str| {
        let mut metadata = owned_by("broker", uid);
        metadata["labels"] = json!({"key": value});
        trace("secrets/shop/ca", (10, 10), metadata)
    };
    for (now, fate) in
        [(None, Fate::Missing), (Some("new"), Fate::Replaced), (Some("old"), Fate::Back)]
    {
        let newest = now.map(|value| key(value, "2"));
        let newest = newest.map(|own| (own.place, own.key, own.version.unwrap()));
        let traces = vec![key("old", "1"), trace("minions/w2", (11, 11), json!({"uid": "n"}))];
        let timeline = Timeline::new(traces, 0, 0, newest);
        let all = group(timeline.traces());
        assert_eq!((all[0].roots[0].fate(), all[0].is_routine), (fate, fate == Fate::Back));
        assert!(choice::between(&all, Period::ALWAYS, false, |_| true).is_empty());
        let named = choice::nearby_by_name(&all, all[0].began(), all[0].began());
        assert_eq!(named.len(), 2 - usize::from(fate == Fate::Back));
    }
}

#[test]
fn a_period_is_ambiguous_only_for_an_object_that_was_deleted_with_two_contents() {
    for (later, expected) in [("leaked", None), ("rotated", Some([10, 500]))] {
        let life = |revision: i64, value: &str| {
            let metadata = json!({"uid": revision.to_string(), "labels": {"key": value}});
            trace("secrets/shop/db", (revision, revision), metadata)
        };
        let traces = [life(10, "leaked"), life(500, later)];
        let found = choice::twice(&group(&traces), Period::ALWAYS);
        assert_eq!(found.first().map(|one| one.deletions.map(|it| it.revision)), expected);
    }
}

#[test]
fn a_period_misses_a_node_unless_an_autoscaler_has_removed_it() {
    for (taint, missed) in [("dedicated", 1), ("ToBeDeletedByClusterAutoscaler", 0)] {
        let mut node = trace("minions/w2", (11, 11), json!({"uid": "n"}));
        let object = Object::from(json!({"spec": {"taints": [{"key": taint}]}}));
        node.version = node.version.map(|version| version.with_object(Some(&object)));
        assert_eq!(choice::left_out(&group([&node]), Period::ALWAYS, |_| true).len(), missed);
    }
}

#[test]
fn what_went_at_once_is_grouped_whatever_the_order_of_its_keys() {
    let traces = [
        trace("configmaps/gone/a", (5, 5), json!({"uid": "a"})),
        trace("pods/shop/web-1-a", (5, 5), owned_by("r", "p")),
        trace("replicasets/shop/web-1", (5, 5), owned_by("d", "r")),
        trace("deployments/shop/web", (5, 5), json!({"uid": "d"})),
        trace("namespaces/gone", (5, 5), json!({"uid": "n"})),
    ];
    assert_eq!(summary(&traces), ["5 web +2", "5 gone +1"]);
}

#[test]
fn an_uninstall_takes_the_release_and_a_pruned_history_is_routine() {
    let record = |status| json!({"labels": {"owner": "helm", "name": "a", "status": status}});
    let member = json!({"annotations": {
        "meta.helm.sh/release-name": "a", "meta.helm.sh/release-namespace": "shop"}});
    let traces = [
        trace("secrets/shop/sh.helm.release.v1.a.v1", (1, 1), record("superseded")),
        trace("secrets/shop/sh.helm.release.v1.a.v3", (10, 20), record("uninstalling")),
        trace("clusterroles/a", (12, 12), member),
        trace("secrets/shop/sh.helm.release.v1.a.v2", (21, 21), record("superseded")),
    ];
    let expected = ["1 sh.helm.release.v1.a.v1 +0 routine", "10 sh.helm.release.v1.a.v3 +2"];
    assert_eq!(summary(&traces), expected);
    let by_hand = trace("secrets/shop/sh.helm.release.v1.a.v1", (1, 1), record("deployed"));
    assert_eq!(summary(&[by_hand]), ["1 sh.helm.release.v1.a.v1 +0"]);
}

/// A namespace that was seen terminating at `began`, with whether the write before that is known.
fn namespace(uid: &str, history: usize, began: (i64, bool), gone: Option<i64>) -> Trace {
    let mark = |revision| Mark::new(history, revision, None);
    let mut trace = Trace::new(b"shop", Place::default(), mark(gone.unwrap_or(began.0)));
    trace.go_back(trace.began, mark(began.0), version(uid, true));
    if began.1 {
        trace.go_back(trace.began, mark(1), version(uid, false));
    }
    Trace { is_gone: gone.is_some(), ..trace }
}

fn version(uid: &str, is_going: bool) -> Version {
    let version = Version::default().with_object(Some(&json!({"metadata": {"uid": uid}}).into()));
    Version { is_going, ..version }
}

/// For each deletion: its history and revision, whether its key is gone, and whether it is back.
fn merged(traces: &[&Trace], newest: Option<&str>) -> Vec<(usize, i64, bool, bool)> {
    let newest = newest.map(|uid| (Place::default(), b"shop"[..].into(), version(uid, false)));
    let timeline = Timeline::new(traces.iter().copied().cloned().collect(), 0, 1, newest);
    let line = |own: &Trace| (own.began.history, own.began.revision, own.is_gone, own.is_back());
    timeline.traces().map(line).collect()
}

#[test]
fn a_deletion_that_a_restore_has_undone_is_left_out() {
    let first = namespace("a", 0, (5, true), Some(6));
    assert_eq!(merged(&[&first], Some("a")), []);
    assert_eq!(merged(&[&first], Some("b")), [(0, 5, true, true)]);
    assert_eq!(merged(&[&first], None), [(0, 5, true, false)]);
    let again = namespace("a", 1, (9, true), Some(9));
    assert_eq!(merged(&[&again, &first], None), [(1, 9, true, false)]);
}

#[test]
fn a_deletion_that_two_histories_have_counts_once() {
    let old = namespace("a", 0, (5, true), Some(6));
    for (new, is_gone) in [
        (namespace("a", 1, (5, true), Some(6)), true),
        (namespace("a", 1, (5, false), Some(90)), true),
        (namespace("a", 1, (5, false), None), false),
    ] {
        assert_eq!(merged(&[&new, &old], None), [(0, 5, is_gone, false)]);
    }
    let other = namespace("b", 1, (5, true), Some(6));
    assert_eq!(merged(&[&other, &old], None), [(0, 5, true, true), (1, 5, true, false)]);
}
