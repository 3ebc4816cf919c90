//! The vault's source when a member has exactly the records of the newest snapshot: its small
//! buckets and no record.
//!
//! The digest over all records of the database equals the snapshot's digest over its live records,
//! so both hold the same records, byte for byte. The facts that a pass over the records would give
//! are those of the snapshot.

use super::{BATCH_BYTES, BATCHES, ReaderError, SmallBucketWalk, each_record, read_buckets};
use crate::stop::Stop;
use aws_lc_rs::digest::{Context, SHA256};
use holdfast_bolt::{Db, PageSource};
use holdfast_core::buckets::{KEY, SmallBuckets};
use holdfast_core::database::{DatabaseFacts, KeyFacts};
use holdfast_core::revision::{BucketKey, Revision};
use holdfast_vault::format::{LiveHash, Record};
use holdfast_vault::proto::{Facts, HashKv};
use holdfast_vault::snapshot::{
    Differences, Entry, SameSource, Source, SourceBucket, SourceError, SourceItem, SourceRecord,
    WalkResult,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

/// What is known of a database before its records are read.
#[derive(Debug)]
pub struct Outline {
    /// The facts in the database; its records are not counted.
    pub database: DatabaseFacts,
    small: SmallBuckets,
    sequences: BTreeMap<Vec<u8>, u64>,
}

/// A database whose records are those of the newest snapshot.
#[derive(Debug)]
pub struct Unchanged {
    /// What is known of it.
    pub outline: Outline,
    /// The snapshot with the same records.
    pub snapshot: SameSource,
    /// Its facts.
    pub facts: Facts,
}

impl Outline {
    /// Reads the small buckets and the last record's revision.
    ///
    /// # Errors
    /// See [`ReaderError`].
    pub fn read<S: PageSource>(db: &Db<S>) -> Result<Outline, ReaderError> {
        let (small, sequences) = read_buckets(db)?;
        let mut key = KeyFacts::default();
        if let Some(bucket) = db.bucket(KEY)? {
            let mut cursor = bucket.cursor();
            // The pass over all records finds damage and reports where it is.
            let last = cursor.last().ok().flatten();
            key.last = last.and_then(|last| Some(BucketKey::decode(last.key).ok()?.revision));
        }
        Ok(Outline { database: DatabaseFacts::of(&small, key)?, small, sequences })
    }

    /// C, the compaction revision in the database.
    pub fn compact_revision(&self) -> i64 {
        self.database.meta.marks.effective()
    }
}

/// Whether a database holds exactly the records of the snapshot with these facts. One thread
/// decrypts pages, another one hashes.
///
/// # Errors
/// See [`ReaderError`].
pub fn holds_the_same<S: PageSource>(
    db: &Db<S>,
    facts: &Facts,
    stop: &Stop,
) -> Result<bool, ReaderError> {
    let (sender, full) = sync_channel::<Vec<u8>>(BATCHES);
    let (spent, free) = sync_channel::<Vec<u8>>(BATCHES + 1);
    let hash = move || {
        let mut hash = Context::new(&SHA256);
        for batch in full {
            hash.update(&batch);
            // The other side may have ended.
            let _ = spent.try_send(batch);
        }
        hash.finish()
    };
    std::thread::scope(|scope| {
        let hashing = std::thread::Builder::new().name("live-hash".to_owned());
        let hashing = hashing.spawn_scoped(scope, hash).map_err(ReaderError::Thread)?;
        let (mut batch, mut records) = (Vec::with_capacity(2 * BATCH_BYTES), 0);
        let read = each_record(db, stop, |record| {
            records += 1;
            // More records than the snapshot has: a compaction has not finished, and the digest
            // differs.
            if records > facts.record_count {
                return Ok(());
            }
            let Revision { main, sub } = record.at.revision;
            let (tombstone, value) = (record.at.tombstone, record.raw_value);
            LiveHash::put(&Record { main, sub, tombstone, value }, &mut batch);
            if batch.len() >= BATCH_BYTES {
                let mut next = free.try_recv().unwrap_or_default();
                next.clear();
                // The hashing thread ends only after this one.
                let _ = sender.send(std::mem::replace(&mut batch, next));
            }
            Ok(())
        });
        let _ = sender.send(batch);
        drop(sender);
        let digest = hashing.join().expect("hashing does not panic");
        read?;
        Ok(records == facts.record_count && digest.as_ref() == facts.live_sha256)
    })
}

impl Unchanged {
    /// HashKV as the member answered it for the snapshot, and as it was computed.
    pub fn hashes(&self) -> Option<(HashKv, u32)> {
        let asked = self.snapshot.facts.hash_kv?;
        Some((asked, self.snapshot.facts.restored_hash_kv.unwrap_or(asked).hash))
    }
}

/// The vault's source.
#[derive(Debug)]
pub struct UnchangedReader {
    unchanged: Arc<Unchanged>,
    small: SmallBucketWalk,
}

impl UnchangedReader {
    /// A reader before the first bucket.
    pub fn new(unchanged: Arc<Unchanged>) -> UnchangedReader {
        UnchangedReader { unchanged, small: SmallBucketWalk::default() }
    }
}

impl Source for UnchangedReader {
    fn rewind(&mut self) -> Result<(), SourceError> {
        self.small = SmallBucketWalk::default();
        Ok(())
    }

    fn facts(&self) -> Facts {
        self.unchanged.facts.clone()
    }

    fn differences(&self) -> Option<Differences> {
        Some(self.unchanged.snapshot.differences.clone())
    }

    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError> {
        Ok(None)
    }

    fn next_item(&mut self) -> Result<Option<SourceItem<'_>>, SourceError> {
        Ok(None)
    }

    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError> {
        let outline = &self.unchanged.outline;
        Ok(self.small.next_bucket(&outline.small, &outline.sequences))
    }

    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, SourceError> {
        Ok(self.small.next_entry(&self.unchanged.outline.small))
    }

    fn finish(&mut self, _: &WalkResult, facts: &mut Facts) -> Result<(), SourceError> {
        let before = &self.unchanged.snapshot.facts;
        facts.encryption_key_ids.clone_from(&before.encryption_key_ids);
        facts.kubernetes = before.kubernetes;
        facts.hash_kv = before.hash_kv;
        facts.restored_hash_kv = before.restored_hash_kv;
        Ok(())
    }
}
