//! The agent stores its node's files, and `status`, drills and `files` report them.
//! `controlPlane.root` makes a folder the node. tests/recovery.py has the same on real kubeadm.

use super::logged::*;
use super::running::configure;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Provider, Site, encryption_config};
use serde_json::Value;

const PKI: &str = "etc/kubernetes/pki";
pub(super) const API_SERVER: &str = "\
kind: Pod
spec:
  containers:
    - image: kube-apiserver:v1.34.3
      command: [kube-apiserver, --encryption-provider-config=/keys/enc.yaml]
      volumeMounts: [{name: keys, mountPath: /keys}]
  volumes: [{name: keys, hostPath: {path: /etc/keys}}]
";

pub(crate) fn save(site: &Site, path: &str, content: impl AsRef<[u8]>) {
    let path = site.path("node").join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, content).unwrap();
}

fn certificate(year: i32) -> String {
    let mut parameters = rcgen::CertificateParams::default();
    parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
    parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
}

/// A node with an API server, and data that looks like that of Kubernetes.
async fn node() -> (Etcd, Site) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    write(&etcd.client(), [put("/registry/namespaces/default", "k8s\0", 0)]).await;
    prepare(&site, &etcd).await;
    save_control_plane(&site);
    (etcd, site)
}

pub(crate) fn save_control_plane(site: &Site) {
    for name in ["ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key"] {
        save(site, &format!("{PKI}/{name}"), name);
    }
    save(site, &format!("{PKI}/ca.crt"), certificate(2200));
    save(site, "etc/kubernetes/manifests/kube-apiserver.yaml", API_SERVER);
    save(
        site,
        "etc/keys/enc.yaml",
        encryption_config(&[Provider::Local("aescbc", vec![("api", 9)])]),
    );
    save(site, "var/lib/kubelet/config.yaml", "");
    save_member(site);
}

pub(crate) fn save_member(site: &Site) {
    let pod = "\
spec:
  containers:
    - command:
        - etcd
        - --data-dir=/var/lib/etcd
        - --initial-advertise-peer-urls=http://10.0.0.1:2380
";
    save(site, "etc/kubernetes/manifests/etcd.yaml", pod);
    ["crt", "key"].iter().for_each(|end| save(site, &format!("{PKI}/etcd/ca.{end}"), end));
}

pub(crate) fn switch_on(site: &Site) {
    configure(site, "controlPlane: {root: node, node: cp1, paths: /etc/more}\n", "");
    save(site, "etc/more/haproxy.cfg", "first");
    // As on a real node, the agent's own files are among the node's.
    for file in [site.path("agent.yaml"), site.keys()] {
        save(site, &file.to_str().unwrap()[1..], std::fs::read(&file).unwrap());
    }
}

async fn status(site: &Site) -> Value {
    serde_json::from_str(&site.run(&site.on_vault(&["status", "-o", "json"])).await.out).unwrap()
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn status_and_drills_say_what_a_recovery_would_lack() {
    let (etcd, site) = node().await;
    site.back_up().await;
    let before = status(&site).await;
    assert!(before["ok"] == true && before["control_plane"]["recoverable"] == false, "{before}");
    assert!(site.refuse(&site.on_vault(&["files", "ls"])).await.contains("controlPlane"));

    switch_on(&site);
    site.back_up().await;
    assert!(printed(&site, "drill").await.contains("can be recovered from the vault alone"));
    printed(&site, "status").await;

    let sound = std::fs::read_to_string(site.path("node/etc/keys/enc.yaml")).unwrap();
    save(&site, "etc/keys/enc.yaml", format!("{sound}\n\t{{"));
    site.back_up().await;
    let broken = status(&site).await;
    assert!(
        broken["ok"] == false && broken["problems"].to_string().contains("cannot be read at"),
        "{broken}"
    );
    save(&site, "etc/keys/enc.yaml", sound);

    let of_other_secret = format!("k8s:enc:aescbc:v1:api:{}", "x".repeat(48));
    write(&etcd.client(), [put("/registry/secrets/a/b", &of_other_secret, 0)]).await;
    site.back_up().await;
    assert!(printed(&site, "drill").await.contains("It lacks the API server's key aescbc:v1:api"));
    let tried = status(&site).await;
    assert!(tried["ok"] == false && tried["control_plane"]["recoverable"] == false, "{tried}");

    write(&etcd.client(), [put("/registry/secrets/a/b", "k8s:enc:aescbc:v1:gone:x", 0)]).await;
    save(&site, &format!("{PKI}/apiserver.crt"), certificate(2020));
    save(
        &site,
        "etc/more/copy.yaml",
        [b"# a copy\n", &*std::fs::read(site.keys()).unwrap()].concat(),
    );
    assert!(site.back_up().await.err.contains("it holds a key of the vault"));
    let after = status(&site).await;
    for words in ["aescbc:v1:gone", "apiserver.crt of cp1 expired", "copy.yaml"] {
        assert!(after["ok"] == false && after["problems"].to_string().contains(words), "{after}");
    }
    let to = site.path("extracted");
    site.succeed(&site.on_vault(&["files", "extract", to.to_str().unwrap()])).await;
    assert_eq!(std::fs::read(to.join("cp1").join(PKI).join("sa.key")).unwrap(), b"sa.key");
    assert!(!to.join("cp1/etc/more/copy.yaml").exists());
    site.refuse(&site.on_vault(&["files", "extract", to.to_str().unwrap()])).await;

    std::fs::copy(site.keys(), site.path("node/etc/keys/enc.yaml")).unwrap();
    let checked = site
        .succeed(&["config", "check", "-o", "json", site.path("agent.yaml").to_str().unwrap()])
        .await;
    assert!(checked.out.contains("keep a copy of that file"), "{}", checked.out);
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_change_is_stored_but_not_a_wiped_node_nor_another_authority() {
    let (_etcd, site) = node().await;
    switch_on(&site);
    let mut agent = active(&site).await;
    let stored = |count| {
        move |agent: &super::running::Agent<'_>| {
            agent.log().matches("Stored this node's files").count() == count
        }
    };
    agent.wait("the first version", stored(1)).await;
    let between = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(1);
    save(&site, "etc/more/haproxy.cfg", "the second");
    agent.wait("the second version", stored(2)).await;
    let current = printed(&site, "files ls -o json").await;
    assert_ne!(current, printed(&site, &format!("files ls -o json --time {between:.0}")).await);

    std::fs::remove_file(site.path("node").join(PKI).join("ca.key")).unwrap();
    agent.logged("ca.key is gone").await;
    save(&site, &format!("{PKI}/ca.crt"), certificate(2200));
    save(&site, &format!("{PKI}/ca.key"), "another");
    agent.logged("another CA").await;
    assert_eq!(current, printed(&site, "files ls -o json").await);
    site.back_up().await;
    agent.wait("the new authority", stored(3)).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_drill_tries_the_keys_on_the_values_of_the_log_too() {
    let (etcd, site) = node().await;
    switch_on(&site);
    let mut agent = active(&site).await;
    agent.logged("Stored this node's files").await;
    // The stored key has this name, but does not open it.
    let secret = put("/registry/secrets/a/b", &format!("k8s:enc:aescbc:v1:api:{:032}", 0), 0);
    agent.stored(write(&etcd.client(), [secret]).await).await;
    let report = printed(&site, "drill").await;
    assert!(report.contains("lacks the API server's key aescbc:v1:api"), "{report}");
    let other = encryption_config(&[Provider::Local("aescbc", vec![("api", 8)])]);
    save(&site, "etc/keys/enc.yaml", other);
    agent.logged("aescbc:v1:api has another secret").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_wiped_node_does_not_replace_a_damaged_version() {
    let (_etcd, site) = node().await;
    let versions = || {
        let folders = std::fs::read_dir(site.path("vault/c")).unwrap().flatten();
        let files = folders.filter_map(|it| std::fs::read_dir(it.path().join("files")).ok());
        Vec::from_iter(files.flatten().flatten().map(|it| it.path()))
    };
    switch_on(&site);
    site.back_up().await;
    let first = versions();
    save(&site, "etc/more/haproxy.cfg", "the second");
    site.back_up().await;
    let second = versions().into_iter().find(|it| !first.contains(it)).unwrap();
    std::fs::write(second, "damaged").unwrap();
    let to = site.path("extracted");
    let extract = site.on_vault(&["files", "extract", to.to_str().unwrap()]);
    assert!(site.refuse(&extract).await.contains("--accept-partial") && !to.exists());
    let listed = site.command(&site.on_vault(&["files", "ls"])).output().unwrap();
    assert_eq!(listed.status.code(), Some(3));

    let key = format!("{PKI}/ca.key");
    std::fs::remove_file(site.path("node").join(&key)).unwrap();
    let said = site.back_up().await.err;
    assert!(said.contains("ca.key is gone"), "{said}");
    assert_eq!(status(&site).await["control_plane"]["recoverable"], false);
    save(&site, &key, "ca.key");
    site.back_up().await;
    assert_eq!(status(&site).await["control_plane"]["recoverable"], true);
}
