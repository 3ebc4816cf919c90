//! The planner on generated clusters, in which objects are gone, going, changed or unreadable.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_policies::outcome::Kind;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::live::{Answer, Live, Question};
use super::planner::Planner;
use super::*;
use crate::State;
use crate::layout::{CLAIMS, NAMESPACES, NODES, Place, VOLUMES};
use crate::state::Reader;

type Objects = BTreeMap<Place, Value>;

/// An API server.
#[derive(Debug, Clone, Default)]
struct Cluster {
    objects: Objects,
    unreadable: BTreeSet<Place>,
    /// The folders that the user may not write.
    read_only: BTreeSet<String>,
}

fn place(path: &str) -> Place {
    let (folder, name) = path.split_once('/').unwrap();
    let is_global = [VOLUMES, NAMESPACES, NODES].contains(&folder);
    Place::new(folder, if is_global { "" } else { "shop" }, name)
}

fn object(path: &str, mut json: Value) -> (Place, Value) {
    let place = place(path);
    let resource = crate::resources::Resources::built_in().in_folder(&place.folder).unwrap();
    (json["apiVersion"], json["kind"]) = (resource.api_version("v1").into(), json!(resource.kind));
    json["metadata"] = json!({"name": place.name, "namespace": place.namespace, "uid": path});
    (place, json)
}

/// A Deployment with a ConfigMap and a claim, and a StatefulSet with a Secret and a claim.
fn shop(policy: &str) -> Objects {
    let pods = |volumes: Value| json!({"spec": {"volumes": volumes}});
    let web =
        json!([{"configMap": {"name": "conf"}}, {"persistentVolumeClaim": {"claimName": "files"}}]);
    let db = json!({"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        "template": pods(json!([{"secret": {"secretName": "login", "optional": true}}]))});
    let mut all = Objects::from([
        object("namespaces/shop", json!({})),
        object("configmaps/conf", json!({"data": {"a": "1"}})),
        object("secrets/login", json!({"data": {"a": "MQ=="}})),
        object("deployments/web", json!({"spec": {"replicas": 1, "template": pods(web)}})),
        object("statefulsets/db", json!({"spec": db, "status": {"replicas": 1}})),
    ]);
    for name in ["files", "data-db-0"] {
        let (claim, volume) = (format!("{CLAIMS}/{name}"), format!("{VOLUMES}/{name}"));
        let reference = json!({"namespace": "shop", "name": name, "uid": claim});
        let spec = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": reference});
        all.extend([
            object(&claim, json!({"spec": {"volumeName": name}})),
            object(&volume, json!({"spec": spec})),
        ]);
    }
    all
}

fn needs_of(workload: &Place) -> Vec<Place> {
    match &*workload.name {
        "web" => vec![place("configmaps/conf"), place("persistentvolumeclaims/files")],
        "db" => vec![place("secrets/login"), place("persistentvolumeclaims/data-db-0")],
        _ => Vec::new(),
    }
}

fn state(objects: &Objects) -> State {
    let entry = |(Place { folder, namespace, name }, json): (&Place, &Value)| {
        let key = format!("/registry/{folder}/{namespace}/{name}").replace("//", "/");
        (key.into_bytes(), 1, json.to_string().into_bytes())
    };
    State::of((1, 0), Reader::default(), objects.iter().map(entry))
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    Untouched,
    Deleted,
    Terminating,
    /// An edit that the backup has.
    Edited,
    /// One that it lacks, although the revision is the same, as after a restore of etcd.
    EditedUnseen,
    Replaced,
}

fn edit(json: &mut Value) {
    match json["kind"].as_str().unwrap() {
        "ConfigMap" | "Secret" => json["data"]["a"] = "Mg==".into(),
        "Deployment" | "StatefulSet" => json["spec"]["replicas"] = 0.into(),
        _ => {}
    }
}

impl Cluster {
    fn of(objects: &Objects) -> Cluster {
        Cluster { objects: objects.clone(), ..Cluster::default() }
    }

    fn after(mut self, path: &str, event: Event) -> Cluster {
        self.take(&place(path), event);
        self
    }

    fn take(&mut self, place: &Place, event: Event) {
        let Some(json) = self.objects.get_mut(place) else { return };
        match event {
            Event::Untouched => {}
            Event::Deleted => drop(self.objects.remove(place)),
            Event::Terminating => {
                json["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
            }
            Event::Edited | Event::EditedUnseen => edit(json),
            Event::Replaced if place.folder == CLAIMS => {
                (json["metadata"]["uid"], json["spec"]["volumeName"]) =
                    ("new".into(), "empty".into());
            }
            Event::Replaced => {
                json["metadata"]["uid"] = "new".into();
                edit(json);
            }
        }
    }

    /// The object, unless it is gone or going.
    fn staying(&self, place: &Place) -> Option<&Value> {
        self.objects.get(place).filter(|json| json["metadata"]["deletionTimestamp"].is_null())
    }

    fn answer(&self, question: &Question, planner: &Planner<'_>) -> Answer {
        let is_meant = |own: &Place| match question {
            Question::Step(place, _) | Question::Object(place) => own == place,
            Question::List(list, _) => {
                (&own.folder, &own.namespace) == (&list.folder, &list.namespace)
            }
            Question::Right(..) => false,
        };
        let served = |(_, json): (&Place, &Value)| {
            Object::read(b"", json.to_string().as_bytes(), 1, &Reader::default().keyring).unwrap()
        };
        match question {
            Question::Right(place, _) if self.read_only.contains(&place.folder) => Answer::Denied,
            _ if self.unreadable.iter().any(is_meant) => Answer::Unreadable("forbidden".to_owned()),
            _ => {
                let found = self.objects.iter().filter(|(place, _)| is_meant(place));
                Answer::of(question, found.map(served).collect(), &planner.context)
            }
        }
    }

    fn plan<'a>(&self, state: &'a State, roots: &[Place], request: Request<'a>) -> Planner<'a> {
        let (start, mut live) = (Planner::new(state, roots, request), Live::default());
        for _ in 0..10 {
            let plan = start.clone().decide(&live);
            if live.is_complete() {
                return plan;
            }
            let questions = live.take_questions().into_iter();
            live.extend(
                questions.map(|question| (question.clone(), self.answer(&question, &start))),
            );
        }
        panic!("the planner keeps asking");
    }

    /// All that the plan for some names says.
    fn says(&self, backup: &Objects, names: &str, change: impl Fn(&mut Options)) -> String {
        let (state, mut request) = (state(backup), Request::default());
        (request.newest, request.options.has_names) = (Some(&state), true);
        change(&mut request.options);
        let plan = self.plan(&state, &Vec::from_iter(names.split(' ').map(place)), request);
        let steps = plan.steps.iter().map(|step| {
            format!("{} {:?} {:?} {:?}", step.place.name, step.action, step.shortfall, step.notes)
        });
        let risks = plan.risks.iter().map(|risk| format!("RETAIN {}", risk.place.name));
        let caveats = plan.caveats.iter().map(|caveat| caveat.text().to_owned());
        Vec::from_iter(risks.chain(steps).chain(caveats)).join("\n")
    }
}

/// For each object of the shop: what has happened to it, whether it is unreadable, and whether it
/// is named.
fn objects() -> impl Strategy<Value = Vec<(Event, bool, bool)>> {
    use Event::*;
    let all = vec![Untouched, Deleted, Deleted, Terminating, Edited, EditedUnseen, Replaced];
    let each = (prop::sample::select(all), prop::bool::weighted(0.15), prop::bool::weighted(0.3));
    prop::collection::vec(each, shop("").len())
}

fn check_volumes(
    plan: &Planner<'_>,
    backup: &Objects,
    cluster: &Cluster,
) -> Result<(), TestCaseError> {
    let workloads = plan.steps.iter().filter(|step| step.action.writes() && step.live.is_none());
    let claims = plan.steps.iter().map(|step| step.place.clone());
    let claims = claims.chain(workloads.flat_map(|step| needs_of(&step.place)));
    for claim in claims.filter(|place| place.folder == CLAIMS) {
        let volume = Place::new(VOLUMES, "", &claim.name);
        let uid = |json: &Value| json["metadata"]["uid"].clone();
        let is_left = cluster.staying(&claim).map(uid) != Some(uid(&backup[&claim]));
        let policy =
            cluster.objects.get(&volume).map(|own| &own["spec"]["persistentVolumeReclaimPolicy"]);
        let is_retained = plan.risks.iter().any(|risk| risk.place == volume);
        let command = format!("kubectl patch pv {} ", volume.name);
        let is_told =
            plan.caveats.iter().any(|own| !own.is_note() && own.text().contains(&command));
        prop_assert!(
            !is_left || policy.is_none_or(|own| own == "Retain") || is_retained || is_told
        );
        let advice = plan
            .steps
            .iter()
            .find(|step| step.place == claim)
            .and_then(|step| step.shortfall.as_ref());
        if advice.is_some_and(|text| text.contains("delete it")) {
            let can_return = cluster.staying(&volume).is_some()
                || plan.context.options.lost_volumes == Some(LostVolumes::Recreate);
            prop_assert!(
                can_return && !cluster.unreadable.contains(&volume) && cluster.read_only.is_empty()
            );
        }
    }
    Ok(())
}

fn check_workloads(plan: &Planner<'_>, cluster: &Cluster) -> Result<(), TestCaseError> {
    let starts = |step: &&Step| step.is_missing() || step.action == Action::Overwrite;
    for need in plan.steps.iter().filter(starts).flat_map(|step| needs_of(&step.place)) {
        // --keep-going accepts that pods wait, but never that they start on an empty disk.
        let starts_empty = need.name == "data-db-0"
            || !cluster.unreadable.contains(&need) && cluster.staying(&need).is_some();
        if plan.context.options.keep_going && !(need.folder == CLAIMS && starts_empty) {
            continue;
        }
        // A workload waits for what the plan creates, and also for what it cannot create.
        let is_planned = plan.steps.iter().any(|step| {
            step.place == need
                && (step.action.writes() || matches!(step.action, Action::Blocked(_)))
        });
        let is_there =
            cluster.staying(&need).is_some_and(|own| own["spec"]["volumeName"] != "empty");
        prop_assert!(is_planned || is_there, "{need:?}");
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn no_plan_loses_a_disk_or_content_or_starts_pods_without_what_they_need(
        objects in objects(),
        policy in prop::sample::select(vec!["Delete", "Delete", "Recycle", "Retain"]),
        read_only in prop::option::weighted(0.2, prop::sample::select(vec![VOLUMES, CLAIMS])),
        (overwrite, recreates) in any::<(bool, bool)>(),
        keep_going in prop::bool::weighted(0.2),
        reverts in prop::bool::weighted(0.2),
    ) {
        let backup = shop(policy);
        let (mut cluster, mut newest) = (Cluster::of(&backup), Cluster::of(&backup));
        let mut roots = Vec::new();
        cluster.read_only.extend(read_only.map(str::to_owned));
        for (place, (event, is_unreadable, is_named)) in backup.keys().zip(objects) {
            if place.folder != NAMESPACES {
                cluster.take(place, event);
                let seen = if event == Event::EditedUnseen { Event::Untouched } else { event };
                newest.take(place, seen);
            }
            cluster.unreadable.extend(is_unreadable.then(|| place.clone()));
            roots.extend(is_named.then(|| place.clone()));
        }
        let (old, saved) = (state(&backup), state(&newest.objects));
        let lost_volumes = recreates.then_some(LostVolumes::Recreate);
        let named = Options { has_names: true, ..Options::default() };
        let options = Options { overwrite, lost_volumes, keep_going, ..named };
        let mut request = Request { options, newest: Some(&saved), ..Request::default() };
        let workload = roots.iter().find(|root| {
            !needs_of(root).is_empty() && cluster.staying(root).is_some_and(|own| own["spec"]["replicas"] == 0)
        });
        if let Some(workload) = workload.filter(|_| reverts).cloned() {
            (request.reverts_to, roots) = (old.object(&workload), vec![workload]);
        }
        let is_revert = request.reverts_to.is_some();
        let plan = cluster.plan(&old, &roots, request);

        check_volumes(&plan, &backup, &cluster)?;
        check_workloads(&plan, &cluster)?;
        for step in &plan.steps {
            prop_assert!(!step.action.writes() || !cluster.unreadable.contains(&step.place));
            let is_unsaved = cluster.objects.get(&step.place) != newest.objects.get(&step.place);
            let has_warned = plan.caveats.iter().any(|own| own.kind() == Kind::ContentUnsaved);
            let is_lost = step.action == Action::Overwrite && is_unsaved;
            prop_assert!(!is_lost || has_warned || is_revert);
        }
    }
}

#[test]
fn each_kind_of_loss_has_its_words() {
    use Event::*;
    let backup = shop("Delete");
    let (claim, volume) = ("persistentvolumeclaims/files", "persistentvolumes/files");
    let after = |events: &[(&str, Event)]| {
        events
            .iter()
            .fold(Cluster::of(&backup), |cluster, (path, event)| cluster.after(path, *event))
    };
    let hiding = |path, cluster| Cluster { unreadable: [place(path)].into(), ..cluster };
    let web = ("deployments/web", Deleted);
    for (cluster, names, expected) in [
        (after(&[web]), web.0, "web Create None []"),
        (
            after(&[web, ("configmaps/conf", Deleted)]),
            web.0,
            "shop/conf is gone and not in this plan",
        ),
        (
            hiding("configmaps/conf", after(&[web])),
            web.0,
            "shop/conf cannot be read (forbidden); if you know",
        ),
        (after(&[web, (claim, Replaced)]), web.0, "or give --lost-volumes empty"),
        (
            after(&[("secrets/login", Replaced)]),
            "secrets/login",
            "another object, and differs in data.a",
        ),
        (after(&[("secrets/login", Edited)]), "secrets/login", "Keep([\"data.a\"]) None"),
        (after(&[(claim, Replaced)]), claim, "RETAIN files"),
        (after(&[web, ("namespaces/shop", Terminating)]), web.0, "RETAIN files"),
        (after(&[(claim, Replaced)]), claim, "has the reclaim policy Retain. Then"),
        (after(&[(claim, Replaced), (volume, Deleted)]), claim, "Keep this PVC"),
        (hiding(volume, after(&[(claim, Replaced)])), claim, "which cannot be read: forbidden"),
        (hiding(claim, after(&[])), claim, "files Blocked(\"forbidden\")"),
    ] {
        let said = cluster.says(&backup, names, |_| {});
        assert!(said.contains(expected), "no {expected:?} in:\n{said}");
    }
    let lost = after(&[(claim, Replaced), (volume, Deleted)]);
    let said = lost.says(&backup, claim, |options| {
        options.lost_volumes = Some(LostVolumes::Recreate);
        options.repeat_advice = Some("add --revision 7".to_owned());
    });
    assert!(said.contains("delete it, and run this command again, but add --revision 7"), "{said}");
    let lacking = after(&[web, ("configmaps/conf", Deleted)]);
    let said = lacking.says(&backup, web.0, |options| options.keep_going = true);
    assert!(said.starts_with("web Create") && said.contains("WITHOUT"), "{said}");
}

#[test]
fn no_workload_starts_on_another_disk_however_its_name_has_come_there() {
    let (mut backup, claim) = (shop("Retain"), "persistentvolumeclaims/files");
    let (volume, web) = (place("persistentvolumes/files"), "deployments/web");
    let cluster = Cluster::of(&backup).after(web, Event::Deleted).after(claim, Event::Replaced);
    let refusal = "does not have the disk of its volume files";
    let both = format!("{web} {claim}");
    let said =
        cluster.says(&backup, &both, |options| options.exclude = vec!["pvc".parse().unwrap()]);
    assert!(said.contains(refusal), "{said}");

    let mut swapped = Cluster::of(&backup).after(web, Event::Deleted).after(claim, Event::Deleted);
    let other = swapped.objects.get_mut(&volume).unwrap();
    (other["metadata"]["uid"], other["spec"]) = ("new".into(), json!({"nfs": {"path": "/blank"}}));
    assert!(
        swapped.says(&backup, claim, |_| {}).contains("Blocked(\"its volume files was replaced")
    );
    assert!(
        swapped.says(&backup, "persistentvolumes/files", |_| {}).contains("it is another object")
    );

    backup.remove(&place(claim));
    assert!(cluster.says(&backup, web, |_| {}).contains(refusal));
}

#[test]
fn no_workload_is_written_after_one_of_its_needs_was_replaced() {
    let (backup, roots) = (shop("Retain"), ["statefulsets/db", "secrets/login"].map(place));
    let (state, begun) = (state(&backup), json!([{"manager": MANAGER}]));
    for need in needs_of(&roots[0]) {
        for event in [None, Some(Event::Untouched), Some(Event::Deleted), Some(Event::Terminating)]
        {
            let mut cluster = Cluster::of(&backup).after("statefulsets/db", Event::Deleted);
            match event {
                Some(event) => cluster.take(&need, event),
                None => {
                    cluster.objects.get_mut(&need).unwrap()["metadata"]["managedFields"] =
                        begun.clone();
                }
            }
            let plan = cluster.plan(&state, &roots, Request::default());
            let set = plan.steps.iter().find(|step| step.place == roots[0]).unwrap();
            let (_, expected) = set.relies_on.iter().find(|(place, _)| *place == need).unwrap();
            let mut later = Cluster::of(&backup);
            for holds in [true, false] {
                let live = later.objects[&need].clone().into();
                assert_eq!(expected.holds(Some(&live), &roots[0]), holds, "{need:?} {event:?}");
                later.take(&need, Event::Replaced);
            }
        }
    }
}

#[test]
fn an_overwrite_holds_only_for_what_the_plan_has_shown() {
    let (mut backup, db) = (shop("Retain"), place("statefulsets/db"));
    let set = backup.get_mut(&db).unwrap();
    set["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
    let (state, mut cluster) = (state(&backup), Cluster::of(&backup));
    let shown = cluster.objects.get_mut(&db).unwrap();
    shown["spec"]["minReadySeconds"] = 5.into();
    let replicas = json!({"f:spec": {"f:replicas": {}}});
    shown["metadata"]["managedFields"] =
        json!([{"manager": "kube-controller-manager", "fieldsV1": replicas}]);
    let options = Options { has_names: true, overwrite: true, ..Options::default() };
    let request = Request { options, newest: Some(&state), ..Request::default() };
    let plan = cluster.plan(&state, std::slice::from_ref(&db), request);
    let step = plan.steps.iter().find(|step| step.place == db).unwrap();
    assert!(step.action == Action::Overwrite && plan.caveats[0].stops());
    for (pointer, value, holds) in [
        ("/status/replicas", 0, true),
        ("/spec/minReadySeconds", 6, false),
        // An autoscaler has added pods, whose claims the overwrite would have deleted.
        ("/spec/replicas", 3, false),
        ("/spec/replicas", 0, true),
    ] {
        let mut now = cluster.objects[&db].clone();
        *now.pointer_mut(pointer).unwrap() = value.into();
        let now = Object::read(b"", now.to_string().as_bytes(), 1, &Reader::default().keyring);
        let now =
            present::Present::of(&plan.context, &db, state.object(&db).as_ref(), &now.unwrap());
        assert_eq!(plan.context.may_overwrite(step, &now), holds, "{pointer} {value}");
    }
}

#[test]
fn what_is_written_by_hand_counts_as_replaced_whatever_its_kind() {
    let job = |image| json!({"spec": {"template": {"spec": {"containers": [{"image": image}]}}}});
    let addresses = |ip| json!({"subsets": [{"addresses": [{"ip": ip}]}]});
    for (kind, version, old, new) in [
        ("Job", "batch/v1", job("a"), job("b")),
        ("Endpoints", "v1", addresses("10.0.0.1"), addresses("10.0.0.2")),
        ("Endpoints", "v1", addresses("10.0.0.1"), json!({})),
        ("Rule", "example.com/v1", json!({"spec": {"deny": {}}}), json!({"spec": {"allow": {}}})),
    ] {
        let [old, new] = [old, new].map(|mut json| {
            (json["kind"], json["apiVersion"]) = (kind.into(), version.into());
            present::content_digest(&json.into()).unwrap()
        });
        assert_ne!(old, new);
    }
}

#[test]
fn a_node_returns_by_name_and_with_no_network_of_another() {
    let node = |name: &str, network: &str| {
        object(&format!("minions/{name}"), json!({"spec": {"podCIDR": network}}))
    };
    let backup = Objects::from([node("a", "10.0.1.0/24"), node("b", "10.0.1.0/24")]);
    for (network, is_free) in [
        ("10.0.1.0/24", false),
        ("10.0.0.0/23", false),
        ("10.0.2.0/24", true),
        ("a00:100::/24", true),
    ] {
        let said = Cluster::of(&[node("c", network)].into()).says(&backup, "minions/a", |_| {});
        assert_eq!(said.contains("since node c has it"), !is_free, "{network}: {said}");
    }
    let empty = Cluster::default();
    assert!(empty.says(&backup, "minions/a minions/b", |_| {}).contains("since node a has it"));
    assert!(
        empty.says(&backup, "minions/a", |options| options.has_names = false).contains("Blocked")
    );
    let blind = Cluster { unreadable: [place("minions/c")].into(), ..empty };
    assert!(blind.says(&backup, "minions/a", |_| {}).contains("another node may have it"));
}
