//! A leader's replication progress for one member.
//!
//! | mode | what is sent |
//! |---|---|
//! | probe | one append, then nothing until the member answers it or a heartbeat |
//! | replicate | appends without waiting for answers, within the limits for unanswered ones |
//! | snapshot | nothing until the snapshot was installed or has failed |
//!
//! Invariants: `matched < next`, and the entries between them are sent but unanswered. In mode
//! snapshot, `next` is the snapshot's index + 1.

use std::collections::VecDeque;

/// How a leader sends to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Searches for the last index at which both logs are equal.
    Probe,
    /// Sends entries continuously.
    Replicate,
    /// Waits for a snapshot to be installed.
    Snapshot {
        /// The snapshot's index; 0 after it has failed.
        index: u64,
    },
}

/// Limits for unanswered appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InflightLimits {
    /// The number of messages.
    pub messages: usize,
    /// Payload in bytes. The message that reaches the limit is still sent. `None` for no limit.
    pub bytes: Option<u64>,
}

/// The unanswered appends, each with its last index and its payload in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inflights {
    limits: InflightLimits,
    sent: VecDeque<(u64, u64)>,
    bytes: u64,
}

/// The replication progress of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Highest index up to which its log is known to equal the leader's.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
    /// The replication mode.
    pub mode: Mode,
    /// Whether it has sent a message since the last quorum check.
    pub recent_active: bool,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Whether no append is sent before the next answer.
    flow_paused: bool,
    /// The highest commit index that was sent to it.
    sent_commit: u64,
    /// The unanswered appends.
    inflights: Inflights,
}

/// The part of a [`Progress`] for status reports and events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProgressStatus {
    /// Highest index up to which its log is known to equal the leader's.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
    /// The replication mode.
    pub mode: Mode,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Whether sending to it is paused.
    pub is_paused: bool,
    /// Whether it has sent a message since the last quorum check.
    pub recent_active: bool,
    /// The number of unanswered appends.
    pub inflight: usize,
    /// Whether the limit for unanswered appends is reached.
    pub inflight_full: bool,
}

impl Inflights {
    /// No unanswered appends.
    pub fn new(limits: InflightLimits) -> Self {
        Inflights { limits, sent: VecDeque::new(), bytes: 0 }
    }

    /// The number of unanswered appends.
    pub fn count(&self) -> usize {
        self.sent.len()
    }

    /// Whether a limit is reached.
    pub fn is_full(&self) -> bool {
        self.sent.len() >= self.limits.messages
            || self.limits.bytes.is_some_and(|limit| self.bytes >= limit)
    }

    /// Adds an append whose last entry is `index`, which is higher than all before.
    pub fn add(&mut self, index: u64, bytes: u64) {
        assert!(!self.is_full(), "unanswered appends stay within their limits");
        assert!(
            self.sent.back().is_none_or(|(last, _)| *last < index),
            "appends are sent in order"
        );
        self.sent.push_back((index, bytes));
        self.bytes += bytes;
    }

    /// Removes the appends up to `index`, which the member has answered.
    pub fn free_to(&mut self, index: u64) {
        while let Some((last, bytes)) = self.sent.front().copied()
            && last <= index
        {
            self.sent.pop_front();
            self.bytes -= bytes;
        }
    }

    fn clear(&mut self) {
        self.sent.clear();
        self.bytes = 0;
    }
}

impl Progress {
    /// The progress of a member whose log is unknown. Probing starts at `next`.
    pub fn new(next: u64, is_learner: bool, limits: InflightLimits) -> Self {
        Progress {
            matched: 0,
            next,
            mode: Mode::Probe,
            recent_active: false,
            is_learner,
            flow_paused: false,
            sent_commit: 0,
            inflights: Inflights::new(limits),
        }
    }

    /// The progress for status reports and events.
    pub fn status(&self) -> ProgressStatus {
        ProgressStatus {
            matched: self.matched,
            next: self.next,
            mode: self.mode,
            is_learner: self.is_learner,
            is_paused: self.is_paused(),
            recent_active: self.recent_active,
            inflight: self.inflights.count(),
            inflight_full: self.inflights.is_full(),
        }
    }

    /// Whether sending is paused.
    pub fn is_paused(&self) -> bool {
        self.flow_paused || matches!(self.mode, Mode::Snapshot { .. })
    }

    /// Whether an append can contain entries. Otherwise it contains only the commit index.
    pub(crate) fn takes_entries(&self) -> bool {
        self.mode != Mode::Replicate || !self.inflights.is_full()
    }

    /// Changes to mode probe. After a sent snapshot, probing starts after its index.
    pub fn probe(&mut self) {
        let behind_snapshot = match self.mode {
            Mode::Snapshot { index } => index + 1,
            Mode::Probe | Mode::Replicate => 0,
        };
        self.enter(Mode::Probe);
        self.next = behind_snapshot.max(self.matched + 1);
        self.lower_sent_commit();
    }

    /// Changes to mode replicate and continues after the last matching index.
    pub fn replicate(&mut self) {
        self.enter(Mode::Replicate);
        self.next = self.matched + 1;
    }

    /// Records that a snapshot was sent.
    pub fn send_snapshot(&mut self, index: u64) {
        self.enter(Mode::Snapshot { index });
        self.next = index + 1;
        self.sent_commit = index;
    }

    /// Records whether the snapshot reached the member. Nothing is sent until the member's next
    /// answer.
    pub fn snapshot_ended(&mut self, succeeded: bool) {
        if !succeeded {
            // Otherwise probing would start after the snapshot, which the member doesn't have.
            self.mode = Mode::Snapshot { index: 0 };
        }
        self.probe();
        self.flow_paused = true;
    }

    /// Records that an append with these entries and this commit index was sent.
    pub fn sent(&mut self, entries: u64, bytes: u64, commit: u64) {
        match self.mode {
            Mode::Replicate => {
                if entries > 0 {
                    self.next += entries;
                    self.inflights.add(self.next - 1, bytes);
                }
                // After the append that reaches the limit, or an empty one beyond it, wait for an
                // answer.
                self.flow_paused = self.inflights.is_full();
            }
            Mode::Probe => self.flow_paused |= entries > 0,
            Mode::Snapshot { .. } => unreachable!("no append is sent during a snapshot"),
        }
        self.sent_commit = commit;
    }

    /// Records that a heartbeat with this commit index was sent.
    pub(crate) fn sent_commit(&mut self, commit: u64) {
        self.sent_commit = commit;
    }

    /// Whether the member may not know this commit index yet.
    pub(crate) fn commit_is_new(&self, commit: u64) -> bool {
        commit > self.sent_commit && self.sent_commit < self.next - 1
    }

    /// Permits one append again, because the member has answered a heartbeat.
    pub fn resume(&mut self) {
        self.flow_paused = false;
    }

    /// Records that the member's log matches up to `index`. `false` if that was already known.
    pub fn acknowledge(&mut self, index: u64) -> bool {
        if index <= self.matched {
            return false;
        }
        self.matched = index;
        self.next = self.next.max(index + 1);
        self.flow_paused = false;
        true
    }

    /// Removes the unanswered appends up to `index`.
    pub fn free_to(&mut self, index: u64) {
        self.inflights.free_to(index);
    }

    /// Processes the refusal of an append after the index `rejected`. `hint` is the highest index
    /// that can match. `false` if the refusal is outdated.
    pub fn refused(&mut self, rejected: u64, hint: u64) -> bool {
        if self.mode == Mode::Replicate {
            if rejected <= self.matched {
                return false;
            }
            self.next = self.matched + 1;
        } else {
            // A probe is always at `next - 1`, so a refusal of another index is outdated.
            if self.next - 1 != rejected {
                return false;
            }
            self.next = rejected.min(hint.saturating_add(1)).max(self.matched + 1);
            self.flow_paused = false;
        }
        self.lower_sent_commit();
        true
    }

    fn enter(&mut self, mode: Mode) {
        self.mode = mode;
        self.flow_paused = false;
        self.inflights.clear();
    }

    fn lower_sent_commit(&mut self) {
        self.sent_commit = self.sent_commit.min(self.next - 1);
    }
}
