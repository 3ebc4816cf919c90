//! Vault addresses on the command line. An address for another machine must not create a folder on
//! this one, and every printed address must open the vault.

use super::{Etcd, Login, Site, object};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::holdfast;
use std::path::Path;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs the binary in `folder`. Returns whether it succeeded, and its complete output.
fn run(folder: &Path, home: &Path, args: &[&str]) -> (bool, String) {
    let mut command = holdfast::command(args);
    let output = command.current_dir(folder).env("HOME", home).output().unwrap();
    let messages = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&messages).into_owned())
}

/// The address that `vault init` prints in its first line.
fn printed(messages: &str) -> &str {
    messages.lines().find_map(|line| line.strip_prefix("Created a vault at ")).unwrap().trim()
}

#[test]
fn mistyped_remote_address_creates_no_folder() {
    let site = Site::on_disk();
    let work = site.path("work");
    std::fs::create_dir(&work).unwrap();
    let keys = site.keys();
    for address in [
        "s3:/etcd-backups/cp1",
        "S3://etcd-backups/cp1",
        "s3:https://key:secret@minio.example.com:9000/etcd-backups/cp1",
        "sftp:backup@vault.example.com:/srv/etcd",
        "rest:https://vault.example.com/etcd",
        "nfs.example.com:/export/etcd",
        "file:etcd-backups",
        r"D:\backups\etcd",
        "$HOME/etcd-backups",
        "'/srv/etcd-backups'",
    ] {
        let (made, messages) =
            run(&work, &work, &["vault", "init", address, "--keys", text(&keys)]);
        assert!(!made && messages.contains("holdfast: "), "{address}: {messages}");
        assert!(!messages.contains("secret"), "{address}: {messages}");
        assert_eq!(std::fs::read_dir(&work).unwrap().count(), 0, "{address}: {messages}");
    }
}

#[test]
fn printed_vault_addresses_work_in_every_command() {
    let site = Site::on_disk();
    let (home, work) = (site.path("home"), site.path("work"));
    std::fs::create_dir(&home).unwrap();
    std::fs::create_dir(&work).unwrap();
    let keys = site.keys();
    let beside = work.join("100% (new)?#1");
    for (address, folder) in [
        ("100% (new)?#1", beside.clone()),
        ("~/etcd backups", home.join("etcd backups")),
        ("./s3:/old one", work.join("s3:/old one")),
        (&format!("file://{}/a%20b", text(&work)), work.join("a b")),
    ] {
        let init = ["vault", "init", address, "--keys", text(&keys)];
        let (made, messages) = run(&work, &home, &init);
        assert!(made && folder.join("vault").is_file(), "{address}: {messages}");
        let printed = printed(&messages);
        assert!(!printed.contains(' '), "{printed} contains a space");
        for args in [
            &["snapshots", "--from", printed, "--keys", text(&keys)][..],
            &["vault", "check", "--from", printed, "--keys", text(&keys)],
            &["store", "doctor", printed],
        ] {
            // The printed address must also work in another working directory.
            let (succeeded, messages) = run(&home, &work, args);
            assert!(succeeded, "{args:?}: {messages}");
        }
    }
}

#[tokio::test]
async fn address_in_a_configuration_is_relative_to_its_file() {
    let etcd = Etcd::start(any_etcd()).await;
    contents::put(&etcd.client(), std::iter::once(object(44, 1, 1)), 1).await.unwrap();
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login::default());
    let work = site.path("work");
    std::fs::create_dir(&work).unwrap();
    let config = site.path("agent.yaml");
    let written = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, written.replace(site.url(), "etcd-backups")).unwrap();
    let on = |args: &[&str]| run(&work, &work, &[args, &["--config", text(&config)]].concat());

    let (made, messages) = on(&["vault", "init"]);
    assert!(made && site.path("etcd-backups/vault").is_file(), "{messages}");
    assert!(!work.join("etcd-backups").exists(), "{messages}");
    let (succeeded, messages) = on(&["snapshots"]);
    assert!(succeeded, "{messages}");
}
