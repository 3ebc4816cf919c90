//! Tests of the daemon: backups by schedule, SIGTERM at different moments, the lock, the pages.

use crate::support::fake::{Fake, Fault};
use crate::support::{Site, database, eventually, free_port, page, parts};
use holdfast_agent::config::DrillConfig;
use holdfast_agent::context::Context;
use holdfast_agent::daemon::cycle::Job;
use holdfast_agent::daemon::drill::Drill;
use holdfast_agent::daemon::jobs::Worker;
use holdfast_agent::daemon::run::{AgentError, Parts, RunEnd, daemon, once};
use holdfast_agent::report::state::{AgentState, Lock, StateError};
use holdfast_policies::outcome::Noted;
use holdfast_restore::drill::DrillReport;
use holdfast_restore::select::Selected;
use holdfast_vault::Vault;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

#[tokio::test(flavor = "multi_thread")]
async fn the_daemon_runs_a_backup_serves_its_pages_and_stops_on_sigterm() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let address = free_port();
    let config = site.config(&url, &format!("listen: {address}\n"));
    let (terminate, signals) = mpsc::channel(1);
    let running = tokio::spawn(daemon(config.clone(), parts(), signals));
    let state = site.path("state");
    eventually("the first backup", || {
        AgentState::load(&state).is_ok_and(|state| state.last_backup_ms > 0)
    })
    .await;
    let metrics = page(address, "/metrics").await;
    assert!(metrics.contains("holdfast_jobs_completed_total{job=\"round\"} 1"), "{metrics}");
    assert!(metrics.contains("holdfast_store_reachable 1"));
    // The fake member's hash differs, which is an alarm, so the page is not "ok".
    let health = page(address, "/healthz").await;
    assert!(health.contains("503") && health.contains("HashKV"), "{health}");
    assert!(page(address, "/livez").await.contains("200"));

    let (_second, signals) = mpsc::channel(1);
    let mut other = config;
    other.listen = None;
    let refused = daemon(other, parts(), signals).await.unwrap_err();
    assert!(matches!(refused, AgentError::State(StateError::Locked { .. })), "{refused}");

    terminate.send(()).await.unwrap();
    assert_eq!(running.await.unwrap().unwrap(), RunEnd::Stopped);
    assert_eq!(site.open().await.snapshots().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_once_asks_a_running_agent_for_the_backup() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let config = site.config(&url, "retention: {last: 9}\n");
    let (terminate, signals) = mpsc::channel(1);
    let running = tokio::spawn(daemon(config.clone(), parts(), signals));
    let state = site.path("state");
    let state_file = || AgentState::load(&state).unwrap_or_default();
    eventually("the first backup", || state_file().last_backup_ms > 0).await;
    let first = state_file().last_backup_ms;

    let (_second, signals) = mpsc::channel(1);
    let RunEnd::Backup(backup) = once(config.clone(), parts(), signals).await.unwrap() else {
        panic!("the running agent does the round")
    };
    assert!(backup.stored && backup.entry.revision > 0 && backup.endpoint == url, "{backup:?}");
    assert!(backup.alarms[0].text.contains("HashKV"), "the fake's hash differs: {backup:?}");
    eventually("its state", || state_file().last_backup_ms > first).await;

    let mut other = config.clone();
    other.vault.url = "s3://another/vault".to_owned();
    let (_third, signals) = mpsc::channel(1);
    let refused = once(other, parts(), signals).await.unwrap_err().to_string();
    for words in ["s3://another/vault", site.url().as_str(), "holdfast agent --reload"] {
        assert!(refused.contains(words), "{words}: {refused}");
    }

    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
    assert!(!state.join("agent.sock").exists(), "the socket is removed with its agent");
    assert_eq!(site.open().await.snapshots().len(), 2);
}

struct Panicking;

#[async_trait::async_trait(?Send)]
impl Drill for Panicking {
    async fn prove(
        &self,
        _: &mut Vault,
        _: Noted<Selected>,
        _: bool,
        _: &DrillConfig,
    ) -> Result<DrillReport, String> {
        panic!("the drill of this test");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_that_panics_has_failed() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let (terminate, signals) = mpsc::channel(1);
    let parts = Parts { drill: Arc::new(Panicking), ..parts() };
    let running = tokio::spawn(daemon(site.config(&url, "drill: {}\n"), parts, signals));
    let failure = || AgentState::load(&site.path("state")).ok()?.drill_failure;
    eventually("the failure", || failure().is_some_and(|it| it.reason.contains("panicked"))).await;
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
}

/// An agent of an earlier version holds the lock and accepts no requests.
#[tokio::test(flavor = "multi_thread")]
async fn agent_once_names_the_lock_holder_that_accepts_no_requests() {
    let site = Site::new().await;
    let _lock = Lock::take(&site.path("state")).unwrap();
    let (_terminate, signals) = mpsc::channel(1);
    let refused = once(site.config("http://127.0.0.1:1", ""), parts(), signals).await.unwrap_err();
    assert!(matches!(refused, AgentError::State(StateError::Locked { .. })), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_prune_after_a_stored_snapshot_is_a_warning() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    // A prune reads the store's clock from an object that it writes; here it cannot write it.
    let cluster = site.open().await.access().cluster();
    let hint = site.path(&format!("vault/c/{cluster}/hint"));
    let _ = std::fs::remove_file(&hint);
    std::fs::create_dir_all(hint.join("in the way")).unwrap();
    let (_terminate, signals) = mpsc::channel(1);
    let RunEnd::Backup(report) = once(site.config(&url, ""), parts(), signals).await.unwrap()
    else {
        panic!("one round was asked for")
    };
    assert!(report.stored);
    assert!(report.warnings[0].starts_with("the last prune failed: "), "{:?}", report.warnings);
    let state = AgentState::load(&site.path("state")).unwrap();
    assert_eq!(
        state.problems.warnings(),
        report.warnings[..1],
        "the warning is in the state file, too"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_of_the_last_process_survive_a_restart() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let state = site.path("state");
    let (_once, signals) = mpsc::channel(1);
    once(site.config(&url, ""), parts(), signals).await.unwrap();
    let before = AgentState::load(&state).unwrap();
    let address = free_port();
    let (terminate, signals) = mpsc::channel(1);
    let running =
        tokio::spawn(daemon(site.config(&url, &format!("listen: {address}\n")), parts(), signals));
    let mut metrics = String::new();
    while metrics.is_empty() {
        metrics = page(address, "/metrics").await;
    }
    let value = |name: &str| -> Option<f64> {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        line.parse().ok()
    };
    for name in ["records", "live_bytes", "number", "revision"] {
        let name = format!("holdfast_snapshot_{name}");
        assert!(value(&name).is_some_and(|value| value > 0.0), "{name} in\n{metrics}");
    }
    assert_eq!(value("holdfast_store_reachable"), Some(1.0));
    assert_eq!(value("holdfast_snapshots"), Some(1.0));
    let taken = value("holdfast_recovery_point_timestamp_seconds").unwrap();
    assert_eq!((taken * 1e3).round(), before.snapshot.unwrap().taken_ms as f64);
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_agents_status_is_written_into_the_vault() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::None).await;
    fake.has_hash.store(false, Ordering::SeqCst);
    let (_once, signals) = mpsc::channel(1);
    once(site.config(&url, ""), parts(), signals).await.unwrap();
    let status = site.open().await.read_status().await.known().cloned().unwrap();
    assert_eq!((status.next_run_ms, status.problems.len()), (0, 0), "{status:?}");
    assert!(status.last_backup.as_ref().unwrap().completed, "{status:?}");

    // The daemon also writes its schedule. Its backup finds a wrong hash.
    fake.has_hash.store(true, Ordering::SeqCst);
    let state = site.path("state");
    let mut old = AgentState::load(&state).unwrap();
    (old.last_backup_ms, old.last_whole_ms) = (1, 1);
    old.save(&state).unwrap();
    let (terminate, signals) = mpsc::channel(1);
    let running = tokio::spawn(daemon(site.config(&url, ""), parts(), signals));
    let vault = site.open().await;
    let end = Instant::now() + Duration::from_secs(90);
    let (status, since_ms) = loop {
        let status = vault.read_status().await.known().cloned().unwrap();
        // While a slow backup runs, the status already has a problem: the last one is too old.
        let wrong_hash = status.problems.iter().find(|problem| problem.text.contains("HashKV"));
        if let Some(since_ms) = wrong_hash.map(|problem| problem.since_ms) {
            break (status, since_ms);
        }
        assert!(Instant::now() < end, "{status:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(
        status.next_run_ms > status.written_ms && status.overdue_ms > status.next_run_ms,
        "{status:?}"
    );
    assert!(since_ms > 0);
    assert!(status.head_number > 0 && status.head_sha256.len() == 32);
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_stops_a_stalled_backup_after_the_grace_period() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::Stall).await;
    let mut config = site.config(&url, "shutdownGrace: 1s\n");
    config.etcd.stall_timeout = Duration::from_secs(600);
    let (terminate, signals) = mpsc::channel(1);
    let running = tokio::spawn(daemon(config, parts(), signals));
    eventually("the stream", || fake.streams.load(Ordering::SeqCst) > 0).await;
    let asked = Instant::now();
    terminate.send(()).await.unwrap();
    assert_eq!(running.await.unwrap().unwrap(), RunEnd::Stopped);
    let took = asked.elapsed();
    assert!(took >= Duration::from_millis(900) && took < Duration::from_secs(8), "{took:?}");
    assert_eq!(site.open().await.snapshots().len(), 0);
    let state = AgentState::load(&site.path("state")).unwrap();
    assert_eq!(
        (state.last_backup_ms, state.failures),
        (0, 0),
        "a stopped round does not count as a failure"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_store_is_tried_again_and_shown_in_the_metrics() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::None).await;
    std::fs::rename(site.path("vault"), site.path("elsewhere")).unwrap();
    let address = free_port();
    let more = format!("listen: {address}\nschedule: {{retryAfter: 1s, longestRetry: 2s}}\n");
    let (terminate, signals) = mpsc::channel(1);
    let running = tokio::spawn(daemon(site.config(&url, &more), parts(), signals));
    let state = site.path("state");
    eventually("two failures", || AgentState::load(&state).is_ok_and(|state| state.failures >= 2))
        .await;
    let metrics = page(address, "/metrics").await;
    assert!(metrics.contains("holdfast_store_reachable 0"), "{metrics}");
    assert!(metrics.contains("holdfast_jobs_failed_total{job=\"round\""), "{metrics}");
    assert_eq!(fake.streams.load(Ordering::SeqCst), 0, "etcd was not asked for a stream");
    std::fs::rename(site.path("elsewhere"), site.path("vault")).unwrap();
    eventually("a round", || AgentState::load(&state).is_ok_and(|state| state.failures == 0)).await;
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
    assert_eq!(site.open().await.snapshots().len(), 1);
}

/// Without this order, a reader that waits for the count of backups can see the alarms and the
/// health of the backup before.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_counted_after_its_results_are_published() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    std::fs::create_dir(site.path("state")).unwrap();
    let (config, state) = (Arc::new(site.config(&url, "")), AgentState::default());
    let context = Context::new(config, parts().env, state);
    let (metrics, shared) = (context.metrics.clone(), context.shared.clone());
    let watching = std::thread::spawn(move || {
        let end = Instant::now() + Duration::from_secs(90);
        while metrics.completed.with_label_values(&["round"]).get() == 0 {
            assert!(Instant::now() < end, "it is never counted");
            std::hint::spin_loop();
        }
        // The fake's hash differs.
        (metrics.snapshots.get(), shared.lock().state.problems.alarms().count())
    });
    assert_eq!(
        Worker::new(context, parts().drill, Arc::default()).run(Job::Backup).await.error,
        None
    );
    assert_eq!(watching.join().unwrap(), (1, 1));
}
