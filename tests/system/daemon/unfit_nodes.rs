//! `recover` and `setup` exit with 0 only for a node that will work as the operator expects.

use super::logged::{active, prepare, put, reconfigure, write};
use super::node_files::save;
use super::recorded::{Damage, between_ms, files, moment};
use super::running::configure;
use crate::backups::copy_folder;
use holdfast_peers::{any_etcd, holdfast};
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;

/// Gives the command an /etc, a /var/lib and a /run of its own, and a systemctl that only leaves a
/// trace.
const MACHINE: &str = r#"
    mkdir -p machine/etc machine/lib; cp /etc/passwd /etc/group machine/etc
    touch holdfast; mount --bind "$0" holdfast
    mount --bind machine/etc /etc; mount --bind machine/lib /var/lib; mount -t tmpfs none /run
    mount -t tmpfs none /usr/local/bin
    PATH=$PWD:$PATH holdfast "$@" -o json"#;

/// The exit code of a command in these namespaces, and the kinds of its caveats that are no notes.
fn on_machine(site: &Site, namespaces: &str, line: &str) -> (i32, String) {
    site.script("systemctl", "#!/bin/sh\ntouch \"$1.called\"; [ \"$1\" != is-active ]\n");
    let words = [namespaces, "--mount-proc", "--kill-child", "bash", "-ec", MACHINE];
    let mut command = site.command_of(Path::new("unshare"), &words);
    command.arg(holdfast()).args(line.split_whitespace()).current_dir(site.path(""));
    let output = command.env("HOLDFAST_LOG", "warn").output().unwrap();
    eprintln!("$ holdfast {line}\n{}", String::from_utf8_lossy(&output.stderr));
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    let caveats = document["caveats"].as_array().unwrap().iter();
    let kinds = caveats.filter(|it| it["weight"] != "note").filter_map(|it| it["kind"].as_str());
    (output.status.code().unwrap(), Vec::from_iter(kinds).join(" "))
}

/// Stores the files of a node whose etcd listens at `address` without TLS, and is started with
/// `more` in its unit.
async fn back_up_node(site: &Site, address: &str, more: &str) {
    let unit = format!(
        "[Service]\n{more}\nExecStart={} server --name default --data-dir /var/lib/etcd \
         --initial-advertise-peer-urls http://127.0.0.1:2380 \
         --listen-client-urls http://{address}:2379\n",
        site.path("holdfast").display()
    );
    save(site, "etc/systemd/system/etcd.service", unit);
    site.back_up().await;
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn recover_objects_to_an_open_etcd_and_to_invalid_or_damaged_files() {
    let (pki, site) = (Arc::new(Pki::new()), Site::on_disk());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await;
    write(&etcd.client(), [put("key", "", 0)]).await;
    site.configure_agent(&etcd, Login { pki: Some(&pki), user: None });
    configure(&site, "controlPlane: {root: node, node: default}\n", "");
    site.init().await;
    let plan = |more: &str| {
        let line = "recover --dry-run --name default --lost default --from vault --keys keys.yaml";
        on_machine(&site, "-rmnpf", &format!("{line} {more}"))
    };

    back_up_node(&site, "0.0.0.0", "").await;
    assert_eq!(plan(""), (1, "tls_lost".into()));
    assert_eq!(plan("--accept-partial"), (3, "tls_lost".into()));

    save(&site, "etc/tls/key", "of root");
    let key = site.path("node/etc/tls/key");
    std::fs::set_permissions(key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    back_up_node(&site, "127.0.0.1", "User=nobody\nEnvironment=ETCD_KEY_FILE=/etc/tls/key").await;
    assert_eq!(plan(""), (1, "node_unfit".into()));

    back_up_node(&site, "127.0.0.1", "").await;
    let earlier = files(&site.path("vault"), "/files/");
    back_up_node(&site, "127.0.0.1", "Nice=1").await;
    let at = format!("--files-at {}", moment(between_ms().await));
    assert_eq!(plan(""), (0, String::new()));

    let mut versions = files(&site.path("vault"), "/files/").into_keys();
    let _damaged = Damage::Flipped.to(&versions.find(|it| !earlier.contains_key(it)).unwrap());
    assert_eq!(plan(""), (3, "files_outdated".into()));
    let (code, kinds) = plan(&at);
    assert!(code == 1 && kinds.contains("files_damaged"), "{code} {kinds}");
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn setup_keeps_the_sheet_out_of_the_vault_and_is_not_finished_if_the_agent_refuses_to_reload()
{
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let _agent = active(&site).await;
    let config = format!(
        "etcd: {{endpoints: ['{}']}}\nvault: {{url: '{}', encryptionConfig: {}}}\nstateDirectory: {}",
        etcd.endpoint(),
        site.url(),
        site.keys().display(),
        site.path("state").display()
    );
    std::fs::create_dir_all(site.path("machine/etc/holdfast")).unwrap();
    std::fs::write(site.path("machine/etc/holdfast/agent.yaml"), config).unwrap();
    std::os::unix::fs::symlink("vault", site.path("share")).unwrap();
    assert_eq!(on_machine(&site, "-rmpf", "setup --sheet share/sheet.yaml").0, 1);
    assert!(!site.path("vault/sheet.yaml").exists());
    assert_eq!(on_machine(&site, "-rmpf", "setup"), (0, String::new()));
    reconfigure(&site, "stateDirectory: state", "stateDirectory: needs-a-restart");
    assert_eq!(on_machine(&site, "-rmpf", "setup"), (3, "agent_not_reloaded".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn a_silent_member_on_an_old_disk_shows_after_the_start() {
    let (Cluster { mut members }, site) =
        (Cluster::start(Options::new(any_etcd()), 2).await, Site::on_disk());
    let [own, other] = &mut members[..] else { unreachable!() };
    site.configure_agent(own, Login::default());
    configure(&site, "controlPlane: {root: node, node: m1}\n", "");
    site.init().await;
    let unit = format!(
        "[Service]\nExecStart={} server --name m1 --data-dir {} --initial-advertise-peer-urls {} \
         --listen-client-urls {}\n",
        site.path("holdfast").display(),
        own.data_dir().display(),
        own.peer_url(),
        own.endpoint()
    );
    save(&site, "etc/systemd/system/etcd.service", unit);
    write(&own.client(), [put("key", "old", 0)]).await;
    tokio::join!(own.stop(), other.stop());
    copy_folder(own.data_dir(), &site.path("m1"));
    copy_folder(other.data_dir(), &site.path("m2"));
    tokio::join!(own.boot(), other.boot());
    write(&own.client(), [put("later", "lost", 0)]).await;
    site.back_up().await;
    tokio::join!(own.stop(), other.stop());
    for (member, disk) in [(&own, "m1"), (&other, "m2")] {
        std::fs::remove_dir_all(member.data_dir()).unwrap();
        copy_folder(&site.path(disk), member.data_dir());
    }
    tokio::join!(own.boot(), other.boot());
    let silent = Pid::from_raw(other.process().try_into().unwrap()).unwrap();
    kill_process(silent, Signal::STOP).unwrap();
    own.kill().await;

    let site = Arc::new(site);
    let line = "recover --yes --name m1 --from vault --keys keys.yaml";
    let recovery = tokio::task::spawn_blocking({
        let site = Arc::clone(&site);
        move || on_machine(&site, "-rmpf", line)
    });
    until("the start", || site.path("start.called").exists() || recovery.is_finished()).await;
    kill_process(silent, Signal::CONT).unwrap();
    own.boot().await;
    assert_eq!(recovery.await.unwrap(), (3, "behind_vault".into()));
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn an_invalid_configuration_of_the_machine_puts_the_newest_state_in_doubt() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let run =
        |line: &str| on_machine(&site, "-rmnpf", &format!("{line} --from vault --keys keys.yaml"));
    assert_eq!(run("vault export --to first"), (0, String::new()));
    std::fs::create_dir_all(site.path("machine/etc/holdfast")).unwrap();
    std::fs::write(site.path("machine/etc/holdfast/agent.yaml"), "vault: [").unwrap();
    assert_eq!(run("vault export --to second"), (3, "evidence_unread".into()));
    assert_eq!(run("vault export --to third --revision 2"), (0, String::new()));
    assert_eq!(run("vault check"), (0, String::new()));
}
