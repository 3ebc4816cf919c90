//! The command hook: runs a program with the message as a line of JSON on standard input.
//!
//! No shell interprets any part of the message. The store's credentials are not in the program's
//! environment. When the timeout ends the program, everything it started ends too.

use super::Message;
use crate::config::{HooksConfig, sandbox};
use holdfast_vault::store::Environment;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// The prefixes of the agent's own environment variables, which the program does not get.
const WITHHELD: [&str; 3] = ["HOLDFAST_", "NOTIFY_SOCKET", "WATCHDOG_"];

/// A configured command.
#[derive(Debug, Clone)]
pub(super) struct CommandHook {
    program: PathBuf,
    arguments: Vec<String>,
    timeout: Duration,
}

/// Ends a program and everything it started, unless it has ended by itself.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // The group may have ended already.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

impl CommandHook {
    /// A digest of the command line.
    pub(super) fn id(&self) -> [u8; 32] {
        let line = format!("{}\0{}", self.program.display(), self.arguments.join("\0"));
        holdfast_vault::access::sha256(line.as_bytes())
    }

    pub(super) fn of(config: &HooksConfig) -> Option<CommandHook> {
        let (program, arguments) = config.command.as_ref()?.parts();
        Some(CommandHook { program, arguments: arguments.to_vec(), timeout: config.timeout })
    }

    /// Runs the program. Its output goes to standard error, like the agent's log.
    pub(super) async fn send(&self, message: &Message) -> Result<String, String> {
        let name = self.program.display();
        let mut input = serde_json::to_vec(message).map_err(|error| error.to_string())?;
        input.push(b'\n');
        let mut child = self.start(message).map_err(|error| format!("{name}: {error}"))?;
        let leader = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let mut group = Group(leader);
        let hand_over = async {
            if let Some(mut stdin) = child.stdin.take() {
                // A program that does not read its input is no failure.
                let _ = stdin.write_all(&input).await;
            }
            child.wait().await
        };
        let Ok(ended) = tokio::time::timeout(self.timeout, hand_over).await else {
            let text = holdfast_policies::duration::text(self.timeout);
            return Err(format!("{name}: stopped after {text} (hooks.timeout)"));
        };
        group.0 = None;
        match ended {
            Ok(status) if status.success() => Ok(status.to_string()),
            Ok(status) => Err(match sandbox::unit() {
                Some(unit) => format!(
                    "{name}: {status}; `journalctl -u {unit}` has its output. It sees no home \
                     directory, and {}",
                    sandbox::write_advice(&unit)
                ),
                None => format!("{name}: {status}"),
            }),
            Err(error) => Err(format!("{name}: {error}")),
        }
    }

    fn start(&self, message: &Message) -> io::Result<Child> {
        let mut command = Command::new(&self.program);
        for (name, _) in std::env::vars_os() {
            if is_withheld(&name.to_string_lossy()) {
                command.env_remove(&name);
            }
        }
        let event = serde_json::to_value(message.event).ok();
        let event = event.as_ref().and_then(|event| event.as_str()).unwrap_or_default();
        command
            .args(&self.arguments)
            .env("HOLDFAST_EVENT", event)
            .env("HOLDFAST_STATE", message.state)
            .env("HOLDFAST_CLUSTER", &message.cluster)
            .stdin(Stdio::piped())
            .stdout(std::io::stderr())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
    }
}

fn is_withheld(name: &str) -> bool {
    Environment::may_hold_secret(name) || WITHHELD.iter().any(|own| name.starts_with(own))
}
