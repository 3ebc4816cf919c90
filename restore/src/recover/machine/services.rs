//! Runs other programs, and stops and starts those of a control plane.
//!
//! A kubelet that has not reached its API server neither stops a static pod whose manifest is gone
//! nor starts a changed one. So kubelet is stopped first, the pods are ended by signals, and
//! kubelet is started last.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, timeout};

use crate::node::Command;
use crate::node::control_plane::layout::{KUBERNETES, Layout};
use crate::recover::RecoverError;
use crate::support::shell::shell_line;

/// How long another program may take; a download of images is the longest.
const PROGRAM_LIMIT: Duration = Duration::from_secs(900);
/// Kubernetes' programs keep nothing, and without etcd the API server takes a minute to end.
const STATELESS_GRACE: Duration = Duration::from_secs(2);
const ETCD_GRACE: Duration = Duration::from_secs(30);

/// Runs a program without a shell, and returns what it has printed.
///
/// # Errors
/// It is missing, fails or does not end.
pub async fn run(words: &[&str]) -> Result<String, RecoverError> {
    run_with(words, &[]).await
}

/// The same with further variables. It gets none with secrets of the store.
pub(crate) async fn run_with(
    words: &[&str],
    variables: &[(&str, &Path)],
) -> Result<String, RecoverError> {
    run_accepting(&[0], words, variables).await
}

/// Runs a program that has done its work if it ends with one of these exit codes.
pub(crate) async fn run_accepting(
    codes: &[i32],
    words: &[&str],
    variables: &[(&str, &Path)],
) -> Result<String, RecoverError> {
    let wrong = |said: String| {
        let command = shell_line(&Vec::from_iter(words.iter().map(|it| (*it).to_owned())));
        RecoverError::Program { command, said }
    };
    let mut command = tokio::process::Command::new(words[0]);
    command.args(&words[1..]).envs(variables.iter().copied()).stdin(Stdio::null());
    // A terminal that is lost sends SIGHUP to this process's whole group.
    command.process_group(0);
    for (name, _) in std::env::vars_os() {
        if holdfast_vault::store::Environment::may_hold_secret(&name.to_string_lossy()) {
            command.env_remove(name);
        }
    }
    let output = timeout(PROGRAM_LIMIT, command.kill_on_drop(true).output()).await;
    let output = output.map_err(|_| wrong("it does not end".to_owned()))?;
    let output = output.map_err(|error| wrong(error.to_string()))?;
    if output.status.code().is_some_and(|code| codes.contains(&code)) {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let lines = Vec::from_iter(said.lines().filter(|line| !line.contains("stack trace")));
    Err(wrong(format!("{}; {}", output.status, lines[lines.len().saturating_sub(4)..].join(" "))))
}

/// Where a program is in PATH.
pub fn installed(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(|file| file.is_file())
}

/// What runs a node's control plane.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Services {
    /// Whether kubelet runs static pods of it.
    pub has_kubelet: bool,
    /// The unit of etcd, or of k3s or rke2.
    pub etcd_unit: Option<String>,
    /// `--data-dir` in the pod of etcd, which tells its process from others.
    pub pod_data_dir: Option<String>,
}

impl Services {
    /// Those of a layout.
    pub fn of(layout: &Layout) -> Services {
        if let Some(server) = &layout.server {
            // The pods of rke2 outlive its unit. Its etcd has its settings in a file.
            let pod_data_dir = (server.name == "rke2").then(String::new);
            let etcd_unit = Some(server.service.unit.clone());
            return Services { has_kubelet: false, etcd_unit, pod_data_dir };
        }
        let in_pod = layout.etcd.as_ref().filter(|etcd| etcd.unit.is_none());
        Services {
            has_kubelet: in_pod.is_some() || layout.api_server().is_some(),
            etcd_unit: layout.etcd.as_ref().and_then(|etcd| etcd.unit.clone()),
            pod_data_dir: in_pod.map(|etcd| etcd.command.flag("data-dir").unwrap_or("").to_owned()),
        }
    }

    /// The units that start it.
    pub fn units(&self) -> Vec<&str> {
        self.etcd_unit.as_deref().into_iter().chain(self.has_kubelet.then_some("kubelet")).collect()
    }

    /// Stops kubelet, the API server with its controllers and, if asked, etcd.
    ///
    /// # Errors
    /// systemctl fails, or a process outlasts SIGKILL.
    pub async fn stop(&self, with_etcd: bool) -> Result<(), RecoverError> {
        let is_of_kubernetes = |process: &Command| KUBERNETES.iter().any(|name| process.runs(name));
        if self.has_kubelet {
            stop_unit("kubelet").await?;
            end(is_of_kubernetes, STATELESS_GRACE).await?;
        }
        if let Some(unit) = self.etcd_unit.as_ref().filter(|_| with_etcd) {
            stop_unit(unit).await?;
            if self.pod_data_dir.is_some() {
                end(is_of_kubernetes, STATELESS_GRACE).await?;
            }
        }
        if with_etcd {
            end(|it| self.is_etcd_pod(it), ETCD_GRACE).await?;
        }
        Ok(())
    }

    pub(crate) fn is_etcd_pod(&self, process: &Command) -> bool {
        process.runs("etcd")
            && self.pod_data_dir.as_deref() == Some(process.flag("data-dir").unwrap_or(""))
    }

    /// Starts them, also for the next boot. It does not wait: etcd is ready only with a quorum.
    ///
    /// # Errors
    /// systemctl fails.
    pub async fn start(&self) -> Result<(), RecoverError> {
        run(&["systemctl", "daemon-reload"]).await?;
        for unit in self.units() {
            run(&["systemctl", "enable", unit]).await?;
            start_unit(unit).await?;
        }
        Ok(())
    }
}

pub(crate) async fn start_unit(unit: &str) -> Result<(), RecoverError> {
    // Earlier failures would count against its limit of starts. It may not be loaded yet.
    drop(run(&["systemctl", "reset-failed", unit]).await);
    run(&["systemctl", "start", "--no-block", unit]).await.map(drop)
}

pub(crate) async fn stop_unit(unit: &str) -> Result<(), RecoverError> {
    match run(&["systemctl", "stop", unit]).await {
        Err(error) if !error.to_string().contains("not loaded") => Err(error),
        _ => Ok(()),
    }
}

/// The processes in this machine's own network that pass a test. Control planes that are hosted in
/// ordinary pods have other networks.
pub(crate) fn processes(test: impl Fn(&Command) -> bool) -> Vec<Pid> {
    let network = |process: &Path| fs::read_link(process.join("ns/net")).ok();
    let own = network(Path::new("/proc/self"));
    let chosen = |entry: fs::DirEntry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        let words = String::from_utf8_lossy(&line).split('\0').map(str::to_owned).collect();
        (test(&Command::new(words, &[])) && network(&entry.path()) == own).then_some(id)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(chosen).collect()
}

async fn end(test: impl Fn(&Command) -> bool, grace: Duration) -> Result<(), RecoverError> {
    let (began, mut asked) = (Instant::now(), Vec::new());
    loop {
        let left = processes(&test);
        if left.is_empty() {
            return Ok(());
        }
        if began.elapsed() > grace + Duration::from_secs(30) {
            let (what, last) = ("the end of the control plane".to_owned(), format!("{left:?} run"));
            return Err(RecoverError::Late { what, last });
        }
        for id in left {
            let is_late = began.elapsed() > grace;
            if is_late || !asked.contains(&id) {
                // It may have ended meanwhile.
                let _ = kill_process(id, if is_late { Signal::KILL } else { Signal::TERM });
                asked.push(id);
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Repeats a check until it passes; its last failure is the error.
pub(crate) async fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, RecoverError> {
    let end = Instant::now() + limit;
    loop {
        match check().await {
            Ok(value) => return Ok(value),
            Err(last) if Instant::now() >= end => {
                return Err(RecoverError::Late { what: what.to_owned(), last });
            }
            Err(_) => sleep(Duration::from_millis(250)).await,
        }
    }
}
