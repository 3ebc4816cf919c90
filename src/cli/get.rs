//! `holdfast get`: prints a key's value from a snapshot, without a restore.

use super::browse::{etcdctl_json, printable, put, revision};
use super::document::Document;
use super::input::InputArguments;
use super::output;
use super::point::PointArguments;
use super::progress::Progress;
use super::runtime;
use clap::{Args, ValueEnum};
use holdfast_policies::outcome::{Failure, Outcome};
use holdfast_restore::browse::{KeyEntry, Listing, Values, get, list};
use holdfast_restore::point;
use serde_json::json;
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;

/// Arguments of `holdfast get`.
#[derive(Args)]
pub(crate) struct GetArguments {
    /// The key, or with --prefix the beginning of the keys
    key: OsString,
    #[command(flatten)]
    backup: InputArguments,
    #[command(flatten)]
    which: PointArguments,
    /// Print all keys that begin with KEY; reads the whole snapshot
    #[arg(long)]
    prefix: bool,
    /// Output format. value: the unchanged bytes, the default for one key; simple: the key and the
    /// value on a line each, the default with --prefix; json: as `etcdctl get -w json` prints it
    #[arg(short, long, visible_short_alias = 'w', visible_alias = "write-out", value_enum)]
    output: Option<OutputFormat>,
    /// The same as --output value
    #[arg(long, hide = true, conflicts_with = "output")]
    print_value_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    Value,
    Simple,
    Json,
}

pub(crate) fn run(arguments: &GetArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let key = arguments.key.clone().into_vec();
    let default = if arguments.prefix { OutputFormat::Simple } else { OutputFormat::Value };
    let format = arguments.output.unwrap_or(default);
    let format = if arguments.print_value_only { OutputFormat::Value } else { format };
    runtime()?.block_on(async {
        let mut vault = arguments.backup.open_for(&arguments.which, outcome).await?.vault;
        let selected = arguments.which.read(&vault, outcome).await?;
        let revision = revision(&vault, &selected);
        let count = if arguments.prefix {
            let reader = point::open(&mut vault, &selected).await?;
            let values = Values::Whole;
            let listing = Listing { prefix: key.clone(), up_to: selected.trim_to, values };
            let total = reader.fetch_bytes();
            let mut progress = Some(Progress::reading("Reading", vault.store(), total));
            let mut printer = Printer::new(format, revision, true);
            let printed = list(&reader, listing, move |entry| match entry {
                Some(entry) => {
                    drop(progress.take());
                    printer.entry(&entry)
                }
                None => printer.end(),
            });
            printed.await?
        } else {
            let progress = Progress::reading("Reading", vault.store(), 0);
            let mut chain = vault.into_chain();
            let found = get(&mut chain, &selected, &key).await?;
            drop(progress);
            let mut printer = Printer::new(format, revision, false);
            found.iter().try_for_each(|entry| printer.entry(entry))?;
            printer.end()?;
            u64::from(found.is_some())
        };
        if count > 0 {
            return Ok(Document::none());
        }
        let what = if arguments.prefix { "no key begins with" } else { "no such key:" };
        let (number, key) = (selected.number, printable(&key));
        let message = format!("{what} {key} in snapshot {number} (revision {revision})");
        let document = Document::object(json!({"header": {"revision": revision}}));
        Ok(document.failed_with(Some(Failure::NotFound.because(message))))
    })
}

struct Printer {
    out: std::io::BufWriter<output::Data>,
    format: OutputFormat,
    revision: i64,
    count: u64,
    /// Whether a newline follows each value: for several values, and on a terminal.
    newline: bool,
}

impl Printer {
    fn new(format: OutputFormat, revision: i64, several: bool) -> Printer {
        let newline = several || format == OutputFormat::Simple || std::io::stdout().is_terminal();
        Printer { out: output::data(), format, revision, count: 0, newline }
    }

    fn entry(&mut self, entry: &KeyEntry) -> std::io::Result<()> {
        let first = self.count == 0;
        self.count += 1;
        match self.format {
            OutputFormat::Json => {
                let (revision, item) = (self.revision, etcdctl_json(entry));
                if first {
                    write!(self.out, "{{\"header\":{},\"kvs\":[", json!({"revision": revision}))?;
                }
                let comma = if first { "" } else { "," };
                write!(self.out, "{comma}{item}")
            }
            OutputFormat::Simple => {
                put(&mut self.out, &entry.key, b'\n')?;
                put(&mut self.out, &entry.value, b'\n')
            }
            OutputFormat::Value if self.newline => put(&mut self.out, &entry.value, b'\n'),
            OutputFormat::Value => self.out.write_all(&entry.value),
        }
    }

    fn end(&mut self) -> std::io::Result<()> {
        if self.format == OutputFormat::Json && self.count > 0 {
            writeln!(self.out, "],\"count\":{}}}", self.count)?;
        }
        self.out.flush()
    }
}
