//! Proposals between the inbox and the raft node. They wait here while no leader would take them:
//! during an election or a leadership transfer, or while the leader can't be reached.
//!
//! Invariants:
//! - A proposal that had to wait is dropped if its caller has given up meanwhile.
//! - A proposal is given to the node at most once. If it is lost after that, its caller times out,
//!   because it is unknown whether a leader received it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_core::raft::{MemoryLog, Message, Node};
use holdfast_core::raftpb::ConfChange;

use super::{RaftEnd, only_fatal};

/// Payload that may wait, with [`OVERHEAD_BYTES`] for each proposal. The oldest go first.
const MAX_WAITING_BYTES: usize = 64 << 20;
const OVERHEAD_BYTES: usize = 1 << 10;
/// No further entry is added to a forwarded message of this size.
const BATCH_BYTES: usize = 1 << 20;
/// How long another member's proposal waits. The deadline of its caller is not known here.
const FORWARDED_PATIENCE: Duration = Duration::from_secs(1);

/// A request of this member.
pub(crate) struct Proposal {
    /// The id under which its caller waits.
    pub(crate) id: u64,
    pub(crate) content: Content,
}

/// What is proposed.
pub(crate) enum Content {
    /// An encoded request.
    Request(Bytes),
    /// An encoded request that is valid only while this member leads in this term.
    AsLeader(Bytes, u64),
    /// A membership change.
    Members(ConfChange),
}

enum Waiting {
    Own(Proposal),
    /// With the time when it is dropped.
    Forwarded(Message, Instant),
}

impl Waiting {
    fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Waiting::Own(proposal) => match &proposal.content {
                    Content::Request(data) | Content::AsLeader(data, _) => data.len(),
                    Content::Members(change) => change.context.len(),
                },
                Waiting::Forwarded(message, _) => message.payload_bytes(),
            }
    }
}

/// See the file's header.
#[derive(Default)]
pub(super) struct Proposals {
    queue: VecDeque<Waiting>,
    size_bytes: usize,
    have_waited: bool,
}

impl Proposals {
    pub(super) fn add(&mut self, proposal: Proposal) {
        self.push(Waiting::Own(proposal));
    }

    pub(super) fn add_forwarded(&mut self, message: Message, now: Instant) {
        self.push(Waiting::Forwarded(message, now + FORWARDED_PATIENCE));
    }

    fn push(&mut self, waiting: Waiting) {
        self.size_bytes += waiting.size_bytes();
        self.queue.push_back(waiting);
    }

    /// Keeps the proposals for later, as far as there is room.
    pub(super) fn hold(&mut self) {
        self.have_waited = true;
        while self.size_bytes > MAX_WAITING_BYTES
            && let Some(oldest) = self.queue.pop_front()
        {
            self.size_bytes -= oldest.size_bytes();
        }
    }

    /// Drops the proposals that nobody waits for any more.
    pub(super) fn drop_abandoned(&mut self, now: Instant, is_awaited: impl Fn(u64) -> bool) {
        if !self.have_waited {
            return;
        }
        self.queue.retain(|waiting| match waiting {
            Waiting::Own(proposal) => is_awaited(proposal.id),
            Waiting::Forwarded(_, until) => now < *until,
        });
        self.size_bytes = self.queue.iter().map(Waiting::size_bytes).sum();
    }

    /// Gives all proposals to the node, this member's own in as few messages as possible.
    pub(super) fn submit(
        &mut self,
        node: &mut Node<MemoryLog>,
        is_awaited: impl Fn(u64) -> bool,
    ) -> Result<(), RaftEnd> {
        self.drop_abandoned(Instant::now(), is_awaited);
        (self.size_bytes, self.have_waited) = (0, false);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for waiting in self.queue.drain(..) {
            match waiting {
                Waiting::Forwarded(message, _) => only_fatal(node.step(message))?,
                Waiting::Own(proposal) => match proposal.content {
                    Content::Members(change) => only_fatal(node.propose_conf_change(&change))?,
                    Content::AsLeader(_, term) if !node.is_leader() || node.term() != term => {}
                    Content::Request(data) | Content::AsLeader(data, _) => {
                        bytes += data.len();
                        batch.push(data);
                    }
                },
            }
            if bytes >= BATCH_BYTES {
                bytes = 0;
                only_fatal(node.propose_all(batch.drain(..)))?;
            }
        }
        only_fatal(node.propose_all(batch))
    }
}
