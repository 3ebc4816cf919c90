//! Alarms: findings that an operator must look at, and their registry.
//!
//! An alarm stays until something has looked for its cause again and not found it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What an alarm is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AlarmId {
    /// The cluster has a CORRUPT alarm.
    CorruptCluster,
    /// A member's database is damaged, or members differ.
    DamagedMember,
    /// The cluster's history differs from the one in the vault, so a new lineage began; or it may
    /// differ from that of a relief chain.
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
    /// Only its text is known: another version or a running agent has sent it.
    #[serde(other)]
    Unknown,
}

/// One alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// All alarms of the agent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub struct Alarms {
    found: Vec<Alarm>,
    /// What does not work now, by the part that is affected. A new process finds that out again.
    outages: BTreeMap<String, String>,
}

/// The alarms in the state file. Released versions know only the texts.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Saved {
    alarms: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    alarm_ids: Vec<AlarmId>,
}

impl Alarms {
    /// Replaces the alarms whose causes were looked for by those that were found.
    pub fn replace(
        &mut self,
        was_examined: impl Fn(AlarmId) -> bool,
        found: impl IntoIterator<Item = Alarm>,
    ) {
        self.found.retain(|alarm| !was_examined(alarm.id));
        for alarm in found {
            if !self.found.contains(&alarm) {
                self.found.push(alarm);
            }
        }
    }

    /// Sets or ends the outage of a part.
    pub(super) fn set_outage(&mut self, part: &str, error: Option<String>) {
        match error {
            Some(error) => drop(self.outages.insert(part.to_owned(), error)),
            None => drop(self.outages.remove(part)),
        }
    }

    pub(crate) fn outages(&self) -> &BTreeMap<String, String> {
        &self.outages
    }
}

/// The alarms that are no outages.
impl std::ops::Deref for Alarms {
    type Target = [Alarm];

    fn deref(&self) -> &[Alarm] {
        &self.found
    }
}

impl FromIterator<Alarm> for Alarms {
    fn from_iter<I: IntoIterator<Item = Alarm>>(found: I) -> Alarms {
        Alarms { found: Vec::from_iter(found), outages: BTreeMap::new() }
    }
}

impl From<Saved> for Alarms {
    fn from(saved: Saved) -> Alarms {
        let ids = saved.alarm_ids.into_iter().chain(std::iter::repeat(AlarmId::Unknown));
        ids.zip(saved.alarms).map(|(id, text)| Alarm { id, text }).collect()
    }
}

impl From<Alarms> for Saved {
    fn from(alarms: Alarms) -> Saved {
        let (alarms, alarm_ids) = alarms.found.into_iter().map(|one| (one.text, one.id)).unzip();
        Saved { alarms, alarm_ids }
    }
}

impl From<String> for Alarm {
    fn from(text: String) -> Alarm {
        Alarm { id: AlarmId::Unknown, text }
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
    fn alarms_keep_their_ids_over_a_restart_and_stay_until_they_are_examined() {
        let mut alarms = Alarms::default();
        let (skew, hash) =
            (Alarm::new(AlarmId::ClockSkew, "clock"), Alarm::new(AlarmId::HashMismatch, "hash"));
        alarms.replace(|_| true, [skew, hash.clone()]);
        let stored = serde_json::to_string(&alarms).unwrap();
        assert_eq!(
            stored,
            r#"{"alarms":["clock","hash"],"alarmIds":["clockSkew","hashMismatch"]}"#
        );
        let mut read: Alarms = serde_json::from_str(&stored).unwrap();
        read.replace(|id| id == AlarmId::ClockSkew, []);
        assert_eq!(*read, [hash]);
        let other = r#"{"alarms":["of a later version","of a released one"],"alarmIds":["new"]}"#;
        let read: Alarms = serde_json::from_str(other).unwrap();
        assert!(read.len() == 2 && read.iter().all(|alarm| alarm.id == AlarmId::Unknown));
    }
}
