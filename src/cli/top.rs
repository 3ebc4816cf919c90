//! `holdfast top`: what fills etcd, and what is written most.

use super::contract::Output;
use super::document::Document;
use super::input::InputArguments;
use super::output::Stream;
use super::point::PointArguments;
use super::progress::Progress;
use super::table::Table;
use super::{now_ms, runtime};
use clap::{Args, ValueEnum};
use holdfast_kube::layout::Layout;
use holdfast_policies::duration;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use holdfast_restore::usage::{Row, Tally, Usage};
use std::cmp::Reverse;
use std::time::Duration;

/// Arguments of `holdfast top`.
#[derive(Args)]
pub(crate) struct TopArguments {
    /// Count the writes in this time before the end of the backup. A file has no times, so all of
    /// its history counts
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration::parse)]
    since: Duration,
    /// The order of resources, prefixes and namespaces
    #[arg(long, value_enum, default_value_t = Order::Size)]
    sort: Order,
    /// The rows of each table
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: usize,
    /// Group keys that are no Kubernetes objects by so many of their folders
    #[arg(long, value_name = "N", default_value_t = 2)]
    depth: usize,
    /// The API server's --etcd-prefix [default: /registry, and those of OpenShift]
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    backup: InputArguments,
}

#[derive(Clone, Copy, ValueEnum)]
enum Order {
    Keys,
    Size,
    Writes,
    Written,
}

pub(crate) fn run(arguments: &TopArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let mut usage = runtime()?.block_on(async {
        let vault = arguments.backup.open_for(&PointArguments::default(), outcome).await?.vault;
        let _progress = Progress::reading("Reading", vault.store(), 0);
        let points = Points::find(vault.chain()).await?;
        let layout = arguments.etcd_prefix.as_deref().map(Layout::with_prefix).unwrap_or_default();
        let (tally, window_ms) =
            (Tally::new(layout, arguments.depth), duration::millis(arguments.since));
        let newest = points.newest().await?;
        anyhow::Ok(
            outcome.take(Usage::read(vault.chain(), &points, newest, window_ms, tally).await?),
        )
    })?;
    for rows in [&mut usage.resources, &mut usage.namespaces] {
        rows.sort_by_key(|row| match arguments.sort {
            Order::Keys => Reverse(row.keys),
            Order::Size => Reverse(row.bytes),
            Order::Writes => Reverse(row.writes),
            Order::Written => Reverse(row.written_bytes),
        });
    }
    usage.truncate(arguments.limit);
    if arguments.output == Output::Table {
        print(&usage);
    }
    Ok(Document::object(serde_json::to_value(&usage)?))
}

fn print(usage: &Usage) {
    let since = usage.since_ms.map_or("the last compaction".to_owned(), |ms| text::time(ms.max(0)));
    let age = text::span(now_ms() - usage.time_ms);
    outln!("Revision {}, {age} ago. Writes count since {since}.", usage.revision);
    for [name, size, remedy] in usage.parts() {
        outln!("{name:10}  {size:>10}  {remedy}");
    }
    print_table("Resource or prefix", &usage.resources);
    print_table("Resource and namespace", &usage.namespaces);
    print_table("Busiest key", &usage.busiest_keys);
}

fn print_table(title: &str, rows: &[Row]) {
    const FIGURES: [&str; 4] = ["Keys", "Size", "Writes", "Written"];
    let mut table = Table::new(&[&[title], &FIGURES[..]].concat()).with_numeric(&FIGURES);
    for row in rows {
        table.add_row([
            format!("{} {}", row.name, row.namespace).trim_end().to_owned(),
            row.keys.to_string(),
            text::bytes(row.bytes),
            row.writes.to_string(),
            text::bytes(row.written_bytes),
        ]);
    }
    if !rows.is_empty() {
        Stream::for_people().line(&table.to_string());
    }
}
