//! The running agent notices what its stores lose, hands the log over, and drills all of it.

use super::logged::*;
use super::recorded::*;
use super::running::{Agent, QUICK, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::google::Google;
use holdfast_tests::site::{Provider, Site};
use holdfast_tests::workload::until;
use std::path::{Path, PathBuf};

async fn in_bucket(etcd: &Etcd) -> (Google, Site) {
    let google = Google::start(1).await;
    let site = Site::in_store("gs://backups/prod", google.environment());
    prepare(&site, etcd).await;
    (google, site)
}

#[tokio::test]
async fn a_lost_log_object_is_an_alarm_and_a_snapshot() {
    let etcd = Etcd::start(any_etcd()).await;
    let (google, site) = in_bucket(&etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("lost", "", 0)]).await).await;
    let lost = google.names("/log/").pop().unwrap();
    agent.stored(write(&etcd.client(), [put("hidden", "", 0)]).await).await;
    google.lose(&lost);
    // A commit brings the next check forward.
    site.succeed(&site.on_vault(&["vault", "pin", "2", "--reason", "a commit"])).await;
    agent.until("holdfast_snapshot_revision", |revision| revision == 4.0).await;
    agent.says(503, "the stored revision log is incomplete").await;
    assert!(agent.log().contains("the vault cannot restore its newest state"));
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    site.back_up().await;
    agent.says(200, "ok").await;
}

/// Logs five revisions. Gives the last one, and an object that no search for the ends of the log
/// reads.
async fn logged_object(etcd: &Etcd, site: &Site, agent: &mut Agent<'_>) -> (i64, PathBuf) {
    let (mut revision, mut middle) = (0, None);
    for number in 0..5 {
        revision = write(&etcd.client(), [put("key", &number.to_string(), 0)]).await;
        agent.stored(revision).await;
        if number == 1 {
            // An upload has a `#` until it is done.
            let mut objects = files(&site.path("vault"), "/log/").into_keys();
            middle = objects.rfind(|path| !path.to_string_lossy().contains('#'));
        }
    }
    (revision, middle.unwrap())
}

#[tokio::test]
async fn a_damaged_log_object_that_a_check_has_found_is_an_alarm_and_a_snapshot() {
    for is_on_standby in [false, true] {
        let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
        prepare(&site, &etcd).await;
        let (neighbour, mut agent) = (site.neighbour(), active(&site).await);
        let (mut standby, mut node) = (None, &site);
        if is_on_standby {
            neighbour.back_up().await;
            node = &neighbour;
            standby.insert(Agent::start(node, &[])).logged("Standby").await;
        }
        let (revision, object) = logged_object(&etcd, &site, &mut agent).await;
        let _damaged = Damage::Flipped.to(&object);
        assert!(!configured(node, "vault check").await.succeeded);

        let told = standby.as_mut().unwrap_or(&mut agent);
        told.until("holdfast_snapshot_revision", |newest| newest == revision as f64).await;
        assert!(told.log().contains("the vault cannot restore its newest state"));
        State::of(&etcd).await.assert_restored(&site, &[]).await;
    }
}

#[tokio::test]
async fn a_replica_gets_an_object_again_that_a_check_has_found_damaged() {
    let (etcd, site, replica) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    let (neighbour, mut agent) = (site.neighbour(), active(&site).await);
    let mut standby = Agent::start(&neighbour, &[]);
    standby.logged("Standby").await;
    let (_, object) = logged_object(&etcd, &site, &mut agent).await;
    let copy = replica.path("vault").join(object.strip_prefix(site.path("vault")).unwrap());
    let is_sound = || std::fs::read(&copy).ok() == std::fs::read(&object).ok();
    until("the replica has it", is_sound).await;
    for node in [&neighbour, &site] {
        let _damaged = Damage::Flipped.to(&copy);
        configured(node, &format!("vault check --from {}", replica.url())).await;
        until("it is copied again", is_sound).await;
    }
}

#[tokio::test]
async fn a_copy_from_a_replica_leaves_the_status_and_the_uploads_of_a_backup_alone() {
    let (etcd, site, replica) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    let cluster = |site: &Site| site.path("vault/c").read_dir().unwrap().next().unwrap().unwrap();
    let (own, copied) = (cluster(&site).path(), cluster(&replica).path());
    std::fs::write(copied.join("replica"), "").unwrap();
    let segment = files(&own, "/seg/").pop_first().unwrap().0;
    let upload = segment.with_file_name("5".repeat(32));
    for file in [&upload, &own.join("status")] {
        std::fs::write(file, "newer").unwrap();
    }
    std::fs::remove_file(&segment).unwrap();
    replica.succeed(&replica.on_vault(&["vault", "copy", "--to", site.url()])).await;
    assert!(segment.exists());
    for file in [&upload, &own.join("status")] {
        assert_eq!(std::fs::read_to_string(file).unwrap(), "newer");
    }
}

#[tokio::test]
async fn no_command_offers_an_older_snapshot_that_a_check_has_found_damaged() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let body = files(&site.path("vault"), "/body/").pop_first().unwrap().0;
    write(&etcd.client(), [put("first", "2", 0)]).await;
    let revision = write(&etcd.client(), [put("first", "3", 0)]).await;
    holdfast_tests::contents::compact(&etcd.client(), revision).await.unwrap();
    site.back_up().await;
    let _agent = active(&site).await;
    let offers_it = async |command| configured(&site, command).await.out.contains("revisions 1 to");
    assert!(offers_it("status").await && offers_it("snapshots").await);
    let _damaged = Damage::Flipped.to(&body);
    assert!(!configured(&site, "vault check").await.succeeded);
    assert!(!offers_it("status").await && !offers_it("snapshots").await);
}

#[tokio::test]
async fn status_knows_what_each_check_and_drill_on_the_node_has_found() {
    let mut log = Recorded::start().await;
    let large =
        (0..200_000u32).map(|at| at.wrapping_mul(2_654_435_761).to_string()).collect::<String>();
    log.write([put("large", &large[..1_000_000], 0)]).await;
    log.site.back_up().await;
    let mut objects = Vec::new();
    for number in 0..12 {
        objects.push(log.write([put("key", &number.to_string(), 0)]).await.1);
    }
    let site = &log.site;
    let segment =
        files(&site.path("vault"), "/seg/").into_iter().max_by_key(|one| one.1).unwrap().0;
    let name = |file: &Path| file.file_name().unwrap().to_string_lossy().into_owned();
    let status = async || configured(site, "status").await.out;
    let cases = [(&objects[8], "drill --revision 14"), (&segment, "vault check")];
    for (file, command) in cases {
        let _damaged = Damage::Flipped.to(file);
        assert!(!configured(site, command).await.succeeded, "{command}");
    }
    for (file, command) in cases {
        assert!(!status().await.contains(&name(file)), "it is sound again");
        let _damaged = Damage::Flipped.to(file);
        assert!(status().await.contains(&name(file)), "{command}: {}", status().await);
    }
}

#[tokio::test]
async fn a_running_agent_stops_using_a_data_key_whose_wraps_are_lost() {
    let (etcd, site) = super::running::cluster(3).await;
    configure(&site, QUICK, "");
    site.init().await;
    let before = files(&site.path("vault"), "/keys");
    let mut agent = Agent::start(&site, &[]);
    agent.until("holdfast_snapshot_revision", |revision| revision > 0.0).await;
    let wraps = files(&site.path("vault"), "/keys").into_keys();
    wraps.filter(|wrap| !before.contains_key(wrap)).try_for_each(std::fs::remove_file).unwrap();
    write(&etcd.client(), [put("key", "", 0)]).await;
    site.back_up().await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn the_log_is_recorded_again_if_the_wraps_of_its_data_key_are_lost() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk().with_short_timings());
    prepare(&site, &etcd).await;
    let before = files(&site.path("vault"), "/keys");
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("lost key", "", 0)]).await).await;
    let wraps = files(&site.path("vault"), "/keys").into_keys();
    wraps.filter(|wrap| !before.contains_key(wrap)).try_for_each(std::fs::remove_file).unwrap();
    agent.wait("a new epoch", |agent| agent.log().matches("Took over").count() > 1).await;
    agent.stored(write(&etcd.client(), [put("new data key", "", 0)]).await).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn keys_are_read_from_the_log_after_a_broken_snapshot() {
    let mut log = Recorded::start().await;
    let first = files(&log.site.path("vault"), "/seg/").pop_first().unwrap().0;
    log.write([put("key", "in the snapshot", 0)]).await;
    log.site.back_up().await;
    let (revision, _) = log.write([put("key", "earlier", 0)]).await;
    let time = moment(between_ms().await);
    log.write([put("key", "newest", 0)]).await;
    let _lost = Damage::Lost.to(&first);
    let by_revision = format!("--revision {revision}");
    for (point, value) in
        [("", "newest"), (&by_revision, "earlier"), (&format!("--time {time}"), "earlier")]
    {
        let got = on_vault(&log.site, format!("get key {point}").trim()).await;
        assert_eq!(got.out.trim(), value, "{point}: {}", messages(&got));
        assert!(caveats(&got).contains("is broken"), "{point}");
        assert_eq!(got.code, if point == by_revision { 0 } else { 3 }, "{point}");
    }
}

#[tokio::test]
async fn a_lost_newest_commit_is_a_warning_and_no_command_takes_its_number() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    write(&etcd.client(), [put("first", "2", 0)]).await;
    site.back_up().await;
    let _lost = Damage::Lost.to(&files(&site.path("vault"), "/commit/").pop_last().unwrap().0);
    assert!(warnings(&on_vault(&site, "get first").await).contains("a newer backup may be lost"));
    for command in ["drill", "vault pin 2 --reason kept", "vault check", "status"] {
        assert!(!on_vault(&site, command).await.succeeded, "{command}");
    }
}

#[tokio::test]
async fn an_agent_without_its_store_hands_the_log_over() {
    let etcd = Etcd::start(any_etcd()).await;
    let site = Site::on_disk().with_short_timings();
    prepare(&site, &etcd).await;
    let cut_off = site.neighbour();
    std::os::unix::fs::symlink(site.path("vault"), cut_off.path("mount")).unwrap();
    reconfigure(&cut_off, site.url(), cut_off.path("mount").to_str().unwrap());
    // A snapshot is not due.
    cut_off.back_up().await;
    let mut first = active(&cut_off).await;
    first.stored(write(&etcd.client(), [put("before", "", 0)]).await).await;
    let mut second = Agent::start(&site, &[]);
    second.logged("Standby").await;
    std::fs::rename(site.path("vault"), site.path("disk")).unwrap();
    write(&etcd.client(), [put("nobody has the store", "", 0)]).await;
    first.logged("another agent may take over").await;
    second.logged("cannot take over the revision log").await;
    assert_eq!(first.metric(ACTIVE), Some(1.0), "it goes on in its spool");
    first.signal("STOP");
    std::fs::rename(site.path("disk"), site.path("vault")).unwrap();
    second.stored(write(&etcd.client(), [put("after", "", 0)]).await).await;
    first.signal("CONT");
    first.logged("Standby").await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_key_is_rotated_without_a_restart() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("old key", "", 0)]).await).await;
    site.write_keys(&[Provider::Local("aesgcm", vec![("new", 0x22), ("first", 0x11)])]);
    site.back_up().await;
    agent.wait("a new epoch", |agent| agent.log().matches("Took over").count() > 1).await;
    site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    site.write_keys(&[Provider::Local("aesgcm", vec![("new", 0x22)])]);
    agent.stored(write(&etcd.client(), [put("new key", "", 0)]).await).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_replica_gets_back_what_it_has_lost() {
    let etcd = Etcd::start(any_etcd()).await;
    let (google, site) = in_bucket(&etcd).await;
    configure(&site, "", "  replicas: gs://backups/copy\n");
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    let lost = google
        .names("prod/")
        .into_iter()
        .rfind(|name| name.contains("/log/"))
        .unwrap()
        .replacen("prod/", "copy/", 1);
    until("the replica has it", || !google.names(&lost).is_empty()).await;
    google.lose(&lost);
    site.back_up().await;
    until("it is copied again", || !google.names(&lost).is_empty()).await;
}

#[tokio::test]
async fn scheduled_drills_prove_a_moment_the_oldest_snapshot_and_the_replica_in_turn() {
    let (etcd, site, replica) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    write(&etcd.client(), [put("second", "", 0)]).await;
    site.back_up().await;
    agent.stored(write(&etcd.client(), [put("only in the log", "", 0)]).await).await;
    drop(agent);
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    let drills = "drill: {schedule: '@yearly', directory: drills}\n";
    configure(&site, drills, &format!("  replicas: {}\n", replica.url()));
    // A bit flips in the replica, where no listing shows it.
    let segments =
        replica.path("vault/c").read_dir().unwrap().next().unwrap().unwrap().path().join("seg");
    for segment in segments.read_dir().unwrap() {
        let path = segment.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        bytes.iter_mut().skip(200).step_by(16).for_each(|byte| *byte ^= 1);
        std::fs::write(path, bytes).unwrap();
    }
    for target in ["Revision(", "Snapshot(2)", "Replica("] {
        let path = site.path("state/agent.json");
        let mut state: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        state["lastDrillMs"] = 0.into();
        std::fs::write(path, state.to_string()).unwrap();
        let mut agent = Agent::start(&site, &[]);
        agent.until("holdfast_jobs_completed_total{job=\"drill\"}", |count| count > 0.0).await;
        agent.signal("TERM");
        agent.ended().await;
        let log = agent.log();
        assert!(log.contains(&format!("target={target}")), "{target}: {}", agent.tail());
        assert_eq!(log.contains("Drill FAILED") && log.contains("Healed"), target == "Replica(");
    }
    State::of(&etcd).await.assert_restored(&replica, &[]).await;
}
