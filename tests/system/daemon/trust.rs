//! What the operator's commands do not take on trust: the policy that an agent has stored, a
//! fingerprint of the id alone, and key files that others can read.

use super::logged::{put, write};
use super::running::cluster;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{CommandOutput, Site};
use holdfast_vault::chain::{Chain, Draft, Operation};
use holdfast_vault::keys::{Providers, Sealing, parse_encryption_config};
use holdfast_vault::log::NewEpoch;
use holdfast_vault::prune::AgentPolicy;
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const WEAKER: &str = "the agent's policy has become weaker";

/// A vault with three snapshots, whose agent keeps the newest 100 and has a grace of 72 hours.
async fn three_snapshots() -> (Etcd, Site) {
    let (etcd, site) = cluster(5).await;
    site.init().await;
    for value in ["1", "2", "3"] {
        write(&etcd.client(), [put("key", value, 0)]).await;
        site.back_up().await;
    }
    (etcd, site)
}

/// The vault as somebody has it who holds the agent's keys.
pub(super) async fn open(site: &Site, agent_policy: Option<AgentPolicy>) -> Vault {
    let config = parse_encryption_config(&std::fs::read_to_string(site.keys()).unwrap()).unwrap();
    let providers = Providers::from_config(&config, Sealing::Required, &mut |_| panic!("no kms"));
    let store = Store::open(site.url(), StoreOptions::default()).unwrap();
    Vault::open(store, VaultOptions { agent_policy, ..VaultOptions::new(providers) }).await.unwrap()
}

async fn commit(chain: &mut Chain, draft: Draft) {
    let (operation, before) =
        (Operation::begin(chain.access().clock().boot_ms()), chain.head().number);
    chain.commit(&draft, operation, 0).await.unwrap();
    assert_eq!(chain.head().number, before + 1);
}

/// Stores a policy that keeps one snapshot and has no grace.
async fn weaken(site: &Site) -> Chain {
    let mut policy = open(site, None).await.agent_policy().unwrap();
    (policy.retention.last, policy.grace) = (1, Duration::ZERO);
    let mut chain = open(site, Some(policy)).await.into_chain();
    commit(&mut chain, Draft::default()).await;
    chain
}

/// The files in a folder of the cluster.
fn files(site: &Site, folder: &str) -> Vec<PathBuf> {
    let entries = |path: PathBuf| std::fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
    entries(entries(site.path("vault/c")).next().unwrap().join(folder)).collect()
}

/// How many snapshots the catalogue lists, and how many the store has.
async fn listed_and_stored(site: &Site) -> (usize, usize) {
    (site.snapshots().await.len(), files(site, "body").len())
}

/// Prunes as on a machine without the agent's configuration.
async fn prune(site: &Site, flags: &[&str]) -> CommandOutput {
    site.succeed(&site.on_vault(&[&["vault", "prune"], flags].concat())).await
}

/// The warnings about the vault.
fn warnings(output: &CommandOutput) -> String {
    let is_about_vault = |line: &&str| line.starts_with("Note: ") && !line.contains("chmod");
    output.err.lines().filter(is_about_vault).collect()
}

#[tokio::test]
async fn a_weaker_policy_waits_for_the_operator_however_far_the_floor_rises() {
    let (_etcd, site) = three_snapshots().await;
    assert_eq!(warnings(&prune(&site, &[]).await), "");
    let mut chain = weaken(&site).await;
    // So many and so old that all commits with the first policy may be deleted.
    let floor = chain.head().number;
    while chain.head().number < floor + 260 {
        commit(&mut chain, Draft { floor, ..Draft::default() }).await;
    }
    for path in files(&site, "commit/0") {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(8 * 86_400)).unwrap();
    }
    for _ in 0..3 {
        let said = warnings(&prune(&site, &[]).await);
        assert!(
            [WEAKER, "the newest 100", "a grace of"].iter().all(|it| said.contains(it)),
            "{said}"
        );
        assert_eq!(files(&site, "body").len(), 3);
    }
    assert_eq!(listed_and_stored(&site).await, (3, 3));

    let said = warnings(&prune(&site, &["--keep-last", "2"]).await);
    assert!(said.contains("a grace of") && !said.contains("the newest 100"), "{said}");
    assert_eq!(listed_and_stored(&site).await, (2, 3));
    assert_eq!(warnings(&prune(&site, &["--keep-last", "2", "--grace", "0s"]).await), "");
    assert_eq!(listed_and_stored(&site).await, (2, 2));
    // That prune has deleted the commits with the first policy.
    assert_eq!(warnings(&prune(&site, &[]).await), "");
}

#[tokio::test]
async fn only_a_configuration_with_retention_confirms_a_weaker_policy() {
    let (_etcd, site) = three_snapshots().await;
    weaken(&site).await;
    let (text, path) =
        (std::fs::read_to_string(site.path("agent.yaml")).unwrap(), site.path("trusted.yaml"));
    for (own, left) in [("", 3), ("retention: {last: 2}\nprune: {grace: 1h}\n", 2)] {
        std::fs::write(&path, text.replace("retention:\n  last: 100\n", own)).unwrap();
        let output = site.succeed(&["vault", "prune", "--config", path.to_str().unwrap()]).await;
        assert_eq!(warnings(&output).contains(WEAKER), own.is_empty(), "{}", warnings(&output));
        assert_eq!(listed_and_stored(&site).await, (left, 3));
    }
}

#[tokio::test]
async fn a_floor_above_young_commits_deletes_none() {
    let (_etcd, site) = three_snapshots().await;
    let mut chain = open(&site, None).await.into_chain();
    let floor = chain.head().number;
    commit(&mut chain, Draft { floor, ..Draft::default() }).await;
    let before = files(&site, "commit/0");
    prune(&site, &[]).await;
    assert!(before.iter().all(|path| path.exists()));
    assert_eq!(listed_and_stored(&site).await, (3, 3));
}

#[tokio::test]
async fn snapshots_that_were_forgotten_against_the_policy_keep_their_objects() {
    let (_etcd, site) = three_snapshots().await;
    let oldest = site.snapshots().await[0]["number"].to_string();
    prune(&site, &["--keep-last", "1"]).await;
    let before = files(&site, "seg");
    for _ in 0..2 {
        let said = warnings(&prune(&site, &["--grace", "0s", "--orphans"]).await);
        assert!(said.contains(&format!("snapshots that this policy keeps: {oldest}, ")), "{said}");
        assert_eq!(listed_and_stored(&site).await, (1, 3));
        assert!(before.iter().all(|path| path.exists()));
    }
    assert_eq!(warnings(&prune(&site, &["--keep-last", "1", "--grace", "0s"]).await), "");
    assert_eq!(listed_and_stored(&site).await, (1, 1));
}

#[tokio::test]
async fn a_shorter_window_of_the_log_waits_for_the_operator() {
    let (_etcd, site) = three_snapshots().await;
    let mut vault = open(&site, None).await;
    let first = vault.snapshots().remove(0);
    for window_ms in [48 * 3_600_000, 1] {
        let (timeline_id, after_revision) = (first.timeline_id.clone(), first.revision);
        let new = NewEpoch { timeline_id, after_revision, window_ms, ..NewEpoch::default() };
        vault.begin_epoch(&new).await.unwrap();
    }
    for _ in 0..2 {
        let said = warnings(&prune(&site, &["--keep-last", "1"]).await);
        assert!(said.contains(WEAKER) && said.contains("of revision log"), "{said}");
        assert_eq!(site.snapshots().await.len(), 3);
    }
    assert_eq!(warnings(&prune(&site, &["--keep-last", "1", "--keep-log", "1min"]).await), "");
}

#[tokio::test]
async fn a_restore_says_what_each_fingerprint_proves() {
    let (_etcd, site) = cluster(5).await;
    let printed = site.init().await;
    site.back_up().await;
    let (vault, data_dir) = (open(&site, None).await, site.path("restored"));
    let (full, of_id) = (vault.fingerprint(), vault.id_fingerprint());
    assert!(printed.contains(&full) && !printed.contains(&of_id), "{printed}");
    let line = |fingerprint: &str| {
        let member = ["--name", "a", "--peer-url", "http://127.0.0.1:2380", "--target", "3.6"];
        let own = ["--data-dir", data_dir.to_str().unwrap(), "--fingerprint", fingerprint];
        site.on_vault(&[&["restore", "--dry-run"][..], &member, &own].concat())
    };
    assert!(!site.succeed(&line(&full)).await.err.contains("a forger"));
    let said = site.succeed(&line(&of_id)).await.err;
    assert!(said.contains("a forger can copy the id") && said.contains(&full), "{said}");
    assert!(site.refuse(&line(&full[9..])).await.contains("fingerprint"));
}

#[tokio::test]
async fn a_key_file_that_others_can_read_gives_a_warning() {
    let site = Site::on_disk();
    site.init().await;
    // The warning depends on every folder above the file.
    let folder = tempfile::tempdir_in("/tmp").unwrap();
    let keys = folder.path().join("keys.yaml");
    std::fs::copy(site.keys(), &keys).unwrap();
    for (of_folder, of_file, warns) in
        [(0o755, 0o644, true), (0o755, 0o600, false), (0o755, 0o640, false), (0o700, 0o644, false)]
    {
        std::fs::set_permissions(&folder, Permissions::from_mode(of_folder)).unwrap();
        std::fs::set_permissions(&keys, Permissions::from_mode(of_file)).unwrap();
        let line = ["snapshots", "--from", site.url(), "--keys", keys.to_str().unwrap()];
        let said = site.run(&line).await.err;
        let warning = format!("can read {}; run chmod", keys.display());
        assert_eq!(said.contains(&warning), warns, "{of_folder:o} {of_file:o}");
    }
}

#[tokio::test]
async fn a_prune_names_a_snapshot_that_goes_because_its_pin_was_removed() {
    let (_etcd, site) = three_snapshots().await;
    site.succeed(&site.on_vault(&["vault", "pin", "2", "--reason", "audit"])).await;
    assert_eq!(warnings(&prune(&site, &["--keep-last", "1", "--dry-run"]).await), "");
    site.succeed(&site.on_vault(&["vault", "unpin", "2"])).await;
    let said = warnings(&prune(&site, &["--keep-last", "1", "--dry-run"]).await);
    assert!(said.contains("snapshot 2 goes because its pin \"audit\""), "{said}");
}
