//! Decides at which revision a new cluster begins.
//!
//! Clients remember revisions. A watch that resumes above the cluster's revision waits for it, and
//! misses all events before it. So a new cluster begins above every revision that may have been
//! served, with the history below it compacted. A resumed watch then fails, and its client reads
//! again.
//!
//! Nobody has recorded the last revisions of a lost cluster, so the margin grows with the time
//! since the last record, faster than etcd can write. That also puts a second restore of a backup
//! above all that the first one has served, even on another machine.

use std::str::FromStr;

use serde::Serialize;

/// What `auto` adds to the highest served revision, as upstream advises.
pub const BUMP_MARGIN: i64 = 1_000_000_000;

/// What it adds to that for each millisecond.
const MARGIN_PER_MS: i64 = 100;

/// The margin of a file grows from this time on, 2026-01-01, since a copy has a new date.
const FILE_EPOCH_MS: i64 = 1_767_225_600_000;

/// By how many revisions a stopped member's database can be behind what it has served.
const UNSAVED_REVISIONS: i64 = 10_000;

/// The value of `--bump`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BumpChoice {
    /// Raise the revision above all that clients may have seen.
    #[default]
    Auto,
    /// Keep the revision.
    None,
    /// Add this number to the restored revision, or to a served one that the sum would not pass.
    By(i64),
}

/// What is known of the revisions that clients have seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Served {
    /// The highest revision that the backup records.
    pub recorded: i64,
    /// When it was recorded, milliseconds since 1970; 0: unknown.
    pub recorded_ms: i64,
    /// Whether that time is only the date of a snapshot file.
    pub is_of_file: bool,
    /// The highest revision in the data that the new cluster replaces.
    pub replaced: i64,
}

/// Whether the revision is raised, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BumpDecision {
    /// The raised revision; `None` if it is kept.
    pub to: Option<i64>,
    /// Why.
    pub reason: String,
}

/// An invalid value of `--bump`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not `auto`, `none` or a number of at least 1")]
pub struct InvalidBump(String);

/// A bump that gives no valid higher revision.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("revision {revision} cannot be raised by {by}: give --bump a smaller number, or `none`")]
pub struct BumpError {
    by: i64,
    revision: i64,
}

impl FromStr for BumpChoice {
    type Err = InvalidBump;

    fn from_str(text: &str) -> Result<Self, InvalidBump> {
        match text.trim() {
            "auto" => Ok(BumpChoice::Auto),
            "none" => Ok(BumpChoice::None),
            number => match number.parse() {
                Ok(by) if by > 0 => Ok(BumpChoice::By(by)),
                _ => Err(InvalidBump(text.to_owned())),
            },
        }
    }
}

impl std::fmt::Display for BumpChoice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BumpChoice::Auto => f.write_str("auto"),
            BumpChoice::None => f.write_str("none"),
            BumpChoice::By(by) => write!(f, "{by}"),
        }
    }
}

impl Served {
    /// The same, knowing that replaced data has this revision.
    #[must_use]
    pub fn replacing(self, revision: i64) -> Served {
        Served { replaced: self.replaced.max(revision), ..self }
    }

    /// The highest revision that is known.
    pub fn highest(&self) -> i64 {
        self.recorded.max(self.replaced)
    }

    /// A revision above all that may have been served. The replaced data counts only if the clock
    /// falls short of it, because a later restore on another machine will not know that data.
    fn beyond(&self, revision: i64, now_ms: i64) -> i64 {
        let grown = |since_ms| now_ms.saturating_sub(since_ms).max(0).saturating_mul(MARGIN_PER_MS);
        let since_record = if self.recorded_ms > 0 { grown(self.recorded_ms) } else { 0 };
        let by_record = self.recorded.max(revision).saturating_add(since_record);
        let by_epoch = if self.is_of_file { grown(FILE_EPOCH_MS) } else { 0 };
        let by_clock = by_record.max(by_epoch).saturating_add(BUMP_MARGIN);
        match by_clock > self.replaced.saturating_add(UNSAVED_REVISIONS) {
            true => by_clock,
            false => self.replaced.saturating_add(BUMP_MARGIN),
        }
    }
}

impl BumpDecision {
    /// Decides for a new cluster whose data has this `revision`.
    ///
    /// # Errors
    /// The result would not be higher, or too high for a revision.
    pub fn decide(
        choice: BumpChoice,
        revision: i64,
        served: &Served,
        now_ms: i64,
    ) -> Result<BumpDecision, BumpError> {
        let (highest, given) = (served.highest().max(revision), "as given by --bump".to_owned());
        let (to, by, reason) = match choice {
            BumpChoice::None => return Ok(BumpDecision { to: None, reason: given }),
            BumpChoice::By(by) => {
                let from = if revision.saturating_add(by) > highest { revision } else { highest };
                (from.saturating_add(by), by, given)
            }
            BumpChoice::Auto => {
                let reason =
                    format!("clients have seen revision {highest}, and perhaps later ones");
                (served.beyond(revision, now_ms), BUMP_MARGIN, reason)
            }
        };
        if to <= highest || to == i64::MAX {
            return Err(BumpError { by, revision: highest });
        }
        Ok(BumpDecision { to: Some(to), reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    fn raised(choice: BumpChoice, served: Served) -> Option<i64> {
        BumpDecision::decide(choice, 900, &served, NOW_MS).ok()?.to
    }

    #[test]
    fn the_revision_passes_all_that_is_known_unless_it_is_kept() {
        let known = |recorded, replaced| Served { recorded, replaced, ..Served::default() };
        for (choice, served, to) in [
            (BumpChoice::Auto, known(900, 0), Some(BUMP_MARGIN + 900)),
            (BumpChoice::Auto, known(950, 970), Some(BUMP_MARGIN + 950)),
            (BumpChoice::Auto, known(950, BUMP_MARGIN), Some(2 * BUMP_MARGIN)),
            (BumpChoice::Auto, known(i64::MAX - 5, 0), None),
            (BumpChoice::None, known(950, 0), None),
            (BumpChoice::By(100), known(950, 0), Some(1000)),
            (BumpChoice::By(10), known(950, 970), Some(980)),
            (BumpChoice::By(i64::MAX), known(950, 0), None),
            (BumpChoice::By(0), known(950, 0), None),
        ] {
            assert_eq!(raised(choice, served), to, "{choice} {served:?}");
        }
        assert_eq!("7".parse(), Ok(BumpChoice::By(7)));
        assert!("0".parse::<BumpChoice>().is_err() && "-4".parse::<BumpChoice>().is_err());
    }

    proptest! {
        /// Each cluster writes 50,000 revisions a second. A file may be copied before each restore.
        #[test]
        fn each_restore_of_one_backup_begins_above_what_the_last_has_served(
            is_of_file: bool,
            restores in prop::collection::vec((1000..10i64.pow(9), any::<[bool; 2]>()), 1..8),
        ) {
            let (mut now_ms, mut seen) = (NOW_MS, 950);
            for (lifetime_ms, [is_copied, has_old_data]) in restores {
                let recorded_ms = if is_of_file && is_copied { now_ms } else { NOW_MS - 86_400_000 };
                let replaced = if has_old_data { seen } else { 0 };
                let served = Served { recorded: 950, recorded_ms, is_of_file, replaced };
                let to = BumpDecision::decide(BumpChoice::Auto, 900, &served, now_ms)?.to.unwrap();
                prop_assert!(to > seen, "{to} after {seen}");
                (now_ms, seen) = (now_ms + lifetime_ms, to + lifetime_ms * 50);
            }
        }
    }
}
