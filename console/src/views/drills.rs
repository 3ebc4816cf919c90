//! The drills of a month, and the report of any period, as `holdfast drills` gives them.
//!
//! `?month=2026-12` chooses the month, and `?first=2026-10-01&last=2026-12-31` is the report.

mod calendar;

use std::sync::{Arc, Mutex, Weak};

use anyhow::Context;
use askama::Template;
use holdfast_fleet::OpenVault;
use holdfast_policies::duration;
use holdfast_restore::drill::{
    Audit, DataAge, DayResult, DrillLog, DrillResult, PastDrill, Period, page_of_period,
    recovery_plot, utc_date,
};
use holdfast_restore::text;
use jiff::ToSpan;
use jiff::civil::Date;

use crate::cluster::Request;
use crate::page::Page;
use crate::{Backups, lock};
use calendar::Calendar;

/// The plot also has so many months before the one that is shown.
const EARLIER_MONTHS: i32 = 2;
/// The plot for wide and for narrow screens, since its labels cannot wrap.
const PLOT_WIDTHS: [u16; 2] = [720, 404];

/// The reports of the last page. Other months use them for as long as their vault stays open.
#[derive(Default)]
pub(crate) struct Cache(Mutex<(Weak<OpenVault>, DrillLog)>);

#[derive(Template)]
#[template(path = "drills.html")]
struct Drills {
    month: Audit,
    calendar: Calendar,
    plotted: Audit,
    plots: [String; 2],
    rows: Vec<Row>,
    today: Date,
    hides_failures: bool,
    command: String,
    /// What is wrong with the month or the period that was asked for.
    error: Option<String>,
}

struct Row {
    drill: PastDrill,
    result: DayResult,
    class: &'static str,
    ended: String,
    took: Option<String>,
    age: Option<DataAge>,
    /// Whether the calendar's link for its day leads here.
    begins_day: bool,
}

pub(super) async fn show(request: &Request<'_>) -> anyhow::Result<Page> {
    let (query, today) = (request.query, utc_date(request.now_ms));
    let log = request.console.drills.read(&request.opened).await?;
    let max_age = match &request.console.backups {
        Backups::Fleet(fleet) => fleet.max_age(),
        Backups::File { .. } => None,
    };
    let audit = |first, last| {
        let audit = log.audit(Period::new(first, last, request.now_ms)?, max_age);
        anyhow::Ok(if request.shows_names() { audit } else { audit.without_names() })
    };
    let mut error = None;
    if query.bytes("first").or(query.bytes("last")).is_some() {
        let date =
            |name| query.text(name).parse().ok().context("give both days, such as 2026-12-31");
        match date("first").and_then(|first| audit(first, date("last")?)) {
            Ok(audit) => return Ok(download(&audit)),
            Err(cause) => error = Some(format!("No report was made: {cause}")),
        }
    }
    let asked = Some(query.text("month")).filter(|month| !month.is_empty()).map(|month| {
        let first: Date = format!("{month}-01").parse().ok().context("give one such as 2026-12")?;
        audit(first, first.last_of_month()).map(|_| first)
    });
    let asked = asked.transpose().unwrap_or_else(|cause| {
        error = Some(format!("That month cannot be shown: {cause}"));
        None
    });
    let first = match asked {
        Some(first) => first,
        // A month has nothing to show in the hours before its first drill.
        None if log.created() < today && audit(today, today)?.drills.is_empty() => {
            today.yesterday()?
        }
        None => today,
    }
    .first_of_month();
    let last = first.last_of_month();
    let month = audit(first, last)?;
    let plotted = audit(first.saturating_sub(EARLIER_MONTHS.months()), last)?;
    let [since, until] = [first, last.tomorrow()?].map(|day| format!("{day}T00:00:00Z"));
    let mut words = Vec::from(["drills", "--since", &since, "--until", &until].map(str::to_owned));
    words.extend(max_age.into_iter().flat_map(|age| ["--max-age".to_owned(), duration::text(age)]));
    let has_failure = month.drills.iter().any(|drill| drill.result == DrillResult::Failed);
    let page = Drills {
        calendar: Calendar::new(first, &month.days, &(log.created()..=today)),
        plots: PLOT_WIDTHS.map(|width| recovery_plot(&plotted.drills, width)),
        rows: rows(&month),
        hides_failures: has_failure && !request.shows_names(),
        command: request.command(&words),
        month,
        plotted,
        today,
        error,
    };
    if page.error.is_some() { Page::rejected(&page) } else { Page::of(&page) }
}

impl Cache {
    async fn read(&self, opened: &Arc<OpenVault>) -> anyhow::Result<DrillLog> {
        let (own, (vault, known)) = (Arc::downgrade(opened), lock(&self.0).clone());
        let known = if vault.ptr_eq(&own) { known } else { DrillLog::default() };
        let log = DrillLog::read(&opened.vault, known).await?;
        *lock(&self.0) = (own, log.clone());
        Ok(log)
    }
}

fn download(audit: &Audit) -> Page {
    let name = format!("drills {} {}", audit.name(), audit.period);
    let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-") + ".html";
    Page::Download { name, html: page_of_period(audit) }
}

/// The newest first.
fn rows(audit: &Audit) -> Vec<Row> {
    let drills = &audit.drills;
    let row = |(at, drill): (usize, &PastDrill)| Row {
        age: drill.age,
        drill: drill.clone(),
        result: drill.result.into(),
        class: match drill.result {
            DrillResult::Passed => "ok",
            DrillResult::Partial => "warn",
            DrillResult::Failed => "bad",
        },
        ended: text::time(drill.finished_ms),
        took: drill.recovery_ms.map(text::seconds),
        begins_day: drills.get(at + 1).is_none_or(|later| later.date() != drill.date()),
    };
    drills.iter().enumerate().rev().map(row).collect()
}
