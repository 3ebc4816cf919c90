//! A prune that does not trust the agent: floods of snapshots, and a log that expires too early.

use crate::log::{append, begin};
use crate::support::*;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::Vault;
use holdfast_vault::clock::Clock;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::prune::{Precautions, PruneOptions};
use holdfast_vault::store::faults::Clocked;
use std::sync::Arc;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;

/// A vault whose machine and store share a clock that the test moves.
struct Scene {
    inner: Inner,
    clock: Arc<ManualClock>,
    vault: Vault,
    etcd: Etcd,
}

impl Scene {
    async fn new() -> Scene {
        let clock = ManualClock::new(500_000 * HOUR_MS);
        let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
        let vault = Vault::init(over(inner.clone()), options_with(1, clock.clone())).await.unwrap();
        Scene { inner, clock, vault, etcd: Etcd::new() }
    }

    /// Takes snapshots, each after a pause, and gives their numbers.
    async fn back_up(&mut self, count: usize, pause_ms: i64) -> Vec<u64> {
        let mut numbers = Vec::new();
        for _ in 0..count {
            self.clock.forward(pause_ms);
            self.etcd.put("k", 50);
            numbers.push(small_snapshot(&mut self.vault, &self.etcd).await.number);
        }
        numbers
    }

    /// The options of a prune that expects hourly backups.
    async fn wary(&mut self, policy: RetentionPolicy) -> PruneOptions {
        self.vault.refresh().await.unwrap();
        let history = self.vault.history().await.unwrap();
        let precautions = Precautions {
            intervals: vec![Duration::from_secs(3600)],
            window_ms: Some(history.window_ms),
            forgotten: history.forgotten,
            ..Precautions::default()
        };
        PruneOptions { policy, precautions, ..prune_all_but_newest(Duration::ZERO) }
    }

    /// Whether a prune would keep all of these snapshots.
    async fn keeps(&mut self, options: &PruneOptions, numbers: &[u64]) -> bool {
        let verdicts = self.vault.plan_prune(options).await.unwrap().verdicts;
        numbers.iter().all(|number| verdicts.iter().any(|it| it.number == *number && it.is_kept()))
    }
}

#[tokio::test]
async fn repeated_floods_do_not_push_scheduled_snapshots_out() {
    let mut scene = Scene::new().await;
    let scheduled = scene.back_up(6, HOUR_MS).await;
    for _ in 0..3 {
        scene.back_up(7, 1000).await;
        assert!(!scene.keeps(&PruneOptions::new(keep_newest(5)), &scheduled[5..]).await);
        let options = scene.wary(keep_newest(5)).await;
        assert_eq!(scene.vault.prune(&options).await.unwrap().spared, [0; 0]);
        let left: Vec<u64> = scene.vault.snapshots().iter().map(|it| it.number).collect();
        assert_eq!((&left[..4], left.len()), (&scheduled[2..], 9));
    }
    read_inline(&mut scene.vault, scheduled[2]).await.unwrap();
}

#[tokio::test]
async fn a_flood_that_claims_earlier_times_does_not_take_over_the_hours() {
    let mut scene = Scene::new().await;
    let scheduled = scene.back_up(4, HOUR_MS).await;
    let clock = ManualClock::new(scene.clock.now_ms() - 100 * HOUR_MS);
    let inner: Inner = Arc::new(Clocked::new(scene.inner.clone(), clock.clone()));
    let vault = Vault::open(over(inner.clone()), options_with(2, clock.clone())).await.unwrap();
    Scene { inner, clock, vault, etcd: scene.etcd.clone() }.back_up(5, HOUR_MS).await;

    let hourly = RetentionPolicy { hourly: 4, ..keep_newest(0) };
    assert!(!scene.keeps(&PruneOptions::new(hourly.clone()), &scheduled[..1]).await);
    let options = scene.wary(hourly).await;
    assert!(scene.keeps(&options, &scheduled[..3]).await);
}

#[tokio::test]
async fn objects_that_a_commit_only_calls_deleted_are_no_orphans() {
    let mut scene = Scene::new().await;
    let numbers = scene.back_up(3, HOUR_MS).await;
    // Without the right to delete, one can prune a copy and upload its commits.
    let copy: Inner = Arc::new(Clocked::new(memory(), scene.clock.clone()));
    scene.vault.copy_to(&over(copy.clone()), CopyMode::Mirror).await.unwrap();
    let options = options_with(2, scene.clock.clone());
    let mut other = Vault::open(over(copy.clone()), options).await.unwrap();
    for _ in 0..2 {
        other.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    }
    for name in names(&copy, "/commit/").await {
        put(&scene.inner, &name, get(&copy, &name).await).await;
    }
    scene.clock.forward(8 * 24 * HOUR_MS);
    for (last, spared, bodies) in [(3, &numbers[..2], 3), (3, &numbers[..2], 3), (1, &[], 1)] {
        let options = PruneOptions { orphans: true, ..scene.wary(keep_newest(last)).await };
        assert_eq!(scene.vault.prune(&options).await.unwrap().spared, spared);
        assert_eq!(names(&scene.inner, "/body/").await.len(), bodies);
    }
}

#[tokio::test]
async fn what_an_honest_agent_forgets_is_not_spared() {
    let mut scene = Scene::new().await;
    let policy = RetentionPolicy { hourly: 3, daily: 2, ..keep_newest(2) };
    let mut swept = 0;
    for _ in 0..8 {
        scene.back_up(5, HOUR_MS).await;
        scene.vault.prune(&PruneOptions::new(policy.clone())).await.unwrap();
        let options = scene.wary(policy.clone()).await;
        let report = scene.vault.prune(&options).await.unwrap();
        assert_eq!((report.spared, report.forgotten), (vec![], vec![]));
        swept += report.swept;
    }
    assert!(swept > 30, "{swept}");
}

#[tokio::test]
async fn log_objects_that_expired_under_a_shortened_window_stay_for_the_longer_one() {
    let mut scene = Scene::new().await;
    scene.back_up(1, HOUR_MS).await;
    // Its window is 240 hours.
    let mut writer = begin(&mut scene.vault, 1).await.unwrap();
    for revision in 2..=5 {
        scene.back_up(1, HOUR_MS).await;
        append(&scene.vault, &mut writer, &scene.etcd, revision).await.unwrap();
    }
    scene.back_up(2, HOUR_MS).await;
    let weak = PruneOptions { log_window_ms: Some(1), ..PruneOptions::new(keep_newest(9)) };
    let expired = scene.vault.prune(&weak).await.unwrap().expired;
    assert!(expired >= 3);
    for (hours, left) in [(0, 4), (200, 4), (50, 4 - expired)] {
        scene.clock.forward(hours * HOUR_MS);
        let options = scene.wary(keep_newest(9)).await;
        scene.vault.prune(&options).await.unwrap();
        assert_eq!(names(&scene.inner, "/log/").await.len(), left, "{hours}");
    }
}
