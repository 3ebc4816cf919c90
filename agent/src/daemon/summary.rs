//! The short report of a completed round that a running agent sends to `holdfast agent --once`.

use crate::report::alarm::Alarm;
use crate::snapshot::RoundReport;
use holdfast_vault::proto::CatalogueEntry;
use serde::{Deserialize, Serialize};

/// The main facts about a completed round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RoundSummary {
    /// The snapshot that protects the cluster now.
    pub snapshot: u64,
    /// Its revision.
    pub revision: i64,
    /// Its live records.
    pub records: u64,
    /// The size of its live records.
    pub live_bytes: u64,
    /// Bytes that it added to the store.
    pub uploaded_bytes: u64,
    /// False: another agent's snapshot is as new as ours would have been.
    pub stored: bool,
    /// The member that gave the stream.
    pub endpoint: String,
    /// The stream's length.
    pub stream_bytes: u64,
    /// Whether HashKV was compared and equal.
    pub hash_equal: Option<bool>,
    /// Alarms.
    pub alarms: Vec<String>,
    /// What failed, but endangers no snapshot yet.
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl From<&RoundReport> for RoundSummary {
    fn from(report: &RoundReport) -> RoundSummary {
        let entry = &report.entry;
        RoundSummary {
            snapshot: entry.number,
            revision: entry.revision,
            records: entry.record_count,
            live_bytes: entry.live_bytes,
            uploaded_bytes: entry.uploaded_bytes,
            stored: report.stored,
            endpoint: report.endpoint.clone(),
            stream_bytes: report.stream_bytes,
            hash_equal: report.hash_equal,
            alarms: report.alarms.iter().map(ToString::to_string).collect(),
            warnings: report.warnings.clone(),
        }
    }
}

impl From<RoundSummary> for RoundReport {
    fn from(summary: RoundSummary) -> RoundReport {
        RoundReport {
            entry: CatalogueEntry {
                number: summary.snapshot,
                revision: summary.revision,
                record_count: summary.records,
                live_bytes: summary.live_bytes,
                uploaded_bytes: summary.uploaded_bytes,
                ..CatalogueEntry::default()
            },
            stored: summary.stored,
            whole: false,

            stream_bytes: summary.stream_bytes,
            endpoint: summary.endpoint,
            hash_equal: summary.hash_equal,
            alarms: summary.alarms.into_iter().map(Alarm::from).collect(),
            warnings: summary.warnings,
            verdicts: Vec::new(),
            lost: Vec::new(),
        }
    }
}
