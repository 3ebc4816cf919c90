//! The decisions that the simulation's faults do not lead to.

use super::*;
use crate::state::Promise;
use holdfast_policies::choice::{Candidate, Holder, Position, Quality};
use std::ops::Range;

/// A member with an empty volume, whose flags name `all`.
pub(super) fn member(index: usize, all: Range<usize>, installation: &str) -> MemberState {
    let state = MemberState {
        name: format!("m{index}"),
        installation: installation.to_owned(),
        configured: all.map(|index| (format!("m{index}"), format!("http://m{index}"))).collect(),
        disk: Disk::Empty,
        ..MemberState::default()
    };
    MemberState { record: state.entered(0, &[]), ..state }
}

/// Three empty members that are ready to restore revision 50 of cluster 7.
fn promised() -> View {
    let [own, others @ ..] = [0, 1, 2].map(|index| {
        let state = member(index, 0..3, "own");
        let record =
            state.retired(Some(Promise { timeline: String::new(), nonce: 1, order: None }));
        MemberState { record, compared_with: Some((String::new(), 50)), ..state }
    });
    let installation = Some("own".to_owned());
    let vault = VaultState {
        has_data: true,
        cluster_id: 7,
        revision: 50,
        installation,
        ..VaultState::default()
    };
    let others = others.map(|state| (state.name.clone(), Ok(state))).into();
    View { own, others, vault: Some(Ok(vault)), history: None, asks_first: false }
}

fn holds(cluster_id: u64, revision: i64) -> Disk {
    Disk::Holds(Data { cluster_id, revision, ..Data::default() })
}

#[track_caller]
fn check(expected: &str, change: impl FnOnce(&mut MemberState, &mut VaultState)) {
    let mut view = promised();
    change(&mut view.own, view.vault.as_mut().unwrap().as_mut().unwrap());
    let step = format!("{:?}", decide(&view));
    assert!(step.contains(expected), "{step}");
}

#[test]
fn a_doubt_about_the_vault_counts_unless_a_survivor_is_beyond_it() {
    for (revision, expected) in [(40, "but a gap"), (59, "but a gap"), (60, "source: Survivor")] {
        check(expected, |own, vault| {
            let mut stored = Candidate::new(Holder::Vault, "", Position::new(50, 0));
            (stored.quality, stored.bound.revision) = (Quality::Partial, 60);
            stored.text = "a gap".to_owned();
            (own.disk, vault.candidates) = (holds(7, revision), vec![stored]);
        });
    }
}

#[test]
fn a_survivor_without_the_vaults_users_is_not_chosen() {
    for (lacks_users, end, expected) in
        [(false, 50, "source: Survivor"), (true, 50, "source: Vault"), (true, 51, "Choose:")]
    {
        check(expected, |own, vault| {
            vault.raft_index = 70;
            own.disk = Disk::Holds(Data {
                applied_index: 80,
                unconfirmed: Some((end, 81)),
                bound: (end, 0),
                lacks_users,
                ..holds(7, 50).into_data().unwrap()
            });
        });
    }
}

#[test]
fn volumes_and_vault_must_belong_together() {
    check("source: Vault", |_, _| {});
    check("belongs to another cluster", |_, vault| vault.installation = None);
    check("source: Survivor", |own, vault| (own.disk, vault.installation) = (holds(7, 50), None));
    check("another history", |own, _| own.disk = holds(8, 10));
    check("had no part in", |own, vault| {
        (own.disk, own.record.promise, vault.replaced_ids) = (holds(6, 90), None, vec![6]);
    });
    check("has never had any", |own, vault| (own.record.cluster_id, vault.has_data) = (7, false));
    check("the vault: lost", |_, vault| vault.damage = Some("lost".to_owned()));
}

#[test]
fn a_member_that_only_the_vault_names_must_answer() {
    check("--lost m4", |_, vault| vault.members = [("m4".to_owned(), String::new())].into());
}

#[test]
fn an_address_that_accepts_connections_is_not_offered_as_lost() {
    for is_listening in [false, true] {
        let mut view = promised();
        view.others.insert("m1".to_owned(), Err(Silence { is_listening, ..Silence::default() }));
        assert_eq!(format!("{:?}", decide(&view)).contains("--lost m1"), !is_listening);
    }
}

#[test]
fn a_promise_that_was_renewed_between_two_surveys_is_not_confirmed() {
    let (mut view, mut confirmation) = (promised(), Confirmation::default());
    assert!(!confirmation.allows(&view, &decide(&view)));
    let other = view.others.get_mut("m1").unwrap().as_mut().unwrap();
    other.record.promise.as_mut().unwrap().nonce += 1;
    assert!(!confirmation.allows(&view, &decide(&view)));
    assert!(confirmation.allows(&view, &decide(&view)));
}
