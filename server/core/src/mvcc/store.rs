//! The store: one writer, and handles for readers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, RwLock};

use holdfast_api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use holdfast_api::mvccpb::Event;

use super::compact::Job;
use super::hash::HashCache;
use super::index::{Index, KeyRange};
use super::range::header;
use super::{MvccError, Reader, WriteTxn};
use crate::backend::{Backend, shared};

/// How often a read at the current revision is repeated because of a concurrent compaction.
const MOST_RETRIES: usize = 16;

/// Data that readers and the writer share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) backend: Backend,
    pub(super) state: RwLock<State>,
    pub(super) hashes: Mutex<HashCache>,
    pub(super) page_counts: Mutex<super::counts::PageCounts>,
}

/// Data that changes with each write.
#[derive(Debug)]
pub(super) struct State {
    pub(super) index: Index,
    /// The revision of the last transaction that changed something.
    pub(super) revision: i64,
    /// The last accepted compaction revision; -1 if there was none.
    pub(super) compacted: i64,
}

/// The writer. The apply thread owns it.
#[derive(Debug)]
pub struct Store {
    pub(super) shared: Arc<Shared>,
    /// Accepted compactions that are not finished, in order. The first one is running.
    pub(super) jobs: VecDeque<Job>,
    /// A transaction changed something and did not finish.
    pub(super) broken: bool,
}

/// Reads a store from any thread. Clones refer to the same store.
#[derive(Debug, Clone)]
pub struct Handle {
    pub(super) shared: Arc<Shared>,
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied<T> {
    /// The response. Its header has only the revision.
    pub response: T,
    /// The store's revision after the write.
    pub revision: i64,
    /// The changes, in the order of their sub revisions. They all have the main revision
    /// [`Applied::revision`]. They are needed for watchers and for leases: a put attaches its key
    /// to its lease and detaches it from any other, a deletion detaches it.
    pub events: Vec<Event>,
}

impl Store {
    /// Returns a handle for readers.
    pub fn handle(&self) -> Handle {
        Handle { shared: Arc::clone(&self.shared) }
    }

    /// The backend with the buckets.
    pub fn backend(&self) -> &Backend {
        &self.shared.backend
    }

    /// The revision of the last transaction that changed something; at least 1.
    pub fn revision(&self) -> i64 {
        shared(&self.shared.state).revision
    }

    /// The compaction revision; -1 if the store was never compacted.
    pub fn compacted(&self) -> i64 {
        shared(&self.shared.state).compacted
    }

    /// Applies a put. `lease_exists` tells whether a lease exists.
    ///
    /// # Errors
    /// The lease does not exist, or a flag requires an existing key. Otherwise a fatal error.
    pub fn put(
        &mut self,
        request: &PutRequest,
        lease_exists: &dyn Fn(i64) -> bool,
    ) -> Result<Applied<PutResponse>, MvccError> {
        if request.lease != 0 && !lease_exists(request.lease) {
            return Err(MvccError::LeaseNotFound);
        }
        let mut txn = self.write()?;
        let response = txn.put_request(request)?;
        Ok(txn.finish(response))
    }

    /// Applies a delete. If it finds no key, the revision stays the same.
    ///
    /// # Errors
    /// A fatal error.
    pub fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<Applied<DeleteRangeResponse>, MvccError> {
        let mut txn = self.write()?;
        let response = txn.delete_request(request)?;
        Ok(txn.finish(response))
    }

    /// Deletes the keys of a revoked lease in one revision, in their order. Returns how many
    /// existed.
    ///
    /// # Errors
    /// A fatal error.
    pub(crate) fn delete_keys<K: AsRef<[u8]> + Ord>(
        &mut self,
        mut keys: Vec<K>,
    ) -> Result<Applied<i64>, MvccError> {
        keys.sort_unstable();
        let mut txn = self.write()?;
        let mut deleted = 0;
        for key in &keys {
            deleted += txn.delete(KeyRange::One(key.as_ref()))?;
        }
        Ok(txn.finish(deleted))
    }

    /// Starts a transaction.
    ///
    /// # Errors
    /// [`MvccError::HalfWay`] if an earlier transaction did not finish.
    pub fn write(&mut self) -> Result<WriteTxn<'_>, MvccError> {
        if self.broken {
            let reason = "an earlier one did not finish".to_owned();
            return Err(MvccError::HalfWay { reason });
        }
        Ok(WriteTxn::new(self))
    }
}

impl Handle {
    /// The backend with the buckets.
    pub fn backend(&self) -> &Backend {
        &self.shared.backend
    }

    /// A reader of the current state.
    pub fn reader(&self) -> Reader {
        // The writer changes revision and view under this lock, so they are consistent here.
        let state = shared(&self.shared.state);
        let view = self.shared.backend.view();
        Reader::new(Arc::clone(&self.shared), view, state.revision, state.compacted)
    }

    /// The revision of the last transaction that changed something; at least 1.
    pub fn revision(&self) -> i64 {
        shared(&self.shared.state).revision
    }

    /// The compaction revision; -1 if the store was never compacted.
    pub fn compacted(&self) -> i64 {
        shared(&self.shared.state).compacted
    }

    /// The number of keys in the index: existing ones, and those with only history left.
    pub fn index_keys(&self) -> usize {
        shared(&self.shared.state).index.len()
    }

    /// Answers a range request from the current state.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, MvccError> {
        self.read(|reader| reader.range(request))
    }

    /// Reads the current state. If a concurrent compaction makes the read fail, it is repeated with
    /// a newer state.
    ///
    /// # Errors
    /// `read` failed.
    pub fn read<T>(&self, read: impl Fn(&Reader) -> Result<T, MvccError>) -> Result<T, MvccError> {
        for _ in 0..MOST_RETRIES {
            let reader = self.reader();
            match read(&reader) {
                Err(MvccError::Compacted) if reader.is_compacted_away() => {}
                other => return other,
            }
        }
        Err(MvccError::Compacted)
    }
}

/// The response to a put, without a previous record.
pub(super) fn put_response(revision: i64) -> PutResponse {
    PutResponse { header: header(revision), prev_kv: None }
}
