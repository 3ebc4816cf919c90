//! A real kube-apiserver uses the bundled server over TLS and creates thousands of pods. After a
//! backup and a restore, another kube-apiserver must find all objects unchanged. On three members
//! they must outlast the death of the leader and the replacement of its machine.
//!
//! Run it with `make check-kube`. It takes minutes, so it is one of the slow stages of CI.

use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, Options, free_ports};
use holdfast_tests::kubernetes::ApiServer;
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Instant;
use tempfile::TempDir;

/// The number of pods, and the number that each kubectl creates.
const PODS: usize = 5_000;
const PODS_EACH: usize = 1_250;
/// Kinds that change all the time, such as heartbeats and events.
const CHANGING_KINDS: [&str; 4] =
    ["events", "events.events.k8s.io", "leases.coordination.k8s.io", "componentstatuses"];
/// Objects that the API server changes at its start and end.
const OWN_OBJECTS: [&str; 2] =
    ["endpoints default/kubernetes", "endpointslices.discovery.k8s.io default/kubernetes"];

fn start(endpoints: &str, pki: &Pki, port: u16) -> ApiServer {
    ApiServer::start(endpoints, pki, port, &["--disable-admission-plugins=ServiceAccount"])
}

fn create_pods(api: &ApiServer) {
    let folder = TempDir::new().unwrap();
    let mut creating = Vec::new();
    for first in (0..PODS).step_by(PODS_EACH) {
        let items: Vec<Value> = (first..first + PODS_EACH).map(pod).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        let file = folder.path().join(format!("pods-{first}.json"));
        std::fs::write(&file, list.to_string()).unwrap();
        let mut create = api.kubectl(&["create", "-o", "name", "-f"]);
        creating.push(create.arg(&file).stdout(Stdio::null()).spawn().unwrap());
    }
    for mut kubectl in creating {
        assert!(kubectl.wait().unwrap().success(), "{}", api.errors("", 10));
    }
}

/// All objects of all kinds, by kind, namespace and name.
fn objects(api: &ApiServer) -> BTreeMap<String, Value> {
    let stdout = |args: &[&str]| holdfast_tests::etcd::run(&mut api.kubectl(args));
    let kinds = stdout(&["api-resources", "--verbs=list", "-o", "name"]);
    let mut objects = BTreeMap::new();
    for kind in kinds.lines().filter(|kind| !CHANGING_KINDS.contains(kind)) {
        let list: Value =
            serde_json::from_str(&stdout(&["get", kind, "-A", "-o", "json"])).unwrap();
        for object in list["items"].as_array().unwrap() {
            let part = |name: &str| object["metadata"][name].as_str().unwrap_or_default();
            let name = format!("{kind} {}/{}", part("namespace"), part("name"));
            objects.insert(name, object.clone());
        }
    }
    objects.retain(|name, _| !OWN_OBJECTS.contains(&&**name));
    objects
}

fn pod(number: usize) -> Value {
    let environment: Vec<Value> = (0..12)
        .map(|at| json!({"name": format!("SETTING_{at}"), "value": format!("{number:x}-{at}-").repeat(9)}))
        .collect();
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("pod-{number}"), "namespace": "default",
            "labels": {"app": format!("app-{}", number % 50)}},
        "spec": {"nodeName": format!("node-{}", number % 20), "containers": [
            {"name": "main", "image": format!("registry.example/app:{}", number % 9), "env": environment},
            {"name": "side", "image": "registry.example/side:1"}]},
    })
}

async fn backed_up_and_restored(etcd: &Etcd, pki: &Pki) -> (Site, PathBuf) {
    let site = Site::on_disk();
    site.configure_agent(etcd, Login { pki: Some(pki), ..Login::default() });
    site.init().await;
    site.back_up().await;
    let restored = site.restore("restored", "3.6", &[]).await;
    (site, restored)
}

async fn serve(pki: &Arc<Pki>, data_dir: Option<&Path>) -> Etcd {
    let options = Options { extra: Vec::new(), ..Options::new(BUNDLED) }.with_tls(pki);
    Etcd::start_with(match data_dir {
        Some(path) => options.with_data_dir(path),
        None => options,
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn kubernetes_api_server_finds_all_objects_after_a_restore() {
    // Both servers need the same port, because it is in the endpoints of the service `kubernetes`.
    let port = free_ports().client;
    let pki = Arc::new(Pki::new());
    let etcd = serve(&pki, None).await;
    let began = Instant::now();
    let api = start(&etcd.endpoint(), &pki, port);
    eprintln!("ready after {:.1} s", began.elapsed().as_secs_f64());
    let began = Instant::now();
    create_pods(&api);
    eprintln!("{PODS} pods after {:.1} s", began.elapsed().as_secs_f64());
    let before = objects(&api);
    assert!(before.len() > PODS + 150, "{}", before.len());
    assert_eq!(api.errors("etcd", 10), "", "errors about etcd");
    api.stop();
    let (_site, data_dir) = backed_up_and_restored(&etcd, &pki).await;
    drop(etcd);
    let etcd = serve(&pki, Some(&data_dir)).await;
    let api = start(&etcd.endpoint(), &pki, port);
    let after = objects(&api);
    let differing: Vec<&String> = before
        .iter()
        .filter(|(name, object)| after.get(*name) != Some(object))
        .map(|(name, _)| name)
        .chain(after.keys().filter(|name| !before.contains_key(*name)))
        .collect();
    assert_eq!(differing, Vec::<&String>::new());
    assert_eq!(api.errors("etcd", 10), "", "errors about etcd");
    eprintln!("{} objects are the same after the restore", after.len());
    api.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn objects_outlast_a_killed_leader_and_a_replaced_member() {
    let (pki, port) = (Arc::new(Pki::new()), free_ports().client);
    let mut cluster =
        Cluster::start(Options { extra: Vec::new(), ..Options::new(BUNDLED) }.with_tls(&pki), 3)
            .await;
    let endpoints: Vec<String> = cluster.members.iter().map(Etcd::endpoint).collect();
    let api = start(&endpoints.join(","), &pki, port);
    create_pods(&api);
    let before = objects(&api);
    assert!(before.len() > PODS + 150, "{}", before.len());
    let leader = cluster.leader().await;
    let id = cluster.members[leader].id().await;
    cluster.members[leader].kill().await;
    assert!(objects(&api) == before, "after the leader was killed");
    cluster.replace(leader, id, BUNDLED).await;
    holdfast_tests::etcd::run(&mut api.kubectl(&["create", "configmap", "afterwards"]));
    api.stop();
    // Without the old server's caches, and from the new member alone.
    let api = start(&endpoints[leader], &pki, port);
    let mut after = objects(&api);
    assert!(after.remove("configmaps default/afterwards").is_some());
    assert!(after == before, "after the member was replaced");
    eprintln!("{} objects are the same on the new member", after.len());
    api.stop();
}
