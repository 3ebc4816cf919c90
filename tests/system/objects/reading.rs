//! `kube get` and `kube serve` beside a real API server on a restore of the same moment.

use super::*;
use holdfast_tests::etcd::Options;
use std::collections::{BTreeSet, HashMap};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};

/// The types that have columns of their own.
const TABLES: &str = "all,rc,cm,secrets,sa,quota,pvc,ep,endpointslices,ing,netpol,pdb,roles,rolebindings,controllerrevisions,db,limits";
const CLUSTER_TABLES: &str =
    "ns,nodes,pv,sc,pc,crd,clusterrolebindings,mutatingwebhookconfigurations";

/// `holdfast kube serve`. Killed when dropped.
pub(super) struct Served {
    process: Child,
    pub(super) kubeconfig: PathBuf,
}

impl Served {
    fn start(cluster: &Cluster<'_>, revision: i64) -> Served {
        Served::of(cluster.site, &cluster.line(&format!("serve --revision {revision}")))
    }

    pub(super) fn of(site: &Site, line: &str) -> Served {
        let mut command = site.command(&site.on_vault(&words(line)));
        command.env("TMPDIR", site.path("")).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut served = Served { process: command.spawn().unwrap(), kubeconfig: PathBuf::new() };
        let line =
            BufReader::new(served.process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        served.kubeconfig = line.strip_prefix("export KUBECONFIG=").unwrap().into();
        served
    }

    fn client(&self, cluster: &Cluster<'_>, program: &str, line: &str) -> std::process::Command {
        let mut command = cluster.api.client(program, &words(line));
        command.env("KUBECONFIG", &self.kubeconfig);
        command
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Each line's words, without ages: ours count from the moment, and the real ones from now.
fn without_ages(text: &str) -> Vec<String> {
    let is_age = |word: &str| {
        let word = word.trim_matches(['(', ')']);
        word.starts_with(|it: char| it.is_ascii_digit())
            && word.ends_with(['s', 'm'])
            && word.chars().all(|it| it.is_ascii_digit() || "sm".contains(it))
    };
    let line = |line: &str| {
        Vec::from_iter(line.split_whitespace().map(|it| if is_age(it) { "AGE" } else { it }))
            .join(" ")
    };
    text.lines().map(line).collect()
}

#[track_caller]
fn assert_same(what: &str, ours: &[String], real: &[String]) {
    assert!(!real.is_empty(), "{what}");
    let first = ours.iter().zip(real).find(|(ours, real)| ours != real);
    assert_eq!((first, ours.len()), (None, real.len()), "{what}: ours, and the real one");
}

/// Compares all objects that the real server has not written. Returns their number and kinds.
async fn compare_objects(
    real: &ApiServer,
    revision: i64,
    kube: impl AsyncFn(&str) -> CommandOutput,
) -> (usize, BTreeSet<String>) {
    let types = run(&mut real.kubectl(&words("api-resources --verbs=list -o name")));
    let types = Vec::from_iter(
        types.lines().filter(|it| !["componentstatuses", "events.events.k8s.io"].contains(it)),
    );
    let line = format!("get {} -A -o json --show-managed-fields", types.join(","));
    let items = |text: String| {
        serde_json::from_str::<Value>(&text).unwrap()["items"].as_array().unwrap().clone()
    };
    let ours = items(out(kube(&format!("{line} --revision {revision}")).await));
    let ours =
        HashMap::<_, _>::from_iter(ours.iter().map(|it| (it["metadata"]["uid"].as_str(), it)));
    let (mut kinds, mut count) = (BTreeSet::new(), 0);
    for object in items(run(&mut real.kubectl(&words(&line)))) {
        let metadata = &object["metadata"];
        if metadata["resourceVersion"].as_str().unwrap().parse::<i64>().unwrap() <= revision {
            assert_eq!(ours.get(&metadata["uid"].as_str()), Some(&&object));
            kinds.insert(object["kind"].to_string());
            count += 1;
        }
    }
    eprintln!("{count} objects of {} kinds are equal", kinds.len());
    assert!(ours.len() - count < 20, "{} of ours were not compared", ours.len() - count);
    (count, kinds)
}

async fn compare_output(cluster: &Cluster<'_>, real: &ApiServer, served: &Served, revision: i64) {
    let lines = |text: String| Vec::from_iter(text.lines().map(str::to_owned));
    let both = |line: &str| {
        [run(&mut served.client(cluster, "kubectl", line)), run(&mut real.kubectl(&words(line)))]
    };
    for line in [
        format!("get {TABLES},events -n shop -o yaml --chunk-size 3"),
        "get pods -A -l app=web --field-selector status.phase!=Running -o name".to_owned(),
        "rollout history -n shop deploy/web --revision 1".to_owned(),
    ] {
        let [ours, real] = both(&line).map(lines);
        assert_same(&line, &ours, &real);
    }
    let described =
        "deploy,rs,sts,pods,jobs,cj,svc,ing,pvc,cm,secrets,sa,db,hpa,netpol,quota,pv,nodes";
    let [ours, theirs] = both(&format!("describe {described} -n shop")).map(|it| without_ages(&it));
    assert_same("describe", &ours, &theirs);
    for line in [
        format!("get {TABLES} -n shop -o wide"),
        format!("get {CLUSTER_TABLES} -o wide"),
        "get ds,rc,limits -o wide --show-labels".to_owned(),
        "get deploy -A".to_owned(),
        "get events -n shop -o wide".to_owned(),
        "get -n shop svc/web deploy/web -o name".to_owned(),
        "get -n shop svc/web -o json".to_owned(),
        "get -n shop svc -o jsonpath={.items[*].spec.ports[0]}".to_owned(),
        "get -n shop svc -o custom-columns=A:.metadata.name,B:spec.selector.app --sort-by .spec.ports[0].port".to_owned(),
    ] {
        let [served, real] = both(&line).map(|it| without_ages(&it));
        assert_same(&format!("served: {line}"), &served, &real);
        let ours = out(cluster.kube(&format!("{line} --revision {revision}")).await);
        assert_same(&line, &without_ages(&ours), &real);
    }
}

/// kubectl needs two requests for it. Older clients read the document of each group.
fn check_discovery(cluster: &Cluster<'_>, served: &Served) {
    let output = served.client(cluster, "kubectl", "api-resources -v 6").output().unwrap();
    let requests = String::from_utf8_lossy(&output.stderr);
    assert!(requests.contains("/apis?") && !requests.contains("/apis/apps"), "{requests}");
    assert_has(&String::from_utf8_lossy(&output.stdout), &["deploy ", "example.com/v1"]);
    let raw =
        |path: &str| run(&mut served.client(cluster, "kubectl", &format!("get --raw {path}")));
    assert_has(&raw("/apis"), &["APIGroupList", "apps/v1"]);
    assert_has(&raw("/apis/apps/v1"), &["APIResourceList", "deployments"]);
}

/// kubectl asks these in protobuf, as k9s does.
fn check_reviews(cluster: &Cluster<'_>, served: &Served) {
    for (line, answer) in [
        ("auth can-i watch deploy -A", "yes"),
        ("auth can-i get /readyz", "yes"),
        ("auth can-i delete secret/orders-login -n shop", "no - this is a backup"),
        ("auth can-i get pods --subresource log", "no - a backup has"),
        ("auth can-i --list", "[get list watch]"),
        ("auth whoami", "holdfast"),
        ("get --raw /readyz", "ok"),
    ] {
        let output = served.client(cluster, "kubectl", line).output().unwrap();
        assert_has(&String::from_utf8_lossy(&output.stdout), &[answer]);
    }
}

fn check_guards(cluster: &Cluster<'_>, served: &Served) {
    assert_eq!(std::fs::metadata(&served.kubeconfig).unwrap().permissions().mode() & 0o777, 0o600);
    // With a certificate, kubectl sends no token and asks for no password.
    let url = run(&mut served.client(cluster, "kubectl", "config view -o jsonpath={..server}"));
    let own = cluster.pki.client("root");
    let mut tokenless = cluster.api.kubectl(&words(
        "get --raw /api/v1/secrets --insecure-skip-tls-verify --kubeconfig /dev/null",
    ));
    tokenless.arg("--server").arg(url).arg("--client-key").arg(own.key);
    let output = tokenless.arg("--client-certificate").arg(own.cert).output().unwrap();
    assert_has(&String::from_utf8_lossy(&output.stderr), &["You must be logged in"]);
    for (line, reason) in [
        ("get --raw /api/v1/secrets --token wrong", "You must be logged in"),
        ("get --raw /version --token wrong", "You must be logged in"),
        ("auth can-i get secrets --as jane", "what other users may do"),
        ("delete -n shop cm/settings", "read-only"),
        ("get -n shop cm/none", "configmaps \"none\" not found"),
    ] {
        let output = served.client(cluster, "kubectl", line).output().unwrap();
        assert!(!output.status.success() && output.stdout.is_empty(), "{line}");
        assert_has(&String::from_utf8_lossy(&output.stderr), &[reason]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn objects_of_forty_kinds_read_as_on_a_real_api_server() {
    let site = Site::on_disk();
    let mut cluster = Cluster::start(&site).await;
    cluster.kubectl(&format!("apply -f {DATA}/kinds.yaml"));
    run(&mut cluster.api.client("helm", &["install", "blog", &format!("{DATA}/chart")]));
    let revision = cluster.stored().await;

    // kubectl reads our YAML as the same objects, and creates them from it.
    let before = cluster.get("cm/texts")["data"].take();
    cluster.kubectl("delete cm/texts");
    for options in ["", " --export"] {
        let yaml = out(cluster
            .kube(&format!("get cm/texts -o yaml --revision {revision}{options}"))
            .await);
        std::fs::write(site.path("texts.yaml"), yaml).unwrap();
        cluster.kubectl(&format!("apply -f {}", site.path("texts.yaml").display()));
        assert_eq!(cluster.get("cm/texts")["data"], before);
    }

    let data_dir = site.restore("restored", "3.6", &["--revision", &revision.to_string()]).await;
    let restored = Etcd::start_with(Options::new(BUNDLED).with_data_dir(&data_dir)).await;
    let (real, mut served) =
        (start_api_server(&site, &restored, &cluster.pki), Served::start(&cluster, revision));
    let typo =
        cluster.kube("get pods -A --field-selector status.phaze=Running,status.phase=").await;
    assert_eq!(Vec::from_iter(messages(&typo).matches("has the field status.pha")).len(), 1);
    let (_, kinds) = compare_objects(&real, revision, async |line| cluster.kube(line).await).await;
    assert!(kinds.len() >= 40, "{kinds:?}");
    compare_output(&cluster, &real, &served, revision).await;
    assert_has(&run(&mut served.client(&cluster, "helm", "list")), &["blog-1.0.0", "deployed"]);
    check_discovery(&cluster, &served);
    check_reviews(&cluster, &served);
    check_guards(&cluster, &served);
    holdfast_peers::signal("TERM", served.process.id());
    assert!(served.process.wait().unwrap().success() && !served.kubeconfig.exists());

    let keyless = failure(&on_vault(&site, "kube get secrets -n shop").await);
    assert_has(&keyless, &["secretbox:v1:box, which is missing", "--encryption-config"]);
    assert_has(
        &out(cluster.kube("log deploy/web -n shop -p").await),
        &["update     kubectl-set", "+        image: example:2"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn every_object_of_a_real_snapshot_reads_as_on_a_real_api_server() {
    let (site, pki) = (Site::on_disk(), Pki::new());
    let data_dir = crate::reading::kubernetes(&site.path(""));
    std::fs::copy(format!("{DATA}/../k8s/encryption.yaml"), site.path("api.yaml")).unwrap();
    let etcd = Etcd::start_with(Options::new(BUNDLED).with_data_dir(&data_dir)).await;
    let [file, keys] = ["k8s.db", "api.yaml"].map(|it| site.path(it).display().to_string());
    let status = site.succeed(&["utl", "snapshot", "status", &file, "-w", "json"]).await;
    let revision =
        serde_json::from_str::<Value>(&status.out).unwrap()["revision"].as_i64().unwrap();
    let real = start_api_server(&site, &etcd, &pki);
    let kube = async |line: &str| {
        site.run(&words(&format!("kube {line} --file {file} --encryption-config {keys}"))).await
    };
    assert!(compare_objects(&real, revision, kube).await.0 > 6_000);
}
