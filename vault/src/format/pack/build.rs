//! Collects log objects, and seals them as a pack.

use super::{range_of, table};
use crate::format::varint::put_varint;
use crate::format::{
    Compression, FormatError, FrameClass, NewObject, ObjectContext, ObjectWriter, OpenedLog,
    OwnedRecord,
};
use crate::proto::{LogObject, ObjectKind, ObjectRef, PackIndex, PackRange};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// A pack is cut before it takes more memory.
const PACK_BYTES: u64 = 64 << 20;
/// What a record or a message takes in memory beside its bytes.
const OVERHEAD_BYTES: u64 = 128;
const FRAME_BYTES: usize = 1 << 20;

/// The content of a pack that is not sealed yet.
#[derive(Default)]
pub(crate) struct PackBuilder {
    messages: Vec<LogObject>,
    /// Whether any record of a key is sensitive, and all of them.
    keys: BTreeMap<Vec<u8>, (bool, Vec<OwnedRecord>)>,
    bytes: u64,
}

fn memory_bytes(message: &LogObject) -> u64 {
    let overhead = message.record_count.saturating_add(1).saturating_mul(OVERHEAD_BYTES);
    let own = (message.encoded_len() - message.key_index.len()) as u64;
    own.saturating_add(message.record_bytes).saturating_add(overhead)
}

impl PackBuilder {
    /// The message of its first log object.
    pub fn first(&self) -> Option<&LogObject> {
        self.messages.first()
    }

    /// Whether this object can be the next one: it follows the last without a gap, and there is
    /// room.
    pub fn takes(&self, object: &OpenedLog) -> bool {
        let (message, own) = (&object.message, &object.position);
        self.messages.last().and_then(|last| last.position.as_ref()).is_none_or(|last| {
            message.previous.as_ref() == Some(last)
                && (own.epoch, own.number, &own.timeline_id)
                    == (last.epoch, last.number + 1, &last.timeline_id)
                && message.after_revision == last.through_revision
                && message.gap.is_none()
                && self.bytes.saturating_add(memory_bytes(message)) <= PACK_BYTES
        })
    }

    /// Adds an object that it takes. Its records follow with [`PackBuilder::add_record`].
    pub fn add_object(&mut self, object: &OpenedLog) {
        assert!(self.takes(object), "a pack has consecutive objects");
        self.bytes = self.bytes.saturating_add(memory_bytes(&object.message));
        let message = LogObject {
            position: Some(object.position.clone()),
            previous: object.message.previous.clone().filter(|_| self.messages.is_empty()),
            key_index: Bytes::new(),
            ..object.message.clone()
        };
        self.messages.push(message);
    }

    /// Adds the next record in order of revision, which changes `key`.
    pub(crate) fn add_record(&mut self, key: &[u8], is_sensitive: bool, record: OwnedRecord) {
        let own = match self.keys.get_mut(key) {
            Some(own) => own,
            None => self.keys.entry(key.to_vec()).or_default(),
        };
        own.0 |= is_sensitive;
        own.1.push(record);
    }

    /// Returns the pack's reference and its bytes.
    pub fn seal(
        self,
        context: &ObjectContext<'_>,
        new: NewObject,
        (zstd_level, packed_ms): (i32, i64),
    ) -> Result<(ObjectRef, Vec<u8>), FormatError> {
        let context =
            ObjectContext { data: context.data.filter(|_| !self.keys.is_empty()), ..*context };
        let mut object = ObjectWriter::new(ObjectKind::Pack, &context, new, Vec::new())?;
        let range = range_of(&self.messages)
            .ok_or_else(|| object.refused("its log objects do not follow each other".into()))?;
        let class_of =
            |is_sensitive| if is_sensitive { FrameClass::Sensitive } else { FrameClass::Normal };
        let mut table = Vec::new();
        for (key, (is_sensitive, records)) in &self.keys {
            table::put_key(
                &mut table,
                (key, class_of(*is_sensitive)),
                records,
                range.after_revision,
            );
        }
        let values = |wanted: bool| {
            let keys = self.keys.values().filter(move |(is_sensitive, _)| *is_sensitive == wanted);
            keys.flat_map(|(_, records)| records).map(move |one| (class_of(wanted), &one.value[..]))
        };
        let pieces = [(FrameClass::Bucket, &table[..])].into_iter();
        write_frames(&mut object, pieces.chain(values(false)).chain(values(true)), zstd_level)?;

        let (plain, mut payload) =
            (PackIndex { objects: self.messages }.encode_to_vec(), Vec::new());
        put_varint(&mut payload, plain.len() as u64);
        payload.extend(
            zstd::bulk::compress(&plain, zstd_level).map_err(|error| object.sink_error(error))?,
        );
        let (finished, bytes) = object.finish(&payload)?;
        let range = PackRange {
            packed_ms,
            index_offset: finished.index_offset,
            index_length: finished.index_length,
            index_sha256: Bytes::copy_from_slice(&finished.index_sha256),
            ..range
        };
        Ok((ObjectRef { pack: Some(Box::new(range)), ..finished.reference }, bytes))
    }
}

/// Joins the pieces, and cuts them into frames of one class each.
fn write_frames<'p>(
    object: &mut ObjectWriter<Vec<u8>>,
    pieces: impl Iterator<Item = (FrameClass, &'p [u8])>,
    zstd_level: i32,
) -> Result<(), FormatError> {
    let (mut frame, mut own) = (Vec::new(), FrameClass::Bucket);
    for (class, mut piece) in pieces {
        while !piece.is_empty() {
            if !frame.is_empty() && (class != own || frame.len() == FRAME_BYTES) {
                object.frame(own, Compression::Zstd(zstd_level), &frame, false)?;
                frame.clear();
            }
            let taken;
            (taken, piece) = piece.split_at(piece.len().min(FRAME_BYTES - frame.len()));
            frame.extend_from_slice(taken);
            own = class;
        }
    }
    if !frame.is_empty() {
        object.frame(own, Compression::Zstd(zstd_level), &frame, true)?;
    }
    Ok(())
}
