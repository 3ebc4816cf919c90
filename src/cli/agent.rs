//! `holdfast agent`: the backup daemon, or a single backup.

use super::access::CredentialsArgument;
use super::logging::{self, LogArguments};
use super::memory::{Keep, return_freed};
use super::progress::Progress;
use crate::cli::document::Document;
use anyhow::{bail, ensure};
use clap::Args;
use holdfast_agent::config::ConfigError;
use holdfast_agent::daemon::checks::{Check, Report};
use holdfast_agent::daemon::reload::Reload;
use holdfast_agent::daemon::socket::{self, Answer, AskError, Request};
use holdfast_agent::etcd::progress::stream_progress;
use holdfast_agent::report::state::AgentState;
use holdfast_agent::snapshot::BackupReport;
use holdfast_agent::{Config, Mode, Parts, RunEnd};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::text;
use serde_json::{Value, json};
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

fn reload(config: &Config, file: &Path) -> anyhow::Result<Document> {
    let directory = &config.state_directory;
    match super::runtime()?
        .block_on(socket::ask(directory, &Request::Reload { file: std::path::absolute(file)? }))
    {
        Ok(Answer::Noted) => outln!("The agent runs with the new configuration."),
        Ok(Answer::Refused(reason)) => {
            bail!(Failure::Refused.because(format!("the agent has refused the reload: {reason}")))
        }
        Ok(_) => bail!("the agent gave an answer that is none to this request"),
        Err(error @ AskError::NoAgent(_)) => {
            bail!("{}: {error}; a changed stateDirectory needs a restart", directory.display())
        }
        Err(error) => bail!("{error}; see its log"),
    }
    Ok(Document::object(json!({"file": file.to_string_lossy()})))
}

pub(crate) fn run(
    arguments: &AgentArguments,
    log: &LogArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    return_freed(if arguments.once { Keep::Frames } else { Keep::Nothing });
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
        return once(config, arguments.take_over, outcome).map(Document::object);
    }
    holdfast_appliance::end_with_parent();
    let file = ConfigFile { path: arguments.config.clone(), log: log.clone() };
    let parts = Parts { reload: Some(Arc::new(file)), ..Parts::new(super::access::connect()) };
    holdfast_agent::run(config, Mode::Daemon, parts)?;
    Ok(Document::object(json!({})))
}

/// Takes one backup, prints its result, and gives that as JSON.
pub(super) fn once(config: Config, takes_over: bool, outcome: &Outcome) -> anyhow::Result<Value> {
    let mode = if takes_over { Mode::TakeOver } else { Mode::Once };
    let directory = config.state_directory.clone();
    let progress = Progress::start("Receiving", stream_progress);
    let ended = holdfast_agent::run(config, mode, Parts::new(super::access::connect()));
    drop(progress);
    let RunEnd::Backup(report) = ended? else { bail!("stopped by a signal") };
    print(&report, &AgentState::load(&directory).unwrap_or_default().cluster_name);
    outcome.extend(report.caveats());
    outcome.extend_shown(report.alarms.iter().map(|alarm| Caveat::new(Kind::AgentAlarm, alarm)));
    Ok(json!({
        "stored": report.stored,
        "snapshot": report.entry.number,
        "revision": report.entry.revision,
        "records": report.entry.record_count,
        "added_bytes": if report.stored { report.entry.uploaded_bytes } else { 0 },
        "alarms": Vec::from_iter(report.alarms.iter().map(ToString::to_string)),
        "warnings": report.warnings,
    }))
}

fn test_hooks(config: &Config, file: &Path) -> anyhow::Result<Document> {
    ensure!(
        config.hooks.is_some(),
        Failure::Configuration.because(format!(
            "{} has no `hooks:` section: add one with a url, a command, or both",
            file.display()
        ))
    );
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
    let hooks = Vec::from_iter(results.iter().map(|result| {
        let (answer, error) = (result.answer.as_ref().ok(), result.answer.as_ref().err());
        json!({"hook": result.hook, "answer": answer, "error": error})
    }));
    let has_failed = results.iter().any(|result| result.answer.is_err());
    let failure = has_failed.then(|| Failure::Other.because("a hook has not accepted the message"));
    Ok(Document::object(json!({"hooks": hooks, "checked_by": runner})).failed_with(failure))
}

fn print(report: &BackupReport, cluster: &str) {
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
}
