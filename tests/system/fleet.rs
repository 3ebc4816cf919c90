//! `holdfast fleet`, and the console's list of clusters, which keeps its lines up to date.

use crate::daemon::logged::{active, prepare, put, switch_log_on, write};
use crate::daemon::recorded::{Damage, Recorded, configured, files, json, on_vault};
use crate::daemon::running::configure;
use holdfast_fleet::{Fleet, Keys, Source, State, Timings};
use holdfast_tests::console::Console;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::recorder;
use holdfast_tests::s3::{Kind, S3};
use holdfast_tests::site::{Provider, Site};
use holdfast_tests::workload::{eventually, until};
use holdfast_vault::proto::Report;
use holdfast_vault::store::Address;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};

pub(crate) const METRICS_TOKEN: &str = "the-token-of-prometheus";

/// A console with metrics that refreshes every second.
pub(crate) fn console_command(site: &Site, arguments: &[impl AsRef<str>]) -> std::process::Command {
    std::fs::write(site.path("metrics-token"), format!("\u{feff}{METRICS_TOKEN}\r\n")).unwrap();
    let mut command = site.command(arguments);
    command.args(["--refresh", "1s", "--metrics-token-file"]).arg(site.path("metrics-token"));
    command
}

async fn metric(console: &Console, name: &str) -> Option<i64> {
    let answer = console.request("/metrics").bearer_auth(METRICS_TOKEN).send().await.unwrap();
    let text = answer.text().await.unwrap();
    let line = text.lines().find(|line| line.starts_with(&format!("holdfast_fleet_{name}{{")))?;
    line.rsplit(' ').next()?.parse().ok()
}

/// `fleet` and the console say what `status` says. Agents may change that meanwhile.
pub(crate) async fn assert_agrees_with_status(site: &Site) {
    let essence = |found: &Value| {
        let problems = found["problems"].as_array().unwrap().iter();
        let problems =
            problems.map(|problem| format!("{} {}", problem["check"], problem["subject"]));
        (["verdict", "ok", "recoverable"].map(|name| found[name].clone()), Vec::from_iter(problems))
    };
    eventually(async || {
        let console = Console::logged_in(site.command(&site.on_vault(&["console"]))).await;
        let (status, fleet) = (json(site, "status").await, json(site, "fleet").await);
        let page = console.shows("/", "/drills\"").await;
        let is_same = essence(&status) == essence(&fleet["clusters"][0])
            && fleet["ok"] == status["ok"]
            && page.contains(&format!("data-verdict={}", status["verdict"]));
        is_same.then_some(()).ok_or(format!("{status}\n{fleet}\n{page}"))
    })
    .await;
}

/// The folder and the verdict of each line, with the reason if there is no verdict.
async fn lines(home: &Site, arguments: &[&str]) -> Vec<String> {
    let output = home.run(&[&["fleet", "-o", "json"], arguments].concat()).await;
    let found: Value = serde_json::from_str(&output.out).unwrap();
    let lines = found["clusters"].as_array().unwrap();
    assert_eq!(output.succeeded, lines.iter().all(|line| line["ok"] == true));
    let lines = lines.iter().map(|line| {
        let [address, verdict, error] =
            ["address", "verdict", "error"].map(|name| line[name].as_str().unwrap_or(""));
        assert_eq!(line["ok"], verdict != "bad" && error.is_empty());
        let reason = error.split([';', '/']).next().unwrap();
        format!("{} {verdict} {reason}", address.strip_prefix(home.url()).unwrap())
            .trim()
            .to_owned()
    });
    lines.collect()
}

async fn finds_each_cluster_and_its_keys(root: &str, variables: &[(&'static str, String)]) {
    let (etcd, home) = (Etcd::start(BUNDLED).await, Site::in_store(root, variables.to_vec()));
    let sheets = home.path("sheets");
    std::fs::create_dir(&sheets).unwrap();
    std::fs::write(sheets.join("README"), "No keys.").unwrap();
    for (fill, folder) in (1..).zip(["eu/zürich%201", "new", "new/c2", "keyless", "empty"]) {
        let site = Site::in_store(&format!("{root}/{folder}"), variables.to_vec());
        site.write_keys(&[Provider::Local("aesgcm", vec![("key", fill)])]);
        match folder {
            "empty" => drop(site.init().await),
            _ => prepare(&site, &etcd).await,
        }
        if folder != "keyless" {
            std::fs::copy(site.keys(), sheets.join(format!("{fill}.yaml"))).unwrap();
        }
        if fill == 1 {
            // The file from before this rotation still opens the chain, but not the newest data.
            site.write_keys(&[Provider::Local("aesgcm", vec![("key", 9), ("key", 1)])]);
            std::fs::copy(site.keys(), sheets.join("9.yaml")).unwrap();
            write(&etcd.client(), [put("rotated", "", 0)]).await;
            site.back_up().await;
            assert!(on_vault(&site, "drill").await.succeeded);
        }
    }
    let keys = std::fs::read_to_string(home.keys()).unwrap();
    for folder in ["gone", "empty"] {
        let sheet = format!("\u{feff}# Vault  {root}/{folder}\n# Fingerprint\t00\n{keys}");
        std::fs::write(sheets.join(folder), sheet.replace('\n', "\r\n")).unwrap();
    }
    let (sheets, eu) = (sheets.to_str().unwrap(), format!("{root}/eu"));
    let mut found = lines(&home, &[root, &eu, "--keys", sheets]).await;
    found[1..4].sort();
    let expected = [
        "/empty bad",
        "/empty unknown the cluster of the recovery sheet",
        "/gone unknown the cluster of the recovery sheet",
        "/keyless unknown none of the given keys opens it",
        "/new/c2 unknown",
        "/new unknown",
        "/eu/zürich%201 good",
    ];
    assert_eq!(found, expected);
    // A plain key file names no vault, so one that opens nothing may be that of a lost vault.
    let unused = home.run(&["fleet", &eu, "--keys", sheets]).await;
    assert!(!unused.succeeded, "{}", unused.out);
    assert_eq!(unused.out.matches("opens no cluster").count(), 3, "{}", unused.out);
    for fill in [2, 3, 5] {
        std::fs::remove_file(format!("{sheets}/{fill}.yaml")).unwrap();
    }
    assert_eq!(lines(&home, &[&eu, "--keys", sheets]).await, ["/eu/zürich%201 good"]);
    assert_eq!(
        lines(&home, &[&eu, "--keys", sheets, "--max-age", "1ms"]).await,
        ["/eu/zürich%201 bad"]
    );
    assert!(!home.run(&["fleet", &format!("{root}/typo"), "--keys", sheets]).await.succeeded);
    std::fs::write(home.path("sheets/latin-1.yaml"), b"# Z\xfcrich").unwrap();
    assert!(!home.run(&["fleet", &eu, "--keys", sheets]).await.succeeded);
}

#[tokio::test]
async fn finds_each_cluster_and_its_keys_in_a_folder() {
    finds_each_cluster_and_its_keys(Site::on_disk().url(), &[]).await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn finds_each_cluster_and_its_keys_in_a_bucket() {
    let s3 = S3::start(Kind::Minio, &["fleet"]).await;
    finds_each_cluster_and_its_keys("s3://fleet", &s3.environment()).await;
}

#[tokio::test]
async fn a_silent_store_delays_only_its_own_line() {
    let (etcd, mut site) = (Etcd::start(BUNDLED).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    site.set_environment(&[
        ("AWS_ENDPOINT_URL", format!("http://{}", silent.local_addr().unwrap())),
        ("AWS_ACCESS_KEY_ID", "id".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
    ]);
    let mut command = site.command(&site.on_vault(&["fleet", "--from", "s3://slow"]));
    command.env("HOLDFAST_LOG", "off").stdout(std::process::Stdio::piped());
    let mut process = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    let mut printed = BufReader::new(process.stdout.take().unwrap()).lines();
    while let line = printed.next_line().await.unwrap().unwrap()
        && !line.contains(site.url())
    {
        assert!(!line.contains("s3://slow"), "{line}");
    }
    let late = on_vault(&site, "fleet --from s3://slow --timeout 1s").await;
    assert!(!late.succeeded && late.out.contains("could not be read within 1s"), "{}", late.out);
}

/// Makes a copy that counts as a second vault.
async fn copy(site: &Site, target: &Site) {
    site.succeed(&site.on_vault(&["vault", "copy", "--to", target.url()])).await;
    files(&target.path("vault"), "/replica")
        .keys()
        .for_each(|mark| std::fs::remove_file(mark).unwrap());
}

async fn add_replica(site: &Site, replica: &Site) {
    copy(site, replica).await;
    configure(site, "", &format!("  replicas: {}\n", replica.url()));
}

/// A fleet in this process, which searches and checks twice a second.
fn watch(site: &Site, folder: PathBuf, refresh: Duration) -> Arc<Fleet> {
    let (mut keys, (credentials, store_number, flags)) = (Keys::default(), Default::default());
    let outcome = holdfast_policies::outcome::Outcome::new(false);
    keys.add_path(&site.keys(), &(Arc::new(holdfast_kms::connect) as _), &outcome).unwrap();
    let [check, timeout] = [500, 60_000].map(Duration::from_millis);
    let timings = Timings { timeout, refresh: Some(refresh), check, max_age: None };
    let source = Source { address: Address::Local(folder), credentials, store_number, flags };
    Fleet::start(vec![source], keys, timings)
}

#[tokio::test]
async fn of_two_vaults_the_worse_one_gives_the_line() {
    let (etcd, site, other) = (Etcd::start(BUNDLED).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    assert!(on_vault(&site, "drill").await.succeeded);
    copy(&site, &other).await;
    let both = format!("fleet --from {}", other.url());
    assert_eq!(json(&site, &both).await["clusters"][0]["verdict"], "good");
    for damaged in [&site, &other] {
        for part in ["/seg/", "/status"] {
            let objects = files(&damaged.path("vault"), part);
            let _lost = Vec::from_iter(objects.keys().map(|file| Damage::Lost.to(file)));
            let (line, status) = (json(&site, &both).await, json(damaged, "status").await);
            assert_ne!(status["verdict"], "good");
            for field in ["verdict", "ok", "recoverable", "problems", "notes"] {
                assert_eq!(line["clusters"][0][field], status[field], "{part}");
            }
            let table = on_vault(&site, &both).await.out;
            assert!(table.contains(&format!("{}, one of its 2 vaults", damaged.url())), "{table}");
        }
    }
}

#[tokio::test]
async fn a_replica_that_was_read_later_makes_the_vault_be_read_again() {
    let (etcd, home, replica) = (Etcd::start(BUNDLED).await, Site::on_disk(), Site::on_disk());
    let site = Site::in_store(&format!("{}/own", home.url()), Vec::new());
    prepare(&site, &etcd).await;
    let fleet = watch(&site, home.path("vault"), Duration::from_secs(3600));
    let line = || fleet.lines(jiff::Timestamp::now().as_millisecond()).remove(0);
    until("it is read", || line().state == State::Unproven).await;
    add_replica(&site, &replica).await;
    let revision = write(&etcd.client(), [put("later", "", 0)]).await;
    site.back_up().await;
    std::fs::rename(replica.path("vault"), home.path("vault/replica")).unwrap();
    until("it is read again", || {
        let line = line();
        assert!(line.state >= State::Reading, "{}", line.cause());
        line.copies[0].point.is_some_and(|point| point.revision == revision)
    })
    .await;
}

#[tokio::test]
async fn after_a_failover_the_commands_name_the_new_vault() {
    let (etcd, old, new) = (Etcd::start(BUNDLED).await, Site::on_disk(), Site::on_disk());
    prepare(&old, &etcd).await;
    add_replica(&old, &new).await;
    old.back_up().await;
    // The old vault has more commits, and the new one the newer state.
    let mut vault = recorder::open(&old.path("vault"), &old.keys()).await;
    for reason in ["a", "b", "c", "d"] {
        vault.pin(vault.snapshots()[0].number, reason, 0).await.unwrap();
    }
    let both = old.on_vault(&["console", "--from", new.url()]);
    let console = Console::logged_in(console_command(&old, &both)).await;
    let timeline = format!("{}timeline", console.first_cluster().await);
    console.shows(&timeline, &format!("--from {}", old.url())).await;
    switch_log_on(&new, &etcd);
    write(&etcd.client(), [put("later", "", 0)]).await;
    new.back_up().await;
    console.shows(&timeline, &format!("--from {}", new.url())).await;
}

#[tokio::test]
async fn a_replica_is_the_vault_once_an_agent_writes_its_log_there() {
    let (etcd, site) = (Etcd::start(BUNDLED).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let vault = recorder::open(&site.path("vault"), &site.keys()).await;
    let marker = site.path("vault").join(vault.access().names().replica());
    std::fs::write(&marker, "").unwrap();
    let console = Console::logged_in(console_command(&site, &site.on_vault(&["console"]))).await;
    console.shows("/", "only a replica").await;
    std::fs::remove_file(&marker).unwrap();
    console.shows("/", "No drill yet").await;

    std::fs::write(&marker, "").unwrap();
    let _agent = active(&site).await;
    assert!(!marker.exists());
}

#[tokio::test]
async fn the_last_drill_has_the_result_that_drills_lists() {
    let site = Site::on_disk();
    prepare(&site, &Etcd::start(BUNDLED).await).await;
    let mut vault = recorder::open(&site.path("vault"), &site.keys()).await;
    for (passed, level, recovery_ms) in [(true, 6, 1_000), (true, 5, 4_000), (false, 2, 0)] {
        let (snapshot, finished_ms) =
            (vault.snapshots()[0].number, jiff::Timestamp::now().as_millisecond());
        let report =
            Report { snapshot, finished_ms, passed, level, recovery_ms, ..Report::default() };
        vault.report(&report).await.unwrap();
        let (fleet, drills) = (json(&site, "fleet").await, json(&site, "drills").await);
        let listed = drills["drills"].as_array().unwrap().last().unwrap();
        assert_eq!(fleet["clusters"][0]["last_drill"]["result"], listed["result"]);
        assert_eq!(on_vault(&site, "fleet").await.out.contains("passed in part"), level == 5);
    }
    let listed = on_vault(&site, "drills").await.out;
    assert!(listed.contains("median 2.5"), "{listed}");
}

#[tokio::test]
async fn every_copy_counts_for_the_verdict() {
    let (etcd, [site, replica, old]) =
        (Etcd::start(BUNDLED).await, [(); 3].map(|()| Site::on_disk()));
    prepare(&site, &etcd).await;
    assert!(on_vault(&site, "drill").await.succeeded);
    copy(&site, &old).await;
    add_replica(&site, &replica).await;
    write(&etcd.client(), [put("later", "", 0)]).await;
    site.back_up().await;
    let all = format!("fleet --from {} --from {}", old.url(), replica.url());
    let line = async || {
        let line = json(&site, &all).await["clusters"][0].take();
        let current = line["copies"].as_array().unwrap().iter().map(|copy| copy["current"] == true);
        assert_eq!(line["address"], site.url());
        (line["verdict"].clone(), Vec::from_iter(current))
    };
    let rolled_back = json(&old, &format!("fleet --from {}", replica.url())).await;
    assert_eq!(rolled_back["clusters"][0]["verdict"], "unknown");
    assert!(rolled_back.to_string().contains("was rolled back"), "{rolled_back}");
    assert_eq!(rolled_back["ok"], false);
    let alone = on_vault(&replica, "fleet").await;
    assert!(!alone.succeeded && alone.out.contains("only a replica was found"), "{}", alone.out);
    assert_eq!(line().await, ("good".into(), vec![true, false, true]));
    let console = Console::logged_in(console_command(
        &site,
        &site.on_vault(&["console", "--from", replica.url()]),
    ))
    .await;
    console.shows("/", "2 of 2 current").await;
    let lost = Vec::from_iter(
        files(&replica.path("vault"), "/seg/").keys().map(|file| Damage::Lost.to(file)),
    );
    assert_eq!(line().await, ("bad".into(), vec![true, false, false]));
    assert!(!configured(&site, "fleet").await.succeeded);
    drop(lost);
    assert!(configured(&site, "fleet").await.succeeded);
    // The replica serves the pages of a vault that is gone, but does not hide the loss.
    let cluster = console.first_cluster().await;
    std::fs::remove_dir_all(site.path("vault")).unwrap();
    console.shows("/", "✕ Vault unreadable").await;
    console.shows(&format!("{cluster}timeline"), &format!("--from {}", replica.url())).await;
}

#[tokio::test]
async fn a_refresh_follows_the_log_and_notices_holes_rollbacks_and_a_vanished_vault() {
    let mut log = Recorded::start().await;
    log.write([put("a", "", 0)]).await;
    assert!(on_vault(&log.site, "drill").await.succeeded);
    let console =
        Console::logged_in(console_command(&log.site, &log.site.on_vault(&["console"]))).await;
    console.shows("/", "✓ Protected").await;
    let checked = metric(&console, "checked_timestamp_seconds").await.unwrap();
    // The recorder does not write its files in one step.
    let signal = |name| holdfast_peers::signal(name, console.process());
    signal("STOP");
    let revision = write(&log.client, [put("b", "", 0)]).await;
    log.recorder.record_at(revision, (checked + 20) * 1000).await;
    signal("CONT");
    let reaches = async |seconds| {
        eventually(async || {
            let point = metric(&console, "recovery_point_timestamp_seconds").await;
            (point == Some(seconds)).then_some(()).ok_or(point)
        })
        .await;
    };
    reaches(checked + 20).await;
    assert_eq!(metric(&console, "checked_timestamp_seconds").await, Some(checked));

    signal("STOP");
    let hole = Damage::Lost.to(&log.write([put("c", "", 0)]).await.1);
    log.write([put("d", "", 0)]).await;
    signal("CONT");
    console.shows("/", &format!("leads only to revision {revision}")).await;
    drop(hole);
    log.recorder.vault.pin(2, "one commit", 0).await.unwrap();
    console.shows("/", "✓ Protected").await;

    // The storage is put back, and the agent goes on after an object that the console has seen.
    signal("STOP");
    let revision = write(&log.client, [put("e", "", 0)]).await;
    let seen = log.recorder.record_at(revision, (checked + 200) * 1000).await;
    signal("CONT");
    reaches(checked + 200).await;
    signal("STOP");
    let hole = Damage::Lost.to(&seen);
    log.write([put("f", "", 0)]).await;
    signal("CONT");
    console.shows("/", &format!("leads only to revision {}", revision - 1)).await;
    drop(hole);
    log.recorder.vault.pin(2, "another commit", 0).await.unwrap();
    console.shows("/", "✓ Protected").await;

    let vault = log.site.path("vault");
    let lost = Damage::Lost.to(&files(&vault, "/commit/").pop_last().unwrap().0);
    console.shows("/", "was seen here before").await;
    drop(lost);
    console.shows("/", "✓ Protected").await;
    std::fs::remove_dir_all(&vault).unwrap();
    console.shows("/", "✕ Vault unreadable").await;
    assert_eq!(metric(&console, "readable").await, Some(0));
}

#[tokio::test]
async fn a_verdict_is_renewed_and_an_old_one_does_not_count() {
    let (etcd, site) = (Etcd::start(BUNDLED).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let fleet = watch(&site, site.path("vault"), Duration::from_millis(100));
    let state_in =
        |later_ms: i64| fleet.lines(jiff::Timestamp::now().as_millisecond() + later_ms)[0].state;
    until("it is read", || state_in(0) == State::Unproven).await;
    assert_eq!(state_in(61_000), State::Unreadable);
    // No refresh sees this.
    let _lost = Damage::Lost.to(&files(&site.path("vault"), "/seg/").pop_first().unwrap().0);
    until("it is checked again", || state_in(0) == State::NotRecoverable).await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn a_vault_that_a_bucket_hides_gets_the_advice_of_status() {
    use futures::TryStreamExt;
    use object_store::{ObjectStore, ObjectStoreExt};
    let s3 = S3::start(Kind::Minio, &["fleet"]).await;
    s3.keep_versions("fleet").await;
    let (site, bucket) = (Site::on_s3(&s3, "fleet/prod"), s3.client("fleet"));
    prepare(&site, &Etcd::start(BUNDLED).await).await;
    let console = Console::logged_in(console_command(&site, &site.on_vault(&["console"]))).await;
    console.first_cluster().await;
    for object in bucket.list(None).try_collect::<Vec<_>>().await.unwrap() {
        bucket.delete(&object.location).await.unwrap();
    }
    console.shows("/", "--as-of").await;
    let fleet = on_vault(&site, "fleet").await;
    assert!(!fleet.succeeded && !fleet.out.contains("vault init"), "{}", fleet.out);
}
