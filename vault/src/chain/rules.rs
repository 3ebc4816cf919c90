//! The rules for committing, without any I/O.
//!
//! - An operation that is older than 6 hours makes no attempt to commit.
//! - If more than 10 minutes passed between reading the head and creating the commit, a listing
//!   must confirm the commit.
//! - A known head is used for probing for at most 6 days, and only while its object exists.
//! - Time grows within the chain, unless a wrong clock had set it far ahead of the store's clock.
//!
//! What may be deleted, and the floor, is decided in `holdfast_policies`.

use crate::proto::Commit;
use holdfast_policies::prune::KEPT_COMMITS;

/// The epoch of a chain that never had a revision log.
pub(crate) const FIRST_EPOCH: u64 = 1;
/// The longest life of an operation, in milliseconds of the clock that also counts suspend.
pub(crate) const OPERATION_LIMIT_MS: i64 = 6 * 3_600_000;
/// If more time than this passed since the head was read, LIST must confirm a created commit.
pub(crate) const CONFIRM_AFTER_MS: i64 = 10 * 60_000;
/// Objects that were uploaded longer ago than this are checked again before a commit names them.
pub(crate) const RECHECK_AFTER_MS: i64 = 3_600_000;
/// Orphans are deleted only if they are at least this old by the store's clock.
pub(crate) const ORPHAN_AGE_MS: i64 = 7 * 86_400_000;
/// A head that was read longer ago than this is not used for probing. The commits after it may have
/// been deleted, and a delayed request may have created one of their numbers again. It is one day
/// less than the shortest life of a commit (`holdfast_policies::prune::KEPT_COMMITS_MS`).
pub(crate) const PROBE_LIMIT_MS: i64 = 6 * 86_400_000;
/// After this time, a listing must confirm that a missing number is the end of the chain. A writer
/// would otherwise put its commit in the place of a lost one that has successors.
pub(crate) const UNLISTED_LIMIT_MS: i64 = 60_000;

/// How far a commit's time may be ahead of the store's clock.
pub(crate) const AHEAD_MS: i64 = 10 * 60_000;

/// How many commits are kept, and how often a ledger and a page are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChainLimits {
    /// The newest commits that are never deleted.
    pub kept_commits: u64,
    /// A ledger is written with each commit whose number is a multiple of this.
    pub ledger_every: u64,
    /// The largest number of catalogue entries in the head before they move to a page.
    pub page_entries: usize,
}

impl Default for ChainLimits {
    /// The values of docs/internals/format.md; only simulations use smaller ones.
    fn default() -> ChainLimits {
        ChainLimits {
            kept_commits: KEPT_COMMITS,
            ledger_every: 8,
            page_entries: super::catalogue::PAGE_ENTRIES,
        }
    }
}

/// A backup, or other work that ends with a commit. It starts when its base is read, and must not
/// commit after [`OPERATION_LIMIT_MS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    /// `Clock::boot_ms` at its start.
    pub started_boot_ms: i64,
}

impl Operation {
    /// An operation that starts now.
    pub fn begin(boot_ms: i64) -> Operation {
        Operation { started_boot_ms: boot_ms }
    }

    /// Whether the operation may still try to commit.
    pub(crate) fn may_attempt(&self, boot_ms: i64) -> bool {
        let age = boot_ms - self.started_boot_ms;
        (0..=OPERATION_LIMIT_MS).contains(&age)
    }
}

/// What was found under the name of our commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// Our bytes.
    Ours,
    /// Another writer's bytes.
    Other,
    /// Nothing.
    Nothing,
}

/// What to do after an attempt to create a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// The commit is stored.
    Won,
    /// Confirm by a listing after our own number. If anything newer exists, another writer may have
    /// used the number before.
    Confirm,
    /// Another writer's commit has the number.
    Lost,
    /// There is no commit with this number: try again.
    Retry,
    /// The operation is too old to try again.
    TooOld,
}

/// The next step after an attempt. `created`: the create returned success; `found`: what a GET of
/// the name returned otherwise. Times are from the clock that also counts suspend.
pub fn next_step(
    created: bool,
    found: Option<Found>,
    head_read_boot_ms: i64,
    operation: Operation,
    boot_ms: i64,
) -> Next {
    let ours = created || found == Some(Found::Ours);
    if ours {
        let slow = boot_ms - head_read_boot_ms > CONFIRM_AFTER_MS;
        return if slow { Next::Confirm } else { Next::Won };
    }
    match found {
        Some(Found::Other) => Next::Lost,
        _ if operation.may_attempt(boot_ms) => Next::Retry,
        _ => Next::TooOld,
    }
}

/// The time of the commit after `previous`. It is later than `previous`, and not far ahead of the
/// store's clock if that is known (`store_ms` above 0). If a wrong clock had set `previous` far
/// ahead, the time falls back once.
pub(crate) fn commit_time_ms(own_ms: i64, store_ms: i64, previous: Option<&Commit>) -> i64 {
    let bound = if store_ms > 0 { store_ms + AHEAD_MS } else { i64::MAX };
    match previous {
        Some(commit) if commit.time_ms < bound => own_ms.min(bound).max(commit.time_ms + 1),
        _ => own_ms.min(bound),
    }
}

/// Whether `commit`'s time may follow `previous`'s: it must be later, except for the one fall back
/// of [`commit_time_ms`].
pub(crate) fn time_follows(commit: &Commit, previous: &Commit) -> bool {
    let far_ahead = commit.store_time_ms > 0
        && previous.time_ms >= commit.store_time_ms.saturating_add(AHEAD_MS);
    commit.time_ms > previous.time_ms || far_ahead
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    #[test]
    fn the_next_step_depends_on_the_commit_that_was_found() {
        let operation = Operation::begin(0);
        let at = |created, found| next_step(created, found, 0, operation, MINUTE);
        assert_eq!(at(true, None), Next::Won);
        assert_eq!(at(false, Some(Found::Ours)), Next::Won);
        assert_eq!(at(false, Some(Found::Other)), Next::Lost);
        assert_eq!(at(false, Some(Found::Nothing)), Next::Retry);
        assert_eq!(next_step(true, None, 0, operation, 11 * MINUTE), Next::Confirm);
        assert_eq!(next_step(false, Some(Found::Ours), 0, operation, 11 * MINUTE), Next::Confirm);
        let late = 361 * MINUTE;
        assert_eq!(next_step(false, Some(Found::Nothing), late, operation, late), Next::TooOld);
        assert!(
            !Operation::begin(MINUTE).may_attempt(0),
            "a clock that went back allows no attempt"
        );
    }

    #[test]
    fn commit_times_always_grow() {
        let head = Commit { time_ms: 1_000_000, ..Default::default() };
        assert_eq!(commit_time_ms(5, 0, Some(&head)), 1_000_001);
        assert_eq!(commit_time_ms(2_000_000, 0, Some(&head)), 2_000_000);
    }

    /// Without the bound, one backup with a clock a year ahead would set the chain's time a year
    /// ahead for good, and retention would keep everything.
    #[test]
    fn a_commit_time_far_ahead_is_limited_and_then_corrected() {
        let head = Commit { time_ms: 1_000_000, ..Default::default() };
        let ahead = commit_time_ms(9_000_000, 1_000_000, Some(&head));
        assert_eq!(ahead, 1_000_000 + AHEAD_MS);
        // The wrong time was set while the store's clock was unknown. A commit that knows the
        // store's clock corrects it.
        let wrong = Commit { time_ms: 90_000_000, ..Default::default() };
        let healed = commit_time_ms(1_100_000, 1_100_050, Some(&wrong));
        assert_eq!(healed, 1_100_000);
        let commit = |time_ms, store_time_ms| Commit { time_ms, store_time_ms, ..head.clone() };
        assert!(time_follows(&commit(healed, 1_100_050), &wrong));
        assert!(!time_follows(&commit(healed, 0), &wrong), "the store's clock is unknown");
        assert!(!time_follows(&commit(999_999, 1_100_050), &head), "not far ahead");
        for (own, store) in [(5, 7), (9_000_000, 1_000_000), (1_100_000, 1_100_050), (3, 0)] {
            for previous in [&head, &wrong] {
                let next = commit(commit_time_ms(own, store, Some(previous)), store);
                assert!(time_follows(&next, previous), "{own} {store}");
            }
        }
    }
}
