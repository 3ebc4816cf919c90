//! elect: takes part in an election, or prints its leader.

use super::queue::{KeptLease, enter, find_leader, wait_for_interrupt};
use super::session::{Call, Session};
use super::watch_stream::WatchStream;
use crate::failure::Failure;
use crate::keys;
use crate::print::Answer;
use holdfast_api::etcdserverpb::{RangeResponse, WatchCreateRequest};

/// The lease of a candidate, in seconds.
const TTL_SECONDS: i64 = 60;

/// `elect`
pub(super) async fn run(call: &Call) -> Result<(), Failure> {
    let listens = call.args.bool("listen");
    match (call.args.arguments(), listens) {
        ([_], false) => Err(Failure::arguments("no proposal argument but -l not set")),
        ([name], true) => {
            let session = call.session()?;
            tokio::select! {
                ended = observe(&session, name) => ended,
                () = wait_for_interrupt() => Ok(()),
            }
        }
        ([_, _], true) => Err(Failure::arguments("proposal given but -l is set")),
        ([name, proposal], false) => campaign(&call.session()?, name, proposal).await,
        _ => Err(Failure::arguments(
            "elect takes one election name argument and an optional proposal argument",
        )),
    }
}

async fn campaign(session: &Session, name: &str, proposal: &str) -> Result<(), Failure> {
    let lease = KeptLease::grant(session, TTL_SECONDS).await?;
    let place = enter(session, name, proposal.as_bytes(), &lease).await?;
    let mut interrupt = std::pin::pin!(wait_for_interrupt());
    let ended = tokio::select! {
        turn = place.wait_for_turn(session) => match turn {
            Ok(()) => lead(session, &place, &lease, interrupt).await,
            Err(failure) => Err(failure),
        },
        () = &mut interrupt => Err(Failure::error("context canceled")),
    };
    let left = place.leave(session).await;
    lease.revoke(session).await;
    ended.and(left)
}

async fn lead(
    session: &Session,
    place: &super::queue::Place,
    lease: &KeptLease,
    interrupt: impl Future<Output = ()>,
) -> Result<(), Failure> {
    session.print(&Answer::Range(&place.read(session).await?))?;
    tokio::select! {
        () = interrupt => Ok(()),
        () = lease.wait_until_lost() => Err(Failure::error("elect: session expired")),
    }
}

/// Prints each leader, and each new value that a leader announces.
async fn observe(session: &Session, name: &str) -> Result<(), Failure> {
    loop {
        let (leader, answer) = find_leader(session, name).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        let prefix = format!("{name}/").into_bytes();
        let (key, range_end) = match &leader {
            Some(leader) => (leader.key.to_vec(), Vec::new()),
            None => (prefix.clone(), keys::prefix_end(&prefix)),
        };
        if leader.is_some() {
            session.print(&Answer::Range(&answer))?;
        }
        let start_revision = revision.saturating_add(1);
        let request =
            WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        let mut watching = WatchStream::begin(&session.client);
        watching.add(request).await;
        'leader: loop {
            let response = watching.next().await?;
            if response.canceled {
                return Err(Failure::error("elect: observer lost"));
            }
            for event in response.events {
                // The leader has changed: read it again.
                if event.is_delete() || leader.is_none() {
                    break 'leader;
                }
                let kvs = event.kv.into_iter().collect();
                let header = response.header;
                session.print(&Answer::Range(&RangeResponse {
                    header,
                    kvs,
                    more: false,
                    count: 0,
                }))?;
            }
        }
    }
}
