//! The daemon's main loop: carries out what `cycle.rs` decides, handles signals and requests, and
//! keeps systemd, the pages and the hooks up to date.
//!
//! - The loop never waits for a job, so signals, the watchdog and the pages are served while one
//!   runs.
//! - A job runs on a thread of its own and is stopped by dropping its future.
//! - The state is on disk after every job.
//! - A request for a backup is answered by a backup that began after the request.
//! - Only the loop itself notifies systemd's watchdog.

use super::drill::Drill;
use super::jobs::{self, BackupRequest, JobResult, Worker};
use super::reload::{self, Accepted, Reload};
use crate::config::CareConfig;
use crate::context::Context;
use crate::daemon::background::Background;
use crate::daemon::cycle::{Action, Cycle, Ending, Event, Job};
use crate::daemon::socket::{self, Answer, Listener, PendingRequest, Request};
use crate::daemon::summary::BackupSummary;
use crate::env::{Env, Thread};
use crate::log::{LogLink, Place, Role};
use crate::report::health::is_overdue;
use crate::report::hooks::HookNotifier;
use crate::report::http::Pages;
use crate::report::metrics::{Metrics, seconds};
use crate::report::shared::{Shared, StateGuard};
use crate::report::status::{Plan, StatusWriter};
use futures::future::OptionFuture;
use holdfast_policies::outcome::Failure;
use holdfast_policies::schedule::Schedule;
use jiff::{SignedDuration, Timestamp};
use sd_notify::NotifyState;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The longest wait in the loop, so that a clock that jumps is noticed.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// `/livez` fails when the loop has not run for this long.
const STUCK_MS: i64 = 60_000;
/// Hooks are notified beside a running job only when it has run for longer than this.
const LONG_JOB: SignedDuration = SignedDuration::from_secs(15);

/// How often the status in the vault names a newer log object.
const LOG_END_EVERY: Duration = Duration::from_secs(300);
/// The time limit for writing the status when the agent stops.
const LAST_STATUS_LIMIT: Duration = Duration::from_secs(2);

/// The daemon's loop.
pub struct Daemon {
    context: Context,
    drill: Arc<dyn Drill>,
    link: Arc<LogLink>,
    cycle: Cycle,
    _lock: StateGuard,
    hooks: Option<HookNotifier>,
    /// Whether the last status for the hooks had a problem.
    had_problem: bool,
    status: StatusWriter,
    last_run_ms: Arc<AtomicI64>,
    running: Option<Running>,
    worker: Option<Worker>,
    until: Option<Timestamp>,
    /// Requests that the next backup answers.
    queued: Vec<Client>,
    /// Requests that the running backup answers.
    in_backup: Vec<Client>,
    /// The log object that the status names, and since when.
    log_end: Option<((Place, i64), Instant)>,
    reload: Option<Arc<dyn Reload>>,
    /// Checks of a new configuration.
    examined: JoinSet<Option<Accepted>>,
    /// The new configuration, for which this daemon is ending.
    accepted: Option<Accepted>,
    is_stopping: bool,
}

/// The signals, as messages.
pub struct Signals {
    /// SIGTERM and SIGINT.
    pub terminate: mpsc::Receiver<()>,
    /// SIGHUP.
    pub hangup: mpsc::Receiver<()>,
}

/// A client that waits for a backup.
struct Client {
    request: BackupRequest,
    answer: oneshot::Sender<Answer>,
}

/// A job on a thread of its own.
struct Running {
    job: Job,
    ended: oneshot::Receiver<Ended>,
    abandon: Option<oneshot::Sender<()>>,
}

/// What the job's thread gives back.
enum Ended {
    Done(Box<(Worker, JobResult)>),
    /// After an abandoned drill the worker can be used again, because a drill opens the vault for
    /// itself.
    Abandoned(Option<Box<Worker>>),
}

impl Daemon {
    /// A daemon that has locked its state directory.
    pub fn new(
        context: Context,
        drill: Arc<dyn Drill>,
        reload: Option<Arc<dyn Reload>>,
        cycle: Cycle,
        lock: StateGuard,
    ) -> Daemon {
        let hooks = HookNotifier::start(&context.config, &context.shared);
        let last_run_ms = Arc::new(AtomicI64::new(context.env.clock.now_ms()));
        let daemon = Daemon {
            context,
            drill,
            link: Arc::default(),
            cycle,
            _lock: lock,
            hooks,
            had_problem: false,
            status: StatusWriter::start(),
            last_run_ms,
            running: None,
            worker: None,
            until: None,
            queued: Vec::new(),
            in_backup: Vec::new(),
            log_end: None,
            reload,
            examined: JoinSet::new(),
            accepted: None,
            is_stopping: false,
        };
        // Set before the first request for the metrics page.
        daemon.set_next_run(daemon.cycle.next_backup(daemon.context.env.clock.now()));
        daemon
    }

    /// The content of the HTTP pages.
    pub fn pages(&self) -> AgentPages {
        AgentPages {
            metrics: self.context.metrics.clone(),
            shared: self.context.shared.clone(),
            backups: self.context.backups.clone(),
            last_run_ms: self.last_run_ms.clone(),
        }
    }

    /// Runs until a signal or a reload ends it, and returns the configuration to go on with.
    /// `listener` accepts requests.
    pub async fn run(
        mut self,
        signals: &mut Signals,
        listener: Option<Listener>,
        care: CareConfig,
    ) -> Option<Accepted> {
        let (sender, mut requests) = mpsc::channel(1);
        let serving = listener.map(|listener| tokio::spawn(socket::serve(listener, sender)));
        let background = Background::start(&self.context, &self.link, care);
        notify(&[NotifyState::Ready]);
        let watchdog = sd_notify::watchdog_enabled().map(|limit| limit / 3);
        let mut event = Event::Wake;
        loop {
            let now = self.context.env.clock.now();
            self.last_run_ms.store(now.as_millisecond(), Ordering::Relaxed);
            if event == Event::Terminate && self.is_stopping {
                tracing::info!(running = ?self.cycle.running(), "Received a signal to stop.");
                notify(&[NotifyState::Stopping]);
            }
            let actions = self.cycle.step(event, now);
            if matches!(event, Event::Finished(..)) {
                // The next job may follow at once, and run for hours.
                self.save_state();
            }
            if self.carry_out(&actions) {
                break;
            }
            self.publish(now);
            event = self.next_event(signals, &mut requests, watchdog).await;
        }
        let was_active = self.link.role() == Role::Active;
        self.context.shared.lock().is_stopping = true;
        let had_care = self.context.shared.lock().withdraw_care(was_active);
        if had_care && !was_active && !self.link.is_outsider() {
            let plan = Plan { is_standby: true, ..self.plan(self.context.env.clock.now()) };
            self.write_last_status(plan).await;
        }
        background.stop().await;
        self.save_state();
        if was_active {
            // The last status names the last log object, so that a loss of that object would show.
            self.log_end = None;
            let plan = Plan {
                has_stopped: true,
                is_standby: false,
                ..self.plan(self.context.env.clock.now())
            };
            self.write_last_status(plan).await;
        }
        if let Some(serving) = serving {
            // Removes the socket's file while this agent still holds the state directory.
            serving.abort();
            let _ = serving.await;
        }
        if self.is_stopping {
            tracing::info!("Agent stopped.");
        }
        self.accepted.take().filter(|_| !self.is_stopping)
    }

    async fn write_last_status(&mut self, plan: Plan) {
        self.status.suspend();
        let _ = tokio::time::timeout(LAST_STATUS_LIMIT, self.context.write_last_status(plan)).await;
    }

    /// Gives true if the process must end.
    fn carry_out(&mut self, actions: &[Action]) -> bool {
        self.until = None;
        for action in actions {
            match action {
                Action::Start(job, cause) => {
                    match job {
                        Job::DrillCheck => tracing::debug!(%job, why = %cause, "Starting a job."),
                        _ => tracing::info!(%job, why = %cause, "Starting a job."),
                    }
                    if *job == Job::Backup {
                        self.in_backup.append(&mut self.queued);
                    }
                    // After a panic there is no worker.
                    let worker = self.worker.take();
                    let mut worker = worker.unwrap_or_else(|| {
                        Worker::new(self.context.clone(), self.drill.clone(), self.link.clone())
                    });
                    worker.request = self.in_backup.iter().map(|client| client.request).max();
                    self.running = Some(start(&self.context.env, *job, worker));
                }
                Action::Abandon(job) => {
                    let abandon = self.running.as_mut().and_then(|running| running.abandon.take());
                    if let Some(abandon) = abandon {
                        tracing::warn!(
                            %job,
                            "Stopping the job before it has finished; no partial snapshot is \
                             saved."
                        );
                        // If the thread has ended by now, nobody receives this.
                        let _ = abandon.send(());
                    }
                }
                Action::WaitUntil(moment) => self.until = Some(*moment),
                Action::Exit => return true,
            }
        }
        false
    }

    async fn next_event(
        &mut self,
        signals: &mut Signals,
        requests: &mut mpsc::Receiver<PendingRequest<Request>>,
        watchdog: Option<Duration>,
    ) -> Event {
        if watchdog.is_some() {
            notify(&[NotifyState::Watchdog]);
        }
        let pause = self.pause().min(watchdog.unwrap_or(LONGEST_WAIT));
        let job = OptionFuture::from(self.running.as_mut().map(|running| &mut running.ended));
        tokio::select! {
            Some(ended) = job => self.finished(ended.ok()),
            Some(()) = signals.terminate.recv() => {
                self.is_stopping = true;
                Event::Terminate
            }
            Some(()) = signals.hangup.recv(), if self.accepted.is_none() => self.examine(None),
            Some(done) = self.examined.join_next() => self.end_for(done.ok().flatten()),
            Some(request) = requests.recv() => self.handle_request(request),
            () = self.link.backup_wanted.notified() => Event::BackupRequested,
            () = self.context.shared.changed.notified() => Event::Wake,
            () = tokio::time::sleep(pause) => Event::Wake,
        }
    }

    fn examine(&mut self, client: Option<oneshot::Sender<Answer>>) -> Event {
        match self.reload.clone() {
            Some(reload) => {
                drop(self.examined.spawn(reload::examine(self.context.clone(), reload, client)));
            }
            None => reload::refuse(client, "this agent has no file to read".to_owned()),
        }
        Event::Wake
    }

    /// Ends the daemon as after SIGTERM, for a reload. Of several configurations, the last counts.
    fn end_for(&mut self, accepted: Option<Accepted>) -> Event {
        let Some(accepted) = accepted else { return Event::Wake };
        tracing::info!(running = ?self.cycle.running(), "Changing to the new configuration.");
        let is_ending = self.accepted.replace(accepted).is_some() || self.is_stopping;
        if is_ending { Event::Wake } else { Event::Terminate }
    }

    fn handle_request(&mut self, request: PendingRequest<Request>) -> Event {
        let PendingRequest { request, answer } = request;
        let ours = &self.context.config.vault.url;
        let (reply, event) = match request {
            Request::Backup { vault, take_over, is_for_reclaim } if vault == *ours => {
                let request = match (take_over, is_for_reclaim) {
                    (true, _) => BackupRequest::TakeOver,
                    (false, true) => BackupRequest::Reclaim,
                    (false, false) => BackupRequest::Plain,
                };
                self.queued.push(Client { request, answer });
                return Event::BackupRequested;
            }
            Request::Backup { vault, .. } => {
                let reason = format!(
                    "it backs up to {ours}, but your configuration names {vault}; run `holdfast agent \
 --reload` first"
                );
                (Answer::Refused(reason), Event::Wake)
            }
            Request::Reload { file } => match self.reload.as_ref().map(|reload| reload.file()) {
                Some(own)
                    if own
                        .canonicalize()
                        .is_ok_and(|own| file.canonicalize().is_ok_and(|it| it != own)) =>
                {
                    (
                        Answer::Refused(format!(
                            "it reads {}, not {}",
                            own.display(),
                            file.display()
                        )),
                        Event::Wake,
                    )
                }
                _ => return self.examine(Some(answer)),
            },
            Request::Check(request) => {
                request.start(self.context.clone(), self.reload.clone(), answer);
                return Event::Wake;
            }
            Request::Drilled => {
                self.link.check_wanted.send_replace(());
                (Answer::Noted, Event::DrillReported)
            }
        };
        // The client may have disconnected.
        let _ = answer.send(reply);
        event
    }

    /// The time to the next moment that `cycle.rs` named, within limits.
    fn pause(&self) -> Duration {
        let until = self.until.map(|until| until.duration_since(self.context.env.clock.now()));
        let until =
            until.map_or(LONGEST_WAIT, |wait| Duration::try_from(wait).unwrap_or(Duration::ZERO));
        until.clamp(Duration::from_millis(5), LONGEST_WAIT)
    }

    /// `None`: the job's thread panicked.
    fn finished(&mut self, ended: Option<Ended>) -> Event {
        let job = self.running.take().expect("only a running job ends").job;
        let (ending, answer) = match ended {
            Some(Ended::Done(both)) => {
                let (worker, done) = *both;
                if let Some(report) = done.report.as_ref().filter(|_| done.ending == Ending::Done)
                    && worker.packs_after(report.stored)
                {
                    self.cycle.pack_next();
                }
                let answer = self.answer_of(&done, worker.backup_failure);
                self.worker = Some(worker);
                (done.ending, answer)
            }
            Some(Ended::Abandoned(worker)) => {
                self.worker = worker.map(|worker| *worker);
                let reason = "it was stopped before the backup was complete".to_owned();
                (Ending::Abandoned, Answer::Refused(reason))
            }
            None => (Ending::Failed, Answer::Failed(jobs::record_panic(&self.context, job))),
        };
        if job == Job::Backup && !self.in_backup.is_empty() {
            // A client may read the backup's alarms from the state file.
            self.save_state();
            self.in_backup.drain(..).for_each(|client| drop(client.answer.send(answer.clone())));
        }
        Event::Finished(job, ending)
    }

    fn answer_of(&self, done: &JobResult, kind: Failure) -> Answer {
        match &done.report {
            Some(report) => {
                let mut summary = BackupSummary::from(report);
                let current = self.context.shared.lock();
                let state = &current.state;
                summary.warnings = state.problems.warnings();
                summary.warnings.extend(current.not_compared.clone());
                for (_, text) in state.problems.messages().filter(|(kind, _)| kind.is_of_duty()) {
                    summary.warnings.push(format!("the agent still has an alarm: {text}"));
                }
                Answer::Backup(Box::new(summary))
            }
            None => Answer::FailedAs(kind, done.error.clone().unwrap_or_default()),
        }
    }

    fn set_next_run(&self, next: Option<Timestamp>) {
        let next = next.map_or(0.0, |next| seconds(next.as_millisecond()));
        self.context.metrics.next_run.set(next);
    }

    fn plan(&mut self, now: Timestamp) -> Plan {
        let stored = *self.link.stored_place.borrow();
        // The epoch tells other agents who writes the log, so a new one is named at once.
        let is_outdated = |(((epoch, _), _), since): ((Place, i64), Instant)| {
            since.elapsed() > LOG_END_EVERY || stored.is_some_and(|(place, _)| place.0 != epoch)
        };
        if self.log_end.is_none_or(is_outdated) {
            self.log_end = stored.map(|end| (end, Instant::now()));
        }
        Plan {
            backup: self.cycle.next_backup(now),
            drill: self.cycle.next_drill(now),
            is_scheduled: true,
            has_stopped: false,
            is_standby: self.context.config.revision_log.is_some()
                && self.link.role() != Role::Active,
            log_overdue: self.context.config.revision_log.map(|log| log.overdue()),
            log_end: self.log_end.map(|(place, _)| place),
            receivers: self.context.receivers.clone(),
            ..Plan::of(&self.context.config)
        }
    }

    /// Updates the state file, the metrics, the hooks, the vault's status and systemd.
    fn publish(&mut self, now: Timestamp) {
        let since = self.cycle.running().map(|(_, since)| since);
        self.link.is_in_backup.send_replace(matches!(self.cycle.running(), Some((Job::Backup, _))));
        let last_backup = self.cycle.run_history().last_backup;
        self.link.last_backup_ms.send_replace(last_backup.map_or(0, Timestamp::as_millisecond));
        if self.worker.is_some() && self.context.vault.last_read().is_some() {
            self.context.metrics.show_no_drill_yet();
        }
        // What a job finds is reported when the job has ended. A job that hangs must not silence
        // the hooks and the status.
        let is_settled = since.is_none_or(|since| now.duration_since(since) > LONG_JOB);
        // Until the findings of other agents are read, "no problem" would be a guess.
        let has_looked = self.context.shared.lock().has_looked;
        if is_settled || !*self.link.is_in_backup.borrow() {
            self.save_state();
            let plan = self.plan(now);
            if self.link.role() == Role::Undecided
                && self.link.is_outsider()
                && !self.context.shared.lock().state.is_history_settled()
            {
                self.status.suspend();
            } else if let Some(status) = self.context.status(plan).filter(|_| has_looked) {
                self.status.update(status, since.is_some());
            }
        }
        self.update_hooks(is_settled, now);
        let next = self.cycle.next_backup(now);
        self.set_next_run(next);
        let status = match (self.cycle.running(), next) {
            (Some((job, since)), _) => format!("{} since {since:.0}", job.noun()),
            (None, Some(next)) => format!("next backup at {next:.0}"),
            (None, None) => "no further backup is scheduled".to_owned(),
        };
        notify(&[NotifyState::Status(&status)]);
    }

    /// Passes the status to the hooks. "All is well" speaks for the whole cluster, so it waits
    /// until the findings of other agents are read.
    fn update_hooks(&mut self, is_settled: bool, now: Timestamp) {
        let Some(hooks) = &self.hooks else { return };
        let status = self.context.hook_status(self.link.role() == Role::Standby, now);
        let (mut current, has_problem) = (self.context.shared.lock(), !status.kinds.is_empty());
        if std::mem::replace(&mut self.had_problem, has_problem) && !has_problem {
            current.has_looked = false;
            self.link.look_wanted.notify_one();
        }
        if let Some(found) = current.care_for_hooks() {
            hooks.update(status.of_care(&found));
        }
        if is_settled && (current.has_looked || has_problem) {
            hooks.update(status);
        }
    }

    /// Writes the state file, if something changed.
    fn save_state(&mut self) {
        if let Err(error) = self.context.save_state(&self.cycle.run_history()) {
            tracing::error!(%error, "Cannot write the state file.");
        }
    }
}

/// Starts a job on a thread of its own. It is stopped by dropping its future there.
fn start(env: &Env, job: Job, mut worker: Worker) -> Running {
    let (report, ended) = oneshot::channel();
    let (abandon, abandoned) = oneshot::channel();
    let run = async move || {
        let outcome = tokio::select! {
            done = worker.run(job) => Some(done),
            Ok(()) = abandoned => None,
        };
        // If the loop has ended by now, nobody receives this.
        let _ = report.send(match outcome {
            Some(done) => Ended::Done(Box::new((worker, done))),
            None => Ended::Abandoned((job == Job::Drill).then(|| Box::new(worker))),
        });
    };
    let thread =
        Thread { name: job.to_string(), on_park: None, work: Box::new(|| Box::pin(run())) };
    if let Err(error) = (env.threads)(thread) {
        // `report` was dropped with the closure, so the loop treats this as a job that panicked.
        tracing::error!(%job, %error, "Cannot start a thread for the job.");
    }
    Running { job, ended, abandon: Some(abandon) }
}

/// What the HTTP port shows of a running daemon.
pub struct AgentPages {
    metrics: Metrics,
    shared: Arc<Shared>,
    backups: Arc<Schedule>,
    last_run_ms: Arc<AtomicI64>,
}

impl Pages for AgentPages {
    fn metrics(&self) -> Result<String, String> {
        let now = self.shared.clock.now();
        let current = self.shared.lock();
        let waiting = current.health().waiting_since();
        let has_failed = current.state.failures > 0;
        self.metrics.show(&current, &self.backups, now);
        if let Some(witness) = &current.state.witness {
            self.metrics.show_cluster(&witness.cluster, &current.state.cluster_name);
        }
        let examined_ms = current.care.as_ref().map_or(0, |report| report.time_ms);
        self.metrics.care.show(&current.care_findings().unwrap_or_default(), examined_ms);
        drop(current);
        if has_failed || waiting.is_some_and(|since| is_overdue(since, &self.backups, now)) {
            self.metrics.show_no_backup_yet();
        }
        self.metrics.page(now.as_millisecond()).map_err(|error| error.to_string())
    }

    fn health(&self) -> (bool, String) {
        let report = self.shared.lock().health().evaluate(&self.backups, self.shared.clock.now());
        (report.ok, report.page())
    }

    fn alive(&self) -> bool {
        let age = self.shared.clock.now_ms() - self.last_run_ms.load(Ordering::Relaxed);
        age < STUCK_MS
    }
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "Cannot notify systemd.");
    }
}
