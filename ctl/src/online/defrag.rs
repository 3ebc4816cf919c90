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
use futures::future::join_all;
use holdfast_api::client::{Client, Member, Roster};
use holdfast_api::etcdserverpb::StatusResponse;
use holdfast_core::duration::GoDuration;
use std::time::{Duration, Instant};

/// Longer than a defragmentation may take: the only endpoint may be the member that works.
const LONG_LOCK_TTL: Duration = Duration::from_secs(15 * 60);
const ONE_BY_ONE: &str = "to defragment all the same, use --endpoints without --cluster";

pub(super) async fn defrag(call: &Call) -> Result<(), Failure> {
    let (members, voters, ttl) = if call.args.bool("cluster") {
        let (ids, members) = voters(call).await?.into_iter().unzip();
        (members, ids, Lock::TTL)
    } else {
        let at = |url: &String| Ok(call.client_at(url)?.any().clone());
        let members = call.args.list("endpoints").iter().map(at).collect::<Result<_, Failure>>()?;
        (members, Vec::new(), LONG_LOCK_TTL)
    };
    let members: Vec<Member> = members;
    let Some(all) = Client::of(members.clone()).filter(|_| call.args.bool("exclusive")) else {
        return defrag_each(call, &members, &voters, None).await;
    };
    let Some(lock) = Lock::acquire(&all, ttl, &|text| call.console.log(text)).await? else {
        return Err(Failure::error(
            "etcdserver: mvcc: database space exceeded, so there is no lock; run `holdfast reclaim`",
        ));
    };
    let outcome = tokio::select! {
        outcome = defrag_each(call, &members, &voters, Some(&lock)) => outcome,
        () = wait_for_interrupt() => Err(Failure::error("interrupted")),
    };
    lock.release().await;
    outcome
}

/// All voters with their ids. Upstream's learners refuse the call.
async fn voters(call: &Call) -> Result<Vec<(u64, Member)>, Failure> {
    let (client, settings) = (call.session()?.client, call.settings()?);
    let roster = Roster::ask(client.any(), true).await;
    let roster =
        roster.map_err(|error| Failure::error(format!("cannot list the members: {error}")))?;
    for learner in roster.members.iter().filter(|member| member.is_learner) {
        call.console.log(format!("Skipped member {:x}: it is a learner", learner.id));
    }
    let reach = async |voter| (voter, roster.reach(voter, &settings, &[]).await);
    let (mut reached, mut others) = (Vec::new(), Vec::new());
    for (voter, result) in join_all(roster.voters().map(reach)).await {
        match result {
            Ok((member, _)) => reached.push((voter.id, member)),
            Err(why) => {
                let state = if why.is_silent { "is down" } else { "is not known" };
                others.push(format!("voting member {:x} {state}: {why}", voter.id));
            }
        }
    }
    match others.is_empty() {
        true => Ok(reached),
        false => Err(Failure::error(format!("{}; {ONE_BY_ONE}", others.join("; ")))),
    }
}

/// The last steps before a member's defragmentation.
async fn prepare(
    call: &Call,
    lock: Option<&Lock>,
    member: &Member,
    (members, voters): (&[Member], &[u64]),
) -> Result<(), String> {
    for (other, id) in members.iter().zip(voters) {
        if !rolling::is_healthy(other).await {
            return Err(format!("voting member {id:x} is down; {ONE_BY_ONE}"));
        }
    }
    if lock.is_some_and(|lock| !lock.is_held()) {
        return Err("the lock is lost".to_owned());
    }
    if voters.len() > 1
        && let Some(id) = rolling::move_leadership(member, voters).await?
    {
        call.console.log(format!("Moved the leadership to member {id:x}"));
    }
    Ok(())
}

/// `voters`: with `--cluster`, the ids of the `members`.
async fn defrag_each(
    call: &Call,
    members: &[Member],
    voters: &[u64],
    lock: Option<&Lock>,
) -> Result<(), Failure> {
    let mut failed = false;
    for (place, member) in members.iter().enumerate() {
        // As etcdctl, it names an endpoint as that was typed.
        let typed =
            call.args.list("endpoints").into_iter().nth(place).filter(|_| voters.is_empty());
        let endpoint = typed.unwrap_or_else(|| member.endpoint().to_owned());
        let status =
            if is_selective(call) { rolling::status(member).await.map(Some) } else { Ok(None) };
        if let Some(why) = status.iter().flatten().find_map(|it| reason_to_skip(call, it)) {
            call.console.line(format!("Skipped etcd member[{endpoint}]: {why}"))?;
            continue;
        }
        let mut outcome = match status {
            Ok(_) => prepare(call, lock, member, (members, voters)).await,
            Err(why) => Err(why),
        };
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

/// Why a member is not worth it.
fn reason_to_skip(call: &Call, status: &StatusResponse) -> Option<String> {
    let size = status.db_size.unsigned_abs();
    let free = size.saturating_sub(status.db_size_in_use.unsigned_abs());
    let share = size.saturating_mul(call.args.uint("min-free-percent")) / 100;
    let is_little = free < share.max(call.args.uint("min-free-bytes"));
    is_little.then(|| format!("only {free} of its {size} bytes are free"))
}
