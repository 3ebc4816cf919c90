//! Several agents and several members: whoever ends or pauses, no revision is missed.

use super::logged::*;
use super::running::Agent;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;

#[tokio::test]
async fn another_agent_takes_over_from_a_paused_stopped_or_killed_one() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk().with_short_timings());
    prepare(&site, &etcd).await;
    let (other, client) = (site.neighbour(), etcd.client());
    let (mut first, mut second) = (active(&site).await, Agent::start(&other, &[]));
    second.logged("Standby").await;
    second.logged("Round complete").await;

    first.signal("STOP");
    second.stored(write(&client, [put("paused", "", 0)]).await).await;
    first.signal("CONT");
    write(&client, [put("both", "", 0)]).await;
    first.logged("Standby").await;

    second.signal("TERM");
    assert!(second.ended().await.success());
    first.stored(write(&client, [put("stopped", "", 0)]).await).await;

    let mut second = Agent::start(&other, &[]);
    write(&client, [put("unsealed", "", 0)]).await;
    drop(first);
    second.stored(write(&client, [put("killed", "", 0)]).await).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    other.back_up().await;
    second.logged("The revision log gives the member's HashKV").await;
    assert_eq!(second.metric(INCIDENTS), Some(0.0));
}

#[tokio::test]
async fn the_log_outlasts_its_member_and_snapshots_the_quorum() {
    let (mut cluster, site) = (Cluster::start(Options::new(any_etcd()), 3).await, Site::on_disk());
    prepare(&site, &cluster.members[0]).await;
    let all: Vec<String> = cluster.members.iter().map(Etcd::endpoint).collect();
    reconfigure(&site, &all[0], &all.join("\", \""));
    cluster.elect(0).await;
    let mut agent = active(&site).await;
    cluster.members[0].kill().await;
    let client = cluster.members[2].client();
    let request =
        holdfast_api::etcdserverpb::PutRequest { key: b"after".to_vec(), ..Default::default() };
    eventually(async || client.kv().put(request.clone()).await).await;
    let state = State::of(&cluster.members[2]).await;
    agent.stored(state.contents.revision).await;
    state.assert_restored_by_revision(&site).await;
    cluster.members[1].kill().await;
    site.back_up_short("had no quorum").await;
    state.assert_restored(&site, &["--snapshot", "latest"]).await;
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn clock_jumps_of_a_day_lose_nothing() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (library, clock) = (faketime(), site.path("clock"));
    let set = |offset: &str| {
        std::fs::write(site.path("new"), offset)
            .and_then(|()| std::fs::rename(site.path("new"), &clock))
            .unwrap();
    };
    set("+0");
    let faked = [
        ("LD_PRELOAD", &*library),
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    let (mut agent, client, mut states) = (Agent::start(&site, &faked), etcd.client(), Vec::new());
    for offset in [90_000.0, -90_000.0, 0.0] {
        set(&format!("{offset:+}"));
        let now = || jiff::Timestamp::now().as_second() as f64;
        eventually(async || {
            agent.stored(write(&client, [put("key", "logged", 0)]).await).await;
            agent
                .metric(&recovery_point(&site))
                .filter(|time| (time - now() - offset).abs() < 3600.0)
                .ok_or("the old time")
        })
        .await;
        states.push(State::of(&etcd).await);
        let revision = write(&client, [put("key", "in the snapshot", 0)]).await;
        agent.stored(revision).await;
        holdfast_tests::contents::compact(&client, revision).await.unwrap();
        site.run(&["agent", "--once", "--config", site.path("agent.yaml").to_str().unwrap()]).await;
    }
    for state in states {
        state.assert_restored_by_revision(&site).await;
    }
}

#[tokio::test]
async fn the_log_goes_on_in_a_restored_cluster_but_not_in_a_foreign_one() {
    let (mut etcd, foreign, site) =
        (Etcd::start(any_etcd()).await, Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    active(&site).await.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    etcd.kill().await;

    write(&foreign.client(), [put("foreign", "", 0)]).await;
    reconfigure(&site, &etcd.endpoint(), &foreign.endpoint());
    let mut agent = Agent::start(&site, &[]);
    agent.logged("this is not the cluster in the vault").await;
    assert!(!agent.log().contains("Took over"));
    drop(agent);

    let data_dir = site.restore("new", "3.6", &["--bump", "1000"]).await;
    let restored = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    reconfigure(&site, &foreign.endpoint(), &restored.endpoint());
    let mut agent = active(&site).await;
    agent.stored(write(&restored.client(), [put("restored", "", 0)]).await).await;
    assert_eq!(printed(&site, "ls").await, "first\nlogged\nrestored\n");
    assert_eq!(printed(&site, "ls --revision 3").await, "first\nlogged\n", "from the old timeline");
    site.back_up().await;
    agent.logged("The revision log gives the member's HashKV").await;
}
