//! `holdfast diff`: the keys that differ between two snapshots. Exit codes are those of diff(1).

use super::browse::{key_json, output, printable, put, revision, written};
use super::input::InputArguments;
use super::point::PointArguments;
use super::progress::Progress;
use super::store::Output;
use super::{describe, runtime};
use clap::Args;
use holdfast_restore::browse::diff::{Change, diff};
use holdfast_restore::select::Selected;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

/// Arguments of `holdfast diff`.
#[derive(Args)]
#[command(after_help = "Exit code 0: no difference, 1: differences found, 2: error.")]
pub(crate) struct DiffArguments {
    /// The first state: a snapshot's number, `latest`, `@REVISION`, a time, or `now`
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
    /// Print keys to a terminal unescaped; control characters in them can change the display
    #[arg(long)]
    raw: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(crate) fn run(arguments: &DiffArguments) -> ExitCode {
    match compare(arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            errln!("holdfast: {}", describe(&error));
            ExitCode::from(2)
        }
    }
}

/// Prints the differences; true if there are none.
fn compare(arguments: &DiffArguments) -> anyhow::Result<bool> {
    runtime()?.block_on(async {
        let vault = arguments.backup.open().await?.vault;
        let select = async |point: &PointArguments| -> anyhow::Result<(Selected, i64)> {
            let selected = point.select(vault.chain()).await?;
            let revision = revision(&vault, &selected);
            Ok((selected, revision))
        };
        let (first, second) = (select(&arguments.first).await?, select(&arguments.second).await?);
        let progress = Progress::reading("Comparing", vault.store(), 0);
        let mut chain = vault.into_chain();
        let prefix = arguments.prefix.clone().into_vec();
        let changes = diff(&mut chain, (&first.0, &second.0), &prefix).await?;
        drop(progress);
        let side = |(selected, revision): &(Selected, i64)| {
            json!({"snapshot": selected.number, "revision": revision})
        };
        written(match arguments.output {
            Output::Json => print_json(&changes, &side(&first), &side(&second)),
            Output::Table => print(&changes, arguments.raw),
        })?;
        Ok(changes.is_empty())
    })
}

fn print(changes: &BTreeMap<Vec<u8>, Change>, raw: bool) -> std::io::Result<()> {
    let escape = std::io::stdout().is_terminal() && !raw;
    let mut out = output();
    for (key, change) in changes {
        out.write_all(match change {
            Change::Added => b"+ ",
            Change::Removed => b"- ",
            Change::Changed => b"~ ",
        })?;
        if escape {
            put(&mut out, printable(key).as_bytes(), b'\n')?;
        } else {
            put(&mut out, key, b'\n')?;
        }
    }
    out.flush()
}

fn print_json(
    changes: &BTreeMap<Vec<u8>, Change>,
    first: &Value,
    second: &Value,
) -> std::io::Result<()> {
    let keys = |wanted: Change| {
        let some = changes.iter().filter(|(_, change)| **change == wanted);
        some.map(|(key, _)| Value::Object(key_json(key))).collect::<Vec<_>>()
    };
    let whole = json!({
        "first": first,
        "second": second,
        "added": keys(Change::Added),
        "removed": keys(Change::Removed),
        "changed": keys(Change::Changed),
    });
    let mut out = output();
    writeln!(out, "{whole:#}")?;
    out.flush()
}
