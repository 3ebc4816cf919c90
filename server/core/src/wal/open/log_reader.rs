//! Collects the content of a log from the bytes of its segments. Doesn't access the disk.
//!
//! Invariants: the collected entries have no gaps, and of several entries with the same index the
//! last is kept. Entries that raft never writes are refused. Missing committed entries at the end
//! are an error.

use bytes::Bytes;

use super::{LogContents, LogEntry, LogStart, WalOpenError};
use crate::raftpb::{Entry, EntryKind};
use crate::wal::{Record, SegmentReader, WalDamage, WalError, WalFault, tail};

/// The end of the readable part of a segment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tail {
    pub(super) offset: usize,
    pub(super) crc: u32,
    pub(super) damage: Option<WalDamage>,
    /// Whether only zeros follow.
    pub(super) is_clean: bool,
}

/// The content of the segments so far.
pub(super) struct LogReader {
    start: LogStart,
    contents: LogContents,
    chain: Option<u32>,
    has_metadata: bool,
    /// The term in the log's record of the snapshot `start`.
    recorded_term: Option<u64>,
    /// Whether the entries being read belong to a history that the snapshot `start` has replaced:
    /// a former leader appended them, and they were never committed.
    is_superseded: bool,
    keeps_payloads: bool,
}

impl LogReader {
    pub(super) fn new(start: LogStart) -> Self {
        let contents = LogContents::default();
        LogReader {
            start,
            contents,
            chain: None,
            has_metadata: false,
            recorded_term: None,
            is_superseded: false,
            keeps_payloads: true,
        }
    }

    pub(super) fn without_payloads(start: LogStart) -> Self {
        LogReader { keeps_payloads: false, ..LogReader::new(start) }
    }

    fn last_index(&self) -> u64 {
        self.start.index + self.contents.entries.len() as u64
    }

    pub(super) fn segment(
        &mut self,
        name: &str,
        bytes: &[u8],
        last: bool,
    ) -> Result<Tail, WalOpenError> {
        let mut reader = SegmentReader::new(bytes, self.chain, last);
        let mut heads = 0;
        let damage = loop {
            match reader.next_record() {
                Ok(Some(record)) => {
                    heads += u8::from(heads == 0 && matches!(record, Record::Crc(_)));
                    heads += u8::from(heads == 1 && matches!(record, Record::Metadata(_)));
                    self.record(name, record)?;
                }
                Ok(None) => break None,
                Err(damage) if damage.torn => break Some(damage),
                Err(damage) => return Err(damaged(name, damage)),
            }
        };
        if heads < 2 {
            // These records were durable before the segment got its name, so no crash can damage
            // them.
            let offset = reader.offset();
            let headless = WalDamage { offset, torn: false, fault: WalFault::NoHead };
            return Err(damaged(
                name,
                damage.map_or(headless, |it| WalDamage { torn: false, ..it }),
            ));
        }
        self.chain = Some(reader.crc());
        let offset = usize::try_from(reader.offset()).unwrap_or(bytes.len());
        let is_clean = last && crate::wal::decode::is_zeroed(&bytes[offset..]);
        let tail = Tail { offset, crc: reader.crc(), damage, is_clean };
        if last {
            self.check_loss(name, bytes, &tail)?;
        }
        Ok(tail)
    }

    fn record(&mut self, name: &str, record: Record<'_>) -> Result<(), WalOpenError> {
        match record {
            Record::Crc(_) => {}
            Record::State(state) => self.contents.hard_state = state,
            Record::Snapshot(snapshot) if snapshot.index == self.start.index => {
                let (LogStart { index, term }, found) = (self.start, snapshot.term);
                if found != term {
                    return Err(WalOpenError::OtherSnapshot { index, term, found });
                }
                (self.recorded_term, self.is_superseded) = (Some(found), false);
            }
            Record::Snapshot(_) => {}
            Record::Metadata(metadata) => {
                if self.has_metadata && metadata != self.contents.metadata {
                    let reason = "its metadata is of another member or cluster";
                    return Err(WalError::Metadata { name: name.to_owned(), reason }.into());
                }
                (self.contents.metadata, self.has_metadata) = (metadata, true);
            }
            Record::Entry(entry) => self.entry(name, &entry)?,
        }
        Ok(())
    }

    fn entry(&mut self, name: &str, entry: &Entry<'_>) -> Result<(), WalOpenError> {
        // An empty membership change is a damaged hard state; see `entry_problem`.
        let is_plausible = entry.kind == EntryKind::Normal || !entry.data.is_empty();
        if entry.index <= self.start.index
            && entry.index > self.contents.hard_state.commit
            && is_plausible
        {
            // It replaces all later entries. They continue the snapshot only from its last entry.
            self.contents.entries.clear();
            self.is_superseded = entry.index == self.start.index && entry.term != self.start.term;
        }
        let at = entry.index.checked_sub(self.start.index + 1).filter(|_| !self.is_superseded);
        let Some(at) = at else { return Ok(()) };
        let (previous, found) = (self.last_index(), entry.index);
        let place = usize::try_from(at).ok().filter(|at| *at <= self.contents.entries.len());
        let name = name.to_owned();
        let Some(place) = place else {
            return Err(WalError::Entries { name, previous, found }.into());
        };
        if let Some(reason) = self.entry_problem(place, entry) {
            return Err(WalError::Impossible { name, index: found, reason }.into());
        }
        self.contents.entries.truncate(place);
        let Entry { kind, term, index, data } = *entry;
        let data = if self.keeps_payloads { Bytes::copy_from_slice(data) } else { Bytes::new() };
        self.contents.entries.push(LogEntry { kind, term, index, data });
        Ok(())
    }

    /// Why raft can't have written this entry here. The checksum doesn't cover a record's type, so
    /// a flipped bit can turn a hard state into an entry. Its fields are then implausible.
    fn entry_problem(&self, place: usize, entry: &Entry<'_>) -> Option<&'static str> {
        let before = place.checked_sub(1).and_then(|before| self.contents.entries.get(before));
        if before.map_or(self.start.term, |before| before.term) > entry.term {
            return Some("its term is below that of the previous entry");
        }
        if entry.index <= self.contents.hard_state.commit && place < self.contents.entries.len() {
            return Some("it replaces a committed entry");
        }
        if entry.kind != EntryKind::Normal && entry.data.is_empty() {
            return Some("it is an empty membership change");
        }
        None
    }

    /// Checks that no committed entries are missing at the end.
    fn check_loss(&self, name: &str, bytes: &[u8], tail: &Tail) -> Result<(), WalOpenError> {
        let last = self.last_index();
        let readable = Some(self.contents.hard_state.commit).filter(|commit| *commit > last);
        let after_tail = || tail::lost_commit_index(bytes, tail.offset, last);
        let lost = || if tail.is_clean { None } else { after_tail() };
        match readable.or_else(lost) {
            None => Ok(()),
            Some(commit) => {
                let (segment, offset) = (name.to_owned(), tail.offset as u64);
                Err(WalOpenError::Lost { commit, last, segment, offset })
            }
        }
    }

    pub(super) fn finish(self, names: &[String]) -> Result<(LogContents, u64), WalOpenError> {
        if !self.has_metadata {
            let name = names.last().cloned().unwrap_or_default();
            return Err(WalError::Metadata { name, reason: "no metadata record" }.into());
        }
        if self.recorded_term.is_none() {
            let LogStart { index, term } = self.start;
            return Err(WalOpenError::NoSnapshot { index, term });
        }
        let last_index = self.last_index();
        Ok((self.contents, last_index))
    }
}

fn damaged(name: &str, damage: WalDamage) -> WalOpenError {
    WalError::Damage { name: name.to_owned(), damage }.into()
}
