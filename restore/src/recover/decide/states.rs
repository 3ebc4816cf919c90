//! Turns what was seen of the members into candidates for [`holdfast_policies::choice`].

use std::collections::BTreeMap;

use holdfast_policies::choice::{Candidate, Holder, Position, Quality, Timeline};

use super::{Data, History, Other, Seen, Situation};

/// The name of this node's candidate. etcd's flags cannot give it to a member.
pub(in crate::recover) const THIS_NODE: &str = "this node,";

/// What a survey knows beyond the [`Situation`].
#[derive(Debug, Default)]
pub(in crate::recover) struct Details {
    /// What this node's files offer, if they were read.
    pub(in crate::recover) own: Option<Candidate>,
    /// Whether etcd must not start on them.
    pub(in crate::recover) is_damaged: bool,
    /// The term and the applied index of each member that runs without a quorum.
    pub(in crate::recover) applied: BTreeMap<String, (u64, u64)>,
    /// The vault's state, and what other stores hold beyond it.
    pub(in crate::recover) stores: Vec<Candidate>,
}

impl Situation {
    /// Whether it has all that the vault has, or belongs to a cluster that was restored from it.
    pub(super) fn is_current(&self, data: &Data) -> bool {
        match self.local.related().filter(|_| self.keeps_survivor) {
            Some(chosen) => data.cluster_id == chosen.cluster_id,
            None => data.revision >= self.revision && self.timeline(data).is_some(),
        }
    }

    /// Whether another member runs, but tells nothing.
    pub(in crate::recover) fn has_mute(&self) -> bool {
        self.others.iter().any(|other| matches!(other.seen, Seen::Mute(_)))
    }

    /// `None`: it has left the vault's history, so only a person can weigh it.
    fn timeline(&self, data: &Data) -> Option<Timeline> {
        if data.cluster_id == self.cluster_id {
            return (data.history == History::Same).then_some(Timeline::Current);
        }
        let follows = data.revision >= self.revision && !self.former_ids.contains(&data.cluster_id);
        follows.then_some(Timeline::Later)
    }

    /// Whether it has this node's cluster id, and other records. If they could not be compared, one
    /// of the two has what the vault has and the other does not.
    pub(super) fn differs(&self, other: &Other) -> bool {
        let both = self.local.related().zip(other.seen.related());
        both.is_some_and(|(own, theirs)| {
            own.cluster_id == theirs.cluster_id
                && !other.agrees.unwrap_or(own.history == theirs.history)
        })
    }
}

impl Details {
    pub(super) fn has_fallback_chain(&self) -> bool {
        self.stores.iter().any(|store| store.holder == Holder::FallbackChain)
    }
}

/// The members and the stores. Of equal states, this node's comes first, and then the vault's.
pub(in crate::recover) fn candidates(seen: &Situation, details: &Details) -> Vec<Candidate> {
    let running = |name: &str, data: &Data| {
        let last_entry = details.applied.get(name).copied().unwrap_or_default();
        // The applied index counts empty entries, and a database's index does not. By it, two equal
        // members would each find the other newer.
        let index = if name == THIS_NODE { last_entry.1 } else { 0 };
        let position = Position::new(data.revision, index);
        let mut candidate = Candidate::new(Holder::Member, name, position);
        candidate.last_entry = last_entry;
        candidate
    };
    let local = seen.local.related();
    let mut own = details.own.clone().or_else(|| Some(running(THIS_NODE, local?)));
    let others = seen.others.iter().filter_map(|other| Some((other, other.seen.related()?)));
    if let Some(mut own) = own.take_if(|_| seen.keeps_survivor && local.is_some()) {
        // Only a later revision of the same records counts against the operator's choice.
        let fellows = others.filter(|(other, data)| seen.is_current(data) && !seen.differs(other));
        let fellows = fellows.map(|(other, data)| running(&other.name, data));
        (own.quality, own.timeline, own.preference) = (Quality::Exact, Timeline::Current, 2);
        return fellows.chain([own]).collect();
    }
    let mut all = details.stores.clone();
    if all.is_empty() {
        all.push(Candidate::new(Holder::Vault, "", Position::new(seen.revision, 0)));
    }
    all.iter_mut().for_each(|store| store.preference = 1);
    for (other, data) in others {
        let Some(timeline) = seen.timeline(data) else { continue };
        let mut candidate = running(&other.name, data);
        // etcd's API tells nothing of the entries after the last commit.
        (candidate.timeline, candidate.bound.revision) = (timeline, i64::MAX);
        all.push(candidate);
    }
    let is_empty = seen.local.has(History::Empty);
    if let Some(mut own) = own.filter(|_| !is_empty) {
        own.preference = 2;
        let timeline = local.and_then(|data| seen.timeline(data));
        if timeline.is_none() && own.quality == Quality::Exact {
            own.quality = Quality::Partial;
        }
        // A restore by etcdutl keeps the cluster's id, so these writes may be the latest.
        let has_left = local.is_some_and(|data| data.cluster_id == seen.cluster_id);
        own.timeline = timeline.or(has_left.then_some(Timeline::Later)).unwrap_or(own.timeline);
        all.push(own);
    }
    all
}
