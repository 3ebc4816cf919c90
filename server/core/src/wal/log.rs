//! Summarizes a whole log in the way a starting member reads its segments.

use super::{Record, SegmentReader, SnapshotRecord, WalDamage, WalMetadata, parse_segment_name};
use crate::raftpb::HardState;

/// The summary of a log, from its first segment to its last valid record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogSummary {
    /// The member that writes it.
    pub metadata: WalMetadata,
    /// The last hard state.
    pub hard_state: HardState,
    /// All snapshot records, in order. A starting member ignores those above the commit index.
    pub snapshots: Vec<SnapshotRecord>,
    /// The first index of the last series of entries without a gap; 0 without entries.
    pub first_index: u64,
    /// The index of the last entry; 0 without entries.
    pub last_index: u64,
    /// The term of the last entry.
    pub last_term: u64,
    /// The number of entries that later ones with the same index have replaced.
    pub replaced: u64,
    /// The torn tail of the last segment, which a starting member cuts off.
    pub torn_tail: Option<WalDamage>,
}

/// Why no member can start from a log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// There are no segments.
    #[error("the WAL has no segments")]
    Empty,
    /// A file name is not that of a segment.
    #[error("{name:?} is not the name of a WAL segment")]
    Name {
        /// The name.
        name: String,
    },
    /// A sequence number is missing.
    #[error("WAL segment {name} does not follow segment number {previous}")]
    Gap {
        /// The segment.
        name: String,
        /// The sequence number of the previous segment.
        previous: u64,
    },
    /// A segment is damaged.
    #[error("WAL segment {name}: {damage}")]
    Damage {
        /// The segment.
        name: String,
        /// Where and why.
        damage: WalDamage,
    },
    /// The metadata changes between segments or is missing.
    #[error("WAL segment {name}: {reason}")]
    Metadata {
        /// The segment.
        name: String,
        /// The problem.
        reason: &'static str,
    },
    /// An entry has content that raft never writes there.
    #[error("WAL segment {name}: entry {index} is damaged: {reason}")]
    Impossible {
        /// The segment.
        name: String,
        /// The entry.
        index: u64,
        /// The problem.
        reason: &'static str,
    },
    /// There is a gap between entries.
    #[error("WAL segment {name}: gap: entry {found} follows entry {previous}")]
    Entries {
        /// The segment.
        name: String,
        /// The previous entry.
        previous: u64,
        /// The entry found.
        found: u64,
    },
}

/// Reads the segments `names`, which must be in ascending order. `read` returns the bytes of each,
/// so that only one is in memory at a time. A torn tail of the last segment is part of the summary,
/// not an error.
///
/// # Errors
/// The errors of `read`, and [`WalError`].
pub fn summarize<E: From<WalError>>(
    names: &[String],
    mut read: impl FnMut(&str) -> Result<Vec<u8>, E>,
) -> Result<LogSummary, E> {
    check_names(names)?;
    let mut state = State::default();
    let (last, earlier) = names.split_last().ok_or(WalError::Empty)?;
    for name in earlier {
        state.segment(name, &read(name)?, false)?;
    }
    state.segment(last, &read(last)?, true)?;
    if !state.has_metadata {
        let name = last.clone();
        return Err(WalError::Metadata { name, reason: "no metadata record" }.into());
    }
    Ok(state.summary)
}

/// Checks that no sequence number is missing.
pub(super) fn check_names(names: &[String]) -> Result<(), WalError> {
    let mut previous: Option<u64> = None;
    for name in names {
        let bad = || WalError::Name { name: name.clone() };
        let (sequence, _) = parse_segment_name(name).ok_or_else(bad)?;
        if let Some(previous) = previous.filter(|before| before.checked_add(1) != Some(sequence)) {
            return Err(WalError::Gap { name: name.clone(), previous });
        }
        previous = Some(sequence);
    }
    Ok(())
}

#[derive(Default)]
struct State {
    summary: LogSummary,
    chain: Option<u32>,
    has_metadata: bool,
}

impl State {
    fn segment(&mut self, name: &str, bytes: &[u8], last: bool) -> Result<(), WalError> {
        let mut reader = SegmentReader::new(bytes, self.chain, last);
        loop {
            match reader.next_record() {
                Ok(Some(record)) => self.record(name, record)?,
                Ok(None) => break,
                Err(damage) if damage.torn => {
                    self.summary.torn_tail = Some(damage);
                    break;
                }
                Err(damage) => return Err(WalError::Damage { name: name.to_owned(), damage }),
            }
        }
        self.chain = Some(reader.crc());
        Ok(())
    }

    fn record(&mut self, name: &str, record: Record<'_>) -> Result<(), WalError> {
        let summary = &mut self.summary;
        match record {
            Record::Crc(_) => {}
            Record::State(state) => summary.hard_state = state,
            Record::Snapshot(snapshot) => summary.snapshots.push(snapshot),
            Record::Metadata(metadata) => {
                if self.has_metadata && metadata != summary.metadata {
                    let reason = "its metadata is of another member or cluster";
                    return Err(WalError::Metadata { name: name.to_owned(), reason });
                }
                (summary.metadata, self.has_metadata) = (metadata, true);
            }
            Record::Entry(entry) => {
                let previous = summary.last_index;
                let gap = entry.index > previous.saturating_add(1);
                // After a snapshot from the leader, the log doesn't contain the entries before it.
                let covered = || summary.snapshots.iter().any(|it| it.index >= entry.index - 1);
                // A new leader can replace uncommitted entries of a segment that is purged since.
                let replaces_all = entry.index < summary.first_index
                    && entry.index > summary.hard_state.commit
                    && summary.first_index > 1
                    && (entry.kind == crate::raftpb::EntryKind::Normal || !entry.data.is_empty());
                if summary.first_index == 0 || replaces_all || gap && covered() {
                    summary.first_index = entry.index;
                } else if gap || entry.index < summary.first_index {
                    let (name, found) = (name.to_owned(), entry.index);
                    return Err(WalError::Entries { name, previous, found });
                } else if entry.index <= previous {
                    summary.replaced += previous - entry.index + 1;
                }
                (summary.last_index, summary.last_term) = (entry.index, entry.term);
            }
        }
        Ok(())
    }
}
