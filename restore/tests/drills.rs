//! Drills of sound snapshots pass, and drills of damaged ones fail at the right level.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use holdfast_core::buckets::{LEASE, MEMBERS};
use holdfast_peers::{any_etcd, program};
use holdfast_policies::outcome::Outcome;
use holdfast_restore::check::{SnapshotCheck, check_snapshot, faults_line};
use holdfast_restore::drill::{
    DrillLog, DrillReport, DrillRequest, DrillResult, History, Level, Period, Recorded, drill,
    page, stored_reports,
};
use holdfast_restore::fetch::candidate;
use holdfast_restore::readiness::Findings;
use holdfast_restore::select::Selected;
use holdfast_vault::agents;
use holdfast_vault::format::SealingKeyId;
use holdfast_vault::proto::{self, ObjectKind, SealingKeyKind};
use holdfast_vault::snapshot::{ReadOptions, SnapshotReader};
use holdfast_vault::vault::Vault;

use crate::peers::{Running, free_ports};
use crate::sources::{FileSource, SECRET, reopen, store, vault};

/// A vault with one sound snapshot of a filled store.
struct Fixture {
    root: tempfile::TempDir,
    vault: Vault,
    source: FileSource,
    number: u64,
}

impl Fixture {
    async fn new() -> Fixture {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("source");
        let running = Running::start(any_etcd(), &data_dir, free_ports()).await;
        running.fill().await;
        let hash = running.hash().await;
        running.enable_auth().await;
        let file = root.path().join("snap.db");
        running.save(&file, Some("root:secret"));
        running.stop().await;
        let mut vault = vault(&root.path().join("vault")).await;
        let source = FileSource::open(&file, Some(hash));
        let number = store(&mut vault, &source).await;
        fs::create_dir(root.path().join("sandboxes")).unwrap();
        Fixture { root, vault, source, number }
    }

    /// Another vault with a snapshot of another source.
    async fn of(&self, name: &str, source: &FileSource) -> (Vault, u64) {
        let mut vault = vault(&self.root.path().join(name)).await;
        let number = store(&mut vault, source).await;
        (vault, number)
    }

    fn request(&self, number: u64, server: &Path) -> DrillRequest {
        DrillRequest::new(number, server, &self.root.path().join("sandboxes"))
    }

    async fn drill(&self, vault: &mut Vault, number: u64, server: &Path) -> DrillReport {
        let report =
            Outcome::new(false).take(drill(vault, &self.request(number, server)).await.unwrap());
        let left = fs::read_dir(self.root.path().join("sandboxes")).unwrap().count();
        assert_eq!(left, 0, "sandboxes are removed after a drill");
        report
    }

    /// Objects of a kind in the vault.
    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        fn walk(folder: &Path, out: &mut Vec<PathBuf>) {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() { walk(&path, out) } else { out.push(path) }
            }
        }
        let mut out = Vec::new();
        walk(&self.root.path().join("vault"), &mut out);
        out.retain(|path| path.display().to_string().contains(&format!("/{kind}/")));
        out
    }
}

/// Level L3 of a snapshot, without a server.
async fn checked(reader: SnapshotReader, folder: &Path) -> SnapshotCheck {
    check_snapshot(reader, folder, ReadOptions::default()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn a_check_has_no_file_that_a_signal_could_leave_behind() {
    let (mut fixture, folder) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let reader = fixture.vault.reader(fixture.number).await.unwrap();
    let mut check = std::pin::pin!(checked(reader, folder.path()));
    let watched = std::future::poll_fn(|context| {
        let state = check.as_mut().poll(context);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        state
    });
    assert!(watched.await.findings.is_sound());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn sound_snapshot_passes_a_drill_on_every_etcd_version() {
    let mut fixture = Fixture::new().await;
    let reader = fixture.vault.reader(fixture.number).await.unwrap();
    let check = checked(reader, fixture.root.path()).await;
    assert!(check.findings.is_sound() && check.hash_equal == Some(true), "{check:?}");
    for version in ["3.5", "3.6", "3.7"] {
        let server = program("etcd", version);
        let request = fixture.request(fixture.number, &server);
        let report = Outcome::new(false).take(drill(&mut fixture.vault, &request).await.unwrap());
        assert!(report.passed(), "{report}");
        assert_eq!(report.level, Some(Level::L6), "{report}");
        assert!(report.sampled > 10 && report.recovery_ms.is_some(), "{report}");
        assert!(matches!(report.recorded, Recorded::InCommit(_)), "{report}");
        assert!(report.to_string().contains("PASSED: verified up to L6"), "{report}");
    }
    fixture.vault.refresh().await.unwrap();
    let entry = fixture.vault.chain().catalogue().get(fixture.number).unwrap();
    assert_eq!(candidate(entry).proven_level, Some(6));
    assert_eq!(fixture.objects("report").len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_report_names_the_keys_but_no_secret() {
    let fixture = Fixture::new().await;
    let mut vault = reopen(&fixture.root.path().join("vault")).await.unwrap();
    let report = fixture.drill(&mut vault, fixture.number, &program("etcd", any_etcd())).await;
    assert!(report.passed(), "{report}");
    let reports = vault.chain().state().objects().values();
    let mut reports = reports.filter(|extant| extant.object.kind() == ObjectKind::Report);
    let stored: (proto::Report, _) =
        vault.access().read_message(&reports.next().unwrap().object).await.unwrap();
    assert_eq!(stored.0.opened_by, report.opened_by);

    let text = format!("{report}\n{}", serde_json::to_string(&report).unwrap());
    for kind in [SealingKeyKind::Data, SealingKeyKind::Index] {
        let sealing_keys = vault.head().sealing_keys.iter().filter(|key| key.kind() == kind);
        for key in sealing_keys {
            let id = SealingKeyId::from_bytes(&key.id).unwrap();
            let wrap = &key.wraps[0];
            assert_eq!(wrap.provider_name, "test");
            let by = format!("seed {id} by aesgcm \"test\" with key id {:?}", wrap.key_id);
            assert!(report.opened_by.iter().any(|one| one.contains(&by)), "{by}: {text}");
            assert!(report.to_string().contains(&wrap.key_id), "{by}: {text}");
        }
    }
    assert_eq!(report.opened_by.len(), 2, "{text}");
    assert!(!text.contains(SECRET) && !text.contains("0123456789abcdef"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_object_fails_at_l1_and_missing_object_at_l0() {
    let mut fixture = Fixture::new().await;
    let server = program("etcd", any_etcd());
    let segments = fixture.objects("seg");
    let whole = fs::read(&segments[0]).unwrap();
    let number = fixture.number;

    let mut flipped = whole.clone();
    flipped[400] ^= 1;
    fs::write(&segments[0], flipped).unwrap();
    let request = fixture.request(number, &server);
    let report = Outcome::new(false).take(drill(&mut fixture.vault, &request).await.unwrap());
    let failure = report.failure.clone().unwrap();
    assert_eq!((failure.level, report.level), (Level::L1, Some(Level::L0)), "{report}");
    assert!(
        matches!(report.recorded, Recorded::InCommit(_)),
        "a failed drill is recorded too: {report}"
    );

    fs::remove_file(&segments[0]).unwrap();
    let report = Outcome::new(false).take(drill(&mut fixture.vault, &request).await.unwrap());
    let failure = report.failure.clone().unwrap();
    assert_eq!((failure.level, report.level), (Level::L0, None), "{report}");
    assert!(report.to_string().contains("FAILED: level L0 failed"), "{report}");

    fs::write(&segments[0], whole).unwrap();
    let report = Outcome::new(false).take(drill(&mut fixture.vault, &request).await.unwrap());
    assert!(report.passed(), "repaired: {report}");
}

/// All objects exist and have the right digests, but the wrapped keys of the data key are missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_data_key_fails_at_l2() {
    let fixture = Fixture::new().await;
    let server = program("etcd", any_etcd());
    let sealing_keys = fixture.objects("keys");
    let mut refused = 0;
    for wrap in &sealing_keys {
        let sealed = fs::read(wrap).unwrap();
        let copy = PathBuf::from(wrap.to_str().unwrap().replace("/keys/", "/keys2/"));
        assert_eq!(fs::read(&copy).unwrap(), sealed);
        fs::remove_file(wrap).unwrap();
        fs::remove_file(&copy).unwrap();
        // Without the index key the vault cannot be opened at all.
        if let Ok(mut vault) = reopen(&fixture.root.path().join("vault")).await {
            let request = fixture.request(fixture.number, &server);
            let report = Outcome::new(false).take(drill(&mut vault, &request).await.unwrap());
            let failure = report.failure.clone().expect("nothing opens it");
            assert_eq!(failure.level, Level::L2, "{report}");
            assert!(failure.reason.contains("data key"), "{report}");
            refused += 1;
        }
        fs::write(wrap, &sealed).unwrap();
        fs::write(copy, sealed).unwrap();
    }
    assert_eq!(
        (refused, sealing_keys.len()),
        (1, 2),
        "a data key and an index key: {sealing_keys:?}"
    );
    let mut vault = reopen(&fixture.root.path().join("vault")).await.unwrap();
    let report = fixture.drill(&mut vault, fixture.number, &server).await;
    assert!(report.passed(), "repaired: {report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_data_and_broken_servers_fail_at_l3_l5_and_l6() {
    let fixture = Fixture::new().await;
    let server = program("etcd", any_etcd());
    let level = |report: &DrillReport| report.failure.as_ref().map(|failure| failure.level);

    let mut damaged = fixture.source.clone();
    damaged.small.put(LEASE, &[0, 0, 0, 0, 0, 0, 0, 9], [8, 7]);
    damaged.facts.lease_count += 1;
    let (mut vault, number) = fixture.of("l3", &damaged).await;
    let report = fixture.drill(&mut vault, number, &server).await;
    assert_eq!((level(&report), report.level), (Some(Level::L3), Some(Level::L2)), "{report}");
    let reader = vault.reader(number).await.unwrap();
    let check = checked(reader, fixture.root.path()).await;
    assert!(faults_line(&check.findings).is_some_and(|faults| faults.contains("lease/")));
    assert_eq!(check.hash_equal, Some(true));

    let mut wrong_hash = fixture.source.clone();
    wrong_hash.facts.hash_kv.as_mut().unwrap().hash ^= 1;
    let (mut vault, number) = fixture.of("l5", &wrong_hash).await;
    let reader = vault.reader(number).await.unwrap();
    let check = checked(reader, fixture.root.path()).await;
    assert!(check.findings.is_sound() && check.hash_equal == Some(false), "{check:?}");
    let report = fixture.drill(&mut vault, number, &server).await;
    assert_eq!((level(&report), report.level), (Some(Level::L5), Some(Level::L3)), "{report}");

    let mut miscounted = fixture.source.clone();
    miscounted.facts.key_count += 1;
    let (mut vault, number) = fixture.of("count", &miscounted).await;
    let report = fixture.drill(&mut vault, number, &server).await;
    assert_eq!(level(&report), Some(Level::L5), "{report}");
    assert!(report.failure.unwrap().reason.contains("were backed up"));

    let mut silent = fixture.source.clone();
    silent.facts.hash_kv = None;
    silent.small.create(MEMBERS);
    let (mut vault, number) = fixture.of("silent", &silent).await;
    let report = fixture.drill(&mut vault, number, &server).await;
    assert!(report.passed() && report.level == Some(Level::L3), "{report}");
    assert!(report.to_string().contains("cannot verify L5"), "{report}");

    let broken = fixture.root.path().join("broken-etcd");
    let script = "#!/bin/sh\n[ \"$1\" = --version ] && echo 'etcd Version: 3.6.99' && exit 0\n\
                  echo 'out of luck' >&2\nexit 3\n";
    fs::write(&broken, script).unwrap();
    fs::set_permissions(&broken, fs::Permissions::from_mode(0o700)).unwrap();
    let (mut vault, number) = fixture.of("l6", &fixture.source).await;
    let report = fixture.drill(&mut vault, number, &broken).await;
    assert_eq!(level(&report), Some(Level::L6), "{report}");
    assert!(report.failure.unwrap().reason.contains("out of luck"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_reads_older_reports_only_if_they_may_change_its_verdict() {
    let mut fixture = Fixture::new().await;
    let (vault, snapshot) = (&mut fixture.vault, fixture.number);
    let add = async |vault: &mut Vault, passed, check: &str, has_seen_all: bool| {
        let report = proto::Report {
            snapshot,
            passed,
            checks: vec![check.to_owned()],
            finished_ms: vault.head().number.cast_signed(),
            standing_through: if has_seen_all { vault.head().number } else { 1 },
            ..proto::Report::default()
        };
        vault.report(&report).await.unwrap();
    };
    let gather = async |vault: &Vault| {
        let findings = Findings::of(vault, vault.access().clock().now_ms()).await;
        (findings.observations.len(), findings.failed.is_some())
    };
    for _ in 0..5 {
        add(vault, true, "Drill", true).await;
    }
    // A passed report has three observations.
    assert_eq!(gather(vault).await, (2 * 3, false));
    // Two drills that ran at the same time as a failed one do not repeat its failure.
    add(vault, false, "ApiServer", true).await;
    for _ in 0..2 {
        add(vault, true, "Drill", false).await;
        assert!(gather(vault).await.1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_drill_without_a_report_stays_known_after_the_next_one_has_passed() {
    let fixture = Fixture::new().await;
    let mut vault = reopen(&fixture.root.path().join("vault")).await.unwrap();
    let time_ms = vault.access().clock().now_ms() - 9;
    let summary = async |vault: &Vault| {
        let period = Period::covering(time_ms, i64::MAX, vault.access().clock().now_ms()).unwrap();
        DrillLog::read(vault, DrillLog::default())
            .await
            .unwrap()
            .audit(period, None)
            .drills_summary()
    };
    let failure = |check: &str, commit, time_ms| {
        let (check, passed) = (check.to_owned(), Some(false));
        proto::Observation { check, passed, commit, time_ms, agent: 7, ..Default::default() }
    };
    // The second has a report, and the third is no drill.
    let observations = vec![
        failure("Drill", 0, time_ms),
        failure("Drill", 2, time_ms + 1),
        failure("Round", 0, time_ms + 2),
    ];
    let mut findings = proto::Status { agent: 7, observations, ..proto::Status::default() };
    agents::write(vault.access(), &findings).await.unwrap();
    assert_eq!(summary(&vault).await, "1 failed");
    fixture.drill(&mut vault, fixture.number, &program("etcd", any_etcd())).await;
    assert!(stored_reports(&vault).await[0].is_first);
    // The fixture's snapshot is years old.
    assert_eq!(summary(&vault).await, "1 passed in part, 1 failed");
    findings.observations.clear();
    agents::write(vault.access(), &findings).await.unwrap();
    assert_eq!(summary(&vault).await, "1 passed in part, 1 failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_records_the_age_of_its_data() {
    const HOUR_MS: i64 = 3_600_000;
    let fixture = Fixture::new().await;
    let server = program("etcd", any_etcd());
    // The limit is 25 hours, unless an agent has written its schedule into the vault.
    for (hours, limit_hours, is_overdue) in
        [(24, None, false), (26, None, true), (3, Some(2), true)]
    {
        let mut source = fixture.source.clone();
        let taken_ms = fixture.vault.access().clock().now_ms() - hours * HOUR_MS;
        source.facts.taken_ms = taken_ms;
        let (mut vault, number) = fixture.of(&hours.to_string(), &source).await;
        if let Some(limit_hours) = limit_hours {
            let overdue_ms = taken_ms + limit_hours * HOUR_MS;
            let status = proto::Status { written_ms: taken_ms, overdue_ms, ..Default::default() };
            vault.write_status(&status).await.unwrap();
        }
        let report = fixture.drill(&mut vault, number, &server).await;
        assert!(report.passed(), "{report}");
        assert_eq!(report.to_string().contains("BUT the restored data is overdue"), is_overdue);
        assert_eq!(report.overdue().is_some(), is_overdue);
        let page = page(&report, &History::read(&vault).await);
        assert_eq!(page.contains("the restored data was overdue"), is_overdue, "{page}");

        let period = Period::covering(taken_ms, i64::MAX, report.finished_ms).unwrap();
        let log = DrillLog::read(&vault, DrillLog::default()).await.unwrap();
        let audit = log.audit(period, None);
        assert_eq!(audit.drills[0].result == DrillResult::Partial, is_overdue, "{audit:?}");
        let listed = &serde_json::to_value(&audit).unwrap()["drills"][0];
        assert_eq!(listed["data_age_ms"], report.started_ms - taken_ms);
        assert_eq!(listed["data_age_limit_ms"], limit_hours.unwrap_or(25) * HOUR_MS);
        assert_eq!(listed["is_data_age_estimated"], false);

        let mut earlier = fixture.request(number, &server);
        let trim_to = Some(vault.snapshots()[0].revision - 1);
        earlier.selected = earlier.selected.map(|selected| Selected { trim_to, ..selected });
        earlier.is_of_older_state = true;
        let report = Outcome::new(false).take(drill(&mut vault, &earlier).await.unwrap());
        let says_overdue = report.to_string().contains("BUT the restored data is overdue");
        assert!(report.passed() && says_overdue == is_overdue, "{report}");
    }
}
