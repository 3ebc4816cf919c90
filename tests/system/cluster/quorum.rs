//! Members that stop, pause, or are removed.

use super::joining::Running;
use super::{exists, options, put, signal};
use crate::bundled::services::page_at;
use holdfast_api::etcdserverpb as pb;
use holdfast_tests::etcd::{Cluster, Etcd, Options, free_ports};
use holdfast_tests::workload::{Workload, eventually, until};
use holdfast_tests::{contents, holdfast};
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
    let refused = holdfast::refuse(&command);
    assert!(refused.contains(" is down") && !refused.contains("db.tmp"), "{refused}");
    assert_eq!(cluster.members[0].log().matches("finished defragmenting").count(), 1);
    holdfast::succeed(&command[..4]);
    let single = Etcd::start_with(options()).await;
    holdfast::succeed(&["ctl", "--endpoints", &single.endpoint(), "defrag", "--cluster"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_hands_over_before_its_defragmentation() {
    let cluster = Cluster::start(options(), 2).await;
    put(&cluster.members[0], "all have published their URLs", 0).await;
    let line = format!("ctl --endpoints {} defrag --cluster", cluster.members[0].endpoint());
    let mut run = Running::start(&line);
    assert!(run.0.wait().await.unwrap().success(), "{}", run.prints("").await);
    assert!(run.prints("").await.contains("Moved the leadership"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_of_the_weekly_defragmentation_take_turns_and_skip_what_frees_little() {
    let cluster = Cluster::start(options(), 3).await;
    let client = cluster.members[0].client();
    for round in 0..20 {
        let put =
            pb::PutRequest { key: "big".into(), value: vec![round; 500_000], ..Default::default() };
        eventually(async || client.kv().put(put.clone()).await).await;
    }
    contents::compact(&client, contents::revision(&client).await.unwrap()).await.unwrap();
    for member in &cluster.members {
        // Pages are free only after a further commit.
        eventually(async || {
            put(member, "small", 0).await;
            let status = member.status().await;
            (status.db_size_in_use * 4 < status.db_size).then_some(()).ok_or(status)
        })
        .await;
    }
    let lock = i64::from_be_bytes(*b"hfdefrag");
    client.lease().lease_grant(pb::LeaseGrantRequest { id: lock, ttl: 600 }).await.unwrap();
    let flags = "--cluster --exclusive --min-free-percent=25 --min-free-bytes=2000000";
    let start =
        |it: &Etcd| Running::start(&format!("ctl --endpoints {} defrag {flags}", it.endpoint()));
    let mut runs: Vec<Running> = cluster.members.iter().map(start).collect();
    let done = || -> Vec<_> {
        cluster
            .members
            .iter()
            .map(|it| it.log().matches("finished defragmenting").count())
            .collect()
    };
    for run in &runs {
        run.prints("Waiting for another defragmentation").await;
    }
    assert_eq!(done(), [0; 3]);
    client.lease().lease_revoke(pb::LeaseRevokeRequest { id: lock }).await.unwrap();
    for run in &mut runs {
        assert!(run.0.wait().await.unwrap().success(), "{}", run.prints("").await);
    }
    assert_eq!(done(), [1; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defragmentation_notices_a_url_that_leads_to_another_member() {
    let mut cluster = Cluster::start(options(), 2).await;
    let first = cluster.members[0].endpoint();
    cluster.members[1].stop().await;
    cluster.members[1].flags().push(format!("--advertise-client-urls={first}"));
    cluster.members[1].boot().await;
    let is_published = || cluster.members[0].ctl(&["member", "list"]).matches(&first).count() == 2;
    holdfast_tests::workload::until("the new URL", is_published).await;
    let defrag = ["ctl", "--endpoints", &first, "defrag", "--cluster", "--min-free-percent=99"];
    assert!(holdfast_tests::holdfast::refuse(&defrag).contains(" is not known"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_and_metrics_answer_after_a_start_without_a_quorum() {
    let mut cluster = Cluster::start(options(), 3).await;
    for member in &mut cluster.members {
        member.kill().await;
    }
    let address = format!("127.0.0.1:{}", free_ports().client);
    cluster.members[0].flags().push(format!("--listen-metrics-urls=http://{address}"));
    cluster.members[0].spawn();
    until("it serves metrics", || cluster.members[0].log().contains("serving metrics")).await;
    assert!(page_at(&address, "livez").await.contains(" 200 "));
    assert!(page_at(&address, "metrics").await.contains("\netcd_server_has_leader 0\n"));
    assert!(page_at(&address, "health").await.contains(" 503 "));
}

/// One after the other, these renewals would take longer than the leases live.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_alives_of_one_stream_do_not_wait_for_each_other() {
    let cluster = Cluster::start(Options { peer_delay_ms: 100, ..options() }, 3).await;
    cluster.elect(0).await;
    let (ids, client) = (1..=500, cluster.members[0].client());
    // On a busy machine an election can make a grant fail, with or without its effect.
    let grant = async |id| {
        for _ in 0..10 {
            match client.lease().lease_grant(pb::LeaseGrantRequest { id, ttl: 60 }).await {
                Err(error) if !error.message().contains("already exists") => eprintln!("{error}"),
                _ => return,
            }
        }
        panic!("lease {id} is not granted");
    };
    futures::future::join_all(ids.clone().map(grant)).await;
    for member in &cluster.members[..2] {
        let requests =
            futures::stream::iter(ids.clone().map(|id| pb::LeaseKeepAliveRequest { id }));
        let mut answers = member.client().lease().lease_keep_alive(requests).await.unwrap();
        for id in ids.clone() {
            let answer = answers.get_mut().message().await.unwrap().unwrap();
            assert_eq!((answer.id, answer.ttl), (id, 60));
        }
    }
}

/// The sleeps between its steps alone make it longer than the timeout of a request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn physical_compaction_may_take_longer_than_a_proposal() {
    let slow = ["--compaction-batch-limit=1", "--compaction-sleep-interval=1s"];
    let member = Etcd::start_with(options().with_flags(&slow)).await;
    for _ in 0..10 {
        put(&member, "key", 0).await;
    }
    let compaction = pb::CompactionRequest { revision: 11, physical: true };
    member.client().kv().compact(compaction).await.unwrap();
    assert!(member.log().contains("finished scheduled compaction"));
}
