//! Under the same load, every metric that moves on etcd 3.6 moves on the bundled server too.

use super::{options, put};
use crate::bundled::services::page;
use holdfast_api::etcdserverpb as pb;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd};
use holdfast_tests::workload::{Workload, eventually};
use holdfast_tests::{contents, crowd};
use std::collections::BTreeSet;
use std::time::Duration;

/// What has no event in the bundled server, or depends on the speed of the machine.
const EXEMPT: [&str; 12] = [
    "etcd_debugging_store_",
    "etcd_debugging_disk_backend_commit_rebalance",
    "etcd_debugging_mvcc_pending_events",
    "etcd_debugging_mvcc_slow_watcher",
    "etcd_server_heartbeat_send_failures",
    "etcd_server_slow_",
    "etcd_server_read_indexes_failed",
    "etcd_server_proposals_pending",
    "etcd_server_health_failures",
    "etcd_network_peer_sent_failures",
    "etcd_network_peer_received_failures",
    "etcd_network_server_stream_failures",
];

/// The names of the series that are above zero.
async fn moved(member: &Etcd) -> Vec<String> {
    let page = page(member, "metrics").await;
    let of_line = |line: &str| {
        let (series, value) = line.strip_prefix("etcd_")?.rsplit_once(' ')?;
        let name = format!("etcd_{}", series.split('{').next()?);
        let is_detail = name.ends_with("_bucket") || name.ends_with("_sum");
        (value.parse::<f64>().ok()? > 0.0 && !is_detail).then_some(name)
    };
    page.lines().filter_map(of_line).collect()
}

async fn moved_under_load(version: &str) -> BTreeSet<String> {
    let short_log = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];
    let mut cluster = Cluster::of(&options().with_flags(&short_log), &[version; 3]).await;
    cluster.elect(0).await;
    let load = Workload::start(cluster.members.iter().map(Etcd::client), 1);
    let client = cluster.members[0].client();
    let grant = async |ttl| {
        let request = pb::LeaseGrantRequest { id: 0, ttl };
        eventually(async || client.lease().lease_grant(request).await).await.get_ref().id
    };
    let (expiring, renewed) = (grant(1).await, grant(600).await);
    cluster.members[0].ctl(&["lease", "keep-alive", "--once", &format!("{renewed:x}")]);
    cluster.members[2].kill().await;
    load.advance(300).await;
    cluster.members[2].boot().await;
    let revision = load.finish().await.watched_revision();
    eventually(async || contents::compact(&client, revision).await).await;
    eventually(async || {
        let asked = pb::LeaseTimeToLiveRequest { id: expiring, keys: false };
        let found = client.lease().lease_time_to_live(asked).await;
        found.ok().filter(|it| it.get_ref().granted_ttl == 0).ok_or("the lease lives")
    })
    .await;
    put(&cluster.members[0], "key", 0).await;
    let _watchers = crowd::idle_watchers(&cluster.members[0].client_config(), 1, 1).await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    cluster.members[0].save_snapshot(&client, file.path()).await.unwrap();
    client.maintenance().hash(pb::HashRequest {}).await.unwrap();
    client.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    let alarm = pb::AlarmRequest { action: 1, member_id: 7, alarm: 1 };
    eventually(async || client.maintenance().alarm(alarm).await).await;
    // Gauges fall back to 0, and a leader steps down soon after the others are gone.
    let mut names = BTreeSet::new();
    eventually(async || {
        for member in &cluster.members {
            names.extend(moved(member).await);
        }
        names.contains("etcd_server_is_leader").then_some(()).ok_or(version)
    })
    .await;
    for member in &mut cluster.members[1..] {
        member.kill().await;
    }
    let mut without_quorum =
        tonic::Request::new(pb::PutRequest { key: "k".into(), ..Default::default() });
    without_quorum.set_timeout(Duration::from_secs(1));
    client.kv().put(without_quorum).await.unwrap_err();
    eventually(async || {
        names.extend(moved(&cluster.members[0]).await);
        names.contains("etcd_server_proposals_failed_total").then_some(()).ok_or(version)
    })
    .await;
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn metrics_that_move_on_upstream_move_here() {
    let (theirs, ours) = tokio::join!(moved_under_load("3.6"), moved_under_load(BUNDLED));
    let counts = |name: &&String| !EXEMPT.iter().any(|start| name.starts_with(start));
    let still: Vec<&String> = theirs.difference(&ours).filter(counts).collect();
    assert!(theirs.len() > 70 && still.is_empty(), "of {}, these stay 0: {still:#?}", theirs.len());
}
