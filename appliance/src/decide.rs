//! Chooses a member's next step from what it has seen. It is a pure function.
//!
//! Invariants:
//! - No answer and no elapsed time count as a loss of data.
//! - Retired data never starts, and a promise counts only from a member whose server has stopped.
//! - A member removes no entry but its own, and that of a learner which nobody expects.
//! - Nobody starts below the floor (`floor.rs`), and nobody is ready with other data than the
//!   majority (`readiness.rs`).

mod floor;
mod readiness;
mod recovery;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod users;
mod view;

pub(crate) use users::{OwnUsers, StoredUsers};
pub(crate) use view::{History, Silence, Unproven, VaultState, View};

use crate::state::{Data, Disk, MemberState, Peer, Record, Server, Source, Start};

/// What a person can do if a recovery cannot read the vault.
pub(crate) const IF_DAMAGED: &str = "If the vault is damaged, mend it with `holdfast vault copy \
     --from REPLICA --to VAULT --heal`, or run `holdfast member recover` with --survivor or an \
     earlier --time";

const JOINING: &str = "its vote, and the comparison of its data";
const REPLACED: &str = "the vault has a cluster that has replaced it";

/// What a member does next.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// The decision needs the vault.
    ReadVault,
    /// It is ready. With its position, if the quorum is a checked one.
    Serve(Option<Start>),
    /// Nothing, until this has happened.
    Wait(String),
    /// Nothing, until a person has answered this.
    Ask(String),
    /// The same, and it records that its data differs from that of other members.
    Diverged(String),
    /// Nothing: a person has taken the member out.
    Idle,
    /// Records an unchecked start at this position, and starts the server on its data.
    Start(Start),
    /// Records that its start is unchecked, and counts as one at this position.
    Unchecked(Start),
    /// Records that it is checked, beside these processes.
    Checked(Vec<u64>),
    /// Compares its running server with that of this member.
    CompareWith(String),
    /// Stops the server.
    Stop,
    /// Records that the data must not start again, for this reason.
    Retire(&'static str),
    /// Removes the entry with this id.
    Remove(u64),
    /// Adds a learner, or continues the one that it has.
    Join(Box<Joining>),
    /// Retires the data, and consents to an attempt that replaces this timeline.
    Promise(String),
    /// Compares the data with the vault.
    Compare,
    /// Begins a new cluster.
    Found(Foundation),
}

/// The details of [`Step::Join`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Joining {
    pub(crate) cluster_id: u64,
    /// The record of a member that serves, with what is known of the quorum's start.
    pub(crate) record: Record,
    pub(crate) keeps_data: bool,
    /// The voters that do not serve.
    pub(crate) absent: Vec<u64>,
}

/// The details of [`Step::Found`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Foundation {
    pub(crate) source: Source,
    /// Whether a person has chosen the source.
    pub(crate) is_chosen: bool,
    /// Whether a person has accepted the doubts about the vault's state.
    pub(crate) accepts_partial: bool,
    /// Whether a person has declared members lost.
    pub(crate) has_lost_members: bool,
    /// Whether no volume remembers the vault's cluster, which may then run somewhere else.
    pub(crate) is_stranger: bool,
    /// Whether the survivor's entries after its last recorded commit are applied.
    pub(crate) keeps_unconfirmed: bool,
    /// The vault's timeline and revision on which the choice rests.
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
        let is_stopped = own.server == Server::Stopped;
        let what = if is_stopped { "its files to be opened" } else { "its server to answer" };
        return Step::Wait(what.to_owned());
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
    if let Some(step) = floor::check_own_data(view) {
        return step;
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
    let own = &view.own;
    let has_answer = view.vault().is_some()
        || view.others.values().flatten().any(|member| member.disk != Disk::Unknown);
    if view.vault.is_none() {
        Step::ReadVault
    } else if view.is_superseded(data) {
        Step::Retire(REPLACED)
    } else if !floor::may_vote(view, own, data) {
        recovery::decide(view)
    } else if data.is_sole_voter() && own.configured.len() > 1 && !has_answer {
        Step::Wait(
            "an answer from the vault or another member, since its data has it as the only voter"
                .to_owned(),
        )
    } else {
        floor::start(view, data)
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
    match (own.usable(), own.server) {
        (Some(_), Server::Serving) if own.is_joining => return Step::Wait(JOINING.to_owned()),
        (Some(data), Server::Serving) => return readiness::decide(view, data),
        (_, Server::Stopped) => {
            if let Some(step) = floor::check_quorum(view, member, cluster) {
                return step;
            }
        }
        _ => {}
    }
    let is_absent = |id: &u64| view.serving().all(|(_, data)| data.member_id != *id);
    let join = |keeps_data| {
        let absent = cluster.voters().map(|voter| voter.id).filter(is_absent).collect();
        let (cluster_id, unchecked) = (cluster.cluster_id, floor::of_joiner(view, cluster));
        let record = Record { unchecked, ..member.record.clone() };
        Step::Join(Joining { cluster_id, record, keeps_data, absent }.into())
    };
    let find =
        |is_meant: &dyn Fn(&Peer) -> bool| cluster.members.iter().find(|entry| is_meant(entry));
    if let Some(data) = own.usable() {
        return match (find(&|entry| entry.id == data.member_id), own.server) {
            (None, _) => Step::Retire("it was removed from the cluster"),
            _ if own.is_joining => Step::Wait(JOINING.to_owned()),
            (Some(entry), Server::Stopped) if entry.is_learner => join(true),
            (Some(entry), Server::Running) if entry.is_learner => Step::Stop,
            (_, Server::Stopped) if data.is_sole_voter() => {
                Step::Retire("it would serve alone, beside the quorum of the others")
            }
            (_, Server::Stopped) => floor::start(view, data),
            _ => Step::Wait("its server to reach the leader".to_owned()),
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
        // A learner has no vote, so its removal harms nobody.
        (None, Some(learner)) if !is_expected(view, learner) => Step::Remove(learner.id),
        (None, Some(learner)) => Step::Wait(format!(
            "its turn: the learner at {} joins first. If that one is gone, run `holdfast ctl \
             member remove {:x}` on a member that serves",
            learner.peer_urls.join(", "),
            learner.id
        )),
        (None, None) => join(false),
    }
}

/// Whether the flags of any member that answers name this entry.
fn is_expected(view: &View, entry: &Peer) -> bool {
    let mut urls = view.members().flat_map(|member| member.configured.values());
    urls.any(|url| entry.peer_urls.contains(url))
}

/// Holds a promise, a new cluster or a stop for want of a witness back until two surveys in a row
/// agree. The answers of one survey are of different moments; if none has changed in the next,
/// all were true at once.
#[derive(Default)]
pub(crate) struct Confirmation(Option<(Step, Vec<Basis>)>);

/// A member's record, and its member list if it may run.
type Basis = (Record, Option<Vec<Peer>>);

impl Confirmation {
    /// Whether the step may be taken now. Every survey must pass through here.
    pub(crate) fn allows(&mut self, view: &View, step: &Step) -> bool {
        let before = self.0.take();
        if !matches!(step, Step::Promise(_) | Step::Found(_) | Step::Retire(floor::HIDDEN)) {
            return true;
        }
        let basis = |member: &MemberState| {
            (member.record.clone(), member.usable().map(|data| data.members.clone()))
        };
        self.0 = Some((step.clone(), view.members().map(basis).collect()));
        self.0 == before
    }
}
