//! Nodes with different configurations share one vault.

use super::logged::{ACTIVE, active, prepare, printed, put, reconfigure, write};
use super::recorded::{json, on_vault};
use super::running::{Agent, cluster, configure};
use super::trust::open;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const NEGLECTED: &str = "is not kept current";
const DAY: Duration = Duration::from_secs(86_400);

/// A vault with a first node that keeps 100 snapshots, and a second one that keeps 2.
async fn generous_and_sparing() -> (Etcd, Site, Site) {
    let (etcd, site) = cluster(1).await;
    site.init().await;
    site.back_up().await;
    let sparing = site.neighbour();
    reconfigure(&sparing, "last: 100", "last: 2");
    (etcd, site, sparing)
}

/// The record of the only node.
fn record(site: &Site) -> PathBuf {
    let cluster = site.path("vault/c").read_dir().unwrap().next().unwrap().unwrap().path();
    let mut all = cluster.join("agents").read_dir().unwrap().map(|entry| entry.unwrap().path());
    all.find(|path| path.to_string_lossy().contains("/policy-")).unwrap()
}

async fn back_up(site: &Site, times: usize) -> usize {
    for _ in 0..times {
        site.back_up().await;
    }
    site.snapshots().await.len()
}

async fn add_replica(site: &Site, replica: &Site) {
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(site, "", &format!("  replicas: {}\n", replica.url()));
}

#[tokio::test]
async fn a_smaller_policy_takes_effect_once_all_nodes_have_it() {
    let (_etcd, site, sparing) = generous_and_sparing().await;
    assert_eq!(back_up(&sparing, 3).await, 4);
    let status = printed(&site, "status").await;
    for node in [&site, &sparing] {
        assert!(status.contains(node.path("state").to_str().unwrap()), "{status}");
    }
    let policy = &json(&site, "status").await["policy"];
    assert_eq!(policy["disagreements"][0]["setting"], "retention");
    assert_eq!(policy["retention"][0]["rules"]["last"], 100);

    let config = sparing.path("agent.yaml");
    let with_config =
        sparing.succeed(&["vault", "prune", "--config", config.to_str().unwrap()]).await;
    for output in [with_config, on_vault(&site, "vault prune").await] {
        assert!(output.out.contains("Keeping the newest 100"), "{}", output.out);
        assert!(!output.err.contains("weaker"), "{}", output.err);
    }
    assert_eq!(site.snapshots().await.len(), 4);

    reconfigure(&site, "last: 100", "last: 2");
    assert_eq!(back_up(&site, 1).await, 2);
    assert!(!printed(&site, "status").await.contains("disagree"));
}

#[tokio::test]
async fn the_policy_of_a_node_ends_14_days_after_its_last_contact() {
    let (_etcd, site, sparing) = generous_and_sparing().await;
    let path = record(&site);
    let file = std::fs::File::options().read(true).open(&path).unwrap();
    file.set_modified(SystemTime::now() - DAY * 13).unwrap();
    assert_eq!(back_up(&sparing, 2).await, 3);
    file.set_modified(SystemTime::now() - DAY * 15).unwrap();
    assert_eq!(back_up(&sparing, 1).await, 2);
    assert!(!path.exists());
}

#[tokio::test]
async fn nothing_is_deleted_while_the_policy_of_a_node_cannot_be_read() {
    let (_etcd, site, sparing) = generous_and_sparing().await;
    let path = record(&site);
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, "no record").unwrap();
    assert_eq!(back_up(&sparing, 3).await, 4);
    for line in ["status", "vault prune", "vault prune --dry-run"] {
        let output = on_vault(&site, line).await;
        let said = output.out + &output.err;
        assert!(!output.succeeded && said.contains("policy of a node is not known"), "{said}");
    }
    printed(&site, "vault prune --keep-last 3 --dry-run").await;
    site.back_up().await;
    assert_eq!(back_up(&sparing, 1).await, 6);
    printed(&site, "status").await;
}

#[tokio::test]
async fn the_flags_of_a_prune_are_checked_and_hold_for_one_run() {
    let (etcd, site) = cluster(1).await;
    prepare(&site, &etcd).await;
    reconfigure(&site, "recoveryPoint: 1s", "recoveryPoint: 1s\n  window: 3d");
    drop(active(&site).await);
    for (flag, reason) in [("--keep-last 0", "keep no snapshot"), ("--keep-log 0s", "1min to 400d")]
    {
        let output = on_vault(&site, &format!("vault prune {flag}")).await;
        assert!(!output.succeeded && output.err.contains(reason), "{}", output.err);
    }
    let before = open(&site, None).await.head().clone();
    printed(&site, "vault prune --keep-last 1 --keep-log 1h --grace 0s").await;
    let after = open(&site, None).await.head().clone();
    assert_eq!(after.agent_policy, before.agent_policy);
    assert_eq!(after.revision_log.unwrap().window_ms, 3 * 86_400_000);
}

#[tokio::test]
async fn a_replica_that_the_last_backup_has_left_out_is_a_problem() {
    let (_etcd, site, other) = generous_and_sparing().await;
    let replica = Site::on_disk();
    add_replica(&site, &replica).await;
    site.back_up().await;
    printed(&site, "status").await;
    other.back_up().await;
    let status = on_vault(&site, "status").await;
    assert!(!status.succeeded && status.out.contains(NEGLECTED), "{}", status.out);
    site.back_up().await;
    printed(&site, "status").await;
    assert_eq!(json(&replica, "status").await["policy"]["nodes"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_standby_keeps_the_replica_that_the_writer_lacks_and_is_missed_when_it_stops() {
    let (etcd, site) = cluster(1).await;
    let site = site.with_short_timings();
    prepare(&site, &etcd).await;
    let (other, replica) = (site.neighbour(), Site::on_disk());
    add_replica(&other, &replica).await;
    let mut writer = active(&site).await;
    let mut standby = Agent::start(&other, &[]);
    standby.logged("The log's writer may not keep this replica").await;
    let revision = write(&etcd.client(), [put("later", "", 0)]).await;
    eventually(async || {
        let copied = json(&replica, "status").await["stores"][0]["revision"].as_i64();
        (copied >= Some(revision)).then_some(()).ok_or(format!("{copied:?}"))
    })
    .await;
    writer.says(200, "").await;
    writer.until(ACTIVE, |active| active == 1.0).await;

    standby.signal("TERM");
    standby.ended().await;
    writer.says(503, NEGLECTED).await;
    assert!(on_vault(&site, "status").await.out.contains(NEGLECTED));
}

#[tokio::test]
async fn a_backup_falls_short_if_its_policy_cannot_be_recorded() {
    let (_etcd, site, _) = generous_and_sparing().await;
    let record = record(&site);
    std::fs::remove_file(&record).unwrap();
    std::fs::create_dir_all(record.join("in-the-way")).unwrap();
    site.back_up_short("cannot record this node's policy").await;
    std::fs::remove_dir_all(&record).unwrap();
    site.back_up().await;
}
