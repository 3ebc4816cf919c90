//! `status`, `snapshots`, `vault check` and `restore` agree on what a damaged store can restore.

use super::logged::*;
use super::recorded::*;
use super::running::configure;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Revisions 3 to 5 in one epoch and 6 to 8 in the next, each in an object of its own.
async fn two_epochs() -> (Recorded, Vec<(i64, PathBuf)>) {
    let (mut log, mut objects) = (Recorded::start().await, Vec::new());
    for number in 0..6 {
        if number == 3 {
            log.take_over().await;
        }
        objects.push(log.write([put("key", &number.to_string(), 0)]).await);
    }
    (log, objects)
}

/// Every command must give `newest`, and report a loss or none.
async fn assert_all_say(site: &Site, newest: i64, is_loss: bool, case: &str) {
    let restore = plan(site, "");
    let (status, snapshots, check, plan) = tokio::join!(
        json(site, "status"),
        printed(site, "snapshots"),
        on_vault(site, "vault check"),
        on_vault(site, &restore)
    );
    assert_eq!(planned_revision(&plan), newest, "{case}");
    assert_eq!(!warnings(&plan).is_empty(), is_loss, "{case}: {}", messages(&plan));
    let store = &status["stores"][0];
    assert_eq!(store["revision"], newest, "{case}: {status:#}");
    assert_eq!(store["restorable"][0]["last_revision"], newest, "{case}: {status:#}");
    assert_eq!(status["ok"], !is_loss, "{case}: {status:#}");
    assert_eq!(check.succeeded, !is_loss, "{case}: {}", check.out);
    let interval = format!("Restorable: revisions 1 to {newest}");
    assert!(snapshots.contains(&interval), "{case}: {snapshots}");
    assert!(check.out.contains(&interval), "{case}: {}", check.out);
}

#[tokio::test]
async fn all_commands_stop_at_a_lost_log_object() {
    let (log, objects) = two_epochs().await;
    assert_all_say(&log.site, 8, false, "no damage").await;
    for (revision, file) in &objects[..5] {
        let _damaged = Damage::Lost.to(file);
        assert_all_say(&log.site, revision - 1, true, &format!("{revision} is lost")).await;
    }
}

#[tokio::test]
async fn all_commands_stop_at_a_cut_end_of_an_epoch() {
    let (log, objects) = two_epochs().await;
    for (at, damage) in [(2, Damage::Halved), (5, Damage::Halved), (5, Damage::Emptied)] {
        let (revision, file) = &objects[at];
        let _damaged = damage.to(file);
        assert_all_say(&log.site, revision - 1, true, &format!("{revision} is {damage:?}")).await;
    }
}

#[tokio::test]
async fn a_lost_epoch_is_a_gap_that_a_later_snapshot_ends() {
    let (mut log, objects) = two_epochs().await;
    let _damaged: Vec<_> = objects[..3].iter().map(|(_, file)| Damage::Lost.to(file)).collect();
    assert_all_say(&log.site, 2, true, "the first epoch is lost").await;

    log.recorder.compact().await;
    log.site.back_up().await;
    log.write([put("key", "newest", 0)]).await;
    let status = json(&log.site, "status").await;
    let intervals = status["stores"][0]["restorable"].as_array().unwrap().iter();
    let ends =
        |one: &serde_json::Value| format!("{}-{}", one["first_revision"], one["last_revision"]);
    assert_eq!(intervals.map(ends).collect::<Vec<_>>(), ["1-2", "8-9"], "{status:#}");
    for revision in 2..=10 {
        let listed = on_vault(&log.site, &format!("ls --revision {revision}")).await;
        assert_eq!(listed.succeeded, [2, 8, 9].contains(&revision), "{revision}");
    }
}

#[tokio::test]
async fn the_lost_end_of_a_stopped_agents_log_is_reported() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    for key in ["kept", "lost"] {
        agent.stored(write(&etcd.client(), [put(key, "", 0)]).await).await;
    }
    let last = files(&site.path("vault"), "/log/").pop_last().unwrap().0;
    agent.signal("TERM");
    agent.ended().await;
    let end = files(&site.path("vault"), "/log/").split_off(&last);
    let _damaged: Vec<_> = end.keys().map(|file| Damage::Lost.to(file)).collect();
    assert_all_say(&site, 3, true, "the end is lost").await;
}

/// The same log with a replica in the configuration.
async fn with_replica() -> (Recorded, Vec<(i64, PathBuf)>, Site) {
    let ((log, objects), replica) = (two_epochs().await, Site::on_disk());
    configure(&log.site, "", &format!("  replicas: {}\n", replica.url()));
    copy(&log.site, &replica).await;
    (log, objects, replica)
}

async fn copy(site: &Site, replica: &Site) {
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
}

fn in_replica(site: &Site, file: &Path, replica: &Site) -> PathBuf {
    replica.path("vault").join(file.strip_prefix(site.path("vault")).unwrap())
}

#[tokio::test]
async fn status_reports_cut_objects_in_a_replica_and_a_copy_replaces_them() {
    let (log, objects, replica) = with_replica().await;
    let first = |part| files(&replica.path("vault"), part).pop_first().unwrap().0;
    let logged = |at: usize| in_replica(&log.site, &objects[at].1, &replica);
    for (file, damage) in [
        (first("/seg/"), Damage::Halved),
        (first("/body/"), Damage::Emptied),
        (logged(1), Damage::Emptied),
        (logged(5), Damage::Halved),
    ] {
        let _damaged = damage.to(&file);
        let status = configured(&log.site, "status -o json").await;
        let found: serde_json::Value = serde_json::from_str(&status.out).unwrap();
        assert!(!status.succeeded, "{file:?}: {found:#}");
        assert!(found["problems"].to_string().contains(replica.url()), "{file:?}: {found:#}");
        assert!(found["stores"][0]["revision"] == 8 && found["stores"][1]["revision"] != 8);

        copy(&log.site, &replica).await;
        let status = configured(&log.site, "status").await;
        assert!(status.succeeded, "{file:?}: {}", status.out);
    }
    State::of(&log.etcd).await.assert_restored(&replica, &[]).await;
}

#[tokio::test]
async fn status_does_not_promise_what_lies_behind_a_cut_log_object_in_a_replica() {
    let (log, objects, replica) = with_replica().await;
    for (revision, file) in &objects {
        let _damaged = Damage::Halved.to(&in_replica(&log.site, file, &replica));
        assert_eq!(planned_revision(&on_vault(&replica, &plan(&replica, "")).await), revision - 1);
        let status = configured(&log.site, "status").await;
        assert!(!status.succeeded, "revision {revision} is cut: {}", status.out);
    }
}

/// The condition of each snapshot, oldest first.
async fn conditions(site: &Site) -> Vec<String> {
    let snapshots = site.snapshots().await;
    snapshots.iter().map(|entry| entry["condition"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn snapshots_marks_a_snapshot_that_does_not_restore_until_its_object_is_back() {
    let mut log = Recorded::start().await;
    let body = files(&log.site.path("vault"), "/body/").pop_first().unwrap().0;
    log.write([put("key", "newer", 0)]).await;
    log.site.back_up().await;
    for damage in [Damage::Lost, Damage::Flipped] {
        let damaged = damage.to(&body);
        // No listing shows changed bytes.
        if damage == Damage::Flipped {
            assert!(!on_vault(&log.site, "vault check").await.succeeded);
        }
        assert_eq!(conditions(&log.site).await, ["broken", "restorable"], "{damage:?}");
        let table = printed(&log.site, "snapshots").await;
        let name = body.file_name().unwrap().to_str().unwrap();
        assert!(table.contains("BROKEN") && table.contains(name), "{table}");
        drop(damaged);
        assert_eq!(conditions(&log.site).await, ["restorable"; 2], "{damage:?}");
    }
}

#[tokio::test]
async fn a_heal_fails_while_damage_remains_that_its_source_does_not_know() {
    let ((mut log, _), replica) = (two_epochs().await, Site::on_disk());
    copy(&log.site, &replica).await;
    let vault = log.site.path("vault");
    let copied = files(&vault, "/body/");
    log.write([put("key", "newer", 0)]).await;
    log.site.back_up().await;
    let heal = format!("vault copy --heal --to {}", log.site.url());
    for body in files(&vault, "/body/").into_keys() {
        let _damaged = Damage::Lost.to(&body);
        let healed = on_vault(&replica, &heal).await;
        assert_eq!(healed.succeeded, copied.contains_key(&body), "{}", healed.out);
        assert_eq!(healed.out.contains("NOT HEALED"), !healed.succeeded, "{}", healed.out);
    }
}

/// Like `passed_in_child`. The child's commands cannot read a file that its mode forbids.
pub(super) fn passed_without_privileges() -> bool {
    if holdfast_peers::passed_in_child(&[]) {
        return true;
    }
    // Root reads every file. Other users may not drop these capabilities, and do not have them.
    for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
        let _ = remove_capability_from_bounding_set(capability);
    }
    false
}

#[tokio::test]
async fn a_file_without_read_permission_is_unavailable_and_the_next_backup_stores_it_again() {
    if passed_without_privileges() {
        return;
    }
    let log = Recorded::start().await;
    for file in files(&log.site.path("vault"), "/seg/").keys() {
        std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o000)).unwrap();
    }
    assert_eq!(conditions(&log.site).await, ["unavailable"]);
    assert_eq!(json(&log.site, "status").await["recoverable"], false);
    write(&log.etcd.client(), [put("key", "newer", 0)]).await;
    configured(&log.site, "backup").await;
    assert_eq!(conditions(&log.site).await, ["unavailable", "restorable"]);
    State::of(&log.etcd).await.assert_restored(&log.site, &[]).await;
}

#[tokio::test]
async fn a_lost_segment_is_noticed_although_the_chain_has_lost_a_commit() {
    let mut log = Recorded::start().await;
    let vault = log.site.path("vault");
    let old = files(&vault, "/seg/");
    let newer = log.write([put("key", "newer", 0)]).await.0;
    log.site.back_up().await;
    let commit = files(&vault, "/commit/").into_keys().nth(1).unwrap();
    let new = files(&vault, "/seg/").into_keys().filter(|file| !old.contains_key(file));
    let lost = new.chain(files(&vault, "/log/").into_keys()).chain([commit]);
    let _damaged = Vec::from_iter(lost.map(|file| Damage::Lost.to(&file)));
    assert_eq!(conditions(&log.site).await, ["unknown", "broken"]);
    let status = json(&log.site, "status").await;
    let intervals = status["stores"][0]["restorable"].as_array().unwrap();
    assert_eq!(intervals.last().unwrap()["last_revision"], newer - 1, "{status:#}");
}

#[tokio::test]
async fn a_heal_fails_while_an_older_part_of_the_log_stays_lost() {
    let (mut log, replica) = (Recorded::start().await, Site::on_disk());
    copy(&log.site, &replica).await;
    let mut objects = Vec::new();
    for value in ["3", "4", "5"] {
        objects.push(log.write([put("key", value, 0)]).await.1);
    }
    log.recorder.compact().await;
    log.site.back_up().await;
    let heal = format!("vault copy --heal --to {}", log.site.url());
    assert!(on_vault(&replica, &heal).await.succeeded);
    let _damaged = Damage::Lost.to(&objects[1]);
    let healed = on_vault(&replica, &heal).await;
    assert!(!healed.succeeded && healed.out.contains("NOT HEALED"), "{}", healed.out);
}

/// Breaks the folder of an older epoch and waits for the alarm. Returns the folder with the test's
/// cluster, whose temporary directory holds it.
async fn assert_alarm_for_folder(alarm: &str, break_folder: impl Fn(&Path)) -> (Recorded, PathBuf) {
    let (log, objects) = two_epochs().await;
    let mut agent = active(&log.site).await;
    agent.stored(write(&log.client, [put("key", "newer", 0)]).await).await;
    let folder = objects[0].1.parent().unwrap();
    let snapshot = &log.site.snapshots().await[0]["number"];
    break_folder(folder);
    // Each commit makes the agent look.
    on_vault(&log.site, &format!("vault pin {snapshot} --reason look")).await;
    agent.says(503, alarm).await;
    // A new snapshot may help.
    agent.until("holdfast_snapshot_number", |newest| Some(newest) > snapshot.as_f64()).await;
    drop(agent);
    (log, folder.to_owned())
}

#[tokio::test]
async fn a_forbidden_folder_of_the_log_is_an_alarm_although_the_uploads_succeed() {
    if passed_without_privileges() {
        return;
    }
    let set_mode = |folder: &Path, mode| {
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    let (_log, folder) = assert_alarm_for_folder("cannot restore its newest state", |folder| {
        set_mode(folder, 0o000);
    })
    .await;
    set_mode(&folder, 0o700);
}

#[tokio::test]
async fn a_folder_of_the_log_that_keeps_failing_is_an_alarm_although_the_uploads_succeed() {
    // A link to itself gives an error that is worth another attempt, as a bad disk does.
    assert_alarm_for_folder("cannot check what the vault can restore", |folder| {
        std::fs::remove_dir_all(folder).unwrap();
        std::os::unix::fs::symlink(folder, folder).unwrap();
    })
    .await;
}
