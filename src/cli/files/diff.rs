//! `holdfast files diff`: what has changed in a node's files.

use crate::cli::access::VaultArguments;
use crate::cli::contract::Output;
use crate::cli::document::Document;
use crate::cli::output::Stream;
use crate::cli::point::{PointArguments, parse_past_time};
use anyhow::ensure;
use clap::Args;
use holdfast_agent::config::machine;
use holdfast_policies::moment::Moment;
use holdfast_policies::outcome::{Failure, Kind, Outcome};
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

pub(super) async fn run(arguments: &DiffArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let is_root = rustix::process::geteuid().is_root();
    ensure!(
        is_root || arguments.node.is_some(),
        Failure::Refused
            .because("only root can read this machine's files; --node compares stored versions")
    );
    let vault =
        arguments.vault.resolve(outcome)?.open_for(&PointArguments::default(), outcome).await?;
    let all = StoredNodes::usable(vault.chain()).await?.current;
    ensure!(!all.is_empty(), Failure::NotFound.because(super::NO_FILES));
    let newest = match &arguments.node {
        Some(name) => all.iter().find(|node| node.node == *name),
        None => stored_node(&all, &machine::host()),
    };
    let names = Vec::from_iter(all.iter().map(|node| node.node.as_str())).join(", ");
    let newest = newest.ok_or_else(|| {
        let text = format!("the vault has only the files of {names}: choose one with --node");
        Failure::NotFound.because(text)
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
    for (_, error) in unreadable {
        outcome.add(Kind::NodeFilesDamaged, format!("a version cannot be read: {error}"));
    }
    let old = current.first().or(arguments.time.is_none().then_some(newest));
    let missing = "the vault has no files of this node from that time or before";
    let old = old.ok_or_else(|| Failure::NotFound.because(missing))?;
    let found = changes(old, now, arguments.show_secrets);
    if arguments.output == Output::Table {
        if arguments.node.is_none() && !found.is_empty() && changes(newest, now, false).is_empty() {
            outln!("This machine's files were last changed at {}.", text::time(newest.taken_ms));
        }
        print(old, &side, &found);
    }
    Ok(Document::object(json!({"node": old.node, "taken_ms": old.taken_ms, "changes": found})))
}

fn print(old: &NodeFiles, side: &str, found: &[Change]) {
    outln!("The files of {} from {} (-), and {side} (+)", old.node, text::time(old.taken_ms));
    if is_of_old_agent(old) {
        outln!("An older agent has stored fewer files, so an added file may have existed then.");
    }
    let out = Stream::for_people();
    for Change { path, kind, permissions, diff } in found {
        out.line(&format!("\n{kind} {path}"));
        if let Some([before, after]) = permissions {
            out.line(&format!("-mode and owner {before}\n+mode and owner {after}"));
        }
        let diff = diff.as_deref().unwrap_or("(may hold secrets; --show-secrets prints its lines)");
        diff.split_terminator('\n').for_each(|line| out.line(line));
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
