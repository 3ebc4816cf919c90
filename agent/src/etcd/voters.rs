//! Finds the cluster's voters by MemberList, and collects their ballots. An agent is usually given
//! only the endpoint of its own member.

use super::hash;
use super::scrape::Scrape;
use super::survey::{self, ConnectError};
use super::vote::{self, Ballot};
use crate::config::EtcdConfig;
use futures::future::join_all;
use holdfast_api::client::{Client, Member, Roster};
use holdfast_api::etcdserverpb as proto;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The passes of a vote. Under load, only a pass without writes shows a small difference.
const VOTE_PASSES: usize = 64;

/// A voter that has answered.
#[derive(Clone)]
pub(crate) struct Voter {
    pub(crate) id: u64,
    pub(crate) is_leader: bool,
    pub(crate) member: Member,
}

/// The voters of a cluster.
#[derive(Clone, Default)]
pub(crate) struct Voters {
    /// The ids of all voters; empty if they are not known.
    pub(crate) ids: Vec<u64>,
    /// The voters that answered. Those at a configured endpoint come first.
    pub(crate) reached: Vec<Voter>,
    /// For each voter that was not reached, the reason.
    pub(crate) failures: Vec<String>,
    /// How long a member may take for an answer other than a hash.
    limit: Duration,
}

impl Voters {
    pub(crate) fn new(ids: Vec<u64>, reached: Vec<Voter>, limit: Duration) -> Voters {
        Voters { ids, reached, failures: Vec::new(), limit }
    }

    /// Lists the voters and connects to them. `serving` is an endpoint of `client` with a quorum.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn find(
        config: &EtcdConfig,
        client: &Client,
        serving: &Member,
        limit: Duration,
    ) -> Result<Voters, ConnectError> {
        let (roster, own) = (Roster::ask(serving, false).await?, serving.status().await?);
        let (settings, own_id) =
            (survey::settings(config)?, own.header.unwrap_or_default().member_id);
        let connect = async |voter: &proto::Member| {
            if voter.id == own_id
                && let Ok((member, _)) = roster.confirm(own_id, serving).await
            {
                return Ok(member);
            }
            let reaching = timeout(limit, roster.reach(voter, &settings, client.members())).await;
            match reaching.map_err(|_| format!("no answer within {limit:?}"))? {
                Ok((member, status)) if status.leader == own.leader => Ok(member),
                Ok(_) => Err("it has another leader or none".to_owned()),
                Err(unreached) => Err(unreached.to_string()),
            }
        };
        let reach = async |voter: &proto::Member| {
            let member = connect(voter).await;
            let member = member.map_err(|reason| format!("member {:x}: {reason}", voter.id))?;
            Ok(Voter { id: voter.id, is_leader: voter.id == own.leader, member })
        };
        let ids = roster.voters().map(|voter| voter.id).collect();
        let mut voters = Voters::new(ids, Vec::new(), limit);
        for found in join_all(roster.voters().map(reach)).await {
            match found {
                Ok(voter) => voters.reached.push(voter),
                Err(reason) => voters.failures.push(reason),
            }
        }
        voters.reached.sort_by_key(|voter| client.member(voter.member.endpoint()).is_err());
        Ok(voters)
    }

    /// No voters, for this reason.
    pub(crate) fn unknown(reason: String) -> Voters {
        Voters { failures: vec![reason], ..Voters::default() }
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Voter> {
        self.reached.iter().find(|voter| voter.id == id)
    }

    /// The endpoints of these members.
    pub(crate) fn endpoints(&self, ids: &[u64]) -> Vec<String> {
        self.members(ids).iter().map(|member| member.endpoint().to_owned()).collect()
    }

    /// The connections to the members with these ids, as far as they were reached.
    pub(crate) fn members(&self, ids: &[u64]) -> Vec<Member> {
        let wanted = self.reached.iter().filter(|voter| ids.contains(&voter.id));
        wanted.map(|voter| voter.member.clone()).collect()
    }

    /// The revision of a linearizable read.
    pub(crate) async fn revision(&self, id: u64) -> Option<i64> {
        let read = timeout(self.limit, self.get(id)?.member.linearizable_header()).await;
        Some(read.ok()?.ok()?.revision)
    }

    /// When the process of each voter started, if it tells that.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn start_times(&self, config: &EtcdConfig) -> BTreeMap<u64, Option<i64>> {
        let ask = async |id| Scrape::start_time(config, self.get(id)?.member.endpoint(), id).await;
        let answers = join_all(self.ids.iter().map(|id| ask(*id))).await;
        self.ids.iter().copied().zip(answers).collect()
    }

    /// The ballots of the voters that answer, without hashes.
    pub(crate) async fn read(&self) -> Vec<Ballot> {
        self.read_in_passes(if self.reached.len() > 1 { 2 } else { 0 }).await
    }

    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn read_in_passes(&self, passes: usize) -> Vec<Ballot> {
        let empty = |voter: &Voter| Ballot { id: voter.id, ..Ballot::default() };
        let mut ballots = Vec::from_iter(self.reached.iter().map(empty));
        for _ in 0..passes {
            let reads = ballots.into_iter().map(async |mut ballot| {
                ballot.revisions.push(self.revision(ballot.id).await?);
                Some(ballot)
            });
            ballots = join_all(reads).await.into_iter().flatten().collect();
        }
        ballots
    }

    /// The ballots with hashes. Members hash in turn, because upstream's etcd blocks writes then.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn vote(&self) -> Vec<Ballot> {
        let mut ballots = Vec::new();
        // A compaction may come between two hashes. For the revision of the last compaction, some
        // members answer with a remembered hash unless they are asked for their newest.
        for names_revision in [true, false, true] {
            ballots = self.read_in_passes(VOTE_PASSES).await;
            if ballots.len() < 2 {
                break;
            }
            let mut reached = Vec::from_iter(ballots.iter().map(|ballot| ballot.revisions[0]));
            reached.sort_unstable();
            let revision = if names_revision { reached[reached.len() / 2] } else { 0 };
            for ballot in &mut ballots {
                if let Some(voter) = self.get(ballot.id) {
                    ballot.hash = hash::of_member(&voter.member, revision).await.ok();
                }
            }
            let is_known = |(place, one): (usize, &Ballot)| {
                ballots[..place].iter().all(|other| one.agrees(other).is_some())
            };
            let has_majority = !vote::majority(&ballots, self.ids.len()).is_empty();
            if ballots.iter().enumerate().all(is_known)
                || has_majority && vote::has_difference(&ballots)
            {
                break;
            }
        }
        ballots
    }
}
