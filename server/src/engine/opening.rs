//! Opens the data directory and restores the state that the threads start from.
//!
//! Invariants:
//! - Nothing is served before everything is read.
//! - A directory that cannot be used is left unchanged.

use std::sync::{Arc, RwLock};

use holdfast_core::backend::Backend;
use holdfast_core::bootstrap::{self, MemberDirs, Started};
use holdfast_core::disk::FileSystem;
use holdfast_core::membership::{Cluster, Member};
use holdfast_core::mvcc::Store;
use holdfast_core::raft::{Config as RaftConfig, Entry, MemoryLog, Node, Snapshot, Start};
use holdfast_core::wal::{SyncObserver, Wal, WalOptions};
use serde_json::json;

use super::database::Database;
use super::joining::StartMode;
use super::machine::Shared;
use super::stored_state::{StoredState, explain, open_database, to_text};
use crate::config::Config;
use crate::log::Logger;

/// Entries that are on their way to one member, in bytes. They fit into its queue.
const MAX_INFLIGHT_BYTES: u64 = 16 << 20;

/// Why the member cannot start, as one sentence for the log.
pub(crate) type StartError = String;

/// The opened data directory and the restored state.
pub(crate) struct Opened {
    pub(crate) wal: Wal<FileSystem>,
    pub(crate) node: Node<MemoryLog>,
    pub(crate) database: Arc<Database>,
    pub(crate) store: Store,
    pub(crate) shared: Arc<Shared>,
    pub(crate) cluster: Arc<RwLock<Cluster>>,
    pub(crate) dirs: MemberDirs,
    /// The members that a peer named, if this one joins. Its log tells of them only later.
    pub(crate) named_members: Vec<Member>,
    /// The number of live keys.
    pub(crate) keys: i64,
    pub(crate) consistent_index: u64,
    pub(crate) snapshot_index: u64,
    pub(crate) term: u64,
    pub(crate) committed: u64,
}

/// Opens the data directory, or creates a new one.
pub(crate) fn open(
    config: &Config,
    mode: StartMode,
    logger: &Logger,
    observer: Box<dyn SyncObserver>,
    seed: u64,
) -> Result<Opened, StartError> {
    let dirs = MemberDirs::new(&config.data_dir, config.wal_dir.as_deref());
    let named_members =
        if let StartMode::Join(_, members) = &mode { members.clone() } else { Vec::new() };
    let started = start(config, mode, &dirs, logger, observer)?;
    let (database, backend) = open_database(config, &dirs.db())?;
    defragment(config, &database, &backend, logger)?;
    let ids = started.wal.metadata();
    let state = StoredState::load(&backend, config, ids, started.replayed.as_ref(), logger)?;
    let shared = Shared {
        leases: RwLock::new(state.leases),
        auth: RwLock::new(state.auth),
        alarms: RwLock::new(state.alarms),
    };
    Ok(Opened {
        node: node(config, &started, ids.node_id, seed)?,
        database: Arc::new(database),
        store: state.store,
        shared: Arc::new(shared),
        cluster: Arc::new(RwLock::new(state.cluster)),
        dirs,
        named_members,
        keys: state.keys,
        consistent_index: state.consistent_index,
        snapshot_index: started.snapshot.index,
        term: started.hard_state.term,
        committed: started.hard_state.commit,
        wal: started.wal,
    })
}

/// Defragments at start if at least `--bootstrap-defrag-threshold-megabytes` can be freed.
fn defragment(
    config: &Config,
    database: &Database,
    backend: &Backend,
    logger: &Logger,
) -> Result<(), StartError> {
    let least_bytes = config.bootstrap_defrag_threshold_megabytes.saturating_mul(1 << 20);
    if least_bytes == 0 {
        return Ok(());
    }
    let stats = database.stats();
    if stats.size_bytes.saturating_sub(stats.in_use_bytes()) < least_bytes {
        logger.info(
            "Skipping defragmentation",
            &[
                ("current-db-size-bytes", json!(stats.size_bytes)),
                ("current-db-size-in-use-bytes", json!(stats.in_use_bytes())),
                ("experimental-bootstrap-defrag-threshold-bytes", json!(least_bytes)),
            ],
        );
        return Ok(());
    }
    match database.defragment(backend) {
        Ok(sizes) => logger.info(
            "defragmented the database at start",
            &[
                ("size-before-bytes", json!(sizes.before.size_bytes)),
                ("size-bytes", json!(sizes.after.size_bytes)),
            ],
        ),
        Err(error) if error.is_final() => return Err(error.to_string()),
        Err(error) => {
            logger.warn("failed to defragment", &[("error", json!(error.to_string()))]);
        }
    }
    Ok(())
}

fn start(
    config: &Config,
    mode: StartMode,
    dirs: &MemberDirs,
    logger: &Logger,
    observer: Box<dyn SyncObserver>,
) -> Result<Started<FileSystem>, StartError> {
    let options = WalOptions { no_sync: config.unsafe_no_fsync, ..WalOptions::default() };
    let started = match mode {
        StartMode::Found(founding) => {
            bootstrap::found(FileSystem, dirs, &founding, options, observer)
        }
        StartMode::Join(ids, _) => bootstrap::join(FileSystem, dirs, ids, options, observer),
        StartMode::Restart(plan) => bootstrap::restart(FileSystem, dirs, plan, options, observer),
    };
    let started = started.map_err(explain)?;
    if let Some(repair) = &started.repaired {
        logger.warn(
            "removed an incomplete record from the end of the WAL",
            &[
                ("segment", json!(repair.segment.display().to_string())),
                ("copy", json!(repair.copy.display().to_string())),
                ("offset", json!(repair.offset)),
            ],
        );
    }
    Ok(started)
}

fn node(
    config: &Config,
    started: &Started<FileSystem>,
    id: u64,
    seed: u64,
) -> Result<Node<MemoryLog>, StartError> {
    let snapshot = Snapshot { metadata: started.snapshot.clone(), ..Snapshot::default() };
    let mut log = MemoryLog::new(snapshot);
    let entries: Vec<Entry> = started
        .entries
        .iter()
        .map(|entry| Entry {
            kind: entry.kind,
            term: entry.term,
            index: entry.index,
            data: entry.data.clone(),
        })
        .collect();
    log.append(&entries).map_err(to_text)?;
    let start = Start {
        hard_state: started.hard_state,
        conf_state: started.snapshot.conf_state.clone(),
        applied: 0,
    };
    let mut raft = RaftConfig::etcd(id, config.election_ticks(), seed);
    (raft.pre_vote, raft.step_down_on_removal) = (config.pre_vote, true);
    raft.inflight.bytes = Some(MAX_INFLIGHT_BYTES);
    Node::new(raft, log, &start).map_err(to_text)
}
