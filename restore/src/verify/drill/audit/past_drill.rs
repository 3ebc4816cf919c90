//! A stored report as a line of a list.

use holdfast_policies::health::Check;
use holdfast_policies::level::meaning;
use holdfast_vault::format::hex;
use holdfast_vault::proto::{Report, UnrecordedDrill};
use jiff::civil::Date;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::utc_date;
use crate::verify::drill::age::{DataAge, OVERDUE};
use crate::verify::drill::observed::checks_of;

/// A drill that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PastDrill {
    /// The id of its report; `None`: it has left none.
    pub id: Option<String>,
    /// When it ended.
    pub finished_ms: i64,
    /// How.
    pub result: DrillResult,
    /// What it has proven or found, in fixed words that name no keys or objects.
    pub summary: &'static str,
    /// The error, which can name them.
    pub failure: Option<String>,
    /// The snapshot that it restored.
    pub snapshot: Option<u64>,
    /// Whether the vault had a newer state.
    pub is_of_older_state: bool,
    /// The time to the first read; `None`: no server answered.
    pub recovery_ms: Option<i64>,
    /// The machine that it ran on.
    pub host: String,
    /// How old the restored data was; `None`: that is not known.
    #[serde(flatten, serialize_with = "age_fields")]
    pub age: Option<DataAge>,
}

fn age_fields<S: Serializer>(age: &Option<DataAge>, to: S) -> Result<S::Ok, S::Error> {
    let mut fields = to.serialize_map(None)?;
    fields.serialize_entry("data_age_ms", &age.map(|age| age.ms))?;
    fields.serialize_entry("data_age_limit_ms", &age.and_then(|age| age.limit_ms))?;
    fields.serialize_entry("is_data_age_estimated", &age.is_some_and(|age| age.is_estimate))?;
    fields.serialize_entry("is_data_overdue", &age.is_some_and(|age| age.is_overdue()))?;
    fields.end()
}

/// How a drill has ended, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrillResult {
    /// Every check has passed.
    Passed,
    /// None has failed, but not all could be made, or the restored data was overdue.
    Partial,
    /// One has failed, or the drill could not run.
    Failed,
}

impl PastDrill {
    /// The day on which it ended.
    pub fn date(&self) -> Date {
        utc_date(self.finished_ms)
    }

    /// Whether its data was overdue.
    pub fn is_overdue(&self) -> bool {
        self.age.is_some_and(|age| age.is_overdue())
    }

    /// The summary with the error.
    pub fn details(&self) -> String {
        let state = if self.is_of_older_state { " (an older state)" } else { "" };
        let failure = self.failure.as_ref().map(|failure| format!(": {failure}"));
        format!("{}{state}{}", self.summary, failure.unwrap_or_default())
    }
}

impl From<&Report> for PastDrill {
    fn from(report: &Report) -> PastDrill {
        PastDrill::judged(report, DataAge::recorded(report))
    }
}

impl PastDrill {
    /// Judges a report whose data had this age.
    pub(super) fn judged(report: &Report, age: Option<DataAge>) -> PastDrill {
        let overdue = age.filter(DataAge::is_overdue).map(|_| OVERDUE);
        let (result, summary) = match (report.passed, unproven(report).or(overdue)) {
            (true, None) if report.level == 7 => {
                (DrillResult::Passed, "etcd starts, objects readable")
            }
            (true, None) => (DrillResult::Passed, meaning(report.level)),
            (true, Some(what)) => (DrillResult::Partial, what),
            (false, _) => (DrillResult::Failed, finding(report)),
        };
        PastDrill {
            id: Some(hex(&report.report_id)),
            finished_ms: report.finished_ms,
            result,
            summary,
            failure: Some(report.failure.clone()).filter(|text| !text.is_empty()),
            snapshot: Some(report.snapshot),
            is_of_older_state: report.is_of_older_state,
            recovery_ms: Some(report.recovery_ms).filter(|ms| *ms > 0),
            host: report.host.clone(),
            age,
        }
    }
}

impl From<UnrecordedDrill> for PastDrill {
    fn from(drill: UnrecordedDrill) -> PastDrill {
        PastDrill {
            id: None,
            finished_ms: drill.finished_ms,
            result: DrillResult::Failed,
            summary: "the drill left no report",
            failure: Some(drill.failure),
            snapshot: None,
            is_of_older_state: false,
            recovery_ms: None,
            host: drill.host,
            age: None,
        }
    }
}

/// What a drill that has passed has left open. Other data than that of Kubernetes passes all checks
/// for Kubernetes.
fn unproven(report: &Report) -> Option<&'static str> {
    let lacks = |check| !report.checks.is_empty() && !checks_of(report).contains(&check);
    match report.level {
        _ if lacks(Check::Decryption) => Some("not every value could be decrypted"),
        _ if !report.lacking_key_ids.is_empty() => Some("the stored files lack an encryption key"),
        _ if report.lacks_files => Some("the stored files were not enough for the control plane"),
        ..6 => Some("the data was not compared with the source"),
        6 if lacks(Check::ApiServer) => Some("not every Kubernetes object was read"),
        _ => None,
    }
}

fn finding(report: &Report) -> &'static str {
    match checks_of(report).last() {
        Some(Check::Integrity) => "the backup could not be read",
        Some(Check::Rebuild) => "the restored data failed its checks",
        Some(Check::Decryption | Check::KeyFile) => "Kubernetes objects could not be read",
        Some(Check::ApiServer) => "the API server did not serve the data",
        Some(Check::Server) => "the given etcd did not serve the data",
        _ => "the restore failed a check",
    }
}
