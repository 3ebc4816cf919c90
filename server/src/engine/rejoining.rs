//! Keeps a member that restarts out of a cluster that was founded again without it.
//!
//! Ids are derived from flags, so members that lose their data found a cluster with the old ids.
//! Raft cannot tell the two logs apart, and would splice them. The member lists differ, though: the
//! survivor has published its client URLs in the old log only. Hashes alone would not do, since
//! compactions make them incomparable, and damaged records are the matter of `corruption.rs`.
//!
//! A peer that lags may lack the publication too. But a quorum of such peers has every committed
//! entry, and applies it without this member. So waiting for them cannot block a sound cluster.
//!
//! Invariants:
//! - The member publishes itself, which erases the evidence, only after the check has passed.
//! - The check never ends the process, and silence alone never isolates the member.
//!
//! The check runs only until the member serves. It passes if a leader is known and no peer answers
//! within the election timeout. Less than a quorum of a new cluster is taken for peers that lag if
//! that cluster has no writes yet, or if a compaction prevents the comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_core::membership::{Cluster, Member};
use holdfast_core::raft::NOBODY;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::corruption;
use super::handle::Handle;
use crate::locks::read;
use crate::log::Logger;
use crate::peer::{Admitted, queries};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// After this time in isolation, lag no longer explains it. A peer's last answer then stands while
/// the peer is silent, so that its restart does not let this member in.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// What to do about an isolated member.
pub(super) const ADVICE: &str = "the other members have no record that this member ever ran: they \
    have probably lost their data and founded the cluster again. This member waits and keeps its \
    data. To continue with this data, stop the others and start this server once with \
    --force-new-cluster. To continue with theirs, move this data directory aside";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The peers continue this member's history.
    SameHistory,
    /// The member takes part in raft, so that peers can catch up, but does not serve yet.
    Undecided,
    /// The member stays out of raft.
    OtherHistory,
}

/// A peer and its member list.
struct Answer {
    peer: Member,
    members: Vec<Member>,
}

/// What the peers have said, by their ids.
#[derive(Default)]
struct Evidence {
    own_id: u64,
    /// The voters, as this member knows them.
    voters: Vec<u64>,
    answers: BTreeMap<u64, Answer>,
    /// Whether the records differ from this member's. Hashing is slow, so it is done once.
    differs: BTreeMap<u64, bool>,
    /// Whether a leader was known before the peers were asked.
    had_leader: bool,
}

impl Evidence {
    /// The answers that list this member with client URLs, or without.
    fn listing(&self, is_published: bool) -> impl Iterator<Item = &Answer> {
        self.answers.values().filter(move |answer| {
            let own = answer.members.iter().find(|member| member.id == self.own_id);
            own.is_some_and(|own| own.client_urls.is_empty() != is_published)
        })
    }

    fn is_confirmed_by_quorum(&self) -> bool {
        let ids = self.listing(true).map(|answer| answer.peer.id).chain([self.own_id]);
        ids.filter(|id| self.voters.contains(id)).count() > self.voters.len() / 2
    }

    /// Peers are matched by URL, since one that was once replaced has its first id again.
    fn is_denied_by_quorum(&self) -> bool {
        let denies = |voter: &&Member| {
            self.listing(false).any(|answer| answer.peer.peer_urls == voter.peer_urls)
        };
        self.listing(false).any(|answer| {
            let voters = answer.members.iter().filter(|member| !member.is_learner);
            voters.clone().filter(denies).count() > voters.count() / 2
        })
    }

    fn verdict(&self) -> Verdict {
        let differs = |answer: &Answer| self.differs.get(&answer.peer.id) == Some(&true);
        let nobody_lists = |is_published| self.listing(is_published).next().is_none();
        if self.is_confirmed_by_quorum() || (self.had_leader && nobody_lists(false)) {
            Verdict::SameHistory
        } else if self.is_denied_by_quorum()
            || (nobody_lists(true) && self.listing(false).any(differs))
        {
            Verdict::OtherHistory
        } else {
            Verdict::Undecided
        }
    }

    /// Asks all peers at once, until a quorum has confirmed.
    async fn ask(&mut self, handle: &Handle, cluster: &Cluster) {
        let client = handle.inner.peers.client();
        let deadline = Instant::now() + handle.inner.limits.election.max(Duration::from_secs(1));
        self.voters = cluster.voters().map(|voter| voter.id).collect();
        let mut pending = FuturesUnordered::new();
        for peer in cluster.members().filter(|member| member.id != self.own_id) {
            for url in &peer.peer_urls {
                pending.push(async move { (peer, queries::members(client, url).await) });
            }
        }
        while !self.is_confirmed_by_quorum()
            && let Ok(Some((peer, answer))) = timeout_at(deadline, pending.next()).await
        {
            if let Ok((cluster_id, members)) = answer
                && cluster_id == cluster.id()
            {
                self.answers.insert(peer.id, Answer { peer: peer.clone(), members });
            }
        }
    }

    /// Tells the peers that lag from those with other records, if the lists cannot.
    async fn compare_records(&mut self, handle: &Handle) {
        let peers = self.listing(false).map(|answer| answer.peer.clone());
        let peers: Vec<_> = peers.filter(|peer| !self.differs.contains_key(&peer.id)).collect();
        for peer in peers {
            let differs = corruption::differs_from(handle, &peer).await;
            self.differs.insert(peer.id, differs.unwrap_or(false));
        }
    }
}

/// Admits all peers once it is clear that they continue this member's history.
pub(super) async fn check_history(handle: Handle, logger: Logger) {
    let inner = &handle.inner;
    // The publication may be in the WAL only.
    if !inner.applied.wait(inner.view.committed()).await {
        return;
    }
    let own = read(&inner.cluster).member(inner.member_id).cloned();
    if own.is_some_and(|own| !own.client_urls.is_empty()) {
        wait_for_same_history(&handle, &logger).await;
    }
    inner.peers.admission().set(Admitted::All);
}

async fn wait_for_same_history(handle: &Handle, logger: &Logger) {
    let inner = &handle.inner;
    let admission = inner.peers.admission();
    let (mut senders, mut leader) = (admission.watch_senders(), inner.view.watch_leader());
    let mut evidence = Evidence { own_id: inner.member_id, ..Evidence::default() };
    let mut isolated_at: Option<Instant> = None;
    loop {
        if isolated_at.is_none_or(|since| since.elapsed() < SETTLED_AFTER) {
            evidence.answers.clear();
        }
        let checked = senders.borrow_and_update().clone();
        evidence.had_leader = *leader.borrow_and_update() != NOBODY && isolated_at.is_none();
        let cluster = read(&inner.cluster).clone();
        evidence.ask(handle, &cluster).await;
        if evidence.verdict() == Verdict::Undecided {
            evidence.compare_records(handle).await;
        }
        match evidence.verdict() {
            Verdict::SameHistory => return,
            Verdict::Undecided => {
                isolated_at = None;
                admission.set(Admitted::Checked(checked));
            }
            Verdict::OtherHistory if isolated_at.is_some() => {}
            Verdict::OtherHistory => {
                isolated_at = Some(Instant::now());
                admission.set(Admitted::Nobody);
                let urls: Vec<_> =
                    evidence.listing(false).flat_map(|answer| &answer.peer.peer_urls).collect();
                let text = "waiting for peers that lack this member's history";
                logger.warn(text, &[("remote-peer-urls", json!(urls))]);
            }
        }
        tokio::select! {
            () = sleep(RETRY_PAUSE) => {}
            _ = senders.changed() => {}
            _ = leader.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{OtherHistory, SameHistory, Undecided};
    use super::*;

    /// Member 1 among `voters` voters and one learner.
    fn evidence(voters: u64, confirming: &[u64], denying: &[u64]) -> Evidence {
        let member = |id| Member {
            id,
            peer_urls: vec![format!("http://m{id}:2380")],
            is_learner: id > voters,
            ..Member::default()
        };
        let answers = confirming.iter().chain(denying).map(|id| {
            let mut members: Vec<_> = (1..=voters + 1).map(member).collect();
            members[0].client_urls.extend(confirming.contains(id).then(|| "url".to_owned()));
            (*id, Answer { peer: member(*id), members })
        });
        let (voters, answers) = ((1..=voters).collect(), answers.collect());
        Evidence { own_id: 1, voters, answers, ..Evidence::default() }
    }

    #[test]
    fn a_quorum_of_voters_decides() {
        assert_eq!(evidence(1, &[], &[2]).verdict(), SameHistory);
        assert_eq!(evidence(3, &[2], &[3, 4]).verdict(), SameHistory);
        assert_eq!(evidence(3, &[], &[2, 3]).verdict(), OtherHistory);
        assert_eq!(evidence(5, &[2], &[3, 4, 5]).verdict(), OtherHistory);
        assert_eq!(evidence(5, &[2, 6], &[]).verdict(), Undecided);
    }

    #[test]
    fn peers_that_need_this_member_to_catch_up_do_not_isolate_it() {
        assert_eq!(evidence(2, &[], &[2]).verdict(), Undecided);
        assert_eq!(evidence(3, &[], &[2, 4]).verdict(), Undecided);
        assert_eq!(evidence(5, &[], &[2, 3]).verdict(), Undecided);
    }

    #[test]
    fn other_records_count_only_if_no_peer_confirms() {
        let verdict = |evidence| Evidence { differs: [(2, true)].into(), ..evidence }.verdict();
        assert_eq!(verdict(evidence(3, &[], &[2])), OtherHistory);
        assert_eq!(verdict(evidence(5, &[3], &[2])), Undecided);
    }

    #[test]
    fn a_member_that_cannot_ask_follows_its_leader() {
        let verdict = |evidence| Evidence { had_leader: true, ..evidence }.verdict();
        assert_eq!(evidence(3, &[], &[]).verdict(), Undecided);
        assert_eq!(verdict(evidence(3, &[], &[])), SameHistory);
        assert_eq!(verdict(evidence(3, &[], &[2])), Undecided);
    }
}
