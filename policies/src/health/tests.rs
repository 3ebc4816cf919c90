//! The rules by which a failure begins, counts and ends.

use super::*;
use proptest::prelude::*;

const NOW: i64 = 1000;

fn failed(check: Check, subject: Subject, time_ms: i64) -> Observation {
    let text = subject.to_string();
    Observation { at: Stamp::time(time_ms), ..Observation::failed(check, subject, text) }
}

fn passed(check: Check, subject: Subject, time_ms: i64) -> Observation {
    Observation::passed(check, subject, Stamp::time(time_ms))
}

fn judged(observations: &[Observation]) -> Verdict {
    let objects = [("old".to_owned(), 1..4), ("shared".to_owned(), 3..u64::MAX)].into();
    assess(
        observations,
        &Inventory { snapshots: [1, 3, 5].into(), objects, given_up: [].into() },
        NOW,
    )
}

#[test]
fn damage_breaks_every_snapshot_that_needs_the_object() {
    for (id, broken, problems) in
        [("old", vec![1, 3], 0), ("shared", vec![3, 5], 1), ("gone", vec![], 0)]
    {
        let verdict = judged(&[failed(Check::Integrity, Subject::Object(id.into()), 1)]);
        assert_eq!((Vec::from_iter(verdict.broken), verdict.problems.len()), (broken, problems));
    }
}

#[test]
fn what_was_not_checked_is_not_good() {
    assert_eq!(judged(&[]).outcome(), Outcome::Unknown);
    let with = |other| {
        let verdict = judged(&[passed(Check::NewestState, Subject::Cluster, 1), other]);
        (verdict.recoverable, verdict.outcome())
    };
    use Outcome::{Failed, Passed, Unknown};
    assert_eq!(with(passed(Check::Drill, Subject::Cluster, 1)), (Passed, Passed));
    assert_eq!(with(Observation::unknown(Check::Drill, Subject::Cluster, "")), (Passed, Unknown));
    assert_eq!(with(failed(Check::Drill, Subject::Cluster, 1)), (Unknown, Failed));
    assert_eq!(with(failed(Check::ControlPlane, Subject::Cluster, 1)), (Passed, Failed));
    assert_eq!(with(failed(Check::Rebuild, Subject::Snapshot(5), 1)), (Failed, Failed));
    assert_eq!(with(failed(Check::Rebuild, Subject::Snapshot(3), 1)), (Passed, Passed));
}

#[test]
fn a_failed_drill_of_an_older_snapshot_is_listed_once() {
    let older = failed(Check::Drill, Subject::Snapshot(3), 1);
    let mut all = vec![older, failed(Check::LastDrill, Subject::Cluster, 1)];
    assert_eq!((judged(&all).warnings.len(), judged(&all).notes.len()), (1, 0));
    all.push(passed(Check::LastDrill, Subject::Cluster, 2));
    assert_eq!((judged(&all).warnings.len(), judged(&all).notes.len()), (0, 1));
}

#[test]
fn a_wrong_clock_ends_no_failure() {
    let stands = |failure: (u64, i64), pass: (u64, i64)| {
        let stamp = |(commit, time_ms)| Stamp { commit, time_ms };
        let failure =
            Observation { at: stamp(failure), ..failed(Check::Drill, Subject::Cluster, 0) };
        failure.stands([&Observation::passed(Check::Drill, Subject::Cluster, stamp(pass))], NOW)
    };
    assert!(stands((8, 10), (7, 20)) && stands((0, 10), (7, NOW + 1)));
    assert!(!stands((7, NOW + 1), (8, 20)) && !stands((7, 10), (8, NOW + 1)));
}

#[test]
fn an_outage_ends_when_its_agent_is_silent() {
    for (until_ms, problems) in [(NOW, 1), (NOW - 1, 0)] {
        let outage = failed(Check::Service, Subject::Agent(1), 1);
        let verdict = judged(&[Observation { until_ms: Some(until_ms), ..outage }]);
        assert_eq!(verdict.problems.len(), problems);
    }
}

#[test]
fn stored_names_keep_their_meaning() {
    let names = "NewestState Stores Round History Backup \
                 Service Replica Locks Files ControlPlane Integrity Rebuild \
                 Drill Decryption KeyFile ApiServer Server ScheduledDrill Schedule LastRound \
                 LastDrill Certificates Upkeep";
    names.split(' ').for_each(|name| assert_eq!(Check::named(name).name(), name));
    assert_eq!(judged(&[failed(Check::named("Later"), "later/1".into(), 1)]).problems.len(), 1);
    for text in ["cluster", "snapshot/7", "object/c/1/log/2/3", "agent/9", "name/s3://a/b"] {
        assert_eq!(Subject::from(text).to_string(), text);
    }
}

proptest! {
    #[test]
    fn the_last_result_of_each_check_on_each_subject_counts(
        results in prop::collection::vec((0..3usize, 0..2usize, 0..3usize), 0..30)
            .prop_map(|results| Vec::from_iter((1i64..).zip(results)))
            .prop_shuffle()
    ) {
        let observations = Vec::from_iter(results.iter().map(|(time_ms, result)| {
            let (check, subject, outcome) = result;
            let check = [Check::Drill, Check::KeyFile, Check::Replica][*check];
            let outcome = [Outcome::Passed, Outcome::Failed, Outcome::Unknown][*outcome];
            let subject = ["cluster", "name/a"][*subject].into();
            Observation { outcome, ..failed(check, subject, *time_ms) }
        }));
        let (mut in_order, mut model) = (observations.clone(), BTreeSet::new());
        in_order.sort_by_key(|seen| seen.at.time_ms);
        for seen in in_order {
            match seen.outcome {
                Outcome::Passed => drop(model.remove(&(seen.check, seen.text))),
                Outcome::Failed => drop(model.insert((seen.check, seen.text))),
                Outcome::Unknown => {}
            }
        }
        let problems = judged(&observations).problems.into_iter();
        let mut problems = Vec::from_iter(problems.map(|problem| (problem.check, problem.text)));
        problems.sort();
        prop_assert_eq!(problems, Vec::from_iter(model));
    }
}
