//! Compaction: deletes old history up to a revision, in batches.
//!
//! ```text
//! Store::schedule_compaction   writes the mark scheduledCompactRev; older reads fail from now on
//!  └ Store::compaction_scan    the next part to scan; for any thread
//!     └ CompactionScan::run    reads up to `limit` records, decides which to delete
//!        └ Store::apply_compaction   the writer deletes them from the bucket and the index
//!              the last batch also writes the mark finishedCompactRev
//! ```
//!
//! Whether to keep a record up to the compaction revision C depends only on the index and the
//! record: the newest record of its key up to C stays, unless it is a tombstone before C. So no
//! list of kept records is needed, and an interrupted compaction can start again at the first
//! record with the same result. The mark is written before the first deletion, and batches are
//! committed in order. So no file has deletions without their mark.
//!
//! etcd divides a key's history into generations, and keeps one record of the generation that
//! contains C. The result differs if one transaction deletes a key and puts it again (with a delete
//! from a key on, which etcd's check for duplicate keys does not cover). Then etcd 3.6.16 removes
//! the value with the compaction at C, and fails permanently at the next read. Here the newest
//! record stays.

use std::ops::ControlFlow;

use super::hash::KvHash;
use super::index::KeyRange;
use super::reader::{Reader, first_after};
use super::{MvccError, Store};
use crate::backend::{exclusive, locked, shared};
use crate::buckets::{KEY, META};
use crate::compaction::RecordState;
use crate::hashkv::{HashScope, KvHasher};
use crate::meta::{FINISHED_COMPACT_REV, SCHEDULED_COMPACT_REV};
use crate::record::Record;
use crate::revision::Revision;

/// An accepted compaction that is not finished.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) revision: i64,
    /// The previous compaction revision; -1 if there was none.
    pub(super) previous: i64,
    /// Whether to cache its hash. The hash has to cover all records since the previous compaction,
    /// so it is not cached if that was still running.
    pub(super) cache_hash: bool,
    pub(super) progress: Option<Progress>,
}

/// The progress of a compaction.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    /// The bucket key to continue from.
    from: Vec<u8>,
    hasher: KvHasher,
}

/// The next part of a compaction. It borrows nothing, so it can run on any thread during writes.
#[derive(Debug)]
pub struct CompactionScan {
    reader: Reader,
    job: Job,
}

/// The records that a scan selected for deletion.
#[derive(Debug)]
pub struct CompactionBatch {
    revision: i64,
    /// The bucket key where the scan started. It prevents a batch from being applied twice.
    from: Vec<u8>,
    dead: Vec<Dead>,
    progress: Progress,
    is_last: bool,
}

/// A record to delete.
#[derive(Debug)]
struct Dead {
    bucket_key: Box<[u8]>,
    user_key: Box<[u8]>,
}

/// The result of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionProgress {
    /// The compaction is not finished.
    Running {
        /// The number of records that this batch deleted.
        deleted: usize,
    },
    /// The compaction at this revision is finished. Notify clients that wait for the physical
    /// compaction after this batch is committed.
    Finished {
        /// The compaction revision.
        revision: i64,
        /// The number of records that this batch deleted.
        deleted: usize,
    },
    /// The batch belongs to another compaction or was applied before. Nothing was done.
    Stale,
}

impl Store {
    /// Accepts a compaction. From now on, reads below its revision fail. Records are deleted later,
    /// in the background. This does not create a new revision.
    ///
    /// # Errors
    /// [`MvccError::Compacted`] if the same or a later revision is compacted already,
    /// [`MvccError::FutureRevision`].
    pub fn schedule_compaction(&mut self, revision: i64) -> Result<(), MvccError> {
        let mut state = exclusive(&self.shared.state);
        if revision <= state.compacted {
            return Err(MvccError::Compacted);
        }
        if revision > state.revision {
            return Err(MvccError::FutureRevision);
        }
        let previous = std::mem::replace(&mut state.compacted, revision);
        let mark = Revision::new(revision, 0).encode();
        self.shared.backend.put(META, SCHEDULED_COMPACT_REV, mark.to_vec().into());
        self.shared.backend.publish();
        drop(state);
        let cache_hash = self.jobs.is_empty();
        self.jobs.push_back(Job { revision, previous, cache_hash, progress: None });
        Ok(())
    }

    /// The number of unfinished compactions.
    #[cfg(test)]
    pub(crate) fn compactions_running(&self) -> usize {
        self.jobs.len()
    }

    /// The next part to scan; `None` if there is nothing to compact.
    pub fn compaction_scan(&self) -> Option<CompactionScan> {
        let job = self.jobs.front()?.clone();
        Some(CompactionScan { reader: self.handle().reader(), job })
    }

    /// Deletes the records that a scan selected.
    pub fn apply_compaction(&mut self, batch: CompactionBatch) -> CompactionProgress {
        let Some(job) = self.jobs.front_mut() else { return CompactionProgress::Stale };
        let from = job.progress.as_ref().map_or(&[][..], |progress| &progress.from);
        if job.revision != batch.revision || from != batch.from {
            return CompactionProgress::Stale;
        }
        let backend = &self.shared.backend;
        let (revision, deleted) = (batch.revision, batch.dead.len());
        let mut state = exclusive(&self.shared.state);
        for record in &batch.dead {
            backend.delete(KEY, &record.bucket_key);
            state.index.compact(&record.user_key, revision);
        }
        if batch.is_last {
            let mark = Revision::new(revision, 0).encode();
            backend.put(META, FINISHED_COMPACT_REV, mark.to_vec().into());
        }
        backend.publish();
        drop(state);
        if !batch.is_last {
            job.progress = Some(batch.progress);
            return CompactionProgress::Running { deleted };
        }
        if job.cache_hash {
            let hash = batch.progress.hasher.finish();
            let compact_revision = job.previous;
            locked(&self.shared.hashes).store(KvHash { hash, revision, compact_revision });
        }
        self.jobs.pop_front();
        CompactionProgress::Finished { revision, deleted }
    }

    /// Scans and applies one batch on the calling thread.
    ///
    /// # Errors
    /// The database fails.
    pub fn compact_batch(&mut self, limit: usize) -> Result<Option<CompactionProgress>, MvccError> {
        let Some(scan) = self.compaction_scan() else { return Ok(None) };
        let batch = scan.run(limit)?;
        Ok(Some(self.apply_compaction(batch)))
    }
}

impl CompactionScan {
    /// The compaction revision.
    pub fn revision(&self) -> i64 {
        self.job.revision
    }

    /// Scans up to `limit` records (in etcd: 1,000).
    ///
    /// # Errors
    /// The database fails or is damaged.
    pub fn run(self, limit: usize) -> Result<CompactionBatch, MvccError> {
        let CompactionScan { reader, job } = self;
        let revision = job.revision;
        let progress = match job.progress {
            Some(progress) => progress,
            None => Progress { from: Vec::new(), hasher: begin_hash(&reader, &job)? },
        };
        let Progress { from, mut hasher } = progress;
        let (mut dead, mut seen, mut next) = (Vec::new(), 0, None);
        let end = first_after(revision);
        let range = (&from[..], end.as_ref().map(|end| &end[..]));
        reader.view().try_scan(KEY, range, |key, value| -> Result<_, MvccError> {
            if seen == limit.max(1) {
                next = Some(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            seen += 1;
            let record = Record::parse(key, value)?;
            let user_key = record.user_key()?;
            let kept = reader.keeps(user_key, record.at.revision, revision);
            hasher.add(&record, RecordState::Live { superseded: !kept });
            if !kept {
                dead.push(Dead { bucket_key: key.into(), user_key: user_key.into() });
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let is_last = next.is_none();
        let progress = Progress { from: next.unwrap_or_default(), hasher };
        Ok(CompactionBatch { revision, from, dead, progress, is_last })
    }
}

/// The hash of a compaction is HashKV at its revision, with the previous compaction's revision as
/// the compaction revision. In contrast to a requested hash, tombstones at the revision itself
/// count as kept records here.
fn begin_hash(reader: &Reader, job: &Job) -> Result<KvHasher, MvccError> {
    let scope = HashScope { revision: job.revision, compact_revision: job.previous };
    let mut any_kept = false;
    // A later compaction may be accepted already, but it runs after this one.
    reader.slices(
        KeyRange::From(&[]),
        |_| true,
        |_, history| {
            any_kept = history.keeps_any(job.revision);
            if any_kept { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        },
    )?;
    Ok(KvHasher::start(scope, any_kept))
}

impl Reader {
    /// Whether a compaction at `compaction` keeps this record.
    fn keeps(&self, key: &[u8], at: Revision, compaction: i64) -> bool {
        let state = shared(&self.shared().state);
        state.index.get(key).is_some_and(|history| history.keeps(at, compaction))
    }
}
