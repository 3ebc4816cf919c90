//! The observations that a vault holds: those of each agent, those of the drills, and the problems
//! that agents of earlier versions have put into the status.

use holdfast_policies::health::{
    Check, Inventory, Observation, Outcome, Stamp, Subject, Verdict, assess,
};
use holdfast_vault::access::AccessError;
use holdfast_vault::agents::{self, AgentRecord, damaged_object};
pub use holdfast_vault::agents::{object_name, suspects};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::proto::{ObjectKind, Problem, Status};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::snapshot::view::SnapshotView;
use holdfast_vault::{care, status};
use std::collections::BTreeMap;

use super::drill::Reports;
use crate::node::control_plane::coverage::Coverage;
use crate::support::text;

/// An agent repeats a failed drill well within this time, so one that has not done so is gone.
pub const DRILL_LEASE_MS: i64 = 2 * 86_400_000;
/// Ends the id of each problem that the status repeats for earlier versions. Those drop the fields
/// that they do not know when they add to it.
pub const REPEATED: char = '+';
/// A greater difference between the clocks of an agent and the store is an alarm.
pub const MAX_SKEW_MS: i64 = 60_000;

/// What was read from a vault.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// The reports of drills.
    pub reports: Reports,
    /// The objects of the agents.
    pub records: Vec<AgentRecord>,
    /// The status, if it can be opened.
    pub status: Option<Status>,
}

impl Evidence {
    /// Reads all but the reports that are `known`.
    #[holdfast_vault::boxed]
    pub async fn read(chain: &Chain, known: Reports) -> Result<Evidence, ChainError> {
        Evidence::with_reports(chain, known.update(chain)).await
    }

    /// Reads what a verdict depends on. Older reports count only if they may hold or end a failure.
    #[holdfast_vault::boxed]
    pub(crate) async fn read_current(chain: &Chain, now_ms: i64) -> Result<Evidence, ChainError> {
        let mut evidence = Evidence::with_reports(chain, Reports::latest(chain)).await?;
        let observations = evidence.observations(chain, now_ms);
        let has_all_passed = observations.iter().all(|seen| seen.outcome == Outcome::Passed);
        if !has_all_passed || !evidence.reports.cover_all(chain) {
            evidence.reports = evidence.reports.update(chain).await?;
        }
        Ok(evidence)
    }

    async fn with_reports(
        chain: &Chain,
        reports: impl Future<Output = Result<Reports, ChainError>>,
    ) -> Result<Evidence, ChainError> {
        let access = chain.access();
        let (reports, records, status) =
            futures::join!(reports, agents::read(access), status::read(access));
        match status {
            Err(AccessError::Store(error)) if error.is_temporary() => Err(error.into()),
            status => Ok(Evidence { reports: reports?, records: records?, status: status.ok() }),
        }
    }

    /// All observations.
    pub fn observations(&self, chain: &Chain, now_ms: i64) -> Vec<Observation> {
        let mut all = self.reports.observations(chain);
        all.extend(self.records.iter().flat_map(|record| of_record(record, now_ms)));
        let Some(status) = &self.status else { return all };
        // A replica has only the status.
        let has_record = |agent| {
            let mut records = self.records.iter().flat_map(|record| &record.content);
            records.any(|own| own.agent == agent && own.written_ms >= status.written_ms)
        };
        for problem in &status.problems {
            let found = of_problem(problem, status, chain.head().epoch);
            all.extend(
                (!problem.id.ends_with(REPEATED) || !has_record(found.agent)).then_some(found),
            );
        }
        all
    }

    /// Whether the vault is enough for the control plane of a snapshot.
    #[holdfast_vault::boxed]
    pub async fn coverage(
        &self,
        chain: &Chain,
        snapshot: u64,
        now_ms: i64,
    ) -> Result<Option<Coverage>, SnapshotError> {
        let view = SnapshotView::open(chain, snapshot).await?;
        let mut coverage = Coverage::find(chain, view.facts(), None, now_ms).await;
        if let Some((coverage, drill)) = coverage.as_mut().zip(self.reports.newest_passed()) {
            coverage.add_findings(drill);
        }
        Ok(coverage)
    }
}

/// The observations in an agent's object. Their leases run by the store's clock.
pub fn of_record(record: &AgentRecord, now_ms: i64) -> Vec<Observation> {
    let (agent, written_ms) = (record.agent, record.object.modified_ms);
    let unknown = |text| Observation {
        agent,
        ..Observation::unknown(Check::Service, Subject::Agent(agent), text)
    };
    let Status { host, observations, overdue_ms, .. } = match &record.content {
        Ok(content) => content,
        Err(error) => {
            let lost = format!("the findings in {} are not known: {error}", record.object.name);
            let text = "a report of damage may have been lost; the next backup or drill checks \
                        the newest snapshot";
            let damage = Observation::unknown(Check::Integrity, Subject::Cluster, text);
            return vec![unknown(lost), Observation { at: Stamp::time(written_ms), ..damage }];
        }
    };
    let observations = observations.iter().filter(|seen| seen.check != care::CHECK);
    let mut all = Vec::from_iter(observations.map(|seen| seen.read(host, written_ms)));
    // A clock that is far ahead must not make a finding outlast the next checks.
    let latest_ms = written_ms.saturating_add(MAX_SKEW_MS);
    all.iter_mut().for_each(|seen| seen.at.time_ms = seen.at.time_ms.min(latest_ms));
    let has_expired =
        |seen: &Observation| seen.outcome == Outcome::Failed && !seen.stands([], now_ms);
    if *overdue_ms > 0 && (*overdue_ms < now_ms || all.iter().any(has_expired)) {
        // Other agents repeat its backups, but may not see its outage.
        let outage = all.iter().find(|seen| seen.check == Check::Service && has_expired(seen));
        let last = outage.map(|seen| format!("; its last problem was: {}", seen.text));
        let (since, last) = (text::time(written_ms), last.unwrap_or_default());
        all.push(unknown(format!("the agent on {host} has been silent since {since}{last}")));
    }
    all
}

/// The failures that stand in the objects of the agents.
pub fn failures(records: &[AgentRecord], now_ms: i64) -> Vec<Observation> {
    let all = Vec::from_iter(records.iter().flat_map(|record| of_record(record, now_ms)));
    let stands = |seen: &&Observation| seen.outcome == Outcome::Failed && seen.stands(&all, now_ms);
    all.iter().filter(stands).cloned().collect()
}

/// Whether an agent has refused a cluster with this id, and none has completed a backup since.
pub fn is_refused(records: &[AgentRecord], cluster_id: &str, now_ms: i64) -> bool {
    let mut refusals = failures(records, now_ms);
    refusals.retain(|found| found.check == Check::History && found.subject == Subject::Cluster);
    records.iter().flat_map(|record| &record.content).any(|record| {
        record.refused_cluster == cluster_id
            && refusals.iter().any(|found| found.agent == record.agent)
    })
}

/// A problem of the status as an observation. `epoch` is the newest of the log.
pub(crate) fn of_problem(problem: &Problem, status: &Status, epoch: u64) -> Observation {
    let origin = problem.origin.clone().unwrap_or_default();
    let (is_finding, own) = (origin.found_ms > 0, Subject::Agent(origin.agent));
    // Only the log's writer is known to keep its problems up to date.
    let until_ms = Some(if origin.log_epoch >= Some(epoch) { origin.next_run_ms } else { 0 });
    let (check, subject, until_ms) = match problem.id.split(['-', REPEATED]).next() {
        Some("drill") if is_finding => {
            (Check::ScheduledDrill, own, Some(origin.found_ms.saturating_add(DRILL_LEASE_MS)))
        }
        Some("drill") => (Check::Drill, Subject::Cluster, until_ms),
        _ if is_finding => (Check::Findings, Subject::Cluster, None),
        Some("warning" | "rounds") => (Check::Upkeep, own, until_ms),
        _ => (Check::Service, own, until_ms),
    };
    Observation {
        at: Stamp::time(if is_finding { origin.found_ms } else { status.written_ms }),
        since_ms: problem.since_ms,
        until_ms,
        agent: origin.agent,
        host: origin.host,
        ..Observation::failed(check, subject, &problem.text)
    }
}

/// The snapshots of a vault, and those of the observed objects that it still refers to.
pub fn inventory(chain: &Chain, observations: &[Observation]) -> Inventory {
    let needed_by = |seen: &Observation| {
        let Subject::Object(id) = &seen.subject else { return None };
        if let Some(place) = chain.access().names().parse_log(id) {
            return (!chain.head().has_expired(place)).then(|| (id.clone(), 0..0));
        }
        if let Some((ObjectKind::Pack, pack)) = chain.access().names().parse_object(id) {
            return chain
                .state()
                .objects()
                .get(&pack)?
                .removed
                .is_none()
                .then(|| (id.clone(), 0..0));
        }
        let stored = chain.state().objects().get(&id.parse().ok()?)?;
        Some((id.clone(), stored.added..stored.removed.unwrap_or(u64::MAX)))
    };
    let objects = observations.iter().filter_map(needed_by).collect();
    let given_up = chain.given_up().map(|(_, number)| number);
    let given_up = given_up.filter(|number| chain.catalogue().get(*number).is_some()).collect();
    Inventory { snapshots: chain.catalogue().numbers(), given_up, objects }
}

/// The snapshots that a drill or a check has found broken as a whole, with the reason. Reports the
/// damaged objects to the store's account.
pub async fn failed_snapshots(
    chain: &Chain,
    now_ms: i64,
) -> Result<BTreeMap<u64, String>, ChainError> {
    let observations = Evidence::read_current(chain, now_ms).await?.observations(chain, now_ms);
    let verdict = assess(&observations, &inventory(chain, &observations), now_ms);
    chain.damage().adopt_findings(damaged_objects(chain, &verdict));
    let of_snapshot = |found: Observation| match found.subject {
        Subject::Snapshot(number) => Some((number, found.text)),
        _ => None,
    };
    Ok(verdict.damage.into_iter().filter_map(of_snapshot).collect())
}

/// The names of the objects that a verdict calls damaged.
pub fn damaged_objects(chain: &Chain, verdict: &Verdict) -> Vec<String> {
    verdict.damage.iter().filter_map(|found| damaged_object(chain, found)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_vault::proto::{self, Origin};
    use holdfast_vault::store::ObjectInfo;

    fn backup(time_ms: i64) -> Observation {
        Observation::passed(Check::Findings, Subject::Cluster, Stamp::time(time_ms))
    }

    #[test]
    fn the_problems_of_an_earlier_version_last_as_they_do_in_that_version() {
        let read = |id: &str, found_ms, log_epoch| {
            let origin =
                Some(Origin { found_ms, log_epoch, next_run_ms: 100, ..Origin::default() });
            of_problem(
                &Problem { id: id.into(), origin, ..Problem::default() },
                &Status::default(),
                3,
            )
        };
        let (writers, alarm, drill) =
            (read("alarm-1", 0, Some(3)), read("alarm-1", 5, None), read("drill", 5, None));
        assert!(writers.stands([&backup(9)], 100) && !writers.stands([], 101));
        assert!(!read("alarm-1", 0, Some(2)).stands([], 9), "its successor has ended it");
        assert!(alarm.stands([&backup(4)], i64::MAX) && !alarm.stands([&backup(6)], 9));
        assert!(
            drill.stands([&backup(6)], DRILL_LEASE_MS) && !drill.stands([], DRILL_LEASE_MS + 6)
        );
    }

    #[test]
    fn leases_and_findings_go_by_the_clock_of_the_store() {
        let future = Observation { outcome: Outcome::Failed, ..backup(i64::MAX) };
        let observations = [0, 10].map(|lease_ms| proto::Observation::of(&future, lease_ms)).into();
        let content = Ok(Status { observations, overdue_ms: i64::MAX, ..Status::default() });
        let object =
            ObjectInfo { name: String::new(), size_bytes: 0, modified_ms: 5, version: None };
        let record = AgentRecord { agent: 1, object, content };
        assert!(of_record(&record, 15).iter().all(|found| found.outcome == Outcome::Failed));
        let [finding, outage, silence] = of_record(&record, 16).try_into().unwrap();
        assert!(finding.stands([], 70_000) && !finding.stands([&backup(70_000)], 70_000));
        assert!(!outage.stands([], 16) && silence.outcome == Outcome::Unknown);
    }
}
