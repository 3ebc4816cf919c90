//! The selected state as a member had it: a snapshot, cut back or with the log after it, and
//! compacted as its source was. Restores, exports and drills all write their records from here.

use std::sync::Arc;

use holdfast_core::buckets::{META, SmallBuckets};
use holdfast_core::compaction::RecordState;
use holdfast_core::hashkv::{HashScope, KvHasher};
use holdfast_core::meta::{FINISHED_COMPACT_REV, SCHEDULED_COMPACT_REV};
use holdfast_core::record::{KeyValue, Record};
use holdfast_core::revision::{BucketKey, Revision};
use holdfast_vault::Vault;
use holdfast_vault::format;
use holdfast_vault::proto::{Facts, HashKv};
use holdfast_vault::snapshot::{ReadOptions, RecordStream, SnapshotReader, VerifiedSnapshot};

use crate::database::compaction::{Bounds, Compaction, Ordinal};
use crate::database::rebuild::{RebuildError, RecordSink, SourceRecord};
use crate::node::quota::Quota;
use crate::read::fetch::{FetchError, blocking, small_buckets};
use crate::read::select::Selected;

/// A record's bucket key and its element header in a page.
const RECORD_OVERHEAD_BYTES: u64 = 17 + 16;

/// A state that is ready to be written.
#[derive(Debug)]
pub struct StateReader {
    /// The snapshot, with its part of the log.
    pub reader: SnapshotReader,
    /// Records above this revision are dropped.
    pub trim_to: Option<i64>,
    /// `None`: every record of the snapshot is written.
    compaction: Option<Arc<Compaction>>,
    /// The records that `trim_to` drops, and their bytes.
    trimmed: (u64, u64),
}

/// The size of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StateSize {
    /// About how many bytes its database has.
    pub database_bytes: u64,
    /// Its compaction revision; -1: none.
    pub compact_revision: i64,
}

/// What is known of the records once they are written.
#[derive(Debug, Clone)]
pub struct Copied {
    /// The proof that the snapshot's records were those that were backed up.
    pub verified: VerifiedSnapshot,
    /// The number of keys at the last revision.
    pub key_count: u64,
    /// Set if the database lacks records of the snapshot, so that it has another HashKV.
    pub hashes: Option<StreamHashes>,
}

/// Hashes that were computed while the records passed.
#[derive(Debug, Clone, Copy)]
pub struct StreamHashes {
    /// The snapshot's HashKV in the scope of its source's, if that is known.
    pub snapshot: Option<u32>,
    /// The hash over all records that were written.
    pub written: HashKv,
}

/// The records of a state, for a thread that may block.
pub(crate) struct Records {
    stream: RecordStream,
    facts: Facts,
    revision: i64,
    compaction: Option<Arc<Compaction>>,
}

impl StateReader {
    /// Opens what was selected.
    ///
    /// # Errors
    /// The snapshot or the log cannot be read.
    pub async fn open(vault: &mut Vault, selected: &Selected) -> Result<StateReader, FetchError> {
        StateReader::new(crate::read::point::open(vault, selected).await?, selected.trim_to).await
    }

    /// Makes the first pass, if some records will be left out.
    ///
    /// # Errors
    /// The snapshot or the log cannot be read.
    #[holdfast_vault::boxed]
    pub async fn new(
        reader: SnapshotReader,
        trim_to: Option<i64>,
    ) -> Result<StateReader, FetchError> {
        // If the log does not say how much history its source had, only the keys certainly fit.
        let through = reader.tail().map(|tail| tail.through);
        let logged = reader.tail().and_then(|tail| tail.compact_revision).or(through);
        let state = StateReader::compacted(reader, trim_to, logged).await?;
        // The log learns of a compaction a moment late, and etcd counts its quota late too.
        let quota = Quota::of(None, &state.reader.facts());
        if logged < through && state.size().database_bytes > quota.bytes / 4 * 3 {
            return StateReader::compacted(state.reader, trim_to, through).await;
        }
        Ok(state)
    }

    async fn compacted(
        reader: SnapshotReader,
        trim_to: Option<i64>,
        logged: Option<i64>,
    ) -> Result<StateReader, FetchError> {
        let entry = reader.entry();
        let bounds = Bounds {
            snapshot_compacted: entry.compact_revision,
            snapshot: entry.revision,
            compacted: logged.unwrap_or(-1).max(entry.compact_revision),
        };
        if trim_to.is_none() && bounds.compacted == bounds.snapshot_compacted {
            return Ok(StateReader { reader, trim_to, compaction: None, trimmed: (0, 0) });
        }
        let mut compaction = Compaction::new(bounds, entry.live_bytes / entry.record_count.max(1));
        let mut stream = reader.records_after(bounds.snapshot_compacted, ReadOptions::default());
        let (compaction, trimmed) = blocking(move || {
            let (last, mut trimmed) = (compaction.last_needed(), (0, 0));
            while let Some(record) = stream.next()?.filter(|record| record.main <= last) {
                if trim_to.is_some_and(|trim_to| record.main > trim_to) {
                    trimmed = (trimmed.0 + 1, trimmed.1 + record.value.len() as u64);
                }
                compaction.observe(&source(&record), &content(&record)?)?;
            }
            Ok::<_, FetchError>((Some(Arc::new(compaction)), trimmed))
        })
        .await?;
        Ok(StateReader { reader, trim_to, compaction, trimmed })
    }

    /// Its revision.
    pub fn revision(&self) -> i64 {
        let logged = self.reader.tail().map(|tail| tail.through);
        logged.or(self.trim_to).unwrap_or(self.reader.entry().revision)
    }

    /// Its size.
    pub fn size(&self) -> StateSize {
        let (entry, tail) = (self.reader.entry(), self.reader.tail());
        let bytes = |(records, bytes): (u64, u64)| bytes + records * RECORD_OVERHEAD_BYTES;
        let all = bytes((entry.record_count, entry.live_bytes))
            + tail.map_or(0, |tail| bytes((tail.record_count, tail.record_bytes)));
        let removed = self.compaction.as_ref().map_or(0, |compaction| bytes(compaction.removed));
        let kept = all.saturating_sub(removed + bytes(self.trimmed));
        // Pages stay partly empty where the next record does not fit.
        StateSize { database_bytes: kept + kept / 10, compact_revision: self.compact_revision() }
    }

    fn compact_revision(&self) -> i64 {
        let compacted = self.compaction.as_ref().map(|compaction| compaction.bounds.compacted);
        compacted.unwrap_or(self.reader.entry().compact_revision)
    }

    /// All buckets except `key`.
    pub async fn small_buckets(&self) -> Result<SmallBuckets, FetchError> {
        let (mut small, compacted) = (small_buckets(&self.reader).await?, self.compact_revision());
        if compacted > self.reader.entry().compact_revision {
            for mark in [SCHEDULED_COMPACT_REV, FINISHED_COMPACT_REV] {
                small.put(META, mark, Revision::new(compacted, 0).encode());
            }
        }
        Ok(small)
    }

    /// Begins to fetch the records.
    pub(crate) fn records(&self, options: ReadOptions) -> Records {
        Records {
            stream: self.reader.records(options),
            facts: self.reader.facts(),
            revision: self.revision(),
            compaction: self.compaction.clone(),
        }
    }
}

impl Records {
    /// Copies them to `sink`, which drops those above `trim_to` itself. The result is valid only if
    /// this succeeds.
    pub(crate) fn copy_to(mut self, sink: &mut dyn RecordSink) -> Result<Copied, FetchError> {
        let (base, revision) = (self.facts.revision, self.revision);
        let start = |HashKv { revision, compact_revision, .. }| {
            KvHasher::start(HashScope { revision, compact_revision }, self.facts.key_count > 0)
        };
        let everything = HashKv { revision, compact_revision: -1, hash: 0 };
        let (mut snapshot, mut written) = (source_hash(&self.facts).map(start), start(everything));
        let (mut ordinal, mut key_count) = (Ordinal::default(), self.facts.key_count);
        while let Some(record) = self.stream.next()? {
            let is_logged_or_trimmed = base.min(revision) < record.main;
            if !is_logged_or_trimmed && self.compaction.is_none() {
                sink.push(&source(&record))?;
                continue;
            }
            let KeyValue { key, version, .. } = content(&record)?;
            if is_logged_or_trimmed {
                let change = i64::from(version == 1) - i64::from(record.tombstone);
                key_count =
                    key_count.wrapping_add_signed(if base < revision { change } else { -change });
            }
            let Some(compaction) = &self.compaction else {
                sink.push(&source(&record))?;
                continue;
            };
            let fate = compaction.fate(&mut ordinal, &source(&record), key)?;
            let at = BucketKey {
                revision: Revision::new(record.main, record.sub),
                tombstone: record.tombstone,
            };
            let stored = Record { at, raw_key: &at.encode(), raw_value: record.value };
            let state = RecordState::Live { superseded: fate.is_superseded };
            if let Some(snapshot) = snapshot.as_mut().filter(|_| record.main <= base) {
                snapshot.add(&stored, state);
            }
            if fate.stays {
                sink.push(&source(&record))?;
            }
            if fate.stays && record.main <= revision {
                written.add(&stored, state);
            }
        }
        let hashes = self.compaction.map(|_| StreamHashes {
            snapshot: snapshot.map(KvHasher::finish),
            written: HashKv { hash: written.finish(), ..everything },
        });
        Ok(Copied { verified: self.stream.finish()?, key_count, hashes })
    }
}

fn source<'a>(record: &format::Record<'a>) -> SourceRecord<'a> {
    let format::Record { main, sub, tombstone, value } = *record;
    SourceRecord { main, sub, tombstone, value }
}

fn content<'a>(record: &format::Record<'a>) -> Result<KeyValue<'a>, RebuildError> {
    let at =
        BucketKey { revision: Revision::new(record.main, record.sub), tombstone: record.tombstone };
    Ok(Record { at, raw_key: &[], raw_value: record.value }.key_value()?)
}

/// The HashKV that a restore of this snapshot must have, if known. There is none if the snapshot
/// differs from its source because of contested records or records that vanished from the source.
pub(crate) fn source_hash(facts: &Facts) -> Option<HashKv> {
    if facts.live_sha256.is_empty() && !facts.is_from_log() {
        return None;
    }
    facts.restored_hash_kv.or(facts.hash_kv)
}
