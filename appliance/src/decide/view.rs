//! All that a member's decision depends on.

use super::StoredUsers;
use crate::state::{Data, MemberState, Order, Position, Roster, Server};
use holdfast_policies::choice::Candidate;
use std::collections::BTreeMap;

/// The result of one survey. The answers are of different moments: the member's own comes first,
/// and the vault's last.
#[derive(Debug, Clone)]
pub(crate) struct View {
    pub(crate) own: MemberState,
    /// The answer of each other member, or why there is none.
    pub(crate) others: BTreeMap<String, Result<MemberState, Silence>>,
    /// `None`: it was not read.
    pub(crate) vault: Option<Result<VaultState, String>>,
    /// How its running server relates to the vault; `None`: that is not known.
    pub(crate) history: Option<History>,
    /// `recovery: ask`.
    pub(crate) asks_first: bool,
}

/// Why a member has given no answer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Silence {
    pub(crate) reason: String,
    /// Whether its address accepts connections, so that its server may run.
    pub(crate) is_listening: bool,
}

/// How a member that serves relates to the vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    /// Nothing contradicts the vault, or the vault has nothing of its cluster.
    Continues(Unproven),
    /// It lacks the vault's last records or users, or has other records.
    Differs,
    /// A recovery has replaced its cluster.
    Replaced,
}

/// What the vault has, and a running server cannot show. It must have had that at its start, or
/// have written it into the vault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Unproven {
    /// The vault's last revision if the server has compacted it, or refuses the login; or else 0.
    pub(crate) revision: i64,
    /// The epoch of the log that has the vault's last revision.
    pub(crate) epoch: Option<u64>,
    pub(crate) users: StoredUsers,
    /// Whether the server is known to authenticate.
    pub(crate) is_auth_enabled: bool,
}

/// What the vault holds.
#[derive(Debug, Clone, Default)]
pub(crate) struct VaultState {
    /// The id of its newest timeline.
    pub(crate) timeline: String,
    /// Whether it has ever had a snapshot.
    pub(crate) has_data: bool,
    /// The cluster of its newest state.
    pub(crate) cluster_id: u64,
    /// The revision of that state.
    pub(crate) revision: i64,
    /// The raft index of its newest snapshot, which has its users.
    pub(crate) raft_index: u64,
    /// Why that state cannot be found.
    pub(crate) damage: Option<String>,
    /// Why no claim can be committed, or why its newest commits are lost. It still gives a floor.
    pub(crate) unwritable: Option<String>,
    /// Why a person must agree before a cluster begins without a survivor.
    pub(crate) doubt: Option<String>,
    /// What the stores offer, if they were asked.
    pub(crate) candidates: Vec<Candidate>,
    /// The installation that has claimed it, and the rest of the claim.
    pub(crate) installation: Option<String>,
    pub(crate) replaced_ids: Vec<u64>,
    pub(crate) members: Roster,
}

impl VaultState {
    pub(crate) fn position(&self) -> Position {
        Position { revision: self.revision, index: self.raft_index }
    }
}

impl View {
    /// The members that have answered, and this one.
    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberState> {
        self.others.values().flatten().chain([&self.own])
    }

    pub(crate) fn vault(&self) -> Option<&VaultState> {
        self.vault.as_ref()?.as_ref().ok()
    }

    /// Whether a member belongs to a cluster that has replaced this one.
    pub(super) fn has_successor(&self, data: &Data) -> bool {
        self.members().any(|member| member.record.replaced_ids.contains(&data.cluster_id))
    }

    /// Whether a member or the vault knows of such a cluster.
    pub(super) fn is_superseded(&self, data: &Data) -> bool {
        self.has_successor(data)
            || self.vault().is_some_and(|vault| vault.replaced_ids.contains(&data.cluster_id))
    }

    /// The members whose data no recovery has given up.
    pub(super) fn survivors(&self) -> impl Iterator<Item = (&MemberState, &Data)> {
        let all = self.members().filter_map(|member| Some((member, member.data()?)));
        all.filter(|(_, data)| !self.is_superseded(data))
    }

    /// The voters that have a quorum, and are not about to stop.
    pub(crate) fn serving(&self) -> impl Iterator<Item = (&MemberState, &Data)> {
        let serving = self.members().filter(|member| member.server == Server::Serving);
        let serving = serving.filter_map(|member| Some((member, member.usable()?)));
        serving.filter(|(_, data)| !self.has_successor(data))
    }

    /// The same, without this member.
    pub(crate) fn others_serving(&self) -> impl Iterator<Item = (&MemberState, &Data)> {
        self.serving().filter(|(member, _)| member.name != self.own.name)
    }

    /// Everyone that the vault, a member's data or a member's flags name. The own flags have the
    /// last word on a URL.
    pub(crate) fn roster(&self) -> BTreeMap<&String, &String> {
        let is_own =
            |vault: &&VaultState| vault.installation.as_ref() == Some(&self.own.installation);
        let claimed = self.vault().filter(is_own).into_iter().flat_map(|vault| &vault.members);
        let listed = self.survivors().filter(|(member, _)| member.other_owner().is_none());
        let listed = listed.flat_map(|(_, data)| data.roster());
        claimed.chain(listed).chain(self.members().flat_map(|member| &member.configured)).collect()
    }

    /// Those of them that have yet to be asked.
    pub(crate) fn unasked(&self) -> Roster {
        let is_new = |name| name != &self.own.name && !self.others.contains_key(name);
        let unasked = self.roster().into_iter().filter(|(name, _)| is_new(*name));
        unasked.map(|(name, url)| (name.clone(), url.clone())).collect()
    }

    /// The newest answer of a person, and the member that got it. One for an earlier attempt does
    /// not count, which only the vault can tell.
    pub(crate) fn order(&self) -> Option<(&MemberState, &Order)> {
        let orders = self.members().filter_map(|member| {
            let promise = member.record.promise.as_ref()?;
            let is_open = self.vault().is_none_or(|vault| vault.timeline == promise.timeline);
            Some((member, promise.order.as_ref().filter(|_| is_open)?))
        });
        orders.max_by_key(|(member, order)| (order.number, &member.name))
    }
}
