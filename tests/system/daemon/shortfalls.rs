//! A restore never gives less than was asked for, or than exists, without saying so.

use super::logged::*;
use super::quota::exported;
use super::recorded::*;
use super::running::{Agent, configure};
use holdfast_api::etcdserverpb::RangeRequest;
use holdfast_peers::{BUNDLED, any_etcd, signal};
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::google::{Faults, Google};
use holdfast_tests::holdfast::succeed;
use holdfast_tests::site::Site;

const MINUTE_MS: i64 = 60_000;

/// The value of `key` at a time, and the caveats about it.
async fn value_at(site: &Site, time_ms: i64) -> (String, String) {
    let got = on_vault(site, &format!("get key --time {}", moment(time_ms))).await;
    assert_eq!(got.code, if warnings(&got).is_empty() { 0 } else { 3 }, "{}", messages(&got));
    (got.out.clone(), caveats(&got))
}

#[tokio::test]
async fn a_time_at_which_no_agent_ran_names_the_revisions_in_doubt() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    agent.stored(write(&client, [put("key", "followed", 0)]).await).await;
    let followed_ms = between_ms().await;
    agent.stored(write(&client, [put("other", "", 0)]).await).await;
    agent.signal("TERM");
    agent.ended().await;
    write(&client, [put("key", "unseen", 0)]).await;
    let unfollowed_ms = between_ms().await;
    write(&client, [put("key", "unseen too", 0)]).await;
    let mut agent = active(&site).await;
    agent.stored(6).await;
    let again_ms = between_ms().await;
    agent.stored(write(&client, [put("key", "followed again", 0)]).await).await;

    assert_eq!(value_at(&site, followed_ms).await, ("followed".into(), String::new()));
    assert_eq!(value_at(&site, again_ms).await, ("unseen too".into(), String::new()));
    let (value, warning) = value_at(&site, unfollowed_ms).await;
    assert!(value == "followed" && warning.contains("Revisions 5 to 6"), "{value}: {warning}");
    let plan = on_vault(&site, &plan(&site, &format!("--time {}", moment(unfollowed_ms)))).await;
    assert!(plan.code == 1 && warnings(&plan).contains("no agent followed etcd"), "{}", plan.err);
}

/// Otherwise `--time` would select it for a moment before some of its writes.
#[tokio::test]
async fn a_snapshot_is_not_dated_before_the_member_answered() {
    // From the log, and from the whole database.
    for (at, sign) in ["whole=false", "whole=true"].into_iter().enumerate() {
        let (etcd, site) = (Etcd::start(BUNDLED).await, Site::on_disk());
        prepare(&site, &etcd).await;
        let mut agent = if at == 0 {
            active(&site).await
        } else {
            reconfigure(&site, "revisionLog:\n  recoveryPoint: 1s\n", "");
            Agent::start(&site, &[])
        };
        agent.says(200, "").await;
        write(&etcd.client(), [put("key", "before", 0)]).await;
        site.back_up().await;
        write(&etcd.client(), [put("key", "after", 0)]).await;
        let (backups, from_log) =
            (|agent: &Agent<'_>| agent.log().matches("job=round").count(), agent.metric(FROM_LOG));
        let before = backups(&agent);
        signal("STOP", etcd.process());
        let frozen = async {
            agent.wait("a backup begins", |agent| backups(agent) > before).await;
            let frozen_ms = between_ms().await;
            signal("CONT", etcd.process());
            frozen_ms
        };
        let (frozen_ms, _) = tokio::join!(frozen, site.back_up());
        let taken_ms = site.snapshots().await.pop().unwrap()["taken_ms"].as_i64().unwrap();
        assert!(taken_ms > frozen_ms, "{sign}: {taken_ms}, frozen at {frozen_ms}");
        assert_eq!(agent.metric(FROM_LOG) > from_log, at == 0, "{}", agent.log());
        let log = agent.log();
        let last = log.lines().rfind(|line| line.contains("Round complete.")).unwrap();
        assert!(last.contains(sign), "{last}");
    }
}

/// A log in which `key` has the minute of each write as its value, and the time of minute 0.
async fn written_at(minutes: &[i64]) -> (Recorded, i64) {
    let (mut log, start_ms) = (Recorded::start().await, between_ms().await);
    for minute in minutes {
        let revision = write(&log.client, [put("key", &minute.to_string(), 0)]).await;
        log.recorder.record_at(revision, start_ms + minute * MINUTE_MS).await;
    }
    (log, start_ms)
}

#[tokio::test]
async fn a_time_after_the_end_of_the_log_gets_a_warning() {
    let (log, start_ms) = written_at(&[1, 10]).await;
    assert_eq!(value_at(&log.site, start_ms + 5 * MINUTE_MS).await, ("1".into(), String::new()));
    let (value, warning) = value_at(&log.site, start_ms + 11 * MINUTE_MS).await;
    assert!(value == "10" && warning.contains("later changes are missing"), "{value}: {warning}");
}

#[tokio::test]
async fn a_time_that_the_clock_showed_twice_gets_a_warning() {
    let (log, start_ms) = written_at(&[1, 10, 20, 15, 30]).await;
    assert_eq!(value_at(&log.site, start_ms + 5 * MINUTE_MS).await, ("1".into(), String::new()));
    for minute in [21, 17] {
        let (value, warning) = value_at(&log.site, start_ms + minute * MINUTE_MS).await;
        assert!(warning.contains("clock went back"), "minute {minute} gives {value}: {warning}");
    }
}

#[tokio::test]
async fn a_clock_that_went_back_right_after_the_snapshot_gets_a_warning() {
    let (log, _) = written_at(&[-600, -590]).await;
    let taken_ms = log.site.snapshots().await[0]["taken_ms"].as_i64().unwrap();
    let line = plan(&log.site, &format!("--time {}", moment(taken_ms + 1)));
    let plan = on_vault(&log.site, &line).await;
    assert!(plan.code == 1 && warnings(&plan).contains("clock went back"), "{}", messages(&plan));
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn a_snapshot_that_a_wrong_clock_has_dated_gets_a_warning() {
    let (etcd, mut site) = super::running::cluster(3).await;
    // First the clock has always been behind. Then it is set back after a commit at the right time.
    shift_clock(&mut site, -7200, StoreClock::Right);
    site.init().await;
    let (behind, ahead) = ("behind the store's", "ahead of the store's");
    for (seconds, expected, side) in [
        (-7200, "-7200", behind),
        (0, "0", ""),
        (-3600, "-3600", behind),
        (0, "0", ""),
        (3600, "0", ahead),
    ] {
        shift_clock(&mut site, seconds, StoreClock::Right);
        write(&etcd.client(), [put("key", &seconds.to_string(), 0)]).await;
        site.back_up().await;
        shift_clock(&mut site, 0, StoreClock::Right);
        // A prune deletes the snapshot's commit sooner than the snapshot.
        let number = site.snapshots().await.last().unwrap()["number"].as_u64().unwrap();
        on_vault(&site, &format!("vault pin {number} --reason later")).await;
        let commits = files(&site.path("vault"), "/commit/");
        let own = Damage::Lost.to(commits.keys().rev().nth(1).unwrap());
        let (value, warning) = value_at(&site, between_ms().await).await;
        drop(own);
        assert_eq!(value, expected);
        assert_eq!(warning.contains("the store's"), !side.is_empty(), "{seconds}: {warning}");
        assert!(warning.contains(side), "{seconds}: {warning}");
    }
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn a_log_that_a_wrong_clock_has_dated_gets_a_warning() {
    let (etcd, mut site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    shift_clock(&mut site, 3600, StoreClock::Right);
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("key", "logged", 0)]).await).await;
    drop(agent);
    shift_clock(&mut site, 0, StoreClock::Right);
    let now = jiff::Timestamp::from_millisecond(between_ms().await).unwrap();
    let warned = warnings(&configured(&site, &plan(&site, &format!("--time {now}"))).await);
    assert!(warned.contains("the log was dated by a clock that was"), "{warned}");
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn a_restore_on_a_slow_clock_has_the_writes_of_the_log() {
    let (etcd, mut site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("key", "logged", 0)]).await).await;
    drop(agent);
    shift_clock(&mut site, -4 * 24 * 3600, StoreClock::Right);
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_newer_state_in_another_store_is_named() {
    let (mut log, replica) = (Recorded::start().await, Site::on_disk());
    configure(&log.site, "", &format!("  replicas: {}\n", replica.url()));
    log.write([put("key", "in both", 0)]).await;
    let (_, newest) = log.write([put("key", "in the replica", 0)]).await;
    log.site.succeed(&log.site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    let warned = async |site: &Site, line: &str| warnings(&configured(site, line).await);
    assert_eq!(warned(&log.site, &plan(&log.site, "")).await, "");

    let (lost, site) = (Damage::Lost.to(&newest), &log.site);
    let export = format!("vault export --to {}", site.path("export.db").display());
    let advice = format!("the replica {} has a newer state, revision 4", replica.url());
    let options = ["", "--revision 4", "--before-delete key", "--snapshot latest"];
    for line in options.map(|options| plan(site, options)).into_iter().chain([export]) {
        let output = configured(site, &line).await;
        assert!(output.code == 1 && messages(&output).contains(&advice), "{line}");
    }
    assert_eq!(warned(site, &plan(site, "--revision 3")).await, "");
    std::fs::rename(replica.path("vault"), replica.path("away")).unwrap();
    assert!(warned(site, &plan(site, "")).await.contains("may have a newer state"));
    std::fs::rename(replica.path("away"), replica.path("vault")).unwrap();

    drop(lost);
    log.write([put("key", "in the vault", 0)]).await;
    let from_replica = plan(&log.site, &format!("--from {}", replica.url()));
    let advice = format!("the vault {} has a newer state, revision 5", log.site.url());
    assert!(warned(&log.site, &from_replica).await.contains(&advice));
}

#[tokio::test]
async fn revisions_in_the_spool_are_named_and_the_advice_stores_them() {
    let (mut etcd, google) = (Etcd::start(any_etcd()).await, Google::start(1).await);
    let site = Site::in_store("gs://backups/prod", google.environment());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("stored", "", 0)]).await).await;
    google.set(Faults { away: true, ..Faults::default() });
    write(&etcd.client(), [put("/registry/secrets/spooled", &"x".repeat(50_000), 0)]).await;
    agent.until("holdfast_log_spool_bytes", |bytes| bytes > 50_000.0).await;
    agent.logged("the revision log waits in the spool").await;
    drop(agent);
    etcd.kill().await;
    google.heal();

    let restore = plan(&site, "");
    let short = configured(&site, &restore).await;
    assert_eq!(planned_revision(&short), 3);
    assert!(short.code == 1 && warnings(&short).contains("the agent's spool on"), "{}", short.err);
    let _agent = super::running::Agent::start(&site, &[]);
    holdfast_tests::workload::eventually(async || {
        let plan = configured(&site, &restore).await;
        let found = (planned_revision(&plan), warnings(&plan));
        (found == (4, String::new())).then_some(()).ok_or(found)
    })
    .await;
}

#[tokio::test]
async fn the_export_that_is_printed_for_k3s_gives_the_chosen_state() {
    let mut log = Recorded::start().await;
    log.write([put("/registry/pods/a/x", "1", 0), put("/registry/pods/b/y", "1", 0)]).await;
    let time = moment(between_ms().await);
    log.write([put("/registry/pods/a/x", "2", 0)]).await;
    log.write([delete("/registry/pods/a/x")]).await;
    log.write([delete("/registry/pods/b/y")]).await;
    let (site, first) = (&log.site, log.site.snapshots().await[0]["number"].to_string());
    let data_dir = site.path("k3s/server/db/etcd");
    std::fs::create_dir_all(&data_dir).unwrap();
    for (options, revision) in [
        (format!("--snapshot {first} --bump 100"), 102),
        (format!("--time {time} --bump none"), 3),
        ("--revision 4 --bump 1000".to_owned(), 1004),
        ("--before-delete /registry/pods/b/y --bump 10".to_owned(), 15),
        ("--before-delete-prefix /registry/pods/ --bump none".to_owned(), 4),
    ] {
        let line = format!("restore --dry-run {MEMBER} --data-dir {}", data_dir.display());
        let plan = messages(&on_vault(site, &format!("{line} {options}")).await);
        let step = plan.split_once("holdfast vault export ").unwrap_or_else(|| panic!("{plan}")).1;
        let file = site.path(&format!("{revision}.db")).display().to_string();
        let step = step.split_once("   (").unwrap().0.replace("/root/snapshot.db", &file);
        let export = on_vault(site, &format!("vault export {step}")).await;
        assert!(export.succeeded, "{step}: {}", messages(&export));
        let status = succeed(&["utl", "snapshot", "status", &file, "-w", "json"]);
        assert!(status.contains(&format!("\"revision\":{revision},")), "{step}: {status}");
    }
}

#[tokio::test]
async fn an_export_raises_the_revision_unless_it_is_to_be_kept() {
    let mut log = Recorded::start().await;
    log.write([put("key", "wanted", 0)]).await;
    let wanted = State::of(&log.etcd).await.contents;
    log.write([put("key", "served", 0)]).await;
    for (name, bump) in [("kept", &["--bump", "none"][..]), ("raised", &[])] {
        let data_dir = exported(&log.site, name, &[&["--revision", "3"], bump].concat()).await;
        let etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
        let found = contents::read(&etcd.client()).await.unwrap();
        assert_eq!(wanted.differences(&found), [""; 0], "{name}");
        let old = RangeRequest { key: "key".into(), revision: 3, ..RangeRequest::default() };
        let is_compacted = etcd.client().kv().range(old).await.is_err();
        match bump {
            [_, _] => assert_eq!((found.revision, is_compacted), (3, false)),
            _ => assert!(found.revision >= 1_000_000_004 && is_compacted, "{}", found.revision),
        }
    }
}
