//! Opens a store: builds the index from the bucket `key` in one pass.

use std::collections::{HashMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, RwLock};

use super::compact::Job;
use super::hash::HashCache;
use super::history::MAX_SUB;
use super::index::Index;
use super::store::{Shared, State, Store};
use crate::backend::{Backend, BackendError, Base, exclusive, locked};
use crate::buckets::{KEY, META, SmallBuckets};
use crate::meta::{CompactionMarks, MetaError};
use crate::record::{Record, RecordError};
use crate::revision::Revision;

/// The database cannot be opened as a store.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// It cannot be read.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// A record is damaged.
    #[error("the database is damaged: {0}; restore this member from another member or a snapshot")]
    Record(#[from] RecordError),
    /// A compaction mark is damaged.
    #[error("the database is damaged: {0}; restore this member from another member or a snapshot")]
    Mark(#[from] MetaError),
    /// Two records have the same revision, or the revisions do not ascend.
    #[error(
        "the database is damaged: record {at} comes after {previous}; \
         restore this member from another member or a snapshot"
    )]
    OutOfOrder {
        /// The previous record.
        previous: Revision,
        /// The record that is out of order.
        at: Revision,
    },
    /// The revision is so high that no further one is possible.
    #[error(
        "record {at} has a revision too high to continue from; \
         restore again with a smaller revision bump"
    )]
    Exhausted {
        /// Its revision.
        at: Revision,
    },
}

/// Data from the opened store for other parts of the member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Restored {
    /// Keys with a lease and the lease's id, sorted by key. The lease may not exist.
    pub leased: Vec<(Box<[u8]>, i64)>,
    /// The number of records.
    pub records: u64,
    /// The revision of an interrupted compaction. Continue it with [`Store::compaction_scan`].
    pub resumes_compaction: Option<i64>,
}

#[derive(Debug, Default)]
struct Builder {
    index: Index,
    leased: HashMap<Box<[u8]>, i64>,
    last: Option<Revision>,
    records: u64,
}

impl Store {
    /// Opens the store of a database. Creates the buckets `key` and `meta` if they do not exist.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(backend: Backend) -> Result<(Store, Restored), OpenError> {
        let (state, jobs, restored) = read(&backend)?;
        let (state, hashes) = (RwLock::new(state), Mutex::new(HashCache::default()));
        let shared = Arc::new(Shared { backend, state, hashes, page_counts: Mutex::default() });
        Ok((Store { shared, jobs, broken: false }, restored))
    }

    /// Switches to a database from the leader, which has a later state of the same history.
    /// `opened` is the store that was opened on it, and `base` its storage. Existing handles see
    /// the new index and the new records together; existing readers keep the old records.
    ///
    /// # Errors
    /// Those of [`Backend::replace_base`]. Then the store is unchanged.
    pub fn replace(&mut self, opened: Store, base: Box<dyn Base>) -> Result<(), BackendError> {
        let mut state = exclusive(&self.shared.state);
        self.shared.backend.replace_base(base)?;
        std::mem::swap(&mut *state, &mut *exclusive(&opened.shared.state));
        drop(state);
        *locked(&self.shared.hashes) = HashCache::default();
        (self.jobs, self.broken) = (opened.jobs, false);
        Ok(())
    }
}

/// Builds the index and the other data that a store keeps in memory.
fn read(backend: &Backend) -> Result<(State, VecDeque<Job>, Restored), OpenError> {
    backend.create_bucket(KEY);
    backend.create_bucket(META);
    let view = backend.latest();
    let mut small = SmallBuckets::empty();
    for (key, value) in view.entries(META)? {
        small.put(META, &key, value);
    }
    let marks = CompactionMarks::read(&small)?;
    let mut builder = Builder::default();
    view.try_scan(KEY, (&[], None), |key, value| {
        builder.add(key, value).map(ControlFlow::Continue)
    })?;
    let compacted = marks.effective();
    let revision = marks.logical_revision(builder.last.map(|last| last.main));
    if revision == i64::MAX {
        return Err(OpenError::Exhausted { at: Revision::new(revision, 0) });
    }
    let mut jobs = VecDeque::new();
    if marks.is_running() {
        let previous = marks.finished.unwrap_or(-1);
        let job = Job { revision: compacted, previous, cache_hash: false, progress: None };
        jobs.push_back(job);
    }
    let mut leased: Vec<_> = builder.leased.into_iter().collect();
    leased.sort_unstable();
    let resumes_compaction = marks.is_running().then_some(compacted);
    let restored = Restored { leased, records: builder.records, resumes_compaction };
    let state = State { index: builder.index, revision, compacted };
    Ok((state, jobs, restored))
}

impl Builder {
    fn add(&mut self, raw_key: &[u8], raw_value: &[u8]) -> Result<(), OpenError> {
        let record = Record::parse(raw_key, raw_value)?;
        let at = record.at.revision;
        if let Some(previous) = self.last.filter(|previous| *previous >= at) {
            return Err(OpenError::OutOfOrder { previous, at });
        }
        if at.sub > MAX_SUB || at.main == i64::MAX {
            return Err(OpenError::Exhausted { at });
        }
        self.last = Some(at);
        self.records += 1;
        if record.at.tombstone {
            let key = record.user_key()?;
            self.index.delete(key, at);
            self.leased.remove(key);
            return Ok(());
        }
        let kv = record.key_value()?;
        self.index.put(kv.key, at, kv.create_revision, kv.version);
        if kv.lease != 0 {
            self.leased.insert(kv.key.into(), kv.lease);
        } else if !self.leased.is_empty() {
            self.leased.remove(kv.key);
        }
        Ok(())
    }
}
