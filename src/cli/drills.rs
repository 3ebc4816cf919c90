//! `holdfast drills`: lists the drills of a period, and the days without one.

use super::access::VaultArguments;
use super::contract::Output;
use super::document::Document;
use super::drill::write_page;
use super::kube::parse_since;
use super::table::Table;
use super::{now_ms, runtime};
use clap::Args;
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_restore::drill::{Audit, DayResult, DrillLog, Period, page_of_period};
use holdfast_restore::text;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `holdfast drills`.
#[derive(Args)]
pub(crate) struct DrillsArguments {
    /// The beginning of the period, such as 90d or 2026-12-01; the period is widened to whole days
    /// in UTC
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse_since)]
    since: i64,
    /// Its end; a date means the start of that day [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    until: Option<i64>,
    /// Greatest allowed age of the restored data, such as 8d; a drill of older data passes only in
    /// part [default: from the agent's schedule at the time of each drill, or 25h]
    #[arg(long, value_name = "DURATION", value_parser = holdfast_policies::duration::parse)]
    max_age: Option<Duration>,
    /// Also write the period's report for auditors as one HTML page
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    vault: VaultArguments,
}

pub(crate) fn run(arguments: &DrillsArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let period = Period::covering(arguments.since, arguments.until.unwrap_or(i64::MAX), now_ms())?;
    let audit = runtime()?.block_on(async {
        let vault = arguments.vault.resolve(outcome)?.open(outcome).await?;
        let log = DrillLog::read(&vault, DrillLog::default()).await?;
        anyhow::Ok(log.audit(period, arguments.max_age))
    })?;
    if let Some(file) = &arguments.report {
        write_page(file, &page_of_period(&audit))?;
    }
    if arguments.output == Output::Table {
        print(&audit);
    }
    audit.notes.iter().for_each(|note| outcome.add(Kind::NotCovered, note));
    Ok(Document::object(serde_json::to_value(&audit)?))
}

fn print(audit: &Audit) {
    outln!("Drills of {}, {} (UTC)", audit.name(), audit.period);
    crate::cli::output::Stream::for_people().line(&table(audit).to_string());
    outln!("Drills: {}", audit.drills_summary());
    outln!("Days: {}", audit.days_summary());
    audit.recovery_summary().iter().for_each(|times| outln!("Recovery time: {times}"));
    audit.age_summary().iter().for_each(|ages| outln!("Age of data: {ages}"));
}

/// The drills and the gaps between them, oldest first.
fn table(audit: &Audit) -> Table {
    let mut rows = Vec::new();
    for gap in audit.gaps() {
        let (result, details) = match (gap.result, text::count(gap.days, "day")) {
            (DayResult::Unknown, days) => ("unknown", format!("{days}; see the note")),
            (result, days) => ("none", format!("{days} {}", result.words())),
        };
        let cells = [&gap.period.to_string(), result, "", "", "", &details].map(str::to_owned);
        rows.push((*gap.period.dates().start(), cells));
    }
    for drill in &audit.drills {
        let result = match drill.result.into() {
            DayResult::Failed => "FAILED",
            result => result.words(),
        };
        let took = drill.recovery_ms.map(text::seconds).unwrap_or_default();
        let (ended, host) = (text::time(drill.finished_ms), drill.host.clone());
        let age = drill.age.map(|age| age.to_string()).unwrap_or_default();
        rows.push((drill.date(), [ended, result.to_owned(), age, took, host, drill.details()]));
    }
    rows.sort_by_key(|(date, _)| *date);
    let mut table = Table::new(&["when", "result", "data age", "recovery", "machine", "details"])
        .with_numeric(&["data age", "recovery"])
        .with_optional(&["machine"]);
    rows.into_iter().for_each(|(_, cells)| table.add_row(cells));
    table
}
