//! A busy watch is read with pauses. That dates no write too early, and a stop records all of them,
//! or warns.

use super::logged::*;
use holdfast_peers::any_etcd;
use holdfast_tests::delay::DelayProxy;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use serde_json::Value;
use std::time::Duration;

/// At 100 a second, these are enough for the agent to begin with pauses.
const WRITES: usize = 330;
const UNCONFIRMED: &str = "could not confirm that the revision log has etcd's last writes";

/// Repeats a scenario until its stop has no warning, which it tells by `true`. A busy machine may
/// need more than the second that a stop has.
async fn until_confirmed(scenario: impl AsyncFn() -> bool) {
    for _ in 0..5 {
        if scenario().await {
            return;
        }
    }
    panic!("each stop says that it {UNCONFIRMED}");
}

#[tokio::test]
async fn a_stop_during_steady_writes_loses_none_and_no_time_is_early() {
    until_confirmed(stop_during_steady_writes).await;
}

#[tokio::test]
async fn a_stop_during_an_outage_asks_etcd_once_more() {
    until_confirmed(async || {
        let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
        prepare(&site, &etcd).await;
        let [port, _] = holdfast_peers::free_ports();
        let (direct, address) =
            (etcd.endpoint().replace("http://", ""), format!("127.0.0.1:{port}"));
        let proxy = DelayProxy::start(&address, direct.clone()).await;
        reconfigure(&site, &direct, &address);
        let (mut agent, client) = (active(&site).await, etcd.client());
        agent.stored(write(&client, [put("last", "0", 0)]).await).await;
        proxy.cut();
        agent.logged("cannot follow etcd's revisions").await;
        write(&client, [put("last", "1", 0)]).await;
        agent.signal("TERM");
        assert!(agent.ended().await.success(), "{}", agent.tail());
        let is_confirmed = !agent.log().contains(UNCONFIRMED);
        assert!(!is_confirmed || printed(&site, "get last").await == "1");
        is_confirmed
    })
    .await;
}

#[tokio::test]
async fn a_stop_without_etcd_warns() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    etcd.kill().await;
    agent.logged("cannot follow etcd's revisions").await;
    agent.signal("TERM");
    assert!(agent.ended().await.success() && agent.log().contains(UNCONFIRMED), "{}", agent.tail());
}

async fn stop_during_steady_writes() -> bool {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client, mut sent) = (active(&site).await, etcd.client(), Vec::new());
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    for number in 0..WRITES {
        ticks.tick().await;
        let before_ms = jiff::Timestamp::now().as_millisecond();
        sent.push((write(&client, [put("busy", &number.to_string(), 0)]).await, before_ms));
    }
    // Each of these costs the agent a question.
    for number in 0..3 {
        write(&client, [put(&format!("leased/{number}"), "", grant(&client, 900).await)]).await;
    }
    agent.signal("TERM");
    let state = State::of(&etcd).await;
    assert!(agent.ended().await.success(), "{}", agent.tail());
    if agent.log().contains(UNCONFIRMED) {
        return false;
    }

    let listed = printed(&site, &format!("log busy --limit {WRITES} -o json")).await;
    let changes: Vec<Value> = serde_json::from_str(&listed).unwrap();
    assert_eq!(changes.len(), WRITES);
    for (change, (revision, before_ms)) in changes.iter().rev().zip(sent) {
        assert_eq!(change["revision"], revision);
        assert!(change["time_ms"].as_i64().unwrap() >= before_ms, "{change}");
    }
    state.assert_restored(&site, &[]).await;
    true
}
