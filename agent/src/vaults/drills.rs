//! Finds snapshots that did not restore, from the drill reports in the vault. The drills may have
//! run on any machine.
//!
//! Only the newest report on a snapshot counts. If a drill failed at a level at which missing or
//! damaged objects can be the cause, the snapshot is checked again, because the store may have been
//! unreachable or the object may have been brought back. If a drill failed at the next level (the
//! objects are intact but give no sound member), it would fail again each time.

use holdfast_restore::drill::{Level, stored_reports};
use holdfast_vault::chain::ChainError;
use holdfast_vault::check::{self, CheckOptions};
use holdfast_vault::proto::Report;
use holdfast_vault::vault::Vault;
use std::collections::{BTreeMap, BTreeSet};

/// Why a snapshot failed its drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// Objects are missing or damaged; the snapshot must be checked again.
    Damaged,
    /// The objects can be read, but give no sound member.
    Unsound,
}

/// The snapshots that do not restore, by the reports in the vault and a second check.
///
/// # Errors
/// The store cannot be read.
pub async fn broken(vault: &mut Vault) -> Result<BTreeSet<u64>, ChainError> {
    let failures = failures(&stored_reports(vault).await, &vault.chain().catalogue().numbers());
    let all = |which: Failure| failures.iter().filter(move |one| *one.1 == which).map(|one| *one.0);
    let mut broken: BTreeSet<u64> = all(Failure::Unsound).collect();
    let snapshots: BTreeSet<u64> = all(Failure::Damaged).collect();
    if !snapshots.is_empty() {
        let options = CheckOptions { level: check::Level::L2, snapshots: snapshots.clone() };
        let sound: BTreeSet<u64> = vault.check(&options).await?.sound.into_iter().collect();
        broken.extend(snapshots.difference(&sound));
    }
    Ok(broken)
}

fn failures(reports: &[Report], extant: &BTreeSet<u64>) -> BTreeMap<u64, Failure> {
    let mut newest: BTreeMap<u64, &Report> = BTreeMap::new();
    for report in reports.iter().filter(|report| extant.contains(&report.snapshot)) {
        let known = newest.entry(report.snapshot).or_insert(report);
        if known.finished_ms < report.finished_ms {
            *known = report;
        }
    }
    newest.into_iter().filter_map(|(number, report)| Some((number, failure(report)?))).collect()
}

/// The failure that a report shows. It holds the highest level that was reached, so the next level
/// failed. A failure at a higher level may be the server's or the machine's fault.
fn failure(report: &Report) -> Option<Failure> {
    match report.level {
        _ if report.passed => None,
        level if level < Level::L2.number() => Some(Failure::Damaged),
        level if level == Level::L2.number() => Some(Failure::Unsound),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(snapshot: u64, finished_ms: i64, level: u32, passed: bool) -> Report {
        Report { snapshot, finished_ms, level, passed, ..Report::default() }
    }

    #[test]
    fn the_newest_report_on_a_snapshot_counts() {
        let extant: BTreeSet<u64> = (1..=6).collect();
        let reports = [
            report(1, 20, 6, true),
            report(1, 10, 0, false),
            report(2, 10, 6, true),
            report(2, 20, 1, false),
            report(3, 10, 2, false),
            report(4, 10, 3, false),
            report(5, 10, 5, false),
            report(7, 10, 0, false),
        ];
        let expected = BTreeMap::from([(2, Failure::Damaged), (3, Failure::Unsound)]);
        assert_eq!(failures(&reports, &extant), expected);
        let mut backwards = reports.to_vec();
        backwards.reverse();
        assert_eq!(failures(&backwards, &extant), expected);
    }
}
