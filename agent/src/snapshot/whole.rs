//! Reads a spooled database for the vault: the live records in order, then the small buckets.
//!
//! There are two passes over the bucket `key`. [`Scan`] finds out which records are alive.
//! [`SpoolReader`] gives them to the vault, computes HashKV at the same time, and notes which keys
//! encrypted values need. The second pass runs on a thread of its own, which decrypts pages while
//! the vault compresses.
//!
//! - The records are canonical: exactly those that a compaction at C leaves.
//! - Memory is two bits for each record and a few batches of [`BATCH_BYTES`].
//! - A database that is damaged, or that changes between the passes, gives an error and never a
//!   shorter snapshot.

mod feed;

mod small;

use crate::etcd::contested::Streamed;
use crate::stop::Stop;
use feed::{Batch, Feed, SecondPass};
use holdfast_bolt::{Db, PageSource, ReadError};
use holdfast_core::buckets::{KEY, SmallBuckets};
use holdfast_core::compaction::{Liveness, LivenessBuilder, ScanError, TombstoneRule};
use holdfast_core::database::{DatabaseError, DatabaseFacts, KeyFacts, read_small};
use holdfast_core::meta::CompactionMarks;
use holdfast_core::record::Record;
use holdfast_core::revision::{BucketKey, Revision};
use holdfast_policies::gaps::{GapFinder, MissingRevisions};
use holdfast_vault::proto::{Facts, HashKv};
use holdfast_vault::snapshot::walk::{SourceRecord, WalkResult};
use holdfast_vault::snapshot::{Source, SourceBucket, SourceError};

pub(crate) use small::SmallBucketWalk;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The size of a batch of records between the threads. A larger record has a batch of its own.
pub const BATCH_BYTES: usize = 256 << 10;
/// Batches that may wait.
const BATCHES: usize = 3;
/// Records between two checks of the stop flag.
const STOP_EVERY: u64 = 4_096;

/// Why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReaderError {
    /// The database file, its records or its buckets are damaged.
    #[error("cannot read the snapshot's database: {0}")]
    Database(#[from] DatabaseError),
    /// The thread cannot be started.
    #[error("cannot start a thread to read the snapshot: {0}")]
    Thread(std::io::Error),
    /// The backup was stopped.
    #[error("the backup was stopped")]
    Stopped,
}

impl From<ReadError> for ReaderError {
    fn from(error: ReadError) -> Self {
        ReaderError::Database(error.into())
    }
}

impl From<ScanError> for ReaderError {
    fn from(error: ScanError) -> Self {
        ReaderError::Database(error.into())
    }
}

/// The result of the first pass.
#[derive(Debug)]
pub struct Scan {
    /// Which records are alive.
    pub liveness: Liveness,
    /// The facts in the database.
    pub facts: DatabaseFacts,
    /// All buckets except `key`.
    pub small: SmallBuckets,
    /// The sequence numbers of all buckets.
    pub sequences: BTreeMap<Vec<u8>, u64>,
    /// The revisions that the database has lost.
    pub missing: Option<MissingRevisions>,
}

impl Scan {
    /// Reads the small buckets and makes the first pass.
    ///
    /// # Errors
    /// See [`ReaderError`].
    pub fn read<S: PageSource>(db: &Db<S>, stop: &Stop) -> Result<Scan, ReaderError> {
        let (small, sequences) = read_buckets(db)?;
        let marks = CompactionMarks::read(&small).map_err(DatabaseError::from)?;
        let mut builder = LivenessBuilder::new(marks.effective(), TombstoneRule::KeepAtCompaction);
        let mut key = KeyFacts::default();
        let mut gaps = GapFinder::new(marks.effective());
        each_record(db, stop, |record| {
            gaps.observe((record.at.revision.main, record.at.revision.sub), record.raw_value);
            key.add(record);
            Ok(builder.observe(record)?)
        })?;
        let facts = DatabaseFacts::of(&small, key)?;
        Ok(Scan { liveness: builder.finish(), facts, small, sequences, missing: gaps.missing() })
    }

    /// C: the compaction revision for which the live records were found; -1: none.
    pub fn compact_revision(&self) -> i64 {
        self.liveness.compacted()
    }
}

/// The revision and the compaction revision of a database, without a pass over its records.
///
/// # Errors
/// See [`ReaderError`].
pub fn revisions<S: PageSource>(db: &Db<S>) -> Result<(i64, i64), ReaderError> {
    let mut key = KeyFacts::default();
    if let Some(bucket) = db.bucket(KEY)? {
        // The pass over all records finds damage and reports where it is.
        let mut cursor = bucket.cursor();
        let last = cursor.last().ok().flatten();
        key.last = last.and_then(|last| Some(BucketKey::decode(last.key).ok()?.revision));
    }
    let database = DatabaseFacts::of(&read_small(db)?, key)?;
    Ok((database.revision, database.meta.marks.effective()))
}

/// All buckets except `key`, and the sequence numbers of all buckets.
fn read_buckets<S: PageSource>(
    db: &Db<S>,
) -> Result<(SmallBuckets, BTreeMap<Vec<u8>, u64>), ReaderError> {
    let small = read_small(db)?;
    let mut sequences = BTreeMap::new();
    for named in db.buckets() {
        let (name, bucket) = named?;
        sequences.insert(name, bucket.sequence());
    }
    Ok((small, sequences))
}

/// Calls `visit` for every record of the bucket `key`, in order.
fn each_record<S: PageSource>(
    db: &Db<S>,
    stop: &Stop,
    mut visit: impl FnMut(&Record<'_>) -> Result<(), ReaderError>,
) -> Result<(), ReaderError> {
    let bucket = db.bucket(KEY)?.ok_or(DatabaseError::NoKeyBucket)?;
    let mut cursor = bucket.cursor();
    let mut seen = 0u64;
    while let Some(entry) = cursor.next()? {
        if entry.is_bucket {
            return Err(DatabaseError::Nested { bucket: "key".to_owned() }.into());
        }
        if seen.is_multiple_of(STOP_EVERY) && stop.is_set() {
            return Err(ReaderError::Stopped);
        }
        seen += 1;
        visit(&Record::parse(entry.key, entry.value).map_err(ScanError::from)?)?;
    }
    Ok(())
}

impl<S: PageSource> Spooled<S> {
    /// A record; `None` if it is missing, is a tombstone or cannot be parsed.
    pub fn record(&self, revision: (i64, i64)) -> Option<Streamed> {
        let at = BucketKey::put(Revision::new(revision.0, revision.1)).encode();
        let bucket = self.db.bucket(KEY).ok()??;
        let value = bucket.get(&at).ok()??;
        let key = Record::parse(&at, &value).ok()?.key_value().ok()?.key.to_vec();
        Some(Streamed { revision, key, value: value.into_owned() })
    }
}

/// The data that all passes share.
#[derive(Debug)]
pub struct Spooled<S: PageSource> {
    /// The database.
    pub db: Db<S>,
    /// The first pass.
    pub scan: Scan,
    /// The facts that are known before the records are read.
    pub facts: Facts,
    /// The scope in which HashKV is computed, and the member's answer for it.
    pub asked: Option<HashKv>,
    /// Records with these key prefixes are sensitive.
    pub sensitive_prefixes: Vec<Vec<u8>>,
    /// Stops the passes.
    pub stop: Stop,
    /// HashKV as the last complete second pass computed it; empty before, and if no hash was asked
    /// for.
    pub computed: OnceLock<u32>,
}

/// The vault's source for a spooled database.
#[derive(Debug)]
pub struct SpoolReader<S: PageSource> {
    spooled: Arc<Spooled<S>>,
    feed: Option<Feed>,
    batch: Batch,
    next: usize,
    second_pass: Option<SecondPass>,
    small: SmallBucketWalk,
}

impl<S: PageSource + Send + Sync + 'static> SpoolReader<S> {
    /// A reader before the first record. The thread starts with the first request for one.
    pub fn new(spooled: Arc<Spooled<S>>) -> SpoolReader<S> {
        let (batch, small) = (Batch::default(), SmallBucketWalk::default());
        SpoolReader { spooled, feed: None, batch, next: 0, second_pass: None, small }
    }

    /// Waits for the next batch if needed; gives false at the end.
    fn fill(&mut self) -> Result<bool, SourceError> {
        if self.next < self.batch.len() {
            return Ok(true);
        }
        if self.second_pass.is_some() {
            return Ok(false);
        }
        if self.feed.is_none() {
            self.feed = Some(Feed::start(self.spooled.clone()).map_err(|error| refused(&error))?);
        }
        let Some(feed) = &self.feed else { return Ok(false) };
        if let Ok(batch) = feed.batches.recv() {
            assert!(batch.len() > 0, "a batch holds a record");
            feed.give_back(std::mem::replace(&mut self.batch, batch));
            self.next = 0;
            return Ok(true);
        }
        // The thread has ended. Its result says whether it reached the end.
        let Some(feed) = self.feed.take() else { return Ok(false) };
        let ended = feed.thread.join().map_err(|_| refused(&"the reading thread panicked"))?;
        self.second_pass = Some(ended.map_err(|error| refused(&error))?);
        (self.batch, self.next) = (Batch::default(), 0);
        Ok(false)
    }
}

impl<S: PageSource + Send + Sync + 'static> Source for SpoolReader<S> {
    fn rewind(&mut self) -> Result<(), SourceError> {
        *self = SpoolReader::new(self.spooled.clone());
        Ok(())
    }

    fn facts(&self) -> Facts {
        self.spooled.facts.clone()
    }

    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError> {
        if !self.fill()? {
            return Ok(None);
        }
        self.next += 1;
        Ok(Some(self.batch.record(self.next - 1)))
    }

    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError> {
        let scan = &self.spooled.scan;
        Ok(self.small.next_bucket(&scan.small, &scan.sequences))
    }

    fn next_entry(&mut self) -> Result<Option<(&[u8], &[u8])>, SourceError> {
        Ok(self.small.next_entry(&self.spooled.scan.small))
    }

    fn finish(&mut self, _: &WalkResult, facts: &mut Facts) -> Result<(), SourceError> {
        let Some(found) = &self.second_pass else {
            return Err(refused(&"the vault stopped before the last record"));
        };
        facts.encryption_key_ids = found.keys.ids();
        facts.kubernetes = found.keys.kubernetes();
        if let (Some(asked), Some(hash)) = (&self.spooled.asked, found.hash) {
            // Repeated passes over the same bytes give the same hash.
            self.spooled.computed.get_or_init(|| hash);
            let computed = HashKv { hash, ..*asked };
            facts.hash_kv = Some(*asked);
            facts.restored_hash_kv = (computed != *asked).then_some(computed);
        }
        Ok(())
    }
}

fn refused(error: &impl ToString) -> SourceError {
    SourceError(error.to_string())
}

#[cfg(test)]
mod tests;
