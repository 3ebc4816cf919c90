//! The raft thread: the only owner of the raft node and of the WAL.
//!
//! It takes all waiting inputs at once, steps the node and then processes the node's output in the
//! order that raft requires:
//!
//! ```text
//! inbox ─► node ─► messages that confirm nothing, confirmed reads, committed entries on disk
//!               └► WAL: one write, one sync ─► votes, acknowledgements, other committed entries
//! ```
//!
//! A membership change takes effect when the apply thread reports that it has applied the entry.
//! Until then the thread continues with the old members (`core/src/raft/conf_change.rs`).
//!
//! Invariants:
//! - Nothing is acknowledged before it is durable.
//! - While one sync runs, the next batch of inputs gathers in the channel (group commit).
//! - After a failed write or sync the thread ends with the reason and doesn't touch the disk again.

mod output;
mod proposals;
mod retention;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_core::disk::FileSystem;

use holdfast_core::membership::Connections;
use holdfast_core::meta::ConfState;
use holdfast_core::raft::{
    Corruption, Entry, LogStorage, MemoryLog, Message, MessageKind, NOBODY, Node, RaftError, Status,
};
use holdfast_core::raftpb::ConfChange;
use holdfast_core::snap::SnapFiles;
use holdfast_core::wal::{SnapshotRecord, Spare, Wal, WalWriteError};

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::apply_thread::{Reply, Work};
use super::background::BackgroundTasks;
use super::raft_view::RaftView;
use super::read_batches::ReadBatches;
use super::receiving::ReceivedSnapshot;
use super::waiters::Waiters;
use crate::log::Logger;
use crate::metrics::Metrics;
use crate::peer::Transport;
use proposals::Proposals;
pub(crate) use proposals::{Content, Proposal};
use retention::Retention;

/// Number of inputs taken before the node's output is processed; bounds one WAL write.
const MAX_INPUTS: usize = 4_096;

/// Messages to the raft thread.
pub(crate) enum Input {
    /// Propose an entry.
    Propose(Proposal),
    /// A peer's message, and its room in the inbox.
    Message(Message, OwnedSemaphorePermit),
    /// A peer's snapshot, whose database is on disk.
    Snapshot(Message, Box<ReceivedSnapshot>),
    /// Messages to this peer may have been lost.
    Unreachable(u64),
    /// Whether a snapshot has reached this peer.
    SnapshotSent(u64, bool),
    /// Report the node's state.
    Status(oneshot::Sender<Status>),
    /// Confirm an index for a linearizable read that starts now.
    Read(oneshot::Sender<u64>),
    /// The apply thread has applied a membership change and waits for the resulting members. A
    /// change with member id 0 was refused.
    MembersChanged(ConfChange, Sender<ConfState>),
    /// Transfer the leadership to this member.
    Transfer(u64),
    /// A .snap file is durable: its position in the log, and the members at that point.
    SnapshotSaved(SnapshotRecord),
    /// The database's file holds all entries up to this index, with these members.
    Stored(u64, ConfState),
    /// Delete old files.
    Purge,
    /// A WAL segment reserved in advance, or `None` if that failed.
    Spare(Option<Spare<FileSystem>>),
    /// Stop.
    Stop,
}

/// Committed entries in order, for the apply thread.
pub(crate) type Committed = Vec<Entry>;

/// Why the thread ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RaftEnd {
    /// The log cannot be written.
    #[error(transparent)]
    Wal(#[from] WalWriteError),
    /// The log contradicts that of the cluster.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The entries don't follow those of the log in memory.
    #[error("raft log in memory: {0}")]
    Log(#[from] holdfast_core::raft::StorageError),
    /// The leader's snapshot cannot be stored.
    #[error("cannot save the snapshot from the leader: {0}")]
    Snapshot(#[from] std::io::Error),
}

/// Settings of the raft thread.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RaftSettings {
    /// One tick: `--heartbeat-interval`.
    pub(crate) tick: Duration,
    /// Ticks that are skipped when the first peer connects: `--initial-election-tick-advance`.
    pub(crate) head_start: u32,
    /// `--pre-vote`.
    pub(crate) pre_vote: bool,
    /// `--snapshot-catchup-entries`: entries kept in memory for members that lag.
    pub(crate) catch_up_entries: u64,
    /// WAL segments that are kept: `--max-wals`.
    pub(crate) kept_segments: usize,
    /// .snap files that are kept: `--max-snapshots`.
    pub(crate) kept_snapshots: usize,
}

/// The transport, as far as this thread needs it.
pub(crate) trait Peers: Send {
    /// Queues a message; false if it was dropped.
    fn send(&self, message: Message) -> bool;
    /// Whether a peer is connected.
    fn is_reachable(&self, id: u64) -> bool;
}

impl Peers for Transport {
    fn send(&self, message: Message) -> bool {
        Transport::send(self, message)
    }

    fn is_reachable(&self, id: u64) -> bool {
        self.is_active(id)
    }
}

/// The raft thread's state and channels.
pub(crate) struct RaftThread {
    pub(crate) node: Node<MemoryLog>,
    pub(crate) wal: Wal<FileSystem>,
    pub(crate) inbox: Receiver<Input>,
    /// Unbounded: with a bound, both threads could wait for each other at a membership change. The
    /// request handlers limit the number of committed entries that are not applied.
    pub(crate) apply: Sender<Work>,
    pub(crate) peers: Box<dyn Peers>,
    pub(crate) waiters: Waiters<Reply>,
    pub(crate) logger: Logger,
    pub(crate) view: Arc<RaftView>,
    pub(crate) background: BackgroundTasks,
    pub(crate) snaps: SnapFiles<FileSystem>,
    pub(crate) settings: RaftSettings,
    /// The last context used for read requests to raft.
    pub(crate) next_context: u64,
    pub(crate) metrics: Metrics,
}

/// What the thread keeps besides the raft node.
struct LoopState {
    reads: ReadBatches<oneshot::Sender<u64>>,
    proposals: Proposals,
    retention: Retention,
    /// The database of the snapshot that the node is looking at.
    received: Option<Box<ReceivedSnapshot>>,
    /// Index of the last snapshot from a leader.
    received_index: u64,
    /// The last term in which this member, as leader, committed an entry.
    committed_term: u64,
    started_at: Instant,
    next_tick: Instant,
}

impl RaftThread {
    /// Runs until [`Input::Stop`].
    ///
    /// # Errors
    /// [`RaftEnd`]: the member must stop.
    pub(crate) fn run(self) -> Result<(), RaftEnd> {
        let view = Arc::clone(&self.view);
        self.run_loop().inspect_err(|end| {
            if matches!(end, RaftEnd::Raft(RaftError::Corrupt(Corruption::CommitBeyondLog { .. })))
            {
                view.set_lost_entries();
            }
        })
    }

    fn run_loop(mut self) -> Result<(), RaftEnd> {
        let now = Instant::now();
        let mut state = LoopState {
            reads: ReadBatches::new(),
            proposals: Proposals::default(),
            retention: Retention::new(self.settings.catch_up_entries),
            received: None,
            received_index: 0,
            committed_term: 0,
            started_at: now,
            next_tick: now + self.settings.tick,
        };
        loop {
            let is_running = self.receive_inputs(&mut state)?;
            self.propose_waiting(&mut state)?;
            self.request_read_index(&mut state, false);
            self.process_output(&mut state)?;
            if !is_running {
                self.wal.close()?;
                return Ok(());
            }
        }
    }

    /// Waits for an input or the next tick, then takes all other waiting inputs. False: stop.
    fn receive_inputs(&mut self, state: &mut LoopState) -> Result<bool, RaftEnd> {
        // The node may have more output at once after an advance.
        let mut next = if self.node.has_ready() {
            self.inbox.try_recv().ok()
        } else {
            let timeout = state.next_tick.saturating_duration_since(Instant::now());
            match self.inbox.recv_timeout(timeout) {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(false),
            }
        };
        let mut taken = 0;
        while let Some(input) = next {
            if !self.handle_input(input, state)? {
                return Ok(false);
            }
            taken += 1;
            next = if taken < MAX_INPUTS { self.inbox.try_recv().ok() } else { None };
        }
        let now = Instant::now();
        if now >= state.next_tick {
            if self.node.is_leader() && now > state.next_tick + self.settings.tick {
                self.count_late_heartbeats(now - state.next_tick);
            }
            self.tick(state);
            // Missed ticks are not made up for: a member that was paused must not campaign at once.
            state.next_tick = (state.next_tick + self.settings.tick).max(now);
        }
        Ok(true)
    }

    /// The tick on which heartbeats leave comes more than one interval late, mostly for the disk.
    fn count_late_heartbeats(&self, late: Duration) {
        let followers = self.node.status().progress.len().saturating_sub(1);
        if followers > 0 {
            self.metrics
                .counter("etcd_server_heartbeat_send_failures_total")
                .inc_by(followers as u64);
            let text = "heartbeats were sent late; the disk or the processor is overloaded";
            self.logger.warn(text, &[("exceeded-duration", format!("{late:?}").into())]);
        }
    }

    fn tick(&mut self, state: &mut LoopState) {
        let leader = self.view.leader();
        let mut ticks = 1;
        if leader != NOBODY {
            self.settings.head_start = 0;
            // A closed connection is better evidence than silence, so the timeout is halved.
            // With pre-vote this can't depose a leader that a majority still hears.
            ticks += u32::from(
                self.settings.pre_vote
                    && !self.node.is_leader()
                    && !self.peers.is_reachable(leader),
            );
        } else if self.node.status().conf_state.voters.iter().any(|id| self.peers.is_reachable(*id))
        {
            ticks += std::mem::take(&mut self.settings.head_start);
        }
        (0..ticks).for_each(|_| self.node.tick());
        self.campaign_if_sole_voter();
        state.reads.retain(|reader| !reader.is_closed());
        state.proposals.drop_abandoned(Instant::now(), |id| self.waiters.has_waiter(id));
    }

    fn handle_input(&mut self, input: Input, state: &mut LoopState) -> Result<bool, RaftEnd> {
        match input {
            Input::Propose(proposal) => state.proposals.add(proposal),
            Input::Message(message, _room) => match message.kind {
                MessageKind::Propose => state.proposals.add_forwarded(message, Instant::now()),
                // The leader sends them again when the database has caught up.
                MessageKind::Append
                    if !message.entries.is_empty()
                        && state.retention.is_full(self.node.storage(), self.view.committed()) => {}
                _ => only_fatal(self.node.step(message))?,
            },
            Input::Snapshot(message, received) => {
                only_fatal(self.node.step(message))?;
                state.received = Some(received);
                self.process_output(state)?;
                if let Some(unused) = state.received.take() {
                    self.background.submit(move || drop(unused));
                }
            }
            Input::Unreachable(id) => self.node.report_unreachable(id),
            Input::SnapshotSent(id, succeeded) => {
                state.retention.snapshot_ended(id, succeeded, Instant::now());
                self.node.report_snapshot(id, succeeded);
            }
            Input::Status(answer) => drop(answer.send(self.node.status())),
            Input::Read(reader) => state.reads.add(reader),
            Input::MembersChanged(change, answer) => {
                // Since the entry was handed to the apply thread, messages were sent and entries
                // committed with the old members. The node allows only one pending change, and the
                // new voters cannot form a quorum without one of the old ones. New members get no
                // messages before this point, and by then the view has stopped serving reads
                // locally. A change that raft's rules forbid leaves the members as they are.
                let members = self.node.apply_conf_change(&change);
                let members = members.unwrap_or_else(|_| self.node.status().conf_state);
                self.update_local_reads(state);
                let _ = answer.send(members);
                self.campaign_if_sole_voter();
            }
            Input::Transfer(to) => self.node.transfer_leader(to),
            // It was overtaken, and etcd 3.7 would start from it because it is recorded last.
            Input::SnapshotSaved(record) if record.index < state.received_index => {}
            Input::SnapshotSaved(record) => {
                self.wal.save_snapshot(&record)?;
                self.wal.release_to(record.index);
                let files = self.snaps.clone();
                self.background.submit(move || drop(files.release_dbs(record.index)));
            }
            Input::Stored(index, members) => self.drop_stored_entries(index, members, state)?,
            Input::Purge => {
                self.background.purge(self.wal.purge_task(self.settings.kept_segments));
                self.background.purge(self.snaps.purge_task(self.settings.kept_snapshots));
            }
            Input::Spare(spare) => self.wal.add_spare(spare),
            Input::Stop => return Ok(false),
        }
        Ok(true)
    }

    /// A sole voter campaigns at once, as it has no votes to wait for.
    fn campaign_if_sole_voter(&mut self) {
        if !self.node.is_leader() && self.node.is_sole_voter() {
            self.node.campaign();
        }
    }

    /// Gives the waiting proposals to the node, unless they would certainly be lost.
    fn propose_waiting(&mut self, state: &mut LoopState) -> Result<(), RaftEnd> {
        let is_reachable = |leader| self.node.is_leader() || self.peers.is_reachable(leader);
        if self.node.accepting_leader().is_some_and(is_reachable) {
            state.proposals.submit(&mut self.node, |id| self.waiters.has_waiter(id))?;
        } else {
            state.proposals.hold();
        }
        Ok(())
    }

    /// Asks raft to confirm an index for the waiting reads. `repeat` repeats a request in flight as
    /// well, since raft drops requests made before the first commit of a term.
    fn request_read_index(&mut self, state: &mut LoopState, repeat: bool) {
        let now = state.started_at.elapsed();
        let context = &mut self.next_context;
        let mut new_context = || {
            *context = context.wrapping_add(1);
            *context
        };
        let asked = state.reads.retry(now, repeat, &mut new_context);
        if asked.is_some() && !repeat {
            self.metrics.counter("etcd_server_slow_read_indexes_total").inc();
        }
        if let Some(asked) = asked.or_else(|| state.reads.start(now, new_context)) {
            self.node.read_index(Bytes::copy_from_slice(&asked.to_be_bytes()));
        }
    }

    /// Records whether reads can be served without asking raft, which would return the same index.
    fn update_local_reads(&self, state: &LoopState) {
        let alone = self.node.is_leader()
            && self.node.is_sole_voter()
            && state.committed_term == self.view.term();
        self.view.set_serves_reads_locally(alone);
    }

    /// Drops entries from memory that the database's file holds and that no member needs.
    fn drop_stored_entries(
        &mut self,
        index: u64,
        members: ConfState,
        state: &mut LoopState,
    ) -> Result<(), RaftEnd> {
        let is_alone = members.has_one_member();
        // Fails if the log already has a later snapshot, received from the leader; nothing to do.
        if self.node.storage_mut().create_snapshot(index, members, Bytes::new()).is_err() {
            return Ok(());
        }
        let progress = self.node.status().progress.into_iter();
        let followers: Vec<_> = progress
            .filter(|(id, _)| self.peers.is_reachable(*id))
            .map(|(id, it)| (id, it.matched))
            .collect();
        let log = self.node.storage_mut();
        let last = state.retention.last_to_drop(log, index, &followers, is_alone, Instant::now());
        if last >= log.first_index() {
            log.compact(last)?;
        }
        Ok(())
    }
}

/// Returns only errors that contradict the cluster's log; other errors concern a single input.
fn only_fatal(outcome: Result<(), RaftError>) -> Result<(), RaftEnd> {
    match outcome {
        Err(error @ RaftError::Corrupt(_)) => Err(error.into()),
        _ => Ok(()),
    }
}
