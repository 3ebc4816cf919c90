//! Adds members to a running cluster, one at a time and first as a learner.
//!
//! Steps for each member: wait until the cluster is healthy → add it as a learner → start it → wait
//! until it has joined → wait until it has caught up → promote it → check that all members answer
//! linearizable reads and have equal HashKV. A member is never added as a voter: if it could not be
//! reached, a single member would lose its quorum. Nothing is changed while a member is unhealthy.
//! If the result of a call is unknown, the member list is read before the call is repeated. Each
//! wait has a time limit. An interrupted run continues when it is started again.

mod health;
pub mod join;
mod plan;
mod report;
mod starter;

use std::time::Duration;

use holdfast_api::client::{Client, ClientConfig, ClientError};
use holdfast_api::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest,
};
use holdfast_core::ids;
use holdfast_policies::duration;
use tokio::time::{Instant, sleep};

pub use health::{EqualHash, ReachableMember};
pub use plan::{GrowPlan, MemberStart, NewMember, PlannedStep, Stage};
pub use report::{GrowEvent, GrowReport};
pub use starter::{AskOperator, LocalProcesses, StartError, Starter};

/// Pause between two requests while waiting.
const PAUSE: Duration = Duration::from_millis(250);

/// Options for adding members.
#[derive(Debug, Clone)]
pub struct GrowRequest {
    /// The connection to the running cluster.
    pub client: ClientConfig,
    /// The members to add.
    pub members: Vec<NewMember>,
    /// Time limits.
    pub deadlines: GrowDeadlines,
}

/// Time limits.
#[derive(Debug, Clone, Copy)]
pub struct GrowDeadlines {
    /// For the cluster to become healthy.
    pub healthy: Duration,
    /// For a new member to join, which includes the time until an operator starts it.
    pub appear: Duration,
    /// For a learner to catch up.
    pub catch_up: Duration,
}

impl Default for GrowDeadlines {
    fn default() -> Self {
        let minutes = |count: u64| Duration::from_secs(count * 60);
        GrowDeadlines { healthy: minutes(2), appear: minutes(60), catch_up: minutes(60) }
    }
}

/// Why no more members can be added. After fixing the cause, run it again to continue.
#[derive(Debug, thiserror::Error)]
pub enum GrowError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A member's options are invalid.
    #[error("member {name}: {reason}")]
    Wanted {
        /// Its name.
        name: String,
        /// The problem.
        reason: String,
    },
    /// The cluster has another learner.
    #[error(
        "the cluster already has a learner that is not in your list, member {member}: first promote \
         it (`etcdctl member promote`) or remove it"
    )]
    OtherLearner {
        /// Name or id.
        member: String,
    },
    /// The cluster is not healthy.
    #[error(
        "the cluster did not become healthy within {seconds} s: {reason}; nothing was changed \
         meanwhile; run this again when it is healthy"
    )]
    Unhealthy {
        /// The time limit.
        seconds: u64,
        /// The problem.
        reason: String,
    },
    /// A member could not be started.
    #[error(
        "cannot start member {name}: {source}; it is already added as a learner, so run this again to \
         continue"
    )]
    Start {
        /// Its name.
        name: String,
        /// Why.
        source: StartError,
    },
    /// A member did not join or catch up in time.
    #[error(
        "member {name} did not {what} within {seconds} s ({last}); it is a learner without a vote, so \
         the cluster is not affected; run this again to continue"
    )]
    Late {
        /// Its name.
        name: String,
        /// What was waited for.
        what: &'static str,
        /// The time limit.
        seconds: u64,
        /// The last status.
        last: String,
    },
    /// The data directory of a joining member cannot be read or moved.
    #[error("cannot use the data directory: {0}")]
    Directory(String),
    /// Members hold different data.
    #[error(
        "members have different data at revision {revision} (HashKV {hashes}): add no more members, \
         and do not use the member that differs"
    )]
    HashDiffers {
        /// The compared revision.
        revision: i64,
        /// Each member's hash.
        hashes: String,
    },
}

/// Reads the state of the cluster and makes a plan.
///
/// # Errors
/// The cluster cannot be reached, or the options are invalid.
pub async fn plan(request: &GrowRequest) -> Result<GrowPlan, GrowError> {
    let client = Client::connect(request.client.clone()).await?;
    let mut plan = GrowPlan::make(&members(&client).await?, &request.members)?;
    let mut versions = Vec::new();
    for member in client.members() {
        // Members that do not answer are reported by `grow`.
        versions.extend(member.status().await.ok().map(|status| status.version));
    }
    plan.notes.extend(plan::unsaved_promotions(&versions));
    Ok(plan)
}

/// Makes a new plan and carries it out. Calls `report` for each event.
///
/// # Errors
/// See [`GrowError`].
pub async fn grow<S: Starter>(
    request: &GrowRequest,
    starter: &mut S,
    report: &mut (dyn FnMut(GrowEvent) + Send),
) -> Result<GrowReport, GrowError> {
    let client = Client::connect(request.client.clone()).await?;
    let plan = GrowPlan::make(&members(&client).await?, &request.members)?;
    let mut work = Grow { request, client, starter, report };
    let (mut joined_ms, mut equal_hash) = (Vec::new(), None);
    for step in plan.steps.iter().filter(|step| step.stage != Stage::Voter) {
        let began = Instant::now();
        equal_hash = Some(work.join(&step.member).await?);
        let elapsed = duration::millis(began.elapsed()).unsigned_abs();
        joined_ms.push((step.member.name.clone(), elapsed));
    }
    let hash = match equal_hash {
        Some(hash) => hash,
        None => work.check_equal_data().await?,
    };
    let members = members(&work.client).await?.iter().map(plan::display_name).collect();
    Ok(GrowReport { members, joined_ms, hash })
}

struct Grow<'a, S> {
    request: &'a GrowRequest,
    client: Client,
    starter: &'a mut S,
    report: &'a mut (dyn FnMut(GrowEvent) + Send),
}

impl<S: Starter> Grow<'_, S> {
    /// Adds one member. Returns the HashKV of all members afterwards.
    async fn join(&mut self, wanted: &NewMember) -> Result<EqualHash, GrowError> {
        self.wait_healthy().await?;
        let (member, all) = self.ensure_added(wanted).await?;
        if member.name.is_empty() {
            let start = MemberStart::of(wanted, member.id, &all);
            let started = self.starter.start(&start).await;
            started.map_err(|source| GrowError::Start { name: wanted.name.clone(), source })?;
            (self.report)(GrowEvent::Started { name: wanted.name.clone() });
        }
        self.wait_joined(wanted).await?;
        self.promote(wanted, member.id).await?;
        self.check_equal_data().await
    }

    /// The new member's entry in the member list, and the whole list. Adds the member if necessary.
    async fn ensure_added(
        &mut self,
        wanted: &NewMember,
    ) -> Result<(Member, Vec<Member>), GrowError> {
        let end = Instant::now() + self.request.deadlines.healthy;
        loop {
            let all = members(&self.client).await?;
            if let Some(found) = all.iter().find(|member| plan::is_same(member, wanted)) {
                return Ok((found.clone(), all));
            }
            let add = MemberAddRequest { peer_urls: wanted.peer_urls.clone(), is_learner: true };
            let answer = self.client.cluster().member_add(add).await;
            match self.client.check("MemberAdd", answer) {
                Ok(answer) => {
                    let id = answer.member.map_or(0, |member| member.id);
                    let (name, id) = (wanted.name.clone(), ids::hex(id));
                    (self.report)(GrowEvent::Added { name, id });
                }
                // It may have been added nevertheless; the next list shows it.
                Err(error) if is_temporary(&error) && Instant::now() < end => {
                    tracing::debug!(%error, "adding again");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn wait_joined(&mut self, wanted: &NewMember) -> Result<(), GrowError> {
        let end = Instant::now() + self.request.deadlines.appear;
        loop {
            let last = match members(&self.client).await {
                Ok(all) => {
                    let found = all.into_iter().find(|member| plan::is_same(member, wanted));
                    if found.as_ref().is_some_and(|member| !member.name.is_empty()) {
                        (self.report)(GrowEvent::Appeared { name: wanted.name.clone() });
                        return Ok(());
                    }
                    "it has not joined yet".to_owned()
                }
                Err(error) => error.to_string(),
            };
            if let Err(source) = self.starter.check(&wanted.name).await {
                return Err(GrowError::Start { name: wanted.name.clone(), source });
            }
            if Instant::now() >= end {
                let seconds = self.request.deadlines.appear.as_secs();
                let name = wanted.name.clone();
                return Err(GrowError::Late { name, what: "join", seconds, last });
            }
            sleep(PAUSE).await;
        }
    }

    async fn promote(&mut self, wanted: &NewMember, id: u64) -> Result<(), GrowError> {
        let end = Instant::now() + self.request.deadlines.catch_up;
        let mut reported = 0;
        loop {
            let answer = self.client.cluster().member_promote(MemberPromoteRequest { id }).await;
            let last = match self.client.check("MemberPromote", answer) {
                Ok(_) => break,
                // An earlier call promoted it, but its answer was lost.
                Err(error)
                    if error.to_string().contains("can only promote a learner member")
                        && self.is_voter(id).await? =>
                {
                    break;
                }
                Err(error) if is_temporary(&error) => error.to_string(),
                Err(error) => return Err(error.into()),
            };
            if let Some((applied, of)) = self.progress(id).await
                && applied > reported
            {
                reported = applied;
                (self.report)(GrowEvent::CatchingUp { name: wanted.name.clone(), applied, of });
            }
            if Instant::now() >= end {
                let seconds = self.request.deadlines.catch_up.as_secs();
                let name = wanted.name.clone();
                return Err(GrowError::Late { name, what: "catch up", seconds, last });
            }
            sleep(PAUSE).await;
        }
        (self.report)(GrowEvent::Promoted { name: wanted.name.clone() });
        Ok(())
    }

    async fn is_voter(&self, id: u64) -> Result<bool, GrowError> {
        let all = members(&self.client).await?;
        Ok(all.iter().any(|member| member.id == id && !member.is_learner))
    }

    /// The applied raft index of a learner and of the member that we are connected to.
    async fn progress(&self, id: u64) -> Option<(u64, u64)> {
        let all = members(&self.client).await.ok()?;
        let learner = all.iter().find(|member| member.id == id)?;
        let reachable = health::reach(&self.request.client, learner, &self.request.members);
        let learner = reachable.await.ok()?.1.raft_applied_index;
        let ours = self.client.members().first()?.status().await.ok()?.raft_applied_index;
        Some((learner, ours))
    }

    async fn wait_healthy(&mut self) -> Result<Vec<ReachableMember>, GrowError> {
        let deadline = self.request.deadlines.healthy;
        let end = Instant::now() + deadline;
        loop {
            let checked = match members(&self.client).await {
                Ok(all) => {
                    health::check_members(&self.request.client, &all, &self.request.members).await
                }
                Err(error) => Err(error.to_string()),
            };
            match checked {
                Ok(reachable) => return Ok(reachable),
                Err(reason) if Instant::now() >= end => {
                    return Err(GrowError::Unhealthy { seconds: deadline.as_secs(), reason });
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    /// Waits until all voters answer, and compares their data.
    async fn check_equal_data(&mut self) -> Result<EqualHash, GrowError> {
        let deadline = self.request.deadlines.healthy;
        let end = Instant::now() + deadline;
        loop {
            let reachable = self.wait_healthy().await?;
            match health::compare_data(&reachable).await? {
                Ok(hash) => {
                    (self.report)(GrowEvent::Agreed { hash: hash.clone() });
                    return Ok(hash);
                }
                Err(reason) if Instant::now() >= end => {
                    return Err(GrowError::Unhealthy { seconds: deadline.as_secs(), reason });
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}

async fn members(client: &Client) -> Result<Vec<Member>, ClientError> {
    let answer = client.cluster().member_list(MemberListRequest { linearizable: true }).await;
    Ok(client.check("MemberList", answer)?.members)
}

/// Whether the call may succeed later, according to etcd's error text.
fn is_temporary(error: &ClientError) -> bool {
    let text = error.to_string();
    error.is_temporary()
        || [
            "in sync with leader",
            "unhealthy cluster",
            "not enough started members",
            "leader changed",
            "no leader",
            "re-configuration",
        ]
        .iter()
        .any(|part| text.contains(part))
}
