//! Tests of each selector.

use super::*;
use proptest::prelude::*;

fn select(all: &[Candidate], selector: Selector, now_ms: i64) -> Result<Selected, SelectError> {
    Ok(super::select(all, selector, now_ms)?.peek().clone())
}

fn kinds(all: &[Candidate], selector: Selector) -> Vec<Kind> {
    super::select(all, selector, NOW).unwrap().caveats().iter().map(Caveat::kind).collect()
}

const NOW: i64 = 1_800_000_000_000;
const HOUR: i64 = 3_600_000;

fn candidate(number: u64, compact_revision: i64, revision: i64, hours_ago: i64) -> Candidate {
    let taken_ms = NOW - hours_ago * HOUR;
    Candidate { number, revision, compact_revision, taken_ms, ..Candidate::default() }
}

fn four() -> Vec<Candidate> {
    vec![
        candidate(3, -1, 100, 40),
        candidate(9, 90, 300, 30),
        candidate(12, 250, 500, 20),
        candidate(20, 450, 800, 10),
    ]
}

#[test]
fn latest_is_the_highest_number_whatever_the_clocks_say() {
    let mut all = four();
    all[1].taken_ms = NOW - HOUR;
    assert_eq!(select(&all, Selector::Latest, NOW).unwrap().number, 20);
    all[3].taken_ms = NOW + RESTORE_FUTURE_MS;
    assert_eq!(select(&all, Selector::Latest, NOW).unwrap().number, 20);
    all[3].taken_ms += 1;
    let selected = select(&all, Selector::Latest, NOW).unwrap();
    assert_eq!(selected.number, 20);
    assert_eq!(kinds(&all, Selector::Latest), [Kind::DatedInFuture]);
    all.iter_mut().for_each(|one| one.taken_ms = NOW + 2 * RESTORE_FUTURE_MS);
    assert_eq!(select(&all, Selector::Latest, NOW).unwrap().number, 20);
    assert_eq!(select(&all, Selector::Number(20), NOW).unwrap().number, 20);
    assert_eq!(select(&[], Selector::Latest, NOW), Err(SelectError::Empty));
}

#[test]
fn revision_selects_the_nearest_snapshot_that_contains_it() {
    let all = four();
    let pick = |revision| select(&all, Selector::Revision(revision), NOW);
    let found = |revision| pick(revision).map(|one| (one.number, one.trim_to)).unwrap();
    assert_eq!(found(800), (20, None));
    assert_eq!(found(799), (20, Some(799)));
    assert_eq!(found(500), (12, None));
    assert_eq!(found(501), (20, Some(501)));
    assert_eq!(found(449), (12, Some(449)));
    assert_eq!(found(1), (3, Some(1)));
    let error = pick(801).unwrap_err().to_string();
    assert!(error.ends_with("the vault has the revisions 1 to 800"), "{error}");
    assert!(pick(0).is_err());
    let gap = [candidate(1, -1, 10, 9), candidate(2, 20, 30, 8)];
    let error = select(&gap, Selector::Revision(15), NOW).unwrap_err().to_string();
    assert!(error.ends_with("has the revisions 1 to 10 and 20 to 30"), "{error}");
}

#[test]
fn newest_timeline_takes_precedence_for_a_revision() {
    let mut all = four();
    all[3].timeline = [7; 16];
    all[3].compact_revision = 90;
    let selected = select(&all, Selector::Revision(300), NOW).unwrap();
    assert_eq!((selected.number, selected.trim_to), (20, Some(300)));
    let selected = select(&all, Selector::Revision(80), NOW).unwrap();
    assert_eq!(selected.number, 3);
    assert!(selected.notes.iter().any(|note| note.contains("older timeline")));
}

#[test]
fn time_selects_the_newest_snapshot_before_it() {
    let all = four();
    let at = |hours| select(&all, Selector::Time(NOW - hours * HOUR), NOW);
    assert_eq!(at(25).unwrap().number, 9);
    assert_eq!(at(30).unwrap().number, 9);
    assert_eq!(at(0).unwrap().number, 20);
    let error = at(41).unwrap_err().to_string();
    assert!(error.contains("has 4 snapshots, the oldest is 3 (revision 100"), "{error}");
}

#[test]
fn printed_time_selects_the_snapshot_it_was_printed_for() {
    let mut all = four();
    all[1].taken_ms += 7;
    let shown = |one: &Candidate| text::whole_second(one.taken_ms) * 1000;
    assert_eq!(select(&all, Selector::Time(shown(&all[1])), NOW).unwrap().number, 9);
    // The clock went back afterwards: a later snapshot has an earlier time.
    all[2].taken_ms = all[1].taken_ms - HOUR;
    assert_eq!(select(&all, Selector::Time(shown(&all[1])), NOW).unwrap().number, 9);
    assert_eq!(kinds(&all, Selector::Time(all[2].taken_ms + 1)), [Kind::ClockWrong]);
    assert_eq!(kinds(&four(), Selector::Time(all[2].taken_ms + 1)), []);
    all[2].taken_ms = all[1].taken_ms + 1;
    let selected = select(&all, Selector::Time(shown(&all[1])), NOW).unwrap();
    assert_eq!(selected.number, 12);
    assert!(selected.notes[0].contains("select it with `--snapshot 9`"), "{selected:?}");
}

#[test]
fn selection_errors_list_the_existing_snapshots() {
    let error = select(&four(), Selector::Number(4), NOW).unwrap_err().to_string();
    assert!(error.starts_with("there is no snapshot 4; the vault has 20 (revision 800, "));
    let many: Vec<_> = (1..=9).map(|number| candidate(number, -1, 5, 1)).collect();
    let error = select(&many, Selector::Number(10), NOW).unwrap_err().to_string();
    assert!(error.ends_with("and 4 more"), "{error}");
    assert_eq!("latest".parse(), Ok(Selector::Latest));
    assert_eq!("17".parse(), Ok(Selector::Number(17)));
    assert!("newest".parse::<Selector>().is_err() && "-1".parse::<Selector>().is_err());
}

fn catalogue() -> impl Strategy<Value = Vec<Candidate>> {
    let one = (1i64..60, 0i64..60, -90i64..90, 0u8..2);
    proptest::collection::vec(one, 1..12).prop_map(|all| {
        let numbered = all.into_iter().zip(1u64..);
        numbered
            .map(|((low, width, hours, timeline), number)| Candidate {
                timeline: [timeline; 16],
                ..candidate(number, low - 2, low + width, hours)
            })
            .collect()
    })
}

proptest! {
    #[test]
    fn selected_snapshot_is_the_nearest_match(all in catalogue(), revision in -2i64..130) {
        let possible = all.iter().any(|one| one.contains(revision));
        match select(&all, Selector::Revision(revision), NOW) {
            Ok(selected) => {
                let chosen = all.iter().find(|one| one.number == selected.number).unwrap();
                prop_assert!(chosen.contains(revision));
                prop_assert_eq!(selected.trim_to.unwrap_or(chosen.revision), revision);
                let nearer = all.iter().any(|one| one.timeline == chosen.timeline
                    && one.contains(revision) && one.revision < chosen.revision);
                prop_assert!(!nearer);
            }
            Err(error) => prop_assert!(!possible, "{}", error),
        }
        let newest = all.iter().map(|one| one.number).max();
        for clock_ms in [0, NOW, i64::MAX] {
            let selected = select(&all, Selector::Latest, clock_ms).ok();
            prop_assert_eq!(selected.map(|one| one.number), newest);
        }
    }
}
