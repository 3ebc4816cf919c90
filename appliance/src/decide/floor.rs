//! Keeps old data from serving.
//!
//! What the vault has, or any member has applied, was committed. So most voters of a healthy
//! cluster have it in their logs: it is the floor. A member that cannot know the floor starts all
//! the same. Every start is unchecked until the data is known to continue the vault's, or to be
//! that of a majority of checked members.

use super::{History, REPLACED, Step, Unproven, View};
use crate::state::{Comparison, Data, MemberState, Position, Server, Start};

pub(super) const HIDDEN: &str = "it has started with less than the vault has, and nothing shows \
     that it has caught up";
const DIFFERS: &str = "it has started without writes that the vault has, or with other ones";

/// The vault's position, if it holds this cluster. Without the store, another member may know it.
fn of_vault(view: &View, cluster_id: u64) -> Option<Position> {
    let told = view.members().filter_map(|member| member.floor);
    let known = match view.vault() {
        Some(vault) => vec![(vault.cluster_id, vault.position())],
        None => told.collect(),
    };
    known.into_iter().filter(|(id, _)| *id == cluster_id).map(|(_, floor)| floor).max()
}

/// The members with data of this cluster.
fn holders(view: &View, cluster_id: u64) -> impl Iterator<Item = (&MemberState, &Data)> + Clone {
    let all = Vec::from_iter(view.members().filter_map(|member| Some((member, member.data()?))));
    all.into_iter().filter(move |(_, data)| data.cluster_id == cluster_id && !data.is_partial)
}

/// Whether this member's server runs or may start, although no quorum serves. One below the floor
/// only lags if a current member is there, and those below are too few to elect one of them.
pub(super) fn may_vote(view: &View, member: &MemberState, data: &Data) -> bool {
    let holders = holders(view, data.cluster_id);
    // What a member has applied after an unchecked start may belong to another history.
    let applied = holders.clone().map(|(member, data)| {
        member
            .record
            .unchecked
            .map(|start| start.end)
            .filter(|start| !start.reaches(data.applied()))
            .unwrap_or(data.applied())
    });
    let floors = Vec::from_iter(applied.chain(of_vault(view, data.cluster_id)));
    let is_below = |member: &MemberState, data: &Data| {
        let end = match (member.server, member.record.unchecked) {
            (Server::Stopped, _) => data.end(),
            // A running server does not tell the end of its log.
            (_, Some(start)) => start.end.max(data.applied()),
            (_, None) => return false,
        };
        !floors.iter().all(|floor| end.reaches(*floor))
    };
    if !is_below(member, data) {
        return true;
    }
    let usable = holders.filter(|(member, _)| member.usable().is_some());
    let (below, current): (Vec<_>, Vec<_>) = usable.partition(|(one, data)| is_below(one, data));
    let are_few = |list: &Data| {
        let is_among = |id| below.iter().any(|(_, data)| data.member_id == id);
        list.voters().filter(|voter| is_among(voter.id)).count() * 2 <= list.voters().count()
    };
    let newest = current.iter().map(|(_, data)| *data).max_by_key(|data| data.applied_index);
    newest.is_some_and(|newest| are_few(newest) && are_few(data))
}

/// An earlier start that is still unchecked counts, unless the files are older than the record.
pub(super) fn start(view: &View, data: &Data) -> Step {
    let now = Start::of(data);
    Step::Start(view.own.record.unchecked.map_or(now, |earlier| earlier.min(now)))
}

/// What a member knows of the data that it gets by joining `cluster`. It learns more only from
/// members that turn out to have the same.
pub(super) fn of_joiner(view: &View, cluster: &Data) -> Option<Start> {
    (!has_checked_quorum(view, cluster)).then(Start::default)
}

/// Of the members that serve with an unchecked start.
fn best_start(view: &View) -> Option<Start> {
    view.serving().filter_map(|(member, _)| member.record.unchecked).reduce(Start::max)
}

/// Stopped data that has gone on after an unchecked start may be beyond the floor, and still lack
/// what the vault has. Raft could mix it with sound data.
pub(super) fn check_own_data(view: &View) -> Option<Step> {
    let (own, data) =
        (&view.own, view.own.usable().filter(|_| view.own.server == Server::Stopped)?);
    let start = own.record.unchecked?.revision;
    if data.differs {
        return Some(Step::Retire(DIFFERS));
    }
    if data.revision <= start {
        return None;
    }
    let Some(vault) = &view.vault else { return Some(Step::ReadVault) };
    let vault = vault.as_ref().ok().filter(|vault| vault.cluster_id == data.cluster_id)?;
    let is_compared = own.compared_with.as_ref().is_some_and(|known| known.0 == vault.timeline);
    (start < vault.revision && !is_compared).then_some(Step::Compare)
}

/// Whether most voters of this list serve, and each with a checked start.
pub(super) fn has_checked_quorum(view: &View, list: &Data) -> bool {
    let is_checked = |id| {
        let mut serving = view.serving().filter(|(member, _)| member.record.unchecked.is_none());
        serving.any(|(_, data)| data.member_id == id && data.lists(list.member_id))
    };
    list.voters().filter(|voter| is_checked(voter.id)).count() * 2 > list.voters().count()
}

/// What keeps a stopped member from starting beside `cluster`, which `member` serves, or from
/// joining it.
pub(super) fn check_quorum(view: &View, member: &MemberState, cluster: &Data) -> Option<Step> {
    let own = view.own.usable().map(Data::applied);
    if let Some((other, _)) = view.serving().find(|(_, data)| !data.lists(cluster.member_id)) {
        return Some(Step::Wait(format!(
            "{} and {} to agree on the members",
            member.name, other.name
        )));
    }
    if !has_checked_quorum(view, cluster)
        && let Some(best) = best_start(view)
    {
        if view.vault.is_none() {
            return Some(Step::ReadVault);
        }
        let own = own.filter(|_| view.own.record.unchecked.is_none());
        let mut floors = of_vault(view, cluster.cluster_id).into_iter().chain(own);
        if view.is_superseded(cluster) || !floors.all(|floor| best.end.reaches(floor)) {
            return Some(Step::Wait(format!("{} to compare its data with the vault", member.name)));
        }
    }
    let own = own.filter(|own| !cluster.applied().reaches(*own))?;
    Some(Step::Ask(format!(
        "{} serves revision {}, but this member has revision {} and later entries, so the others \
         may have started on old data. To give those writes up, run `holdfast member join` here. \
         To keep them, stop the others, and run `holdfast member recover --survivor` with --lost \
         here",
        member.name, cluster.revision, own.revision
    )))
}

/// For a member that serves: what it learns from the members with the same data, and from the
/// vault. `fellows` has the other voters that serve, each with its comparison.
pub(super) fn check_start(
    view: &View,
    data: &Data,
    fellows: &[(&MemberState, Option<&Comparison>)],
) -> Option<Step> {
    // A checked member may only have lagged, and now follow members with old data. So its check
    // holds only for the processes that served then.
    let has_checked_quorum = has_checked_quorum(view, data);
    let is_still_checked = |checked: &MemberState| {
        let mut all = fellows.iter().map(|(member, _)| *member).chain([&view.own]);
        has_checked_quorum
            || all.all(|member| {
                member.record.unchecked.is_none()
                    || checked.checked_with.contains(&member.process_id)
            })
    };
    let Some(own) = view.own.record.unchecked else {
        return (!is_still_checked(&view.own)).then_some(Step::Unchecked(view.own.last_checked));
    };
    let checked = || Step::Checked(fellows.iter().map(|(member, _)| member.process_id).collect());
    let equal = fellows.iter().filter(|(_, result)| *result == Some(&Comparison::Equal));
    let equal = Vec::from_iter(equal.map(|(member, _)| *member));
    let mut witnesses = equal.iter().filter(|member| member.record.unchecked.is_none()).peekable();
    let has_witness = witnesses.peek().is_some();
    if witnesses.any(|member| is_still_checked(member)) {
        return Some(checked());
    }
    let better = equal.iter().filter_map(|member| member.record.unchecked).fold(own, Start::max);
    if better != own {
        return Some(Step::Unchecked(better));
    }
    let unproven = match view.history? {
        History::Continues(unproven) => unproven,
        History::Differs => return Some(Step::Retire(DIFFERS)),
        History::Replaced => return Some(Step::Retire(REPLACED)),
    };
    if is_proven(unproven, own, &[&equal[..], &[&view.own]].concat()) {
        return Some(checked());
    }
    if let Some((other, _)) = fellows.iter().find(|(_, result)| result.is_none()) {
        return Some(Step::CompareWith(other.name.clone()));
    }
    // A checked member is about to check again, for this one too.
    let has_failed =
        fellows.iter().any(|(_, result)| result.and_then(Comparison::failure).is_some());
    let is_settled = !has_witness && !has_failed && (equal.len() + 1) * 2 > data.voters().count();
    is_settled.then_some(Step::Retire(HIDDEN))
}

/// The `equal` members have what they had at their best `start`, and what one of them that ran on
/// has given to the vault since.
fn is_proven(unproven: Unproven, start: Start, equal: &[&MemberState]) -> bool {
    let Unproven { revision, epoch, users, is_auth_enabled } = unproven;
    let has_logged = |member: &&MemberState| epoch.is_some() && member.record.logged_epoch == epoch;
    let is_source = |member: &&MemberState| {
        member.was_checked && member.data().is_some_and(|data| data.member_id == users.source)
    };
    (start.revision >= revision || equal.iter().any(has_logged))
        && (users.were_in(start, is_auth_enabled) || equal.iter().any(is_source))
}

/// Whether another member has read the vault, and found more than this one has started with.
pub(super) fn is_doubted(view: &View, data: &Data) -> bool {
    let (own, floor) = (view.own.record.unchecked, of_vault(view, data.cluster_id));
    own.zip(floor).is_some_and(|(own, floor)| !own.end.reaches(floor))
}
