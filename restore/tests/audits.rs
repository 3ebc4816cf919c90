//! For how long reports of drills are kept, and what they say of each day. Time is simulated.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use holdfast_policies::retention::RetentionPolicy;
use holdfast_restore::drill::{Audit, DrillLog, Period, PeriodError, page_of_period};
use holdfast_restore::readiness::Findings;
use holdfast_vault::check::{CheckOptions, Level};
use holdfast_vault::clock::Clock;
use holdfast_vault::copy::{CopyMode, newest_may_need};
use holdfast_vault::proto::{ObjectKind, Report, Step};
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::store::faults::{Clocked, Faulty};
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};
use object_store::memory::InMemory;

use crate::sources::{FileSource, options_of_vault, store};

const DAY_MS: i64 = 86_400_000;
/// 2025-01-01 04:30 UTC.
const START_MS: i64 = 1_735_705_800_000;

/// What a report records of data with this age, under a limit of one day.
fn aged(age_ms: i64) -> Vec<Step> {
    let entry =
        |name: &str, milliseconds| Step { name: name.into(), milliseconds, ..Step::default() };
    vec![entry("data age", age_ms), entry("data age limit", DAY_MS)]
}

#[derive(Debug, Default)]
struct Days(AtomicI64);

impl Days {
    fn add(&self, days: i64) {
        self.0.fetch_add(days, Ordering::Relaxed);
    }
}

impl Clock for Days {
    fn now_ms(&self) -> i64 {
        START_MS + self.0.load(Ordering::Relaxed) * DAY_MS
    }

    fn boot_ms(&self) -> i64 {
        1
    }
}

struct Site {
    vault: Vault,
    requests: Arc<Faulty>,
    clock: Arc<Days>,
    store_clock: Arc<Days>,
}

impl Site {
    async fn new() -> Site {
        let (clock, store_clock) = (Arc::new(Days::default()), Arc::new(Days::default()));
        let objects = Clocked::new(Arc::new(InMemory::new()), store_clock.clone());
        let requests = Arc::new(Faulty::new(Arc::new(objects)));
        let place = Store::with_backend(requests.clone(), "memory", StoreOptions::default());
        let name = Some("prod-eu".to_owned());
        let options = VaultOptions { clock: clock.clone(), name, ..options_of_vault() };
        let mut vault = Vault::init(place, options).await.unwrap();
        store(&mut vault, &FileSource::of_revision(2)).await;
        Site { vault, requests, clock, store_clock }
    }

    fn wait(&self, days: i64) {
        self.clock.add(days);
        self.store_clock.add(days);
    }

    async fn drill(&mut self, change: impl FnOnce(&mut Report)) {
        let mut report = Report {
            snapshot: self.vault.snapshots().last().unwrap().number,
            finished_ms: self.clock.now_ms(),
            passed: true,
            level: 6,
            recovery_ms: 1_400,
            steps: aged(60_000),
            standing_through: self.vault.head().number,
            is_first: self.kept() == 0,
            ..Report::default()
        };
        change(&mut report);
        self.vault.report(&report).await.unwrap();
    }

    async fn drill_daily(&mut self, days: usize) {
        for _ in 0..days {
            self.drill(|_| ()).await;
            self.wait(1);
        }
    }

    fn kept(&self) -> usize {
        self.vault.chain().reports().len()
    }

    async fn lose_report(&self, index: usize) -> String {
        let (_, id) = self.vault.chain().reports().into_keys().nth(index).unwrap();
        let name = self.vault.access().names().object(ObjectKind::Report, id);
        self.vault.store().delete(&name).await.unwrap();
        name
    }

    /// From the day before the vault was created.
    async fn audit(&self) -> Audit {
        self.audit_within(None).await
    }

    async fn audit_within(&self, max_age: Option<Duration>) -> Audit {
        let period = Period::covering(START_MS - DAY_MS, i64::MAX, self.clock.now_ms()).unwrap();
        DrillLog::read(&self.vault, DrillLog::default()).await.unwrap().audit(period, max_age)
    }

    async fn signs(&self) -> String {
        self.audit().await.days.iter().map(|day| day.result.sign()).collect()
    }

    async fn open(&self, store: &Store) -> Vault {
        let options = VaultOptions { clock: self.clock.clone(), ..options_of_vault() };
        Vault::open(store.clone(), options).await.unwrap()
    }

    /// Those of `status` after a drill that has passed, and after one that has failed.
    async fn requests_of_status(&mut self) -> Vec<u64> {
        let mut counts = Vec::new();
        for passed in [true, false] {
            self.drill(|report| (report.passed, report.level) = (passed, 5)).await;
            let (vault, before) = (self.open(self.vault.store()).await, self.requests.calls());
            let findings = Findings::of(&vault, self.clock.now_ms()).await;
            assert_eq!(findings.failed.is_none(), passed);
            counts.push(self.requests.calls() - before);
        }
        counts
    }
}

#[tokio::test]
async fn reports_stay_for_400_days_and_status_makes_no_more_requests() {
    let mut site = Site::new().await;
    site.drill_daily(64).await;
    assert_eq!(site.signs().await, format!("·{}…", "✓".repeat(64)));
    let few = site.requests_of_status().await;
    assert_eq!(few[1] - few[0], 63, "{few:?}");
    site.drill_daily(341).await;
    let audit = site.audit().await;
    assert!(audit.days_summary().starts_with("400 passed, 1 failed, 4 unknown"), "{audit:?}");
    assert!(audit.notes[0].starts_with("Reports up to 2025-01-04 may have been removed"));
    assert_eq!(site.requests_of_status().await, few);

    // Only the loss of a recent report holds up a replica.
    for (index, is_needed) in [(1, false), (400, true)] {
        let lost = [site.lose_report(index).await];
        assert_eq!(newest_may_need(site.vault.chain(), &lost).await, is_needed);
    }
    let kept = site.kept();
    site.drill_daily(4).await;
    assert_eq!(site.kept(), kept + 1, "a lost report expires too");
}

#[tokio::test]
async fn one_wrong_clock_removes_no_report_and_two_remove_few() {
    let mut site = Site::new().await;
    site.drill_daily(66).await;
    for (own, of_store, kept) in
        [(999, 0, 67), (-999, 999, 68), (999, 0, 67), (0, 0, 66), (0, 0, 65), (0, 0, 65)]
    {
        site.clock.add(own);
        site.store_clock.add(of_store);
        site.drill(|_| ()).await;
        assert_eq!(site.kept(), kept);
    }
}

#[tokio::test]
async fn reports_outlive_their_snapshot_and_reach_a_replica() {
    let mut site = Site::new().await;
    site.drill_daily(70).await;
    site.vault.rotate_index_key().await.unwrap();
    let newest = store(&mut site.vault, &FileSource::of_revision(3)).await;
    // Retention keeps the newest snapshot that was drilled.
    site.drill_daily(1).await;
    site.vault.pin(newest, "it removes no report", 0).await.unwrap();
    let (last, hourly, daily, weekly, monthly) = (1, 0, 0, 0, 0);
    let policy = RetentionPolicy { last, hourly, daily, weekly, monthly, ..Default::default() };
    let options = PruneOptions { orphans: true, ..PruneOptions::new(policy) };
    for _ in 0..4 {
        site.wait(30);
        site.vault.prune(&options).await.unwrap();
    }
    assert_eq!(site.vault.snapshots().len(), 1);
    let replica = Store::with_backend(Arc::new(InMemory::new()), "copy", StoreOptions::default());
    site.vault.copy_to(&replica, CopyMode::Mirror).await.unwrap();
    site.vault = site.open(&replica).await;
    let all = CheckOptions { level: Level::L2, snapshots: [].into() };
    assert_eq!(site.vault.check(&all).await.unwrap().findings, []);
    assert_eq!(site.audit().await.drills_summary(), "71 passed");
}

#[tokio::test]
async fn a_day_has_passed_only_if_all_of_its_drills_are_known_and_have() {
    let mut site = Site::new().await;
    site.drill_daily(4).await;
    site.drill(|report| (report.passed, report.failure) = (false, "<b>/a/key".into())).await;
    site.drill_daily(1).await;
    site.wait(2);
    site.drill(|report| report.checks = vec!["Drill".into()]).await;
    site.drill_daily(2).await;
    assert_eq!(site.signs().await, "·✓✓✓✓✕––▲✓…");
    let audit = site.audit().await;
    assert_eq!(audit.gaps()[1].period.to_string(), "2025-01-06 to 2025-01-07");
    let page = page_of_period(&audit);
    for part in ["drills of prod-eu", "on 5 of 9 days, and FAILED on 1", "&#60;b&#62;/a/key"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let marks = ["dot", "triangle", "cross"].map(|mark| format!("class=\"{mark}\""));
    assert_eq!(marks.map(|mark| page.matches(&mark).count()), [7, 1, 1]);
    assert!(!format!("{:?}", audit.without_names()).contains("/a/key"));

    site.lose_report(1).await;
    assert_eq!(site.signs().await, "·???✓✕––▲✓…");
    site.drill(|report| report.finished_ms = i64::MAX).await;
    assert_eq!(site.signs().await, "·???✓✕––▲??");
    assert_eq!(site.audit().await.notes.len(), 2);
}

#[tokio::test]
async fn a_day_with_overdue_data_is_not_proven() {
    let mut site = Site::new().await;
    for age_ms in [DAY_MS, DAY_MS + 1, 39 * DAY_MS] {
        site.drill(|report| report.steps = aged(age_ms)).await;
        site.wait(1);
    }
    // A drill of an older state records no limit.
    site.drill(|report| {
        report.is_of_older_state = true;
        report.steps = aged(90 * DAY_MS)[..1].to_vec();
    })
    .await;
    assert_eq!(site.signs().await, "·✓▲▲✓");
    let audit = site.audit().await;
    assert_eq!(audit.age_summary().unwrap(), "oldest 39d 0h, overdue in 2 drills");
    let page = page_of_period(&audit);
    for part in ["proven on 2 of 4 days", "On 2 days, a drill restored data", ">39d 0h<"] {
        assert!(page.contains(part), "{part}: {page}");
    }

    let json = serde_json::to_value(&audit).unwrap();
    let oldest = &json["drills"][2];
    assert!(oldest["data_age_ms"] == 39 * DAY_MS && oldest["is_data_overdue"] == true, "{oldest}");

    let weekly = site.audit_within(Some(Duration::from_secs(8 * 86_400))).await;
    assert_eq!(weekly.drills_summary(), "3 passed, 1 passed in part");
}

#[tokio::test]
async fn reports_without_an_age_are_judged_by_the_time_of_their_snapshot() {
    let mut site = Site::new().await;
    let mut source = FileSource::of_revision(3);
    source.facts.taken_ms = START_MS;
    store(&mut site.vault, &source).await;
    for _ in 0..3 {
        site.drill(|report| report.steps.clear()).await;
        site.wait(1);
    }
    assert_eq!(site.signs().await, "·✓✓▲…");
    assert_eq!(site.audit().await.age_summary().unwrap(), "oldest about 2d 0h, overdue in 1 drill");
}

#[test]
fn a_period_has_whole_days_and_none_in_the_future() {
    let midnight = START_MS - START_MS % DAY_MS;
    let period = |since, until| Period::covering(since, until, START_MS).map(|it| it.to_string());
    assert_eq!(period(midnight - DAY_MS, midnight).unwrap(), "2024-12-31");
    assert_eq!(period(midnight - 1, i64::MAX).unwrap(), "2024-12-31 to 2025-01-01");
    assert!(matches!(period(midnight, i64::MIN), Err(PeriodError::Empty(_))));
    assert!(matches!(period(i64::MAX, i64::MAX), Err(PeriodError::Future(_))));
    assert_eq!(period(i64::MIN, midnight), Err(PeriodError::TooLong));
}
