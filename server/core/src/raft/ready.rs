//! The work that a node hands out ([`Ready`]), and its confirmation ([`Node::advance`]).
//!
//! The caller repeats these steps:
//! 1. Call [`Node::ready`]. If this member is the leader, send `messages`.
//! 2. Persist `snapshot` (always synced), then `entries`, then `hard_state` (synced if
//!    `must_sync`). Append the same to the storage.
//! 3. Apply `committed`, or pass it on to be applied in order. When a membership change is applied,
//!    in this step or later, call [`Node::apply_conf_change`]. Until then the old members are in
//!    effect, with the restrictions in `conf_change.rs`.
//! 4. If this member is not the leader, send `messages`. Then send `answers`, on every member. Both
//!    can be sent before the committed entries are applied.
//! 5. Call [`Node::advance`]. Messages and proposals can be passed to the node between the steps.
//!
//! Invariants: no message in `answers` is sent before the content of the same `Ready` is on disk.
//! Each committed entry is handed out once, in order. This member's own vote and its own copy of an
//! entry count only after `advance`.

use super::event::Event;
use super::message::{Entry, EntryId, Message, Snapshot};
use super::progress::ProgressStatus;
use super::read_index::ReadState;
use super::storage::LogStorage;
use super::{Node, RaftError, Role};
use crate::meta::ConfState;
use crate::raftpb::HardState;

/// The leader and this member's role. Not stored on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SoftState {
    /// The leader; [`super::NOBODY`] if it is unknown.
    pub leader: u64,
    /// This member's role.
    pub role: Role,
}

/// The next work for the caller. The file's header has the order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ready {
    /// The soft state, if it changed.
    pub soft_state: Option<SoftState>,
    /// The hard state to persist, if it changed.
    pub hard_state: Option<HardState>,
    /// Reads that can be served after their index is applied.
    pub read_states: Vec<ReadState>,
    /// Entries to append to the log on disk. They replace all entries from the first index on.
    pub entries: Vec<Entry>,
    /// A snapshot that replaces the log and the state machine.
    pub snapshot: Option<Snapshot>,
    /// Committed entries to apply.
    pub committed: Vec<Entry>,
    /// Messages to send. A leader can send them before its own disk write.
    pub messages: Vec<Message>,
    /// Messages to send after all of this is on disk, also on a leader.
    pub answers: Vec<Message>,
    /// Whether the write needs a sync. It doesn't if only the commit index changed.
    pub must_sync: bool,
}

/// A node's state for status reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The member's id.
    pub id: u64,
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// Leader and role.
    pub soft_state: SoftState,
    /// Highest applied index.
    pub applied: u64,
    /// The target of a leadership transfer; 0 if there is none.
    pub transferee: u64,
    /// The members.
    pub conf_state: ConfState,
    /// On a leader: the replication progress of all members, including itself.
    pub progress: Vec<(u64, ProgressStatus)>,
}

/// The states in the last [`Ready`], and its unconfirmed work.
#[derive(Debug, Default)]
pub(super) struct Output {
    soft_state: Option<SoftState>,
    hard_state: HardState,
    pending_ready: Option<PendingReady>,
}

impl Output {
    /// Sets the hard state that is on disk. If it differs from the node's, the next [`Ready`]
    /// contains the node's.
    pub(super) fn set_stored_hard_state(&mut self, on_disk: HardState) {
        self.hard_state = on_disk;
    }
}

/// The work of a [`Ready`] that [`Node::advance`] has not confirmed yet.
#[derive(Debug)]
struct PendingReady {
    /// Messages to this member itself, to process after the state that they confirm is on disk.
    own_answers: Vec<Message>,
    /// The term at the time of the [`Ready`].
    term: u64,
    /// The last entry of the log, if entries are being persisted.
    persisted: Option<EntryId>,
    snapshot: Option<u64>,
    applied: Option<Applied>,
}

#[derive(Debug)]
struct Applied {
    index: u64,
    encoded_bytes: u64,
    payload_bytes: u64,
}

impl<S: LogStorage> Node<S> {
    /// Whether there is work for [`Node::ready`] to return.
    pub fn has_ready(&self) -> bool {
        self.output.soft_state != Some(self.soft_state())
            || self.output.hard_state != self.hard_state()
            || self.log.unstable.next_snapshot().is_some()
            || !self.log.unstable.next_entries().is_empty()
            || !self.messages.is_empty()
            || !self.answers.is_empty()
            || !self.reads.ready.is_empty()
            || self.log.has_to_apply()
    }

    /// Returns the next work. [`Node::advance`] must be called before the next call.
    ///
    /// # Errors
    /// [`RaftError::Corrupt`]: a committed entry is missing.
    pub fn ready(&mut self) -> Result<Ready, RaftError> {
        assert!(self.output.pending_ready.is_none(), "advance() must confirm the last Ready first");
        let (soft_state, hard_state) = (self.soft_state(), self.hard_state());
        let committed = self.log.to_apply()?;
        let entries = self.log.unstable.next_entries().to_vec();
        let snapshot = self.log.unstable.next_snapshot().cloned();
        let before = self.output.hard_state;
        let changes_vote = hard_state.term != before.term || hard_state.vote != before.vote;
        let must_sync = !entries.is_empty() || changes_vote;
        let own = self.config.id;
        let answers = std::mem::take(&mut self.answers).into_iter();
        let (own_answers, answers) = answers.partition(|message| message.to == own);

        self.log.unstable.accept();
        let is_persisting = !self.log.unstable.entries.is_empty();
        let applied = committed.last().map(|last| Applied {
            index: last.index,
            encoded_bytes: committed.iter().map(Entry::encoded_len).sum(),
            payload_bytes: committed.iter().map(|entry| entry.data.len() as u64).sum(),
        });
        if let Some(applied) = &applied {
            self.log.accept_applying(applied.index, applied.encoded_bytes);
        }
        self.unapplied.hand_out(&committed);
        self.output.pending_ready = Some(PendingReady {
            own_answers,
            term: self.term,
            persisted: is_persisting.then(|| self.log.last_id()),
            snapshot: snapshot.as_ref().map(|snapshot| snapshot.metadata.index),
            applied,
        });
        let ready = Ready {
            soft_state: (self.output.soft_state != Some(soft_state)).then_some(soft_state),
            hard_state: (before != hard_state).then_some(hard_state),
            read_states: std::mem::take(&mut self.reads.ready),
            entries,
            snapshot,
            committed,
            messages: std::mem::take(&mut self.messages),
            answers,
            must_sync,
        };
        self.record_output();
        Ok(ready)
    }

    /// Confirms the last [`Ready`]: it is on disk and in the storage, and its committed entries are
    /// applied or queued in order.
    ///
    /// # Errors
    /// [`RaftError::Corrupt`].
    pub fn advance(&mut self) -> Result<(), RaftError> {
        let Some(done) = self.output.pending_ready.take() else { return Ok(()) };
        for answer in done.own_answers {
            self.process(answer)?;
        }
        if let Some(last) = done.persisted {
            if done.term == self.term {
                self.log.unstable.stable_to(last);
            } else {
                // The entries may have been replaced. The next Ready confirms the log's end.
                let (term, own) = (done.term, self.term);
                self.events.push(Event::PersistedInEarlierTerm { term, own });
            }
        }
        if let Some(index) = done.snapshot {
            self.log.unstable.snapshot_stable(index);
            self.log.applied_to(index.max(self.log.applied()), 0);
        }
        if let Some(Applied { index, encoded_bytes, payload_bytes }) = done.applied {
            self.log.applied_to(index.max(self.log.applied()), encoded_bytes);
            self.reduce_uncommitted(payload_bytes);
        }
        Ok(())
    }

    /// The member's state for status reports.
    pub fn status(&self) -> Status {
        let is_leader = self.role == Role::Leader;
        let known = self.members.progress.iter().filter(|_| is_leader);
        Status {
            id: self.config.id,
            hard_state: self.hard_state(),
            soft_state: self.soft_state(),
            applied: self.log.applied(),
            transferee: self.transferee,
            conf_state: self.members.configuration.conf_state(),
            progress: known.map(|(id, progress)| (*id, progress.status())).collect(),
        }
    }

    /// Whether this member leads.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// The leader that would accept a proposal now. `None` if no leader is known, or while this
    /// member hands its leadership over.
    pub fn accepting_leader(&self) -> Option<u64> {
        (self.leader != super::NOBODY && self.transferee == super::NOBODY).then_some(self.leader)
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Saves the current states, so that the next [`Ready`] contains only changes.
    pub(super) fn record_output(&mut self) {
        self.output.soft_state = Some(self.soft_state());
        self.output.hard_state = self.hard_state();
    }

    /// Whether this member is the only voter, so that it commits without other members.
    pub fn is_sole_voter(&self) -> bool {
        self.members.is_singleton() && self.members.configuration.voters.contains(self.config.id)
    }

    fn soft_state(&self) -> SoftState {
        SoftState { leader: self.leader, role: self.role }
    }

    fn hard_state(&self) -> HardState {
        HardState { term: self.term, vote: self.vote, commit: self.log.committed }
    }
}
