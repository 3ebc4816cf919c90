//! `holdfast ls`: lists the keys of a snapshot, without a restore.

use super::browse::{key_json, printable, put};
use super::contract::Output;
use super::document::Document;
use super::input::InputArguments;
use super::output;
use super::point::PointArguments;
use super::progress::Progress;
use super::runtime;
use clap::Args;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::browse::{KeyEntry, Listing, Values, list, value_hint};
use holdfast_restore::point;
use holdfast_restore::text;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;

/// Arguments of `holdfast ls`.
#[derive(Args)]
pub(crate) struct LsArguments {
    /// Only list keys with this prefix
    #[arg(default_value = "")]
    prefix: OsString,
    #[command(flatten)]
    backup: InputArguments,
    #[command(flatten)]
    which: PointArguments,
    /// Also show the revision, size and type of each value
    #[arg(short, long)]
    long: bool,
    /// End each key with a zero byte instead of a newline, for `xargs -0`
    #[arg(short = '0', long)]
    null: bool,
    /// Print keys to a terminal unescaped; control characters in them can change the display
    #[arg(long)]
    raw: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table, conflicts_with_all = ["null", "raw"])]
    output: Output,
}

pub(crate) fn run(arguments: &LsArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        let mut vault = arguments.backup.open_for(&arguments.which, outcome).await?.vault;
        let selected = arguments.which.read(&vault, outcome).await?;
        let reader = point::open(&mut vault, &selected).await?;
        let prefix = arguments.prefix.clone().into_vec();
        let listing = Listing { prefix, up_to: selected.trim_to, values: Values::Start };
        let total = reader.fetch_bytes();
        let mut progress = Some(Progress::reading("Reading", vault.store(), total));
        let mut printer = Printer {
            out: output::data(),
            json: arguments.output == Output::Json,
            long: arguments.long,
            end: if arguments.null { b'\0' } else { b'\n' },
            escape: std::io::stdout().is_terminal() && !arguments.raw && !arguments.null,
            first: true,
        };
        let printed = list(&reader, listing, move |entry| {
            drop(progress.take());
            match entry {
                Some(entry) => printer.entry(&entry),
                None => printer.end(),
            }
        });
        printed.await?;
        Ok(Document::none())
    })
}

struct Printer {
    out: std::io::BufWriter<output::Data>,
    json: bool,
    long: bool,
    end: u8,
    escape: bool,
    first: bool,
}

impl Printer {
    fn entry(&mut self, entry: &KeyEntry) -> std::io::Result<()> {
        let first = std::mem::replace(&mut self.first, false);
        if self.json {
            let start = if first { "[" } else { "," };
            return write!(self.out, "{start}\n{}", as_json(entry));
        }
        if self.long {
            let size = text::bytes(entry.value_bytes);
            let hint = value_hint(&entry.value).unwrap_or_else(|| "-".to_owned());
            write!(self.out, "{:>10}  {size:>10}  {hint:<32}  ", entry.mod_revision)?;
        }
        if self.escape {
            return put(&mut self.out, printable(&entry.key).as_bytes(), self.end);
        }
        put(&mut self.out, &entry.key, self.end)
    }

    fn end(&mut self) -> std::io::Result<()> {
        if self.json {
            self.out.write_all(if self.first { b"[]\n" } else { b"\n]\n" })?;
        }
        self.out.flush()
    }
}

fn as_json(entry: &KeyEntry) -> Value {
    let mut fields = key_json(&entry.key);
    fields.insert("create_revision".to_owned(), json!(entry.create_revision));
    fields.insert("mod_revision".to_owned(), json!(entry.mod_revision));
    fields.insert("version".to_owned(), json!(entry.version));
    fields.insert("lease".to_owned(), json!(entry.lease));
    fields.insert("value_bytes".to_owned(), json!(entry.value_bytes));
    fields.insert("type".to_owned(), json!(value_hint(&entry.value)));
    Value::Object(fields)
}
