//! Chooses the way that loses least, from what was seen of the members. It is a pure function.
//!
//! A new cluster is begun only if no member is known to serve, and if the operator has named every
//! voter that gives no answer: it may only be cut off.

mod states;

use crate::support::origin::Origin;
use std::collections::BTreeSet;

use holdfast_api::etcdserverpb::Member;
use holdfast_policies::choice::{self, Holder};
use holdfast_policies::outcome::{Caveat, Kind};
use serde::Serialize;

use super::contents::History;
pub(super) use states::{Details, THIS_NODE, candidates};

/// What a member holds.
#[derive(Debug, Clone, PartialEq)]
pub struct Data {
    /// Its cluster's id.
    pub cluster_id: u64,
    /// Its own; 0 if it has no WAL to tell it.
    pub member_id: u64,
    /// The last revision that it has.
    pub revision: i64,
    /// The members that it knows.
    pub members: Vec<Member>,
    /// How its history compares with the vault's.
    pub history: History,
}

/// What was seen of a member.
#[derive(Debug, Clone, PartialEq)]
pub enum Seen {
    /// It has a quorum.
    Serving(Data),
    /// It has none, or this node has its data and does not run it.
    Holding(Data),
    /// It runs, but tells nothing, for this reason. After a start without a quorum etcd does that.
    Mute(String),
    /// Nothing answers there, or this node has no usable data, for this reason.
    Absent(String),
}

/// A member on another machine.
#[derive(Debug, Clone, PartialEq)]
pub struct Other {
    /// Its name.
    pub name: String,
    /// Its client URL.
    pub url: String,
    /// Its peer URLs, if they are known.
    pub peer_urls: Vec<String>,
    /// Whether `--join` names it.
    pub is_wanted: bool,
    /// What was seen.
    pub seen: Seen,
    /// Whether it has this node's records, as far as both go. `None`: they were not compared.
    pub agrees: Option<bool>,
}

/// All that the decision depends on.
#[derive(Debug, Clone, PartialEq)]
pub struct Situation {
    /// This node's member, as it is to be.
    pub own: Member,
    /// What it has now.
    pub local: Seen,
    /// Every other member that the vault or a member knows.
    pub others: Vec<Other>,
    /// The revision that the vault would restore.
    pub revision: i64,
    /// The id of the cluster that wrote it.
    pub cluster_id: u64,
    /// The ids of the clusters that this one has replaced.
    pub former_ids: BTreeSet<u64>,
    /// Whether the operator has chosen a moment.
    pub goes_back: bool,
    /// What `--join` says.
    pub join: Option<String>,
    /// Whether a run that was killed has already put the wanted data in place.
    pub is_placed: bool,
    /// Whether the operator has chosen this node's data, whatever the vault has.
    pub keeps_survivor: bool,
}

/// What becomes of this node's member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// It starts on the data that it has.
    Keep,
    /// It joins a living cluster as a learner.
    Join,
    /// Its data becomes a new cluster.
    Survivor,
    /// The vault's data becomes a new cluster.
    Restore,
    /// The node has no member, and gets only its files.
    Files,
}

/// The way, with its reasons.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The way.
    pub way: Way,
    /// Why, and what is lost.
    pub reason: String,
    /// For a join: the client URLs of the cluster.
    pub endpoints: Vec<String>,
    /// For a join: the members that are removed first.
    pub removed: Vec<Member>,
    /// For a join: the members that stay.
    pub members: Vec<Member>,
    /// For a join: whether the learner is there already, and goes on with its data.
    pub keeps_data: bool,
    /// What speaks against the way, or remains after it.
    pub caveats: Vec<Caveat>,
}

/// Why nothing is done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// These members must be confirmed as lost.
    #[error(
        "no answer from {}. If such a member is only cut off, you will have two clusters. If they can \
         come back with their data, start them. If they are lost, or stopped until they join, say \
         so: --lost {}",
        details.join("; "), names.join(",")
    )]
    Unconfirmed {
        /// Their names.
        names: Vec<String>,
        /// Each with what was seen.
        details: Vec<String>,
    },
    /// `--lost` has a name that nobody has.
    #[error("--lost {name}: there is no such member; there are {}", known.join(", "))]
    UnknownName {
        /// The name.
        name: String,
        /// The right ones.
        known: Vec<String>,
    },
    /// A member has the data of another cluster.
    #[error("{}", self.message(Origin::Vault))]
    Foreign(String),
    /// Going back, or beginning anew, beside members that run.
    #[error("{why}, but etcd still runs on {}. Run `holdfast recover --stop` there", names.join(", "))]
    StillRunning {
        /// What needs them stopped.
        why: &'static str,
        /// Their names.
        names: Vec<String>,
    },
    /// This node's member tells nothing, and its files cannot be read while it runs.
    #[error("etcd runs here, but cannot be asked ({0}). Run `holdfast recover --stop` first")]
    Unreadable(String),
    /// Another member has more than this node and the vault.
    #[error("{}", self.message(Origin::Vault))]
    NewerElsewhere {
        /// Its name.
        name: String,
        /// Its revision.
        revision: i64,
    },
    /// This node and the vault each have what the other lacks.
    #[error("{}", self.message(Origin::Vault))]
    Choice {
        /// How that came about.
        why: &'static str,
        /// This node's revision.
        own: i64,
        /// The vault's.
        stored: i64,
    },
    /// The cluster that serves may be the wrong one.
    #[error(
        "{name} serves, but {why}. Choose: --join {name} makes this node a member of that \
         cluster; or run `holdfast recover --stop` on its members, and recover here again"
    )]
    Doubtful {
        /// A member of it.
        name: String,
        /// What speaks against it.
        why: String,
    },
    /// Another member and the vault each have what the other lacks.
    #[error("{}", self.message(Origin::Vault))]
    OtherHistory {
        /// Its name.
        name: String,
        /// Its revision.
        revision: i64,
    },
    /// `--survivor` on a node without data.
    #[error("--survivor needs this cluster's data on this node, and there is: {0}")]
    NoSurvivor(String),
    /// Another member runs, and may have more.
    #[error(
        "etcd runs on {name} but tells nothing ({reason}). It may have newer data: recover there \
         first, or stop it with `holdfast recover --stop` and name it in --lost"
    )]
    Mute {
        /// Its name.
        name: String,
        /// What was seen.
        reason: String,
    },
    /// `--join` names no living cluster.
    #[error("{}", self.message(Origin::Vault))]
    NothingToJoin {
        /// What it says.
        target: String,
        /// What was seen there.
        seen: String,
    },
    /// Two clusters serve.
    #[error("{0} and {1} serve different clusters: choose one with --join, and stop the other")]
    TwoClusters(String, String),
    /// A living member has this node's name.
    #[error("the member {0} runs on another machine: give this one another name with --name")]
    NameInUse(String),
}

impl Refusal {
    /// The message for a recovery from this origin.
    pub fn message(&self, origin: Origin) -> String {
        let (newest, flags) = (origin.newest(), origin.choose("--from and --cluster", "--file"));
        match self {
            Refusal::Foreign(name) => format!(
                "{name} holds another cluster than the one in this {origin}. Check {flags}; \
                 if that data is of no use, stop its etcd (`holdfast recover --stop`) and move \
                 its directory away. If it has lost its keys in a crash, stop it and run this again"
            ),
            Refusal::NewerElsewhere { name, revision } => format!(
                "{name} has newer data than this node and the {origin}, revision {revision}: recover there"
            ),
            Refusal::Choice { why, own, stored } => format!(
                "{why}. Choose: --survivor continues from this node's data, revision {own}; --revision \
                 {stored} restores the {origin}'s"
            ),
            Refusal::OtherHistory { name, revision } => format!(
                "{name} has revision {revision} of another history than {newest}. Choose: \
                 recover there; or run `holdfast recover --stop` there and name it in --lost"
            ),
            Refusal::NothingToJoin { target, seen } => format!(
                "{target} serves no cluster of this {origin} ({seen}): recover that node first"
            ),
            _ => self.to_string(),
        }
    }
}

impl Data {
    /// For two that serve. An id is not enough: a wiped member gets its old one.
    fn serves_with(&self, other: &Data) -> bool {
        let lists = |one: &Data, id| one.members.iter().any(|it| it.id == id);
        self.cluster_id == other.cluster_id
            && lists(self, other.member_id)
            && lists(other, self.member_id)
    }
}

impl Seen {
    /// The data, if it shares a past with the vault's.
    pub(super) fn related(&self) -> Option<&Data> {
        self.data().filter(|it| matches!(it.history, History::Same | History::Diverged))
    }

    /// The data, whatever its history.
    pub fn data(&self) -> Option<&Data> {
        match self {
            Seen::Serving(data) | Seen::Holding(data) => Some(data),
            Seen::Mute(_) | Seen::Absent(_) => None,
        }
    }

    /// The same, if it has a quorum.
    pub fn living(&self) -> Option<&Data> {
        self.related().filter(|_| matches!(self, Seen::Serving(_)))
    }

    fn has(&self, history: History) -> bool {
        self.data().is_some_and(|data| data.history == history)
    }
}

impl std::fmt::Display for Seen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            _ if self.has(History::Empty) => f.write_str("an empty cluster that started by itself"),
            _ if self.has(History::Foreign) => f.write_str("the data of another cluster"),
            Seen::Serving(data) => write!(f, "serves with a quorum, revision {}", data.revision),
            Seen::Holding(data) => write!(f, "has revision {}, without a quorum", data.revision),
            Seen::Mute(reason) => write!(f, "runs, but tells nothing: {reason}"),
            Seen::Absent(reason) => f.write_str(reason),
        }
    }
}

pub(super) fn shares_url(one: &[String], other: &[String]) -> bool {
    one.iter().any(|url| other.contains(url))
}

/// What is said of members that differ from this node, while another agrees with it.
pub(super) fn has_other_data(names: &str) -> Caveat {
    let text =
        format!("the data of {names} differs from this node's: run `holdfast recover` there");
    Caveat::new(Kind::OtherMembers, text)
}

impl Decision {
    pub(super) fn new(way: Way, reason: impl Into<String>) -> Decision {
        let (endpoints, removed, members, caveats) = Default::default();
        let reason = reason.into();
        Decision { way, reason, endpoints, removed, members, keeps_data: false, caveats }
    }

    /// Whether both lead to the same steps.
    pub fn does_the_same_as(&self, other: &Decision) -> bool {
        (self.way, &self.removed, self.keeps_data) == (other.way, &other.removed, other.keeps_data)
    }
}

/// Decides. `lost`: the members that the operator has named.
///
/// # Errors
/// See [`Refusal`].
pub(super) fn decide(
    origin: Origin,
    (situation, details): (&Situation, &Details),
    lost: &[String],
) -> Result<Decision, Refusal> {
    let it = Judge { origin, seen: situation, details, lost };
    it.check_identity()?;
    it.check_names()?;
    let mut decision = match it.living()? {
        _ if situation.goes_back => it.go_back()?,
        Some(cluster) => it.beside(cluster)?,
        None => it.without_quorum()?,
    };
    // After a total loss all nodes have begun one, and each is joined in its turn.
    let kind = if decision.way == Way::Keep { Kind::OtherMembers } else { Kind::FurtherNode };
    for other in situation.others.iter().filter(|other| other.seen.has(History::Empty)) {
        let text = format!(
            "{} serves an empty cluster, which misleads every kubelet that reaches it: join that \
             node next",
            other.name
        );
        decision.caveats.push(Caveat::new(kind, text));
    }
    let is_former =
        |it: &&Other| it.seen.related().is_some_and(|it| it.cluster_id != situation.cluster_id);
    let is_default_restore = decision.way == Way::Restore && !situation.goes_back;
    for other in situation.others.iter().filter(is_former).filter(|_| is_default_restore) {
        let text = format!(
            "{} has data of another history than {}; to continue from that, \
             recover there with --survivor",
            other.name,
            origin.newest()
        );
        decision.caveats.push(Caveat::new(Kind::OtherTimeline, text));
    }
    Ok(decision)
}

/// What a cluster lacks that has come up with members which told nothing before.
pub(super) fn lacking_after_start(
    origin: Origin,
    (situation, details): (&Situation, &Details),
    cluster: &Data,
) -> Vec<Caveat> {
    let it = Judge { origin, seen: situation, details, lost: &[] };
    Vec::from_iter(it.behind(cluster).into_iter().chain(it.later_writes([cluster].into_iter())))
}

struct Judge<'a> {
    origin: Origin,
    seen: &'a Situation,
    details: &'a Details,
    lost: &'a [String],
}

impl<'a> Judge<'a> {
    fn others(&self, test: impl Fn(&Other) -> bool) -> impl Iterator<Item = &'a Other> {
        self.seen.others.iter().filter(move |other| test(other))
    }

    fn is_lost(&self, other: &Other) -> bool {
        self.lost.contains(&other.name)
    }

    fn check_names(&self) -> Result<(), Refusal> {
        let others = self.seen.others.iter().map(|other| other.name.clone());
        let known: BTreeSet<_> = others.chain([self.seen.own.name.clone()]).collect();
        if let Some(name) = self.lost.iter().find(|name| !known.contains(*name)) {
            let known = known.into_iter().collect();
            return Err(Refusal::UnknownName { name: name.clone(), known });
        }
        Ok(())
    }

    fn check_identity(&self) -> Result<(), Refusal> {
        let foreign = self.others(|it| it.seen.has(History::Foreign) && !self.is_lost(it)).next();
        match (&self.seen.local, foreign) {
            (Seen::Mute(reason), _) => Err(Refusal::Unreadable(reason.clone())),
            (local, _) if local.has(History::Foreign) => Err(Refusal::Foreign("this node".into())),
            (_, Some(other)) => Err(Refusal::Foreign(other.name.clone())),
            _ => Ok(()),
        }
    }

    /// The cluster that serves, or the one that `--join` names.
    fn living(&self) -> Result<Option<&'a Data>, Refusal> {
        let is_free = self.seen.join.is_none();
        let others = self.others(|it| is_free || it.is_wanted).map(|it| (&*it.name, &it.seen));
        let all = others.chain(is_free.then_some(("this node", &self.seen.local)));
        let mut living = all.filter_map(|(name, seen)| Some((name, seen.living()?)));
        let Some((first, cluster)) = living.next() else { return Ok(None) };
        match living.find(|(_, data)| !data.serves_with(cluster)) {
            Some((second, _)) => Err(Refusal::TwoClusters(first.to_owned(), second.to_owned())),
            None => Ok(Some(cluster)),
        }
    }

    /// This node's entry in a list of members, if that member can start on its data.
    fn own_entry(&self, cluster: &'a Data) -> Option<&'a Member> {
        let local = self.seen.local.related().filter(|it| it.cluster_id == cluster.cluster_id)?;
        let listed = cluster.members.iter().find(|member| member.id == local.member_id);
        let listed = listed.filter(|_| !self.details.is_damaged);
        listed.filter(|member| shares_url(&member.peer_urls, &self.seen.own.peer_urls))
    }

    /// The other members that serve in a cluster.
    fn members_of(&self, cluster: &'a Data) -> impl Iterator<Item = &'a Other> {
        self.others(|it| it.seen.living().is_some_and(|it| it.serves_with(cluster)))
    }

    /// What a cluster lacks of the vault's newest state.
    fn shortfall(&self, cluster: &Data) -> Option<String> {
        let Situation { revision: stored, cluster_id, former_ids, .. } = self.seen;
        let (origin, newest) = (self.origin, self.origin.newest());
        if cluster.cluster_id != *cluster_id && former_ids.contains(&cluster.cluster_id) {
            return Some(format!(
                "{newest} state, revision {stored}, is of a cluster that has replaced it"
            ));
        }
        if cluster.history == History::Diverged {
            return Some(format!("its records are not those of {newest} state"));
        }
        (cluster.revision < *stored)
            .then(|| format!("it has revision {}, and the {origin} has {stored}", cluster.revision))
    }

    /// The same as a loss, for a cluster that is kept.
    fn behind(&self, cluster: &Data) -> Option<Caveat> {
        let text = format!(
            "the cluster serves, but {}. To go there, give --revision {}",
            self.shortfall(cluster)?,
            self.seen.revision
        );
        Some(Caveat::new(Kind::BehindVault, text))
    }

    /// The doubt if a store knows of writes that the vault cannot restore, and that none of these
    /// members has.
    fn later_writes<'b>(&self, members: impl Iterator<Item = &'b Data>) -> Option<Caveat> {
        let own = members.filter(|data| data.cluster_id == self.seen.cluster_id);
        let revision = own.map(|data| data.revision).max()?;
        let store = choice::served_after(&self.details.stores, revision.max(self.seen.revision))?;
        let text = format!(
            "the members have revision {revision}, but the cluster has reached {}: {}",
            store.bound.revision, store.text
        );
        Some(Caveat::new(Kind::NewerThanMember, text))
    }

    /// What can be said of members that have all which the vault has.
    fn no_loss(&self, later: Option<&Caveat>) -> &'static str {
        match (later, self.details.has_fallback_chain()) {
            (Some(_), _) => "later writes are missing",
            (None, true) => "a fallback chain may have other writes",
            (None, false) => "nothing is lost",
        }
    }

    fn beside(&self, cluster: &'a Data) -> Result<Decision, Refusal> {
        let living = self.seen.local.living();
        let members = Vec::from_iter(self.members_of(cluster));
        let differing = Vec::from_iter(members.iter().filter(|it| self.seen.differs(it)));
        let stands_alone =
            !differing.is_empty() && members.iter().all(|it| it.agrees != Some(true));
        let entry = self
            .own_entry(cluster)
            .filter(|_| !stands_alone && living.is_none_or(|it| it.serves_with(cluster)));
        // A member that does not come up on its data is replaced if the operator asks for a join.
        let is_free = self.seen.join.is_none() && !self.seen.keeps_survivor;
        if entry.is_none_or(|it| it.is_learner) || living.is_none() && !is_free {
            return self.join(cluster, entry, stands_alone);
        }
        let (shortfall, later) = (self.behind(cluster), self.later_writes([cluster].into_iter()));
        let no_loss = self.no_loss(later.as_ref());
        let loss = if shortfall.is_none() { format!("; {no_loss}") } else { String::new() };
        let reason = format!("the cluster has a quorum, and this node has its data{loss}");
        let mut decision = Decision::new(Way::Keep, reason);
        decision.caveats.extend(shortfall);
        decision.caveats.extend(differing.iter().map(|it| has_other_data(&it.name)).chain(later));
        Ok(decision)
    }

    /// Says what a join sets aside. If that may be the better data, only `--join` allows it.
    fn loss_by_join(&self, cluster: &'a Data, apart: Option<&Data>) -> Result<String, Refusal> {
        let is_replaced =
            |it: &&Data| it.cluster_id != cluster.cluster_id && !self.seen.is_current(it);
        let own = apart
            .filter(|it| !is_replaced(it))
            .map(|it| format!("this node has data of another history, revision {}", it.revision));
        let shortfall = self.shortfall(cluster);
        let doubts = Vec::from_iter(shortfall.iter().cloned().chain(own));
        if let Some(member) = self.members_of(cluster).next().filter(|_| self.seen.join.is_none())
            && !doubts.is_empty()
        {
            return Err(Refusal::Doubtful {
                name: member.name.clone(),
                why: doubts.join(", and "),
            });
        }
        let set_aside = apart
            .map(|it| format!("what only this node has, up to revision {}, is lost", it.revision));
        let losses = Vec::from_iter(shortfall.into_iter().chain(set_aside));
        let no_loss = self.no_loss(self.later_writes([cluster].into_iter()).as_ref());
        Ok(if losses.is_empty() { no_loss.to_owned() } else { losses.join("; ") })
    }

    /// `entry`: the member whose data this node has. `differs`: the cluster has other records.
    fn join(
        &self,
        cluster: &'a Data,
        entry: Option<&Member>,
        differs: bool,
    ) -> Result<Decision, Refusal> {
        let (own, serves) = (&self.seen.own, self.seen.local.living().is_some());
        let is_member = |it: &Other| it.seen.living().is_some_and(|it| it.serves_with(cluster));
        if self.seen.keeps_survivor {
            let names = self.members_of(cluster).map(|it| it.name.clone()).collect();
            return Err(Refusal::StillRunning { why: "--survivor begins a new cluster", names });
        }
        let is_apart = |it: &&Data| {
            differs || it.cluster_id != cluster.cluster_id || serves && entry.is_none()
        };
        let loss = self.loss_by_join(cluster, self.seen.local.related().filter(is_apart))?;
        let reason = format!("the cluster has a quorum without this node; {loss}");
        let keeps_data = entry.is_some_and(|it| it.is_learner);
        let mut decision = Decision { keeps_data, ..Decision::new(Way::Join, reason) };
        let mut absent = Vec::new();
        for member in &cluster.members {
            let other = self.others(|it| shares_url(&it.peer_urls, &member.peer_urls)).next();
            let is_absent = other.is_some_and(|it| matches!(it.seen, Seen::Absent(_)));
            let is_removed = match other {
                _ if shares_url(&member.peer_urls, &own.peer_urls) => {
                    !(keeps_data || member.is_learner && member.name.is_empty())
                }
                _ if member.name == own.name && is_absent => true,
                _ if member.name == own.name => return Err(Refusal::NameInUse(own.name.clone())),
                Some(other) if is_absent => {
                    absent.push(other);
                    true
                }
                _ => false,
            };
            let list = if is_removed { &mut decision.removed } else { &mut decision.members };
            list.push(member.clone());
        }
        self.check_confirmed(absent)?;
        let has_other_cluster = |it: &Other| it.seen.living().is_some() && !is_member(it);
        let warning =
            |it: &Other| format!("{} still serves another cluster: join that node next", it.name);
        let others = self.others(has_other_cluster).map(warning);
        decision.caveats.extend(others.map(|text| Caveat::new(Kind::OtherMembers, text)));
        decision.endpoints = self.members_of(cluster).map(|it| it.url.clone()).collect();
        if decision.endpoints.is_empty() {
            return Err(Refusal::Unreadable(
                "it serves at another address than its own".to_owned(),
            ));
        }
        Ok(decision)
    }

    fn go_back(&self) -> Result<Decision, Refusal> {
        let runs = |it: &Other| it.seen.related().is_some() || matches!(it.seen, Seen::Mute(_));
        let mut names: BTreeSet<_> = self.others(runs).map(|it| it.name.clone()).collect();
        // A quorum of several is proof of members that this node does not see.
        let voters = self.seen.local.living().iter().flat_map(|it| &it.members).count();
        if names.is_empty() && voters > 1 {
            names.insert("other members".to_owned());
        }
        if !names.is_empty() {
            let why = "going back in time begins a new cluster";
            return Err(Refusal::StillRunning { why, names: names.into_iter().collect() });
        }
        if self.seen.is_placed {
            return Ok(self.finish());
        }
        self.check_all_confirmed()?;
        let revision = self.seen.revision;
        let reason = format!("a moment was chosen; all that follows revision {revision} is lost");
        Ok(Decision::new(Way::Restore, reason))
    }

    fn finish(&self) -> Decision {
        Decision::new(Way::Keep, "an interrupted recovery has put the data in place already")
    }

    fn without_quorum(&self) -> Result<Decision, Refusal> {
        if self.seen.is_placed && self.seen.join.is_none() {
            return Ok(self.finish());
        }
        if self.can_have_quorum() {
            let has_mute = self.seen.has_mute();
            let all = self.seen.others.iter().map(|it| &it.seen).chain([&self.seen.local]);
            let later = self.later_writes(all.filter_map(Seen::related)).filter(|_| !has_mute);
            let reason = match has_mute {
                true => {
                    "with this node a majority runs; members that tell nothing are compared \
                     after the start"
                }
                false => &format!(
                    "with this node, a majority of the members has its data; {}",
                    self.no_loss(later.as_ref())
                ),
            };
            // A member that is alone is compared with the stores when the plan is made.
            let has_fellows = self.others(|it| it.seen.related().is_some()).next().is_some();
            let caveats = Vec::from_iter(later.filter(|_| has_fellows));
            return Ok(Decision { caveats, ..Decision::new(Way::Keep, reason) });
        }
        if let Some(target) = self.seen.join.clone() {
            let seen = self.others(|it| it.is_wanted).map(|it| format!("{}: {}", it.url, it.seen));
            return Err(Refusal::NothingToJoin { target, seen: Vec::from_iter(seen).join("; ") });
        }
        let all = candidates(self.seen, self.details);
        let choice = choice::choose(&all);
        let best = choice.as_ref().map_or(self.seen.revision, |choice| choice.position.revision);
        let chosen = choice.map(|choice| choice.chosen);
        let member = chosen.filter(|chosen| chosen.holder == Holder::Member).map(|one| &*one.name);
        let survivor = self.seen.local.related().filter(|_| member == Some(THIS_NODE));
        if survivor.is_none()
            && self.seen.local.related().is_none_or(|own| !self.seen.is_current(own))
        {
            self.check_nothing_to_choose()?;
        }
        for other in &self.seen.others {
            let name = other.name.clone();
            match (&other.seen, other.seen.related()) {
                (Seen::Mute(reason), _) => {
                    return Err(Refusal::Mute { name, reason: reason.clone() });
                }
                _ if self.seen.keeps_survivor && self.seen.differs(other) => {}
                (_, Some(data))
                    if member == Some(&name)
                        || self.seen.is_current(data) && data.revision > best =>
                {
                    return Err(Refusal::NewerElsewhere { name, revision: data.revision });
                }
                (_, Some(data)) if !self.seen.keeps_survivor && self.is_unrecorded(data, best) => {
                    return Err(Refusal::OtherHistory { name, revision: data.revision });
                }
                _ => {}
            }
        }
        self.check_all_confirmed()?;
        let origin = self.origin;
        let (way, source) = match survivor {
            Some(_) if self.seen.keeps_survivor => {
                (Way::Survivor, "this node's data was chosen".to_owned())
            }
            Some(_) => (Way::Survivor, format!("this node has all that the {origin} has")),
            None => (Way::Restore, format!("no member has newer data than the {origin}")),
        };
        let reason =
            format!("there is no quorum, and {source}; writes after revision {best} are lost");
        Ok(Decision::new(way, reason))
    }

    /// Before a restore takes the place of this node's data.
    fn check_nothing_to_choose(&self) -> Result<(), Refusal> {
        let Situation { local, revision: stored, .. } = self.seen;
        let why = match local.related() {
            None if self.seen.keeps_survivor => return Err(Refusal::NoSurvivor(local.to_string())),
            Some(data) if data.cluster_id != self.seen.cluster_id => self.origin.choose(
                "this node has the data of the cluster before the vault's newest, which a recovery began",
                "this node has the data of the cluster before the file's, which a recovery began",
            ),
            Some(data) if data.cluster_id == self.seen.cluster_id && data.revision > *stored => {
                self.origin.choose(
                    "this node's data goes further than the vault's, but differs from it",
                    "this node's data goes further than the file's, but differs from it",
                )
            }
            _ => return Ok(()),
        };
        Err(Refusal::Choice { why, own: local.data().map_or(0, |it| it.revision), stored: *stored })
    }

    /// Whether it may have writes that are not in the vault, and that no recovery has given up.
    fn is_unrecorded(&self, data: &Data, best: i64) -> bool {
        match data.cluster_id == self.seen.cluster_id {
            true => data.revision > best,
            false => {
                !self.seen.former_ids.contains(&data.cluster_id)
                    && self.seen.local.related().is_none_or(|it| it.cluster_id != data.cluster_id)
            }
        }
    }

    /// Whether starting this node's member is enough for a quorum with data that is not stale.
    fn can_have_quorum(&self) -> bool {
        let Some(local) = self.seen.local.related() else { return false };
        let voters = Vec::from_iter(local.members.iter().filter(|it| !it.is_learner));
        let is_fellow = |other: &Other| {
            let has_data = match &other.seen {
                Seen::Mute(_) => !self.is_lost(other),
                seen => seen.related().is_some_and(|it| it.cluster_id == local.cluster_id),
            };
            has_data
                && !self.seen.differs(other)
                && voters.iter().any(|it| shares_url(&it.peer_urls, &other.peer_urls))
        };
        let fellows = Vec::from_iter(self.others(is_fellow));
        let has_target = self.seen.join.is_none() || fellows.iter().any(|it| it.is_wanted);
        let fellows = Vec::from_iter(fellows.iter().map(|other| other.seen.related()));
        let is_fresh = fellows.iter().any(|data| data.is_none_or(|it| self.seen.is_current(it)))
            || self.seen.is_current(local);
        self.own_entry(local).is_some()
            && (fellows.len() + 1) * 2 > voters.len()
            && (!fellows.is_empty() || local.cluster_id == self.seen.cluster_id)
            && is_fresh
            && has_target
    }

    fn check_all_confirmed(&self) -> Result<(), Refusal> {
        self.check_confirmed(self.others(|it| matches!(it.seen, Seen::Absent(_))).collect())
    }

    fn check_confirmed(&self, absent: Vec<&Other>) -> Result<(), Refusal> {
        if absent.iter().all(|other| self.is_lost(other)) {
            return Ok(());
        }
        let details = absent.iter().map(|it| format!("{} at {} ({})", it.name, it.url, it.seen));
        let details = details.collect();
        let names: BTreeSet<_> = absent.into_iter().map(|other| other.name.clone()).collect();
        Err(Refusal::Unconfirmed { names: names.into_iter().collect(), details })
    }
}

#[cfg(test)]
mod tests;
