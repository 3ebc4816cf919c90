//! Snapshots between members: sending the database, and installing the leader's.
//!
//! Invariants:
//! - A sent database holds exactly the entries up to the index in its message. It is read in the
//!   commit thread right after the commit of that entry; later entries are applied meanwhile.
//! - Nothing that was pending for the old database is written to the installed one.

use std::sync::{Arc, mpsc};

use holdfast_core::backend::BackendError;
use holdfast_core::raft::Snapshot;
use holdfast_core::raftpb::SnapshotMetadata;
use holdfast_core::v2store;
use serde_json::json;

use super::{ApplyEnd, ApplyState, ApplyThread, Step};
use crate::engine::commit_thread::CommitOrder;
use crate::engine::raft_thread::Input;
use crate::engine::receiving::ReceivedSnapshot;
use crate::locks::{read, write};

impl ApplyThread {
    /// Must be called when a layer was just frozen.
    pub(super) fn send_snapshots_after_commit(&mut self, state: &mut ApplyState) {
        let (index, term) = state.last;
        for mut message in state.to_send.drain(..) {
            if index < self.consistent_index {
                // The log is still being replayed; raft asks again.
                let _ = self.raft.send(Input::SnapshotSent(message.to, false));
                continue;
            }
            let cluster = read(&self.cluster);
            let data = v2store::encode_membership(&cluster.to_v2()).into();
            let metadata = SnapshotMetadata { conf_state: cluster.conf_state(), index, term };
            message.snapshot = Some(Box::new(Snapshot { data, metadata }));
            let (peers, database) = (self.peers.clone(), Arc::clone(&self.database));
            self.snapshots.after_commit(move || peers.send_snapshot(message, database.read()));
        }
    }

    /// Replaces records, leases, users, alarms and members. All of them were read beforehand, so
    /// readers wait only for the switch itself.
    pub(super) fn install(
        &mut self,
        received: ReceivedSnapshot,
        state: &mut ApplyState,
    ) -> Result<(), ApplyEnd> {
        let ReceivedSnapshot { metadata, database, state: new, .. } = received;
        let installing = self.metrics.gauge("etcd_server_snapshot_apply_in_progress_total");
        installing.set(1.0);
        let (done, drained) = mpsc::sync_channel(1);
        let _ = self.commits.send(CommitOrder::Drain(done));
        drained.recv().map_err(|_| BackendError::CommitFailed)?;
        self.database.replace(&database)?;
        let machine = &mut self.machine;
        // First the rights, so that no new record is read with rights that were withdrawn.
        {
            let mut auth = write(&machine.shared.auth);
            new.auth
                .logged_out_since(&auth)
                .iter()
                .for_each(|it| machine.authenticator.log_out(it));
            *auth = new.auth;
        }
        machine.store.replace(new.store, Box::new(database.base()))?;
        *write(&machine.shared.leases) = new.leases;
        *write(&machine.shared.alarms) = new.alarms;
        machine.request_metrics.set_key_count(new.keys);
        self.watching.store_replaced(machine.store.revision());
        self.peers.follow(&new.cluster);
        *write(&self.cluster) = new.cluster;

        (state.last, state.members) = ((metadata.index, metadata.term), Some(metadata.conf_state));
        state.physical.clear();
        match state.step {
            Step::UnderWay | Step::Obsolete => state.step = Step::Obsolete,
            Step::Idle | Step::Due(_) => self.start_step(state),
        }
        self.snapshots.installed(metadata.index);
        self.applied.advance_to(metadata.index);
        self.applied.skipped.notify_waiters();
        installing.set(0.0);
        self.logger.info("applied snapshot", &[("snapshot-index", json!(metadata.index))]);
        self.commit_now(state)
    }
}
