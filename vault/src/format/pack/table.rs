//! The table of a pack: its keys in ascending order, each with its records.
//!
//! ```text
//! per key:     varint length | key | class u8 | varint count
//! per record:  varint main - previous main | varint sub | flags u8 | varint value length
//! ```
//!
//! Before a key's first record, the previous main is the revision that the pack begins after. The
//! values follow each other in this order in the stream of their key's class.

use crate::format::varint::{Cursor, put_varint};
use crate::format::{FrameClass, OwnedRecord};
use bytes::Bytes;
use std::ops::Range;

/// A key of a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedKey {
    /// The key.
    pub key: Bytes,
    /// The stream of its values: `Normal` or `Sensitive`.
    pub class: FrameClass,
    /// Its records, oldest first.
    pub records: Vec<PackedRecord>,
}

/// A record without its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedRecord {
    /// Its main and sub revision.
    pub revision: (i64, i64),
    /// Whether it deletes the key.
    pub tombstone: bool,
    /// Where its value is in the stream.
    pub value: Range<u64>,
}

impl PackedRecord {
    /// The record, if its value is in `plain`. That begins at `offset` of the stream.
    pub fn with_value(&self, (offset, plain): (u64, &Bytes)) -> Option<OwnedRecord> {
        let value = plain.slice(self.value_in((offset, plain))?);
        Some(OwnedRecord { revision: self.revision, tombstone: self.tombstone, value })
    }

    /// Where its value is in `plain`, if that has all of it.
    pub(crate) fn value_in(&self, (offset, plain): (u64, &[u8])) -> Option<Range<usize>> {
        if self.value.is_empty() {
            return Some(0..0);
        }
        let within = |at: u64| usize::try_from(at.checked_sub(offset)?).ok();
        Some(within(self.value.start)?..within(self.value.end)?).filter(|at| at.end <= plain.len())
    }
}

pub(super) fn put_key(
    table: &mut Vec<u8>,
    (key, class): (&[u8], FrameClass),
    records: &[OwnedRecord],
    mut previous: i64,
) {
    put_varint(table, key.len() as u64);
    table.extend_from_slice(key);
    table.push(class as u8);
    put_varint(table, records.len() as u64);
    for OwnedRecord { revision: (main, sub), tombstone, value } in records {
        put_varint(table, main.abs_diff(std::mem::replace(&mut previous, *main)));
        put_varint(table, sub.unsigned_abs());
        table.push(u8::from(*tombstone));
        put_varint(table, value.len() as u64);
    }
}

/// `lengths`: those of the normal and of the sensitive stream, which the values must fill.
pub(super) fn parse(table: &Bytes, after: i64, lengths: [u64; 2]) -> Option<Vec<PackedKey>> {
    const CLASSES: [FrameClass; 2] = [FrameClass::Normal, FrameClass::Sensitive];
    let (mut cursor, mut keys, mut ends) = (Cursor::new(table), Vec::<PackedKey>::new(), [0u64; 2]);
    while !cursor.is_empty() {
        let length = usize::try_from(cursor.varint().ok()?).ok()?;
        let key = table.slice_ref(cursor.take(length).ok()?);
        let class = cursor.byte().ok()?;
        let lane = CLASSES.iter().position(|known| *known as u8 == class)?;
        let (mut records, mut previous) = (Vec::new(), (after, i64::MAX));
        for _ in 0..cursor.varint().ok()? {
            let main = previous.0.checked_add_unsigned(cursor.varint().ok()?)?;
            let revision = (main, i64::try_from(cursor.varint().ok()?).ok()?);
            let tombstone = cursor.byte().ok().filter(|flags| *flags <= 1)? == 1;
            let value = ends[lane]..ends[lane].checked_add(cursor.varint().ok()?)?;
            (previous, ends[lane]) = ((previous < revision).then_some(revision)?, value.end);
            records.push(PackedRecord { revision, tombstone, value });
        }
        if records.is_empty() || keys.last().is_some_and(|before| before.key >= key) {
            return None;
        }
        keys.push(PackedKey { key, class: CLASSES[lane], records });
    }
    (ends == lengths).then_some(keys)
}
