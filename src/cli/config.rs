//! `holdfast config …`: writes and checks the agent's configuration.

mod init;

use super::access::{CredentialsArgument, DEFAULT_CONFIG, connect};
use super::contract::Output;
use super::{runtime, table::Table};
use crate::cli::document::Document;
use clap::{Args, Subcommand};
use holdfast_agent::Config;
use holdfast_agent::daemon::checks::{Check, Report, Runner};
use holdfast_agent::daemon::preflight::Finding;
use holdfast_policies::outcome::Outcome;
use holdfast_vault::store::doctor::Verdict;
use serde_json::json;
use std::path::PathBuf;

/// Commands for the configuration.
#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Write a short agent.yaml for hourly snapshots, the revision log and a daily drill
    Init(Box<init::InitArguments>),
    /// Check agent.yaml and the files and directories it names; exits with 1 if a check fails
    Check(CheckArguments),
}

#[derive(Args)]
pub(crate) struct CheckArguments {
    /// The agent's configuration
    #[arg(value_name = "FILE", env = "HOLDFAST_CONFIG", default_value = DEFAULT_CONFIG)]
    file: PathBuf,
    /// The same file as an option
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Also connect to each etcd member, the KMS and the store; writes and removes a few
    /// objects below doctor/
    #[arg(long)]
    connect: bool,
    #[command(flatten)]
    credentials: CredentialsArgument,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(crate) fn run(command: ConfigCommand, outcome: &Outcome) -> anyhow::Result<Document> {
    match command {
        ConfigCommand::Init(arguments) => init::run(&arguments, outcome),
        ConfigCommand::Check(arguments) => check(&arguments, outcome),
    }
}

fn check(arguments: &CheckArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let mut config = Config::load(arguments.config.as_ref().unwrap_or(&arguments.file))?;
    config.vault.credentials = arguments.credentials.or(config.vault.credentials)?;
    let token = super::random_token()?;
    let check = if arguments.connect { Check::Connections { token } } else { Check::Machine };
    let Report { runner, findings, .. } = if arguments.connect && arguments.credentials.is_given() {
        let reason = "--credentials or HOLDFAST_CREDENTIALS names the credentials".to_owned();
        runtime()?.block_on(check.run_here(&config, &connect(), Runner::Command { reason }))
    } else {
        runtime()?.block_on(check.run(&config, &connect()))?
    };
    let file = config.path.display().to_string();
    if arguments.output == Output::Table {
        print(&file, &findings, &runner, arguments.connect);
    }
    outcome.extend_shown(findings.iter().filter_map(Finding::caveat));
    Ok(Document::object(json!({"file": file, "findings": findings, "checked_by": runner})))
}

fn print(file: &str, findings: &[Finding], runner: &Runner, connected: bool) {
    let mut table = Table::new(&["check", "result", "details", "what to do"]);
    for finding in findings {
        let verdict = match finding.verdict {
            Verdict::Pass => "pass",
            Verdict::Warn => "warn",
            Verdict::Fail => "FAIL",
        };
        table.add_row([finding.check.as_str(), verdict, &finding.detail, &finding.advice]);
    }
    outln!("{file}\n{table}");
    outln!("{runner}");
    if !connected {
        outln!(
            "Network connections were not tested; --connect also tests etcd, the store and the keys."
        );
    }
}
