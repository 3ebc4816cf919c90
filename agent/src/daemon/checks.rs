//! Runs `config check` and `--test-hooks` where the work runs: in the daemon, if there is one.
//!
//! - The daemon reads its file anew, and checks it only if the client sees the same content there.
//! - A check runs beside the main loop, changes no state, and ends when its client disconnects.
//! - If the daemon declines, the client runs the check, and says so. If the daemon fails or gives
//!   no answer, the check has failed.

use super::preflight::{self, Finding};
use super::reload::{self, Reload};
use super::socket::{self, Answer, AskError, ENDING, Request};
use crate::config::{Config, sandbox};
use crate::context::Context;
use crate::env::ConnectKms;
use crate::report::hooks::{self, HookTest};
use crate::report::state::AgentState;
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;
use holdfast_vault::store::doctor::Verdict;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// How long the daemon may take for a check without the network.
const LOCAL_LIMIT: Duration = Duration::from_secs(60);
/// How long a check with the network may take: five stores may each use up their retries.
const NETWORK_LIMIT: Duration = Duration::from_secs(1800);

/// What to check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Check {
    /// The files, directories and programs that the configuration names.
    Machine,
    /// The checks of `Machine`, and also etcd, the KMS plugins and the stores.
    Connections {
        /// A random name for the objects below `doctor/`.
        token: String,
    },
    /// Whether the hooks accept a test message.
    Hooks,
}

/// A check that the daemon is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRequest {
    check: Check,
    /// The client's configuration, as an absolute path.
    file: PathBuf,
    /// The SHA-256 of the file. A daemon in a container may have another file at the same path.
    sha256: Option<String>,
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Who has run the check.
    pub runner: Runner,
    /// The findings about the configuration; empty for [`Check::Hooks`].
    pub findings: Vec<Finding>,
    /// The result for each hook; only for [`Check::Hooks`].
    pub hooks: Vec<HookTest>,
}

/// The process that runs a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "process", rename_all = "camelCase")]
pub enum Runner {
    /// The running daemon.
    Agent {
        /// Its systemd unit.
        unit: Option<String>,
    },
    /// The operator's command.
    Command {
        /// Why the daemon did not run the check.
        reason: String,
    },
}

/// A daemon runs, but has not completed the check.
#[derive(Debug, thiserror::Error)]
#[error("the running agent could not complete the check: {0}")]
pub struct CheckError(String);

impl Check {
    /// Runs the check in the daemon of this configuration, or else in this process.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub async fn run(&self, config: &Config, connect: &ConnectKms) -> Result<Report, CheckError> {
        let file = std::path::absolute(&config.path).unwrap_or_default();
        let request = CheckRequest { check: self.clone(), sha256: digest(&file), file };
        let (request, directory) = (Request::Check(request), &config.state_directory);
        let asking = tokio::time::timeout(self.limit(config), socket::ask(directory, &request));
        let failed = |reason: &str| CheckError(reason.to_owned());
        let reason = match asking.await.map_err(|_| failed("it does not answer; see its log"))? {
            Ok(Answer::Checked(report)) => return Ok(report),
            Ok(Answer::Refused(reason)) if reason != ENDING => reason,
            Ok(Answer::Refused(reason) | Answer::Failed(reason)) => return Err(failed(&reason)),
            Ok(Answer::Backup(_) | Answer::FailedAs(..) | Answer::Noted | Answer::Member(_)) => {
                return Err(failed("it gave another answer"));
            }
            Err(silent @ AskError::Silent(..)) => return Err(failed(&silent.to_string())),
            Err(AskError::Lost(error)) => return Err(failed(&format!("{error}; see its log"))),
            Err(AskError::NoAgent(error)) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                    format!("no agent runs in {}", directory.display())
                }
                _ => format!("no agent can be asked in {}: {error}", directory.display()),
            },
        };
        Ok(self.run_here(config, connect, Runner::Command { reason }).await)
    }

    /// Runs the check in this process, which is `runner`.
    #[holdfast_vault::boxed(?Send)]
    pub async fn run_here(&self, config: &Config, connect: &ConnectKms, runner: Runner) -> Report {
        if *self == Check::Hooks {
            // The message contains parts of the agent's state, which may be missing or unreadable.
            let state = AgentState::load(&config.state_directory).unwrap_or_default();
            return Report {
                runner,
                findings: Vec::new(),
                hooks: hooks::test(config, &state).await,
            };
        }
        let mut findings = preflight::on_this_machine(config);
        if let Check::Connections { token } = self {
            let reached = preflight::over_the_network(config, connect, token);
            let (reached, unsupported) = tokio::join!(reached, preflight::unsupported(config));
            findings.extend(reached.into_iter().chain(unsupported));
        }
        if let Runner::Agent { unit } = &runner {
            for finding in findings.iter_mut().filter(|finding| finding.verdict != Verdict::Pass) {
                // An agent that runs needs its vault now, and its sandbox may hide the folder.
                if finding.lacks_vault() {
                    finding.verdict = Verdict::Fail;
                }
                if let Some(unit) = unit
                    && let Some(advice) = sandbox::advice(unit, &finding.detail)
                {
                    finding.advice = advice;
                }
            }
        }
        Report { runner, findings, hooks: Vec::new() }
    }

    fn limit(&self, config: &Config) -> Duration {
        match (self, &config.hooks) {
            (Check::Connections { .. }, _) => NETWORK_LIMIT,
            (Check::Hooks, Some(hooks)) => hooks.timeout.saturating_add(LOCAL_LIMIT),
            _ => LOCAL_LIMIT,
        }
    }
}

impl CheckRequest {
    /// Answers from a thread of the daemon, since a check reads files that may hang.
    pub(super) fn start(
        self,
        context: Context,
        source: Option<Arc<dyn Reload>>,
        mut client: oneshot::Sender<Answer>,
    ) {
        tokio::task::spawn_blocking(move || {
            Handle::current().block_on(async {
                tokio::select! {
                    answer = self.answer(&context, source.as_deref()) => drop(client.send(answer)),
                    () = client.closed() => {}
                }
            });
        });
    }

    async fn answer(&self, context: &Context, source: Option<&dyn Reload>) -> Answer {
        let declined = |reason: &str| Answer::Refused(format!("the running agent {reason}"));
        let Some(source) = source.filter(|source| self.is_about(source.file())) else {
            return declined("reads another configuration file");
        };
        // After an upgrade, the question is whether the new program accepts the configuration.
        if std::env::current_exe().is_ok_and(|own| own.to_string_lossy().ends_with(" (deleted)")) {
            return declined("has not been restarted since its program was replaced");
        }
        match reload::read_again(&context.config, source) {
            Ok(config) => {
                let runner = Runner::Agent { unit: sandbox::unit() };
                Answer::Checked(self.check.run_here(&config, &context.env.kms, runner).await)
            }
            Err(reason) => Answer::Failed(sandbox::explain(reason)),
        }
    }

    /// Whether the request is about the daemon's `own` file. Also true if the daemon can no longer
    /// read that file, because the check must then fail.
    fn is_about(&self, own: &Path) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        real(own) == real(&self.file) && digest(own).is_none_or(|own| Some(own) == self.sha256)
    }
}

impl fmt::Display for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Runner::Agent { unit: Some(unit) } => {
                write!(f, "Checked by the running agent, in {unit}.")
            }
            Runner::Agent { unit: None } => f.write_str("Checked by the running agent."),
            Runner::Command { reason } => write!(
                f,
                "Checked by this command, because {reason}. The agent's sandbox and environment \
                 were not tested."
            ),
        }
    }
}

/// The SHA-256 of a file. `None` if it is unreadable or a pipe, which cannot be read twice.
fn digest(file: &Path) -> Option<String> {
    let content = file.is_file().then(|| std::fs::read(file))?.ok()?;
    Some(hex(&sha256(&content)))
}
