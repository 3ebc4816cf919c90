//! The finding that the agent's own `reclaim` has failed. It holds all that is needed to decide
//! when it ends, so it outlasts the process.

use super::DAY_MS;
use crate::care::cluster::{Cluster, Pressure};
use crate::report::care::Kind;
use holdfast_vault::care::{Finding, Severity};

/// The finding's subject is the pressure before the run.
const SUBJECTS: [(Pressure, &str); 4] = [
    (Pressure::Low, ""),
    (Pressure::High, "high"),
    (Pressure::Urgent, "urgent"),
    (Pressure::NoSpace, "nospace"),
];

pub(super) fn failure(pressure: Pressure, error: &str, now_ms: i64) -> Finding {
    let severity = if pressure >= Pressure::Urgent { Severity::Urgent } else { Severity::Warning };
    let text = format!("the agent cannot reclaim space: {error}");
    let found = Kind::Reclaim.finding(SUBJECTS[pressure as usize].1, severity, &text);
    let mut found = found.advise("run `holdfast reclaim`");
    found.since_ms = now_ms;
    found
}

/// A failure stands until the members show a lower pressure, and at most for a day.
pub(super) fn standing(cluster: &Cluster, before: &[Finding], now_ms: i64) -> Option<Finding> {
    let old = before.iter().find(|old| Kind::Reclaim.has(old))?;
    let (then, _) = SUBJECTS.iter().find(|(_, subject)| *subject == old.subject)?;
    (cluster.pressure() >= *then && now_ms - old.since_ms < DAY_MS).then(|| old.clone())
}
