//! Keeps a flood of snapshots from pushing the scheduled ones out.
//!
//! For the rule `last`, a snapshot counts only if most of a schedule's interval lies between it and
//! one of its neighbours. The other rules count hours and days, which a flood can only fill by
//! claiming times in the past.

use super::{KeepReason, RetentionDecision, SnapshotFact};
use crate::clocks::Clocks;
use crate::duration::millis;
use std::time::Duration;

/// Keeps the newest `last` snapshots that stand apart; the newest of all is one of them.
/// `decisions` are those of [`super::evaluate`] for `snapshots`.
pub fn keep_through_flood(
    decisions: &mut [RetentionDecision],
    snapshots: &[SnapshotFact],
    last: u32,
    interval: Duration,
) {
    let mut ordered: Vec<&SnapshotFact> = snapshots.iter().collect();
    ordered.sort_by_key(|fact| fact.number);
    let follows_pause = |at: usize| {
        let pair = ordered.get(at.checked_sub(1)?).zip(ordered.get(at))?;
        Some(pair.1.time_ms.saturating_sub(pair.0.time_ms) >= millis(interval) / 4 * 3)
    };
    let stands_apart =
        |at: &usize| follows_pause(*at) == Some(true) || follows_pause(at + 1) != Some(false);
    let apart = (0..ordered.len()).rev().filter(stands_apart).filter(|at| ordered[*at].restorable);
    for at in apart.take(last as usize) {
        decisions[at].keep_anyway(KeepReason::BeforeFlood { of: last });
    }
}

/// The snapshots, each at least as late as those before it; `None`: they are so already. Times in
/// the future are passed on to no other snapshot.
pub fn without_backdating(snapshots: &[SnapshotFact], clocks: Clocks) -> Option<Vec<SnapshotFact>> {
    let mut ordered = snapshots.to_vec();
    ordered.sort_by_key(|fact| fact.number);
    let (mut latest_ms, mut is_changed) = (i64::MIN, false);
    for fact in ordered.iter_mut().filter(|fact| fact.time_ms <= clocks.latest_ms()) {
        is_changed |= fact.time_ms < latest_ms;
        latest_ms = latest_ms.max(fact.time_ms);
        fact.time_ms = latest_ms;
    }
    is_changed.then_some(ordered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::{RetentionPolicy, evaluate};
    use crate::zone::Zone;

    fn facts(minutes: &[i64]) -> Vec<SnapshotFact> {
        let fact = |(number, minute): (u64, &i64)| SnapshotFact {
            number,
            time_ms: minute * 60_000,
            revision: 0,
            proven_level: None,
            timeline: Vec::new(),
            restorable: true,
            pin: None,
        };
        (1..).zip(minutes).map(fact).collect()
    }

    /// The minutes of the snapshots that `last` keeps with hourly backups.
    fn kept(minutes: &[i64], last: u32) -> Vec<i64> {
        let facts = facts(minutes);
        let policy = RetentionPolicy {
            last,
            hourly: 0,
            daily: 0,
            weekly: 0,
            monthly: 0,
            ..RetentionPolicy::default()
        };
        let mut decisions = evaluate(&facts, &policy, Clocks::single(1 << 40), &Zone::utc());
        keep_through_flood(&mut decisions, &facts, last, Duration::from_secs(3600));
        minutes.iter().zip(decisions).filter(|(_, it)| it.is_kept()).map(|(at, _)| *at).collect()
    }

    #[test]
    fn scheduled_snapshots_outlast_a_flood() {
        let flooded = [0, 60, 120, 180, 181, 182, 183, 184, 185, 186];
        assert_eq!(kept(&flooded, 4), [60, 120, 180, 183, 184, 185, 186]);
        assert_eq!(kept(&flooded, 1), [186]);
    }

    #[test]
    fn a_time_in_the_past_is_corrected_but_one_in_the_future_corrects_nothing() {
        let corrected = |minutes| without_backdating(&facts(minutes), Clocks::single(6_000_000));
        assert_eq!(corrected(&[10, 50, 5, 40, 60]), Some(facts(&[10, 50, 50, 50, 60])));
        assert_eq!(corrected(&[10, 9_000, 20, 20]), None);
    }

    #[test]
    fn without_a_flood_or_without_a_schedule_nothing_more_is_kept() {
        assert_eq!(kept(&[0, 60, 120, 180, 240], 3), [120, 180, 240]);
        assert_eq!(kept(&[0, 1, 2, 3, 4], 2), [3, 4]);
    }
}
