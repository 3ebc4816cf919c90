//! Leaves prunes and drills to the agent that writes the log, as long as that one does them.
//!
//! In doubt an agent does the job itself: a second prune or drill only costs requests.

use super::Worker;
use crate::daemon::cycle::Ending;
use crate::log::Role;
use crate::report::health::keeps_schedule;
use crate::report::problems::Kind;
use crate::stores::findings;
use holdfast_policies::duration::millis;
use holdfast_policies::health::{Check, Outcome};
use holdfast_policies::schedule::Schedule;
use holdfast_restore::evidence::MAX_SKEW_MS;
use holdfast_vault::proto::Report;
use jiff::Timestamp;

impl Worker {
    /// Whether another agent prunes after each backup. A prune begins by writing the hint, and one
    /// that fails is among its agent's warnings.
    pub(super) async fn is_pruned_elsewhere(&self) -> bool {
        let has_doubt = {
            let state = &self.context.shared.lock().state;
            let mut warnings = state.learned.iter().filter(|found| found.check == Check::Upkeep);
            state.problems.has(Kind::Prune)
                || warnings.any(|found| found.outcome == Outcome::Failed)
        };
        let is_standby = self.link.role() == Role::Standby;
        let Some(vault) = self.context.vault.last_read().filter(|_| is_standby && !has_doubt)
        else {
            return false;
        };
        let hint = vault.store().head(&vault.access().names().hint()).await;
        let (backups, now) = (&self.context.backups, self.context.env.clock.now());
        hint.is_ok_and(|hint| keeps_schedule(hint.modified_ms, backups, now))
    }

    /// How the scheduled drill ends if it is left to another agent. An agent's first drill proves
    /// its own configuration, and only its own drill ends its failure.
    pub(super) async fn drill_elsewhere(&self) -> Option<Ending> {
        let context = self.context.clone();
        let config = context.config.drill.as_ref()?;
        let last_ms = {
            let state = &context.shared.lock().state;
            Some(state.last_drill_ms).filter(|ms| *ms > 0 && state.drill_failure.is_none())?
        };
        if self.link.role() != Role::Standby {
            return None;
        }
        let vault = context.vault.current().await.ok()?;
        findings::learn(&context, vault.chain()).await.ok()?;
        let evidence = context.shared.lock().seen.evidence.clone();
        let turn = Turn {
            drills: &config.schedule.schedule(&context.config.schedule.time_zone),
            last_ms,
            timeout_ms: millis(config.timeout),
            needs_api_server: config.api_server_binary.is_some(),
            is_planned: evidence.status.is_some_and(|status| status.next_drill_ms > 0),
        };
        turn.ending(evidence.reports.newest_passed(), self.context.env.clock.now_ms())
    }
}

/// A drill that is due on standby.
struct Turn<'a> {
    drills: &'a Schedule,
    /// When this agent's last drill began.
    last_ms: i64,
    timeout_ms: i64,
    needs_api_server: bool,
    /// Whether the agent that writes the log has a schedule of drills.
    is_planned: bool,
}

impl Turn<'_> {
    /// How the due drill ends, given the newest one that has `passed`. `None`: this agent runs it.
    fn ending(&self, passed: Option<&Report>, now_ms: i64) -> Option<Ending> {
        let next_after = |time_ms| {
            let next = self.drills.next_after(Timestamp::from_millisecond(time_ms).ok()?);
            next.map(Timestamp::as_millisecond)
        };
        let is_current = |report: &&Report| {
            report.started_ms <= now_ms + MAX_SKEW_MS
                && next_after(report.started_ms) > Some(now_ms)
        };
        if let Some(report) = passed.filter(is_current) {
            let has_api_server =
                report.checks.iter().any(|name| Check::named(name) == Check::ApiServer);
            return (has_api_server || !self.needs_api_server).then_some(Ending::Done);
        }
        let due_ms = next_after(self.last_ms)?;
        let until_ms = due_ms.saturating_add(self.timeout_ms).min(next_after(due_ms)?);
        (self.is_planned && (due_ms..until_ms).contains(&now_ms)).then_some(Ending::Postponed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_policies::zone::Zone;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_standby_waits_for_the_drill_of_this_turn_and_no_longer_than_a_drill_may_take() {
        let drills = Schedule::parse("0 3 * * *", &Zone::utc()).unwrap();
        let usual = Turn {
            drills: &drills,
            last_ms: 3 * HOUR_MS,
            timeout_ms: 2 * HOUR_MS,
            needs_api_server: false,
            is_planned: true,
        };
        let ending = |turn: &Turn<'_>, passed: i64, now: i64| {
            let report = Report { started_ms: passed * HOUR_MS, ..Report::default() };
            turn.ending(Some(&report), now * HOUR_MS)
        };
        assert_eq!(ending(&usual, 27, 28), Some(Ending::Done));
        assert_eq!(ending(&usual, 26, 28), Some(Ending::Postponed));
        assert_eq!(ending(&usual, 40, 28), Some(Ending::Postponed), "it is from the future");
        assert_eq!(ending(&usual, 3, 29), None);
        assert_eq!(ending(&Turn { is_planned: false, ..usual }, 3, 27), None);
        assert_eq!(ending(&Turn { needs_api_server: true, ..usual }, 27, 28), None);
        assert_eq!(ending(&Turn { timeout_ms: i64::MAX, ..usual }, 27, 51), None);
    }
}
