//! Whether a member with a quorum is ready. Raft takes two logs with equal terms for the same, so a
//! member on an old disk can follow the leader with other data. Each process therefore compares its
//! data with that of a majority, and again once those members have restarted.

use super::{Step, View, floor};
use crate::state::{Comparison, Data, MemberState, Start};

/// Either of the two may have compared them. A failure counts only for the member that had it.
fn comparison<'a>(one: &'a MemberState, other: &'a MemberState) -> Option<&'a Comparison> {
    let own = one.compared.get(&other.process_id);
    let mut both = [own, other.compared.get(&one.process_id)].into_iter().flatten();
    both.find(|result| result.failure().is_none()).or(own)
}

/// `data` is the member's own.
pub(super) fn decide(view: &View, data: &Data) -> Step {
    let own = &view.own;
    let (fellows, apart): (Vec<_>, Vec<_>) = view
        .others_serving()
        .partition(|(_, other)| other.lists(data.member_id) && data.lists(other.member_id));
    let fellows = Vec::from_iter(fellows.into_iter().map(|(one, _)| (one, comparison(own, one))));
    let with = |is_meant: fn(Option<&Comparison>) -> bool| {
        let found = fellows.iter().filter(|(_, result)| is_meant(*result));
        Vec::from_iter(found.map(|(member, _)| *member))
    };
    let (open, differing) =
        (with(|result| result.is_none()), with(|result| result == Some(&Comparison::Differs)));
    let mut agreeing = with(|result| result == Some(&Comparison::Equal));
    agreeing.retain(|member| member.record.difference.is_none());
    let is_majority = |count: usize| count * 2 > data.voters().count();
    let has_majority = is_majority(agreeing.len() + 1);

    // A member that is not ready yet compares itself.
    let next = open.iter().filter(|member| member.is_ready || !own.has_majority);
    if let Some(next) = next.max_by_key(|member| member.is_ready).filter(|_| !has_majority) {
        return Step::CompareWith(next.name.clone());
    }
    if let Some(step) = floor::check_start(view, data, &fellows) {
        return step;
    }
    let is_checked = |list| floor::has_checked_quorum(view, list);
    if let Some((other, _)) = apart.iter().find(|(_, other)| is_checked(other) || !is_checked(data))
    {
        return Step::Ask(format!(
            "{} serves with other members than this one, so one of the two has started on old data. \
             Run `holdfast member join` on each member of the wrong side",
            other.name
        ));
    }
    let id = format!("{:x}", data.member_id);
    let is_outvoted = view.members().any(|member| member.outvoted.contains(&id));
    let is_opposed = !own.has_majority
        || is_majority(differing.len())
        || differing.iter().any(|member| member.is_ready);
    if is_outvoted || !has_majority && is_opposed && !differing.is_empty() {
        let names = Vec::from_iter(differing.iter().map(|member| member.name.as_str())).join(", ");
        return Step::Diverged(format!(
            "its data differs from that of {}. Run `holdfast member join` on the member that is \
             wrong, which moves its data aside",
            if names.is_empty() { "most members" } else { &names }
        ));
    }
    if let Some(difference) = &own.record.difference {
        return Step::Ask(format!(
            "{difference}. Run `holdfast member join` on that one, and then here if it was another"
        ));
    }
    if !has_majority && !own.has_majority {
        let failed =
            fellows.iter().find_map(|(member, result)| Some((member, (*result)?.failure()?)));
        return Step::Wait(match failed {
            Some((member, reason)) => format!("the comparison with {} ({reason})", member.name),
            None => "most voters to answer, to compare its data with theirs".to_owned(),
        });
    }
    if floor::is_doubted(view, data) {
        return Step::Wait(
            "the vault, which has more than this member has started with".to_owned(),
        );
    }
    Step::Serve(is_checked(data).then(|| Start::of(data)))
}
