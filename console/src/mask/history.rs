//! Reads one page of the changes of a key, as `log` and `kube log` do, and masks them.

use holdfast_kube::deletions::is_going;
use holdfast_restore::browse::{BrowseError, KeyChange, KeyHistory};
use holdfast_restore::objects::edits::selectable;
use holdfast_restore::objects::history::{Step, StepKind, Version, changes_only_status};
use holdfast_restore::objects::object;
use holdfast_vault::chain::Chain;

use super::lines::shortened;
use super::{Mask, Masked};

const MAX_CHANGES: usize = 30;
/// A page also ends when it has decoded so much, since a status can change every second.
const MAX_DECODED_BYTES: u64 = 4 << 20;
const MAX_MANAGER_CHARS: usize = 128;
const ALONE: &str = "The vault has no version to compare this one with, so it is shown whole.";
const ACROSS_GAP: &str = "The vault lacks the changes before this one, so the diff includes them.";

/// Which changes are wanted. They are named by [`Change::id`].
pub(crate) struct HistoryPage<'a> {
    /// The newest; empty: the newest of all.
    pub(crate) first: &'a str,
    /// The one whose diff is wanted.
    pub(crate) opened: &'a str,
    pub(crate) with_status: bool,
}

/// Changes, newest first.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) changes: Vec<Change>,
    /// How many changes of only the status are left out.
    pub(crate) status_changes: usize,
    /// The first change of the next page.
    pub(crate) older: Option<String>,
    /// The place among the changes and the diff of the opened one.
    pub(crate) opened: Option<(usize, Masked)>,
    /// The newest version on this page.
    pub(crate) newest: Option<Newest>,
}

pub(crate) struct Newest {
    /// The revision that wrote it.
    pub(crate) revision: i64,
    /// A revision that the vault has, and at which it was the key's value.
    pub(crate) state: i64,
    pub(crate) timeline: Vec<u8>,
    pub(crate) value: Masked,
}

pub(crate) struct Change {
    /// Its revision and its history.
    pub(crate) id: String,
    pub(crate) revision: i64,
    pub(crate) time_ms: Option<i64>,
    pub(crate) timeline: Vec<u8>,
    /// The nearest revision before it that the vault has, if any.
    pub(crate) before: Option<i64>,
    /// The same from it on.
    pub(crate) after: i64,
    pub(crate) kind: StepKind,
    /// It has deleted the key, or written an object that is terminating.
    pub(crate) is_of_deletion: bool,
    /// The key had a lease before it or after it, so no revert writes it.
    pub(crate) has_lease: bool,
    /// Otherwise the vault lacks the changes just before it.
    pub(crate) follows: bool,
    pub(crate) summary: String,
    pub(crate) managers: String,
}

impl Mask<'_> {
    /// `changes` must carry whole values.
    pub(crate) async fn history(
        &self,
        (chain, changes): (&Chain, &mut KeyHistory<'_>),
        page: &HistoryPage<'_>,
    ) -> Result<History, BrowseError> {
        let mut first = changes.next().await?;
        while first
            .as_ref()
            .is_some_and(|own| !page.first.is_empty() && change_id(own) != page.first)
        {
            first = changes.next().await?;
        }
        let (mut history, mut bytes) = (History::default(), 0);
        let mut next = first.map(|change| self.version(change));
        while history.changes.len() < MAX_CHANGES
            && bytes < MAX_DECODED_BYTES
            && let Some(version) = next.take()
        {
            next = changes.next().await?.map(|change| self.version(change));
            let KeyChange { entry, deleted, timeline, .. } = &version.0;
            bytes += entry.value_bytes;
            if history.newest.is_none() && !deleted {
                history.newest = Some(Newest {
                    revision: entry.mod_revision,
                    state: selectable(chain, &version.0),
                    timeline: timeline.clone(),
                    value: self.whole(entry),
                });
            }
            match !page.with_status && changes_only_status(&version, next.as_ref()) {
                true => history.status_changes += 1,
                false => self.add((chain, &mut history), (&version, next.as_ref()), page.opened),
            }
        }
        Ok(History { older: next.map(|(change, _)| change_id(&change)), ..history })
    }

    fn version(&self, change: KeyChange) -> Version {
        let is_object = !change.deleted && self.reader.layout.parts(&change.entry.key).is_some();
        let read = is_object.then(|| object(self.reader, &change.entry));
        (change, read.and_then(Result::ok))
    }

    fn add(
        &self,
        (chain, history): (&Chain, &mut History),
        (own, earlier): (&Version, Option<&Version>),
        opened: &str,
    ) {
        let (change, Step { kind, follows, writers, .. }) = (&own.0, Step::new(own, earlier));
        let before = earlier.map(|(earlier, _)| earlier).filter(|own| change.continues(own));
        let entries =
            [before, Some(change)].map(|own| Some(&own.filter(|own| !own.deleted)?.entry));
        let (id, revision) = (change_id(change), change.entry.mod_revision);
        if id == opened {
            history.opened = Some((
                history.changes.len(),
                match entries {
                    [None, None] => {
                        Masked::of_diff("").with_note("The vault lacks the deleted value.")
                    }
                    [None, Some(entry)] if !follows => self.whole(entry).with_note(ALONE),
                    _ => self.diff(entries).with_note(if follows { "" } else { ACROSS_GAP }),
                },
            ));
        }
        let summary = match kind {
            StepKind::Create => "Created".to_owned(),
            StepKind::Update => self.pair(entries).summary().unwrap_or("Written".to_owned()),
            StepKind::Terminate => "Deletion began".to_owned(),
            StepKind::Delete => "Deleted".to_owned(),
        };
        history.changes.push(Change {
            id,
            revision,
            time_ms: change.time_ms,
            timeline: change.timeline.clone(),
            before: match change.time_ms {
                Some(_) => Some(revision - 1),
                None => before.map(|earlier| selectable(chain, earlier)),
            },
            after: selectable(chain, change),
            kind,
            is_of_deletion: change.deleted || own.1.as_ref().is_some_and(is_going),
            has_lease: entries.iter().flatten().any(|entry| entry.lease != 0),
            follows,
            summary,
            managers: shortened(&writers.join(", "), MAX_MANAGER_CHARS),
        });
    }
}

/// The name of a change in links.
pub(crate) fn change_id(change: &KeyChange) -> String {
    let history = change.timeline.last_chunk().copied().map_or(0, u32::from_be_bytes);
    format!("{}-{history:08x}", change.entry.mod_revision)
}
