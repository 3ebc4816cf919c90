//! The view `space`: what `holdfast top` shows, and the database's size against its quota.
//!
//! The parameter `since` is a duration.

use askama::Template;
use holdfast_policies::duration;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use holdfast_restore::usage::{Row, Tally, Usage};
use holdfast_vault::care::Sample;

use crate::cluster::Request;
use crate::page::{Link, Page};

const WINDOWS: [(&str, &str); 3] = [("10 minutes", "10m"), ("1 hour", "1h"), ("24 hours", "24h")];
const ROWS: usize = 10;

#[derive(Template)]
#[template(path = "space.html")]
struct Space<'a> {
    usage: &'a Usage,
    summary: String,
    windows: Vec<Link>,
    tables: [(&'a str, &'a [Row]); 3],
    plot: Option<Plot>,
    command: String,
}

/// In a box of 1000 by 1000.
struct Plot {
    /// The class, the label and the points of each.
    lines: Vec<(&'static str, String, String)>,
    top: String,
    from: String,
    until: String,
}

type Figure = fn(&Sample) -> u64;

impl Plot {
    fn of(samples: &[Sample]) -> Option<Plot> {
        let (first, last) = samples.first().zip(samples.last())?;
        let top = samples.iter().map(|one| one.quota_bytes.max(one.file_bytes)).max()?.max(1);
        let span_ms = last.time_ms.abs_diff(first.time_ms).max(1);
        let figures: [(_, _, Figure); 3] = [
            ("red", "Quota", |sample| sample.quota_bytes),
            ("blue", "File", |sample| sample.file_bytes),
            ("green", "Least in use", |sample| sample.used_bytes),
        ];
        let known = figures.into_iter().filter(|(_, _, figure)| figure(last) > 0);
        let lines = known.map(|(class, name, figure)| {
            let x =
                |one: &Sample| one.time_ms.abs_diff(first.time_ms).saturating_mul(1000) / span_ms;
            let y = |one: &Sample| top.saturating_sub(figure(one)).saturating_mul(1000) / top;
            let points = samples.iter().map(|one| format!("{},{} ", x(one), y(one)));
            // A single sample gives a level line.
            let points = format!("{}1000,{}", String::from_iter(points), y(last));
            (class, format!("{name} {}", text::bytes(figure(last))), points)
        });
        let [from, until] = [first.time_ms, last.time_ms].map(text::time);
        Some(Plot { lines: lines.collect(), top: text::bytes(top), from, until })
    }
}

pub(super) async fn show(request: &Request<'_>) -> anyhow::Result<Page> {
    let (chain, query) = (request.chain(), request.query);
    let since = Some(query.text("since").trim()).filter(|word| !word.is_empty()).unwrap_or("1h");
    let (window_ms, points) =
        (duration::millis(duration::parse(since)?), Points::find(chain).await?);
    let tally = Tally::new(request.console.settings.layout.clone(), 2);
    let usage = Usage::read(chain, &points, points.newest().await?, window_ms, tally).await?;
    // The page shows the caveats among the notes of the usage.
    let mut usage = Outcome::new(false).take(usage);
    usage.truncate(ROWS);
    let windows =
        WINDOWS.into_iter().filter(|_| usage.since_ms.is_some()).map(|(text, word)| Link {
            text: text.to_owned(),
            href: query.clone().with("since", word).to_string(),
            is_current: word == since,
        });
    let age = text::span(request.now_ms - usage.time_ms);
    Page::of(&Space {
        usage: &usage,
        summary: format!("Revision {}, {age} ago", usage.revision),
        windows: windows.collect(),
        tables: [
            ("Resource or prefix", &usage.resources),
            ("Resource and namespace", &usage.namespaces),
            ("Busiest key", &usage.busiest_keys),
        ],
        plot: Plot::of(&usage.samples),
        command: request.command(&["top", "--since", since].map(str::to_owned)),
    })
}
