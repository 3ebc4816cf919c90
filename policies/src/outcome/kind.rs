//! The one table of caveats.
//!
//! One question sets a kind's weight: may the result be less than, or other than, what was asked
//! for? If not, it is a note, and its row says why it is harmless. A doubt that appears on ordinary
//! days teaches people to accept them all, so a sound system must raise none.

use serde::Serialize;

use Answer::{Fingerprint, Inventory, Revision, Snapshot};

/// How much a caveat weighs, the lightest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Weight {
    /// The result is what was asked for.
    Note,
    /// The command has done its part, and a step remains for a person.
    Unfinished,
    /// The result may be less than, or other than, what was asked for.
    Doubt,
    /// It is.
    Loss,
}

/// A part of the request that names the result, and so settles some kinds of caveat. `--yes` is
/// none, and `--time` accepts nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// `--revision`.
    Revision,
    /// `--snapshot` with a number.
    Snapshot,
    /// A time before the vault's newest state. What may be missing after that changes nothing.
    EarlierTime,
    /// `--fingerprint`.
    Fingerprint,
    /// `--survivor`.
    Survivor,
    /// `--lost`.
    Lost,
    /// `--join`.
    Join,
    /// `--accept-missing-keys`.
    MissingKeys,
    /// The command is about one node, which runs etcd and no API server.
    EtcdNode,
    /// The command is about what the store holds, and not about a state of the cluster.
    Inventory,
}

#[derive(Clone, Copy)]
struct Rule {
    weight: Weight,
    stops: bool,
    answers: &'static [Answer],
}

/// The reason is for the reader of the table.
const fn note(why_harmless: &str) -> Rule {
    assert!(!why_harmless.is_empty());
    Rule { weight: Weight::Note, stops: false, answers: &[] }
}

const UNFINISHED: Rule = Rule { weight: Weight::Unfinished, stops: false, answers: &[] };
const DOUBT: Rule = Rule { weight: Weight::Doubt, stops: true, answers: &[] };
const LOSS: Rule = Rule { weight: Weight::Loss, stops: true, answers: &[] };

impl Rule {
    const fn unless(self, answers: &'static [Answer]) -> Rule {
        Rule { answers, ..self }
    }

    /// It changes only the exit code.
    const fn stops_nothing(self) -> Rule {
        Rule { stops: false, ..self }
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])+ $name:ident => $rule:expr,)+) => {
        /// What a caveat is about. Scripts depend on these names, in snake case.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, serde::Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Kind {
            $($(#[$doc])+ $name,)+
        }

        impl Kind {
            #[cfg(test)]
            pub(super) const ALL: &[Kind] = &[$(Kind::$name),+];

            fn rule(self) -> Rule {
                match self {
                    $(Kind::$name => const { $rule },)+
                }
            }
        }
    };
}

impl Kind {
    /// The weight of a caveat that the request has not answered.
    pub fn weight(self) -> Weight {
        self.rule().weight
    }

    pub(super) fn stops(self) -> bool {
        self.rule().stops
    }

    pub(super) fn is_answered_by(self, answer: Answer) -> bool {
        self.rule().answers.contains(&answer)
    }
}

kinds! {
    // Opening a vault or a snapshot file.

    /// Every user can read the key file.
    KeyFileExposed => note("the file is the operator's, and Kubernetes mounts Secrets like that"),
    /// The configured key file is missing, so only the recovery key is used.
    KeyFileMissing => note("the recovery key opens the same data, or the command fails"),
    /// The vault has another fingerprint than the recovery sheet.
    OtherFingerprint => DOUBT.unless(&[Fingerprint]),
    /// Only the sheet names the vault, and that has had no backup for a day.
    SheetOutdated => DOUBT.unless(&[Inventory]),
    /// This machine's agent has seen a commit that the vault lacks.
    RolledBack => LOSS.unless(&[Revision, Snapshot, Answer::EarlierTime]),
    /// A commit, a ledger or a page of the catalogue is lost.
    ChainDamaged => note("the choice of a state says whether that depends on what is lost"),
    /// This machine's configuration is invalid, so its replicas and its agent's record are unknown.
    EvidenceUnread => DOUBT.stops_nothing().unless(&[Revision, Snapshot, Inventory]),
    /// A bucket with versions hides objects of the vault.
    HiddenObjects => DOUBT.unless(&[Revision, Snapshot, Answer::EarlierTime, Inventory]),
    /// The bucket does not list its hidden objects.
    VersionsUnknown => note("most credentials lack that right, and a hole shows without it"),
    /// The store has another chain of commits, or had one.
    OtherChain => note("a fallback chain with a newer state has a caveat of its own"),

    // Choosing a state.

    /// The newest commit is lost.
    HeadLost => LOSS.unless(&[Revision, Snapshot]),
    /// A lost part of the chain may have named a later snapshot.
    SnapshotsUnknown => DOUBT,
    /// The snapshot that the request leads to cannot be restored.
    SnapshotBroken => LOSS.unless(&[Revision, Snapshot]),
    /// The revision log ends before the requested state.
    LogHole => LOSS.unless(&[Revision, Snapshot]),
    /// The revision log cannot be read, so it is unknown where it ends.
    LogUnread => DOUBT,
    /// The revision log goes on with another history.
    LogForked => DOUBT.unless(&[Revision, Snapshot]),
    /// The revision log did not give etcd's HashKV.
    LogUnsound => LOSS,
    /// The revisions around the requested time are missing, or have no time.
    TimeInGap => DOUBT,
    /// The choice by time depends on a clock that was wrong or was set back.
    ClockWrong => DOUBT,
    /// The vault has no state as late as the requested time, or only snapshots of that period.
    EarlierState => note("a time asks for the newest recorded state at or before it"),
    /// The newest snapshot is dated in the future.
    DatedInFuture => note("snapshots are ordered by their numbers"),
    /// The state is from before a restore, or another history has the same revision.
    OtherTimeline => note("the request has led there, and the text names the other choice"),
    /// The snapshot lacks records, because its member had lost them.
    RecordsMissing => LOSS.unless(&[Snapshot]),
    /// A whole snapshot takes the place of one that lacks records.
    SnapshotPassedOver => note("writes or users that this leaves out have a caveat of their own"),
    /// Members had different data in some records of the snapshot.
    RecordsContested => DOUBT.stops_nothing(),
    /// The deletion may have begun earlier, or a later one may be hidden.
    DeletionUncertain => DOUBT,
    /// The value is encrypted, so a deletionTimestamp in it cannot be seen.
    DeletionEncrypted => note("the key has its last value, which is what the request names"),
    /// A replica, a fallback chain, the spool or a snapshot that lacks records holds more.
    NewerElsewhere => DOUBT.unless(&[Revision, Snapshot]),
    /// A replica cannot be read, and may hold more.
    ReplicaUnreadable => DOUBT.stops_nothing().unless(&[Revision, Snapshot]),
    /// Users, roles or the switch for authentication differ in the snapshots around the state.
    UsersChanged => DOUBT.unless(&[Snapshot]),
    /// A flag would choose the same state on purpose.
    StateHasName => note("it is advice beside the caveat that the flag would answer"),

    // `restore` and `vault export`.

    /// The data directory belongs to k3s or rke2, which do not start on a restored one.
    EmbeddedDataDir => LOSS,
    /// The old member's write-ahead log is outside of its data directory, and stays there.
    OldWal => LOSS,
    /// A snapshot file has no checksum, and a write-ahead log beside it may have later writes.
    WalBesideFile => DOUBT,
    /// The member would begin a second cluster at the addresses of one that serves.
    SecondCluster => LOSS,
    /// Another recorded member runs, and cannot be asked whether it has a leader.
    ClusterMayServe => DOUBT,
    /// The new data directory has not got the owner or the SELinux label of the old one.
    OwnerNotSet => UNFINISHED,
    /// The restored member may not start as it is configured.
    MemberSettings => note("the data is what was asked for, and the plan names the setting"),
    /// The database is close to etcd's quota.
    QuotaNear => note("etcd accepts writes, and `doctor` watches the space"),
    /// The database is above etcd's quota.
    QuotaExceeded => UNFINISHED,

    // `recover`, `undo` and `member recover`.

    /// The vault's state has a fault, and the cluster goes on from its members' data.
    StateUnused => note("the members' data is used, and was compared with what the stores hold"),
    /// A snapshot file was named, and the members' data or the node's own files are used.
    FileUnused => note("the members have all of its data, and a missing file is reported"),
    /// The vault's state is the empty cluster of a wiped node.
    EmptyCluster => note("it is restored only if the request leads to it"),
    /// The members' data is older than the vault's, or of another history.
    BehindVault => LOSS.unless(&[Answer::Survivor, Answer::Join]),
    /// A store may hold more than the member whose data is continued.
    NewerThanMember => DOUBT.unless(&[Answer::Survivor]),
    /// The data that is continued has missing or wrong records.
    SurvivorDamaged => LOSS.unless(&[Answer::Survivor]),
    /// A member that gives no answer may have a longer log.
    OtherSurvivor => DOUBT.unless(&[Answer::Lost]),
    /// This node's data could not be compared with the other members' or the vault's.
    MemberNotCompared => DOUBT.stops_nothing(),
    /// Another member serves other data, or is left with a cluster that this node has left.
    OtherMembers => UNFINISHED,
    /// Another node has yet to be recovered.
    FurtherNode => note("this node has what was asked for, and each node has a run of its own"),
    /// An undo has put back data whose revision cannot be raised, so clients must be restarted.
    RevisionNotRaised => UNFINISHED,
    /// Users and passwords go back with the data.
    OldPasswords => note("they are part of the state that was asked for"),
    /// The members of `run` have begun a cluster in spite of a doubt about its data.
    RecoveredInPart => LOSS,
    /// What a recovery does with a file of the node, or leaves as it is.
    NodeFiles => note("the plan lists the files, and `undo` puts back what is replaced"),
    /// Something about the machine that cannot be checked in advance.
    NodeUnchecked => note("the recovery starts the node, and reports what does not work"),
    /// The version of the files that `--files-at` asks for may be a damaged one.
    FilesDamaged => DOUBT,
    /// The newest files of this node are damaged, so it gets others.
    FilesOutdated => DOUBT.stops_nothing(),
    /// A wrong file, a missing user or a second manifest will keep the node from working.
    NodeUnfit => DOUBT,
    /// The cluster had TLS, and this node's etcd would serve the network without it.
    TlsLost => LOSS,
    /// The API server lacks the key of some objects.
    ApiKeyMissing => UNFINISHED.unless(&[Answer::MissingKeys]),
    /// Other machines call an address that the node no longer has.
    AddressChanged => UNFINISHED,
    /// A part of the node does not work until a person has done something.
    NodeUnfinished => UNFINISHED,
    /// The node has lost the agent that it had, or that agent lacks something.
    AgentLost => UNFINISHED,
    /// The recovery starts no agent.
    AgentNotStarted => note("the node is not known to have had one, or keeps the one it has"),

    // `backup`, `setup`, `config` and the maintenance of a vault.

    /// The new snapshot does not give the HashKV of its member.
    HashDiffers => LOSS.stops_nothing(),
    /// The member had no quorum during the backup, so the cluster may have newer data.
    TakenWithoutQuorum => DOUBT.stops_nothing(),
    /// etcd has keys of its v2 API, or a version for which no backup can be restored.
    EtcdUnsupported => LOSS,
    /// The vault may keep less than this node's configuration asks for.
    PolicyNotInForce => DOUBT.stops_nothing(),
    /// An agent of another release has found something, and it may be about the new snapshot.
    BackupUnjudged => DOUBT.stops_nothing(),
    /// The agent has an alarm or a warning that is not about the new snapshot.
    AgentAlarm => note("the snapshot has all that the cluster has, and `status` reports the rest"),
    /// The running agent has refused the configuration that `setup` has tested.
    AgentNotReloaded => UNFINISHED,
    /// The agent would get a token of the store that expires within hours, or lack a file of it.
    CredentialsUnfit => LOSS,
    /// The agent may not see a file or a proxy as this command does.
    AgentEnvironment => note("`setup` ends with a backup by the agent, and fails with that"),
    /// A check has advice on a setting or a store.
    SettingAdvice => note("backups work with it, and the operator has chosen it"),
    /// The recovery sheet names an address that the vault has left.
    SheetNotRenewed => UNFINISHED,
    /// The bucket hides a deleted vault where the new one would be.
    VaultHidden => DOUBT,
    /// Objects of the vault or its copy are damaged, so the work on them is left undone.
    DamageRemains => LOSS.stops_nothing(),
    /// A prune differs from an earlier one, or nodes or clocks disagree.
    PruneRemark => note("the prune keeps more, or follows an `unpin`"),
    /// The copy has objects that its source has pruned, or never had.
    CopyHasMore => note("it has all that its source has"),
    /// The recovery key does not open everything, or the configuration names another one.
    RecoveryKeyDiffers => note("the configured keys open the vault, and the agent has an alarm"),
    /// A rewrap has skipped data keys that only the recovery key opens.
    RewrapSkipped => UNFINISHED,
    /// All wrapped keys of a data key are lost.
    DataKeyLost => note("no key opens it, so the rewrap leaves none in use"),

    // `status`, `drill`, `fleet` and the other checks.

    /// A check has found something that needs attention.
    CheckFailed => LOSS,
    /// A pinned snapshot cannot be restored.
    PinLost => LOSS.stops_nothing(),
    /// The store has lost a part of the window that the policy promises.
    WindowHole => LOSS.stops_nothing(),
    /// The newest data is older than the schedule allows.
    Overdue => LOSS.stops_nothing(),
    /// No key in the vault opens the Secrets, and none is known to be kept elsewhere.
    SecretsLocked => DOUBT.stops_nothing().unless(&[Answer::EtcdNode]),
    /// A drill was given a kube-apiserver, and has not started it.
    ApiServerSkipped => DOUBT.stops_nothing(),
    /// A drill's sandbox is still there, with the unencrypted database.
    SandboxLeft => UNFINISHED,
    /// A check does not apply, needs a KMS that is out of reach, or concerns what nobody promised.
    NotCovered => note("the report says how far it has got, and no promise depends on the rest"),
    /// The vault or this node's agent has not got the result of a check.
    NotRecorded => note("the result is printed, and damage has a caveat of its own"),
    /// A file in a folder of keys is no key file.
    KeyFileSkipped => note("a YAML file that may be one fails `fleet` with a line of its own"),

    // `revert`, `deleted`, `log` and `kube`.

    /// Damage, or a gap inside the log's window, may hide changes.
    ChangesHidden => DOUBT,
    /// The vault has only snapshots of some time, or begins later.
    SnapshotsOnly => note("the vault was not set up to record more of that time"),
    /// The revision log has not caught up with the cluster, so the last deletion may be another.
    LogBehind => DOUBT,
    /// No backup has the content that would be replaced.
    ContentUnsaved => LOSS,
    /// An object was deleted twice in the period, with different contents.
    DeletedTwice => DOUBT,
    /// An operator runs, and would see finished work as new.
    OperatorRunning => DOUBT,
    /// Custom resources return with their status, and no role names their operator.
    OperatorUnknown => note("no operator is known to run, so a refusal could name none to stop"),
    /// Something that was asked for is not back, or may not be. The rest is worth having.
    NotAllBack => LOSS.stops_nothing(),
    /// Something else was deleted too, or the same object at another time.
    OtherDeletions => note("the request does not mean those deletions"),
    /// A disk is about to be destroyed, and Holdfast may not prevent it.
    DiskAtRisk => UNFINISHED,
    /// A list has found a disk that is about to be destroyed.
    DiskReleased => note("the list is whole, and the text has the command that saves the disk"),
    /// A client's lease, a controller or the API server decides a value.
    LeftToOwner => note("a revert promises to take nothing from them"),
    /// An option, or its default, has an effect that may surprise.
    AsRequested => note("the command line asks for exactly that"),
    /// The result depends on a value or a field that cannot be decoded.
    ValueUnreadable => DOUBT.stops_nothing(),
    /// A value or a field cannot be decoded, and the result only names its object.
    DetailUnreadable => note("no content of that object is printed or written"),

    // `salvage`, `grow`, `join`, `reclaim` and `files`.

    /// A part of the member's data is lost or doubtful.
    SalvagePartial => LOSS,
    /// A store knows of later writes than the salvaged state, or the WAL has lost its end.
    LaterWrites => DOUBT.stops_nothing().unless(&[Answer::Survivor]),
    /// The cluster gets an even or a large number of members, or its etcd has a known bug.
    ClusterAdvice => note("the members join as asked; it concerns later failures or upgrades"),
    /// A setting of a new member is unusual, overridden or not checked.
    NewMemberSettings => note("the member gets its vote only when it serves and has caught up"),
    /// A new member's quota is below the database's size, so it would stop the writes of all.
    QuotaTooSmall => LOSS,
    /// The unit that takes the member over has other directories, or another quota.
    UnitDiffers => UNFINISHED,
    /// A defragmentation may fill a member's disk, or damage its data.
    DefragmentationRisk => DOUBT,
    /// The only member serves no client while it is defragmented.
    ClientsWait => note("no data is at risk, and a person has chosen the time; agents postpone it"),
    /// One of the two, while etcd has the alarm NOSPACE.
    RiskDuringNoSpace => note("etcd takes no writes, and only a defragmentation ends that"),
    /// `reclaim` does without a backup, a figure or a comparison.
    ReclaimUnchecked => note("it deletes no key, and fails unless etcd has room afterwards"),
    /// No backup has recorded that etcd has room again.
    StatusOutdated => note("the space is reclaimed, and the next backup records it"),
    /// A figure of `top` is older than the state, or includes older writes.
    UsageEstimated => note("the backup has no better figure, and the text gives its limit"),
    /// A stored version of a node's files cannot be read.
    NodeFilesDamaged => LOSS,
}
