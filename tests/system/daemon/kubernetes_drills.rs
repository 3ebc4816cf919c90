//! Drills of Kubernetes data: L7 with and without a kube-apiserver, and the report as a page.

use super::logged::*;
use super::node_files::{API_SERVER, save};
use super::running::{Agent, QUICK, configure};
use holdfast_api::etcdserverpb::PutRequest;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_peers::{any_etcd, peer};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::site::{Login, Provider, Site, encryption_config};
use holdfast_tests::workload::until;
use serde_json::{Value, json};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// The keys of the real cluster.
const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/k8s/encryption.yaml");
const HOSTILE: &str = "<script>alert(1)</script>";

async fn backed_up(etcd: &Etcd) -> Site {
    let site = Site::on_disk();
    site.configure_agent(etcd, Login::default());
    site.init().await;
    site.back_up().await;
    site
}

async fn real_cluster() -> (tempfile::TempDir, Etcd, Site) {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = crate::reading::kubernetes(folder.path());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    let site = backed_up(&etcd).await;
    (folder, etcd, site)
}

/// A protobuf envelope around an object that has only its name.
fn object(key: &str, kind: &str) -> Request {
    let field = |number: u8, bytes: &[u8]| {
        [&[number << 3 | 2, u8::try_from(bytes.len()).unwrap()], bytes].concat()
    };
    let name = key.rsplit('/').next().unwrap().as_bytes();
    let kind = field(1, &[field(1, b"v1"), field(2, kind.as_bytes())].concat());
    let value = [&b"k8s\0"[..], &kind, &field(2, &field(1, &field(1, name)))].concat();
    Request::RequestPut(PutRequest { key: key.into(), value, ..Default::default() })
}

/// A namespace and a pod, below a prefix that the drill has to find.
async fn small_cluster() -> (Etcd, Site) {
    let etcd = Etcd::start(any_etcd()).await;
    let namespace = object("/own/namespaces/kube-system", "Namespace");
    write(&etcd.client(), [namespace, object("/own/pods/kube-system/web", "Pod")]).await;
    let site = backed_up(&etcd).await;
    (etcd, site)
}

async fn drill(site: &Site, more: &[&str]) -> Value {
    let output = site.run(&site.on_vault(&[&["drill", "-o", "json"], more].concat())).await;
    let report: Value = serde_json::from_str(&output.out).expect(&output.err);
    let is_whole = report["failure"].is_null() && !objects_to(&report, "secrets_locked");
    assert_eq!(output.succeeded, is_whole, "{report:#}");
    report
}

fn objects_to(report: &Value, kind: &str) -> bool {
    let mut caveats = report["caveats"].as_array().unwrap().iter();
    report["ok"] == false && caveats.any(|caveat| caveat["kind"] == kind)
}

async fn status(site: &Site, more: &[&str]) -> Value {
    let output = site.run(&site.on_vault(&[&["status", "-o", "json"], more].concat())).await;
    serde_json::from_str(&output.out).expect(&output.err)
}

/// The level that a drill reached, and the one that failed.
fn levels(report: &Value) -> (&str, Option<&str>) {
    (report["level"].as_str().unwrap(), report["failure"]["level"].as_str())
}

fn assert_says(part: &Value, text: &str) {
    assert!(part.to_string().contains(text), "{text}: {part:#}");
}

async fn store_the_keys(site: &Site) {
    save(site, "etc/kubernetes/manifests/kube-apiserver.yaml", API_SERVER);
    save(site, "etc/keys/enc.yaml", std::fs::read(KEYS).unwrap());
    configure(site, "controlPlane: {root: node, node: cp1}\n", "");
    site.back_up().await;
}

fn file(site: &Site, name: &str, content: &str) -> String {
    let path = site.path(name);
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// A kube-apiserver that writes down its process id and its network, and then runs `command`.
fn watched(site: &Site, command: &str) -> String {
    let seen = site.path("seen").display().to_string();
    let script = format!(
        "#!/bin/sh\n[ \"$1\" != --version ] || exec echo Kubernetes v1.34.3\n\
         (echo $$; readlink /proc/self/ns/net) >{seen}.new\nmv {seen}.new {seen}\nexec {command}\n"
    );
    site.script("kube-apiserver", &script)
}

/// Waits until the watched program has started, in another network. Returns whether it still runs.
async fn isolated(site: &Site) -> impl Fn() -> bool + use<> {
    until("it starts", || site.path("seen").exists()).await;
    let seen = std::fs::read_to_string(site.path("seen")).unwrap();
    let (id, network) = seen.trim().split_once('\n').unwrap();
    assert_ne!(Path::new(network), std::fs::read_link("/proc/self/ns/net").unwrap());
    let command_line = format!("/proc/{id}/cmdline");
    move || !std::fs::read(&command_line).unwrap_or_default().is_empty()
}

/// A drill as root of a user namespace, after the shell's words `before`.
fn restricted_drill(site: &Site, before: &str, more: &[&str]) -> Value {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "sh", "-c", &format!("{before} \"$@\""), "sh"]);
    command.arg(holdfast_peers::holdfast()).args(site.on_vault(&["drill", "-o", "json"]));
    let output = command.args(more).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).expect(&errors)
}

#[tokio::test]
async fn a_real_cluster_passes_l7_with_its_keys_and_fails_with_a_file_that_lacks_one() {
    let (_folder, _etcd, site) = real_cluster().await;
    let without = drill(&site, &[]).await;
    assert_eq!(levels(&without), ("L6", None));
    assert_says(
        &without["notes"],
        "L7 is not proven: encrypted values need the key aescbc:v1:key1",
    );
    assert!(objects_to(&without, "secrets_locked"), "{without:#}");
    assert!(objects_to(&status(&site, &[]).await, "secrets_locked"));

    let report = drill(&site, &["--encryption-config", KEYS]).await;
    assert_eq!(levels(&report), ("L7", None), "{report:#}");
    // As its API server counted them: tests/data/k8s/digest.txt.
    let counts = [("Pod", 5500), ("Secret", 150), ("ConfigMap", 152), ("Deployment.apps", 100)];
    for (kind, count) in counts {
        assert_eq!(report["kubernetes"]["kinds"][kind], count, "{kind}");
    }
    assert_eq!(report["kubernetes"]["decrypted"], json!({"aescbc:v1:key1": 150}));
    assert_eq!(site.snapshots().await[0]["proven_level"], 7);
    assert_eq!(status(&site, &[]).await["ok"], true, "the key has proven to exist");

    store_the_keys(&site).await;
    let other = encryption_config(&[Provider::Local("aescbc", vec![("key2", 9)])]);
    let report = drill(&site, &["--encryption-config", &file(&site, "other.yaml", &other)]).await;
    assert_eq!(levels(&report), ("L6", Some("L7")));
    assert_says(&report["failure"], "the key aescbc:v1:key1 of 150 values");
    assert!(!report["control_plane"].to_string().contains("key1"), "the vault has it");
    let right = std::fs::read_to_string(KEYS).unwrap();
    let entry =
        |name: &str| format!("- {{resources: ['{name}'], providers: [{{identity: {{}}}}]}}\n");
    let after = |name| right.replacen("resources:\n", &format!("resources:\n{}", entry(name)), 1);
    for (content, reason) in [
        (right.replace("secrets", "pods"), "It must list the key aescbc:v1:key1 for secrets"),
        (after("*.*"), "stands after a wildcard"),
    ] {
        let report = drill(&site, &["--encryption-config", &file(&site, "x.yaml", &content)]).await;
        assert_eq!(levels(&report), ("L6", Some("L7")));
        assert_says(&report["failure"], reason);
    }
    let text = site.succeed(&site.on_vault(&["drill"])).await.out;
    assert!(text.contains("verified up to L7 (objects readable), without an API server"), "{text}");

    site.assert_not_printed(&[b"VRsWi8cgPRUCW6DrAMlZdD1Dtl9QRTBs8V0J"]);
}

#[tokio::test]
async fn only_damage_in_a_live_object_fails_l7() {
    let (etcd, site) = small_cluster().await;
    let after = async |change: Vec<Request>| {
        write(&etcd.client(), change).await;
        site.back_up().await;
        drill(&site, &[]).await
    };
    let report =
        after(vec![object("/own/novelties/a", "Novelty"), put("/other/a/b", "x", 0)]).await;
    assert_eq!(levels(&report), ("L7", None), "{report:#}");
    assert_eq!(report["kubernetes"]["unknown_kinds"], json!({"Novelty": 1}));
    for value in ["k8s\0\n\x7fcut", "no object"] {
        let report = after(vec![put("/own/pods/a/broken", value, 0)]).await;
        assert_eq!(levels(&report), ("L6", Some("L7")), "{report:#}");
        assert_says(&report["failure"], "/own/pods/a/broken");
    }
    let report = after(vec![delete("/own/pods/a/broken"), put("/own/notes/a", "text", 0)]).await;
    assert_eq!(levels(&report), ("L6", None), "{report:#}");
    assert_says(&report["notes"], "/own/notes/a");
    let report =
        after(vec![delete("/own/notes/a"), object("/own/pods/kube-system/web", "Pod")]).await;
    assert_eq!(levels(&report), ("L7", None), "{report:#}");
    assert_eq!(report["kubernetes"]["kinds"], json!({"Namespace": 1, "Pod": 1}));
}

#[tokio::test]
async fn secrets_need_no_stored_key_if_a_kms_has_it_or_it_is_kept_elsewhere() {
    let (etcd, site) = small_cluster().await;
    write(&etcd.client(), [put("/own/secrets/a/kms", "k8s:enc:kms:v1:plugin:x", 0)]).await;
    site.back_up().await;
    assert_eq!(drill(&site, &[]).await["ok"], true);
    assert_eq!(status(&site, &[]).await["ok"], true);

    write(&etcd.client(), [put("/own/secrets/a/b", "k8s:enc:aescbc:v1:own:x", 0)]).await;
    site.back_up().await;
    assert!(objects_to(&status(&site, &[]).await, "secrets_locked"));
    assert_eq!(status(&site, &["--accept", "keys-elsewhere"]).await["ok"], true);
    site.back_up().await;
    let program = watched(&site, "false");
    let skipped = ["drill", "-o", "json", "--api-server", &program];
    let report = serde_json::from_str(&site.run(&site.on_vault(&skipped)).await.out).unwrap();
    assert!(objects_to(&report, "api_server_skipped"), "{report:#}");
    assert!(!objects_to(&report, "secrets_locked"), "{report:#}");
}

#[tokio::test]
async fn other_data_stays_at_l6_without_a_word_about_kubernetes() {
    let etcd = Etcd::start(any_etcd()).await;
    write(&etcd.client(), [put("/registry/pods/a/b", "of another program", 0)]).await;
    let report = drill(&backed_up(&etcd).await, &["--encryption-config", KEYS]).await;
    assert_eq!((levels(&report), &report["kubernetes"]), (("L6", None), &Value::Null));
    assert!(!report["notes"].to_string().contains("L7"), "{report:#}");
}

#[tokio::test]
async fn the_agents_failure_at_l7_stands_until_a_drill_reaches_l7() {
    let (etcd, site) = small_cluster().await;
    let secret = "/own/secrets/a/b";
    write(&etcd.client(), [put(secret, "k8s:enc:aescbc:v1:gone:x", 0)]).await;
    site.back_up().await;
    std::fs::copy(KEYS, site.path("api.yaml")).unwrap();
    let section = "drill: {schedule: '@yearly', directory: drills, encryptionConfig: api.yaml}\n";
    configure(&site, &format!("{QUICK}{section}"), "");
    let mut agent = Agent::start(&site, &[]);
    agent.says(503, "api.yaml does not open all values. They need the key aescbc:v1:gone").await;
    // The page shows the failure a moment before the state file has it.
    agent.signal("TERM");
    agent.ended().await;
    drop(agent);
    let stands = async || {
        site.back_up().await;
        let state = std::fs::read(site.path("state/agent.json")).unwrap();
        serde_json::from_slice::<Value>(&state).unwrap()["drillFailure"].is_object()
    };
    assert_eq!(levels(&drill(&site, &[]).await), ("L6", None));
    assert!(stands().await);
    let config = site.path("agent.yaml").display().to_string();
    let output = site.run(&["drill", "--config", &config]).await;
    assert!(output.out.contains("level L7 failed"), "it takes the agent's file: {}", output.out);
    write(&etcd.client(), [delete(secret)]).await;
    site.back_up().await;
    assert_eq!(levels(&drill(&site, &[]).await), ("L7", None));
    assert!(!stands().await);
    Agent::start(&site, &[]).until("holdfast_proven_level", |level| level == 7.0).await;
}

#[tokio::test]
async fn the_first_drill_of_a_new_vault_has_the_keys_among_the_nodes_files() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    write(&etcd.client(), [object("/own/namespaces/kube-system", "Namespace")]).await;
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    save(&site, "etc/kubernetes/manifests/kube-apiserver.yaml", API_SERVER);
    save(&site, "etc/keys/enc.yaml", std::fs::read(KEYS).unwrap());
    let sections =
        "drill: {schedule: '@yearly', directory: drills}\ncontrolPlane: {root: node, node: cp1}\n";
    configure(&site, &format!("{QUICK}{sections}"), "");
    let mut agent = Agent::start(&site, &[]);
    agent.until("holdfast_proven_level", |level| level == 7.0).await;
    until("it says so", || agent.log().contains("Drill passed")).await;
    let log = agent.log();
    let (before, _) = log.split_once("Drill passed").unwrap();
    assert!(before.contains("Stored this node's files"), "{log}");
}

#[tokio::test]
async fn the_page_tells_each_result_and_keeps_names_as_text() {
    let (etcd, site) = small_cluster().await;
    let path = site.path("report.html").display().to_string();
    let page = || std::fs::read_to_string(&path).unwrap();
    drill(&site, &["--report", &path]).await;
    assert!(
        page().contains("Passed: verified up to L7 (objects readable), without an API server"),
        "{}",
        page()
    );

    let sealed = format!("k8s:enc:aescbc:v1:{HOSTILE}:x");
    let secret = put(&format!("/own/secrets/a/{HOSTILE}"), &sealed, 0);
    write(&etcd.client(), [secret, object("/own/novelties/a", HOSTILE)]).await;
    site.back_up().await;
    drill(&site, &["--report", &path, "--encryption-config", KEYS]).await;
    let failed = page();
    assert!(failed.contains("FAILED at level L7") && !failed.contains("Passed"), "{failed}");
    assert!(failed.contains("&#60;script&#62;alert(1)"), "{failed}");
    for foreign in ["<script", "src=", "href=", "url("] {
        assert!(!failed.contains(foreign), "{foreign}: {failed}");
    }
    let marks =
        ["dot", "cross", "ring"].map(|it| failed.matches(&format!("class=\"{it}\"")).count());
    assert_eq!(marks, [1, 1, 2], "one drill passed, one failed, and each picture marks this one");

    let listing = ["drills", "--since", "2d", "--report", &path, "-o", "json"];
    let audit: Value =
        serde_json::from_str(&site.succeed(&site.on_vault(&listing)).await.out).unwrap();
    assert_eq!([0, 1].map(|at| audit["drills"][at]["result"].clone()), ["passed", "failed"]);
    assert_eq!(audit["days"][0]["result"], "before-vault");
    assert!(page().contains("1 passed, 1 failed") && !page().contains("<script"), "{}", page());

    let wrong = ["drill", "--report", &path, "--api-server", "/bin/true"];
    assert!(site.refuse(&site.on_vault(&wrong)).await.contains("as a kube-apiserver"));
    assert!(page().contains("nothing is proven") && page().contains("as a kube-apiserver"));
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn a_real_api_server_lists_the_pods_and_reads_a_secret() {
    let (_folder, _etcd, site) = real_cluster().await;
    store_the_keys(&site).await;
    let program = watched(&site, &format!("{} \"$@\"", peer("kube-apiserver").display()));
    // Without capabilities, as in the units.
    let report =
        restricted_drill(&site, "exec setpriv --bounding-set=-all", &["--api-server", &program]);
    assert_eq!(levels(&report), ("L7", None), "{report:#}");
    let served = &report["kubernetes"]["api_server"];
    assert_eq!((&served["pods"], &served["secrets"]), (&json!(5500), &json!(150)), "{report:#}");
    let runs = isolated(&site).await;
    assert!(served["secret_read"].is_string() && !runs(), "{report:#}");

    // Only the API server gets this file, which has no key for Secrets.
    let keys = std::fs::read_to_string(KEYS).unwrap().replace("[secrets]", "[jobs.batch]");
    let keys = file(&site, "other.yaml", &keys);
    let server = peer("kube-apiserver").display().to_string();
    let program = watched(&site, &format!("{server} \"$@\" --encryption-provider-config={keys}"));
    let report = drill(&site, &["--api-server", &program]).await;
    assert_eq!(levels(&report), ("L6", Some("L7")), "{report:#}");
    assert_says(&report["failure"], "/api/v1/secrets");
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn an_api_server_runs_only_in_its_own_network_and_ends_with_the_drill() {
    let (_etcd, site) = small_cluster().await;
    let program = watched(&site, "sleep 600");
    let forbidden = "echo 0 >/proc/sys/user/max_net_namespaces && exec";
    let report = restricted_drill(&site, forbidden, &["--api-server", &program]);
    assert_eq!(
        (levels(&report), &report["kubernetes"]["api_server"]),
        (("L7", None), &Value::Null)
    );
    assert_says(&report["notes"], "no API server was started");
    assert!(objects_to(&report, "api_server_skipped"), "{report:#}");
    assert!(!site.path("seen").exists());

    let sandboxes = site.path("sandboxes").display().to_string();
    let arguments = ["drill", "--api-server", &program, "--directory", &sandboxes];
    let mut command = site.command(&site.on_vault(&arguments));
    let mut running = command.stderr(Stdio::null()).spawn().unwrap();
    let runs = isolated(&site).await;
    until("it runs", &runs).await;
    running.kill().unwrap();
    running.wait().unwrap();
    until("it ends", || !runs()).await;

    std::fs::remove_file(site.path("seen")).unwrap();
    let mut running = command.spawn().unwrap();
    let runs = isolated(&site).await;
    until("it runs", &runs).await;
    holdfast_tests::etcd::run(Command::new("kill").arg(running.id().to_string()));
    assert_eq!(running.wait().unwrap().signal(), Some(15));
    assert_eq!(std::fs::read_dir(&sandboxes).unwrap().count(), 0);
    until("it ends", || !runs()).await;

    let report =
        drill(&site, &["--api-server", &watched(&site, "sh -c 'echo bad flag >&2; exit 3'")]).await;
    assert_eq!(levels(&report), ("L6", Some("L7")));
    assert_says(&report["failure"], "it ended with exit status: 3");
    assert_says(&report["notes"], "bad flag");
}
