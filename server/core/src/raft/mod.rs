//! Raft: one member's share in replicating a log. It uses no clock, no disk and no network.
//!
//! A [`Node`] receives ticks, messages of other members, proposals, reads, and reports about sent
//! snapshots and unreachable members. It returns its work as a [`Ready`]: the caller persists
//! entries, sends messages, applies committed entries, and then calls [`Node::advance`].
//!
//! | file | content, with the section of the paper or thesis |
//! |---|---|
//! | `step.rs` | which role processes which message |
//! | `proposal.rs` | proposals |
//! | `election.rs` | leader election (5.2, 5.4.1), pre-vote and check-quorum (thesis 6.2, 9.6) |
//! | `replication.rs` | log replication and commitment (5.3, 5.4.2), snapshots (7) |
//! | `progress.rs`, `log.rs`, `unstable.rs`, `storage.rs` | `nextIndex`, `matchIndex`; the log |
//! | `read_index.rs` | reads without a log entry (8; thesis 6.4) |
//! | `transfer.rs` | leadership transfer (thesis 3.10) |
//! | `membership.rs`, `conf_change.rs`, `quorum.rs` | members (6; thesis 4), majorities |
//! | `stream.rs`, `coalesce.rs` | messages as bytes between members; merging them |
//! | `ready.rs` | persisting before answering (5.1: state on stable storage) |
//!
//! Members that run upstream's raft can be in the same group: terms, votes and messages have the
//! same meaning. Tests run upstream's own test files (`tests/raft`) and a simulator that checks the
//! five safety properties of the paper.
//!
//! Not implemented, because etcd's server never uses it: changing several members at once (V2),
//! asynchronous storage, forgetting the leader.

mod coalesce;
mod conf_change;
mod config;
mod election;
mod event;
mod log;
pub mod membership;
mod message;
pub mod progress;
mod proposal;
pub mod quorum;
mod read_index;
mod ready;
mod replication;
mod step;
mod storage;
pub mod stream;
mod transfer;
mod unstable;

use std::collections::BTreeMap;

pub use coalesce::coalesce;
pub use config::{Config, ReadMode, Start, StartError};
pub use event::{ConfChangeRefusal, Event, Events, LogPosition, VoteDecision, VoteRequest};
pub use message::{
    CAMPAIGN_TRANSFER, DecodeError, Entry, EntryId, Message, MessageKind, NOBODY, Snapshot,
};
pub use read_index::ReadState;
pub use ready::{Ready, SoftState, Status};
pub use storage::{LogStorage, MemoryLog, StorageError};

use crate::raftpb::HardState;
use log::Log;
use membership::Members;

/// A member's role in its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Accepts entries from the leader.
    Follower,
    /// Requests votes.
    Candidate,
    /// Appends entries, sends them and commits them.
    Leader,
    /// Asks whether it would win an election, before it starts one.
    PreCandidate,
}

/// Why a message or proposal was not accepted. The member must stop only for
/// [`RaftError::Corrupt`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RaftError {
    /// There is no leader, a leadership transfer is in progress, or too many bytes are uncommitted.
    /// Try again later.
    #[error("raft proposal dropped")]
    ProposalDropped,
    /// A message of a kind that members never send to each other.
    #[error("raft: cannot step raft local message")]
    LocalMessage,
    /// An answer from an unknown member.
    #[error("raft: cannot step as peer not found")]
    UnknownPeer,
    /// A message that no correct member sends. It was dropped.
    #[error("raft message {kind:?} from {from:x} is malformed: {problem}")]
    Malformed {
        /// Its kind.
        kind: MessageKind,
        /// Its sender.
        from: u64,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// This member's log contradicts the group's. The member must stop.
    #[error(transparent)]
    Corrupt(#[from] Corruption),
}

/// How a member's log contradicts the group's. Continuing would lose acknowledged entries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    /// The leader's commit index is above this member's last entry, although the member has had
    /// these entries.
    #[error(
        "index {commit} is committed, but the log ends at {last}: the log was corrupted, truncated \
         or lost; remove the member and add it again"
    )]
    CommitBeyondLog {
        /// The commit index.
        commit: u64,
        /// The last index of the log.
        last: u64,
    },
    /// An entry from the leader differs from a committed entry.
    #[error(
        "the leader's entry {index} conflicts with a committed entry (commit index {committed}): \
         this member's log has a different history; remove the member and add it again"
    )]
    CommittedChanged {
        /// The entry.
        index: u64,
        /// This member's commit index.
        committed: u64,
    },
    /// A committed entry can't be read.
    #[error("cannot read the committed entry {index}: {reason}")]
    CommittedMissing {
        /// The entry.
        index: u64,
        /// The storage's error.
        reason: StorageError,
    },
}

/// The raft state of one member.
#[derive(Debug)]
pub struct Node<S> {
    config: Config,
    role: Role,
    term: u64,
    vote: u64,
    leader: u64,
    log: Log<S>,
    members: Members,
    votes: BTreeMap<u64, bool>,

    election_elapsed: u32,
    heartbeat_elapsed: u32,
    /// Ticks without a leader until a campaign. Chosen at random with each change of role.
    election_timeout: u32,
    /// State of the random number generator.
    random_state: u64,

    /// A leader accepts no membership change before this index is applied.
    pending_conf_index: u64,
    unapplied: conf_change::Unapplied,
    uncommitted_bytes: u64,
    /// The target of a leadership transfer.
    transferee: u64,
    reads: read_index::Reads,

    messages: Vec<Message>,
    /// Messages that must not be sent before the state that they confirm is on disk.
    answers: Vec<Message>,
    events: Events,
    output: ready::Output,
}

impl<S: LogStorage> Node<S> {
    /// Creates a follower with the state from before its last stop.
    ///
    /// # Errors
    /// Invalid settings, or a start that contradicts the log.
    pub fn new(config: Config, storage: S, start: &Start) -> Result<Self, StartError> {
        config.validate()?;
        let mut log = Log::new(storage, config.max_applying_bytes);
        let (first, last) = (log.first_index(), log.last_id());
        let members = Members::restore(config.inflight, &start.conf_state, last.index);
        let members = members
            .map_err(|source| StartError::Members { state: start.conf_state.clone(), source })?;
        let HardState { term, vote, commit } = start.hard_state;
        if start.hard_state != HardState::default() {
            if commit < log.committed || commit > last.index {
                return Err(StartError::Commit { commit, first, last: last.index });
            }
            log.committed = commit;
        }
        let applied = start.applied;
        let is_ahead = applied > log.committed;
        if applied > 0 {
            if applied < log.applied() || applied > last.index {
                return Err(StartError::Applied { applied, first, last: last.index });
            }
            // An applied entry is committed, even if the stored commit index is lower.
            log.committed = log.committed.max(applied);
            log.applied_to(applied, 0);
        }
        let random_state = config.seed ^ config.id.rotate_left(32);
        let mut node = Node {
            role: Role::Follower,
            term,
            vote,
            leader: NOBODY,
            log,
            members,
            votes: BTreeMap::new(),
            election_elapsed: 0,
            heartbeat_elapsed: 0,
            election_timeout: 0,
            random_state,
            pending_conf_index: 0,
            unapplied: conf_change::Unapplied::default(),
            uncommitted_bytes: 0,
            transferee: NOBODY,
            reads: read_index::Reads::default(),
            messages: Vec::new(),
            answers: Vec::new(),
            events: Events::default(),
            output: ready::Output::default(),
            config,
        };
        node.record_start(last);
        if is_ahead {
            // The next Ready then contains the commit index, to be stored.
            node.output.set_stored_hard_state(start.hard_state);
        }
        Ok(node)
    }

    /// Advances the time by one tick, the unit of election timeouts, heartbeats and leases.
    pub fn tick(&mut self) {
        match self.role {
            Role::Leader => self.tick_leader(),
            _ => self.tick_election(),
        }
    }

    /// Reports that a member could not be reached, so messages to it may be lost.
    pub fn report_unreachable(&mut self, id: u64) {
        let Some(progress) = self.reported_progress(id) else { return };
        if progress.mode == progress::Mode::Replicate {
            progress.probe();
        }
        let progress = progress.status();
        self.events.push(Event::MemberUnreachable { of: id, progress });
    }

    /// Reports whether a snapshot reached a member. Required for every [`MessageKind::Snapshot`]:
    /// without it nothing is sent to the member until it sends an answer.
    pub fn report_snapshot(&mut self, id: u64, succeeded: bool) {
        let Some(progress) = self.reported_progress(id) else { return };
        if matches!(progress.mode, progress::Mode::Snapshot { .. }) {
            progress.snapshot_ended(succeeded);
            let progress = progress.status();
            self.events.push(Event::SnapshotReported { of: id, succeeded, progress });
        }
    }

    /// Index of the last entry, on disk or not.
    pub fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    /// Term of the entry at `index`, on disk or not. `None` if it is compacted or doesn't exist
    /// yet.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.log.term(index).ok()
    }

    /// The storage with the persisted part of the log.
    pub fn storage(&self) -> &S {
        &self.log.storage
    }

    /// The storage, for appending the entries of a [`Ready`] before [`Node::advance`], and for
    /// compaction.
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.log.storage
    }

    /// The events since the last call, and the number of events that were dropped.
    pub fn take_events(&mut self) -> (Vec<Event>, u64) {
        self.events.take()
    }

    /// Checks the invariants, which hold after every call. For tests and simulations.
    pub fn check_invariants(&self) {
        self.members.check_invariants();
        let position = self.log.position();
        assert!(position.applied <= position.applying && position.applying <= position.committed);
        assert!(position.committed <= self.log.last_index(), "committed entries are in the log");
        assert!(self.role != Role::Leader || self.leader == self.config.id);
        for progress in self.members.progress.values() {
            assert!(progress.matched < progress.next, "matching entries are not sent again");
        }
    }

    /// Adds a message to the next [`Ready`]. Messages that confirm stored state go to `answers`,
    /// which are sent only after that state is on disk.
    fn send(&mut self, mut message: Message) {
        use MessageKind::{
            AppendAnswer, PreVote, PreVoteAnswer, Propose, ReadIndex, Vote, VoteAnswer,
        };
        if message.from == NOBODY {
            message.from = self.config.id;
        }
        match message.kind {
            Vote | VoteAnswer | PreVote | PreVoteAnswer => {
                assert!(message.term != 0, "a vote request and its answer have a term");
            }
            // The leader sets the term of proposals and reads.
            Propose | ReadIndex => message.term = 0,
            _ => message.term = self.term,
        }
        if matches!(message.kind, AppendAnswer | VoteAnswer | PreVoteAnswer) {
            self.answers.push(message);
        } else {
            assert!(message.to != self.config.id, "a member sends only answers to itself");
            self.messages.push(message);
        }
    }

    /// All other members, in order.
    fn others(&self) -> Vec<u64> {
        let own = self.config.id;
        self.members.progress.keys().copied().filter(|id| *id != own).collect()
    }

    /// As leader, the progress of the member that a report is about.
    fn reported_progress(&mut self, id: u64) -> Option<&mut progress::Progress> {
        let progress = self.members.progress.get_mut(&id);
        if self.role != Role::Leader {
            return None;
        }
        if progress.is_none() {
            self.events.push(Event::UnknownMember { from: id });
        }
        progress
    }
}
