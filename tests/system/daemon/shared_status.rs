//! `holdfast status` shows a finding during the next job, after a hand-over, and from a standby.

use super::logged::*;
use super::node_files::{save_control_plane, switch_on};
use super::recorded::{json, on_vault};
use super::running::{Agent, QUICK, configure};
use super::trust::open;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, free_ports};
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use holdfast_vault::status;
use std::path::PathBuf;

const GAP: &str = "the stored revision log is incomplete";
const NOT_WRITTEN: &str = "its agent does not write it";
const DRILL: &str = "the last drill failed";

/// Two nodes on which no backup is due.
async fn two_nodes() -> (Etcd, Site, Site) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk().with_short_timings());
    prepare(&site, &etcd).await;
    let other = site.neighbour();
    other.back_up().await;
    (etcd, site, other)
}

/// The same, with a log that etcd can no longer continue.
async fn with_gap() -> (Etcd, Site, Site) {
    let (etcd, site, other) = two_nodes().await;
    active(&site).await.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    write(&etcd.client(), [put("lost", "1", 0)]).await;
    write(&etcd.client(), [put("lost", "2", 0)]).await;
    let last = write(&etcd.client(), [put("lost", "3", 0)]).await;
    contents::compact(&etcd.client(), last).await.unwrap();
    (etcd, site, other)
}

fn set_state(site: &Site, field: &str, value: serde_json::Value) {
    let path = site.path("state/agent.json");
    let mut state: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    state[field] = value;
    std::fs::write(path, state.to_string()).unwrap();
}

fn status_file(site: &Site) -> PathBuf {
    site.path("vault/c").read_dir().unwrap().next().unwrap().unwrap().path().join("status")
}

/// Configures a replica that cannot work, as an outage that has been reported before.
pub(super) fn break_replica(site: &Site) {
    std::fs::write(site.path("replica"), "no folder").unwrap();
    let replica = format!("file://{}", site.path("replica").display());
    configure(site, "", &format!("  replicas: {replica}\n"));
    let problem = serde_json::json!({"kind": "replica_copy", "subject": replica, "cause": "away"});
    set_state(site, "problems", vec![problem].into());
}

async fn until_status(site: &Site, text: &str, has_it: bool) {
    eventually(async || {
        let status = on_vault(site, "status").await;
        (status.out.contains(text) == has_it).then_some(()).ok_or(status.out)
    })
    .await;
}

/// When the vault's status was written.
async fn written_ms(site: &Site) -> i64 {
    let status = on_vault(site, "status -o json").await.out;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    status["agent"]["written_ms"].as_i64().unwrap()
}

async fn assert_outlasts_a_backup(site: &Site, text: &str) {
    let before_ms = written_ms(site).await;
    site.back_up().await;
    eventually(async || (written_ms(site).await > before_ms).then_some(()).ok_or("the old one"))
        .await;
    until_status(site, text, true).await;
}

#[tokio::test]
async fn an_alarm_shows_while_a_drill_hangs() {
    let (_etcd, site, _other) = with_gap().await;
    // It ends with the test's folder.
    let script = "#!/bin/sh\n[ \"$1\" != --version ] || exec echo etcd Version: 3.6.0\n\
                  while [ -e \"$0\" ]; do sleep 1; done\n";
    let server = site.script("server", script);
    let drill = format!("schedule: '@yearly', directory: drills, serverBinary: {server}");
    configure(&site, &format!("drill: {{{drill}}}\n"), "");
    let agent = Agent::start(&site, &[]);
    until_status(&site, GAP, true).await;
    assert!(!agent.log().contains("Drill FAILED"), "{}", agent.tail());
}

#[tokio::test]
async fn a_failed_write_of_the_status_is_repeated() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    site.configure_agent(&etcd, Login::default());
    configure(&site, QUICK, "");
    site.init().await;
    site.back_up().await;
    let status = status_file(&site);
    std::fs::remove_file(&status).unwrap();
    std::fs::create_dir(&status).unwrap();
    std::fs::remove_file(site.path("state/agent.json")).unwrap();
    let mut agent = Agent::start(&site, &[]);
    agent.logged("Cannot write the agent's status").await;
    std::fs::remove_dir(&status).unwrap();
    agent.wait("the status", |_| status.is_file()).await;
}

#[tokio::test]
async fn an_alarm_outlasts_a_hand_over_until_the_next_backup() {
    let (etcd, site, other) = with_gap().await;
    let first = active(&site).await;
    until_status(&site, GAP, true).await;
    let mut second = Agent::start(&other, &[]);
    second.logged("Standby").await;

    drop(first);
    let killed_ms = jiff::Timestamp::now().as_millisecond();
    second.stored(write(&etcd.client(), [put("after", "", 0)]).await).await;
    eventually(async || (written_ms(&site).await > killed_ms).then_some(()).ok_or("the old one"))
        .await;
    let status = on_vault(&site, "status").await;
    assert!(!status.succeeded && status.out.contains(GAP), "{}", status.out);
    other.back_up().await;
    until_status(&site, GAP, false).await;
}

#[tokio::test]
async fn a_drill_that_cannot_run_on_a_standby_shows() {
    let (_etcd, site, other) = two_nodes().await;
    let _first = active(&site).await;
    configure(&other, "drill: {schedule: '@yearly', directory: drills}\n", "");
    std::fs::write(other.path("drills"), "no folder").unwrap();
    let mut second = Agent::start(&other, &[]);
    second.logged("Standby").await;
    until_status(&site, "the last drill failed: it could not be done", true).await;
    assert_outlasts_a_backup(&site, DRILL).await;
}

#[tokio::test]
async fn a_drill_that_fails_in_a_replica_shows_from_a_standby() {
    let ((_etcd, site, other), replica) = (two_nodes().await, Site::on_disk());
    let mut first = active(&site).await;
    let drills = "drill: {schedule: '@yearly', directory: drills}\n";
    configure(&other, drills, &format!("  replicas: {}\n", replica.url()));
    // The replica is empty. It is the last of up to three targets.
    set_state(&other, "drillTurn", 5.into());
    let mut second = Agent::start(&other, &[]);
    until_status(&site, DRILL, true).await;
    second.logged("Standby").await;
    second.signal("TERM");
    second.ended().await;

    assert_outlasts_a_backup(&site, DRILL).await;

    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    let _second = Agent::start(&other, &[]);
    until_status(&site, DRILL, false).await;
    first.until(ACTIVE, |active| active == 1.0).await;
}

#[tokio::test]
async fn restarts_of_a_standby_keep_the_outage_of_the_writer() {
    let (etcd, site, other) = two_nodes().await;
    break_replica(&site);
    let mut first = active(&site).await;
    first.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    until_status(&site, "cannot copy the vault to", true).await;
    assert_outlasts_a_backup(&site, "cannot copy the vault to").await;

    let closed = format!("http://127.0.0.1:{}", free_ports().client);
    reconfigure(&other, &etcd.endpoint(), &closed);
    for outage in ["etcd is away", "etcd is still away"] {
        let problem = serde_json::json!({"kind": "log_watch", "cause": outage});
        set_state(&other, "problems", vec![problem].into());
        let _second = Agent::start(&other, &[]);
        until_status(&site, outage, true).await;
        let status = on_vault(&site, "status").await.out;
        assert!(status.contains("cannot copy the vault to"), "{status}");
    }
    reconfigure(&other, &closed, &etcd.endpoint());
    let _second = Agent::start(&other, &[]);
    until_status(&site, "etcd is still away", false).await;
    let status = on_vault(&site, "status").await;
    assert!(!status.succeeded && status.out.contains("cannot copy the vault to"), "{}", status.out);
}

#[tokio::test]
async fn the_writer_puts_back_the_problems_that_a_status_has_lost() {
    let (etcd, site, _other) = two_nodes().await;
    std::fs::copy(status_file(&site), site.path("earlier")).unwrap();
    break_replica(&site);
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    assert_outlasts_a_backup(&site, "cannot copy the vault to").await;
    // A write that was due anyway can hide the first loss.
    for _ in 0..2 {
        std::fs::copy(site.path("earlier"), site.path("copy")).unwrap();
        std::fs::rename(site.path("copy"), status_file(&site)).unwrap();
        // Earlier versions read only this object.
        eventually(async || {
            let stored = format!("{:?}", open(&site, None).await.read_status().await);
            stored.contains("cannot copy the vault to").then_some(()).ok_or(stored)
        })
        .await;
    }
}

#[tokio::test]
async fn a_writer_that_returns_names_its_new_epoch() {
    let (etcd, site, other) = two_nodes().await;
    let until_newest_epoch = async || {
        eventually(async || {
            let vault = open(&site, None).await;
            let newest = vault.head().log_epochs().iter().map(|it| it.epoch).max();
            let named = status::read(vault.access()).await.unwrap().log_end.map(|it| it.epoch);
            (named == newest).then_some(()).ok_or(format!("{named:?}, not {newest:?}"))
        })
        .await;
    };
    let (mut first, mut second) = (active(&site).await, Agent::start(&other, &[]));
    second.logged("Standby").await;
    first.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    until_newest_epoch().await;

    first.signal("STOP");
    second.stored(write(&etcd.client(), [put("paused", "", 0)]).await).await;
    first.signal("CONT");
    first.logged("Standby").await;
    second.signal("TERM");
    second.ended().await;
    first.stored(write(&etcd.client(), [put("stopped", "", 0)]).await).await;
    until_newest_epoch().await;
}

#[tokio::test]
async fn the_outage_of_a_standby_that_has_stopped_is_not_called_solved() {
    let (_etcd, site, other) = two_nodes().await;
    let _first = active(&site).await;
    save_control_plane(&other);
    switch_on(&other);
    other.back_up().await;
    std::fs::remove_file(other.path("node/etc/kubernetes/pki/ca.key")).unwrap();
    // It withdraws the room on that disk when it stops, and must keep the outage.
    super::running::configure(&other, "care: {dataDir: .}\n", "");
    let mut second = Agent::start(&other, &[]);
    second.logged("Standby").await;
    until_status(&site, "ca.key", true).await;
    second.signal("TERM");
    second.ended().await;
    eventually(async || {
        let notes = json(&site, "status").await["notes"].to_string();
        (notes.contains("silent") && notes.contains("ca.key is gone")).then_some(()).ok_or(notes)
    })
    .await;
}

#[tokio::test]
async fn a_displaced_writer_takes_its_problems_back() {
    let (etcd, site, other) = two_nodes().await;
    let chosen = Etcd::start(any_etcd()).await;
    write(&chosen.client(), [put("chosen", "", 0)]).await;
    reconfigure(&other, &etcd.endpoint(), &chosen.endpoint());
    break_replica(&site);
    let mut first = active(&site).await;
    until_status(&site, "cannot copy the vault to", true).await;
    let config = other.path("agent.yaml").display().to_string();
    other.succeed(&["agent", "--once", "--take-over", "--config", &config]).await;
    let _second = active(&other).await;
    first.says(503, "--take-over").await;
    eventually(async || {
        other.back_up().await;
        let status = on_vault(&other, "status").await;
        (status.succeeded && !status.out.contains("is away")).then_some(()).ok_or(status.out)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn a_writer_that_has_stopped_is_missed_long_before_its_log_is_overdue() {
    let (etcd, site, other) = two_nodes().await;
    let mut first = active(&site).await;
    first.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    first.signal("TERM");
    first.ended().await;
    let mut later = site.neighbour();
    shift_clock(&mut later, 30, StoreClock::Right);
    let status = on_vault(&later, "status").await;
    assert!(!status.succeeded && status.out.contains(NOT_WRITTEN), "{}", status.out);
    let _second = active(&other).await;
    until_status(&later, NOT_WRITTEN, false).await;
}
