//! What is read from the files of each kind of node.

use super::changes::changes;
use super::collect::{Wanted, collect};
use super::files::{Disk, FileSet};
use super::identity::{is_same_cluster, lost_files};
use super::layout::Layout;
use base64::Engine;
use holdfast_kube::encryption::{keys_in, with_keys};
use holdfast_vault::proto::NodeFiles;

/// A folder that stands for a node's disk.
pub(crate) struct Machine(tempfile::TempDir);

impl Machine {
    pub(crate) fn with(files: &[(&str, &str)]) -> Machine {
        let machine = Machine(tempfile::tempdir().unwrap());
        for (path, content) in files {
            std::fs::create_dir_all(machine.path(path).parent().unwrap()).unwrap();
            std::fs::write(machine.path(path), content).unwrap();
        }
        machine
    }

    pub(crate) fn path(&self, path: &str) -> std::path::PathBuf {
        self.0.path().join(&path[1..])
    }

    pub(crate) fn disk(&self) -> Disk {
        Disk { root: self.0.path().into() }
    }

    pub(crate) fn collect(&self) -> NodeFiles {
        self.collect_without("/excluded")
    }

    fn collect_without(&self, excluded: &str) -> NodeFiles {
        let wanted = Wanted {
            disk: self.disk(),
            host: "CP1".to_owned(),
            node: None,
            paths: Vec::new(),
            exclude: vec![excluded.to_owned()],
            agent_files: vec!["/agent/agent.yaml".to_owned()],
            key_file: Vec::new().into(),
            credentials: ["store-secret", "[default]\naws_secret_access_key = of/the+profile"]
                .map(|secret| secret.as_bytes().to_vec().into())
                .into(),
        };
        collect(&wanted, 0)
    }
}

pub(crate) fn collected(files: &[(&str, &str)]) -> NodeFiles {
    Machine::with(files).collect()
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

#[test]
fn the_script_of_a_hook_is_stored_unless_it_has_credentials_in_any_form() {
    let is_stored = |script: &str| {
        let node = collected(&[
            ("/agent/agent.yaml", "hooks: {command: [page]}"),
            ("/usr/local/bin/page", &format!("#!/bin/sh\n{script}")),
        ]);
        assert_eq!(node.files.len() + node.omitted.len(), 2);
        node.omitted.is_empty()
    };
    assert!(is_stored("mail root"));
    for start in ["", "a", "a:"] {
        let encoded =
            base64::engine::general_purpose::STANDARD.encode(format!("{start}store-secret\n"));
        assert!(!is_stored(&format!("{}\n  {}", &encoded[..9], &encoded[9..])), "{start}");
    }
    assert!(
        !["of/the+profile", "of%2Fthe%2Bprofile", r"of\/the+profile"].into_iter().any(is_stored)
    );
    let unit = (
        "/etc/systemd/system/holdfast-agent.service",
        "Environment=\"AWS_SECRET_ACCESS_KEY=unknown\"",
    );
    assert_eq!(collected(&[("/agent/agent.yaml", ""), unit]).omitted[0].path, unit.0);
}

#[test]
fn a_diff_shows_settings_and_hides_secrets() {
    let node = |flags: &str, config: &str, token: &str| {
        collected(&[
            (
                "/etc/systemd/system/k3s.service",
                &format!("ExecStart=k3s server \\\n\t'--token' \\\n\t'{token}' \\\n\t'{flags}'\n"),
            ),
            ("/etc/rancher/k3s/config.yaml", config),
            ("/var/lib/rancher/k3s/server/token", token),
        ])
    };
    let config = "agent-token: >-\n  hush\n\
        user: root:hush\ntoken: hush\netcd-s3-secret-key: /hush\nserver: https://user:hush@host\ntoken-file: /etc/token\n";
    let (old, new) =
        (node("--debug", "", "hush1"), FileSet::of(&node("--typo=1", config, "hush2")));
    let shown = format!("{:?}", changes(&old, &new, false));
    assert!(
        !shown.contains("hush") && shown.contains("--typo=1") && shown.contains("/etc/token"),
        "{shown}"
    );
    assert!(format!("{:?}", changes(&old, &new, true)).contains("+hush2"));
    assert_eq!(changes(&old, &FileSet::of(&old), false), []);
}

#[test]
fn an_excluded_file_is_not_stored_through_a_link() {
    let unit = ("/etc/systemd/system/etcd.service", "ExecStart=etcd --key-file=/etc/tls/key");
    let machine = Machine::with(&[unit, ("/excluded/key", "")]);
    std::os::unix::fs::symlink("/excluded", machine.path("/etc/tls")).unwrap();
    let node = machine.collect();
    assert_eq!((paths(&node), node.excluded.concat()), (vec![unit.0], "/etc/tls/key".to_owned()));
}

#[test]
fn a_pattern_excludes_a_file_under_each_of_its_names_and_a_malformed_one_stores_no_candidate() {
    let unit = "ExecStart=etcd --key-file=/etc/tls/a.key --cert-file=/etc/tls/a.crt";
    let unit = ("/etc/systemd/system/etcd.service", unit);
    let machine = Machine::with(&[unit, ("/real/tls/a.key", ""), ("/real/tls/a.crt", "")]);
    for link in ["/etc/tls", "/other"] {
        std::os::unix::fs::symlink("/real/tls", machine.path(link)).unwrap();
    }
    let stored = |entry| {
        let node = machine.collect_without(entry);
        (paths(&node)[1..].join(" ").replace("/etc/tls/a.", ""), node.omitted.len())
    };
    for entry in ["/etc/tls/*.key", "/real/*/?.key", "/other/a.[k]ey", "/**/*.key"] {
        assert_eq!(stored(entry), ("crt".into(), 0), "{entry}");
    }
    assert_eq!(stored("/etc/tls/[^x].key"), ("crt".into(), 0));
    assert_eq!(stored("/etc/t*"), (String::new(), 0));
    assert_eq!(stored("/etc/*.key"), ("crt key".into(), 0));
    for entry in ["/etc/tls/{a,b}.key", "/real/tls/[a.key", "/etc/tls/**.key"] {
        assert_eq!(stored(entry), (String::new(), 2), "{entry}");
    }
}

#[test]
fn a_wildcard_brings_each_file_of_variables() {
    let unit =
        ("/etc/systemd/system/etcd.service", "EnvironmentFile=%E/etcd/*.env\nExecStart=etcd");
    let node = collected(&[
        unit,
        ("/etc/etcd/a.env", "ETCD_NAME=a"),
        ("/etc/etcd/b.env", "ETCD_NAME=b"),
        ("/etc/etcd/.c.env", ""),
        ("/etc/etcd/d", ""),
    ]);
    assert_eq!(paths(&node), ["/etc/etcd/a.env", "/etc/etcd/b.env", unit.0]);
    assert_eq!((Layout::of(&node).member_name(), node.omitted.len()), (Some("b"), 0));
    assert_eq!(collected(&[unit]).omitted[0].path, "/etc/etcd/*.env");
}

#[test]
fn a_mounted_file_is_stored_or_reported_unless_it_is_installed() {
    let fate = |path: &str, content: &str| {
        let pod = format!(
            "spec: {{containers: [{{command: [etcd], volumeMounts: [{{name: a, mountPath: /a}}]}}], \
             volumes: [{{name: a, hostPath: {{path: {path}}}}}]}}"
        );
        let node = collected(&[("/etc/kubernetes/manifests/etcd.yaml", &pod), (path, content)]);
        (paths(&node).contains(&path), node.omitted.iter().any(|file| file.path == path))
    };
    assert_eq!(fate("/etc/kms/store.p12", "\0\0\0"), (true, false));
    assert_eq!(fate("/etc/ssl/private/own.key", "key"), (true, false));
    assert_eq!(fate("/etc/kms/large", &" ".repeat(2 << 20)), (false, true));
    assert_eq!(fate("/opt/tool", "\x7fELF"), (false, false));
    assert_eq!(fate("/etc/ssl/certs/ca-certificates.crt", "public"), (false, false));
}
