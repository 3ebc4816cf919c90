//! Object locks on MinIO and versitygw: the agent extends them, and a vault outlasts a thief.

mod hidden;

use super::logged::*;
use super::running::configure;
use futures::future::join_all;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::s3::{KINDS, Kind, S3};
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use jiff::{SignedDuration, Timestamp};
use object_store::ObjectStoreExt;
use serde_json::Value;

const PERIOD: SignedDuration = SignedDuration::from_secs(20);
const LOCK: &str = "  objectLock: {period: 20s}\n";
const RUNBOOK: &str = include_str!("../../../docs/runbooks/stolen-credentials.md");

/// A store with object lock in its bucket `backups`, and an etcd.
async fn servers(kind: Kind) -> (S3, Etcd) {
    (S3::with_object_lock(kind, &["backups"]).await, Etcd::start(any_etcd()).await)
}

/// Deletes every version that the store lets go of. Returns how many it has kept.
async fn delete_versions(s3: &S3) -> usize {
    let bypass = Some(("x-amz-bypass-governance-retention", "true"));
    // All at once: on a busy machine, locks would end before their turn comes.
    join_all(s3.versions("backups").await.chunk_by(|a, b| a.0 == b.0).map(async |versions| {
        for (key, id) in versions {
            s3.call("DELETE", &format!("backups/{key}?versionId={id}"), "", bypass).await;
        }
    }))
    .await;
    s3.versions("backups").await.len()
}

/// All that the agent's credentials allow.
async fn destroy(s3: &S3) {
    delete_versions(s3).await;
    for (index, (key, _)) in s3.versions("backups").await.into_iter().enumerate() {
        let place = format!("backups/{key}");
        if index % 3 > 0 {
            s3.call("PUT", &place, "pay us", None).await;
        }
        if index % 3 < 2 {
            s3.call("DELETE", &place, "", None).await;
        }
    }
}

/// The time after `--as-of` in a message.
fn advised_time(text: &str) -> Option<String> {
    let mut words = text.split_whitespace().skip_while(|word| *word != "--as-of");
    words.nth(1).filter(|word| word.parse::<Timestamp>().is_ok()).map(str::to_owned)
}

/// Runs the blocks of the runbook on a bare machine, with the site's folder for /root. Returns the
/// output of the one that fails.
async fn follow_runbook(s3: &S3, site: &Site) -> Result<(), String> {
    let lines = s3.environment().map(|(name, value)| format!("{name}={value}\n"));
    std::fs::write(site.path("agent.env"), lines.concat()).unwrap();
    let binary = std::path::PathBuf::from(site.command(&["help"]).get_program());
    let path = format!("{}:/usr/bin:/bin", binary.parent().unwrap().display());
    let blocks = RUNBOOK.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let blocks: Vec<_> =
        blocks.map(|it| it.replace("/root/", site.path("").to_str().unwrap())).collect();
    assert_eq!(blocks.len(), 4);
    let run = async |script: String| {
        let mut shell = tokio::process::Command::new("/bin/sh");
        shell.args(["-ec", &script]).env_clear().env("PATH", &path).env("HOME", site.path(""));
        let output = shell.output().await.unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    };
    let advice = run(blocks[0].clone()).await?;
    let time = advised_time(&advice).ok_or(advice)?;
    let example = advised_time(&blocks[1]).unwrap();
    run(blocks.concat().replace(&example, &time)).await.map(drop)
}

/// Three lock periods pass, then a thief comes. Without `extends`, the first objects get the locks
/// that a bucket's default would give them, and keep only these.
async fn robbed(kind: Kind, extends: bool) -> Result<(), String> {
    let (s3, mut etcd) = servers(kind).await;
    let site = Site::on_s3(&s3, "backups/prod");
    prepare(&site, &etcd).await;
    configure(&site, "", LOCK);
    site.back_up().await;
    let began = Timestamp::now();
    if !extends {
        assert!(delete_versions(&s3).await > 5);
        reconfigure(&site, LOCK, "");
    }
    let (mut agent, client) = (active(&site).await, etcd.client());
    let mut packed = None;
    for period in 1..=3 {
        agent.stored(write(&client, [put(&format!("period-{period}"), "", 0)]).await).await;
        agent.wait("a period", |_| Timestamp::now() > began + PERIOD * period).await;
        if period == 1 {
            packed = Some(State::of(&etcd).await);
            agent.stored(write(&client, [put("before the snapshot", "", 0)]).await).await;
            holdfast_tests::contents::compact(
                &client,
                write(&client, [put("first", "2", 0)]).await,
            )
            .await
            .unwrap();
            site.back_up().await;
            super::packs::pack_and_prune(&site).await;
        }
    }
    agent.stored(write(&client, [put("only in the log", "", 0), delete("first")]).await).await;
    if extends {
        let mut log = s3.versions("backups").await;
        log.retain(|(key, _)| key.contains("/log/"));
        for version in &log {
            let (mode, until) =
                eventually(async || s3.lock("backups", version).await.ok_or(version)).await;
            let hours = until.duration_since(began).as_secs_f64() / 3600.0;
            assert!(mode == "COMPLIANCE" && (96.0..96.5).contains(&hours), "{mode} {hours}");
        }
        let name =
            format!("holdfast_object_lock_overdue_timestamp_seconds{{store=\"{}\"}}", site.url());
        agent.until(&name, |overdue| overdue > Timestamp::now().as_second() as f64 + 4.0).await;
    }
    drop(agent);
    destroy(&s3).await;
    let state = State::of(&etcd).await;
    etcd.kill().await;
    follow_runbook(&s3, &site).await?;
    let copy = Site::in_store(site.path("vault").to_str().unwrap(), Vec::new());
    state.assert_restored(&copy, &[]).await;
    assert!(!super::recorded::files(&site.path("vault"), "/pack/").is_empty());
    packed.unwrap().assert_restored_by_revision(&copy).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn state_and_log_outlast_a_thief_only_if_the_locks_are_extended() {
    let cases = KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]);
    join_all(cases.map(async |(kind, extends)| match robbed(kind, extends).await {
        Ok(()) => assert!(extends, "{kind:?}: the thief has spared the vault"),
        Err(text) => assert!(!extends && text.contains("no vault"), "{kind:?}, {extends}: {text}"),
    }))
    .await;
}

/// A vault without a log.
async fn backed_up(s3: &S3, etcd: &Etcd, vault: &str) -> Site {
    let site = Site::on_s3(s3, "backups/prod");
    write(&etcd.client(), [put("first", "1", 0)]).await;
    site.configure_agent(etcd, Login::default());
    configure(&site, "", vault);
    site.init().await;
    site.back_up().await;
    site
}

async fn status(site: &Site) -> Value {
    serde_json::from_str(&printed(site, "status -o json").await).unwrap()
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn status_shows_the_weakest_lock_and_fails_when_nobody_extends_it() {
    join_all(KINDS.map(async |kind| {
        let (s3, etcd) = servers(kind).await;
        let site = backed_up(&s3, &etcd, LOCK).await;
        let old = s3.versions("backups").await;
        let overdue = eventually(async || {
            let found = status(&site).await;
            if found["ok"] == true { Err(found) } else { Ok(found) }
        })
        .await;
        assert!(overdue["problems"].to_string().contains("was not extended"), "{overdue}");
        let weakest = &overdue["stores"][0]["object_lock"]["snapshot"];
        let locks = join_all(old.iter().map(|version| s3.lock("backups", version))).await;
        let first = locks.into_iter().flatten().map(|(_, until)| until.as_millisecond()).min();
        assert_eq!((weakest["until_ms"].as_i64(), &weakest["mode"]), (first, &"compliance".into()));

        // Without the status, which a thief can delete, the configuration or the lock's end tells.
        hidden::erase_status(&s3).await;
        let config = site.path("agent.yaml");
        assert!(!site.run(&["status", "--config", config.to_str().unwrap()]).await.succeeded);
        eventually(async || (status(&site).await["ok"] == false).then_some(()).ok_or("ok")).await;

        reconfigure(&site, "20s", "1h");
        site.back_up().await;
        let screen = site.succeed(&site.on_vault(&["status"])).await.out;
        assert!(screen.contains("Object lock     compliance until"), "{screen}");
    }))
    .await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn bucket_without_locks_is_an_alarm_that_fails_no_backup() {
    for kind in KINDS {
        let (s3, etcd) = (S3::start(kind, &["backups"]).await, Etcd::start(any_etcd()).await);
        let site = backed_up(&s3, &etcd, LOCK).await;
        let cause = "is not an S3 bucket with object lock";
        assert!(site.back_up().await.err.contains(cause));
        let found = status(&site).await;
        assert!(
            found["recoverable"] == true && found["problems"].to_string().contains(cause),
            "{found}"
        );
        let check = site
            .run(&["config", "check", "--connect", site.path("agent.yaml").to_str().unwrap()])
            .await;
        assert!(!check.succeeded && check.out.contains("vault.objectLock"), "{}", check.out);
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn replica_is_locked_too_and_a_stronger_lock_stays() {
    for kind in KINDS {
        let (s3, etcd) = (
            S3::with_object_lock(kind, &["backups", "copies"]).await,
            Etcd::start(any_etcd()).await,
        );
        let site = Site::on_s3(&s3, "backups/prod");
        prepare(&site, &etcd).await;
        configure(&site, "", "  objectLock: {period: 9d}\n");
        site.back_up().await;
        reconfigure(
            &site,
            "{period: 9d}",
            "{period: 1h, mode: governance}\n  replicas: s3://copies/prod",
        );
        let mut agent = active(&site).await;
        agent.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
        eventually(async || {
            let mut versions = s3.versions("copies").await;
            versions.retain(|(key, _)| {
                !["hint", "status", "replica"].iter().any(|it| key.ends_with(it))
                    && !key.contains("/agents/")
            });
            let locks = join_all(versions.iter().map(|version| s3.lock("copies", version))).await;
            let are_locked =
                locks.iter().all(|lock| lock.as_ref().is_some_and(|it| it.0 == "GOVERNANCE"));
            let has_log = versions.iter().any(|(key, _)| key.contains("/log/"));
            (are_locked && has_log).then_some(()).ok_or((versions, locks))
        })
        .await;
        let root = s3.versions("backups").await.into_iter().find(|(key, _)| key == "prod/vault");
        let (mode, until) = s3.lock("backups", &root.unwrap()).await.unwrap();
        assert!(mode == "COMPLIANCE" && until > Timestamp::now() + SignedDuration::from_hours(200));
        agent.says(200, "ok").await;
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn longer_default_retention_is_enough_and_a_weaker_one_is_an_alarm() {
    let modes =
        [("COMPLIANCE", "YG6HFK4uoXswIuno1i5ptA=="), ("GOVERNANCE", "gp5in/XBxPBU1x/IlP1xXw==")];
    for (kind, (mode, md5)) in KINDS.into_iter().flat_map(|kind| modes.map(|mode| (kind, mode))) {
        let (s3, etcd) = servers(kind).await;
        let rule = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
             <DefaultRetention><Mode>{mode}</Mode><Days>9</Days></DefaultRetention></Rule>\
             </ObjectLockConfiguration>"
        );
        let answer =
            s3.call("PUT", "backups?object-lock=", &rule, Some(("content-md5", md5))).await;
        assert_eq!(answer.0, 200, "{answer:?}");
        let site = Site::on_s3(&s3, "backups/prod");
        prepare(&site, &etcd).await;
        configure(&site, "", "  objectLock: {period: 1d}\n");
        let warnings = site.back_up().await.err;
        let is_alarm = warnings.contains("cannot extend the object locks");
        // versitygw applies the default when an object is deleted, and stores no lock for it.
        let is_weak = mode == "GOVERNANCE" && kind == Kind::Minio;
        assert_eq!(is_alarm, is_weak, "{kind:?} {mode}");
        assert_eq!(warnings.contains("has a governance lock"), is_weak);
    }
}

/// Without a newer snapshot, a restore needs these objects beyond their window.
#[tokio::test]
#[ignore = "needs S3 servers"]
async fn log_after_the_newest_snapshot_stays_locked() {
    use holdfast_vault::locks::{LockPolicy, Locker};
    use holdfast_vault::store::{Environment, LockMode, locate};
    use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};

    let (s3, etcd) = servers(Kind::Minio).await;
    let site = Site::on_s3(&s3, "backups/prod");
    prepare(&site, &etcd).await;
    active(&site).await.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    let stored = Timestamp::now();
    let variables = s3.environment().map(|(name, value)| (name.to_owned(), value));
    let address = locate::from_argument(site.url().as_ref()).unwrap();
    let store =
        Store::at(&address, &Environment::new(variables, None), StoreOptions::default()).unwrap();
    let files = holdfast_agent::vaults::KeyFiles {
        encryption_config: Some(site.keys()),
        ..Default::default()
    };
    let connect: holdfast_agent::env::ConnectKms = std::sync::Arc::new(holdfast_kms::connect);
    let vault =
        Vault::open(store, VaultOptions::new(files.providers(&connect).unwrap())).await.unwrap();
    let mut locker = Locker::new(LockPolicy {
        period_ms: 3_600_000,
        mode: LockMode::Compliance,
        window_ms: 1000,
        grace_ms: 4000,
    });
    let log =
        s3.versions("backups").await.into_iter().rfind(|(key, _)| key.contains("/log/")).unwrap();
    eventually(async || {
        assert!(locker.extend(vault.chain()).await.unwrap().error.is_none());
        let lock = s3.lock("backups", &log).await;
        lock.as_ref()
            .filter(|(_, until)| *until > stored + SignedDuration::from_secs(8))
            .map(drop)
            .ok_or(lock)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn standby_locks_what_the_writer_of_the_log_does_not() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = Site::on_s3(&s3, "backups/prod");
    prepare(&site, &etcd).await;
    let (_writer, other) = (active(&site).await, site.neighbour());
    configure(&other, "", LOCK);
    let _standby = super::running::Agent::start(&other, &[]);
    let root =
        s3.versions("backups").await.into_iter().find(|(key, _)| key == "prod/vault").unwrap();
    let (_, first) = eventually(async || s3.lock("backups", &root).await.ok_or("no lock")).await;
    eventually(async || {
        s3.lock("backups", &root).await.filter(|(_, until)| *until > first).ok_or("not extended")
    })
    .await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn a_bundle_serves_a_restore_and_hides_nothing_from_a_drill_or_a_check() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = Site::on_s3(&s3, "backups/prod");
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    let named = async |part: &str| {
        let keys = s3.versions("backups").await.into_iter().map(|(key, _)| key);
        Vec::from_iter(keys.filter(|key| key.contains(part)))
    };
    let mut writes = 0;
    while named("/bundle/").await.is_empty() {
        writes += 1;
        assert!(writes < 70, "two bundles were due");
        agent.stored(write(&client, [put("key", &writes.to_string(), 0)]).await).await;
    }
    drop(agent);
    // Other bytes of the same length: only a reader of the bundle does not meet them.
    let (bucket, object) = (s3.client("backups"), named("/log/").await.remove(20).into());
    let length = bucket.get(&object).await.unwrap().bytes().await.unwrap().len();
    bucket.put(&object, vec![0; length].into()).await.unwrap();
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    let drill = site.run(&site.on_vault(&["drill"])).await;
    assert!(!drill.succeeded && drill.out.contains("FAILED"), "{}{}", drill.out, drill.err);
    assert!(!site.run(&site.on_vault(&["vault", "check"])).await.succeeded);
    let past = format!("get key --as-of {}", Timestamp::now());
    assert_eq!(printed(&site, &past).await, writes.to_string());
}
