//! The one table of the kinds of problems.

use holdfast_policies::health::Check;
use serde::{Deserialize, Serialize};

/// The classes that hooks tell apart, in the order of the `/healthz` page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// An operator must look at it.
    Alarm,
    /// Objects are missing or damaged.
    Damage,
    /// The last drill failed.
    Drill,
    /// Backups fail, or none was completed for too long.
    Backups,
    /// It should be corrected, but endangers no snapshot yet.
    Warning,
}

impl Class {
    /// Its name in the state file and in hook messages.
    pub fn name(self) -> &'static str {
        match self {
            Class::Alarm => "alarm",
            Class::Damage => "damage",
            Class::Drill => "drill",
            Class::Backups => "rounds",
            Class::Warning => "warning",
        }
    }
}

/// What finds a kind of problem, and so what ends it and where it shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A backup finds it. It is an alarm until a later backup has looked and not found it.
    Backup,
    /// A duty of the daemon keeps failing. The text says what does not work, with `{}` for the
    /// subject. After a restart the alarm stays until that duty has worked once.
    Duty(&'static str),
    /// A job leaves it as a warning until the job's next run. The text precedes the cause.
    Job(&'static str),
    /// It fails no health check. Metrics show it, or a later job reads it.
    Fact,
    /// It follows from the schedule, the drills and what the vault says of others.
    Verdict(Class),
}

use Source::{Backup, Duty, Fact, Job, Verdict};

macro_rules! kinds {
    ($($(#[$doc:meta])+ $kind:ident $name:literal => $source:expr,)+) => {
        /// What a problem is about. The state file and the metrics have these names.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Kind {
            $($(#[$doc])+ #[serde(rename = $name)] $kind,)+
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$kind),+];

            /// Its label in the metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$kind => $name,)+
                }
            }

            /// What finds it.
            pub fn source(self) -> Source {
                match self {
                    $(Kind::$kind => $source,)+
                }
            }
        }
    };
}

kinds! {
    /// The cluster has the alarm CORRUPT.
    CorruptCluster "corrupt_cluster" => Backup,
    /// etcd has lost most of its keys, and has compacted their history.
    LostKeys "lost_keys" => Backup,
    /// Something is wrong with the records that were compared or stored.
    SnapshotFinding "snapshot_finding" => Backup,
    /// The cluster's history differs from the vault's, or may differ from a fallback chain's.
    NewTimeline "new_timeline" => Backup,
    /// A member's HashKV differs from the one computed from its snapshot.
    HashMismatch "hash_mismatch" => Backup,
    /// Members disagree about a record.
    ContestedRecord "contested_record" => Backup,
    /// The clocks of this machine and the store differ too much.
    ClockSkew "clock_skew" => Backup,
    /// A member's database is damaged, or members differ.
    DamagedMember "damaged_member" => Backup,
    /// The revision log missed revisions, or differs from etcd.
    LogIncident "log_incident" => Backup,
    /// Only the recovery key opens some snapshots that this process stored.
    RecoveryKeyOnly "recovery_key_only" => Backup,
    /// Only the recovery key opens fallback chains of earlier processes.
    LockedFallbackChains "locked_fallback_chains" => Backup,
    /// The last backup failed, and trying again is not likely to help.
    BackupFailed "backup_failed" => Backup,

    /// Neither the vault nor the spool opens.
    LogStart "log_start" => Duty("cannot begin the revision log"),
    /// The agent can neither write the log nor see that another one does.
    LogTakeover "log_takeover" => Duty("cannot take over the revision log"),
    /// etcd is full, so it grants no lease, and this cluster may be a copy.
    LogWithoutLease "log_without_lease" => Duty("cannot write the revision log"),
    /// The watch fails.
    LogWatch "log_watch" => Duty("cannot follow etcd's revisions"),
    /// The store takes no log objects.
    LogUpload "log_upload" => Duty("the revision log waits in the spool"),
    /// The store takes log objects, but its chain cannot be read.
    LogChain "log_chain" => Duty("cannot read the vault that the revision log goes to"),
    /// The vault's log is older than three minutes, or than three upload intervals.
    LogLag "log_lag" => Duty("the revision log is overdue"),
    /// The vault has lost something that its newest state needs, or the keys do not open that.
    VaultLoss "vault_loss" => Duty("the vault cannot restore its newest state"),
    /// A store answers, but keeps failing the requests that check what it can restore.
    StoreCheck "store_check" => Duty("cannot check what {} can restore"),
    /// A commit, a ledger or a page of the catalogue is lost.
    ChainGap "chain_gap" => Duty("the vault has lost a part of its chain"),
    /// The recovery key does not open everything.
    RecoveryKey "recovery_key" => Duty(holdfast_restore::readiness::RECOVERY_KEY),
    /// A replica does not get the chain.
    ReplicaCopy "replica_copy" => Duty("cannot copy the vault to {}"),
    /// A replica does not get the log.
    ReplicaLog "replica_log" => Duty("cannot copy the revision log to {}"),
    /// A replica has lost something that its newest state needs.
    ReplicaLoss "replica_loss" => Duty("{} cannot restore its newest state"),
    /// The object locks of a store run out.
    ObjectLocks "object_locks" => Duty("cannot extend the object locks in {}"),
    /// A bucket with versions hides objects of the vault.
    HiddenObjects "hidden_objects" => Duty("objects are hidden in {}"),
    /// This node's files are not stored, or not all of them.
    NodeFiles "node_files" => Duty("the vault lacks files of this node"),
    /// The program of `hooks.command` is missing.
    HookProgram "hook_program" => Duty("the command hook cannot run"),
    /// A setting keeps the daemon from pruning.
    Configuration "configuration" => Duty("configuration"),
    /// A thread of the daemon has ended.
    Thread "thread" => Duty("{}"),

    /// A completed backup has found something that should be corrected.
    BackupWarning "backup_warning" => Job(""),
    /// The last prune failed, so the store fills up.
    Prune "prune" => Job("the last prune failed: "),
    /// The log was not merged into packs.
    Pack "pack" => Job("cannot pack the revision log: "),

    /// A backup has suspected a loss of data, and no completed one has reported that yet.
    SuspectedLoss "suspected_loss" => Fact,
    /// etcd has keys of its v2 API.
    V2Keys "v2_keys" => Fact,
    /// The store has failed the last request of the duty that the subject names.
    StoreUnreachable "store_unreachable" => Fact,
    /// The KMS has failed the last request.
    KmsUnreachable "kms_unreachable" => Fact,
    /// The hook that the subject names has failed its last call.
    HookUnreachable "hook_unreachable" => Fact,
    /// The vault keeps less than its policy promises, in the way that the subject names.
    Shortfall "shortfall" => Fact,

    /// The vault alone is not enough for the control plane.
    ControlPlane "control_plane" => Verdict(Class::Alarm),
    /// The newest snapshot needs a missing or damaged object.
    Damage "damage" => Verdict(Class::Damage),
    /// The last drill failed.
    Drill "drill" => Verdict(Class::Drill),
    /// Backups fail, or none was completed for too long.
    Overdue "overdue" => Verdict(Class::Backups),
    /// Only its text is known: another agent or another version has found it.
    #[serde(other)]
    Other "other" => Backup,
}

impl Kind {
    /// The check that it fails in the agent's status; `None`: it is not among the observations.
    pub fn check(self) -> Option<Check> {
        match self.source() {
            Backup if self == Kind::BackupFailed => Some(Check::Backup),
            Backup => Some(Check::Findings),
            Duty(_) => Some(Check::Service),
            Job(_) => Some(Check::Upkeep),
            Fact | Verdict(_) => None,
        }
    }

    /// The kind of a failed check that is not in this agent's own map.
    pub fn of_check(check: Check) -> Kind {
        match check {
            Check::Integrity | Check::Rebuild => Kind::Damage,
            Check::Schedule | Check::LastBackup => Kind::Overdue,
            Check::LastDrill | Check::Certificates | Check::Upkeep => Kind::BackupWarning,
            Check::Replica => Kind::ReplicaCopy,
            Check::Locks => Kind::ObjectLocks,
            Check::Files => Kind::NodeFiles,
            Check::ControlPlane => Kind::ControlPlane,
            check if check.is_drill() => Kind::Drill,
            _ => Kind::Other,
        }
    }

    /// How hooks class it.
    pub fn class(self) -> Class {
        match self.source() {
            Backup | Duty(_) => Class::Alarm,
            Job(_) | Fact => Class::Warning,
            Verdict(class) => class,
        }
    }

    /// Whether a backup finds and ends it.
    pub fn is_of_backup(self) -> bool {
        self.source() == Backup
    }

    /// Whether it is a failure of a daemon's duty.
    pub fn is_of_duty(self) -> bool {
        matches!(self.source(), Duty(_))
    }

    /// The message for a problem of this kind.
    pub fn describe(self, subject: &str, cause: &str) -> String {
        match self.source() {
            Duty(what) => format!("{}: {cause}", what.replace("{}", subject)),
            Job(what) => format!("{what}{cause}"),
            Backup | Fact | Verdict(_) => cause.to_owned(),
        }
    }
}
