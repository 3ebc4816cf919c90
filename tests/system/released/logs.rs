//! Golden vaults with a revision log. The releases f914213 and d1d8821 wrote theirs beside
//! upstream's etcd, and 2dcb2fdb as a member of `holdfast run`.
//!
//! `tests/data/released/record-log.sh` made them. Their times are years in the past, so each lies
//! beyond the log's window on every day on which the tests run. The agent's state has an alarm
//! about the clock from that recording, which must end with its cause.

use crate::daemon::logged::*;
use crate::daemon::quota::{assert_fits, exported, with_quota};
use crate::daemon::recorded::{files, json, on_vault};
use crate::daemon::running::{QUICK, configure};
use base64::Engine;
use holdfast_api::mvccpb::KeyValue;
use holdfast_tests::contents::Contents;
use holdfast_tests::etcd::{Etcd, run};
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use holdfast_vault::log::{Log, LogTail, Until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// The vault with its keys, its agent's state directory, and its cluster's data directory.
pub(super) fn unpack(name: &str) -> Site {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("vault/tests/golden/vaults");
    let site = Site::on_disk();
    super::unpack_to(&golden.join(format!("{name}.tar.zst")), &site.path(""));
    run(Command::new("cp").arg("-r").arg(golden.join(name)).arg(site.path("vault")));
    site
}

/// What etcdctl read at some revisions, oldest first.
pub(super) fn states(site: &Site, folder: &str) -> Vec<State> {
    let mut states: Vec<State> =
        files(&site.path(folder), ".json").keys().map(read_state).collect();
    states.sort_by_key(|state| state.contents.revision);
    states
}

fn read_state(file: impl AsRef<Path>) -> State {
    let answer: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let record = |kv: &Value| {
        let number = |field| kv[field].as_i64().unwrap_or(0);
        let bytes = |field| {
            base64::engine::general_purpose::STANDARD.decode(kv[field].as_str().unwrap()).unwrap()
        };
        let record = KeyValue {
            key: bytes("key").into(),
            value: bytes("value").into(),
            create_revision: number("create_revision"),
            mod_revision: number("mod_revision"),
            version: number("version"),
            lease: number("lease"),
        };
        (bytes("key"), record)
    };
    let contents = Contents {
        revision: answer["header"]["revision"].as_i64().unwrap(),
        records: answer["kvs"].as_array().unwrap().iter().map(record).collect(),
    };
    // The script grants each lease with its id as the time to live.
    let leases = contents.records.values().filter(|one| one.lease != 0);
    State { leases: leases.map(|one| (one.lease, one.lease)).collect(), contents }
}

async fn assert_sound(site: &Site, revision: i64) {
    let check = on_vault(site, "vault check --level 3").await;
    assert!(check.succeeded && check.out.contains(&format!(" to {revision}, ")), "{}", check.out);
    let drill = json(site, "drill").await;
    assert!(drill["failure"].is_null() && drill["revision"] == revision, "{drill:#}");
}

async fn restores_within_its_quota(name: &str) {
    let site = unpack(name);
    let mut states = states(&site, "stored");
    let newest = states.pop().unwrap();
    assert!(!states.is_empty());
    for state in states {
        let revision = state.contents.revision.to_string();
        let options = ["--bump", "none", "--revision", &revision];
        assert_fits(&site.restore(&revision, "3.6", &options).await, &state).await;
    }
    assert_fits(&site.restore("newest", "3.6", &["--bump", "none"]).await, &newest).await;
    assert_fits(&exported(&site, "exported", &["--bump=none"]).await, &newest).await;
    assert_sound(&site, newest.contents.revision).await;
}

async fn is_continued(name: &str) {
    let site = unpack(name);
    let etcd = Etcd::start_with(with_quota().with_data_dir(&site.path("data"))).await;
    site.configure_agent(&etcd, Login::default());
    // A prune would let the old log expire.
    let more = "prune:\n  enabled: false\nrevisionLog:\n  recoveryPoint: 1s\n";
    configure(&site, &format!("{QUICK}{more}"), "");
    let (snapshots, client) = (site.snapshots().await.len(), etcd.client());
    let mut agent = active(&site).await;
    // The first backup reads the whole database, because the last one that did is long ago.
    site.back_up().await;
    let from_log = agent.metric(FROM_LOG).unwrap();
    write(&client, [delete("/registry/configmaps/shop/first"), put("today", "1", 0)]).await;
    site.back_up().await;
    assert_eq!(agent.metric(FROM_LOG), Some(from_log + 1.0), "{}", agent.tail());
    let revision = write(&client, [put("today", "2", 0)]).await;
    agent.stored(revision).await;
    assert_eq!((agent.metric("holdfast_alarms"), agent.metric(INCIDENTS)), (Some(0.0), Some(0.0)));
    assert!(!agent.log().contains("Raised an alarm"), "{}", agent.log());
    let (health, status) = (agent.page("/healthz").unwrap(), json(&site, "status").await);
    assert!(health.0 == 200 && status["ok"] == true, "{health:?} {status:#}");
    drop(agent);

    let intervals = status["stores"][0]["restorable"].as_array().unwrap();
    assert!(intervals.len() == 1 && intervals[0]["last_revision"] == revision, "{status:#}");
    assert!(site.snapshots().await.len() > snapshots);
    let old = states(&site, "spooled").pop().or(states(&site, "stored").into_iter().next());
    old.unwrap().assert_restored_by_revision(&site).await;
    // Now the old log expires, and the newest state does without it.
    assert!(on_vault(&site, "vault prune --keep-last 1 --grace 0s").await.succeeded);
    let data_dir = site.restore("newest", "3.6", &["--bump", "none"]).await;
    assert_fits(&data_dir, &State::of(&etcd).await).await;
    assert_sound(&site, revision).await;
}

#[tokio::test]
async fn a_log_of_three_times_the_quota_restores_within_it() {
    restores_within_its_quota("f914213-quota").await;
}

#[tokio::test]
async fn two_epochs_with_leases_and_deletions_restore() {
    restores_within_its_quota("f914213-epochs").await;
}

#[tokio::test]
async fn a_log_without_its_compactions_is_continued() {
    is_continued("f914213-quota").await;
}

#[tokio::test]
async fn two_epochs_and_a_spool_are_continued() {
    is_continued("f914213-epochs").await;
}

#[tokio::test]
async fn objects_of_an_old_backup_are_read_with_a_warning() {
    let site = unpack("f914213-epochs");
    let warning = "Note: the backup's newest state is from";
    for (line, is_warned) in [
        ("kube get ns", true),
        ("kube log ns/default", true),
        ("kube get ns --snapshot latest", false),
    ] {
        let said = on_vault(&site, line).await.err;
        assert_eq!(said.contains(warning), is_warned, "{line}: {said}");
    }
}

/// Extracts the node's files, and checks that they equal those of the node itself.
async fn assert_files_are_stored(site: &Site) {
    let to = site.path("extracted");
    site.succeed(&site.on_vault(&["files", "extract", to.to_str().unwrap()])).await;
    let own = files(&site.path("node/etc"), "");
    assert_eq!(own.len(), 8);
    for file in own.keys() {
        let stored = to.join("cp1").join(file.strip_prefix(site.path("node")).unwrap());
        assert_eq!(std::fs::read(stored).unwrap(), std::fs::read(file).unwrap(), "{file:?}");
    }
    std::fs::remove_dir_all(to).unwrap();
}

#[tokio::test]
async fn a_vault_with_node_files_and_a_drill_restores() {
    restores_within_its_quota("d1d8821-files").await;
}

#[tokio::test]
async fn every_revision_of_a_released_vault_reads_the_same_from_packs() {
    let site = unpack("d1d8821-files");
    let newest = states(&site, "stored").pop().unwrap();
    let etcd = Etcd::start_with(with_quota().with_data_dir(&site.path("data"))).await;
    site.configure_agent(&etcd, Login::default());
    configure(&site, &format!("{QUICK}prune: {{enabled: false}}\nrevisionLog: {{}}\n"), "");
    site.back_up().await;
    let (before, objects) = (revisions(&site).await, files(&site.path("vault"), "/log/").len());
    assert!(before.len() > 10 && files(&site.path("vault"), "/pack/").is_empty());
    assert!(on_vault(&site, "vault pack --yes").await.succeeded);
    // A prune would let the old log expire.
    let mut packed = files(&site.path("vault"), "/log/");
    packed.pop_last();
    packed.keys().for_each(|file| std::fs::remove_file(file).unwrap());
    assert!(objects > 2 && revisions(&site).await == before);
    states(&site, "stored")[0].assert_restored_by_revision(&site).await;
    newest.assert_restored_by_revision(&site).await;
    assert!(on_vault(&site, "vault check --level 3").await.succeeded);
}

#[tokio::test]
async fn released_packs_restore_without_their_originals_and_keep_the_claim() {
    let site = unpack("2dcb2fdb-packs");
    let vault = holdfast_tests::recorder::open(&site.path("vault"), &site.keys()).await;
    assert!(vault.head().claim.is_some() && vault.chain().packs().iter().count() == 2);
    let drills = json(&site, "drills --since 2024-04-06 --until 2024-04-08").await;
    let drill = &drills["drills"][0];
    assert!(drill["result"] == "passed" && drill["is_data_age_estimated"] == true, "{drills:#}");

    // As after a prune, only the last two log objects are left, which no pack holds.
    let before = revisions(&site).await;
    let objects = files(&site.path("vault"), "/log/");
    objects.keys().rev().skip(2).for_each(|file| std::fs::remove_file(file).unwrap());
    assert!(before.len() > 10 && revisions(&site).await == before);
    let states = states(&site, "stored");
    for state in &states {
        state.assert_restored_by_revision(&site).await;
    }
    assert_sound(&site, states[2].contents.revision).await;
}

#[tokio::test]
async fn a_vault_with_packs_and_a_claim_is_continued() {
    is_continued("2dcb2fdb-packs").await;
}

/// The records and the times of all revisions in the log after the oldest snapshot.
async fn revisions(site: &Site) -> Vec<String> {
    let vault = holdfast_tests::recorder::open(&site.path("vault"), &site.keys()).await;
    let (log, oldest) = (Log::list(vault.chain()).await.unwrap(), &vault.snapshots()[0]);
    let tail = LogTail::find(&log, vault.chain(), oldest, Until::End).await.unwrap();
    let (mut cursor, mut all) = (tail.cursor(), Vec::new());
    while let Some((object, records)) = cursor.next_records(tail.through).await.unwrap() {
        all.extend(object.times().map(|time| format!("{time:?}")));
        all.extend(records.iter().map(|record| format!("{record:?}")));
    }
    all
}

#[tokio::test]
async fn node_files_a_drill_and_a_status_are_read_and_continued() {
    let site = unpack("d1d8821-files");
    assert_files_are_stored(&site).await;
    let then = std::fs::read(site.path("status.json")).unwrap();
    let (then, now) =
        (serde_json::from_slice::<Value>(&then).unwrap(), json(&site, "status").await);
    assert!(now["problems"].to_string().contains("set the clock"), "the old alarm: {now:#}");
    // The recorded node has an API server, and no settings of its member.
    let coverage = &now["control_plane"];
    assert!(
        coverage["missing"][0].is_null() && coverage["not_covered"].to_string().contains("member"),
        "{now:#}"
    );
    for field in [
        "/agent/written_ms",
        "/control_plane/nodes",
        "/last_proven_restore/level",
        "/last_proven_restore/recovery_ms",
        "/stores/0/revision",
    ] {
        assert_eq!(now.pointer(field), Some(then.pointer(field).expect(field)), "{field}");
    }

    let etcd = Etcd::start_with(with_quota().with_data_dir(&site.path("data"))).await;
    site.configure_agent(&etcd, Login::default());
    let more = "prune: {enabled: false}\nrevisionLog: {recoveryPoint: 1s}\n\
                controlPlane: {root: node, node: cp1, paths: /etc/more}\n";
    configure(&site, &format!("{QUICK}{more}"), "");
    std::fs::write(site.path("node/etc/more/haproxy.cfg"), "third").unwrap();
    // As on a real node, the agent's own files are among the node's.
    let own_files = [site.path("agent.yaml"), site.keys()];
    run(Command::new("cp").arg("--parents").args(own_files).arg(site.path("node")));
    site.back_up().await;
    assert_files_are_stored(&site).await;
    crate::daemon::node_files::save_member(&site);
    let mut agent = active(&site).await;
    let revision = write(&etcd.client(), [put("today", "1", 0)]).await;
    agent.stored(revision).await;
    agent.says(200, "ok").await;
    eventually(async || {
        let status = json(&site, "status").await;
        let is_good = status["ok"] == true && status["control_plane"]["recoverable"] == true;
        is_good.then_some(()).ok_or(status)
    })
    .await;
    drop(agent);
    states(&site, "stored")[0].assert_restored_by_revision(&site).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    assert_sound(&site, revision).await;
}
