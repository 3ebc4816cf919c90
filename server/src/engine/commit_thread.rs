//! The commit thread: writes frozen layers to the database's file, and defragments that file.
//!
//! Invariants:
//! - Layers are written in the order in which they were frozen.
//! - The actions that follow a commit run only if it succeeded.
//! - A failed commit stops the member. A failed defragmentation stops it only if the new file has
//!   already replaced the old one.
//! - Meanwhile entries are still applied and read; their changes are written afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Instant;

use holdfast_core::backend::{Backend, BackendError, Commit};
use serde_json::json;
use tokio::sync::oneshot;

use super::database::{Database, DefragmentError};
use crate::log::Logger;
use crate::metrics::{Gauge, Histogram, Metrics};

const COMMIT_SECONDS: &str = "etcd_disk_backend_commit_duration_seconds";
const DEFRAGMENT_SECONDS: &str = "etcd_disk_backend_defrag_duration_seconds";
const DEFRAGMENTS: &str = "etcd_disk_defrag_inflight";

/// An action to run once a layer is durable.
pub(crate) type AfterCommit = Box<dyn FnOnce() + Send>;

/// Receives the outcome of a defragmentation; the error as text.
pub(crate) type Defragmented = oneshot::Sender<Result<(), String>>;

/// Messages to the commit thread.
pub(crate) enum CommitOrder {
    /// Write a frozen layer, then run these actions.
    Write(Commit, Vec<AfterCommit>),
    /// Rewrite the file without its free pages.
    Defragment(Defragmented),
    /// Signal when all earlier orders are done.
    Drain(SyncSender<()>),
}

/// Why the commit thread ended and the member must stop.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommitEnd {
    /// A commit failed; the content of the file is unknown.
    #[error(transparent)]
    Commit(#[from] BackendError),
    /// The defragmented file replaced the old one but cannot be used.
    #[error(transparent)]
    Defragment(#[from] DefragmentError),
}

/// The commit thread's state and channels.
pub(crate) struct CommitThread {
    pub(crate) orders: Receiver<CommitOrder>,
    /// Signalled after each layer and each defragmentation; holds one signal at most.
    pub(crate) written: SyncSender<()>,
    /// Reset when a defragmentation ends.
    pub(crate) defragmenting: Arc<AtomicBool>,
    pub(crate) backend: Backend,
    pub(crate) database: Arc<Database>,
    pub(crate) logger: Logger,
    pub(crate) metrics: CommitMetrics,
}

/// Metrics of commits and defragmentations.
pub(crate) struct CommitMetrics {
    commits: Histogram,
    spills: Histogram,
    writes: Histogram,
    defragmentations: Histogram,
    defragmenting: Gauge,
}

impl CommitMetrics {
    /// Registers them under upstream's names.
    pub(crate) fn new(metrics: &Metrics) -> CommitMetrics {
        CommitMetrics {
            commits: metrics.histogram(COMMIT_SECONDS),
            spills: metrics.histogram("etcd_debugging_disk_backend_commit_spill_duration_seconds"),
            writes: metrics.histogram("etcd_debugging_disk_backend_commit_write_duration_seconds"),
            defragmentations: metrics.histogram(DEFRAGMENT_SECONDS),
            defragmenting: metrics.gauge(DEFRAGMENTS),
        }
    }
}

impl CommitThread {
    /// Runs until the apply thread has ended.
    ///
    /// # Errors
    /// [`CommitEnd`]: the member must stop.
    pub(crate) fn run(self) -> Result<(), CommitEnd> {
        for order in &self.orders {
            match order {
                CommitOrder::Write(commit, actions) => {
                    let started_at = Instant::now();
                    commit.run()?;
                    self.metrics.commits.observe(started_at.elapsed().as_secs_f64());
                    let took = self.database.commit_times();
                    self.metrics.spills.observe(took.spill.as_secs_f64());
                    self.metrics.writes.observe(took.write.as_secs_f64());
                    actions.into_iter().for_each(|follow| follow());
                }
                CommitOrder::Drain(done) => drop(done.send(())),
                CommitOrder::Defragment(done) => {
                    self.defragment(done)?;
                    self.defragmenting.store(false, Ordering::Release);
                }
            }
            // One waiting signal is enough.
            let _ = self.written.try_send(());
        }
        Ok(())
    }

    fn defragment(&self, done: Defragmented) -> Result<(), CommitEnd> {
        let started_at = Instant::now();
        self.logger.info("defragmenting", &[]);
        self.metrics.defragmenting.set(1.0);
        let outcome = self.database.defragment(&self.backend);
        self.metrics.defragmenting.set(0.0);
        let took = started_at.elapsed();
        match outcome {
            Ok(sizes) => {
                self.metrics.defragmentations.observe(took.as_secs_f64());
                let fields = [
                    ("size-before-bytes", json!(sizes.before.size_bytes)),
                    ("size-bytes", json!(sizes.after.size_bytes)),
                    ("took", json!(format!("{took:?}"))),
                ];
                self.logger.info("finished defragmenting", &fields);
                let _ = done.send(Ok(()));
                Ok(())
            }
            Err(error) => {
                self.logger.error("failed to defragment", &[("error", json!(error.to_string()))]);
                let _ = done.send(Err(error.to_string()));
                if error.is_final() { Err(error.into()) } else { Ok(()) }
            }
        }
    }
}
