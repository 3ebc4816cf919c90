//! Sorts keys in bounded memory (external merge sort).
//!
//! The last value that is pushed for a key replaces earlier ones. When the memory limit is reached,
//! the sorted entries are written as a run to an encrypted temporary file. The runs are merged at
//! the end.

use std::collections::BTreeMap;
use std::collections::btree_map;
use std::iter::Peekable;

use holdfast_bolt::PageSource;

use super::BrowseError;
use crate::support::spool::{Spool, SpoolWriter};

/// Size of the pieces in which a run is written and read.
const PIECE_BYTES: usize = 256 << 10;
/// Estimated overhead of an entry in memory.
const ENTRY_BYTES: usize = 96;

/// A sorter of keys. An entry without a value marks a key as deleted.
pub(super) struct SortedKeys {
    memory: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    held_bytes: usize,
    limit_bytes: usize,
    spool: Option<SpoolWriter>,
    runs: Vec<Vec<Piece>>,
}

/// Offset and length in the spool.
type Piece = (u64, usize);

impl SortedKeys {
    /// Holds about `limit_bytes` in memory.
    pub(super) fn new(limit_bytes: usize) -> SortedKeys {
        let (memory, runs) = (BTreeMap::new(), Vec::new());
        SortedKeys { memory, held_bytes: 0, limit_bytes, spool: None, runs }
    }

    pub(super) fn push(&mut self, key: &[u8], value: Option<Vec<u8>>) -> Result<(), BrowseError> {
        let length = value.as_ref().map_or(0, Vec::len);
        if value.is_none() && self.runs.is_empty() {
            // No run can contain an older entry of this key.
            if let Some(old) = self.memory.remove(key) {
                self.held_bytes -= key.len() + old.map_or(0, |old| old.len()) + ENTRY_BYTES;
            }
            return Ok(());
        }
        self.held_bytes += length;
        match self.memory.get_mut(key) {
            Some(old) => {
                self.held_bytes -= old.as_ref().map_or(0, Vec::len);
                *old = value;
            }
            None => {
                self.held_bytes += key.len() + ENTRY_BYTES;
                self.memory.insert(key.to_vec(), value);
            }
        }
        if self.held_bytes > self.limit_bytes { self.write_run() } else { Ok(()) }
    }

    fn write_run(&mut self) -> Result<(), BrowseError> {
        let spool = match &mut self.spool {
            Some(spool) => spool,
            None => self.spool.insert(SpoolWriter::create(&std::env::temp_dir(), u64::MAX)?),
        };
        let mut put = |piece: &[u8]| {
            let offset = spool.size_bytes();
            spool.write(piece).map(|()| (offset, piece.len()))
        };
        let mut run = Vec::new();
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        for (key, value) in std::mem::take(&mut self.memory) {
            put_entry(&mut piece, &key, value.as_deref());
            if piece.len() >= PIECE_BYTES {
                run.push(put(&piece)?);
                piece.clear();
            }
        }
        if !piece.is_empty() {
            run.push(put(&piece)?);
        }
        self.runs.push(run);
        self.held_bytes = 0;
        Ok(())
    }

    /// How many runs were written.
    #[cfg(test)]
    fn runs(&self) -> usize {
        self.runs.len()
    }

    /// Calls `each` for every key that is not deleted, in order.
    pub(super) fn for_each(
        self,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<(), BrowseError>,
    ) -> Result<(), BrowseError> {
        let spool = self.spool.map(SpoolWriter::finish).transpose()?;
        let mut heads = Vec::new();
        for run in self.runs {
            let mut head = Head::Run(Run { pieces: run.into_iter(), plain: Vec::new(), at: 0 });
            let entry = head.next(spool.as_ref())?;
            heads.push((entry, head));
        }
        let mut memory = Head::Memory(self.memory.into_iter().peekable());
        let entry = memory.next(spool.as_ref())?;
        heads.push((entry, memory));
        loop {
            // Of several equal keys, the last one is the newest.
            let least = heads.iter().filter_map(|(entry, _)| entry.as_ref()).map(|(key, _)| key);
            let Some(least) = least.min().cloned() else { return Ok(()) };
            let mut newest = None;
            for (entry, head) in &mut heads {
                if let Some((_, value)) = entry.take_if(|(key, _)| *key == least) {
                    newest = value;
                    *entry = head.next(spool.as_ref())?;
                }
            }
            if let Some(value) = newest {
                each(&least, &value)?;
            }
        }
    }
}

type Entry = (Vec<u8>, Option<Vec<u8>>);

/// Where the next entry comes from.
enum Head {
    Run(Run),
    Memory(Peekable<btree_map::IntoIter<Vec<u8>, Option<Vec<u8>>>>),
}

struct Run {
    pieces: std::vec::IntoIter<Piece>,
    plain: Vec<u8>,
    at: usize,
}

impl Head {
    fn next(&mut self, spool: Option<&Spool>) -> Result<Option<Entry>, BrowseError> {
        let run = match self {
            Head::Memory(entries) => return Ok(entries.next()),
            Head::Run(run) => run,
        };
        if run.at == run.plain.len() {
            let (Some((offset, length)), Some(spool)) = (run.pieces.next(), spool) else {
                return Ok(None);
            };
            let piece =
                spool.read_at(offset, length).map_err(|error| BrowseError::scratch(&error))?;
            (run.plain, run.at) = (piece.into_owned(), 0);
        }
        Ok(Some(run.entry()))
    }
}

impl Run {
    /// Reads an entry that [`put_entry`] wrote. The piece was authenticated, so its format is
    /// right.
    fn entry(&mut self) -> Entry {
        let head: [u8; 9] = *self.plain[self.at..].first_chunk().expect("a whole entry follows");
        let number = |at: usize| {
            u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize
        };
        let key = self.at + head.len();
        let value = key + number(0);
        self.at = value + number(4);
        let value = &self.plain[value..self.at];
        let key = self.plain[key..self.at - value.len()].to_vec();
        (key, (head[8] == 1).then(|| value.to_vec()))
    }
}

/// Encodes: key length u32 | value length u32 | 1 if there is a value, else 0: u8 | key | value
fn put_entry(out: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
    let bytes = value.unwrap_or_default();
    for length in [key.len(), bytes.len()] {
        let length = u32::try_from(length).expect("a record has at most 64 MiB");
        out.extend_from_slice(&length.to_le_bytes());
    }
    out.push(u8::from(value.is_some()));
    out.extend_from_slice(key);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]

        #[test]
        fn keys_are_sorted_and_the_newest_value_is_kept(
            pushes in proptest::collection::vec(
                (proptest::collection::vec(0u8..4, 0..4), proptest::option::of(0usize..300)),
                0..200,
            ),
            limit_bytes in 200usize..20_000,
        ) {

            let mut model = BTreeMap::new();
            let mut sorted = SortedKeys::new(limit_bytes);
            for (number, (key, length)) in (0u8..).zip(&pushes) {
                let value = length.map(|length| vec![number; length]);
                sorted.push(key, value.clone()).unwrap();
                match value {
                    Some(value) => drop(model.insert(key.clone(), value)),
                    None => drop(model.remove(key)),
                }
            }
            let mut given = Vec::new();
            sorted
                .for_each(|key, value| {
                    given.push((key.to_vec(), value.to_vec()));
                    Ok(())
                })
                .unwrap();
            prop_assert_eq!(given, model.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn keys_above_the_memory_limit_are_written_as_runs() {
        let mut sorted = SortedKeys::new(10_000);
        for number in 0u32..1000 {
            let key = number.reverse_bits().to_be_bytes();
            sorted.push(&key, Some(vec![1; 50])).unwrap();
        }
        assert!(sorted.runs() > 10, "{}", sorted.runs());
    }
}
