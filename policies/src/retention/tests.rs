//! Retention: examples of each rule. `tests/invariants.rs` checks invariants for random histories.

mod invariants;

use super::*;
use std::collections::BTreeSet;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// 2026-11-20T12:00:00Z.
const NOON_MS: i64 = 1_795_176_000_000;
/// At noon, snapshots with a later time are from the future.
const LATEST_MS: i64 = NOON_MS + 60_000;

fn fact(number: u64, time_ms: i64) -> SnapshotFact {
    let revision = i64::try_from(number).unwrap() * 100;
    let timeline = b"first".to_vec();
    let (proven_level, restorable, pin) = (None, true, None);
    SnapshotFact { number, time_ms, revision, proven_level, timeline, restorable, pin }
}

fn none() -> RetentionPolicy {
    let (last, hourly, daily, weekly, monthly) = (0, 0, 0, 0, 0);
    RetentionPolicy { last, hourly, daily, weekly, monthly, ..RetentionPolicy::default() }
}

fn at_noon(snapshots: &[SnapshotFact], policy: &RetentionPolicy) -> Vec<RetentionDecision> {
    evaluate(snapshots, policy, Clocks::single(NOON_MS), &Zone::utc())
}

fn kept(decisions: &[RetentionDecision]) -> BTreeSet<u64> {
    decisions.iter().filter(|decision| decision.is_kept()).map(|decision| decision.number).collect()
}

fn reasons(decisions: &[RetentionDecision], number: u64) -> Vec<String> {
    let decision = decisions.iter().find(|decision| decision.number == number).unwrap();
    match &decision.outcome {
        Outcome::Keep(reasons) => reasons.iter().map(ToString::to_string).collect(),
        Outcome::Forget(reasons) => reasons.iter().map(|reason| format!("not: {reason}")).collect(),
    }
}

#[test]
fn all_reasons_are_listed() {
    let mut snapshots: Vec<_> = (0..30)
        .map(|n| fact(n + 1, NOON_MS - (29 - i64::try_from(n).unwrap()) * HOUR_MS))
        .collect();
    snapshots[0].pin = Some(Pin { reason: "audit".into(), expires_ms: None });
    snapshots[1].pin = Some(Pin { reason: "upgrade".into(), expires_ms: Some(NOON_MS - HOUR_MS) });
    snapshots[4].proven_level = Some(6);
    let policy = RetentionPolicy {
        last: 24,
        within: Some(Duration::from_secs(7_200)),
        hourly: 2,
        daily: 2,
        ..none()
    };
    let decisions = at_noon(&snapshots, &policy);
    assert_eq!(
        reasons(&decisions, 30),
        [
            "newest",
            "last restorable",
            "last 1 of 24",
            "within 2h (age 0s)",
            "hourly 2026-11-20 12h+00:00",
            "daily 2026-11-20"
        ]
    );
    assert_eq!(reasons(&decisions, 28), ["last 3 of 24"]);
    assert_eq!(reasons(&decisions, 1), ["pinned: audit"]);
    assert_eq!(reasons(&decisions, 5), ["newest proven at level 6 (etcd starts)"]);
    assert_eq!(
        reasons(&decisions, 2),
        [
            "not: its pin expired 1h ago: upgrade",
            "not: not among the last 24",
            "not: older than 2h (age 1d4h)",
            "not: older than the 2 hourly snapshots to keep",
            "not: snapshot 17 is kept for daily 2026-11-19"
        ]
    );
}

#[test]
fn future_snapshots_do_not_count_for_rules() {
    let snapshots =
        [fact(1, NOON_MS - DAY_MS), fact(2, NOON_MS - HOUR_MS), fact(3, NOON_MS + 30 * DAY_MS)];
    let decisions = at_noon(&snapshots, &RetentionPolicy { monthly: 1, ..none() });
    assert_eq!(reasons(&decisions, 2), ["last restorable", "monthly 2026-11"]);
    let future = "its time is 30d in the future, so no rule applies yet";
    assert_eq!(reasons(&decisions, 3), ["newest", "last restorable", future]);
    assert_eq!(reasons(&decisions, 1), ["not: snapshot 2 is kept for monthly 2026-11"]);
}

/// A store reports only whole seconds, so its clock can be behind a snapshot that was just taken.
/// Without a tolerance, that snapshot would count as one from the future, and one more than
/// configured would be kept.
#[test]
fn snapshot_taken_right_now_counts_for_rules() {
    let policy = RetentionPolicy { last: 1, within: Some(Duration::from_secs(3_600)), ..none() };
    let decisions_for = |taken_ms| {
        let snapshots = [fact(1, NOON_MS - DAY_MS), fact(2, taken_ms)];
        let clocks = Clocks { own_ms: NOON_MS + 1_000, store_ms: Some(NOON_MS) };
        evaluate(&snapshots, &policy, clocks, &Zone::utc())
    };
    for taken_ms in [NOON_MS, NOON_MS + 999, LATEST_MS] {
        let decisions = decisions_for(taken_ms);
        assert_eq!(
            reasons(&decisions, 1),
            ["not: not among the last 1", "not: older than 1h (age 1d)"]
        );
        assert!(reasons(&decisions, 2).contains(&"within 1h (age 0s)".to_owned()), "{taken_ms}");
    }
    let decisions = decisions_for(LATEST_MS + 1);
    assert_eq!(reasons(&decisions, 1), ["last restorable", "last 1 of 1"]);
}

#[test]
fn damaged_snapshots_are_kept_as_if_they_were_whole() {
    let damaged = |number, time_ms| SnapshotFact { restorable: false, ..fact(number, time_ms) };
    let noon = NOON_MS;
    let snapshots =
        [damaged(1, noon - 3), damaged(2, noon - 2), damaged(3, noon - 1), fact(4, noon)];
    let decisions = at_noon(&snapshots, &RetentionPolicy { last: 3, ..none() });
    assert_eq!(reasons(&decisions, 1), ["not: not restorable"]);
    assert_eq!(reasons(&decisions, 2), ["damaged, but kept as if it were whole: last 3 of 3"]);
    assert_eq!(reasons(&decisions, 3), ["damaged, but kept as if it were whole: last 2 of 3"]);
    assert_eq!(reasons(&decisions, 4), ["newest", "last restorable", "last 1 of 3"]);
}

#[test]
fn damaged_snapshots_do_not_count_for_rules() {
    let damaged = |number, time_ms| SnapshotFact { restorable: false, ..fact(number, time_ms) };
    let snapshots = [fact(1, NOON_MS - 2), damaged(2, NOON_MS - 1), damaged(3, NOON_MS)];
    let decisions = at_noon(&snapshots, &RetentionPolicy { last: 1, ..none() });
    assert_eq!(reasons(&decisions, 1), ["last restorable", "last 1 of 1"]);
    assert_eq!(reasons(&decisions, 2), ["not: not restorable"]);
    assert_eq!(reasons(&decisions, 3), ["newest"]);
    let decisions = at_noon(&snapshots[1..], &RetentionPolicy { last: 1, ..none() });
    assert_eq!(reasons(&decisions, 2), ["nothing is forgotten: no snapshot is restorable"]);
}

#[test]
fn now_is_the_earlier_clock() {
    let snapshots = [fact(1, NOON_MS - HOUR_MS), fact(2, NOON_MS)];
    let policy = RetentionPolicy { within: Some(Duration::from_secs(3_601)), ..none() };
    let minutes = |n: i64| NOON_MS + n * 60_000;
    // One of the clocks is nine minutes ahead. No snapshot is lost because of it.
    for (own_ms, store_ms) in [(minutes(9), minutes(0)), (minutes(0), minutes(9))] {
        let clocks = Clocks { own_ms, store_ms: Some(store_ms) };
        assert_eq!(kept(&evaluate(&snapshots, &policy, clocks, &Zone::utc())).len(), 2);
    }
    let late = evaluate(&snapshots, &policy, Clocks::single(minutes(9)), &Zone::utc());
    assert_eq!(kept(&late), BTreeSet::from([2]));
}

#[test]
fn default_policy_thins_out_a_year_of_hourly_snapshots() {
    let hours = 365 * 24;
    let snapshots: Vec<_> = (0..hours)
        .map(|n| fact(u64::try_from(n).unwrap() + 1, NOON_MS - (hours - 1 - n) * HOUR_MS))
        .collect();
    let decisions = at_noon(&snapshots, &RetentionPolicy::default());
    // Some snapshots count for several of the 24 hours, 7 days, 5 weeks and 12 months.
    let kept = kept(&decisions);
    assert!((40..=48).contains(&kept.len()), "{}", kept.len());
    // Applying the policy every hour, as an agent does, leaves the same snapshots.
    let mut rolling: Vec<SnapshotFact> = Vec::new();
    for snapshot in &snapshots {
        rolling.push(snapshot.clone());
        let clocks = Clocks::single(snapshot.time_ms);
        let decisions = evaluate(&rolling, &RetentionPolicy::default(), clocks, &Zone::utc());
        rolling.retain(|fact| decisions.iter().any(|v| v.number == fact.number && v.is_kept()));
    }
    assert_eq!(rolling.iter().map(|fact| fact.number).collect::<BTreeSet<_>>(), kept);
}

/// The good state, an accident, and backups after it, minute by minute. With only one snapshot per
/// hour, the last good one would be replaced within the hour.
#[test]
fn default_policy_keeps_a_backup_from_before_an_accident() {
    let mut snapshots = Vec::new();
    for number in 1..=24 {
        snapshots.push(fact(number, NOON_MS + i64::try_from(number).unwrap() * 60_000));
        let clocks = Clocks::single(snapshots[snapshots.len() - 1].time_ms);
        let decisions = evaluate(&snapshots, &RetentionPolicy::default(), clocks, &Zone::utc());
        assert!(decisions.iter().all(RetentionDecision::is_kept), "{number}: {decisions:?}");
    }
}

/// Without this rule, the first snapshots of a new timeline would replace the last good one of the
/// previous timeline within the same hour.
#[test]
fn last_snapshot_of_an_older_timeline_is_kept_for_a_while() {
    let of = |number, hours: i64, timeline: &str| SnapshotFact {
        timeline: timeline.as_bytes().to_vec(),
        ..fact(number, NOON_MS - hours * HOUR_MS)
    };
    let mut snapshots = vec![of(1, 200, "a"), of(2, 199, "a"), of(3, 30, "b"), of(4, 29, "b")];
    snapshots.extend([of(5, 2, "c"), of(6, 1, "c")]);
    let policy = |days: u64| RetentionPolicy {
        last: 1,
        lineages: Duration::from_secs(days * 86_400),
        ..none()
    };
    let kept = |days: u64, snapshots: &[SnapshotFact]| -> Vec<u64> {
        let decisions = at_noon(snapshots, &policy(days));
        decisions.iter().filter(|decision| decision.is_kept()).map(|one| one.number).collect()
    };
    assert_eq!(kept(30, &snapshots), [2, 4, 6]);
    assert_eq!(kept(2, &snapshots), [4, 6]);
    assert_eq!(kept(1, &snapshots), [6]);
    assert_eq!(kept(0, &snapshots), [6]);
    snapshots[3].restorable = false;
    assert_eq!(
        kept(30, &snapshots),
        [2, 3, 4, 6],
        "the newest restorable one of the timeline is kept as well"
    );
}
