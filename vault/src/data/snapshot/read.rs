//! Reading a snapshot: catalogue → body → indexes → frames → records in order of revision.
//!
//! A few threads fetch and open frames in the order in which the merge needs them, up to a limit of
//! memory; the consumer is synchronous.
//!
//! - Frames without live records are not fetched.
//! - A consumer that reads to the end gets exactly the records that were backed up, in order, or an
//!   error. The digest over all records and their counts prove that.
//! - A frame's digest in the encrypted index binds it to the commit. It is checked before the frame
//!   is used.

use super::merge::{self, Decoded, Merge, PlannedFrame, Pull};
use super::replan::{Progress, is_missing};
use super::{SnapshotError, bitmap, read_body, read_index};
use crate::chain::Chain;
use crate::chain::access::Access;
use crate::data::log::LogTail;
use crate::format::{
    BackgroundHash, Bound, BucketEntry, FrameBuffer, FrameOpener, ObjectId, OpenedBody, Record,
    SegmentIndex, open_spill,
};
use crate::proto::segment_ref::Class;
use crate::proto::{Body, CatalogueEntry, Facts, ObjectKind, SegmentRef, SmallBucket};
use crate::store::{StoreError, is_bad_medium};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use roaring::RoaringBitmap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

mod pool;

pub use pool::RecordStream;

/// How a snapshot is read.
#[derive(Debug, Clone, Copy)]
pub struct ReadOptions {
    /// Threads that fetch and open frames. 0: 8, but for a local directory no more than there are
    /// processors.
    pub threads: usize,
    /// How many decrypted bytes may wait for the consumer.
    pub window_bytes: u64,
    /// Whether to compute the digest over all live records.
    pub verify_digest: bool,
}

impl Default for ReadOptions {
    fn default() -> Self {
        ReadOptions { threads: 0, window_bytes: 48 << 20, verify_digest: true }
    }
}

/// Proof that a snapshot was read to its end and has the records that were backed up. A restore
/// needs this proof.
#[derive(Debug, Clone)]
pub struct VerifiedSnapshot {
    /// The snapshot's catalogue entry.
    pub entry: CatalogueEntry,
    /// The facts about its source.
    pub facts: Facts,
    /// The number of records.
    pub record_count: u64,
    /// The bytes of their values.
    pub live_bytes: u64,
    /// Whether the digest over all records was compared. That is not possible if the vault has
    /// other records than its source had (contested ones, or ones that vanished wrongly), and for
    /// a snapshot from the log.
    pub digest_compared: bool,
}

/// One segment of a snapshot, ready to be read.
#[derive(Debug)]
struct Segment {
    name: String,
    file: Option<File>,
    opener: FrameOpener,
    live: Arc<RoaringBitmap>,
}

/// A snapshot whose body and indexes are open.
pub struct SnapshotReader {
    access: Arc<Access>,
    entry: CatalogueEntry,
    opened: OpenedBody,
    /// The body as it is stored, once a bucket was read from it.
    sealed_body: std::sync::OnceLock<bytes::Bytes>,
    segments: Arc<Vec<Segment>>,
    frames: Arc<[PlannedFrame]>,
    tail: Option<LogTail>,
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotReader({}, {} frames)", self.entry.number, self.frames.len())
    }
}

/// How many indexes are read at the same time.
const INDEXES: usize = 8;
/// How often reading is planned again if an object is missing.
const PLANS: u32 = 3;

impl SnapshotReader {
    /// Opens snapshot `number`. If an object is missing, reads the chain again and makes a new
    /// plan, up to three times in all.
    #[crate::boxed]
    pub async fn open(chain: &mut Chain, number: u64) -> Result<SnapshotReader, SnapshotError> {
        let mut plan = 1;
        loop {
            let was_there = plan > 1;
            let entry = chain.catalogue().get(number).cloned();
            let entry = entry.ok_or(SnapshotError::NoSnapshot { number, was_there })?;
            match Self::plan(chain, entry).await {
                Err(error) if is_missing(&error) && plan < PLANS => {
                    plan += 1;
                    chain.refresh().await?;
                }
                other => return other,
            }
        }
    }

    pub(super) async fn plan(
        chain: &Chain,
        entry: CatalogueEntry,
    ) -> Result<SnapshotReader, SnapshotError> {
        let access = chain.access().clone();
        let opened = read_body(chain, &entry).await?;
        let body = &opened.body;
        let mut restored = Vec::new();
        for segment in &body.segments {
            if segment.class() != Class::Contested && segment.live_count > 0 {
                access.ensure_keys(&segment.object.clone().unwrap_or_default()).await?;
                restored.push((access.clone(), segment.clone()));
            }
        }
        if let Some(key) = opened.object.header.data_key {
            access.ensure_key(key).await?;
        }
        let mut indexes = futures::stream::iter(restored).map(index_of).buffered(INDEXES);
        let (mut segments, mut frames) = (Vec::new(), Vec::new());
        let keyring = access.keyring();
        while let Some((segment, index)) = indexes.try_next().await? {
            let live = Arc::new(bitmap(&segment)?);
            let place = segments.len();
            frames.extend(
                index.frames().iter().filter_map(|frame| merge::planned(place, frame, &live)),
            );
            let object = segment.object.clone().unwrap_or_default();
            let id = ObjectId::from_bytes(&object.object_id)
                .map_err(|error| SnapshotError::Base { detail: error.to_string() })?;
            let name = access.names().object(ObjectKind::Segment, id);
            let opener = index.frames_opener(&keyring)?;
            let file = open_file(&access, &name)?;
            segments.push(Segment { name, file, opener, live });
        }
        drop(indexes);
        merge::order(&mut frames);
        let (segments, frames) = (Arc::new(segments), frames.into());
        Ok(SnapshotReader {
            access,
            entry,
            opened,
            sealed_body: std::sync::OnceLock::new(),
            segments,
            frames,
            tail: None,
        })
    }

    /// Makes [`SnapshotReader::records`] go on with this part of the log.
    pub fn with_tail(self, tail: Option<LogTail>) -> SnapshotReader {
        SnapshotReader { tail, ..self }
    }

    /// The part of the log that follows the snapshot's records.
    pub fn tail(&self) -> Option<&LogTail> {
        self.tail.as_ref()
    }

    /// The snapshot's catalogue entry.
    pub fn entry(&self) -> &CatalogueEntry {
        &self.entry
    }

    /// The facts about the snapshot's source.
    pub fn facts(&self) -> Facts {
        self.opened.body.facts.clone().unwrap_or_default()
    }

    /// The snapshot's body.
    pub fn body(&self) -> &Body {
        &self.opened.body
    }

    /// How many bytes a read fetches.
    pub fn fetch_bytes(&self) -> u64 {
        let frames: u64 = self.frames.iter().map(|frame| u64::from(frame.entry.sealed_len)).sum();
        frames + self.tail().map_or(0, |tail| tail.stored_bytes)
    }

    /// The small buckets, in order of names.
    pub fn buckets(&self) -> &[SmallBucket] {
        &self.opened.body.buckets
    }

    /// The entries of a small bucket, in order of keys, verified.
    pub async fn bucket(&self, bucket: &SmallBucket) -> Result<Vec<BucketEntry>, SnapshotError> {
        let access = &self.access;
        let Some(reference) = &bucket.spill else {
            let name = super::body_name(access, &self.entry)?;
            let bytes = match self.sealed_body.get() {
                Some(bytes) => bytes.clone(),
                None => access.store().get(&name, self.entry.body_size_bytes).await?,
            };
            let entries = self.opened.bucket(&bytes, bucket, &access.keyring())?;
            self.sealed_body.get_or_init(|| bytes);
            return Ok(entries);
        };
        access.ensure_keys(reference).await?;
        let id = ObjectId::from_bytes(&reference.object_id)
            .map_err(|error| SnapshotError::Base { detail: error.to_string() })?;
        let name = access.names().object(ObjectKind::Spill, id);
        let bytes = access.store().get(&name, reference.size_bytes).await?;
        let expected = access.expected(ObjectKind::Spill, Some(reference));
        Ok(open_spill(&bytes, &expected, bucket, &access.keyring())?)
    }

    /// All records in order, fetched and opened by threads. Call it inside the runtime, where
    /// blocking is allowed. Read to the end and then call `RecordStream::finish`.
    pub fn records(&self, options: ReadOptions) -> RecordStream {
        RecordStream::start(self, self.frames.clone(), options)
    }

    /// Like [`SnapshotReader::records`], but leaves out most of those up to `revision`. Nothing
    /// proves that these are all.
    pub fn records_after(&self, revision: i64, options: ReadOptions) -> RecordStream {
        let frames = self.frames.iter().filter(|frame| frame.last.0 > revision).cloned().collect();
        RecordStream::start(self, frames, ReadOptions { verify_digest: false, ..options })
    }

    /// All records in order, read one frame at a time on this task: for small snapshots and
    /// simulations.
    pub async fn for_each<E: From<SnapshotError>>(
        &self,
        mut each: impl FnMut(&Record<'_>) -> Result<(), E>,
    ) -> Result<VerifiedSnapshot, E> {
        let mut proof = Proof::new(true);
        let mut buffer = FrameBuffer::new();
        let mut progress = Progress::new(self.access.clone(), self.entry.clone());
        let mut fresh: Option<SnapshotReader> = None;
        loop {
            let reader = fresh.as_ref().unwrap_or(self);
            let read = reader.pass(&mut buffer, |record| {
                if progress.accepts(record) {
                    proof.add(record);
                    each(record)?;
                }
                Ok::<(), E>(())
            });
            match read.await? {
                None => return Ok(progress.explain(proof.verify(&self.entry, self.body()))?),
                Some(missing) => fresh = Some(progress.replan(missing).await?),
            }
        }
    }

    /// Reads the frames of this plan once; `Some`: an object is missing.
    async fn pass<E: From<SnapshotError>>(
        &self,
        buffer: &mut FrameBuffer,
        mut each: impl FnMut(&Record<'_>) -> Result<(), E>,
    ) -> Result<Option<SnapshotError>, E> {
        let mut merge = Merge::new(self.frames.clone());
        loop {
            match merge.pull().map_err(|source| self.merge_error(source))? {
                Pull::Need(place) => {
                    let frame = &self.frames[place];
                    let segment = &self.segments[frame.segment];
                    let range = frame.entry.offset..frame.entry.end();
                    let sealed = self.access.store().get_range(&segment.name, range).await;
                    let sealed = match sealed.map_err(SnapshotError::from) {
                        Err(error) if is_missing(&error) => return Ok(Some(error)),
                        sealed => sealed?,
                    };
                    let spent = merge.spent().unwrap_or_default();
                    let decoded = decode(segment, frame, &sealed, (spent, buffer));
                    merge.give(place, decoded.map_err(|error| self.number(error))?);
                }
                Pull::Ready => {
                    if let Some(record) = merge.record() {
                        each(&record)?;
                    }
                }
                Pull::End => return Ok(None),
            }
        }
    }

    fn merge_error(&self, source: merge::MergeError) -> SnapshotError {
        SnapshotError::Merge { number: self.entry.number, source }
    }

    fn number(&self, error: DecodeError) -> SnapshotError {
        match error {
            DecodeError::Merge(source) => self.merge_error(source),
            DecodeError::Other(error) => error,
        }
    }
}

async fn index_of(
    (access, segment): (Arc<Access>, SegmentRef),
) -> Result<(SegmentRef, SegmentIndex), SnapshotError> {
    let index = read_index(&access, &segment).await?;
    Ok((segment, index))
}

/// Opens the segment's file if the store is a local directory.
fn open_file(access: &Access, name: &str) -> Result<Option<File>, SnapshotError> {
    let Some(path) = access.store().local_file(name) else { return Ok(None) };
    match File::open(&path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err(StoreError::NotFound { name: name.to_owned() }.into())
        }
        Err(error) => Err(io_error(name, &error).into()),
    }
}

fn io_error(name: &str, error: &std::io::Error) -> StoreError {
    let (name, detail) = (name.to_owned(), error.to_string());
    if is_bad_medium(error) {
        return StoreError::Unreadable { name, detail };
    }
    StoreError::Unreachable { name, detail }
}

/// Why a frame could not be opened.
enum DecodeError {
    Merge(merge::MergeError),
    Other(SnapshotError),
}

/// Opens one frame and finds its live records.
fn decode(
    segment: &Segment,
    frame: &PlannedFrame,
    sealed: &[u8],
    (mut spent, buffer): (Decoded, &mut FrameBuffer),
) -> Result<Decoded, DecodeError> {
    buffer.give_back(spent.take_plain());
    let opened = segment.opener.open(sealed, &frame.entry, Bound::ByFrame, buffer);
    opened.map_err(|error| DecodeError::Other(error.into()))?;
    Decoded::new(frame, &segment.live, buffer.take(), spent).map_err(DecodeError::Merge)
}

/// Counts and digest of the records that were returned.
struct Proof {
    hash: Option<BackgroundHash>,
    records: u64,
    tombstones: u64,
    bytes: u64,
}

impl Proof {
    fn new(digest: bool) -> Proof {
        Proof { hash: digest.then(BackgroundHash::default), records: 0, tombstones: 0, bytes: 0 }
    }

    fn add(&mut self, record: &Record<'_>) {
        if let Some(hash) = &mut self.hash {
            hash.update(record);
        }
        self.records += 1;
        self.tombstones += u64::from(record.tombstone);
        self.bytes += record.value.len() as u64;
    }

    fn verify(
        self,
        entry: &CatalogueEntry,
        body: &Body,
    ) -> Result<VerifiedSnapshot, SnapshotError> {
        let (number, facts) = (entry.number, body.facts.clone().unwrap_or_default());
        let wrong = |detail: String| SnapshotError::Contradiction { number, detail };
        let given = (self.records, self.tombstones, self.bytes);
        let stored = (facts.record_count, facts.tombstone_count, facts.live_bytes);
        // Up to 0.2.0, the totals count the version of a contested record that is left out.
        if given.0 != stored.0 || given != stored && body.contested.is_empty() {
            return Err(wrong(format!(
                "{} records, {} tombstones and {} bytes were read, but {}, {} and {} were backed \
                 up",
                given.0, given.1, given.2, stored.0, stored.1, stored.2
            )));
        }
        let comparable = !facts.live_sha256.is_empty();
        let digest = self.hash.filter(|_| comparable).map(BackgroundHash::finish);
        if digest.is_some_and(|digest| digest[..] != facts.live_sha256[..]) {
            return Err(wrong("the digest over all live records differs".to_owned()));
        }
        Ok(VerifiedSnapshot {
            entry: entry.clone(),
            facts,
            record_count: given.0,
            live_bytes: given.2,
            digest_compared: digest.is_some(),
        })
    }
}

/// Reads bytes of a segment's file to fill `into`.
fn read_local(
    segment: &Segment,
    file: &File,
    offset: u64,
    into: &mut [u8],
) -> Result<(), SnapshotError> {
    file.read_exact_at(into, offset).map_err(|error| io_error(&segment.name, &error).into())
}

type Sealed = Bytes;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_snapshot_with_a_contested_record_may_have_other_bytes_than_its_totals() {
        let passes = |contested, record_count, live_bytes| {
            let mut proof = Proof::new(false);
            proof.add(&Record { main: 2, sub: 0, tombstone: false, value: b"kept" });
            let entry = CatalogueEntry { contested: true, ..CatalogueEntry::default() };
            let facts = Some(Facts { record_count, live_bytes, ..Facts::default() });
            let contested = vec![Default::default(); contested];
            proof.verify(&entry, &Body { facts, contested, ..Body::default() }).is_ok()
        };
        assert!(passes(0, 1, 4) && passes(1, 1, 5));
        assert!(!passes(0, 1, 5) && !passes(1, 2, 4));
    }
}
