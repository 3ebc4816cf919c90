//! Backs up every version of etcd, restores to every version, starts upstream's server on the
//! result and compares the data. Upstream's tools check the files.

use crate::checks::{self, State};
use futures::future::join_all;
use holdfast_peers::{VERSIONS, peer};
use holdfast_tests::etcd::{Etcd, Options, run};
use holdfast_tests::objects::object;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::{contents, seed};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// The revision bump in tests with a fixed one.
const BUMP: i64 = 5_000_000;

/// Backs up a running source, and restores it for all versions. `auth`: authentication is on.
async fn through_all_targets(source: &Etcd, auth: bool) {
    let site = Site::on_disk();
    let login = Login { user: auth.then_some(seed::ROOT), ..Login::default() };
    site.configure_agent(source, login);
    site.init().await;
    let state = State::read(&checks::client_of(source, auth)).await.unwrap();
    site.back_up().await;
    let snapshots = site.snapshots().await;
    assert_eq!(snapshots.len(), 1, "{snapshots:?}");
    assert_eq!(snapshots[0]["revision"].as_i64(), Some(state.contents.revision));
    let version = source.version();
    let restored = VERSIONS.map(|target| restored(&site, &state, (version, target), auth));
    let (_, ()) = tokio::join!(join_all(restored), exported(&site, &state, version, auth));
    let now = State::read(&checks::client_of(source, auth)).await.unwrap();
    state.assert_same(&now, "the source is unchanged");
    site.assert_not_printed(&[
        seed::ROOT.1.as_bytes(),
        &holdfast_tests::site::Provider::secret(0x11),
    ]);
}

/// Restores without a bump.
async fn same(site: &Site, state: &State, (source, target): (&str, &str), auth: bool) {
    let data_dir = site.restore(&format!("same-{target}"), target, &["--bump", "none"]).await;
    checks::assert_valid_for_bbolt(&data_dir.join("member/snap/db"));
    checks::check_versions(&data_dir, target);
    let same = checks::boot(&data_dir, target, auth).await;
    state.assert_same(&same, &format!("{source} to {target}"));
}

/// Restores without a bump and with one.
async fn restored(site: &Site, state: &State, versions: (&str, &str), auth: bool) {
    same(site, state, versions, auth).await;
    let (source, target) = versions;
    let bump = BUMP.to_string();
    let data_dir = site.restore(&format!("lifted-{target}"), target, &["--bump", &bump]).await;
    checks::assert_valid_for_bbolt(&data_dir.join("member/snap/db"));
    let lifted = checks::boot_after_bump(&data_dir, target, auth, state).await;
    state.assert_same_after_bump(&lifted, BUMP, &format!("{source} to {target}, with a bump"));
}

/// Exports the snapshot and restores the file with etcdutl.
async fn exported(site: &Site, state: &State, version: &str, auth: bool) {
    let file = site.export("export.db").await;
    checks::assert_valid_for_bbolt(&file);
    let (_folder, data_dir) = checks::etcdutl_restores(version, &file, state.contents.revision);
    // Upstream keeps alarms, so the member may refuse writes. Only the data is compared.
    let etcd = Etcd::start_with(Options::new(version).with_data_dir(&data_dir)).await;
    let found = State::read(&checks::client_of(&etcd, auth)).await.unwrap();
    state.assert_same(&found, &format!("{version}, exported"));
}

/// Unusual keys and values, nested transactions, leases, tombstones, a compaction at the revision
/// of a tombstone, users and roles, and a NOSPACE alarm.
async fn hard_cases(version: &str) {
    let source = Etcd::start(version).await;
    seed::records(&source.client()).await.unwrap();
    seed::authentication(&source.client()).await.unwrap();
    seed::raise_nospace_alarm(&source.client_as(seed::ROOT.0, seed::ROOT.1)).await.unwrap();
    through_all_targets(&source, true).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn etcd_3_5_hard_cases_restore_to_every_version() {
    hard_cases("3.5").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn etcd_3_6_hard_cases_restore_to_every_version() {
    hard_cases("3.6").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn etcd_3_7_hard_cases_restore_to_every_version() {
    hard_cases("3.7").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn half_finished_compaction_restores_to_every_version() {
    for version in VERSIONS {
        // After the restart it removes one more small batch and then pauses for an hour.
        let mut source = seed::half_compacted(version).await.unwrap();
        source.boot().await;
        through_all_targets(&source, false).await;
        source.kill().await;
        let [scheduled, finished] = checks::compaction_marks(&source.database());
        assert_ne!(scheduled, finished, "{version}: the compaction must stay unfinished");
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn upstream_restore_with_raised_revision_is_backed_up() {
    for version in VERSIONS {
        let first = Etcd::start(version).await;
        seed::records(&first.client()).await.unwrap();
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("snapshot.db");
        first.save_snapshot(&first.client(), &file).await.unwrap();
        let url = "http://127.0.0.1:2380";
        let bumped = seed::restore_with_etcdutl_bump(version, &file, folder.path(), url);
        drop(first);
        let source = Etcd::start_with(Options::new(version).with_data_dir(&bumped)).await;
        // In one case nothing is written, so the revision of the compaction is the newest.
        if version != "3.6" {
            let objects = (0..20).map(|index| object(13, index, 1));
            contents::put(&source.client(), objects, 2).await.unwrap();
        }
        through_all_targets(&source, false).await;
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn empty_store_restores_to_every_version() {
    let sources = VERSIONS.map(|version| async move {
        let source = Etcd::start(version).await;
        through_all_targets(&source, false).await;
    });
    join_all(sources).await;
}

/// The snapshot of a real Kubernetes cluster, on etcd 3.6.
#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn real_kubernetes_data_restores_to_every_version() {
    let folder = TempDir::new().unwrap();
    let data_dir = kubernetes(folder.path());
    let source = Etcd::start_with(Options::new("3.6").with_data_dir(&data_dir)).await;
    let _kept = KeepAlive::of_all_leases(&source).await;
    let site = Site::on_disk();
    site.configure_agent(&source, Login::default());
    site.init().await;
    let state = State::read(&source.client()).await.unwrap();
    assert!(state.contents.records.len() > 6000, "{}", state.contents.records.len());
    site.back_up().await;
    // One at a time: each must be read before its leases of 15 seconds expire.
    for target in VERSIONS {
        same(&site, &state, ("3.6", target), false).await;
    }
    // With Kubernetes data, the restore raises the revision by default, as upstream recommends.
    let data_dir = site.restore("lifted", "3.7", &[]).await;
    let lifted = checks::boot_after_bump(&data_dir, "3.7", false, &state).await;
    state.assert_same_after_bump(&lifted, 1_000_000_000, "lifted");
    exported(&site, &state, "3.6", false).await;
}

/// Unpacks the snapshot and restores it with etcdutl. Returns the data directory.
fn kubernetes(folder: &Path) -> std::path::PathBuf {
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/k8s/k8s.db.zst");
    let (file, data_dir) = (folder.join("k8s.db"), folder.join("data"));
    let plain = zstd::decode_all(std::fs::File::open(packed).unwrap()).unwrap();
    std::fs::write(&file, plain).unwrap();
    let mut etcdutl = Command::new(peer("etcdutl-3.6"));
    etcdutl.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&data_dir);
    run(&mut etcdutl);
    data_dir
}

/// Keeps the leases of a source alive, as the API server did. They expire after 15 seconds.
struct KeepAlive(Vec<Child>);

impl KeepAlive {
    async fn of_all_leases(etcd: &Etcd) -> KeepAlive {
        let accounts = holdfast_tests::accounts::Accounts::read(&etcd.client()).await.unwrap();
        assert!(!accounts.leases.is_empty(), "the real cluster had leases");
        let keep = |id: &i64| {
            let mut etcdctl = Command::new(peer(&format!("etcdctl-{}", etcd.version())));
            etcdctl.args(["--endpoints", &etcd.endpoint(), "lease", "keep-alive"]);
            etcdctl.arg(format!("{id:x}")).stdin(Stdio::null()).stdout(Stdio::null());
            etcdctl.stderr(Stdio::null()).spawn().expect("etcdctl starts")
        };
        KeepAlive(accounts.leases.keys().map(keep).collect())
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // It may already have ended with the server.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
