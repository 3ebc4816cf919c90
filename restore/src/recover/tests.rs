//! The files, names and addresses that a machine gets from a stored node.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use holdfast_vault::proto::{Facts, NodeFiles, OmittedFile};

use crate::node::control_plane::coverage::{Coverage, StoredNodes};
use crate::node::control_plane::files::{Disk, Files};
use crate::node::control_plane::tests::{Machine, collected};
use crate::recover::execute::steps::write_files;
use crate::recover::files::findings;
use crate::recover::files::folders::absent_mounts;
use crate::recover::files::journal::Journal;
use crate::recover::files::prepare::{Identity, Prepared};
use crate::recover::look::earlier::check_owner;
use crate::recover::machine::addresses::Addresses;

const API_SERVER: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
const SETTINGS: &str = "/etc/default/etcd";
const UNIT: (&str, &str) = (
    "/lib/systemd/system/etcd.service",
    "EnvironmentFile=-/etc/default/etcd\nExecStart=/usr/bin/etcd",
);
const CONFIGURED: &str = "ETCD_NAME=etcd1\nETCD_DATA_DIR=/data/etcd\nETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:2380\n";

fn pod(program: &str, flags: &str) -> String {
    format!("spec: {{containers: [{{image: {program}, command: [{program}, {flags}]}}]}}")
}

impl Machine {
    fn plan(
        &self,
        stored: &NodeFiles,
        files_at_ms: Option<i64>,
        unfinished: Option<&Journal>,
    ) -> Prepared {
        Prepared::combine(self.disk(), "cp1", Some(stored.clone()), files_at_ms, unfinished)
    }

    fn journal(&self) -> Journal {
        Journal::next(&self.path("/journals"), 0)
    }
}

#[test]
fn a_shared_or_translated_address_is_not_replaced() {
    let lost = |more: &[(&str, &str)], local: &str| {
        let api_server = pod("kube-apiserver", "--advertise-address=10.0.0.100");
        let node = collected(&[&[(API_SERVER, &*api_server)], more].concat());
        format!("{:?}", Addresses::of_stored(&node).lost(|address| address.to_string() != local))
    };
    let kubelet = ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--node-ip=10.0.0.1");
    let kube_vip =
        ("/etc/kubernetes/manifests/vip.yaml", &*pod("kube-vip", "--address=10.0.0.100"));
    let endpoint = (
        "/etc/kubernetes/admin.conf",
        "{clusters: [{cluster: {server: 'https://10.0.0.100'}}], users: [{}]}",
    );
    assert_eq!(lost(&[kubelet], "10.0.0.1"), "[]");
    assert_eq!(lost(&[kubelet, kube_vip], "10.0.0.9"), "[10.0.0.1]");
    assert_eq!(lost(&[kubelet, endpoint], "10.0.0.9"), "[10.0.0.1]");
    assert_eq!(lost(&[endpoint], "10.0.0.9"), "[10.0.0.100]");
}

#[test]
fn a_node_does_not_get_the_name_of_its_member() {
    let (api_server, etcd) = (pod("kube-apiserver", ""), pod("etcd", "--name=etcd1"));
    for member in
        [&[UNIT, (SETTINGS, CONFIGURED)][..], &[("/etc/kubernetes/manifests/etcd.yaml", &etcd)]]
    {
        let stored = collected(&[&[(API_SERVER, &*api_server)], member].concat());
        let identity = Identity { host: "cp1".to_owned(), name: None, address: None };
        let node = Prepared::combine(Disk::empty(), "cp1", Some(stored), None, None)
            .adapt(&identity)
            .unwrap();
        assert_eq!((&*node.name, node.layout().member_name()), ("cp1", Some("etcd1")));
    }
}

#[test]
fn folders_and_links_come_back_and_an_undo_removes_them() {
    let old = Machine::with(&[
        UNIT,
        (SETTINGS, &format!("{CONFIGURED}ETCD_KEY_FILE=/etc/tls/key")),
        ("/etc/private/key", "secret"),
    ]);
    symlink("private", old.path("/etc/tls")).unwrap();
    fs::set_permissions(old.path("/etc/private"), fs::Permissions::from_mode(0o710)).unwrap();
    let new = Machine::with(&[]);
    let mut journal = new.journal();
    write_files(&mut new.plan(&old.collect(), None, None), &mut journal).unwrap();
    assert_eq!(new.path("/etc/private").metadata().unwrap().mode() & 0o777, 0o710);
    assert!(
        fs::read_link(new.path("/etc/tls")).unwrap().as_os_str() == "private"
            && new.disk().has("/etc/tls/key")
            && new.path("/data").is_dir()
    );
    journal.put_back().unwrap();
    assert!(!new.path("/etc").exists());
}

#[test]
fn data_is_not_put_below_an_absent_mount() {
    let fstab = ("/etc/fstab", "/dev/sdb /data xfs\n/dev/sdc /other xfs");
    let stored = collected(&[UNIT, (SETTINGS, CONFIGURED), fstab, ("/data/etcd/db", "")]);
    let refusals = |files: &[(&str, &str)]| {
        absent_mounts(&Machine::with(files).plan(&stored, None, None)).join("; ")
    };
    assert!(refusals(&[]).contains("had a disk mounted at /data"));
    assert!(
        refusals(&[fstab, ("/data/file", "")])
            .ends_with("/data is in /etc/fstab or a mount unit, but is not mounted: mount it")
    );
    assert_eq!(refusals(&[("/data/file", "")]), "");
}

#[test]
fn corrections_outlast_every_further_run() {
    let drop_in = "/etc/systemd/system/etcd.service.d/typo.conf";
    let (stored, new) = (
        collected(&[UNIT, (SETTINGS, CONFIGURED), (drop_in, "typo")]),
        Machine::with(&[UNIT, (SETTINGS, "# empty")]),
    );
    let mut journal = new.journal();
    write_files(&mut new.plan(&stored, None, None), &mut journal).unwrap();
    assert_eq!(*new.disk().text(SETTINGS).unwrap(), CONFIGURED);
    fs::write(new.path(SETTINGS), "corrected").unwrap();
    fs::remove_file(new.path(drop_in)).unwrap();
    for _ in 0..2 {
        write_files(&mut new.plan(&stored, None, Some(&journal)), &mut journal).unwrap();
        assert!(*new.disk().text(SETTINGS).unwrap() == "corrected" && !new.disk().has(drop_in));
    }
}

#[test]
fn only_a_chosen_time_replaces_the_files_of_an_installed_node() {
    let (drop_in, stored) = (
        "/etc/systemd/system/etcd.service.d/typo.conf",
        collected(&[UNIT, (SETTINGS, CONFIGURED)]),
    );
    let machine = Machine::with(&[UNIT, (SETTINGS, &format!("{CONFIGURED}typo")), (drop_in, "")]);
    assert_eq!(machine.plan(&stored, None, None).files.changed().count(), 0);
    assert!(machine.plan(&stored, Some(1), None).files.changed().eq([SETTINGS, drop_in]));
}

#[test]
fn the_stored_unit_displaces_that_of_a_new_package() {
    let bundled = (
        "/lib/systemd/system/holdfast-server.service",
        "EnvironmentFile=-/etc/own\nExecStart=holdfast server",
    );
    let stored = collected(&[UNIT, bundled, ("/etc/own", CONFIGURED)]);
    let machine = Machine::with(&[
        UNIT,
        bundled,
        ("/etc/systemd/system/multi-user.target.wants/etcd.service", ""),
    ]);
    let node = machine.plan(&stored, None, None);
    assert_eq!(
        [node.layout().etcd.unwrap().unit.unwrap(), node.displaced_unit().unwrap()],
        ["holdfast-server", "etcd"]
    );
}

#[test]
fn no_recovery_is_promised_for_an_old_etcd_or_a_container() {
    let judge = |unit: &str, version: &str| {
        let current = vec![collected(&[(UNIT.0, unit), (SETTINGS, CONFIGURED)])];
        let facts = Facts { server_version: version.to_owned(), ..Facts::default() };
        Coverage::judge(&StoredNodes { current, unreadable: Vec::new() }, &facts, &[], 0)
            .missing
            .join("; ")
    };
    assert_eq!(judge(UNIT.1, "3.4.23"), "");
    assert!(judge(UNIT.1, "3.3.25").contains("this is 3.3.25"));
    assert!(
        judge("ExecStart=/usr/bin/docker run etcd --data-dir=/data", "3.6.0")
            .contains("layout is unknown")
    );
}

fn not_covered(files: &[(&str, &str)]) -> String {
    let nodes = StoredNodes { current: vec![collected(files)], unreadable: Vec::new() };
    Coverage::judge(&nodes, &Facts::default(), &[], 0).not_covered.concat()
}

#[test]
fn no_recovery_is_promised_if_a_script_may_add_to_the_settings_of_etcd() {
    let is_promised = |start: &str| {
        let unit = UNIT.1.replace("/usr/bin/etcd", start);
        not_covered(&[(UNIT.0, &unit), (SETTINGS, CONFIGURED), ("/opt/start", "#!/bin/sh")])
            .is_empty()
    };
    assert!(is_promised("/bin/bash -c 'GOMAXPROCS=$(nproc) /usr/bin/etcd --name=${ETCD_NAME}'"));
    for start in [
        "/opt/start",
        "/bin/sh -c 'etcd --wal-dir=$(cat /dir)'",
        "/bin/sh -c 'ETCD_DATA_DIR=/srv/etcd etcd'",
        "/usr/bin/env ETCD_NAME=a etcd",
    ] {
        assert!(!is_promised(start), "{start}");
    }
}

#[test]
fn no_recovery_is_promised_for_an_api_server_behind_a_local_proxy() {
    let is_noted = |url: &str| {
        not_covered(&[(API_SERVER, &pod("kube-apiserver", &format!("'--etcd-servers={url}'")))])
            .contains(url)
    };
    assert_eq!(
        ["https://127.0.0.1:2379", "https://localhost:23790", "https://10.0.0.1:2379"]
            .map(is_noted),
        [true, true, false]
    );
}

#[test]
fn earlier_files_of_another_node_or_cluster_are_only_for_a_new_machine() {
    let is_allowed = |stored: &NodeFiles, files: &[(&str, &str)], host: &str, keeps_data| {
        let (machine, identity) =
            (Machine::with(files), Identity { host: host.to_owned(), name: None, address: None });
        check_owner(&machine.plan(stored, Some(1), None), &identity, keeps_data).is_ok()
    };
    let token = |content| [("/var/lib/rancher/k3s/server/token", content)];
    let stored = collected(&token("one"));
    assert!(
        is_allowed(&stored, &token("one"), "cp1", true) && is_allowed(&stored, &[], "cp2", false)
    );
    assert!(!is_allowed(&stored, &token("one"), "cp2", false));
    assert!(!is_allowed(&stored, &[], "cp2", true));
    assert!(!is_allowed(&stored, &token("two"), "cp1", true));
}

#[test]
fn nothing_is_written_to_the_folders_that_k3s_makes_and_no_file_is_promised_there() {
    let judge = |name: &str| {
        let path = format!("/var/lib/rancher/k3s/server/tls/{name}");
        let stored = collected(&[
            ("/var/lib/rancher/k3s/server/token", "one"),
            ("/etc/rancher/k3s/config.yaml", &format!("kube-apiserver-arg: oidc-ca-file={path}")),
            (&path, "a CA"),
        ]);
        let node = Machine::with(&[]).plan(&stored, None, None);
        assert!(stored.files.iter().any(|file| file.path == path) && !node.files.has(&path));
        assert!(node.files.folders.iter().all(|folder| !folder.path.contains("/tls")));
        format!("{:?}", findings::of_files(&node, 0))
    };
    assert_eq!(judge("server-ca.crt"), "[]");
    assert!(judge("oidc.crt").contains("keep it elsewhere"));
}

#[test]
fn earlier_files_remove_a_drop_in_of_a_subfolder_but_no_pod_that_was_not_looked_for() {
    let removed = |mut stored: NodeFiles, files: &[(&str, &str)], has_looked: bool| {
        stored.folders.retain(|folder| has_looked || !folder.path.contains("/agent"));
        Machine::with(files).plan(&stored, Some(1), None).files.removed.len()
    };
    let kubeadm = [
        (API_SERVER, &*pod("kube-apiserver", "")),
        ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--config-dir=/etc/more"),
        ("/etc/more/site/10.conf", ""),
        ("/etc/more/site/20.conf", ""),
    ];
    assert_eq!(removed(collected(&kubeadm[..3]), &kubeadm, true), 1);
    let k3s = [
        ("/var/lib/rancher/k3s/server/token", "one"),
        ("/var/lib/rancher/k3s/agent/pod-manifests/.keep", ""),
        ("/var/lib/rancher/k3s/agent/pod-manifests/vip.yaml", &*pod("kube-vip", "")),
    ];
    assert_eq!([true, false].map(|looked| removed(collected(&k3s[..2]), &k3s, looked)), [1, 0]);
    let haproxy = [
        ("/lib/systemd/system/haproxy.service", "ExecStart=haproxy -f /etc/haproxy/conf.d"),
        ("/etc/systemd/system/multi-user.target.wants/haproxy.service", ""),
        ("/etc/haproxy/conf.d/api.cfg", ""),
    ];
    let all = [&k3s[..2], &haproxy].concat();
    assert_eq!([true, false].map(|looked| removed(collected(&k3s[..2]), &all, looked)), [1, 0]);
}

#[test]
fn etcd_must_own_a_key_that_only_its_owner_may_read() {
    let unit = format!("User=etcd\n{} --key-file=/etc/key", UNIT.1);
    let mut stored = collected(&[(UNIT.0, &unit), (SETTINGS, CONFIGURED), ("/etc/key", "")]);
    for (user, uid, faults) in [("etcd", 901, 0), ("kube", 902, 1), ("root", 0, 1)] {
        let key = stored.files.iter_mut().find(|file| file.path == "/etc/key").unwrap();
        (key.user, key.uid, key.mode) = (user.to_owned(), uid, 0o600);
        let node = Machine::with(&[]).plan(&stored, None, None);
        assert_eq!(findings::invalid_files(&node).len(), faults, "{user}");
    }
}

#[test]
fn a_drop_in_is_removed_after_a_killed_run_but_not_after_a_correction() {
    let (drop_in, files) =
        ("/etc/systemd/system/etcd.service.d/own.conf", [UNIT, (SETTINGS, CONFIGURED)]);
    let (stored, machine) =
        (collected(&files), Machine::with(&[files[0], files[1], (drop_in, "")]));
    let mut journal = machine.journal();
    journal.files_at_ms = Some(1);
    for stays in [false, true] {
        write_files(&mut machine.plan(&stored, Some(1), Some(&journal)), &mut journal).unwrap();
        assert_eq!(machine.disk().has(drop_in), stays);
        fs::write(machine.path(drop_in), "correction").unwrap();
    }
}

#[test]
fn a_broken_manifest_gives_way_to_the_stored_one() {
    let (manifest, member) = (pod("kube-apiserver", "--edited"), [UNIT, (SETTINGS, CONFIGURED)]);
    let stored = collected(&[
        member[0],
        member[1],
        (API_SERVER, &manifest),
        ("/var/lib/kubelet/config.yaml", "a: ["),
    ]);
    let machine = Machine::with(&[member[0], member[1], (API_SERVER, "spec: [")]);
    let node = machine.plan(&stored, None, None);
    assert_eq!(*node.files.text(API_SERVER).unwrap(), manifest);
    assert!(
        matches!(&findings::invalid_files(&node)[..], [(path, _)] if path.ends_with("config.yaml"))
    );
}

#[test]
fn an_undo_of_files_leaves_keys_that_were_added_since() {
    let manifest =
        pod("kube-apiserver", "--encryption-provider-config=/etc/keys").replace("image", "name");
    let machine = Machine::with(&[(API_SERVER, &manifest), ("/etc/keys", "typo")]);
    let (stored, mut journal) =
        (collected(&[(API_SERVER, &manifest), ("/etc/keys", "earlier")]), machine.journal());
    write_files(&mut machine.plan(&stored, Some(1), None), &mut journal).unwrap();
    let rotated = "resources: [{resources: [secrets], providers: [{aescbc: {keys: [{name: a, secret: c2VjcmV0}]}}]}]";
    fs::write(machine.path("/etc/keys"), rotated).unwrap();
    assert_eq!(journal.spare_new_keys(&machine.disk()), ["/etc/keys"]);
    journal.put_back().unwrap();
    assert_eq!(*machine.disk().text("/etc/keys").unwrap(), rotated);
}

#[test]
fn files_that_a_program_includes_are_taken_back_unless_the_agent_did_not_store_such() {
    let manifest = pod("kube-apiserver", "");
    let files = [
        (API_SERVER, &*manifest),
        ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--config-dir=/etc/kubelet"),
        ("/etc/kubelet/old.conf", ""),
        ("/lib/systemd/system/keepalived.service", "ExecStart=keepalived"),
        ("/etc/systemd/system/multi-user.target.wants/keepalived.service", ""),
        ("/etc/keepalived/keepalived.conf", "include more/*.conf"),
    ];
    let added = ["/etc/keepalived/more/new.conf", "/etc/kubelet/new.conf", "/etc/kubelet/notes"];
    let machine = Machine::with(&[&files[..], &added.map(|path| (path, ""))].concat());
    let stored = collected(&files);
    assert!(machine.plan(&stored, Some(1), None).files.removed.iter().eq(&added[..2]));
    let released = NodeFiles { host: String::new(), ..stored };
    assert_eq!(machine.plan(&released, Some(1), None).files.removed.len(), 0);
}

#[test]
fn a_log_that_a_pod_mounts_is_created_but_neither_stored_nor_emptied() {
    let (log, policy) = ("/var/log/api/audit.log", "/etc/log/policy");
    let manifest = format!(
        "spec: {{containers: [{{image: a, command: [kube-apiserver, --audit-policy-file=/policy], \
         volumeMounts: [{{name: a, mountPath: /a}}, {{name: b, mountPath: /policy}}]}}], volumes: \
         [{{name: a, hostPath: {{path: {log}, type: File}}}}, \
         {{name: b, hostPath: {{path: {policy}, type: File}}}}]}}"
    );
    let old = Machine::with(&[(API_SERVER, &manifest), (log, "entries")]);
    let (stored, new) = (old.collect(), Machine::with(&[]));
    write_files(&mut new.plan(&stored, None, None), &mut new.journal()).unwrap();
    assert_eq!(*new.disk().text(log).unwrap(), "");
    assert!(!new.disk().has(policy));
    assert_eq!(old.plan(&stored, Some(1), None).files.changed().count(), 0);
}

#[test]
fn a_copy_of_a_manifest_does_not_come_back_and_one_of_etcd_is_refused() {
    let manifest = |name: &str| {
        format!("metadata: {{name: etcd}}\n{}", pod("etcd", &format!("--name={name}")))
    };
    let (own, copy) = ("/etc/kubernetes/manifests/etcd.yaml", "/etc/kubernetes/manifests/etcd.bak");
    let machine = Machine::with(&[(own, &manifest("new")), (copy, &manifest("old"))]);
    let stored = machine.collect();
    let node = Prepared::combine(Disk::empty(), "cp1", Some(stored.clone()), None, None);
    assert!(node.files.changed().eq([own]) && node.caveats[0].text().contains(copy));
    assert_eq!(&*stored.node, "new");
    node.check_single_etcd_manifest().unwrap();
    let refusal = machine.plan(&stored, None, None).check_single_etcd_manifest().unwrap_err();
    assert!(refusal.to_string().contains(copy), "{refusal}");
    let before = collected(&[(own, &manifest("new"))]);
    assert!(machine.plan(&before, Some(1), None).files.changed().eq([copy]));
}

#[test]
fn no_recovery_is_promised_with_a_key_that_etcd_may_not_read() {
    let missing = |lines: &str, (uid, mode)| {
        let (unit, settings) =
            (format!("{lines}\n{}", UNIT.1), format!("{CONFIGURED}ETCD_KEY_FILE=/key"));
        let mut node = collected(&[(UNIT.0, &unit), (SETTINGS, &settings), ("/key", "key")]);
        let key = node.files.iter_mut().find(|file| file.path == "/key").unwrap();
        (key.uid, key.mode) = (uid, mode);
        let nodes = StoredNodes { current: vec![node], unreadable: Vec::new() };
        Coverage::judge(&nodes, &Facts::default(), &[], 0).missing.concat()
    };
    assert!(missing("User=etcd", (0, 0o600)).contains("/key of cp1 (only root may read it"));
    let capable = "User=etcd\nAmbientCapabilities=CAP_DAC_READ_SEARCH";
    for (lines, key) in
        [("User=etcd", (0, 0o640)), ("User=etcd", (9, 0o600)), ("", (0, 0o600)), (capable, (0, 0))]
    {
        assert_eq!(missing(lines, key), "", "{lines} {key:?}");
    }
}

#[test]
fn an_apparmor_profile_is_named_as_not_covered() {
    let manifest = "spec: {containers: [{command: [kube-apiserver], \
        securityContext: {appArmorProfile: {type: Localhost, localhostProfile: own}}}]}";
    assert!(not_covered(&[(API_SERVER, manifest)]).contains("AppArmor profile own"));
}

#[test]
fn files_of_an_older_agent_give_neither_a_promise_nor_an_alarm() {
    let omitted = vec![OmittedFile { path: "/data/etcd".to_owned(), ..OmittedFile::default() }];
    let stored =
        NodeFiles { host: String::new(), omitted, ..collected(&[UNIT, (SETTINGS, CONFIGURED)]) };
    let mut warnings = findings::of_files(&Machine::with(&[]).plan(&stored, None, None), 0);
    warnings.retain(|finding| matches!(finding.weight().1, findings::ForRecover::Caveat(_)));
    assert!(warnings[0].advice().contains("modes of directories"), "{warnings:?}");
    let nodes = StoredNodes { current: vec![stored], unreadable: Vec::new() };
    let found = Coverage::judge(&nodes, &Facts::default(), &[], 0);
    assert!(!found.recoverable && found.missing.is_empty(), "{found:?}");
}
