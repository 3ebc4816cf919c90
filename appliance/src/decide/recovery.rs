//! The decision without a quorum. The choice between a survivor and the vault is that of
//! `holdfast recover`; this adds who must have answered, whose vault it is, and who acts.

use super::{IF_DAMAGED, Seeding, Step, VaultState, View, wrong_volume};
use crate::state::{Data, Disk, MemberState, Server, Source};
use holdfast_restore::recover::contents::History;
use holdfast_restore::recover::decide::{self as recover, Seen, Situation, Way};
use std::cmp::Reverse;

/// The most replaced clusters that a claim lists.
const MAX_REPLACED: usize = 64;

const FOUND: &str = "Only to begin WITHOUT that data, run `holdfast member recover --restore`";

/// The two answers to a question about the data.
const CHOICES: &str = "Choose: `holdfast member recover --survivor` continues from the member on \
     which you run it; `holdfast member recover --restore` takes the vault's state";

pub(super) fn decide(view: &View) -> Step {
    seeding(view).map_or_else(|step| *step, Step::Seed)
}

/// A check gives the step that has to come first.
type Checked<T = ()> = Result<T, Box<Step>>;

fn wait<T>(text: impl Into<String>) -> Checked<T> {
    Err(Step::Wait(text.into()).into())
}

fn ask<T>(text: impl Into<String>) -> Checked<T> {
    Err(Step::Ask(text.into()).into())
}

fn seeding(view: &View) -> Checked<Seeding> {
    let order = view.order();
    let chosen = order.map(|(member, order)| (member, order.source));
    let chosen = chosen.filter(|(_, source)| *source != Source::Newest);
    if order.is_none() {
        check_quorum_is_lost(view)?;
    }
    check_all_answer(view, order.map_or(&[], |(_, order)| &order.lost))?;
    let vault = match &view.vault {
        None => return Err(Step::ReadVault.into()),
        Some(Err(reason)) => return wait(format!("the vault: {reason}")),
        Some(Ok(vault)) => vault,
    };
    if chosen.is_none() {
        check_ownership(view, vault)?;
    }
    let is_new = !vault.has_data && view.members().all(|member| member.data().is_none());
    if view.asks_first && order.is_none() && !is_new {
        return ask(
            "the quorum is lost, and run.recovery is `ask`. Run `holdfast member recover` to \
             continue from the newest data",
        );
    }
    check_promises(view, vault)?;
    let (seed, source) = chosen.map_or_else(|| choose(view, vault), Ok)?;
    if seed.name != view.own.name {
        return wait(format!("{} to begin the new cluster", seed.name));
    }
    let revisions = view.members().filter_map(MemberState::data).map(|data| data.revision);
    Ok(Seeding {
        source,
        is_chosen: chosen.is_some(),
        has_lost_members: order.is_some_and(|(_, order)| !order.lost.is_empty()),
        vault: (vault.lineage.clone(), vault.revision),
        highest_revision: revisions.max().unwrap_or(0),
        replaced_ids: replaced_ids(view, vault),
    })
}

/// Raft needs no help while most voters have their data. The member that has applied most knows
/// best who they are.
fn check_quorum_is_lost(view: &View) -> Checked {
    let usable = Vec::from_iter(view.members().filter_map(|member| {
        Some((member, member.usable().filter(|_| member.other_owner().is_none())?))
    }));
    if let Some((member, _)) = usable.iter().find(|(member, _)| member.server == Server::Stopped) {
        return wait(format!("{} to start", member.name));
    }
    for (_, data) in &usable {
        let fellows = usable
            .iter()
            .map(|(_, other)| other)
            .filter(|other| other.cluster_id == data.cluster_id);
        let present =
            data.voters().filter(|voter| fellows.clone().any(|other| other.member_id == voter.id));
        if present.count() * 2 > data.voters().count()
            && fellows.clone().all(|other| other.applied_index <= data.applied_index)
        {
            return wait("an election: most voters have their data");
        }
    }
    Ok(())
}

fn check_all_answer(view: &View, lost: &[String]) -> Checked {
    let (mut names, mut details) = (Vec::new(), Vec::new());
    for name in view.roster().into_keys().filter(|name| **name != view.own.name) {
        let reason = match view.others.get(name) {
            // Its server may be starting, whatever a person has said.
            Some(Ok(member)) if member.disk == Disk::Unknown => {
                return wait(format!("{name} to open its files"));
            }
            Some(Ok(_)) => continue,
            _ if lost.contains(name) => continue,
            Some(Err(reason)) => reason,
            None => "it was not asked",
        };
        names.push(name.as_str());
        details.push(format!("{name} ({reason})"));
    }
    if names.is_empty() {
        return Ok(());
    }
    wait(format!(
        "an answer from {}. Only if they will never start with their data again, run `holdfast \
         member recover --lost {}`",
        details.join(", "),
        names.join(",")
    ))
}

/// The volumes and the vault must belong to this installation, and to each other.
fn check_ownership(view: &View, vault: &VaultState) -> Checked {
    view.members().find_map(wrong_volume).map_or(Ok(()), Err)?;
    let is_known = view.members().any(|member| {
        member.record.cluster_id == vault.cluster_id
            || member.data().is_some_and(|data| data.cluster_id == vault.cluster_id)
    });
    let owner = match &vault.installation {
        Some(name) if *name != view.own.installation => Some(format!("the installation {name}")),
        None if vault.has_data && !is_known => Some("another cluster".to_owned()),
        _ => None,
    };
    if let Some(owner) = owner {
        return ask(format!(
            "the vault belongs to {owner}. For a copy, use a new vault with run.restoreFrom. If \
             that cluster is gone, `holdfast member recover --restore` takes its place"
        ));
    }
    let was_not_asked = |member: &&MemberState| {
        member.record.promise.is_none()
            && member.data().is_some_and(|data| view.is_superseded(data))
    };
    if let Some(member) = view.members().find(was_not_asked).filter(|_| !is_known) {
        return ask(format!(
            "a recovery that {} had no part in has replaced its cluster; another installation may \
             have this one's name and vault. {CHOICES}",
            member.name
        ));
    }
    vault
        .damage
        .as_ref()
        .map_or(Ok(()), |damage| wait(format!("the vault: {damage}. {IF_DAMAGED}")))
}

fn check_promises(view: &View, vault: &VaultState) -> Checked {
    let has_promised = |member: &MemberState| {
        member.record.promise.as_ref().is_some_and(|promise| promise.lineage == vault.lineage)
            && member.server == Server::Stopped
    };
    if !has_promised(&view.own) {
        return Err(Step::Promise(vault.lineage.clone()).into());
    }
    match view.members().find(|member| !has_promised(member)) {
        Some(member) => wait(format!("{} to agree to a new cluster", member.name)),
        None => Ok(()),
    }
}

/// The seed and its source, when no member's data can change any more.
fn choose<'a>(view: &'a View, vault: &VaultState) -> Checked<(&'a MemberState, Source)> {
    let newest = Some((vault.lineage.clone(), vault.revision));
    if view.own.compared_with != newest {
        return Err(Step::Compare.into());
    }
    if let Some(member) = view.members().find(|member| member.compared_with != newest) {
        return wait(format!("{} to compare its data with the vault", member.name));
    }
    let rank = |member: &'a MemberState| Reverse((member.record.has_left, &member.name));
    let exact = || view.survivors().filter(|(_, data)| !data.is_partial);
    let best =
        exact().max_by_key(|(member, data)| (data.revision, data.applied_index, rank(member)));
    let cluster_id =
        best.filter(|_| !vault.has_data).map_or(vault.cluster_id, |(_, data)| data.cluster_id);
    if let Some((member, data)) =
        exact().find(|(_, data)| data.differs || data.cluster_id != cluster_id)
    {
        return ask(format!(
            "{} has revision {} of another history than the vault, which has revision {}. {CHOICES}",
            member.name, data.revision, vault.revision
        ));
    }
    let lacks_users =
        |data: &Data| data.revision == vault.revision && data.applied_index < vault.raft_index;
    let survivor = best.filter(|(_, data)| continues_from(data, vault) && !lacks_users(data));
    let reached = survivor.map(|(_, data)| data.revision);
    let revision = reached.unwrap_or(vault.revision);
    if let Some((member, data)) = view.survivors().find(|(_, data)| data.revision > revision) {
        return ask(format!(
            "{} is damaged, and a salvage gives its revision {} only in part; the newest sound \
             state has revision {revision}, and the vault {}. {CHOICES}",
            member.name, data.revision, vault.revision
        ));
    }
    if let Some((_, doubt)) = vault.doubt.as_ref().filter(|(enough, _)| reached < Some(*enough)) {
        return ask(match vault.has_data {
            true => format!("the vault gives revision {}, but {doubt}. {CHOICES}", vault.revision),
            false => format!("the vault has no data, but {doubt}. {FOUND}"),
        });
    }
    let is_used = |member: &MemberState| member.record.cluster_id != 0 || member.data().is_some();
    match survivor {
        Some((member, _)) => Ok((member, Source::Survivor)),
        None if !vault.has_data && view.members().any(is_used) => ask(format!(
            "the members have lost their data, and the vault has never had any. Check vault.url. \
             {FOUND}"
        )),
        None => Ok((
            view.members().max_by_key(|member| rank(member)).unwrap_or(&view.own),
            Source::Vault,
        )),
    }
}

/// Whether `holdfast recover` would take this data, which must not start, instead of the vault's.
fn continues_from(data: &Data, vault: &VaultState) -> bool {
    let Data { cluster_id, revision, .. } = *data;
    let (member_id, members, history) = (0, Vec::new(), History::Same);
    let situation = Situation {
        own: Default::default(),
        local: Seen::Holding(recover::Data { cluster_id, member_id, revision, members, history }),
        others: Vec::new(),
        revision: vault.revision,
        cluster_id: vault.cluster_id,
        former_ids: vault.replaced_ids.iter().copied().collect(),
        has_moment: false,
        join: None,
        is_placed: false,
        keeps_survivor: false,
    };
    recover::decide(&situation, &[]).is_ok_and(|decision| decision.way == Way::Survivor)
}

/// Those that are known to lie on a disk come first, so that the limit never drops them.
fn replaced_ids(view: &View, vault: &VaultState) -> Vec<u64> {
    let held = view.members().filter_map(MemberState::data).map(|data| &data.cluster_id);
    let remembered = view.members().flat_map(|member| &member.record.replaced_ids);
    let mut ids = Vec::new();
    for id in held.chain([&vault.cluster_id]).chain(&vault.replaced_ids).chain(remembered) {
        if *id != 0 && !ids.contains(id) && ids.len() < MAX_REPLACED {
            ids.push(*id);
        }
    }
    ids
}
