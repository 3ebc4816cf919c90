//! Term, leader and commit index of the raft thread, for other threads to read.
//!
//! Invariants:
//! - Reading costs one atomic load.
//! - Subscribers are notified of every change of the leader.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_core::raft::NOBODY;
use tokio::sync::watch;

/// A view of the raft thread's state.
#[derive(Debug)]
pub(crate) struct RaftView {
    term: AtomicU64,
    committed: AtomicU64,
    /// The term in which this member leads; 0 if it does not.
    leading_term: AtomicU64,
    serves_reads_locally: AtomicBool,
    leader: watch::Sender<u64>,
    changes: AtomicU64,
    has_lost_entries: AtomicBool,
}

impl RaftView {
    /// For a member that starts.
    pub(crate) fn new(term: u64, committed: u64) -> RaftView {
        RaftView {
            term: AtomicU64::new(term),
            committed: AtomicU64::new(committed),
            leading_term: AtomicU64::new(0),
            serves_reads_locally: AtomicBool::new(false),
            leader: watch::Sender::new(NOBODY),
            changes: AtomicU64::new(0),
            has_lost_entries: AtomicBool::new(false),
        }
    }

    /// Whether a leader has shown that the log lacks entries which it once had.
    pub(crate) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries.load(Ordering::Acquire)
    }

    pub(crate) fn set_lost_entries(&self) {
        self.has_lost_entries.store(true, Ordering::Release);
    }

    /// The member's term.
    pub(crate) fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// Index of the last entry known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Acquire)
    }

    /// The leader's id, or [`NOBODY`] if none is known.
    pub(crate) fn leader(&self) -> u64 {
        *self.leader.borrow()
    }

    /// Whether this member leads.
    pub(crate) fn leads(&self) -> bool {
        self.leading_term().is_some()
    }

    /// The term in which this member leads, if it does.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        Some(self.leading_term.load(Ordering::Acquire)).filter(|term| *term != 0)
    }

    /// The commit index for a linearizable read, if no other member has to confirm it: this member
    /// leads, is the only voter, and has committed an entry in its term.
    pub(crate) fn local_read_index(&self) -> Option<u64> {
        // The order matters: everything acknowledged before the first load is included in the
        // second.
        self.serves_reads_locally.load(Ordering::Acquire).then(|| self.committed())
    }

    /// Number of leader changes seen.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Subscribes to changes of the leader.
    pub(crate) fn watch_leader(&self) -> watch::Receiver<u64> {
        self.leader.subscribe()
    }

    pub(super) fn set_term(&self, term: u64) {
        self.term.store(term, Ordering::Relaxed);
    }

    pub(super) fn set_committed(&self, index: u64) {
        self.committed.fetch_max(index, Ordering::AcqRel);
    }

    /// Must be called with `false` before any message leaves that gives another member a vote.
    pub(super) fn set_serves_reads_locally(&self, alone: bool) {
        self.serves_reads_locally.store(alone, Ordering::Release);
    }

    pub(super) fn set_leader(&self, leader: u64, leading_term: Option<u64>) {
        if leading_term.is_none() {
            self.set_serves_reads_locally(false);
        }
        self.leading_term.store(leading_term.unwrap_or(0), Ordering::Release);
        self.leader.send_if_modified(|known| {
            let is_news = *known != leader;
            if is_news && leader != NOBODY {
                self.changes.fetch_add(1, Ordering::Relaxed);
            }
            *known = leader;
            is_news
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_serves_reads_locally() {
        let view = RaftView::new(1, 5);
        assert_eq!(view.local_read_index(), None);
        view.set_leader(1, Some(1));
        assert_eq!(view.local_read_index(), None, "nothing is committed in its term yet");
        view.set_serves_reads_locally(true);
        view.set_committed(7);
        assert_eq!(view.local_read_index(), Some(7));
        view.set_committed(6);
        assert_eq!(
            (view.committed(), view.local_read_index()),
            (7, Some(7)),
            "the commit index only grows"
        );
        view.set_leader(2, None);
        assert_eq!(view.local_read_index(), None);
    }
}
