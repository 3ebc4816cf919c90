//! The steps of a rolling defragmentation, for `ctl defrag --cluster` and `holdfast reclaim`.
//!
//! Both take the members in the order of their ids, whoever leads. So a run that follows a killed
//! or a failed one begins with the same member, and neither blocks a second member nor fills a
//! second disk.

mod lock;

pub use lock::Lock;

use crate::failure::status_message;
use holdfast_api::client::Member;
use holdfast_api::etcdserverpb::{
    DefragmentRequest, MoveLeaderRequest, RangeRequest, StatusResponse,
};
use std::time::Duration;
use tokio::time::Instant;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How long a member may take to catch up after its defragmentation.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a member may take to show that it is there, whatever its client allows.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

/// What to do after [`defragment`] has failed.
pub const LEFTOVER_ADVICE: &str = "etcd may have left a partial copy of the database on that \
    member, as member/snap/db.tmp.* in its data directory. Once the member has stopped writing to \
    that file, delete it, and check the free disk space";

/// Whether etcd has refused a request because of its quota.
pub fn is_no_space(status: &Status) -> bool {
    status.message().ends_with("database space exceeded")
}

pub(crate) async fn status(member: &Member) -> Result<StatusResponse, String> {
    let answer = timeout(PROBE_TIMEOUT, member.status()).await;
    let answer = answer.map_err(|_| format!("no answer within {PROBE_TIMEOUT:?}"))?;
    answer.map_err(|error| error.to_string())
}

/// If this member leads, makes another of the `voters` the leader, and gives its id. A leader that
/// defragments renews no lease, so clients would lose theirs.
///
/// # Errors
/// The member does not answer, or stays the leader.
pub async fn move_leadership(member: &Member, voters: &[u64]) -> Result<Option<u64>, String> {
    let status = status(member).await?;
    let id = status.header.unwrap_or_default().member_id;
    let Some(target_id) = successor(id, voters).filter(|_| status.leader == id) else {
        return Ok(None);
    };
    let request = MoveLeaderRequest { target_id };
    let reason = match timeout(RECOVERY_TIMEOUT, member.maintenance().move_leader(request)).await {
        Ok(Ok(_)) => return Ok(Some(target_id)),
        Ok(Err(status)) => status_message(&status),
        Err(_) => "it took too long".to_owned(),
    };
    Err(format!("cannot move the leadership to member {target_id:x}: {reason}"))
}

/// A member whose turn is over, or else the one whose turn comes last.
fn successor(leader: u64, voters: &[u64]) -> Option<u64> {
    voters.iter().copied().filter(|id| *id != leader).max_by_key(|id| (*id < leader, *id))
}

/// Defragments one member.
///
/// # Errors
/// It has failed, or is still at work after the client's time limit.
pub async fn defragment(member: &Member) -> Result<(), String> {
    let answer = member.maintenance().defragment(DefragmentRequest {}).await;
    answer.map(drop).map_err(|status| status_message(&status))
}

/// Waits for a member after its defragmentation.
///
/// # Errors
/// It does not catch up.
pub async fn wait_until_healthy(member: &Member) -> Result<(), String> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while !is_healthy(member).await {
        if Instant::now() >= deadline {
            return Err(format!("defragmented, but not healthy {RECOVERY_TIMEOUT:?} later"));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Whether the member answers a linearizable read. A refusal is an answer too.
pub(crate) async fn is_healthy(member: &Member) -> bool {
    let request = RangeRequest { key: b"health".to_vec(), ..RangeRequest::default() };
    let Ok(answer) = timeout(PROBE_TIMEOUT, member.kv().range(request)).await else { return false };
    !member.check("Range", answer).is_err_and(|error| error.is_temporary())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leadership_goes_to_a_finished_member_or_else_to_the_last() {
        assert_eq!([1, 2, 3].map(|id| successor(id, &[3, 1, 2])), [Some(3), Some(1), Some(2)]);
        assert_eq!(successor(1, &[1]), None);
    }
}
