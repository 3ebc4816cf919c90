//! Keeps the findings of several agents in the vault's one status.
//!
//! The writer of the log replaces the status. It carries over two kinds of problems that other
//! agents have found, because nothing else in the vault shows them: the alarms of their rounds, and
//! a failed drill of which no report tells, or one that a drill without keys would supersede.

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
    /// Another agent writes the log, so only its findings go into that one's status.
    pub(super) is_standby: bool,
}

impl Author {
    /// Removes what this agent has found earlier, since it knows better by now.
    pub(super) fn remove_own(self, before: &mut Status) {
        before
            .problems
            .retain(|it| it.origin.as_ref().is_none_or(|origin| origin.agent != self.id));
    }
}

/// Adds the findings of `other` that still stand after a round that began at `examined_ms`.
pub(super) fn carry_over(status: &mut Status, other: &Status, examined_ms: i64, now_ms: i64) {
    for problem in &other.problems {
        let Some(origin) = &problem.origin else { continue };
        let is_added = match problem.id == Kind::Drill.name() {
            true => {
                now_ms.saturating_sub(origin.found_ms) < DRILL_LASTS_MS
                    && !status.problems.contains(problem)
            }
            false => {
                examined_ms <= origin.found_ms
                    && status.problems.iter().all(|known| known.id != problem.id)
            }
        };
        // A clock that is ahead must not make it last.
        let origin = Some(Origin { found_ms: origin.found_ms.min(now_ms), ..origin.clone() });
        status.problems.extend(is_added.then(|| Problem { origin, ..problem.clone() }));
    }
    status.problems.sort_by_key(|problem| problem.since_ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(id: &str, agent: u64) -> Problem {
        let origin = Some(Origin { agent, found_ms: 100, ..Origin::default() });
        Problem { id: id.to_owned(), origin, ..Problem::default() }
    }

    #[test]
    fn a_finding_from_the_future_ends_with_the_next_round() {
        let ahead = Status { problems: vec![found("alarm-1", 2)], ..Status::default() };
        let (mut first, mut second) = Default::default();
        carry_over(&mut first, &ahead, 10, 20);
        carry_over(&mut second, &first, 30, 40);
        assert_eq!((first.problems.len(), second.problems.len()), (1, 0));
    }

    #[test]
    fn an_alarm_lasts_until_a_later_round_and_a_drill_until_its_agent_is_gone() {
        let outage = Problem { id: "alarm-1".to_owned(), ..Problem::default() };
        let (alarm, drill) = (found("alarm-2", 2), found("drill", 2));
        let all = vec![outage, found("alarm-3", 1), alarm.clone(), drill.clone()];
        for (own, examined_ms, now_ms, expected) in [
            (vec![], 100, 200, vec![alarm.clone(), drill.clone()]),
            (vec![], 101, 200, vec![drill.clone()]),
            (vec![], 0, 100 + DRILL_LASTS_MS, vec![alarm.clone()]),
            (vec![found("alarm-2", 1)], 0, 200, vec![found("alarm-2", 1), drill.clone()]),
            (vec![found("drill", 1)], 101, 200, vec![found("drill", 1), drill.clone()]),
            (vec![drill.clone()], 101, 200, vec![drill.clone()]),
        ] {
            let author = Author { id: 1, examined_ms, is_standby: false };
            let mut before = Status { problems: all.clone(), ..Status::default() };
            let mut status = Status { problems: own, ..Status::default() };
            author.remove_own(&mut before);
            carry_over(&mut status, &before, examined_ms, now_ms);
            assert_eq!(status.problems, expected, "{examined_ms} {now_ms}");
        }
    }
}
