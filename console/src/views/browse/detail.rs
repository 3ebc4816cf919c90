//! The opened key: its value or a diff, its history, and the command that undoes a change.
//!
//! A key's history lacks what a gap in the log or a restore has changed. Its times are those at
//! which the agent received the changes, so they are late after an outage.

use askama::Template;
use holdfast_kube::print::title;
use holdfast_restore::browse::{KeyHistory, KeyRange, Keys};
use holdfast_restore::objects::history::StepKind;
use holdfast_restore::past::Past;
use holdfast_restore::point::Points;
use holdfast_restore::revert::Extent;
use holdfast_restore::text::{self, printable};

use super::commands::{Command, Event, State, printing};
use crate::cluster::Request;
use crate::mask::{Change, History, HistoryPage, Mask, Masked};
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
    undo: Option<Command>,
    /// The commands that print what `value` hides.
    printing: Vec<Command>,
    history: History,
    /// The history of the cluster's newest state.
    timeline: Vec<u8>,
    /// What the history may lack.
    gaps: Vec<String>,
}

/// What the page shows of the key.
struct Shown {
    caption: String,
    value: Option<Masked>,
    /// The states of the earlier and the later version.
    sides: [Option<State>; 2],
    /// What the page's command undoes.
    event: Option<Event>,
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
        let (allowed, points) = (&request.console.settings.shown_prefixes[..], points?);
        let mask = Mask::new((chain, &at.selected), (reader, allowed), sensitive?, key).await;
        let mut changes =
            KeyHistory::new(chain, &points.restorable, Keys::Exact(key.into())).with_values();
        let page = HistoryPage {
            first: query.text("older"),
            opened: query.text("change"),
            with_status: query.bytes("status").is_some(),
        };
        let read = mask.history((chain, &mut changes), &page).await;
        let mut gaps = Vec::from_iter(changes.gap_note());
        // A broken snapshot of long ago must not hide the value.
        let error = read.as_ref().err().map(ToString::to_string);
        let obstacles = changes.obstacles().iter().chain(&error);
        gaps.extend(obstacles.map(|reason| format!("Changes may be missing: {reason}")));
        let mut history = read.unwrap_or_default();

        let mut others = others(query, from);
        let shown = if let Some((opened, diff)) = history.opened.take() {
            let shown = Shown::of_change(request, &history.changes[opened..], diff);
            // Its command skips or refuses what was written since.
            let is_overtaken = opened > 0 || !page.first.is_empty();
            others.extend(shown.sides[0].filter(|_| is_overtaken).map(|before| {
                let one = query.clone().with("change", "").with("from", "").with("changed", "");
                ("Undo later changes too…", one.with("at", before.word()))
            }));
            shown
        } else {
            let states = (from.map(|from| &from.selected), &at.selected);
            let value = mask.read(chain, key, states).await?;
            let past = Past::new(chain, &points, None);
            Shown::of_states(request, &mut history, (&past, from, at), value)
        };
        let Shown { caption, value, sides, event } = shown;
        let place = reader.layout.place(key);
        let hidden = value.as_ref().filter(|value| value.hides()).map(|value| value.has_sides);
        let sides = [0, 1].map(|side| sides[side].filter(|_| hidden.is_some_and(|has| has[side])));
        Ok(Detail {
            query: query.clone(),
            title: place.as_ref().map_or_else(|| printable(key).into_owned(), title),
            is_object: place.is_some(),
            caption,
            value,
            others,
            undo: event.and_then(|event| match &place {
                Some(place) => event.of_object(request, place),
                None => event.of_keys(request, KeyRange { key: key.into(), is_prefix: false }),
            }),
            printing: printing(request, key, sides),
            history,
            timeline: chain
                .catalogue()
                .latest()
                .map(|last| last.timeline_id.to_vec())
                .unwrap_or_default(),
            gaps,
        })
    }

    fn has_lease(&self) -> bool {
        !self.is_object && self.history.changes.iter().any(|change| change.has_lease)
    }

    /// The link to this key with another value of a parameter of its history.
    fn with(&self, name: &str, value: &str) -> Query {
        self.query.clone().with("change", "").with(name, value)
    }
}

impl Shown {
    /// The first of `changes`, which are newest first.
    fn of_change(request: &Request<'_>, changes: &[Change], diff: Masked) -> Shown {
        let Change { revision, timeline, before, after, .. } = &changes[0];
        let state = |revision: Option<i64>| State::in_timeline(request, timeline, revision?);
        Shown {
            caption: format!("The change of revision {revision}"),
            value: Some(diff),
            sides: [state(*before), state(Some(*after))],
            event: event_of(request, changes, "this change"),
        }
    }

    /// The key in the states of the page.
    fn of_states(
        request: &Request<'_>,
        history: &mut History,
        (past, from, at): (&Past<'_>, Option<&Point>, &Point),
        value: Option<Masked>,
    ) -> Shown {
        let (moment, mut sides) = (at.label(), [from.map(State::of), Some(State::of(at))]);
        let last = history.changes.first().filter(|_| request.query.bytes("older").is_none());
        let is_gone = last.is_some_and(|last| last.is_of_deletion);
        let mut event = if from.is_none() && at.is_now {
            last.and(event_of(request, &history.changes, "its last change"))
        } else {
            let is_changed = match (from, last) {
                (Some(_), _) => value.as_ref().is_some_and(|diff| !diff.is_unchanged()),
                (None, Some(last)) if !at.selected.is_from_earlier_history(past.chain) => {
                    last.revision > at.revision && (value.is_some() || !is_gone)
                }
                (None, _) => value.is_some(),
            };
            let existed =
                value.as_ref().is_some_and(|it| it.has_sides[usize::from(from.is_none())]);
            let key = request.query.bytes("key").unwrap_or_default();
            let is_object = request.console.settings.layout.parts(key).is_some();
            Event::of_page(past, from, at).filter(|_| is_changed).map(|event| match existed {
                false => Event { extent: Extent::All, ..event },
                true if is_gone && is_object => {
                    let name = format!(
                        "its deletion, and all changes since {}",
                        from.unwrap_or(at).label()
                    );
                    Event { extent: Extent::Deleted, name, ..event }
                }
                true => event,
            })
        };
        let (caption, value) = match (value, from, history.newest.take()) {
            (Some(diff), Some(from), _) => {
                (format!("From {} (-) to {moment} (+)", from.label()), Some(diff))
            }
            (Some(value), None, _) => (format!("At {moment}"), Some(value)),
            (None, _, Some(last)) => {
                let is_later = last.revision > at.revision;
                sides[1] = State::in_timeline(request, &last.timeline, last.state);
                // No write shows its deletion.
                if let Some(before) = sides[1].filter(|_| !is_later && !is_gone) {
                    let name = "its deletion".to_owned();
                    event = Some(Event {
                        before,
                        through: Some(at.revision),
                        extent: Extent::Deleted,
                        name,
                    });
                }
                let caption = format!(
                    "It does not exist at {moment}. This is {} version, of revision {}.",
                    if is_later { "a later" } else { "an earlier" },
                    last.revision
                );
                (caption, Some(last.value))
            }
            (None, _, None) => (format!("It does not exist at {moment}."), None),
        };
        Shown { caption, value, sides, event }
    }
}

/// The first of `changes`, which are newest first. The deletion of an object can take several.
fn event_of(request: &Request<'_>, changes: &[Change], name: &str) -> Option<Event> {
    let last = changes.first().filter(|last| !last.has_lease)?;
    let ends = |change: &&Change| change.is_of_deletion && change.timeline == last.timeline;
    let first = changes.iter().take_while(ends).last().unwrap_or(last);
    Some(Event {
        before: State::in_timeline(request, &last.timeline, first.before?)?,
        through: Some(last.after),
        extent: match last.kind {
            _ if last.is_of_deletion => Extent::Deleted,
            StepKind::Create => Extent::All,
            _ => Extent::Changed,
        },
        name: format!("{name} (revision {})", last.revision),
    })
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
