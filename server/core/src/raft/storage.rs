//! The storage for the persisted part of the log.
//!
//! The node only reads from it. The caller appends the entries of each [`super::Ready`] and
//! compacts it. [`MemoryLog`] keeps the entries in memory in addition to the WAL, like etcd.

use std::collections::VecDeque;

use super::message::{Entry, EntryId, Snapshot};
use crate::meta::ConfState;
use crate::raftpb::SnapshotMetadata;

/// Entries that are on disk, and the newest snapshot.
///
/// Invariants: indices have no gaps; the term at `first_index() - 1` is known.
pub trait LogStorage {
    /// Index of the first stored entry; 1 in an empty log.
    fn first_index(&self) -> u64;

    /// Index of the last entry; `first_index() - 1` if there is none.
    fn last_index(&self) -> u64;

    /// Term of an entry, or of the one before the first.
    ///
    /// # Errors
    /// The entry is compacted or doesn't exist yet.
    fn term(&self, index: u64) -> Result<u64, StorageError>;

    /// Entries from `from` up to `end` (exclusive), as many as fit into `max_bytes` in their
    /// encoded form, but at least one.
    ///
    /// # Errors
    /// The first one is compacted, or the last one doesn't exist yet.
    fn entries(&self, from: u64, end: u64, max_bytes: u64) -> Result<Vec<Entry>, StorageError>;

    /// The snapshot for a member that needs compacted entries. `None` if none is available at the
    /// moment; the leader asks again later.
    fn snapshot(&self) -> Option<Snapshot>;
}

/// Why an entry can't be read. The texts are upstream's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// It is compacted.
    #[error("requested index is unavailable due to compaction")]
    Compacted,
    /// It doesn't exist.
    #[error("requested entry at index is unavailable")]
    Unavailable,
}

/// The minimum capacity that a compacted log keeps, in entries.
const LEAST_ROOM: usize = 64;

/// A log in memory.
#[derive(Debug, Clone, Default)]
pub struct MemoryLog {
    /// The entry before the first one.
    before: EntryId,
    entries: VecDeque<Entry>,
    /// The payload of all entries.
    size_bytes: usize,
    snapshot: Snapshot,
}

impl MemoryLog {
    /// A log that starts after a snapshot. With the default snapshot it starts at index 1.
    pub fn new(snapshot: Snapshot) -> Self {
        MemoryLog { before: snapshot.id(), entries: VecDeque::new(), size_bytes: 0, snapshot }
    }

    /// Adds entries, which replace all existing ones from the first new index on. Ignores entries
    /// before the start of the log.
    ///
    /// # Errors
    /// There would be a gap.
    pub fn append(&mut self, entries: &[Entry]) -> Result<(), StorageError> {
        let old = entries.iter().take_while(|entry| entry.index <= self.before.index).count();
        let new = &entries[old..];
        let Some(first) = new.first() else { return Ok(()) };
        if first.index > self.last_index() + 1 {
            return Err(StorageError::Unavailable);
        }
        self.remove(self.position(first.index)..self.entries.len());
        self.size_bytes += new.iter().map(|entry| entry.data.len()).sum::<usize>();
        self.entries.extend(new.iter().cloned());
        Ok(())
    }

    /// Replaces all entries with a snapshot.
    ///
    /// # Errors
    /// The log already has a snapshot with this index or a higher one.
    pub fn apply_snapshot(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        if snapshot.metadata.index <= self.snapshot.metadata.index {
            return Err(StorageError::Compacted);
        }
        *self = MemoryLog::new(snapshot);
        Ok(())
    }

    /// Sets the snapshot for members that need compacted entries: the state at `index`, with these
    /// members.
    ///
    /// # Errors
    /// There is a snapshot with this index or a higher one, or `index` is not in the log.
    pub fn create_snapshot(
        &mut self,
        index: u64,
        conf_state: ConfState,
        data: bytes::Bytes,
    ) -> Result<(), StorageError> {
        if index <= self.snapshot.metadata.index {
            return Err(StorageError::Compacted);
        }
        let term = self.term(index)?;
        self.snapshot = Snapshot { data, metadata: SnapshotMetadata { conf_state, index, term } };
        Ok(())
    }

    /// Drops entries up to `index`.
    ///
    /// # Errors
    /// They are already dropped, or `index` is after the last entry.
    pub fn compact(&mut self, index: u64) -> Result<(), StorageError> {
        if index <= self.before.index {
            return Err(StorageError::Compacted);
        }
        let term = self.term(index)?;
        self.remove(0..self.position(index) + 1);
        // Releases memory after a burst of entries.
        if self.entries.capacity() / 4 > self.entries.len().max(LEAST_ROOM) {
            self.entries.shrink_to(2 * self.entries.len().max(LEAST_ROOM));
        }
        self.before = EntryId { term, index };
        Ok(())
    }

    /// The payload of all entries, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The index up to which entries must be dropped to leave at most `max_bytes` of payload.
    pub fn index_to_fit(&self, max_bytes: usize) -> u64 {
        let (mut index, mut bytes) = (self.before.index, self.size_bytes);
        for entry in &self.entries {
            if bytes <= max_bytes {
                break;
            }
            (index, bytes) = (entry.index, bytes - entry.data.len());
        }
        index
    }

    fn remove(&mut self, positions: std::ops::Range<usize>) {
        self.size_bytes -= self.entries.drain(positions).map(|it| it.data.len()).sum::<usize>();
    }

    /// The position in `entries` of an index after `before`.
    fn position(&self, index: u64) -> usize {
        usize::try_from(index - self.before.index - 1).unwrap_or(usize::MAX)
    }
}

impl LogStorage for MemoryLog {
    fn first_index(&self) -> u64 {
        self.before.index + 1
    }

    fn last_index(&self) -> u64 {
        self.before.index + self.entries.len() as u64
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        if index < self.before.index {
            return Err(StorageError::Compacted);
        }
        if index == self.before.index {
            return Ok(self.before.term);
        }
        let entry = self.entries.get(self.position(index));
        entry.map(|entry| entry.term).ok_or(StorageError::Unavailable)
    }

    fn entries(&self, from: u64, end: u64, max_bytes: u64) -> Result<Vec<Entry>, StorageError> {
        if from <= self.before.index {
            return Err(StorageError::Compacted);
        }
        if end > self.last_index() + 1 {
            return Err(StorageError::Unavailable);
        }
        let (mut found, mut bytes) = (Vec::new(), 0u64);
        for entry in self.entries.range(self.position(from)..self.position(end)) {
            bytes = bytes.saturating_add(entry.encoded_len());
            if !found.is_empty() && bytes > max_bytes {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn snapshot(&self) -> Option<Snapshot> {
        (self.snapshot.metadata.index > 0).then(|| self.snapshot.clone())
    }
}
