//! Decides from the flags and the data directory how a server starts, and prepares the directory.
//!
//! There are three steps. [`survey`] reads the directory and changes nothing. [`decide`] is a pure
//! function from the flags and these facts to a [`Plan`] with reasons, or to an error, with
//! upstream's text if there is one. [`found`], [`join`] and [`restart`] carry out the plan and
//! return the state with which raft and the apply thread start. [`inspect`] makes the same checks
//! for `recover` and `salvage`, without starting.
//!
//! | WAL exists | `--initial-cluster-state` | plan |
//! |---|---|---|
//! | yes | ignored | restart: newest .snap that the WAL records, the WAL after it, the database |
//! | no | new | found: ids from URLs and token, a WAL with one entry for each founder |
//! | no | existing | join: ask the peers for ids, then create an empty WAL |
//!
//! Invariants: the WAL contains at least all entries that the database has applied. The database is
//! not older than the snapshot after which the WAL is read (consistent index ≥ snapshot index), or
//! it is replaced by the database that came with this snapshot. If the WAL is lost but the database
//! was in use, no new cluster is founded: the database would skip the new entries as already
//! applied.

mod carry_out;
mod decide;
mod inspect;
mod survey;

use std::path::{Path, PathBuf};

pub use carry_out::{CarryOutError, Started, found, join, restart};
pub use decide::{BootstrapError, check_not_bootstrapped, decide, match_existing};
pub use inspect::{Obstacle, inspect};
pub use survey::{DatabaseFacts, Facts, LogFacts, SurveyError, read_cluster_buckets, survey};

use crate::membership::Founding;
use crate::snap::LoadedSnap;
use crate::versions::EtcdVersion;

/// `--initial-cluster-state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialState {
    /// This start founds the cluster.
    New,
    /// The cluster exists, and this member was added to it.
    Existing,
}

/// The flags that the decision depends on.
#[derive(Debug, Clone)]
pub struct Flags {
    /// `--name`.
    pub name: String,
    /// `--initial-cluster`.
    pub initial_cluster: String,
    /// `--initial-advertise-peer-urls`.
    pub advertise_peer_urls: Vec<String>,
    /// `--initial-cluster-state`.
    pub initial_state: InitialState,
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--force-new-cluster`: removes all other members, after a cluster has lost its quorum.
    pub force_new_cluster: bool,
    /// This server's version.
    pub server_version: EtcdVersion,
}

/// The directories of a member's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDirs {
    data_dir: PathBuf,
    member: PathBuf,
    wal_dir: PathBuf,
}

/// How to start, with the reasons.
#[derive(Debug)]
pub struct Plan {
    /// The kind of start.
    pub action: Action,
    /// The reasons and other findings, as messages for the server's log.
    pub reasons: Vec<String>,
}

/// The kind of start.
#[derive(Debug)]
pub enum Action {
    /// Found a cluster. If there are other founders, first ask them whether the cluster exists
    /// already; see [`check_not_bootstrapped`].
    Found(Founding),
    /// Ask one of these peers for the cluster's members, see [`match_existing`], then [`join`].
    Join {
        /// The cluster as the flags describe it. The ids in it are not those of the real cluster.
        wanted: Founding,
        /// The peer URLs of the other members.
        ask: Vec<String>,
    },
    /// Continue with the existing files.
    Restart(RestartPlan),
}

/// How a member restarts.
#[derive(Debug)]
pub struct RestartPlan {
    /// The snapshot to start from; `None`: read the WAL from its start.
    pub snapshot: Option<LoadedSnap>,
    /// How to get the database.
    pub database: DatabaseStep,
    /// Damaged .snap files, which are renamed.
    pub set_aside: Vec<String>,
    /// Whether to remove all other members.
    pub force_new_cluster: bool,
    /// The consistent index of the database after this step; 0 for a new one.
    pub consistent_index: u64,
}

/// How a restart gets its database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseStep {
    /// Use the existing one.
    Keep,
    /// Replace it with the database that came with the snapshot.
    TakeReceived(PathBuf),
    /// Create one, because there is none. The WAL contains all entries.
    Create,
}

impl MemberDirs {
    /// The default directories, or with another one for the WAL (`--wal-dir`).
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let wal_dir = wal_dir.map_or_else(|| crate::datadir::wal_dir(data_dir), Path::to_owned);
        MemberDirs { data_dir: data_dir.to_owned(), member: data_dir.join("member"), wal_dir }
    }

    /// The same from the folder `member`, which a copy may have under another name.
    pub fn of_member(member: &Path, wal_dir: Option<&Path>) -> Self {
        let wal_dir = wal_dir.map_or_else(|| member.join("wal"), Path::to_owned);
        MemberDirs { data_dir: member.join(".."), member: member.to_owned(), wal_dir }
    }

    /// `--data-dir`.
    pub fn data(&self) -> &Path {
        &self.data_dir
    }

    /// `<data-dir>/member`.
    pub fn member(&self) -> PathBuf {
        self.member.clone()
    }

    /// The directory of the .snap files and the database.
    pub fn snap(&self) -> PathBuf {
        self.member.join("snap")
    }

    /// The directory of the WAL.
    pub fn wal(&self) -> &Path {
        &self.wal_dir
    }

    /// The path of the database.
    pub fn db(&self) -> PathBuf {
        self.snap().join("db")
    }
}

#[cfg(test)]
mod tests;
