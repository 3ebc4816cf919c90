//! Decides at which revision a new cluster begins.
//!
//! Clients remember revisions. A watch that resumes above the cluster's revision waits for it, and
//! misses all events before it. So a new cluster begins above every revision that may have been
//! served, with the history below it compacted. A resumed watch then fails, and its client reads
//! again.
//!
//! Nobody has recorded the last revisions of a lost cluster, so the clock gives the new revision:
//! it counts faster than etcd can write. That puts each restore above all earlier ones, whatever
//! their source and their machine. What is known of served revisions covers a clock that is behind.

use std::str::FromStr;

use serde::Serialize;

/// What `auto` adds to a served revision that the clock has not passed, as upstream advises.
const MARGIN: i64 = 1_000_000_000;

/// How fast the clock counts.
const REVISIONS_PER_MS: i64 = 100;

/// When it began to count: 2026-01-01.
const EPOCH_MS: i64 = 1_767_225_600_000;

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
    /// The highest revision in the backup, and in the data that the new cluster replaces.
    pub revision: i64,
    /// When the backup last recorded one, milliseconds since 1970; 0: unknown.
    pub recorded_ms: i64,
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
    /// The same, knowing that this revision was served too.
    #[must_use]
    pub(crate) fn including(self, revision: i64) -> Served {
        Served { revision: self.revision.max(revision), ..self }
    }

    /// A revision above all that may have been served.
    fn beyond(&self, now_ms: i64) -> i64 {
        let counted =
            |since_ms| now_ms.saturating_sub(since_ms).max(0).saturating_mul(REVISIONS_PER_MS);
        if counted(EPOCH_MS) > self.revision.saturating_add(UNSAVED_REVISIONS) {
            return counted(EPOCH_MS);
        }
        let unrecorded = if self.recorded_ms > 0 { counted(self.recorded_ms) } else { 0 };
        self.revision.saturating_add(MARGIN).saturating_add(unrecorded)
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
        let served = served.including(revision);
        let (highest, given) = (served.revision, "as given by --bump".to_owned());
        let (to, by, reason) = match choice {
            BumpChoice::None => return Ok(BumpDecision { to: None, reason: given }),
            BumpChoice::By(by) => {
                let from = if revision.saturating_add(by) > highest { revision } else { highest };
                (from.saturating_add(by), by, given)
            }
            BumpChoice::Auto => {
                let reason =
                    format!("clients have seen revision {highest}, and perhaps later ones");
                (served.beyond(now_ms), MARGIN, reason)
            }
        };
        if to <= highest || to == i64::MAX {
            return Err(BumpError { by, revision: highest });
        }
        Ok(BumpDecision { to: Some(to), reason })
    }

    /// Decides for a snapshot file. Each member of a cluster may be restored from an export of its
    /// own, and those must agree. So neither the clock nor a few later writes change the result.
    ///
    /// # Errors
    /// As for [`BumpDecision::decide`].
    pub fn for_file(
        choice: BumpChoice,
        revision: i64,
        served: &Served,
    ) -> Result<BumpDecision, BumpError> {
        let mut decision = BumpDecision::decide(choice, revision, served, 0)?;
        if choice == BumpChoice::Auto {
            decision.to = decision.to.map(|to| to.saturating_add(MARGIN - to % MARGIN));
        }
        Ok(decision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW_MS: i64 = 1_800_000_000_000;
    const BY_CLOCK: i64 = 3_277_440_000_000;

    #[test]
    fn the_revision_passes_all_that_is_known_unless_it_is_kept() {
        for (choice, known, now_ms, to) in [
            (BumpChoice::Auto, 950, NOW_MS, Some(BY_CLOCK)),
            (BumpChoice::Auto, 0, 0, Some(MARGIN + 900)),
            (BumpChoice::Auto, BY_CLOCK - 5, NOW_MS, Some(BY_CLOCK - 5 + MARGIN + 100_000)),
            (BumpChoice::Auto, i64::MAX - 5, NOW_MS, None),
            (BumpChoice::None, 950, NOW_MS, None),
            (BumpChoice::By(100), 950, NOW_MS, Some(1000)),
            (BumpChoice::By(10), 950, NOW_MS, Some(960)),
            (BumpChoice::By(i64::MAX), 950, NOW_MS, None),
            (BumpChoice::By(0), 950, NOW_MS, None),
        ] {
            let served = Served { revision: known, recorded_ms: NOW_MS - 1000 };
            let decided = BumpDecision::decide(choice, 900, &served, now_ms);
            assert_eq!(decided.ok().and_then(|bump| bump.to), to, "{choice} {known} {now_ms}");
        }
        assert_eq!("7".parse(), Ok(BumpChoice::By(7)));
        assert!("0".parse::<BumpChoice>().is_err() && "-4".parse::<BumpChoice>().is_err());
    }

    #[test]
    fn exports_of_one_state_agree_while_its_cluster_goes_on() {
        for (known, recorded_ms) in [(0, 0), (950, NOW_MS), (500_000, NOW_MS + 60_000)] {
            let served = Served { revision: known, recorded_ms };
            let to = |choice| BumpDecision::for_file(choice, 900, &served).unwrap().to;
            assert_eq!(to(BumpChoice::Auto), Some(2 * MARGIN));
            assert_eq!(to(BumpChoice::By(1_000_000)), Some(1_000_900));
        }
    }

    proptest! {
        /// Each cluster writes 50,000 revisions a second. Its successor may know that or not, and
        /// its backup may have any date.
        #[test]
        fn each_new_cluster_begins_above_what_the_last_has_served(
            lives in prop::collection::vec((1000..10i64.pow(9), 0..NOW_MS, any::<bool>()), 1..8),
        ) {
            let (mut now_ms, mut seen) = (NOW_MS, 950);
            for (lifetime_ms, recorded_ms, is_known) in lives {
                let served = Served { revision: if is_known { seen } else { 0 }, recorded_ms };
                let to = BumpDecision::decide(BumpChoice::Auto, 900, &served, now_ms)?.to.unwrap();
                prop_assert!(to > seen, "{to} after {seen}");
                (now_ms, seen) = (now_ms + lifetime_ms, to + lifetime_ms * 50);
            }
        }
    }
}
