//! What the processes of `holdfast run` need to start each other, and to end together.

use rustix::process::{self, Signal};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io};
use tokio::signal::unix::{SignalKind, signal};

/// In a child, the id of the process that has started it.
pub(crate) const PARENT: &str = "HOLDFAST_RUN_PARENT";
/// The pause before a child that has failed is started again.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_secs(3);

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
