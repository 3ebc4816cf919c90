//! The agent's one map of problems, by kind and subject. The status, `/healthz`, the metrics and
//! the hooks are functions of it. No input or output happens here.
//!
//! A problem stays until something has looked for its cause again and not found it. A restart
//! solves nothing, so the state file has the map.

mod kind;

pub use kind::{Class, Kind, Source};

use super::state_file::StoredProblems;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What a backup has found, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// What it is about.
    pub kind: Kind,
    /// The message.
    pub text: String,
}

impl Alarm {
    /// An alarm with this text.
    pub fn new(kind: Kind, text: impl Into<String>) -> Alarm {
        Alarm { kind, text: text.into() }
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The problems by kind and subject. A subject is a store's address or a similar name, and is empty
/// for most kinds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "StoredProblems", into = "StoredProblems")]
pub struct Problems(pub(super) BTreeMap<(Kind, String), Entry>);

/// All that was found of one kind and subject.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Entry {
    pub(super) causes: Vec<String>,
    pub(super) standing: Standing,
}

/// Whether a problem is known to last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Standing {
    #[default]
    Open,
    /// The last daemon had the problem, and this daemon has not checked it yet.
    Unconfirmed,
    /// The last daemon had the problem, and this process is no daemon, so it does not show it.
    Dormant,
}

impl Problems {
    /// Sets the causes of the problem with this kind and subject. An empty list ends the problem.
    /// Gives whether anything has changed.
    pub fn set(
        &mut self,
        kind: Kind,
        subject: &str,
        causes: impl IntoIterator<Item = String>,
    ) -> bool {
        let entry = Entry { causes: Vec::from_iter(causes), standing: Standing::Open };
        let key = (kind, subject.to_owned());
        match entry.causes.is_empty() {
            true => self.0.remove(&key).is_some(),
            false => self.0.insert(key, entry.clone()) != Some(entry),
        }
    }

    /// Replaces the alarms whose causes a backup has looked for by those that it has found.
    pub fn replace(
        &mut self,
        was_examined: impl Fn(Kind) -> bool,
        found: impl IntoIterator<Item = Alarm>,
    ) {
        self.0.retain(|(kind, _), _| !kind.is_of_backup() || !was_examined(*kind));
        for Alarm { kind, text } in found {
            let causes = &mut self.0.entry((kind, String::new())).or_default().causes;
            if !causes.contains(&text) {
                causes.push(text);
            }
        }
    }

    /// For a daemon that starts: the problems of its duties count again, unless they are obsolete.
    pub fn resume(&mut self, is_obsolete: impl Fn(Kind, &str) -> bool) {
        self.0.retain(|(kind, subject), _| !is_obsolete(*kind, subject));
        for entry in self.0.values_mut().filter(|entry| entry.standing == Standing::Dormant) {
            entry.standing = Standing::Unconfirmed;
        }
    }

    /// Whether there is a problem of this kind, with any subject.
    pub fn has(&self, kind: Kind) -> bool {
        self.present().any(|((own, _), _)| *own == kind)
    }

    /// The causes of one problem.
    pub fn causes(&self, kind: Kind, subject: &str) -> &[String] {
        let found = self.present().find(|((own, of), _)| *own == kind && of == subject);
        found.map_or(&[], |(_, entry)| &entry.causes)
    }

    /// The message of each cause, in the order of the kinds.
    pub fn messages(&self) -> impl Iterator<Item = (Kind, String)> {
        self.present().flat_map(|((kind, subject), entry)| {
            let doubt = match entry.standing {
                Standing::Unconfirmed => "this is not known to be solved since the restart: ",
                Standing::Open | Standing::Dormant => "",
            };
            let message = move |cause| format!("{doubt}{}", kind.describe(subject, cause));
            entry.causes.iter().map(move |cause| (*kind, message(cause)))
        })
    }

    /// What backups have found.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.messages()
            .filter(|(kind, _)| kind.is_of_backup())
            .map(|(kind, text)| Alarm { kind, text })
    }

    /// What should be corrected, but endangers no snapshot yet.
    pub fn warnings(&self) -> Vec<String> {
        let is_warning = |(kind, _): &(Kind, String)| matches!(kind.source(), Source::Job(_));
        self.messages().filter(is_warning).map(|(_, text)| text).collect()
    }

    fn present(&self) -> impl Iterator<Item = (&(Kind, String), &Entry)> {
        self.0.iter().filter(|(_, entry)| entry.standing != Standing::Dormant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarted(problems: &Problems) -> Problems {
        serde_json::from_str(&serde_json::to_string(problems).unwrap()).unwrap()
    }

    #[test]
    fn every_kind_outlasts_a_restart_and_ends_alone() {
        let subject = |kind: Kind| if kind.is_of_duty() { "s3://b" } else { "" };
        let mut problems = Problems::default();
        for kind in Kind::ALL {
            assert!(problems.set(*kind, subject(*kind), [kind.name().to_owned()]));
        }
        // A single backup in between neither shows nor forgets the problems of a daemon.
        let of_backup = restarted(&problems);
        assert!(Kind::ALL.iter().all(|kind| of_backup.has(*kind) != kind.is_of_duty()));
        let mut problems = restarted(&of_backup);
        problems.resume(|_, _| false);
        for (ended, kind) in Kind::ALL.iter().enumerate() {
            assert_eq!(problems.causes(*kind, subject(*kind)), [kind.name()]);
            assert_eq!(problems.messages().count(), Kind::ALL.len() - ended);
            assert!(problems.set(*kind, subject(*kind), None));
        }
    }

    #[test]
    fn a_problem_of_the_last_daemon_is_doubted_until_its_duty_has_looked() {
        let mut problems = Problems::default();
        for replica in ["a", "b", "removed"] {
            problems.set(Kind::ReplicaCopy, replica, ["away".to_owned()]);
        }
        let mut problems = restarted(&problems);
        problems.resume(|_, subject| subject == "removed");
        problems.set(Kind::ReplicaCopy, "b", ["away".to_owned()]);
        assert_eq!(
            Vec::from_iter(problems.messages().map(|(_, text)| text)),
            [
                "this is not known to be solved since the restart: cannot copy the vault to a: away",
                "cannot copy the vault to b: away"
            ]
        );
    }

    #[test]
    fn a_backup_ends_only_the_alarms_that_it_has_looked_for() {
        let mut problems = Problems::default();
        let hash = Alarm::new(Kind::HashMismatch, "hash");
        problems.replace(|_| true, [Alarm::new(Kind::ClockSkew, "clock"), hash.clone()]);
        problems.set(Kind::LogWatch, "", ["away".to_owned()]);
        problems.replace(|kind| kind != Kind::HashMismatch, []);
        assert!(problems.alarms().eq([hash]) && problems.has(Kind::LogWatch));
    }
}
