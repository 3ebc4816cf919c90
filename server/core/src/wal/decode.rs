//! Reads records of the write-ahead log, and distinguishes a torn tail from corruption.

use super::{FRAME_HEADER, SECTOR, WalMetadata};
use super::{TYPE_CRC, TYPE_ENTRY, TYPE_METADATA, TYPE_SNAPSHOT, TYPE_STATE};
use crate::meta::ConfState;
use crate::raftpb::{self, Entry, HardState};
use crate::wire::{Reader, WireError};

/// A record with a valid checksum. Entries borrow from the segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record<'a> {
    /// The member that writes the log.
    Metadata(WalMetadata),
    /// An entry.
    Entry(Entry<'a>),
    /// The hard state.
    State(HardState),
    /// The checksum at the start of a segment.
    Crc(u32),
    /// A snapshot was saved.
    Snapshot(SnapshotRecord),
}

/// The record that a snapshot was saved. A starting member accepts only recorded .snap files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SnapshotRecord {
    /// Index of the last entry it covers.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Members at that point. Missing in the first record of a log and in records of old versions.
    pub conf_state: Option<ConfState>,
}

/// Where and why a segment can't be read further.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{fault} at byte {offset}{}", if *torn { " (a crash interrupted this write)" } else { "" })]
pub struct WalDamage {
    /// The offset of the damaged frame. Everything before it is valid.
    pub offset: u64,
    /// Whether a crash can have caused it. Upstream then cuts off the rest and starts.
    pub torn: bool,
    /// The damage.
    pub fault: WalFault,
}

/// The damage of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WalFault {
    /// The frame extends past the end of the segment.
    #[error("a frame of {len} bytes extends past the end of the file")]
    PastEnd {
        /// The length of the record and its padding.
        len: u64,
    },
    /// There are fewer than the eight bytes of a frame's length.
    #[error("the length of a frame is truncated")]
    CutLength,
    /// The record can't be parsed.
    #[error("cannot parse a record: {0}")]
    Record(WireError),
    /// The record's content can't be parsed, although its checksum is valid.
    #[error("cannot parse the content of a record of type {kind}: {source}")]
    Content {
        /// The record's type.
        kind: u64,
        /// The error.
        source: WireError,
    },
    /// The checksum is wrong.
    #[error("CRC mismatch: a record has {stored:08x}, expected is {chain:08x}")]
    Crc {
        /// The stored checksum.
        stored: u32,
        /// The checksum computed over all records so far.
        chain: u32,
    },
    /// The segment doesn't start with a checksum and the metadata.
    #[error("the segment does not start with its CRC and metadata records")]
    NoHead,
    /// A record type that etcd never writes.
    #[error("unknown record type {kind}")]
    Kind {
        /// The type.
        kind: u64,
    },
}

/// Reads the records of one segment in order. After an error its position doesn't change.
#[derive(Debug, Clone)]
pub struct SegmentReader<'a> {
    bytes: &'a [u8],
    at: usize,
    crc: u32,
    last: bool,
    started: bool,
}

/// The fields of a record, not yet checked.
pub(super) struct RawRecord<'a> {
    pub(super) kind: u64,
    pub(super) crc: u32,
    pub(super) data: &'a [u8],
}

impl<'a> SegmentReader<'a> {
    /// Starts at the first byte of a segment. `chain` is the checksum at the end of the previous
    /// segment, `None` for the first segment that is read. `last` is set for the last segment of
    /// the log, the only one that can have a torn tail.
    pub fn new(bytes: &'a [u8], chain: Option<u32>, last: bool) -> Self {
        SegmentReader { bytes, at: 0, crc: chain.unwrap_or(0), last, started: chain.is_some() }
    }

    /// The next record, or `None` at the preallocated zeros or the end of the file.
    ///
    /// # Errors
    /// [`WalDamage`]: torn or corrupt.
    pub fn next_record(&mut self) -> Result<Option<Record<'a>>, WalDamage> {
        let rest = &self.bytes[self.at..];
        if rest.is_empty() {
            return Ok(None);
        }
        let Some((length, rest)) = rest.split_first_chunk::<FRAME_HEADER>() else {
            let torn = self.last;
            return Err(WalDamage { torn, ..self.corrupt(WalFault::CutLength) });
        };
        let length = u64::from_le_bytes(*length);
        if length == 0 {
            return Ok(None);
        }
        let (len, padding) = split_length(length);
        let whole = usize::try_from(len + padding).ok().filter(|whole| *whole <= rest.len());
        let (Some(whole), Ok(len)) = (whole, usize::try_from(len)) else {
            let fault = WalFault::PastEnd { len: len + padding };
            return Err(WalDamage { torn: self.last, ..self.corrupt(fault) });
        };
        let frame = &rest[..whole];
        let record = self.check(&frame[..len]).map_err(|fault| self.damage(fault, frame))?;
        let content = content(&record).map_err(|fault| self.corrupt(fault))?;
        self.at += FRAME_HEADER + whole;
        Ok(Some(content))
    }

    /// Goes on after an error or after zeros: behind the next well-formed frame, whose stored
    /// checksum then starts the chain. Returns whether there is one.
    pub(crate) fn skip_damage(&mut self) -> bool {
        while self.at < self.bytes.len() {
            if let Some((record, next)) = super::tail::frame(self.bytes, self.at) {
                (self.at, self.crc, self.started) = (next, record.crc, true);
                return true;
            }
            let blocks = self.bytes[self.at..].chunks(SECTOR);
            let zeros = blocks.take_while(|block| is_zeroed(block)).count() * SECTOR;
            self.at = self.bytes.len().min(self.at + zeros.max(FRAME_HEADER));
        }
        false
    }

    /// The length of all valid frames so far.
    pub fn offset(&self) -> u64 {
        self.at as u64
    }

    /// The checksum over all records so far.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// Parses a record, checks its checksum and updates the chain.
    fn check(&mut self, bytes: &'a [u8]) -> Result<RawRecord<'a>, WalFault> {
        let record = raw_record(bytes).map_err(WalFault::Record)?;
        let stored = record.crc;
        if record.kind == TYPE_CRC {
            // The first segment that is read starts the chain. In later ones the value must match.
            if self.started && self.crc != stored {
                return Err(WalFault::Crc { stored, chain: self.crc });
            }
            self.crc = stored;
        } else {
            let chain = crc32c::crc32c_append(self.crc, record.data);
            if chain != stored {
                return Err(WalFault::Crc { stored, chain });
            }
            self.crc = chain;
        }
        self.started = true;
        Ok(record)
    }

    fn corrupt(&self, fault: WalFault) -> WalDamage {
        WalDamage { offset: self.at as u64, torn: false, fault }
    }

    fn damage(&self, fault: WalFault, frame: &[u8]) -> WalDamage {
        let torn = self.last && has_zero_sector(frame, self.at + FRAME_HEADER);
        WalDamage { torn, ..self.corrupt(fault) }
    }
}

/// Splits a frame's length field into the lengths of the record and of the padding.
pub(super) fn split_length(length: u64) -> (u64, u64) {
    let padding = if length >> 63 == 1 { length >> 56 & 7 } else { 0 };
    (length & ((1 << 56) - 1), padding)
}

/// Whether any disk sector within `frame` contains only zeros. `offset` is the frame's position in
/// the segment.
fn has_zero_sector(frame: &[u8], offset: usize) -> bool {
    let first = (SECTOR - offset % SECTOR).min(frame.len());
    let (head, rest) = frame.split_at(first);
    std::iter::once(head).chain(rest.chunks(SECTOR)).any(is_zeroed)
}

/// Whether all bytes are zero. Compares blocks, because a segment's unused end has up to 64 MB.
pub(super) fn is_zeroed(bytes: &[u8]) -> bool {
    bytes.chunks(SECTOR).all(|block| [0; SECTOR].starts_with(block))
}

pub(super) fn raw_record(bytes: &[u8]) -> Result<RawRecord<'_>, WireError> {
    let mut reader = Reader::new(bytes);
    let mut out = RawRecord { kind: 0, crc: 0, data: &[] };
    while let Some((number, field)) = reader.next_field()? {
        match number {
            1 => out.kind = field.as_u64(&reader)?,
            2 => out.crc = field.as_u32(&reader)?,
            3 => out.data = field.as_bytes(&reader)?,
            _ => {}
        }
    }
    Ok(out)
}

fn content<'a>(record: &RawRecord<'a>) -> Result<Record<'a>, WalFault> {
    let kind = record.kind;
    let read = match kind {
        TYPE_METADATA => metadata(record.data).map(Record::Metadata),
        TYPE_ENTRY => Entry::decode(record.data).map(Record::Entry),
        TYPE_STATE => HardState::decode(record.data).map(Record::State),
        TYPE_CRC => Ok(Record::Crc(record.crc)),
        TYPE_SNAPSHOT => snapshot(record.data).map(Record::Snapshot),
        _ => return Err(WalFault::Kind { kind }),
    };
    read.map_err(|source| WalFault::Content { kind, source })
}

fn metadata(bytes: &[u8]) -> Result<WalMetadata, WireError> {
    let mut reader = Reader::new(bytes);
    let mut out = WalMetadata::default();
    while let Some((number, field)) = reader.next_field()? {
        match number {
            1 => out.node_id = field.as_u64(&reader)?,
            2 => out.cluster_id = field.as_u64(&reader)?,
            _ => {}
        }
    }
    Ok(out)
}

fn snapshot(bytes: &[u8]) -> Result<SnapshotRecord, WireError> {
    let mut reader = Reader::new(bytes);
    let mut out = SnapshotRecord::default();
    while let Some((number, field)) = reader.next_field()? {
        match number {
            1 => out.index = field.as_u64(&reader)?,
            2 => out.term = field.as_u64(&reader)?,
            3 => out.conf_state = Some(raftpb::decode_conf_state(field.as_bytes(&reader)?)?),
            _ => {}
        }
    }
    Ok(out)
}
