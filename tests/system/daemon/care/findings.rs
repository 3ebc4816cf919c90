//! Hooks, `status`, `doctor` and `top` tell of a trouble before writes fail.

use super::super::logged::{active, put, reconfigure, write};
use super::super::recorded::{configured, json};
use super::super::running::{QUICK, configure};
use super::{Agent, Rig, add_hook, delay, hears};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, Options};
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use serde_json::Value;
use std::sync::Arc;

#[tokio::test]
async fn a_filling_quota_is_told_with_its_cause_and_fails_no_health_check() {
    let rig = Rig::start(any_etcd(), 3, "").await;
    let mut agent = active(&rig.site).await;
    rig.fill(1, 76).await;
    hears(&mut agent, &rig.site, "\"event\":\"care\"").await;
    rig.fill(1, 86).await;
    hears(&mut agent, &rig.site, "most went to /app/state/").await;
    agent.until("holdfast_care_findings{kind=\"space\",severity=\"urgent\"}", |n| n == 1.0).await;
    agent.says(200, "ok").await;
    rig.write().await;
    eventually(async || {
        let status = configured(&rig.site, "status").await;
        let is_shown = !status.succeeded && status.out.contains("URGENT: the database");
        is_shown.then_some(()).ok_or(status.out)
    })
    .await;
    let keys = rig.site.keys().display().to_string();
    let fleet = rig.site.run(&["fleet", rig.site.url(), "--keys", &keys]).await;
    assert!(!fleet.succeeded && fleet.out.contains("etcd needs care"), "{}", fleet.err);
    assert!(configured(&rig.site, "reclaim --yes").await.succeeded);
    eventually(async || {
        let status = configured(&rig.site, "status").await;
        status.succeeded.then_some(()).ok_or(status.out)
    })
    .await;
}

#[tokio::test]
async fn a_certificate_that_ends_behind_an_open_connection_is_found_on_both_ports() {
    let pki = Arc::new(Pki::new());
    let cluster = Cluster::start(Options::new(any_etcd()).with_tls(&pki), 3).await;
    let site = Site::on_disk().with_short_timings();
    site.configure_agent(&cluster.members[0], Login { user: None, pki: Some(&pki) });
    add_hook(&site);
    site.init().await;
    let sound = configured(&site, "doctor --hash").await.out;
    assert!(sound.contains("of 2.0 GiB") && !sound.contains("certificate"), "{sound}");
    assert!(!sound.contains("compared") && !sound.contains("/metrics"), "{sound}");
    let mut agent = Agent::start(&site, &[]);
    agent.until("holdfast_care_timestamp_seconds", |time| time > 0.0).await;
    pki.expire_server();
    hears(&mut agent, &site, "expired 2021-01-01").await;
    agent.logged(&format!("peer port {} expired", cluster.members[2].peer_url())).await;
    let doctor = configured(&site, "doctor").await;
    assert!(!doctor.succeeded && doctor.out.contains("the certificate of the client port"));
}

#[tokio::test]
async fn an_agent_that_cannot_become_active_stores_its_findings() {
    let pki = Arc::new(Pki::new());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await;
    let site = Site::on_disk().with_short_timings();
    site.configure_agent(&etcd, Login { user: None, pki: Some(&pki) });
    configure(&site, &format!("{QUICK}revisionLog: {{}}\n"), "");
    site.init().await;
    site.back_up().await;
    pki.expire_server();
    let _agent = Agent::start(&site, &[]);
    until_printed(&site, "status", "URGENT: the certificate of the client port", true).await;
}

#[tokio::test]
async fn a_restart_ends_no_failed_reclaim_and_a_disk_that_is_gone_has_no_room() {
    let mut rig = Rig::start(BUNDLED, 1, "care: {onNoSpace: true, dataDir: disk}\n").await;
    std::fs::create_dir(rig.site.path("disk")).unwrap();
    rig.overfill_with_live_data().await;
    let agent = active(&rig.site).await;
    until_printed(&rig.site, "status", "cannot reclaim space", true).await;
    drop(agent);
    reconfigure(&rig.site, "onNoSpace: true", "onNoSpace: false");
    let mut agent = active(&rig.site).await;
    agent.until("holdfast_care_timestamp_seconds", |time| time > 0.0).await;
    assert_eq!(
        agent.metric("holdfast_care_findings{kind=\"reclaim\",severity=\"urgent\"}"),
        Some(1.0)
    );
    until_printed(&rig.site, "doctor", "the free disk space of", false).await;
    std::fs::remove_dir(rig.site.path("disk")).unwrap();
    until_printed(&rig.site, "doctor", "the free disk space of", true).await;
}

async fn until_printed(site: &Site, command: &str, text: &str, is_printed: bool) {
    eventually(async || {
        let output = configured(site, command).await;
        (output.out.contains(text) == is_printed).then_some(()).ok_or(output.out + &output.err)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_slow_disk_is_told_while_writes_succeed() {
    let mut rig = Rig::start("3.6", 3, "").await;
    let member = &mut rig.cluster.members[2];
    member.stop().await;
    member.flags().clear();
    member.boot().await;
    rig.cluster.elect(0).await;
    let mut agent = active(&rig.site).await;
    let _slow = delay(&rig.cluster.members[2], "fdatasync", "700ms").await;
    eventually(async || {
        rig.write().await;
        agent.log().contains("fsyncs of member m3").then_some(()).ok_or("no finding")
    })
    .await;
    hears(&mut agent, &rig.site, "a disk is slow").await;
}

#[tokio::test]
async fn a_silent_member_is_named_and_stops_a_reclaim() {
    let mut rig = Rig::start(any_etcd(), 3, "").await;
    rig.fill(1, 86).await;
    rig.cluster.members[2].stop().await;
    rig.revision().await;
    let doctor =
        rig.site.run(&["doctor", "-o", "json", "--endpoints", &rig.etcd().endpoint()]).await;
    let report: Value = serde_json::from_str(&doctor.out).unwrap();
    assert!(!doctor.succeeded && report["findings"].to_string().contains("does not answer"));
    assert!(report["not_known"].to_string().contains("the disk of member m3"));
    assert!(configured(&rig.site, "reclaim --yes").await.err.contains("member m3"));
    assert!(rig.has_revision(2).await);
}

#[tokio::test]
async fn top_names_a_flood_and_a_busy_key_while_etcd_is_down() {
    let mut rig = Rig::start(any_etcd(), 1, "").await;
    let (client, busy) = (rig.etcd().client(), "/registry/leases/kube-system/busy");
    write(&client, [put("/registry/pods/a/large", &"x".repeat(9000), 0), put(busy, "0", 0)]).await;
    rig.site.back_up().await;
    let mut agent = active(&rig.site).await;
    for number in 0..40 {
        let job = put(&format!("/registry/example.com/jobs/n{number}/j"), &"x".repeat(500), 0);
        write(&client, [job, put(busy, "1", 0)]).await;
    }
    rig.site.back_up().await;
    agent.stored(write(&client, [put(busy, "2", 0)]).await).await;
    let file = rig.site.path("snapshot.db");
    rig.etcd().save_snapshot(&client, &file).await.unwrap();
    rig.cluster.members[0].stop().await;
    let of_file = rig.site.succeed(&["top", "-o", "json", "--file", file.to_str().unwrap()]).await;
    for top in [json(&rig.site, "top").await, serde_json::from_str(&of_file.out).unwrap()] {
        let (first, busiest) = (&top["resources"][0], &top["busiest_keys"][0]);
        assert!(first["name"] == "example.com/jobs" && first["keys"] == 40, "{top}");
        assert!(busiest["name"] == busy && busiest["writes"] == 42, "{top}");
        assert!(top["keys"] == 43 && top["history_bytes"] == 41 * (busy.len() + 49), "{top}");
    }
    let recent = json(&rig.site, "top --since 0").await;
    assert_eq!(recent["resources"][0]["writes"], 0, "{recent}");
}
