//! Lists the keys of a snapshot, or those with a prefix, in etcd's order.
//!
//! A vault stores records in order of revision, so every frame is read. [`super::sorted`] sorts the
//! keys in bounded memory.

use holdfast_core::record::KeyValue;

use holdfast_vault::snapshot::{ReadOptions, SnapshotReader};

use super::sorted::SortedKeys;
use super::{BrowseError, KeyEntry, decode};
use crate::read::fetch::blocking;

/// Limit for keys and values in memory, in bytes.
const MEMORY_BYTES: usize = 96 << 20;
/// Bytes of a value that are kept to guess its type.
const START_BYTES: usize = 100;

/// What is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Keys that begin with this; empty: all.
    pub prefix: Vec<u8>,
    /// The state at this revision; `None`: the snapshot's own.
    pub up_to: Option<i64>,
    /// How much of each value is returned.
    pub values: Values,
}

/// How much of a value is returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Values {
    /// The first bytes, to guess its type.
    Start,
    /// All of it.
    Whole,
}

impl Values {
    pub(super) fn of(self, value: &[u8]) -> &[u8] {
        match self {
            Values::Start => &value[..value.len().min(START_BYTES)],
            Values::Whole => value,
        }
    }
}

/// Calls `each` for every key of `listing` in etcd's order, then once with `None`. Returns the
/// number of keys.
///
/// # Errors
/// See [`BrowseError`]. An error from `each` ends the listing.
pub async fn list(
    reader: &SnapshotReader,
    listing: Listing,
    each: impl FnMut(Option<KeyEntry>) -> std::io::Result<()> + Send + 'static,
) -> Result<u64, BrowseError> {
    list_within(reader, listing, MEMORY_BYTES, each).await
}

/// Like [`list`], with another limit for the keys in memory. Half as much is read ahead.
pub(super) async fn list_within(
    reader: &SnapshotReader,
    listing: Listing,
    memory_bytes: usize,
    mut each: impl FnMut(Option<KeyEntry>) -> std::io::Result<()> + Send + 'static,
) -> Result<u64, BrowseError> {
    // Every frame is checked against the index. The digest over all records is only checked in a
    // restore.
    let window_bytes = memory_bytes as u64 / 2;
    let options = ReadOptions { verify_digest: false, window_bytes, ..ReadOptions::default() };
    let mut stream = reader.records(options);
    blocking(move || {
        let mut sorted = SortedKeys::new(memory_bytes);

        let up_to = listing.up_to.unwrap_or(i64::MAX);
        while let Some(record) = stream.next()? {
            if record.main > up_to {
                break;
            }
            let content = decode(record.main, record.value)?;
            // The empty key marks a raised revision. etcd does not return it in a range either.
            if content.key.is_empty() || !content.key.starts_with(&listing.prefix) {
                continue;
            }
            let kept = (!record.tombstone).then(|| keep(&content, listing.values));
            sorted.push(content.key, kept)?;
        }
        drop(stream);
        let mut count = 0;
        sorted.for_each(|key, kept| {
            count += 1;
            Ok(each(Some(entry(key, kept)?))?)
        })?;
        each(None)?;
        Ok(count)
    })
    .await
}

/// Encodes: value length u64 | KeyValue without its key, with the requested part of the value.
fn keep(content: &KeyValue<'_>, values: Values) -> Vec<u8> {
    let value = values.of(content.value);
    let mut out = Vec::with_capacity(value.len() + 48);
    out.extend_from_slice(&(content.value.len() as u64).to_le_bytes());
    KeyValue { key: b"", value, ..*content }.encode(&mut out);
    out
}

fn entry(key: &[u8], kept: &[u8]) -> Result<KeyEntry, BrowseError> {
    let (length, message) = kept.split_first_chunk().expect("`keep` wrote a length");
    let content = KeyValue { key, ..decode(0, message)? };
    Ok(KeyEntry { value_bytes: u64::from_le_bytes(*length), ..KeyEntry::of(&content) })
}
