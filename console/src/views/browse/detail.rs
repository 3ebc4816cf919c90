//! The opened key: its value or a diff, and its history.
//!
//! A key's history lacks what a gap in the log or a restore has changed. Its times are those at
//! which the agent received the changes, so they are late after an outage.

use askama::Template;
use holdfast_kube::layout::{CLAIMS, VOLUMES};
use holdfast_kube::print::title;
use holdfast_restore::browse::{KeyHistory, Keys};
use holdfast_restore::objects::edits;
use holdfast_restore::point::Points;
use holdfast_restore::revert;
use holdfast_restore::text::{self, printable};

use crate::cluster::Request;
use crate::mask::{History, HistoryPage, Mask, Masked};
use crate::point::Point;
use crate::query::Query;

#[derive(Template)]
#[template(path = "browse/detail.html")]
pub(super) struct Detail {
    query: Query,
    title: String,
    is_object: bool,
    /// Which version or difference is shown.
    caption: String,
    value: Option<Masked>,
    /// The other ways to look at it.
    others: Vec<(&'static str, Query)>,
    /// The command that returns to the version that is shown.
    revert: Option<String>,
    /// Whether it is an object whose last change has deleted it.
    is_deleted: bool,
    history: History,
    /// The history of the cluster's newest state.
    lineage: Vec<u8>,
    /// What the history may lack.
    gaps: Vec<String>,
}

impl Detail {
    pub(super) async fn read(
        request: &Request<'_>,
        key: &[u8],
        from: Option<&Point>,
        at: &Point,
    ) -> anyhow::Result<Detail> {
        let (chain, query, reader) = (request.chain(), request.query, &request.reader());
        let (sensitive, points) = futures::join!(request.sensitive_prefixes(), Points::find(chain));
        let (allowed, restorable) = (&request.console.settings.shown_prefixes, points?.restorable);
        let mask = Mask { reader, allowed, sensitive: &sensitive? };
        let mut changes =
            KeyHistory::new(chain, &restorable, Keys::Exact(key.into())).with_values();
        let page = HistoryPage {
            first: query.text("older"),
            opened: query.text("change"),
            with_status: query.bytes("status").is_some(),
        };
        let read = mask.history(&mut changes, &page).await;
        let mut gaps = Vec::from_iter(changes.gap_note());
        // A broken snapshot of long ago must not hide the value.
        let error = read.as_ref().err().map(ToString::to_string);
        let obstacles = changes.obstacles().iter().chain(&error);
        gaps.extend(obstacles.map(|reason| format!("Changes may be missing: {reason}")));
        let mut history = read.unwrap_or_default();

        let (mut revert, moment) = (None, at.label());
        let states = (from.map(|from| &from.selected), &at.selected);
        let (caption, value) = match history.opened.take() {
            Some((revision, diff)) => (format!("The change of revision {revision}"), Some(diff)),
            None => match (mask.read(chain, key, states).await?, history.newest.take()) {
                (Some(diff), _) if from.is_some() => {
                    let earlier = from.map(Point::label).unwrap_or_default();
                    (format!("From {earlier} (-) to {moment} (+)"), Some(diff))
                }
                (Some(value), _) => {
                    revert = query.bytes("at").and_then(|_| revert_command(request, key, at));
                    (format!("At {moment}"), Some(value))
                }
                (None, Some((revision, last))) => {
                    let when = if revision > at.revision { "a later" } else { "an earlier" };
                    (
                        format!(
                            "It does not exist at {moment}. This is {when} version, of revision {revision}."
                        ),
                        Some(last),
                    )
                }
                (None, None) => (format!("It does not exist at {moment}."), None),
            },
        };
        let place = reader.layout.place(key);
        Ok(Detail {
            query: query.clone(),
            title: place.as_ref().map_or_else(|| printable(key).into_owned(), title),
            is_object: place.is_some(),
            caption,
            value,
            others: others(query, from)
                .into_iter()
                .chain(before_change(request, &history))
                .collect(),
            revert,
            is_deleted: place.is_some()
                && page.first.is_empty()
                && history.changes.first().is_some_and(|last| last.is_of_deletion),
            history,
            lineage: chain
                .catalogue()
                .latest()
                .map(|last| last.lineage_id.to_vec())
                .unwrap_or_default(),
            gaps,
        })
    }

    /// The link to this key with another value of a parameter of its history.
    fn with(&self, name: &str, value: &str) -> Query {
        self.query.clone().with("change", "").with(name, value)
    }
}

/// `None`: no command can name the key, read it from a file, or change such an object.
fn revert_command(request: &Request<'_>, key: &[u8], at: &Point) -> Option<String> {
    let (settings, flags) =
        (&request.console.settings, [at.flags(), request.opened.flags.clone()].concat());
    match settings.layout.place(key) {
        _ if key.contains(&0) => None,
        Some(place) if [CLAIMS, VOLUMES].contains(&&*place.folder) => None,
        Some(place) => Some(edits::command(&place, &[flags, settings.kube_flags.clone()].concat())),
        None => request.line.map(|_| revert::command_line(key, &flags)),
    }
}

/// The link to the state just before the opened change, which has the command.
fn before_change(request: &Request<'_>, history: &History) -> Option<(&'static str, Query)> {
    let change = history.changes.iter().find(|change| change.id == request.query.text("change"));
    let change = change.filter(|change| change.follows && change.is_update)?;
    let snapshot =
        request.chain().catalogue().entries().rfind(|own| own.lineage_id == change.lineage)?;
    let query = request.query.clone().with("change", "").with("from", "").with("changed", "");
    Some(("Undo…", query.with("at", format!("{}@{}", snapshot.number, change.revision - 1))))
}

fn others(query: &Query, from: Option<&Point>) -> Vec<(&'static str, Query)> {
    let both = query.clone().with("change", "");
    let one = both.clone().with("from", "").with("changed", "");
    let mut all = Vec::new();
    if let Some(from) = from {
        all.extend([("Difference", both), ("Whole, before", one.clone().with("at", from.word()))]);
    }
    if from.is_some() || query.bytes("change").is_some() {
        all.push((if from.is_some() { "Whole, after" } else { "Whole" }, one));
    }
    all.retain(|(_, other)| other != query);
    all
}
