//! `holdfast agent`: the backup daemon, or a single round.

use super::access::CredentialsArgument;
use super::logging::{self, LogArguments};
use super::progress::Progress;
use super::server::{FRAME_PURGE_DELAY_MS, restart_with_purge_delay};
use crate::cli::legacy::ExitCode;
use anyhow::bail;
use clap::Args;
use holdfast_agent::config::ConfigError;
use holdfast_agent::daemon::checks::{Check, Report};
use holdfast_agent::daemon::reload::Reload;
use holdfast_agent::daemon::socket::{self, Answer, AskError, Request};
use holdfast_agent::etcd::progress::stream_progress;
use holdfast_agent::report::state::AgentState;
use holdfast_agent::snapshot::RoundReport;
use holdfast_agent::{Config, Mode, Outcome, Parts};
use holdfast_restore::text;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Arguments of `holdfast agent`.
#[derive(Args)]
pub(crate) struct AgentArguments {
    /// The agent's configuration
    #[arg(
        long,
        value_name = "FILE",
        env = "HOLDFAST_CONFIG",
        default_value = super::access::DEFAULT_CONFIG
    )]
    config: PathBuf,
    /// Take one backup and exit, as `holdfast backup` does
    #[arg(long)]
    once: bool,
    /// With --once: see `holdfast backup --help`
    #[arg(long, requires = "once")]
    take_over: bool,
    /// Send a test message to the webhooks and the command in `hooks:` and exit, with 0 if all
    /// accepted it. If the agent runs, the agent sends it
    #[arg(long, conflicts_with = "once")]
    test_hooks: bool,
    /// Make the running agent read its configuration again, and exit with 0 if that is in force. If
    /// it is wrong, the agent goes on with the old one
    #[arg(long, conflicts_with_all = ["once", "test_hooks"])]
    reload: bool,
    #[command(flatten)]
    credentials: CredentialsArgument,
}

/// The daemon's configuration file, and the flags that take precedence over it.
struct ConfigFile {
    path: PathBuf,
    log: LogArguments,
}

impl Reload for ConfigFile {
    fn file(&self) -> &Path {
        &self.path
    }

    fn read(&self) -> Result<Config, ConfigError> {
        Config::load(&self.path)
    }

    fn apply(&self, config: &Config) {
        logging::start(&self.log, Some(&config.log));
    }
}

fn reload(config: &Config, file: &Path) -> anyhow::Result<ExitCode> {
    let directory = &config.state_directory;
    match super::runtime()?
        .block_on(socket::ask(directory, &Request::Reload { file: std::path::absolute(file)? }))
    {
        Ok(Answer::Noted) => outln!("The agent runs with the new configuration."),
        Ok(Answer::Refused(reason)) => bail!("the agent has refused the reload: {reason}"),
        Ok(_) => bail!("the agent gave an answer that is none to this request"),
        Err(error @ AskError::NoAgent(_)) => {
            bail!("{}: {error}; a changed stateDirectory needs a restart", directory.display())
        }
        Err(error) => bail!("{error}; see its log"),
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn run(
    arguments: &AgentArguments,
    log: &LogArguments,
    outcome: &holdfast_policies::outcome::Outcome,
) -> anyhow::Result<ExitCode> {
    restart_with_purge_delay(if arguments.once { FRAME_PURGE_DELAY_MS } else { 0 });
    let mut config = Config::load(&arguments.config)?;
    config.vault.credentials = arguments.credentials.or(config.vault.credentials)?;
    logging::start(log, Some(&config.log));
    if arguments.reload {
        return reload(&config, &arguments.config);
    }
    if arguments.test_hooks {
        return test_hooks(&config, &arguments.config);
    }
    if arguments.once {
        return once(config, arguments.take_over).map(|_| ExitCode::SUCCESS);
    }
    holdfast_appliance::end_with_parent();
    let file = ConfigFile { path: arguments.config.clone(), log: log.clone() };
    let parts = Parts { reload: Some(Arc::new(file)), ..Parts::new(super::access::connect()) };
    holdfast_agent::run(config, Mode::Daemon, parts)?;
    Ok(ExitCode::SUCCESS)
}

/// Takes one backup, and prints its result.
pub(super) fn once(config: Config, takes_over: bool) -> anyhow::Result<RoundReport> {
    let mode = if takes_over { Mode::TakeOver } else { Mode::Once };
    let directory = config.state_directory.clone();
    let progress = Progress::start("Receiving", stream_progress);
    let outcome = holdfast_agent::run(config, mode, Parts::new(super::access::connect()));
    drop(progress);
    let Outcome::Round(report) = outcome? else { bail!("stopped by a signal") };
    print(&report, &AgentState::load(&directory).unwrap_or_default().cluster_name);
    Ok(*report)
}

fn test_hooks(config: &Config, file: &Path) -> anyhow::Result<ExitCode> {
    if config.hooks.is_none() {
        bail!("{} has no `hooks:` section: add one with a url, a command, or both", file.display());
    }
    let Report { runner, hooks: results, .. } =
        super::runtime()?.block_on(Check::Hooks.run(config, &super::access::connect()))?;
    for result in &results {
        let milliseconds = result.took.as_millis();
        match &result.answer {
            Ok(answer) => {
                outln!("{}: accepted the test message ({answer}, {milliseconds} ms)", result.hook);
            }
            Err(error) => outln!("{}: FAILED: {error}", result.hook),
        }
    }
    if config.hooks.as_ref().is_some_and(|hooks| hooks.heartbeat().is_some()) {
        outln!("heartbeat: not tested, because a call means that the cluster is protected");
    }
    outln!("{runner}");
    let all_accepted = results.iter().all(|result| result.answer.is_ok());
    Ok(if all_accepted { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(report: &RoundReport, cluster: &str) {
    let entry = &report.entry;
    let (records, size) =
        (text::count(entry.record_count, "record"), text::bytes(entry.live_bytes));
    if report.stored {
        let (added, number) = (text::bytes(entry.uploaded_bytes), entry.number);
        // Scripts look for a line that begins with "snapshot".
        outln!("snapshot {number}: revision {}, {records}, {size}; added {added}", entry.revision);
    } else {
        outln!("Nothing to save: snapshot {} of another agent is as new", entry.number);
    }
    let hash = match report.hash_equal {
        Some(true) => "HashKV equals the member's",
        Some(false) => "HashKV DIFFERS from the member's",
        None => "no member returned a HashKV to compare with",
    };
    let way = if report.stream_bytes == 0 { " (made from the revision log)" } else { "" };
    let (endpoint, stream) = (&report.endpoint, text::bytes(report.stream_bytes));
    outln!("  taken from {endpoint}, stream {stream}; {hash}{way}");
    if !cluster.is_empty() {
        outln!("  cluster {cluster}");
    }
    for alarm in &report.alarms {
        outln!("  ALARM: {alarm}");
    }
    for warning in &report.warnings {
        errln!("Warning: the snapshot was saved, but {warning}");
    }
}
