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
    /// Whether `reclaim` has asked for the backup.
    pub(crate) is_for_reclaim: bool,
    /// Whether the agent belongs to a member of `holdfast run`.
    pub(crate) is_in_appliance: bool,
    /// Whether the agent is configured with a revision log.
    pub(crate) has_log: bool,
    /// Whether the agent neither writes the revision log nor is on standby for it.
    pub(crate) is_undecided: bool,
    /// Whether the agent suspects that another cluster writes the revision log.
    pub(crate) has_rival: bool,
    /// Whether the agent's log has found that etcd does not continue the vault's timeline.
    pub(crate) has_left_timeline: bool,
    /// Whether the vault's newest snapshot is as recent as the agent's schedule demands.
    pub(crate) is_on_schedule: bool,
}

/// A snapshot that is to be stored.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Source {
    /// Whether the snapshot is a member's database, and not made from the log.
    pub(crate) is_whole: bool,
    pub(crate) is_linearizable: bool,
    /// Whether an earlier backup took the snapshot and left it in the spool.
    pub(crate) has_waited: bool,
    pub(crate) key_count: u64,
    pub(crate) compact_revision: i64,
    /// Whether it has more revisions than raft entries, as after a restore by any tool.
    pub(crate) has_given_data: bool,
    /// Whether Holdfast created the cluster by a restore.
    pub(crate) is_restored: bool,
    /// The commit and the time at which `restore` read the data for this cluster.
    pub(crate) moment: Option<(u64, i64)>,
    /// Whether the cluster was restored from this vault.
    pub(crate) is_of_vault: bool,
    /// See [`holdfast_core::meta::Restored::lost_after_ms`].
    pub(crate) lost_after_ms: Option<i64>,
}

/// The cluster that wants to write.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub(crate) id: u64,
    /// The cluster's id and raft term, together with the vault's current timeline.
    pub(crate) mark: ClusterMark,
}

/// The result of comparing the members with each other.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Members {
    pub(crate) has_outvoted: bool,
    /// An outvoted member may have revisions that the majority lacks.
    pub(crate) may_be_ahead: bool,
    /// The members that are not outvoted differ from each other, and have no majority.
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
    /// One etcd process, in one raft term, gave both the stored snapshot and the new one.
    Excluded,
    /// At most a minority has restarted, and the snapshot's member has not.
    OfMinority,
    /// Nothing suggests a restart, but start times are missing or too close to rule one out.
    Unknown,
    Likely,
    /// All members have restarted without a higher raft term, which only old disks allow.
    OnOldDisks,
}

/// How a cluster's keys compare with their last versions in the vault, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OldKeys {
    Continues,
    Differs(String),
    /// The cluster lacks keys, which deletions explain as well as a rollback does.
    Lacks(String),
    Unreadable(String),
}

/// A running writer of the log that does not renew the lease in this cluster. Each variant
/// describes the writer's last sign of life.
#[derive(Debug, Clone)]
pub(crate) enum Twin {
    /// The writer is in another cluster. One of the two may run on a copy of a member's disk.
    Certain(String),
    /// The writer may also be in this cluster, which grants no lease during NOSPACE.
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

        /// The facts found so far. A field is `None` until its question has been answered.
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
    /// A fact about the vault or the cluster, which `log/rival.rs` finds out.
    Question as Ask {
        /// The facts of the newest readable snapshot in the vault's timeline; empty if none.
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
    /// A fact about a backup, which `snapshot/admission.rs` finds out.
    Examination as Examine {
        Cluster => cluster: Cluster,
        /// Whether the member of `holdfast run` fails to compare its start with the vault.
        Start => is_start_unchecked: bool,
        /// How the end of the vault's revision log is lost or damaged, if it is.
        EndOfLog => loss_of_log: Option<String>,
        /// The revision of the vault's newest state, with the log, if the cluster has compacted it.
        CompactedEnd => compacted_end: Option<i64>,
        /// How the members compared when the backup began.
        Members => members: Members,
        /// How the members compare after all of them have hashed their data.
        Vote => vote: Members,
        /// Whether the snapshot's member has a lower revision than the vault.
        Behind => is_behind: bool,
        Restart => restart: Restart,
        OldKeys => old_keys: OldKeys,
        /// A sample of the vault's newest state, looked up in the cluster, and whether the cluster
        /// has Kubernetes objects, whose UIDs are never written a second time.
        Sample => sample: (Evidence, bool),
        /// How a cluster that differs relates to all that the vault holds, and why.
        Relation => relation: (Relation, String),
        /// What serves at the stored members' addresses, except at those of this cluster.
        OldMembers => old_members: Vec<Occupied>,
    }
}

impl<'a> Facts<'a> {
    /// The facts that are known without asking etcd or the store.
    pub(crate) fn new(vault: &Vault, state: &'a AgentState) -> Facts<'a> {
        let (head, newest) = (vault.head().clone(), vault.chain().catalogue().latest().cloned());
        let (is_fallback, (agent, answers)) = (vault.fallback_of().is_some(), Default::default());
        Facts { state, head, newest, is_fallback, agent, answers }
    }

    /// Without a readable snapshot, at most the stored cluster's id and members are known.
    pub(super) fn has_readable_snapshot(&self) -> Rule<bool> {
        Ok(self.stored()?.revision != 0)
    }

    /// Whether the vault's timeline is known to be of a cluster with this one's id.
    pub(super) fn has_stored_id(&self) -> Rule<bool> {
        Ok(self.cluster()?.id == self.stored()?.etcd_cluster_id)
    }

    /// Whether the vault's timeline is known to be of another cluster id. That alone calls for a
    /// new timeline.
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
