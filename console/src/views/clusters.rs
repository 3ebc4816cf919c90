//! All clusters, as `holdfast fleet` lists them. The page waits for no store.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use holdfast_fleet::{Fleet, Line, State, headline};
use holdfast_restore::drill::DrillResult;
use holdfast_restore::text;

use crate::overview::{self, Overview};
use crate::page::{Badge, Page, care_texts};
use crate::query::Query;
use crate::{Console, Level};

/// The longest time between two requests of the browser.
const RELOAD: Duration = Duration::from_secs(10);
/// From this number of lines on, the page has a search field.
const MANY: usize = 12;

#[derive(Template)]
#[template(path = "clusters.html")]
struct Clusters<'a> {
    base: &'a str,
    shows_names: bool,
    headline: String,
    addresses: String,
    search: Option<&'a str>,
    rows: Vec<Row<'a>>,
    reload_seconds: u64,
}

struct Row<'a> {
    line: &'a Line,
    badge: Badge,
    overview: Overview,
    cause: String,
    at_risk: Option<String>,
    is_late: bool,
    last_drill: Option<String>,
    drill_class: &'static str,
    checked: Option<String>,
}

pub(crate) fn show(
    console: &Arc<Console>,
    fleet: &Arc<Fleet>,
    query: &Query,
    now_ms: i64,
) -> anyhow::Result<Page> {
    let (lines, search) = (fleet.lines(now_ms), query.text("q"));
    // The page adds `again` when it reloads itself.
    let (settings, was_opened) = (&console.settings, query.bytes("again").is_none());
    let wanted = search.trim().to_lowercase();
    let matching = lines.iter().filter(|line| {
        [&line.name, &line.address].iter().any(|text| text.to_lowercase().contains(&wanted))
    });
    let rows = matching.map(|line| Row {
        line,
        badge: Badge::of(line),
        overview: overview::of((console, fleet), line, was_opened),
        cause: match (settings.level, line.care()) {
            (Level::Browse, _) => line.cause(),
            (level, Some(care)) => care_texts(&care, level).into_iter().next().unwrap_or_default(),
            (_, None) => line.error.clone(),
        },
        at_risk: line.at_risk_ms.map(text::span),
        is_late: line.copies.first().is_some_and(|newest| !newest.is_current),
        last_drill: line.last_drill(now_ms),
        drill_class: match line.last_drill_result() {
            Some((_, DrillResult::Failed)) => "red",
            Some((_, DrillResult::Partial)) => "amber",
            _ => "plain",
        },
        checked: line.checked_ms.map(|checked_ms| text::span(now_ms - checked_ms)),
    });
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| row.overview.disks.count == 0);
    let is_reading = lines.iter().any(|line| line.state == State::Reading)
        || rows.iter().any(|row| row.overview.is_pending());
    let disks = match rows.iter().map(|row| row.overview.disks.count).sum() {
        0 => String::new(),
        count => format!("{} at risk. ", text::count(count, "disk")),
    };
    Page::of(&Clusters {
        base: &console.base,
        shows_names: settings.level == Level::Browse,
        headline: disks + &headline(&lines),
        addresses: fleet.addresses().join(", "),
        search: (lines.len() >= MANY || !search.is_empty()).then_some(search),
        rows,
        reload_seconds: if is_reading { 1 } else { settings.refresh.min(RELOAD).as_secs() },
    })
}
