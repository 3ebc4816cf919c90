//! `holdfast deleted`: lists deletions of plain keys, oldest first, each with the command that
//! undoes it.

use super::browse::{key_json, printable};
use super::contract::Output;
use super::input::InputArguments;
use super::kube::parse_since;
use super::point::PointArguments;
use super::progress::Progress;
use super::runtime;
use crate::cli::document::Document;
use crate::cli::output::data as output;
use clap::Args;
use holdfast_kube::deletions::{Deletion, GoneIn, Mark};
use holdfast_kube::layout::Layout;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::past::{Past, Window};
use holdfast_restore::point::{Points, lost_head};
use holdfast_restore::revert::deleted;
use holdfast_restore::text;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::Write;

/// Arguments of `holdfast deleted`.
#[derive(Args)]
pub(crate) struct DeletedArguments {
    /// Only keys that begin with this
    prefix: Option<OsString>,
    /// Only deletions in this time, such as 1d, or after this time [default: all that the vault
    /// knows]
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<i64>,
    /// Also list keys that had a lease
    #[arg(long)]
    all: bool,
    /// Name every key
    #[arg(short, long)]
    verbose: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    backup: InputArguments,
}

pub(crate) fn run(arguments: &DeletedArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        let vault = arguments.backup.open_for(&PointArguments::default(), outcome).await?.vault;
        outcome.extend(lost_head(vault.chain()).await);
        let (chain, progress) = (vault.chain(), Progress::reading("Reading", vault.store(), 0));
        let (points, since_ms) = (Points::find(chain).await?, arguments.since.unwrap_or(0));
        let prefix = arguments.prefix.clone().unwrap_or_default().into_encoded_bytes();
        let (past, window) = (Past::new(chain, &points, None), Window::since(since_ms));
        let timeline = deleted::read(&past, Layout::default(), prefix, window).await?;
        drop(progress);
        let deletions = deleted::list(&timeline);
        let (shown, leased): (Vec<_>, Vec<_>) =
            deletions.iter().partition(|deletion| arguments.all || !deletion.is_routine);
        outcome.extend([past.gaps(window.period), past.caveats()].concat());
        let entries = print(arguments, &past, &shown)?;
        if shown.is_empty() {
            errln!(
                "No deletions found. `holdfast kube deleted` lists those of Kubernetes objects."
            );
        }
        if !leased.is_empty() {
            errln!(
                "Not shown: {} with a lease; --all lists them.",
                text::count(leased.len(), "key")
            );
        }
        print_end(&past);
        Ok(Document::plain(entries))
    })
}

/// Prints the table, or gives the entries for JSON.
fn print(
    arguments: &DeletedArguments,
    past: &Past<'_>,
    deletions: &[&Deletion<'_>],
) -> std::io::Result<Value> {
    let (mut out, mut entries) = (output(), Vec::new());
    for deletion in deletions {
        let keys = Vec::from_iter(deletion.root_traces().map(|trace| &*trace.key));
        let (summary, (_, is_prefix)) =
            (deleted::summary(deletion), deleted::shared_name(deletion));
        let began = deletion.began();
        let flags = [past.earlier_history_options(began), arguments.backup.flags()].concat();
        let command = deleted::command(past, deletion, &flags).ok();
        if arguments.output == Output::Json {
            entries.push(json!({
                "revision": began.revision,
                "time_ms": began.time_ms,
                "summary": summary,
                "had_lease": deletion.is_routine,
                "unseen": deletion.unseen().map(unseen_word),
                "deleted": Value::from_iter(keys.iter().map(|key| key_json(key))),
                "command": command,
            }));
            continue;
        }
        writeln!(out, "{:<20}  {summary}", when(began))?;
        for key in keys.iter().filter(|_| arguments.verbose && is_prefix) {
            writeln!(out, "{:<20}    {}", "", printable(key))?;
        }
        if let Some(command) = command {
            writeln!(out, "{:<20}  {command}", "")?;
        }
    }
    out.flush().map(|()| entries.into())
}

/// The first column of a list.
pub(super) fn when(began: Mark) -> String {
    began.time_ms.map_or_else(|| format!("revision {}", began.revision), text::time)
}

/// The value of `unseen` in JSON.
pub(super) fn unseen_word(cause: GoneIn) -> &'static str {
    if cause == GoneIn::Gap { "gap" } else { "restore" }
}

/// Says where a list ends.
pub(super) fn print_end(past: &Past<'_>) {
    let end = past.end();
    errln!(
        "The backup reaches revision {} ({}).",
        end.revision - 1,
        text::time(end.served.until_ms)
    );
}
