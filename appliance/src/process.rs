//! The first process of `holdfast run`. It starts the member's process again whenever that ends,
//! passes signals on, and reaps orphans if it is process 1.
//!
//! A member's process runs its server at most once. So what follows a stop is also what follows a
//! crash: a new process reads the volume.

use crate::member;
use crate::settings::Settings;
use crate::volume;
use anyhow::Context;
use holdfast_vault::ownership::create_private_folders;
use rustix::process::{self, Pid, Signal, WaitOptions};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs, io};
use tokio::signal::unix::{SignalKind, signal};

/// In a child, the id of the process that has started it.
const PARENT: &str = "HOLDFAST_RUN_PARENT";
/// The pause before a child that has failed is started again.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_secs(3);

/// Runs the member until SIGTERM or SIGINT. Returns 0 if it has ended well, else 1.
///
/// # Errors
/// Its directories or ports cannot be used.
pub fn run(settings: Settings) -> anyhow::Result<u8> {
    if env::var_os(PARENT).is_none() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        return runtime.block_on(supervise(&settings));
    }
    end_with_parent();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = tokio::task::LocalSet::new().block_on(&runtime, Box::pin(member::run(settings)));
    runtime.shutdown_background();
    outcome.map(|()| 0)
}

/// If `holdfast run` has started this process, it is killed when its parent ends.
pub fn end_with_parent() {
    let Ok(parent) = env::var(PARENT) else { return };
    // It fails only for a signal that does not exist.
    let _ = process::set_parent_process_death_signal(Some(Signal::KILL));
    if parent != std::os::unix::process::parent_id().to_string() {
        std::process::exit(1);
    }
}

/// This program as a child. It gets a terminal's signals only through its parent, in their order.
pub(crate) fn child() -> io::Result<Command> {
    // After an update, Linux marks the path of the running program as deleted.
    let path = env::current_exe()?;
    let updated = path.to_str().and_then(|path| path.strip_suffix(" (deleted)"));
    let mut command = Command::new(updated.map_or(&*path, Path::new));
    command.env(PARENT, std::process::id().to_string()).stdin(Stdio::null()).process_group(0);
    Ok(command)
}

/// Resolves at SIGTERM or SIGINT, also for one that comes before it is awaited.
pub(crate) fn termination() -> io::Result<impl Future<Output = ()>> {
    let (mut terminate, mut interrupt) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

async fn supervise(settings: &Settings) -> anyhow::Result<u8> {
    let (mut termination, mut ended) = (Box::pin(termination()?), signal(SignalKind::child())?);
    let _lock = volume::lock(settings)?;
    let temporary = std::path::absolute(settings.agent.state_directory.join("member-tmp"))?;
    loop {
        // What a killed process has left there can be as large as the database.
        let _ = fs::remove_dir_all(&temporary);
        create_private_folders(&temporary)
            .with_context(|| format!("cannot create {}", temporary.display()))?;
        let member = child()?.args(env::args_os().skip(1)).env("TMPDIR", &temporary).spawn();
        let member = Pid::from_child(&member.context("cannot start the member's process")?);
        let mut is_ending = false;
        let status = loop {
            match process::wait(WaitOptions::NOHANG)? {
                Some((pid, status)) if pid == member => break status,
                Some(_) => {}
                None => tokio::select! {
                    _ = ended.recv() => {}
                    () = &mut termination, if !is_ending => {
                        is_ending = true;
                        process::kill_process(member, Signal::TERM)?;
                    }
                },
            }
        };
        let (code, signal) = (status.exit_status(), status.terminating_signal());
        let is_clean = code == Some(0) || signal == Some(Signal::TERM.as_raw());
        if is_ending {
            return Ok(u8::from(!is_clean));
        }
        if !is_clean {
            tracing::error!(code, signal, "The member's process has failed; starting it again.");
            if tokio::time::timeout(RESTART_PAUSE, &mut termination).await.is_ok() {
                return Ok(1);
            }
        }
    }
}
