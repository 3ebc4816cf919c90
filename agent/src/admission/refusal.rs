//! Why a cluster is not the vault's, and what a person can do about it.

use crate::etcd::failures::RUNBOOK;
use holdfast_restore::text::count;

const UNRELATED: &str = "this is not the cluster in the vault";
const IF_UNRELATED: &str = "nothing was stored. If the cluster has lost its data, run `holdfast \
     recover`. Otherwise correct etcd.endpoints or vault.clusterId, make a vault for it with \
     `holdfast vault init`, or begin its history in this vault with `holdfast backup --take-over`";

/// Why a cluster is not the vault's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The cluster has other data than the vault, for this reason.
    #[error("{UNRELATED}: {0}; {IF_UNRELATED}")]
    Unrelated(String),
    /// The cluster's majority may run on old disks. Holds the ids of the voters that do not answer.
    #[error("{UNRELATED}: the majority may have lost writes (see {RUNBOOK}); {IF_UNRELATED}")]
    Majority(Vec<u64>),
    /// The cluster has begun anew, without the data that the vault has.
    #[error(
        "{UNRELATED}: {}, and snapshot {number} has {}{}; nothing was stored. Bring the data back \
         with `holdfast recover`. If this is intended, run `holdfast backup --take-over`",
        begun_anew(*.keys),
        count(*.stored_keys, "key"),
        .log_end.map(|end| format!(" and a log up to revision {end}")).unwrap_or_default()
    )]
    Empty {
        /// The number of keys in the cluster.
        keys: u64,
        /// The number of the vault's newest snapshot.
        number: u64,
        /// The number of keys in the vault's newest snapshot.
        stored_keys: u64,
        /// The last revision of the log, if the log goes beyond the newest snapshot.
        log_end: Option<i64>,
    },
    /// The cluster that the vault belongs to still runs and writes to it.
    #[error(
        "another cluster still writes the vault's history ({sign}), and this one differs from it: \
         {reason}; nothing was stored. If this is a rehearsal or an old node, stop its agent or \
         give it another vault. To back up this cluster instead, run `holdfast backup --take-over`"
    )]
    StillWritten {
        /// The last sign of life of the cluster that writes to the vault.
        sign: String,
        /// How the two clusters differ.
        reason: String,
        /// Whether both clusters have the same history so far.
        is_twin: bool,
    },
    /// A cluster of `holdfast run` has claimed the vault, under this installation's name.
    #[error(
        "the vault belongs to another cluster, of the installation {0:?}; nothing was stored. Give \
         this cluster another vault. To back it up here instead, run `holdfast backup --take-over`"
    )]
    Claimed(String),
}

impl Refusal {
    /// Whether the cluster may be the vault's own and have lost data. All agents obey such a
    /// refusal.
    pub(crate) fn is_for_loss(&self) -> bool {
        matches!(self, Refusal::Unrelated(_) | Refusal::Majority(_) | Refusal::Empty { .. })
    }
}

fn begun_anew(keys: u64) -> String {
    match keys {
        0 => "etcd is empty".to_owned(),
        _ => format!(
            "etcd has begun anew: it has {}, only its first records can be the vault's",
            count(keys, "key")
        ),
    }
}
