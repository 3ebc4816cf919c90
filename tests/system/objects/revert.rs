//! `kube revert`. The choice of the version needs only a cluster that can be read, so `kube serve`
//! stands in there.

use super::reading::Served;
use super::*;
use crate::daemon::recorded::Recorded;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_kube::client::{Client, Kubeconfig};
use holdfast_kube::layout::Place;
use holdfast_kube::resources::Resources;
use holdfast_kube::revert::{Live, RevertError};
use holdfast_policies::outcome::Outcome;

fn system_namespace(uid: &str) -> Request {
    let metadata = json!({"name": "kube-system", "uid": uid});
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    put("/registry/namespaces/kube-system", &object.to_string(), 0)
}

fn policy(name: &str, mut object: Value) -> Request {
    (object["apiVersion"], object["kind"]) =
        (json!("networking.k8s.io/v1"), json!("NetworkPolicy"));
    for (field, value) in [("name", name), ("namespace", "lab"), ("uid", name)] {
        object["metadata"][field] = value.into();
    }
    put(&format!("/registry/networkpolicies/lab/{name}"), &object.to_string(), 0)
}

/// What a revert says before it is refused.
async fn refusal(site: &Site, served: &Served, line: &str) -> String {
    let cluster = format!("--kubeconfig {}", served.kubeconfig.display());
    failure(&on_vault(site, &format!("kube revert {line} -n lab -y --wait 1s {cluster}")).await)
}

#[tokio::test]
async fn what_controllers_write_is_not_the_last_edit() {
    let mut log = Recorded::start().await;
    let mut object = json!({"spec": {"ingress": [{"from": [{"podSelector": {}}]}]}});
    log.write([system_namespace("a"), policy("a", object.clone()), policy("new", json!({}))]).await;
    object["spec"]["ingress"][0]["from"][0]["namespaceSelector"] = json!({});
    let (edit, _) = log.write([policy("a", object.clone())]).await;
    let annotation = json!({"f:metadata": {"f:annotations": {"f:example.com/seen": {}}}});
    object["metadata"]["managedFields"] = json!([
        {"manager": "operator", "subresource": "status", "fieldsV1": {"f:status": {}}},
        {"manager": "operator", "fieldsV1": annotation},
        {"manager": "kube-controller-manager", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
    for (path, value) in [
        (&["status", "phase"][..], json!("Seen")),
        (&["metadata", "finalizers"], json!(["example.com/hold"])),
        (&["metadata", "annotations", "example.com/seen"], json!("1")),
        (&["metadata", "annotations", "kopf.zalando.org/last-handled-configuration"], json!("{}")),
        (
            &["metadata", "annotations", "kubectl.kubernetes.io/last-applied-configuration"],
            json!(""),
        ),
        (&["spec", "replicas"], json!(4)),
    ] {
        *path.iter().fold(&mut object, |parent, name| &mut parent[name]) = value;
        log.write([policy("a", object.clone())]).await;
    }
    log.write([policy("new", json!({"status": {"phase": "Seen"}}))]).await;
    let (served, site) = (Served::of(&log.site, "kube serve"), &log.site);
    let chosen = format!("From revision {} (before the edit", edit - 1);
    assert_has(&refusal(site, &served, "netpol/a").await, &[&chosen, "read-only"]);
    assert_has(&refusal(site, &served, "netpol/new").await, &["not edited since it was created"]);
    assert_has(&refusal(site, &served, "netpol/none").await, &["lab/none: it does not exist"]);
    log.write([system_namespace("b")]).await;
    assert_has(&refusal(&log.site, &served, "netpol/a").await, &["is not the cluster"]);
}

#[tokio::test]
async fn the_last_edit_is_not_guessed_across_missing_changes() {
    let version =
        |port: u16| policy("a", json!({"spec": {"ingress": [{"ports": [{"port": port}]}]}}));
    let mut log = Recorded::start().await;
    let (first, _) = log.write([system_namespace("a"), version(1)]).await;
    write(&log.client, [version(2)]).await;
    write(&log.client, [version(3)]).await;
    log.make_gap().await;
    let served = Served::of(&log.site, "kube serve");
    let said = refusal(&log.site, &served, "netpol/a").await;
    assert_has(&said, &["lacks some of its changes", &format!("--revision {first}")]);
    let chosen = refusal(&log.site, &served, &format!("netpol/a --revision {first}")).await;
    assert_has(&chosen, &[&format!("From revision {first} "), "read-only"]);

    let (newest, _) = log.write([version(4)]).await;
    let said = refusal(&log.site, &served, "netpol/a").await;
    assert_has(&said, &["lacks the present version", &format!("-n lab --revision {newest} ")]);
}

impl Cluster<'_> {
    /// Does not wait for the revision log, since the command must.
    async fn revert(&self, line: &str) -> CommandOutput {
        let kubeconfig = self.api.kubeconfig();
        self.kube(&format!("revert {line} -n shop --kubeconfig {}", kubeconfig.display())).await
    }

    /// Reverts with a short watch, and gives the JSON document.
    async fn reverted(&mut self, line: &str) -> Value {
        self.stored().await;
        serde_json::from_str(&out(self.revert(&format!("{line} -y --wait 1s -o json")).await))
            .unwrap()
    }

    fn apply_api(&self, image: &str) {
        let labels = json!({"app": "api"});
        let pod = json!({"containers": [{"name": "c", "image": image}]});
        let spec = json!({"selector": {"matchLabels": labels}, "strategy": {"type": "Recreate"},
            "template": {"metadata": {"labels": labels}, "spec": pod}});
        let object = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "api"}, "spec": spec});
        let file = self.site.path("api.json");
        std::fs::write(&file, object.to_string()).unwrap();
        self.kubectl(&format!("apply -n shop --server-side -f {}", file.display()));
    }

    fn api_state(&self) -> Value {
        let object = self.get("deploy/api -n shop");
        let image = &object["spec"]["template"]["spec"]["containers"][0]["image"];
        json!([image, object["spec"]["replicas"], object["metadata"]["finalizers"]])
    }
}

async fn check_rollout(cluster: &mut Cluster<'_>) {
    cluster.apply_api("good");
    cluster.until("rollout history -n shop deploy/api", "\n1 ").await;
    cluster.kubectl("set image -n shop deploy/api c=bad");
    cluster.until("rollout history -n shop deploy/api", "\n2 ").await;
    cluster.patch("deploy/api", &json!({"metadata": {"finalizers": ["a.io/b"]}}));
    // Nobody manages the replicas, so this leaves the same trace as the autoscaler would.
    cluster.kubectl("autoscale -n shop deploy/api --max 3");
    cluster.kubectl("scale -n shop deploy/api --replicas 2");
    let plan = success(&cluster.revert("deploy/api --dry-run --wait 2m").await);
    assert_has(&plan, &["by kubectl-set", "+      - image: good", "spec.replicas keeps its"]);
    assert!(!plan.contains("-    deployment.kubernetes.io/revision"), "{plan}");
    failure(&cluster.revert("deploy/api").await);
    assert_eq!(cluster.api_state(), json!(["bad", 2, ["a.io/b"]]));

    let result = cluster.reverted("deploy/api").await;
    assert_eq!(result["status"], "reverted");
    assert_eq!(cluster.api_state(), json!(["good", 2, ["a.io/b"]]));
    cluster.until("rollout history -n shop deploy/api", "\n3 ").await;
    assert!(!cluster.get("rs -n shop").to_string().contains("holdfast"));
    assert_eq!(cluster.reverted("deploy/api").await["status"], "unchanged");
    assert_eq!(cluster.api_state()[0], "good");
    // Its installer has the field again, so this is no conflict.
    cluster.apply_api("next");
    cluster.stored().await;
    let undo = result["undo"].as_str().unwrap().strip_prefix("holdfast ").unwrap();
    let overtaken = cluster.site.run(&words(&format!("{undo} -y --wait 1s"))).await;
    assert_has(&failure(&overtaken), &["was edited after revision"]);
    cluster.apply_api("good");
    cluster.stored().await;
    out(cluster.site.run(&words(&format!("{undo} -y --wait 1s"))).await);
    assert_eq!(cluster.api_state()[0], "bad");
    cluster.kubectl("scale -n shop deploy/api --replicas 0");
    cluster.reverted("deploy/api").await;
    assert_eq!(cluster.api_state(), json!(["bad", 2, ["a.io/b"]]));
    let log = out(cluster.kube("log deploy/api -n shop --no-status").await);
    assert!(log.contains("holdfast-revert") && !log.contains("(status)"), "{log}");
}

async fn check_other_kinds(cluster: &mut Cluster<'_>) {
    cluster.kubectl("create secret generic login -n shop --from-literal word=first");
    cluster.patch("secret/login", &json!({"stringData": {"word": "second"}}));
    let result = cluster.reverted("secret/login").await.to_string();
    assert!(result.contains("*** (after)") && !result.contains("Zmlyc3Q"), "{result}");
    assert_eq!(cluster.get("secret/login -n shop")["data"]["word"], "Zmlyc3Q=");
    cluster.patch("secret/login", &json!({"immutable": true}));
    let refused = failure(&cluster.revert("secret/login -y --wait 2m").await);
    assert_has(&refused, &["field is immutable"]);

    // The creator loses the field, and the API server names no writer.
    cluster.kubectl("create deploy plain -n shop --image example");
    cluster.kubectl("scale -n shop deploy/plain --replicas 0");
    assert_has(&out(cluster.revert("deploy/plain --dry-run --wait 2m").await), &["the edit at"]);

    // A revert that only removes a field is still known as one.
    cluster.kubectl("create cm small -n shop");
    cluster.patch("cm/small", &json!({"data": {"wrong": "1"}}));
    assert_eq!(cluster.reverted("cm/small").await["status"], "reverted");
    assert_eq!(cluster.reverted("cm/small").await["status"], "unchanged");
    assert!(
        !cluster.get("cm/small -n shop --show-managed-fields").to_string().contains("holdfast")
    );

    let (file, spec) = (cluster.site.path("db.json"), json!({"size": 7}));
    let database = json!({"apiVersion": "example.com/v1", "kind": "Database",
        "metadata": {"name": "orders"}, "spec": spec});
    std::fs::write(&file, database.to_string()).unwrap();
    cluster.until(&format!("apply -n shop -f {}", file.display()), "orders").await;
    let (before, revision) = (cluster.get("db/orders -n shop"), cluster.stored().await);
    cluster.patch("db/orders", &json!({"spec": {"size": 70}}));
    cluster.patch("db/orders", &json!({"metadata": {"labels": {"a": "b"}}}));
    cluster.patch("db/orders --subresource status", &json!({"status": {"externalId": "db-18"}}));
    let line = format!("db/orders --revision {revision}");
    assert_eq!(cluster.reverted(&line).await["status"], "reverted");
    let after = cluster.get("db/orders -n shop");
    assert_eq!(
        (&after["spec"], &after["status"]["externalId"]),
        (&before["spec"], &json!("db-18"))
    );
    assert_eq!(after["metadata"]["labels"], before["metadata"]["labels"]);
    assert_eq!(cluster.reverted(&line).await["status"], "unchanged");
}

async fn check_rivals(cluster: &Cluster<'_>) {
    cluster.kubectl("create cm flags -n shop --from-literal level=low");
    let old = holdfast_kube::Object::from(cluster.get("cm/flags -n shop"));
    let set = |level: &str| {
        cluster.patch("cm/flags --field-manager gitops", &json!({"data": {"level": level}}));
    };
    set("high");
    let rival = async {
        cluster.until("get cm/flags -n shop -o jsonpath={.data.level}", "low").await;
        set("high");
    };
    let (output, ()) = tokio::join!(cluster.revert("cm/flags -y --wait 2m"), rival);
    assert_has(&failure(&output), &["FAILED", "\"gitops\" has changed data.level again"]);

    let client = Client::new(Kubeconfig::load(&[cluster.api.kubeconfig()], None).unwrap()).unwrap();
    let resource = Resources::built_in().in_folder("configmaps").unwrap();
    let live = Live::read(&client, resource, &Place::new("configmaps", "shop", "flags"), None)
        .await
        .unwrap();
    let revert = live.plan(old).await.unwrap();
    set("meanwhile");
    let permit = Outcome::new(false).permit().unwrap();
    assert!(matches!(revert.write(&permit).await, Err(RevertError::Changed)));
    assert_eq!(cluster.get("cm/flags -n shop")["data"]["level"], "meanwhile");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn edits_are_undone_beside_real_controllers() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    cluster.kubectl(&format!("apply -f {DATA}/namespace.yaml"));
    check_rollout(&mut cluster).await;
    check_other_kinds(&mut cluster).await;
    check_rivals(&cluster).await;

    let revision = cluster.stored().await;
    cluster.agent.signal("STOP");
    cluster.patch("cm/flags", &json!({"data": {"level": "unsaved"}}));
    for options in ["-y", "--dry-run"] {
        let line = format!("cm/flags --revision {revision} --wait 0s {options}");
        assert_has(&failure(&cluster.revert(&line).await), &["Run `holdfast backup`"]);
    }
    assert_eq!(cluster.get("cm/flags -n shop")["data"]["level"], "unsaved");
}
