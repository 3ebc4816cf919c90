//! The bucket `meta`: compaction marks, raft index and term, voters, storage version.
//!
//! | key | value |
//! |---|---|
//! | `scheduledCompactRev` | 17-byte revision, sub 0; written before a compaction deletes |
//! | `finishedCompactRev` | the same; written with the last batch |
//! | `consistent_index` | 8 bytes big-endian: index of the last applied entry |
//! | `term` | 8 bytes big-endian: its term |
//! | `confState` | JSON of raftpb.ConfState |
//! | `storageVersion` | `3.6.0`; absent on 3.5 |
//! | `holdfastRestored` | see [`Restored`]; etcd ignores and keeps it |
//!
//! A store that was never compacted has no marks. Then C = -1.

use serde::{Deserialize, Serialize};

use crate::buckets::{META, SmallBuckets};
use crate::revision::{Revision, RevisionError};

/// The revision of the last compaction that was started.
pub const SCHEDULED_COMPACT_REV: &[u8] = b"scheduledCompactRev";
/// The revision of the last compaction that was finished.
pub const FINISHED_COMPACT_REV: &[u8] = b"finishedCompactRev";
/// Raft index of the last applied entry.
pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
/// Raft term of the last applied entry.
pub const TERM: &[u8] = b"term";
/// Voters and learners.
pub const CONF_STATE: &[u8] = b"confState";
/// The schema version. It exists since etcd 3.6.
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
/// See [`Restored`].
const RESTORED: &[u8] = b"holdfastRestored";

/// All known keys of the bucket, sorted.
pub(crate) const ALL_KEYS: [&[u8]; 7] = [
    CONF_STATE,
    CONSISTENT_INDEX,
    FINISHED_COMPACT_REV,
    RESTORED,
    SCHEDULED_COMPACT_REV,
    STORAGE_VERSION,
    TERM,
];

/// Where Holdfast has got a new cluster's data, as JSON. The cluster's first backup needs that,
/// because the raised revision has compacted the history that would show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The new cluster. Other tools copy the key into clusters for which it does not hold.
    pub cluster_id: u64,
    /// The id of the vault's cluster, if the data is from a vault.
    pub vault: Option<String>,
    /// etcd's cluster id, if it is from a member's files.
    pub former_cluster_id: Option<u64>,
    /// The source's newest commit and the time in milliseconds, if the source may still run.
    pub moment: Option<(u64, i64)>,
    /// Set by a recovery, whose operator has given the earlier cluster up: the time at which the
    /// vault's newest snapshot was taken. It holds under any cluster id until there is a later one.
    pub lost_after_ms: Option<i64>,
}

impl Restored {
    /// Reads it. It may be about another cluster.
    pub fn read(small: &SmallBuckets) -> Option<Restored> {
        serde_json::from_slice(small.get(META, RESTORED)?).ok()
    }

    /// Writes it.
    pub fn write(&self, small: &mut SmallBuckets) {
        small.put(META, RESTORED, serde_json::to_vec(self).expect("numbers and strings serialize"));
    }
}

/// The two compaction marks. `None` where the key is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionMarks {
    /// Set when a compaction is accepted.
    pub scheduled: Option<i64>,
    /// Set when the compaction has deleted its last record.
    pub finished: Option<i64>,
}

/// The raft configuration. The JSON names are etcd's. Ids are numbers above 2^53.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConfState {
    /// Voting members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<u64>,
    /// Members without a vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<u64>,
    /// Voters of the outgoing half of a joint configuration. etcd never uses one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters_outgoing: Vec<u64>,
    /// Voters that become learners when a joint configuration ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners_next: Vec<u64>,
    /// Whether a joint configuration ends automatically.
    #[serde(default)]
    pub auto_leave: bool,
}

/// The bucket `meta`, decoded. `None` where a key is absent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Meta {
    /// The compaction marks.
    pub marks: CompactionMarks,
    /// Raft index of the last applied entry; 0 if absent.
    pub consistent_index: u64,
    /// Raft term of the last applied entry; 0 if absent.
    pub term: u64,
    /// Voters and learners.
    pub conf_state: Option<ConfState>,
    /// The storage version as stored, such as `3.6.0`.
    pub storage_version: Option<String>,
}

/// The value of a key in `meta` cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// A compaction mark is not a revision.
    #[error("meta/{key}: {source}")]
    Mark {
        /// Which mark.
        key: &'static str,
        /// What is wrong with it.
        source: RevisionError,
    },
    /// A number does not have eight bytes.
    #[error("meta/{key} has {len} bytes, not 8")]
    Number {
        /// Which key.
        key: &'static str,
        /// The length found.
        len: usize,
    },
    /// `confState` is not the expected JSON.
    #[error("meta/confState is not the JSON of a ConfState: {reason}")]
    ConfState {
        /// The error of the JSON parser.
        reason: String,
    },
    /// `storageVersion` is not UTF-8.
    #[error("meta/storageVersion is not UTF-8")]
    StorageVersion,
}

impl CompactionMarks {
    /// Reads only the two marks.
    ///
    /// # Errors
    /// [`MetaError::Mark`].
    pub fn read(small: &SmallBuckets) -> Result<Self, MetaError> {
        Ok(CompactionMarks {
            scheduled: mark(small, SCHEDULED_COMPACT_REV, "scheduledCompactRev")?,
            finished: mark(small, FINISHED_COMPACT_REV, "finishedCompactRev")?,
        })
    }

    /// The effective compaction revision: the higher of the two marks, or -1 if the store was never
    /// compacted. A server that starts on this database uses the same.
    pub fn effective(&self) -> i64 {
        self.scheduled.max(self.finished).unwrap_or(-1)
    }

    /// Whether a compaction is unfinished. Then the file may still contain compacted records.
    pub fn is_running(&self) -> bool {
        self.scheduled > self.finished
    }

    /// The store's logical revision. `last_main` is the main revision of its last record, if there
    /// is one.
    pub fn logical_revision(&self, last_main: Option<i64>) -> i64 {
        last_main.unwrap_or(1).max(self.effective()).max(1)
    }
}

impl ConfState {
    /// A configuration with these voters and no learners.
    pub fn of_voters(mut voters: Vec<u64>) -> Self {
        voters.sort_unstable();
        ConfState { voters, ..ConfState::default() }
    }

    /// Whether the cluster has exactly one member.
    pub fn has_one_member(&self) -> bool {
        let all = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        all.iter().map(|ids| ids.len()).sum::<usize>() == 1
    }
}

impl Meta {
    /// Decodes the bucket. A missing key is not an error.
    ///
    /// # Errors
    /// The value of a key cannot be read.
    pub fn read(small: &SmallBuckets) -> Result<Self, MetaError> {
        let conf_state = small.get(META, CONF_STATE).map(|json| {
            serde_json::from_slice(json)
                .map_err(|error| MetaError::ConfState { reason: error.to_string() })
        });
        let version = small.get(META, STORAGE_VERSION).map(|text| {
            std::str::from_utf8(text).map(str::to_owned).map_err(|_| MetaError::StorageVersion)
        });
        Ok(Meta {
            marks: CompactionMarks::read(small)?,
            consistent_index: number(small, CONSISTENT_INDEX, "consistent_index")?,
            term: number(small, TERM, "term")?,
            conf_state: conf_state.transpose()?,
            storage_version: version.transpose()?,
        })
    }
}

fn mark(small: &SmallBuckets, key: &[u8], name: &'static str) -> Result<Option<i64>, MetaError> {
    let mark = small.get(META, key).map(Revision::decode).transpose();
    let mark = mark.map_err(|source| MetaError::Mark { key: name, source })?;
    Ok(mark.map(|revision| revision.main))
}

fn number(small: &SmallBuckets, key: &[u8], name: &'static str) -> Result<u64, MetaError> {
    let Some(bytes) = small.get(META, key) else { return Ok(0) };
    let bytes = bytes.try_into().map_err(|_| MetaError::Number { key: name, len: bytes.len() })?;
    Ok(u64::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn higher_compaction_mark_is_effective() {
        let marks = |scheduled, finished| CompactionMarks { scheduled, finished };
        assert_eq!(marks(None, None).effective(), -1);
        assert_eq!(marks(Some(9), Some(5)).effective(), 9);
        assert!(marks(Some(9), Some(5)).is_running() && marks(Some(9), None).is_running());
        assert!(!marks(Some(9), Some(9)).is_running() && !marks(None, None).is_running());
        assert_eq!(marks(None, None).logical_revision(None), 1);
        assert_eq!(marks(Some(9), Some(9)).logical_revision(Some(7)), 9);
        assert_eq!(marks(Some(9), None).logical_revision(Some(12)), 12);
    }

    #[test]
    fn conf_state_has_the_json_of_etcd() {
        let json = br#"{"voters":[10501334649042878790],"auto_leave":false}"#;
        let state: ConfState = serde_json::from_slice(json).unwrap();
        assert_eq!(state, ConfState::of_voters(vec![10_501_334_649_042_878_790]));
        assert_eq!(serde_json::to_vec(&state).unwrap(), json);
    }

    #[test]
    fn meta_is_read_and_a_bad_key_is_named() {
        let mut small = SmallBuckets::empty();
        assert_eq!(Meta::read(&small), Ok(Meta::default()));
        small.put(META, SCHEDULED_COMPACT_REV, Revision::new(40, 0).encode());
        small.put(META, CONSISTENT_INDEX, 77u64.to_be_bytes());
        small.put(META, STORAGE_VERSION, *b"3.6.0");
        let meta = Meta::read(&small).unwrap();
        assert_eq!((meta.marks.effective(), meta.consistent_index), (40, 77));
        assert_eq!(meta.storage_version.as_deref(), Some("3.6.0"));
        small.put(META, TERM, *b"short");
        assert_eq!(Meta::read(&small), Err(MetaError::Number { key: "term", len: 5 }));
    }
}
