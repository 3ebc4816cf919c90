//! Machines set up by kubeadm and k3s, as folders.

use super::*;

/// The parts of kubeadm's manifest that a restore reads.
fn kubeadm(name: &str, more: &str) -> String {
    format!(
        "apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://10.0.0.1:2379
    - --cert-file=/etc/kubernetes/pki/etcd/server.crt
    - --client-cert-auth=true
    - --data-dir=/var/lib/etcd
    - --initial-advertise-peer-urls=https://10.0.0.1:2380
    - --initial-cluster={name}=https://10.0.0.1:2380
    - --key-file=/etc/kubernetes/pki/etcd/server.key
    - --name={name}
{more}    image: registry.k8s.io/etcd:3.5.21-0
    name: etcd
    volumeMounts:
    - mountPath: /var/lib/etcd
      name: etcd-data
  hostNetwork: true
  volumes:
  - hostPath:
      path: /srv/etcd
      type: DirectoryOrCreate
    name: etcd-data
"
    )
}

fn machine(files: &[(&str, String)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

#[test]
fn member_flags_are_read_from_the_manifest() {
    let more = "    - --wal-dir=/var/lib/etcd/log\n";
    let root = machine(&[("etc/kubernetes/manifests/etcd.yaml", kubeadm("cp1", more))]);
    let manifest = Node::inspect(root.path()).manifest.unwrap();
    assert!(manifest.in_place);
    assert_eq!(manifest.name(), Some("cp1"));
    assert_eq!(manifest.data_dir().unwrap(), Path::new("/srv/etcd"));
    assert_eq!(manifest.wal_dir().unwrap(), Path::new("/srv/etcd/log"));
    assert_eq!(manifest.peer_urls(), ["https://10.0.0.1:2380"]);
    assert_eq!(manifest.client_urls(), ["https://10.0.0.1:2379"]);
    assert_eq!(manifest.initial_cluster(), Some("cp1=https://10.0.0.1:2380"));
    assert_eq!(manifest.version(), Some(holdfast_core::versions::V3_5));
    let client = manifest.tls().client.unwrap();
    assert_eq!(client.cert, Path::new("/etc/kubernetes/pki/etcd/server.crt"));
    assert_eq!((client.trusted_ca, manifest.tls().peer), (None, None));
}

#[test]
fn manifest_is_found_after_it_was_moved_away() {
    for place in [
        "etc/kubernetes/etcd.yaml",
        "etc/kubernetes/manifests.stopped/etcd.yaml",
        "tmp/etcd.yaml.bak",
        "root/manifests/etcd.yaml",
    ] {
        let others = ("etc/kubernetes/manifests/kube-apiserver.yaml", "kind: Pod".to_owned());
        let root = machine(&[(place, kubeadm("cp2", "")), others]);
        let manifest = Node::inspect(root.path()).manifest.unwrap_or_else(|| panic!("{place}"));
        assert!(!manifest.in_place);
        assert_eq!((manifest.name(), &manifest.path), (Some("cp2"), &root.path().join(place)));
        assert_eq!(manifest.kubelet_dir, root.path().join("etc/kubernetes/manifests"));
    }
}

#[test]
fn invalid_manifests_are_ignored() {
    let nested = "[".repeat(60_000);
    for text in ["", "kind: Pod", "spec: {containers: [{image: nginx}]}", &*nested, "\0\0"] {
        let root = machine(&[("etc/kubernetes/manifests/etcd.yaml", text.to_owned())]);
        assert!(Node::inspect(root.path()).manifest.is_none(), "{text:.20}");
    }
}

#[test]
fn kubeadm_certificates_and_k3s_are_found() {
    let pki = |name: &str| (format!("etc/kubernetes/pki/etcd/{name}"), String::new());
    let files = ["ca.crt", "healthcheck-client.crt", "healthcheck-client.key"].map(pki);
    let files: Vec<(&str, String)> =
        files.iter().map(|(path, text)| (path.as_str(), text.clone())).collect();
    let root = machine(&files);
    let node = Node::inspect(root.path());
    let folder = root.path().join("etc/kubernetes/pki/etcd");
    assert_eq!(node.tls().peer.unwrap().cert, folder.join("peer.crt"));
    assert_eq!(node.client_files().unwrap()[0], folder.join("ca.crt"));
    assert!(node.embedded.is_none() && node.manifest.is_none());

    let root = machine(&[("var/lib/rancher/k3s/server/db/etcd/name", "cp1-1234".to_owned())]);
    let embedded = Node::inspect(root.path()).embedded.unwrap();
    assert_eq!(Embedded::at(&embedded.data_dir), Some(embedded.clone()));
    assert!(
        embedded.steps(&[]).contains("k3s server --cluster-reset --cluster-reset-restore-path=")
    );
    assert_eq!(Embedded::at(Path::new("/var/lib/etcd")), None);
}
