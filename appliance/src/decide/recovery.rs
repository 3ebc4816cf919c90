//! The decision without a quorum. [`choice`] chooses between the survivors and the vault; this
//! adds who must have answered, whose vault it is, and who acts.

use super::{Foundation, IF_DAMAGED, Step, VaultState, View, floor, wrong_volume};
use crate::state::{Disk, MemberState, Server, Source};
use holdfast_policies::choice::{self, Candidate, Holder, Position, Quality};
use std::cmp::Reverse;

/// The most replaced clusters that a claim lists.
const MAX_REPLACED: usize = 64;

const FOUND: &str = "Only to begin WITHOUT that data, run `holdfast member recover --restore`";

const HEAL: &str = "`holdfast vault copy --from REPLICA --to VAULT --heal` copies it";

pub(super) const IF_NO_ELECTION: &str = ". If none comes, some may have served old data: run \
     `holdfast member recover`, which compares all with the vault";

/// The two answers to a question about the data.
const CHOICES: &str = "Choose: `holdfast member recover --survivor` continues from the member on \
     which you run it; `holdfast member recover --restore` takes the vault's state";

pub(super) fn decide(view: &View) -> Step {
    foundation(view).map_or_else(|step| *step, Step::Found)
}

/// A check gives the step that has to come first.
type Checked<T = ()> = Result<T, Box<Step>>;

fn wait<T>(text: impl Into<String>) -> Checked<T> {
    Err(Step::Wait(text.into()).into())
}

fn ask<T>(text: impl Into<String>) -> Checked<T> {
    Err(Step::Ask(text.into()).into())
}

fn foundation(view: &View) -> Checked<Foundation> {
    let order = view.order();
    let chosen = order.map(|(member, order)| (member, order.source));
    let chosen = chosen.filter(|(_, source)| *source != Source::Newest);
    if order.is_none() {
        check_quorum_is_lost(view)?;
    }
    check_all_answer(view, order.map_or(&[], |(_, order)| &order.lost))?;
    let vault = match &view.vault {
        None => return Err(Step::ReadVault.into()),
        Some(Err(reason) | Ok(VaultState { unwritable: Some(reason), .. })) => {
            return wait(format!("the vault: {reason}"));
        }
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
    let (founder, source) = chosen.map_or_else(|| choose(view, vault), Ok)?;
    if founder.name != view.own.name {
        return wait(format!("{} to begin the new cluster", founder.name));
    }
    let revisions = view.members().filter_map(MemberState::data);
    let revisions = revisions.map(|data| data.unconfirmed.map_or(data.revision, |end| end.0));
    let own = founder.data().map(|data| data.candidate(&founder.name));
    Ok(Foundation {
        source,
        is_chosen: chosen.is_some(),
        accepts_partial: order.is_some_and(|(_, order)| order.accepts_partial),
        has_lost_members: order.is_some_and(|(_, order)| !order.lost.is_empty()),
        is_stranger: !remembers(view, vault),
        keeps_unconfirmed: own.is_some_and(|own| own.keeps_unconfirmed(&candidates(view, vault))),
        vault: (vault.timeline.clone(), vault.revision),
        highest_revision: revisions.max().unwrap_or(0),
        replaced_ids: replaced_ids(view, vault),
    })
}

/// Raft needs no help while most voters have current data. The member that has applied most knows
/// best who they are.
fn check_quorum_is_lost(view: &View) -> Checked {
    let usable = Vec::from_iter(view.members().filter_map(|member| {
        let data = member.usable().filter(|_| member.other_owner().is_none())?;
        floor::may_vote(view, member, data).then_some((member, data))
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
            // Raft elects nobody from logs with different committed entries. Until it tries, such
            // a log looks like one that only lags, so a person decides how long to wait.
            let mut starts = usable.iter().filter_map(|(member, _)| member.record.unchecked);
            let may_conflict = starts.any(|start| !start.end.reaches(data.applied()));
            let advice = if may_conflict { IF_NO_ELECTION } else { "" };
            return wait(format!("an election: most voters have their data{advice}"));
        }
    }
    Ok(())
}

fn check_all_answer(view: &View, lost: &[String]) -> Checked {
    let (mut names, mut details, mut is_listening) = (Vec::new(), Vec::new(), false);
    for name in view.roster().into_keys().filter(|name| **name != view.own.name) {
        let reason = match view.others.get(name) {
            // Its server may be starting, whatever a person has said.
            Some(Ok(member)) if member.disk == Disk::Unknown => {
                return wait(format!("{name} to open its files"));
            }
            Some(Ok(_)) => continue,
            _ if lost.contains(name) => continue,
            Some(Err(silence)) => {
                is_listening |= silence.is_listening;
                &silence.reason
            }
            None => "it was not asked",
        };
        names.push(name.as_str());
        details.push(format!("{name} ({reason})"));
    }
    if names.is_empty() {
        return Ok(());
    }
    if is_listening {
        return wait(format!(
            "an answer from {}. An address accepts connections, so a member may run there; check \
             its process and its certificates",
            details.join(", ")
        ));
    }
    wait(format!(
        "an answer from {}. Only if they will never start with their data again, run `holdfast \
         member recover --lost {}`",
        details.join(", "),
        names.join(",")
    ))
}

/// Whether a volume has been in the vault's cluster.
fn remembers(view: &View, vault: &VaultState) -> bool {
    view.members().any(|member| {
        member.record.cluster_id == vault.cluster_id
            || member.data().is_some_and(|data| data.cluster_id == vault.cluster_id)
    })
}

/// The volumes and the vault must belong to this installation, and to each other.
fn check_ownership(view: &View, vault: &VaultState) -> Checked {
    view.members().find_map(wrong_volume).map_or(Ok(()), Err)?;
    let is_known = remembers(view, vault);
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
        member.record.promise.as_ref().is_some_and(|promise| promise.timeline == vault.timeline)
            && member.server == Server::Stopped
    };
    if !has_promised(&view.own) {
        return Err(Step::Promise(vault.timeline.clone()).into());
    }
    match view.members().find(|member| !has_promised(member)) {
        Some(member) => wait(format!("{} to agree to a new cluster", member.name)),
        None => Ok(()),
    }
}

/// The founder and its source, when no member's data can change any more.
fn choose<'a>(view: &'a View, vault: &VaultState) -> Checked<(&'a MemberState, Source)> {
    let newest = Some((vault.timeline.clone(), vault.revision));
    if view.own.compared_with != newest {
        return Err(Step::Compare.into());
    }
    if let Some(member) = view.members().find(|member| member.compared_with != newest) {
        return wait(format!("{} to compare its data with the vault", member.name));
    }
    let all = candidates(view, vault);
    let choice = choice::choose(&all);
    let chosen = choice.as_ref().map(|choice| choice.chosen);
    let survivor = chosen.filter(|chosen| chosen.holder == Holder::Member);
    let survivor =
        view.survivors().find(|(member, _)| survivor.is_some_and(|one| one.name == member.name));
    let exact = || view.survivors().filter(|(_, data)| !data.is_partial);
    let cluster_id =
        survivor.filter(|_| !vault.has_data).map_or(vault.cluster_id, |(_, data)| data.cluster_id);
    if let Some((member, data)) =
        exact().find(|(_, data)| data.differs || data.is_hidden || data.cluster_id != cluster_id)
    {
        return ask(format!(
            "{} has revision {} of another history than the vault, which has revision {}{}. {CHOICES}",
            member.name,
            data.revision,
            vault.revision,
            if data.is_hidden { ", or cannot show that it continues the vault" } else { "" }
        ));
    }
    if let Some((member, _)) = survivor.filter(|(member, _)| member.record.has_diverged) {
        return ask(format!(
            "{} has the newest data, but of another history than the other members had. {CHOICES}",
            member.name
        ));
    }
    if let Some(choice) = &choice
        && let Some(objection) = choice.objections.first()
    {
        return ask(format!("{}. {CHOICES}", question(objection, choice.position.revision, vault)));
    }
    if let Some(doubt) = vault.doubt.as_ref().filter(|_| survivor.is_none()) {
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
            view.members()
                .max_by_key(|member| Reverse((member.record.has_left, &member.name)))
                .unwrap_or(&view.own),
            Source::Vault,
        )),
    }
}

/// The survivors and the stores. Of equal states a member's comes first, unless it has left.
fn candidates(view: &View, vault: &VaultState) -> Vec<Candidate> {
    let mut all = vault.candidates.clone();
    if all.is_empty() {
        let position = Position::new(vault.revision, vault.raft_index);
        all.push(Candidate::new(Holder::Vault, "", position));
    }
    all.extend(view.survivors().map(|(member, data)| {
        let mut candidate = data.candidate(&member.name);
        candidate.preference = 1 + u32::from(!member.record.has_left);
        candidate
    }));
    all
}

/// What may hold more than the best state, which has `revision`.
fn question(objection: &Candidate, revision: i64, vault: &VaultState) -> String {
    let (name, own, stored) = (&objection.name, objection.position.revision, vault.revision);
    let best = format!("the newest sound state has revision {revision}, and the vault {stored}");
    match objection.holder {
        Holder::Member if objection.bound.revision <= revision => {
            format!("{name} has revision {own}, but later changes of users; {best}")
        }
        Holder::Member => format!(
            "{name} is damaged, and a salvage gives its revision {own} only in part, or without \
             later writes; {best}"
        ),
        Holder::Replica => format!(
            "the vault gives revision {stored}, but the replica {name} has revision {own} ({HEAL})"
        ),
        Holder::FallbackChain if !name.is_empty() => {
            let found = match objection.quality {
                Quality::Unreadable => "cannot be read".to_owned(),
                _ => format!("has revision {own}"),
            };
            format!(
                "the vault gives revision {stored}, but a fallback chain {found}, and may be older \
                 or newer (`holdfast snapshots --cluster {name}` shows its dates; once the cluster \
                 serves, `holdfast revert '' --prefix --prune --cluster {name} --snapshot latest \
                 --other-cluster --dry-run` lists what a return to it would change and delete)"
            )
        }
        _ => format!("the vault gives revision {stored}, but {}", objection.text),
    }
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
