//! The way for each situation, and what must hold in all of them.

use super::*;
use proptest::prelude::*;

const VAULT: i64 = 100;
const STATES: [&str; 8] = ["-", "?", "e", "f", "q", "90", "100", "110"];

fn member(id: u64) -> Member {
    let peer_urls = vec![format!("https://10.0.0.{id}:2380")];
    Member { id, name: format!("cp{id}"), peer_urls, ..Member::default() }
}

fn data(member_id: u64, revision: i64, history: History) -> Data {
    Data { cluster_id: 7, member_id, revision, members: (1..=3).map(member).collect(), history }
}

/// `-` is absent, `?` mute, `e` empty, `f` foreign, `q` serves; else a revision without a quorum.
fn seen(id: u64, word: &str) -> Seen {
    match word {
        "-" => Seen::Absent("refused".to_owned()),
        "?" => Seen::Mute("no answer".to_owned()),
        "e" => Seen::Serving(Data { members: vec![member(id)], ..data(id, 1, History::Empty) }),
        "f" => Seen::Serving(data(id, 500, History::Foreign)),
        "q" => Seen::Serving(data(id, 200, History::Same)),
        revision => Seen::Holding(data(id, revision.parse().unwrap(), History::Same)),
    }
}

/// As cp1 sees itself, cp2 and cp3.
fn situation(words: &[&str]) -> Situation {
    let other = |id: u64| {
        let Member { name, peer_urls, .. } = member(id);
        let seen = seen(id, words[usize::try_from(id).unwrap() - 1]);
        Other { url: name.clone(), name, peer_urls, is_wanted: false, seen, agrees: None }
    };
    Situation {
        own: member(1),
        local: seen(1, words[0]),
        others: vec![other(2), other(3)],
        revision: VAULT,
        cluster_id: 7,
        former_ids: BTreeSet::new(),
        goes_back: false,
        join: None,
        is_placed: false,
        keeps_survivor: false,
    }
}

#[test]
fn each_emergency_has_its_way() {
    for (words, lost, expected) in [
        ("- - -", "", "Unconfirmed"),
        ("- - -", "cp2", "Unconfirmed"),
        ("- - -", "cp2 cp3", "Restore"),
        ("- - -", "cp2 cp4", "UnknownName"),
        ("e - -", "cp2 cp3", "Restore"),
        ("- e -", "cp3", "Restore"),
        ("99 - -", "cp2 cp3", "Restore"),
        ("100 - -", "cp2 cp3", "Survivor"),
        ("- 101 -", "cp2 cp3", "NewerElsewhere"),
        ("- ? -", "cp2 cp3", "Mute"),
        ("100 101 -", "", "Keep"),
        ("q q q", "", "Keep"),
        ("- q q", "", "Join"),
        ("e q q", "", "Join"),
        ("f - -", "cp2 cp3", "Foreign"),
        ("- f f", "", "Foreign"),
    ] {
        let lost = Vec::from_iter(lost.split_whitespace().map(str::to_owned));
        let decided = decide(&situation(&Vec::from_iter(words.split(' '))), &lost);
        let found = decided.map_or_else(|it| format!("{it:?}"), |it| format!("{:?}", it.way));
        assert!(found.starts_with(expected), "{words}, lost {lost:?}: {found}");
    }
}

#[test]
fn a_cluster_that_serves_less_than_the_vault_is_no_success() {
    let caveats = |revision| {
        decide(&Situation { revision, ..situation(&["q", "q", "q"]) }, &[]).unwrap().caveats
    };
    assert_eq!(caveats(200), []);
    assert!(matches!(&caveats(201)[..], [it] if it.kind() == Kind::BehindVault && it.stops()));
}

#[test]
fn members_that_lack_writes_which_a_store_knows_of_are_no_success() {
    let decided = |words: &[&str], holder, served| {
        let at = |holder, revision| {
            choice::Candidate::new(holder, "", choice::Position::new(revision, 0))
        };
        let details = Details {
            stores: vec![at(Holder::Vault, VAULT), at(holder, served)],
            ..Details::default()
        };
        let decision = super::decide(Origin::Vault, (&situation(words), &details), &[]).unwrap();
        (decision.reason.contains("nothing is lost"), decision.caveats.iter().any(Caveat::stops))
    };
    for holder in [Holder::Replica, Holder::Spool, Holder::Witness] {
        for (words, revision) in [(["q", "q", "q"], 200), (["100", "110", "-"], 110)] {
            assert_eq!(decided(&words, holder, revision), (true, false));
            assert_eq!(decided(&words, holder, revision + 1), (false, true));
        }
        // A join takes nothing from the cluster.
        assert_eq!(decided(&["-", "q", "q"], holder, 201), (false, false));
    }
}

#[test]
fn an_empty_cluster_is_a_remaining_step_only_beside_a_node_that_has_its_data() {
    let is_note = |words: &[&str]| decide(&situation(words), &[]).unwrap().caveats[0].is_note();
    assert!(is_note(&["e", "e", "e"]));
    assert!(!is_note(&["q", "q", "e"]));
}

#[test]
fn a_database_without_its_log_can_be_continued_but_not_started() {
    let local = Seen::Holding(data(0, 110, History::Same));
    let way = |words: &[&str], lost: &[String]| {
        decide(&Situation { local: local.clone(), ..situation(words) }, lost).unwrap().way
    };
    assert_eq!(way(&["-", "100", "-"], &["cp3".into()]), Way::Survivor);
    assert_eq!(way(&["-", "q", "q"], &[]), Way::Join);
}

#[test]
fn a_damaged_member_can_be_continued_but_not_started() {
    let details = Details { is_damaged: true, ..Details::default() };
    let way = |words: &[&str], lost: &[String]| {
        super::decide(Origin::Vault, (&situation(words), &details), lost).unwrap().way
    };
    assert_eq!(way(&["110", "100", "-"], &["cp3".into()]), Way::Survivor);
    assert_eq!(way(&["110", "q", "q"], &[]), Way::Join);
}

#[test]
fn a_survivor_that_has_missed_a_change_of_users_gives_way_to_the_vault() {
    let at = |holder, name, index| {
        choice::Candidate::new(holder, name, choice::Position::new(VAULT, index))
    };
    for (index, expected) in [(69, Way::Restore), (70, Way::Survivor)] {
        let (own, stores) =
            (Some(at(Holder::Member, THIS_NODE, index)), vec![at(Holder::Vault, "", 70)]);
        let details = Details { own, stores, ..Details::default() };
        let seen = (&situation(&["100", "-", "-"]), &details);
        let decision = super::decide(Origin::Vault, seen, &["cp2".into(), "cp3".into()]);
        assert_eq!(decision.unwrap().way, expected);
    }
}

#[test]
fn another_member_without_a_quorum_may_have_more_than_it_tells() {
    let objections = |situation: &Situation| {
        let all = candidates(situation, &Details::default());
        let choice = choice::choose(&all).unwrap();
        Vec::from_iter(choice.objections.iter().map(|objection| objection.name.clone()))
    };
    assert!(objections(&situation(&["100", "-", "-"])).is_empty());
    for words in [["-", "100", "-"], ["100", "100", "-"], ["110", "99", "-"]] {
        assert_eq!(objections(&situation(&words)), ["cp2"], "{words:?}");
    }
    let chosen = Situation { keeps_survivor: true, ..situation(&["100", "100", "-"]) };
    assert!(objections(&chosen).is_empty());
}

#[test]
fn two_equal_survivors_of_five_do_not_send_the_operator_to_each_other() {
    let own = choice::Candidate::new(Holder::Member, THIS_NODE, choice::Position::new(100, 69));
    let applied = [("cp2".to_owned(), (3, 70))].into();
    let details = Details { own: Some(own), applied, ..Details::default() };
    let members = (1..=5).map(member).collect();
    let local = Seen::Holding(Data { members, ..data(1, 100, History::Same) });
    let situation = Situation { local, ..situation(&["-", "100", "-"]) };
    let decision = super::decide(Origin::Vault, (&situation, &details), &["cp3".into()]);
    assert_eq!(decision.unwrap().way, Way::Survivor);
}

#[test]
fn a_chosen_survivor_drops_the_entries_that_a_later_term_has_replaced() {
    let mut own = choice::Candidate::new(Holder::Member, THIS_NODE, choice::Position::new(100, 70));
    (own.unconfirmed, own.last_entry) = (Some(choice::Position::new(101, 71)), (2, 71));
    let chosen = Situation { keeps_survivor: true, ..situation(&["100", "100", "-"]) };
    for (applied, revision) in [((2, 70), 101), ((3, 71), 100)] {
        let applied = [("cp2".to_owned(), applied)].into();
        let details = Details { own: Some(own.clone()), applied, ..Details::default() };
        let all = candidates(&chosen, &details);
        let choice = choice::choose(&all).unwrap();
        assert_eq!((&*choice.chosen.name, choice.position.revision), (THIS_NODE, revision));
    }
}

#[test]
fn a_member_of_a_cluster_that_was_replaced_is_no_survivor() {
    let mut situation = situation(&["150", "-", "-"]);
    (situation.cluster_id, situation.former_ids) = (8, [7].into());
    let way = |it: &Situation| decide(it, &["cp2".into(), "cp3".into()]).map(|it| it.way);
    assert!(matches!(way(&situation), Err(Refusal::Choice { .. })));
    situation.keeps_survivor = true;
    assert_eq!(way(&situation), Ok(Way::Survivor));
}

#[test]
fn a_join_says_what_it_sets_aside_and_removes_a_lost_learner() {
    let mut members = Vec::from_iter((2..=3).map(member));
    members[1].is_learner = true;
    let mut it = situation(&["150", "-", "-"]);
    it.others[0].seen =
        Seen::Serving(Data { cluster_id: 8, members, ..data(2, 900, History::Same) });
    assert!(matches!(decide(&it, &[]), Err(Refusal::Doubtful { .. })));
    (it.cluster_id, it.former_ids) = (8, [7, 8].into());
    assert!(matches!(decide(&it, &[]), Err(Refusal::Unconfirmed { .. })));
    let decision = decide(&it, &["cp3".into()]).unwrap();
    assert!(
        decision.reason.ends_with("up to revision 150, is lost") && decision.removed.len() == 1
    );
    it.keeps_survivor = true;
    assert!(matches!(decide(&it, &["cp3".into()]), Err(Refusal::StillRunning { .. })));
}

#[test]
fn a_node_does_not_start_beside_members_with_its_ids_and_other_records() {
    let with = |words: &[&str], agrees: [Option<bool>; 2]| {
        let mut it = situation(words);
        it.others.iter_mut().zip(agrees).for_each(|(other, agrees)| other.agrees = agrees);
        it
    };
    for local in ["110", "q"] {
        let mut it = with(&[local, "q", "q"], [Some(false), None]);
        assert!(matches!(decide(&it, &[]), Err(Refusal::Doubtful { .. })));
        (it.join, it.others[0].is_wanted) = (Some("cp2".into()), true);
        let decision = decide(&it, &[]).unwrap();
        assert!(decision.way == Way::Join && decision.reason.contains("only this node has"));
        let decision = decide(&with(&[local, "q", "q"], [Some(false), Some(true)]), &[]).unwrap();
        assert!(decision.way == Way::Keep && decision.caveats == [has_other_data("cp2")]);
    }
    let way = |it: &Situation| decide(it, &["cp3".into()]).map(|it| it.way);
    assert_eq!(way(&with(&["110", "100", "-"], [Some(false), None])), Ok(Way::Survivor));
    // Compacted beyond this node's revision: only the vault tells them apart.
    let mut it = situation(&["110", "q", "-"]);
    it.others[0].seen = Seen::Serving(data(2, 200, History::Diverged));
    assert!(matches!(way(&it), Err(Refusal::Doubtful { .. })));
    it.others[0].agrees = Some(true);
    assert_eq!(way(&it), Ok(Way::Keep));
    it.keeps_survivor = true;
    assert!(matches!(way(&it), Err(Refusal::StillRunning { .. })));
}

#[test]
fn a_cluster_that_was_replaced_is_joined_only_on_request() {
    let mut it =
        Situation { cluster_id: 8, former_ids: [7, 8].into(), ..situation(&["-", "q", "q"]) };
    assert!(matches!(decide(&it, &[]), Err(Refusal::Doubtful { .. })));
    (it.join, it.others[0].is_wanted) = (Some("cp2".into()), true);
    assert!(decide(&it, &[]).unwrap().reason.ends_with("has replaced it"));
}

#[test]
fn another_members_unrecorded_writes_stop_a_restore() {
    let went_back = Data { cluster_id: 8, ..data(2, 50, History::Diverged) };
    for theirs in [data(2, 110, History::Diverged), went_back] {
        let mut it = situation(&["-", "-", "-"]);
        it.others[0].seen = Seen::Holding(theirs);
        let decided = decide(&it, &["cp2".into(), "cp3".into()]);
        assert!(matches!(decided, Err(Refusal::OtherHistory { .. })));
    }
}

#[test]
fn data_that_differs_and_goes_further_is_not_dropped_unasked() {
    let local = Seen::Holding(data(1, 110, History::Diverged));
    let decided = decide(&Situation { local, ..situation(&["-", "-", "-"]) }, &[]);
    assert!(matches!(decided, Err(Refusal::Choice { own: 110, stored: VAULT, .. })));
}

#[test]
fn a_node_that_is_a_cluster_of_its_own_under_the_old_id_is_not_kept() {
    let alone = Data { members: vec![member(1)], ..data(1, 200, History::Diverged) };
    let mut it = Situation { local: Seen::Serving(alone.clone()), ..situation(&["-", "q", "q"]) };
    assert!(matches!(decide(&it, &[]), Err(Refusal::TwoClusters(..))));
    (it.join, it.others[0].is_wanted) = (Some("cp2".into()), true);
    assert_eq!(decide(&it, &[]).unwrap().way, Way::Join);
    it.local = Seen::Holding(Data { history: History::Same, ..alone });
    it.others.iter_mut().for_each(|other| other.seen = seen(0, "-"));
    assert!(matches!(decide(&it, &[]), Err(Refusal::NothingToJoin { .. })));
}

proptest! {
    #[test]
    fn a_new_cluster_begins_beside_no_other_and_loses_least(
        words in prop::array::uniform3(prop::sample::select(&STATES[..])),
        lost in prop::sample::subsequence(vec!["cp2".to_owned(), "cp3".to_owned()], 0..=2),
        goes_back: bool,
    ) {
        let situation = Situation { goes_back, ..situation(&words) };
        let best = match decide(&situation, &lost).map(|it| it.way) {
            Ok(Way::Restore) => VAULT,
            Ok(Way::Survivor) => situation.local.related().unwrap().revision,
            _ => return Ok(()),
        };
        prop_assert!(best >= VAULT && words[0] != "f");
        for (other, word) in situation.others.iter().zip(&words[1..]) {
            prop_assert!(!["q", "?"].contains(word));
            prop_assert!(!["-", "f"].contains(word) || lost.contains(&other.name));
            prop_assert!(!goes_back || other.seen.related().is_none());
        }
        let all = situation.others.iter().map(|it| &it.seen).chain([&situation.local]);
        prop_assert!(goes_back || all.filter_map(Seen::related).all(|it| it.revision <= best));
    }
}

fn decide(situation: &Situation, lost: &[String]) -> Result<Decision, Refusal> {
    super::decide(Origin::Vault, (situation, &Details::default()), lost)
}
