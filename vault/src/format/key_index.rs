//! The key index of the log: which objects of a block change which keys.
//!
//! A block is 64 consecutive objects of an epoch, and its last one carries the index. Keys are as
//! secret as records, so the index is an object of its own inside that message, with one frame
//! under the epoch's data key.

use super::{
    Bound, Compression, Expected, FormatError, FrameBuffer, FrameClass, NewObject, ObjectContext,
    ObjectWriter, OpenedLog, open_object,
};
use crate::format::keys::Keyring;
use crate::proto::{IndexedKey, KeyIndex, ObjectKind};
use prost::Message;
use std::collections::BTreeMap;

/// The objects in a block.
pub(crate) const BLOCK_OBJECTS: u64 = 64;
/// A block whose keys take more memory gets no index.
const MAX_BYTES: usize = 16 << 20;
/// What a key takes in memory beside its bytes.
const ENTRY_BYTES: usize = 80;

/// The bit of an object in its block's index.
pub(crate) fn block_bit(number: u64) -> u64 {
    1 << ((number + BLOCK_OBJECTS - 1) % BLOCK_OBJECTS)
}

/// The keys of some objects: in which they change, and in which they are deleted.
#[derive(Debug, Default)]
pub struct ChangedKeys {
    keys: BTreeMap<Vec<u8>, (u64, u64)>,
    bytes: usize,
}

impl ChangedKeys {
    /// Adds changes of a key, with one bit for each object.
    pub(super) fn add(&mut self, key: &[u8], changed: u64, deleted: u64) {
        if let Some(known) = self.keys.get_mut(key) {
            *known = (known.0 | changed, known.1 | deleted);
            return;
        }
        self.bytes = self.bytes.saturating_add(key.len() + ENTRY_BYTES);
        if self.bytes <= MAX_BYTES {
            self.keys.insert(key.to_vec(), (changed, deleted));
        }
    }

    /// Adds the keys of object `number`, which were collected with bit 0.
    pub fn add_object(&mut self, number: u64, object: &ChangedKeys) {
        if object.bytes > MAX_BYTES {
            self.bytes = usize::MAX;
        }
        for (key, (changed, deleted)) in &object.keys {
            self.add(key, changed * block_bit(number), deleted * block_bit(number));
        }
    }

    /// The index for the object with this epoch and number; empty if there are too many keys.
    pub fn seal(
        self,
        context: &ObjectContext<'_>,
        new: NewObject,
        (epoch, number): (u64, u64),
    ) -> Result<Vec<u8>, FormatError> {
        if self.bytes > MAX_BYTES {
            return Ok(Vec::new());
        }
        let entry = |(key, (changed, deleted)): (Vec<u8>, _)| IndexedKey {
            key: key.into(),
            changed,
            deleted,
        };
        let index = KeyIndex { epoch, number, keys: self.keys.into_iter().map(entry).collect() };
        let mut object = ObjectWriter::new(ObjectKind::Spill, context, new, Vec::new())?;
        object.frame(FrameClass::Bucket, Compression::Zstd(3), &index.encode_to_vec(), true)?;
        Ok(object.finish(&[])?.1)
    }
}

impl OpenedLog {
    /// The key index in its message; needs the epoch's data key.
    pub fn key_index(&self, keyring: &Keyring) -> Result<KeyIndex, FormatError> {
        let (outer, _) = self.original()?;
        let (bytes, header) = (&self.message.key_index, &outer.header);
        let (vault, cluster) = (header.vault, header.cluster);
        let expected = Expected { kind: ObjectKind::Spill, vault, cluster, reference: None };
        let object = open_object(bytes, &expected, keyring)?;
        let wrong = || outer.index_error("its key index is not that of its block");
        let ([frame], mut buffer) = (&object.frames[..], FrameBuffer::new()) else {
            return Err(wrong());
        };
        let sealed = frame.slice(bytes).unwrap_or_default();
        let plain =
            object.frames_opener(keyring)?.open(sealed, frame, Bound::ByObject, &mut buffer)?;
        let index = KeyIndex::decode(plain).map_err(|_| wrong())?;
        let is_own = (index.epoch, index.number) == (self.position.epoch, self.position.number);
        is_own.then_some(index).ok_or_else(wrong)
    }
}
