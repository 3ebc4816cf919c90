//! `holdfast deleted`: lists deletions of plain keys, oldest first, each with the command that
//! undoes it.

use super::browse::{key_json, output, printable, written};
use super::input::InputArguments;
use super::kube::parse_since;
use super::progress::Progress;
use super::revert::commands::command_line;
use super::runtime;
use super::store::Output;
use clap::Args;
use holdfast_kube::deletions::{Deletion, GoneIn, Mark, Root, group};
use holdfast_kube::layout::Layout;
use holdfast_restore::past::{Past, Wanted, Window};
use holdfast_restore::point::Points;
use holdfast_restore::{Origin, text};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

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

pub(crate) fn run(arguments: &DeletedArguments) -> anyhow::Result<ExitCode> {
    runtime()?.block_on(async {
        let vault = arguments.backup.open().await?.vault;
        let (chain, progress) = (vault.chain(), Progress::reading("Reading", vault.store(), 0));
        let (points, since_ms) = (Points::find(chain).await?, arguments.since.unwrap_or(0));
        let prefix = arguments.prefix.clone().unwrap_or_default().into_encoded_bytes();
        let layout = Layout::default();
        let wanted = move |key: &[u8]| key.starts_with(&prefix) && layout.parts(key).is_none();
        let (past, wanted) = (Past::new(chain, &points, None), Wanted::Matching(Arc::new(wanted)));
        let window = Window::since(since_ms);
        let timeline = past.timeline(&wanted, window).await?;
        drop(progress);
        let deletions = group(timeline.traces().filter(|trace| trace.is_gone));
        let mut deletions = Vec::from_iter(deletions.into_iter().flat_map(split));
        deletions.sort_by_key(Deletion::began);
        let (shown, leased): (Vec<_>, Vec<_>) =
            deletions.iter().partition(|deletion| arguments.all || !deletion.is_routine);
        written(print(arguments, &past, &shown))?;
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
        print_end(&past, [past.gaps(window.period), past.damage()].concat());
        Ok(ExitCode::SUCCESS)
    })
}

fn print(
    arguments: &DeletedArguments,
    past: &Past<'_>,
    deletions: &[&Deletion<'_>],
) -> std::io::Result<()> {
    let (mut out, mut entries) = (output(), Vec::new());
    for deletion in deletions {
        let keys = Vec::from_iter(deletion.root_traces().map(|trace| &*trace.key));
        let (name, is_prefix) = shared_name(&keys);
        let summary = match is_prefix {
            true => {
                format!("{} that begin with {}", text::count(keys.len(), "key"), printable(name))
            }
            false => printable(name).into_owned(),
        } + &remarks(deletion);
        let mut words = Vec::from_iter(is_prefix.then(|| "--prefix".to_owned()));
        words.push("--only-missing".to_owned());
        words.extend(
            past.options_before(deletion.began()).into_iter().chain(arguments.backup.flags()),
        );
        // A revert needs a vault, and gives no key back without its lease.
        let can_revert = !deletion.is_routine && Origin::of(past.chain) == Origin::Vault;
        let command = can_revert.then(|| command_line(name, &words));
        let began = deletion.began();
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
    if arguments.output == Output::Json {
        writeln!(out, "{:#}", Value::from(entries))?;
    }
    out.flush()
}

/// Splits an entry until one command returns each part: the state before the part must have the
/// last value of each key. Keys of other folders are parted too, unless one write deleted them,
/// since the command returns all that is missing below their common prefix.
fn split(deletion: Deletion<'_>) -> Vec<Deletion<'_>> {
    fn folder(key: &[u8]) -> &[u8] {
        &key[..key.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
    }
    let mut parts = Vec::<Deletion<'_>>::new();
    for root in deletion.roots {
        let (own, written) = (root.trace, root.trace.version.as_ref().map(|last| last.revision));
        let fits = |part: &&mut Deletion<'_>| {
            let first = part.roots[0].trace;
            first.began == own.began
                || folder(&first.key) == folder(&own.key) && written < Some(first.began.revision)
        };
        match parts.last_mut().filter(fits) {
            Some(part) => part.roots.push(root),
            None => parts.push(Deletion { roots: vec![root], is_routine: deletion.is_routine }),
        }
    }
    parts
}

/// The one key, or else the longest prefix of all.
fn shared_name<'k>(keys: &[&'k [u8]]) -> (&'k [u8], bool) {
    let shared = |key: &&[u8]| key.iter().zip(keys[0]).take_while(|(a, b)| a == b).count();
    let length = keys.iter().map(shared).min().unwrap_or(0);
    (&keys[0][..length], keys.iter().any(|key| *key != keys[0]))
}

/// The first column of a list.
pub(super) fn when(began: Mark) -> String {
    began.time_ms.map_or_else(|| format!("revision {}", began.revision), text::time)
}

/// What follows the names in a list.
pub(super) fn remarks(deletion: &Deletion<'_>) -> String {
    let began = deletion.began();
    let unseen = match deletion.unseen() {
        Some(GoneIn::Gap) => " (after this time, in a gap of the log)",
        Some(GoneIn::Restore) => " (gone since the cluster was restored)",
        None if began.time_ms.is_some_and(|ms| ms > began.served.since_ms) => {
            " (at this time or earlier)"
        }
        None => "",
    };
    let exists = |root: &Root<'_>| {
        root.trace.exists || root.trace.is_uninstall && root.traces().any(|trace| trace.exists)
    };
    let since = match deletion.roots.iter().all(|root| root.successor().is_some()) {
        true if deletion.roots.iter().all(exists) => " (exists again)",
        true => " (created and deleted again since)",
        false => "",
    };
    format!("{unseen}{since}")
}

/// The value of `unseen` in JSON.
pub(super) fn unseen_word(cause: GoneIn) -> &'static str {
    if cause == GoneIn::Gap { "gap" } else { "restore" }
}

/// Says what a list may lack.
pub(super) fn print_end(past: &Past<'_>, mut warnings: Vec<String>) {
    warnings.dedup();
    for warning in warnings {
        errln!("WARNING: {warning}");
    }
    let end = past.end();
    errln!(
        "The backup reaches revision {} ({}).",
        end.revision - 1,
        text::time(end.served.until_ms)
    );
}
