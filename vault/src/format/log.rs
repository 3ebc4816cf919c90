//! Log objects: all records of consecutive revisions, in frames as in a segment.
//!
//! The records of an opened object are complete: each revision of its range is there, and the sub
//! revisions count from 0 without a gap.

use super::open::reopen_object;
use super::{
    Bound, ChangedKeys, Compression, Expected, FormatError, FrameBuffer, FrameClass, FrameRecords,
    NewObject, ObjectContext, ObjectId, ObjectName, ObjectWriter, OpenedObject, OwnedRecord,
    Record, SealingKeyId, open_object,
};
use crate::format::keys::Keyring;
use crate::proto::{LogObject, LogPosition, ObjectKind};
use bytes::Bytes;
use prost::Message;

/// Longest log object, both as stored and with its frames decompressed.
pub const MAX_LOG_BYTES: u64 = 128 << 20;
const FRAME_BYTES: usize = 1 << 20;

/// The records of a log object that is not sealed yet.
#[derive(Default)]
pub struct LogRecords {
    normal: Lane,
    sensitive: Lane,
    keys: ChangedKeys,
    count: u64,
    bytes: u64,
}

#[derive(Default)]
struct Lane {
    frames: Vec<Vec<u8>>,
    previous: i64,
}

impl LogRecords {
    /// Adds the next record in order of revision, which changes `key`.
    pub fn push(&mut self, record: &Record<'_>, key: &[u8], sensitive: bool) {
        self.keys.add(key, 1, record.tombstone.into());
        let lane = if sensitive { &mut self.sensitive } else { &mut self.normal };
        match lane.frames.last_mut().filter(|frame| frame.len() < FRAME_BYTES) {
            Some(frame) => record.encode(lane.previous, frame),
            None => {
                let mut frame = Vec::new();
                record.encode(0, &mut frame);
                lane.frames.push(frame);
            }
        }
        lane.previous = record.main;
        self.count += 1;
        self.bytes += record.value.len() as u64;
    }

    /// The keys that they change.
    pub fn keys(&self) -> &ChangedKeys {
        &self.keys
    }

    /// The bytes of all values.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Seals a log object, and adds the counts to its message.
pub(crate) fn seal_log(
    context: &ObjectContext<'_>,
    new: NewObject,
    message: LogObject,
    records: &LogRecords,
    zstd_level: i32,
) -> Result<Vec<u8>, FormatError> {
    let context = ObjectContext { data: context.data.filter(|_| records.count > 0), ..*context };
    let mut object = ObjectWriter::new(ObjectKind::Log, &context, new, Vec::new())?;
    let normal = records.normal.frames.iter().map(|plain| (FrameClass::Normal, plain));
    let sensitive = records.sensitive.frames.iter().map(|plain| (FrameClass::Sensitive, plain));
    let mut frames = normal.chain(sensitive).peekable();
    while let Some((class, plain)) = frames.next() {
        object.frame(class, Compression::Zstd(zstd_level), plain, frames.peek().is_none())?;
    }
    let message = LogObject { record_count: records.count, record_bytes: records.bytes, ..message };
    Ok(object.finish(&message.encode_to_vec())?.1)
}

/// A log object whose message was opened and checked.
pub struct OpenedLog {
    /// The message.
    pub message: LogObject,
    /// Its position, with the digest that its successor names.
    pub position: LogPosition,
    /// The object that contains it. Of a pack, it has neither the frames nor the payload.
    pub object: OpenedObject,
    /// Its bytes; `None`: a pack has given the message.
    pub(super) original: Option<Bytes>,
    pub(super) size_bytes: u64,
}

/// Opens the log object that was read under the name of this epoch and number.
pub fn open_log(
    bytes: Bytes,
    expected: &Expected<'_>,
    name: (u64, u64),
    keyring: &Keyring,
) -> Result<OpenedLog, FormatError> {
    checked_log(open_object(&bytes, expected, keyring)?, bytes, name)
}

/// What is remembered of a sound log object, so that a second reading need not hash it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verified {
    id: ObjectId,
    sha256: [u8; 32],
}

impl Verified {
    /// `None`: a pack has given it.
    pub(crate) fn of(log: &OpenedLog) -> Option<Verified> {
        let (object, _) = log.original().ok()?;
        Some(Verified { id: object.header.object, sha256: object.sha256? })
    }

    /// Like [`open_log`]; `None`: these bytes are not that object.
    pub(crate) fn reopen(
        self,
        bytes: Bytes,
        expected: &Expected<'_>,
        name: (u64, u64),
        keyring: &Keyring,
    ) -> Option<OpenedLog> {
        let object = reopen_object(&bytes, expected, keyring, self.sha256).ok()?;
        checked_log(object, bytes, name).ok().filter(|log| log.object.header.object == self.id)
    }
}

fn checked_log(
    object: OpenedObject,
    bytes: Bytes,
    name: (u64, u64),
) -> Result<OpenedLog, FormatError> {
    let message = LogObject::decode(object.payload())
        .map_err(|error| object.index_error(format!("its message cannot be decoded: {error}")))?;
    let mut position = message.position.clone().unwrap_or_default();
    position.sha256 = object.sha256.unwrap_or_default().to_vec().into();
    if (position.epoch, position.number) != name {
        return Err(object
            .index_error(format!("it is object {} of epoch {}", position.number, position.epoch)));
    }
    let through = message.through_revision();
    if message.after_revision < 0 || through != position.through_revision || through == i64::MAX {
        return Err(object.index_error("it does not have one time for each revision"));
    }
    if object.frames.iter().map(|frame| u64::from(frame.plain_len)).sum::<u64>() > MAX_LOG_BYTES {
        return Err(object.index_error("its records are longer than 128 MiB"));
    }
    Ok(OpenedLog {
        message,
        position,
        size_bytes: bytes.len() as u64,
        object,
        original: Some(bytes),
    })
}

impl LogObject {
    /// Its last revision, by the number of its times.
    pub fn through_revision(&self) -> i64 {
        self.after_revision.saturating_add_unsigned(self.time_deltas_ms.len() as u64)
    }

    /// Whether these ascending revisions are those of all its records.
    pub(super) fn is_covered_by(
        &self,
        mut revisions: impl ExactSizeIterator<Item = (i64, i64)>,
    ) -> bool {
        let (after, count) = (self.after_revision, revisions.len() as u64);
        let last = revisions.try_fold((after, 0), |(main, sub), next| {
            let continues = main > after && next == (main, sub + 1);
            (continues || (next.0 - 1, next.1) == (main, 0)).then_some(next)
        });
        last.is_some_and(|last| last.0 == self.through_revision()) && count == self.record_count
    }
}

impl OpenedLog {
    /// Its last revision.
    pub fn through(&self) -> i64 {
        self.position.through_revision
    }

    /// Its bytes as stored; none if it comes from a pack.
    pub fn bytes(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.original.as_ref().unwrap_or(&NONE)
    }

    /// Its length as stored, or its share of a pack.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The data key of its own records, if it has any.
    pub fn data_key(&self) -> Option<SealingKeyId> {
        self.object.header.data_key.filter(|_| self.original.is_some())
    }

    pub(super) fn original(&self) -> Result<(&OpenedObject, &Bytes), FormatError> {
        let object = ObjectName { kind: ObjectKind::Log, id: None };
        let reason = "its content must be read from its pack".into();
        Ok((&self.object, self.original.as_ref().ok_or(FormatError::Refused { object, reason })?))
    }

    /// Each revision with the time at which the writer received it.
    pub fn times(&self) -> impl Iterator<Item = (i64, i64)> {
        let times = self.message.time_deltas_ms.iter().scan(0i64, |time, delta| {
            *time = time.saturating_add(*delta);
            Some(*time)
        });
        (self.message.after_revision + 1..=self.through()).zip(times)
    }

    /// Its records in order of revision; needs the data key. Those of a frame share its memory.
    pub fn records(&self, keyring: &Keyring) -> Result<Vec<OwnedRecord>, FormatError> {
        Ok(self.records_with_classes(keyring)?.into_iter().map(|(record, _)| record).collect())
    }

    /// The same, each with the class of its frame.
    pub(crate) fn records_with_classes(
        &self,
        keyring: &Keyring,
    ) -> Result<Vec<(OwnedRecord, FrameClass)>, FormatError> {
        let (object, bytes) = self.original()?;
        let (mut records, mut buffer) = (Vec::new(), FrameBuffer::new());
        for frame in &object.frames {
            let sealed = frame.slice(bytes).unwrap_or_default();
            object.frames_opener(keyring)?.open(sealed, frame, Bound::ByObject, &mut buffer)?;
            let plain = Bytes::from(buffer.take());
            for record in FrameRecords::new(&plain) {
                let record = record.map_err(|error| object.index_error(error.to_string()))?;
                let (revision, value) = (record.revision(), plain.slice_ref(record.value));
                let record = OwnedRecord { revision, tombstone: record.tombstone, value };
                records.push((record, frame.class));
            }
        }
        records.sort_by_key(|(record, _)| record.revision);
        match self.message.is_covered_by(records.iter().map(|(record, _)| record.revision)) {
            true => Ok(records),
            false => Err(object.index_error("its records do not cover its revisions")),
        }
    }
}
