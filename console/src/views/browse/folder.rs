//! The opened folder of plain keys: its history, and the command that undoes a change.
//!
//! A deployment writes many keys one after the other. So one change of a folder is a series of
//! writes without a pause, in which no key is written twice. Where the vault has no
//! writes, the history links to the comparison of the states around that time.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use holdfast_kube::deletions::{Break, GoneIn, Mark, Pause};
use holdfast_restore::browse::{BrowseError, KeyChange, KeyHistory, KeyRange, Keys};
use holdfast_restore::past::Past;
use holdfast_restore::point::Points;
use holdfast_restore::revert::Extent;
use holdfast_restore::text::{self, printable};
use holdfast_vault::log::Writes;

use super::commands::{Command, Event, State};
use super::keeping;
use crate::cluster::Request;
use crate::mask::change_id;
use crate::page::Link;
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
    /// The changes and the breaks between them, newest first.
    entries: Vec<Entry>,
    /// What the history may lack.
    gaps: Vec<String>,
}

/// A line of the history.
struct Entry {
    /// Its last write.
    last: Mark,
    link: Link,
    detail: String,
}

/// One change of a folder.
struct Series {
    /// That of its last write.
    id: String,
    timeline: Vec<u8>,
    first: Mark,
    last: Mark,
    /// The number of keys for each of the [`VERBS`].
    counts: [usize; 3],
    /// Its last writes: the key, the verb, and the id.
    named: Vec<(Vec<u8>, usize, String)>,
}

/// Makes changes of writes that come newest first.
struct Grouping<'a> {
    past: &'a Past<'a>,
    changes: Vec<Series>,
    /// Those of the oldest change so far.
    keys: HashSet<Vec<u8>>,
    /// The writes of the oldest revision so far, which are in no change yet.
    pending: Vec<KeyChange>,
}

impl Folder {
    /// `None`: objects may lie in it, which no revert writes.
    pub(super) async fn read(
        request: &Request<'_>,
        (from, at): (Option<&Point>, &Point),
        has_objects: bool,
    ) -> anyhow::Result<Option<Folder>> {
        let (chain, query) = (request.chain(), request.query);
        let prefix = query.bytes("prefix").unwrap_or_default();
        let mut own = request.console.settings.layout.prefixes().iter().map(String::as_bytes);
        if own.any(|own| prefix.starts_with(own) || has_objects && own.starts_with(prefix)) {
            return Ok(None);
        }
        let (points, range) =
            (Points::find(chain).await?, KeyRange { key: prefix.to_vec(), is_prefix: true });
        let (past, own) = (Past::new(chain, &points, None), range.clone());
        let filter = move |key: &[u8]| if own.contains(key) { Writes::All } else { Writes::None };
        let keys = Keys::Chosen(Arc::new(filter));
        let mut history = KeyHistory::new(chain, &points.restorable, keys).with_limit(MAX_KEYS);
        let is_asked = ["further", "older", "change"].iter().any(|it| query.bytes(it).is_some());
        let (changes, keys, pending) = Default::default();
        let mut grouping = Grouping { past: &past, changes, keys, pending };
        let read = grouping.read(&mut history, query.text("older"));
        let read = tokio::time::timeout(if is_asked { Duration::MAX } else { TIMEOUT }, read).await;
        let (is_cut, error) = (read.is_err(), read.ok().and_then(Result::err));
        let obstacles = history.obstacles().iter().cloned().chain(error.map(|it| it.to_string()));
        grouping.end_revision();
        let mut changes = grouping.changes;
        let next = changes.split_off(MAX_CHANGES.min(changes.len())).into_iter().next();

        let newest = changes.first().filter(|_| query.bytes("older").is_some());
        let period = next.as_ref().map_or(Mark::default(), |next| next.last)
            ..newest.map_or(past.end(), |newest| newest.last);
        let mut entries = breaks(query, &past, &period);
        let chosen = changes.iter().position(|change| change.id == query.text("change"));
        let has_moment = from.is_some() || !at.is_now;
        // The accident may lie in a newer break, and a restore has taken back some older changes.
        let is_last = |change: &Series| entries.iter().all(|gap| gap.last < change.last);
        let opened = chosen.or((!has_moment && changes.first().is_some_and(is_last)).then_some(0));
        let event = match opened {
            Some(opened) => changes[opened].event(request),
            None => Event::of_page(&past, from, at).filter(|_| has_moment),
        };
        let own = changes.iter().enumerate();
        entries.extend(own.map(|(at, change)| change.entry(query, &past, opened == Some(at))));
        entries.sort_by_key(|entry| Reverse(entry.last));
        Ok(Some(Folder {
            query: query.clone(),
            title: if prefix.is_empty() { "All keys".into() } else { printable(prefix).into() },
            undo: event.and_then(|event| event.of_keys(request, range)),
            gaps: obstacles.map(|reason| format!("Changes may be missing: {reason}")).collect(),
            older: next.map(|next| next.id),
            is_cut,
            changes,
            entries,
            opened,
        }))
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

/// The newest gaps in the log and restores of the cluster in a period.
fn breaks(query: &Query, past: &Past<'_>, period: &Range<Mark>) -> Vec<Entry> {
    let entry = |gap: &Break| {
        let before =
            State { snapshot: past.snapshot_of(gap.from)?, revision: gap.from.revision - 1 };
        let after =
            State { snapshot: past.snapshot_of(gap.resumes)?, revision: gap.end().revision };
        let query = keeping(query, &["raw", "prefix"]).with("changed", "1");
        let text = match gap.cause() {
            GoneIn::Gap => "▲ Not in the log: compare",
            GoneIn::Restore => "▲ The cluster was restored: compare",
        };
        let href = query.with("from", before.word()).with("at", after.word()).to_string();
        Some(Entry {
            last: gap.end(),
            link: Link { text: text.to_owned(), href, is_current: false },
            detail: format!(
                "until {} · revision {} to {}",
                text::time(gap.resumes.served.until_ms),
                before.revision,
                after.revision
            ),
        })
    };
    let inside = past.breaks.all.iter().rev().filter(|gap| period.contains(&gap.resumes));
    inside.take(MAX_CHANGES).filter_map(entry).collect()
}

impl Grouping<'_> {
    /// Reads from the write with the id `first`, or from the newest, until a page is full.
    async fn read(&mut self, history: &mut KeyHistory<'_>, first: &str) -> Result<(), BrowseError> {
        let mut has_begun = first.is_empty();
        while self.changes.len() <= MAX_CHANGES
            && let Some(write) = history.next().await?
        {
            has_begun |= change_id(&write) == first;
            // No revert writes a key with a lease, and their clients write all the time.
            // Nor can it undo a write without the state before it.
            let (mark, breaks) = (self.mark(&write), &self.past.breaks);
            let follows = mark > breaks.first && breaks.with_state_before(mark) == mark;
            if has_begun && write.entry.lease == 0 && follows {
                self.add(write);
            }
        }
        Ok(())
    }

    fn mark(&self, write: &KeyChange) -> Mark {
        Mark::new(self.past.history_of(&write.timeline), write.entry.mod_revision, write.time_ms)
    }

    fn add(&mut self, write: KeyChange) {
        if self.pending.first().is_some_and(|later| change_id(later) != change_id(&write)) {
            self.end_revision();
        }
        self.pending.push(write);
    }

    fn end_revision(&mut self) {
        let writes = std::mem::take(&mut self.pending);
        let Some(one @ KeyChange { timeline, .. }) = writes.first() else { return };
        let (id, mark) = (change_id(one), self.mark(one));
        let joins = self.changes.last().is_some_and(|later| {
            self.past.breaks.stretch(later.first) == self.past.breaks.stretch(mark)
                && later.first.time_ms.is_some() == mark.time_ms.is_some()
                && Pause::ENTRY.joins(mark, later.first)
                && self.keys.len() < MAX_KEYS
                && !writes.iter().any(|write| self.keys.contains(&write.entry.key))
        });
        if !joins {
            let (id, timeline, named) = (id.clone(), timeline.clone(), Vec::new());
            self.changes.push(Series {
                id,
                timeline,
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

    fn entry(&self, query: &Query, past: &Past<'_>, is_current: bool) -> Entry {
        let time =
            self.first.time_ms.map(|ms| format!("{} · ", text::time(ms))).unwrap_or_default();
        let is_earlier = self.last.history < past.end().history;
        let history = if is_earlier { ", before the cluster was restored" } else { "" };
        let href = query.clone().with("change", &self.id).to_string();
        Entry {
            last: self.last,
            link: Link { text: self.summary(), href, is_current },
            detail: format!("{time}{}{history}", self.revisions()),
        }
    }

    fn event(&self, request: &Request<'_>) -> Option<Event> {
        Some(Event {
            before: State::in_timeline(request, &self.timeline, self.first.revision - 1)?,
            through: Some(self.last.revision),
            extent: match self.counts {
                counts if counts[DELETED] == self.count() => Extent::Deleted,
                counts if counts[ADDED] > 0 => Extent::All,
                _ => Extent::Changed,
            },
            name: "this change".to_owned(),
        })
    }
}
