//! Appends to the log: group commit, and the change to the next segment.
//!
//! Invariants:
//! 1. When [`Wal::append`] with `must_sync` returns without an error, all records so far are
//!    durable. This takes one write and one sync; a change to the next segment has its own. Without
//!    `must_sync`, records can wait in memory for the next sync, as in upstream.
//! 2. A segment gets its final name only after its first records are durable, and after the
//!    previous segment is durable and truncated to its used length.
//! 3. If the disk has no space for a whole segment, the log continues in small steps, until there
//!    is no space for a step either. Each step is reserved before it is written.
//! 4. After a failed write, sync or rename the log accepts no more records: the content of the disk
//!    is unknown until it is read again.

mod create;
mod error;
mod purge;
mod spare;

use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};

use super::disk::{LogDisk, LogFile};
use super::{SEGMENT_BYTES, SnapshotRecord, WalEncoder, WalMetadata, segment_name};
use crate::raftpb::{Entry, HardState};
pub use create::exists;
pub use error::WalWriteError;
use error::poison;
pub use purge::PurgeTask;
use spare::Spares;
pub use spare::{Spare, SpareTask};

/// Records that wait for a sync are written when they exceed this length. Upstream's buffer has
/// 128 KiB.
const PENDING_BYTES: usize = 128 << 10;
/// The buffer's capacity that is kept between two appends.
const KEPT_BYTES: usize = 512 << 10;
/// The number of bytes to reserve at a time if a segment is not reserved as a whole.
const STEP_BYTES: u64 = 1 << 20;

/// The settings for writing a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalOptions {
    /// The length that is reserved for a segment. The next segment starts when it is reached.
    pub segment_bytes: u64,
    /// `--unsafe-no-fsync`: never sync. A crash of the machine then loses writes.
    pub no_sync: bool,
}

/// Callbacks at the start and end of each sync, so that the caller can measure it with its own
/// clock, and for the number of written bytes.
pub trait SyncObserver: Send {
    /// Called before a sync of a segment or of the directory.
    fn begins(&mut self) {}

    /// Called after the sync, whether it succeeded or not.
    fn ended(&mut self) {}

    /// Called after a write of `size_bytes` bytes.
    fn wrote(&mut self, size_bytes: usize) {
        let _ = size_bytes;
    }
    /// A write begins.
    fn writes(&mut self) {}
}

impl SyncObserver for () {}

/// An open, locked segment.
pub(super) struct Segment<F> {
    pub(super) sequence: u64,
    pub(super) first_index: u64,
    pub(super) file: F,
}

/// A log that is open for appending.
pub struct Wal<D: LogDisk> {
    disk: D,
    dir: PathBuf,
    options: WalOptions,
    observer: Box<dyn SyncObserver>,
    metadata: WalMetadata,
    state: HardState,
    last_index: u64,
    /// In ascending order. Records are written to the last one.
    segments: VecDeque<Segment<D::File>>,
    /// Written bytes of the last segment.
    offset: u64,
    /// Reserved bytes of the last segment.
    reserved: u64,
    /// The records that are not written yet, and the current checksum.
    encoder: WalEncoder,
    spares: Spares<D>,
    failed: Option<String>,
}

/// The state from which an opened log continues; see [`Wal::open`].
pub(super) struct Resume<F> {
    pub(super) metadata: WalMetadata,
    pub(super) state: HardState,
    pub(super) last_index: u64,
    pub(super) segments: VecDeque<Segment<F>>,
    pub(super) offset: u64,
    pub(super) reserved: u64,
    pub(super) crc: u32,
}

impl Default for WalOptions {
    fn default() -> Self {
        WalOptions { segment_bytes: SEGMENT_BYTES, no_sync: false }
    }
}

impl<D: LogDisk> Wal<D> {
    pub(super) fn resume(
        disk: D,
        dir: &Path,
        options: WalOptions,
        observer: Box<dyn SyncObserver>,
        from: Resume<D::File>,
    ) -> Self {
        assert!(!from.segments.is_empty(), "a log has a segment");
        Wal {
            disk,
            dir: dir.to_owned(),
            options,
            observer,
            metadata: from.metadata,
            state: from.state,
            last_index: from.last_index,
            segments: from.segments,
            offset: from.offset,
            reserved: from.reserved,
            encoder: WalEncoder::resume(from.crc),
            spares: Spares::none(),
            failed: None,
        }
    }

    /// The member that writes the log.
    pub fn metadata(&self) -> WalMetadata {
        self.metadata
    }

    /// Index of the last entry, or of the last snapshot if that is higher.
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Appends entries and then the hard state, if it is given and not all zero. With `must_sync`
    /// all records are durable afterwards. Raft requires this if there are entries, or if term or
    /// vote changed. An entry whose index is not above the last one replaces the entry with its
    /// index and all later ones.
    ///
    /// # Errors
    /// [`WalWriteError`].
    pub fn append<'e>(
        &mut self,
        entries: impl IntoIterator<Item = Entry<'e>>,
        state: Option<HardState>,
        must_sync: bool,
    ) -> Result<(), WalWriteError> {
        self.check_usable()?;
        for entry in entries {
            if entry.index > self.last_index.saturating_add(1) {
                return Err(self.gap(entry.index));
            }
            self.encoder.entry(&entry);
            self.last_index = entry.index;
        }
        if let Some(state) = state.filter(|state| *state != HardState::default()) {
            self.encoder.hard_state(state);
            self.state = state;
        }
        let pending = self.encoder.bytes().len();
        if self.offset + pending as u64 >= self.options.segment_bytes {
            return self.cut();
        }
        if must_sync || pending > PENDING_BYTES { self.flush(must_sync) } else { Ok(()) }
    }

    /// Appends the record that a snapshot was saved, and syncs it. The .snap file must already be
    /// durable: the log can't be read if the file of a recorded snapshot is missing.
    ///
    /// # Errors
    /// [`WalWriteError`].
    pub fn save_snapshot(&mut self, snapshot: &SnapshotRecord) -> Result<(), WalWriteError> {
        self.check_usable()?;
        self.encoder.snapshot(snapshot);
        self.last_index = self.last_index.max(snapshot.index);
        self.flush(true)
    }

    /// Writes and syncs all waiting records.
    ///
    /// # Errors
    /// [`WalWriteError`].
    pub fn sync(&mut self) -> Result<(), WalWriteError> {
        self.check_usable()?;
        self.flush(true)
    }

    /// Syncs and closes the log. Removes an unused spare segment.
    ///
    /// # Errors
    /// [`WalWriteError`].
    pub fn close(mut self) -> Result<(), WalWriteError> {
        self.sync()?;
        self.remove_spare()
    }

    fn check_usable(&self) -> Result<(), WalWriteError> {
        match &self.failed {
            Some(cause) => Err(WalWriteError::Poisoned { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    /// The error for a gap between entries, which is a defect of the caller. Earlier entries of the
    /// same call are already encoded, so the log accepts no more records.
    fn gap(&mut self, found: u64) -> WalWriteError {
        let error = WalWriteError::Order { last: self.last_index, found };
        self.failed = Some(error.to_string());
        error
    }

    /// Writes the waiting records, and syncs them if `sync` is set.
    fn flush(&mut self, sync: bool) -> Result<(), WalWriteError> {
        let tail = self.segments.back_mut().expect("a log has a segment");
        let path = self.dir.join(segment_name(tail.sequence, tail.first_index));
        if !self.encoder.bytes().is_empty() {
            let end = self.offset + self.encoder.bytes().len() as u64;
            if end > self.reserved && self.reserved < self.options.segment_bytes {
                let whole = self.options.segment_bytes.max(end);
                let step = end.next_multiple_of(STEP_BYTES).min(whole);
                poison(&mut self.failed, tail.file.reserve(step), "reserve space in", &path)?;
                self.reserved = step;
            }
            self.observer.writes();
            let written = tail.file.write_at(self.encoder.bytes(), self.offset);
            poison(&mut self.failed, written, "write", &path)?;
            let size_bytes = self.encoder.bytes().len();
            self.offset += size_bytes as u64;
            self.observer.wrote(size_bytes);
            self.encoder.clear(KEPT_BYTES);
        }
        if sync && !self.options.no_sync {
            self.observer.begins();
            let synced = tail.file.sync_data();
            self.observer.ended();
            poison(&mut self.failed, synced, "sync", &path)?;
        }
        Ok(())
    }

    /// Finishes the last segment and continues in the next one.
    fn cut(&mut self) -> Result<(), WalWriteError> {
        self.flush(false)?;
        let tail = self.segments.back_mut().expect("a log has a segment");
        let sequence = tail.sequence + 1;
        let path = self.dir.join(segment_name(tail.sequence, tail.first_index));
        let cut = tail.file.set_len(self.offset);
        poison(&mut self.failed, cut, "truncate", &path)?;
        self.flush(true)?;

        let spare = self.take_spare()?;
        let first_index = self.last_index + 1;
        let path = self.dir.join(segment_name(sequence, first_index));
        self.encoder.start_segment(self.metadata);
        if self.state != HardState::default() {
            self.encoder.hard_state(self.state);
        }
        self.segments.push_back(Segment { sequence, first_index, file: spare.file });
        (self.offset, self.reserved) = (0, spare.reserved);
        self.flush(true)?;
        let renamed = self.disk.rename(&spare.path, &path);
        poison(&mut self.failed, renamed, "rename to", &path)?;
        let dir = self.dir.clone();
        self.sync_dir(&dir)
    }

    fn sync_dir(&mut self, dir: &Path) -> Result<(), WalWriteError> {
        self.observer.begins();
        let synced = self.disk.sync_dir(dir);
        self.observer.ended();
        poison(&mut self.failed, synced, "sync the directory", dir)
    }
}

impl<D: LogDisk> fmt::Debug for Wal<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal")
            .field("dir", &self.dir)
            .field("metadata", &self.metadata)
            .field("last_index", &self.last_index)
            .field("segments", &self.segments.len())
            .field("offset", &self.offset)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
