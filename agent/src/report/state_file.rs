//! The map of problems as the state file has it.
//!
//! Some kinds have fields of their own, which release 0.2.0 reads and writes. All other kinds are
//! in `problems`.

use super::problems::{Entry, Kind, Problems, Standing};
use serde::{Deserialize, Serialize};

/// The ids of the kinds in `alarms`.
const ALARM_IDS: [(Kind, &str); 12] = [
    (Kind::CorruptCluster, "corruptCluster"),
    (Kind::DamagedMember, "damagedMember"),
    (Kind::NewTimeline, "newLineage"),
    (Kind::SnapshotFinding, "snapshotFinding"),
    (Kind::LostKeys, "lostKeys"),
    (Kind::HashMismatch, "hashMismatch"),
    (Kind::LogIncident, "revisionLog"),
    (Kind::ContestedRecord, "contestedRecord"),
    (Kind::ClockSkew, "clockSkew"),
    (Kind::RecoveryKeyOnly, "recoveryKeyOnly"),
    (Kind::LockedFallbackChains, "lockedReliefChains"),
    (Kind::BackupFailed, "roundFailed"),
];

/// The fields of the state file that hold problems.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct StoredProblems {
    alarms: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    alarm_ids: Vec<String>,
    #[serde(rename = "roundWarnings", skip_serializing_if = "Vec::is_empty")]
    backup_warnings: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    prune_failure: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pack_failure: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    unreported_loss: Option<String>,
    /// A failed duty of release 0.2.0, which does not say which one.
    #[serde(skip_serializing)]
    last_outage: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<StoredProblem>,
}

#[derive(Serialize, Deserialize)]
struct StoredProblem {
    kind: Kind,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    subject: String,
    cause: String,
}

impl From<StoredProblems> for Problems {
    fn from(stored: StoredProblems) -> Problems {
        let kind_of = |id: &String| ALARM_IDS.iter().find(|(_, own)| own == id).map(|it| it.0);
        let kinds = stored.alarm_ids.iter().map(kind_of).chain(std::iter::repeat(None));
        let alarms = kinds.map(|kind| kind.unwrap_or(Kind::Other)).zip(stored.alarms);
        let warnings = stored.backup_warnings.into_iter().map(|text| (Kind::BackupWarning, text));
        let single = [
            (Kind::Prune, stored.prune_failure),
            (Kind::Pack, stored.pack_failure),
            (Kind::SuspectedLoss, stored.unreported_loss.unwrap_or_default()),
            // As `VaultLoss` it makes the monitor check at once. Other duties raise theirs again.
            (Kind::VaultLoss, stored.last_outage),
        ];
        let released = alarms.chain(warnings).chain(single).filter(|(_, cause)| !cause.is_empty());
        let released =
            released.map(|(kind, cause)| StoredProblem { kind, subject: String::new(), cause });
        let mut problems = Problems::default();
        for StoredProblem { kind, subject, cause } in released.chain(stored.problems) {
            let standing = if kind.is_of_duty() { Standing::Dormant } else { Standing::Open };
            let entry = problems.0.entry((kind, subject));
            entry.or_insert(Entry { causes: Vec::new(), standing }).causes.push(cause);
        }
        problems
    }
}

impl From<Problems> for StoredProblems {
    fn from(problems: Problems) -> StoredProblems {
        let mut stored = StoredProblems::default();
        for ((kind, subject), entry) in problems.0 {
            for cause in entry.causes {
                match kind {
                    Kind::BackupWarning => stored.backup_warnings.push(cause),
                    Kind::Prune => stored.prune_failure = cause,
                    Kind::Pack => stored.pack_failure = cause,
                    Kind::SuspectedLoss => stored.unreported_loss = Some(cause),
                    _ if kind.is_of_backup() => {
                        let id = ALARM_IDS.iter().find(|(own, _)| *own == kind);
                        stored.alarm_ids.push(id.map_or("unknown", |(_, id)| id).to_owned());
                        stored.alarms.push(cause);
                    }
                    _ => stored.problems.push(StoredProblem {
                        kind,
                        subject: subject.clone(),
                        cause,
                    }),
                }
            }
        }
        stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_a_released_agent_give_their_kinds_and_are_written_back() {
        let released = serde_json::json!({
            "alarms": ["restored", "without an id"], "alarmIds": ["newLineage"],
            "roundWarnings": ["no quorum"], "pruneFailure": "denied", "packFailure": "full",
            "unreportedLoss": "old disk", "lastOutage": "replica away",
        });
        let mut problems: Problems = serde_json::from_value(released.clone()).unwrap();
        let written = serde_json::to_value(&problems).unwrap();
        for field in ["alarms", "roundWarnings", "pruneFailure", "packFailure", "unreportedLoss"] {
            assert_eq!(written[field], released[field]);
        }
        problems.resume(|_, _| false);
        let kinds = Vec::from_iter(problems.messages().map(|(kind, _)| kind.name())).join(" ");
        assert_eq!(kinds, "new_timeline vault_loss backup_warning prune pack suspected_loss other");
    }
}
