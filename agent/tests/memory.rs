//! Tests of what an agent remembers over a restart: a failed drill, and damage that was reported to
//! it.

use crate::support::fake::{Fake, Fault};
use crate::support::{Site, database, eventually, free_port, page, parts};
use holdfast_agent::config::DrillConfig;
use holdfast_agent::context::Context;
use holdfast_agent::daemon::cycle::Job;
use holdfast_agent::daemon::drill::Drill;
use holdfast_agent::daemon::jobs::Worker;
use holdfast_agent::daemon::run::{AgentError, Parts, RunEnd, daemon, once};
use holdfast_agent::daemon::socket::notify_of_findings;
use holdfast_agent::report::shared::Shared;
use holdfast_agent::report::state::{AgentState, DrillFailure};
use holdfast_agent::vaults::damage::DamagedObject;
use holdfast_policies::outcome::Noted;
use holdfast_restore::drill::{DrillReport, Failure, Level, Recorded};
use holdfast_restore::select::Selected;
use holdfast_vault::format::ObjectId;
use holdfast_vault::proto::Report;
use holdfast_vault::vault::Vault;
use jiff::Timestamp;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const DRILL: &str = "drill: {schedule: '@weekly', serverBinary: etcd, directory: drills}\n";

/// A drill that passes or fails as the test wants.
#[derive(Default)]
struct FakeDrill(AtomicBool);

#[async_trait::async_trait(?Send)]
impl Drill for FakeDrill {
    async fn prove(
        &self,
        _: &mut Vault,
        selected: Noted<Selected>,
        _: bool,
        _: &DrillConfig,
    ) -> Result<DrillReport, String> {
        let passes = self.0.load(Ordering::Relaxed);
        let failure = Failure { level: Level::L5, reason: "HashKV differs".to_owned() };
        Ok(DrillReport {
            file: None,
            id: String::new(),
            snapshot: selected.peek().number,
            revision: 0,
            started_ms: 1,
            finished_ms: 2,
            level: passes.then_some(Level::L6),
            failure: (!passes).then_some(failure),
            steps: Vec::new(),
            recovery_ms: None,
            server: String::new(),
            records: 0,
            size_bytes: 0,
            sampled: 0,
            host: String::new(),
            opened_by: Vec::new(),
            control_plane: None,
            kubernetes: None,
            notes: Vec::new(),
            lacks_checksum: false,
            recorded: Recorded::No,
        })
    }
}

/// A drill that tells which state a kill at its beginning would leave.
struct Observer(std::path::PathBuf, mpsc::Sender<AgentState>);

#[async_trait::async_trait(?Send)]
impl Drill for Observer {
    async fn prove(
        &self,
        _: &mut Vault,
        _: Noted<Selected>,
        _: bool,
        _: &DrillConfig,
    ) -> Result<DrillReport, String> {
        self.1.send(AgentState::load(&self.0).unwrap()).await.unwrap();
        std::future::pending().await
    }
}

/// The page, as soon as the agent serves it.
async fn served(address: SocketAddr, path: &str) -> String {
    let end = Instant::now() + Duration::from_secs(90);
    loop {
        let page = page(address, path).await;
        if !page.is_empty() {
            return page;
        }
        assert!(Instant::now() < end, "the agent serves no pages");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn worker(site: &Site, url: &str, drill: Arc<FakeDrill>) -> (Worker, Arc<Shared>) {
    let config = Arc::new(site.config(url, DRILL));
    let state = AgentState::load(&config.state_directory).unwrap();
    let context = Context::new(config, parts().env, state);
    let shared = context.shared.clone();
    (Worker::new(context, drill, Arc::default()), shared)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_drill_is_remembered_until_one_passes() {
    let (site, drill) = (Site::new().await, Arc::new(FakeDrill::default()));
    let (_, url) = Fake::start(database(), Fault::None).await;
    std::fs::create_dir(site.path("state")).unwrap();
    let (mut first, shared) = worker(&site, &url, drill.clone());
    for job in [Job::Backup, Job::Drill] {
        first.run(job).await;
    }
    let now = Timestamp::now();
    let mut history = shared.lock().state.run_history();
    (history.last_backup, history.last_drill) = (Some(now), Some(now));
    shared.lock().state.set_run_history(&history);
    shared.lock().save(&site.path("state")).unwrap();

    // A new process whose next drill is a week away. Without the remembered failure, its `/healthz`
    // would be green until then.
    let address = free_port();
    let (terminate, signals) = mpsc::channel(1);
    let config = site.config(&url, &format!("listen: {address}\n{DRILL}"));
    let parts = Parts { drill: drill.clone(), ..parts() };
    let running = tokio::spawn(daemon(config, parts, signals));
    let metrics = served(address, "/metrics").await;
    assert!(metrics.contains("holdfast_drill_passed 0\n"), "{metrics}");
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
    let (mut second, shared) = worker(&site, &url, drill.clone());
    let failure = shared.lock().state.drill_failure.as_ref().unwrap().to_string();
    assert_eq!(
        failure,
        "snapshot 2 at L5: HashKV differs (L5 is the check \"data equals etcd's\")"
    );
    let known = shared.lock().state.drill_failure.clone().unwrap();
    assert!(known.at_ms >= now.as_millisecond() - 60_000, "{known:?}");
    assert_eq!((known.snapshot, known.level.as_str()), (2, "L5"));

    drill.0.store(true, Ordering::Relaxed);
    second.run(Job::Drill).await;
    assert_eq!(shared.lock().state.drill_failure, None::<DrillFailure>);
    let backups = site.config(&url, DRILL).backup_schedule();
    let health = shared.lock().health().evaluate(&backups, Timestamp::now());
    assert!(!health.page().contains("drill failed"), "{health:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_alarm_of_a_backup_is_on_disk_before_the_next_job_begins() {
    // The fake member's hash differs, which is an alarm.
    let (site, (_, url)) = (Site::new().await, Fake::start(database(), Fault::None).await);
    let ((terminate, signals), (sender, mut seen)) = (mpsc::channel(1), mpsc::channel(1));
    let parts = Parts { drill: Arc::new(Observer(site.path("state"), sender)), ..parts() };
    let running = tokio::spawn(daemon(site.config(&url, DRILL), parts, signals));
    let during = seen.recv().await.unwrap();
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
    assert!(
        during.problems.alarms().count() > 0 && during.run_history().last_backup.is_some(),
        "{during:?}"
    );
}

/// A daemon whose first drill failed, and the address of its pages.
async fn after_a_failed_drill(site: &Site, url: &str, drill: &Arc<FakeDrill>) -> Running {
    let address = free_port();
    let (terminate, signals) = mpsc::channel(1);
    let config = site.config(url, &format!("listen: {address}\n{DRILL}"));
    let parts = Parts { drill: drill.clone(), ..parts() };
    let running = tokio::spawn(daemon(config, parts, signals));
    let state = site.path("state");
    eventually("a failed drill", || {
        AgentState::load(&state).is_ok_and(|state| state.drill_failure.is_some())
    })
    .await;
    Running { address, terminate, running }
}

struct Running {
    address: SocketAddr,
    terminate: mpsc::Sender<()>,
    running: tokio::task::JoinHandle<Result<RunEnd, AgentError>>,
}

impl Running {
    async fn end(self) {
        self.terminate.send(()).await.unwrap();
        self.running.await.unwrap().unwrap();
    }

    /// Waits until `/healthz` no longer shows a failed drill.
    async fn until_proven(&self) {
        let end = Instant::now() + Duration::from_secs(90);
        while served(self.address, "/healthz").await.contains("drill failed") {
            assert!(Instant::now() < end, "the page still shows the failed drill");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_drill_is_repeated_after_a_restart() {
    let (site, drill) = (Site::new().await, Arc::new(FakeDrill::default()));
    let (_, url) = Fake::start(database(), Fault::None).await;
    let agent = after_a_failed_drill(&site, &url, &drill).await;
    let health = served(agent.address, "/healthz").await;
    // The fake member's hash differs, which is an alarm. Both problems must be on the page.
    assert!(health.contains("not ok: alarm: ") && health.contains("\nalso: the last drill failed"));
    agent.end().await;
    // The cause is corrected. By the schedule, the next drill is a week away.
    drill.0.store(true, Ordering::Relaxed);
    let address = free_port();
    let (terminate, signals) = mpsc::channel(1);
    let config = site.config(&url, &format!("listen: {address}\n{DRILL}"));
    let parts = Parts { drill: drill.clone(), ..parts() };
    let running = tokio::spawn(daemon(config, parts, signals));
    let agent = Running { address, terminate, running };
    agent.until_proven().await;
    agent.end().await;
    assert_eq!(AgentState::load(&site.path("state")).unwrap().drill_failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_passed_manual_drill_clears_the_failure_of_a_running_agent() {
    let (site, drill) = (Site::new().await, Arc::new(FakeDrill::default()));
    let (_, url) = Fake::start(database(), Fault::None).await;
    let agent = after_a_failed_drill(&site, &url, &drill).await;
    let mut vault = site.open().await;
    let snapshot = vault.snapshots().last().unwrap().number;
    let finished_ms = Timestamp::now().as_millisecond();
    let report = Report { snapshot, finished_ms, level: 6, passed: true, ..Report::default() };
    vault.report(&report).await.unwrap();
    notify_of_findings(&site.path("state")).await;
    agent.until_proven().await;
    let metrics = served(agent.address, "/metrics").await;
    assert!(metrics.contains("holdfast_proven_level 6\n"), "{metrics}");
    assert!(metrics.contains("holdfast_drill_passed 1\n"), "{metrics}");
    agent.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_drill_is_forgotten_when_no_drill_is_configured() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let failure = DrillFailure { reason: "no etcd".to_owned(), ..DrillFailure::default() };
    assert_eq!(failure.to_string(), "it could not be done: no etcd");
    let state = AgentState { drill_failure: Some(failure), ..AgentState::default() };
    std::fs::create_dir(site.path("state")).unwrap();
    for (more, stays) in [(DRILL, true), ("", false)] {
        state.save(&site.path("state")).unwrap();
        let (_terminate, signals) = mpsc::channel(1);
        once(site.config(&url, more), parts(), signals).await.unwrap();
        let after = AgentState::load(&site.path("state")).unwrap();
        assert_eq!(after.drill_failure.is_some(), stays);
    }
}

/// Without this, killing the backup that has taken the note would lose it, and later snapshots
/// would keep using the damaged object.
#[tokio::test(flavor = "multi_thread")]
async fn the_findings_of_a_check_survive_a_stopped_backup() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::Stall).await;
    let found = DamagedObject::new(
        ObjectId::from_bytes(&[7; 16]).unwrap(),
        "it is rotten",
        Default::default(),
    );
    std::fs::create_dir(site.path("state")).unwrap();
    holdfast_agent::report::notes::leave_note(&site.path("state"), std::slice::from_ref(&found))
        .unwrap();
    let mut config = site.config(&url, "");
    config.etcd.stall_timeout = Duration::from_secs(600);
    let (terminate, signals) = mpsc::channel(1);
    let watched = async {
        eventually("the stream", || fake.streams.load(Ordering::SeqCst) > 0).await;
        // The state is on disk at this moment, so it would also survive SIGKILL.
        let state = AgentState::load(&site.path("state")).unwrap();
        assert_eq!(state.damaged, std::slice::from_ref(&found));
        assert_eq!((state.last_backup_ms, state.failures), (0, 0), "nothing else was remembered");
        terminate.send(()).await.unwrap();
    };
    let (left, ()) = tokio::join!(once(config, parts(), signals), watched);
    let left = left.unwrap_err();
    assert!(matches!(left, AgentError::Interrupted(Job::Backup)), "{left}");
    assert_eq!(AgentState::load(&site.path("state")).unwrap().damaged, [found]);
    let files = crate::support::files(&site.path("state"));
    assert!(!files.iter().any(|path| path.to_string_lossy().contains("damaged")), "{files:?}");
}
