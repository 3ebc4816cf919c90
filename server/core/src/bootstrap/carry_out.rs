//! Carries out a plan: creates or opens directories, WAL and snapshots, and installs a received
//! database.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{DatabaseStep, MemberDirs, RestartPlan, SurveyError, read_cluster_buckets};
use crate::membership::{Founding, Member};
use crate::raftpb::{ConfChange, ConfChangeKind, EntryKind, HardState, SnapshotMetadata};
use crate::rebuilt::FOUNDING_TERM;
use crate::snap::SnapFiles;
use crate::v2store::{self, V2Membership, V2StoreError};
use crate::wal::{LogContents, LogDisk, LogEntry, LogStart, Repair, SyncObserver, Wal, WalOptions};
use crate::wal::{WalMetadata, WalOpenError, WalWriteError};
use crate::wire::WireError;

/// The state with which the server starts.
#[derive(Debug)]
pub struct Started<D: LogDisk> {
    /// The WAL, open and locked.
    pub wal: Wal<D>,
    /// The snapshot that raft starts from.
    pub snapshot: SnapshotMetadata,
    /// The entries after the snapshot. Those above `hard_state.commit` may still be replaced.
    pub entries: Vec<LogEntry>,
    /// The last hard state.
    pub hard_state: HardState,
    /// The members at the snapshot, for [`crate::membership::Cluster::load`]; `None` without a
    /// snapshot.
    pub replayed: Option<V2Membership>,
    /// A torn tail that was cut off the WAL.
    pub repaired: Option<Repair>,
    /// Temporary files of earlier runs that were removed.
    pub cleaned: Vec<String>,
}

/// Why a plan could not be carried out.
#[derive(Debug, thiserror::Error)]
pub enum CarryOutError {
    /// The disk failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Disk {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// The WAL can't be written.
    #[error(transparent)]
    Write(#[from] WalWriteError),
    /// The WAL can't be opened.
    #[error(transparent)]
    Open(#[from] WalOpenError),
    /// The .snap file's content is not a v2 store.
    #[error("failed to recover from snapshot: {0}")]
    V2Store(#[from] V2StoreError),
    /// The database that came with a snapshot can't be read.
    #[error(transparent)]
    Database(#[from] SurveyError),
    /// The database doesn't belong to the snapshot that it came with.
    #[error(
        "the database {} has index {found}, but it came with the snapshot at index {index}",
        path.display()
    )]
    OtherDatabase {
        /// The file.
        path: PathBuf,
        /// Its consistent index.
        found: u64,
        /// The snapshot's index.
        index: u64,
    },
    /// The database has applied entries that are missing from the WAL. New entries would get the
    /// same indexes, and the database would skip them as already applied.
    #[error(
        "the database has applied entry {applied}, but the WAL ends at entry {last}: the end of \
         the WAL is lost; restore this member from its peers or from a backup"
    )]
    LogBehind {
        /// The database's consistent index.
        applied: u64,
        /// The log's last index.
        last: u64,
    },
    /// A membership change in the WAL can't be parsed.
    #[error("cannot parse the membership change in entry {index} of the WAL: {source}")]
    ConfChange {
        /// The entry.
        index: u64,
        /// What is wrong.
        source: WireError,
    },
}

/// Founds a cluster: creates a WAL whose first entries add the founders, committed in term 1.
///
/// # Errors
/// [`CarryOutError`].
pub fn found<D: LogDisk>(
    disk: D,
    dirs: &MemberDirs,
    founding: &Founding,
    options: WalOptions,
    observer: Box<dyn SyncObserver>,
) -> Result<Started<D>, CarryOutError> {
    let entries: Vec<LogEntry> = (1..)
        .zip(founding.members())
        .map(|(index, member)| {
            let context = member.to_json();
            conf_entry(index, FOUNDING_TERM, ConfChangeKind::AddNode, member.id, context)
        })
        .collect();
    let commit = entries.len() as u64;
    let first = LogContents {
        metadata: WalMetadata { node_id: founding.local().id, cluster_id: founding.cluster_id() },
        hard_state: HardState { term: FOUNDING_TERM, vote: 0, commit },
        entries,
        repaired: None,
    };
    create(disk, dirs, first, options, observer)
}

/// Joins a cluster as the member that was added to it: creates an empty WAL.
///
/// # Errors
/// [`CarryOutError`].
pub fn join<D: LogDisk>(
    disk: D,
    dirs: &MemberDirs,
    metadata: WalMetadata,
    options: WalOptions,
    observer: Box<dyn SyncObserver>,
) -> Result<Started<D>, CarryOutError> {
    create(disk, dirs, metadata.into(), options, observer)
}

fn create<D: LogDisk>(
    disk: D,
    dirs: &MemberDirs,
    first: LogContents,
    options: WalOptions,
    observer: Box<dyn SyncObserver>,
) -> Result<Started<D>, CarryOutError> {
    let cleaned = make_dirs(&disk, dirs)?;
    let wal = Wal::create(disk, dirs.wal(), first.clone(), options, observer)?;
    Ok(Started {
        wal,
        snapshot: SnapshotMetadata::default(),
        entries: first.entries,
        hard_state: first.hard_state,
        replayed: None,
        repaired: None,
        cleaned,
    })
}

/// Restarts from the existing files.
///
/// # Errors
/// [`CarryOutError`].
pub fn restart<D: LogDisk>(
    disk: D,
    dirs: &MemberDirs,
    plan: RestartPlan,
    options: WalOptions,
    observer: Box<dyn SyncObserver>,
) -> Result<Started<D>, CarryOutError> {
    let cleaned = make_dirs(&disk, dirs)?;
    let snap_dir = dirs.snap();
    let files = SnapFiles::new(disk.clone(), &snap_dir);
    for name in &plan.set_aside {
        files.set_aside(name).map_err(failed("set aside", &snap_dir.join(name)))?;
    }
    let replayed = plan.snapshot.as_ref().map(|it| v2store::decode(&it.data)).transpose()?;
    let snapshot = plan.snapshot.map(|snapshot| snapshot.metadata).unwrap_or_default();
    if let DatabaseStep::TakeReceived(path) = &plan.database {
        take_received(&disk, dirs, path, snapshot.index)?;
    }
    let start = LogStart { index: snapshot.index, term: snapshot.term };
    let (mut wal, mut contents) = Wal::open(disk, dirs.wal(), start, options, observer)?;
    check_log_reaches(plan.consistent_index, wal.last_index())?;
    if plan.force_new_cluster {
        let state = &mut contents.hard_state;
        state.commit = state.commit.max(plan.consistent_index);
        let removals = remove_other_members(
            &snapshot,
            &mut contents.entries,
            *state,
            contents.metadata.node_id,
        )?;
        state.commit += removals.len() as u64;
        wal.append(removals.iter().map(LogEntry::borrow), Some(*state), true)?;
        contents.entries.extend(removals);
    }
    Ok(Started {
        wal,
        snapshot,
        entries: contents.entries,
        hard_state: contents.hard_state,
        replayed,
        repaired: contents.repaired,
        cleaned,
    })
}

pub(super) fn check_log_reaches(applied: u64, last: u64) -> Result<(), CarryOutError> {
    if applied > last { Err(CarryOutError::LogBehind { applied, last }) } else { Ok(()) }
}

/// Drops uncommitted entries and returns new entries that remove all other members. If the local
/// member is not in the cluster, the first entry adds it, so the cluster is never empty.
fn remove_other_members(
    snapshot: &SnapshotMetadata,
    entries: &mut Vec<LogEntry>,
    state: HardState,
    local: u64,
) -> Result<Vec<LogEntry>, CarryOutError> {
    entries.retain(|entry| entry.index <= state.commit);
    let mut ids: BTreeSet<u64> = snapshot.conf_state.voters.iter().copied().collect();
    ids.extend(&snapshot.conf_state.learners);
    for entry in entries.iter().filter(|entry| entry.kind == EntryKind::ConfChange) {
        let index = entry.index;
        let change = ConfChange::decode(&entry.data)
            .map_err(|source| CarryOutError::ConfChange { index, source })?;
        match change.kind {
            ConfChangeKind::AddNode | ConfChangeKind::AddLearner => ids.insert(change.node_id),
            ConfChangeKind::RemoveNode => ids.remove(&change.node_id),
            ConfChangeKind::UpdateNode => false,
        };
    }
    let mut changes = Vec::new();
    if !ids.remove(&local) {
        let peer_urls = vec!["http://localhost:2380".to_owned()];
        let member = Member { id: local, peer_urls, ..Member::default() };
        changes.push((ConfChangeKind::AddNode, local, member.to_json()));
    }
    changes.extend(ids.into_iter().map(|id| (ConfChangeKind::RemoveNode, id, Vec::new())));
    let entries = (state.commit + 1..).zip(changes);
    let entry = |(index, (kind, id, context))| conf_entry(index, state.term, kind, id, context);
    Ok(entries.map(entry).collect())
}

fn conf_entry(
    index: u64,
    term: u64,
    kind: ConfChangeKind,
    node_id: u64,
    context: Vec<u8>,
) -> LogEntry {
    let data = Bytes::from(ConfChange { id: 0, kind, node_id, context }.to_bytes());
    LogEntry { kind: EntryKind::ConfChange, term, index, data }
}

/// Replaces the member's database with the one that came with a snapshot. Both must have the same
/// index.
fn take_received<D: LogDisk>(
    disk: &D,
    dirs: &MemberDirs,
    received: &Path,
    index: u64,
) -> Result<(), CarryOutError> {
    let found = read_cluster_buckets(received)?.consistent_index;
    if found != index {
        return Err(CarryOutError::OtherDatabase { path: received.to_owned(), found, index });
    }
    let (db, dir) = (dirs.db(), dirs.snap());
    disk.rename(received, &db).map_err(failed("replace the database", &db))?;
    disk.sync_dir(&dir).map_err(failed("sync the directory", &dir))
}

/// Creates missing directories and removes temporary files of earlier runs.
fn make_dirs<D: LogDisk>(disk: &D, dirs: &MemberDirs) -> Result<Vec<String>, CarryOutError> {
    let snap = dirs.snap();
    for dir in [&*snap, dirs.wal().parent().unwrap_or(&snap)] {
        make_dir(disk, dir).map_err(failed("create the directory", dir))?;
    }
    let files = SnapFiles::new(disk.clone(), &snap);
    files.clean().map_err(failed("remove temporary files in", &snap))
}

/// Creates a directory and its missing parents, and syncs them.
fn make_dir<D: LogDisk>(disk: &D, dir: &Path) -> io::Result<()> {
    match disk.names(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => return other.map(|_| ()),
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    if parent != dir {
        make_dir(disk, parent)?;
    }
    disk.create_dir(dir)?;
    disk.sync_dir(parent)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CarryOutError {
    let path = path.to_owned();
    move |source| CarryOutError::Disk { action, path, source }
}
