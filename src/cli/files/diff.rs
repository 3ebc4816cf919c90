//! `holdfast files diff`: what has changed in a node's files.

use crate::cli::access::VaultArguments;
use crate::cli::contract::Output;
use crate::cli::legacy::ExitCode;
use crate::cli::point::parse_past_time;
use anyhow::{Context, ensure};
use clap::Args;
use holdfast_agent::config::machine;
use holdfast_policies::moment::Moment;
use holdfast_restore::control_plane::changes::{Change, changes};
use holdfast_restore::control_plane::coverage::StoredNodes;
use holdfast_restore::control_plane::files::{Disk, FileSet, Files};
use holdfast_restore::control_plane::layout::is_of_old_agent;
use holdfast_restore::recover::stored_node;
use holdfast_restore::text;
use holdfast_vault::proto::NodeFiles;
use serde_json::json;

/// Arguments of `holdfast files diff`.
#[derive(Args)]
pub(crate) struct DiffArguments {
    /// Compare with the newest kept version from at or before this time [default: the newest
    /// version that differs]
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    time: Option<Moment>,
    /// Take the newest stored files of this node in the place of this machine's
    #[arg(long)]
    node: Option<String>,
    /// Print the lines of all files, with their keys and passwords
    #[arg(long)]
    show_secrets: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    vault: VaultArguments,
}

pub(super) async fn run(arguments: &DiffArguments) -> anyhow::Result<ExitCode> {
    let is_root = rustix::process::geteuid().is_root();
    ensure!(
        is_root || arguments.node.is_some(),
        "only root can read this machine's files; --node compares stored versions"
    );
    let vault = arguments
        .vault
        .resolve(crate::cli::legacy::outcome())?
        .open(crate::cli::legacy::outcome())
        .await?;
    let all = StoredNodes::usable(vault.chain()).await?.current;
    ensure!(
        !all.is_empty(),
        "the vault has no files of nodes; `controlPlane:` in agent.yaml stores them"
    );
    let newest = match &arguments.node {
        Some(name) => all.iter().find(|node| node.node == *name),
        None => stored_node(&all, &machine::host()),
    };
    let names = Vec::from_iter(all.iter().map(|node| node.node.as_str())).join(", ");
    let newest = newest.with_context(|| {
        format!("the vault has only the files of {names}: choose one with --node")
    })?;
    let (now, side): (&dyn Files, _) = match arguments.node {
        Some(_) => (&FileSet::of(newest), format!("those from {}", text::time(newest.taken_ms))),
        None => (&Disk::own(), "this machine's".to_owned()),
    };
    let is_wanted = |node: &NodeFiles| {
        node.node == newest.node
            && match &arguments.time {
                Some(time) => node.taken_ms <= time.timestamp().as_millisecond(),
                None => !changes(node, now, false).is_empty(),
            }
    };
    let StoredNodes { current, unreadable } = StoredNodes::first(vault.chain(), is_wanted).await?;
    unreadable.iter().for_each(|(_, error)| errln!("DAMAGED: a version cannot be read: {error}"));
    let old = current.first().or(arguments.time.is_none().then_some(newest));
    let old = old.context("the vault has no files of this node from that time or before")?;
    let found = changes(old, now, arguments.show_secrets);
    match arguments.output {
        Output::Json => {
            println!("{:#}", json!({"node": old.node, "taken_ms": old.taken_ms, "changes": found}));
        }
        Output::Table => {
            if arguments.node.is_none()
                && !found.is_empty()
                && changes(newest, now, false).is_empty()
            {
                outln!(
                    "This machine's files were last changed at {}.",
                    text::time(newest.taken_ms)
                );
            }
            print(old, &side, &found);
        }
    }
    Ok(u8::from(!unreadable.is_empty()).into())
}

fn print(old: &NodeFiles, side: &str, found: &[Change]) {
    outln!("The files of {} from {} (-), and {side} (+)", old.node, text::time(old.taken_ms));
    if is_of_old_agent(old) {
        outln!("An older agent has stored fewer files, so an added file may have existed then.");
    }
    for Change { path, kind, permissions, diff } in found {
        println!("\n{kind} {path}");
        permissions.iter().for_each(|[before, after]| {
            println!("-mode and owner {before}\n+mode and owner {after}");
        });
        print!(
            "{}",
            diff.as_deref().unwrap_or("(may hold secrets; --show-secrets prints its lines)\n")
        );
    }
    let time = text::time(old.taken_ms);
    match found {
        [] => outln!("Nothing differs."),
        _ => outln!(
            "\nIf the earlier version (-) is right, run on {}:\n  holdfast files restore --time '{time}'",
            old.node
        ),
    }
}
