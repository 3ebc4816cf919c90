//! Merges an agent's status with the one in the vault, which all agents share.
//!
//! Each problem names the agent that has it. An agent that replaces the status carries over:
//! - all problems of the log's writer, until a later epoch; for an agent that will not write one,
//!   until the writer's next round;
//! - the findings of any agent, because nothing else in the vault shows them. These are the alarms
//!   of its rounds, and a failed drill that no report shows or that a simpler drill would hide.

use super::health::Kind;
use holdfast_vault::proto::{Origin, Problem, Status};

/// An agent repeats a failed drill well within this time, so one that has not done so is gone.
const DRILL_LASTS_MS: i64 = 2 * 86_400_000;

/// The agent that writes a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Author {
    pub(super) id: u64,
    /// When its last completed round that read etcd began; 0: it has had none.
    pub(super) examined_ms: i64,
    /// Another agent writes the log, so that one's status stays.
    pub(super) is_standby: bool,
}

impl Author {
    fn has(self, problem: &Problem) -> bool {
        problem.origin.as_ref().is_some_and(|origin| origin.agent == self.id)
    }
}

/// What replaces the vault's status `before`; `None`: it stays.
pub(super) fn merged(
    mut own: Status,
    author: Author,
    before: Option<Status>,
    now_ms: i64,
) -> Option<Status> {
    own.written_ms = now_ms;
    attribute(&mut own, author.id);
    let Some(mut before) = before else { return (!author.is_standby).then_some(own) };
    // An earlier version names no agent.
    if before.problems.iter().all(|problem| problem.origin.is_none()) {
        let is_own = before.host == own.host && !author.is_standby;
        attribute(&mut before, if is_own { author.id } else { 0 });
    }
    let mut others = before.clone();
    others.problems.retain(|problem| !author.has(problem));
    if author.is_standby {
        // It also corrects what it reported before it knew who writes the log.
        if before.problems.iter().any(|problem| author.has(problem) && !is_finding(problem)) {
            others.problems.extend(own.problems.iter().filter(|it| !is_finding(it)).cloned());
        }
        carry_over(&mut others, &own, 0, now_ms);
        return Some(others).filter(|it| *it != before);
    }
    carry_over(&mut own, &others, author.examined_ms, now_ms);
    keep_evidence(&mut own, others);
    Some(own)
}

/// Whether other agents carry it over also if its agent does not write the log.
pub(super) fn is_finding(problem: &Problem) -> bool {
    problem.origin.as_ref().is_some_and(|origin| origin.found_ms > 0)
}

/// Whether `stored` has every problem of `own`, as the author's.
pub(super) fn shows_all(stored: &Status, own: &Status, author: Author) -> bool {
    let shown = || stored.problems.iter().filter(|it| author.has(it));
    own.problems.iter().all(|problem| shown().any(|it| it.id == problem.id))
}

/// Names the agent in all problems of its status.
fn attribute(status: &mut Status, agent: u64) {
    let log_epoch = log_epoch(status).filter(|_| !status.has_stopped);
    for problem in &mut status.problems {
        problem.origin = Some(Origin {
            agent,
            host: status.host.clone(),
            found_ms: problem.origin.as_ref().map_or(0, |origin| origin.found_ms),
            log_epoch,
            next_run_ms: status.next_run_ms,
        });
    }
}

/// Adds the problems of `other` that still stand after a round that began at `examined_ms`.
fn carry_over(status: &mut Status, other: &Status, examined_ms: i64, now_ms: i64) {
    // Such an agent goes on standby, or begins an epoch. A writer in a long job does not renew the
    // time of its next round.
    let is_candidate = status.next_run_ms > 0 && status.log_overdue_ms > 0;
    for problem in &other.problems {
        let Some(origin) = &problem.origin else { continue };
        let is_writers =
            origin.log_epoch > log_epoch(status) && (is_candidate || now_ms < origin.next_run_ms);
        let is_standing = match problem.id == Kind::Drill.name() {
            true => now_ms.saturating_sub(origin.found_ms) < DRILL_LASTS_MS,
            false => {
                examined_ms <= origin.found_ms
                    && status.problems.iter().all(|known| known.id != problem.id)
            }
        };
        if is_writers || is_finding(problem) && is_standing {
            // A clock that is ahead must not make it last.
            let origin = Some(Origin { found_ms: origin.found_ms.min(now_ms), ..origin.clone() });
            status.problems.push(Problem { origin, ..problem.clone() });
        }
    }
    status.problems.sort_by_key(|problem| problem.since_ms);
}

/// Only the status shows a lost end of the log or a lost newest commit. So what it says of them
/// stays until this agent knows better, or has completed a round since.
fn keep_evidence(status: &mut Status, before: Status) {
    let round = status.last_round.as_ref();
    if status.has_stopped
        || round.is_some_and(|round| round.completed && round.ended_ms >= before.written_ms)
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
    use holdfast_vault::proto::{LastRound, LogPosition};

    /// The vault's status, and the time.
    #[derive(Clone, Default)]
    struct Vault(Option<Status>, i64);

    /// Its next round is at 1,000. A drill, and problems with a capital letter, were found at 100.
    fn status(epoch: Option<u64>, ids: &[&str]) -> Status {
        let problem = |id: &&str| {
            let is_finding = *id == "drill" || id.starts_with(char::is_uppercase);
            let origin = is_finding.then(|| Origin { found_ms: 100, ..Origin::default() });
            Problem { id: (*id).to_owned(), origin, ..Problem::default() }
        };
        Status {
            next_run_ms: 1_000,
            log_end: end(epoch),
            problems: ids.iter().map(problem).collect(),
            ..Status::default()
        }
    }

    fn end(epoch: Option<u64>) -> Option<LogPosition> {
        epoch.map(|epoch| LogPosition { epoch, ..LogPosition::default() })
    }

    fn agent(id: u64, examined_ms: i64) -> Author {
        Author { id, examined_ms, is_standby: false }
    }

    fn standby(id: u64) -> Author {
        Author { is_standby: true, ..agent(id, 0) }
    }

    impl Vault {
        fn at(&self, now_ms: i64) -> Vault {
            Vault(self.0.clone(), now_ms)
        }

        /// Returns the problems afterwards, in the order of their ids.
        fn write(&mut self, author: Author, own: Status) -> String {
            self.0 = merged(own, author, self.0.clone(), self.1).or(self.0.take());
            let problems = self.0.iter().flat_map(|status| &status.problems);
            let mut ids = Vec::from_iter(problems.map(|problem| problem.id.as_str()));
            ids.sort_unstable();
            ids.join(" ")
        }
    }

    #[test]
    fn only_the_writer_of_the_log_or_its_successor_ends_its_problems() {
        let mut vault = Vault(None, 200);
        vault.write(agent(1, 0), status(Some(3), &["Gap", "replica"]));
        for epoch in [None, None, Some(2)] {
            assert_eq!(vault.write(agent(2, 150), status(epoch, &["etcd"])), "Gap etcd replica");
        }
        assert_eq!(vault.write(standby(2), status(None, &[])), "Gap replica");
        assert_eq!(vault.at(200).write(agent(1, 0), status(None, &[])), "");
        assert_eq!(vault.at(200).write(agent(2, 0), status(Some(4), &[])), "Gap");
        assert_eq!(vault.at(1_000).write(agent(2, 150), status(None, &[])), "");
        let candidate = |epoch| Status { log_overdue_ms: 9, ..status(epoch, &[]) };
        assert_eq!(vault.at(1_000).write(agent(2, 150), candidate(None)), "Gap replica");
        assert_eq!(vault.at(1_000).write(agent(2, 150), candidate(Some(4))), "");
        vault.write(agent(1, 0), Status { has_stopped: true, ..status(Some(3), &["replica"]) });
        assert_eq!(vault.write(agent(2, 0), status(None, &[])), "");
    }

    #[test]
    fn the_problems_of_an_earlier_version_belong_to_its_host() {
        let old = Vault(Some(Status { host: "a".into(), ..status(Some(3), &["replica"]) }), 200);
        let on = |host: &str| Status { host: host.into(), ..status(None, &[]) };
        let mut vault = old.clone();
        assert_eq!(vault.write(agent(2, 0), on("b")), "replica");
        assert_eq!(vault.write(agent(2, 0), on("b")), "replica");
        assert_eq!(old.clone().write(standby(2), on("b")), "replica");
        assert_eq!(old.clone().write(standby(2), on("a")), "replica");
        assert_eq!(old.clone().write(agent(1, 0), on("a")), "");
    }

    #[test]
    fn a_standby_adds_only_findings_and_corrects_what_it_has_reported() {
        let mut vault = Vault(None, 200);
        assert_eq!(vault.write(standby(2), status(None, &["Gap"])), "");
        vault.write(agent(1, 0), status(Some(3), &["replica"]));
        assert_eq!(vault.write(standby(2), status(None, &["Gap", "etcd"])), "Gap replica");
        assert_eq!(merged(status(None, &["Gap"]), standby(2), vault.0.clone(), 300), None);
        assert_eq!(vault.write(agent(2, 0), status(None, &["replica"])), "replica replica");
        assert_eq!(vault.write(standby(2), status(None, &["etcd"])), "etcd replica");
        assert_eq!(vault.write(standby(2), status(None, &[])), "replica");
    }

    #[test]
    fn an_alarm_lasts_until_a_later_round_and_a_drill_until_its_agent_is_gone() {
        let mut vault = Vault(None, 200);
        vault.write(agent(2, 0), status(None, &["Gap", "drill", "etcd"]));
        vault.write(agent(1, 0), status(None, &["Own"]));
        for (own, examined_ms, now_ms, expected) in [
            (&[][..], 100, 200, "Gap drill"),
            (&[], 101, 200, "drill"),
            (&[], 0, 100 + DRILL_LASTS_MS, "Gap"),
            (&["Gap"], 0, 200, "Gap drill"),
            (&["drill"], 101, 200, "drill drill"),
        ] {
            assert_eq!(vault.at(now_ms).write(agent(1, examined_ms), status(None, own)), expected);
        }
    }

    #[test]
    fn a_finding_from_the_future_ends_with_the_next_round() {
        let mut vault = Vault(None, 20);
        vault.write(agent(2, 0), status(None, &["Gap"]));
        assert_eq!(vault.write(agent(1, 10), status(None, &[])), "Gap");
        assert_eq!(vault.at(40).write(agent(1, 30), status(None, &[])), "");
    }

    #[test]
    fn what_shows_a_loss_stays_until_a_later_round_is_completed() {
        let before =
            Status { written_ms: 100, log_end: end(Some(3)), head_number: 9, ..Status::default() };
        for (own, completed, ended_ms, expected) in [
            (None, true, 50, (Some(3), 9)),
            (Some(2), false, 150, (Some(3), 9)),
            (Some(4), true, 50, (Some(4), 9)),
            (None, true, 150, (None, 5)),
        ] {
            let last_round = Some(LastRound { completed, ended_ms, ..LastRound::default() });
            let mut status =
                Status { log_end: end(own), head_number: 5, last_round, ..Status::default() };
            keep_evidence(&mut status, before.clone());
            assert_eq!((log_epoch(&status), status.head_number), expected);
        }
    }
}
