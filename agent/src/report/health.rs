//! The agent's state as observations, and the verdict on them as `/healthz`, the hooks and the
//! metrics show it. A new agent gets two scheduled backups for its first one.

use crate::report::problems::{Class, Kind, Source};
use crate::report::state::AgentState;
use holdfast_policies::health::{
    Check, Inventory, Observation, Outcome, Stamp, Subject, Verdict, assess,
};
use holdfast_policies::schedule::Schedule;
use holdfast_vault::format::hex;
use jiff::{SignedDuration, Timestamp};
use sha2::{Digest, Sha256};
use std::fmt::Write as _;

/// Added to the time of two scheduled backups, because a backup itself takes time.
pub(crate) const BACKUP_ALLOWANCE: SignedDuration = SignedDuration::from_mins(10);

/// The agent's state, and what is known of this process alone.
#[derive(Debug, Clone, Copy)]
pub struct Health<'a> {
    /// Alarms, the last backup, the last drill, warnings.
    pub state: &'a AgentState,
    /// One message for each damaged object that the newest snapshot needs.
    pub damaged: &'a [String],
}

/// One problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Its kind.
    pub kind: Kind,
    /// A description in one line.
    pub text: String,
    /// The agent that has found it; 0: it is a fact about the vault.
    pub agent: u64,
}

/// The result of the evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthReport {
    /// Whether there is no problem.
    pub ok: bool,
    /// One line: the first problem, or when the last backup began.
    pub reason: String,
    /// All problems.
    pub problems: Vec<Problem>,
    /// What should be corrected, but endangers no snapshot yet.
    pub warnings: Vec<String>,
}

impl Problem {
    /// An id that stays the same from backup to backup. Digits in the text are left out, because
    /// they change while the cause stays.
    pub fn id(&self) -> String {
        released_id(self.kind.class(), &self.text)
    }
}

fn released_id(class: Class, text: &str) -> String {
    if matches!(class, Class::Drill | Class::Backups) {
        return class.name().to_owned();
    }
    let lasting: String = text.chars().filter(|char| !char.is_ascii_digit()).collect();
    format!("{}-{}", class.name(), hex(&Sha256::digest(lasting)[..4]))
}

impl Health<'_> {
    /// The problems in this agent's map that fail a check.
    fn own(&self) -> impl Iterator<Item = (Kind, Observation)> {
        let state = self.state;
        state.problems.messages().filter_map(|(kind, text)| {
            let is_unrelated = kind == Kind::BackupFailed && state.unrelated.is_some();
            let check = if is_unrelated { Check::History } else { kind.check()? };
            let prefix = if matches!(kind.source(), Source::Job(_)) { "" } else { "alarm: " };
            let subject = Subject::Agent(state.agent_id);
            Some((kind, Observation::failed(check, subject, format!("{prefix}{text}"))))
        })
    }

    /// A failed observation as a problem.
    pub(super) fn problem(&self, found: &Observation) -> Problem {
        let own = self.own().find(|(_, own)| own.is_same_check(found) && own.text == found.text);
        let kind = own.map_or_else(|| Kind::of_check(found.check), |(kind, _)| kind);
        Problem { kind, text: one_line(&found.to_string()), agent: found.agent }
    }

    /// What this agent has observed itself, except for damage.
    pub(super) fn observations(&self, backups: &Schedule, now: Timestamp) -> Vec<Observation> {
        let (state, mut all) = (self.state, self.state.observed.clone());
        all.extend(self.own().map(|(_, found)| found));
        let mut add = |check, text: String| {
            all.push(Observation::failed(check, Subject::Agent(state.agent_id), text));
        };
        if is_overdue(self.last_backup().or(self.waiting_since()).unwrap_or(now), backups, now) {
            add(Check::Schedule, self.describe_last_backup(true));
        } else if state.failures > 0 {
            add(Check::LastBackup, self.describe_failures());
        }
        all.extend(state.drill_failure.iter().map(|failure| failure.observation(state.agent_id)));
        for found in all.iter_mut().filter(|found| found.outcome == Outcome::Failed) {
            let since_ms = state.problems_since.get(&self.problem(found).id());
            (found.agent, found.since_ms) = (state.agent_id, since_ms.copied().unwrap_or(0));
            if found.at == Stamp::default() {
                found.at.time_ms = found.since_ms.max(state.last_attempt_ms);
            }
        }
        all
    }

    /// The verdict on this agent's own observations and those that it has read from the vault.
    pub fn verdict(&self, backups: &Schedule, now: Timestamp) -> Verdict {
        let mut all = self.observations(backups, now);
        let damaged = |text| {
            Observation::failed(Check::Integrity, Subject::Agent(0), format!("damaged: {text}"))
        };
        all.extend(self.damaged.iter().map(damaged));
        all.extend(self.state.learned.iter().cloned());
        // The agent learns only of findings about the newest snapshot.
        let snapshots = self.state.learned.iter().filter_map(|found| match found.subject {
            Subject::Snapshot(number) => Some(number),
            _ => None,
        });
        assess(
            &all,
            &Inventory { snapshots: snapshots.collect(), ..Inventory::default() },
            now.as_millisecond(),
        )
    }

    /// Lists the problems and says whether the cluster is protected.
    pub fn evaluate(&self, backups: &Schedule, now: Timestamp) -> HealthReport {
        let verdict = self.verdict(backups, now);
        let problems = Vec::from_iter(verdict.problems.iter().map(|found| self.problem(found)));
        let reason = match problems.first() {
            Some(first) => self.first_line(first),
            None => one_line(&self.describe_last_backup(false)),
        };
        // The first line already tells of this agent's failed backups.
        let is_shown = |found: &&Observation| {
            (found.check, found.agent) != (Check::LastBackup, self.state.agent_id)
        };
        let warnings = verdict.warnings.iter().chain(&verdict.notes).filter(is_shown);
        let warnings = warnings.map(|found| one_line(&found.to_string())).collect();
        HealthReport { ok: problems.is_empty(), reason, problems, warnings }
    }

    /// The problems that hooks report: those of `report`, and backups that failed `after` times in
    /// a row, long before the recovery point is too old.
    pub(crate) fn problems_for_hooks(&self, report: &HealthReport, after: u32) -> Vec<Problem> {
        let mut problems = report.problems.clone();
        let is_listed = problems.iter().any(|problem| problem.kind == Kind::Overdue);
        if !is_listed && self.state.failures >= after.max(1) {
            let (text, agent) = (self.describe_failures(), self.state.agent_id);
            problems.push(Problem { kind: Kind::Overdue, text, agent });
        }
        problems
    }

    /// All problems and, behind them, all warnings.
    pub(crate) fn problems_and_warnings(&self, backups: &Schedule, now: Timestamp) -> Vec<Problem> {
        self.verdict(backups, now).failures().map(|found| self.problem(found)).collect()
    }

    fn describe_failures(&self) -> String {
        match (self.state.failures, one_line(&self.state.last_error)) {
            (1, error) => format!("the last backup failed: {error}"),
            (count, error) => format!("the last {count} backups failed; the latest error: {error}"),
        }
    }

    /// The page's first line: the first problem, with a count if there are more of its kind.
    fn first_line(&self, first: &Problem) -> String {
        let alarms = self.state.problems.alarms().count();
        match first.kind.class() {
            Class::Alarm if alarms > 1 => format!("{} (and {} more)", first.text, alarms - 1),
            Class::Damage if !self.damaged.is_empty() => {
                format!("{} {}", self.damaged.len(), first.text)
            }
            _ => first.text.clone(),
        }
    }

    fn last_backup(&self) -> Option<Timestamp> {
        self.state.run_history().last_backup
    }

    /// When the first process in this state directory started, until a backup is complete.
    pub(crate) fn waiting_since(&self) -> Option<Timestamp> {
        Timestamp::from_millisecond(self.state.waiting_since_ms).ok().filter(|at| !at.is_zero())
    }

    fn describe_last_backup(&self, late: bool) -> String {
        let error = match self.state.last_error.as_str() {
            "" => String::new(),
            error => format!("; {} attempts failed, the last: {error}", self.state.failures),
        };
        match (self.last_backup(), self.waiting_since().filter(|_| late)) {
            (Some(last), _) => format!("the last completed backup began {last}{error}"),
            (None, Some(first)) => format!("no backup was completed since {first}{error}"),
            (None, None) => format!("waiting for the first backup{error}"),
        }
    }
}

/// Whether two scheduled backups and [`BACKUP_ALLOWANCE`] have passed since a moment.
pub fn is_overdue(since: Timestamp, backups: &Schedule, now: Timestamp) -> bool {
    overdue_at(since.min(now), backups).is_some_and(|moment| now > moment)
}

/// Whether at most one backup was due since a snapshot.
pub(crate) fn keeps_schedule(taken_ms: i64, backups: &Schedule, now: Timestamp) -> bool {
    let taken = Timestamp::from_millisecond(taken_ms).ok().filter(|taken| *taken <= now);
    let second = taken.and_then(|taken| backups.next_after(backups.next_after(taken)?));
    second.is_some_and(|second| now < second)
}

/// When two scheduled backups and [`BACKUP_ALLOWANCE`] will have passed.
pub(crate) fn overdue_at(since: Timestamp, backups: &Schedule) -> Option<Timestamp> {
    let second = backups.next_after(since).and_then(|tick| backups.next_after(tick))?;
    second.checked_add(BACKUP_ALLOWANCE).ok()
}

impl HealthReport {
    /// The `/healthz` page: the result and its reason, then a line for each further problem and
    /// each warning.
    pub fn page(&self) -> String {
        let mut page = format!("{}: {}\n", if self.ok { "ok" } else { "not ok" }, self.reason);
        for problem in self.problems.iter().skip(1) {
            let _ = writeln!(page, "also: {}", problem.text);
        }
        for warning in &self.warnings {
            let _ = writeln!(page, "warning: {warning}");
        }
        page
    }
}

/// Joins the lines of an error message.
fn one_line(text: &str) -> String {
    let mut joined = String::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        joined.push_str(match joined.chars().last() {
            None => "",
            Some(':') => " ",
            Some(_) => "; ",
        });
        joined.push_str(line);
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::problems::Alarm;
    use crate::report::state::DrillFailure;
    use holdfast_policies::zone::Zone;

    fn at(minutes: i64) -> Timestamp {
        Timestamp::from_second(1_700_000_000 / 3600 * 3600 + minutes * 60).unwrap()
    }

    fn hourly() -> Schedule {
        Schedule::parse("0 * * * *", &Zone::utc()).unwrap()
    }

    /// A state whose last completed backup began at this minute.
    fn completed(minutes: i64) -> AgentState {
        AgentState { last_backup_ms: at(minutes).as_millisecond(), ..AgentState::default() }
    }

    fn alarm(text: &str) -> Alarm {
        Alarm::new(Kind::SnapshotFinding, text)
    }

    fn drill_failure(level: &str, reason: &str) -> Option<DrillFailure> {
        let (level, reason) = (level.to_owned(), reason.to_owned());
        Some(DrillFailure { level, reason, ..DrillFailure::default() })
    }

    /// Evaluates a state of an agent that first started at this minute.
    fn evaluate(
        state: &AgentState,
        damaged: &[String],
        started: i64,
        minutes: i64,
    ) -> HealthReport {
        let state = &AgentState { waiting_since_ms: at(started).as_millisecond(), ..state.clone() };
        Health { state, damaged }.evaluate(&hourly(), at(minutes))
    }

    #[test]
    fn health_fails_ten_minutes_after_the_second_missed_backup() {
        let mut state = AgentState::default();
        assert!(evaluate(&state, &[], 5, 6).ok);
        assert!(evaluate(&state, &[], 5, 130).ok);
        assert!(!evaluate(&state, &[], 5, 131).ok);
        state.last_backup_ms = at(60).as_millisecond();
        assert!(evaluate(&state, &[], 5, 190).ok);
        (state.failures, state.last_error) = (3, "store: no route".into());
        let report = evaluate(&state, &[], 5, 191);
        assert!(!report.ok && report.reason.contains("no route"), "{report:?}");
    }

    #[test]
    fn alarms_and_failed_drills_are_never_ok() {
        let evaluate = |state: &AgentState, damaged: &[String]| evaluate(state, damaged, 0, 1);
        let fresh = completed(0);
        assert!(evaluate(&fresh, &[]).ok);
        let drill = drill_failure("L5", "HashKV differs");
        let drill = AgentState { drill_failure: drill, ..fresh.clone() };
        assert!(evaluate(&drill, &[]).reason.contains("L5"));
        assert!(!evaluate(&drill, &[]).ok);
        let damaged = evaluate(&fresh, &["object ab: gone".to_owned()]);
        assert!(damaged.reason.contains("1 damaged: object ab"));
        assert!(!damaged.ok);
        let mut state = fresh;
        state.problems.replace(|_| true, ["record 7.0 vanished", "another"].map(alarm));
        let report = evaluate(&state, &[]);
        assert!(!report.ok && report.reason.contains("7.0") && report.reason.contains("1 more"));
    }

    #[test]
    fn each_kind_in_the_map_fails_the_health_check_unless_it_is_a_warning() {
        for kind in Kind::ALL.iter().filter(|kind| !matches!(kind.source(), Source::Verdict(_))) {
            let mut state = completed(0);
            state.problems.set(*kind, "", ["cause".to_owned()]);
            let report = evaluate(&state, &[], 0, 1);
            let failing = Vec::from_iter(report.problems.iter().map(|problem| problem.kind));
            assert_eq!(failing, Vec::from_iter((kind.class() != Class::Warning).then_some(*kind)));
            assert_eq!(report.warnings.len(), usize::from(matches!(kind.source(), Source::Job(_))));
        }
    }

    #[test]
    fn the_page_lists_every_problem() {
        let mut state = completed(0);
        let page = |state: &AgentState, damaged: &[String], minutes| {
            evaluate(state, damaged, 0, minutes).page()
        };
        let last = at(0);
        assert_eq!(page(&state, &[], 1), format!("ok: the last completed backup began {last}\n"));
        state.problems.set(Kind::BackupWarning, "", ["the clocks are 5m apart".into()]);
        let warned = page(&state, &[], 1);
        assert!(
            warned.starts_with("ok: ") && warned.ends_with("\nwarning: the clocks are 5m apart\n")
        );
        state.drill_failure = drill_failure("", "\n  no etcd\n");
        state.problems.replace(|_| true, [alarm("record 7.0 vanished")]);
        let damaged = ["object ab: gone".to_owned(), "object cd: rotten".to_owned()];
        assert_eq!(
            page(&state, &damaged, 1_000),
            format!(
                "not ok: alarm: record 7.0 vanished\n\
                 also: damaged: object ab: gone\n\
                 also: damaged: object cd: rotten\n\
                 also: the last drill failed: it could not be done: no etcd\n\
                 also: the last completed backup began {last}\n\
                 warning: the clocks are 5m apart\n"
            )
        );
    }

    #[test]
    fn hooks_report_failed_backups_before_the_recovery_point_is_old() {
        let mut state = completed(0);
        let reported = |state: &AgentState, minutes, after| {
            let health = Health { state, damaged: &[] };
            let report = health.evaluate(&hourly(), at(minutes));
            let problems = health.problems_for_hooks(&report, after);
            problems.into_iter().map(|problem| problem.text).collect::<Vec<_>>()
        };
        assert!(reported(&state, 1, 0).is_empty());
        (state.failures, state.last_error) = (1, "no route".into());
        assert_eq!(reported(&state, 1, 1), ["the last backup failed: no route"]);
        assert!(reported(&state, 1, 2).is_empty());
        state.failures = 2;
        assert_eq!(
            reported(&state, 1, 2),
            ["the last 2 backups failed; the latest error: no route"]
        );
        assert_eq!(reported(&state, 1_000, 2).len(), 1, "late backups are one problem");
    }
}
