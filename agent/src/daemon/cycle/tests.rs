//! Tests of the daemon's decisions: single cases, and random sequences of events against the rules
//! in `cycle.rs`.

use super::*;
use holdfast_policies::zone::Zone;
use proptest::prelude::*;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 / 3600 * 3600 + seconds).unwrap()
}

fn settings() -> Settings {
    let schedule = |line| Schedule::parse(line, &Zone::utc()).unwrap();
    Settings {
        backups: schedule("0 * * * *"),
        drills: Some(schedule("30 */6 * * *")),
        prune: true,
        backoff: Backoff {
            first: SignedDuration::from_secs(30),
            longest: SignedDuration::from_secs(900),
        },
        grace: SignedDuration::from_secs(20),
    }
}

/// The same with a drill at half past each hour.
fn drilling() -> Settings {
    let drills = Some(Schedule::parse("30 * * * *", &Zone::utc()).unwrap());
    Settings { drills, ..settings() }
}

fn ran(seconds: i64) -> RunHistory {
    let moment = Some(at(seconds));
    RunHistory {
        last_backup: moment,
        last_attempt: moment,
        last_drill: moment,
        ..RunHistory::default()
    }
}

fn started(actions: &[Action]) -> Option<Job> {
    actions.iter().find_map(|action| match action {
        Action::Start(job, _) => Some(*job),
        _ => None,
    })
}

#[test]
fn a_backup_is_followed_by_a_prune_and_a_drill() {
    let mut cycle = Cycle::new(settings(), RunHistory::default());
    assert_eq!(started(&cycle.step(Event::Wake, at(10))), Some(Job::Backup));
    assert_eq!(cycle.step(Event::Wake, at(20)), [], "a job runs");
    let actions = cycle.step(Event::Finished(Job::Backup, Ending::Done), at(40));
    assert_eq!(actions, [Action::Start(Job::Prune, Cause::AfterBackup)]);
    let actions = cycle.step(Event::Finished(Job::Prune, Ending::Failed), at(50));
    assert_eq!(
        started(&actions),
        Some(Job::Drill),
        "it has never run, and now there is a snapshot"
    );
    let actions = cycle.step(Event::Finished(Job::Drill, Ending::Done), at(90));
    assert_eq!(actions, [Action::WaitUntil(at(3600))]);
    assert_eq!(cycle.step(Event::Wake, at(3599)), [Action::WaitUntil(at(3600))]);
    let actions = cycle.step(Event::Wake, at(3600));
    assert_eq!(
        actions,
        [Action::Start(Job::Backup, Cause::Schedule(RunReason::Tick { at: at(3600) }))]
    );
}

#[test]
fn missed_backups_are_made_up_for_by_one() {
    let mut cycle = Cycle::new(settings(), ran(-5 * 3600));
    let actions = cycle.step(Event::Wake, at(10));
    let reason = RunReason::Missed { first: at(-4 * 3600), count: 5 };
    assert_eq!(actions, [Action::Start(Job::Backup, Cause::Schedule(reason))]);
    cycle.step(Event::Finished(Job::Backup, Ending::Done), at(20));
    cycle.step(Event::Finished(Job::Prune, Ending::Done), at(30));
    assert_eq!(started(&cycle.step(Event::Wake, at(60))), None);
}

#[test]
fn pauses_after_failed_backups_double_also_over_restarts() {
    let mut cycle = Cycle::new(settings(), RunHistory::default());
    let mut now = 0;
    let mut pauses = Vec::new();
    for _ in 0..8 {
        assert_eq!(started(&cycle.step(Event::Wake, at(now))), Some(Job::Backup));
        let actions = cycle.step(Event::Finished(Job::Backup, Ending::Failed), at(now));
        let [Action::WaitUntil(next)] = actions[..] else { panic!("{actions:?}") };
        let pause = next.duration_since(at(now)).as_secs();
        let mut restarted = Cycle::new(settings(), cycle.run_history());
        assert_eq!(started(&restarted.step(Event::Wake, at(now + pause - 1))), None);
        assert_eq!(started(&restarted.step(Event::Wake, at(now + pause))), Some(Job::Backup));
        now += pause;
        pauses.push(pause);
    }
    assert_eq!(pauses, [30, 60, 120, 240, 480, 900, 900, 900]);
    cycle.step(Event::Wake, at(now));
    cycle.step(Event::Finished(Job::Backup, Ending::Done), at(now));
    assert_eq!(cycle.run_history().failures, 0);
}

#[test]
fn missing_wraps_are_added_again_until_that_succeeds() {
    let mut cycle = Cycle::new(Settings { drills: None, ..settings() }, RunHistory::default());
    cycle.step(Event::Wake, at(0));
    let actions = cycle.step(Event::Finished(Job::Backup, Ending::RecoveryKeyOnly), at(10));
    assert_eq!(actions, [Action::WaitUntil(at(40))], "no prune: the chain cannot be read");
    assert!(cycle.run_history().last_backup.is_some(), "the cluster is protected");
    assert_eq!(started(&cycle.step(Event::Wake, at(40))), Some(Job::Rewrap));
    let actions = cycle.step(Event::Finished(Job::Rewrap, Ending::Failed), at(50));
    assert_eq!(actions, [Action::WaitUntil(at(110))]);
    assert_eq!(started(&cycle.step(Event::Wake, at(110))), Some(Job::Rewrap));
    let actions = cycle.step(Event::Finished(Job::Rewrap, Ending::Done), at(111));
    assert_eq!(actions, [Action::WaitUntil(at(3600))]);
    // A scheduled backup comes first, and its result shows whether wraps are missing.
    cycle.step(Event::Wake, at(3600));
    cycle.step(Event::Finished(Job::Backup, Ending::RecoveryKeyOnly), at(3610));
    assert_eq!(started(&cycle.step(Event::Wake, at(7200))), Some(Job::Backup));
    let actions = cycle.step(Event::Finished(Job::Backup, Ending::Done), at(7210));
    assert_eq!(started(&actions), Some(Job::Prune));
}

/// Ends a drill check that found no passed drill; gives the next actions.
fn without_passed_drill(cycle: &mut Cycle, actions: &[Action], now: Timestamp) -> Vec<Action> {
    assert_eq!(actions, [Action::Start(Job::DrillCheck, Cause::DrillFailed)]);
    cycle.step(Event::Finished(Job::DrillCheck, Ending::Failed), now)
}

#[test]
fn pauses_after_failed_drills_double() {
    // Nothing else is due for months.
    let yearly = Schedule::parse("@yearly", &Zone::utc()).unwrap();
    let settings = Settings { backups: yearly.clone(), drills: Some(yearly), ..settings() };
    let mut cycle = Cycle::new(settings, RunHistory { last_drill: None, ..ran(0) });
    assert_eq!(started(&cycle.step(Event::Wake, at(0))), Some(Job::Drill));
    // Each drill takes two minutes, so the next one begins twenty minutes later at the earliest.
    let (mut now, mut pauses) = (120, Vec::new());
    for _ in 0..12 {
        let failed = now;
        let mut actions = cycle.step(Event::Finished(Job::Drill, Ending::Failed), at(now));
        while started(&actions) != Some(Job::Drill) {
            let [Action::WaitUntil(next)] = actions[..] else { panic!("{actions:?}") };
            now += next.duration_since(at(now)).as_secs();
            actions = cycle.step(Event::Wake, at(now));
            if started(&actions) == Some(Job::DrillCheck) {
                actions = without_passed_drill(&mut cycle, &actions, at(now));
            }
        }
        pauses.push(now - failed);
        now += 120;
    }
    assert_eq!(pauses[..6], [1200; 6]);
    assert_eq!(pauses[6..], [1920, 3840, 7680, 15_360, 21_600, 21_600]);
}

#[test]
fn a_new_process_repeats_a_failed_drill_unless_another_has_passed() {
    let failed = RunHistory { failed_drills: 1, ..ran(0) };
    let mut cycle = Cycle::new(drilling(), failed);
    let actions = cycle.step(Event::Wake, at(10));
    let actions = without_passed_drill(&mut cycle, &actions, at(10));
    assert_eq!(actions, [Action::Start(Job::Drill, Cause::DrillFailed)]);
    let mut cycle = Cycle::new(drilling(), failed);
    cycle.step(Event::Wake, at(10));
    let actions = cycle.step(Event::Finished(Job::DrillCheck, Ending::Done), at(10));
    assert_eq!(actions, [Action::WaitUntil(at(1800))], "the next drill is the scheduled one");
    assert_eq!(cycle.run_history().failed_drills, 0);
}

#[test]
fn a_drill_elsewhere_is_checked_at_once_after_a_failure() {
    let mut cycle = Cycle::new(drilling(), ran(0));
    assert_eq!(
        cycle.step(Event::DrillReported, at(5)),
        [Action::WaitUntil(at(1800))],
        "no drill had failed"
    );
    cycle.step(Event::Wake, at(1800));
    cycle.step(Event::Finished(Job::Drill, Ending::Failed), at(1801));
    let actions = cycle.step(Event::DrillReported, at(1802));
    assert_eq!(started(&actions), Some(Job::DrillCheck));
}

#[test]
fn a_requested_backup_begins_after_the_request() {
    let requested = [Action::Start(Job::Backup, Cause::Requested)];
    let mut cycle = Cycle::new(settings(), ran(0));
    assert_eq!(cycle.step(Event::BackupRequested, at(5)), requested);
    assert_eq!(
        cycle.step(Event::BackupRequested, at(6)),
        [],
        "the running round began before the request"
    );
    let actions = cycle.step(Event::Finished(Job::Backup, Ending::Done), at(7));
    assert_eq!(actions, requested, "before the prune");
    let actions = cycle.step(Event::Finished(Job::Backup, Ending::Failed), at(8));
    assert_eq!(started(&actions), Some(Job::Prune), "the prune of the round before");
    // The pause after a failure does not delay a request.
    cycle.step(Event::Finished(Job::Prune, Ending::Done), at(9));
    assert_eq!(cycle.step(Event::BackupRequested, at(10)), requested);

    let mut drilling = Cycle::new(drilling(), ran(0));
    assert_eq!(started(&drilling.step(Event::Wake, at(1800))), Some(Job::Drill));
    assert_eq!(drilling.step(Event::BackupRequested, at(1801)), [Action::Abandon(Job::Drill)]);
    let actions = drilling.step(Event::Finished(Job::Drill, Ending::Abandoned), at(1802));
    assert_eq!(actions, requested);
    drilling.step(Event::Finished(Job::Backup, Ending::Done), at(1803));
    let actions = drilling.step(Event::Finished(Job::Prune, Ending::Done), at(1804));
    assert_eq!(started(&actions), Some(Job::Drill), "it starts again");

    let mut ending = Cycle::new(settings(), RunHistory::default());
    ending.step(Event::Wake, at(0));
    ending.step(Event::Terminate, at(1));
    assert_eq!(started(&ending.step(Event::BackupRequested, at(2))), None);
}

#[test]
fn a_clock_that_was_set_back_does_not_stop_the_backups() {
    for failures in [0, 3] {
        let mut cycle = Cycle::new(settings(), RunHistory { failures, ..ran(86_400) });
        let mut actions = cycle.step(Event::Wake, at(10));
        for job in [Job::Backup, Job::Prune, Job::Drill] {
            assert_eq!(started(&actions), Some(job), "the time of the last one is not known");
            actions = cycle.step(Event::Finished(job, Ending::Done), at(10));
        }
        assert_eq!(actions, [Action::WaitUntil(at(3600))]);
        assert_eq!(started(&cycle.step(Event::Wake, at(3600))), Some(Job::Backup));
    }
}

#[test]
fn sigterm_ends_an_idle_agent_and_each_job_as_specified() {
    let mut idle = Cycle::new(settings(), ran(0));
    assert_eq!(idle.step(Event::Terminate, at(5)), [Action::Exit]);

    let mut backup = Cycle::new(settings(), RunHistory::default());
    backup.step(Event::Wake, at(0));
    assert_eq!(backup.step(Event::Terminate, at(5)), [Action::WaitUntil(at(25))]);
    let actions = backup.step(Event::Finished(Job::Backup, Ending::Done), at(15));
    assert_eq!(actions, [Action::Exit], "it finished in time; no prune follows");
    assert!(backup.run_history().last_backup.is_some());

    let mut slow = Cycle::new(settings(), RunHistory::default());
    slow.step(Event::Wake, at(0));
    slow.step(Event::Terminate, at(5));
    assert_eq!(slow.step(Event::Wake, at(24)), [Action::WaitUntil(at(25))]);
    let actions = slow.step(Event::Wake, at(25));
    assert_eq!(actions, [Action::Abandon(Job::Backup), Action::WaitUntil(at(40))]);
    assert_eq!(slow.step(Event::Wake, at(39)), [Action::WaitUntil(at(40))]);
    assert_eq!(slow.step(Event::Wake, at(40)), [Action::Exit], "the job does not end");

    let mut twice = Cycle::new(settings(), RunHistory::default());
    twice.step(Event::Wake, at(0));
    twice.step(Event::Terminate, at(5));
    let actions = twice.step(Event::Terminate, at(6));
    assert_eq!(actions, [Action::Abandon(Job::Backup), Action::WaitUntil(at(21))]);
    let actions = twice.step(Event::Finished(Job::Backup, Ending::Abandoned), at(7));
    assert_eq!(actions, [Action::Exit]);
    assert_eq!(twice.run_history(), RunHistory::default(), "a stopped round leaves no trace");

    let mut drill = Cycle::new(settings(), RunHistory { last_drill: None, ..ran(0) });
    assert_eq!(started(&drill.step(Event::Wake, at(10))), Some(Job::Drill));
    let actions = drill.step(Event::Terminate, at(12));
    assert_eq!(actions, [Action::Abandon(Job::Drill), Action::WaitUntil(at(27))]);
}

/// An event in a random sequence.
#[derive(Debug, Clone)]
enum Op {
    Pass(i64),
    Finish(Ending),
    Asked,
    Drilled,
    Terminate,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let ending = prop_oneof![
        Just(Ending::Done),
        Just(Ending::Failed),
        Just(Ending::Abandoned),
        Just(Ending::RecoveryKeyOnly),
    ];
    let op = prop_oneof![
        8 => (-4_000i64..9_000).prop_map(Op::Pass),
        6 => ending.prop_map(Op::Finish),
        1 => Just(Op::Asked),
        1 => Just(Op::Drilled),
        1 => Just(Op::Terminate),
    ];
    proptest::collection::vec(op, 1..200)
}

proptest! {
    #[test]
    fn any_sequence_of_events_keeps_the_rules(ops in ops(), prune: bool) {
        let mut cycle = Cycle::new(Settings { prune, ..settings() }, RunHistory::default());
        let (mut now, mut running, mut terminated) = (0, None, false);
        let mut failed_at: Option<(i64, u32)> = None;
        let mut asked = false;
        for op in ops {
            let event = match op {
                Op::Pass(seconds) => { now += seconds; Event::Wake }
                Op::Finish(ending) => match running.take() {
                    Some(job) => {
                        if job == Job::Backup && ending == Ending::Failed {
                            failed_at = Some((now, failed_at.map_or(1, |(_, count)| count + 1)));
                        }
                        let is_done = matches!(ending, Ending::Done | Ending::RecoveryKeyOnly);
                        if job == Job::Backup && is_done {
                            failed_at = None;
                        }
                        Event::Finished(job, ending)
                    }
                    None => Event::Wake,
                },
                Op::Asked => { asked = true; Event::BackupRequested }
                Op::Drilled => Event::DrillReported,
                Op::Terminate => { terminated = true; Event::Terminate }
            };
            let actions = cycle.step(event, at(now));
            let is_start = |action: &&Action| matches!(action, Action::Start(..));
            let starts = actions.iter().filter(is_start).count();
            prop_assert!(starts <= 1);
            if let Some(job) = started(&actions) {
                prop_assert!(running.is_none(), "{job} beside {running:?}");
                prop_assert!(!terminated);
                prop_assert!(job == Job::Backup || !asked, "{job} before the requested round");
                let was_asked = job == Job::Backup && std::mem::take(&mut asked);
                if let (Job::Backup, Some((when, count)), false) = (job, failed_at, was_asked) {
                    let pause = settings().backoff.after(count).as_secs();
                    prop_assert!(now - when >= pause || now < when, "{now} {when} {pause}");
                }
                running = Some(job);
            }
            for action in &actions {
                match action {
                    Action::WaitUntil(moment) => {
                        prop_assert!(*moment > at(now));
                        let mut woken = cycle.clone();
                        let starts = started(&woken.step(Event::Wake, *moment)).is_some();
                        prop_assert!(starts || terminated, "it waits for nothing");
                    }
                    Action::Abandon(job) => prop_assert_eq!(Some(*job), running),
                    Action::Exit => prop_assert!(terminated),
                    Action::Start(..) => {}
                }
            }
            prop_assert_eq!(cycle.running().map(|(job, _)| job), running);
            if actions.contains(&Action::Exit) {
                return Ok(());
            }
            // The daemon always continues: by a timer, or when the running job ends.
            let waits = actions.iter().any(|action| matches!(action, Action::WaitUntil(_)));
            prop_assert!(waits || running.is_some());
        }
    }
}
