//! `holdfast fleet`: one line for each cluster.

pub(super) mod sources;

use super::contract::Output;
use super::document::Document;
use super::output::Stream;
use super::status::problems_as_json;
use super::table::Table;
use super::{now_ms, runtime};
use clap::Args;
use holdfast_fleet::{Fleet, Line, State, headline};
use holdfast_policies::health;
use holdfast_policies::outcome::{Caveat, Kind, Outcome};
use holdfast_restore::drill::DrillResult;
use holdfast_restore::readiness::verdict_name;
use holdfast_restore::text;
use serde_json::{Value, json};
use sources::FleetSources;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Duration;

/// After this time without an answer, the lines that are ready are printed.
const PAUSE: Duration = Duration::from_secs(3);

/// Arguments of `holdfast fleet`.
#[derive(Args)]
#[command(
    after_help = "Exit code 0: every cluster was read, and none needs attention. 1: otherwise."
)]
pub(crate) struct FleetArguments {
    #[command(flatten)]
    sources: FleetSources,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(crate) fn run(arguments: &FleetArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let runtime = runtime()?;
    let result = runtime.block_on(async {
        let fleet = arguments.sources.start(None, outcome)?;
        match arguments.output {
            Output::Table => print_as_read(&fleet).await,
            Output::Json => while !fleet.wait(PAUSE).await {},
        }
        let lines = fleet.lines(now_ms());
        if arguments.output == Output::Table {
            outln!("{}.", headline(&lines));
        }
        for line in lines.iter().filter(|line| !line.state.is_ok()) {
            let text = format!("{}: {}", line.name, line.cause());
            outcome.extend_shown([Caveat::new(Kind::CheckFailed, text)]);
        }
        Ok(Document::object(json!({"clusters": Vec::from_iter(lines.iter().map(as_json))})))
    });
    // A thread may still wait for a file server.
    runtime.shutdown_background();
    result
}

/// Prints one table. The lines of a slow store follow in another.
async fn print_as_read(fleet: &Fleet) {
    let mut printed = BTreeSet::new();
    loop {
        let (is_complete, now) = (fleet.wait(PAUSE).await, now_ms());
        let (waiting, mut ready): (Vec<_>, Vec<_>) =
            fleet.lines(now).into_iter().partition(|line| line.state == State::Reading);
        ready.retain(|line| printed.insert((line.cluster, cells(line, 0))));
        if !ready.is_empty() {
            print_table(&ready, now);
            match &waiting[..] {
                [] => {}
                [only] => errln!("Still reading {}.", only.address),
                [first, rest @ ..] => {
                    errln!("Still reading {} and {} more.", first.address, rest.len());
                }
            }
        }
        if is_complete {
            return;
        }
    }
}

/// A terminal has no room for whole causes in the table, so they follow it.
fn print_table(lines: &[Line], now_ms: i64) {
    let header = ["Cluster", "Verdict", "At risk", "Last drill", "Copies", "Cause", "Vault"];
    let (mut table, mut causes) = (Table::new(&header).with_optional(&["Vault"]), Vec::new());
    for line in lines {
        let mut row = cells(line, now_ms);
        let [name, .., cause, _] = &mut row;
        if std::io::stdout().is_terminal() && !cause.is_empty() {
            causes.push(format!("- {name}: {cause}").replace(char::is_control, " "));
            let title = if line.state == State::Unreadable { "Not read" } else { line.title() };
            let needs_care = line.state == State::Protected;
            (if needs_care { "etcd needs care" } else { title }).clone_into(cause);
        }
        table.add_row(row);
    }
    Stream::for_people().line(&table.to_string());
    causes.iter().for_each(|cause| outln!("{cause}"));
}

fn cells(line: &Line, now_ms: i64) -> [String; 7] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let copies = format!("{} of {}", line.current_copies(), line.copies.len());
    let prefix = if line.state == State::NotRecoverable { "NOT RECOVERABLE: " } else { "" };
    [
        line.name.clone(),
        verdict_name(line.verdict.outcome()).to_owned(),
        or_dash(line.at_risk_ms.map(text::span)),
        or_dash(line.last_drill(now_ms)),
        or_dash(line.cluster.map(|_| copies)),
        format!("{prefix}{}", line.cause()),
        line.address.clone(),
    ]
}

fn as_json(line: &Line) -> Value {
    let was_read = line.findings.is_some();
    json!({
        "name": line.name,
        "cluster": line.cluster.map(|id| id.to_string()),
        "address": line.address,
        "verdict": verdict_name(line.verdict.outcome()),
        "ok": line.state.is_ok(),
        "recoverable": was_read.then(|| line.verdict.recoverable != health::Outcome::Failed),
        "error": (!was_read).then_some(&line.error),
        "problems": problems_as_json(&line.verdict),
        "care": line.care().as_ref().map(super::care::as_json),
        "notes": line.notes,
        "checked_ms": line.checked_ms,
        "at_risk_seconds": line.at_risk_ms.map(|ms| ms / 1000),
        "last_drill": line.last_drill_result().map(|(finished_ms, result)| json!({
            "finished_ms": finished_ms,
            "result": result,
            "passed": result != DrillResult::Failed,
        })),
        "copies": Vec::from_iter(line.copies.iter().map(|copy| json!({
            "address": copy.location.address(),
            "replica": copy.is_replica,
            "current": copy.is_current,
            "revision": copy.point.map(|point| point.revision),
            "recovery_point_ms": copy.point.map(|point| point.time_ms),
            "error": copy.error,
        }))),
    })
}
