//! What a salvage has found, and the verdict that follows from it.

use std::fmt;
use std::ops::RangeInclusive;

use serde::Serialize;

use crate::wal::WalMetadata;

/// The keys that are named. Further ones are only counted.
const MAX_NAMED_KEYS: usize = 1_000_000;
/// The findings of one kind that are described one by one.
const MAX_LINES: usize = 5;

/// How far a result can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It is the member's state at its revision, and the WAL's end shows that none followed.
    Exact,
    /// Something is lost or doubtful.
    Partial,
    /// No state was found.
    Nothing,
}

/// What the format of a value shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueCheck {
    /// It can be decoded.
    Decoded,
    /// It begins in a known format, and cannot be decoded.
    Damaged,
    /// Its format is not known, or it is encrypted.
    Opaque,
}

/// Why a key may be wrong in the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    /// Its value does not decode, or lies in a page that was not written with it.
    Damaged,
    /// The database has another value for its record than the backup, whose value is taken.
    Differs,
    /// Its record is from a freed page.
    FreedPage,
    /// Its record is from a backup that the WAL does not reach.
    FromBackup,
    /// Its record is lost, and a request in the WAL gave its value.
    FromWal,
    /// The database has it, but the WAL deletes it.
    LeftOut,
    /// The WAL has a request for it that could not be applied.
    Outdated,
    /// Its value fills a page that nothing can check, and pages of that age are lost.
    Unchecked,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Doubt::Damaged => "the value looks damaged",
            Doubt::Differs => "the database and the backup differ; this is the backup's value",
            Doubt::Unchecked => "a large value that cannot be checked, among lost pages",
            Doubt::FreedPage => "from a freed page; may have been changed or deleted since",
            Doubt::FromBackup => "from the backup; may have been changed or deleted since",
            Doubt::FromWal => "the value is from the WAL; revision and version are estimated",
            Doubt::LeftOut => "left out, because the WAL deletes it",
            Doubt::Outdated => "a later request for it could not be applied",
        })
    }
}

/// The entries after the last recorded commit that a result contains. The last acknowledged write
/// is usually among them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unconfirmed {
    /// The revision before them.
    pub after_revision: i64,
    /// How many of them change keys, leases or users.
    pub requests: u64,
}

/// The findings of a salvage. The texts contain no keys and no values.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent findings")]
pub struct Report {
    /// The revision of the result; 0 if there is none.
    pub revision: i64,
    /// Its number of keys.
    pub keys: u64,
    /// What is wrong with the files.
    pub damage: Vec<String>,
    /// What the result rests on.
    pub evidence: Vec<String>,
    /// Remarks that do not change the verdict.
    pub notes: Vec<String>,
    /// Keys that were last written in these revisions may be missing or outdated.
    pub lost_revisions: Vec<RangeInclusive<i64>>,
    /// The entries after the result that cannot be applied.
    pub lost_entries: u64,
    /// Doubts that concern no single key.
    pub doubts: Vec<String>,
    /// The first million doubtful keys.
    pub doubtful_keys: Vec<(Vec<u8>, Doubt)>,
    /// The number of all doubtful keys.
    pub doubtful_count: u64,
    /// The values that equal those in the WAL or the backup.
    pub compared_values: u64,
    /// The other values that can be decoded.
    pub decoded_values: u64,
    /// The values that have no checksum, no second source and no known format.
    pub unchecked_values: u64,
    /// The member and its cluster, if the WAL names them.
    pub ids: Option<WalMetadata>,
    /// The number of members in its cluster; 0 if that is not known.
    pub members: usize,
    /// Whether the result is no state that the member ever had, or may not be.
    pub(super) is_mixed: bool,
    /// The entry at which a replay from a base outside the database was contradicted.
    pub(super) diverges_at_index: Option<u64>,
    /// Whether no replay was contradicted, and the last has met the database at its revision.
    pub(super) is_in_step: bool,
    /// Whether the WAL does not end in an open segment.
    pub(super) is_end_unproven: bool,
    /// By how much the first unknown revision in a request is above the one that the replay gave.
    pub(super) revision_offset: i64,
    /// The entries in the result that only other members could confirm.
    pub unconfirmed: Option<Unconfirmed>,
    /// The highest revision that the member may hold; `i64::MAX` if nothing limits it.
    pub highest_revision: i64,
    /// The term and the index of the WAL's last entry.
    pub last_entry: (u64, u64),
    /// The index of the WAL's last request for users or roles; 0: there is none.
    pub last_user_change: u64,
    /// Whether the WAL or the revisions show that the database's tree is wrong.
    pub contradicts_tree: bool,
    /// Whether the result begins with all records of the backup.
    pub has_backup_base: bool,
    /// The revision of a backup of the same history, if that is later than the result's.
    pub later_backup: Option<i64>,
    /// Whether the WAL ends before the result does, so that it cannot show what followed.
    pub is_wal_behind: bool,
    /// Whether the WAL has writes of the v2 API, which the result lacks.
    pub has_v2_data: bool,
}

impl Report {
    /// The verdict.
    pub fn verdict(&self) -> Verdict {
        match self.revision {
            0 => Verdict::Nothing,
            _ if self.is_complete() && !self.is_end_unproven => Verdict::Exact,
            _ => Verdict::Partial,
        }
    }

    /// Whether the result is the member's state at its revision. Later writes may be lost.
    pub fn is_consistent(&self) -> bool {
        self.revision > 0 && !self.is_mixed && self.doubts.is_empty()
    }

    /// Whether it is a true state with all entries that can be read.
    pub(super) fn is_complete(&self) -> bool {
        self.is_consistent() && self.lost_entries == 0
    }

    pub(super) fn doubt_key(&mut self, key: &[u8], doubt: Doubt) {
        self.doubtful_count += 1;
        if self.doubtful_keys.len() < MAX_NAMED_KEYS {
            self.doubtful_keys.push((key.to_vec(), doubt));
        }
    }
}

/// Adds a finding to a short list, whose last line says that there are more.
pub(super) fn add_line(lines: &mut Vec<String>, file: &str, finding: impl fmt::Display) {
    if lines.len() < MAX_LINES {
        lines.push(format!("{file}: {finding}"));
    } else if lines.len() == MAX_LINES {
        lines.push(format!("{file}: there is more damage"));
    }
}
