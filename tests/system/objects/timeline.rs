//! The deletions that are read from a vault, compared with a model, and what the commands that
//! `deleted` prints bring back.

use super::history::{config_map, gone, object, owned_by, planned, terminating, undelete};
use super::*;
use crate::daemon::logged::{delete, grant};
use crate::daemon::recorded::{Recorded, between_ms, json as printed_json, warnings};
use crate::fleet::console_command;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_tests::console::Console;
use holdfast_tests::objects::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The JSON of a list that must say that a gap in the log may hide changes.
async fn listed_with_gap(site: &Site, line: &str) -> Value {
    let output = on_vault(site, &format!("{line} -o json")).await;
    assert_has(&failure(&output), &["WARNING: ", "(exit code 3)"]);
    serde_json::from_str(&output.out).unwrap()
}

#[tokio::test]
async fn an_entry_says_how_much_is_back_and_what_the_rest_needs() {
    let mut log = Recorded::start().await;
    let secret = put("/registry/secrets/a/db", "k8s:enc:aescbc:v1:absent:0123456789abcdef", 0);
    log.write([config_map("a/settings"), secret]).await;
    log.write([gone("configmaps/a/settings"), gone("secrets/a/db")]).await;
    for (manager, remark) in [
        ("holdfast-undelete", "(undelete not finished: 1 of 2 back)"),
        ("kubectl", "(1 of 2 exist again)"),
    ] {
        let fields = json!({"metadata": {"uid": "new", "managedFields": [{"manager": manager}]}});
        log.write([object("configmaps/a/settings", "ConfigMap", fields)]).await;
        let listed = on_vault(&log.site, "kube deleted").await.out;
        assert_has(&listed, &[remark, "(needs --encryption-config)"]);
    }
}

/// One life of a namespace, in revisions.
struct Life {
    name: String,
    created: i64,
    began: Option<i64>,
    is_gone: bool,
}

/// Creates, changes or deletes one of a few namespaces.
async fn take_step(log: &Recorded, lives: &mut Vec<Life>, random: &mut Random) -> i64 {
    let name = format!("n{}", random.below(4));
    let (path, count) = (format!("namespaces/{name}"), lives.len());
    let version = |uid: usize, mut fields: Value| {
        fields["metadata"]["uid"] = uid.to_string().into();
        object(&path, "Namespace", fields)
    };
    let Some(at) = lives.iter().position(|life| life.name == name && !life.is_gone) else {
        let created = write(&log.client, [version(count, json!({}))]).await;
        lives.push(Life { name, created, began: None, is_gone: false });
        return created;
    };
    let (life, choice) = (&mut lives[at], random.below(3));
    let is_going = choice > 0 || life.began.is_some();
    let fields = if is_going { terminating() } else { json!({}) };
    life.is_gone = choice == 2;
    let revision =
        write(&log.client, [if life.is_gone { gone(&path) } else { version(at, fields) }]).await;
    life.began = life.began.or(is_going.then_some(revision));
    revision
}

#[tokio::test]
async fn generated_deletions_are_found_where_they_began_or_before_their_gap() {
    for seed in 1..=3 {
        let (mut log, mut random) = (Recorded::start().await, Random::new(seed));
        let (mut lives, mut gaps) = (Vec::new(), Vec::<Range<i64>>::new());
        for has_gap in [true, true, false] {
            let mut last = 0;
            for _ in 0..14 {
                last = take_step(&log, &mut lives, &mut random).await;
                log.recorder.record(last).await;
            }
            if has_gap {
                for _ in 0..7 {
                    take_step(&log, &mut lives, &mut random).await;
                }
                gaps.push(last + 1..log.make_gap().await);
            }
        }
        // A life that began and ended in one gap has left no state.
        let (mut expected, mut hidden) = (BTreeMap::new(), BTreeSet::new());
        for (at, life) in lives.iter().enumerate() {
            let Some(began) = life.began else { continue };
            let gap = gaps.iter().find(|gap| gap.contains(&began));
            let is_back = lives[at + 1..]
                .iter()
                .any(|later| later.name == life.name && later.began.is_none());
            let key = (life.name.clone(), gap.map_or(began, |gap| gap.start));
            if gap.is_some_and(|gap| gap.contains(&life.created)) {
                hidden.insert(key);
            } else {
                expected.insert(key, (gap.is_some(), life.is_gone, is_back));
            }
        }
        assert!(expected.values().any(|(is_unseen, ..)| *is_unseen), "seed {seed} tests no gap");
        for entry in listed_with_gap(&log.site, "kube deleted").await.as_array().unwrap() {
            let (name, revision) = (
                entry["deleted"][0]["name"].as_str().unwrap(),
                entry["revision"].as_i64().unwrap(),
            );
            let Some((is_unseen, is_gone, is_back)) = expected.remove(&(name.to_owned(), revision))
            else {
                let is_hidden = hidden.iter().any(|(own, start)| own == name && *start < revision);
                assert!(is_hidden, "seed {seed}: {entry} is made up");
                continue;
            };
            assert_eq!(
                (entry["unseen"] == "gap", entry["terminating"] == false),
                (is_unseen, is_gone),
                "seed {seed}: {entry}"
            );
            assert!(
                !is_back || entry["summary"].as_str().unwrap().contains("exists again"),
                "seed {seed}: {entry}"
            );
        }
        assert!(expected.is_empty(), "seed {seed}: not listed: {expected:?}");
    }
}

/// A log whose writes have the times that a test gives them, in seconds.
struct Timed {
    log: Recorded,
    start_ms: i64,
}

impl Timed {
    async fn start() -> Timed {
        let mut log = Recorded::start().await;
        log.write([object("namespaces/kube-system", "Namespace", json!({}))]).await;
        Timed { log, start_ms: between_ms().await }
    }

    async fn at(&mut self, second: i64, steps: impl IntoIterator<Item = Request>) -> i64 {
        let revision = write(&self.log.client, steps).await;
        self.log.recorder.record_at(revision, self.start_ms + second * 1000).await;
        revision
    }

    async fn plan(&self, objects: &str) -> Value {
        planned(&self.log.site, objects).await
    }
}

fn names(plan: &Value) -> BTreeSet<String> {
    let steps = plan["plan"].as_array().unwrap().iter();
    steps.map(|step| step["name"].as_str().unwrap().to_owned()).collect()
}

/// The words of a printed command, without those that name the vault.
fn own_words(command: &str) -> &str {
    command.split_once("kube undelete ").unwrap().1.split(" --from").next().unwrap()
}

#[tokio::test]
async fn a_slow_deletion_is_offered_as_a_whole_and_no_plan_hides_the_rest() {
    let mut timed = Timed::start().await;
    let paths = Vec::from_iter((0..24).map(|at| format!("{}/c{at}", ["app", "other"][at % 2])));
    let namespaces =
        ["app", "other"].map(|name| object(&format!("namespaces/{name}"), "Namespace", json!({})));
    let maps = paths.iter().map(|path| config_map(path));
    timed.at(0, maps.chain(namespaces).chain(["other/early", "other/late"].map(config_map))).await;
    timed.at(100, [gone("configmaps/other/early")]).await;
    for (path, second) in paths.iter().zip((4000..).step_by(9)) {
        timed.at(second, [gone(&format!("configmaps/{path}"))]).await;
    }
    timed.at(4220, [gone("namespaces/app")]).await;
    // Hours later, so that a search must look further and further back.
    timed.at(20_000, [gone("configmaps/other/late")]).await;

    let listed = printed_json(&timed.log.site, "kube deleted").await;
    let offers = Vec::from_iter(
        listed.as_array().unwrap().iter().map(|entry| entry["command_for_all"].as_str()),
    );
    let offer = offers[1].unwrap();
    assert_eq!(offers, [vec![None], vec![Some(offer); 25], vec![None]].concat());
    assert_has(
        &out(on_vault(&timed.log.site, "kube deleted").await),
        &["These 25 deletions", offer],
    );
    let all = BTreeSet::from_iter((0..24).map(|at| format!("c{at}")).chain(["app".to_owned()]));
    let whole = timed.plan(own_words(offer)).await;
    assert_eq!(names(&whole), all);
    assert_eq!(whole["warnings"], json!([]));
    let narrowed = timed.plan(&format!("cm {} -n other", own_words(offer))).await;
    assert_eq!(names(&narrowed).len(), 12);

    // The namespace takes what went in the minute before, and names the rest.
    let part = timed.plan("ns/app").await;
    assert_eq!(names(&part), ["app", "c18", "c20", "c22"].map(str::to_owned).into());
    let warning = part["warnings"][0].as_str().unwrap();
    assert_has(warning, &["lacks 21 other objects (9 from what you chose)", "configmap app/c0"]);
    assert!(warning.ends_with(" --other-cluster"), "it must name the same cluster: {warning}");
    assert_eq!(names(&timed.plan(own_words(warning)).await), all);
    assert_eq!(timed.plan("cm/early -n other").await["warnings"], json!([]));
}

#[tokio::test]
async fn a_period_names_what_only_the_second_life_of_a_namespace_had() {
    let mut timed = Timed::start().await;
    for (second, name) in [(10, "first"), (2000, "second")] {
        let namespace = |fields| object("namespaces/n", "Namespace", fields);
        timed.at(second, [namespace(json!({})), config_map(&format!("n/{name}"))]).await;
        timed.at(second + 1, [namespace(terminating())]).await;
        timed.at(second + 2, [gone(&format!("configmaps/n/{name}")), gone("namespaces/n")]).await;
    }
    let time = |ms| jiff::Timestamp::from_millisecond(timed.start_ms + ms).unwrap();
    let plan = timed.plan(&format!("--since {} --until {} -n n", time(0), time(2_002_000))).await;
    assert_eq!(names(&plan), ["first", "n"].map(str::to_owned).into());
    let expected =
        ["namespace n was deleted again later", "n/second, a part of the chosen objects"];
    assert_has(&plan["warnings"].to_string(), &expected);
}

#[tokio::test]
async fn a_disk_that_can_still_be_saved_is_listed_whenever_its_deletion_began() {
    let mut timed = Timed::start().await;
    let claim = |path: &str, mut fields: Value| {
        fields["spec"] = json!({"volumeName": path.replace('/', "-")});
        object(&format!("persistentvolumeclaims/{path}"), "PersistentVolumeClaim", fields)
    };
    let volume = |(namespace, name, policy): (&str, &str, &str), mut fields: Value| {
        let claim = json!({"namespace": namespace, "name": name});
        fields["spec"] = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": claim});
        object(&format!("persistentvolumes/{namespace}-{name}"), "PersistentVolume", fields)
    };
    let all = [
        ("a", "old", "Delete"),
        ("a", "kept", "Retain"),
        ("b", "waits", "Delete"),
        ("c", "safe", "Delete"),
    ];
    for one @ (namespace, name, _) in all {
        let claim = claim(&format!("{namespace}/{name}"), json!({}));
        timed.at(0, [volume(one, json!({})), claim]).await;
    }
    timed.at(0, [object("namespaces/b", "Namespace", json!({})), config_map("c/held")]).await;
    timed.at(10, [claim("a/old", terminating())]).await;
    timed.at(20, [object("configmaps/c/held", "ConfigMap", terminating())]).await;
    timed.at(9000, [claim("a/kept", terminating())]).await;
    timed.at(9010, [object("namespaces/b", "Namespace", terminating())]).await;
    timed.at(9020, [volume(("c", "safe", "Delete"), terminating())]).await;

    let since = jiff::Timestamp::from_millisecond(timed.start_ms + 8_000_000).unwrap();
    let listed = printed_json(&timed.log.site, &format!("kube deleted --since {since}")).await;
    let gist = |entry: &Value| {
        json!([entry["deleted"][0]["name"], entry["terminating"], entry["volumes_at_risk"]])
    };
    let expected = json!([
        ["old", true, ["a-old"]],
        ["kept", true, []],
        ["b", true, ["b-waits"]],
        ["c-safe", true, ["c-safe"]]
    ]);
    assert_eq!(Value::from_iter(listed.as_array().unwrap().iter().map(gist)), expected);
    let offer = own_words(listed[3]["command_for_all"].as_str().unwrap());
    assert!(names(&timed.plan(offer).await).contains("c-safe"));
    let table = out(on_vault(&timed.log.site, "kube deleted").await);
    assert_has(
        &table,
        &["AT RISK: the disk of volume a-old", "configmap c/held (still terminating)"],
    );
}

#[tokio::test]
async fn the_console_shows_an_old_risk_and_says_if_it_cannot_read_the_volumes() {
    let mut timed = Timed::start().await;
    let spec = json!({"persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {"namespace": "a", "name": "data", "uid": "data"}});
    let volume = |phase: &str| {
        let fields = json!({"spec": spec, "status": {"phase": phase}});
        object("persistentvolumes/disk", "PersistentVolume", fields)
    };
    let (claim, fields) =
        ("persistentvolumeclaims/a/data", json!({"spec": {"volumeName": "disk"}}));
    timed.at(0, [volume("Bound"), object(claim, "PersistentVolumeClaim", fields)]).await;
    timed.at(10, [gone(claim), volume("Released")]).await;
    timed.at(200_000, [put("/registry/persistentvolumes/b", "k8s:enc:aescbc:v1:key:x", 0)]).await;
    let site = &timed.log.site;
    let console = Console::logged_in(console_command(site, &site.on_vault(&["console"]))).await;
    let page = console.shows("/", "1 disk at risk").await;
    assert_has(&page, &["deletions?since=all", "1 volume cannot be read"]);
    let since = jiff::Timestamp::from_millisecond(timed.start_ms + 100_000_000).unwrap();
    let listed = on_vault(site, &format!("kube deleted --since {since}")).await;
    assert_has(&messages(&listed), &["To keep it: kubectl patch pv disk"]);
}

#[tokio::test]
async fn every_released_volume_is_named_also_for_one_namespace() {
    let mut timed = Timed::start().await;
    let volume = |number: usize| {
        let claim = json!({"namespace": if number < 60 { "a" } else { "b" }, "name": "data"});
        let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": claim});
        let fields = json!({"spec": spec, "status": {"phase": "Released"}});
        object(&format!("persistentvolumes/disk-{number}"), "PersistentVolume", fields)
    };
    timed.at(0, std::array::from_fn::<_, 61, _>(volume)).await;
    for (flags, expected) in [("--all", 0..61), ("-n a", 0..60), ("-n b", 60..61), ("-n c", 0..0)] {
        let text = messages(&on_vault(&timed.log.site, &format!("kube deleted {flags}")).await);
        let commands = text.lines().filter_map(|line| line.split_once("kubectl patch pv "));
        let words = commands.flat_map(|(_, command)| command.split(' '));
        let mut named: Vec<usize> =
            words.filter_map(|word| word.strip_prefix("disk-")?.parse().ok()).collect();
        named.sort_unstable();
        assert_eq!(named, Vec::from_iter(expected), "{flags}: {text}");
    }
}

#[tokio::test]
async fn a_period_is_not_called_whole_without_what_returns_only_by_name() {
    let mut timed = Timed::start().await;
    let secret = |name: &str, fields| object(&format!("secrets/n/{name}"), "Secret", fields);
    let namespace = object("namespaces/n", "Namespace", json!({}));
    timed.at(0, [namespace, secret("ca", owned_by("operator")), secret("own", json!({}))]).await;
    timed.at(100, [gone("secrets/n/ca")]).await;
    timed.at(200, [gone("secrets/n/own")]).await;
    let time = |second: i64| jiff::Timestamp::from_millisecond(timed.start_ms + second * 1000);
    let [start, between, end] = [50, 150, 250].map(|second| time(second).unwrap());
    let period = format!("--since {start} --until {end}");
    assert_has(&timed.plan(&period).await["commands"].to_string(), &["undelete secret/ca -n n"]);
    let alone = undelete(&timed.log.site, &format!("--since {start} --until {between}")).await;
    assert_has(&alone, &["secret n/ca", "only by name"]);

    timed.at(300, [secret("own", json!({}))]).await;
    assert_eq!(timed.plan(&period).await["kind"], "shortfall");
    assert_eq!(timed.plan(&period).await["ok"], false);
    assert_eq!(timed.plan(&format!("{period} --exclude secret/ca")).await["ok"], true);
}

#[tokio::test]
async fn an_object_that_cannot_be_decrypted_does_not_count_as_back() {
    let mut timed = Timed::start().await;
    let sealed =
        |text: &str| put("/registry/secrets/a/db", &format!("k8s:enc:aescbc:v1:k:{text}"), 0);
    timed.at(0, [object("namespaces/a", "Namespace", json!({})), sealed("first")]).await;
    timed.at(100, [gone("secrets/a/db")]).await;
    timed.at(110, [object("secrets/a/db", "Secret", json!({"data": {"password": "bmV3"}}))]).await;
    let listed = printed_json(&timed.log.site, "kube deleted").await;
    assert_eq!(listed[0]["deleted"][0]["state"], "unknown");
    assert_has(&listed[0]["summary"].to_string(), &["perhaps with other content"]);
    let plan = timed.plan("secret/db -n a").await;
    assert_eq!(plan["ok"], false);
    assert_has(&plan["plan"].to_string(), &["cannot be compared"]);
}

#[tokio::test]
async fn a_namespace_that_a_sync_has_created_again_still_shows_its_losses() {
    let mut timed = Timed::start().await;
    let namespace = |fields| object("namespaces/n", "Namespace", fields);
    let claim = |uid: &str, volume: &str| {
        let fields = json!({"metadata": {"uid": uid}, "spec": {"volumeName": volume}});
        object("persistentvolumeclaims/n/data", "PersistentVolumeClaim", fields)
    };
    let volume = |uid: &str| {
        let claim = json!({"namespace": "n", "name": "data", "uid": uid});
        let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": claim});
        object("persistentvolumes/disk", "PersistentVolume", json!({"spec": spec}))
    };
    let owned = [("secrets/n/s", "Secret"), ("pods/n/p", "Pod")];
    timed.at(0, [namespace(json!({})), claim("old", "disk"), volume("old")]).await;
    timed.at(0, owned.map(|(path, kind)| object(path, kind, owned_by("operator")))).await;
    let began = timed.at(10, [namespace(terminating())]).await;
    timed.at(11, ["secrets/n/s", "pods/n/p", "persistentvolumeclaims/n/data"].map(gone)).await;
    timed.at(12, [gone("namespaces/n")]).await;
    timed.at(20, [namespace(json!({})), claim("new", "empty")]).await;
    let listed = out(on_vault(&timed.log.site, "kube deleted").await);
    assert_has(
        &listed,
        &["1 of its objects and the old volume of 1 PVC)", "AT RISK: the disk of volume disk"],
    );
    let line = format!("--deletion {began}");
    // `kube serve` lets nobody write, so there is no way back. The planner's tests have the advice.
    let refusal = "had volume disk; keep it, since the old one could not return";
    for line in [&*line, "pvc/data -n n"] {
        let plan = timed.plan(line).await.to_string();
        assert_has(&plan, &[refusal, "Have an administrator run now: kubectl patch pv disk "]);
    }

    timed.at(30, [volume("new")]).await;
    assert!(!out(on_vault(&timed.log.site, "kube deleted").await).contains("AT RISK"));
    timed.at(40, [gone("persistentvolumes/disk")]).await;
    assert_has(&timed.plan(&line).await.to_string(), &["Keep this PVC"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn an_overwrite_refuses_content_that_the_backup_lacks() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    cluster.kubectl("create cm a --from-literal v=first");
    let (first, config) = (cluster.stored().await, cluster.api.kubeconfig());
    let line = format!(
        "undelete cm/a --revision {first} --overwrite --dry-run --wait 1s --kubeconfig {}",
        config.display()
    );
    cluster.kubectl(r#"patch cm a -p {"data":{"v":"stored"}}"#);
    cluster.stored().await;
    assert!(!success(&cluster.kube(&line).await).contains("lacks the present version"));
    cluster.agent.signal("TERM");
    cluster.agent.ended().await;
    cluster.kubectl(r#"patch cm a -p {"data":{"v":"unsaved"}}"#);
    assert_has(&failure(&cluster.kube(&line).await), &["lacks the present version"]);
}

#[tokio::test]
async fn plain_keys_are_listed_by_what_they_share_and_expiries_are_left_out() {
    let mut timed = Timed::start().await;
    let lease = grant(&timed.log.client, 3600).await;
    let keys = [
        "/gate/routes/1",
        "/gate/routes/20",
        "/gate/upstreams/1",
        "/gate/tls/a",
        "/db/config",
        "-x\n",
        "/db/in-gap",
    ];
    timed.at(0, keys.map(|key| put(key, "", 0))).await;
    timed.at(0, [put("/db/leader", "a", lease), config_map("n/a")]).await;
    let first = timed.at(10, [delete("/gate/routes/1"), gone("configmaps/n/a")]).await;
    let config = timed.at(11, [delete("/db/config"), delete("/db/leader")]).await;
    timed.at(11, [delete("/gate/routes/20")]).await;
    timed.at(11, [put("/gate/routes/3", "", 0)]).await;
    let fresh = timed.at(12, [delete("/gate/routes/3")]).await;
    timed.at(12, [delete("/gate/upstreams/1")]).await;
    let odd = timed.at(30, [delete("/gate/tls/a"), delete("-x\n")]).await;
    write(&timed.log.client, [delete("/db/in-gap")]).await;
    timed.log.make_gap().await;

    let site = &timed.log.site;
    let line = |entry: &Value| {
        let command = entry["command"]
            .as_str()
            .unwrap()
            .replace(&format!(" {}", site.on_vault(&[]).join(" ")), "");
        format!("{}: {command}", entry["summary"].as_str().unwrap())
    };
    let listed = listed_with_gap(site, "deleted").await;
    let flags =
        |first: i64, last: i64| format!("--deleted --revision {} --through {last}", first - 1);
    let single =
        |key: &str, revision| format!("{key}: holdfast revert {key} {}", flags(revision, revision));
    let expected = [
        format!(
            "3 keys that begin with /gate/routes/: holdfast revert /gate/routes/ --prefix {}",
            flags(first, fresh)
        ),
        single("/db/config", config),
        single("/gate/upstreams/1", fresh + 1),
        format!("-x\\n: holdfast revert {} -- $'-x\\x0a'", flags(odd, odd)),
        single("/gate/tls/a", odd),
        format!(
            "/db/in-gap (after this time, in a gap of the log): holdfast revert /db/in-gap {}",
            flags(odd + 1, odd + 3)
        ),
    ];
    assert_eq!(Vec::from_iter(listed.as_array().unwrap().iter().map(line)), expected);
    let short = on_vault(site, "deleted /db/").await;
    assert_has(&messages(&short), &["Not shown: 1 key with a lease"]);
    assert_has(&warnings(&short), &["only snapshots for 1 period"]);
    assert_has(&on_vault(site, "deleted /db/ --all").await.out, &["/db/leader"]);
    assert_eq!(listed_with_gap(site, "log /db/config").await[0]["change"], "delete");
    // The gap is older than all that this asks for.
    timed.log.write([put("/db/config", "", 0)]).await;
    out(on_vault(&timed.log.site, "log /db/config --limit 1").await);
}

/// A time after all writes so far, and before all later ones.
async fn now(cluster: &mut Cluster<'_>) -> jiff::Timestamp {
    cluster.stored().await;
    jiff::Timestamp::from_millisecond(between_ms().await).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn a_period_returns_each_object_as_it_was_but_does_not_choose_between_two_contents() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    let run = |cluster: &Cluster<'_>, lines: &str| {
        lines.split("; ").for_each(|line| drop(cluster.kubectl(line)));
    };
    run(&cluster, "create ns team; create cm inside -n team; create deploy web --image example");
    run(
        &cluster,
        "create cm early; create cm late; create cm edited; create cm twice; delete cm early",
    );
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
        "claimRef": {"namespace": "none", "name": "data"}, "hostPath": {"path": "/none"},
        "persistentVolumeReclaimPolicy": "Delete"});
    cluster.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": spec}));
    let sets = cluster.until("get rs -o name", "web-").await;
    let since = now(&mut cluster).await;
    run(
        &cluster,
        "annotate cm twice v=first; delete cm twice; delete deploy web --cascade=foreground",
    );
    run(
        &cluster,
        "create cm twice --from-literal a=b; delete cm twice; annotate cm edited v=edited; delete cm edited",
    );
    run(&cluster, "annotate cm inside -n team v=inside; delete ns team; delete pv disk");
    let until = now(&mut cluster).await;
    cluster.kubectl("delete cm late");

    let period = format!("--since {since} --until {until}");
    let absent = failure(&cluster.undelete(&format!("cm/early {period}")).await);
    assert_has(&absent, &["no deletion of configmap default/early in that time"]);
    let blocked = failure(&cluster.undelete(&format!("{period} --dry-run")).await);
    assert_has(&blocked, &["BLOCKED    persistentvolume disk: its reclaim policy has probably"]);
    let period = format!("{period} --exclude pv");
    let refused = failure(&cluster.undelete(&format!("{period} --wait 1s")).await);
    let way_on = "--exclude configmap/default/twice";
    assert_has(&refused, &["default/twice was deleted twice", way_on, "nothing was changed"]);
    let report = success(&cluster.undelete(&format!("{period} {way_on} --wait 1s")).await);
    let first =
        refused.split("and `holdfast kube undelete ").nth(1).unwrap().split(" --from").next();
    out(cluster.undelete(&format!("{} --wait 1s", first.unwrap())).await);
    assert_has(
        &report,
        &[
            "lacks 2 other objects",
            "configmap default/twice was deleted again",
            "such as configmap default/early",
        ],
    );
    assert_eq!(cluster.kubectl("get cm -A -o jsonpath={..v}"), "edited first inside");
    assert_eq!(cluster.kubectl("get rs -o name"), sets);
    assert_eq!(cluster.kubectl("get cm/early cm/late pv/disk --ignore-not-found"), "");
    assert_has(&out(cluster.undelete(&period).await), &["Nothing is missing"]);
}
