//! The short report of a completed backup that a running agent sends to `holdfast agent --once`.

use crate::report::problems::{Alarm, Kind};
use crate::snapshot::{BackupReport, Cause, Shortfall};
use holdfast_vault::proto::CatalogueEntry;
use serde::{Deserialize, Serialize};

/// The main facts about a completed backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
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
    /// Why the snapshot is less than a whole backup; `None` from an agent of an earlier release.
    #[serde(default)]
    pub shortfalls: Option<Vec<Shortfall>>,
}

impl From<&BackupReport> for BackupSummary {
    fn from(report: &BackupReport) -> BackupSummary {
        let entry = &report.entry;
        BackupSummary {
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
            shortfalls: Some(report.shortfalls.clone()),
        }
    }
}

impl From<BackupSummary> for BackupReport {
    fn from(summary: BackupSummary) -> BackupReport {
        // Without a judgement, each text counts.
        let texts = summary.alarms.iter().chain(&summary.warnings);
        let unjudged = || texts.map(|text| Cause::Unknown.because(text)).collect();
        let shortfalls = summary.shortfalls.unwrap_or_else(unjudged);
        BackupReport {
            entry: CatalogueEntry {
                number: summary.snapshot,
                revision: summary.revision,
                record_count: summary.records,
                live_bytes: summary.live_bytes,
                uploaded_bytes: summary.uploaded_bytes,
                ..CatalogueEntry::default()
            },
            stored: summary.stored,
            stream_bytes: summary.stream_bytes,
            endpoint: summary.endpoint,
            hash_equal: summary.hash_equal,
            alarms: summary.alarms.into_iter().map(|text| Alarm::new(Kind::Other, text)).collect(),
            warnings: summary.warnings,
            shortfalls,
            ..BackupReport::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_policies::outcome::Weight;

    #[test]
    fn each_text_of_a_summary_without_shortfalls_counts() {
        let sent = r#"{"snapshot":2,"revision":9,"records":1,"liveBytes":1,"uploadedBytes":1,
            "stored":true,"endpoint":"a","streamBytes":1,"hashEqual":true,
            "alarms":["restored","lacks records"],"warnings":["no quorum","prune failed"]}"#;
        let summary: BackupSummary = serde_json::from_str(sent).unwrap();
        assert_eq!(BackupReport::from(summary).shortfalls.len(), 4);
    }

    #[test]
    fn a_shortfall_keeps_its_weight_on_the_socket_and_other_warnings_are_notes() {
        use Cause::{Policy, Quorum, Unknown, Unsupported};
        for cause in [Quorum, Unsupported, Policy, Unknown] {
            let mut report = BackupReport { warnings: vec!["other".into()], ..Default::default() };
            report.fall_short(cause, Some("own"));
            let sent = serde_json::to_string(&BackupSummary::from(&report)).unwrap();
            let read = BackupReport::from(serde_json::from_str::<BackupSummary>(&sent).unwrap());
            let [other, own] = &read.caveats()[..] else { panic!("{read:?}") };
            assert!(other.is_note() && own.weight() >= Weight::Doubt, "{cause:?}");
        }
        assert_eq!(serde_json::from_str::<Cause>(r#""ofALaterRelease""#).unwrap(), Unknown);
    }
}
