//! `holdfast diff`: the keys that differ between two states. Exit codes are those of diff(1).

use super::browse::{key_json, printable, put, revision, sensitive_prefixes};
use super::contract::Output;
use super::document::Document;
use super::input::InputArguments;
use super::output;
use super::point::PointArguments;
use super::progress::Progress;
use super::{now_ms, runtime};
use anyhow::ensure;
use clap::Args;
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::browse::diff::{Change, diff};
use holdfast_restore::browse::{KeyRange, KeyTable, join, patch};
use holdfast_restore::point::Points;
use holdfast_restore::select::Selected;
use holdfast_restore::{Origin, text};
use holdfast_vault::chain::Chain;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;

/// From this age on, `now` is worth a note. `status` calls a log of this age a problem.
const OLD_MS: i64 = 3 * 60_000;
/// The JSON document is built in memory.
const MAX_JSON_PATCH_BYTES: usize = 64 << 20;

type Changes = BTreeMap<Vec<u8>, Change>;

/// Arguments of `holdfast diff`.
#[derive(Args)]
#[command(after_help = "Exit code 0: no difference, 1: differences found, 2: error.")]
pub(crate) struct DiffArguments {
    /// The first state: a time, `@REVISION`, a snapshot's number, `latest` for the newest snapshot,
    /// or `now` for the newest state with the revision log
    #[arg(value_name = "A", value_parser = PointArguments::parse)]
    first: PointArguments,
    /// The second state
    #[arg(value_name = "B", value_parser = PointArguments::parse)]
    second: PointArguments,
    /// Only compare keys with this prefix
    #[arg(default_value = "")]
    prefix: OsString,
    #[command(flatten)]
    backup: InputArguments,
    /// Show how the values differ, except those of Kubernetes; reads both states whole
    #[arg(short, long)]
    patch: bool,
    /// Print keys to a terminal unescaped; control characters in them can change the display
    #[arg(long)]
    raw: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// What patches are made of.
struct Tables {
    sides: [KeyTable; 2],
    /// The prefixes of the keys whose values stay hidden.
    sensitive: Vec<Vec<u8>>,
}

pub(crate) fn run(arguments: &DiffArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        let which = arguments.first.more_open(&arguments.second);
        let vault = arguments.backup.open_for(which, outcome).await?.vault;
        let select = async |point: &PointArguments| -> anyhow::Result<(Selected, i64)> {
            let selected = point.read(&vault, outcome).await?;
            let revision = revision(&vault, &selected);
            Ok((selected, revision))
        };
        let (first, second) = (select(&arguments.first).await?, select(&arguments.second).await?);
        outcome.extend(explain(arguments, vault.chain(), [&first, &second]).await);
        let progress = Progress::reading("Comparing", vault.store(), 0);
        let mut chain = vault.into_chain();
        let prefix = arguments.prefix.clone().into_vec();
        let changes = diff(&mut chain, (&first.0, &second.0), &prefix).await?;
        let mut tables = None;
        if arguments.patch && !changes.is_empty() {
            let range = KeyRange { key: prefix, is_prefix: true };
            let old = KeyTable::read(&chain, &first.0, &range).await?;
            let sides = [old, KeyTable::read(&chain, &second.0, &range).await?];
            tables = Some(Tables { sides, sensitive: sensitive_prefixes(&chain, outcome).await });
        }
        drop(progress);
        let side = |(selected, revision): &(Selected, i64)| {
            json!({"snapshot": selected.number, "revision": revision})
        };
        match arguments.output {
            Output::Json => print_json(&changes, tables.as_ref(), [&first, &second].map(side))?,
            Output::Table => print(&changes, tables.as_ref(), arguments.raw)?,
        }
        let found = (!changes.is_empty()).then(|| Failure::Differences.because("the states differ"));
        Ok(Document::none().failed_with(found))
    })
}

/// Says where the two states may not be what the user thinks.
async fn explain(
    arguments: &DiffArguments,
    chain: &Chain,
    sides: [&(Selected, i64); 2],
) -> Option<Caveat> {
    let timeline = |selected: &Selected| Some(&chain.catalogue().get(selected.number)?.timeline_id);
    let [(first, from), (second, to)] = sides;
    let is_backwards = match timeline(first) == timeline(second) {
        true => from > to,
        false => first.number > second.number,
    };
    if is_backwards {
        errln!(
            "This comparison runs backwards, from revision {from} to the earlier {to}. So + \
             is a key that was deleted, and - one that was made."
        );
    }
    let points = [&arguments.first, &arguments.second];
    let has_now = points.iter().any(|point| point.is_default());
    let latest = points.iter().position(|point| point.is_latest());
    let may_go_further = latest.is_some() && !chain.head().log_epochs().is_empty();
    if !(has_now || may_go_further) || Origin::of(chain) == Origin::File {
        return None;
    }
    // `latest` works without the log.
    let end = match Points::find(chain).await {
        Ok(points) => points.restorable.newest.map(|span| span.end()),
        Err(error) => {
            return Some(Caveat::new(
                Kind::LogUnread,
                format!("the vault may have later changes: {error}"),
            ));
        }
    };
    let text = match (end, latest.map(|at| sides[at])) {
        (Some(end), _) if has_now && now_ms() - end.time_ms > OLD_MS => format!(
            "`now` is the vault's newest state, from {}; it has no later change",
            text::time(end.time_ms)
        ),
        (Some(end), Some((selected, revision))) if !has_now && end.revision > *revision => format!(
            "`latest` is snapshot {} (revision {revision}), but the log goes on to revision {}. \
             Use `now` for the newest state",
            selected.number, end.revision
        ),
        _ => return None,
    };
    Some(Caveat::new(Kind::EarlierState, text))
}

/// Calls `each` for the changed keys in their order, with a patch if there are `tables`.
fn for_each(
    changes: &Changes,
    tables: Option<&Tables>,
    mut each: impl FnMut(&[u8], Change, Option<String>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut rows =
        tables.map(|tables| join(tables.sides.each_ref())).into_iter().flatten().peekable();
    for (key, change) in changes {
        let mut text = None;
        while let Some(row) = rows.next_if(|row| {
            !row.as_ref().is_ok_and(|row| row.iter().flatten().any(|entry| entry.key > *key))
        }) {
            let [old, new] = row?;
            if old.iter().chain(&new).any(|entry| entry.key == *key) {
                text = tables.map(|own| patch([old.as_ref(), new.as_ref()], &own.sensitive));
            }
        }
        each(key, *change, text)?;
    }
    Ok(())
}

fn print(changes: &Changes, tables: Option<&Tables>, raw: bool) -> anyhow::Result<()> {
    let escape = std::io::stdout().is_terminal() && !raw;
    let mut out = output::data();
    for_each(changes, tables, |key, change, patch| {
        out.write_all(match change {
            Change::Added => b"+ ",
            Change::Removed => b"- ",
            Change::Changed => b"~ ",
        })?;
        match escape {
            true => put(&mut out, printable(key).as_bytes(), b'\n'),
            false => put(&mut out, key, b'\n'),
        }?;
        for line in patch.unwrap_or_default().lines() {
            writeln!(out, "    {line}")?;
        }
        Ok(())
    })?;
    Ok(out.flush()?)
}

fn print_json(
    changes: &Changes,
    tables: Option<&Tables>,
    [first, second]: [Value; 2],
) -> anyhow::Result<()> {
    let (mut lists, mut bytes) = (BTreeMap::<Change, Vec<Value>>::new(), 0);
    for_each(changes, tables, |key, change, patch| {
        bytes += patch.as_ref().map_or(0, String::len);
        ensure!(
            bytes <= MAX_JSON_PATCH_BYTES,
            "the patches have more than {}: give a longer prefix, or leave out `-o json`",
            text::bytes(MAX_JSON_PATCH_BYTES as u64)
        );
        let mut fields = key_json(key);
        fields.extend(patch.map(|text| ("patch".to_owned(), Value::String(text))));
        lists.entry(change).or_default().push(Value::Object(fields));
        Ok(())
    })?;
    let mut whole = json!({"first": first, "second": second});
    let names =
        [("added", Change::Added), ("removed", Change::Removed), ("changed", Change::Changed)];
    for (name, change) in names {
        whole[name] = Value::Array(lists.remove(&change).unwrap_or_default());
    }
    let mut out = output::data();
    Ok(writeln!(out, "{whole:#}").and_then(|()| out.flush())?)
}
