//! `holdfast files …`: the stored files of control-plane nodes.

mod diff;

use super::access::VaultArguments;
use super::consent::{self, Consent};
use super::contract::Output;
use super::document::Document;
use super::output::Stream;
use super::point::{PointArguments, parse_past_time};
use super::{runtime, table::Table};
use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use holdfast_policies::moment::Moment;
use holdfast_policies::outcome::{Failure, Kind, Outcome, Permit};
use holdfast_restore::control_plane::coverage::StoredNodes;
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;
use holdfast_vault::ownership::create_private_folders;
use holdfast_vault::proto::{NodeFile, NodeFiles};
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const NO_FILES: &str = "the vault has no files of nodes; `controlPlane:` in agent.yaml stores them";

/// Commands for the files.
#[derive(Subcommand)]
pub(crate) enum FilesCommand {
    /// List the files of each node, and those that could not be stored
    Ls {
        #[command(flatten)]
        which: Which,
        /// Output format
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Write them, unencrypted, as DIR/NODE/PATH
    Extract {
        /// A directory that does not exist yet
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        #[command(flatten)]
        which: Which,
    },
    /// Show how this machine's files differ from a stored version
    Diff(diff::DiffArguments),
    /// Put this node's files back as they were, and restart what reads them; etcd's data stays
    Restore(super::recover::FilesArguments),
    /// Take a node that has left the cluster off the list; its versions stay with their snapshots
    Forget {
        /// The node's name
        node: String,
        #[command(flatten)]
        vault: VaultArguments,
    },
}

/// The options that choose versions.
#[derive(Args)]
pub(crate) struct Which {
    /// Only this node
    #[arg(long)]
    node: Option<String>,
    /// The newest kept version from at or before this time [default: the current one]
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    time: Option<Moment>,
    #[command(flatten)]
    vault: VaultArguments,
}

impl Which {
    /// The versions that can be read.
    async fn read(&self, vault: &Vault, outcome: &Outcome) -> anyhow::Result<Vec<NodeFiles>> {
        let StoredNodes { current: mut nodes, mut unreadable } = match &self.time {
            Some(time) => {
                let time_ms = time.timestamp().as_millisecond();
                StoredNodes::newest(vault.chain(), |it| it.taken_ms <= time_ms).await?
            }
            None => StoredNodes::read(vault.chain()).await,
        };
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        let names = Vec::from_iter(nodes.iter().map(|it| it.node.clone())).join(", ");
        let is_wanted = |name: &str| self.node.as_ref().is_none_or(|it| it == name);
        nodes.retain(|it| is_wanted(&it.node));
        unreadable.retain(|it| is_wanted(&it.0) || self.time.is_some());
        for (name, error) in &unreadable {
            let text = format!("the files of {name} cannot be read: {error}");
            outcome.add(Kind::NodeFilesDamaged, text);
        }
        let missing = match (nodes.is_empty() && unreadable.is_empty(), names.is_empty()) {
            (false, _) => return Ok(nodes),
            (_, false) => &format!("the vault has no files of that node, only of {names}"),
            _ if self.time.is_some() => "the vault has no files from that time or before",
            _ => NO_FILES,
        };
        Err(Failure::NotFound.because(missing).into())
    }
}

pub(crate) fn run(command: FilesCommand, outcome: &Outcome) -> anyhow::Result<Document> {
    match command {
        FilesCommand::Ls { which, output } => runtime()?.block_on(async {
            let vault = which.vault.resolve(outcome)?.open(outcome).await?;
            let nodes = which.read(&vault, outcome).await?;
            if output == Output::Table {
                nodes.iter().for_each(print);
            }
            Ok(Document::plain(nodes.iter().map(as_json).collect()))
        }),
        FilesCommand::Extract { directory, which } => runtime()?.block_on(async {
            let vault =
                which.vault.resolve(outcome)?.open_for(&PointArguments::default(), outcome).await?;
            let nodes = which.read(&vault, outcome).await?;
            extract(&nodes, &directory, &consent::permit(outcome, Consent::Implied)?)?;
            let count = text::count(nodes.iter().map(|it| it.files.len()).sum::<usize>(), "file");
            outln!("Wrote {count} to {}. They hold the cluster's keys.", directory.display());
            let nodes = Value::from_iter(nodes.iter().map(as_json));
            Ok(Document::object(json!({"directory": directory.to_string_lossy(), "nodes": nodes})))
        }),
        FilesCommand::Diff(arguments) => runtime()?.block_on(diff::run(&arguments, outcome)),
        FilesCommand::Restore(arguments) => super::recover::restore_files(arguments, outcome),
        FilesCommand::Forget { node, vault } => runtime()?.block_on(async {
            let commit =
                vault.resolve(outcome)?.open_to_write(outcome).await?.forget_files(&node).await?;
            let missing =
                || Failure::NotFound.because(format!("the vault has no files of {node:?}"));
            let commit = commit.ok_or_else(missing)?;
            outln!("Forgot {node} (commit {commit}). If its agent runs, it stores them again.");
            Ok(Document::object(json!({"node": node, "commit": commit})))
        }),
    }
}

fn owner(file: &NodeFile) -> String {
    let name = |name: &str, id: u32| {
        if name.is_empty() { id.to_string() } else { name.escape_debug().to_string() }
    };
    format!("{}:{}", name(&file.user, file.uid), name(&file.group, file.gid))
}

fn as_json(node: &NodeFiles) -> Value {
    let file = |it: &NodeFile| {
        let (mode, digest) = (format!("{:04o}", it.mode), hex(&sha256(&it.content)));
        json!({"path": it.path, "bytes": it.content.len(), "mode": mode, "owner": owner(it), "sha256": digest})
    };
    let omitted = node.omitted.iter().map(|it| json!({"path": it.path, "reason": it.reason}));
    json!({
        "node": node.node,
        "taken_ms": node.taken_ms,
        "files": Value::from_iter(node.files.iter().map(file)),
        "omitted": Value::from_iter(omitted),
    })
}

fn print(node: &NodeFiles) {
    let mut table = Table::new(&["path", "bytes", "mode", "owner"]);
    for file in &node.files {
        let (bytes, mode) = (file.content.len().to_string(), format!("{:04o}", file.mode));
        table.add_row([file.path.clone(), bytes, mode, owner(file)]);
    }
    outln!("{}, unchanged since {}\n{table}", node.node, text::time(node.taken_ms));
    node.omitted.iter().for_each(|it| outln!("Not stored: {}: {}", it.path, it.reason));
    Stream::for_people().line("");
}

/// The directory is new and private, and gets no links, so no path leads out of it.
fn extract(nodes: &[NodeFiles], directory: &Path, _: &Permit) -> anyhow::Result<()> {
    let made = std::fs::DirBuilder::new().mode(0o700).create(directory);
    made.with_context(|| format!("cannot create {}", directory.display()))?;
    for node in nodes {
        ensure!(!node.node.starts_with('.'), "{:?} is no name for a directory", node.node);
        for file in &node.files {
            let path = directory.join(format!("{}{}", node.node, file.path));
            let written = create_private_folders(&path.with_file_name("")).and_then(|()| {
                let mut options = std::fs::File::options();
                options
                    .write(true)
                    .create_new(true)
                    .mode(file.mode)
                    .open(&path)?
                    .write_all(&file.content)
            });
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(())
}
