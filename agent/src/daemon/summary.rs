//! The short report of a completed backup that a running agent sends to `holdfast agent --once`.

use crate::report::problems::{Alarm, Kind};
use crate::report::state::AgentState;
use crate::snapshot::{BackupReport, Cause, Shortfall};
use holdfast_vault::proto::CatalogueEntry;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// How often the state file is read, 50 ms apart. An agent writes it only after its answer.
const STATE_READS: usize = 60;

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

impl BackupSummary {
    /// The report of the agent that has this state directory.
    pub(super) async fn into_report(mut self, directory: &Path) -> BackupReport {
        if self.shortfalls.is_none() && !(self.alarms.is_empty() && self.warnings.is_empty()) {
            self.shortfalls = Some(self.judged_by(self.saved_state(directory).await.as_ref()));
        }
        self.into()
    }

    async fn saved_state(&self, directory: &Path) -> Option<AgentState> {
        for _ in 0..STATE_READS {
            let state = AgentState::load(directory).ok()?;
            if state.snapshot.as_ref().is_some_and(|mark| mark.number >= self.snapshot) {
                return Some(state);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        None
    }

    /// Derives the shortfalls for an agent of an earlier release, which sends only texts. Each text
    /// counts, unless the state file shows that it is not about this snapshot.
    fn judged_by(&self, state: Option<&AgentState>) -> Vec<Shortfall> {
        use Kind::{
            ClockSkew, CorruptCluster, LockedFallbackChains, LogIncident, NewTimeline,
            RecoveryKeyOnly,
        };
        let is_standing = |alarm: &Alarm| {
            [
                CorruptCluster,
                NewTimeline,
                LogIncident,
                ClockSkew,
                RecoveryKeyOnly,
                LockedFallbackChains,
            ]
            .contains(&alarm.kind)
        };
        let alarms = self.alarms.iter().filter(|text| {
            let mut known = state.iter().flat_map(|state| state.problems.alarms());
            !known.any(|alarm| alarm.text == **text && is_standing(&alarm))
        });
        let is_of_backup = |text: &&String| {
            state.is_none_or(|it| it.problems.causes(Kind::BackupWarning, "").contains(text))
        };
        let found = alarms.chain(self.warnings.iter().filter(is_of_backup));
        found.map(|text| Cause::Unknown.because(text)).collect()
    }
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
            whole: false,
            is_confirmed: false,
            stream_bytes: summary.stream_bytes,
            endpoint: summary.endpoint,
            hash_equal: summary.hash_equal,
            alarms: summary.alarms.into_iter().map(|text| Alarm::new(Kind::Other, text)).collect(),
            warnings: summary.warnings,
            shortfalls: summary.shortfalls.unwrap_or_default(),
            verdicts: Vec::new(),
            lost: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_policies::outcome::Weight;

    #[test]
    fn the_texts_of_an_earlier_release_count_unless_its_state_clears_them() {
        let sent = r#"{"snapshot":2,"revision":9,"records":1,"liveBytes":1,"uploadedBytes":1,
            "stored":true,"endpoint":"a","streamBytes":1,"hashEqual":true,
            "alarms":["restored","lacks records"],"warnings":["no quorum","prune failed"]}"#;
        let summary: BackupSummary = serde_json::from_str(sent).unwrap();
        let alarms = [(Kind::NewTimeline, "restored"), (Kind::DamagedMember, "lacks records")];
        let mut state = AgentState::default();
        state.problems.replace(|_| true, alarms.map(|(kind, text)| Alarm::new(kind, text)));
        state.problems.set(Kind::BackupWarning, "", ["no quorum".to_owned()]);
        let texts = |state| Vec::from_iter(summary.judged_by(state).into_iter().map(|it| it.text));
        assert_eq!(texts(Some(&state)), ["lacks records", "no quorum"]);
        assert_eq!(texts(None).len(), 4);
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
