//! Finds the cluster's voters by MemberList, and collects their ballots. An agent is usually given
//! only the endpoint of its own member.
//!
//! An advertised URL can lead anywhere. It counts only if the member there has the listed id, and
//! the cluster and the leader of the configured member.

use super::scrape::Scrape;
use super::survey::{ConnectError, connect_to};
use super::vote::{self, Ballot};
use super::{hash, survey};
use crate::config::EtcdConfig;
use futures::future::{join_all, select_ok};
use holdfast_api::client::{Client, ClientError, Member};
use holdfast_api::etcdserverpb::{self as proto, MemberListRequest, StatusResponse};
use holdfast_restore::recover::client_urls;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The passes of a vote. Under load, only a pass without writes shows a small difference.
const VOTE_PASSES: usize = 64;
/// The most URLs of one member that are tried.
const MOST_URLS: usize = 4;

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
    /// The ids of all; empty: they are not known.
    pub(crate) ids: Vec<u64>,
    /// Those at a configured endpoint come first.
    pub(crate) reached: Vec<Voter>,
    /// Why the others were not reached.
    pub(crate) failures: Vec<String>,
    /// How long a member may take for an answer other than a hash.
    limit: Duration,
}

/// The voters that `member` knows.
pub(crate) async fn list(member: &Member) -> Result<Vec<proto::Member>, ClientError> {
    let answer = member.cluster().member_list(MemberListRequest { linearizable: false }).await;
    let listed = member.check("MemberList", answer)?.members;
    Ok(listed.into_iter().filter(|member| !member.is_learner).collect())
}

impl Voters {
    pub(crate) fn new(ids: Vec<u64>, reached: Vec<Voter>, limit: Duration) -> Voters {
        Voters { ids, reached, failures: Vec::new(), limit }
    }

    /// `serving` is an endpoint of `client` that has a quorum.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn find(
        config: &EtcdConfig,
        client: &Client,
        serving: &Member,
        limit: Duration,
    ) -> Result<Voters, ClientError> {
        let (listed, own) = (list(serving).await?, serving.status().await?);
        let reach = async |voter: &proto::Member| {
            let header = own.header.unwrap_or_default();
            let other = reach(config, client, voter, header.cluster_id, Some(own.leader));
            let member = match header.member_id == voter.id {
                true => Ok(Ok(serving.clone())),
                false => timeout(limit, async { Ok(other.await?.0) }).await,
            };
            let member = member.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")));
            let member = member.map_err(|reason| format!("member {:x}: {reason}", voter.id))?;
            Ok(Voter { id: voter.id, is_leader: voter.id == own.leader, member })
        };
        let ids = listed.iter().map(|voter| voter.id).collect();
        let mut voters = Voters::new(ids, Vec::new(), limit);
        for found in join_all(listed.iter().map(reach)).await {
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
        let wanted = self.reached.iter().filter(|voter| ids.contains(&voter.id));
        wanted.map(|voter| voter.member.endpoint().to_owned()).collect()
    }

    /// A client of these members.
    pub(crate) fn connect(&self, config: &EtcdConfig, ids: &[u64]) -> Result<Client, ConnectError> {
        connect_to(config, self.endpoints(ids), survey::MESSAGE_LIMIT_BYTES)
    }

    /// The revision of a linearizable read.
    pub(crate) async fn revision(&self, id: u64) -> Option<i64> {
        let read = timeout(self.limit, self.get(id)?.member.linearizable_header()).await;
        // A load balancer may have chosen another member by now.
        read.ok()?.ok().filter(|header| header.member_id == id).map(|header| header.revision)
    }

    /// When the process of each voter started, if it tells that.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn start_times(&self, config: &EtcdConfig) -> BTreeMap<u64, Option<i64>> {
        let ask = async |id| Scrape::start_time(config, self.get(id)?.member.endpoint(), id).await;
        let answers = join_all(self.ids.iter().map(|id| ask(*id))).await;
        self.ids.iter().copied().zip(answers).collect()
    }

    /// The ballots of those that answer, without hashes.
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

    /// The ballots with hashes. The members hash in turn, because upstream's blocks its writes.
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

/// The first URL at which a member answers, configured or advertised. `leader`: the one that it
/// must name.
pub(crate) async fn reach(
    config: &EtcdConfig,
    client: &Client,
    voter: &proto::Member,
    cluster_id: u64,
    leader: Option<u64>,
) -> Result<(Member, StatusResponse), String> {
    let advertised = client_urls(voter).into_iter().take(MOST_URLS);
    let mut urls = Vec::from_iter(client.members().iter().map(|one| one.endpoint().to_owned()));
    urls.extend(advertised.filter(|url| client.member(url).is_err()));
    let reason = std::cell::RefCell::new("none of its URLs leads to it".to_owned());
    let attempt = async |url: &String| {
        // A configured endpoint may be that of another member.
        let fail =
            |text: String| drop(client_urls(voter).contains(url).then(|| reason.replace(text)));
        let member = match client.member(url) {
            Ok(configured) => configured.clone(),
            Err(_) => connect_to(config, vec![url.clone()], survey::MESSAGE_LIMIT_BYTES)
                .map(|client| client.members()[0].clone())
                .map_err(|error| fail(error.to_string()))?,
        };
        let status = member.status().await.map_err(|error| fail(error.to_string()))?;
        let header = status.header.unwrap_or_default();
        if (header.cluster_id, header.member_id) != (cluster_id, voter.id) {
            return Err(());
        }
        let is_in_cluster = leader.is_none_or(|leader| status.leader == leader);
        is_in_cluster
            .then_some((member, status))
            .ok_or_else(|| fail("it has another leader or none".into()))
    };
    let found = select_ok(urls.iter().map(|url| Box::pin(attempt(url)))).await;
    found.map(|(first, _)| first).map_err(|()| reason.take())
}
