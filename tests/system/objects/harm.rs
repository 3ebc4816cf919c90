//! `kube undelete` does no harm: it saves disks, repeats no work, keeps versions and limits, and
//! does not take its own writes for success.

use super::*;

const SNAPSHOTS: &str = "snapshot.storage.k8s.io";
const RETAINED: &str = "retained   persistentvolume";

impl Cluster<'_> {
    pub(super) fn each(&self, lines: &[&str]) {
        for line in lines {
            self.kubectl(line);
        }
    }

    pub(super) fn merge(&self, object: &str, patch: &Value) {
        self.kubectl(&format!("patch {object} --type merge -p {patch}"));
    }

    pub(super) fn field(&self, objects: &str, path: &str) -> String {
        self.kubectl(&format!("get {objects} -o jsonpath={{{path}}}"))
    }

    /// Waits until a field has exactly this text.
    pub(super) async fn becomes(&self, objects: &str, path: &str, text: &str) {
        self.until(&format!("get {objects} -o jsonpath=<{{{path}}}>"), &format!("<{text}>")).await;
    }

    async fn namespace(&self, name: &str) {
        self.kubectl(&format!("create ns {name}"));
        self.until(&format!("get sa/default -n {name}"), "default").await;
    }

    async fn define(&self, group: &str, kind: &str, scope: &str) {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let version = json!({"name": "v1", "served": true, "storage": true,
            "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema}});
        self.create(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {"group": group, "scope": scope, "names": {"plural": plural, "kind": kind}, "versions": [version]}}));
        self.until(&format!("get {plural}.{group}"), "").await;
    }

    /// A claim, and a volume of the same name with the policy Delete.
    pub(super) async fn bound_claim(&self, namespace: &str, name: &str) {
        let (storage, modes) = (json!({"storage": "1Gi"}), ["ReadWriteOnce"]);
        self.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {"capacity": storage, "accessModes": modes, "persistentVolumeReclaimPolicy": "Delete",
                "csi": {"driver": "disk.example.com", "volumeHandle": name}}}));
        self.create(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"accessModes": modes, "resources": {"requests": storage}, "volumeName": name}}));
        self.becomes(&format!("pvc/{name} -n {namespace}"), ".status.phase", "Bound").await;
    }

    /// Its pods belong to no node, and have the image `NAME:1`.
    pub(super) fn workload(&self, kind: &str, name: &str, mut spec: Value) {
        let labels = json!({"app": name});
        let pod = json!({"containers": [{"name": "c", "image": format!("{name}:1")}], "tolerations": [{"operator": "Exists"}]});
        spec["selector"] = json!({"matchLabels": labels});
        spec["template"] = json!({"metadata": {"labels": labels}, "spec": pod});
        self.create(&json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}));
    }

    fn add_node(&self) {
        self.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
    }

    /// Starts an undelete that waits, and returns all that it prints after `meanwhile` has run.
    async fn undelete_while(
        &mut self,
        line: &str,
        meanwhile: impl AsyncFnOnce(&Self),
    ) -> (bool, String) {
        self.stored().await;
        let line = self.line(&self.undelete_line(line));
        let path = self.site.path("undelete.out");
        let file = std::fs::File::create(&path).unwrap();
        let mut command = self.site.command(&self.site.on_vault(&words(&line)));
        let mut child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        meanwhile(self).await;
        (child.wait().unwrap().success(), std::fs::read_to_string(path).unwrap())
    }
}

async fn claim_in_use(cluster: &mut Cluster<'_>) {
    const POLICY: &str = ".spec.persistentVolumeReclaimPolicy";
    cluster.add_node();
    for name in ["used", "bystander"] {
        cluster.bound_claim("default", name).await;
    }
    cluster.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "user"},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "example"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "used"}}]}}));
    cluster.kubectl("delete pvc/used --wait=false");

    let plan = out(cluster.undelete("pvc/used --dry-run").await);
    assert_has(
        &plan,
        &[
            "RETAIN     persistentvolume used: its reclaim policy Delete",
            "delete pod user -n default",
        ],
    );
    let line = format!("pvc/used --kubeconfig {}", cluster.guest());
    cluster.until("auth can-i get pv --as guest", "yes").await;
    assert_has(&failure(&cluster.undelete(&line).await), &["run now: kubectl patch pv used "]);
    assert_eq!(cluster.field("pv/used", POLICY), "Delete");

    let end_pod = async |cluster: &Cluster<'_>| {
        cluster.becomes("pv/used", POLICY, "Retain").await;
        cluster.kubectl("delete pod/user --force --grace-period 0");
    };
    let (succeeded, report) = cluster.undelete_while("pvc/used", end_pod).await;
    assert!(succeeded && report.contains(&format!("{RETAINED} used")), "{report}");
    assert_eq!(
        cluster.field("pv/used", ".spec.claimRef.uid"),
        cluster.field("pvc/used", ".metadata.uid")
    );
    assert_eq!(cluster.field("pv/bystander", POLICY), "Delete");

    cluster.namespace("going").await;
    cluster.bound_claim("going", "blocked").await;
    let early = cluster.stored().await;
    cluster.bound_claim("going", "newer").await;
    cluster.merge("pv/newer", &json!({"spec": {"persistentVolumeReclaimPolicy": "Recycle"}}));
    cluster.merge(
        "pvc/blocked pvc/newer -n going",
        &json!({"metadata": {"finalizers": ["example.com/slow"]}}),
    );
    cluster.kubectl("delete ns/going --wait=false");
    let blocked =
        failure(&cluster.undelete(&format!("pvc/blocked -n going --revision {early}")).await);
    assert_has(&blocked, &["namespace going is deleted too", &format!("{RETAINED} blocked")]);
    let stuck = failure(&cluster.undelete(&format!("ns/going --revision {early} --wait 1s")).await);
    assert_has(&stuck, &[&format!("{RETAINED} newer"), ":\"Recycle\"}}"]);
    assert_eq!(
        cluster.field("pv/blocked pv/newer", &format!(".items[*]{POLICY}")),
        "Retain Retain"
    );
}

/// A ready VolumeSnapshot, and a content of the same name.
fn take_snapshot(cluster: &Cluster<'_>, name: &str) {
    let (version, metadata) = (format!("{SNAPSHOTS}/v1"), json!({"name": name}));
    cluster.create(&json!({"apiVersion": version, "kind": "VolumeSnapshot", "metadata": metadata,
        "spec": {"source": {"persistentVolumeClaimName": "used"}}}));
    let uid = cluster.field(&format!("volumesnapshot/{name}"), ".metadata.uid");
    cluster.create(
        &json!({"apiVersion": version, "kind": "VolumeSnapshotContent", "metadata": metadata,
        "spec": {"deletionPolicy": "Delete", "source": {"volumeHandle": "used"},
            "volumeSnapshotRef": {"namespace": "default", "name": name, "uid": uid}}}),
    );
    let status = json!({"status": {"readyToUse": true, "snapshotHandle": format!("{name}-17"), "boundVolumeSnapshotContentName": name}});
    for kind in ["volumesnapshot", "volumesnapshotcontent"] {
        cluster.merge(&format!("{kind}/{name} --subresource status"), &status);
    }
}

async fn volume_snapshots(cluster: &mut Cluster<'_>) {
    cluster.define(SNAPSHOTS, "VolumeSnapshot", "Namespaced").await;
    cluster.define(SNAPSHOTS, "VolumeSnapshotContent", "Cluster").await;
    for name in ["saved", "lost"] {
        take_snapshot(cluster, name);
    }
    let uid = cluster.field("volumesnapshot/saved", ".metadata.uid");
    cluster.each(&["delete volumesnapshot saved lost", "delete volumesnapshotcontent lost"]);
    let report = failure(&cluster.undelete("volumesnapshot saved lost --wait 1s").await);
    assert_has(
        &report,
        &[
            "default/saved: the snapshot controller has not reported",
            "its content lost was deleted too",
        ],
    );
    assert_eq!(cluster.field("volumesnapshotcontent/saved", ".spec.deletionPolicy"), "Retain");
    assert_eq!(cluster.field("volumesnapshots", ".items[*].metadata.name"), "saved");
    let (snapshot, name) =
        (cluster.get("volumesnapshot/saved"), format!("snapcontent-{uid}-undeleted"));
    assert_eq!(snapshot["spec"]["source"], json!({"volumeSnapshotContentName": name}));
    let content = cluster.get(&format!("volumesnapshotcontent/{name}"));
    let spec = json!({"deletionPolicy": "Retain", "source": {"snapshotHandle": "saved-17"},
        "volumeSnapshotRef": {"namespace": "default", "name": "saved"}});
    assert_eq!(content["spec"], spec);
    assert!(snapshot["status"].is_null() && content["status"].is_null());
}

async fn exclusions(cluster: &mut Cluster<'_>) {
    cluster.namespace("some").await;
    cluster.bound_claim("some", "data-db-0").await;
    let labels = json!({"app": "db"});
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    cluster.create(&json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "some"},
        "spec": {"selector": {"matchLabels": labels}, "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "example"}]}}}}));
    cluster.each(&[
        "create sa one -n some",
        "create secret generic login -n some --from-literal a=b",
        "create deploy web --image example -n some",
        "create deploy api --image example -n some",
        "set env deploy/api --from secret/login -n some",
    ]);
    cluster.until("get rs -l app=web -n some", "web-").await;
    cluster.until("get rs -l app=api -n some", "api-").await;
    cluster.merge("deploy/api -n some", &json!({"metadata": {"finalizers": ["example.com/slow"]}}));
    cluster.each(&[
        "delete ns/some --wait=false",
        "wait -n some deploy/web pvc/data-db-0 --for delete --timeout 180s",
    ]);
    cluster.stored().await;
    let plan = async |options: &str| {
        let line = cluster.undelete_line(&format!("ns/some --dry-run {options}"));
        cluster.kube(&line.replace(" -v ", " ")).await
    };

    let short = success(&plan("--exclude jobs").await);
    assert_has(&short, &["create     deployment (2)", "--exclude jobs leaves out nothing"]);
    assert!(!short.contains("some/web"), "{short}");
    let json = out(plan("--exclude deploy/web,secrets -o json").await);
    let json = serde_json::from_str::<Value>(&json).unwrap()["plan"].take();
    let of = |start: &str| {
        let mut entries = json.as_array().unwrap().iter();
        entries
            .find(|it| format!("{}/{}", it["type"], it["name"]).replace('"', "").starts_with(start))
            .unwrap()
    };
    for excluded in ["deployment/web", "replicaset/web-", "secret/login"] {
        assert_eq!(of(excluded)["details"], json!(["it is excluded"]), "{excluded}");
    }
    assert_eq!(
        [&of("serviceaccount/one")["status"], &of("replicaset/api-")["status"]],
        ["create"; 2]
    );
    assert_has(&of("deployment/api").to_string(), &["its pods use secret some/login"]);
    assert_has(
        &failure(&plan("--exclude pvc").await),
        &["BLOCKED    statefulset some/db: it would start with an empty"],
    );
    assert_has(&failure(&plan("--exclude secrts").await), &["no such type"]);
    assert_has(&failure(&plan("--exclude deploy/default/web").await), &["no such object"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn no_disk_is_lost_while_waiting_or_by_an_exclusion() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    claim_in_use(&mut cluster).await;
    volume_snapshots(&mut cluster).await;
    exclusions(&mut cluster).await;
}

/// Runs the first command that a text has printed below a heading.
async fn run_printed(cluster: &mut Cluster<'_>, text: &str) {
    cluster.stored().await;
    let line = text.split("\n  holdfast ").nth(1).unwrap().lines().next().unwrap();
    out(cluster.site.run(&words(&format!("{line} --yes --wait 1s"))).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn what_is_refused_or_replaced_is_mended_by_the_printed_command() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    cluster.each(&[
        "create cm old --from-literal a=1",
        "create deploy web --image example",
        "set env deploy/web --from cm/old",
        "set env deploy/web A-",
        "delete cm old",
    ]);
    cluster.stored().await;
    let revert = format!(
        "revert deploy/web -y --wait 1s --kubeconfig {}",
        cluster.api.kubeconfig().display()
    );
    let refused = failure(&cluster.kube(&revert).await);
    assert_has(&refused, &["configmap default/old is gone", "--keep-going"]);
    assert_eq!(cluster.field("deploy/web", "..configMapKeyRef.name"), "");
    assert_has(
        &success(&cluster.kube(&format!("{revert} --keep-going --dry-run")).await),
        &["WITHOUT"],
    );
    run_printed(&mut cluster, &refused).await;
    out(cluster.kube(&revert).await);
    assert_eq!(cluster.field("deploy/web", "..configMapKeyRef.name"), "old");

    cluster.each(&[
        "create secret generic db --from-literal password=first",
        "delete secret db",
        "create secret generic db --from-literal password=other",
    ]);
    let replaced = failure(&cluster.undelete("secret/db").await);
    assert_has(&replaced, &["it is another object, and differs in data.password"]);
    cluster.each(&["create cm beside", "delete cm beside"]);
    let beside = failure(&cluster.undelete("secret/db cm/beside --wait 1s").await);
    assert_has(&beside, &["restored   configmap default/beside", "secret default/db has replaced"]);
    run_printed(&mut cluster, &replaced).await;
    assert_eq!(cluster.field("secret/db", ".data.password"), "Zmlyc3Q=");
    assert_has(&out(cluster.undelete("secret/db").await), &["Nothing is missing"]);
    cluster.kubectl("label cm/old edited=later");
    assert_has(&out(cluster.undelete("cm/old").await), &["Nothing is missing"]);
    assert!(!out(cluster.kube("deleted").await).contains("replaced"));

    let node = |name: &str| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"podCIDR": "10.9.0.0/24"}});
    cluster.create(&node("w2"));
    cluster.each(&[
        "create cm first",
        "create cm second",
        "delete node w2",
        "delete cm first second",
    ]);
    cluster.create(&node("w3"));
    let of_type =
        failure(&cluster.undelete("nodes,cm --since 1h --exclude cm/second --wait 1s").await);
    assert_has(&of_type, &["restored   configmap default/first", "undelete node/w2 --revision"]);
    assert_has(&failure(&cluster.undelete("--since 1h --wait 1s").await), &["undelete node/w2"]);
    out(cluster.undelete("--since 1h --exclude nodes --wait 1s").await);
    assert_has(&out(cluster.undelete("node/w2 --wait 1s").await), &["since node w3 has it"]);
    assert_eq!(cluster.field("node/w2", ".spec.podCIDR"), "");
}

async fn versions(cluster: &mut Cluster<'_>) {
    const IMAGES: &str = ".items[*].spec.containers[0].image";
    const SETS: &str = "sts/canary sts/manual ds/agent";
    cluster.add_node();
    let set = |strategy: Value| json!({"replicas": 2, "podManagementPolicy": "Parallel", "updateStrategy": strategy});
    cluster.workload("StatefulSet", "canary", set(json!({"rollingUpdate": {"partition": 1}})));
    cluster.workload("StatefulSet", "manual", set(json!({"type": "OnDelete"})));
    cluster.workload("DaemonSet", "agent", json!({"updateStrategy": {"type": "OnDelete"}}));
    cluster.becomes("pods", IMAGES, "agent:1 canary:1 canary:1 manual:1 manual:1").await;
    cluster.becomes("sts/canary", ".status.currentReplicas", "2").await;
    cluster.kubectl(&format!("set image {SETS} c=new"));
    cluster.becomes(SETS, ".items[*].status.observedGeneration", "2 2 2").await;
    cluster.kubectl("delete pod/manual-0");
    let before = "agent:1 canary:1 new new manual:1";
    cluster.becomes("pods", IMAGES, before).await;
    let revision = cluster.stored().await;
    cluster.kubectl(&format!("delete {SETS} --cascade=foreground"));

    let line = format!("{SETS} --revision {revision}");
    assert_has(
        &out(cluster.undelete(&format!("{line} --exclude pods --dry-run")).await),
        &["NEWEST"],
    );
    out(cluster.undelete(&line).await);
    cluster.becomes("pods", "..ownerReferences[0].name", "agent canary canary manual manual").await;
    assert_eq!(cluster.field("pods", IMAGES), before);
    cluster.kubectl("delete pod/canary-0");
    cluster.until("get pod/canary-0", "canary").await;
    assert_eq!(cluster.field("pods", IMAGES), before);
}

async fn overwrites(cluster: &mut Cluster<'_>) {
    cluster.workload("Deployment", "single", json!({"strategy": {"type": "Recreate"}}));
    let pod = cluster.until("get pods -l app=single -o name", "pod/").await;
    let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    cluster.merge(&format!("{} --subresource status", pod.trim()), &ready);
    cluster.becomes("deploy/single", ".status.readyReplicas", "1").await;
    cluster.kubectl("create secret generic token --from-literal v=good");
    let revision = cluster.stored().await;
    cluster.kubectl("set image deploy/single c=bad");
    cluster.becomes("pods -l app=single", "..image", "bad").await;
    let pod = cluster.kubectl("get pods -l app=single -o name");
    // On a node it terminates until it is removed by force. Without one, the pod garbage collector
    // would mark it as failed, and the Deployment would not wait for it.
    cluster.create(&json!({"apiVersion": "v1", "kind": "Binding",
        "metadata": {"name": pod.trim().trim_start_matches("pod/")}, "target": {"name": "n1"}}));

    let line = format!("deploy,rs --all --revision {revision} --overwrite --wait 1s");
    assert_has(
        &failure(&cluster.undelete(&line).await),
        &["it is left to its controller", "NOT READY  deployment"],
    );
    assert_eq!(cluster.field("deploy/single", "..image"), "single:1");
    assert_eq!(cluster.field("pods -l app=single", "..image"), "bad");

    // The Deployment keeps the command waiting until the Secret was changed back.
    let spoil = r#"patch secret/token --field-manager gitops -p {"stringData":{"v":"bad"}}"#;
    cluster.each(&[spoil, "annotate deploy/single edited=yes"]);
    let change_back = async |cluster: &Cluster<'_>| {
        cluster.becomes("secret/token", ".data.v", "Z29vZA==").await;
        cluster.kubectl(spoil);
        cluster.kubectl(&format!("delete {} --force --grace-period 0", pod.trim()));
        cluster.becomes("pods -l app=single", "..image", "single:1").await;
        let pod = cluster.kubectl("get pods -l app=single -o name");
        cluster.merge(&format!("{} --subresource status", pod.trim()), &ready);
    };
    let line = format!("secret/token deploy/single --revision {revision} --overwrite");
    let (succeeded, report) = cluster.undelete_while(&line, change_back).await;
    let blamed =
        "CHANGED    secret default/token: the field manager \"gitops\" has changed data.v again";
    assert_has(&report, &[blamed, "restored   deployment default/single"]);
    assert!(!succeeded && !report.contains("Z29vZA"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn workloads_get_the_versions_that_they_ran_and_no_others() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    versions(&mut cluster).await;
    overwrites(&mut cluster).await;
}

/// The namespace `ops`: an operator with a finished task, a webhook's server, a Deployment under a
/// quota, and a pod that runs once. A second operator is in `default`.
async fn open_ops(cluster: &Cluster<'_>) {
    cluster.namespace("ops").await;
    cluster.define("example.com", "Migration", "Namespaced").await;
    cluster.kubectl("create quota pods --hard pods=2 --scopes BestEffort -n ops");
    cluster.becomes("quota/pods -n ops", ".status.hard.pods", "2").await;
    cluster.create(&json!({"apiVersion": "example.com/v1", "kind": "Migration",
        "metadata": {"name": "done", "namespace": "ops"}, "spec": {"to": 1}}));
    cluster.merge("migration/done -n ops", &json!({"spec": {"to": 2}}));
    let status = json!({"status": {"phase": "Completed", "observedGeneration": 2}});
    cluster.merge("migration/done -n ops --subresource status --field-manager migrator", &status);
    cluster.each(&[
        "run once --image example --restart OnFailure -n ops",
        "create deploy many --image example --replicas 6 -n ops",
        // The API server has no address to call for a headless Service.
        "create service clusterip gate --clusterip None --tcp 443 -n ops",
        "create deploy gate --image example --replicas 0 -n ops",
        "create sa inside -n ops",
        "create deploy inside --image example --replicas 0 -n ops",
        "set serviceaccount deploy/inside inside -n ops",
        "create deploy outside --image example",
        "create clusterrole migrator --verb update --resource migrations.example.com/status",
        "create rolebinding migrator --clusterrole migrator --serviceaccount ops:inside --serviceaccount default:default -n ops",
    ]);
    cluster.until("get pods -l app=many -n ops", "many-").await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["resourcequotas"]});
    let webhook = json!({"name": "gate.example.com", "rules": [rule], "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "ops", "name": "gate"}}});
    cluster.create(&json!({"apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "gate"}, "webhooks": [webhook]}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn nothing_starts_before_its_limits_or_runs_a_second_time() {
    const NAMES: &str = ".items[*].metadata.name";
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    open_ops(&cluster).await;
    let line = format!("ns/ops --revision {}", cluster.stored().await);
    cluster.kubectl("delete ns/ops");

    let plan = failure(&cluster.undelete(&format!("{line} --dry-run")).await);
    let stop = "Stop the operator first: deployment default/outside may write that status; its field manager was \"migrator\"";
    assert_has(&plan, &[stop, "skip       pod ops/once: it would run again"]);
    let scale = "scale deployment/outside -n default --replicas 0";
    assert_has(&failure(&cluster.undelete(&line).await), &[scale, "nothing was changed"]);
    out(cluster.undelete(&format!("{line} --dry-run --keep-going")).await);
    cluster.kubectl(scale);
    cluster.becomes("deploy/outside", ".status.replicas", "").await;
    let plan = success(&cluster.undelete(&format!("{line} --dry-run")).await);
    assert!(!plan.contains("Stop the operator"), "{plan}");

    let move_webhook = async |cluster: &Cluster<'_>| {
        cluster.until("get deploy/gate -n ops", "gate").await;
        assert_eq!(cluster.field("deploy,rs -l app!=gate -n ops", NAMES), "", "no quota yet");
        let rule = json!({"apiGroups": ["example.com"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["migrations"]});
        let patch = json!([{"op": "replace", "path": "/webhooks/0/rules", "value": [rule]}]);
        cluster
            .kubectl(&format!("patch validatingwebhookconfiguration/gate --type json -p {patch}"));
        cluster.until("get deploy/many -n ops", "many").await;
        assert_eq!(cluster.field("deploy -n ops", NAMES), "gate many");
        assert_eq!(cluster.field("rs -l app=inside -n ops", NAMES), "");
        cluster.kubectl("delete validatingwebhookconfiguration/gate");
    };
    let (succeeded, report) = cluster.undelete_while(&line, move_webhook).await;
    assert!(succeeded, "{report}");
    assert_eq!(cluster.field("deploy -n ops", NAMES), "gate inside many");
    cluster.becomes("pods -n ops", ".items[*].metadata.labels.app", "many many").await;
    let status = json!({"phase": "Completed", "observedGeneration": 1});
    assert_eq!(cluster.get("migration/done -n ops")["status"], status);
    let named = out(cluster.undelete("pod/once -n ops --dry-run").await);
    assert_has(&named, &["create     pod ops/once: it runs again from its start"]);
}
