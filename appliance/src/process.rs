//! The first process of `holdfast run`. It starts the member's process again whenever that ends,
//! passes signals on, and reaps orphans if it is process 1.
//!
//! A member's process runs its server at most once. So what follows a stop is also what follows a
//! crash: a new process reads the volume.

use crate::child::{PARENT, RESTART_PAUSE, child, end_with_parent, termination};
use crate::member;
use crate::settings::Settings;
use crate::volume;
use anyhow::Context;
use holdfast_vault::ownership::create_private_folders;
use rustix::process::{self, Pid, Signal, WaitOptions};
use std::{env, fs};
use tokio::signal::unix::{SignalKind, signal};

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
