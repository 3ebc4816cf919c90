//! Compares the bundled server with upstream's etcd: the same calls give the same store, and each
//! runs on the other's data directory, after a clean stop and after SIGKILL.

mod alone;
mod config_files;
mod deadlines;
mod quota;
mod random;
mod raw;
mod renewals;
pub(crate) mod services;
mod sizes;
mod slow;
mod watching;
mod wire;

use crate::checks::{self, State};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::{PutRequest, StatusRequest};
use holdfast_peers::each_etcd;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::objects::object;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::{contents, seed};
use std::time::{Duration, Instant};

/// Starts a member with the store of difficult cases, and reads its state.
async fn start_with_data(version: &str) -> (Etcd, State) {
    let etcd = Etcd::start(version).await;
    seed::records(&etcd.client()).await.unwrap();
    seed::authentication(&etcd.client()).await.unwrap();
    let state = State::read(&checks::client_of(&etcd, true)).await.unwrap();
    (etcd, state)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn same_calls_give_the_same_store_as_upstream() {
    let ((mut ours, state), (_theirs, expected)) =
        tokio::join!(start_with_data(BUNDLED), start_with_data("3.6"));
    expected.assert_same(&state, "ours against etcd 3.6");
    ours.stop().await;
    checks::assert_valid_for_bbolt(&ours.database());
}

/// Ends the member and starts another version on its directory. The data must be the same. Then it
/// adds records and returns the new state.
async fn restart_as(etcd: &mut Etcd, state: State, version: &str, killed: bool) -> State {
    if killed {
        etcd.kill().await;
    } else {
        etcd.stop().await;
    }
    etcd.boot_as(version).await;
    let client = checks::client_of(etcd, true);
    let now = State::read(&client).await.unwrap();
    state.assert_same(&now, &format!("{version} takes over, killed before: {killed}"));
    let seed = u64::try_from(now.contents.revision).unwrap();
    contents::put(&client, (0..20).map(|at| object(seed, at, 1)), 4).await.unwrap();
    State::read(&client).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn data_directory_works_with_both_servers_in_turn() {
    let (mut etcd, mut state) = start_with_data(BUNDLED).await;
    for killed in [false, true] {
        state = restart_as(&mut etcd, state, "3.6", killed).await;
        state = restart_as(&mut etcd, state, BUNDLED, killed).await;
    }
    // 3.7 comes last: it writes its version into the directory, and 3.6 would then refuse it.
    restart_as(&mut etcd, state, "3.7", true).await;
}

/// Whether the member's storage version is 3.7.
async fn has_storage_version_3_7(client: &Client) -> bool {
    let status = client.check("Status", client.maintenance().status(StatusRequest {}).await);
    status.unwrap().storage_version == "3.7.0"
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn data_directory_of_3_7_works_in_both_directions() {
    let (mut etcd, mut state) = start_with_data("3.7").await;
    // It writes its storage version some seconds after the start.
    let deadline = Instant::now() + Duration::from_secs(60);
    while !has_storage_version_3_7(&checks::client_of(&etcd, true)).await {
        assert!(Instant::now() < deadline, "3.7 does not write its storage version");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for killed in [false, true] {
        state = restart_as(&mut etcd, state, BUNDLED, killed).await;
        assert!(
            has_storage_version_3_7(&checks::client_of(&etcd, true)).await,
            "the storage version stays"
        );
        state = restart_as(&mut etcd, state, "3.7", killed).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn data_directory_of_3_5_is_taken_over() {
    let (mut etcd, state) = start_with_data("3.5").await;
    etcd.kill().await;
    etcd.boot_as(BUNDLED).await;
    let now = State::read(&checks::client_of(&etcd, true)).await.unwrap();
    state.assert_same(&now, "from 3.5, killed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bundled_server_is_backed_up_and_runs_on_the_restore() {
    let (source, state) = start_with_data(BUNDLED).await;
    let site = Site::on_disk();
    site.configure_agent(&source, Login { user: Some(seed::ROOT), ..Login::default() });
    site.init().await;
    site.back_up().await;
    let data_dir = site.restore("restored", "3.6", &["--bump", "none"]).await;
    let restored = checks::boot(&data_dir, BUNDLED, true).await;
    state.assert_same(&restored, "backed up from ours, booted on ours");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_uses_the_bundled_server_by_default() {
    for version in each_etcd(&["3.5", "3.7", BUNDLED]) {
        let (source, _) = start_with_data(version).await;
        let site = Site::on_disk();
        site.configure_agent(&source, Login { user: Some(seed::ROOT), ..Login::default() });
        site.init().await;
        site.back_up().await;
        // An empty PATH, so that no etcd is found.
        let mut command = site.command(&site.on_vault(&["drill", "-o", "json"]));
        let output = command.env("PATH", "/nowhere").output().unwrap();
        let report_text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "a backup of {version}: {report_text}");
        let report: serde_json::Value = serde_json::from_str(&report_text).unwrap();
        assert_eq!(report["level"], "L6", "{report_text}");
        assert!(report["server"].as_str().unwrap().ends_with("(bundled)"), "{report_text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn too_large_messages_are_refused_with_upstreams_text() {
    let (ours, theirs) = tokio::join!(Etcd::start(BUNDLED), Etcd::start("3.6"));
    let mut words = Vec::new();
    for etcd in [&ours, &theirs] {
        let put = |bytes: usize| PutRequest {
            key: b"large".to_vec(),
            value: vec![b'x'; bytes],
            ..PutRequest::default()
        };
        let mut kv = etcd.client().kv();
        // Larger than a request may be, and larger than the server receives at all.
        for bytes in [1_700_000, 3_000_000] {
            let refused = kv.put(put(bytes)).await.unwrap_err();
            words.push((refused.code(), refused.message().to_owned()));
        }
        kv.put(put(1_000_000)).await.unwrap();
    }
    assert_eq!(words[..2], words[2..]);
    assert_ne!(words[0], words[1]);
}
