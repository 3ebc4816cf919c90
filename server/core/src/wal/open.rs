//! Opens a log for writing: locks the segments, reads the entries after a snapshot and repairs the
//! tail.
//!
//! Invariants:
//! 1. The result contains all entries after the snapshot, without gaps. Of several entries with the
//!    same index it contains the last.
//! 2. No synced record is cut off. A tail is cut only if a crash can have caused its damage (see
//!    [`super::tail`]). A copy of the segment remains as `<segment>.broken`.
//! 3. After the open, only zeros follow the last record. So an old record can never follow a new
//!    one.

mod log_reader;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::append::{Resume, Segment, SyncObserver, Wal, WalOptions};
use super::disk::{LogDisk, LogFile};
use super::log::check_names;
use super::{WalDamage, WalError, WalMetadata, parse_segment_name};
use crate::raftpb::{Entry, EntryKind, HardState};
use log_reader::{LogReader, Tail};

/// An entry that owns its payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The type of `data`.
    pub kind: EntryKind,
    /// Term of the leader that appended it.
    pub term: u64,
    /// Position in the log, from 1.
    pub index: u64,
    /// The payload.
    pub data: Bytes,
}

/// The snapshot after which a log is read; all zero for the start of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogStart {
    /// Index of the last entry in the snapshot.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

/// The content of a log after a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogContents {
    /// The member that writes it.
    pub metadata: WalMetadata,
    /// The last hard state. Its commit index can be lower than the applied index, because it is not
    /// always synced.
    pub hard_state: HardState,
    /// The entries from `start.index + 1` on. Those above the commit index may still be replaced.
    pub entries: Vec<LogEntry>,
    /// The torn tail that was cut off.
    pub repaired: Option<Repair>,
}

/// The repair of a torn tail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The segment.
    pub segment: PathBuf,
    /// The copy of the segment before the repair.
    pub copy: PathBuf,
    /// The segment's new length. Upstream logs `unexpected EOF` in this case.
    pub offset: u64,
    /// The damage; `None` if the last record was valid and only old bytes followed it.
    pub damage: Option<WalDamage>,
}

/// Why a log can't be opened. The log is then unchanged.
#[derive(Debug, thiserror::Error)]
pub enum WalOpenError {
    /// The log is damaged.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The segments with the entries after the snapshot are missing.
    #[error("the WAL starts only after the snapshot at index {index}")]
    StartsAfterSnapshot {
        /// The snapshot's index.
        index: u64,
    },
    /// The log doesn't record the snapshot.
    #[error("the WAL has no record of the snapshot at index {index}, term {term}")]
    NoSnapshot {
        /// The snapshot's index.
        index: u64,
        /// The snapshot's term.
        term: u64,
    },
    /// The log records a snapshot at this index with another term.
    #[error("the WAL records the snapshot at index {index} with term {found}, not {term}")]
    OtherSnapshot {
        /// The snapshot's index.
        index: u64,
        /// The snapshot's term.
        term: u64,
        /// The recorded term.
        found: u64,
    },
    /// Committed entries are missing or damaged.
    #[error(
        "entry {commit} is committed, but the WAL is readable only up to entry {last} (byte \
         {offset} of {segment}): committed entries are damaged; restore this member from its peers \
         or from a backup"
    )]
    Lost {
        /// The commit index.
        commit: u64,
        /// The last readable entry.
        last: u64,
        /// The damaged segment.
        segment: String,
        /// The length of its readable part.
        offset: u64,
    },
    /// The disk failed, or another process has locked the log (then the kind is `WouldBlock`).
    #[error("cannot {action} {}: {source}", path.display())]
    Disk {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
}

impl From<WalMetadata> for LogContents {
    /// A log without entries.
    fn from(metadata: WalMetadata) -> Self {
        LogContents { metadata, ..LogContents::default() }
    }
}

impl LogEntry {
    /// The entry with a borrowed payload, for [`Wal::append`].
    pub fn borrow(&self) -> Entry<'_> {
        Entry { kind: self.kind, term: self.term, index: self.index, data: &self.data }
    }
}

impl<D: LogDisk> Wal<D> {
    /// Opens the log in `dir` for appending and reads the entries after the snapshot `start`, which
    /// the log must record. Cuts off a torn tail and removes the spare segments of a killed member.
    ///
    /// # Errors
    /// [`WalOpenError`].
    pub fn open(
        disk: D,
        dir: &Path,
        start: LogStart,
        options: WalOptions,
        observer: Box<dyn SyncObserver>,
    ) -> Result<(Self, LogContents), WalOpenError> {
        let names = segments_from(&disk, dir, start)?;
        let mut reader = LogReader::new(start);
        let mut segments = VecDeque::new();
        let mut tail = Tail::default();
        for (at, name) in names.iter().enumerate() {
            let path = dir.join(name);
            let file = disk.open(&path).map_err(failed("open and lock", &path))?;
            let bytes = file.read().map_err(failed("read", &path))?;
            tail = reader.segment(name, &bytes, at + 1 == names.len())?;
            let (sequence, first_index) = parse_segment_name(name).unwrap_or_default();
            segments.push_back(Segment { sequence, first_index, file });
        }
        let (mut contents, last_index) = reader.finish(&names)?;
        let last = segments.back_mut().ok_or(WalError::Empty)?;
        let path = dir.join(&names[names.len() - 1]);
        if !tail.is_clean {
            contents.repaired = Some(repair(&disk, &mut last.file, path.clone(), &tail)?);
        }
        let reserved = last.file.length().map_err(failed("measure", &path))?;
        last.file.sync_data().map_err(failed("sync", &path))?;
        remove_spares(&disk, dir)?;
        let resume = Resume {
            metadata: contents.metadata,
            state: contents.hard_state,
            last_index,
            segments,
            offset: tail.offset as u64,
            reserved,
            crc: tail.crc,
        };
        Ok((Wal::resume(disk, dir, options, observer, resume), contents))
    }
}

/// Reads a log as [`Wal::open`] does, but neither locks nor repairs it. Returns its last index.
///
/// # Errors
/// Those with which [`Wal::open`] would refuse it.
pub fn verify<D: LogDisk>(disk: &D, dir: &Path, start: LogStart) -> Result<u64, WalOpenError> {
    let names = segments_from(disk, dir, start)?;
    let mut reader = LogReader::without_payloads(start);
    for (at, name) in names.iter().enumerate() {
        let path = dir.join(name);
        let bytes = disk.read(&path).map_err(failed("read", &path))?;
        reader.segment(name, &bytes, at + 1 == names.len())?;
    }
    Ok(reader.finish(&names)?.1)
}

/// The names of a log's segments, in order.
///
/// # Errors
/// I/O, there is no segment, or a sequence number is missing.
pub fn segment_names<D: LogDisk>(disk: &D, dir: &Path) -> Result<Vec<String>, WalOpenError> {
    let mut names = disk.names(dir).map_err(failed("list", dir))?;
    names.retain(|name| parse_segment_name(name).is_some());
    if names.is_empty() {
        return Err(WalError::Empty.into());
    }
    check_names(&names)?;
    Ok(names)
}

/// The segments with the entries after `start`: from the last one that starts at or before it.
fn segments_from<D: LogDisk>(
    disk: &D,
    dir: &Path,
    start: LogStart,
) -> Result<Vec<String>, WalOpenError> {
    let mut names = segment_names(disk, dir)?;
    let reaches = |name: &String| {
        parse_segment_name(name).is_some_and(|(_, first_index)| first_index <= start.index)
    };
    let index = start.index;
    let from =
        names.iter().rposition(reaches).ok_or(WalOpenError::StartsAfterSnapshot { index })?;
    Ok(names.split_off(from))
}

/// Saves a copy of the segment, then cuts off its tail.
fn repair<D: LogDisk>(
    disk: &D,
    file: &mut D::File,
    segment: PathBuf,
    tail: &Tail,
) -> Result<Repair, WalOpenError> {
    let mut copy = segment.clone().into_os_string();
    copy.push(".broken");
    let copy = PathBuf::from(copy);
    let bytes = file.read().map_err(failed("read", &segment))?;
    disk.write_whole(&copy, &bytes).map_err(failed("copy the damaged segment to", &copy))?;
    let dir = segment.parent().unwrap_or(&segment);
    disk.sync_dir(dir).map_err(failed("sync the directory", dir))?;
    let offset = tail.offset as u64;
    file.set_len(offset).map_err(failed("truncate", &segment))?;
    file.sync_data().map_err(failed("sync", &segment))?;
    Ok(Repair { segment, copy, offset, damage: tail.damage })
}

/// Removes the unused spare segments of a killed member.
fn remove_spares<D: LogDisk>(disk: &D, dir: &Path) -> Result<(), WalOpenError> {
    for name in ["0.tmp", "1.tmp"] {
        let path = dir.join(name);
        match disk.remove(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other.map_err(failed("remove", &path))?,
        }
    }
    Ok(())
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> WalOpenError {
    let path = path.to_owned();
    move |source| WalOpenError::Disk { action, path, source }
}
