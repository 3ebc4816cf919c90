//! What can be restored is compared with the policy's promise: the window, the replicas, and the
//! log's writer.

use super::logged::*;
use super::packs::pack_and_prune;
use super::recorded::*;
use super::restorable::passed_without_privileges;
use super::running::{Agent, QUICK, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::until;
use serde_json::Value;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const HOLES: &str = "holdfast_shortfalls{kind=\"window\"}";

/// A vault in which only a pack has revision 4. Gives that pack.
async fn packed() -> (Recorded, PathBuf) {
    let mut log = Recorded::start().await;
    for value in ["3", "4", "5", "6"] {
        log.write([put("key", value, 0)]).await;
    }
    log.recorder.compact().await;
    log.site.back_up().await;
    log.write([put("after", "the snapshot", 0)]).await;
    pack_and_prune(&log.site).await;
    let pack = files(&log.site.path("vault"), "/pack/").pop_first().unwrap().0;
    (log, pack)
}

fn kinds(status: &Value) -> Vec<&str> {
    let shortfalls = status["shortfalls"].as_array().unwrap();
    shortfalls.iter().map(|shortfall| shortfall["kind"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_hole_in_the_window_is_a_metric_and_one_notification_and_leaves_healthz_ok() {
    let (log, pack) = packed().await;
    let (site, told) = (&log.site, log.site.path("told"));
    let hook = site.script("hook", &format!("#!/bin/sh\ncat >> {}\n", told.display()));
    configure(site, &format!("hooks: {{command: {hook}}}\n"), "");
    let count = || {
        std::fs::read_to_string(&told).unwrap_or_default().matches(r#""event":"shortfall""#).count()
    };
    assert!(kinds(&json(site, "status").await).is_empty());
    let lost = Damage::Lost.to(&pack);
    let mut agent = active(site).await;
    agent.until(HOLES, |holes| holes == 1.0).await;
    until("the hook is told", || count() == 1).await;
    agent.says(200, "ok").await;
    let status = json(site, "status").await;
    assert!(status["ok"] == false && kinds(&status) == ["window"], "{status:#}");
    agent.signal("TERM");
    agent.ended().await;

    let mut agent = active(site).await;
    agent.logged("has lost older revisions").await;
    drop(lost);
    agent.signal("TERM");
    agent.ended().await;
    Agent::start(site, &[]).until(HOLES, |holes| holes == 0.0).await;
    assert_eq!(count(), 1);
}

/// The kinds of the caveats that make `line` fail.
async fn objections(site: &Site, line: &str) -> Vec<String> {
    let output = on_vault(site, &format!("{line} -o json")).await;
    let found: Value = serde_json::from_str(&output.out).unwrap();
    let caveats = found["caveats"].as_array().unwrap().iter().filter(|it| it["weight"] != "note");
    let kinds = Vec::from_iter(caveats.map(|it| it["kind"].as_str().unwrap().to_owned()));
    assert_eq!(output.succeeded, kinds.is_empty(), "{found:#}");
    kinds
}

#[tokio::test]
async fn the_checks_object_to_a_hole_until_it_is_accepted() {
    let (log, pack) = packed().await;
    let (site, _lost) = (&log.site, Damage::Lost.to(&pack));
    assert_eq!(objections(site, "status").await, ["window_hole"]);
    assert_eq!(objections(site, "drill").await, ["window_hole"]);
    assert_eq!(objections(site, "fleet").await, ["check_failed"]);
    let mut agent = active(site).await;
    agent.until(HOLES, |holes| holes == 1.0).await;

    let status = json(site, "status --accept holes").await;
    assert!(status["ok"] == true && kinds(&status).is_empty(), "{status:#}");
    assert!(status["notes"].to_string().contains("that was accepted"), "{status:#}");
    for line in ["drill", "fleet"] {
        assert!(objections(site, line).await.is_empty(), "{line}");
    }
    agent.until(HOLES, |holes| holes == 0.0).await;
}

#[tokio::test]
async fn the_checks_object_to_a_lost_pinned_snapshot_and_to_overdue_data() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    site.back_up().await;
    let pinned = site.snapshots().await[0]["number"].clone();
    let body = files(&site.path("vault"), "/body/").pop_first().unwrap().0;
    assert!(on_vault(&site, &format!("vault pin {pinned} --reason upgrade")).await.succeeded);
    write(&etcd.client(), [put("after", "the pin", 0)]).await;
    site.back_up().await;
    let _lost = Damage::Lost.to(&body);
    assert_eq!(objections(&site, "status").await, ["pin_lost"]);
    assert_eq!(objections(&site, "drill --max-age 1ms").await, ["overdue", "pin_lost"]);
    let newest = json(&site, "status").await["last_backup"]["snapshot"].clone();
    let named = format!("drill --max-age 1ms --snapshot {newest}");
    assert!(objections(&site, &named).await.is_empty());
    assert!(on_vault(&site, &format!("vault unpin {pinned}")).await.succeeded);
    assert!(objections(&site, "status").await.is_empty());
    assert_eq!(objections(&site, "status --max-age 1ms").await, ["overdue"]);
}

#[tokio::test]
async fn the_agent_repairs_a_lost_pack_a_damaged_segment_and_a_lost_commit_from_a_replica() {
    let (log, pack) = packed().await;
    let (site, replica) = (&log.site, Site::on_disk());
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(site, "", &format!("  replicas: {}\n", replica.url()));
    let segment = files(&site.path("vault"), "/seg/").pop_first().unwrap().0;
    let commit = files(&site.path("vault"), "/commit/").into_keys().nth(1).unwrap();
    let mut agent = active(site).await;
    agent.until(HOLES, |holes| holes == 0.0).await;
    let losses = [(commit, Damage::Lost), (pack, Damage::Lost), (segment, Damage::Flipped)];
    let sound = losses.map(|(file, damage)| {
        let bytes = std::fs::read(&file).unwrap();
        std::mem::forget(damage.to(&file));
        (file, bytes)
    });
    configured(site, "vault check --level 2").await;
    for (file, bytes) in &sound {
        let is_back = |_: &Agent<'_>| std::fs::read(file).is_ok_and(|found| found == *bytes);
        agent.wait(&file.display().to_string(), is_back).await;
    }
    assert_eq!(printed(site, "get key --revision 4").await, "4");
    assert!(configured(site, "vault check --level 2").await.succeeded);
}

#[tokio::test]
async fn the_agent_repairs_a_hole_near_the_end_of_the_log_from_a_replica() {
    let (mut log, replica, mut objects) = (Recorded::start().await, Site::on_disk(), Vec::new());
    for value in ["3", "4", "5"] {
        objects.push(log.write([put("key", value, 0)]).await.1);
    }
    let site = &log.site;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(site, "", &format!("  replicas: {}\n", replica.url()));
    let mut agent = active(site).await;
    agent.until(HOLES, |holes| holes == 0.0).await;
    std::fs::remove_file(&objects[1]).unwrap();
    // Each commit makes the agent look.
    on_vault(site, "vault pin 2 --reason look").await;
    agent.wait("the repair", |_| objects[1].exists()).await;
    assert_eq!(printed(site, "get key --revision 4").await, "4");
}

#[tokio::test]
async fn a_running_agent_bridges_a_gap_after_the_last_commit_that_it_has_read() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    site.configure_agent(&etcd, Login::default());
    configure(&site, QUICK, "");
    site.init().await;
    let mut agent = Agent::start(&site, &[]);
    agent.until("holdfast_jobs_completed_total{job=\"prune\"}", |prunes| prunes > 0.0).await;
    for reason in ["lost", "head"] {
        assert!(on_vault(&site, &format!("vault pin 2 --reason {reason}")).await.succeeded);
    }
    let lost = files(&site.path("vault"), "/commit/").into_keys().nth_back(1).unwrap();
    std::fs::remove_file(&lost).unwrap();
    write(&etcd.client(), [put("key", "later", 0)]).await;
    configured(&site, "backup").await;
    agent.until("holdfast_snapshot_number", |newest| newest > 2.0).await;
    assert!(!lost.exists());
    assert_eq!(printed(&site, "get key").await, "later");
}

#[tokio::test]
async fn a_backup_takes_a_lost_commit_from_a_replica_or_else_bridges_the_gap() {
    let (etcd, site, replica) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    let copy = ["vault", "copy", "--to", replica.url()];
    site.succeed(&site.on_vault(&copy)).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    let back_up = async |value: &str| {
        write(&etcd.client(), [put("key", value, 0)]).await;
        let output = configured(&site, "backup").await;
        assert!(output.succeeded, "{}", output.err);
        output.err
    };
    back_up("first").await;
    back_up("second").await;
    let older =
        |site: &Site| files(&site.path("vault"), "/commit/").into_keys().nth_back(1).unwrap();
    let commit = older(&site);
    std::fs::remove_file(&commit).unwrap();
    let said = back_up("repaired").await;
    assert!(commit.exists() && !said.contains("Bridged"), "{said}");

    for site in [&site, &replica] {
        std::fs::remove_file(older(site)).unwrap();
    }
    let said = back_up("bridged").await;
    assert!(said.contains("Bridged the gap"), "{said}");
    assert_eq!(printed(&site, "get key").await, "bridged");
    assert!(configured(&site, "vault check --level 2").await.succeeded);
    assert!(configured(&site, &format!("vault check --from {}", replica.url())).await.succeeded);
}

async fn assert_noticed_at_the_end_of_the_log(damage: Damage) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    // The monitor's own timer then outlasts the test.
    reconfigure(&site, "recoveryPoint: 1s", "recoveryPoint: 3s");
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("lost", "", 0)]).await).await;
    // An upload has a `#` until it is done.
    let mut objects = files(&site.path("vault"), "/log/").into_keys();
    let last = objects.rfind(|path| !path.to_string_lossy().contains('#')).unwrap();
    std::mem::forget(damage.to(&last));
    let revision = write(&etcd.client(), [put("after", "", 0)]).await;
    agent.until("holdfast_snapshot_revision", |newest| newest == revision as f64).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn the_next_upload_shows_that_the_store_has_lost_the_end_of_the_log() {
    assert_noticed_at_the_end_of_the_log(Damage::Lost).await;
}

#[tokio::test]
async fn the_next_upload_shows_that_the_end_of_the_log_is_empty() {
    assert_noticed_at_the_end_of_the_log(Damage::Emptied).await;
}

#[tokio::test]
async fn a_backup_does_not_hide_that_nobody_writes_the_log() {
    let mut log = Recorded::on(Site::on_disk(), DAY, 3600).await;
    let revision = write(&log.client, [put("key", "an hour ago", 0)]).await;
    log.recorder.record_at(revision, between_ms().await - 3_600_000).await;
    log.site.back_up().await;
    let status = on_vault(&log.site, "status -o json").await;
    let found: Value = serde_json::from_str(&status.out).unwrap();
    assert!(!status.succeeded && kinds(&found) == ["log_writer"], "{found:#}");
    reconfigure(&log.site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    log.site.back_up().await;
    assert!(on_vault(&log.site, "status").await.succeeded, "the log was switched off");
}

#[tokio::test]
async fn a_window_that_cannot_be_examined_is_a_shortfall() {
    if passed_without_privileges() {
        return;
    }
    let (log, pack) = packed().await;
    let folder = pack.parent().unwrap();
    // The packs can be read, but not listed.
    std::fs::set_permissions(folder, Permissions::from_mode(0o300)).unwrap();
    let mut agent = Agent::start(&log.site, &[]);
    agent.logged("it is not known whether").await;
    agent.until(HOLES, |holes| holes == 1.0).await;
    std::fs::set_permissions(folder, Permissions::from_mode(0o700)).unwrap();
    agent.until(HOLES, |holes| holes == 0.0).await;
}

#[tokio::test]
async fn the_times_before_an_uncompacted_snapshot_are_a_hole_if_the_one_before_is_lost() {
    let mut log = Recorded::start().await;
    let body = files(&log.site.path("vault"), "/body/").pop_first().unwrap().0;
    log.write([put("key", "in the log", 0)]).await;
    log.site.back_up().await;
    let _lost = Damage::Lost.to(&body);
    assert_eq!(kinds(&json(&log.site, "status").await), ["window"]);
}

#[tokio::test]
async fn a_log_that_ends_in_the_future_proves_no_writer() {
    let mut log = Recorded::start().await;
    let revision = write(&log.client, [put("key", "tomorrow", 0)]).await;
    log.recorder.record_at(revision, between_ms().await + 86_400_000).await;
    let status = json(&log.site, "status").await;
    assert!(status["ok"] == false && kinds(&status) == ["log_writer"], "{status:#}");
}
