//! Upstream's etcd as a child that dies with the member's process.
//!
//! It has the peer port, so the member's pages move to a port of their own.
//!
//! If the member's process hangs, its etcd keeps serving, but the other members wait for an answer
//! from the hung process.

use super::{End, state_url};
use crate::child::{child, end_with_parent};
use crate::context::Context;
use crate::program::Program;
use crate::running::{Running, Upstream};
use crate::state::Data;
use anyhow::{Context as _, anyhow, bail};
use holdfast_server::config::{MemberUrl, flag_of_variable};
use holdfast_server::run::supervised::{Standby, Supervisor};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// In a child that is to become etcd: the program and its flags, as a JSON list.
const COMMAND: &str = "HOLDFAST_RUN_SERVER";
/// In the panic of a follower whose log is shorter than the leader remembers.
const LOST_ENTRIES: &str = "Was the raft log corrupted, truncated, or lost?";
/// After this time, an etcd that does not stop is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A short `etcd.hashTimeout` must not make one late answer fatal.
const LEAST_SILENCE: Duration = Duration::from_secs(60);
/// A longer line of its log is passed on in parts.
const MAX_LINE_BYTES: u64 = 1 << 16;

/// In the child that [`serve`] has started, replaces this program with etcd.
///
/// # Errors
/// etcd cannot be started.
pub fn exec_server() -> anyhow::Result<()> {
    let Ok(command) = std::env::var(COMMAND) else { return Ok(()) };
    // This outlasts the exec.
    end_with_parent();
    let words: Vec<String> = serde_json::from_str(&command)?;
    let (program, flags) = words.split_first().context("no program")?;
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let (flags, variables) = settings_of_etcd(flags.to_vec(), variables);
    Err(Command::new(program).args(flags).env_clear().envs(variables).exec())
        .with_context(|| format!("cannot run {program}"))
}

/// etcd's flags and variables. `flags` have the values of all variables that the bundled server
/// knows. Those go as variables again, because etcd ignores a variable that its version lacks, but
/// ends at such a flag. It refuses to get both.
fn settings_of_etcd(
    mut flags: Vec<String>,
    variables: impl Iterator<Item = (String, String)>,
) -> (Vec<String>, Vec<(String, String)>) {
    let is_passed = |(name, value): &(String, String)| {
        let Some(flag) = flag_of_variable(name) else {
            // Other variables may have the store's credentials.
            return name.starts_with("ETCD_") && !name.starts_with("ETCD_DISCOVERY")
                || name.starts_with("GO") && !name.starts_with("GOOGLE")
                || name == "TZ";
        };
        let is_named = |word: &&String| {
            word.starts_with('-') && word.trim_start_matches('-').split('=').next() == Some(&*flag)
        };
        let own = format!("--{flag}={value}");
        let is_only = flags.iter().filter(is_named).eq([&own]);
        flags.retain(|word| !is_only || *word != own);
        is_only
    };
    let variables = variables.filter(is_passed).collect();
    (flags, variables)
}

/// Runs etcd with these flags on this data, until `stop`.
pub(super) async fn serve(
    context: &Context,
    program: &Program,
    (data, flags): (Data, Vec<String>),
    stop: impl Future<Output = ()>,
) -> anyhow::Result<End> {
    let (mut config, status) = ((*context.settings.server).clone(), &context.status);
    for url in &mut config.listen_peer_urls {
        let moved = state_url(&url.to_string()).with_context(|| format!("{url} needs a port"))?;
        *url = MemberUrl::parse(&moved).map_err(|reason| anyhow!(reason))?;
    }
    let metrics_url =
        format!("http://{}", std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?);
    let supervisor: Arc<dyn Supervisor> = status.clone();
    let pages = Standby::with_metrics(&config, &supervisor, Some(metrics_url.clone())).await?;
    let mut words = vec![program.path.to_str().context("its path is no UTF-8")?.to_owned()];
    words.extend(flags.into_iter().chain([format!("--listen-metrics-urls={metrics_url}")]));
    let (log, log_end) = std::io::pipe()?;
    let mut etcd = tokio::process::Command::from(child()?)
        .arg("run")
        .env(COMMAND, serde_json::to_string(&words)?)
        .stderr(log_end)
        .spawn()?;
    let cause = tokio::task::spawn_blocking(|| pass_log_on(log));
    let peer_url = context.settings.member().peer_urls.first().cloned().unwrap_or_default();
    let upstream = Arc::new(Upstream { peers: context.peers.clone(), metrics_url, peer_url, data });
    let started = async {
        while upstream.data().await.is_none() {
            sleep(Duration::from_millis(50)).await;
        }
        status.update(|current| current.server = Some(Running::Upstream(upstream.clone())));
        status.serves_clients();
        upstream.until_silent(context.settings.agent.etcd.hash_timeout.max(LEAST_SILENCE)).await;
    };
    let is_stopped = tokio::select! {
        _ = etcd.wait() => false,
        () = started => {
            etcd.kill().await?;
            pages.close().await;
            bail!("etcd has given no answer for etcd.hashTimeout, and was killed");
        }
        () = stop => true,
    };
    if let Some(pid) = etcd.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        kill_process(pid, Signal::TERM)?;
        if timeout(STOP_TIMEOUT, etcd.wait()).await.is_err() {
            etcd.kill().await?;
        }
    }
    let (exit, cause) = (etcd.wait().await?, cause.await?);
    pages.close().await;
    Ok(end(exit, is_stopped, &cause))
}

fn end(exit: ExitStatus, is_stopped: bool, cause: &str) -> End {
    use std::os::unix::process::ExitStatusExt;
    match (exit.code(), exit.signal()) {
        (Some(0), _) if !is_stopped => End::Rejected,
        (Some(0), _) => End::Stopped,
        // After an orderly stop, etcd sends itself the signal again.
        (_, Some(signal)) if is_stopped && signal == Signal::TERM.as_raw() => End::Stopped,
        _ if cause.contains(LOST_ENTRIES) => End::LostEntries,
        _ if cause.is_empty() => End::Failed(format!("etcd has ended with {exit}")),
        _ => End::Failed(format!("etcd has ended with {exit}: {cause}")),
    }
}

/// Copies the log to this process's. Gives the first line that tells why etcd ends.
fn pass_log_on(log: impl Read) -> String {
    let (mut log, mut line, mut cause) = (BufReader::new(log), Vec::new(), String::new());
    while log.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
        let _ = std::io::stderr().write_all(&line);
        let text = String::from_utf8_lossy(&line);
        let starts =
            ["panic: ", "flag provided", "invalid value", "holdfast: ", "{\"level\":\"fatal"];
        if cause.is_empty() && starts.iter().any(|start| text.starts_with(start)) {
            cause = text.trim().chars().take(500).collect();
        }
        line.clear();
    }
    cause
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_stays_one_unless_a_flag_overrides_it() {
        let flags = "--name=a --name b --experimental-initial-corrupt-check=true --log-level=warn";
        let kept = [("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true"), ("ETCD_NEW", "1")];
        let dropped = [("ETCD_NAME", "a"), ("ETCD_LOG_LEVEL", "info"), ("AWS_REGION", "x")];
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let flags = flags.split(' ').map(str::to_owned).collect();
        let (flags, variables) =
            settings_of_etcd(flags, kept.into_iter().chain(dropped).map(owned));
        assert_eq!(flags.join(" "), "--name=a --name b --log-level=warn");
        assert_eq!(variables, kept.map(owned));
    }
}
