//! Compactions, step by step: a background task scans a step, then this thread deletes its records.
//!
//! Invariants:
//! - One step runs at a time. As in upstream, each step but the last is followed by a pause, which
//!   gives readers, writers and the disk a turn.
//! - No step starts while the disk is behind. A step that cannot start is tried again later.
//! - Requests that wait for a compaction's end are answered once its deletions are on disk.

use std::time::{Duration, Instant, UNIX_EPOCH};

use holdfast_core::mvcc::{CompactionBatch, CompactionProgress, MvccError};
use serde_json::json;

use super::{ApplyEnd, ApplyState, ApplyThread, PENDING_BYTES, Work};

/// How fast compactions run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompactionSettings {
    /// Records that one step looks at: `--compaction-batch-limit`.
    pub(crate) batch: usize,
    /// Time between two steps: `--compaction-sleep-interval`.
    pub(crate) pause: Duration,
}

/// No step starts while this many changes wait for the disk.
const MAX_PENDING_CHANGES: usize = 10_000;
/// How long to wait before trying again to start a step.
const TRY_AGAIN: Duration = Duration::from_millis(10);

const SCAN_MILLISECONDS: &str = "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds";
const PAUSE_MILLISECONDS: &str = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds";
const TOTAL_MILLISECONDS: &str = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds";

/// State of the running compaction.
#[derive(Debug, Default, Clone, Copy)]
pub(super) enum Step {
    /// Nothing is to be compacted.
    #[default]
    Idle,
    /// A background task scans a step.
    UnderWay,
    /// A background task scans a step in a database that was replaced since.
    Obsolete,
    /// The next step starts then.
    Due(Instant),
}

impl ApplyThread {
    /// Starts compacting unless a compaction is running already.
    pub(super) fn start_compaction(&self, state: &mut ApplyState) {
        if matches!(state.step, Step::Idle) {
            self.start_step(state);
        }
    }

    /// Starts scanning the next step, if there is one.
    pub(super) fn start_step(&self, state: &mut ApplyState) {
        let Some(scan) = self.machine.store.compaction_scan() else {
            state.step = Step::Idle;
            return;
        };
        state.compacting_since.get_or_insert_with(Instant::now);
        let (to_self, batch) = (self.to_self.clone(), self.compaction.batch);
        let scans = self.metrics.histogram(SCAN_MILLISECONDS);
        let look = move || {
            let began = Instant::now();
            let found = scan.run(batch);
            scans.observe(milliseconds(began));
            let _ = to_self.send(Work::Compaction(found));
        };
        // Deletions also wait in memory for the disk, and no backpressure applies to them.
        let backend = self.machine.store.backend();
        let has_room = backend.pending_changes() < MAX_PENDING_CHANGES
            && backend.pending_bytes() < PENDING_BYTES;
        let begins = has_room && self.background.submit(look);
        state.step = if begins { Step::UnderWay } else { Step::Due(Instant::now() + TRY_AGAIN) };
    }

    pub(super) fn step_scanned(
        &mut self,
        batch: Result<CompactionBatch, MvccError>,
        state: &mut ApplyState,
    ) -> Result<(), ApplyEnd> {
        if matches!(state.step, Step::Obsolete) {
            self.start_step(state);
            return Ok(());
        }
        let batch = batch.map_err(ApplyEnd::Compaction)?;
        let began = Instant::now();
        let progress = self.machine.store.apply_compaction(batch);
        self.count_step(&progress, began, state);
        state.due.get_or_insert_with(|| Instant::now() + self.commit_interval);
        if let CompactionProgress::Finished { revision, .. } = progress {
            self.log_compaction(revision);
            self.start_step(state);
            let done: Vec<_> = state.physical.extract_if(.., |(at, _)| *at <= revision).collect();
            if !done.is_empty() {
                // These requests also wait until the deletions are on disk.
                self.snapshots.after_commit(move || {
                    for (_, waiting) in done {
                        let _ = waiting.send(());
                    }
                });
                self.freeze(state)?;
            }
        } else {
            state.step = Step::Due(Instant::now() + self.compaction.pause);
        }
        Ok(())
    }

    fn count_step(&self, progress: &CompactionProgress, began: Instant, state: &mut ApplyState) {
        let (CompactionProgress::Running { deleted }
        | CompactionProgress::Finished { deleted, .. }) = progress
        else {
            return;
        };
        self.metrics
            .counter("etcd_debugging_mvcc_db_compaction_keys_total")
            .inc_by(*deleted as u64);
        self.metrics.histogram(PAUSE_MILLISECONDS).observe(milliseconds(began));
        if matches!(progress, CompactionProgress::Finished { .. }) {
            let since = state.compacting_since.take().unwrap_or(began);
            self.metrics.histogram(TOTAL_MILLISECONDS).observe(milliseconds(since));
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64().floor();
            self.metrics.gauge("etcd_debugging_mvcc_db_compaction_last").set(now);
        }
    }

    fn log_compaction(&self, revision: i64) {
        let at = ("compact-revision", json!(revision));
        self.logger.info("finished scheduled compaction", &[at]);
        let hashes = self.machine.store.handle().compaction_hashes();
        if let Some(hash) = hashes.iter().find(|hash| hash.revision == revision) {
            self.logger.info(
                "storing new hash",
                &[
                    ("hash", json!(hash.hash)),
                    ("revision", json!(hash.revision)),
                    ("compact-revision", json!(hash.compact_revision)),
                ],
            );
        }
    }
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}
