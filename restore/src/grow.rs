//! Adds members to a running cluster, one at a time and first as a learner.
//!
//! Steps for each member: wait until the cluster is healthy → add it as a learner → start it → wait
//! until it has joined, can be reached and has caught up → promote it → check that all members
//! answer linearizable reads and have equal HashKV. A member is never added as a voter: if it could
//! not be reached, a single member would lose its quorum. Nothing is changed while a member is
//! unhealthy. An interrupted run continues when it is started again.

mod health;
pub mod join;
mod narrator;
mod peer_url;
mod plan;
mod quota;
mod report;
mod starter;
mod steps;

use std::time::Duration;

use holdfast_api::client::{Client, ClientConfig, ClientError, Roster};
use holdfast_api::etcdserverpb::Member;
use holdfast_policies::duration;
use holdfast_policies::outcome::{Caveat, Kind, Noted, Permit};
use tokio::time::Instant;

pub use health::EqualHash;
pub(crate) use health::have_equal_data;
pub use narrator::Report;
pub(crate) use peer_url::Reach;
pub use plan::{GrowPlan, MemberStart, NewMember, PlannedStep, Stage};
pub use quota::ClusterQuota;
pub use report::{GrowEvent, GrowReport};
pub use starter::{AskOperator, LocalProcesses, StartError, Starter};

use narrator::narrate;
use steps::{Steps, connect};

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
        "the cluster did not become healthy within {seconds} s: {reason}; run this again when it is"
    )]
    Unhealthy {
        /// The time limit.
        seconds: u64,
        /// The problem.
        reason: String,
    },
    /// The cluster has a problem that will not pass by itself.
    #[error("{0}; run this again when that is mended")]
    Blocked(String),
    /// A running learner cannot be reached.
    #[error(
        "member {name} cannot be reached at its peer URL ({reason}), so it gets no vote; check the \
         URL, --listen-peer-urls, the firewall and the names in its peer certificate"
    )]
    Unreachable {
        /// Its name.
        name: String,
        /// What was seen.
        reason: String,
    },
    /// A running learner does not answer clients.
    #[error(
        "member {name} does not answer at its client URL, so it gets no vote; check \
         --listen-client-urls and its certificate. The attempt said: {reason}"
    )]
    NotServing {
        /// Its name.
        name: String,
        /// What was seen.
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
    /// The data directory of a joining member cannot be used.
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
pub async fn plan(request: &GrowRequest, report: Report<'_>) -> Result<Noted<GrowPlan>, GrowError> {
    let look = async |narrator| {
        let steps = Steps::new(request, connect(request, &narrator).await?, narrator);
        let all = steps.members().await?;
        let plan = GrowPlan::make(&all, &request.members)?;
        let mut versions = Vec::new();
        for member in steps.client.members() {
            steps.narrator.waiting_for(format!("an answer from {}", member.endpoint()));
            // Members that do not answer are reported by `grow`.
            versions.extend(member.status().await.ok().map(|status| status.version));
        }
        let mut caveats = Vec::from_iter(plan.advice());
        let bug = plan::unsaved_promotions(&versions);
        caveats.extend(bug.map(|text| Caveat::new(Kind::ClusterAdvice, text)));
        caveats.extend(steps.quota(&all).await.caveat(None).filter(|_| !plan.is_done()));
        Ok(Noted::new(plan).with(caveats))
    };
    narrate(report, look).await
}

/// Makes a new plan and carries it out. Calls `report` for each event.
///
/// # Errors
/// See [`GrowError`].
pub async fn grow<S: Starter>(
    request: &GrowRequest,
    starter: &mut S,
    report: Report<'_>,
    _: &Permit,
) -> Result<GrowReport, GrowError> {
    let work = move |narrator| async move {
        let steps = Steps::new(request, connect(request, &narrator).await?, narrator);
        let plan = GrowPlan::make(&steps.members().await?, &request.members)?;
        let (mut joined_ms, mut equal_hash) = (Vec::new(), None);
        for step in plan.steps.iter().filter(|step| step.stage != Stage::Voter) {
            let began = Instant::now();
            equal_hash = Some(add(&steps, starter, &step.member).await?);
            let elapsed = duration::millis(began.elapsed()).unsigned_abs();
            joined_ms.push((step.member.name.clone(), elapsed));
        }
        let hash = match equal_hash {
            Some(hash) => hash,
            None => steps.check_equal_data().await?,
        };
        let members = steps.members().await?.iter().map(plan::display_name).collect();
        Ok(GrowReport { members, joined_ms, hash })
    };
    narrate(report, work).await
}

/// Removes the member with this id, if the cluster has it.
///
/// # Errors
/// See [`GrowError`].
pub async fn remove(request: &GrowRequest, id: u64, report: Report<'_>) -> Result<(), GrowError> {
    let work = async |narrator| {
        let steps = Steps::new(request, connect(request, &narrator).await?, narrator);
        steps.remove(|member| member.id == id, |_| true).await.map(drop)
    };
    narrate(report, work).await
}

/// Adds one member. Returns the HashKV of all members afterwards.
async fn add(
    steps: &Steps<'_>,
    starter: &mut impl Starter,
    wanted: &NewMember,
) -> Result<EqualHash, GrowError> {
    let name = &wanted.name;
    steps.wait_healthy().await?;
    let (member, all) = steps.ensure_added(wanted, |_| {}).await?;
    if member.name.is_empty() {
        let quota_bytes = steps.quota(&all).await.flag_value();
        let start = MemberStart { quota_bytes, ..MemberStart::of(wanted, member.id, &all) };
        // The events so far are reported before the starter prints anything.
        tokio::task::yield_now().await;
        let started = starter.start(&start).await;
        started.map_err(|source| GrowError::Start { name: name.clone(), source })?;
        steps.narrator.report(GrowEvent::Started { name: name.clone() });
    }
    steps.wait_joined(wanted, member.id, async || starter.check(name).await).await?;
    let cluster_id = steps.cluster_id().await?;
    let reach = async |member: &Member, voters: &[Member]| {
        peer_url::try_from_here(member, voters, cluster_id).await
    };
    steps.wait_reachable(wanted, member.id, reach).await?;
    steps.promote(wanted, member.id).await?;
    steps.check_equal_data().await
}

pub(crate) async fn members(client: &Client) -> Result<Vec<Member>, ClientError> {
    // etcd 3.4 ignores `linearizable`. The read needs a quorum, and brings the member up to date.
    // A refusal, for an alarm or a missing permission, must not keep members from being listed.
    if let Some(error) = client.serving().await.err().filter(ClientError::is_temporary) {
        return Err(error);
    }
    Ok(Roster::ask(client.any(), true).await?.members)
}
