//! The choice in each kind of emergency, and what must hold for any candidates.

use super::*;
use proptest::prelude::*;

fn member(name: &str, revision: i64, raft_index: u64) -> Candidate {
    let position = Position::new(revision, raft_index);
    Candidate { preference: 1, ..Candidate::new(Holder::Member, name, position) }
}

fn store(holder: Holder, revision: i64, raft_index: u64) -> Candidate {
    let position = Position::new(revision, raft_index);
    Candidate { bound: position, ..Candidate::new(holder, &format!("{holder:?}"), position) }
}

/// The chosen candidate and its revision, and after a colon those that may hold more.
fn result(all: &[Candidate]) -> String {
    let Choice { chosen, position, objections } = choose(all).unwrap();
    let names = Vec::from_iter(objections.iter().map(|other| other.name.as_str()));
    format!("{} {}:{}", chosen.name, position.revision, names.join(","))
}

#[test]
fn a_member_cannot_outrun_a_fallback_chain() {
    let all = [store(Holder::Member, 90, 99), store(Holder::FallbackChain, 60, 70)];
    assert_eq!(choose(&all).unwrap().objections, [&all[1]]);
}

#[test]
fn the_raft_index_orders_states_of_one_revision() {
    let vault = store(Holder::Vault, 50, 70);
    assert_eq!(result(&[vault.clone(), member("a", 50, 70)]), "a 50:");
    assert_eq!(result(&[vault.clone(), member("a", 50, 69)]), "Vault 50:");
    assert_eq!(result(&[vault, member("a", 51, 9)]), "a 51:", "a restore counts entries anew");
}

#[test]
fn a_member_behind_the_log_may_have_later_users_than_the_snapshot() {
    let changed = |index| Candidate { bound: Position::new(60, index), ..member("a", 60, 80) };
    assert_eq!(result(&[store(Holder::Vault, 90, 70), changed(75)]), "Vault 90:a");
    assert_eq!(result(&[store(Holder::Vault, 90, 70), changed(70)]), "Vault 90:");
}

#[test]
fn what_a_candidate_may_hold_counts_however_badly_it_was_read() {
    for quality in [Quality::Partial, Quality::Unreadable] {
        let damaged = Candidate { quality, bound: Position::new(51, 0), ..member("a", 0, 0) };
        assert_eq!(result(&[store(Holder::Vault, 50, 70), damaged.clone()]), "Vault 50:a");
        assert_eq!(result(&[store(Holder::Vault, 51, 70), damaged]), "Vault 51:");
    }
    let short = Candidate { quality: Quality::Partial, ..store(Holder::Vault, 50, 70) };
    assert_eq!(result(std::slice::from_ref(&short)), "Vault 50:Vault");
    assert_eq!(result(&[short, member("a", 50, 70)]), "a 50:");
}

#[test]
fn a_sound_member_with_the_same_log_answers_for_a_damaged_one() {
    let damaged = Candidate {
        quality: Quality::Partial,
        bound: Position::new(99, 0),
        last_entry: (2, 80),
        ..member("a", 40, 0)
    };
    let sound = |index| Candidate { last_entry: (2, index), ..member("b", 60, index) };
    assert_eq!(result(&[damaged.clone(), sound(80)]), "b 60:");
    assert_eq!(result(&[damaged, sound(79)]), "b 60:a");
}

#[test]
fn another_store_asks_unless_it_is_away_or_abandoned() {
    let (vault, replica) = (store(Holder::Vault, 50, 70), store(Holder::Replica, 60, 70));
    let with = |replica: Candidate| result(&[vault.clone(), replica]);
    assert_eq!(with(replica.clone()), "Vault 50:Replica");
    assert_eq!(with(Candidate { quality: Quality::Unreachable, ..replica.clone() }), "Vault 50:");
    assert_eq!(with(Candidate { timeline: Timeline::Abandoned, ..replica }), "Vault 50:");
    let restored = Candidate { timeline: Timeline::Later, ..store(Holder::Replica, 9, 9) };
    assert_eq!(with(restored), "Vault 50:Replica");
}

#[test]
fn unconfirmed_entries_count_unless_a_later_term_has_gone_on() {
    let end = Position::new(52, 72);
    let survivor = Candidate {
        unconfirmed: Some(end),
        bound: end,
        last_entry: (2, 72),
        ..member("a", 50, 70)
    };
    let vault = |term| Candidate { last_entry: (term, 71), ..store(Holder::Vault, 51, 71) };
    assert_eq!(result(&[survivor.clone(), vault(2)]), "a 52:");
    assert_eq!(result(&[survivor, vault(3)]), "Vault 51:");
}

fn any_candidate() -> impl Strategy<Value = Candidate> {
    let holders =
        vec![Holder::Member, Holder::Member, Holder::Vault, Holder::Replica, Holder::Spool];
    let timelines =
        vec![Timeline::Abandoned, Timeline::Current, Timeline::Current, Timeline::Later];
    let qualities = vec![
        Quality::Exact,
        Quality::Exact,
        Quality::Partial,
        Quality::Unreadable,
        Quality::Unreachable,
    ];
    let kinds = (prop::sample::select(holders), prop::sample::select(timelines));
    let numbers = (0..5i64, 0..5u64, 0..3i64, 0..3i64, 0..3u64, 0..2u32);
    (kinds, prop::sample::select(qualities), numbers).prop_map(|(kinds, quality, numbers)| {
        let ((holder, timeline), (revision, index, tail, beyond, term, preference)) =
            (kinds, numbers);
        let end = Position::new(revision + tail, index + tail.unsigned_abs());
        Candidate {
            timeline,
            quality,
            unconfirmed: (tail > 0).then_some(end),
            bound: Position::new(end.revision + beyond, index),
            last_entry: (term, end.raft_index),
            preference,
            ..Candidate::new(holder, "", Position::new(revision, index))
        }
    })
}

fn named(mut all: Vec<Candidate>) -> Vec<Candidate> {
    all.iter_mut().enumerate().for_each(|(number, one)| one.name = number.to_string());
    all
}

proptest! {
    #[test]
    fn the_order_of_the_candidates_never_changes_the_result(
        (all, shuffled) in prop::collection::vec(any_candidate(), 0..7)
            .prop_map(named)
            .prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle())),
    ) {
        prop_assert_eq!(choose(&all), choose(&shuffled));
    }

    #[test]
    fn a_choice_without_a_question_loses_no_confirmed_revision(
        all in prop::collection::vec(any_candidate(), 0..7).prop_map(named),
    ) {
        if let Some(choice) = choose(&all).filter(|choice| choice.objections.is_empty()) {
            prop_assert_eq!(choice.chosen.quality, Quality::Exact);
            let counts = |other: &&Candidate| {
                other.timeline != Timeline::Abandoned && other.quality != Quality::Unreachable
            };
            for other in all.iter().filter(counts) {
                prop_assert!(other.position.revision <= choice.position.revision);
            }
        }
    }
}
