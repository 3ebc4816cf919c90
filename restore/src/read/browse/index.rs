//! The names of a state without their values, for a reader who asks many questions.
//!
//! A snapshot and the log after it have separate indexes, so all moments of one snapshot share the
//! large one.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::record::KeyValue;
use holdfast_vault::chain::Chain;
use holdfast_vault::log::LogTail;

use super::{BrowseError, decode, scan};
use crate::read::select::Selected;

const MAX_KEYS: usize = 2_000_000;

/// Keys in etcd's order, each with its last write.
#[derive(Default)]
pub struct KeyIndex {
    /// All keys, one after the other.
    bytes: Vec<u8>,
    /// The length and the stamp of each.
    entries: Vec<(usize, Stamp)>,
}

/// Tells one write of a key from another. It has no `Debug`, since it holds a hash of the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    revision: i64,
    /// Two histories can use the same revision.
    checksum: u32,
    /// Otherwise the write deleted the key.
    pub exists: bool,
}

type Writes = BTreeMap<Box<[u8]>, Stamp>;

impl KeyIndex {
    /// The keys of the selected snapshot without its log, and those whose deletions it still has.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn of_snapshot(chain: &Chain, selected: &Selected) -> Result<KeyIndex, BrowseError> {
        let snapshot = Selected { log: None, ..selected.clone() };
        Ok(KeyIndex::of(&scan(chain, &snapshot, Writes::new(), add).await?))
    }

    /// The keys that the log after a snapshot writes or deletes.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn of_log(tail: &LogTail) -> Result<KeyIndex, BrowseError> {
        let (mut cursor, mut writes) = (tail.cursor(), Writes::new());
        while let Some((_, records)) = cursor.next_records(tail.through).await? {
            for record in &records {
                add(&mut writes, &decode(record.revision.0, &record.value)?, record.tombstone)?;
            }
        }
        tail.check_reached(&cursor)?;
        Ok(KeyIndex::of(&writes))
    }

    pub(crate) fn of_deleted(keys: BTreeSet<Box<[u8]>>) -> KeyIndex {
        let deleted = Stamp { revision: 0, checksum: 0, exists: false };
        KeyIndex::of(&keys.into_iter().map(|key| (key, deleted)).collect())
    }

    fn of(writes: &Writes) -> KeyIndex {
        let mut bytes = Vec::with_capacity(writes.keys().map(|key| key.len()).sum());
        writes.keys().for_each(|key| bytes.extend_from_slice(key));
        KeyIndex { bytes, entries: writes.iter().map(|(key, stamp)| (key.len(), *stamp)).collect() }
    }

    /// Its keys.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Stamp)> {
        self.entries.iter().scan(&self.bytes[..], |rest, (length, stamp)| {
            Some((rest.split_off(..*length)?, *stamp))
        })
    }

    /// Its keys after the writes of a `later` index.
    pub fn with<'a>(&'a self, later: &'a KeyIndex) -> impl Iterator<Item = (&'a [u8], Stamp)> {
        merge(self.iter(), later.iter()).filter_map(|(key, (old, new))| Some((key, new.or(old)?)))
    }

    /// The memory that it takes.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.entries[..])
    }
}

fn add(writes: &mut Writes, record: &KeyValue<'_>, is_tombstone: bool) -> Result<(), BrowseError> {
    // The empty key marks a raised revision.
    if !record.key.is_empty() {
        let (revision, checksum) = (record.mod_revision, crc32c::crc32c(record.value));
        writes.insert(record.key.into(), Stamp { revision, checksum, exists: !is_tombstone });
    }
    (writes.len() <= MAX_KEYS).then_some(()).ok_or(BrowseError::TooMany("2,000,000 keys"))
}

/// Each key of two sorted lists, with what each list has for it.
pub fn merge<'k, A, B>(
    first: impl Iterator<Item = (&'k [u8], A)>,
    second: impl Iterator<Item = (&'k [u8], B)>,
) -> impl Iterator<Item = (&'k [u8], (Option<A>, Option<B>))> {
    let (mut first, mut second) = (first.peekable(), second.peekable());
    std::iter::from_fn(move || match (first.peek(), second.peek()) {
        (Some(a), Some(b)) if a.0 == b.0 => {
            first.next().map(|(key, a)| (key, (Some(a), second.next().map(|(_, b)| b))))
        }
        (Some(a), b) if b.is_none_or(|b| a.0 < b.0) => {
            first.next().map(|(key, a)| (key, (Some(a), None)))
        }
        _ => second.next().map(|(key, b)| (key, (None, Some(b)))),
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn two_indexes_give_the_keys_of_all_their_writes(
            writes in vec((vec(0u8..3, 1..4), any::<bool>()), 0..60),
            split in 0i64..60,
        ) {
            let (mut parts, mut model) = ([Writes::new(), Writes::new()], BTreeMap::new());
            for (mod_revision, (key, deletes)) in (0..).zip(&writes) {
                let record = KeyValue { key, mod_revision, ..KeyValue::default() };
                add(&mut parts[usize::from(mod_revision > split)], &record, *deletes).unwrap();
                model.insert(&key[..], (mod_revision, !deletes));
            }
            let [snapshot, log] = parts.each_ref().map(KeyIndex::of);
            let keys = snapshot.with(&log).map(|(key, last)| (key, (last.revision, last.exists)));
            prop_assert_eq!(Vec::from_iter(keys), Vec::from_iter(model));
        }
    }
}
