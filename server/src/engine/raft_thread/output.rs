//! Carries out the raft node's output, in the order that `raft_thread.rs` shows.

use holdfast_core::ids::hex;
use holdfast_core::raft::{Entry, Message, MessageKind, NOBODY, Ready, Role, Snapshot, coalesce};
use serde_json::json;

use super::{Committed, LoopState, RaftEnd, RaftThread};
use crate::engine::apply_thread::Work;
use crate::engine::receiving::ReceivedSnapshot;

impl RaftThread {
    pub(super) fn process_output(&mut self, state: &mut LoopState) -> Result<(), RaftEnd> {
        while self.node.has_ready() {
            let ready = self.node.ready()?;
            self.process_ready(ready, state)?;
            self.node.advance()?;
            // The member may have become the leader, or a batch of reads may have ended.
            self.propose_waiting(state)?;
            self.request_read_index(state, false);
        }
        Ok(())
    }

    fn process_ready(&mut self, mut ready: Ready, state: &mut LoopState) -> Result<(), RaftEnd> {
        // Nothing may be said in a term that a crash could make this member forget.
        let is_term_durable = self.node.term() == self.view.term();
        self.update_view(&ready, state);
        if is_term_durable {
            self.send(std::mem::take(&mut ready.messages), state);
        }
        for read in ready.read_states {
            let Ok(context) = <[u8; 8]>::try_from(&read.context[..]) else { continue };
            for reader in state.reads.confirmed(u64::from_be_bytes(context)) {
                let _ = reader.send(read.index);
            }
        }
        let received = ready.snapshot.map(|it| self.save_received(it, state)).transpose()?;
        if received.is_none() {
            // The database must never be ahead of the WAL.
            let unwritten = ready.entries.first().map_or(u64::MAX, |entry| entry.index);
            let later = ready
                .committed
                .split_off(ready.committed.partition_point(|it| it.index < unwritten));
            self.send_committed(std::mem::replace(&mut ready.committed, later), state);
        }
        if !ready.entries.is_empty() || ready.hard_state.is_some() {
            let entries = ready.entries.iter().map(Entry::as_record);
            self.wal.append(entries, ready.hard_state, ready.must_sync || received.is_some())?;
            if let Some(order) = self.wal.spare_task() {
                self.background.prepare(order);
            }
        }
        self.node.storage_mut().append(&ready.entries)?;
        if let Some(received) = received {
            self.wal.release_to(received.metadata.index);
            let _ = self.apply.send(Work::Install(received));
        }
        ready.messages.extend(ready.answers);
        self.send(ready.messages, state);
        self.send_committed(ready.committed, state);
        Ok(())
    }

    /// Runs before messages leave, so that no other member learns a commit index before the view.
    fn update_view(&mut self, ready: &Ready, state: &mut LoopState) {
        let term = self.node.term();
        if let Some(soft) = ready.soft_state {
            if soft.leader != self.view.leader() {
                let (text, id) = match soft.leader {
                    NOBODY => ("lost leader", self.view.leader()),
                    id => ("elected leader", id),
                };
                self.logger.info(text, &[("leader-id", json!(hex(id))), ("term", json!(term))]);
            }
            self.view.set_leader(soft.leader, (soft.role == Role::Leader).then_some(term));
            self.request_read_index(state, true);
        }
        if let Some(hard_state) = &ready.hard_state {
            self.view.set_term(term);
            self.view.set_committed(hard_state.commit);
        }
    }

    fn send(&mut self, messages: Vec<Message>, state: &mut LoopState) {
        for message in coalesce(messages) {
            let to = message.to;
            if let Some(snapshot) = &message.snapshot
                && message.kind == MessageKind::Snapshot
            {
                state.retention.snapshot_began(to, snapshot.metadata.index);
                let _ = self.apply.send(Work::SendSnapshot(message));
            } else if !self.peers.send(message) {
                self.node.report_unreachable(to);
            }
        }
    }

    /// Stores the leader's snapshot. It counts once the hard state with its index is durable; from
    /// then on a restart installs its database if the apply thread has not.
    fn save_received(
        &mut self,
        snapshot: Snapshot,
        state: &mut LoopState,
    ) -> Result<Box<ReceivedSnapshot>, RaftEnd> {
        let received = state
            .received
            .take()
            .ok_or_else(|| std::io::Error::other("it came without a database"))?;
        self.wal.save_snapshot(&received.save(&self.snaps)?)?;
        state.received_index = snapshot.metadata.index;
        self.node.storage_mut().apply_snapshot(snapshot)?;
        Ok(received)
    }

    fn send_committed(&mut self, committed: Committed, state: &mut LoopState) {
        let Some(last) = committed.last() else { return };
        self.view.set_committed(last.index);
        if self.node.is_leader() && last.term != state.committed_term {
            state.committed_term = last.term;
            self.request_read_index(state, true);
        }
        self.update_local_reads(state);
        // Sending fails only when the member stops.
        let _ = self.apply.send(Work::Committed(committed));
    }
}
