//! The opened folder of plain keys: its history, and the command that undoes a change.
//!
//! A deployment writes many keys one after the other. So one change of a folder is a series of
//! writes without a pause, in which no key is written twice.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use holdfast_kube::deletions::{Mark, Pause};
use holdfast_restore::browse::{BrowseError, KeyChange, KeyHistory, KeyRange, Keys, is_kubernetes};
use holdfast_restore::point::Points;
use holdfast_restore::revert::Extent;
use holdfast_restore::text::{self, printable};
use holdfast_vault::log::Writes;

use super::commands::{Command, Event, State};
use super::keeping;
use crate::cluster::Request;
use crate::mask::change_id;
use crate::point::Point;
use crate::query::Query;

const MAX_CHANGES: usize = 30;
/// The most keys that a change names.
const MAX_NAMED: usize = 50;
/// A change takes no further revision once it has so many keys.
const MAX_KEYS: usize = 100_000;
/// The history delays the list of names no longer than this, unless the reader asks for more.
const TIMEOUT: Duration = Duration::from_secs(2);
/// What a write did to its key, and the class of that word.
const VERBS: [(&str, &str); 3] = [("changed", "amber"), ("added", "green"), ("deleted", "red")];
const ADDED: usize = 1;
const DELETED: usize = 2;

#[derive(Template)]
#[template(path = "browse/folder.html")]
pub(super) struct Folder {
    query: Query,
    title: String,
    /// Newest first.
    changes: Vec<Series>,
    /// The change whose keys are shown.
    opened: Option<usize>,
    undo: Option<Command>,
    /// The first change of the next page.
    older: Option<String>,
    /// Whether the time ran out before the page was full.
    is_cut: bool,
    /// What the history may lack.
    gaps: Vec<String>,
}

/// One change of a folder.
struct Series {
    /// That of its last write.
    id: String,
    lineage: Vec<u8>,
    first: Mark,
    last: Mark,
    /// The number of keys for each of the [`VERBS`].
    counts: [usize; 3],
    /// Its last writes: the key, the verb, and the id.
    named: Vec<(Vec<u8>, usize, String)>,
}

/// Makes changes of writes that come newest first.
#[derive(Default)]
struct Grouping {
    changes: Vec<Series>,
    /// Those of the oldest change so far.
    keys: HashSet<Vec<u8>>,
    /// The writes of the oldest revision so far, which are in no change yet.
    pending: Vec<KeyChange>,
}

impl Folder {
    /// `None`: it is no folder of plain keys.
    pub(super) async fn read(
        request: &Request<'_>,
        from: Option<&Point>,
        at: &Point,
    ) -> anyhow::Result<Option<Folder>> {
        let (chain, query, layout) =
            (request.chain(), request.query, &request.console.settings.layout);
        let holds_objects = |prefix: &[u8]| {
            is_kubernetes(prefix, &[])
                || layout.prefixes().iter().any(|own| prefix.starts_with(own.as_bytes()))
        };
        let Some(prefix) = query.bytes("prefix").filter(|prefix| !holds_objects(prefix)) else {
            return Ok(None);
        };
        let range = KeyRange { key: prefix.to_vec(), is_prefix: true };
        let (restorable, own) = (Points::find(chain).await?.restorable, range.clone());
        let filter = move |key: &[u8]| if own.contains(key) { Writes::All } else { Writes::None };
        let keys = Keys::Chosen(Arc::new(filter));
        let mut history = KeyHistory::new(chain, &restorable, keys).with_limit(MAX_KEYS);
        let is_asked =
            ["further", "older", "change"].iter().any(|name| query.bytes(name).is_some());
        let (mut grouping, limit) =
            (Grouping::default(), if is_asked { Duration::MAX } else { TIMEOUT });
        let read =
            tokio::time::timeout(limit, grouping.read(&mut history, query.text("older"))).await;
        let error =
            read.as_ref().ok().and_then(|read| read.as_ref().err()).map(ToString::to_string);
        let obstacles = history.obstacles().iter().chain(&error);
        let gaps = obstacles.map(|reason| format!("Changes may be missing: {reason}"));
        grouping.end_revision();
        let mut changes = grouping.changes;
        let older = changes.get(MAX_CHANGES).map(|next| next.id.clone());
        changes.truncate(MAX_CHANGES);

        let end = restorable.newest.as_ref().map_or(0, |span| span.end().revision);
        let has_moment = from.is_some() || query.bytes("at").is_some();
        let chosen = changes.iter().position(|change| change.id == query.text("change"));
        let of_page = Event::of_page(from, at, end).filter(|_| has_moment && chosen.is_none());
        let opened = chosen.or((of_page.is_none() && !changes.is_empty()).then_some(0));
        let event = of_page.or_else(|| changes[opened?].event(request));
        Ok(Some(Folder {
            query: query.clone(),
            title: printable(prefix).into_owned(),
            undo: event.and_then(|event| event.of_keys(request, range)),
            gaps: history.gap_note().into_iter().chain(gaps).collect(),
            is_cut: read.is_err(),
            changes,
            opened,
            older,
        }))
    }

    fn is_opened(&self, change: &Series) -> bool {
        self.opened.is_some_and(|at| self.changes[at].id == change.id)
    }

    /// The link to this folder with another value of a parameter of its history.
    fn with(&self, name: &str, value: &str) -> Query {
        self.query.clone().with("change", "").with(name, value)
    }

    /// The keys of a change: the name, the verb with its class, and the link to that write.
    fn rows(&self, change: &Series) -> Vec<(String, (&'static str, &'static str), Query)> {
        let mut named = Vec::from_iter(&change.named);
        named.sort();
        let row = |(key, verb, id): &(Vec<u8>, usize, String)| {
            let link = keeping(&self.query, &["raw", "prefix"]).with("key", key).with("change", id);
            (printable(key).into_owned(), VERBS[*verb], link)
        };
        named.into_iter().map(row).collect()
    }
}

impl Grouping {
    /// Reads from the write with the id `first`, or from the newest, until a page is full.
    async fn read(&mut self, history: &mut KeyHistory<'_>, first: &str) -> Result<(), BrowseError> {
        let mut has_begun = first.is_empty();
        while self.changes.len() <= MAX_CHANGES
            && let Some(write) = history.next().await?
        {
            has_begun |= change_id(&write) == first;
            // No revert writes a key with a lease, and their clients write all the time.
            if has_begun && write.entry.lease == 0 {
                self.add(write);
            }
        }
        Ok(())
    }

    fn add(&mut self, write: KeyChange) {
        if self.pending.first().is_some_and(|later| change_id(later) != change_id(&write)) {
            self.end_revision();
        }
        self.pending.push(write);
    }

    fn end_revision(&mut self) {
        let writes = std::mem::take(&mut self.pending);
        let Some(one @ KeyChange { lineage, .. }) = writes.first() else { return };
        let (id, mark) = (change_id(one), Mark::new(0, one.entry.mod_revision, one.time_ms));
        let joins = self.changes.last().is_some_and(|later| {
            later.lineage == *lineage
                && later.first.time_ms.is_some() == mark.time_ms.is_some()
                && Pause::ENTRY.joins(mark, later.first)
                && self.keys.len() < MAX_KEYS
                && !writes.iter().any(|write| self.keys.contains(&write.entry.key))
        });
        if !joins {
            let (id, lineage, named) = (id.clone(), lineage.clone(), Vec::new());
            self.changes.push(Series {
                id,
                lineage,
                first: mark,
                last: mark,
                counts: [0; 3],
                named,
            });
            self.keys.clear();
        }
        let Some(change) = self.changes.last_mut() else { return };
        change.first = mark;
        for KeyChange { entry, deleted, .. } in writes {
            let verb = if deleted { DELETED } else { usize::from(entry.version == 1) };
            change.counts[verb] += 1;
            if change.named.len() < MAX_NAMED {
                change.named.push((entry.key.clone(), verb, id.clone()));
            }
            self.keys.insert(entry.key);
        }
    }
}

impl Series {
    fn count(&self) -> usize {
        self.counts.iter().sum()
    }

    /// Such as `3 keys changed, 1 key deleted`.
    fn summary(&self) -> String {
        let parts = self.counts.iter().zip(VERBS).filter(|(count, _)| **count > 0);
        let parts =
            parts.map(|(count, (verb, _))| format!("{} {verb}", text::count(*count, "key")));
        Vec::from_iter(parts).join(", ")
    }

    fn revisions(&self) -> String {
        match (self.first.revision, self.last.revision) {
            (first, last) if first == last => format!("revision {last}"),
            (first, last) => format!("revisions {first} to {last}"),
        }
    }

    fn event(&self, request: &Request<'_>) -> Option<Event> {
        Some(Event {
            before: State::in_lineage(request, &self.lineage, self.first.revision - 1)?,
            through: self.last.revision,
            extent: match self.counts {
                counts if counts[DELETED] == self.count() => Extent::Deleted,
                counts if counts[ADDED] > 0 => Extent::All,
                _ => Extent::Changed,
            },
            name: "this change".to_owned(),
        })
    }
}
