//! `kube log`, `kube diff`, `kube deleted` and the hook, on objects that the test writes as JSON.

use super::*;
use crate::daemon::logged::{delete, put, write};
use crate::daemon::recorded::{Recorded, json as printed_json, warnings};
use crate::daemon::running::configure;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_peers::any_etcd;

/// A write of `FOLDER/[NAMESPACE/]NAME`, whose UID is its name.
fn object(path: &str, kind: &str, fields: Value) -> Request {
    let (mut object, mut parts) = (fields, path.rsplit('/'));
    let (name, namespace) = (parts.next(), parts.next().filter(|_| kind != "Namespace"));
    (object["apiVersion"], object["kind"]) = (json!("v1"), json!(kind));
    let metadata = &mut object["metadata"];
    (metadata["name"], metadata["uid"], metadata["namespace"]) =
        (json!(name), json!(name), json!(namespace));
    put(&format!("/registry/{path}"), &object.to_string(), 0)
}

fn terminating() -> Value {
    json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})
}

fn owned_by(uid: &str) -> Value {
    json!({"metadata": {"ownerReferences": [{"uid": uid, "kind": "Any", "controller": true}]}})
}

fn gone(path: &str) -> Request {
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
        ["namespace shop and 1 object (exists again)", "configmap other/owner and 1 object"]
    );
    assert_has(field("command")[0], &[&format!("undelete --deletion {began} --from")]);
    assert_has(field("command")[1], &["undelete configmap/owner -n other --from"]);
    assert_eq!(
        printed_json(&log.site, "kube deleted --all -n other").await.as_array().unwrap().len(),
        2
    );
}

#[tokio::test]
async fn a_list_of_deletions_says_where_it_is_blind() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let client = etcd.client();
    prepare(&site, &etcd).await;
    assert_has(
        &failure(&on_vault(&site, "kube get pods").await),
        &["no Kubernetes objects below /registry/"],
    );
    write(
        &client,
        [
            object("configmaps/a/b", "ConfigMap", json!({})),
            object("namespaces/default", "Namespace", json!({})),
        ],
    )
    .await;
    site.back_up().await;
    write(&client, [gone("configmaps/a/b")]).await;
    write(&client, [put("later", "", 0)]).await;
    let revision = write(&client, [put("later", "", 0)]).await;
    holdfast_tests::contents::compact(&client, revision).await.unwrap();
    site.back_up().await;
    let listed = on_vault(&site, "kube deleted").await;
    assert_has(&warnings(&listed), &["only snapshots", "kube diff"]);
    assert_eq!(out(listed), "");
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
