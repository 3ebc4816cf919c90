//! Members that stop, pause, or are removed.

use super::{exists, options, put, signal};
use holdfast_api::etcdserverpb as pb;
use holdfast_tests::etcd::{Cluster, Etcd};
use holdfast_tests::holdfast;
use holdfast_tests::workload::{Workload, eventually, until};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_without_a_leader_is_dropped_at_its_deadline() {
    let mut cluster = Cluster::start(options(), 2).await;
    cluster.members[1].kill().await;
    let alone = &cluster.members[0];
    eventually(async || (alone.status().await.leader == 0).then_some(()).ok_or("it has a leader"))
        .await;
    let mut request =
        tonic::Request::new(pb::PutRequest { key: "abandoned".into(), ..Default::default() });
    request.set_timeout(Duration::from_millis(200));
    alone.client().kv().put(request).await.unwrap_err();
    cluster.members[1].boot().await;
    put(&cluster.members[0], "later", 0).await;
    assert!(!exists(&cluster.members[0], "abandoned").await);
}

/// The watcher of the paused member stays connected while its store is replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_delays_nobody_and_catches_up_by_snapshot() {
    let mut cluster =
        Cluster::start(options().with_flags(&["--snapshot-catchup-entries=10"]), 3).await;
    let load = Workload::start(cluster.members.iter().map(Etcd::client), 4);
    cluster.elect(0).await;
    load.advance(100).await;
    signal("STOP", cluster.members[0].process());
    until("the others give it up", || {
        cluster.members[1..].iter().all(|it| it.log().contains("no answer within"))
    })
    .await;
    load.advance(1_000).await;
    signal("CONT", cluster.members[0].process());
    until("it gets a snapshot", || cluster.members[0].log().contains("applied snapshot")).await;
    load.finish().await;
    cluster.members[0].kill().await;
    cluster.members[0].boot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_members_stop_themselves_also_after_a_restart() {
    let mut cluster =
        Cluster::start(options().with_flags(&["--strict-reconfig-check=false"]), 3).await;
    cluster.elect(0).await;
    let ids = [cluster.members[2].id().await, cluster.members[0].id().await];
    cluster.members[2].kill().await;
    let mut client = cluster.members[1].client().cluster();
    for id in ids {
        eventually(async || match client.member_remove(pb::MemberRemoveRequest { id }).await {
            Err(status) if status.code() != tonic::Code::NotFound => Err(status),
            _ => Ok(()),
        })
        .await;
    }
    cluster.members[2].spawn();
    for at in [0, 2] {
        assert!(cluster.members[at].ended().await.contains("exit status: 0"));
        assert!(cluster.members[at].log().contains("permanently removed"));
    }
    put(&cluster.members[1], "alone", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defragmenting_the_cluster_is_refused_while_another_voter_is_down() {
    let mut cluster = Cluster::start(options(), 3).await;
    put(&cluster.members[0], "all have published their URLs", 0).await;
    let endpoint = cluster.members[0].endpoint();
    let command = ["ctl", "--endpoints", &endpoint, "defrag", "--cluster", "--command-timeout=2s"];
    assert_eq!(holdfast::succeed(&command[..5]).matches("Finished defragmenting").count(), 3);
    cluster.members[2].kill().await;
    assert!(holdfast::refuse(&command).contains("is down"));
    assert_eq!(cluster.members[0].log().matches("finished defragmenting").count(), 1);
    holdfast::succeed(&command[..4]);
    let single = Etcd::start_with(options()).await;
    holdfast::succeed(&["ctl", "--endpoints", &single.endpoint(), "defrag", "--cluster"]);
}
