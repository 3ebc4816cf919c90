//! A simulated member: its disk, and while it is running its node.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_core::meta::ConfState;
use holdfast_core::raft::{Config, Entry, LogStorage, MemoryLog, Node, Ready, Snapshot, Start};
use holdfast_core::raftpb::{ConfChange, EntryKind, HardState, SnapshotMetadata};

use crate::random::fold;

/// The content of a disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk {
    pub(crate) hard_state: HardState,
    pub(crate) log: MemoryLog,
}

/// The state machine: a hash over all applied entries, and the members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) index: u64,
    pub(crate) hash: u64,
    pub(crate) conf_state: ConfState,
}

/// See the file's header.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) node: Option<Node<MemoryLog>>,
    /// The written content, which survives a crash of the process.
    pub(crate) written: Disk,
    /// The synced content, which survives a power failure.
    pub(crate) synced: Disk,
    pub(crate) state: State,
    /// The stored state, which survives a stop.
    pub(crate) stored_state: State,
    /// Committed entries that were handed out and are not applied yet.
    pub(crate) unapplied: VecDeque<Entry>,
    /// Whether it has applied its own removal.
    pub(crate) is_removed: bool,
    /// Its clock runs this many times slower.
    pub(crate) slowness: usize,
    /// Its leadership at the last check: the term, and the index and term of its last entry.
    pub(crate) leadership: Option<(u64, u64, u64)>,
}

impl Member {
    /// A new member. With voters in `first` it is a founding member.
    pub(crate) fn new(id: u64, first: &ConfState) -> Self {
        let mut snapshot = Snapshot::default();
        let mut state = State::default();
        if !first.voters.is_empty() {
            snapshot.metadata.conf_state = first.clone();
            (snapshot.metadata.index, snapshot.metadata.term) = (1, 1);
            state = State { index: 1, hash: 0, conf_state: first.clone() };
            snapshot.data = Bytes::copy_from_slice(&0u64.to_le_bytes());
        }
        let disk = Disk { hard_state: HardState::default(), log: MemoryLog::new(snapshot) };
        Member {
            id,
            node: None,
            written: disk.clone(),
            synced: disk,
            state: state.clone(),
            stored_state: state,
            unapplied: VecDeque::new(),
            is_removed: false,
            slowness: 1,
            leadership: None,
        }
    }

    pub(crate) fn start(&mut self, config: Config) {
        assert!(self.node.is_none() && !self.is_removed);
        self.written = self.synced.clone();
        self.state = self.stored_state.clone();
        let start = Start {
            hard_state: self.synced.hard_state,
            conf_state: self.state.conf_state.clone(),
            applied: self.state.index,
        };
        let node = Node::new(config, self.synced.log.clone(), &start);
        self.node = Some(node.unwrap_or_else(|error| panic!("{} cannot start: {error}", self.id)));
        self.leadership = None;
    }

    /// Stops the member. With `loses`, unsynced data is lost.
    pub(crate) fn stop(&mut self, loses: bool) {
        self.node = None;
        self.unapplied.clear();
        if !loses {
            self.synced = self.written.clone();
        }
    }

    /// Stores the content of a `Ready`.
    pub(crate) fn persist(&mut self, ready: &Ready, stores_votes: bool) {
        let disk = &mut self.written;
        if let Some(snapshot) = &ready.snapshot {
            disk.log.apply_snapshot(snapshot.clone()).unwrap();
            // A restart uses the state in the snapshot.
            let hash = u64::from_le_bytes(snapshot.data[..].try_into().unwrap());
            let metadata = &snapshot.metadata;
            let conf_state = metadata.conf_state.clone();
            self.stored_state = State { index: metadata.index, hash, conf_state };
        }
        disk.log.append(&ready.entries).unwrap();
        if let Some(hard_state) = ready.hard_state {
            disk.hard_state = hard_state;
            if !stores_votes {
                disk.hard_state.vote = 0;
            }
        }
        if ready.must_sync || ready.snapshot.is_some() {
            self.synced = self.written.clone();
        }
    }

    /// Applies an entry. Returns the membership change, if it is one.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Option<ConfChange> {
        assert_eq!(entry.index, self.state.index + 1, "{} applies in order", self.id);
        self.state.index = entry.index;
        self.state.hash =
            entry.data.iter().fold(self.state.hash, |hash, byte| fold(hash, u64::from(*byte)));
        self.state.hash = fold(self.state.hash, entry.term);
        if entry.kind != EntryKind::ConfChange {
            return None;
        }
        let change = ConfChange::decode(&entry.data).unwrap();
        let node = self.node.as_mut().unwrap();
        // A change that isn't allowed has no effect.
        let after = node.apply_conf_change(&change);
        let after = after.unwrap_or_else(|_| node.status().conf_state);
        let conf = &after;
        let was_in = self.state.conf_state.voters.contains(&self.id)
            || self.state.conf_state.learners.contains(&self.id);
        let is_in = conf.voters.contains(&self.id) || conf.learners.contains(&self.id);
        self.is_removed |= was_in && !is_in;
        self.state.conf_state = after;
        Some(change)
    }

    /// The snapshot for a member that needs compacted entries. As in etcd's server, it contains the
    /// applied state, not the storage's snapshot.
    pub(crate) fn snapshot(&self) -> Snapshot {
        let State { index, hash, conf_state } = &self.state;
        let term = self.node.as_ref().unwrap().term_at(*index).unwrap();
        let metadata = SnapshotMetadata { conf_state: conf_state.clone(), index: *index, term };
        Snapshot { data: Bytes::copy_from_slice(&hash.to_le_bytes()), metadata }
    }

    /// Saves a snapshot at the applied index and compacts the log up to `keep` entries before it.
    pub(crate) fn compact(&mut self, keep: u64) {
        self.stored_state = self.state.clone();
        let State { index, hash, conf_state } = &self.state;
        let data = Bytes::copy_from_slice(&hash.to_le_bytes());
        let node = self.node.as_mut().unwrap();
        for log in [node.storage_mut(), &mut self.written.log] {
            if log.create_snapshot(*index, conf_state.clone(), data.clone()).is_ok() {
                let to = index.saturating_sub(keep);
                if to >= log.first_index() {
                    log.compact(to).unwrap();
                }
            }
        }
        // The WAL syncs a snapshot record together with all records before it.
        self.synced = self.written.clone();
    }
}
