//! What arrives from other members: messages go to the raft thread, a snapshot first to the disk.
//!
//! ```text
//! tmp-<random> ─ raft accepts it ─► <index>.snap.db, .snap, WAL ─ apply thread ─► db
//! ```
//!
//! Invariants:
//! - Raft sees a snapshot only after its database is durable and all of it could be read. So a
//!   transfer that is cut short or unreadable leaves the member as it was.
//! - A transfer never takes the disk's last free bytes, which the WAL needs.

use std::fs::{File, OpenOptions};
use std::io::{Error, ErrorKind, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::time::Instant;

use holdfast_core::disk::{FileSystem, free_bytes};
use holdfast_core::raft::Message;
use holdfast_core::raftpb::{RaftSnapshot, SnapshotMetadata};
use holdfast_core::snap::{SnapFiles, db_name};
use holdfast_core::v2store;
use holdfast_core::wal::{SnapshotRecord, WalMetadata};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::database::Database;
use super::raft_thread::Input;
use super::stored_state::{StoredState, open_database};
use crate::config::Config;
use crate::log::Logger;
use crate::metrics::{Histogram, Metrics};
use crate::peer::{Chunks, Recipient};

/// Each time this much has arrived, the disk begins to write it and its free space is checked.
const STEP_BYTES: usize = 16 << 20;

/// The engine's side of the transport.
pub(super) struct PeerInbox {
    pub(super) raft: Sender<Input>,
    pub(super) removed: watch::Sender<bool>,
    pub(super) config: Arc<Config>,
    pub(super) ids: WalMetadata,
    pub(super) snap_dir: PathBuf,
    pub(super) logger: Logger,
    pub(super) metrics: Metrics,
}

/// A snapshot from the leader, ready to be installed. Its file is deleted unless it is saved.
pub(crate) struct ReceivedSnapshot {
    pub(crate) metadata: SnapshotMetadata,
    pub(crate) database: Database,
    pub(crate) state: StoredState,
    file: TemporaryFile,
}

struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

impl ReceivedSnapshot {
    /// Gives the files the names that a restart looks for. Returns the record for the WAL.
    pub(crate) fn save(&self, files: &SnapFiles<FileSystem>) -> Result<SnapshotRecord> {
        let SnapshotMetadata { index, term, conf_state } = self.metadata.clone();
        self.database.move_to(&self.file.0.with_file_name(db_name(index))).map_err(Error::other)?;
        let data = v2store::encode_membership(&self.state.cluster.to_v2());
        files.save(&RaftSnapshot { data: &data, metadata: self.metadata.clone() })?;
        Ok(SnapshotRecord { index, term, conf_state: Some(conf_state) })
    }
}

// Sending to the raft thread fails only when the member stops.
impl Recipient for PeerInbox {
    fn message(&self, message: Message, room: OwnedSemaphorePermit) {
        let _ = self.raft.send(Input::Message(message, room));
    }

    fn snapshot(&self, message: Message, chunks: Chunks<'_>) -> Result<()> {
        let snapshot =
            message.snapshot.as_ref().ok_or_else(|| Error::other("the snapshot has no index"))?;
        let (metadata, began) = (snapshot.metadata.clone(), Instant::now());
        let members = v2store::decode(&snapshot.data).map_err(Error::other)?;
        let fields = [("snapshot-index", json!(metadata.index))];
        self.logger.info("receiving database snapshot", &fields);
        let random = getrandom::u64().map_err(|error| Error::other(error.to_string()))?;
        let file = TemporaryFile(self.snap_dir.join(format!("tmp-{random:016x}")));
        let syncs = self.metrics.histogram("etcd_snap_db_fsync_duration_seconds");
        let (database, state) = store(&file.0, chunks, &syncs, || {
            let (database, backend) = open_database(&self.config, &file.0)?;
            Ok((
                database,
                StoredState::load(&backend, &self.config, self.ids, Some(&members), &self.logger)?,
            ))
        })?;
        let (found, index) = (state.consistent_index, metadata.index);
        if found != index {
            return Err(Error::other(format!(
                "the database has index {found}, but its snapshot has index {index}"
            )));
        }
        if state.cluster.member(self.ids.node_id).is_none() {
            return Err(Error::other("the database is of a cluster without this member"));
        }
        self.metrics
            .histogram("etcd_snap_db_save_total_duration_seconds")
            .observe(began.elapsed().as_secs_f64());
        self.logger.info("received and saved database snapshot", &fields);
        let received = Box::new(ReceivedSnapshot { metadata, database, state, file });
        let _ = self.raft.send(Input::Snapshot(message, received));
        Ok(())
    }

    fn unreachable(&self, id: u64) {
        let _ = self.raft.send(Input::Unreachable(id));
    }

    fn snapshot_sent(&self, id: u64, succeeded: bool) {
        let _ = self.raft.send(Input::SnapshotSent(id, succeeded));
    }

    fn removed(&self) {
        self.removed.send_replace(true);
    }
}

/// Writes the chunks to a new file and calls `load`. Another thread syncs the file meanwhile, so
/// that network, disk and processor work at the same time.
fn store<T>(
    path: &Path,
    chunks: Chunks<'_>,
    syncs: &Histogram,
    load: impl FnOnce() -> std::result::Result<T, String>,
) -> Result<T> {
    let mut file: &File =
        &OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    std::thread::scope(|scope| {
        let (sync, asked) = mpsc::sync_channel(1);
        let syncing = scope.spawn(move || {
            asked.iter().try_for_each(|()| file.sync_data())?;
            let began = Instant::now();
            file.sync_all().inspect(|()| syncs.observe(began.elapsed().as_secs_f64()))
        });
        let mut unchecked = STEP_BYTES;
        for chunk in chunks {
            if unchecked >= STEP_BYTES {
                unchecked = 0;
                let _ = sync.try_send(());
                if free_bytes(path).is_some_and(|free| free < 2 * STEP_BYTES as u64) {
                    return Err(Error::new(
                        ErrorKind::StorageFull,
                        "the disk has no room for the leader's database",
                    ));
                }
            }
            let chunk = chunk?;
            file.write_all(&chunk)?;
            unchecked += chunk.len();
        }
        drop(sync);
        let loaded = load().map_err(Error::other)?;
        syncing.join().map_err(|_| Error::other("internal error: syncing panicked"))??;
        Ok(loaded)
    })
}
