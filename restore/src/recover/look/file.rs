//! What a recovery from an imported snapshot file has to work out, because only a vault records it:
//! the cluster's id, and the highest revision that was served.

use holdfast_core::ids;
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::proto::Facts;

use crate::recover::decide::{Data, Seen, Situation, Way};

/// The members that were seen, this node's first.
fn all_seen(situation: &Situation) -> impl Iterator<Item = &Seen> + Clone {
    [&situation.local].into_iter().chain(situation.others.iter().map(|it| &it.seen))
}

/// The cluster's id if the file's members have founded it.
pub(crate) fn founded_id(facts: &Facts) -> u64 {
    ids::cluster_id(&Vec::from_iter(facts.members.iter().map(|it| it.member_id)))
}

/// The id of the cluster that still lists one of the file's members. A member's id depends on its
/// cluster's token, which a recovery changes. A damaged member of this node is not asked.
pub(crate) fn seen_id(facts: &Facts, situation: &Situation, is_damaged: bool) -> Option<u64> {
    let is_known = |id| facts.members.iter().any(|it| it.member_id == id);
    let tells = |data: &&Data| data.members.iter().any(|member| is_known(member.id));
    let all = all_seen(situation).skip(is_damaged.into());
    let mut related_first = all.clone().filter_map(Seen::related).chain(all.filter_map(Seen::data));
    related_first.find(tells).map(|it| it.cluster_id)
}

/// The highest revision that any member has shown, also of another history.
pub(crate) fn highest_seen(situation: &Situation) -> i64 {
    all_seen(situation).filter_map(Seen::data).map(|it| it.revision).max().unwrap_or(0)
}

/// Who names a file may expect its data, also where the members have newer.
pub(crate) fn unused(situation: &Situation, way: Way) -> Option<Caveat> {
    let Situation { goes_back, join, keeps_survivor, revision, .. } = situation;
    let is_chosen = *goes_back || join.is_some() || *keeps_survivor || situation.is_placed;
    (way != Way::Restore && !is_chosen).then(|| {
        let text = format!(
            "the file's data is not restored. To go back to it, give --revision {revision}"
        );
        Caveat::new(Kind::FileUnused, text)
    })
}
