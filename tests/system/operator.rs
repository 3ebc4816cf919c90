//! Runs the commands of the manual, of the sample configuration and of holdfast's own output,
//! exactly as they are written, on a control-plane node like those of kubeadm.
//!
//! The test reads the commands from the documents and from the output, so they cannot become
//! outdated. The machines are mount and network namespaces, which need root. They run upstream's
//! etcd 3.6, with versitygw as the store.

mod documents;
mod machines;

use documents::{block, commands};
use holdfast_peers::{holdfast, peer};
use holdfast_tests::pki::Pki;
use machines::Machine;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tempfile::TempDir;

/// The address of the store in the machines' network.
const STORE: &str = "http://10.0.0.9:7070";
const VERSITYGW: &str = "env ROOT_ACCESS_KEY_ID=AKIAHOLDFASTTEST \
    ROOT_SECRET_ACCESS_KEY=test-secret-of-an-operator versitygw --port 10.0.0.9:7070 --quiet posix \
    --sidecar /srv/s3/metadata /srv/s3/objects";
/// The command of kubeadm's static pod for etcd on the first node.
const KUBEADM: &str = "etcd --advertise-client-urls=https://10.0.0.1:2379 \
    --cert-file=/etc/kubernetes/pki/etcd/server.crt --client-cert-auth=true \
    --data-dir=/var/lib/etcd --initial-advertise-peer-urls=https://10.0.0.1:2380 \
    --initial-cluster=cp1=https://10.0.0.1:2380 --key-file=/etc/kubernetes/pki/etcd/server.key \
    --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 \
    --listen-peer-urls=https://10.0.0.1:2380 --name=cp1 \
    --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt --peer-client-cert-auth=true \
    --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
    --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --snapshot-count=10000 \
    --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt";
/// Writes 200 objects in two transactions.
const SEED: &str = r#"for n in $(seq 200); do echo "put /registry/pods/default/p$n value-$n"; done |
    while mapfile -t -n 100 lines && ((${#lines[@]})); do
      { echo; printf '%s\n' "${lines[@]}"; printf '\n\n'; } | holdfast ctl txn > /dev/null || exit 1
    done"#;
const HEALTHY: &str = "holdfast ctl endpoint health";
const COUNT: &str = "holdfast ctl get /registry/ --prefix --count-only -w fields | grep Count";

fn document(name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    fs::read_to_string(root.join(name)).unwrap()
}

/// Programs, certificates and credentials for all nodes.
struct Site {
    folder: TempDir,
    pki: Pki,
}

impl Site {
    fn new() -> Site {
        Site { folder: TempDir::new().unwrap(), pki: Pki::new() }
    }

    fn machine(&self, place: Option<(&Machine, u8)>) -> Machine {
        let programs = [
            ("holdfast", holdfast()),
            ("etcd", peer("etcd-3.6")),
            ("versitygw", peer("versitygw")),
        ];
        let mut machine = Machine::create(place, &programs);
        for (name, value) in [
            ("AWS_ACCESS_KEY_ID", "AKIAHOLDFASTTEST"),
            ("AWS_SECRET_ACCESS_KEY", "test-secret-of-an-operator"),
            ("AWS_ENDPOINT_URL", STORE),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ALLOW_HTTP", "true"),
            ("ETCDCTL_ENDPOINTS", "https://127.0.0.1:2379"),
            ("ETCDCTL_CACERT", "/etc/kubernetes/pki/etcd/ca.crt"),
            ("ETCDCTL_CERT", "/etc/kubernetes/pki/etcd/healthcheck-client.crt"),
            ("ETCDCTL_KEY", "/etc/kubernetes/pki/etcd/healthcheck-client.key"),
        ] {
            machine.set(name, value);
        }
        machine.succeed("rm -rf /etc/kubernetes /etc/holdfast /var/lib/holdfast /var/lib/etcd");
        machine.succeed("mkdir -p /etc/kubernetes/pki/etcd /etc/holdfast");
        let (server, client) = (self.pki.server(), self.pki.client("kube-etcd-healthcheck-client"));
        let copy = |from: &PathBuf, to: &str| {
            let from = from.display();
            machine.succeed(&format!("install -m 600 {from} /etc/kubernetes/pki/etcd/{to}"));
        };
        copy(&self.pki.ca(), "ca.crt");
        for (pair, name) in
            [(&server, "server"), (&server, "peer"), (&client, "healthcheck-client")]
        {
            copy(&pair.cert, &format!("{name}.crt"));
            copy(&pair.key, &format!("{name}.key"));
        }
        machine
    }

    /// Installs the sample configuration. Only the vault's address and the key are changed.
    fn configure(&self, node: &Machine) {
        let agent = document("etc/agent.yaml");
        let address = agent.lines().find(|line| line.starts_with("  url: ")).unwrap();
        let agent = agent.replace(address, "  url: s3://backups/prod");
        // These machines have etcd alone. tests/recovery.py has whole nodes.
        let agent = agent.replace("\ncontrolPlane:\n", "\n");
        let keys = document("etc/encryption.yaml");
        let secret = keys.lines().find_map(|line| line.trim().strip_prefix("secret: ")).unwrap();
        let keys = keys.replace(secret, "aGVyZSBhcmUgdGhpcnR5LXR3byBieXRlcywgY291bnQ=");
        for (name, text) in [("agent.yaml", agent), ("encryption.yaml", keys)] {
            let file = self.folder.path().join(name);
            fs::write(&file, text).unwrap();
            node.succeed(&format!("install -m 600 {} /etc/holdfast/{name}", file.display()));
        }
        // An operator has a copy of the keys for a restore.
        node.succeed("cp /etc/holdfast/encryption.yaml /root/keys.yaml");
    }
}

/// The command that starts etcd, from the output of a restore.
fn start_command(text: &str) -> String {
    let found = commands(text, &["etcd"]);
    found.last().unwrap_or_else(|| panic!("no start command:\n{text}")).clone()
}

/// Runs `holdfast grow`, and runs the commands that it prints on the other nodes.
fn grow(first: &Machine, others: &mut [(&str, Machine)], line: &str) {
    println!("$ {line}");
    let mut growing = first.command(line).stdout(Stdio::piped()).spawn().unwrap();
    let (mut printed, mut started) = (String::new(), 0);
    for read in BufReader::new(growing.stdout.take().unwrap()).lines() {
        let read = read.unwrap();
        println!("{read}");
        printed = printed + &read + "\n";
        let fresh = commands(&printed, &["etcd"]);
        if fresh.len() > started && !read.ends_with('\\') {
            let command = fresh.last().unwrap();
            let named = |name: &str| {
                command.contains(&format!("--name {name} "))
                    || command.contains(&format!("--name={name} "))
            };
            let other = others.iter_mut().find(|(name, _)| named(name));
            let (_, machine) = other.unwrap_or_else(|| panic!("unknown node: {command}"));
            machine.start("etcd", command);
            started = fresh.len();
        }
    }
    assert!(growing.wait().unwrap().success(), "{printed}");
    assert_eq!(started, others.len(), "{printed}");
}

/// Runs the README's first backup, the daemon, and the examples in the help of everyday commands.
fn run_everyday_commands(node: &mut Machine) {
    for line in block(&document("README.md"), "## Back up") {
        node.succeed(&line);
    }
    node.start("agent", "holdfast agent");
    node.wait("exec 3<>/dev/tcp/127.0.0.1/9979");
    node.stop();
    node.succeed("holdfast ctl put /registry/pods/default/p1 changed && holdfast backup");
    let numbers =
        "holdfast snapshots -o json | grep '\"number\"' | tr -dc '0-9\\n' | sort -n | tail -2";
    let numbers = node.succeed(numbers);
    let (older, newest) = numbers.trim().split_once('\n').expect("two snapshots");
    assert!(refused(node, &format!("holdfast diff {older} {newest}")).contains("default/p1"));
    let of_vault = ["check", "pin", "prune", "export", "keys", "rewrap"];
    let of_vault = of_vault.map(|name| format!("vault {name}"));
    for name in of_vault.iter().map(String::as_str).chain(["ls", "log", "store doctor"]) {
        let help = node.succeed(&format!("holdfast {name} --help"));
        let line = &commands(help.split_once("Examples:").unwrap().1, &["holdfast"])[0];
        node.succeed(
            &line.replace("42", newest).replace("/config/db", "/registry/pods/default/p1"),
        );
    }
    node.succeed("holdfast utl snapshot status snapshot.db");
}

#[test]
#[ignore = "needs root"]
fn documented_commands_back_up_restore_and_grow_a_cluster() {
    let site = Site::new();
    let mut store = site.machine(None);
    store.succeed("mkdir -p /srv/s3/objects/backups /srv/s3/metadata");
    store.start("versitygw", VERSITYGW);
    store.wait("exec 3<>/dev/tcp/10.0.0.9/7070");
    let mut node = site.machine(Some((&store, 1)));
    node.start("etcd", KUBEADM);
    node.wait(HEALTHY);
    node.succeed(SEED);
    let before = node.succeed(COUNT);

    // The first lines of the sample configuration contain the first commands.
    site.configure(&node);
    let beginning = commands(&document("etc/agent.yaml"), &["holdfast"]);
    assert!(beginning.len() >= 3, "{beginning:?}");
    for line in &beginning {
        node.succeed(line);
    }

    node.succeed("holdfast status");
    run_everyday_commands(&mut node);

    // The disaster: the database is damaged, and etcd cannot start.
    node.stop();
    node.succeed("head -c 1000000 /dev/urandom > /var/lib/etcd/member/snap/db");
    let status = node.run(&format!("timeout 20 {KUBEADM}")).status;
    // 124: it ran until the timeout.
    assert!(!matches!(status.code(), Some(0 | 124)), "etcd must not start: {status}");

    let night = block(&document("docs/guide/point-in-time.md"), "## Restore a cluster of three");
    let mut restored = String::new();
    for line in night.iter().filter(|line| !line.contains("holdfast grow")) {
        restored = node.succeed(line);
        if line.contains(" --dry-run") {
            restored = node.succeed(&line.replace(" --dry-run", ""));
        }
    }
    node.start("etcd", &start_command(&restored));
    node.wait(HEALTHY);
    assert_eq!(node.succeed(COUNT), before);

    let mut others =
        [("cp2", 2), ("cp3", 3)].map(|(name, number)| (name, site.machine(Some((&store, number)))));
    let growing = night.iter().find(|line| line.contains("holdfast grow")).unwrap();
    grow(&node, &mut others, growing);
    let members = node.succeed("holdfast ctl member list");
    assert_eq!(members.matches("started").count(), 3, "{members}");
    node.succeed("holdfast ctl put /registry/pods/default/since-then 1");
    node.succeed("holdfast agent --once");

    // The restore printed a command that undoes it.
    node.stop();
    let undo = commands(&restored, &["holdfast undo"]);
    let undone = node.run(undo.last().unwrap_or_else(|| panic!("no undo command:\n{restored}")));
    assert_eq!(undone.status.code(), Some(3), "two members are left to undo: {undone:?}");
    let old = node.succeed("stat -c %s /var/lib/etcd/member/snap/db");
    assert_eq!(old.trim(), "1000000", "the previous directory is back");
}

/// A node with the sample configuration, and a vault on its own disk.
fn configured_node(site: &Site) -> Machine {
    let node = site.machine(None);
    site.configure(&node);
    node.succeed("ip addr add 10.0.0.1/24 dev br0");
    node.succeed("sed -i 's|url: s3:.*|url: file:///srv/vault|' /etc/holdfast/agent.yaml");
    node
}

fn refused(node: &Machine, line: &str) -> String {
    let output = node.run(line);
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success(), "$ {line}\n{printed}");
    printed
}

#[test]
#[ignore = "needs root"]
fn flags_variables_and_configuration_have_their_precedence() {
    let site = Site::new();
    let node = configured_node(&site);
    node.succeed("holdfast vault init");
    for line in ["holdfast snapshots", "holdfast vault prune --dry-run", "holdfast vault keys"] {
        node.succeed(line);
    }
    // Precedence: a flag, a variable, --config. The keys still come from the default file.
    for line in [
        "holdfast snapshots --from /srv/flag",
        "HOLDFAST_FROM=/srv/variable holdfast snapshots",
        "HOLDFAST_FROM=/srv/variable holdfast snapshots --from /srv/flag",
        "sed 's|/srv/vault|/srv/named|' /etc/holdfast/agent.yaml > named.yaml; cp \
         /etc/holdfast/encryption.yaml .; holdfast snapshots --config named.yaml",
    ] {
        let places = ["/srv/flag", "/srv/variable", "/srv/named"];
        let place = places.into_iter().find(|place| line.contains(place)).unwrap();
        assert!(refused(&node, line).contains(place), "{line}");
    }
    node.succeed("mv /srv/vault /srv/elsewhere");
    let printed = refused(&node, "holdfast snapshots");
    assert!(
        printed.contains("/srv/vault") && printed.contains("/etc/holdfast/agent.yaml"),
        "{printed}"
    );
    node.succeed("holdfast snapshots --from /srv/elsewhere --keys keys.yaml");

    let as_user = "setpriv --reuid=1 --regid=1 --clear-groups holdfast snapshots";
    let printed = refused(&node, as_user);
    assert!(printed.contains("/etc/holdfast/agent.yaml: permission denied; use sudo"), "{printed}");
    node.succeed("rm /etc/holdfast/agent.yaml");
    let printed = refused(&node, "holdfast snapshots");
    assert!(
        printed.contains("/etc/holdfast/agent.yaml does not exist") && printed.contains("--from"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs root"]
fn config_check_names_what_fails() {
    let site = Site::new();
    let mut node = configured_node(&site);
    node.succeed("holdfast config check");
    let printed = refused(&node, "holdfast config check --connect");
    for words in ["https://127.0.0.1:2379", "listen-client-urls", "holdfast vault init"] {
        assert!(printed.contains(words), "{words}: {printed}");
    }
    node.start("etcd", KUBEADM);
    node.wait(HEALTHY);
    node.succeed("holdfast vault init && holdfast config check --connect");
    for (break_it, names) in [
        ("echo no > /etc/kubernetes/pki/etcd/healthcheck-client.key", "healthcheck-client.key"),
        ("sed -i 's/secret: .*/secret: short/' /etc/holdfast/encryption.yaml", "encryption.yaml"),
        ("rm -rf /var/lib/holdfast; touch /var/lib/holdfast", "stateDirectory"),
    ] {
        node.succeed(break_it);
        let output = node.run("holdfast config check -o json");
        assert!(!output.status.success(), "{break_it}");
        let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let failed = found["findings"].as_array().unwrap().iter();
        let failed: Vec<_> = failed.filter(|finding| finding["verdict"] == "fail").collect();
        let named = failed.iter().find(|finding| finding.to_string().contains(names));
        let advice =
            named.unwrap_or_else(|| panic!("{names}: {found}"))["advice"].as_str().unwrap();
        assert!(!advice.is_empty(), "{found}");
    }
}
