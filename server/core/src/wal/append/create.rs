//! Creates a new log.
//!
//! Invariant: the first segment exists completely or not at all. It is written under a temporary
//! name, synced, and then renamed. The directory itself stays as it is: it may be a mount point.

use std::path::Path;

use super::error::failed;
use super::{Resume, Segment, SyncObserver, Wal, WalOptions, WalWriteError};
use crate::raftpb::HardState;
use crate::wal::disk::LogDisk;
use crate::wal::{LogContents, SnapshotRecord, WalEncoder, parse_segment_name, segment_name};

/// Upstream and this log both ignore files that end in `.tmp`.
const FIRST_SEGMENT_ASIDE: &str = "first.tmp";

impl<D: LogDisk> Wal<D> {
    /// Creates a new log with its first segment: the metadata, an empty snapshot record, and
    /// `first` (the entries of a founder; nothing for a member that joins).
    ///
    /// # Errors
    /// [`WalWriteError`]; also if `dir` already contains segments.
    pub fn create(
        disk: D,
        dir: &Path,
        first: impl Into<LogContents>,
        options: WalOptions,
        observer: Box<dyn SyncObserver>,
    ) -> Result<Self, WalWriteError> {
        let LogContents { metadata, hard_state, entries, .. } = first.into();
        if exists(&disk, dir) {
            return Err(WalWriteError::Exists { dir: dir.to_owned() });
        }
        disk.create_dir(dir).map_err(failed("create the directory", dir))?;
        let (aside, path) = (dir.join(FIRST_SEGMENT_ASIDE), dir.join(segment_name(0, 0)));
        let file = disk.create(&aside, options.segment_bytes).map_err(failed("create", &aside))?;
        let mut encoder = WalEncoder::new(0, metadata);
        encoder.snapshot(&SnapshotRecord::default());
        entries.iter().for_each(|entry| encoder.entry(&entry.borrow()));
        if hard_state != HardState::default() {
            encoder.hard_state(hard_state);
        }
        let segments = [Segment { sequence: 0, first_index: 0, file }].into();
        let resume = Resume {
            metadata,
            state: hard_state,
            last_index: entries.last().map_or(0, |entry| entry.index),
            segments,
            offset: 0,
            reserved: options.segment_bytes,
            crc: 0,
        };
        let mut wal = Wal::resume(disk, dir, options, observer, resume);
        wal.encoder = encoder;
        wal.flush(true)?;
        wal.disk.rename(&aside, &path).map_err(failed("rename to", &path))?;
        wal.sync_dir(dir)?;
        let parent = dir.parent().unwrap_or(dir).to_owned();
        wal.sync_dir(&parent)?;
        Ok(wal)
    }
}

/// Whether a directory contains segments.
pub fn exists<D: LogDisk>(disk: &D, dir: &Path) -> bool {
    let names = disk.names(dir).unwrap_or_default();
    names.iter().any(|name| parse_segment_name(name).is_some())
}
