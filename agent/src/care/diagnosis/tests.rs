//! Series of examinations, one each minute.

use super::*;
use holdfast_api::etcdserverpb::ResponseHeader;

/// The minutes at which an agent's findings change, each with the findings.
fn changes(minutes: i64, at: impl Fn(i64) -> Option<Cluster>) -> Vec<(i64, String)> {
    let down = down();
    let (mut memory, mut all) = (Memory::default(), vec![(0, String::new())]);
    for minute in 0..minutes {
        let (cluster, now_ms) = (at(minute), 100 * DAY_MS + minute * MINUTE_MS);
        let report = memory.diagnose(cluster.as_ref().ok_or(&down), Vec::new(), true, now_ms);
        assert!(report.samples.len() < 200);
        let names = report.needs().map(|found| format!("{} {}", found.severity.name(), found.kind));
        all.push((minute, Vec::from_iter(names).join(", ")));
    }
    all.dedup_by(|later, earlier| later.1 == earlier.1);
    all.split_off(1)
}

fn expected<const N: usize>(changes: [(i64, &str); N]) -> Vec<(i64, String)> {
    changes.map(|(minute, text)| (minute, text.to_owned())).into()
}

/// Each cycle of so many minutes writes 300 MiB of history.
fn compacting(minute: i64, cycle: i64, live: i64) -> Cluster {
    let used = live + minute % cycle * 300 / cycle;
    Cluster { compact_revision: 1 + minute / cycle, ..Cluster::example(700, used) }
}

#[test]
fn compaction_cycles_and_one_import_are_no_trend() {
    for cycle in [5, 20, 60, 300, 1440] {
        let live = |minute| if minute < 7000 { 100 } else { 350 };
        let found = changes(8 * 1440, |minute| Some(compacting(minute, cycle, live(minute))));
        assert_eq!(found, [], "{cycle}");
    }
}

#[test]
fn growth_beneath_the_cycles_is_a_warning_and_then_urgent() {
    let found = changes(3990, |minute| Some(compacting(minute, 5, minute / 4)));
    let [(warned, _), (urged, text)] = &found[..] else { panic!("{found:?}") };
    assert!(
        *warned < 1600 && (3600..3800).contains(urged) && text == "urgent forecast",
        "{found:?}"
    );
}

#[test]
fn only_a_lasting_silence_counts_and_ends_no_other_finding() {
    let found = changes(30, |minute| {
        let mut cluster = Cluster::example(if minute < 25 { 760 } else { 10 }, 10);
        cluster.members[1].serves = !(1..5).contains(&minute);
        (!(10..20).contains(&minute)).then_some(cluster)
    });
    let both = "urgent members, warning space";
    assert_eq!(
        found,
        expected([(0, "warning space"), (12, both), (20, "warning space"), (25, "")])
    );
}

#[test]
fn a_learner_and_an_even_count_get_their_time() {
    let found = changes(70, |_| {
        let mut cluster = Cluster::example(10, 10);
        cluster.members[2].listed.is_learner = true;
        Some(cluster)
    });
    assert_eq!(found, expected([(5, "warning members"), (60, "warning members, warning members")]));
}

#[test]
fn a_stall_shows_after_millions_of_fast_fsyncs_and_so_does_the_fourth_election() {
    let found = changes(120, |minute| {
        let minute = minute.unsigned_abs();
        let mut cluster =
            Cluster::example(10, 10).with(|one| one.raft_term = minute.clamp(40, 44) * 9);
        let metrics = cluster.members[0].metrics.as_mut().unwrap();
        metrics.fsyncs = 9_000_000 + minute * 3000;
        metrics.slow_fsyncs = 50 + minute + if minute < 10 { 0 } else { 10 };
        Some(cluster)
    });
    assert_eq!(
        found,
        expected([(10, "warning disk"), (25, ""), (44, "warning elections"), (101, "")])
    );
}

#[test]
fn a_day_without_a_compaction_counts_until_the_next_one() {
    let found = changes(1700, |minute| {
        let header = Some(ResponseHeader { revision: 900, ..ResponseHeader::default() });
        let cluster = Cluster::example(600, 600).with(|status| status.header = header);
        Some(Cluster { compact_revision: 1 + minute / 1600, ..cluster })
    });
    assert_eq!(found, expected([(1500, "warning compaction"), (1600, "")]));
}

#[test]
fn neither_its_members_silence_nor_a_small_change_ends_a_finding() {
    let found = changes(9, |minute| {
        let mut cluster = Cluster::example(100, 0);
        let member = &mut cluster.members[1];
        member.quota = Some(if minute < 8 { 110 << 20 } else { 0 });
        member.room = Some(if minute < 8 { (127 + minute.unsigned_abs()) << 20 } else { 1 << 30 });
        if (2..5).contains(&minute) {
            (member.status, member.room) = (Err("down".to_owned()), None);
        }
        Some(cluster)
    });
    assert_eq!(found, expected([(0, "urgent space, warning room"), (8, "")]));
}

#[test]
fn a_restart_ends_nothing_that_it_has_not_checked() {
    let (mut memory, mut stored) = (Memory::default(), Report::default());
    let kinds = [Kind::Certificate, Kind::Elections];
    stored.findings = kinds.map(|kind| kind.finding("", Severity::Warning, "")).into();
    // The store is away at first.
    memory.diagnose(Ok(&Cluster::example(1, 1)), Vec::new(), true, 1);
    memory.adopt(stored, Some(1));
    let sound = Cluster::example(1, 1);
    let down = down();
    let counts =
        [(Err(&down), 1), (Ok(&sound), 2), (Ok(&sound), HOUR_MS + 1)].map(|(cluster, now_ms)| {
            memory.diagnose(cluster, Vec::new(), true, now_ms).needs().count()
        });
    assert_eq!(counts, [2, 1, 0]);
}

#[test]
fn restarts_do_not_prolong_a_finding() {
    let mut report = Report::default();
    report.findings.push(Kind::Elections.finding("", Severity::Warning, ""));
    let counts = [1, 40, 80].map(|minute| {
        let (mut memory, now_ms) = (Memory::default(), minute * MINUTE_MS);
        memory.adopt(report.clone(), Some(now_ms));
        report = memory.diagnose(Ok(&Cluster::example(1, 1)), Vec::new(), true, now_ms);
        report.needs().count()
    });
    assert_eq!(counts, [1, 1, 0]);
}

#[test]
fn a_failed_reclaim_outlasts_a_restart_until_the_pressure_falls_or_a_day_has_passed() {
    let stands = |pressure, cluster: &Cluster, now_ms| {
        let (mut first, mut second) = (Memory::default(), Memory::default());
        first.note_reclaim(Some((pressure, "no".to_owned())), 1);
        second.adopt(first.diagnose(Err(&down()), Vec::new(), true, 1), Some(now_ms));
        let report = second.diagnose(Ok(cluster), Vec::new(), true, now_ms);
        report.needs().any(|found| Kind::Reclaim.has(found))
    };
    let (full, mut empty) = (Cluster::example(860, 1), Cluster::example(1, 1));
    assert!(stands(Pressure::Urgent, &full, DAY_MS) && stands(Pressure::Low, &empty, DAY_MS));
    assert!(!stands(Pressure::Urgent, &empty, 2) && !stands(Pressure::Low, &empty, DAY_MS + 1));
    empty.members[0].status = Err("down".to_owned());
    assert!(!stands(Pressure::Urgent, &empty, 2), "a silent member may be why it failed");
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(32))]
    #[test]
    fn a_clock_that_jumps_neither_invents_a_finding_nor_ends_one(
        jumps in proptest::collection::vec((0..300_i64, -9 * DAY_MS..9 * DAY_MS), 0..4),
        file in proptest::sample::select(vec![700, 860]),
    ) {
        let mut memory = Memory::default();
        for minute in 0..300 {
            let past = jumps.iter().filter(|(at, _)| *at <= minute);
            let offset_ms: i64 = past.map(|(_, ms)| ms).sum();
            let cluster = compacting(minute, 5, 100).with(|status| status.db_size = file << 20);
            let now_ms = 100 * DAY_MS + minute * MINUTE_MS + offset_ms;
            let report = memory.diagnose(Ok(&cluster), Vec::new(), true, now_ms);
            let kinds = Vec::from_iter(report.needs().map(|found| &found.kind[..]));
            proptest::prop_assert_eq!(kinds, if file == 860 { vec!["space"] } else { Vec::new() });
        }
    }
}

fn down() -> Unexamined {
    Unexamined::Unreachable("down".to_owned())
}
