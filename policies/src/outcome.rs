//! How a command ends. Exit code 0 means that the user got what they asked for.
//!
//! Whatever may make a result less than that, or other than that, is a [`Caveat`]. The table in
//! `outcome/kind.rs` gives each kind its weight. A function returns its caveats in a [`Noted`],
//! which gives its value up only to an [`Outcome`], or it adds them to the outcome itself. A change
//! needs a [`Permit`], and only the outcome gives that and the exit code.
//!
//! | heaviest caveat | what happens | exit code |
//! |---|---|---|
//! | a note | goes on | 0 |
//! | one that stops, known before the first change | refuses | 1 |
//! | the same, accepted | goes on | 3 |
//! | the same, found later or without a change; one that stops nothing | gives the result | 3 |

mod caveat;
mod failure;
mod kind;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use caveat::{Caveat, Noted};
pub use failure::{Failed, Failure};
pub use kind::{Answer, Kind, Weight};

/// The caveats of one command. They can be added and accepted, but not removed.
#[derive(Debug)]
pub struct Outcome {
    accepts_partial: bool,
    entries: Mutex<Vec<Entry>>,
}

#[derive(Debug)]
struct Entry {
    caveat: Caveat,
    /// Whether the command's own report prints it.
    is_in_report: bool,
    is_shown: bool,
    is_accepted: bool,
}

/// The proof that no caveat stood against a change when it began.
#[derive(Debug)]
pub struct Permit(());

/// The caveats that stand against a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("nothing was changed: {}", Vec::from_iter(.0.iter().map(Caveat::text)).join("; "))]
pub struct Refused(pub Vec<Caveat>);

/// The two exit codes that differ between commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Codes {
    /// There is a result, but it falls short.
    pub shortfall: u8,
    /// The command has failed or refused.
    pub failure: u8,
}

impl Outcome {
    /// An outcome without caveats. `accepts_partial`: the user has accepted all in advance.
    pub fn new(accepts_partial: bool) -> Outcome {
        Outcome { accepts_partial, entries: Mutex::default() }
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, caveat: Caveat, is_in_report: bool) {
        let mut entries = self.entries();
        match entries.iter_mut().find(|entry| entry.caveat == caveat) {
            Some(entry) => entry.is_in_report |= is_in_report,
            None => {
                entries.push(Entry { caveat, is_in_report, is_shown: false, is_accepted: false });
            }
        }
    }

    /// Adds a caveat, unless an equal one is there.
    pub fn add(&self, kind: Kind, text: impl std::fmt::Display) {
        self.insert(Caveat::new(kind, text), false);
    }

    /// Adds caveats.
    pub fn extend(&self, caveats: impl IntoIterator<Item = Caveat>) {
        caveats.into_iter().for_each(|caveat| self.insert(caveat, false));
    }

    /// Adds caveats that the command's own report prints, such as the problems in `status`.
    pub fn extend_shown(&self, caveats: impl IntoIterator<Item = Caveat>) {
        caveats.into_iter().for_each(|caveat| self.insert(caveat, true));
    }

    /// Adds the caveats of a value, and gives the value.
    pub fn take<T>(&self, noted: Noted<T>) -> T {
        let (value, caveats) = noted.into_parts();
        self.extend(caveats);
        value
    }

    /// All caveats, oldest first.
    pub fn caveats(&self) -> Vec<Caveat> {
        self.entries().iter().map(|entry| entry.caveat.clone()).collect()
    }

    /// The caveats that were not printed yet. From now on they count as printed.
    pub fn show(&self) -> Vec<Caveat> {
        let mut entries = self.entries();
        let new = entries.iter_mut().filter(|entry| !entry.is_shown && !entry.is_in_report);
        new.map(|entry| {
            entry.is_shown = true;
            entry.caveat.clone()
        })
        .collect()
    }

    /// Allows a change.
    ///
    /// # Errors
    /// A caveat that stops the work was not accepted.
    pub fn permit(&self) -> Result<Permit, Refused> {
        let entries = self.entries();
        let open = entries.iter().filter(|entry| !entry.is_accepted && !self.accepts_partial);
        let open = Vec::from_iter(open.map(|it| &it.caveat).filter(|it| it.stops()).cloned());
        if open.is_empty() { Ok(Permit(())) } else { Err(Refused(open)) }
    }

    /// Records that a person has accepted these caveats. They still count for the exit code.
    pub fn accept(&self, Refused(caveats): &Refused) {
        for entry in self.entries().iter_mut() {
            entry.is_accepted |= caveats.contains(&entry.caveat);
        }
    }

    /// Makes [`Outcome::show`] give again what is more than a note, after a long output.
    pub fn repeat(&self) {
        self.entries().iter_mut().for_each(|entry| entry.is_shown &= entry.caveat.is_note());
    }

    /// Whether a caveat is more than a note.
    pub fn falls_short(&self) -> bool {
        self.entries().iter().any(|entry| !entry.caveat.is_note())
    }

    /// The exit code of a command that has ended with this failure, or without one.
    pub fn exit_code(&self, failure: Option<Failure>, codes: Codes) -> u8 {
        match failure {
            None | Some(Failure::Differences) if self.falls_short() => codes.shortfall,
            None => 0,
            Some(Failure::Differences) => 1,
            Some(Failure::Usage) => 2,
            Some(Failure::NothingToSave) => 4,
            // That of a process which SIGPIPE has ended.
            Some(Failure::BrokenPipe) => 141,
            Some(_) => codes.failure,
        }
    }
}

#[cfg(test)]
mod tests;
