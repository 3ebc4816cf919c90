//! The result of one check on one subject. The names of the checks and the texts of the subjects
//! are stored in vaults and state files, so they cannot change.

use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What was checked, in the order of the outputs. From `LastBackup` on, a failure is a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Check {
    /// The store has all that the newest state needs, and the keys open it.
    NewestState,
    /// The stores have recent data, all commits and their locks.
    Stores,
    /// A backup finds nothing wrong in etcd, in the log or with the keys.
    #[serde(rename = "Round")]
    Findings,
    /// The cluster continues a state of the vault.
    History,
    /// An agent's backup does not fail in a way that trying again will not mend.
    Backup,
    /// A part of a daemon works.
    Service,
    /// The vault can be copied to a replica.
    Replica,
    /// A store's object locks can be extended.
    Locks,
    /// A node's files can be stored.
    Files,
    /// The vault alone is enough for the control plane.
    ControlPlane,
    /// An object, or each object of a snapshot, has the bytes that were stored.
    Integrity,
    /// A snapshot gives a sound database with the source's hash.
    Rebuild,
    /// All that a drill does without the API server's keys.
    Drill,
    /// The encrypted Kubernetes objects decode.
    Decryption,
    /// A given EncryptionConfiguration opens every value.
    KeyFile,
    /// A kube-apiserver serves the data.
    ApiServer,
    /// A given etcd binary serves the data.
    Server,
    /// An agent's drill does all that is configured: older states, replicas, the API server.
    ScheduledDrill,
    /// Backups keep their schedule.
    Schedule,
    /// The last backup was completed.
    #[serde(rename = "LastRound")]
    LastBackup,
    /// The last drill passed, whatever state it restored.
    LastDrill,
    /// No stored certificate ends soon, and no needed file is excluded.
    Certificates,
    /// Nothing else should be corrected, such as a clock or a prune that fails.
    Upkeep,
}

/// What a check was made on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The cluster, or its newest state.
    Cluster,
    /// A snapshot.
    Snapshot(u64),
    /// An object by its id; a log object by its name.
    Object(String),
    /// An agent, for what no other can check.
    Agent(u64),
    /// A store by its address, or a node by its name.
    Named(String),
}

/// The three answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Good.
    Passed,
    /// Bad.
    Failed,
    /// Not known.
    #[default]
    Unknown,
}

/// When something was observed. Commits give the order where they can, since clocks differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stamp {
    /// The vault's newest commit; 0: not known.
    pub commit: u64,
    /// The observer's clock, milliseconds since 1970.
    pub time_ms: i64,
}

/// The result of one check on one subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observation {
    /// What was checked.
    pub check: Check,
    /// On what.
    pub subject: Subject,
    /// The result.
    pub outcome: Outcome,
    /// When it was last observed.
    pub at: Stamp,
    /// When it was first observed; 0: not known.
    pub since_ms: i64,
    /// When it expires unless its agent renews it.
    pub until_ms: Option<i64>,
    /// The agent whose state it comes from; 0: it is a fact about the vault.
    pub agent: u64,
    /// The machine that has found it; empty: this one.
    pub host: String,
    /// What was found, and what to do.
    pub text: String,
}

impl Check {
    /// The checks that each backup makes again.
    pub const OF_BACKUP: [Check; 6] = [
        Check::Findings,
        Check::History,
        Check::Backup,
        Check::Schedule,
        Check::LastBackup,
        Check::Upkeep,
    ];

    /// Its name in vaults and state files.
    pub fn name(self) -> String {
        match self {
            Check::Findings => "Round".to_owned(),
            Check::LastBackup => "LastRound".to_owned(),
            other => format!("{other:?}"),
        }
    }

    /// The check with this name. One of a later version counts as a part of its agent.
    pub fn named(name: &str) -> Check {
        Check::deserialize(StrDeserializer::<Error>::new(name)).unwrap_or(Check::Service)
    }

    /// Whether its failure is a failed drill.
    pub fn is_drill(self) -> bool {
        (Check::Drill..=Check::ScheduledDrill).contains(&self)
    }
}

impl Stamp {
    /// A time without a commit.
    pub fn time(time_ms: i64) -> Stamp {
        Stamp { commit: 0, time_ms }
    }

    /// Whether it is the later one.
    pub fn is_after(self, other: Stamp) -> bool {
        if self.has_other_commit(other) {
            self.commit > other.commit
        } else {
            self.time_ms > other.time_ms
        }
    }

    pub(super) fn has_other_commit(self, other: Stamp) -> bool {
        self.commit != 0 && other.commit != 0 && self.commit != other.commit
    }
}

impl Observation {
    /// A check that has failed.
    pub fn failed(check: Check, subject: Subject, text: impl Into<String>) -> Observation {
        let (outcome, at, host, text) =
            (Outcome::Failed, Stamp::default(), String::new(), text.into());
        Observation {
            check,
            subject,
            outcome,
            at,
            since_ms: 0,
            until_ms: None,
            agent: 0,
            host,
            text,
        }
    }

    /// A check that has passed.
    pub fn passed(check: Check, subject: Subject, at: Stamp) -> Observation {
        Observation { outcome: Outcome::Passed, at, ..Observation::failed(check, subject, "") }
    }

    /// A check without a result.
    pub fn unknown(check: Check, subject: Subject, text: impl Into<String>) -> Observation {
        Observation { outcome: Outcome::Unknown, ..Observation::failed(check, subject, text) }
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Observation { text, host, .. } = self;
        match &self.subject {
            Subject::Object(id) => {
                write!(f, "damaged: object {id}: {text}; the next backup stores its content again")
            }
            _ if host.is_empty() => f.write_str(text),
            _ => write!(f, "{text} (found on {host})"),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Cluster => f.write_str("cluster"),
            Subject::Snapshot(number) => write!(f, "snapshot/{number}"),
            Subject::Object(id) => write!(f, "object/{id}"),
            Subject::Agent(id) => write!(f, "agent/{id}"),
            Subject::Named(name) => write!(f, "name/{name}"),
        }
    }
}

impl From<&str> for Subject {
    fn from(text: &str) -> Subject {
        let (kind, name) = text.split_once('/').unwrap_or((text, ""));
        match (kind, name.parse()) {
            ("cluster", _) => Subject::Cluster,
            ("snapshot", Ok(number)) => Subject::Snapshot(number),
            ("object", _) => Subject::Object(name.to_owned()),
            ("agent", Ok(id)) => Subject::Agent(id),
            _ => Subject::Named(name.to_owned()),
        }
    }
}
