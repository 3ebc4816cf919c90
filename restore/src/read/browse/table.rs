//! Keys with their values in etcd's order, kept in an encrypted temporary file.
//!
//! Several tables are read side by side, so states of any size are compared in little memory.

use std::sync::mpsc;

use holdfast_bolt::PageSource;
use holdfast_core::record::KeyValue;
use holdfast_vault::chain::Chain;
use holdfast_vault::snapshot::SnapshotReader;

use super::list::list_within;
use super::{BrowseError, KeyEntry, Listing, Values, decode, get};
use crate::read::select::Selected;
use crate::support::spool::{Spool, SpoolWriter};

/// Size of the pieces in which a table is written and read.
const PIECE_BYTES: usize = 256 << 10;
/// Memory for sorting. A table goes to a file anyway, so more would gain little.
const SORT_BYTES: usize = 24 << 20;

/// One key, or all keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// The key or the prefix.
    pub key: Vec<u8>,
    /// Whether it is a prefix.
    pub is_prefix: bool,
}

impl KeyRange {
    /// Whether a key is in it.
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_prefix { key.starts_with(&self.key) } else { key == self.key }
    }
}

/// Keys in ascending order.
pub struct KeyTable {
    spool: Spool,
    /// Offsets and lengths. A piece is a series of: length u32 | KeyValue.
    pieces: Vec<(u64, usize)>,
}

/// Writes a [`KeyTable`].
pub(crate) struct TableWriter {
    spool: SpoolWriter,
    pieces: Vec<(u64, usize)>,
    piece: Vec<u8>,
}

impl TableWriter {
    pub(crate) fn new() -> Result<TableWriter, BrowseError> {
        let spool = SpoolWriter::create(&std::env::temp_dir(), u64::MAX)?;
        Ok(TableWriter { spool, pieces: Vec::new(), piece: Vec::new() })
    }

    /// Adds a key that is above all earlier ones.
    pub(crate) fn push(&mut self, entry: &KeyValue<'_>) -> Result<(), BrowseError> {
        let message = entry.to_bytes();
        let length = u32::try_from(message.len()).map_err(|error| BrowseError::scratch(&error))?;
        self.piece.extend_from_slice(&length.to_le_bytes());
        self.piece.extend_from_slice(&message);
        if self.piece.len() >= PIECE_BYTES { self.write_piece() } else { Ok(()) }
    }

    /// The same for a key that was read.
    pub(crate) fn push_entry(&mut self, entry: &KeyEntry) -> Result<(), BrowseError> {
        self.push(&entry.as_record())
    }

    fn write_piece(&mut self) -> Result<(), BrowseError> {
        if !self.piece.is_empty() {
            self.pieces.push((self.spool.size_bytes(), self.piece.len()));
            self.spool.write(&self.piece)?;
            self.piece.clear();
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<KeyTable, BrowseError> {
        self.write_piece()?;
        Ok(KeyTable { spool: self.spool.finish()?, pieces: self.pieces })
    }
}

impl KeyTable {
    /// The keys of a range in a state of the vault.
    ///
    /// # Errors
    /// See [`BrowseError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn read(
        chain: &Chain,
        selected: &Selected,
        range: &KeyRange,
    ) -> Result<KeyTable, BrowseError> {
        let (mut chain, mut writer) = (chain.clone(), TableWriter::new()?);
        if !range.is_prefix {
            if let Some(entry) = get(&mut chain, selected, &range.key).await? {
                writer.push_entry(&entry)?;
            }
            return writer.finish();
        }
        let reader = SnapshotReader::open(&mut chain, selected.number).await?;
        let listing =
            Listing { prefix: range.key.clone(), up_to: selected.trim_to, values: Values::Whole };
        let (mut writer, (sender, receiver)) = (Some(writer), mpsc::channel());
        let each = move |entry: Option<KeyEntry>| {
            let written = match entry {
                Some(entry) => writer.iter_mut().try_for_each(|open| open.push_entry(&entry)),
                None => writer.take().into_iter().try_for_each(|open| {
                    sender.send(open.finish()?).map_err(|error| BrowseError::scratch(&error))
                }),
            };
            written.map_err(std::io::Error::other)
        };
        list_within(&reader.with_tail(selected.log.clone()), listing, SORT_BYTES, each).await?;
        receiver.try_recv().map_err(|error| BrowseError::scratch(&error))
    }

    /// Whether it has no key.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    fn piece(&self, (offset, length): (u64, usize)) -> Result<Vec<KeyEntry>, BrowseError> {
        let piece = self.spool.read_at(offset, length);
        let piece = piece.map_err(|error| BrowseError::scratch(&error))?;
        let (mut rest, mut entries) = (&piece[..], Vec::new());
        // The piece was authenticated, so its lengths are right.
        while let Some((length, after)) = rest.split_first_chunk() {
            let (message, after) = after.split_at(u32::from_le_bytes(*length) as usize);
            entries.push(KeyEntry::of(&decode(0, message)?));
            rest = after;
        }
        Ok(entries)
    }
}

/// Each key of any of the tables in ascending order, with what each table has for it.
pub fn join<const N: usize>(
    tables: [&KeyTable; N],
) -> impl Iterator<Item = Result<[Option<KeyEntry>; N], BrowseError>> {
    // The next piece of each table, and the rest of its current one in reverse.
    let mut cursors = tables.map(|table| (table, table.pieces.iter(), Vec::<KeyEntry>::new()));
    std::iter::from_fn(move || {
        for (table, pieces, entries) in &mut cursors {
            if entries.is_empty()
                && let Some(piece) = pieces.next()
            {
                match table.piece(*piece) {
                    Ok(read) => entries.extend(read.into_iter().rev()),
                    Err(error) => return Some(Err(error)),
                }
            }
        }
        let heads = cursors.iter().filter_map(|(_, _, entries)| entries.last());
        let least = heads.map(|entry| &entry.key).min()?.clone();
        Some(Ok(cursors.each_mut().map(|(_, _, entries)| entries.pop_if(|head| head.key == least))))
    })
}

impl KeyEntry {
    fn as_record(&self) -> KeyValue<'_> {
        let KeyEntry { create_revision, mod_revision, version, lease, .. } = *self;
        let (key, value) = (&self.key[..], &self.value[..]);
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    }
}
