//! Chooses a member's next step from what it has seen. It is a pure function.
//!
//! Invariants:
//! - No answer and no elapsed time count as a loss of data.
//! - Retired data never starts, and a promise counts only from a member whose server has stopped.
//! - A member removes no entry but its own.

mod recovery;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use view::{VaultState, View};

use crate::state::{Data, Disk, MemberState, Peer, Record, Server, Source};

/// What a person can do if a recovery cannot read the vault.
pub(crate) const IF_DAMAGED: &str = "If the vault is damaged, mend it with `holdfast vault copy \
     --from REPLICA --to VAULT --heal`, or run `holdfast member recover` with --survivor or an \
     earlier --time";

/// What a member does next.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// The decision needs the vault.
    ReadVault,
    /// The server has a quorum.
    Serve,
    /// Nothing, until this has happened.
    Wait(String),
    /// Nothing, until a person has answered this.
    Ask(String),
    /// Nothing: a person has taken the member out.
    Idle,
    /// Starts the server on its data.
    Start,
    /// Stops the server.
    Stop,
    /// Records that the data must not start again, for this reason.
    Retire(&'static str),
    /// Removes the member's former entry, which has this id.
    Remove(u64),
    /// Adds a learner, or continues the one that it has.
    Join(Joining),
    /// Retires the data, and consents to an attempt that replaces this lineage.
    Promise(String),
    /// Compares the data with the vault.
    Compare,
    /// Begins a new cluster.
    Seed(Seeding),
}

/// The details of [`Step::Join`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Joining {
    pub(crate) cluster_id: u64,
    /// The record of a member that serves.
    pub(crate) record: Record,
    pub(crate) keeps_data: bool,
    /// The voters that do not serve.
    pub(crate) absent: Vec<u64>,
}

/// The details of [`Step::Seed`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Seeding {
    pub(crate) source: Source,
    /// Whether a person has chosen the source.
    pub(crate) is_chosen: bool,
    /// Whether a person has declared members lost.
    pub(crate) has_lost_members: bool,
    /// Whether the survivor's entries after its last recorded commit are applied.
    pub(crate) keeps_unconfirmed: bool,
    /// The vault's lineage and revision on which the choice rests.
    pub(crate) vault: (String, i64),
    /// The highest revision that any member has.
    pub(crate) highest_revision: i64,
    pub(crate) replaced_ids: Vec<u64>,
}

/// Decides. The first rule that fits counts.
pub(crate) fn decide(view: &View) -> Step {
    let (own, order) = (&view.own, view.order());
    if own.record.is_retired && own.server != Server::Stopped {
        return Step::Stop;
    }
    if own.disk == Disk::Unknown {
        return Step::Wait("its files to be opened".to_owned());
    }
    if order.is_some() && view.vault.is_none() {
        return Step::ReadVault;
    }
    // Without the vault an order may be an old one, so only the member that has it holds still.
    let order = order.filter(|(member, _)| view.vault().is_some() || member.name == own.name);
    let cluster = view.serving().max_by_key(|(_, data)| data.applied_index);
    if order.is_some_and(|(_, order)| order.source.is_moment() || cluster.is_none()) {
        return recovery::decide(view);
    }
    if let Some(question) = wrong_volume(own) {
        return question;
    }
    if own.usable().is_some_and(|data| view.has_successor(data)) {
        return Step::Retire("a recovery has replaced its cluster");
    }
    match (cluster, own.usable()) {
        (Some((member, cluster)), _) => beside_quorum(view, member, cluster),
        (None, Some(data)) if own.server == Server::Stopped => start(view, data),
        (None, _) => recovery::decide(view),
    }
}

fn wrong_volume(member: &MemberState) -> Option<Step> {
    Some(Step::Ask(format!(
        "{} has the volume of {}. Mount the right one, or correct the flags or run.installation. \
         Or run there: `holdfast member join` to move that data aside, or `holdfast member \
         recover --survivor` to begin a cluster from it",
        member.name,
        member.other_owner()?
    )))
}

/// The vault is asked, but need not answer.
fn start(view: &View, data: &Data) -> Step {
    let is_ahead =
        |vault: &VaultState| vault.cluster_id == data.cluster_id && vault.revision > data.revision;
    if view.vault.is_none() {
        Step::ReadVault
    } else if view.is_superseded(data) {
        Step::Retire("the vault has a cluster that has replaced it")
    } else if data.is_sole_voter() && view.vault().is_some_and(is_ahead) {
        Step::Retire("it is the only voter, and the vault has later revisions")
    } else {
        Step::Start
    }
}

/// `member` serves `cluster`.
fn beside_quorum(view: &View, member: &MemberState, cluster: &Data) -> Step {
    let own = &view.own;
    let mut holders = view.serving().chain(own.usable().map(|data| (own, data)));
    if let Some((other, _)) = holders.find(|(_, data)| data.cluster_id != cluster.cluster_id) {
        return Step::Ask(format!(
            "{} and {} have different clusters. Run `holdfast member join` on each member of the \
             wrong one, which moves its data aside",
            member.name.as_str().min(&other.name),
            member.name.as_str().max(&other.name)
        ));
    }
    let is_absent = |id: &u64| view.serving().all(|(_, data)| data.member_id != *id);
    let join = |keeps_data| {
        let absent = cluster.voters().map(|voter| voter.id).filter(is_absent).collect();
        let (cluster_id, record) = (cluster.cluster_id, member.record.clone());
        Step::Join(Joining { cluster_id, record, keeps_data, absent })
    };
    let find =
        |is_meant: &dyn Fn(&Peer) -> bool| cluster.members.iter().find(|entry| is_meant(entry));
    if let Some(data) = own.usable() {
        return match (find(&|entry| entry.id == data.member_id), own.server) {
            (None, _) => Step::Retire("it was removed from the cluster"),
            _ if own.is_joining => {
                Step::Wait("its vote, and the comparison of its data".to_owned())
            }
            (_, Server::Serving) => Step::Serve,
            (Some(entry), Server::Stopped) if entry.is_learner => join(true),
            (Some(entry), Server::Running) if entry.is_learner => Step::Stop,
            (_, Server::Stopped) if data.is_sole_voter() => {
                Step::Retire("it would serve alone, beside the quorum of the others")
            }
            (_, Server::Stopped) => Step::Start,
            (_, Server::Running) => Step::Wait("its server to reach the leader".to_owned()),
        };
    }
    match (
        find(&|entry| own.is_at(entry) || entry.name == own.name),
        find(&|entry| entry.is_learner),
    ) {
        (Some(entry), _) if own.is_at(entry) => Step::Remove(entry.id),
        _ if !view.serving().any(|(other, _)| own.names(other) || other.names(own)) => {
            Step::Ask(format!(
                "{} serves this installation, but its --initial-cluster and this one do not name each \
             other. A second cluster needs its own run.installation and its own vault",
                member.name
            ))
        }
        (Some(entry), _) if own.record.is_retired => Step::Remove(entry.id),
        (Some(entry), _) => Step::Ask(format!(
            "the member at {} has this one's name. To replace it, run `holdfast member join`",
            entry.peer_urls.join(", ")
        )),
        _ if own.record.has_left => Step::Idle,
        (None, Some(learner)) => Step::Wait(format!(
            "its turn: the learner at {} joins first. If that one is gone, run `holdfast ctl \
             member remove {:x}` on a member that serves",
            learner.peer_urls.join(", "),
            learner.id
        )),
        (None, None) => join(false),
    }
}

/// Holds a promise or a new cluster back until two surveys in a row agree. The answers of one
/// survey are of different moments; if none has changed in the next, all were true at once.
#[derive(Default)]
pub(crate) struct Confirmation(Option<(Step, Vec<Basis>)>);

/// A member's record, and its member list if it may run.
type Basis = (Record, Option<Vec<Peer>>);

impl Confirmation {
    /// Whether the step may be taken now. Every survey must pass through here.
    pub(crate) fn allows(&mut self, view: &View, step: &Step) -> bool {
        let before = self.0.take();
        if !matches!(step, Step::Promise(_) | Step::Seed(_)) {
            return true;
        }
        let basis = |member: &MemberState| {
            (member.record.clone(), member.usable().map(|data| data.members.clone()))
        };
        self.0 = Some((step.clone(), view.members().map(basis).collect()));
        self.0 == before
    }
}
