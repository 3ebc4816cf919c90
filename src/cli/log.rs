//! `holdfast log`: lists the changes of a key, or of the keys with a prefix, newest first.

use super::browse::{key_json, printable};
use super::contract::Output;
use super::input::InputArguments;
use super::runtime;
use crate::cli::legacy::ExitCode;
use crate::cli::legacy::written;
use clap::Args;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::browse::{KeyChange, KeyHistory, Keys};
use holdfast_restore::point::Points;
use holdfast_restore::text;
use holdfast_vault::format::hex;
use holdfast_vault::log::Writes;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{Write, stdout};
use std::num::NonZeroU64;
use std::sync::Arc;

/// The most changes of a prefix that are listed from one snapshot; about 100 MiB of memory.
const MAX_SNAPSHOT_CHANGES: usize = 250_000;

/// Arguments of `holdfast log`.
#[derive(Args)]
pub(crate) struct KeyLogArguments {
    /// The key, or with --prefix the beginning of the keys
    key: OsString,
    /// List the changes of all keys that begin with KEY; reads whole snapshots
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    backup: InputArguments,
    /// Stop after this many changes; older parts of the vault are then not read
    #[arg(short = 'n', long, value_name = "N")]
    limit: Option<NonZeroU64>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

impl KeyLogArguments {
    fn keys(&self) -> Keys {
        let own = self.key.as_encoded_bytes().to_vec();
        if !self.prefix {
            return Keys::Exact(own);
        }
        let writes =
            move |key: &[u8]| if key.starts_with(&own) { Writes::All } else { Writes::None };
        Keys::Chosen(Arc::new(writes))
    }
}

pub(crate) fn run(arguments: &KeyLogArguments, outcome: &Outcome) -> anyhow::Result<ExitCode> {
    runtime()?.block_on(async {
        let (vault, key) = (
            arguments.backup.open(crate::cli::legacy::outcome()).await?.vault,
            arguments.key.as_encoded_bytes(),
        );
        let restorable = Points::find(vault.chain()).await?.restorable;
        let mut history = KeyHistory::new(vault.chain(), &restorable, arguments.keys())
            .with_limit(MAX_SNAPSHOT_CHANGES);
        let mut previous = None;
        for _ in 0..arguments.limit.map_or(u64::MAX, NonZeroU64::get) {
            let Some(change) = history.next().await? else { break };
            written(print(&change, previous.as_ref(), arguments))?;
            previous = Some(change);
        }
        if arguments.output == Output::Json {
            written(writeln!(stdout(), "{}]", if previous.is_some() { "\n" } else { "[" }))?;
        }
        print_gaps(&history);
        if previous.is_some() {
            return Ok(ExitCode::SUCCESS);
        }
        let what = if arguments.prefix { "a key that begins with " } else { "" };
        errln!("holdfast: the vault holds no change of {what}{}", printable(key));
        Ok(ExitCode::FAILURE)
    })
}

/// Says where changes may be missing.
pub(super) fn print_gaps(history: &KeyHistory<'_>) {
    for obstacle in BTreeSet::from_iter(history.obstacles()) {
        errln!("WARNING: changes may be missing: {obstacle}");
    }
    if let Some(note) = history.gap_note() {
        errln!("{note}");
    }
}

fn print(
    change: &KeyChange,
    previous: Option<&KeyChange>,
    arguments: &KeyLogArguments,
) -> std::io::Result<()> {
    let mut out = stdout().lock();
    let key = arguments.prefix.then(|| format!("  {}", printable(&change.entry.key)));
    match (arguments.output, previous) {
        (Output::Json, None) => return write!(out, "[\n{}", as_json(change)),
        (Output::Json, Some(_)) => return write!(out, ",\n{}", as_json(change)),
        (Output::Table, None) => writeln!(
            out,
            "{:>10}  {:<20}  {:<6}  {:>7}  {:>10}{}",
            "REVISION",
            "TIME",
            "CHANGE",
            "VERSION",
            "SIZE",
            if arguments.prefix { "  KEY" } else { "" }
        )?,
        (Output::Table, Some(later)) if later.lineage != change.lineage => {
            writeln!(out, "before the cluster's history was replaced:")?;
        }
        (Output::Table, Some(_)) => {}
    }
    let time = change.time_ms.map_or_else(|| "-".to_owned(), text::time);
    write!(out, "{:>10}  {time:<20}  {}", change.entry.mod_revision, kind(change))?;
    if !change.deleted {
        write!(
            out,
            "  {:>7}  {:>10}",
            change.entry.version,
            text::bytes(change.entry.value_bytes)
        )?;
    } else if key.is_some() {
        write!(out, "  {:>7}  {:>10}", "-", "-")?;
    }
    writeln!(out, "{}", key.unwrap_or_default())
}

fn kind(change: &KeyChange) -> &'static str {
    match change.entry.version {
        _ if change.deleted => "delete",
        1 => "create",
        _ => "update",
    }
}

fn as_json(change: &KeyChange) -> Value {
    let mut fields = json!({
        "revision": change.entry.mod_revision,
        "time_ms": change.time_ms,
        "change": kind(change),
        "version": change.entry.version,
        "value_bytes": change.entry.value_bytes,
        "lease": change.entry.lease,
        "lease_ttl_seconds": change.lease.map(|lease| lease.ttl_seconds),
        "lease_remaining_seconds": change.lease.map(|lease| lease.remaining_seconds),
        "lineage": hex(&change.lineage),
    });
    for (name, value) in key_json(&change.entry.key) {
        fields[name] = value;
    }
    fields
}
