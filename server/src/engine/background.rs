//! The background thread: slow file operations that no request waits for.
//!
//! It reserves the next WAL segment, saves .snap files and deletes old ones.
//!
//! Invariants:
//! - At most [`MAX_WAITING`] tasks wait, so a disk that hangs doesn't fill the memory.
//! - A failed task is logged, and repeated at its next regular time.

use std::sync::mpsc::{self, SyncSender};
use std::thread::JoinHandle;

use holdfast_core::disk::{FileSystem, free_bytes};
use holdfast_core::wal::{PurgeTask, SpareTask};

use serde_json::json;

use super::raft_thread::Input;
use crate::log::Logger;
use crate::metrics::Metrics;

const MAX_WAITING: usize = 64;
/// A WAL segment is reserved in advance only if this many segments' bytes are free. Reserving the
/// last free bytes would take the space that the database needs, and stop the member.
const SEGMENTS_FREE: u64 = 2;

type BackgroundTask = Box<dyn FnOnce() + Send>;

/// Submits tasks to the background thread.
#[derive(Clone)]
pub(crate) struct BackgroundTasks {
    to: SyncSender<BackgroundTask>,
    raft: mpsc::Sender<Input>,
    logger: Logger,
    pub(crate) metrics: Metrics,
}

impl BackgroundTasks {
    /// Starts the thread. It ends when all its submitters are dropped.
    ///
    /// # Errors
    /// The system refuses to start a thread.
    pub(crate) fn start(
        raft: mpsc::Sender<Input>,
        logger: Logger,
        metrics: Metrics,
    ) -> std::io::Result<(BackgroundTasks, JoinHandle<()>)> {
        let (to, tasks) = mpsc::sync_channel::<BackgroundTask>(MAX_WAITING);
        let work = move || tasks.into_iter().for_each(|task| task());
        let thread = std::thread::Builder::new().name("background".to_owned()).spawn(work)?;
        Ok((BackgroundTasks { to, raft, logger, metrics }, thread))
    }

    /// Submits a task; false if the queue is full.
    pub(crate) fn submit(&self, task: impl FnOnce() + Send + 'static) -> bool {
        self.to.try_send(Box::new(task)).is_ok()
    }

    /// Reserves a WAL segment and reports the outcome to the raft thread in any case.
    pub(crate) fn prepare(&self, order: SpareTask<FileSystem>) {
        let (raft, logger) = (self.raft.clone(), self.logger.clone());
        let prepared = self.submit(move || {
            let spare = check_room(&order).and_then(|()| order.prepare());
            if let Err(error) = &spare {
                let fields = [("error", json!(error.to_string()))];
                logger.warn("failed to allocate the next WAL segment in advance", &fields);
            }
            let _ = raft.send(Input::Spare(spare.ok()));
        });
        if !prepared {
            let _ = self.raft.send(Input::Spare(None));
        }
    }

    /// Logs whether the .snap file of an index was saved.
    pub(crate) fn log_saved(&self, index: u64, error: Option<&impl std::fmt::Display>) {
        let index = ("snapshot-index", json!(index));
        match error {
            None => self.logger.info("saved snapshot to disk", &[index]),
            Some(error) => {
                let fields = [index, ("error", json!(error.to_string()))];
                self.logger.warn("failed to save a snapshot; will retry later", &fields);
            }
        }
    }

    /// Deletes old files.
    pub(crate) fn purge(&self, order: PurgeTask<FileSystem>) {
        let logger = self.logger.clone();
        self.submit(move || match order.run() {
            Ok(names) => {
                names.iter().for_each(|name| logger.info("purged", &[("path", json!(name))]));
            }
            Err(error) => {
                let fields = [("error", json!(error.to_string()))];
                logger.warn("failed to purge old files; will retry later", &fields);
            }
        });
    }
}

/// Checks that enough space is free to reserve a segment. Passes where the system doesn't report
/// free space; the reservation itself then fails if there is none.
fn check_room(order: &SpareTask<FileSystem>) -> std::io::Result<()> {
    let dir = order.path().parent().unwrap_or(order.path());
    let Some(free) = free_bytes(dir) else { return Ok(()) };
    if free < order.length().saturating_mul(SEGMENTS_FREE) {
        let text = format!("only {free} bytes are free in {}", dir.display());
        return Err(std::io::Error::new(std::io::ErrorKind::StorageFull, text));
    }
    Ok(())
}
