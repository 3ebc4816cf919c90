//! The apply thread: applies committed entries, answers their requests and publishes events.
//!
//! It is the only thread that changes the state. Normally it doesn't wait for the database's disk:
//! every 100 ms or 10,000 changes it freezes the pending changes into a layer, and the commit
//! thread writes that layer. It waits only when too many bytes are pending ([`Backpressure`]).
//!
//! Invariants:
//! - Each entry is applied once and in order.
//! - Entries at or below the database's consistent index change only what a snapshot file replays.
//! - The consistent index is frozen in the same layer as the changes that it covers.
//! - Timed work (freezing, compaction steps) runs when it is due, even if entries never stop
//!   coming.
//! - An entry that cannot be applied stops the member.

mod compacting;
mod members;
mod transfers;

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use holdfast_core::backend::BackendError;
use holdfast_core::buckets::META;
use holdfast_core::membership::{Cluster, ClusterError, Scope};
use holdfast_core::meta::{CONF_STATE, CONSISTENT_INDEX, ConfState, TERM};
use holdfast_core::mvcc::{CompactionBatch, MvccError};
use holdfast_core::raft::{Entry, Message};
use holdfast_core::raftpb::EntryKind;
use holdfast_core::request::{EntryRequest, Payload, PayloadError};
use holdfast_core::versions::EtcdVersion;
use holdfast_core::wire::WireError;
use tokio::sync::oneshot;
use tonic::Status;

use super::applied::AppliedIndex;
use super::background::BackgroundTasks;
use super::backpressure::Backpressure;
use super::commit_thread::{CommitOrder, Defragmented};
use super::database::Database;
use super::machine::{Answer, ApplyFailed, StateMachine};
use super::raft_thread::{Committed, Input};
use super::receiving::ReceivedSnapshot;
use super::slow_requests::SlowRequestLog;
use super::snapshots::Snapshots;
use super::waiters::Waiters;
use super::watching::WatchRegistry;
use crate::log::Logger;
use crate::metrics::Metrics;
use crate::peer::Transport;
pub(crate) use compacting::CompactionSettings;
use compacting::Step;
pub(super) use members::to_status as member_status;

/// Pending changes are frozen early once they hold this many bytes.
const PENDING_BYTES: usize = 16 << 20;

/// The answer to a request, and the revision for its header.
pub(crate) type Reply = (Result<Answer, Status>, i64);

/// Messages to the apply thread.
pub(crate) enum Work {
    /// Committed entries, in order.
    Committed(Committed),
    /// Replace the whole state with the leader's.
    Install(Box<ReceivedSnapshot>),
    /// Complete raft's snapshot message with the database, and send it.
    SendSnapshot(Message),
    /// The result of scanning one step of a compaction.
    Compaction(Result<CompactionBatch, MvccError>),
    /// Write everything applied so far to the database's file, then signal.
    Flush(oneshot::Sender<()>),
    /// Rewrite the database's file without its free pages.
    Defragment(Defragmented),
    /// Store this version as the schema of the database.
    StorageVersion(EtcdVersion),
    /// Stop.
    Stop,
}

/// Why the apply thread ended and the member must stop.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyEnd {
    /// An entry's payload cannot be read.
    #[error("entry {index}: {source}")]
    Payload { index: u64, source: PayloadError },
    /// A membership change cannot be read.
    #[error("entry {index}: {source}")]
    ConfChange { index: u64, source: WireError },
    /// A membership change contradicts the stored members.
    #[error("entry {index}: {source}")]
    Cluster { index: u64, source: ClusterError },
    /// The state machine failed.
    #[error(transparent)]
    ApplyFailed(#[from] ApplyFailed),
    /// The database failed.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// A compaction found damaged records.
    #[error("compaction: {0}")]
    Compaction(MvccError),
    /// The leader's database cannot take the place of this member's.
    #[error("cannot install the database from the leader: {0}")]
    Install(#[from] holdfast_bolt::StoreError),
}

/// The apply thread's state and channels.
pub(crate) struct ApplyThread {
    pub(crate) machine: StateMachine,
    pub(crate) cluster: Arc<RwLock<Cluster>>,
    pub(crate) work: Receiver<Work>,
    pub(crate) raft: Sender<Input>,
    pub(crate) commits: Sender<CommitOrder>,
    pub(crate) background: BackgroundTasks,
    /// Sends work to this thread itself, for results of background tasks.
    pub(crate) to_self: Sender<Work>,
    pub(crate) watching: WatchRegistry,
    pub(crate) database: Arc<Database>,
    pub(crate) peers: Transport,
    pub(crate) waiters: Waiters<Reply>,
    pub(crate) applied: Arc<AppliedIndex>,
    pub(crate) snapshots: Snapshots,
    /// Index of the last entry in the database when the member started.
    pub(crate) consistent_index: u64,
    /// Index of the entry that lowered the cluster version; at start, that of the last entry.
    pub(crate) lowered_at: u64,
    pub(crate) compaction: CompactionSettings,
    pub(crate) logger: Logger,
    pub(crate) slow_requests: SlowRequestLog,
    pub(crate) metrics: Metrics,
    /// `--backend-batch-interval`.
    pub(crate) commit_interval: Duration,
    /// `--backend-batch-limit`: pending changes are frozen early once there are this many.
    pub(crate) commit_changes: usize,
    pub(crate) started_at: Instant,
}

/// What the thread keeps between two freezes.
#[derive(Debug, Default)]
struct ApplyState {
    /// Index and term of the last applied entry.
    last: (u64, u64),
    /// When to freeze the pending changes.
    due: Option<Instant>,
    /// Members as raft has them; stored with the next freeze.
    members: Option<ConfState>,
    /// Requests that wait until a compaction is on disk, with its revision.
    physical: Vec<(i64, oneshot::Sender<()>)>,
    step: Step,
    /// When the running compaction began.
    compacting_since: Option<Instant>,
    /// Snapshots that are sent after the next commit.
    to_send: Vec<Message>,
}

impl ApplyState {
    /// When the next timed work is due.
    fn next_due(&self) -> Option<Instant> {
        match (self.due, self.step) {
            (Some(due), Step::Due(at)) => Some(due.min(at)),
            (None, Step::Due(at)) => Some(at),
            (due, _) => due,
        }
    }
}

impl ApplyThread {
    /// Runs until [`Work::Stop`]; then everything applied is in the database. `backpressure` bounds
    /// the pending changes.
    ///
    /// # Errors
    /// [`ApplyEnd`]: the member must stop.
    pub(crate) fn run(mut self, backpressure: &Backpressure) -> Result<(), ApplyEnd> {
        let mut state = ApplyState::default();
        self.start_compaction(&mut state);
        loop {
            self.run_due_work(&mut state)?;
            let work = match state.next_due() {
                None => self.work.recv().unwrap_or(Work::Stop),
                Some(at) => {
                    let timeout = at.saturating_duration_since(Instant::now());
                    match self.work.recv_timeout(timeout) {
                        Ok(work) => work,
                        Err(RecvTimeoutError::Timeout) => continue,
                        Err(RecvTimeoutError::Disconnected) => Work::Stop,
                    }
                }
            };
            match work {
                Work::Committed(entries) => self.apply_all(&entries, backpressure, &mut state)?,
                Work::Install(received) => self.install(*received, &mut state)?,
                Work::SendSnapshot(message) => {
                    state.to_send.push(message);
                    self.commit_now(&mut state)?;
                }
                Work::Compaction(batch) => self.step_scanned(batch, &mut state)?,
                Work::Flush(done) => {
                    self.snapshots.after_commit(move || {
                        let _ = done.send(());
                    });
                    self.commit_now(&mut state)?;
                }
                Work::Defragment(done) => {
                    self.freeze(&mut state)?;
                    backpressure.defragmenting.store(true, Ordering::Release);
                    let _ = self.commits.send(CommitOrder::Defragment(done));
                }
                Work::StorageVersion(version) => self.set_storage_version(version, &mut state),
                Work::Stop => return self.finish(backpressure, &state),
            }
        }
    }

    /// Does the timed work that is due.
    fn run_due_work(&mut self, state: &mut ApplyState) -> Result<(), ApplyEnd> {
        let now = Instant::now();
        if state.due.is_some_and(|due| due <= now) {
            self.freeze(state)?;
        }
        if matches!(state.step, Step::Due(at) if at <= now) {
            self.start_step(state);
        }
        Ok(())
    }

    /// Whether to freeze the pending changes before their time.
    fn is_full(&self) -> bool {
        let backend = self.machine.store.backend();
        backend.pending_changes() >= self.commit_changes || backend.pending_bytes() >= PENDING_BYTES
    }

    fn apply_all(
        &mut self,
        entries: &[Entry],
        backpressure: &Backpressure,
        state: &mut ApplyState,
    ) -> Result<(), ApplyEnd> {
        for entry in entries {
            self.apply(entry, state)?;
            state.last = (entry.index, entry.term);
            self.applied.advance_to(entry.index);
            let is_new = entry.index > self.consistent_index;
            if is_new && self.snapshots.take_if_due(state.last, &self.cluster) || self.is_full() {
                self.freeze(state)?;
            }
            let backend = self.machine.store.backend().clone();
            backpressure.wait(&backend, || {
                self.freeze(state)?;
                Ok::<_, ApplyEnd>(state.due.is_none())
            })?;
        }
        if state.due.is_none() {
            state.due = Some(Instant::now() + self.commit_interval);
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, state: &mut ApplyState) -> Result<(), ApplyEnd> {
        let is_new = entry.index > self.consistent_index;
        let scope = if is_new { Scope::Both } else { Scope::Replayed };
        match entry.kind {
            EntryKind::ConfChange => self.change_members(entry, scope, state),
            EntryKind::ConfChangeV2 => Ok(()),
            EntryKind::Normal => {
                let payload = Payload::decode(&entry.data);
                let index = entry.index;
                match payload.map_err(|source| ApplyEnd::Payload { index, source })? {
                    Payload::Empty => Ok(()),
                    Payload::Request(request) if request.is_about_members() => {
                        let began = Instant::now();
                        self.apply_member_info(&request, scope, index)?;
                        self.slow_requests.log_member_entry(began.elapsed(), &request);
                        Ok(())
                    }
                    Payload::Request(request) if is_new => {
                        self.apply_request(&request, entry, state)
                    }
                    Payload::Request(_) => Ok(()),
                }
            }
        }
    }

    fn apply_request(
        &mut self,
        request: &EntryRequest,
        entry: &Entry,
        state: &mut ApplyState,
    ) -> Result<(), ApplyEnd> {
        if request.only_reads() && !self.waiters.has_waiter(request.id) {
            return Ok(());
        }
        let now = self.started_at.elapsed();
        let mut outcome = self.machine.apply(request, entry.index, now)?;
        let took = self.started_at.elapsed().saturating_sub(now);
        self.machine.request_metrics.record_apply(&request.request, took, outcome.answer.is_ok());
        let revision = self.machine.store.revision();
        self.slow_requests.log_apply(took, request, &outcome.answer, (revision, entry.term));
        if !outcome.events.is_empty() {
            self.machine.request_metrics.count_events(&outcome.events);
            self.watching.publish(revision, &outcome.events);
        }
        if let (Some(compaction), Ok(_)) = (&request.request.compaction, &outcome.answer) {
            self.start_compaction(state);
            if compaction.physical {
                let (done, on_disk) = oneshot::channel();
                state.physical.push((compaction.revision, done));
                outcome.answer = Ok(Answer::Compacting(on_disk, None));
            }
        } else if request.request.compaction.is_some_and(|compaction| compaction.physical)
            && !matches!(state.step, compacting::Step::Idle)
        {
            // As in upstream, the refusal waits for the compaction that is under way.
            let (done, on_disk) = oneshot::channel();
            state.physical.push((0, done));
            outcome.answer = Ok(Answer::Compacting(on_disk, outcome.answer.err()));
        }
        self.waiters.answer(request.id, (outcome.answer, revision));
        Ok(())
    }

    /// Hands the pending changes to the commit thread, or tries again later if that is still
    /// writing.
    fn freeze(&mut self, state: &mut ApplyState) -> Result<(), ApplyEnd> {
        self.store_position(state);
        match self.machine.store.backend().freeze()? {
            Some(commit) => {
                state.due = None;
                self.send_snapshots_after_commit(state);
                let is_replaying = state.last.0 < self.consistent_index;
                let actions = self.snapshots.due(state.last, is_replaying, &self.cluster);
                let _ = self.commits.send(CommitOrder::Write(commit, actions));
            }
            None => state.due = Some(Instant::now() + self.commit_interval),
        }
        Ok(())
    }

    fn commit_now(&mut self, state: &mut ApplyState) -> Result<(), ApplyEnd> {
        // Stores the consistent index again, so that there is always something to commit.
        let backend = self.machine.store.backend();
        let (index, _) = state.last;
        let index = index.max(self.consistent_index);
        backend.put(META, CONSISTENT_INDEX, index.to_be_bytes().to_vec().into());
        self.freeze(state)
    }

    /// Stores the applied index and the members together with the changes.
    fn store_position(&self, state: &mut ApplyState) {
        let backend = self.machine.store.backend();
        let (index, term) = state.last;
        if index > self.consistent_index {
            backend.put(META, CONSISTENT_INDEX, index.to_be_bytes().to_vec().into());
            backend.put(META, TERM, term.to_be_bytes().to_vec().into());
        }
        if let Some(members) = state.members.take()
            && let Ok(json) = serde_json::to_vec(&members)
        {
            backend.put(META, CONF_STATE, json.into());
        }
    }

    fn finish(self, backpressure: &Backpressure, state: &ApplyState) -> Result<(), ApplyEnd> {
        let mut last = ApplyState {
            last: state.last,
            members: state.members.clone(),
            ..ApplyState::default()
        };
        self.store_position(&mut last);
        // The commit thread may still be writing the layer before.
        loop {
            match self.machine.store.backend().freeze()? {
                Some(commit) => {
                    let _ = self.commits.send(CommitOrder::Write(commit, Vec::new()));
                    return Ok(());
                }
                None if self.machine.store.backend().pending_changes() == 0 => return Ok(()),
                None if backpressure.written.recv().is_err() => return Ok(()),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
