//! What the requests for one key say about its state, without their revisions.

use crate::salvage::files::{Fingerprint, Located};
use crate::salvage::writes::{Condition, Write};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Expected {
    /// No request has written it.
    #[default]
    Untouched,
    Absent,
    /// It has what the entry `index` puts.
    Put {
        index: u64,
        fingerprint: Fingerprint,
        lease: i64,
    },
    /// The outcome of a request depends on more than this key's revision.
    Unknown {
        may_be_deleted: bool,
    },
}

/// How much of an expectation does not rest on a guess.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Certain {
    #[default]
    Nothing,
    /// That the key exists.
    Existence,
    All,
}

#[derive(Debug, Default)]
pub(super) struct Expectation {
    pub(super) expected: Expected,
    /// The highest mod revision that a request has compared.
    pub(super) after: i64,
    /// Whether a request has certainly replaced or deleted the record that the key has.
    pub(super) is_replaced: bool,
    certain: Certain,
    /// Whether any request may have deleted it or given it a lease.
    may_have_ended: bool,
    /// The entry of the first request, if that creates the key unless it exists.
    first_creation: Option<u64>,
}

impl Expectation {
    /// Whether a request fails, because the key is past the revision that it names.
    pub(super) fn is_stale(&self, condition: Condition) -> bool {
        matches!(condition, Condition::Revision(revision) if revision <= self.after.max(1))
    }

    /// Takes the next write. `record`: that of the key at the anchor.
    pub(super) fn add(
        &mut self,
        (write, condition): (Write<'_>, Condition),
        (index, is_admin): (u64, bool),
        record: Option<Located>,
    ) {
        let (expected, has_lease) = match write {
            Write::Delete(_) => (Expected::Absent, false),
            Write::Put(put) => {
                let fingerprint = Fingerprint::of(&put.key, &put.value);
                (Expected::Put { index, fingerprint, lease: put.lease }, put.lease != 0)
            }
        };
        let deletes = expected == Expected::Absent;
        self.may_have_ended |= deletes || has_lease;
        let exists = matches!(self.expected, Expected::Put { .. });
        let certain = match condition {
            Condition::Always => Certain::All,
            Condition::Absent if exists || deletes => return,
            Condition::Absent
                if self.expected == Expected::Absent && self.certain == Certain::All =>
            {
                Certain::All
            }
            Condition::Absent if self.expected == Expected::Untouched && !has_lease => {
                self.first_creation = Some(index);
                Certain::Existence
            }
            Condition::Absent => Certain::Nothing,
            Condition::Revision(revision) => {
                // A put fails if its lease has expired.
                self.is_replaced |=
                    record.is_some_and(|record| record.main == revision) && !has_lease;
                let stays = exists && !deletes && !has_lease && !self.has_lease();
                self.certain =
                    self.certain.min(if stays { Certain::Existence } else { Certain::Nothing });
                if self.is_stale(condition) {
                    return;
                }
                self.after = revision;
                self.certain
            }
            Condition::Other => {
                let was_absent = [Expected::Absent, Expected::Unknown { may_be_deleted: true }];
                let stored = record.map(|record| record.fingerprint);
                let gives_record = match expected {
                    Expected::Put { fingerprint, .. } => stored == Some(fingerprint),
                    _ => false,
                };
                let may_be_deleted =
                    deletes || was_absent.contains(&self.expected) && !gives_record;
                (self.expected, self.certain) =
                    (Expected::Unknown { may_be_deleted }, Certain::Nothing);
                return;
            }
        };
        self.expected = expected;
        self.certain = if has_lease && !is_admin { Certain::Nothing } else { certain };
    }

    /// A request may be lost here, so the earlier ones no longer tell what the key has.
    pub(super) fn forget(&mut self) {
        let Expectation { after, is_replaced, may_have_ended, .. } = *self;
        *self = Expectation { after, is_replaced, may_have_ended, ..Expectation::default() };
    }

    /// Whether the requests certainly give something else than this record, or than no record.
    pub(super) fn rules_out(&self, record: Option<Fingerprint>) -> bool {
        self.is_proven(record.is_some())
            && match self.expected {
                Expected::Put { fingerprint, .. } => record != Some(fingerprint),
                Expected::Absent => record.is_some(),
                Expected::Untouched | Expected::Unknown { .. } => false,
            }
    }

    /// Whether the WAL puts it, and has nothing that would explain its absence.
    pub(super) fn is_only_put(&self) -> bool {
        matches!(self.expected, Expected::Put { .. }) && !self.may_have_ended
    }

    /// Whether a request may have deleted the key after its record of this revision.
    pub(super) fn may_have_deleted(&self, revision: i64) -> bool {
        match self.expected {
            Expected::Absent => self.after == 0 || revision <= self.after,
            other => other == Expected::Unknown { may_be_deleted: true },
        }
    }

    fn has_lease(&self) -> bool {
        matches!(self.expected, Expected::Put { lease, .. } if lease != 0)
    }

    /// If the lease of the last put has ended, that put was either refused or undone.
    pub(super) fn end_lease(&mut self, has_ended: impl Fn(i64, u64) -> bool) {
        if let Expected::Put { index, lease, .. } = self.expected
            && lease != 0
            && has_ended(lease, index)
        {
            (self.expected, self.certain) = (Expected::Absent, Certain::Nothing);
        }
    }

    /// A key that was there before its first request may have had a lease from before the WAL.
    /// `index`: the last entry that revokes such a lease.
    pub(super) fn end_old_leases(&mut self, index: u64) {
        if self.certain == Certain::Existence
            && self.first_creation.is_some_and(|first| first < index)
        {
            self.certain = Certain::Nothing;
        }
    }

    /// The lease of the key's record was revoked.
    pub(super) fn revoke_record(&mut self) {
        self.is_replaced = true;
        if self.expected == Expected::Untouched {
            self.expected = Expected::Absent;
        }
    }

    /// Whether a key that differs from the expectation is certainly wrong.
    pub(super) fn is_proven(&self, has_record: bool) -> bool {
        self.is_replaced
            || self.certain >= if has_record { Certain::All } else { Certain::Existence }
    }
}
