//! Finds revisions that a database lacks although no compaction or restore explains it.
//!
//! etcd's first write is revision 2, and every later one takes the next number. The records of a
//! revision are numbered from 0. So above the compaction revision no number is left out, except
//! before the empty record with which a restore raises the revision. A loss at or below the
//! compaction revision, or of the last records, leaves no such trace.

use std::fmt;

/// Looks at a database's records in their order.
#[derive(Debug, Clone, Copy)]
pub struct GapFinder {
    /// Revisions up to this one may lack records.
    compacted: i64,
    last: (i64, i64),
    missing: Option<MissingRevisions>,
}

/// The revisions that lack some or all of their records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingRevisions {
    /// How many.
    pub count: u64,
    /// The lowest.
    pub first: i64,
    /// The highest.
    pub last: i64,
}

impl GapFinder {
    /// For a database with this compaction revision; -1: none.
    pub fn new(compact_revision: i64) -> GapFinder {
        let compacted = compact_revision.max(1);
        GapFinder { compacted, last: (compacted, 0), missing: None }
    }

    /// Takes the next record: its main and sub revision, and its stored value.
    pub fn observe(&mut self, (main, sub): (i64, i64), value: &[u8]) {
        if main <= self.compacted {
            return;
        }
        let (last_main, last_sub) = std::mem::replace(&mut self.last, (main, sub));
        let is_bump = value.is_empty();
        if main - 1 > last_main && !is_bump {
            self.add(last_main + 1, main - 1);
        }
        let expected_sub = if main == last_main { last_sub.saturating_add(1) } else { 0 };
        if sub > expected_sub && self.missing.is_none_or(|missing| missing.last < main) {
            self.add(main, main);
        }
    }

    /// What is missing so far.
    pub fn missing(&self) -> Option<MissingRevisions> {
        self.missing
    }

    fn add(&mut self, first: i64, last: i64) {
        let missing = self.missing.get_or_insert(MissingRevisions { count: 0, first, last });
        missing.count = missing.count.saturating_add(last.abs_diff(first) + 1);
        missing.last = last;
    }
}

impl fmt::Display for MissingRevisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MissingRevisions { count, first, last } = self;
        match count {
            1 => write!(f, "the database lacks records of revision {first}")?,
            _ => {
                write!(
                    f,
                    "the database lacks records of {count} revisions from {first} to {last}"
                )?;
            }
        }
        f.write_str(", and no compaction or restore explains that")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A restore has written the record of this revision.
    const BUMP: i64 = 1000;

    fn missing(compacted: i64, records: &[(i64, i64)]) -> Option<(u64, i64, i64)> {
        let mut finder = GapFinder::new(compacted);
        for &(main, sub) in records {
            finder.observe((main, sub), if main == BUMP { b"" } else { b"value" });
        }
        finder.missing().map(|missing| (missing.count, missing.first, missing.last))
    }

    #[test]
    fn compactions_and_restores_explain_gaps() {
        assert_eq!(missing(-1, &[]), None);
        assert_eq!(missing(-1, &[(2, 0), (2, 1), (3, 0)]), None);
        assert_eq!(missing(9, &[(4, 2), (9, 3), (10, 0)]), None);
        assert_eq!(missing(9, &[(4, 0), (10, 0)]), None);
        assert_eq!(missing(i64::MAX, &[(4, 0), (i64::MAX, 0)]), None);
        for compacted in [-1, BUMP] {
            assert_eq!(missing(compacted, &[(2, 0), (BUMP, 0), (BUMP + 1, 0)]), None);
        }
    }

    #[test]
    fn each_revision_that_lacks_records_counts_once() {
        assert_eq!(missing(-1, &[(3, 0)]), Some((1, 2, 2)));
        assert_eq!(missing(9, &[(4, 0), (12, 0), (14, 0)]), Some((3, 10, 13)));
        assert_eq!(missing(-1, &[(2, 0), (2, 2), (2, 4), (4, 1)]), Some((3, 2, 4)));
        assert_eq!(missing(BUMP, &[(BUMP, 0), (BUMP + 2, 0)]), Some((1, BUMP + 1, BUMP + 1)));
    }
}
