//! `kube undelete` beside real controllers, whose garbage collector punishes every mistake.

use super::*;
use crate::daemon::recorded::{Damage, files};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

const TYPES: &str = "deploy,rs,sts,controllerrevisions,jobs,cj,hpa,pdb,svc,ing,netpol,cm,secrets,sa,quota,pvc,roles,rolebindings,db";

impl Cluster<'_> {
    /// What must be the same after an undelete, by kind and name.
    fn contents(&self) -> BTreeMap<String, Value> {
        let all = self.get(&format!("{TYPES} -n shop"))["items"].take();
        let all = all.as_array().unwrap();
        let name = |it: &Value| format!("{} {}", it["kind"], it["metadata"]["name"]);
        let gist = |object: &Value| {
            let (mut content, metadata) = (object.clone(), &object["metadata"]);
            let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
            let owners = owners
                .map(|owner| all.iter().find(|it| it["metadata"]["uid"] == owner["uid"]).map(name));
            let managers = metadata["managedFields"].as_array().into_iter().flatten();
            let managers =
                managers.map(|it| &it["manager"]).filter(|it| *it != "kube-controller-manager");
            content["metadata"] =
                json!({"owners": Vec::from_iter(owners), "managers": Vec::from_iter(managers)});
            content["status"] = json!([
                object["status"]["externalId"],
                object["status"]["phase"],
                object["status"]["completionTime"]
            ]);
            match object["kind"].as_str().unwrap() {
                "Job" => content["spec"] = object["spec"]["template"]["spec"].clone(),
                "Secret" if metadata["name"] == "app-token" => {
                    content["data"].take().is_object().then_some(()).unwrap();
                }
                _ => {}
            }
            (name(object), content)
        };
        all.iter().map(gist).collect()
    }

    #[track_caller]
    fn assert_contents(&self, before: &BTreeMap<String, Value>) {
        let now = self.contents();
        assert_eq!(Vec::from_iter(now.keys()), Vec::from_iter(before.keys()));
        before.iter().for_each(|(name, object)| assert_eq!(&now[name], object, "{name}"));
    }

    pub(super) fn undelete_line(&self, line: &str) -> String {
        let own = format!(" --kubeconfig {}", self.api.kubeconfig().display());
        format!("undelete {line} -v --yes{}", if line.contains("--kubeconfig") { "" } else { &own })
    }

    pub(super) async fn undelete(&mut self, line: &str) -> CommandOutput {
        self.stored().await;
        self.kube(&self.undelete_line(line)).await
    }

    /// Makes every write of a ConfigMap in `shop` fail, as a webhook without its Service does.
    async fn add_dead_webhook(&self) {
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
        let webhook = json!({"name": "dead.example.com", "rules": [rule], "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "none", "name": "none"}}});
        let object = json!({"apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "dead"}, "webhooks": [webhook]});
        self.create(&object);
        let fails = || {
            !self
                .api
                .kubectl(&words("create cm probe --dry-run=server"))
                .output()
                .unwrap()
                .status
                .success()
        };
        holdfast_tests::workload::until("the webhook is in force", fails).await;
    }

    /// A user who may only read, and whose token comes from a credential plugin.
    pub(super) fn guest(&self) -> String {
        let (plugin, version) = (self.site.path("plugin"), "client.authentication.k8s.io/v1");
        let answer = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "guest-token"}});
        std::fs::write(&plugin, format!("echo '{answer}'")).unwrap();
        self.kubectl("create clusterrole reader --verb get --resource *.*");
        self.kubectl("create clusterrolebinding reader --clusterrole reader --user guest");
        let user = json!({"exec": {"apiVersion": version, "command": "sh", "args": [plugin]}});
        self.api.write_kubeconfig("guest", &user).display().to_string()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn a_namespace_comes_back_past_every_obstacle() {
    let site = Site::on_disk();
    let mut cluster = Cluster::start(&site).await;
    cluster.patch("cm/settings", &json!({"metadata": {"finalizers": ["example.com/slow"]}}));
    let (before, guest) = (cluster.contents(), cluster.guest());
    cluster.kubectl("delete ns/shop --wait=false");
    cluster.until("get ns/shop -o json", "example.com/slow in 1").await;
    cluster.kubectl("create cm meanwhile");
    let elsewhere = cluster.get("cm/meanwhile");

    let stuck = failure(&cluster.undelete("ns/shop --wait 1s").await);
    assert_has(
        &stuck,
        &["FAILED     namespace shop: the old one is still terminating", "example.com/slow"],
    );
    cluster.patch("cm/settings", &json!({"metadata": {"finalizers": null}}));
    cluster.until("wait ns/shop --for delete --timeout 5s", "").await;
    cluster.stored().await;
    assert_has(
        &out(cluster.kube("deleted").await),
        &["  namespace shop and ", "holdfast kube undelete namespace/shop --from"],
    );

    let refused = failure(&cluster.undelete(&format!("ns/shop --kubeconfig {guest}")).await);
    assert_has(
        &refused,
        &[
            "namespace shop: the kubeconfig's user may not create namespaces",
            "Nothing was changed.",
        ],
    );

    cluster.add_dead_webhook().await;
    let blocked = failure(&cluster.undelete("ns/shop --wait 1s").await);
    assert_has(
        &blocked,
        &["dead.example.com", "deployment shop/web: it is held back while configmap shop/settings"],
    );
    assert_eq!(cluster.kubectl("get -n shop deploy,sts,pods -o name"), "");
    cluster.kubectl("delete validatingwebhookconfiguration/dead");

    // Killed between the creation of the Jobs and their end.
    let line = cluster.line(&cluster.undelete_line("ns/shop"));
    let mut killed = site
        .command(&site.on_vault(&words(&line)))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    cluster.until("get -n shop job/migrate", "migrate").await;
    killed.kill().unwrap();
    killed.wait().unwrap();

    out(cluster.undelete("ns/shop").await);
    cluster.until("get -n shop cm/kube-root-ca.crt", "").await;
    cluster.assert_contents(&before);
    assert_eq!(cluster.get("cm/meanwhile"), elsewhere);
    cluster.until("get -n shop pod/db-0 pod/bare ep/outside", "192.0.2.7").await;
    assert_eq!(cluster.kubectl("get -n shop pods -l job-name -o name"), "", "no Job runs again");
    assert_eq!(cluster.get("job/migrate -n shop")["spec"]["suspend"], false);
    let job = cluster.get("job/migrate -n shop")["metadata"].take();
    assert_eq!(job["labels"]["batch.kubernetes.io/controller-uid"], job["uid"]);
    assert_has(&out(cluster.undelete("ns/shop").await), &["Nothing is missing"]);
}

async fn definition_and_deployment(cluster: &mut Cluster<'_>) {
    let before = cluster.contents();
    cluster.kubectl("delete crd/databases.example.com");
    cluster.kubectl("delete -n shop deploy/web --cascade=foreground");
    let plan = failure(&cluster.undelete("databases.example.com/orders -n shop --dry-run").await);
    assert_has(&plan, &["customresourcedefinition databases.example.com is deleted too"]);
    out(cluster.undelete("crd/databases.example.com deploy/web -n shop").await);
    cluster.assert_contents(&before);

    let field = "/spec/versions/0/schema/openAPIV3Schema/properties";
    let default =
        json!([{"op": "add", "path": field, "value": {"tier": {"type": "integer", "default": 3}}}]);
    cluster.kubectl(&format!("patch crd/databases.example.com --type json -p {default}"));
    cluster.until("get -n shop db/orders -o yaml", "tier: 3").await;
    let revision = cluster.stored().await;
    let plan = out(cluster.undelete(&format!("db/orders -n shop --revision {revision}")).await);
    assert!(!plan.contains("differs"), "{plan}");
}

async fn helm_release(cluster: &mut Cluster<'_>) {
    let helm =
        |cluster: &Cluster<'_>, line: &str| run(&mut cluster.api.client("helm", &words(line)));
    helm(cluster, &format!("install blog {DATA}/chart"));
    helm(cluster, &format!("upgrade blog {DATA}/chart"));
    let before = helm(cluster, "history blog");
    helm(cluster, "uninstall blog");
    cluster.stored().await;
    assert_has(
        &out(cluster.kube("deleted").await),
        &["Helm release default/blog and ", "undelete --helm-release blog -n default"],
    );
    out(cluster.undelete("--helm-release blog").await);
    assert_eq!(helm(cluster, "history blog"), before);
    cluster.kubectl("get clusterrole/blog deploy/blog");
    // A server-side apply would conflict with a manager of ours.
    helm(cluster, &format!("upgrade blog {DATA}/chart"));

    // Within a minute of the first uninstall.
    let before = helm(cluster, "history blog");
    helm(cluster, "uninstall blog --keep-history");
    out(cluster.undelete("--helm-release blog --wait 1s").await);
    assert_eq!(helm(cluster, "history blog"), before);
    helm(cluster, "uninstall blog");
    out(cluster.undelete("--helm-release blog --wait 1s").await);
    assert_eq!(helm(cluster, "history blog"), before);

    helm(cluster, "uninstall blog");
    helm(cluster, &format!("install blog {DATA}/chart"));
    let before = helm(cluster, "history blog");
    let refused = failure(&cluster.undelete("--helm-release blog --wait 1s").await);
    assert_has(&refused, &["Helm has another release of this name"]);
    assert_eq!(helm(cluster, "history blog"), before);
    helm(cluster, &format!("upgrade blog {DATA}/chart"));
    let revision = cluster.stored().await;
    helm(cluster, &format!("upgrade blog {DATA}/chart"));
    let line = format!("--helm-release blog --revision {revision} --overwrite --dry-run");
    cluster.kubectl("scale deploy/blog --replicas 3");
    let blocked = ["Helm has another release", "BLOCKED    deployment default/blog"];
    assert_has(&failure(&cluster.undelete(&line).await), &blocked);

    let guest = cluster.guest();
    cluster.kubectl("create clusterrole writer --verb create,patch,update --resource *.*,*");
    cluster.kubectl("create clusterrolebinding writer --clusterrole writer --user guest");
    cluster.until("auth can-i update secrets --as guest", "yes").await;
    let unlisted = failure(&cluster.undelete(&format!("{line} --kubeconfig {guest}")).await);
    assert_has(&unlisted, &["Helm may have another release"]);
}

async fn volume_and_address(cluster: &mut Cluster<'_>) {
    cluster.kubectl(r#"patch pv/shop-data -p {"spec":{"persistentVolumeReclaimPolicy":"Delete"}}"#);
    let address = cluster.get("svc/web -n shop")["spec"]["clusterIP"].take();
    cluster.kubectl("delete -n shop sts/db svc/web --cascade=foreground");
    cluster.kubectl("delete pv/shop-data --wait=false");
    cluster.until("wait -n shop pvc/data-db-0 --for delete --timeout 5s", "").await;
    drop(
        cluster
            .api
            .kubectl(&words(r#"patch pv/shop-data -p {"metadata":{"finalizers":null}}"#))
            .output(),
    );
    cluster
        .until(
            &format!(
                "create service clusterip thief --tcp 1 --clusterip {}",
                address.as_str().unwrap()
            ),
            "",
        )
        .await;

    assert_has(
        &failure(&cluster.undelete("sts/db -n shop --dry-run").await),
        &["its volume shop-data was deleted too"],
    );
    let report = out(cluster.undelete("sts/db svc/web -n shop --lost-volumes recreate").await);
    assert_has(&report, &["its cluster IP is not free"]);
    assert_has(&cluster.kubectl("get pv/shop-data"), &["Retain", "Bound", "shop/data-db-0"]);

    cluster.kubectl("create service nodeport dns --tcp 53 --node-port 30053");
    let udp = r#"{"name":"udp","port":53,"protocol":"UDP","nodePort":30053}"#;
    let add = format!(r#"[{{"op":"add","path":"/spec/ports/-","value":{udp}}}]"#);
    cluster.kubectl(&format!("patch svc/dns --type json -p {add}"));
    let local = r#""type":"LoadBalancer","externalTrafficPolicy":"Local""#;
    cluster.kubectl(&format!(
        r#"patch svc/dns -p {{"spec":{{{local},"healthCheckNodePort":30054}}}}"#
    ));
    cluster.kubectl("delete svc/dns");
    cluster.until("create service nodeport check-thief --tcp 1 --node-port 30054", "").await;
    cluster.until("create service nodeport port-thief --tcp 1 --node-port 30053", "").await;
    assert_has(
        &out(cluster.undelete("svc/dns").await),
        &["a node port is not free", "its health check port is not free"],
    );
    let ports = cluster.get("svc/dns")["spec"]["ports"].take();
    assert!(ports[0]["nodePort"].is_u64() && ports[0]["nodePort"] == ports[1]["nodePort"]);
}

async fn created_again(cluster: &mut Cluster<'_>) {
    cluster.kubectl("create ns team");
    cluster.kubectl("create cm first -n team");
    cluster.kubectl("create deploy app --image example -n team");
    // No kubelet will ever make its successor ready.
    let pod = cluster.until("get -n team pods -o name", "pod/").await;
    let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    cluster.kubectl(&format!(
        "patch -n team {} --subresource status --type merge -p {ready}",
        pod.trim()
    ));
    cluster.until("get -n team deploy/app", " 1/1 ").await;
    cluster.kubectl("delete ns/team");
    cluster.kubectl("create ns team");

    let unready = "NOT READY  deployment team/app: 0 of 1 pods are ready";
    assert_has(
        &failure(&cluster.undelete("ns/team --wait 1s").await),
        &["restored   configmap team/first", unready],
    );
    assert_has(&failure(&cluster.undelete("ns/team").await), &[unready, "nothing is missing, but"]);
}

async fn replaced_deployment(cluster: &mut Cluster<'_>) {
    cluster.kubectl("create deploy site --image old --replicas 2");
    cluster.until("get pods -l app=site", "site-").await;
    let revision = cluster.stored().await;
    cluster.kubectl("delete deploy/site --cascade=foreground");
    cluster.kubectl("create deploy site --image new");
    let line = format!("deploy/site --revision {revision} --wait 1s");
    let replaced = ["NOT READY  deployment default/site: it is another object", " --overwrite "];
    assert_has(&failure(&cluster.undelete(&line).await), &replaced);
    let images = cluster.kubectl("get pods -l app=site -o jsonpath={..image}");
    assert!(!images.contains("old"), "{images}");
    assert_has(&cluster.kubectl("get rs -l app=site -o jsonpath={..image}"), &["old"]);
}

/// Ends the agent, so that the vault lacks the last deletion.
async fn deletion_after_the_backup(mut cluster: Cluster<'_>) {
    cluster.kubectl("delete cm a -n kube-public");
    let revision = cluster.stored().await;
    let line = cluster.line(&cluster.undelete_line("cm --all -n kube-public --wait 1s"));
    drop(cluster.agent);
    run(&mut cluster.api.kubectl(&words("delete cm b -n kube-public")));
    let refused = failure(&on_vault(cluster.site, &line).await);
    assert_has(&refused, &["configmap kube-public/b is missing too"]);
    let named =
        failure(&on_vault(cluster.site, &(line.replace("cm --all", "cm/b") + " --dry-run")).await);
    assert_has(&named, &["WARNING: the revision log ends at", "does not have this deletion"]);
    out(on_vault(cluster.site, &format!("{line} --revision {revision}")).await);
    run(&mut cluster.api.kubectl(&words("get cm b -n kube-public")));
}

async fn selections(cluster: &mut Cluster<'_>) {
    for name in ["a", "b", "c"] {
        cluster.kubectl(&format!("create cm {name} -n kube-public"));
    }
    cluster.kubectl("label cm a b -n kube-public tier=x");
    cluster.kubectl("delete cm a b c -n kube-public");
    let line = "cm -l tier=x -n kube-public --wait 1s";
    out(cluster.undelete(line).await);
    let back = "get cm a b c -n kube-public -o name --ignore-not-found";
    assert_eq!(cluster.kubectl(back), "configmap/a\nconfigmap/b\n");
    assert_has(&out(cluster.undelete(line).await), &["Nothing is missing"]);

    let listed = out(cluster.kube("deleted -n kube-public -o json").await);
    let revision = serde_json::from_str::<Value>(&listed).unwrap()[0]["revision"].take();
    out(cluster.undelete(&format!("--deletion {revision} --wait 1s")).await);
    assert_has(&cluster.kubectl(back), &["configmap/a"]);
}

async fn existing_objects(cluster: &mut Cluster<'_>) {
    let revision = cluster.stored().await;
    cluster.patch("cm/settings", &json!({"data": {"a": "changed"}}));
    let line = format!("cm --all -n shop --revision {revision}");
    assert_has(
        &out(cluster.undelete(&line).await),
        &["keep       configmap shop/settings: differs from the backup in data.a; --overwrite"],
    );
    assert_eq!(cluster.get("cm/settings -n shop")["data"]["a"], "changed");
    out(cluster.undelete(&format!("{line} --overwrite --wait 1s")).await);
    assert_eq!(cluster.get("cm/settings -n shop")["data"]["a"], "yes");

    // An earlier run has left its mark.
    cluster.kubectl(
        r#"patch -n shop cm/settings --field-manager holdfast-undelete -p {"data":{"a":"no"}}"#,
    );
    let finished = out(cluster.undelete(&format!("{line} --overwrite --wait 1s")).await);
    assert_has(&finished, &["finish     configmap shop/settings"]);
    assert_eq!(cluster.get("cm/settings -n shop")["data"]["a"], "yes");
    cluster.patch("cm/settings", &json!({"data": {"a": "bad"}, "immutable": true}));
    let refused = failure(&cluster.undelete(&format!("{line} --overwrite --wait 1s")).await);
    assert_has(&refused, &["BLOCKED    configmap shop/settings: it is immutable"]);

    let etcd = Etcd::start(BUNDLED).await;
    let other = start_api_server(cluster.site, &etcd, &cluster.pki);
    let refused =
        cluster.undelete(&format!("ns/shop --kubeconfig {}", other.kubeconfig().display())).await;
    assert_has(&failure(&refused), &["is not the cluster of this backup"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn single_objects_come_back_with_their_dependents() {
    let site = Site::on_disk();
    let mut cluster = Cluster::start(&site).await;
    definition_and_deployment(&mut cluster).await;
    helm_release(&mut cluster).await;
    volume_and_address(&mut cluster).await;
    existing_objects(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn what_belongs_to_an_object_without_an_owner_comes_back_with_it() {
    let site = Site::on_disk();
    let mut cluster = Cluster::start(&site).await;
    cluster.kubectl("delete -n shop svc/outside sa/app");
    cluster.until("wait -n shop secret/app-token --for delete --timeout 5s", "").await;
    out(cluster.undelete("svc/outside sa/app -n shop --wait 1s").await);
    cluster.until("get -n shop secret/app-token -o yaml", "  token: ").await;
    assert_has(&cluster.kubectl("get -n shop ep/outside"), &["192.0.2.7"]);

    for (part, whole) in [("secret/app-token", "sa/app"), ("ep/outside", "svc/outside")] {
        cluster.kubectl(&format!("delete -n shop {part} {whole}"));
        let (line, lost) =
            (format!("{whole} -n shop --wait 1s"), ["a part of the chosen objects, was deleted"]);
        assert_has(&failure(&cluster.undelete(&line).await), &["restored ", lost[0]]);
        assert_has(&failure(&cluster.undelete(&line).await), &lost);
        out(cluster.undelete(&format!("{part} -n shop --wait 1s")).await);
    }

    cluster.create(&json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": "manual", "namespace": "shop"}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.8"]}]}));
    cluster.kubectl("delete -n shop endpointslice/manual ep/outside ep/web");
    cluster.stored().await;
    let listed = out(cluster.kube("deleted --objects").await);
    assert_has(&listed, &["endpointslice shop/manual"]);
    assert!(!listed.contains("shop/web"), "{listed}");
    cluster.kubectl("delete ns/shop --wait=false");
    let plan = cluster.undelete("ns/shop --dry-run").await.out;
    assert_has(
        &plan,
        &["create     endpointslice shop/manual", "create     endpoints shop/outside"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn what_happened_since_a_deletion_is_not_taken_for_its_undoing() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    created_again(&mut cluster).await;
    replaced_deployment(&mut cluster).await;
    selections(&mut cluster).await;
    interrupted_overwrite(&mut cluster).await;
    emptied_namespace(&mut cluster).await;
    deletion_after_the_backup(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn deletions_in_a_gap_and_before_a_restore_come_back() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    let lines = ["create ns team", "create cm kept -n team", "create ns gap", "create cm x -n gap"];
    for line in
        lines.into_iter().chain(["create cm y", "create cm a", "create cm b", "delete cm a"])
    {
        cluster.kubectl(line);
    }
    for line in ["label cm b late=yes", "delete cm b", "delete ns team", "create ns team"] {
        cluster.kubectl(line);
    }
    cluster.kubectl("create ns half");
    cluster.kubectl("create cm z -n half");
    cluster
        .create(&json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "manual"},
    "subsets": [{"addresses": [{"ip": "192.0.2.7"}]}]}));
    cluster.stored().await;
    let Cluster { api, agent, mut etcd, pki, .. } = cluster;
    drop(agent);
    run(&mut api.kubectl(&words("delete cm x -n gap")));
    for line in ["delete cm y", "delete ns half", "delete ep manual"] {
        run(&mut api.kubectl(&words(line)));
    }
    drop(api);
    back_up_after_a_gap(&site, &etcd).await;
    restore_in_place(&site, &mut etcd, "").await;
    let (api, agent) = (start_api_server(&site, &etcd, &pki), active(&site).await);
    let mut cluster = Cluster { api, agent, site: &site, etcd, pki };

    assert_has(&failure(&cluster.kube("deleted --objects").await), &["endpoints default/manual"]);
    let shell = failure(&cluster.undelete("ns/team --dry-run").await);
    assert_has(&shell, &["create     configmap team/kept", "name the objects with --revision"]);
    let both = cluster.undelete("cm/a cm/b --wait 1s --accept-partial").await;
    assert_has(&failure(&both), &["before the cluster's history was replaced"]);
    assert_eq!(cluster.kubectl("get cm -l late=yes -o name"), "configmap/b\n");

    let unseen = failure(&cluster.undelete("cm --all -n gap").await);
    assert_has(&unseen, &["the backup has no deletion of configmap gap/x"]);
    let revision = unseen.split("Add --revision ").nth(1).unwrap().split(' ').next().unwrap();
    let line = format!("cm --all -n gap --revision {revision} --wait 1s");
    assert_has(&success(&cluster.undelete(&line).await), &["a gap in the log follows this state"]);
    cluster.kubectl("get cm x -n gap");

    let both = failure(&cluster.undelete("ns/half ns/default --dry-run").await);
    assert_has(
        &both,
        &["create     configmap half/z", "a part of the chosen objects, was deleted"],
    );
    assert!(!both.contains("create     configmap default/y"), "{both}");

    // As an earlier run leaves it.
    cluster.kubectl("create ns half --field-manager holdfast-undelete");
    let accepted = cluster.undelete("ns/half --wait 1s --accept-partial").await;
    assert_has(&failure(&accepted), &["restored   configmap half/z"]);

    cluster.kubectl("create cm new");
    cluster.kubectl("delete cm new");

    let apart = failure(&cluster.undelete("cm/new cm/y").await);
    assert_has(&apart, &["deleted at different times"]);
}

impl Cluster<'_> {
    pub(super) fn create(&self, object: &Value) {
        std::fs::write(self.site.path("object.json"), object.to_string()).unwrap();
        self.kubectl(&format!("create -f {}", self.site.path("object.json").display()));
    }
}

async fn interrupted_overwrite(cluster: &mut Cluster<'_>) {
    cluster.kubectl(&format!("apply -f {DATA}/namespace.yaml"));
    cluster.until("get db -n shop", "").await;
    let create = |cluster: &Cluster<'_>, id: &str| {
        let metadata = json!({"name": "orders", "namespace": "shop", "labels": {"id": id}});
        cluster.create(
            &json!({"apiVersion": "example.com/v1", "kind": "Database", "metadata": metadata}),
        );
        cluster.patch("db/orders --subresource status", &json!({"status": {"externalId": id}}));
    };
    create(cluster, "old");
    let revision = cluster.stored().await;
    cluster.kubectl("delete db/orders -n shop");
    create(cluster, "live");
    let line = format!("db/orders -n shop --revision {revision} --overwrite");
    let whole = cluster.line(&cluster.undelete_line(&line));
    let mut command = cluster.site.command(&cluster.site.on_vault(&words(&whole)));
    let mut killed = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    cluster.until("get db -n shop -l id=old -o name", "orders").await;
    killed.kill().unwrap();
    killed.wait().unwrap();
    out(cluster.undelete(&format!("{line} --wait 1s")).await);
    let found = cluster.get("db/orders -n shop");
    assert_eq!(found["status"]["externalId"], "live");
    assert!(!found.to_string().contains("holdfast-"), "{found}");

    cluster.kubectl("create cm twice");
    cluster.kubectl("delete cm twice");
    cluster.kubectl("create cm twice --from-literal v=2 --field-manager holdfast-undelete");
    cluster.kubectl("delete cm twice");
    for line in ["cm/twice", "cm --all"] {
        assert_has(&failure(&cluster.undelete(line).await), &["undelete that had not finished"]);
    }
}

/// A StatefulSet with two replicas, whose claims go when it is scaled down.
async fn start_stateful_set(cluster: &Cluster<'_>, set: &str) {
    let storage = json!({"storage": "1Gi"});
    for name in ["one", "two", "spare"].map(|it| format!("{set}-{it}")) {
        let spec = json!({"capacity": storage, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/none"}});
        cluster.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}));
    }
    let labels = json!({"app": set});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": storage}});
    let spec = json!({"replicas": 2, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "example"}]}},
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]});
    cluster.create(&json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": set}, "spec": spec}));
    for ordinal in [0, 1] {
        cluster.until(&format!("get pvc/data-{set}-{ordinal}"), "Bound").await;
    }
    cluster.until(&format!("get sts/{set} -o jsonpath={{.status.replicas}}"), "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn a_stateful_set_never_comes_back_on_other_volumes_unnoticed() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    start_stateful_set(&cluster, "db").await;
    let volumes = |it: &Cluster<'_>| it.kubectl("get pvc -o jsonpath={..volumeName}");
    let before = volumes(&cluster);

    cluster.kubectl("scale sts/db --replicas 1");
    cluster.until("wait pvc/data-db-1 --for delete --timeout 5s", "").await;
    let small = cluster.stored().await;
    assert_has(&out(cluster.kube("deleted").await), &["undelete persistentvolumeclaim/data-db-1"]);
    out(cluster.undelete("pvc/data-db-1 --wait 30s").await);
    assert_eq!(volumes(&cluster), before);

    cluster.kubectl("scale sts/db --replicas 2");
    cluster.until("get pod/db-1", "db").await;
    let whole = cluster.stored().await;
    cluster.kubectl("delete sts/db --cascade=orphan");
    let refused = failure(&cluster.undelete(&format!("sts/db --revision {small} --dry-run")).await);
    assert_has(&refused, &["it would delete the PVCs of pod db-1"]);

    cluster.kubectl("delete pods,pvc --all");
    out(cluster.undelete("sts/db --wait 30s").await);
    assert_eq!(volumes(&cluster), before);

    cluster.kubectl("delete pvc/data-db-0 --wait=false");
    eventually(async || {
        cluster.kubectl("delete pod/db-0 --ignore-not-found");
        let claim =
            cluster.kubectl("get pvc/data-db-0 --ignore-not-found -o jsonpath={..volumeName}");
        (!claim.is_empty() && !before.contains(&claim)).then_some(()).ok_or(claim)
    })
    .await;
    let advice = failure(&cluster.undelete("pvc/data-db-0").await);
    assert_has(&advice, &["it is another PVC", "again, but add "]);
    assert_has(&failure(&cluster.undelete("sts/db").await), &["does not have its volume"]);
    cluster.kubectl("delete sts/db --cascade=foreground");
    let made = failure(&cluster.undelete(&format!("pod/db-1 --revision {whole}")).await);
    assert_has(&made, &["BLOCKED    pod default/db-1: a controller makes it"]);
    let option = advice.split("again, but add ").nth(1).unwrap().lines().next().unwrap();
    cluster.kubectl("delete pvc/data-db-0 --ignore-not-found");
    out(cluster.undelete(&format!("pvc/data-db-0 {option} --wait 60s")).await);
    let volume = cluster.kubectl("get pvc/data-db-0 -o jsonpath={..volumeName}");
    assert!(!volume.is_empty() && before.contains(&volume), "{volume}");

    // No kubelet runs its pods, so nothing protects a claim that they name.
    start_stateful_set(&cluster, "early").await;
    cluster.kubectl("delete pvc/data-early-1");
    cluster.kubectl("delete sts/early");
    let early = failure(&cluster.undelete("sts/early --dry-run").await);
    assert_has(
        &early,
        &["persistentvolumeclaim default/data-early-1 is gone and not in this plan"],
    );

    start_stateful_set(&cluster, "idle").await;
    let keep = json!({"spec": {"replicas": 0, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}});
    cluster.kubectl(&format!("patch sts/idle -p {keep}"));
    cluster.kubectl("delete pods -l app=idle --ignore-not-found");
    cluster.kubectl("delete pvc/data-idle-0");
    cluster.kubectl("delete sts/idle --cascade=foreground");
    cluster.kubectl("delete pvc/data-idle-1");
    let idle = failure(&cluster.undelete("sts/idle --dry-run").await);
    assert_has(
        &idle,
        &[
            "create     persistentvolumeclaim default/data-idle-1",
            "data-idle-0, a part of the chosen objects, was deleted",
        ],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn each_of_several_objects_comes_back_with_what_it_had_at_its_own_deletion() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    for name in ["first", "owner", "changed"] {
        cluster.kubectl(&format!("create cm {name}"));
    }
    let uid = cluster.get("cm/owner")["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid});
    let adopt = |name: &str, version: &str| {
        let patch = json!({"metadata": {"ownerReferences": [owner]}, "data": {"v": version}});
        cluster.kubectl(&format!("patch cm/{name} --type merge -p {patch}"));
    };
    adopt("changed", "1");
    cluster.kubectl("delete cm first");
    adopt("changed", "2");
    cluster.kubectl("create cm new");
    adopt("new", "3");
    cluster.kubectl("delete cm owner --cascade=foreground");
    cluster.until("wait cm/changed cm/new --for delete --timeout 5s", "").await;
    out(cluster.undelete("cm/first cm/owner --wait 1s").await);
    assert_eq!(cluster.kubectl("get cm changed new -o jsonpath={..v}"), "2 3");

    run(&mut cluster.api.client("helm", &words(&format!("install blog {DATA}/chart"))));
    cluster.kubectl("delete deploy/blog");
    run(&mut cluster.api.client("helm", &words("uninstall blog")));
    let plan = cluster.undelete("--helm-release blog --dry-run").await;
    assert_has(&everything(&plan), &["(1 from what you chose)", "such as deployment default/blog"]);

    for line in ["create ns stays", "create cm a -n stays", "create ns goes", "delete ns goes"] {
        cluster.kubectl(line);
    }
    cluster.kubectl("annotate cm a -n stays v=2");
    cluster.kubectl("delete cm a -n stays");
    let both = failure(&cluster.undelete("ns/goes ns/stays --wait 1s").await);
    assert_has(&both, &["configmap stays/a, a part of the chosen objects, was deleted"]);
    assert!(!both.contains("had been deleted and created again before"), "{both}");
    cluster.kubectl("delete ns goes");
    let copy = ["namespace goes had been deleted and created again before"];
    assert_has(&everything(&cluster.undelete("ns/goes --dry-run").await), &copy);

    // What the backup has not seen going returns from its newest state.
    cluster.kubectl("delete cm first");
    cluster.kubectl(r#"patch cm/changed -p {"data":{"v":"4"}}"#);
    cluster.stored().await;
    let line = cluster.line(&cluster.undelete_line("cm/first cm/owner --wait 1s --accept-partial"));
    drop(cluster.agent);
    run(&mut cluster.api.kubectl(&words("delete cm owner --cascade=foreground")));
    assert_has(
        &failure(&on_vault(&site, &line).await),
        &["the backup does not have this deletion"],
    );
    assert_eq!(run(&mut cluster.api.kubectl(&words("get cm changed -o jsonpath={..v}"))), "4");
}

/// What is named still exists, or comes with more than itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn what_was_deleted_from_a_namespace_or_a_definition_is_not_overlooked() {
    let site = Site::on_disk();
    let mut cluster = Cluster::start(&site).await;
    run(&mut cluster.api.client("helm", &words(&format!("install blog {DATA}/chart"))));
    assert_has(&out(cluster.undelete("--helm-release blog").await), &["Nothing is missing"]);
    cluster.kubectl("delete deploy/blog");
    for line in ["ns/default", "--helm-release blog"] {
        let emptied = failure(&cluster.undelete(line).await);
        assert_has(
            &emptied,
            &[
                "deployment default/blog, a part of the chosen objects, was deleted",
                "not all that it had",
            ],
        );
    }
    out(cluster.undelete("deploy/blog --wait 1s").await);
    assert_has(&out(cluster.undelete("--helm-release blog").await), &["Nothing is missing"]);

    cluster.kubectl("delete deploy/blog");
    cluster.stored().await;
    let keyless = format!("kube {}", cluster.undelete_line("--helm-release blog"));
    assert_has(
        &failure(&on_vault(&site, &keyless).await),
        &["the objects of the release are unknown"],
    );
    emptied_after_its_return(&mut cluster).await;
    shell_beside_another_namespace(&mut cluster).await;
    one_namespace_after_another(&mut cluster).await;
    claim_made_anew(&mut cluster).await;

    let before = cluster.contents();
    cluster.kubectl("delete db/orders -n shop");
    cluster.until("wait -n shop secret/orders-login --for delete --timeout 5s", "").await;
    cluster.stored().await;
    let keyless = format!("kube {}", cluster.undelete_line("db/orders -n shop --dry-run"));
    let blocked = failure(&on_vault(&site, &keyless).await);
    assert_has(&blocked, &["BLOCKED    secret shop/orders-login", "may be a dependent"]);
    assert!(!blocked.contains("app-token"), "{blocked}");
    cluster.kubectl("delete crd/databases.example.com");
    let report = out(cluster.undelete("crd/databases.example.com --wait 1s").await);
    assert_has(&report, &["2 objects deleted just before"]);
    cluster.assert_contents(&before);

    // The namespace loses the resources of a definition.
    cluster.kubectl("delete crd/databases.example.com");
    let emptied = failure(&cluster.undelete("ns/shop").await);
    assert_has(
        &emptied,
        &["shop/orders, a part of the chosen objects, was deleted", "not all that it had"],
    );
    out(cluster.undelete("crd/databases.example.com --wait 1s").await);
    let whole = cluster.undelete("ns/shop --dry-run").await;
    assert!(!success(&whole).contains("a part of the chosen objects, was deleted"));

    cluster.patch("cm/settings", &json!({"metadata": {"finalizers": ["example.com/slow"]}}));
    cluster.kubectl("delete cm/settings -n shop --wait=false");
    let line = format!("cm --all -n shop --dry-run --revision {}", cluster.stored().await);
    assert_has(
        &failure(&cluster.undelete(&line).await),
        &["need an earlier one: 1, such as configmap shop/settings"],
    );
    cluster.patch("cm/settings", &json!({"metadata": {"finalizers": null}}));

    cluster.kubectl("delete -n shop sts/db --cascade=foreground");
    cluster.until("wait -n shop pvc/data-db-0 --for delete --timeout 5s", "").await;
    cluster.kubectl("delete pv/shop-data");
    cluster.kubectl("delete ns/shop --wait=false");

    let plan = failure(&cluster.undelete("ns/shop --dry-run").await);
    assert_has(&plan, &["create     statefulset shop/db", "its volume shop-data was deleted too"]);
    let plan = out(cluster.undelete("ns/shop --dry-run --lost-volumes recreate").await);
    assert_has(
        &plan,
        &["create     persistentvolume shop-data", "create     configmap shop/settings"],
    );
}

async fn emptied_after_its_return(cluster: &mut Cluster<'_>) {
    for line in ["create ns again", "create cm a -n again", "delete ns again"] {
        cluster.kubectl(line);
    }
    out(cluster.undelete("ns/again --wait 1s").await);
    for line in ["delete cm a -n again", "create ns beside", "delete ns beside"] {
        cluster.kubectl(line);
    }
    let warning = "configmap again/a, a part of the chosen objects, was deleted";
    let alone = failure(&cluster.undelete("ns/again").await);
    assert_has(&alone, &[warning, "also deleted as a whole"]);
    assert!(!alone.contains("--revision"), "{alone}");

    let both = "ns/default ns/beside --wait 1s";
    assert_has(&failure(&cluster.undelete(both).await), &["restored   namespace beside"]);
    assert_has(
        &failure(&cluster.undelete(both).await),
        &["default/blog, a part of the chosen objects, was deleted"],
    );
}

async fn shell_beside_another_namespace(cluster: &mut Cluster<'_>) {
    for line in ["create ns shell", "create cm a -n shell", "delete ns shell", "create ns shell"] {
        cluster.kubectl(line);
    }
    for line in ["create ns x", "delete ns x"].repeat(2).into_iter().chain(["create ns x"]) {
        cluster.kubectl(line);
    }
    let both = out(cluster.undelete("ns/shell ns/x --dry-run").await);
    assert_has(&both, &["create     configmap shell/a", "keep       namespace x"]);
    cluster.kubectl("delete ns x");
    let mixed = failure(&cluster.undelete("ns/shell ns/x --dry-run").await);
    assert_has(&mixed, &["configmap shell/a, a part of the chosen objects, was deleted"]);
}

async fn one_namespace_after_another(cluster: &mut Cluster<'_>) {
    let lines = [
        "create ns first",
        "create ns second",
        "create cm old -n second",
        "delete ns first",
        "create cm new -n second --from-literal v=1",
        "annotate cm old -n second v=2",
        "delete ns second",
    ];
    for line in lines {
        cluster.kubectl(line);
    }
    out(cluster.undelete("ns/first ns/second --wait 1s").await);
    assert_eq!(cluster.kubectl("get cm new old -n second -o jsonpath={..v}"), "1 2");

    for line in ["delete ns first", "delete cm old -n second", "delete ns second"] {
        cluster.kubectl(line);
    }
    out(cluster.undelete("ns/first ns/second --wait 1s").await);
    assert_eq!(cluster.kubectl("get cm new old -n second -o jsonpath={..v}"), "1 2");
}

async fn claim_made_anew(cluster: &mut Cluster<'_>) {
    let claim = |volume: &str| {
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data", "namespace": "files"},
            "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "none",
                "resources": {"requests": {"storage": "1Gi"}}, "volumeName": volume}})
    };
    cluster.kubectl("create ns files");
    cluster.create(&claim("old-disk"));
    cluster.kubectl("delete pvc/data -n files");
    cluster.create(&claim(""));
    assert_has(&failure(&cluster.undelete("ns/files").await), &["does not have its volume"]);
    cluster.kubectl("delete ns files");
    assert_has(&failure(&cluster.undelete("ns/files --dry-run").await), &["volume old-disk"]);

    // Only the volume remembers the first claim.
    cluster.kubectl("create ns files");
    cluster.create(&claim(""));
    cluster.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "old-disk"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "hostPath": {"path": "/old"},
            "claimRef": {"namespace": "files", "name": "data", "uid": "earlier"}}}));
    let earlier = "another PVC of its name had volume old-disk";
    assert_has(&failure(&cluster.undelete("pvc/data -n files").await), &[earlier]);
    cluster.kubectl("create cm beside -n files");
    let line = format!("cm,pvc --all -n files --wait 1s --revision {}", cluster.stored().await);
    cluster.kubectl("delete cm beside -n files");
    assert_has(&failure(&cluster.undelete(&line).await), &["restored   configmap", earlier]);

    cluster.kubectl("delete ns files");
    let twice = failure(&cluster.undelete("ns/files --dry-run").await);
    assert_has(&twice, &["namespace files had been deleted and created again before"]);
    cluster.kubectl("create ns files");
    let blocked = failure(&cluster.undelete("pvc/data -n files").await);
    assert_has(&blocked, &[&format!("BLOCKED    persistentvolumeclaim files/data: {earlier}")]);
}

async fn emptied_namespace(cluster: &mut Cluster<'_>) {
    for line in ["create ns dir", "create cm a -n dir", "create cm b -n dir", "create cm c -n dir"]
    {
        cluster.kubectl(line);
    }
    cluster.kubectl("delete cm a b -n dir");
    cluster.kubectl("create cm b -n dir --from-literal v=2");
    let chart = format!("blog {DATA}/chart -n dir");
    let helm = |line: &str| run(&mut cluster.api.client("helm", &words(line)));
    helm(&format!("install {chart}"));
    helm(&format!("upgrade {chart}"));
    helm("uninstall blog -n dir");
    helm(&format!("install {chart}"));
    let history = helm("history blog -n dir");
    cluster.kubectl("delete ns dir");
    cluster.kubectl("create ns dir");
    let report = out(cluster.undelete("ns/dir --wait 1s").await);
    assert_has(&report, &["and 1 object deleted just before"]);
    assert_eq!(cluster.kubectl("get cm a b c -n dir -o jsonpath={..v}"), "2");
    assert_eq!(run(&mut cluster.api.client("helm", &words("history blog -n dir"))), history);

    cluster.kubectl("create ns keys");
    cluster.kubectl("create cm a -n keys");
    cluster.kubectl("create secret generic s -n keys --from-literal v=1");
    cluster.kubectl("label cm/a secret/s app=x -n keys");
    cluster.kubectl("delete cm,secret -l app=x -n keys");
    cluster.stored().await;
    let line = format!("kube {}", cluster.undelete_line("cm,secret -l app=x -n keys --dry-run"));
    assert_has(&failure(&on_vault(cluster.site, &line).await), &["BLOCKED    secret keys/s"]);
    cluster.kubectl("create secret generic s -n keys --from-literal v=2");
    let revision = cluster.stored().await;
    let line =
        cluster.undelete_line(&format!("secret/s -n keys --revision {revision} --overwrite"));
    assert_has(&failure(&on_vault(cluster.site, &format!("kube {line}")).await), &["BLOCKED"]);
}

/// Runs some commands of kubectl, and gives the log objects that have their writes.
async fn logged(cluster: &mut Cluster<'_>, lines: &[&str]) -> Vec<PathBuf> {
    let vault = cluster.site.path("vault");
    cluster.stored().await;
    let before = files(&vault, "/log/");
    for line in lines {
        cluster.kubectl(line);
    }
    cluster.stored().await;
    let is_complete = |it: &PathBuf| !it.to_string_lossy().contains('#');
    files(&vault, "/log/")
        .into_keys()
        .filter(|it| !before.contains_key(it) && is_complete(it))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn a_damaged_part_of_the_log_is_named_wherever_it_may_hide_a_write() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    let first =
        ["create cm twice", "create cm late", "create cm a", "create cm b", "create cm beside"];
    logged(&mut cluster, &[&first[..], &["delete cm twice", "delete cm a"]].concat()).await;
    let hidden =
        ["create cm twice", "delete cm twice", "label cm late b new=yes", "create cm only"];
    let hidden = logged(&mut cluster, &hidden).await;
    logged(&mut cluster, &["delete cm b late beside"]).await;
    let damaged = Vec::from_iter(hidden.iter().map(|it| Damage::Flipped.to(it)));
    // A later deletion, a later write, and the state before a deletion.
    for objects in ["cm/twice", "cm/a cm/b", "cm/late"] {
        let output = cluster.undelete(&format!("{objects} --dry-run -o json")).await;
        assert_has(&messages(&output), &["WARNING: ", "may be missing: "]);
        let result = serde_json::from_str::<Value>(&output.out).expect(objects);
        assert_has(&result["warnings"].to_string(), &["may be missing: "]);
    }
    // The log cannot be followed beyond the damage, whatever that part had.
    let beside = cluster.undelete("cm/beside --dry-run").await;
    assert_has(&failure(&beside), &["it may lack what was changed"]);
    assert_has(&failure(&beside), &["create     configmap default/beside", "may be missing: "]);
    assert_has(&failure(&cluster.kube("log cm/only").await), &["changes may be missing: "]);
    drop(damaged);
    let sound = success(&cluster.undelete("cm/twice cm/late --dry-run").await);
    assert!(!sound.contains("may be missing"), "{sound}");
}
