//! Alarms: findings that an operator must look at.
//!
//! The state file and the answer to `agent --once` hold an alarm's text only, so its id is known
//! in the process that raised it. An alarm that was read from a file is [`AlarmId::Unknown`] and
//! stays until the next completed round replaces all alarms.

use serde::{Deserialize, Serialize};
use std::fmt;

/// What an alarm is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmId {
    /// The text was read from the state file or received from a running agent.
    Unknown,
    /// The cluster has a CORRUPT alarm that names no member.
    CorruptCluster,
    /// A member's database is damaged.
    DamagedMember,
    /// The cluster's history differs from the one in the vault; a new lineage began.
    NewLineage,
    /// Something is wrong with the records that were compared or stored.
    SnapshotFinding,
    /// A member's HashKV differs from the one computed from its snapshot.
    HashMismatch,
    /// The revision log missed revisions, or differs from etcd.
    RevisionLog,
    /// Members disagree about a record.
    ContestedRecord,
    /// The clocks of this machine and the store differ too much.
    ClockSkew,
    /// Only the recovery key opens some snapshots that this process stored.
    RecoveryKeyOnly,
    /// Only the recovery key opens relief chains of earlier processes.
    LockedReliefChains,
    /// The last round failed, and trying again is not likely to help.
    RoundFailed,
}

/// One alarm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Alarm {
    /// What it is about.
    pub id: AlarmId,
    /// What was found, and what to do.
    pub text: String,
}

impl Alarm {
    /// An alarm with this text.
    pub fn new(id: AlarmId, text: impl Into<String>) -> Alarm {
        Alarm { id, text: text.into() }
    }
}

impl From<String> for Alarm {
    fn from(text: String) -> Alarm {
        Alarm { id: AlarmId::Unknown, text }
    }
}

impl From<Alarm> for String {
    fn from(alarm: Alarm) -> String {
        alarm.text
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_stored_as_its_text() {
        let alarm = Alarm::new(AlarmId::ClockSkew, "set the clock");
        let stored = serde_json::to_string(&alarm).unwrap();
        assert_eq!(stored, "\"set the clock\"");
        let read: Alarm = serde_json::from_str(&stored).unwrap();
        assert_eq!((read.id, read.text), (AlarmId::Unknown, alarm.text));
    }
}
