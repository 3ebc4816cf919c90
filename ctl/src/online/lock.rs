//! lock: holds a lock while a command runs, or until the process is interrupted.

use super::queue::{KeptLease, Place, enter, wait_for_interrupt};
use super::session::{Call, Session};
use crate::failure::Failure;
use crate::print::Answer;
use std::os::unix::process::ExitStatusExt;
use tokio::process::Command;

/// `lock`
pub(super) async fn run(call: &Call) -> Result<(), Failure> {
    let [name, command @ ..] = call.args.arguments() else {
        return Err(Failure::arguments(
            "lock takes a lock name argument and an optional command to execute",
        ));
    };
    let session = call.session()?;
    let lease = KeptLease::grant(&session, call.args.int("ttl")).await?;
    let place = enter(&session, name, b"", &lease).await?;
    let mut interrupt = std::pin::pin!(wait_for_interrupt());
    let ended = tokio::select! {
        turn = place.wait_for_turn(&session) => match turn {
            Ok(()) => hold(&session, &place, &lease, command, interrupt).await,
            Err(failure) => Err(failure),
        },
        () = &mut interrupt => Err(Failure::error("context canceled")),
    };
    let left = place.leave(&session).await;
    lease.revoke(&session).await;
    ended.and(left)
}

async fn hold(
    session: &Session,
    place: &Place,
    lease: &KeptLease,
    command: &[String],
    interrupt: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let there = place.read(session).await?;
    if there.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    let Some((program, arguments)) = command.split_first() else {
        session.print(&Answer::Range(&there))?;
        return tokio::select! {
            () = interrupt => Ok(()),
            () = lease.wait_until_lost() => Err(Failure::error("session expired")),
        };
    };
    let revision = there.header.map_or(0, |header| header.revision);
    let status = Command::new(program)
        .args(arguments)
        .env("ETCD_LOCK_KEY", String::from_utf8_lossy(&place.key).as_ref())
        .env("ETCD_LOCK_REV", revision.to_string())
        .status()
        .await
        .map_err(|why| Failure::error(format!("cannot run {program}: {why}")))?;
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => {
            let message = format!("exit status {code}");
            Err(Failure::error(message).with_code(u8::try_from(code).unwrap_or(1)))
        }
        (None, signal) => Err(Failure::error(format!("signal: {}", signal.unwrap_or(0)))),
    }
}
