//! What a member remembers on its volume, and what it tells the others. Both are JSON that members
//! of different releases read, so fields may only be added, with a default.

use holdfast_core::membership::Member;
use holdfast_policies::choice::{self, Candidate, Holder, Quality};
use holdfast_policies::outcome::Answer;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The version of both formats.
pub(crate) const VERSION: u32 = 1;

/// Peer URLs by the names of their members.
pub(crate) type Roster = BTreeMap<String, String>;

/// The file beside a member's data.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Record {
    pub(crate) version: u32,
    pub(crate) name: String,
    pub(crate) installation: String,
    /// The cluster that this volume has last begun or joined; 0: none.
    pub(crate) cluster_id: u64,
    /// The clusters that this one has replaced.
    pub(crate) replaced_ids: Vec<u64>,
    /// Whether the data must never start again. A recovery may still continue from it.
    pub(crate) is_retired: bool,
    pub(crate) promise: Option<Promise>,
    /// Whether a person has taken the member out, so that it does not join by itself.
    pub(crate) has_left: bool,
    /// What its join has found, if the members had different data. It is not ready on this data.
    pub(crate) difference: Option<String>,
    /// Whether its data has differed from that of other members, and it has not served since.
    pub(crate) has_diverged: bool,
    pub(crate) last_recovery: Option<LastRecovery>,
    /// Set from a start until its data is known to continue the vault's.
    pub(crate) unchecked: Option<Start>,
    /// If it became unchecked while it ran: the last epoch of the log that its agent had written.
    /// That epoch has only what this member has, however far it goes on.
    pub(crate) logged_epoch: Option<u64>,
}

/// A place in the history of one cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) revision: i64,
    pub(crate) index: u64,
}

/// The most that a member with this data has had at its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    /// The end of its log. Only if that reaches the floor can the start be a sound one.
    pub(crate) end: Position,
    /// The revision that it had applied, which no leader with old data can take from it.
    pub(crate) revision: i64,
    /// The same for its users; see [`Data::auth_revision`]. 0: not known.
    #[serde(default, rename = "authRevision")]
    pub(crate) auth_revision: u64,
}

/// A member's consent to one attempt at a new cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Promise {
    /// The vault's timeline that the attempt replaces.
    #[serde(rename = "lineage")]
    pub(crate) timeline: String,
    /// Random. If two surveys show the same one, the promise has held between them.
    pub(crate) nonce: u64,
    /// What a person has said on this member. It ends with the attempt.
    pub(crate) order: Option<Order>,
}

/// A person's answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    /// The highest one counts.
    pub(crate) number: u64,
    pub(crate) source: Source,
    /// The members that need not answer.
    pub(crate) lost: Vec<String>,
    /// Whether the person has accepted the doubts about the vault's state.
    #[serde(default)]
    pub(crate) accepts_partial: bool,
}

/// The data of a new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// The newer of the best survivor and the vault.
    Newest,
    /// This member's data.
    Survivor,
    /// The vault's newest state. If it has never had data, the cluster is founded.
    Vault,
    /// A revision in the vault.
    Revision(i64),
    /// The vault's state at a time, in milliseconds since 1970.
    Time(i64),
}

/// What the recovery did that began this cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LastRecovery {
    pub(crate) time_ms: i64,
    pub(crate) text: String,
    /// Whether this member has yet to tell the hooks.
    pub(crate) is_unreported: bool,
    /// The doubts about its data that a person has accepted.
    #[serde(default)]
    pub(crate) doubts: Vec<String>,
}

/// The page `/holdfast/state`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberState {
    pub(crate) version: u32,
    pub(crate) name: String,
    pub(crate) installation: String,
    /// Its `--initial-cluster`.
    pub(crate) configured: Roster,
    pub(crate) client_urls: Vec<String>,
    pub(crate) record: Record,
    pub(crate) server: Server,
    /// Whether it is having its learner promoted.
    pub(crate) is_joining: bool,
    pub(crate) disk: Disk,
    /// The vault's timeline and revision with which `disk` was compared.
    pub(crate) compared_with: Option<(String, i64)>,
    /// Whether it has served at its last survey.
    pub(crate) is_ready: bool,
    /// What it does or waits for, for people.
    pub(crate) activity: String,
    /// While its server is stopped: the vault's cluster and position, as it has last read them.
    #[serde(default)]
    pub(crate) floor: Option<(u64, Position)>,
    /// What it had at its start, or when it last served in a checked quorum.
    #[serde(skip)]
    pub(crate) last_checked: Start,
    /// The last epoch of the log that its agent has written.
    #[serde(skip)]
    pub(crate) epoch: Option<u64>,
    /// The processes that served when its start became checked.
    #[serde(default)]
    pub(crate) checked_with: Vec<u64>,
    /// Whether this process was checked before others restarted. If so, it has all snapshots that
    /// it has given.
    #[serde(default)]
    pub(crate) was_checked: bool,
    /// Random for each process.
    pub(crate) process_id: u64,
    /// Its comparisons with other members, by their [`MemberState::process`].
    #[serde(default)]
    pub(crate) compared: BTreeMap<u64, Comparison>,
    /// Whether most voters have been seen to have its data.
    #[serde(default)]
    pub(crate) has_majority: bool,
    /// The members that its agent has found to differ from the majority, in hex.
    #[serde(default)]
    pub(crate) outvoted: Vec<String>,
}

/// The result of comparing two members' data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Comparison {
    Equal,
    Differs,
    /// It has failed for this reason, and will be repeated.
    Impossible(String),
}

/// The state of a member's server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Server {
    #[default]
    Stopped,
    Running,
    /// It is a voter, and a quorum has confirmed a read since the question was asked.
    Serving,
}

/// What a member's volume holds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Disk {
    /// It is being read, or cannot be read.
    #[default]
    Unknown,
    Empty,
    Holds(Data),
}

/// A member's data, with all entries that it knows to be committed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Data {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    pub(crate) revision: i64,
    /// It orders states of one revision: changes of users and leases raise only this.
    pub(crate) applied_index: u64,
    pub(crate) members: Vec<Peer>,
    /// Why no server may start on it.
    pub(crate) damage: Option<String>,
    /// Whether a salvage lacks some of it.
    pub(crate) is_partial: bool,
    /// Whether the comparison with the vault has found other records.
    pub(crate) differs: bool,
    /// Whether it has started with less than the vault has, and a compaction or a change of users
    /// has left nothing to compare.
    #[serde(default)]
    pub(crate) is_hidden: bool,
    /// The revision and the index after the entries that only other members could confirm.
    #[serde(default)]
    pub(crate) unconfirmed: Option<(i64, u64)>,
    /// The highest revision that it may hold, and its last entry that changes users.
    #[serde(default)]
    pub(crate) bound: (i64, u64),
    /// The term and the index of its last entry.
    #[serde(default)]
    pub(crate) last_entry: (u64, u64),
    /// Each change of users or roles raises it. `None`: the member is of an earlier release.
    #[serde(default)]
    pub(crate) auth_revision: Option<u64>,
    /// Whether the comparison with the vault has found later users there.
    #[serde(default)]
    pub(crate) lacks_users: bool,
}

/// An entry of etcd's member list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Peer {
    pub(crate) id: u64,
    /// Empty until it has started.
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) is_learner: bool,
}

impl From<Member> for Peer {
    fn from(Member { id, name, peer_urls, is_learner, .. }: Member) -> Peer {
        Peer { id, name, peer_urls, is_learner }
    }
}

impl Comparison {
    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            Comparison::Impossible(reason) => Some(reason),
            Comparison::Equal | Comparison::Differs => None,
        }
    }
}

impl Disk {
    pub(crate) fn into_data(self) -> Option<Data> {
        match self {
            Disk::Holds(data) => Some(data),
            Disk::Unknown | Disk::Empty => None,
        }
    }
}

impl Source {
    /// What it settles. A time and the newest state are requests, and name no result.
    pub(crate) fn answers(self) -> &'static [Answer] {
        match self {
            Source::Revision(_) => &[Answer::Revision],
            Source::Survivor => &[Answer::Survivor],
            Source::Newest | Source::Vault | Source::Time(_) => &[],
        }
    }

    /// Whether it also replaces a cluster that serves.
    pub(crate) fn is_moment(self) -> bool {
        matches!(self, Source::Revision(_) | Source::Time(_))
    }
}

impl Position {
    /// Whether it has all that `floor` has.
    pub(crate) fn reaches(self, floor: Position) -> bool {
        self.revision >= floor.revision && self.index >= floor.index
    }
}

impl Start {
    pub(crate) fn of(data: &Data) -> Start {
        Start {
            end: data.end(),
            revision: data.revision,
            auth_revision: data.auth_revision.unwrap_or(0),
        }
    }

    pub(crate) fn min(self, other: Start) -> Start {
        Start {
            end: self.end.min(other.end),
            revision: self.revision.min(other.revision),
            auth_revision: self.auth_revision.min(other.auth_revision),
        }
    }

    pub(crate) fn max(self, other: Start) -> Start {
        Start {
            end: self.end.max(other.end),
            revision: self.revision.max(other.revision),
            auth_revision: self.auth_revision.max(other.auth_revision),
        }
    }
}

impl Data {
    pub(crate) fn applied(&self) -> Position {
        Position { revision: self.revision, index: self.applied_index }
    }

    /// The end of its log, which the others may know to be committed.
    pub(crate) fn end(&self) -> Position {
        let (revision, index) = self.unconfirmed.unwrap_or_default();
        let index = index.max(self.applied_index).max(self.last_entry.1);
        Position { revision: revision.max(self.revision), index }
    }

    pub(crate) fn lists(&self, member_id: u64) -> bool {
        self.members.iter().any(|member| member.id == member_id)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Peer> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// What it offers to the choice of a state.
    pub(crate) fn candidate(&self, name: &str) -> Candidate {
        let position = choice::Position::new(self.revision, self.applied_index);
        let mut candidate = Candidate::new(Holder::Member, name, position);
        // Elections and leases may have raised its index beyond that of the users that it lacks.
        if self.is_partial || self.lacks_users {
            candidate.quality = Quality::Partial;
        }
        let end = self.unconfirmed.filter(|_| !self.lacks_users);
        candidate.unconfirmed = end.map(|(revision, index)| choice::Position::new(revision, index));
        candidate.bound = choice::Position::new(self.bound.0.max(self.revision), self.bound.1);
        candidate.last_entry = self.last_entry;
        candidate
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.voters().map(|voter| voter.id).eq([self.member_id])
    }

    /// The members that have started.
    pub(crate) fn roster(&self) -> impl Iterator<Item = (&String, &String)> {
        let started = self.members.iter().filter(|member| !member.name.is_empty());
        started.filter_map(|member| Some((&member.name, member.peer_urls.first()?)))
    }
}

impl MemberState {
    pub(crate) fn data(&self) -> Option<&Data> {
        match &self.disk {
            Disk::Holds(data) => Some(data),
            Disk::Unknown | Disk::Empty => None,
        }
    }

    /// Its data, if a server may run on it.
    pub(crate) fn usable(&self) -> Option<&Data> {
        self.data().filter(|data| data.damage.is_none() && !self.record.is_retired)
    }

    /// Whether that entry has this member's peer URL.
    pub(crate) fn is_at(&self, entry: &Peer) -> bool {
        self.configured.get(&self.name).is_some_and(|url| entry.peer_urls.contains(url))
    }

    /// Its entry in the member list of this data.
    pub(crate) fn entry(&self, data: &Data) -> holdfast_api::etcdserverpb::Member {
        holdfast_api::etcdserverpb::Member {
            id: data.member_id,
            name: self.name.clone(),
            peer_urls: Vec::from_iter(self.configured.get(&self.name).cloned()),
            client_urls: self.client_urls.clone(),
            is_learner: false,
        }
    }

    /// Whether its flags name that member, with its URL.
    pub(crate) fn names(&self, other: &MemberState) -> bool {
        self.configured.get(&other.name) == other.configured.get(&other.name)
    }

    /// Whose volume it has, if not its own.
    pub(crate) fn other_owner(&self) -> Option<String> {
        let Record { name, installation, .. } = &self.record;
        if (name, installation) != (&self.name, &self.installation) {
            return Some(format!("{name} of the installation {installation}"));
        }
        let data = self.usable()?;
        let entry = data.members.iter().find(|member| member.id == data.member_id)?;
        (!self.is_at(entry)).then(|| format!("the member at {}", entry.peer_urls.join(", ")))
    }

    /// Notes that its running server is checked, or else counts as started at this position.
    pub(crate) fn set_unchecked(&mut self, unchecked: Option<Start>) {
        let record = &mut self.record;
        match record.unchecked {
            Some(start) => self.last_checked = self.last_checked.max(start),
            None => (self.was_checked, record.logged_epoch) = (true, self.epoch),
        }
        (record.unchecked, record.logged_epoch) = (unchecked, unchecked.and(record.logged_epoch));
    }

    /// Its record once its data is retired. The volume is its own from then on.
    pub(crate) fn retired(&self, promise: Option<Promise>) -> Record {
        let (name, installation) = (self.name.clone(), self.installation.clone());
        Record { name, installation, is_retired: true, promise, ..self.record.clone() }
    }

    /// Its record once its old data is moved aside, and it belongs to this cluster.
    pub(crate) fn entered(&self, cluster_id: u64, replaced_ids: &[u64]) -> Record {
        Record {
            version: VERSION,
            name: self.name.clone(),
            installation: self.installation.clone(),
            cluster_id,
            replaced_ids: replaced_ids.to_vec(),
            ..Record::default()
        }
    }
}
