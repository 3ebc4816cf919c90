//! All clusters, as `holdfast fleet` lists them. The page reads no store.

use std::time::Duration;

use askama::Template;
use holdfast_fleet::{Fleet, Line, State, headline};
use holdfast_restore::drill::DrillResult;
use holdfast_restore::text;

use crate::page::{Badge, Page, care_texts};
use crate::query::Query;
use crate::{Level, Settings};

/// The longest time between two requests of the browser.
const RELOAD: Duration = Duration::from_secs(10);
/// From this number of lines on, the page has a search field.
const MANY: usize = 12;

#[derive(Template)]
#[template(path = "clusters.html")]
struct Clusters<'a> {
    headline: String,
    addresses: String,
    search: Option<&'a str>,
    rows: Vec<Row<'a>>,
    reload_seconds: u64,
}

struct Row<'a> {
    line: &'a Line,
    badge: Badge,
    cause: String,
    at_risk: Option<String>,
    is_late: bool,
    last_drill: Option<String>,
    drill_class: &'static str,
    checked: Option<String>,
}

pub(crate) fn show(
    fleet: &Fleet,
    settings: &Settings,
    query: &Query,
    now_ms: i64,
) -> anyhow::Result<Page> {
    let (lines, search) = (fleet.lines(now_ms), query.text("q"));
    let wanted = search.trim().to_lowercase();
    let matching = lines.iter().filter(|line| {
        [&line.name, &line.address].iter().any(|text| text.to_lowercase().contains(&wanted))
    });
    let rows = matching.map(|line| Row {
        line,
        badge: Badge::of(line),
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
    let is_reading = lines.iter().any(|line| line.state == State::Reading);
    Page::of(&Clusters {
        headline: headline(&lines),
        addresses: fleet.addresses().join(", "),
        search: (lines.len() >= MANY || !search.is_empty()).then_some(search),
        rows: rows.collect(),
        reload_seconds: if is_reading { 1 } else { settings.refresh.min(RELOAD).as_secs() },
    })
}
