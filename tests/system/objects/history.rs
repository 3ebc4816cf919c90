//! `kube log`, `kube diff`, `kube deleted` and the hook, on objects that the test writes as JSON.

use super::*;
use crate::daemon::logged::delete;
use crate::daemon::recorded::{Damage, Recorded, between_ms, json as printed_json};
use crate::daemon::running::configure;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_peers::any_etcd;

/// A write of `FOLDER/[NAMESPACE/]NAME`, whose UID is its name unless it has one.
pub(super) fn object(path: &str, kind: &str, fields: Value) -> Request {
    let (mut object, mut parts) = (fields, path.rsplit('/'));
    let (name, namespace) = (parts.next(), parts.next().filter(|_| kind != "Namespace"));
    (object["apiVersion"], object["kind"]) = (json!("v1"), json!(kind));
    let metadata = &mut object["metadata"];
    (metadata["name"], metadata["namespace"]) = (json!(name), json!(namespace));
    if metadata["uid"].is_null() {
        metadata["uid"] = json!(name);
    }
    put(&format!("/registry/{path}"), &object.to_string(), 0)
}

pub(super) fn terminating() -> Value {
    json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})
}

pub(super) fn owned_by(uid: &str) -> Value {
    json!({"metadata": {"ownerReferences": [{"uid": uid, "kind": "Any", "controller": true}]}})
}

pub(super) fn gone(path: &str) -> Request {
    delete(&format!("/registry/{path}"))
}

#[tokio::test]
async fn deletions_are_grouped_with_owners_that_only_a_snapshot_knows() {
    let mut log = Recorded::start().await;
    log.write([
        object("namespaces/shop", "Namespace", json!({})),
        object("configmaps/shop/a", "ConfigMap", json!({})),
        object("configmaps/other/owner", "ConfigMap", json!({})),
        object("secrets/other/dependent", "Secret", owned_by("owner")),
        object("pods/other/replaced", "Pod", owned_by("someone")),
    ])
    .await;
    log.site.back_up().await;
    let (began, _) = log.write([object("namespaces/shop", "Namespace", terminating())]).await;
    log.write([gone("configmaps/shop/a"), gone("pods/other/replaced")]).await;
    assert_has(
        &out(on_vault(&log.site, "kube deleted").await),
        &["namespace shop and 1 object (still terminating)"],
    );
    for path in ["configmaps/other/owner", "secrets/other/dependent", "namespaces/shop"] {
        log.write([gone(path)]).await;
    }
    log.write([object("namespaces/shop", "Namespace", json!({}))]).await;
    let listed = printed_json(&log.site, "kube deleted").await;
    let field = |name: &str| {
        Vec::from_iter(listed.as_array().unwrap().iter().map(|it| it[name].as_str().unwrap()))
    };
    assert_eq!(
        field("summary"),
        [
            "namespace shop and 1 object (created again, but without 1 of its objects)",
            "configmap other/owner and 1 object"
        ]
    );
    assert_has(field("command")[0], &[&format!("undelete --deletion {began} --from")]);
    log.write([config_map("shop/a")]).await;
    let whole = on_vault(&log.site, "kube deleted").await;
    assert_has(&out(whole), &["namespace shop and 1 object (exists again)"]);
    let other = json!({"metadata": {"uid": "other"}, "data": {"a": "b"}});
    log.write([object("configmaps/shop/a", "ConfigMap", other)]).await;
    let replaced = printed_json(&log.site, "kube deleted").await[0].take();
    assert_has(&replaced["summary"].to_string(), &["without the old content of 1 object"]);
    assert_eq!(replaced["deleted_with_them"][0]["state"], "replaced");
    assert_has(field("command")[1], &["undelete configmap/owner -n other --from"]);
    assert_eq!(
        printed_json(&log.site, "kube deleted --all -n other").await.as_array().unwrap().len(),
        2
    );
}

pub(super) fn config_map(path: &str) -> Request {
    object(&format!("configmaps/{path}"), "ConfigMap", json!({}))
}

fn record(name: &str, status: &str, uid: &str) -> Request {
    let labels = json!({"owner": "helm", "name": name.split('.').next(), "status": status});
    let path = format!("secrets/h/sh.helm.release.v1.{name}");
    object(&path, "Secret", json!({"metadata": {"labels": labels, "uid": uid}}))
}

/// Each line of `kube deleted`, with the words of its command.
async fn deletions(site: &Site) -> Vec<String> {
    let line = |it: &Value| {
        let command = it["command"].as_str().unwrap().split(" --from").next().unwrap();
        let words = command.trim_start_matches("holdfast kube undelete ");
        format!("{}: {words}", it["summary"].as_str().unwrap())
    };
    printed_json(site, "kube deleted").await.as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn what_went_in_a_gap_is_found_by_comparing_its_ends() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let client = etcd.client();
    prepare(&site, &etcd).await;
    assert_has(
        &failure(&on_vault(&site, "kube get pods").await),
        &["no Kubernetes objects below /registry/"],
    );
    let shop = |uid| object("namespaces/shop", "Namespace", json!({"metadata": {"uid": uid}}));
    let records = [
        record("gone.v1", "deployed", "g"),
        record("kept.v1", "deployed", "k"),
        record("upgraded.v1", "deployed", "u"),
    ];
    let maps = ["a/b", "a/changed", "shop/c", "stuck/d", "x/early"].map(config_map);
    write(&client, [object("namespaces/stuck", "Namespace", json!({}))]).await;
    write(&client, maps.into_iter().chain(records).chain([shop("old")])).await;
    let early = write(&client, [gone("configmaps/x/early")]).await;
    site.back_up().await;
    let names =
        ["secrets/h/sh.helm.release.v1.gone.v1", "secrets/h/sh.helm.release.v1.upgraded.v1"];
    write(&client, ["configmaps/a/b", "configmaps/shop/c", "namespaces/shop"].map(gone)).await;
    write(&client, names.map(gone).into_iter().chain([record("upgraded.v12", "deployed", "n")]))
        .await;
    write(
        &client,
        [object("namespaces/stuck", "Namespace", terminating()), gone("configmaps/stuck/d")],
    )
    .await;
    let again = object("configmaps/x/early", "ConfigMap", json!({"metadata": {"uid": "new"}}));
    write(
        &client,
        [shop("new"), config_map("a/changed"), again, record("kept.v1", "uninstalled", "k")],
    )
    .await;
    back_up_after_a_gap(&site, &etcd).await;

    let gap = "(after this time, in a gap of the log)";
    let expected = [
        format!("configmap x/early (exists again): --deletion {early}"),
        format!("configmap a/b {gap}: configmap/b -n a --revision {early}"),
        format!(
            "namespace shop and 1 object {gap} (created again, but without 1 of its objects): \
             namespace/shop --revision {early}"
        ),
        format!(
            "namespace stuck and 1 object {gap} (still terminating): namespace/stuck --revision {early}"
        ),
        format!(
            "Helm release h/gone and 1 object {gap}: --helm-release gone -n h --revision {early}"
        ),
        format!(
            "Helm release h/kept and 1 object {gap}: --helm-release kept -n h --revision {early}"
        ),
    ];
    assert_eq!(deletions(&site).await, expected);
    assert_has(&success(&on_vault(&site, "kube deleted").await), &["only snapshots for 1 period"]);
}

#[tokio::test]
async fn a_value_that_cannot_be_read_counts_as_deleted_in_a_gap_only_if_its_key_was() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let sealed = |name: &str, text: &str| {
        put(&format!("/registry/secrets/{name}/s"), &format!("k8s:enc:aescbc:v1:key:{text}"), 0)
    };
    write(&etcd.client(), [config_map("a/b"), sealed("edited", "old"), sealed("replaced", "old")])
        .await;
    site.back_up().await;
    write(&etcd.client(), [gone("secrets/replaced/s")]).await;
    write(&etcd.client(), [sealed("edited", "new"), sealed("replaced", "new")]).await;
    back_up_after_a_gap(&site, &etcd).await;
    let listed = deletions(&site).await;
    assert!(listed.len() == 1 && listed[0].starts_with("secret replaced/s (after"), "{listed:?}");
}

#[tokio::test]
async fn deletions_are_followed_across_a_restore() {
    for bump in ["", "--bump none"] {
        let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
        prepare(&site, &etcd).await;
        let client = etcd.client();
        write(&client, ["a/before", "b/undone", "c/twice"].map(config_map)).await;
        let fork = write(&client, [gone("configmaps/a/before")]).await;
        write(&client, [gone("configmaps/b/undone"), gone("configmaps/c/twice")]).await;
        let end = write(&client, [config_map("d/lost")]).await;
        site.back_up().await;
        restore_in_place(&site, &mut etcd, &format!("--revision {fork} {bump}")).await;
        write(&etcd.client(), [put("later", "", 0)]).await;
        write(&etcd.client(), [gone("configmaps/c/twice")]).await;
        site.back_up().await;

        let restored = "(gone since the cluster was restored)";
        let expected = [
            "configmap a/before: configmap/before -n a".to_owned(),
            format!("configmap d/lost {restored}: configmap/lost -n d"),
            "configmap c/twice: configmap/twice -n c".to_owned(),
        ];
        assert_eq!(deletions(&site).await, expected, "{bump}");
        // Without a log, the old history may have gone on after its last snapshot.
        let lacking = format!("1 period up to revision {},", end + 1);
        assert_has(&success(&on_vault(&site, "kube deleted").await), &[&lacking]);
        let log = out(on_vault(&site, "kube log cm/lost -n d").await);
        assert_has(&log, &["before the cluster's history was replaced:"]);
        let line = "kube get cm -A --before-delete /registry/configmaps/b/undone";
        assert_has(&messages(&on_vault(&site, line).await), &["history was replaced"]);
        let same_number = on_vault(&site, &format!("kube get cm -A --revision {}", fork + 1)).await;
        let warning = if bump.is_empty() { "earlier history" } else { "has another revision" };
        assert_has(&messages(&same_number), &[warning]);
    }
}

#[tokio::test]
async fn the_command_for_a_lost_object_means_the_history_that_had_it() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let map = |uid| object("configmaps/n/a", "ConfigMap", json!({"metadata": {"uid": uid}}));
    let fork = write(&etcd.client(), [config_map("n/other")]).await;
    let end = write(&etcd.client(), [map("lost")]).await;
    site.back_up().await;
    restore_in_place(&site, &mut etcd, &format!("--revision {fork} --bump none")).await;
    assert_eq!(write(&etcd.client(), [map("new")]).await, end);
    site.back_up().await;

    let listed = deletions(&site).await;
    let printed = listed[0].split_once(": ").unwrap().1;
    let same_number = format!("configmap/a -n n --revision {end}");
    for (words, uid) in [(printed, "lost"), (&same_number, "new")] {
        let line = format!("kube get {words} -o jsonpath={{.metadata.uid}}");
        let answer = on_vault(&site, &line).await;
        let advice = format!("or add {}", &printed[same_number.len() + 1..]);
        assert_eq!(messages(&answer).contains(&advice), uid == "new", "{}", messages(&answer));
        assert_eq!(out(answer).trim(), uid, "{line}");
    }
}

#[tokio::test]
async fn a_snapshot_chooses_between_two_deletions_with_the_same_revision() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let newest = async || {
        site.back_up().await;
        let vault = holdfast_tests::recorder::open(&site.path("vault"), &site.keys()).await;
        vault.snapshots().pop().unwrap().number
    };
    let namespace = object("namespaces/n", "Namespace", json!({}));
    let fork = write(&etcd.client(), [namespace, config_map("n/kept")]).await;
    let create_and_delete = async |etcd: &Etcd, name: &str| {
        write(&etcd.client(), [config_map(&format!("n/{name}"))]).await;
        write(&etcd.client(), [gone(&format!("configmaps/n/{name}"))]).await
    };
    let (revision, old) = (create_and_delete(&etcd, "old").await, newest().await);
    restore_in_place(&site, &mut etcd, &format!("--revision {fork} --bump none")).await;
    assert_eq!(create_and_delete(&etcd, "new").await, revision);
    for (snapshot, name) in [(old, "old"), (newest().await, "new")] {
        let plan = planned(&site, &format!("--deletion {revision} --snapshot {snapshot}")).await;
        let steps = plan["plan"].as_array().unwrap().iter();
        let maps = steps.filter(|step| step["type"] == "configmap").map(|step| &step["name"]);
        assert_eq!(Vec::from_iter(maps), [name], "{plan}");
    }
}

#[tokio::test]
async fn each_uninstall_of_a_release_has_its_own_command() {
    let mut log = Recorded::start().await;
    let key = |version: u8| gone(&format!("secrets/h/sh.helm.release.v1.blog.v{version}"));
    log.write([record("blog.v1", "superseded", "a"), record("blog.v2", "deployed", "b")]).await;
    let (began, _) = log.write([record("blog.v2", "uninstalling", "b")]).await;
    log.write([key(1), key(2)]).await;
    log.write([record("blog.v1", "deployed", "c")]).await;
    let replaced = "replaced by another release";
    let first = format!("Helm release h/blog and 2 objects ({replaced}): --deletion {began}");
    assert_eq!(deletions(&log.site).await, [&*first]);
    log.write([record("blog.v1", "uninstalled", "c")]).await;
    let second = "Helm release h/blog and 1 object: --helm-release blog -n h";
    let first = first.replace(replaced, "created and deleted again since");
    assert_eq!(deletions(&log.site).await, [&first, second]);
}

#[tokio::test]
async fn logs_and_diffs_hide_secrets_and_control_characters() {
    let mut log = Recorded::start().await;
    let secret = |manager: &str, value: &str| {
        let fields = json!({"metadata": {"managedFields": [{"manager": manager}]}, "data": {"password": value}});
        object("secrets/shop/login", "Secret", fields)
    };
    let (first, _) = log
        .write([
            secret("helm", "b2xk"),
            object("configmaps/shop/\u{1b}[2J", "ConfigMap", json!({})),
        ])
        .await;
    log.write([secret("kubectl-edit", "bmV3"), gone("configmaps/shop/\u{1b}[2J")]).await;
    let (masked, diff) = (
        out(on_vault(&log.site, "kube log secret login -n shop -p").await),
        format!("kube diff @{first} now -n shop"),
    );
    assert_has(
        &masked,
        &["update     kubectl-edit", "create     helm", "+  password: \"*** (after)\""],
    );
    let differences = failure(&on_vault(&log.site, &diff).await);
    assert_has(&differences, &["+++ secret shop/login", "(removed)"]);
    assert!(!(masked + &differences).contains("bmV3"));
    assert_has(
        &failure(&on_vault(&log.site, &format!("{diff} --show-secrets")).await),
        &["+  password: bmV3"],
    );
    assert_eq!(out(on_vault(&log.site, &format!("{diff}x")).await), "");
    let listed = on_vault(&log.site, &format!("{diff} -o json")).await.out;
    assert!(!listed.contains("bmV3"), "{listed}");
    let listed = serde_json::from_str::<Value>(&listed).unwrap();
    assert!(
        listed["kind"] == "differences" && listed["objects"][1]["change"] == "changed",
        "{listed}"
    );
    let mistyped = failure(&on_vault(&log.site, &format!("{diff} secret/logon")).await);
    assert_has(&mistyped, &["secret shop/logon existed at neither moment"]);
    let unknown = failure(&on_vault(&log.site, "kube get dbs.v1.example.com -n shop").await);
    assert_has(&unknown, &["knows no type \"dbs.v1.example.com\""]);
    let unknown = failure(&on_vault(&log.site, &format!("{diff} dbs.example.com")).await);
    assert_has(&unknown, &["knows no type"]);

    assert_has(
        &failure(&on_vault(&log.site, "kube get secret/none -n shop").await),
        &["not found at revision"],
    );
}

#[tokio::test]
async fn a_hook_is_told_of_a_deleted_namespace() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let told = site.path("told");
    configure(
        &site,
        &format!("hooks:\n  deletions: 100\n  command: [tee, -a, {}]\n", told.display()),
        "",
    );
    let mut agent = active(&site).await;
    write(&etcd.client(), [object("namespaces/shop", "Namespace", terminating())]).await;
    let text = || std::fs::read_to_string(&told).unwrap_or_default();
    agent.wait("the hook", |_| text().contains("undelete namespace/shop")).await;
    assert_has(&text(), &[r#""event":"deletion""#]);
}

#[tokio::test]
async fn a_gap_shortly_before_a_deletion_gets_a_warning() {
    let mut log = Recorded::start().await;
    log.write(["n/a", "n/b", "n/c"].map(config_map)).await;
    log.write([gone("configmaps/n/a")]).await;
    log.make_gap().await;
    log.write([gone("configmaps/n/b")]).await;
    log.write([gone("configmaps/n/c")]).await;
    assert_has(&undelete(&log.site, "cm/a cm/b").await, &["only snapshots for 1", NO_CLUSTER]);
    for objects in ["cm/b cm/c", "cm/b"] {
        assert_has(
            &undelete(&log.site, objects).await,
            &["may lie shortly before this", NO_CLUSTER],
        );
    }
}

#[tokio::test]
async fn a_deletion_is_not_followed_across_a_gap_to_an_earlier_object_of_its_name() {
    let mut log = Recorded::start().await;
    let version = |uid: &str, mut fields: Value| {
        fields["metadata"]["uid"] = uid.into();
        object("configmaps/n/a", "ConfigMap", fields)
    };
    log.write([version("old", json!({}))]).await;
    log.write([version("old", terminating())]).await;
    for step in [gone("configmaps/n/a"), version("new", json!({})), version("new", terminating())] {
        write(&log.client, [step]).await;
    }
    log.make_gap().await;
    log.write([gone("configmaps/n/a")]).await;
    assert_has(&undelete(&log.site, "cm/a").await, &["no state with configmap n/a"]);
    let key = "/registry/configmaps/n/a";
    let read = on_vault(&log.site, &format!("get {key} --before-delete {key}")).await;
    assert_has(&failure(&read), &["the deletion began in revision"]);
}

#[tokio::test]
async fn a_plan_says_what_a_gap_or_the_beginning_of_the_backup_may_hide() {
    let mut log = Recorded::start().await;
    let namespace = |name| object(&format!("namespaces/{name}"), "Namespace", json!({}));
    log.write([namespace("again"), namespace("stays"), config_map("n/a")]).await;
    for step in [gone("namespaces/again"), namespace("again"), namespace("new")] {
        write(&log.client, [step]).await;
    }
    log.make_gap().await;
    for (name, is_successor) in [("again", true), ("stays", false), ("new", false)] {
        log.write([object(&format!("namespaces/{name}"), "Namespace", terminating())]).await;
        log.write([gone(&format!("namespaces/{name}"))]).await;
        let said = undelete(&log.site, &format!("ns/{name}")).await;
        assert_eq!(said.contains("deleted and created again before"), is_successor, "{said}");
        assert!(said.contains(NO_CLUSTER) && !said.contains("the backup may begin"), "{said}");
    }

    let revision = write(&log.client, [gone("configmaps/n/a")]).await;
    holdfast_tests::contents::compact(&log.client, revision - 1).await.unwrap();
    let site = Site::on_disk();
    prepare(&site, &log.etcd).await;
    assert_has(&undelete(&site, "cm/a").await, &["the backup may begin shortly before"]);
}

/// A deletion that only a snapshot knows may have come right after the gap, however busy etcd was.
#[tokio::test]
async fn a_gap_before_a_deletion_without_a_time_gets_a_warning() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let client = etcd.client();
    write(&client, [config_map("n/a")]).await;
    prepare(&site, &etcd).await;
    holdfast_tests::contents::compact(&client, be_busy(&etcd).await).await.unwrap();
    be_busy(&etcd).await;
    write(&client, [gone("configmaps/n/a")]).await;
    site.back_up().await;
    assert_has(&undelete(&site, "cm/a").await, &["a gap in the log or a restore may lie"]);
}

#[tokio::test]
async fn each_of_many_namespaces_gets_back_what_it_had_lost_just_before() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let (client, names) = (etcd.client(), Vec::from_iter((0..35).map(|at| format!("n{at}"))));
    for name in &names {
        let namespace = object(&format!("namespaces/{name}"), "Namespace", json!({}));
        write(&client, [namespace, config_map(&format!("{name}/a"))]).await;
    }
    write(&client, [config_map("other/stays")]).await;
    prepare(&site, &etcd).await;
    for name in &names {
        write(&client, [gone(&format!("configmaps/{name}/a"))]).await;
    }
    for name in &names {
        write(&client, [gone(&format!("namespaces/{name}"))]).await;
    }
    site.back_up().await;
    let plan = planned(&site, &format!("ns {}", names.join(" "))).await;
    assert_eq!(plan["plan"].as_array().unwrap().len(), 70);
}

#[tokio::test]
async fn an_earlier_deletion_at_an_unknown_time_is_named() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let client = etcd.client();
    let namespace = |name| object(&format!("namespaces/{name}"), "Namespace", json!({}));
    write(&client, [namespace("n"), namespace("whole"), config_map("n/a"), config_map("m/a")])
        .await;
    prepare(&site, &etcd).await;
    write(&client, [gone("configmaps/n/a")]).await;
    be_busy(&etcd).await;
    for name in ["n", "whole"] {
        write(&client, [gone(&format!("namespaces/{name}"))]).await;
    }
    site.back_up().await;
    for (name, is_emptied) in [("n", true), ("whole", false)] {
        let said = planned(&site, &format!("ns/{name}")).await["warnings"].to_string();
        assert_has(&said, &["lacks 2 other objects", "such as configmap n/a"]);
        assert_eq!(said.contains("(1 from what you chose)"), is_emptied, "{said}");
    }
}

#[tokio::test]
async fn what_an_agent_received_late_is_compared_by_revisions_with_a_warning() {
    // Which of the two deletions come late, the minutes between them, and whether etcd was busy.
    for (late, minutes, is_busy, expected) in [
        ([false, false], 0, false, [false, false]),
        ([false, false], 10, false, [false, false]),
        ([false, true], 10, false, [true, false]),
        ([true, true], 0, false, [true, false]),
        ([true, false], 0, false, [true, false]),
        ([true, true], 0, true, [false, true]),
    ] {
        let mut log = Recorded::start().await;
        log.write([object("namespaces/n", "Namespace", json!({})), config_map("n/a")]).await;
        log.write([config_map("other/stays")]).await;
        let outage_ms = between_ms().await;
        let first_ms = outage_ms + i64::from(late[0]) * 600_000;
        let steps = [("configmaps/n/a", first_ms), ("namespaces/n", first_ms + minutes * 60_000)];
        for ((path, time_ms), is_late) in steps.into_iter().zip(late) {
            if is_busy && path == "namespaces/n" {
                be_busy(&log.etcd).await;
            }
            let revision = write(&log.client, [gone(path)]).await;
            if is_late {
                log.recorder.late(revision, outage_ms);
            }
            log.recorder.record_at(revision, time_ms).await;
        }
        let said = planned(&log.site, "ns/n").await["warnings"].to_string();
        let found = ["has no exact times", "from what you chose"].map(|text| said.contains(text));
        assert_eq!(found, expected, "{late:?} {minutes}: {said}");
    }
}

#[tokio::test]
async fn a_deletion_whose_first_write_is_damaged_is_followed_through_the_next_snapshot() {
    let mut log = Recorded::start().await;
    let going = || object("namespaces/n", "Namespace", terminating());
    log.write([object("namespaces/n", "Namespace", json!({})), config_map("n/a")]).await;
    let (_, first) = log.write([going()]).await;
    for step in [gone("configmaps/n/a"), going(), gone("namespaces/n")] {
        log.write([step]).await;
    }
    log.site.back_up().await;
    let _damaged = Damage::Flipped.to(&first);
    assert_has(&undelete(&log.site, "ns/n").await, &[NO_CLUSTER]);
}

#[tokio::test]
async fn what_only_revisions_put_into_the_minute_before_gets_a_warning() {
    let mut log = Recorded::start().await;
    log.write([object("namespaces/n", "Namespace", json!({})), config_map("n/a")]).await;
    log.write([gone("configmaps/n/a")]).await;
    write(&log.client, [gone("namespaces/n")]).await;
    log.site.back_up().await;
    assert_has(&undelete(&log.site, "ns/n").await, &["has no exact times", NO_CLUSTER]);
}

/// Writes more revisions than count as a minute, and gives the last one.
async fn be_busy(etcd: &Etcd) -> i64 {
    let (client, mut last) = (etcd.client(), 0);
    for _ in 0..620 {
        last = write(&client, [put("other", "", 0)]).await;
    }
    last
}

/// The plan of an undelete into the newest state, which `kube serve` plays.
pub(super) async fn planned(site: &Site, objects: &str) -> Value {
    let (vault, own) = (site.on_vault(&[]).join(" "), env!("CARGO_BIN_EXE_holdfast"));
    let undelete =
        format!("{own} kube undelete {objects} {vault} --other-cluster --dry-run -o json");
    let output = site.run(&words(&format!("kube serve {vault} -- {undelete}"))).await;
    serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{}", messages(&output)))
}

const NO_CLUSTER: &str = "may not be the cluster";

/// What an undelete in the namespace `n` says before it fails for lack of a cluster.
pub(super) async fn undelete(site: &Site, objects: &str) -> String {
    let server = format!("https://127.0.0.1:{}", free_ports().client);
    let config = json!({"current-context": "t", "clusters": [{"name": "t", "cluster": {"server": server}}],
        "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
        "users": [{"name": "t", "user": {"token": "t"}}]});
    let file = site.path("kubeconfig");
    std::fs::write(&file, config.to_string()).unwrap();
    let line = format!("kube undelete {objects} -n n --kubeconfig {}", file.display());
    failure(&on_vault(site, &line).await)
}
