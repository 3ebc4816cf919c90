//! The commands beside a key or a folder: the one that undoes a change, and those that print what
//! the page hides.

use holdfast_kube::layout::{CLAIMS, Place, VOLUMES};
use holdfast_restore::browse::KeyRange;
use holdfast_restore::objects::deleted::{kube_command, naming, undelete_command};
use holdfast_restore::objects::edits;
use holdfast_restore::past::Past;
use holdfast_restore::plan::{shell_line, shell_word};
use holdfast_restore::revert::{Extent, Scope, can_end_at};
use holdfast_vault::proto::CatalogueEntry;

use crate::cluster::Request;
use crate::point::Point;

/// A command line, and the sentence above it.
pub(super) struct Command {
    pub(super) purpose: String,
    pub(super) line: String,
}

/// A revision in the history of a snapshot.
#[derive(Clone, Copy)]
pub(super) struct State {
    pub(super) snapshot: u64,
    pub(super) revision: i64,
}

/// The writes after a state and through a revision.
pub(super) struct Event {
    pub(super) before: State,
    /// `None`: all writes, since two histories have the number of the newest revision.
    pub(super) through: Option<i64>,
    pub(super) extent: Extent,
    /// What it is, as in "This undoes …".
    pub(super) name: String,
}

impl State {
    pub(super) fn of(point: &Point) -> State {
        State { snapshot: point.selected.number, revision: point.revision }
    }

    /// `None`: the vault has no snapshot of that history.
    pub(super) fn in_timeline(
        request: &Request<'_>,
        timeline: &[u8],
        revision: i64,
    ) -> Option<State> {
        let mut snapshots = request.chain().catalogue().entries();
        Some(State {
            snapshot: snapshots.rfind(|own| own.timeline_id == timeline)?.number,
            revision,
        })
    }

    /// Its name in links.
    pub(super) fn word(self) -> String {
        format!("{}@{}", self.snapshot, self.revision)
    }

    fn history_flags(self) -> Vec<String> {
        vec!["--snapshot".to_owned(), self.snapshot.to_string()]
    }

    fn flags(self) -> Vec<String> {
        [vec!["--revision".to_owned(), self.revision.to_string()], self.history_flags()].concat()
    }
}

impl Event {
    /// The changes between the two states of a page, or since the one that was chosen.
    pub(super) fn of_page(past: &Past<'_>, from: Option<&Point>, at: &Point) -> Option<Event> {
        let (before, next) = match from {
            Some(from) => (from, past.mark_after(&at.selected)),
            None => (at, past.end()),
        };
        let (first, last) = (past.mark_after(&before.selected), next.revision - 1);
        let reaches_end = from.is_none() || at.is_now;
        let through =
            match first.history == next.history || can_end_at(past, &before.selected, last) {
                true => Some(last),
                false if reaches_end => None,
                false => return None,
            };
        let name = match reaches_end {
            true => format!("all changes since {}", before.label()),
            false => format!("the changes from {} to {}", before.label(), at.label()),
        };
        let (before, extent) = (State::of(before), Extent::Changed);
        (first < next).then_some(Event { before, through, extent, name })
    }

    /// The command for plain keys. `None`: a revert reads no file, or cannot name them.
    pub(super) fn of_keys(self, request: &Request<'_>, range: KeyRange) -> Option<Command> {
        let flags = [self.before.history_flags(), request.opened.flags.clone()].concat();
        let scope = Scope { range, extent: self.extent, through: self.through };
        let line = request.line.and(scope.command(self.before.revision, &flags))?;
        let deletes =
            if self.extent == Extent::All { ", and deletes what that has made" } else { "" };
        let skips =
            if self.through.is_some() { "skips a key that was written later, and " } else { "" };
        let purpose = format!("This undoes {}{deletes}. It {skips}asks first.", self.name);
        Some(Command { purpose, line })
    }

    /// The command for an object. `None`: only kubectl deletes one, and a volume is not reverted.
    pub(super) fn of_object(self, request: &Request<'_>, place: &Place) -> Option<Command> {
        let (before, flags) = (self.before, kube_flags(request));
        let line = match self.extent {
            Extent::Deleted => {
                undelete_command(&[naming(&[place]), before.flags(), flags].concat())
            }
            Extent::All => return None,
            _ if [CLAIMS, VOLUMES].contains(&&*place.folder) => return None,
            _ => {
                let flags = [before.history_flags(), flags].concat();
                edits::command(place, (before.revision, self.through), &flags)
            }
        };
        Some(Command { purpose: format!("This undoes {}. It asks first.", self.name), line })
    }
}

fn kube_flags(request: &Request<'_>) -> Vec<String> {
    [&request.opened.flags[..], &request.console.settings.kube_flags].concat()
}

/// The commands that print an earlier and a later version of a key in a terminal.
pub(super) fn printing(
    request: &Request<'_>,
    key: &[u8],
    sides: [Option<State>; 2],
) -> Vec<Command> {
    let command = |what: &str, line| Command { purpose: format!("This prints {what}."), line };
    let place = request.console.settings.layout.place(key);
    let words = |words: &[&str]| Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
    // `kube diff` takes a revision to be of the newest history.
    let catalogue = request.chain().catalogue();
    let timeline = |entry: Option<&CatalogueEntry>| entry.map(|entry| entry.timeline_id.clone());
    let is_newest =
        |state: State| timeline(catalogue.get(state.snapshot)) == timeline(catalogue.latest());
    match (place.as_ref().map(|place| naming(&[place])), sides) {
        (Some(name), [Some(old), Some(new)]) if is_newest(old) && is_newest(new) => {
            let moments = Vec::from([old, new].map(|state| format!("@{}", state.revision)));
            let all = [moments, name, words(&["--show-secrets"]), kube_flags(request)];
            vec![command("the difference with all values", kube_command("diff", &all.concat()))]
        }
        (Some(name), _) => Vec::from_iter(sides.into_iter().flatten().map(|state| {
            let all = [name.clone(), words(&["-o", "yaml"]), state.flags(), kube_flags(request)];
            let what = format!("the whole object at revision {}", state.revision);
            command(&what, kube_command("get", &all.concat()))
        })),
        _ if key.contains(&0) => Vec::new(),
        _ => Vec::from_iter(sides.into_iter().flatten().map(|state| {
            let flags = shell_line(&[state.flags(), request.opened.flags.clone()].concat());
            let line = format!("holdfast get {flags} -- {}", shell_word(key));
            command(&format!("the value at revision {}", state.revision), line)
        })),
    }
}
