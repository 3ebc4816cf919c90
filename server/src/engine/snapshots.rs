//! Decides when a .snap file is due and saves it.
//!
//! A .snap file records up to which index the database has the log's entries, so that older log
//! segments can be deleted.
//!
//! Invariants:
//! - It is written after the database's file holds all entries up to its index.
//! - It is recorded in the WAL after it is durable itself.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, RwLock};
use std::time::Instant;

use holdfast_core::disk::FileSystem;
use holdfast_core::membership::Cluster;
use holdfast_core::raftpb::{RaftSnapshot, SnapshotMetadata};
use holdfast_core::snap::SnapFiles;
use holdfast_core::v2store;
use holdfast_core::wal::SnapshotRecord;

use super::background::BackgroundTasks;
use super::commit_thread::AfterCommit;
use super::raft_thread::Input;
use crate::locks::read;

/// No further snapshot is taken while this many actions wait for a commit.
const MAX_WAITING: usize = 8;

/// Decides when a .snap file is due and prepares saving it.
pub(crate) struct Snapshots {
    /// `--snapshot-count`: entries between two snapshots.
    every: u64,
    /// Index of the last snapshot.
    last: u64,
    /// Index of the last snapshot whose file is durable.
    saved: Arc<AtomicU64>,
    forced: bool,
    dir: std::path::PathBuf,
    background: BackgroundTasks,
    raft: Sender<Input>,
    actions: Vec<AfterCommit>,
}

impl Snapshots {
    /// For a member that starts from the snapshot at index `last`.
    pub(crate) fn new(
        every: u64,
        last: u64,
        dir: std::path::PathBuf,
        background: BackgroundTasks,
        raft: Sender<Input>,
    ) -> Snapshots {
        let saved = Arc::new(AtomicU64::new(last));
        Snapshots { every, last, saved, forced: false, dir, background, raft, actions: Vec::new() }
    }

    /// With `now`, makes the next snapshot due at once.
    pub(crate) fn force(&mut self, now: bool) {
        self.forced |= now;
    }

    /// Whether a snapshot is due after the entry at `index`.
    fn is_due(&self, index: u64) -> bool {
        let since = index.saturating_sub(self.last);
        since > 0 && (self.forced || since > self.every)
    }

    /// If a snapshot is due after the entry (index, term), has it saved after the next commit.
    pub(crate) fn take_if_due(
        &mut self,
        (index, term): (u64, u64),
        cluster: &RwLock<Cluster>,
    ) -> bool {
        let is_taken = self.is_due(index) && self.actions.len() < MAX_WAITING;
        if is_taken {
            (self.last, self.forced) = (index, false);
            self.actions.push(self.save(index, term, cluster));
        }
        is_taken
    }

    /// Index of the last snapshot whose file is durable.
    pub(crate) fn saved(&self) -> u64 {
        self.saved.load(Ordering::Acquire)
    }

    /// Notes that the leader's snapshot at `index` is installed.
    pub(crate) fn installed(&mut self, index: u64) {
        self.last = index;
        self.saved.fetch_max(index, Ordering::AcqRel);
    }

    /// Adds an action to run after the next commit.
    pub(crate) fn after_commit(&mut self, act: impl FnOnce() + Send + 'static) {
        self.actions.push(Box::new(act));
    }

    /// The actions to run after the commit that holds all entries up to (index, term). While
    /// entries are replayed, the stored members are those of a later index and fit no snapshot.
    pub(crate) fn due(
        &mut self,
        (index, term): (u64, u64),
        is_replaying: bool,
        cluster: &RwLock<Cluster>,
    ) -> Vec<AfterCommit> {
        if is_replaying {
            return std::mem::take(&mut self.actions);
        }
        self.take_if_due((index, term), cluster);
        let mut actions = std::mem::take(&mut self.actions);
        let (raft, members) = (self.raft.clone(), read(cluster).conf_state());
        actions.push(Box::new(move || {
            // Sending fails only when the member stops.
            let _ = raft.send(Input::Stored(index, members));
        }));
        actions
    }

    fn save(&self, index: u64, term: u64, cluster: &RwLock<Cluster>) -> AfterCommit {
        let (conf_state, v2) = {
            let cluster = read(cluster);
            (cluster.conf_state(), cluster.to_v2())
        };
        let saved = Arc::clone(&self.saved);
        let (background, raft, dir) =
            (self.background.clone(), self.raft.clone(), self.dir.clone());
        Box::new(move || {
            let logs = background.clone();
            background.submit(move || {
                let (began, took) = (Instant::now(), |name| logs.metrics.histogram(name));
                let data = v2store::encode_membership(&v2);
                took("etcd_debugging_snap_save_marshalling_duration_seconds")
                    .observe(began.elapsed().as_secs_f64());
                let metadata = SnapshotMetadata { conf_state: conf_state.clone(), index, term };
                let files = SnapFiles::new(FileSystem, &dir);
                let encoded_at = Instant::now();
                let done = files.save(&RaftSnapshot { data: &data, metadata });
                took("etcd_snap_fsync_duration_seconds")
                    .observe(encoded_at.elapsed().as_secs_f64());
                took("etcd_debugging_snap_save_total_duration_seconds")
                    .observe(began.elapsed().as_secs_f64());
                logs.log_saved(index, done.as_ref().err());
                if done.is_ok() {
                    let noted = Some(conf_state);
                    let record = SnapshotRecord { index, term, conf_state: noted };
                    let _ = raft.send(Input::SnapshotSaved(record));
                    saved.fetch_max(index, Ordering::AcqRel);
                }
            });
        })
    }
}
