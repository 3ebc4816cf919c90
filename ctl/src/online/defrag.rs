//! `defrag`: one member after the other, since upstream's members block while they defragment.
//!
//! With `--cluster`, a member's turn comes only while all other voters answer, and it ends when the
//! member answers again. A leader hands over first. Alarms don't count: a full database is the
//! usual reason to defragment.
//!
//! The first failure ends such a run: the members' disks are usually alike, so a copy that has
//! filled one would fill them all.

use super::queue::wait_for_interrupt;
use super::session::Call;
use crate::failure::Failure;
use crate::rolling::{self, LEFTOVER_ADVICE, Lock};
use holdfast_api::client::{self, Client};
use holdfast_api::etcdserverpb::{Member, MemberListRequest, StatusResponse};
use holdfast_core::duration::GoDuration;
use std::time::{Duration, Instant};

/// Longer than a defragmentation may take: the only endpoint may be the member that works.
const LOCK_TTL: Duration = Duration::from_secs(15 * 60);

pub(super) async fn defrag(call: &Call) -> Result<(), Failure> {
    if !call.args.bool("exclusive") {
        return defrag_each(call, None).await;
    }
    let say = |text| call.console.log(text);
    let Some(lock) = Lock::acquire(&call.session()?.client, LOCK_TTL, &say).await? else {
        return Err(Failure::error(
            "etcdserver: mvcc: database space exceeded, so there is no lock; run `holdfast reclaim`",
        ));
    };
    let outcome = tokio::select! {
        outcome = defrag_each(call, Some(&lock)) => outcome,
        () = wait_for_interrupt() => Err(Failure::error("interrupted")),
    };
    lock.release().await;
    outcome
}

/// The last steps before a member's defragmentation.
async fn prepare(
    call: &Call,
    lock: Option<&Lock>,
    member: &client::Member,
    voters: &[Member],
) -> Result<(), String> {
    if lock.is_some_and(|lock| !lock.is_held()) {
        return Err("the lock is lost".to_owned());
    }
    let ids = Vec::from_iter(voters.iter().map(|voter| voter.id));
    if ids.len() > 1
        && let Some(id) = rolling::move_leadership(member, &ids).await?
    {
        call.console.log(format!("Moved the leadership to member {id:x}"));
    }
    Ok(())
}

async fn defrag_each(call: &Call, lock: Option<&Lock>) -> Result<(), Failure> {
    let mut endpoints = call.endpoints().await?;
    let mut voters = Vec::new();
    if call.args.bool("cluster") {
        let session = call.session()?;
        let listed = session.client.cluster().member_list(MemberListRequest::default()).await;
        voters = session.check(listed)?.members;
        for learner in voters.extract_if(.., |member| member.is_learner) {
            // Upstream's learners refuse the call.
            endpoints.retain(|url| !is_selective(call) || !learner.client_urls.contains(url));
        }
    }
    let mut failed = false;
    for endpoint in endpoints {
        let client = call.client_at(&endpoint)?;
        let needs_status = is_selective(call) || !voters.is_empty();
        let status = if needs_status {
            status_at(&client, &voters, &endpoint).await.map(Some)
        } else {
            Ok(None)
        };
        if let Some(why) = status.iter().flatten().find_map(|it| reason_to_skip(call, it)) {
            call.console.line(format!("Skipped etcd member[{endpoint}]: {why}"))?;
            continue;
        }
        let mut outcome = match status {
            Ok(_) => check_others(call, &voters, &endpoint).await,
            Err(why) => Err(why),
        };
        let member = &client.members()[0];
        if outcome.is_ok() {
            outcome = prepare(call, lock, member, &voters).await;
        }
        let start = Instant::now();
        let mut may_have_leftover = false;
        if outcome.is_ok() {
            outcome = rolling::defragment(member).await;
            may_have_leftover = outcome.is_err();
        }
        let took = GoDuration::from(start.elapsed());
        if outcome.is_ok() && voters.len() > 1 {
            outcome = rolling::wait_until_healthy(member).await;
        }
        match outcome {
            Ok(()) => call
                .console
                .line(format!("Finished defragmenting etcd member[{endpoint}]. took {took}"))?,
            Err(why) => {
                call.console.log(format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({why})"
                ));
                failed = true;
                if call.args.bool("cluster") {
                    if may_have_leftover {
                        call.console.log(LEFTOVER_ADVICE);
                    }
                    call.console.log("Stopped: no further member is defragmented.");
                    break;
                }
            }
        }
    }
    if failed { Err(Failure::silent(1)) } else { Ok(()) }
}

fn is_selective(call: &Call) -> bool {
    call.args.uint("min-free-bytes") > 0 || call.args.uint("min-free-percent") > 0
}

/// The status of the member with this endpoint. A URL such as etcd's default can lead to another.
async fn status_at(
    client: &Client,
    voters: &[Member],
    endpoint: &String,
) -> Result<StatusResponse, String> {
    let status = rolling::status(&client.members()[0]).await?;
    let id = status.header.map_or(0, |header| header.member_id);
    match voters.iter().find(|voter| voter.client_urls.contains(endpoint) && voter.id != id) {
        Some(voter) => Err(format!(
            "member {:x} advertises this URL, but it leads to member {id:x}; correct its \
             --advertise-client-urls, or use --endpoints without --cluster",
            voter.id
        )),
        None => Ok(status),
    }
}

/// Why a member is not worth it.
fn reason_to_skip(call: &Call, status: &StatusResponse) -> Option<String> {
    let size = status.db_size.unsigned_abs();
    let free = size.saturating_sub(status.db_size_in_use.unsigned_abs());
    let share = size.saturating_mul(call.args.uint("min-free-percent")) / 100;
    let is_little = free < share.max(call.args.uint("min-free-bytes"));
    is_little.then(|| format!("only {free} of its {size} bytes are free"))
}

async fn check_others(call: &Call, voters: &[Member], endpoint: &String) -> Result<(), String> {
    'voters: for voter in voters.iter().filter(|voter| !voter.client_urls.contains(endpoint)) {
        for url in &voter.client_urls {
            if let Ok(client) = call.client_at(url)
                && status_at(&client, std::slice::from_ref(voter), url).await.is_ok()
                && rolling::is_healthy(&client.members()[0]).await
            {
                continue 'voters;
            }
        }
        return Err(format!(
            "voting member {:x} is down; to defragment all the same, use --endpoints without --cluster",
            voter.id
        ));
    }
    Ok(())
}
