//! Writes the agent's status into the vault, for `holdfast status` on any machine.
//!
//! The status is written only when it has changed, and during a job only when its problems have. So
//! a bucket that keeps versions gets few of them. Writing delays no round, and a failed write is
//! repeated. While the log's writer has problems, it also checks that the vault still shows them.

use super::alarm::AlarmId;
use super::carried::{Author, is_finding, merged, shows_all};
use super::health::{Kind, Problem, overdue_at};
use super::shared::{CurrentState, Shared};
use super::state::{AgentState, DrillFailure, DrillTarget};
use crate::config::machine::host;
use futures::future::OptionFuture;
use holdfast_policies::duration::millis;
use holdfast_policies::schedule::Schedule;
use holdfast_vault::access::{Access, AccessError};
use holdfast_vault::locks::lock_margin_ms;
use holdfast_vault::log::Place;
use holdfast_vault::proto::{self, FailedDrill, LastRound, LogPosition, Origin, Status};
use holdfast_vault::status::{read, write};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

/// The pause after a failed write. It doubles with each failure.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(300);
/// The time limit for writing.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The same while a person waits for the process to end.
const WRITE_TIMEOUT_ONCE: Duration = Duration::from_secs(15);

/// The next scheduled jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The next round.
    pub round: Option<Timestamp>,
    /// The next drill.
    pub drill: Option<Timestamp>,
    /// Whether this process runs by a schedule. Without one, nobody can say when a snapshot is too
    /// old.
    pub is_scheduled: bool,
    /// The age at which the end of the revision log is too old; `None`: there is no log.
    pub log_overdue: Option<Duration>,
    /// A log object that the agent has stored, and its last revision.
    pub log_end: Option<(Place, i64)>,
    /// Whether the agent has stopped writing the log.
    pub has_stopped: bool,
    /// The stores whose object locks it extends.
    pub locked_stores: Vec<String>,
    /// A lock with less time left was not extended in time.
    pub lock_margin_ms: i64,
    /// Whether another agent writes the log, and so the status.
    pub is_standby: bool,
}

impl Plan {
    /// The part that the configuration decides, without the log.
    pub fn of(config: &crate::config::Config) -> Plan {
        Plan {
            locked_stores: config
                .vault
                .locked_stores()
                .iter()
                .map(|(_, it)| it.to_string())
                .collect(),
            lock_margin_ms: config
                .lock_policy()
                .map_or(0, |policy| lock_margin_ms(policy.period_ms)),
            ..Plan::default()
        }
    }
}

/// The agent's status, except for the time of writing.
pub fn status(current: &CurrentState, rounds: &Schedule, plan: Plan, now: Timestamp) -> Status {
    let (state, health) = (&current.state, current.health());
    let ms = |moment: Option<Timestamp>| moment.map_or(0, Timestamp::as_millisecond);
    let last = state.run_history().last_round;
    let overdue = last.filter(|_| plan.is_scheduled).and_then(|last| overdue_at(last, rounds));
    let mut problems: Vec<proto::Problem> = health
        .problems_and_warnings(rounds, now)
        .into_iter()
        .map(|problem| {
            let id = problem.id();
            let since_ms = state.problems_since.get(&id).copied().unwrap_or(0);
            let origin = found_ms(state, &problem, since_ms)
                .map(|found_ms| Origin { found_ms, ..Origin::default() });
            proto::Problem { id, text: problem.text, since_ms, origin }
        })
        .collect();
    problems.sort_by_key(|problem| problem.since_ms);
    let witness = state.witness.as_ref();
    Status {
        host: host(),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        next_run_ms: ms(plan.round),
        overdue_ms: ms(overdue),
        next_drill_ms: ms(plan.drill),
        log_overdue_ms: plan.log_overdue.map_or(0, millis),
        log_end: plan.log_end.map(|((epoch, number), through_revision)| LogPosition {
            epoch,
            number,
            through_revision,
            ..LogPosition::default()
        }),
        has_stopped: plan.has_stopped,
        locked_stores: plan.locked_stores,
        lock_margin_ms: plan.lock_margin_ms,
        last_round: last_round(current),
        problems,
        failed_drill: state.drill_failure.as_ref().map(|failure| FailedDrill {
            ended_ms: failure.at_ms,
            snapshot: failure.snapshot,
            level: failure.level.clone(),
            reason: failure.reason.clone(),
        }),
        head_era: witness.map_or(0, |witness| witness.era),
        head_number: witness.map_or(0, |witness| witness.number),
        head_sha256: witness.map(|witness| decode_hex(&witness.sha256)).unwrap_or_default().into(),
        ..Status::default()
    }
}

/// When a finding was last made; `None`: the problem is of another kind.
fn found_ms(state: &AgentState, problem: &Problem, since_ms: i64) -> Option<i64> {
    if problem.kind == Kind::Drill {
        // A report shows the others, until any later drill passes.
        let needs_status = |it: &&DrillFailure| {
            it.target != DrillTarget::Newest || matches!(&*it.level, "" | "L7")
        };
        return state.drill_failure.as_ref().filter(needs_status).map(|failure| failure.at_ms);
    }
    let mut findings = state.alarms.iter().filter(|alarm| alarm.id != AlarmId::RoundFailed);
    let is_finding = findings.any(|alarm| Problem::of_alarm(alarm) == *problem);
    is_finding.then_some(since_ms.max(state.last_attempt_ms).max(1))
}

fn last_round(current: &CurrentState) -> Option<LastRound> {
    let state = &current.state;
    let completed = state.failures == 0;
    let snapshot = state.snapshot.as_ref();
    let outcome = match (completed, snapshot) {
        (false, _) => state.last_error.clone(),
        (true, Some(mark)) => format!("snapshot {}, revision {}", mark.number, mark.revision),
        (true, None) => String::new(),
    };
    (state.last_attempt_ms > 0).then(|| LastRound {
        started_ms: if completed { state.last_round_ms } else { state.last_started_ms },
        ended_ms: state.last_attempt_ms,
        completed,
        outcome,
        snapshot: snapshot.map_or(0, |mark| mark.number),
        failures: state.failures,
    })
}

/// Decodes hex digits; leaves out pairs that are none.
fn decode_hex(hex: &str) -> Vec<u8> {
    let digit = |at: usize| hex.get(at..at + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
    (0..hex.len()).step_by(2).filter_map(digit).collect()
}

/// The status to write, and the vault that it goes into.
#[derive(Debug, Clone)]
struct Pending {
    access: Arc<Access>,
    status: Status,
    author: Author,
}

/// Writes the status of a running agent, in a task of its own.
#[derive(Debug)]
pub struct StatusWriter {
    check_wanted: Arc<Notify>,
    pending: watch::Sender<Option<Pending>>,
    task: JoinHandle<()>,
}

impl StatusWriter {
    /// Starts the task.
    pub fn start() -> StatusWriter {
        let (pending, mut latest) = watch::channel(None);
        let check_wanted = Arc::new(Notify::new());
        let check = check_wanted.clone();
        let task = tokio::spawn(async move {
            let mut pause = None;
            loop {
                tokio::select! {
                    changed = latest.changed() => if changed.is_err() { break },
                    Some(()) = OptionFuture::from(pause.map(tokio::time::sleep)) => {}
                    () = check.notified(), if pause.is_none() => {
                        let written = latest.borrow().clone();
                        if OptionFuture::from(written.map(is_lost)).await != Some(true) {
                            continue;
                        }
                    }
                }
                let Some(pending) = latest.borrow_and_update().clone() else { continue };
                let next = pause.map_or(FIRST_RETRY, |last: Duration| LONGEST_RETRY.min(last * 2));
                pause = (!store(pending, WRITE_TIMEOUT).await).then_some(next);
            }
        });
        StatusWriter { check_wanted, pending, task }
    }

    /// Writes the current status if it has changed; `in_job`: only if it has other problems.
    pub fn update(&self, shared: &Shared, rounds: &Schedule, plan: Plan, in_job: bool) {
        let Some(new) = pending(shared, rounds, plan) else { return };
        self.pending.send_if_modified(|known| {
            let is_due = match known {
                // A standby that has taken over has reported only its findings.
                Some(known) if known.author.is_standby && !new.status.problems.is_empty() => {
                    (&known.status, known.author) != (&new.status, new.author)
                }
                _ if in_job && !new.author.is_standby => {
                    let ids = |it: &Pending| {
                        Vec::from_iter(it.status.problems.iter().map(|it| it.id.clone()))
                    };
                    known.as_ref().map(ids).unwrap_or_default() != ids(&new)
                }
                Some(known) => (&known.status, known.author) != (&new.status, new.author),
                None => true,
            };
            if is_due {
                *known = Some(new);
            }
            is_due
        });
    }

    /// Writes the last status again if the vault's lacks one of its problems. Puts have no
    /// condition, so another agent can replace what it has never read.
    pub fn check(&self) {
        self.check_wanted.notify_one();
    }
}

impl Drop for StatusWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Writes the status of a process that is about to end.
pub async fn write_once(shared: &Shared, rounds: &Schedule, plan: Plan) {
    let Some(pending) = pending(shared, rounds, plan) else { return };
    store(pending, WRITE_TIMEOUT_ONCE).await;
}

fn pending(shared: &Shared, rounds: &Schedule, plan: Plan) -> Option<Pending> {
    // The status belongs to the cluster whose history the vault holds.
    let current = shared.lock();
    let access = current.access.clone().filter(|_| current.state.refused.is_none())?;
    let author = Author {
        id: current.state.agent_id,
        examined_ms: current.examined_ms,
        is_standby: plan.is_standby,
    };
    let mut status = status(&current, rounds, plan, Timestamp::now());
    if author.is_standby {
        status = Status { host: status.host, problems: status.problems, ..Status::default() };
    }
    Some(Pending { access, status, author })
}

/// Whether the vault's status is known to lack one of the problems.
async fn is_lost(Pending { access, status, author }: Pending) -> bool {
    if status.problems.is_empty() {
        return false;
    }
    let stored = tokio::time::timeout(WRITE_TIMEOUT_ONCE, read(&access)).await;
    matches!(stored, Ok(Ok(stored)) if !shows_all(&stored, &status, author))
}

/// Returns whether it has succeeded.
async fn store(Pending { access, status, author }: Pending, timeout: Duration) -> bool {
    let writing = async {
        let before = match read(&access).await {
            // What other agents have found would be lost.
            Err(AccessError::Store(error)) if error.is_temporary() => return Err(error.into()),
            // The writer of the log has none yet to add them to.
            Err(error) if author.is_standby && status.problems.iter().any(is_finding) => {
                return Err(error.into());
            }
            read => read.ok(),
        };
        match merged(status, author, before, Timestamp::now().as_millisecond()) {
            Some(status) => write(&access, &status).await,
            None => Ok(()),
        }
    };
    let error = match tokio::time::timeout(timeout, writing).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the store did not answer in time".to_owned(),
    };
    tracing::warn!(
        error,
        "Cannot write the agent's status into the vault; `holdfast status` shows the previous \
         one."
    );
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::alarm::{Alarm, AlarmId};
    use crate::report::state::SnapshotMark;
    use holdfast_policies::zone::Zone;
    use holdfast_vault::chain::Witness;

    #[test]
    fn the_status_has_the_schedule_and_the_age_of_every_problem() {
        let rounds = Schedule::parse("0 * * * *", &Zone::utc()).unwrap();
        let hour =
            |hour: i64| Timestamp::from_second(1_700_000_000 / 3600 * 3600 + hour * 3600).unwrap();
        let vanished = |snapshot: u64| {
            let text = format!("snapshot {snapshot}: record 7.0 vanished");
            vec![Alarm::new(AlarmId::SnapshotFinding, text)]
        };
        let state = AgentState {
            witness: Some(Witness::new("ab".into(), 0, 7, &[3; 32], 99)),
            snapshot: Some(SnapshotMark { number: 6, revision: 99, taken_ms: 5 }),
            last_round_ms: hour(0).as_millisecond(),
            last_attempt_ms: hour(0).as_millisecond() + 9,
            alarms: vanished(6).into_iter().collect(),
            round_warnings: vec!["the clocks are apart".into()],
            ..AgentState::default()
        };
        let mut current = CurrentState { state, ..CurrentState::default() };
        let ids = |current: &CurrentState| -> Vec<String> {
            let problems = current.health().problems_and_warnings(&rounds, hour(0));
            problems.iter().map(Problem::id).collect()
        };
        let first = ids(&current);
        current.state.note_problems(first.clone().into_iter(), 77);
        // The same finding in the next round.
        current.state.alarms.replace(|_| true, vanished(8));
        assert_eq!(first, ids(&current));
        current.state.round_warnings.push("the prune failed".into());
        let second = ids(&current);
        current.state.note_problems(second.into_iter(), 99);
        let plan = Plan { round: Some(hour(1)), is_scheduled: true, ..Plan::default() };
        let written = status(&current, &rounds, plan, hour(0));
        assert_eq!(written.next_run_ms, hour(1).as_millisecond());
        assert_eq!(written.overdue_ms, hour(2).as_millisecond() + 600_000);
        assert_eq!((written.next_drill_ms, written.head_number), (0, 7));
        assert_eq!(written.head_sha256[..], [3; 32]);
        let problems: Vec<_> =
            written.problems.iter().map(|one| (one.text.as_str(), one.since_ms)).collect();
        assert_eq!(
            problems,
            [
                ("alarm: snapshot 8: record 7.0 vanished", 77),
                ("the clocks are apart", 77),
                ("the prune failed", 99)
            ]
        );
        let round = written.last_round.unwrap();
        assert!(round.completed && round.snapshot == 6 && round.outcome.contains("revision 99"));
        assert_eq!(status(&current, &rounds, Plan::default(), hour(0)).overdue_ms, 0);
    }
}
