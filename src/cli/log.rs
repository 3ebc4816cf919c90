//! `holdfast log`: lists the changes of a key, or of the keys with a prefix, newest first.

use super::browse::{key_json, printable};
use super::contract::Output;
use super::input::InputArguments;
use super::output;
use super::point::PointArguments;
use super::runtime;
use crate::cli::document::Document;
use clap::Args;
use holdfast_policies::outcome::{Failure, Outcome};
use holdfast_restore::browse::{KeyChange, KeyHistory, Keys};
use holdfast_restore::point::{Points, lost_head};
use holdfast_restore::text;
use holdfast_vault::format::hex;
use holdfast_vault::log::Writes;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::Write;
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

pub(crate) fn run(arguments: &KeyLogArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        let vault = arguments.backup.open_for(&PointArguments::default(), outcome).await?.vault;
        outcome.extend(lost_head(vault.chain()).await);
        let restorable = Points::find(vault.chain()).await?.restorable;
        let mut history = KeyHistory::new(vault.chain(), &restorable, arguments.keys())
            .with_limit(MAX_SNAPSHOT_CHANGES);
        let (mut out, mut previous, mut is_cut) = (output::data(), None, true);
        for _ in 0..arguments.limit.map_or(u64::MAX, NonZeroU64::get) {
            let Some(change) = history.next().await? else {
                is_cut = false;
                break;
            };
            print(&mut out, &change, previous.as_ref(), arguments)?;
            out.flush()?;
            previous = Some(change);
        }
        outcome.extend(history.caveats(0, previous.as_ref().filter(|_| is_cut)));
        if arguments.output == Output::Json {
            end_list(previous.is_none())?;
        }
        let what = if arguments.prefix { "a key that begins with " } else { "" };
        let key = printable(arguments.key.as_encoded_bytes());
        let none = Failure::NotFound.because(format!("the vault holds no change of {what}{key}"));
        Ok(Document::none().failed_with(previous.is_none().then_some(none)))
    })
}

/// Ends a list in JSON whose first item has begun it.
pub(super) fn end_list(is_empty: bool) -> std::io::Result<()> {
    let mut out = output::data();
    writeln!(out, "{}]", if is_empty { "[" } else { "\n" })?;
    out.flush()
}

fn print(
    out: &mut impl Write,
    change: &KeyChange,
    previous: Option<&KeyChange>,
    arguments: &KeyLogArguments,
) -> std::io::Result<()> {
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
        (Output::Table, Some(later)) if later.timeline != change.timeline => {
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
        "lineage": hex(&change.timeline),
    });
    for (name, value) in key_json(&change.entry.key) {
        fields[name] = value;
    }
    fields
}
