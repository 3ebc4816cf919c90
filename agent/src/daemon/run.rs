//! Runs the agent: one backup, or the daemon until SIGTERM.

use super::jobs::{BackupRequest, Worker};
use crate::config::{CareConfig, Config, machine};
use crate::context::Context;
use crate::daemon::cycle::{Cycle, Ending, Job, Settings};
use crate::daemon::drill::{Drill, SandboxDrill};
use crate::daemon::main_loop::{AgentPages, Daemon, Signals};
use crate::daemon::reload::{self, Accepted, Reload};
use crate::daemon::socket::{self, Answer, AskError, Request};
use crate::env::{ConnectKms, Env};
use crate::etcd::survey;
use crate::report::hooks;
use crate::report::http::{self, ListenError};
use crate::report::problems::Kind;
use crate::report::shared::StateGuard;
use crate::report::state::{AgentState, Lock, RunHistory, StateError};
use crate::report::status::Plan;
use crate::snapshot::BackupReport;
use crate::stores::{files, findings, locks, replica};
use crate::vaults;
use holdfast_policies::health;
use holdfast_policies::outcome::Failure;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// How long threads may take to end with the process.
const SHUTDOWN: Duration = Duration::from_secs(3);
/// How long a single backup waits for the agent of `holdfast run`.
const AGENT_START_TIMEOUT: Duration = Duration::from_secs(10);

/// How the agent runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// By schedule, until SIGTERM.
    Daemon,
    /// One backup now, and the prune that follows it. If an agent runs already, it does the backup.
    Once,
    /// One backup that makes the cluster's history the vault's newest, whoever else writes there.
    TakeOver,
}

/// Parts that the caller provides.
#[derive(Clone)]
pub struct Parts {
    /// The world around the agent.
    pub env: Env,
    /// Runs drills.
    pub drill: Arc<dyn Drill>,
    /// Gives the daemon its configuration again; `None`: it cannot be reloaded.
    pub reload: Option<Arc<dyn Reload>>,
}

impl Parts {
    /// The parts for this machine, with drills in a sandbox.
    pub fn new(connect_kms: ConnectKms) -> Parts {
        let drill = Arc::new(SandboxDrill(connect_kms.clone()));
        Parts { env: Env::system(connect_kms), drill, reload: None }
    }
}

/// How the agent ended.
#[derive(Debug, Clone, PartialEq)]
pub enum RunEnd {
    /// It was stopped by a signal.
    Stopped,
    /// The one backup is complete; the agent that was already running may have done it.
    Backup(Box<BackupReport>),
}

/// Why the agent failed.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The state directory cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The one backup failed.
    #[error("the {} failed: {reason}", job.noun())]
    Job {
        /// The job.
        job: Job,
        /// The reason.
        reason: String,
        /// Its kind.
        kind: Failure,
    },
    /// SIGTERM came before the one backup was complete.
    #[error("stopped by a signal before the {} was complete; no partial snapshot was saved", .0.noun())]
    Interrupted(Job),
    /// The running agent refused the request.
    #[error("the agent that uses this state directory refused to run a backup: {0}")]
    Refused(String),
    /// The running agent ended before it answered.
    #[error("{0}; see its log")]
    Lost(AskError),
    /// The system gave no threads, timers or signals.
    #[error("the runtime cannot be started: {0}")]
    Runtime(#[from] io::Error),
}

/// Runs the agent.
///
/// # Errors
/// See [`AgentError`].
pub fn run(config: Config, mode: Mode, parts: Parts) -> Result<RunEnd, AgentError> {
    // Few threads, because the allocator keeps an arena for each.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .max_blocking_threads(16)
        .thread_name("agent")
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(async {
        let terminate = signals(&[SignalKind::terminate(), SignalKind::interrupt()])?;
        match mode {
            Mode::Daemon => daemon(config, parts, terminate).await,
            Mode::Once => once(config, parts, terminate).await,
            Mode::TakeOver => run_once(config, parts, terminate, BackupRequest::TakeOver).await,
        }
    });
    runtime.shutdown_timeout(SHUTDOWN);
    outcome
}

/// Runs the daemon until a message on `terminate`.
///
/// # Errors
/// See [`AgentError`].
pub async fn daemon(
    config: Config,
    parts: Parts,
    terminate: mpsc::Receiver<()>,
) -> Result<RunEnd, AgentError> {
    let hangup = signals(parts.reload.as_ref().map(|_| SignalKind::hangup()).as_slice())?;
    let mut signals = Signals { terminate, hangup };
    let lock = Arc::new(Lock::take(&config.state_directory)?);
    let mut config = config;
    let mut started = Started::with(&config, &parts, &lock).await?;
    while let Some(Accepted { config: new, client }) =
        started.run(&mut signals, config.care.clone()).await
    {
        started = match Started::with(&new, &parts, &lock).await {
            Ok(started) => {
                config = new;
                parts.reload.iter().for_each(|reload| reload.apply(&config));
                tracing::info!("The new configuration is in force.");
                // The client may have disconnected.
                let _ = client.map(|client| client.send(Answer::Noted));
                started
            }
            Err(error) => {
                let started = Started::with(&config, &parts, &lock).await;
                reload::refuse(client, error.to_string());
                started?
            }
        };
    }
    Ok(RunEnd::Stopped)
}

/// A daemon with its port and its socket.
pub struct Started {
    daemon: Daemon,
    serving: Option<tokio::task::JoinHandle<()>>,
    socket: Option<socket::Listener>,
}

impl Started {
    /// Reads the state from the directory that `lock` holds, and opens the port and the socket.
    ///
    /// # Errors
    /// See [`AgentError`].
    pub async fn with(
        config: &Config,
        parts: &Parts,
        lock: &Arc<Lock>,
    ) -> Result<Started, AgentError> {
        let (context, guard, state) =
            prepare((config.clone(), Mode::Daemon), lock.clone(), parts.env.clone())?;
        context.resume_problems();
        let cycle = Cycle::new(Settings::of(config), state.run_history());
        let daemon = Daemon::new(context, parts.drill.clone(), parts.reload.clone(), cycle, guard);
        let mut serving = None;
        if let Some(address) = config.listen {
            let listener = http::listen(address).await?;
            tracing::info!(%address, "Serving /metrics, /healthz and /livez.");
            serving = Some(tokio::spawn(http::serve(listener, Arc::new(daemon.pages()))));
        }
        let socket = socket::Listener::bind(&config.state_directory).inspect_err(|error| {
            tracing::warn!(
                %error,
                "Cannot accept requests; `holdfast backup` will fail while this agent runs."
            );
        });
        Ok(Started { daemon, serving, socket: socket.ok() })
    }

    /// The content of its HTTP pages.
    pub fn pages(&self) -> AgentPages {
        self.daemon.pages()
    }

    /// Runs until a signal or a reload ends it, and returns the configuration to go on with.
    pub async fn run(self, signals: &mut Signals, care: CareConfig) -> Option<Accepted> {
        let accepted = self.daemon.run(signals, self.socket, care).await;
        if let Some(serving) = self.serving {
            serving.abort();
            // The port is free when the task has ended.
            let _ = serving.await;
        }
        accepted
    }
}

/// Runs one backup, and the prune that follows it.
///
/// # Errors
/// See [`AgentError`]. What fails after the snapshot was stored is in the report's warnings.
pub async fn once(
    config: Config,
    parts: Parts,
    terminate: mpsc::Receiver<()>,
) -> Result<RunEnd, AgentError> {
    run_once(config, parts, terminate, BackupRequest::Plain).await
}

/// Waits for the agent of a member of `holdfast run`, since only it knows whether the member has
/// started on old data. Without that agent, a backup needs a serving endpoint and a member that has
/// checked its start.
#[holdfast_vault::boxed(?Send)]
async fn wait_for_agent_of_member(config: &Config) -> Result<(), AgentError> {
    let directory = &config.state_directory;
    let answers = async |name| socket::connect(directory, name).await.is_ok();
    let waiting = async {
        while answers(socket::MEMBER_SOCKET).await && !answers(socket::SOCKET).await {
            tokio::time::sleep(AGENT_START_TIMEOUT / 100).await;
        }
    };
    if tokio::time::timeout(AGENT_START_TIMEOUT, waiting).await.is_ok() {
        return Ok(());
    }
    // The member is asked last, because it may start meanwhile.
    let status = serde_json::json!({ "ask": "status" });
    if let Ok(client) = survey::connect(&config.etcd)
        && client.serving().await.is_ok()
        && let Ok(Answer::Member(member)) =
            socket::ask_at(directory, socket::MEMBER_SOCKET, &status).await
        && member["is_unchecked"] == false
    {
        return Ok(());
    }
    let reason = "it starts only when its member serves; see `holdfast member status`";
    Err(AgentError::Refused(reason.to_owned()))
}

/// Runs the one backup of `request`. For `holdfast reclaim`, no prune follows it.
///
/// # Errors
/// As [`once`].
#[holdfast_vault::boxed(?Send)]
pub async fn run_once(
    config: Config,
    parts: Parts,
    mut terminate: mpsc::Receiver<()>,
    request: BackupRequest,
) -> Result<RunEnd, AgentError> {
    let (directory, vault) = (config.state_directory.clone(), config.vault.url.clone());
    wait_for_agent_of_member(&config).await?;
    let lock = match Lock::take(&directory) {
        Err(error @ StateError::Locked { .. }) => {
            tracing::info!("An agent already uses this state directory; asking it for a backup.");
            let message = Request::backup(vault, request);
            let asking = socket::ask_at(&directory, socket::SOCKET, &message);
            return tokio::select! {
                answer = asking => end_of(answer, error),
                Some(()) = terminate.recv() => Err(AgentError::Interrupted(Job::Backup)),
            };
        }
        taken => taken?,
    };
    let (context, _guard, state) = prepare((config, Mode::Once), lock.into(), parts.env)?;
    let mut worker = Worker::for_one_backup(context.clone(), parts.drill);
    worker.request = Some(request);
    let outcome =
        one_backup(&context, (&mut worker, request), state.run_history(), &mut terminate).await;
    // The earlier snapshots need their object locks most while backups fail.
    if matches!(outcome, Err(AgentError::Job { .. })) && request != BackupRequest::Reclaim {
        tokio::select! {
            _ = locks::extend_once(&context) => {}
            Some(()) = terminate.recv() => {}
        }
    }
    if !matches!(outcome, Err(AgentError::Interrupted(_))) {
        let status = context.hook_status(false, context.env.clock.now());
        let (config, shared) = (&context.config, &context.shared);
        // The status keeps the log's deadline, so that a missing daemon is still noticed.
        let has_log =
            context.vault.last_read().is_some_and(|it| !it.head().log_epochs().is_empty());
        let log = config.revision_log.filter(|_| has_log);
        let is_standby = !config.has_file() && shared.lock().may_have_agent();
        let plan =
            Plan { log_overdue: log.map(|log| log.overdue()), is_standby, ..Plan::of(config) };
        let reporting = async {
            tokio::join!(
                context.write_last_status(plan),
                hooks::notify_once(config, shared, &status)
            )
        };
        tokio::select! {
            _ = reporting => {}
            Some(()) = terminate.recv() => {}
        }
    }
    outcome
}

/// How the backup of a running agent has ended. `locked` is the error for an agent that accepts no
/// requests.
fn end_of(answer: Result<Answer, AskError>, locked: StateError) -> Result<RunEnd, AgentError> {
    let failed = |kind, reason| Err(AgentError::Job { job: Job::Backup, reason, kind });
    match answer {
        Ok(Answer::Backup(summary)) => Ok(RunEnd::Backup(Box::new((*summary).into()))),
        Ok(Answer::FailedAs(kind, reason)) => failed(kind, reason),
        Ok(Answer::Failed(reason)) => failed(Failure::Other, reason),
        Ok(Answer::Refused(reason)) => Err(AgentError::Refused(reason)),
        Err(AskError::NoAgent(_)) | Ok(Answer::Noted | Answer::Checked(_) | Answer::Member(_)) => {
            Err(locked.into())
        }
        Err(error) => Err(AgentError::Lost(error)),
    }
}

async fn one_backup(
    context: &Context,
    (worker, request): (&mut Worker, BackupRequest),
    mut history: RunHistory,
    terminate: &mut mpsc::Receiver<()>,
) -> Result<RunEnd, AgentError> {
    let started = context.env.clock.now();

    let done = tokio::select! {
        done = worker.run(Job::Backup) => done,
        Some(()) = terminate.recv() => return Err(AgentError::Interrupted(Job::Backup)),
    };
    history.last_attempt = Some(context.env.clock.now());
    match done.ending {
        Ending::Done | Ending::RecoveryKeyOnly => {
            (history.last_backup, history.failures) = (Some(started), 0);
        }
        Ending::Failed | Ending::Abandoned | Ending::Postponed => {
            history.failures = history.failures.saturating_add(1);
        }
    }
    let saved = context.save_state(&history);
    let Some(mut report) = done.report else {
        if let Err(error) = saved {
            tracing::error!(%error, "Cannot write the state file.");
        }
        let reason = done.error.unwrap_or_else(|| "the reason is unknown".to_owned());
        return Err(AgentError::Job { job: Job::Backup, reason, kind: worker.backup_failure });
    };
    // The snapshot is stored. What fails from here on is a warning.
    let (mut unsaved, mut interrupted) = (saved.err(), false);
    // While `reclaim` waits, etcd may refuse writes. The next backup does what is left out.
    let has_time = request != BackupRequest::Reclaim;
    let tidies = has_time && done.ending == Ending::Done;
    if context.config.prune.enabled && tidies {
        tokio::select! {
            _ = worker.run(Job::Prune) => unsaved = context.save_state(&history).err(),
            Some(()) = terminate.recv() => interrupted = true,
        }
    }
    if !interrupted && tidies && worker.packs_after(report.stored) {
        tokio::select! {
            _ = worker.run(Job::Pack) => {}
            Some(()) = terminate.recv() => interrupted = true,
        }
    }
    report.warnings = context.shared.lock().state.problems.warnings();
    report.warnings.extend(context.shared.lock().not_compared.clone());
    if !interrupted {
        tokio::select! {
            failed = tend_stores(context, worker, has_time) => report.warnings.extend(failed),
            Some(()) = terminate.recv() => {}
        }
        unsaved = context.save_state(&history).err();
    }
    report.warnings.extend(interrupted.then(|| "the prune was stopped by a signal".to_owned()));
    report.warnings.extend(unsaved.map(|error| error.to_string()));
    Ok(RunEnd::Backup(Box::new(report)))
}

/// Updates the node's files, the replicas and the object locks; a text for each failure.
async fn tend_stores(context: &Context, worker: &Worker, has_time: bool) -> Vec<String> {
    let files = files::store_once(context).await;
    let (copies, locks) = match has_time {
        true => (replica::copy_once(context).await, locks::extend_once(context).await),
        false => Default::default(),
    };
    // The record says how far each replica has come. The backup has reported a failure to write it.
    drop(worker.record_node().await);
    findings::look(context).await;
    // A backup that is made of flags leaves the status to the cluster's agent.
    if context.config.has_file() || !context.shared.lock().may_have_agent() {
        super::care::examine_once(context).await;
    }
    let current = context.shared.lock();
    let verdict = current.health().verdict(&context.backups, context.env.clock.now());
    let learned = verdict.problems.iter().filter(|found| current.state.learned.contains(found));
    [files, copies, locks, learned.map(ToString::to_string).collect()].concat()
}

/// Reads the state from the directory that `lock` holds.
fn prepare(
    (mut config, mode): (Config, Mode),
    lock: Arc<Lock>,
    env: Env,
) -> Result<(Context, StateGuard, AgentState), StateError> {
    for text in vaults::key_files(&config.vault).exposures() {
        tracing::warn!("The key file is not private: {text}.");
    }
    let mut state = AgentState::load(&config.state_directory)?;
    if mode == Mode::Daemon {
        state.has_logged_by_default = config.has_log_by_default;
    } else if config.has_log_by_default && !state.has_logged_by_default {
        // Backups from cron must not make `status` expect a daemon.
        config.revision_log = None;
    }
    if let Some(failure) = state.drill_failure.take_if(|_| config.drill.is_none()) {
        tracing::warn!(
            %failure,
            "Drills are switched off; the failure of the last one no longer counts."
        );
    }
    if !config.prune.enabled {
        state.problems.set(Kind::Prune, "", None);
    }
    if state.agent_id == 0 {
        state.agent_id = machine::id(&config.state_directory);
    }
    // This run checks the stores and the files that are configured by now.
    state.observed.retain(|seen| seen.outcome == health::Outcome::Passed);
    hooks::forget_changed(&mut state, config.hooks.as_ref());
    let now = env.clock.now();
    match state.last_backup_ms {
        0 if state.waiting_since_ms == 0 => state.waiting_since_ms = now.as_millisecond(),
        0 => {}
        _ => state.waiting_since_ms = 0,
    }
    let context = Context::new(Arc::new(config), env, state.clone());
    context.metrics.read_certificates(&context.config.etcd);
    let guard = StateGuard::new(context.shared.clone(), lock);
    Ok((context, guard, state))
}

/// Gives these signals as messages.
fn signals(kinds: &[SignalKind]) -> io::Result<mpsc::Receiver<()>> {
    let (sender, receiver) = mpsc::channel(4);
    for kind in kinds {
        let mut signal = signal(*kind)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while signal.recv().await.is_some() && sender.send(()).await.is_ok() {}
        });
    }
    Ok(receiver)
}
