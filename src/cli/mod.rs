//! The commands of the command line, one file each.
//!
//! A command parses its arguments, calls one library function and prints the result; decisions are
//! made in the libraries. Secrets are read from files; only etcdctl's flags for a password are an
//! exception.

#[macro_use]
pub(crate) mod output;

pub(crate) mod access;
mod agent;
mod backup;
mod browse;
mod care;
mod config;
mod consent;
mod console;
mod contract;
pub(crate) mod copy_program;
mod creation;
mod deleted;
mod diff;
mod doctor;
mod document;
#[cfg(test)]
mod documents;
mod drill;
mod drills;
mod etcdctl;
mod evidence;
mod failure;
mod files;
mod finish;
mod fleet;
mod generate;
mod get;
mod grow;
pub(crate) mod help;
mod input;
mod intervals;
mod join;
mod kube;
mod log;
pub(crate) mod logging;
mod ls;
mod member;
mod memory;
mod newer;
mod place;
mod point;
mod progress;
mod reclaim;
mod recover;
mod reference;
mod replicas;
mod restore;
mod revert;
mod run;
mod salvage;
pub(crate) mod server;
mod setup;
mod snapshots;
mod source;
mod status;
mod store;
mod table;
mod target;
mod terminal;
pub(crate) mod tools;
mod top;
mod urls;
mod vault;
mod waits;

use anyhow::Context;
use clap::{Parser, Subcommand};
use document::Document;
pub(crate) use finish::finish;
pub(crate) use holdfast_appliance::describe;
use holdfast_policies::outcome::Outcome;
use holdfast_vault::format::hex;

/// Backup, restore and disaster recovery for etcd and the Kubernetes control planes in it.
#[derive(Parser)]
#[command(name = "holdfast", version = env!("HOLDFAST_BUILD"), about, propagate_version = true)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) log: logging::LogArguments,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Take a backup now
    Backup(Box<backup::BackupArguments>),
    /// Set up backups on this control-plane node, and start the agent
    Setup(setup::SetupArguments),
    /// Bring this control-plane node back after a disaster
    Recover(Box<recover::RecoverArguments>),
    /// Rescue the data of an etcd that does not start, with or without a backup
    Salvage(Box<salvage::SalvageArguments>),
    /// Run the daemon that takes backups and runs drills
    Agent(agent::AgentArguments),
    /// List the snapshots in a vault, and how far each was verified
    Snapshots(snapshots::SnapshotsArguments),
    /// Show whether a recovery would work now, also by the exit code
    Status(status::StatusArguments),
    /// Show all clusters below some addresses, worst first
    Fleet(fleet::FleetArguments),
    /// Serve read-only web pages and metrics for those clusters
    Console(Box<console::ConsoleArguments>),
    /// Find what needs care in the running etcd, and change nothing
    Doctor(Box<doctor::DoctorArguments>),
    /// Show what fills etcd and what is written most, from a backup
    Top(top::TopArguments),
    /// Compact and defragment etcd safely, and end the alarm NOSPACE
    Reclaim(Box<reclaim::ReclaimArguments>),
    /// Print the value of a key, without a restore
    Get(get::GetArguments),
    /// List the keys in a backup
    Ls(ls::LsArguments),
    /// List the keys that differ between two points in time
    Diff(diff::DiffArguments),
    /// List the keys that were deleted, with the commands that bring them back
    Deleted(deleted::DeletedArguments),
    /// List the changes of a key or a prefix, with revision and time
    Log(log::KeyLogArguments),
    /// Read Kubernetes objects in a backup, and bring deleted ones back
    #[command(subcommand)]
    Kube(Box<kube::KubeCommand>),
    /// List, compare and restore the stored files of control-plane nodes
    #[command(subcommand)]
    Files(files::FilesCommand),
    /// Restore a backup as the data directory of a new etcd cluster
    Restore(Box<restore::RestoreArguments>),
    /// Make a key or a prefix in the running etcd what it was
    Revert(Box<revert::RevertArguments>),
    /// Undo the last recovery of this node, or the last restore
    Undo(restore::UndoArguments),
    /// Add members to a running cluster, one learner at a time
    Grow(grow::GrowArguments),
    /// Add this machine to a cluster, and run the bundled server on it
    Join(join::JoinArguments),
    /// Test a backup: restore it in a sandbox and start etcd on it
    Drill(drill::DrillArguments),
    /// List past drills and the days without one, also for auditors
    Drills(drills::DrillsArguments),
    /// Create, check, prune and inspect a vault
    #[command(subcommand)]
    Vault(vault::VaultCommand),
    /// Write or check the agent's configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Check whether an object store can hold a vault
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Write man pages, shell completions and the reference
    Generate(generate::GenerateArguments),
    /// Run an etcd member that backs itself up and heals itself
    Run(run::RunArguments),
    /// Look at a member of `holdfast run`, and answer its questions
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Run the bundled etcd server: see `holdfast server --help`
    #[command(disable_help_flag = true)]
    Server(tools::ToolArguments),
    /// The commands of etcdctl: see `holdfast ctl --help`
    #[command(disable_help_flag = true)]
    Ctl(tools::ToolArguments),
    /// The commands of etcdutl: see `holdfast utl --help`
    #[command(disable_help_flag = true)]
    Utl(tools::ToolArguments),
}

/// How a command has ended.
pub(crate) enum Ended {
    /// One of ours, with its result.
    Own(anyhow::Result<Document>),
    /// One of etcd's programs, or a child of `kube serve` or `run`, with its own exit code.
    Tool(u8),
}

/// Starts logging and runs a command.
pub(crate) fn dispatch(arguments: Arguments, outcome: &Outcome) -> Ended {
    let Arguments { log, command } = arguments;
    // The agent starts logging itself, because its configuration says how.
    if !matches!(command, Command::Agent(_) | Command::Backup(_) | Command::Run(_)) {
        logging::start(&log, None);
    }
    Ended::Own(match command {
        Command::Backup(arguments) => backup::run(&arguments, &log, outcome),
        Command::Setup(arguments) => setup::run(&arguments, outcome),
        Command::Recover(arguments) => recover::run(&arguments, outcome),
        Command::Salvage(arguments) => salvage::run(&arguments, outcome),
        Command::Kube(command) => return kube::run(&command, outcome),
        Command::Files(command) => files::run(command, outcome),
        Command::Agent(arguments) => agent::run(&arguments, &log, outcome),
        Command::Snapshots(arguments) => snapshots::run(&arguments, outcome),
        Command::Status(arguments) => status::run(&arguments, outcome),
        Command::Fleet(arguments) => fleet::run(&arguments, outcome),
        Command::Console(arguments) => console::run(&arguments, outcome),
        Command::Doctor(arguments) => doctor::run(&arguments, outcome),
        Command::Top(arguments) => top::run(&arguments, outcome),
        Command::Reclaim(arguments) => reclaim::run(&arguments, outcome),
        Command::Get(arguments) => get::run(&arguments, outcome),
        Command::Ls(arguments) => ls::run(&arguments, outcome),
        Command::Deleted(arguments) => deleted::run(&arguments, outcome),
        Command::Diff(arguments) => diff::run(&arguments, outcome),
        Command::Log(arguments) => log::run(&arguments, outcome),
        Command::Restore(arguments) => restore::run(&arguments, outcome),
        Command::Revert(arguments) => revert::run(&arguments, outcome),
        Command::Undo(arguments) => restore::undo(&arguments, outcome),
        Command::Grow(arguments) => grow::run(&arguments, outcome),
        Command::Join(arguments) => {
            return join::run(&arguments, outcome).unwrap_or_else(|error| Ended::Own(Err(error)));
        }
        Command::Drill(arguments) => drill::run(&arguments, outcome),
        Command::Drills(arguments) => drills::run(&arguments, outcome),
        Command::Run(arguments) => match run::run(&arguments, &log) {
            Ok(code) => return Ended::Tool(code),
            Err(error) => Err(error),
        },
        Command::Member(command) => member::run(&command, outcome),
        Command::Vault(command) => vault::run(command, outcome),
        Command::Config(command) => config::run(command, outcome),
        Command::Store(command) => store::run(command, outcome),
        Command::Generate(arguments) => generate::run(&arguments, outcome),
        // `main` runs these before clap parses, unless one of our options stands before the
        // command.
        Command::Server(arguments) => return Ended::Tool(server::run(&arguments.arguments)),
        Command::Ctl(arguments) => return Ended::Tool(tools::ctl(&arguments)),
        Command::Utl(arguments) => return Ended::Tool(tools::utl(&arguments)),
    })
}

/// The runtime for one command. Two workers are enough: heavy work runs on blocking threads.
pub(crate) fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().context("cannot start the async runtime")
}

/// This machine's clock, milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// The flags that have a value, as words of a command line.
fn given_flags<const N: usize>(flags: [(&str, Option<String>); N]) -> Vec<String> {
    flags
        .into_iter()
        .filter_map(|(flag, value)| Some([flag.to_owned(), value?]))
        .flatten()
        .collect()
}

/// A file's path for a command that is run later. A pipe is gone by then, so it gets a placeholder.
fn repeated_path(path: &std::path::Path) -> String {
    let is_descriptor =
        ["/dev/fd", "/dev/stdin", "/proc/self"].iter().any(|own| path.starts_with(own));
    if is_descriptor { "FILE".to_owned() } else { path.display().to_string() }
}

/// A duration such as `90s`, or a plain number of units that have `SECONDS` each.
fn duration_or_number<const SECONDS: u64>(text: &str) -> anyhow::Result<std::time::Duration> {
    Ok(match text.parse::<u64>() {
        Ok(number) => std::time::Duration::from_secs(number.saturating_mul(SECONDS)),
        Err(_) => holdfast_policies::duration::parse(text)?,
    })
}

/// 16 random hex digits.
pub(crate) fn random_token() -> anyhow::Result<String> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).context("cannot read random bytes from the system")?;
    Ok(hex(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        help::command().debug_assert();
    }

    #[test]
    fn a_later_command_does_not_name_a_pipe() {
        let paths = ["/dev/fd/63", "/dev/stdin", "/proc/self/fd/11", "/dev/shm/keys.yaml"];
        let repeated = paths.map(|path| repeated_path(path.as_ref()));
        assert_eq!(repeated, ["FILE", "FILE", "FILE", "/dev/shm/keys.yaml"]);
    }

    #[test]
    fn repeated_cause_is_printed_once() {
        let error = anyhow::anyhow!("no such key").context("keys.yaml: no such key");
        assert_eq!(describe(&error), "keys.yaml: no such key");
        let error = anyhow::anyhow!("no such key").context("cannot open the vault");
        assert_eq!(describe(&error), "cannot open the vault: no such key");
    }
}
