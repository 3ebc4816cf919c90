//! Tests of the exit code and the permit.

use super::*;

const USUAL: Codes = Codes { shortfall: 3, failure: 1 };

fn with(kind: Kind) -> Outcome {
    let outcome = Outcome::new(false);
    outcome.add(kind, "text");
    outcome
}

#[test]
fn only_a_note_leaves_the_exit_code_at_zero() {
    for &kind in Kind::ALL {
        let (outcome, weight) = (with(kind), kind.weight());
        assert_eq!(outcome.exit_code(None, USUAL) == 0, weight == Weight::Note, "{kind:?}");
        assert!(outcome.permit().is_ok() || weight >= Weight::Doubt, "{kind:?}");
    }
}

#[test]
fn an_accepted_doubt_goes_on_and_still_falls_short() {
    let outcome = with(Kind::LogHole);
    let refused = outcome.permit().unwrap_err();
    assert_eq!(outcome.exit_code(Some(Failure::Refused), USUAL), 1);
    outcome.accept(&refused);
    assert!(outcome.permit().is_ok());
    assert_eq!(outcome.exit_code(None, USUAL), 3);

    outcome.add(Kind::UsersChanged, "found after the question");
    assert_eq!(outcome.permit().unwrap_err().0.len(), 1);
}

#[test]
fn accepting_in_advance_permits_all_and_hides_nothing() {
    let outcome = Outcome::new(true);
    assert_eq!(outcome.exit_code(None, USUAL), 0);
    outcome.add(Kind::LogHole, "text");
    assert!(outcome.permit().is_ok());
    assert_eq!(outcome.exit_code(None, USUAL), 3);
}

#[test]
fn an_unreadable_replica_changes_only_the_exit_code() {
    let outcome = with(Kind::ReplicaUnreadable);
    assert!(outcome.permit().is_ok());
    assert_eq!(outcome.exit_code(None, USUAL), 3);
}

#[test]
fn a_flag_answers_only_its_own_kinds() {
    let caveats = [Kind::LogHole, Kind::LogUnsound].map(|kind| Caveat::new(kind, "text"));
    let outcome = Outcome::new(false);
    outcome.take(Noted::new(()).with(caveats).answered_by(&[Answer::Revision]));
    let Refused(open) = outcome.permit().unwrap_err();
    assert_eq!(Vec::from_iter(open.iter().map(Caveat::kind)), [Kind::LogUnsound]);
}

#[test]
fn differences_from_a_doubtful_state_are_no_answer() {
    let (codes, found) = (Codes { shortfall: 2, failure: 2 }, Some(Failure::Differences));
    assert_eq!(with(Kind::EarlierState).exit_code(found, codes), 1);
    assert_eq!(with(Kind::LogHole).exit_code(found, codes), 2);
}

#[test]
fn a_caveat_is_shown_once_and_has_stable_json() {
    let outcome = with(Kind::LogHole);
    outcome.add(Kind::LogHole, "text");
    assert_eq!((outcome.show().len(), outcome.show().len()), (1, 0));
    outcome.repeat();
    assert_eq!(outcome.show().len(), 1);
    assert_eq!(
        serde_json::to_string(&outcome.caveats()).unwrap(),
        r#"[{"kind":"log_hole","weight":"loss","stops":true,"text":"text"}]"#
    );
}
