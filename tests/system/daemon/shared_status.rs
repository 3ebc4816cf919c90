//! `holdfast status` shows a finding during the next job, after a hand-over, and from a standby.

use super::logged::*;
use super::recorded::on_vault;
use super::running::{Agent, QUICK, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const GAP: &str = "the stored revision log is incomplete";
const DRILL: &str = "the last drill failed";

/// Two nodes on which no round is due.
async fn two_nodes() -> (Etcd, Site, Site) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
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

async fn assert_outlasts_a_round(site: &Site, text: &str) {
    let before_ms = written_ms(site).await;
    site.back_up().await;
    eventually(async || (written_ms(site).await > before_ms).then_some(()).ok_or("the old one"))
        .await;
    until_status(site, text, true).await;
}

#[tokio::test]
async fn an_alarm_shows_while_a_drill_hangs() {
    let (_etcd, site, _other) = with_gap().await;
    // It ends with the test's folder. A file that this process has written cannot be run at once.
    let (text, server) = (site.path("script"), site.path("server"));
    let script = format!(
        "#!/bin/sh\n[ \"$1\" != --version ] || exec echo etcd Version: 3.6.0\n\
         while [ -e {} ]; do sleep 1; done\n",
        text.display()
    );
    std::fs::write(&text, script).unwrap();
    holdfast_peers::run(Command::new("cp").arg(&text).arg(&server));
    std::fs::set_permissions(&server, std::fs::Permissions::from_mode(0o755)).unwrap();
    let drill = "{schedule: '@yearly', directory: drills, serverBinary: SERVER}";
    configure(
        &site,
        &format!("drill: {}\n", drill.replace("SERVER", server.to_str().unwrap())),
        "",
    );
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
    let status =
        site.path("vault/c").read_dir().unwrap().next().unwrap().unwrap().path().join("status");
    std::fs::remove_file(&status).unwrap();
    std::fs::create_dir(&status).unwrap();
    std::fs::remove_file(site.path("state/agent.json")).unwrap();
    let mut agent = Agent::start(&site, &[]);
    agent.logged("Cannot write the agent's status").await;
    std::fs::remove_dir(&status).unwrap();
    agent.wait("the status", |_| status.is_file()).await;
}

#[tokio::test]
async fn an_alarm_outlasts_a_hand_over_until_the_next_round() {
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
    assert_outlasts_a_round(&site, DRILL).await;
}

#[tokio::test]
async fn a_drill_that_fails_in_a_replica_shows_from_a_standby() {
    let ((_etcd, site, other), replica) = (two_nodes().await, Site::on_disk());
    let mut first = active(&site).await;
    let drills = "drill: {schedule: '@yearly', directory: drills}\n";
    configure(&other, drills, &format!("  replicas: {}\n", replica.url()));
    // The replica is empty. It is the last of up to three targets.
    let path = other.path("state/agent.json");
    let mut state: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    state["drillTurn"] = 5.into();
    std::fs::write(path, state.to_string()).unwrap();
    let mut second = Agent::start(&other, &[]);
    until_status(&site, DRILL, true).await;
    second.logged("Standby").await;
    second.signal("TERM");
    second.ended().await;

    assert_outlasts_a_round(&site, DRILL).await;

    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    let _second = Agent::start(&other, &[]);
    until_status(&site, DRILL, false).await;
    first.until(ACTIVE, |active| active == 1.0).await;
}
