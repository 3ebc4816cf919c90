//! The database of a running member: buckets whose latest changes are still in memory.
//!
//! ```text
//! put, delete ─► pending layer ─freeze─► frozen layer ─Commit::run─► base (a bolt file)
//!      reads check        pending, then frozen, then base
//! ```
//!
//! Only the apply thread writes, and it never waits for the disk: changes go into the pending
//! layer. From time to time (in etcd every 100 ms or 10,000 changes) it freezes that layer, which
//! is cheap, and another thread writes the frozen layer to the storage in one transaction.
//!
//! Invariants:
//! - A [`View`] shows the state at one [`Backend::publish`] and never changes. Changes are
//!   numbered, and a view sees all changes up to its own number. So taking a view costs three
//!   reference counts and blocks no other thread.
//! - A frozen layer is committed as a whole, and layers are committed in order. If an entry's
//!   records and its raft index are published before the same freeze, the file has both or neither.
//! - A failed commit is final: the frozen layer stays, and every later freeze fails. The member has
//!   to stop. After a restart, the raft log continues from the last successful commit.

mod base;
mod bolt;
mod digest;
mod error;
mod layer;
mod lock;
mod memory;
mod view;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use bytes::Bytes;

use crate::change::BucketChange;

pub use base::{Base, BaseRead, Change, SizeBytes, Visit};
pub use bolt::BoltBase;
pub use error::BackendError;
pub use memory::MemoryBase;
pub use view::{Entries, View};

pub(crate) use lock::{exclusive, locked, shared};

use layer::Layer;

/// The buckets of a member. Clones refer to the same buckets.
#[derive(Debug, Clone)]
pub struct Backend {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    state: RwLock<State>,
    /// The number of the last change. Only the writer increases it.
    changed: AtomicU64,
    /// The highest number of any view so far.
    viewed: AtomicU64,
}

#[derive(Debug)]
struct State {
    base: Arc<dyn Base>,
    pending: Arc<Layer>,
    frozen: Option<Arc<Layer>>,
    read: Arc<dyn BaseRead>,
    /// The number of the last change that new views see.
    published: u64,
    failed: bool,
}

/// A frozen layer that has to be written to the storage.
#[derive(Debug)]
#[must_use = "nothing is written until `run` is called"]
pub struct Commit {
    backend: Backend,
    layer: Arc<Layer>,
}

impl Backend {
    /// Opens the storage, with no pending changes.
    ///
    /// # Errors
    /// The storage cannot be read.
    pub fn new(base: Box<dyn Base>) -> Result<Backend, BackendError> {
        let read = base.read()?;
        let state = RwLock::new(State {
            base: Arc::from(base),
            pending: Arc::new(Layer::new()),
            frozen: None,
            read,
            published: 0,
            failed: false,
        });
        let (changed, viewed) = (AtomicU64::new(0), AtomicU64::new(0));
        Ok(Backend { inner: Arc::new(Inner { state, changed, viewed }) })
    }

    /// Sets a key. If the bucket does not exist, the next commit creates it.
    pub fn put(&self, bucket: &[u8], key: &[u8], value: Bytes) {
        self.set(bucket, key, Some(value));
    }

    /// Deletes a key. It does not have to exist.
    pub fn delete(&self, bucket: &[u8], key: &[u8]) {
        self.set(bucket, key, None);
    }

    /// Applies the changes that a state machine returned, in order.
    pub fn change(&self, changes: impl IntoIterator<Item = BucketChange>) {
        for BucketChange { bucket, key, value } in changes {
            self.set(bucket, &key, value.map(Bytes::from));
        }
    }

    /// Makes sure that a bucket exists after the next commit, empty or not.
    pub fn create_bucket(&self, bucket: &[u8]) {
        shared(&self.inner.state).pending.create_bucket(bucket);
    }

    /// Makes all changes so far visible to new views. Call it only when they form a consistent
    /// state.
    pub fn publish(&self) {
        exclusive(&self.inner.state).published = self.inner.changed.load(Ordering::Relaxed);
    }

    /// The state at the last [`Backend::publish`].
    pub fn view(&self) -> View {
        // `publish` cannot run while the lock is held, so the two numbers are consistent.
        let state = shared(&self.inner.state);
        self.inner.viewed.fetch_max(state.published, Ordering::Relaxed);
        state.view(state.published)
    }

    /// The writer's own view: all changes, including later ones. It must not be given to other
    /// threads or kept across a freeze.
    pub fn latest(&self) -> View {
        shared(&self.inner.state).view(u64::MAX)
    }

    /// The state at the last commit, which outlasts a crash.
    pub fn committed(&self) -> View {
        View::new(Arc::new(Layer::new()), None, Arc::clone(&shared(&self.inner.state).read), 0)
    }

    /// The number of changed keys in the pending layer. etcd commits at 10,000.
    pub fn pending_changes(&self) -> usize {
        shared(&self.inner.state).pending.len()
    }

    /// The size of the pending layer in bytes.
    pub fn pending_bytes(&self) -> usize {
        shared(&self.inner.state).pending.size_bytes()
    }

    /// Publishes all changes and freezes the pending layer. Returns `None` if nothing is pending,
    /// or if the previous layer is still being written. In the second case the pending layer keeps
    /// growing, and the caller has to limit it.
    ///
    /// # Errors
    /// [`BackendError::CommitFailed`] if an earlier commit failed.
    pub fn freeze(&self) -> Result<Option<Commit>, BackendError> {
        let mut state = exclusive(&self.inner.state);
        if state.failed {
            return Err(BackendError::CommitFailed);
        }
        state.published = self.inner.changed.load(Ordering::Relaxed);
        if state.frozen.is_some() || state.pending.is_empty() {
            return Ok(None);
        }
        let layer = std::mem::replace(&mut state.pending, Arc::new(Layer::new()));
        state.frozen = Some(Arc::clone(&layer));
        drop(state);
        Ok(Some(Commit { backend: self.clone(), layer }))
    }

    /// Freezes and writes on the calling thread: at the start, before a snapshot, and in tests.
    /// Does nothing if another thread is writing a layer.
    ///
    /// # Errors
    /// As [`Backend::freeze`] and [`Commit::run`].
    pub fn commit(&self) -> Result<(), BackendError> {
        self.freeze()?.map_or(Ok(()), Commit::run)
    }

    /// The size of the storage, without pending changes.
    ///
    /// # Errors
    /// The size cannot be determined.
    pub fn size(&self) -> Result<SizeBytes, BackendError> {
        let base = Arc::clone(&shared(&self.inner.state).base);
        base.size()
    }

    /// Switches to another storage with the same content, after a defragmentation. Call it from the
    /// thread that runs commits, between two commits. Pending and frozen changes are written to the
    /// new storage. Existing views do not change.
    ///
    /// # Errors
    /// The new storage cannot be read, or [`BackendError::CommitFailed`] if an earlier commit
    /// failed.
    pub fn change_base(&self, same: Box<dyn Base>) -> Result<(), BackendError> {
        let base: Arc<dyn Base> = Arc::from(same);
        let read = base.read()?;
        let mut state = exclusive(&self.inner.state);
        if state.failed {
            return Err(BackendError::CommitFailed);
        }
        (state.base, state.read) = (base, read);
        Ok(())
    }

    /// Replaces the storage and drops pending changes. Used for a database that the leader sent,
    /// which makes them obsolete. Existing views do not change.
    ///
    /// # Errors
    /// [`BackendError::Busy`] while a commit runs, or the new storage cannot be read.
    pub(crate) fn replace_base(&self, base: Box<dyn Base>) -> Result<(), BackendError> {
        let base: Arc<dyn Base> = Arc::from(base);
        let read = base.read()?;
        let mut state = exclusive(&self.inner.state);
        if state.frozen.is_some() && !state.failed {
            return Err(BackendError::Busy);
        }
        state.published = self.inner.changed.load(Ordering::Relaxed);
        (state.base, state.read) = (base, read);
        (state.pending, state.frozen, state.failed) = (Arc::new(Layer::new()), None, false);
        Ok(())
    }

    fn set(&self, bucket: &[u8], key: &[u8], value: Option<Bytes>) {
        let number = self.inner.changed.fetch_add(1, Ordering::Relaxed) + 1;
        let state = shared(&self.inner.state);
        let viewed = self.inner.viewed.load(Ordering::Relaxed);
        // A view that is taken at this moment has the published number, which is not between the
        // two.
        state.pending.change(bucket, key, number, value, (viewed, state.published));
    }
}

impl State {
    fn view(&self, number: u64) -> View {
        let frozen = self.frozen.clone();
        View::new(Arc::clone(&self.pending), frozen, Arc::clone(&self.read), number)
    }
}

impl Commit {
    /// Writes the layer to the storage in one transaction. New views then read it from there.
    ///
    /// # Errors
    /// The write failed. The content of the file is then unknown, and every later freeze fails.
    pub fn run(self) -> Result<(), BackendError> {
        let inner = &self.backend.inner;
        let buckets = self.layer.buckets();
        let changes = self.layer.newest();
        let base = Arc::clone(&shared(&inner.state).base);
        let written = base.write(&buckets, &changes).and_then(|()| base.read());
        let mut state = exclusive(&inner.state);
        match written {
            Ok(read) => {
                state.read = read;
                state.frozen = None;
                Ok(())
            }
            Err(error) => {
                state.failed = true;
                Err(error)
            }
        }
    }

    /// The number of changed keys.
    pub fn changes(&self) -> usize {
        self.layer.len()
    }
}

#[cfg(test)]
mod tests;
