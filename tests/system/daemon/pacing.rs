//! A busy watch is read with pauses. That loses no write at a stop, and dates none too early.

use super::logged::*;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use serde_json::Value;
use std::time::Duration;

/// At 100 a second, these are enough for the agent to begin with pauses.
const WRITES: usize = 330;

#[tokio::test]
async fn a_stop_during_steady_writes_loses_none_and_no_time_is_early() {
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

    let listed = printed(&site, &format!("log busy --limit {WRITES} -o json")).await;
    let changes: Vec<Value> = serde_json::from_str(&listed).unwrap();
    assert_eq!(changes.len(), WRITES);
    for (change, (revision, before_ms)) in changes.iter().rev().zip(sent) {
        assert_eq!(change["revision"], revision);
        assert!(change["time_ms"].as_i64().unwrap() >= before_ms, "{change}");
    }
    state.assert_restored(&site, &[]).await;
}
