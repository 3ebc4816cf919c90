//! The result of a day, and how outputs name it.

use std::collections::BTreeMap;

use jiff::civil::Date;
use serde::Serialize;

use super::period::as_text;
use super::{DrillResult, Period};

/// A day in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Day {
    /// Its date.
    #[serde(serialize_with = "as_text")]
    pub date: Date,
    /// No better than its worst drill.
    pub result: DayResult,
    /// How many drills are known to have ended on it.
    pub drills: usize,
}

/// What is known of the drills of a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DayResult {
    /// It had drills, and all have passed.
    Passed,
    /// One has left something unproven.
    Partial,
    /// One has failed, even if a later one has passed.
    Failed,
    /// None was recorded.
    Missed,
    /// A report may have been removed, or cannot be read.
    Unknown,
    /// The vault did not have the cluster yet.
    BeforeVault,
    /// None was recorded, but the day is not over.
    Pending,
}

/// Days in a row that have the same result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stretch {
    /// Which.
    pub period: Period,
    /// How many.
    pub days: usize,
    /// Their result.
    pub result: DayResult,
}

impl DayResult {
    /// Words that can follow a number of days.
    pub fn words(self) -> &'static str {
        self.names().0
    }

    /// A sign that tells it from the others without colour.
    pub fn sign(self) -> &'static str {
        self.names().1
    }

    /// Its name in JSON and in style sheets.
    pub fn id(self) -> &'static str {
        self.names().2
    }

    fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            DayResult::Passed => ("passed", "✓", "passed"),
            DayResult::Partial => ("passed in part", "▲", "partial"),
            DayResult::Failed => ("failed", "✕", "failed"),
            DayResult::Missed => ("without a drill", "–", "missed"),
            DayResult::Unknown => ("unknown", "?", "unknown"),
            DayResult::BeforeVault => ("before the vault existed", "·", "before-vault"),
            DayResult::Pending => ("without a drill so far", "…", "pending"),
        }
    }
}

impl From<DrillResult> for DayResult {
    fn from(result: DrillResult) -> DayResult {
        match result {
            DrillResult::Passed => DayResult::Passed,
            DrillResult::Partial => DayResult::Partial,
            DrillResult::Failed => DayResult::Failed,
        }
    }
}

/// How often each result occurs, in words.
pub(super) fn tally(results: impl Iterator<Item = DayResult>) -> String {
    let mut counts = BTreeMap::new();
    results.for_each(|result| *counts.entry(result).or_insert(0_usize) += 1);
    let parts = counts.iter().map(|(result, count)| format!("{count} {}", result.words()));
    if counts.is_empty() { "none recorded".to_owned() } else { Vec::from_iter(parts).join(", ") }
}
