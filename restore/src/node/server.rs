//! Runs an etcd as a child process on this machine, for drills, demonstrations and tests.
//!
//! Works with any etcd binary; only its flags and its API are used. The server listens only on the
//! addresses in [`Listens`]: unix sockets in a private directory, or 127.0.0.1. It ends when this
//! process dies for any reason (see `watchdog.rs`). To stop it, its process group gets SIGTERM, and
//! SIGKILL after a timeout. Its log goes to a private file, and errors contain the end of that log.
//! `ETCD_…` variables of our environment are not passed on.

mod listens;
mod program;
mod watchdog;

use std::fs::{self, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use holdfast_core::versions::EtcdVersion;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

pub(crate) use listens::CLIENT_SOCKET;
pub(crate) use listens::UNREACHABLE_URL;
pub use listens::{Listens, Ports, Sockets};
pub use program::ServerProgram;
pub(crate) use watchdog::Watchdog;

/// Bytes of the log that an error contains.
const TAIL_BYTES: u64 = 4096;
/// Time limit for `--version`.
pub(crate) const VERSION_TIMEOUT: Duration = Duration::from_secs(20);

/// What to start.
#[derive(Debug, Clone)]
pub struct ServerSpec {
    /// The etcd binary.
    pub program: ServerProgram,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The member's name.
    pub name: String,
    /// Where it listens.
    pub listens: Listens,
    /// `--initial-cluster`; if empty, only this member.
    pub initial_cluster: String,
    /// Whether it joins an existing cluster (`--initial-cluster-state existing`).
    pub joins: bool,
    /// `--initial-cluster-token`.
    pub token: String,
    /// The file for its log.
    pub log: PathBuf,
    /// More flags, for example for TLS.
    pub extra: Vec<String>,
    /// Whether the URLs are https.
    pub tls: bool,
}

/// A running etcd. Dropping it kills it.
#[derive(Debug)]
pub struct Server {
    child: Child,
    group: Pid,
    watchdog: Watchdog,
    spec: ServerSpec,
    started: Instant,
}

/// The server cannot be started, or it failed.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The binary cannot be started.
    #[error(
        "cannot start {program}: {source}; give an etcd binary with --server FILE, or for the agent \
         with drill.serverBinary in its configuration (a name without a slash is looked up in PATH)"
    )]
    Start {
        /// The binary.
        program: ServerProgram,
        /// Why.
        source: std::io::Error,
    },
    /// Its output for `--version` is not etcd's.
    #[error("{program} is not an etcd binary: unexpected output of --version: {detail}")]
    Version {
        /// The binary.
        program: ServerProgram,
        /// Its output.
        detail: String,
    },
    /// It ended.
    #[error("{program} ended with {status}; the end of its log:\n{tail}")]
    Ended {
        /// The binary.
        program: ServerProgram,
        /// Its exit status.
        status: ExitStatus,
        /// The end of its log.
        tail: String,
    },
    /// It does not answer in time.
    #[error(
        "{program} did not answer a linearizable read within {seconds} s ({reason}); the end of its \
         log:\n{tail}"
    )]
    NotReady {
        /// The binary.
        program: ServerProgram,
        /// The deadline.
        seconds: u64,
        /// The last answer.
        reason: String,
        /// The end of its log.
        tail: String,
    },
    /// A file or directory cannot be used.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
}

/// The version of an etcd binary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerVersion {
    /// Major and minor.
    pub version: EtcdVersion,
    /// The full version; for the bundled server with the suffix ` (bundled)`.
    pub text: String,
}

impl ServerSpec {
    /// The URL for clients.
    pub fn client_url(&self) -> String {
        self.listens.client_url(self.tls)
    }

    /// The URL for peers, as given to the server.
    pub fn peer_url(&self) -> String {
        self.listens.peer_url(self.tls)
    }

    fn arguments(&self) -> Vec<String> {
        let alone = format!("{}={}", self.name, self.peer_url());
        let cluster = if self.initial_cluster.is_empty() { &alone } else { &self.initial_cluster };
        let addresses = self.listens.flags(self.tls);
        let others = [
            ("--name", self.name.as_str()),
            ("--data-dir", &self.data_dir.to_string_lossy()),
            ("--initial-cluster", cluster),
            ("--initial-cluster-state", if self.joins { "existing" } else { "new" }),
            ("--initial-cluster-token", &self.token),
            ("--log-level", "warn"),
            ("--log-outputs", "stderr"),
        ]
        .map(|(flag, value)| (flag, value.to_owned()));
        let pairs = others.into_iter().chain(addresses);
        let arguments = pairs.flat_map(|(flag, value)| [flag.to_owned(), value]);
        arguments.chain(self.extra.iter().cloned()).collect()
    }
}

impl Server {
    /// Starts the process. Use [`Server::wait_ready`] to wait until it answers.
    ///
    /// # Errors
    /// See [`ServerError`].
    pub fn start(mut spec: ServerSpec) -> Result<Server, ServerError> {
        spec.data_dir = absolute(&spec.data_dir)?;
        let mut options = OpenOptions::new();
        let log = options.create(true).append(true).mode(0o600).open(&spec.log);
        let log = log.map_err(|source| ServerError::File { path: spec.log.clone(), source })?;
        let start = |source| ServerError::Start { program: spec.program.clone(), source };
        let mut command = Command::new(program_path(spec.program.file())?);
        clean_environment(&mut command);
        if let Listens::Sockets(sockets) = &spec.listens {
            command.current_dir(sockets.directory());
        }
        command
            .args(spec.program.command())
            .args(spec.arguments())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let child = command.process_group(0).kill_on_drop(true).spawn().map_err(start)?;
        let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let group = id.expect("a child has an id until it was waited for");
        let watchdog = Watchdog::start(group);
        Ok(Server { child, group, watchdog, spec, started: Instant::now() })
    }

    /// The settings it was started with.
    pub fn spec(&self) -> &ServerSpec {
        &self.spec
    }

    /// Its process id, which is also the id of its process group.
    pub fn id(&self) -> u32 {
        self.group.as_raw_nonzero().get().unsigned_abs()
    }

    /// When it was started.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Calls `probe` until it succeeds. Returns the time since the start. `probe` is a linearizable
    /// read, so afterwards the server has a leader and has applied its log.
    ///
    /// # Errors
    /// The server ended, or the deadline passed.
    pub async fn wait_ready<F, E>(
        &mut self,
        deadline: Duration,
        mut probe: impl FnMut() -> F,
    ) -> Result<Duration, ServerError>
    where
        F: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let end = self.started + deadline;
        let mut pause = Duration::from_millis(10);
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let reason = match timeout(left.max(Duration::from_millis(1)), probe()).await {
                Ok(Ok(())) => return Ok(self.started.elapsed()),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no answer".to_owned(),
            };
            self.check_running()?;
            if Instant::now() >= end {
                let (program, seconds) = (self.spec.program.clone(), deadline.as_secs());
                return Err(ServerError::NotReady {
                    program,
                    seconds,
                    reason,
                    tail: self.log_tail(),
                });
            }
            // Also ends the pause if the server exits.
            if timeout(pause, self.child.wait()).await.is_err() {
                pause = (pause * 2).min(Duration::from_millis(100));
            }
        }
    }

    /// Fails if the process has ended.
    ///
    /// # Errors
    /// [`ServerError::Ended`].
    pub fn check_running(&mut self) -> Result<(), ServerError> {
        match self.child.try_wait() {
            Ok(Some(status)) => {
                let program = self.spec.program.clone();
                Err(ServerError::Ended { program, status, tail: self.log_tail() })
            }
            Ok(None) => Ok(()),
            Err(source) => Err(ServerError::Start { program: self.spec.program.clone(), source }),
        }
    }

    /// The end of its log.
    pub fn log_tail(&self) -> String {
        tail(&self.spec.log)
    }

    /// Stops it with SIGTERM, and with SIGKILL if it still runs after `grace`. Returns true if
    /// SIGTERM was enough.
    pub async fn stop(mut self, grace: Duration) -> bool {
        // Signals fail only if the process has already ended.
        let _ = kill_process_group(self.group, Signal::TERM);
        let graceful = timeout(grace, self.child.wait()).await.is_ok();
        if !graceful {
            let _ = kill_process_group(self.group, Signal::KILL);
            let _ = self.child.wait().await;
        }
        self.watchdog.release();
        graceful
    }

    /// Kills it with SIGKILL, without SIGTERM before, so that it cannot shut down cleanly. Waits
    /// for its end.
    pub async fn kill(mut self) {
        // Fails only if the process has already ended.
        let _ = kill_process_group(self.group, Signal::KILL);
        let _ = self.child.wait().await;
        self.watchdog.release();
    }
}

/// Runs a binary with `--version`.
///
/// # Errors
/// The binary cannot be started, or is not an etcd.
pub async fn version_of(program: &ServerProgram) -> Result<ServerVersion, ServerError> {
    let mut command = Command::new(program.file());
    clean_environment(&mut command);
    command.args(program.command()).arg("--version").stdin(Stdio::null()).kill_on_drop(true);
    let bad = |detail: String| ServerError::Version { program: program.clone(), detail };
    let output = match timeout(VERSION_TIMEOUT, command.output()).await {
        Ok(output) => {
            output.map_err(|source| ServerError::Start { program: program.clone(), source })?
        }
        Err(_) => return Err(bad("no output".to_owned())),
    };
    let output_text = String::from_utf8_lossy(&output.stdout);
    let text = output_text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    let Some(text) = text.map(str::trim) else {
        return Err(bad(output_text.chars().take(200).collect()));
    };
    let version = text.parse().map_err(|_| bad(text.to_owned()))?;
    let kind = program.command().map_or("", |_| " (bundled)");
    Ok(ServerVersion { version, text: format!("{text}{kind}") })
}

/// The binary's absolute path; a name without a slash is looked up in PATH.
pub(crate) fn program_path(program: &Path) -> Result<PathBuf, ServerError> {
    if program.as_os_str().as_encoded_bytes().contains(&b'/') {
        absolute(program)
    } else {
        Ok(program.to_owned())
    }
}

fn absolute(path: &Path) -> Result<PathBuf, ServerError> {
    std::path::absolute(path).map_err(|source| ServerError::File { path: path.to_owned(), source })
}

/// Removes `ETCD_…` variables, which would override or add settings.
fn clean_environment(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        let is_setting = text.starts_with("ETCD_") && text != "ETCD_UNSUPPORTED_ARCH";
        if is_setting || holdfast_vault::store::Environment::may_hold_secret(&text) {
            command.env_remove(&name);
        }
    }
}

/// The end of a log.
pub(crate) fn tail(path: &Path) -> String {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = fs::File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    match read() {
        Ok(bytes) => String::from_utf8_lossy(&bytes).trim_end().to_owned(),
        Err(error) => format!("(cannot read the log: {error})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn start_error_names_the_binary_and_the_option_for_it() {
        let folder = tempfile::tempdir().unwrap();
        let plain = folder.path().join("plain-file");
        fs::write(&plain, "no program").unwrap();
        fs::set_permissions(&plain, fs::Permissions::from_mode(0o600)).unwrap();
        for program in [Path::new("no-such-etcd"), &folder.path().join("absent"), &plain] {
            let text = version_of(&ServerProgram::from(program)).await.unwrap_err().to_string();
            let name = program.display().to_string();
            for part in [&*name, "--server FILE", "drill.serverBinary", "PATH"] {
                assert!(text.contains(part), "{part}: {text}");
            }
        }
    }
}
