//! What each copy can restore, and the commands for a chosen moment.

mod axis;
mod lane;

use std::time::Duration;

use askama::Template;
use futures::future::join_all;
use holdfast_kube::layout::{NAMESPACES, Place};
use holdfast_restore::objects::state;
use holdfast_restore::text;

use super::deletions;
use crate::cluster::Request;
use crate::page::{Link, Page};
use crate::point::{Clock, Field, Point};
use crate::query::Query;
use axis::{Axis, DAY_MS, HOUR_MS};
use lane::{Event, Lane};

/// The values of the parameter `range`, with their names and lengths.
const RANGES: [(&str, &str, i64); 4] = [
    ("1h", "1 hour", HOUR_MS),
    ("24h", "24 hours", DAY_MS),
    ("30d", "30 days", 30 * DAY_MS),
    ("all", "All", 0),
];
const MAX_EVENTS: usize = 50;
/// The deletions that are also listed in words.
const MAX_LISTED: usize = 3;
/// The deletions delay the page no longer than this.
const DELETIONS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Template)]
#[template(path = "timeline.html")]
struct Timeline<'a> {
    query: &'a Query,
    shows_names: bool,
    causes: Vec<String>,
    ranges: Vec<Link>,
    axis: Axis,
    lanes: Vec<Lane>,
    cursors: Vec<(&'static str, i64)>,
    /// Newest first, or why they are not known.
    deleted: Result<Vec<Deleted>, String>,
    /// Set if the backup has grown since they were read.
    newer: Option<Query>,
    field: Field,
    events: Vec<Event>,
    older_events: usize,
    choice: Result<Choice, String>,
    /// The link to the first snapshot after the chosen time, if the log does not cover that time.
    next_snapshot: Option<Link>,
}

struct Choice {
    point: Point,
    summary: String,
    warnings: Vec<String>,
    /// Each with its purpose. The first fits the cluster.
    commands: [(&'static str, String); 3],
}

/// A deletion on the axis.
struct Deleted {
    time_ms: i64,
    summary: String,
    is_at_risk: bool,
    href: String,
}

impl Timeline<'_> {
    /// The deletions that there is room for, each with its position. Disks at risk come first.
    fn marks(&self) -> Vec<(String, &Deleted)> {
        let mut shown = Vec::from_iter(self.deleted.iter().flatten());
        shown.sort_by_key(|one| (self.axis.slice_of(one.time_ms), !one.is_at_risk));
        shown.dedup_by_key(|one| self.axis.slice_of(one.time_ms));
        shown.sort_by_key(|one| one.is_at_risk);
        shown.into_iter().filter_map(|one| Some((self.axis.x(&one.time_ms)?, one))).collect()
    }

    /// Those with a disk at risk, and then the newest.
    fn listed(&self) -> Vec<&Deleted> {
        let mut all = Vec::from_iter(self.deleted.iter().flatten());
        all.sort_by_key(|one| !one.is_at_risk);
        all.into_iter().take(MAX_LISTED).collect()
    }

    /// The query that chooses another moment.
    fn choosing(&self, word: &str) -> Query {
        self.query.clone().with("at", word)
    }
}

pub(super) async fn show(request: &Request<'_>) -> anyhow::Result<Page> {
    let (query, now_ms, catalogue) = (request.query, request.now_ms, request.chain().catalogue());
    let copies = request.line.iter().flat_map(|line| line.copies.iter());
    let compared = async {
        query.bytes("from")?;
        request.point(query.text("from")).await.ok()?.time_ms
    };
    let (lanes, choice, compared_ms) = futures::join!(
        join_all(copies.map(|copy| Lane::read(request, copy))),
        Choice::of(request),
        compared
    );
    let typed_ms = |name| typed_time(query.text(name), &request.clock());
    let chosen_ms = typed_ms("at").or(choice.as_ref().ok().and_then(|choice| choice.point.time_ms));
    let first_ms = catalogue.entries().map(|entry| entry.moment_ms()).min().unwrap_or(now_ms);
    let fits_a_day = first_ms < now_ms - DAY_MS && chosen_ms > Some(now_ms - DAY_MS);
    let range = RANGES.iter().find(|(word, ..)| *word == query.text("range"));
    let range = range.unwrap_or(&RANGES[if fits_a_day { 1 } else { 3 }]);
    let axis = match range.2 {
        0 => Axis::since(first_ms, now_ms),
        length_ms => Axis::around(chosen_ms.unwrap_or(now_ms), length_ms, now_ms),
    };
    let own = lanes.iter().find(|lane| lane.is_chosen);
    let mut events = own.map(|lane| lane.events.clone()).unwrap_or_default();
    let uncovered_ms =
        typed_ms("at").filter(|time_ms| own.is_some_and(|lane| !lane.has_log_at(*time_ms)));
    let next = uncovered_ms.zip(own).and_then(|(time_ms, lane)| lane.snapshot_after(time_ms));
    let cursors = [("From", typed_ms("from").or(compared_ms)), ("To", chosen_ms)];
    let since = if axis.ends_at(now_ms) { range.0.to_owned() } else { axis.start() };
    let point = choice.as_ref().ok().map(|choice| &choice.point);
    let (deleted, newer) = match deleted(request, &since, &axis).await {
        Ok((deleted, newer)) => (Ok(deleted), newer),
        Err(reason) => (Err(reason), None),
    };
    Page::of(&Timeline {
        query,
        deleted,
        newer,
        field: Field::new(query, "at", point).labelled("Moment"),
        shows_names: request.shows_names(),
        causes: causes(request),
        ranges: Vec::from(RANGES.map(|(word, name, _)| Link {
            text: name.to_owned(),
            href: query.clone().with("range", word).to_string(),
            is_current: word == range.0,
        })),
        cursors: cursors.into_iter().filter_map(|(name, time_ms)| Some((name, time_ms?))).collect(),
        older_events: events.drain(MAX_EVENTS.min(events.len())..).count(),
        events,
        choice: choice.map_err(|error| text::causes(error.as_ref())),
        next_snapshot: next.map(|snapshot| Link {
            text: format!("snapshot {} of {}", snapshot.number, text::time(snapshot.taken_ms)),
            href: query.clone().with("at", snapshot.number.to_string()).to_string(),
            is_current: false,
        }),
        axis,
        lanes,
    })
}

/// The deletions in the time of the axis, and older ones that endanger a disk.
async fn deleted(
    request: &Request<'_>,
    since: &str,
    axis: &Axis,
) -> Result<(Vec<Deleted>, Option<Query>), String> {
    if !request.shows_names() || request.line.is_none() {
        return Ok((Vec::new(), None));
    }
    let read =
        tokio::time::timeout(DELETIONS_TIMEOUT, Box::pin(deletions::since(request, since))).await;
    let (kept, newer) = read
        .map_err(|_| "they take long to read")?
        .map_err(|error| text::causes(error.as_ref()))?;
    let all = kept.linked(since).map(|(entry, href)| Deleted {
        time_ms: entry.began.time_ms.unwrap_or(entry.began.served.until_ms).min(request.now_ms),
        summary: entry.summary.clone(),
        is_at_risk: !entry.volumes.is_empty(),
        href,
    });
    Ok((all.filter(|one| one.is_at_risk || axis.x(&one.time_ms).is_some()).collect(), newer))
}

/// `None`: the word names a state in another way.
fn typed_time(word: &str, clock: &Clock) -> Option<i64> {
    let is_numbered = word.contains('@') || word.trim().parse::<u64>().is_ok();
    clock.past_time(word).ok().filter(|_| !is_numbered)
}

fn causes(request: &Request<'_>) -> Vec<String> {
    let Some(line) = request.line else { return Vec::new() };
    let mut causes = Vec::from_iter(line.verdict.failures().map(ToString::to_string));
    causes.extend_from_slice(&line.notes);
    if !request.shows_names() && !causes.is_empty() {
        let advice =
            "For details, run `holdfast fleet -o json` with the addresses of this console.";
        causes = vec![advice.to_owned()];
    }
    causes.extend((!line.error.is_empty()).then(|| format!("{}: {}", line.address, line.error)));
    causes
}

impl Choice {
    async fn of(request: &Request<'_>) -> anyhow::Result<Choice> {
        let (chain, now_ms) = (request.chain(), request.now_ms);
        let point = request.point(request.query.text("at")).await?;
        let command = |words: &[&str], last: &str| {
            let words = words.iter().map(|word| (*word).to_owned()).chain(point.flags());
            format!("{}{last}", request.command(&Vec::from_iter(words)))
        };
        let file = format!("revision-{}.db", point.revision);
        let member = " --name copy --peer-url http://localhost:2380 --data-dir copy.etcd --dry-run";
        let is_newest = point.is_now;
        let mut commands = [
            // A moment would make `recover` discard what the node has beyond the backup.
            match is_newest && request.line.is_some() {
                true => (
                    "On a control-plane node, this shows the plan of its recovery. It keeps the \
                     node's own data if that is sound and newer.",
                    request.command(&["recover".to_owned()]) + " --dry-run",
                ),
                false => (
                    "On a control-plane node, this shows the plan of a recovery to this moment.",
                    command(&["recover"], " --dry-run"),
                ),
            },
            (
                "For an etcd without Kubernetes, this shows the plan of a restore. Put in your member's settings.",
                command(&["restore"], member),
            ),
            (
                "This writes a snapshot file for etcdutl.",
                command(&["vault", "export", "--to", &file], ""),
            ),
        ];
        let namespace = Place::new(NAMESPACES, "", "kube-system");
        // A state that cannot be read must not hide the commands.
        if let Ok(None) = state::find(chain, &point.selected, &request.reader(), &namespace).await {
            commands.swap(0, 1);
        }
        let mut warnings = point.warnings.clone();
        if point.selected.is_from_earlier_history(chain) {
            warnings.push("this state is from an earlier timeline of the cluster".to_owned());
        }
        let copies = request.line.iter().flat_map(|line| &line.copies);
        for copy in copies.filter(|_| is_newest) {
            let newer = copy.point.filter(|own| own.revision > point.revision);
            let address = copy.location.address();
            warnings
                .extend(newer.map(|own| format!("{address} reaches revision {}", own.revision)));
        }
        let summary = point.time_ms.map(|time_ms| {
            format!("{} ago, at revision {}.", text::span(now_ms - time_ms), point.revision)
        });
        Ok(Choice { summary: summary.unwrap_or_default(), warnings, commands, point })
    }
}
