//! What is read from the files of each kind of node.

use super::collect::{Wanted, collect};
use super::files::{Disk, FileSet};
use super::identity::{is_same_cluster, lost_files};
use super::layout::Layout;
use holdfast_kube::encryption::{keys_in, with_keys};
use holdfast_vault::proto::NodeFiles;

fn collected(files: &[(&str, &str)]) -> NodeFiles {
    let root = tempfile::tempdir().unwrap();
    for (path, content) in files {
        let path = root.path().join(&path[1..]);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let wanted = Wanted {
        disk: Disk { root: root.path().into() },
        host: "CP1".to_owned(),
        node: None,
        paths: Vec::new(),
        exclude: Vec::new(),
        agent_files: Vec::new(),
        key_file: Vec::new().into(),
        credentials: vec![b"store-secret".to_vec().into()],
    };
    collect(&wanted, 0)
}

fn paths(node: &NodeFiles) -> Vec<&str> {
    node.files.iter().map(|file| file.path.as_str()).collect()
}

#[test]
fn a_unit_brings_its_settings_and_the_files_that_they_name() {
    let unit = "[Service]\r\nEnvironmentFile=-/etc/default/%p\r\nExecStart=/usr/bin/etcd \\\r\n  --name %H\r\n";
    let node = collected(&[
        ("/etc/systemd/system/etcd.service", unit),
        ("/etc/default/etcd", "\u{feff}ETCD_CERT_FILE=\"/tls/a.crt\"\nETCD_KEY_FILE=/tls/a.key\n"),
        ("/tls/a.crt", ""),
        ("/tls/other", ""),
    ]);
    assert_eq!(
        paths(&node),
        ["/etc/default/etcd", "/etc/systemd/system/etcd.service", "/tls/a.crt"]
    );
    assert_eq!((&*node.node, &*node.omitted[0].path), ("cp1", "/tls/a.key"));
    let etcd = Layout::find(&FileSet::of(&node), "CP1").etcd.unwrap();
    assert_eq!((etcd.unit.as_deref(), etcd.command.name()), (Some("etcd"), Some("CP1")));
}

#[test]
fn k3s_brings_its_token_but_no_credentials_of_the_store() {
    let (token, config) = ("/var/lib/rancher/k3s/server/token", "/etc/rancher/k3s/config.yaml");
    let node = collected(&[(token, "K10"), (config, "cluster-init: true")]);
    assert_eq!(paths(&node), [config, token]);
    let changed = collected(&[(token, "K11"), (config, "etcd-s3-secret-key: store-secret")]);
    assert_eq!(paths(&changed), [token]);
    assert!(is_same_cluster(&node, &node) && !is_same_cluster(&node, &changed));
    assert_eq!(lost_files(&node, &collected(&[]), &[]), [token]);
}

#[test]
fn a_key_that_several_nodes_have_is_added_once() {
    let file = "resources: [{resources: [secrets], providers: [\
        {kms: {apiVersion: v2, name: plugin, endpoint: 'unix:///kms'}}, \
        {aescbc: {keys: [{name: a, secret: c2VjcmV0}]}}]}]";
    let of_nodes = [keys_in(file.as_bytes()), keys_in(file.as_bytes())].concat();
    let merged = with_keys(b"resources: []", &of_nodes).unwrap();
    assert_eq!([merged.matches("plugin").count(), merged.matches("c2VjcmV0").count()], [1, 1]);
}

#[test]
fn an_older_key_is_added_for_reading_only() {
    let file = |resource: &str, name: &str| {
        let keys = format!("{{aescbc: {{keys: [{{name: '{name}', secret: c2VjcmV0}}]}}}}");
        format!("resources: [{{resources: [{resource}], providers: [{keys}]}}]")
    };
    let old = [file("secrets", "1"), file("configmaps", "a: b")];
    let old = Vec::from_iter(old.iter().flat_map(|text| keys_in(text.as_bytes())));
    let merged = with_keys(file("secrets", "new").as_bytes(), &old).unwrap();
    let found = keys_in(merged.as_bytes()).into_iter().map(|key| (key.id, key.is_first));
    let expected = [("new", true), ("1", false), ("a: b", false)];
    assert!(found.eq(expected.map(|(name, is_first)| (format!("aescbc:v1:{name}"), is_first))));
}
