//! Reads a pack from a store, or the parts of it that are wanted.

use super::backward::{KeyFilter, Writes};
use super::cache::{Cache, Key};
use super::objects::{READS, lock};
use super::packs::Pack;
use crate::chain::ChainError;
use crate::chain::access::{Access, AccessError};
use crate::format::{
    FormatError, FrameClass, FrameEntry, HEADER_BYTES, IndexSlice, OpenedLog, OpenedPack,
    OwnedRecord, PackedKey, PackedRecord, open_pack_index,
};
use crate::proto::ObjectKind;
use crate::store::Store;
use bytes::Bytes;
use futures::future::try_join_all;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// A pack up to this length is fetched with one request, whatever is wanted of it.
const SMALL_BYTES: u64 = 256 << 10;
/// The most that one request fetches of the frames.
const REQUEST_BYTES: u64 = 8 << 20;

/// An open pack in one store.
pub(crate) struct PackReader {
    source: Source,
    pub(super) index: OpenedPack,
}

/// Records of a pack without their values, in the order of their streams.
pub(super) struct Selection {
    normal: Vec<PackedRecord>,
    sensitive: Vec<PackedRecord>,
    is_filtered: bool,
}

struct Source {
    access: Arc<Access>,
    store: Store,
    pack: Arc<Pack>,
    cache: Option<Arc<Mutex<Cache>>>,
    /// All bytes of a small pack.
    whole: Option<Bytes>,
}

impl Source {
    /// Only the first attempt takes what was fetched before.
    async fn fetch(&self, range: Range<u64>, attempt: usize) -> Result<Bytes, ChainError> {
        if let Some(whole) = self.whole.as_ref().filter(|_| attempt == 1) {
            let at =
                |offset: u64| usize::try_from(offset).map_or(whole.len(), |at| at.min(whole.len()));
            return Ok(whole.slice(at(range.start)..at(range.end)));
        }
        let key = Key::Part(self.pack.id, range.start, range.end);
        let cache = self.cache.as_ref();
        if let Some(known) = cache.filter(|_| attempt == 1).and_then(|cache| lock(cache).get(key)) {
            return Ok(known);
        }
        let bytes = self.store.get_range(&self.pack.name, range).await?;
        cache.into_iter().for_each(|cache| lock(cache).put(key, &bytes));
        Ok(bytes)
    }

    fn error(&self, error: FormatError) -> ChainError {
        match error.is_damage() {
            true => ChainError::Damaged { name: self.pack.name.clone(), detail: error.to_string() },
            false => AccessError::from(error).into(),
        }
    }

    async fn open_index(
        &mut self,
        attempt: usize,
    ) -> Result<Result<OpenedPack, FormatError>, ChainError> {
        let (pack, access) = (self.pack.clone(), self.access.clone());
        let (object, range) = (&pack.object, &pack.range);
        self.whole = None;
        if object.size_bytes <= SMALL_BYTES && attempt == 1 {
            self.whole = Some(self.fetch(0..object.size_bytes, attempt).await?);
        }
        let section = range.index_offset..range.index_offset + range.index_length;
        let (header, sealed) = futures::try_join!(
            self.fetch(0..HEADER_BYTES as u64, attempt),
            self.fetch(section, attempt)
        )?;
        let (offset, sha256) = (range.index_offset, &range.index_sha256[..]);
        let slice = IndexSlice { header: &header, sealed: &sealed, offset, sha256 };
        let expected = access.expected(ObjectKind::Pack, Some(object));
        Ok(open_pack_index(&slice, &expected, &access.keyring()))
    }
}

/// Whether to read again, since the damage may have happened on the way.
fn is_repeated(error: &FormatError, attempt: usize) -> bool {
    error.is_damage() && attempt < READS
}

impl PackReader {
    /// Reads the index. Needs only the index key.
    #[crate::boxed]
    pub(super) async fn open_cached(
        (access, store): (&Arc<Access>, &Store),
        pack: &Arc<Pack>,
        cache: Option<Arc<Mutex<Cache>>>,
    ) -> Result<PackReader, ChainError> {
        access.ensure_index_key(&pack.object).await?;
        let (access, store, pack) = (access.clone(), store.clone(), pack.clone());
        let (mut source, mut attempt) = (Source { access, store, pack, cache, whole: None }, 1);
        loop {
            match source.open_index(attempt).await? {
                Ok(index) => return Ok(PackReader { source, index }),
                Err(error) if is_repeated(&error, attempt) => attempt += 1,
                Err(error) => return Err(source.error(error)),
            }
        }
    }

    /// The same for a reader that must see what the store has now.
    pub(crate) async fn open(
        access: &Arc<Access>,
        store: &Store,
        pack: &Arc<Pack>,
    ) -> Result<PackReader, ChainError> {
        PackReader::open_cached((access, store), pack, None).await
    }

    pub(super) fn pack(&self) -> &Arc<Pack> {
        &self.source.pack
    }

    /// One of its log objects, without the records.
    ///
    /// # Panics
    /// If the chain does not say that the pack has it.
    pub(crate) fn object(&self, number: u64) -> OpenedLog {
        self.index.log_object(number).expect("its numbers were compared with the chain's")
    }

    /// The plaintext of consecutive frames.
    async fn plain(&self, frames: &[FrameEntry]) -> Result<Bytes, ChainError> {
        let length: usize = frames.iter().map(|frame| frame.plain_len as usize).sum();
        // Only after the first answer, since many readers wait at the same time.
        let make_room = |plain: &mut Vec<u8>| plain.reserve_exact(length - plain.len());
        Ok(self.open_frames(frames, make_room).await?.into())
    }

    /// Appends the plaintext of consecutive frames to a buffer, which `each` gets after each frame.
    async fn open_frames(
        &self,
        frames: &[FrameEntry],
        mut each: impl FnMut(&mut Vec<u8>),
    ) -> Result<Vec<u8>, ChainError> {
        let (source, mut plain) = (&self.source, Vec::new());
        for part in frames.chunk_by(|a, b| a.offset / REQUEST_BYTES == b.offset / REQUEST_BYTES) {
            let (range, mut attempt) = (part[0].offset..part[part.len() - 1].end(), 1);
            let mut sealed = source.fetch(range.clone(), attempt).await?;
            for frame in part.chunks(1) {
                loop {
                    let (stored, keyring) = ((range.start, &sealed[..]), source.access.keyring());
                    match self.index.open_frames(frame, stored, &keyring, &mut plain) {
                        Ok(()) => break,
                        Err(error) if is_repeated(&error, attempt) => attempt += 1,
                        Err(error) => return Err(source.error(error)),
                    }
                    sealed = source.fetch(range.clone(), attempt).await?;
                }
                each(&mut plain);
            }
        }
        Ok(plain)
    }

    /// Copies of the values of some records, which lie in these frames. The frames begin at
    /// `offset` of the stream. Only about one of them is in memory at a time.
    async fn copy_values(
        &self,
        (frames, mut offset): (&[FrameEntry], u64),
        mut records: &[PackedRecord],
    ) -> Result<Vec<OwnedRecord>, ChainError> {
        let mut copies = Vec::with_capacity(records.len());
        let mut take = |plain: &mut Vec<u8>| {
            while let [record, rest @ ..] = records
                && let Some(value) = record.value_in((offset, plain))
            {
                let (revision, tombstone) = (record.revision, record.tombstone);
                let value = Bytes::copy_from_slice(&plain[value]);
                copies.push(OwnedRecord { revision, tombstone, value });
                records = rest;
            }
            let next = records.first().map_or(u64::MAX, |next| next.value.start - offset);
            let used = usize::try_from(next).map_or(plain.len(), |next| next.min(plain.len()));
            plain.drain(..used);
            offset += used as u64;
        };
        // Empty values lie in no frame.
        take(&mut Vec::new());
        self.open_frames(frames, take).await?;
        assert!(records.is_empty(), "these frames hold their values");
        Ok(copies)
    }

    /// Its keys, each with its records.
    async fn keys(&self) -> Result<Vec<PackedKey>, ChainError> {
        self.source.access.ensure_keys(&self.source.pack.object).await?;
        let frames = Vec::from_iter(self.index.frames(FrameClass::Bucket).map(|(_, frame)| *frame));
        self.index.keys(&self.plain(&frames).await?).map_err(|error| self.source.error(error))
    }

    /// The records of some of its log objects in order of revision.
    #[crate::boxed]
    pub(crate) async fn records(
        &self,
        numbers: Range<u64>,
    ) -> Result<Vec<OwnedRecord>, ChainError> {
        self.read(&self.select(numbers, None).await?).await
    }

    /// Reads only the keys, and selects those records: all, or the `wanted` ones.
    #[crate::boxed]
    pub(super) async fn select(
        &self,
        numbers: Range<u64>,
        wanted: Option<&KeyFilter>,
    ) -> Result<Selection, ChainError> {
        let (after, through) = (
            self.object(numbers.start).message.after_revision,
            self.object(numbers.end - 1).through(),
        );
        let (mut normal, mut sensitive) = (Vec::new(), Vec::new());
        for PackedKey { key, class, mut records } in self.keys().await? {
            let writes = wanted.map_or(Writes::All, |wanted| wanted(&key));
            records.retain(|record| {
                let is_wanted =
                    writes == Writes::All || writes == Writes::Deletions && record.tombstone;
                is_wanted && after < record.revision.0 && record.revision.0 <= through
            });
            if class == FrameClass::Normal { &mut normal } else { &mut sensitive }.extend(records);
        }
        Ok(Selection { normal, sensitive, is_filtered: wanted.is_some() })
    }

    /// About the memory that [`PackReader::read`] needs: the values, and their frames as stored.
    pub(super) fn bytes_for(&self, selection: &Selection) -> u64 {
        let streams = [&selection.normal, &selection.sensitive];
        let span = |all: &Vec<PackedRecord>| Some(all.last()?.value.end - all.first()?.value.start);
        let frames = streams.into_iter().filter_map(span).sum::<u64>();
        let values =
            streams.into_iter().flatten().map(|record| record.value.end - record.value.start);
        values.sum::<u64>() + frames.min(self.pack().object.size_bytes)
    }

    /// The selected records in order of revision. Only the frames with their values are read.
    #[crate::boxed]
    pub(super) async fn read(&self, selection: &Selection) -> Result<Vec<OwnedRecord>, ChainError> {
        let (normal, sensitive) = futures::try_join!(
            self.with_values(FrameClass::Normal, &selection.normal, selection.is_filtered),
            self.with_values(FrameClass::Sensitive, &selection.sensitive, selection.is_filtered)
        )?;
        let mut records = [normal, sensitive].concat();
        records.sort_unstable_by_key(|record| record.revision);
        Ok(records)
    }

    /// `records`: in the order of their stream.
    async fn with_values(
        &self,
        class: FrameClass,
        records: &[PackedRecord],
        is_filtered: bool,
    ) -> Result<Vec<OwnedRecord>, ChainError> {
        let frames = self.index.frames(class).map(|(place, frame)| (place, *frame));
        let (places, frames): (Vec<Range<u64>>, Vec<FrameEntry>) = frames.unzip();
        let frames_of = |record: &PackedRecord| {
            let first = places.partition_point(|place| place.end <= record.value.start);
            first..places.partition_point(|place| place.start < record.value.end).max(first)
        };
        let read = async |records: &[PackedRecord]| {
            let own = frames_of(&records[0]).start..frames_of(&records[records.len() - 1]).end;
            let offset = places.get(own.start).map_or(records[0].value.start, |place| place.start);
            if is_filtered {
                // A few records must not keep whole frames in memory.
                return self.copy_values((&frames[own], offset), records).await;
            }
            let plain = self.plain(&frames[own]).await?;
            let whole = |record: &PackedRecord| {
                record.with_value((offset, &plain)).expect("these frames hold its value")
            };
            Ok::<_, ChainError>(Vec::from_iter(records.iter().map(whole)))
        };
        let neighbours = records.chunk_by(|a, b| frames_of(b).start <= frames_of(a).end);
        Ok(try_join_all(Vec::from_iter(neighbours.map(read))).await?.concat())
    }
}

/// The first of these records, up to a revision.
pub(super) fn take_through(records: &[OwnedRecord], through: i64) -> Vec<OwnedRecord> {
    records[..records.partition_point(|record| record.revision.0 <= through)].to_vec()
}
