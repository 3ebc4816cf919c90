//! Writes the agent's observations into its own object in the vault. The log's writer, or without a
//! log whoever runs backups, also writes the status: its schedule, and the whole verdict for
//! earlier versions.
//!
//! Both are written only when they have changed, and during a job only when the problems have. So a
//! bucket that keeps versions gets few of them. Writing delays no backup, and a failed write is
//! repeated.

use super::health::overdue_at;
use super::hooks::Receivers;
use super::shared::{CurrentState, Shared};
use crate::vaults::damage::DamagedObject;
use futures::future::OptionFuture;
use holdfast_policies::duration::millis;
use holdfast_policies::health::{Check, Observation, Outcome, Subject};
use holdfast_policies::schedule::Schedule;
use holdfast_restore::evidence::{DRILL_LEASE_MS, REPEATED, failures};
use holdfast_restore::readiness::DEFAULT_AGE;
use holdfast_vault::access::{Access, AccessError};
use holdfast_vault::agents;
use holdfast_vault::care::{Finding, Report, Room};
use holdfast_vault::chain::ChainError;
use holdfast_vault::locks::lock_margin_ms;
use holdfast_vault::log::Place;
use holdfast_vault::proto::{self, FailedDrill, LastBackup, LogPosition, Origin, Status};
use holdfast_vault::status::{read, write};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The pause after a failed write. It doubles with each failure.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(300);
/// The time limit for writing.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for writing while a person waits for the process to end.
const WRITE_TIMEOUT_ONCE: Duration = Duration::from_secs(15);
/// A daemon's own problems count for two renewal periods and this margin.
const LEASE_MARGIN: Duration = Duration::from_secs(15);

/// The next scheduled jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The agent's host name.
    pub host: String,
    /// The next backup.
    pub backup: Option<Timestamp>,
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
    /// The stores whose object locks the agent extends.
    pub locked_stores: Vec<String>,
    /// An object lock with less time left than this was not extended in time.
    pub lock_margin_ms: i64,
    /// Whether the agent leaves the status to the log's writer.
    pub is_standby: bool,
    /// How often a daemon renews its own problems.
    pub renewal: Duration,
    /// The keys whose values readers should hide.
    pub sensitive_prefixes: Vec<String>,
    /// The receivers of a daemon's hooks.
    pub receivers: Receivers,
}

impl Plan {
    /// The part that the configuration decides, without the log.
    pub fn of(config: &crate::config::Config) -> Plan {
        Plan {
            host: config.host.clone(),
            locked_stores: config
                .vault
                .locked_stores()
                .iter()
                .map(|(_, it)| it.to_string())
                .collect(),
            lock_margin_ms: config
                .lock_policy()
                .map_or(0, |policy| lock_margin_ms(policy.period_ms)),
            renewal: config.timings.findings_poll,
            sensitive_prefixes: config.vault.sensitive_prefixes.clone(),
            ..Plan::default()
        }
    }
}

/// The agent's status, except for the time of writing.
pub fn status(current: &CurrentState, backups: &Schedule, plan: Plan, now: Timestamp) -> Status {
    let (state, health) = (&current.state, current.health());
    let ms = |moment: Option<Timestamp>| moment.map_or(0, Timestamp::as_millisecond);
    let last = state.run_history().last_backup;
    let overdue = last.filter(|_| plan.is_scheduled).and_then(|last| overdue_at(last, backups));
    let log_epoch = plan.log_end.filter(|_| !plan.has_stopped).map(|((epoch, _), _)| epoch);
    let origin = Origin {
        agent: state.agent_id,
        host: plan.host.clone(),
        found_ms: 0,
        log_epoch,
        next_run_ms: ms(plan.backup),
    };
    let mut problems: Vec<proto::Problem> = health
        .problems_and_warnings(backups, now)
        .into_iter()
        .map(|problem| {
            let id = problem.id();
            let since_ms = state.problems_since.get(&id).copied().unwrap_or(0);
            let (id, origin) = (format!("{id}{REPEATED}"), Some(origin.clone()));
            proto::Problem { id, text: problem.text, since_ms, origin }
        })
        .collect();
    problems.sort_by_key(|problem| problem.since_ms);
    let witness = state.witness.as_ref();
    Status {
        agent: state.agent_id,
        host: plan.host.clone(),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        next_run_ms: ms(plan.backup),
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
        refused_cluster: state.unrelated.clone().unwrap_or_default().cluster_id,
        locked_stores: plan.locked_stores,
        sensitive_prefixes: plan.sensitive_prefixes,
        lock_margin_ms: plan.lock_margin_ms,
        receivers: plan.receivers.published(state),
        last_backup: last_backup(current),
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

/// The agent's own observations, each with the time for which it counts without a renewal.
fn observations(
    current: &CurrentState,
    backups: &Schedule,
    plan: &Plan,
    now: Timestamp,
) -> Vec<proto::Observation> {
    let (is_running, mut all) = (plan.is_scheduled && !plan.has_stopped, Vec::new());
    let mut own = current.health().observations(backups, now);
    own.extend(current.state.damaged.iter().map(DamagedObject::observation));
    for seen in own {
        let mut add =
            |seen: &Observation, lease_ms| all.push(proto::Observation::of(seen, lease_ms));
        match seen.subject {
            _ if seen.outcome == Outcome::Passed || seen.check == Check::Integrity => add(&seen, 0),
            _ if seen.check.is_drill() => add(&seen, DRILL_LEASE_MS),
            Subject::Named(_) => add(&seen, millis(DEFAULT_AGE)),
            _ => {
                if is_running {
                    add(&seen, millis(plan.renewal * 2 + LEASE_MARGIN));
                }
                // Once this agent is gone, the next backup of any other takes the place of its own.
                if matches!(seen.check, Check::Findings | Check::History)
                    || !is_running && Check::OF_BACKUP.contains(&seen.check)
                {
                    add(&Observation { subject: Subject::Cluster, ..seen }, 0);
                }
            }
        }
    }
    all
}

fn last_backup(current: &CurrentState) -> Option<LastBackup> {
    let state = &current.state;
    let completed = state.failures == 0;
    let snapshot = state.snapshot.as_ref();
    let outcome = match (completed, snapshot) {
        (false, _) => state.last_error.clone(),
        (true, Some(mark)) => format!("snapshot {}, revision {}", mark.number, mark.revision),
        (true, None) => String::new(),
    };
    (state.last_attempt_ms > 0).then(|| LastBackup {
        started_ms: if completed { state.last_backup_ms } else { state.last_started_ms },
        ended_ms: state.last_attempt_ms,
        completed,
        outcome,
        snapshot: snapshot.map_or(0, |mark| mark.number),
        failures: state.failures,
    })
}

/// The bytes of a text in hex; empty if it is not valid.
fn decode_hex(hex: &str) -> Vec<u8> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).unwrap_or_default()
}

/// What is to be written, and the vault that it goes into.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    access: Arc<Access>,
    status: Status,
    /// The observations for the agent's own record; `None` if a single run has nothing to tell.
    observations: Option<Vec<proto::Observation>>,
    /// The last examination of etcd. Its figures are included whenever the status is written.
    care: Option<Report>,
    /// The findings about etcd of an agent that leaves the status to another one.
    needs: Vec<Finding>,
    room: Option<Room>,
    renews_room: bool,
    plan: Plan,
    /// Whether the vault holds the history of another cluster.
    is_refused: bool,
    is_suspended: bool,
}

/// Writes the status of a running agent, in a task of its own.
#[derive(Debug)]
pub struct StatusWriter {
    pending: watch::Sender<Option<Pending>>,
    task: JoinHandle<()>,
}

impl StatusWriter {
    /// Starts the task.
    pub fn start() -> StatusWriter {
        let (pending, mut latest) = watch::channel(None);
        let task = tokio::spawn(async move {
            let (mut pause, mut due) = (None, None);
            loop {
                tokio::select! {
                    changed = latest.changed() => if changed.is_err() { break },
                    Some(()) = OptionFuture::from(due.map(tokio::time::sleep_until)) => {}
                }
                let pending: Option<Pending> = latest.borrow_and_update().clone();
                let Some(pending) = pending.filter(|pending| !pending.is_suspended) else {
                    due = None;
                    continue;
                };
                let renewal = pending.renewal();
                let next = pause.map_or(FIRST_RETRY, |last: Duration| LONGEST_RETRY.min(last * 2));
                pause = (!pending.store(WRITE_TIMEOUT).await).then_some(next);
                due = pause
                    .into_iter()
                    .chain(renewal)
                    .min()
                    .map(|wait| tokio::time::Instant::now() + wait);
            }
        });
        StatusWriter { pending, task }
    }

    /// Writes the current status if it has changed; `in_job`: only for problems or spare keys.
    pub(crate) fn update(&self, new: Pending, in_job: bool) {
        self.pending.send_if_modified(|known| {
            // A refused agent only corrects what this process has written: on the clone of a
            // machine, the object with its id belongs to production.
            if new.is_refused && known.is_none() {
                return false;
            }
            let is_due = known.as_ref().map(Pending::findings).unwrap_or_default()
                != new.findings()
                || known.as_ref().map_or(&[][..], |known| &known.status.spare_wraps)
                    != new.status.spare_wraps
                || known.as_ref().is_some_and(|known| known.is_suspended)
                || known.as_ref().is_some_and(|known| known.has_other_care(&new))
                || !in_job
                    && known.as_ref().is_none_or(|known| {
                        (&known.status, &known.plan) != (&new.status, &new.plan)
                    });
            if is_due {
                *known = Some(new);
            }
            is_due
        });
    }

    /// Renews nothing until the next update, since the vault may belong to another cluster.
    pub(crate) fn suspend(&self) {
        self.pending.send_if_modified(|known| {
            known.as_mut().is_some_and(|known| !std::mem::replace(&mut known.is_suspended, true))
        });
    }
}

impl Drop for StatusWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// What the agent has to tell the vault behind `access` now.
pub(crate) fn pending(
    shared: &Shared,
    access: Arc<Access>,
    backups: &Schedule,
    mut plan: Plan,
) -> Pending {
    // The status belongs to the cluster whose history the vault holds. If that one has lost its
    // data, its own agent must say so.
    let (current, now) = (shared.lock(), shared.clock.now());
    let is_refused = current.state.refused.is_some()
        || current.state.unrelated.is_some() && current.has_other_writer(now);
    let mut own = observations(&current, backups, &plan, now);
    let mut status = status(&current, backups, plan.clone(), now);
    status.spare_wraps = access.spare_wraps();
    if is_refused {
        // Damage and drills are about the vault, whoever has found them.
        own.retain(|seen| {
            let check = Check::named(&seen.check);
            seen.passed == Some(true) || check == Check::Integrity || check.is_drill()
        });
        status = Status { agent: status.agent, host: status.host, ..Status::default() };
        plan = Plan { is_standby: true, is_scheduled: plan.is_scheduled, ..Plan::default() };
    }
    // Pods of a CronJob have a new id each time, and would fill the folder.
    let records = &current.seen.evidence.records;
    let is_needed = plan.is_scheduled
        || current.seen.read.is_none()
        || !status.problems.is_empty()
        || own.iter().any(|seen| Check::named(&seen.check) == Check::Integrity)
        || records.iter().any(|one| one.agent == status.agent)
        || !failures(records, now.as_millisecond()).is_empty();
    let care = current.care.as_ref().filter(|_| plan.is_standby && !is_refused);
    let needs = care.into_iter().flat_map(Report::needs).filter(|found| found.is_checked());
    Pending {
        access,
        status,
        observations: is_needed.then_some(own),
        care: current.care.clone().filter(|_| !plan.is_standby),
        needs: needs.cloned().collect(),
        room: current.room.filter(|_| !is_refused),
        renews_room: current.renews_room,
        plan,
        is_refused,
        is_suspended: false,
    }
}

impl Pending {
    /// Writes the status of a process that is about to end.
    pub(crate) async fn write_once(self) {
        if !self.is_refused {
            self.store(WRITE_TIMEOUT_ONCE).await;
        }
    }

    /// What must be published at once if it changes.
    fn findings(&self) -> Vec<&str> {
        let own = self.observations.iter().flatten().filter(|seen| seen.passed != Some(true));
        own.map(|seen| &*seen.subject)
            .chain(self.status.problems.iter().map(|one| &*one.id))
            .collect()
    }

    /// Whether findings, processes or the room differ, or the database's size by a fifth and a MiB.
    fn has_other_care(&self, other: &Pending) -> bool {
        let ids = |one: &Pending| one.care.as_ref().map(Report::ids);
        let size = |one: &Pending| Some(one.care.as_ref()?.samples.last()?.file_bytes);
        let [old, new] = [self, other].map(|one| size(one).unwrap_or(0));
        let starts = |one: &Pending| one.care.as_ref().map(|care| care.started_ms.clone());
        ids(self) != ids(other)
            || starts(self) != starts(other)
            || self.needs.iter().map(Finding::id).ne(other.needs.iter().map(Finding::id))
            || self.room != other.room
            || old.abs_diff(new) > (old / 5).max(1 << 20)
    }

    /// How soon to write again, so that each observation is renewed twice before it expires.
    fn renewal(&self) -> Option<Duration> {
        let leases = self.observations.iter().flatten().map(|seen| seen.lease_ms.unsigned_abs());
        let leases = leases.map(Duration::from_millis).filter(|lease| *lease > LEASE_MARGIN);
        let room = self.room.filter(|_| self.renews_room).map(|_| Room::RENEWAL);
        leases.map(|lease| lease.saturating_sub(LEASE_MARGIN) / 2).chain(room).min()
    }

    /// Writes the agent's record and the status, and returns whether that has succeeded.
    async fn store(mut self, timeout: Duration) -> bool {
        self.status.written_ms = self.access.clock().now_ms();
        let writing = async { self.write_record().await.and(self.write_status().await) };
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

    async fn write_record(&self) -> Result<(), ChainError> {
        let Some(mut observations) = self.observations.clone() else { return Ok(()) };
        observations.extend(self.needs.iter().map(Finding::observation));
        observations.extend(self.room.as_ref().map(Room::observation));
        agents::write(
            &self.access,
            &Status { observations, problems: Vec::new(), ..self.status.clone() },
        )
        .await
    }

    async fn write_status(&self) -> Result<(), ChainError> {
        if self.plan.is_standby {
            return Ok(());
        }
        let (mut status, before) = match read(&self.access).await {
            Err(AccessError::Store(error)) if error.is_temporary() => return Err(error.into()),
            read => (self.status.clone(), read.unwrap_or_default()),
        };
        let mut care = self.care.clone().or_else(|| Report::of(&before));
        // Start times tell the log writer's cluster from a copy, so only that agent updates them.
        if let Some(care) = care.as_mut().filter(|_| self.plan.log_overdue.is_none()) {
            care.started_ms = Report::of(&before).unwrap_or_default().started_ms;
        }
        status.observations = care.as_ref().map(Report::observations).unwrap_or_default();
        status.spare_wraps.clear();
        keep_evidence(&mut status, before);
        write(&self.access, &status).await
    }
}

/// Only the status shows a lost end of the log or a lost newest commit. So what it says of them
/// stays until this agent knows better, or has completed a backup since.
fn keep_evidence(status: &mut Status, before: Status) {
    let backup = status.last_backup.as_ref();
    if status.has_stopped
        || backup.is_some_and(|backup| backup.completed && backup.ended_ms >= before.written_ms)
    {
        return;
    }
    if log_epoch(&before) > log_epoch(status) {
        status.log_end = before.log_end;
    }
    if (before.head_era, before.head_number) > (status.head_era, status.head_number) {
        (status.head_era, status.head_number) = (before.head_era, before.head_number);
        status.head_sha256 = before.head_sha256;
    }
}

fn log_epoch(status: &Status) -> Option<u64> {
    status.log_end.as_ref().map(|end| end.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::health::Problem;
    use crate::report::problems::{Alarm, Kind};
    use crate::report::state::{AgentState, SnapshotMark};
    use holdfast_policies::zone::Zone;
    use holdfast_vault::chain::Witness;

    #[test]
    fn what_shows_a_loss_stays_until_a_later_backup_is_completed() {
        let log_end = Some(LogPosition { epoch: 2, ..LogPosition::default() });
        let before = Status { written_ms: 10, head_number: 7, log_end, ..Status::default() };
        for (completed, ended_ms, kept) in
            [(true, 9, (7, Some(2))), (false, 11, (7, Some(2))), (true, 11, (5, None))]
        {
            let last_backup = Some(LastBackup { completed, ended_ms, ..LastBackup::default() });
            let mut status = Status { head_number: 5, last_backup, ..Status::default() };
            keep_evidence(&mut status, before.clone());
            assert_eq!((status.head_number, log_epoch(&status)), kept);
        }
    }

    #[test]
    fn the_status_has_the_schedule_and_the_age_of_every_problem() {
        let backups = Schedule::parse("0 * * * *", &Zone::utc()).unwrap();
        let hour =
            |hour: i64| Timestamp::from_second(1_700_000_000 / 3600 * 3600 + hour * 3600).unwrap();
        let vanished = |snapshot: u64| {
            let text = format!("snapshot {snapshot}: record 7.0 vanished");
            vec![Alarm::new(Kind::SnapshotFinding, text)]
        };
        let mut state = AgentState {
            witness: Some(Witness::new("ab".into(), 0, 7, &[3; 32], 99)),
            snapshot: Some(SnapshotMark { number: 6, revision: 99, taken_ms: 5 }),
            last_backup_ms: hour(0).as_millisecond(),
            last_attempt_ms: hour(0).as_millisecond() + 9,
            ..AgentState::default()
        };
        state.problems.replace(|_| true, vanished(6));
        state.problems.set(Kind::BackupWarning, "", ["the clocks are apart".into()]);
        let mut current = CurrentState { state, ..CurrentState::default() };
        let ids = |current: &CurrentState| -> Vec<String> {
            let problems = current.health().problems_and_warnings(&backups, hour(0));
            problems.iter().map(Problem::id).collect()
        };
        let first = ids(&current);
        current.state.note_problems(first.clone().into_iter(), 77);
        // The next backup has the same finding.
        current.state.problems.replace(|_| true, vanished(8));
        assert_eq!(first, ids(&current));
        current.state.problems.set(Kind::Prune, "", ["denied".into()]);
        let second = ids(&current);
        current.state.note_problems(second.into_iter(), 99);
        let plan = Plan { backup: Some(hour(1)), is_scheduled: true, ..Plan::default() };
        let written = status(&current, &backups, plan, hour(0));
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
                ("the last prune failed: denied", 99)
            ]
        );
        let backup = written.last_backup.unwrap();
        assert!(backup.completed && backup.snapshot == 6 && backup.outcome.contains("revision 99"));
        assert_eq!(status(&current, &backups, Plan::default(), hour(0)).overdue_ms, 0);
    }
}
