//! Decides what the daemon does next: a pure state machine that turns a state, an event and the
//! time into actions.
//!
//! - One job runs at a time: never two backups, and no drill beside a backup, because memory is
//!   limited for one job.
//! - A requested backup begins after the request, whatever ran at that time. A drill is stopped for
//!   it and starts again after it.
//! - Scheduled backups that were missed, or that became due while a job ran, are made up for by one
//!   backup.
//! - A failed backup is repeated after a pause that doubles up to a limit, also over restarts. A
//!   scheduled time does not shorten the pause. A clock that was set back does not lengthen it.
//! - Missing wraps are added with the same pauses, independently of the schedule.
//! - A new process repeats a failed drill at once, because its configuration may have changed.
//!   Otherwise a failed drill is repeated after pauses of its own. Meanwhile the agent checks
//!   whether a drill has passed elsewhere.
//! - After the first SIGTERM no job starts. A backup or prune may finish within the grace period; a
//!   drill is stopped at once. The second SIGTERM stops every job. The process waits for a stopped
//!   job no longer than [`ABANDON_LIMIT`].
//! - A backup can be stopped at any moment: a snapshot exists only once its commit is written.

use crate::config::Config;
use crate::report::state::RunHistory;
use holdfast_policies::schedule::{Decision, RunReason, Schedule};
use jiff::{SignedDuration, Timestamp};
use std::fmt;

/// How long a stopped job may take to end before the process ends anyway.
pub(crate) const ABANDON_LIMIT: SignedDuration = SignedDuration::from_secs(15);

/// A job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Job {
    /// Take a snapshot, store it and verify it.
    Backup,
    /// Delete old snapshots by the retention policy.
    Prune,
    /// Merge the revision log into packs.
    Pack,
    /// Prove the newest snapshot by restoring it.
    Drill,
    /// Add the wrapped keys that could not be made while the KMS was away.
    Rewrap,
    /// After a failed drill: check whether one has passed elsewhere since.
    DrillCheck,
}

/// How a job ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// It was completed.
    Done,
    /// The backup was completed, but only the recovery key opens its snapshot until the missing
    /// wraps are added.
    RecoveryKeyOnly,
    /// It failed. The job has reported its error.
    Failed,
    /// It was stopped.
    Abandoned,
    /// The drill stays due, but another agent may be running it.
    Postponed,
}

/// What happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Time passed, or the process has just started.
    Wake,
    /// The running job ended.
    Finished(Job, Ending),
    /// A client requested a backup that begins after this moment.
    BackupRequested,
    /// A drill ran elsewhere.
    DrillReported,
    /// SIGTERM or SIGINT.
    Terminate,
}

/// What the daemon must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Start a job.
    Start(Job, Cause),
    /// Stop the running job. Its `Finished` still follows.
    Abandon(Job),
    /// Send `Wake` at this moment or earlier.
    WaitUntil(Timestamp),
    /// End the process.
    Exit,
}

/// Why a job starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It is scheduled.
    Schedule(RunReason),
    /// The last attempt failed.
    Retry {
        /// The number of attempts that failed in a row.
        failures: u32,
    },
    /// A backup was completed.
    AfterBackup,
    /// Some data keys are wrapped for the recovery key alone.
    WrapsMissing,
    /// A client requested it.
    Requested,
    /// The last drill failed.
    DrillFailed,
}

/// The time between two checks for drills elsewhere, after a failed one.
pub(crate) const DRILL_CHECK_PAUSE: SignedDuration = SignedDuration::from_secs(20);
/// The pause before a postponed drill is looked at again.
const POSTPONED_DRILL_PAUSE: SignedDuration = SignedDuration::from_mins(5);
/// The longest pause before a failed drill is tried again.
const LONGEST_DRILL_PAUSE: SignedDuration = SignedDuration::from_hours(6);
/// The pause is also at least this many times the drill's duration, because a drill costs processor
/// time and disk.
const DRILL_PAUSE_FACTOR: i32 = 10;

/// The pause after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: SignedDuration,
    /// The longest pause.
    pub longest: SignedDuration,
}

/// The settings, which do not change while the daemon runs.
#[derive(Debug, Clone)]
pub struct Settings {
    /// When to take snapshots.
    pub backups: Schedule,
    /// When to run drills; `None`: never.
    pub drills: Option<Schedule>,
    /// Whether a prune follows each completed backup.
    pub prune: bool,
    /// The pauses between attempts.
    pub backoff: Backoff,
    /// How long a backup or prune may continue after SIGTERM.
    pub grace: SignedDuration,
}

/// The state machine.
#[derive(Debug, Clone)]
pub struct Cycle {
    settings: Settings,
    history: RunHistory,
    running: Option<(Job, Timestamp)>,
    prune_due: bool,
    pack_due: bool,
    wraps: Option<MissingWraps>,
    backup_requested: bool,
    drill_retry: Option<Retry>,
    drill_check: Option<Retry>,
    postponed_drill: Option<Retry>,
    ending: Option<Shutdown>,
}

/// Repeats something after a pause.
#[derive(Debug, Clone, Copy)]
struct Retry {
    since: Timestamp,
    pause: SignedDuration,
}

/// Since when data keys are wrapped for the recovery key alone, and the attempts to rewrap them.
#[derive(Debug, Clone, Copy)]
struct MissingWraps {
    since: Timestamp,
    attempts: u32,
}

/// The state after SIGTERM.
#[derive(Debug, Clone, Copy)]
struct Shutdown {
    deadline: Timestamp,
    abandoned: bool,
}

impl Settings {
    /// The settings that a configuration gives on this machine.
    pub fn of(config: &Config) -> Settings {
        let signed = |duration| SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX);
        let schedule = &config.schedule;
        Settings {
            backups: config.backup_schedule(),
            drills: config.drill.as_ref().map(|drill| drill.schedule.schedule(&schedule.time_zone)),
            prune: config.prune.enabled,
            backoff: Backoff {
                first: signed(schedule.retry_after),
                longest: signed(schedule.longest_retry),
            },
            grace: signed(config.shutdown_grace),
        }
    }
}

impl Retry {
    /// The time of the next attempt, at the earliest `now`. If the clock was set back before its
    /// beginning, the pause is over.
    fn at(&self, now: Timestamp) -> Timestamp {
        let end = self.since.checked_add(self.pause).unwrap_or(Timestamp::MAX);
        if now < self.since { now } else { end.max(now) }
    }
}

impl Cycle {
    /// A daemon that has just started.
    pub fn new(settings: Settings, history: RunHistory) -> Cycle {
        let at_once = Retry { since: Timestamp::UNIX_EPOCH, pause: SignedDuration::ZERO };
        Cycle {
            settings,
            history,
            running: None,
            prune_due: false,
            pack_due: false,
            wraps: None,
            backup_requested: false,
            drill_retry: (history.failed_drills > 0).then_some(at_once),
            drill_check: (history.failed_drills > 0).then_some(at_once),
            postponed_drill: None,
            ending: None,
        }
    }

    /// The history to store for the next process.
    pub fn run_history(&self) -> RunHistory {
        self.history
    }

    /// The job that runs, and since when.
    pub fn running(&self) -> Option<(Job, Timestamp)> {
        self.running
    }

    /// Has the log packed after the backup that is ending, and after its prune.
    pub(crate) fn pack_next(&mut self) {
        self.pack_due = true;
    }

    /// Handles an event.
    ///
    /// # Panics
    /// If a job ends that was not running, which is a bug of the caller.
    pub fn step(&mut self, event: Event, now: Timestamp) -> Vec<Action> {
        match event {
            Event::Wake => {}
            Event::Finished(job, ending) => self.finished(job, ending, now),
            Event::BackupRequested => self.backup_requested = true,
            Event::DrillReported => {
                self.drill_check =
                    self.drill_check.map(|_| Retry { since: now, pause: SignedDuration::ZERO });
            }
            Event::Terminate => return self.terminate(now),
        }
        if let Some(end) = self.ending {
            self.shutdown_actions(end, now)
        } else {
            self.next_actions(now)
        }
    }

    /// When the next backup is due; `None`: never.
    pub(crate) fn next_backup(&self, now: Timestamp) -> Option<Timestamp> {
        match self.backup_due(now) {
            Ok(_) => Some(now),
            Err(next) => next,
        }
    }

    /// When the next drill is due; `None`: never.
    pub(crate) fn next_drill(&self, now: Timestamp) -> Option<Timestamp> {
        match self.drill_due(now) {
            Ok(_) => Some(now),
            Err(next) => next,
        }
    }

    fn finished(&mut self, job: Job, ending: Ending, now: Timestamp) {
        let running = self.running.take();
        let Some((_, since)) = running.filter(|(running, _)| *running == job) else {
            panic!("{job} ended but {running:?} was running");
        };
        match (job, ending) {
            (Job::Backup, Ending::Done | Ending::RecoveryKeyOnly) => {
                let missing = ending == Ending::RecoveryKeyOnly;
                self.wraps = missing.then_some(MissingWraps { since: now, attempts: 1 });
                self.history.last_backup = Some(since);
                self.history.last_attempt = Some(now);
                self.history.failures = 0;
                // Without the KMS a prune could not read the chain.
                self.prune_due = self.settings.prune && !missing;
            }
            (Job::Backup, Ending::Failed) => {
                self.history.last_attempt = Some(now);
                self.history.failures = self.history.failures.saturating_add(1);
            }
            (Job::Drill, Ending::Done) => {
                self.history.last_drill = Some(since);
                self.drill_passed();
            }
            (Job::Drill, Ending::Failed) => {
                self.history.last_drill = Some(since);
                self.history.failed_drills = self.history.failed_drills.saturating_add(1);
                let pause = self.drill_pause(now.duration_since(since));
                self.drill_retry = Some(Retry { since: now, pause });
                self.drill_check = Some(Retry { since: now, pause: DRILL_CHECK_PAUSE });
            }
            (Job::Drill, Ending::Postponed) => {
                self.postponed_drill = Some(Retry { since: now, pause: POSTPONED_DRILL_PAUSE });
            }
            (Job::DrillCheck, Ending::Done) => self.drill_passed(),
            (Job::DrillCheck, _) => {
                self.drill_check = Some(Retry { since: now, pause: DRILL_CHECK_PAUSE });
            }
            (Job::Rewrap, Ending::Done) => self.wraps = None,
            (Job::Rewrap, Ending::Failed) => {
                let attempts = self.wraps.map_or(1, |missing| missing.attempts.saturating_add(1));
                self.wraps = Some(MissingWraps { since: now, attempts });
            }
            (Job::Prune | Job::Pack, _)
            | (_, Ending::Abandoned | Ending::RecoveryKeyOnly | Ending::Postponed) => {}
        }
    }

    /// A drill has passed, so nothing must be repeated or checked.
    fn drill_passed(&mut self) {
        self.history.failed_drills = 0;
        (self.drill_retry, self.drill_check) = (None, None);
    }

    /// The pause after a drill that failed after `took`. It doubles with each failure.
    fn drill_pause(&self, took: SignedDuration) -> SignedDuration {
        let backoff = Backoff { longest: LONGEST_DRILL_PAUSE, ..self.settings.backoff };
        let long = took.checked_mul(DRILL_PAUSE_FACTOR).unwrap_or(SignedDuration::MAX);
        backoff.after(self.history.failed_drills).max(long)
    }

    fn next_actions(&mut self, now: Timestamp) -> Vec<Action> {
        match self.running {
            // A drill makes way for a requested backup, or the client might wait for hours.
            Some((Job::Drill, _)) if self.backup_requested => {
                return vec![Action::Abandon(Job::Drill)];
            }
            Some(_) => return Vec::new(),
            None => {}
        }
        let backup = self.backup_due(now);
        if let Ok(cause) = backup {
            return self.start(Job::Backup, cause, now);
        }
        let wraps = self.rewrap_due(now);
        if wraps == Some(now) {
            return self.start(Job::Rewrap, Cause::WrapsMissing, now);
        }
        if std::mem::take(&mut self.prune_due) {
            return self.start(Job::Prune, Cause::AfterBackup, now);
        }
        if std::mem::take(&mut self.pack_due) {
            return self.start(Job::Pack, Cause::AfterBackup, now);
        }
        let drill_check = self.drill_check.map(|again| again.at(now));
        if drill_check == Some(now) {
            return self.start(Job::DrillCheck, Cause::DrillFailed, now);
        }
        let drill = self.drill_due(now);
        if let Ok(cause) = drill {
            return self.start(Job::Drill, cause, now);
        }
        let next = [backup.err().flatten(), drill.err().flatten(), wraps, drill_check];
        let next = next.into_iter().flatten().min();
        next.map(Action::WaitUntil).into_iter().collect()
    }

    fn start(&mut self, job: Job, cause: Cause, now: Timestamp) -> Vec<Action> {
        assert!(self.running.is_none(), "one job at a time");
        assert!(self.ending.is_none(), "nothing starts after SIGTERM");
        self.running = Some((job, now));
        if job == Job::Backup {
            self.backup_requested = false;
        }
        if job == Job::Drill {
            self.postponed_drill = None;
        }
        vec![Action::Start(job, cause)]
    }

    /// Why a backup is due now, or when the next one is.
    fn backup_due(&self, now: Timestamp) -> Result<Cause, Option<Timestamp>> {
        if self.backup_requested {
            return Ok(Cause::Requested);
        }
        let RunHistory { failures, last_attempt, .. } = self.history;
        if let (Some(last), 1..) = (last_attempt, failures) {
            let pause = self.settings.backoff.after(failures);
            let at = Retry { since: last, pause }.at(now);
            return if at <= now { Ok(Cause::Retry { failures }) } else { Err(Some(at)) };
        }
        due(&self.settings.backups, self.history.last_backup, now)
    }

    /// When the next attempt to add wraps is due, at the earliest `now`.
    fn rewrap_due(&self, now: Timestamp) -> Option<Timestamp> {
        let missing = self.wraps?;
        let pause = self.settings.backoff.after(missing.attempts);
        Some(Retry { since: missing.since, pause }.at(now))
    }

    /// Why a drill is due now, or when the next one is. Before the first backup there is nothing to
    /// prove.
    fn drill_due(&self, now: Timestamp) -> Result<Cause, Option<Timestamp>> {
        let (Some(drills), Some(_)) = (&self.settings.drills, self.history.last_backup) else {
            return Err(None);
        };
        if let Some(at) = self.postponed_drill.map(|again| again.at(now)).filter(|at| *at > now) {
            return Err(Some(at));
        }
        match (due(drills, self.history.last_drill, now), self.drill_retry) {
            (Err(next), Some(again)) => match again.at(now) {
                at if at == now => Ok(Cause::DrillFailed),
                at => Err(Some(next.map_or(at, |next| next.min(at)))),
            },
            (scheduled, _) => scheduled,
        }
    }

    fn terminate(&mut self, now: Timestamp) -> Vec<Action> {
        let Some((job, _)) = self.running else { return vec![Action::Exit] };
        let again = self.ending.is_some();
        let grace =
            if again || job == Job::Drill { SignedDuration::ZERO } else { self.settings.grace };
        let deadline = now.checked_add(grace).unwrap_or(now);
        let abandoned = self.ending.is_some_and(|end| end.abandoned);
        let deadline = match self.ending {
            Some(end) if abandoned => end.deadline,
            _ => deadline,
        };
        let end = Shutdown { deadline, abandoned };
        self.ending = Some(end);
        self.shutdown_actions(end, now)
    }

    fn shutdown_actions(&mut self, end: Shutdown, now: Timestamp) -> Vec<Action> {
        let Some((job, _)) = self.running else { return vec![Action::Exit] };
        // A clock that was set back must not delay the end.
        let longest = if end.abandoned { ABANDON_LIMIT } else { self.settings.grace };
        let deadline = end.deadline.min(now.checked_add(longest).unwrap_or(now));
        if now < deadline {
            self.ending = Some(Shutdown { deadline, ..end });
            return vec![Action::WaitUntil(deadline)];
        }
        if end.abandoned {
            return vec![Action::Exit];
        }
        let deadline = now.checked_add(ABANDON_LIMIT).unwrap_or(now);
        self.ending = Some(Shutdown { deadline, abandoned: true });
        vec![Action::Abandon(job), Action::WaitUntil(deadline)]
    }
}

impl Backoff {
    /// The pause after this many failures in a row. It doubles with each, up to the limit.
    pub fn after(&self, failures: u32) -> SignedDuration {
        let doubled = 1i32.checked_shl(failures.saturating_sub(1).min(30)).unwrap_or(i32::MAX);
        self.first.checked_mul(doubled).unwrap_or(self.longest).min(self.longest)
    }
}

fn due(
    schedule: &Schedule,
    last: Option<Timestamp>,
    now: Timestamp,
) -> Result<Cause, Option<Timestamp>> {
    match schedule.due(last, now) {
        Decision::RunNow { reason } => Ok(Cause::Schedule(reason)),
        Decision::WaitUntil(next) => Err(Some(next)),
        Decision::Never => Err(None),
    }
}

impl Job {
    /// Its name in a sentence. Fields of the log and labels of metrics call a backup `round`.
    pub(crate) fn noun(self) -> String {
        if self == Job::Backup { "backup".to_owned() } else { self.to_string() }
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Job::Backup => "round",
            Job::Prune => "prune",
            Job::Pack => "pack",
            Job::Drill => "drill",
            Job::Rewrap => "rewrap",
            Job::DrillCheck => "drill check",
        })
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Schedule(RunReason::NeverRan) => f.write_str("it has never run"),
            Cause::Schedule(RunReason::Tick { at }) => write!(f, "it was scheduled for {at}"),
            Cause::Schedule(RunReason::Missed { first, count }) => {
                write!(f, "{count} scheduled runs were missed, the first at {first}")
            }
            Cause::Retry { failures } => write!(f, "{failures} attempts failed"),
            Cause::AfterBackup => f.write_str("a backup was completed"),
            Cause::WrapsMissing => f.write_str("only the recovery key opens some snapshots"),
            Cause::Requested => f.write_str("it was requested"),
            Cause::DrillFailed => f.write_str("the last drill failed"),
        }
    }
}

#[cfg(test)]
mod tests;
