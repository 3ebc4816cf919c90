//! A node of release d02cac12: its recovery sheet, and the journals of `recover` and `restore`.
//!
//! `tests/data/released/record-node.sh` made it. Its times may lie ahead of this machine's clock.

use super::{assert_contains, read_json, released, unpack_to};
use holdfast_agent::vaults::sheet::Sheet;
use holdfast_restore::recover::journal::Journal;
use holdfast_tests::etcd::run;
use holdfast_tests::site::Site;
use std::fs;
use std::path::Path;

const FINGERPRINT: &str = "8916d006-12210aed-e8e0344e-d6889c7d-6eb9c1c2-94eebaf5-a07056a7-056c5f28";
const RECOVERY: &str = "var/lib/holdfast-recover/1/journal.json";

/// A folder with the node's `etc`, `srv` and `var`.
fn unpack() -> Site {
    let site = Site::on_disk();
    unpack_to(&released("d02cac12-node.tar.zst"), &site.path(""));
    site
}

/// Makes the paths in a file lead to the unpacked `srv`.
fn relocate(site: &Site, file: &str) -> String {
    let (file, srv) = (site.path(file), site.path("srv").canonicalize().unwrap());
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("/srv/", &format!("{}/", srv.display()))).unwrap();
    file.display().to_string()
}

#[tokio::test]
async fn a_sheet_alone_finds_and_opens_its_vault() {
    let site = unpack();
    let sheet = Sheet::read(&site.path("srv/sheet.yaml")).unwrap();
    assert_eq!((&*sheet.address, &*sheet.fingerprint), ("file:///srv/vault", FINGERPRINT));
    let keys = relocate(&site, "srv/sheet.yaml");
    let read = site.run(&["get", "/shop/a", "--snapshot", "2", "--keys", &keys]).await;
    assert_eq!(read.out, "stored", "{}", read.err);
    let vault = holdfast_tests::recorder::open(&site.path("srv/vault"), Path::new(&keys)).await;
    assert_eq!(vault.fingerprint(), FINGERPRINT);
}

#[tokio::test]
async fn two_restores_are_undone_with_their_write_ahead_logs() {
    let site = unpack();
    relocate(&site, "srv/restored/data.holdfast-restore.json");
    let folders = ["data", "wal"].map(|name| site.path("srv/restored").join(name));
    let is_first = || folders.each_ref().map(|folder| folder.join("first").exists());
    let undo = ["undo", "--data-dir", folders[0].to_str().unwrap()];
    assert_eq!(is_first(), [false; 2]);
    site.succeed(&undo).await;
    assert_eq!(is_first(), [true; 2]);
    site.succeed(&undo).await;
    assert!(folders.iter().all(|folder| !folder.exists()), "there was no member at first");
}

#[test]
fn the_journal_of_a_recovery_is_read_whole() {
    let then = read_json(&unpack().path(RECOVERY));
    let journal: Journal = serde_json::from_value(then.clone()).unwrap();
    assert_contains(&serde_json::to_value(journal).unwrap(), &then, "journal");
}

#[test]
#[ignore = "needs user namespaces"]
fn a_recovery_is_undone_with_its_files_data_and_units() {
    let site = unpack();
    let read = |name: &str| fs::read(site.path(name)).unwrap();
    let earlier = read("var/lib/etcd.holdfast-20270105-095051/member/snap/db");
    site.script("systemctl", "#!/bin/sh\necho \"$*\" >> calls; [ \"$1\" != is-active ]\n");
    let script = r#"touch holdfast; mount --bind "$0" holdfast
        mount --bind etc /etc; mount --bind var/lib /var/lib; mount -t tmpfs none /run
        PATH=$PWD:$PATH holdfast undo --yes --bump none"#;
    let words = ["-rmnpf", "--mount-proc", "--kill-child", "bash", "-ec", script];
    let mut command = site.command_of(Path::new("unshare"), &words);
    run(command.arg(holdfast_peers::holdfast()).current_dir(site.path("")));

    assert!(read("var/lib/etcd/member/snap/db") == earlier);
    assert!(read("etc/systemd/system/etcd.service").ends_with(b"# edited\n"));
    assert!(!site.path("etc/systemd/system/etcd.service.d/holdfast-recover.conf").exists());
    let calls = String::from_utf8(read("calls")).unwrap();
    let started = Vec::from_iter(calls.lines().filter(|call| call.starts_with("start ")));
    assert!(started.len() == 1 && started[0].ends_with(" etcd"), "the agent was stopped: {calls}");
    assert_eq!(read_json(&site.path(RECOVERY))["state"], "undone");
}
