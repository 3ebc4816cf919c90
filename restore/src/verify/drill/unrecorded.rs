//! Failed drills that have no report: they could not run, the vault took no commit, or they were
//! the second restore of a scheduled drill.
//!
//! The findings of agents and commands have such a failure only until it ends. So the next report
//! takes it over.

use std::collections::BTreeSet;

use holdfast_policies::health::Check;
use holdfast_vault::agents::AgentRecord;
use holdfast_vault::proto::{Observation, UnrecordedDrill};

use super::Reports;

/// The failed drills in `records` of which `reports` do not tell.
pub(super) fn unrecorded(records: &[AgentRecord], reports: &Reports) -> Vec<UnrecordedDrill> {
    let taken_over = reports.iter().flat_map(|report| &report.unrecorded);
    let mut known = BTreeSet::from_iter(taken_over.map(|drill| drill.finished_ms));
    known.extend(reports.iter().map(|report| report.finished_ms));
    let mut found = Vec::new();
    for record in records.iter().flat_map(|record| &record.content) {
        let failures = record.observations.iter().filter(|seen| is_unrecorded_failure(seen));
        // A drill can fail several checks.
        for seen in failures.filter(|seen| known.insert(seen.time_ms)) {
            let failure = seen.text.trim_start_matches("the last drill failed: ").to_owned();
            let (finished_ms, host) = (seen.time_ms, record.host.clone());
            found.push(UnrecordedDrill { finished_ms, host, failure });
        }
    }
    found
}

/// An agent names the commit of its report, if there is one.
fn is_unrecorded_failure(seen: &Observation) -> bool {
    seen.passed == Some(false)
        && Check::named(&seen.check).is_drill()
        && (seen.agent == 0 || seen.commit == 0)
}
