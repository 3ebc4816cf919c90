//! Packs: consecutive log objects of one epoch, with their records sorted by key.
//!
//! The versions of a key are alike, so side by side they compress to a fifth. The index section has
//! the objects' messages. The frames hold three streams, each cut after every MiB: the table of
//! keys and records, the normal values, and the sensitive ones. So one key's values can be read
//! alone.

mod build;
mod table;

pub(crate) use build::PackBuilder;
pub use table::{PackedKey, PackedRecord};

use super::frame::decompress;
use super::open::open_index;
use super::varint::Cursor;
use super::{
    Bound, Expected, FormatError, FrameBuffer, FrameClass, FrameEntry, HEADER_BYTES, IndexSlice,
    OpenedLog, OpenedObject, OwnedRecord, TRAILER_BYTES, Trailer, open_object, sha256,
};
use crate::format::keys::Keyring;
use crate::proto::{LogObject, LogPosition, ObjectRef, PackIndex, PackRange};
use bytes::Bytes;
use prost::Message;
use std::ops::Range;

/// The longest pack, and the most that its frames or its messages may decompress to. A pack is cut
/// much earlier, unless a single log object is that large.
const MAX_PACK_BYTES: u64 = 256 << 20;

/// A pack whose index section was opened and checked.
#[derive(Debug)]
pub struct OpenedPack {
    /// The object that contains it.
    pub object: OpenedObject,
    messages: Vec<LogObject>,
    size_bytes: u64,
}

/// Whether the reference to a pack has a range that a reader can compute with.
pub(super) fn has_sound_range(reference: &ObjectRef) -> bool {
    reference.pack.as_ref().is_some_and(|range| {
        let end = range.index_offset.checked_add(range.index_length);
        (1..=range.last_number).contains(&range.first_number)
            && range.last_number < u64::from(u32::MAX)
            && (0..=range.through_revision).contains(&range.after_revision)
            && range.index_offset >= HEADER_BYTES as u64
            && end.and_then(|end| end.checked_add(TRAILER_BYTES as u64))
                == Some(reference.size_bytes)
            && reference.size_bytes <= MAX_PACK_BYTES
            && range.index_sha256.len() == 32
    })
}

/// Opens a whole pack, and compares its digest.
pub fn open_pack(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<OpenedPack, FormatError> {
    OpenedPack::of(open_object(bytes, expected, keyring)?, expected)
}

/// The reference of a whole pack whose commit is lost.
pub(crate) fn describe_pack(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
    packed_ms: i64,
) -> Result<ObjectRef, FormatError> {
    let OpenedPack { object, messages, .. } = open_pack(bytes, expected, keyring)?;
    let size_bytes = bytes.len() as u64;
    let Trailer { index_offset, index_length, .. } =
        Trailer::parse(bytes, size_bytes, object.name)?;
    let index = usize::try_from(index_offset).ok();
    let index = index.and_then(|offset| bytes.get(offset..bytes.len() - TRAILER_BYTES));
    let (index, range) = index
        .zip(range_of(&messages))
        .ok_or_else(|| object.index_error("it describes no log objects"))?;
    let index_sha256 = Bytes::copy_from_slice(&sha256(index));
    let range = PackRange { packed_ms, index_offset, index_length, index_sha256, ..range };
    let header = &object.header;
    Ok(ObjectRef {
        kind: header.kind.into(),
        object_id: header.object.to_bytes(),
        size_bytes,
        sha256: Bytes::copy_from_slice(&sha256(bytes)),
        data_key_id: header.data_key.map(|key| key.to_bytes()).unwrap_or_default(),
        index_key_id: header.index_key.to_bytes(),
        pack: Some(Box::new(range)),
    })
}

/// Opens the header and the index section of a range read.
pub(crate) fn open_pack_index(
    slice: &IndexSlice<'_>,
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<OpenedPack, FormatError> {
    OpenedPack::of(open_index(slice, expected, keyring)?, expected)
}

impl OpenedPack {
    fn of(object: OpenedObject, expected: &Expected<'_>) -> Result<OpenedPack, FormatError> {
        let plain_bytes: u64 = object.frames.iter().map(|frame| u64::from(frame.plain_len)).sum();
        let messages = decode_index(object.payload())
            .filter(|_| plain_bytes <= MAX_PACK_BYTES)
            .ok_or_else(|| object.index_error("its messages cannot be decoded"))?;
        let own = range_of(&messages)
            .ok_or_else(|| object.index_error("its log objects do not follow each other"))?;
        let is_named = |named: &PackRange| {
            let PackRange { packed_ms, index_offset, index_length, .. } = *named;
            let index_sha256 = named.index_sha256.clone();
            *named == PackRange { packed_ms, index_offset, index_length, index_sha256, ..own }
        };
        if expected.reference.is_some_and(|known| !known.pack.as_deref().is_some_and(is_named)) {
            let reason = "it has other log objects than the chain says".into();
            return Err(FormatError::Exchanged { object: object.name, reason });
        }
        let size_bytes = expected.reference.map_or(0, |known| known.size_bytes);
        Ok(OpenedPack { object, messages, size_bytes })
    }

    /// The numbers of its log objects.
    pub fn numbers(&self) -> Range<u64> {
        let first = position_of(&self.messages[0]).number;
        first..first + self.messages.len() as u64
    }

    /// One of them as it was stored, but without its key index.
    pub fn log_object(&self, number: u64) -> Option<OpenedLog> {
        let at = usize::try_from(number.checked_sub(self.numbers().start)?).ok()?;
        let mut message = self.messages.get(at)?.clone();
        let position = position_of(&message);
        message.position = Some(LogPosition { sha256: Bytes::new(), ..position.clone() });
        if let Some(before) = at.checked_sub(1) {
            message.previous = Some(position_of(&self.messages[before]));
        }
        let size_bytes = self.size_bytes / self.messages.len() as u64;
        Some(OpenedLog {
            message,
            position,
            object: self.object.envelope(),
            original: None,
            size_bytes,
        })
    }

    /// The number of the log object that has a revision.
    pub(crate) fn number_of(&self, revision: i64) -> u64 {
        let before = self.messages.partition_point(|one| one.through_revision() < revision);
        self.numbers().start + before as u64
    }

    /// The length of a stream.
    pub fn stream_bytes(&self, class: FrameClass) -> u64 {
        self.frames(class).last().map_or(0, |(place, _)| place.end)
    }

    /// The frames of a stream, each with its place in it.
    pub fn frames(&self, class: FrameClass) -> impl Iterator<Item = (Range<u64>, &FrameEntry)> {
        let frames = self.object.frames.iter().filter(move |frame| frame.class == class);
        frames.scan(0, |end, frame| {
            let start = std::mem::replace(end, *end + u64::from(frame.plain_len));
            Some((start..*end, frame))
        })
    }

    /// Appends the plaintext of frames, whose bytes are in `sealed`. That begins at `offset` of the
    /// object.
    pub(crate) fn open_frames(
        &self,
        frames: &[FrameEntry],
        (offset, sealed): (u64, &[u8]),
        keyring: &Keyring,
        plain: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        let mut buffer = FrameBuffer::new();
        for frame in frames {
            let moved = FrameEntry { offset: frame.offset.wrapping_sub(offset), ..*frame };
            let sealed = (frame.offset >= offset).then(|| moved.slice(sealed)).flatten();
            let opener = self.object.frames_opener(keyring)?;
            plain.extend_from_slice(opener.open(
                sealed.unwrap_or_default(),
                frame,
                Bound::ByFrame,
                &mut buffer,
            )?);
        }
        Ok(())
    }

    /// Reads the stream of the class `Bucket`. Its records are all those of the log objects, and
    /// their values fill the other streams.
    pub fn keys(&self, table: &Bytes) -> Result<Vec<PackedKey>, FormatError> {
        let wrong = || self.object.index_error("its table does not match its log objects");
        let lengths =
            [FrameClass::Normal, FrameClass::Sensitive].map(|class| self.stream_bytes(class));
        let keys =
            table::parse(table, self.messages[0].after_revision, lengths).ok_or_else(wrong)?;
        let records = keys.iter().flat_map(|key| &key.records);
        let mut revisions = Vec::from_iter(records.map(|record| record.revision));
        revisions.sort_unstable();
        let mut rest = &revisions[..];
        for message in &self.messages {
            let own;
            (own, rest) =
                rest.split_at(rest.partition_point(|at| at.0 <= message.through_revision()));
            if !message.is_covered_by(own.iter().copied()) {
                return Err(wrong());
            }
        }
        if rest.is_empty() { Ok(keys) } else { Err(wrong()) }
    }

    /// All records of a pack that was read whole, in order of revision.
    pub fn records(
        &self,
        bytes: &[u8],
        keyring: &Keyring,
    ) -> Result<Vec<OwnedRecord>, FormatError> {
        let stream = |class| {
            let (frames, mut plain) =
                (Vec::from_iter(self.frames(class).map(|(_, one)| *one)), Vec::new());
            self.open_frames(&frames, (0, bytes), keyring, &mut plain).map(|()| Bytes::from(plain))
        };
        let (normal, sensitive) = (stream(FrameClass::Normal)?, stream(FrameClass::Sensitive)?);
        let mut records = Vec::new();
        for key in self.keys(&stream(FrameClass::Bucket)?)? {
            let values = if key.class == FrameClass::Normal { &normal } else { &sensitive };
            records.extend(key.records.iter().filter_map(|record| record.with_value((0, values))));
        }
        records.sort_unstable_by_key(|record| record.revision);
        Ok(records)
    }
}

fn position_of(message: &LogObject) -> LogPosition {
    message.position.clone().unwrap_or_default()
}

fn decode_index(payload: &[u8]) -> Option<Vec<LogObject>> {
    let (mut cursor, mut plain) = (Cursor::new(payload), Vec::new());
    let length = cursor.varint().ok().filter(|length| *length <= MAX_PACK_BYTES)?;
    decompress(cursor.remaining(), length.try_into().ok()?, &mut None, &mut plain).ok()?;
    Some(PackIndex::decode(Bytes::from(plain)).ok()?.objects)
}

/// What the chain must say of these messages; `None`: they are not those of a pack.
fn range_of(messages: &[LogObject]) -> Option<PackRange> {
    let (first, last) = (messages.first()?, messages.last()?);
    let (start, mut after) = (first.position.as_ref()?, first.after_revision);
    for (index, message) in (0..).zip(messages) {
        let own = message.position.as_ref()?;
        let follows = (own.epoch, own.number) == (start.epoch, start.number.checked_add(index)?)
            && own.timeline_id == start.timeline_id
            && message.after_revision == after
            && message.through_revision() == own.through_revision
            && (index == 0 || message.gap.is_none());
        after = follows.then_some(own.through_revision)?;
    }
    let last_number = last.position.as_ref()?.number;
    let is_sound =
        first.after_revision >= 0 && after < i64::MAX && last_number < u64::from(u32::MAX);
    is_sound.then(|| PackRange {
        epoch: start.epoch,
        first_number: start.number,
        last_number,
        after_revision: first.after_revision,
        through_revision: after,
        sealed_ms: last.sealed_ms,
        unbroken_after: last.unbroken_after,
        ..PackRange::default()
    })
}
