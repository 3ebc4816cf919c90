//! What makes a stored snapshot less than a whole backup of the cluster.
//!
//! A snapshot that has all that a quorum serves is whole, whatever the cluster has lost before. So
//! a new timeline, a suspected loss of data and another member's damage are only alarms.

use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::proto::{CatalogueEntry, Facts};
use holdfast_vault::snapshot::Finding;
use serde::{Deserialize, Serialize};

/// One way in which a backup falls short. A running agent sends it to `holdfast backup`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// What it is about.
    pub cause: Cause,
    /// What was found, and what to do.
    pub text: String,
}

/// What a [`Shortfall`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// The member has lost records.
    Records,
    /// The member's HashKV is not that of the snapshot.
    Hash,
    /// Members have different data, and the snapshot may have the wrong one.
    Contested,
    /// The member had no quorum.
    Quorum,
    /// etcd has keys of its v2 API, or is too old.
    Unsupported,
    /// The vault may keep less than the configuration asks for.
    Policy,
    /// An agent of another release has found it.
    #[serde(other)]
    Unknown,
}

impl Cause {
    pub(crate) fn because(self, text: impl Into<String>) -> Shortfall {
        Shortfall { cause: self, text: text.into() }
    }
}

impl Shortfall {
    /// This shortfall as a caveat for the outcome of a command.
    pub fn caveat(&self) -> Caveat {
        let kind = match self.cause {
            Cause::Records => Kind::RecordsMissing,
            Cause::Hash => Kind::HashDiffers,
            Cause::Contested => Kind::RecordsContested,
            Cause::Quorum => Kind::TakenWithoutQuorum,
            Cause::Unsupported => Kind::EtcdUnsupported,
            Cause::Policy => Kind::PolicyNotInForce,
            Cause::Unknown => Kind::BackupUnjudged,
        };
        Caveat::new(kind, &self.text)
    }
}

/// What is known of the records of a snapshot.
pub(super) struct Records<'a> {
    pub(super) entry: &'a CatalogueEntry,
    pub(super) facts: &'a Facts,
    /// How the records differ from those of the snapshot before.
    pub(super) findings: &'a [Finding],
    pub(super) hash_equal: Option<bool>,
    /// Whether members differ without a majority.
    pub(super) is_undecided: bool,
}

impl Records<'_> {
    pub(super) fn shortfalls(&self) -> Vec<Shortfall> {
        let has_vanished = self.findings.iter().any(|one| matches!(one, Finding::Vanished(_)));
        let all = [
            (
                has_vanished || self.facts.first_missing_revision().is_some(),
                Cause::Records,
                "is from a member that has lost records",
            ),
            (self.hash_equal == Some(false), Cause::Hash, "does not give its member's HashKV"),
            (
                self.entry.contested || self.is_undecided,
                Cause::Contested,
                "may have wrong records, because members differ",
            ),
        ];
        let number = self.entry.number;
        let found = all.into_iter().filter(|(is_found, ..)| *is_found);
        Vec::from_iter(found.map(|(_, cause, text)| {
            cause.because(format!("snapshot {number} {text}; `holdfast status` says what to do"))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lost_wrong_or_contested_records_make_a_snapshot_fall_short() {
        let (entry, facts) = (CatalogueEntry::default(), Facts::default());
        let sound = || Records {
            entry: &entry,
            facts: &facts,
            findings: &[Finding::Appeared((3, 0))],
            hash_equal: None,
            is_undecided: false,
        };
        assert_eq!(sound().shortfalls(), []);
        let mut lacking = Facts::default();
        lacking.set_first_missing_revision(Some(5));
        let contested = CatalogueEntry { contested: true, ..CatalogueEntry::default() };
        for (records, kind) in [
            (Records { facts: &lacking, ..sound() }, Kind::RecordsMissing),
            (Records { findings: &[Finding::Vanished((3, 0))], ..sound() }, Kind::RecordsMissing),
            (Records { hash_equal: Some(false), ..sound() }, Kind::HashDiffers),
            (Records { entry: &contested, ..sound() }, Kind::RecordsContested),
            (Records { is_undecided: true, ..sound() }, Kind::RecordsContested),
        ] {
            let caveats = Vec::from_iter(records.shortfalls().iter().map(Shortfall::caveat));
            assert!(matches!(&caveats[..], [one] if one.kind() == kind && !one.is_note()));
        }
    }
}
