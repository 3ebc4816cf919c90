//! Checks that all members are healthy and have the same data.

use std::fmt;

use holdfast_api::client::{Client, ClientError, Member as Endpoint, Roster};
use holdfast_api::etcdserverpb::{
    HashKvRequest, HashKvResponse, Member, RangeRequest, StatusResponse,
};

use super::narrator::Narrator;
use super::plan::{display_name, is_same};
use super::steps::passing;
use super::{GrowError, GrowRequest};
use crate::support::text;

/// A member that answered, and the connection to it.
#[derive(Debug, Clone)]
pub(crate) struct ReachableMember {
    name: String,
    pub(super) member: Endpoint,
}

/// What does not count as unhealthy.
#[derive(Debug, Clone, Default)]
pub(super) struct Tolerance {
    /// The ids of voters that are down.
    pub(super) absent: Vec<u64>,
    /// The alarm NOSPACE.
    pub(super) no_space: bool,
    /// The alarm CORRUPT.
    pub(super) corrupt: bool,
}

/// Why the cluster is not healthy.
pub(super) enum Problem {
    /// It may pass by itself.
    Passing(String),
    /// Somebody has to act.
    Lasting(String),
}

impl Problem {
    fn of(name: &str, error: ClientError) -> Problem {
        match passing(error) {
            Ok(text) => Problem::Passing(format!("member {name}: {text}")),
            Err(error) => Problem::Lasting(format!("member {name}: {error}")),
        }
    }
}

/// A HashKV that is equal on all members.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct EqualHash {
    /// The revision.
    pub revision: i64,
    /// The compaction revision.
    pub compact_revision: i64,
    /// HashKV.
    pub hash: u32,
    /// Number of members.
    pub members: usize,
}

impl fmt::Display for EqualHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let EqualHash { revision, hash, members, .. } = self;
        let members = text::count(*members, "healthy member");
        write!(f, "{members} with equal data (HashKV {hash:08x} at revision {revision})")
    }
}

/// Connects to one of `all` members, and returns its status. The URLs from the options count as
/// its own.
pub(super) async fn reach(
    request: &GrowRequest,
    all: &[Member],
    member: &Member,
) -> Result<(ReachableMember, StatusResponse), Problem> {
    let (name, mut member, mut settings) =
        (display_name(member), member.clone(), request.client.clone());
    let given = request.members.iter().filter(|wanted| is_same(&member, wanted));
    let mut given = Vec::from_iter(given.flat_map(|wanted| wanted.client_urls.clone()));
    settings.endpoints.extend(given.clone());
    given.retain(|url| !member.client_urls.contains(url));
    member.client_urls.splice(..0, given);
    let unreached = match Roster::new(0, all.to_vec()).reach(&member, &settings, &[]).await {
        Ok((member, status)) => return Ok((ReachableMember { name, member }, status)),
        Err(unreached) => unreached,
    };
    let reason = format!(
        "cannot reach member {name} ({unreached}): its --advertise-client-urls must work from this machine; \
         otherwise give its URL with --endpoints, or with --client-url {name}=URL if it is being added"
    );
    let may_pass = |error: ClientError| !error.is_other_member() && passing(error).is_ok();
    let may_pass = unreached.errors.into_iter().any(may_pass);
    Err(if may_pass { Problem::Passing(reason) } else { Problem::Lasting(reason) })
}

/// Returns all voters if each answers a linearizable read, has the same leader and reports no
/// error. Otherwise returns the problem.
pub(super) async fn check_members(
    request: &GrowRequest,
    members: &[Member],
    tolerance: &Tolerance,
    narrator: &Narrator,
) -> Result<Vec<ReachableMember>, Problem> {
    let mut reachable = Vec::new();
    let mut leader = 0;
    for member in
        members.iter().filter(|member| !member.is_learner && !tolerance.absent.contains(&member.id))
    {
        let name = display_name(member);
        if member.name.is_empty() {
            return Err(Problem::Passing(format!("voter {name} was added but never started")));
        }
        narrator.waiting_for(format!("an answer from member {name}"));
        let (one, status) = reach(request, members, member).await?;
        let is_tolerated = |error: &str| {
            error.contains("no leader")
                || tolerance.no_space && error.contains("NOSPACE")
                || tolerance.corrupt && error.contains("CORRUPT")
        };
        // All other errors are alarms.
        if let Some(error) = status.errors.iter().find(|error| !is_tolerated(error)) {
            return Err(Problem::Lasting(format!("member {name} reports an error: {error}")));
        }
        if status.leader == 0 || (leader != 0 && leader != status.leader) {
            return Err(Problem::Passing(format!("member {name} has no leader or another one")));
        }
        leader = status.leader;
        let read =
            RangeRequest { key: b"\0".to_vec(), count_only: true, ..RangeRequest::default() };
        let answer = one.member.kv().range(read).await;
        one.member.check("Range", answer).map_err(|error| Problem::of(&name, error))?;
        reachable.push(one);
    }
    Ok(reachable)
}

/// Compares HashKV of all members. The inner error says why that is not possible yet.
///
/// A request for revision 0 returns the newest revision and does not use the cache of earlier
/// compactions, whose hashes cover other revisions. Under load, members answer for different
/// revisions; then all are asked again for the lowest of them. Only answers with equal revision and
/// compaction revision are compared.
pub(super) async fn compare_data(
    reachable: &[ReachableMember],
) -> Result<Result<EqualHash, String>, GrowError> {
    let mut answers = request_hashes(reachable, 0).await?;
    let lowest = answers.iter().map(|answer| revision_of(answer, 0)).min().unwrap_or(0);
    let mut requested = 0;
    if answers.iter().any(|answer| revision_of(answer, 0) != lowest) {
        requested = lowest;
        answers = request_hashes(reachable, lowest).await?;
    }
    let Some(first) = answers.first() else {
        return Ok(Err("the cluster has no voter".to_owned()));
    };
    let scope = (revision_of(first, requested), first.compact_revision);
    if answers.iter().any(|one| (revision_of(one, requested), one.compact_revision) != scope) {
        return Ok(Err("members are being compacted".to_owned()));
    }
    if answers.iter().any(|answer| answer.hash != first.hash) {
        let hashes: Vec<String> = reachable
            .iter()
            .zip(&answers)
            .map(|(one, answer)| format!("{} {:08x}", one.name, answer.hash))
            .collect();
        return Err(GrowError::HashDiffers { revision: scope.0, hashes: hashes.join(", ") });
    }
    let (revision, compact_revision) = scope;
    let (hash, members) = (first.hash, answers.len());
    Ok(Ok(EqualHash { revision, compact_revision, hash, members }))
}

/// Whether two members have the same HashKV; `None` if they cannot be compared.
pub(crate) async fn have_equal_data(clients: [Client; 2]) -> Option<bool> {
    let both =
        clients.map(|client| ReachableMember { name: String::new(), member: client.any().clone() });
    // A compaction may come between the two answers.
    for _ in 0..3 {
        match compare_data(&both).await {
            Ok(Ok(_)) => return Some(true),
            Err(GrowError::HashDiffers { .. }) => return Some(false),
            Ok(Err(_)) => {}
            Err(_) => break,
        }
    }
    None
}

async fn request_hashes(
    reachable: &[ReachableMember],
    revision: i64,
) -> Result<Vec<HashKvResponse>, ClientError> {
    let mut answers = Vec::with_capacity(reachable.len());
    for one in reachable {
        let answer = one.member.maintenance().hash_kv(HashKvRequest { revision }).await;
        answers.push(one.member.check("HashKV", answer)?);
    }
    Ok(answers)
}

/// The revision of an answer. etcd 3.5 does not return it; then it is the requested revision, or
/// the store's current one.
fn revision_of(answer: &HashKvResponse, requested: i64) -> i64 {
    let current = answer.header.as_ref().map_or(0, |header| header.revision);
    match (answer.hash_revision, requested) {
        (0, 0) => current,
        (0, requested) => requested,
        (given, _) => given,
    }
}
