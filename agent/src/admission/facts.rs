//! What an admission depends on.

use super::{Admission, Rule};
use crate::report::state::{AgentState, ClusterMark};
use holdfast_policies::history::{Evidence, Relation};
use holdfast_restore::recover::leader::Occupied;
use holdfast_vault::Vault;
use holdfast_vault::proto::{self, CatalogueEntry, Commit};

/// What is known so far.
pub(crate) struct Facts<'a> {
    pub(crate) state: &'a AgentState,
    pub(crate) head: Commit,
    /// The vault's newest snapshot.
    pub(crate) newest: Option<CatalogueEntry>,
    /// Whether the head is that of a fallback chain.
    pub(crate) is_fallback: bool,
    pub(crate) agent: Agent,
    pub(crate) answers: Answers,
}

/// The situation of the agent that takes a backup.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Agent {
    /// `--take-over`.
    pub(crate) takes_over: bool,
    /// `reclaim` has asked for the backup.
    pub(crate) is_for_reclaim: bool,
    /// It is the agent of a member of `holdfast run`.
    pub(crate) is_in_appliance: bool,
    /// Its configuration has a revision log.
    pub(crate) has_log: bool,
    /// It neither writes that log nor stands by.
    pub(crate) is_undecided: bool,
    /// Its log suspects a writer in another cluster.
    pub(crate) has_rival: bool,
    /// Its log has found that the cluster does not continue the vault's timeline.
    pub(crate) has_left_timeline: bool,
    /// The vault's newest snapshot is as recent as its schedule demands.
    pub(crate) is_on_schedule: bool,
}

/// A snapshot that is to be stored.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Source {
    /// It is a member's database, and not made from the log.
    pub(crate) is_whole: bool,
    pub(crate) is_linearizable: bool,
    /// An earlier backup has taken it, and left it in the spool.
    pub(crate) has_waited: bool,
    pub(crate) key_count: u64,
    pub(crate) compact_revision: i64,
    /// It has more revisions than raft entries, so its cluster was given its data.
    pub(crate) has_given_data: bool,
    /// Holdfast has made its cluster.
    pub(crate) is_restored: bool,
    /// The commit and the time at which `restore` has read its source.
    pub(crate) moment: Option<(u64, i64)>,
    /// That source is this vault.
    pub(crate) is_of_vault: bool,
    /// See [`holdfast_core::meta::Restored::lost_after_ms`].
    pub(crate) lost_after_ms: Option<i64>,
}

/// The cluster that wants to write.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub(crate) id: u64,
    /// With the vault's timeline.
    pub(crate) mark: ClusterMark,
}

/// How the members compare.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Members {
    pub(crate) has_outvoted: bool,
    /// An outvoted member may have revisions that the majority lacks.
    pub(crate) may_be_ahead: bool,
    /// The others differ, and have no majority.
    pub(crate) is_undecided: bool,
    /// A vote has found the snapshot's member in the majority.
    pub(crate) has_source_in_majority: bool,
    /// The voters that do not answer, or why no voter is known.
    pub(crate) silent: Result<Vec<u64>, String>,
}

/// Whether a member has restarted since a snapshot. Without that, no old disk can have come into
/// the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restart {
    /// The same process, under the same leader, has given both snapshots.
    Excluded,
    /// That member and a majority have run all the time.
    OfMinority,
    /// Neither a term nor a start time suggests one, but start times are missing or close.
    Unknown,
    Likely,
    /// All have restarted without a higher term, which only old disks allow.
    OnOldDisks,
}

/// How a cluster's keys compare with their last versions in the vault, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OldKeys {
    Continues,
    Differs(String),
    /// Deletions explain it as well as a rollback does.
    Lacks(String),
    Unreadable(String),
}

/// A living writer of the log that does not renew the lease in this cluster, with its sign of life.
#[derive(Debug, Clone)]
pub(crate) enum Twin {
    /// It is in another cluster, which may run on a copy of a member's disk.
    Certain(String),
    /// It may be in this cluster too, which grants no lease during NOSPACE.
    Possible(String),
}

/// Declares a variant that asks for each fact, a field for its answer, and a method that gives the
/// answer or asks.
macro_rules! questions {
    ($(
        $(#[$doc:meta])* $kind:ident as $wrap:ident {
            $($(#[$about:meta])* $variant:ident => $name:ident: $answer:ty,)*
        }
    )*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            pub(crate) enum $kind { $($(#[$about])* $variant,)* }
        )*

        /// `None`: it has not been asked.
        #[derive(Debug, Clone, Default)]
        pub(crate) struct Answers { $($(pub(crate) $name: Option<$answer>,)*)* }

        impl Facts<'_> {
            $($(pub(super) fn $name(&self) -> Rule<&$answer> {
                self.answers.$name.as_ref().ok_or(Admission::$wrap($kind::$variant))
            })*)*
        }
    };
}

questions! {
    /// `log/rival.rs` answers these.
    Question as Ask {
        /// The newest readable snapshot of the vault's timeline; empty if there is none.
        Stored => stored: proto::Facts,
        /// Whether an agent renews the log's lease in this cluster, or why etcd does not tell.
        Lease => lease: Result<bool, String>,
        /// The log's writer, if it lives and is not known to be in this cluster.
        Twin => twin_sign: Option<Twin>,
        /// A sign that the log goes on.
        Writer => writer_sign: Option<String>,
        /// Whether etcd has the alarm NOSPACE; `None`: it does not answer.
        Full => is_full: Option<bool>,
        /// Whether another agent has written the log, and has seen none of the members' processes.
        Processes => has_unknown_processes: bool,
        /// Whether any agent has refused this cluster as one that has lost data.
        Refusals => is_refused_by_any: bool,
    }
    /// `snapshot/admission.rs` answers these.
    Examination as Examine {
        Cluster => cluster: Cluster,
        /// Whether the member of `holdfast run` fails to compare its start with the vault.
        Start => is_start_unchecked: bool,
        /// How the vault has lost the end of its log.
        EndOfLog => loss_of_log: Option<String>,
        /// The revision of the vault's newest state, with the log, if the cluster has compacted it.
        CompactedEnd => compacted_end: Option<i64>,
        /// As they were when the backup began.
        Members => members: Members,
        /// The same after a vote.
        Vote => vote: Members,
        /// Whether the snapshot's member has a lower revision than the vault.
        Behind => is_behind: bool,
        Restart => restart: Restart,
        OldKeys => old_keys: OldKeys,
        /// A sample of the vault's newest state beside the cluster, and whether that has Kubernetes
        /// objects, whose UIDs nobody writes a second time.
        Sample => sample: (Evidence, bool),
        /// How a cluster that differs relates to all that the vault holds, and why.
        Relation => relation: (Relation, String),
        /// What serves at the stored members' addresses, except at those of this cluster.
        OldMembers => old_members: Vec<Occupied>,
    }
}

impl<'a> Facts<'a> {
    /// What needs no request.
    pub(crate) fn new(vault: &Vault, state: &'a AgentState) -> Facts<'a> {
        let (head, newest) = (vault.head().clone(), vault.chain().catalogue().latest().cloned());
        let (is_fallback, (agent, answers)) = (vault.fallback_of().is_some(), Default::default());
        Facts { state, head, newest, is_fallback, agent, answers }
    }

    /// Without one, only the cluster's id and members may be known.
    pub(super) fn has_readable_snapshot(&self) -> Rule<bool> {
        Ok(self.stored()?.revision != 0)
    }

    /// Whether the vault's timeline is known to be of a cluster with this one's id.
    pub(super) fn has_stored_id(&self) -> Rule<bool> {
        Ok(self.cluster()?.id == self.stored()?.etcd_cluster_id)
    }

    /// Whether it is known to be of another id. That alone begins a timeline.
    pub(super) fn has_other_id(&self) -> Rule<bool> {
        Ok(!self.has_stored_id()? && self.stored()?.etcd_cluster_id != 0)
    }
}

impl Cluster {
    pub(crate) fn new(head: &Commit, id: u64, raft_term: u64) -> Cluster {
        let timeline = head.timeline.as_ref().map_or(&[][..], |timeline| &timeline.timeline_id);
        Cluster { id, mark: ClusterMark::new(timeline, id, raft_term) }
    }
}
