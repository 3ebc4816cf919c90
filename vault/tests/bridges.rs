//! A writer bridges a gap below the head, and nothing that the vault keeps is lost by that.

mod world;

use crate::log::{append, begin};
use crate::packs::packing;
use crate::support::*;
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::copy::{CopyError, CopyMode};
use holdfast_vault::log::Log;
use holdfast_vault::proto::Status;
use holdfast_vault::proto::action::Kind;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::store::faults::{Fault, Faulty};
use holdfast_vault::{Vault, VaultOptions};
use std::sync::Arc;
use std::time::Duration;
use world::{World, assert_keeps};

#[tokio::test]
async fn nothing_is_lost_by_a_bridge_over_any_one_or_two_objects() {
    for seed in 1..=150 {
        let mut world = World::after_steps(seed, 5 + seed % 40).await;
        let truth = world.vault.chain().clone();
        let mut lost = Vec::new();
        for _ in 0..=seed % 2 {
            lost.push(world.lose_part_of_chain().await);
        }
        let case = format!("seed {seed}, {:?}", Vec::from_iter(lost.iter().map(|(name, _)| name)));
        let mut other = world.open().await;
        let given_up = other.bridge_gap().await.unwrap_or_else(|error| panic!("{case}: {error}"));
        assert!(!given_up.is_empty(), "{case}");
        assert_keeps(other.chain(), &truth, &case);
        if seed % 3 == 0 {
            for (name, bytes) in lost.into_iter().rev() {
                put(&world.inner, &name, bytes).await;
            }
        }
        world.assert_sound(&case).await;
        // The first writer goes on with the state that it has in memory.
        for _ in 0..12 {
            world.step().await;
            world.open().await.chain().check_writable().unwrap();
        }
        world.prune_orphans_after_a_week().await;
        world.assert_sound(&case).await;
    }
}

#[tokio::test]
async fn a_bridge_needs_no_ledger_and_no_commit_but_the_head() {
    for seed in 1..=25 {
        let (mut world, case) = (World::after_steps(seed, 40).await, format!("seed {seed}"));
        world.prune(Duration::from_hours(1), false).await;
        let truth = world.vault.chain().clone();
        let mut lost = names(&world.inner, "/commit/").await;
        lost.pop();
        for name in lost.iter().chain(&names(&world.inner, "/ledger/").await) {
            delete(&world.inner, name).await;
        }
        let mut other = world.open().await;
        other.bridge_gap().await.unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_keeps(other.chain(), &truth, &case);
        world.prune_orphans_after_a_week().await;
        world.assert_sound(&case).await;
    }
}

#[tokio::test]
async fn a_bridge_records_the_loss_and_fits_no_state_but_its_own() {
    let (world, lost) = World::with_gap().await;
    let mut other = world.open().await;
    let given_up = other.bridge_gap().await.unwrap();
    assert_eq!(Vec::from_iter(given_up.iter().map(|gap| &gap.name)), [&lost]);
    let [action] = &other.head().actions[..] else { panic!("{:?}", other.head().actions) };
    assert_eq!((action.kind(), &action.reason), (Kind::GivenUp, &format!("{lost}: it is missing")));
    // This is what a running release does that knows no bridges.
    let mut in_memory = world.vault.chain().state().clone();
    assert!(in_memory.apply(other.head().clone(), *other.chain().state().sha256()).is_err());
    assert_eq!(other.bridge_gap().await.unwrap(), []);
}

#[tokio::test]
async fn a_prune_keeps_the_young_commits_below_a_bridge() {
    let (mut world, _) = World::with_gap().await;
    world.open().await.bridge_gap().await.unwrap();
    let before = names(&world.inner, "/commit/").await;
    world.prune(Duration::ZERO, false).await;
    assert!(names(&world.inner, "/commit/").await.starts_with(&before));
}

#[tokio::test]
async fn a_bridge_whose_own_ledger_or_base_is_lost_is_bridged_again() {
    for is_ledger in [false, true] {
        let (world, _) = World::with_gap().await;
        let (truth, mut other) = (world.vault.chain().clone(), world.open().await);
        other.bridge_gap().await.unwrap();
        match is_ledger {
            true => delete(&world.inner, &world::ledger(other.chain()).unwrap()).await,
            false => delete(&world.inner, &world.commit(truth.head().number)).await,
        }
        let mut third = world.open().await;
        assert_eq!(third.bridge_gap().await.unwrap().len(), 1);
        assert_keeps(third.chain(), &truth, "again");
        world.assert_sound("again").await;
    }
}

#[tokio::test]
async fn of_two_writers_only_one_bridges() {
    let (world, _) = World::with_gap().await;
    let (mut first, mut second) = (world.open().await, world.open().await);
    assert_eq!(first.bridge_gap().await.unwrap().len(), 1);
    assert_eq!(second.bridge_gap().await.unwrap(), []);
    assert_eq!(second.witness(), first.witness());
    world.assert_sound("two bridges").await;
}

#[tokio::test]
async fn a_bridge_follows_the_commit_of_a_writer_that_has_not_seen_the_gap() {
    let (mut world, _) = World::with_gap().await;
    let mut other = world.open().await;
    world.prune(Duration::from_hours(1), false).await;
    assert_eq!(other.bridge_gap().await.unwrap().len(), 1);
    assert_keeps(other.chain(), world.vault.chain(), "after a lost race");
    world.assert_sound("after a lost race").await;
}

#[tokio::test]
async fn a_writer_that_has_just_read_the_head_does_not_take_the_number_of_a_lost_commit() {
    let mut world = World::with_snapshots(3).await;
    let (mut other, lost) = (world.open().await, world.vault.head().number + 1);
    other.pin(2, "lost", 0).await.unwrap();
    other.pin(3, "the head", 0).await.unwrap();
    delete(&world.inner, &world.commit(lost)).await;
    assert!(world.vault.pin(4, "no fork", 0).await.is_err());
    world.open().await.bridge_gap().await.unwrap();
    assert_eq!(world.vault.pin(4, "after the bridge", 0).await.unwrap(), lost + 3);
    world.assert_sound("a young view").await;
}

#[tokio::test]
async fn a_fault_at_any_call_of_a_bridge_does_no_harm() {
    for fault in [Fault::FailBefore, Fault::FailAfter, Fault::Flip(300), Fault::ExistsForOwn] {
        for call in 1.. {
            let (world, _) = World::with_gap().await;
            let store = Arc::new(Faulty::new(world.inner.clone()));
            let mut faulty = Vault::open(over(store.clone()), world.options()).await.unwrap();
            let (at, case) = (store.calls() + call, format!("{fault:?} at call {call}"));
            store.at_call(at, fault);
            let _ = faulty.bridge_gap().await;
            let mut next = world.open().await;
            next.bridge_gap().await.unwrap();
            assert_keeps(next.chain(), world.vault.chain(), &case);
            world.assert_sound(&case).await;
            if store.calls() < at {
                break;
            }
        }
    }
}

#[tokio::test]
async fn backups_go_on_after_a_snapshot_has_lost_its_commit_and_its_body() {
    for seed in 1..=24 {
        let (mut world, case) = (World::after_steps(seed, seed).await, format!("seed {seed}"));
        let (has_successor, comes_back) = (seed % 2 == 0, seed % 4 > 1);
        world.snapshot().await;
        let (number, body) = (world.vault.head().number, world.newest_body());
        if has_successor {
            world.snapshot().await;
        }
        world.vault.pin(number, "a later commit", 0).await.unwrap();
        world.vault.unpin(number).await.unwrap();
        let bytes = get(&world.inner, &body).await;
        for name in names(&world.inner, "/ledger/").await.iter().chain([&body]) {
            delete(&world.inner, name).await;
        }
        delete(&world.inner, &world.commit(number)).await;
        let mut other = world.open().await;
        assert_ne!(other.bridge_gap().await.unwrap(), [], "{case}");
        if comes_back {
            put(&world.inner, &body, bytes).await;
            world.assert_restores(&world.inner, &case).await;
        }
        let findings = world.open().await.check(&check_all()).await.unwrap().findings;
        assert!(findings.iter().all(|found| found.object == body), "{case}: {findings:?}");
        assert!(!findings.is_empty(), "{case}");
        // The chain does not know its segments, so nothing may rely on it.
        let found = Restorable::of(world.open().await.chain(), Scope::All).await.unwrap();
        assert_eq!(Vec::from_iter(found.broken.into_keys()), [number], "{case}");
        for _ in 0..4 {
            world.snapshot().await;
        }
        world.prune_orphans_after_a_week().await;
        world.assert_sound(&case).await;
    }
}

#[tokio::test]
async fn a_replica_keeps_the_last_copy_of_a_snapshot_that_is_given_up() {
    let (mut world, replica) = (World::with_snapshots(2).await, memory());
    let before = names(&world.inner, "").await;
    world.snapshot().await;
    let lost = world.vault.head().number;
    let mut objects = names(&world.inner, "").await;
    objects.retain(|name| !before.contains(name) && !name.contains("/page/"));
    world.vault.pin(lost, "a later commit", 0).await.unwrap();
    world.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    for name in &objects {
        delete(&world.inner, name).await;
    }
    world.open().await.bridge_gap().await.unwrap();
    world.snapshot().await;
    world.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    world.assert_restores(&replica, "the replica").await;
}

#[tokio::test]
async fn there_is_no_bridge_without_the_head_a_page_or_a_pack() {
    for case in ["head", "page", "pack", "status"] {
        let (mut world, _) = World::with_gap().await;
        world.snapshot().await;
        let (access, head) = (world.vault.access(), world.vault.head());
        let id = "1".repeat(32);
        match case {
            "head" => put(&world.inner, &world.commit(head.number), vec![7; 900]).await,
            "page" => delete(&world.inner, &names(&world.inner, "/page/").await[0]).await,
            "pack" => {
                let name = format!("{}/pack/{id}", access.names().folder());
                put(&world.inner, &name, vec![7; 900]).await;
            }
            _ => {
                let status = Status { head_number: head.number + 1, ..Status::default() };
                world.vault.write_status(&status).await.unwrap();
            }
        }
        let (before, mut other) = (names(&world.inner, "").await, world.open().await);
        assert!(other.bridge_gap().await.is_err(), "{case}");
        assert!(matches!(other.chain().check_writable(), Err(ChainError::Incomplete { .. })));
        assert_eq!(names(&world.inner, "").await, before, "{case}");
    }
}

#[tokio::test]
async fn a_witness_of_the_lost_commit_is_compared_with_its_successor() {
    let mut world = World::with_snapshots(2).await;
    let witness = world.vault.witness();
    world.snapshot().await;
    delete(&world.inner, &world.commit(witness.number)).await;
    let mut other = witness.clone();
    other.sha256 = "0".repeat(64);
    for (witness, is_same) in [(witness, true), (other, false)] {
        let options = VaultOptions { witness: Some(witness), ..world.options() };
        assert_eq!(Vault::open(over(world.inner.clone()), options).await.is_ok(), is_same);
    }
}

#[tokio::test]
async fn replicas_follow_a_bridge_however_far_they_are_behind() {
    for copied in 0..=4 {
        let (mut world, replica) = (World::with_snapshots(0).await, memory());
        for round in 1..=4 {
            world.snapshot().await;
            if round == copied {
                world.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
            }
        }
        delete(&world.inner, &world.commit(4)).await;
        world.open().await.bridge_gap().await.unwrap();
        for _ in 0..2 {
            let report = world.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await;
            assert_eq!(report.unwrap().unavailable, [""; 0], "{copied}");
            let mut copy = Vault::open(over(replica.clone()), world.options()).await.unwrap();
            assert_eq!(copy.check(&check_all()).await.unwrap().findings, [], "{copied}");
            world.assert_restores(&replica, "the replica").await;
            world.snapshot().await;
            world.prune_orphans_after_a_week().await;
        }
    }
}

#[tokio::test]
async fn a_replica_with_a_commit_of_its_own_below_a_bridge_is_left_alone() {
    let (mut world, replica) = (World::with_snapshots(2).await, memory());
    world.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    let mut copy = Vault::open(over(replica.clone()), world.options()).await.unwrap();
    copy.pin(2, "its own", 0).await.unwrap();
    world.snapshot().await;
    world.snapshot().await;
    delete(&world.inner, &world.commit(4)).await;
    world.open().await.bridge_gap().await.unwrap();
    let refused = world.vault.copy_to(&over(replica), CopyMode::Mirror).await;
    assert!(matches!(refused, Err(CopyError::Branch { number: 4, .. })), "{refused:?}");
}

/// Both packs begin with the same log object, and the committed one is longer.
#[tokio::test]
async fn a_pack_that_lost_a_race_does_not_displace_the_committed_one() {
    let mut world = World::with_snapshots(1).await;
    let mut writer = begin(&mut world.vault, world.etcd.revision).await.unwrap();
    let fork = memory();
    for round in 0..2 {
        for _ in 0..3 {
            world.etcd.put_keys(2, 40);
            append(&world.vault, &mut writer, &world.etcd, world.etcd.revision).await.unwrap();
        }
        world.snapshot().await;
        if round == 0 {
            world.vault.copy_to(&over(fork.clone()), CopyMode::Mirror).await.unwrap();
        }
    }
    let mut loser = Vault::open(over(fork.clone()), world.options()).await.unwrap();
    assert_eq!(loser.pack(&packing()).await.unwrap().packs, 1);
    let name = &names(&fork, "/pack/").await[0];
    put(&world.inner, name, get(&fork, name).await).await;
    world.vault.pack(&packing()).await.unwrap();
    let packed = world.vault.head().number;
    world.prune(Duration::ZERO, false).await;
    world.vault.pin(2, "a commit after the pack", 0).await.unwrap();
    delete(&world.inner, &world.commit(packed)).await;
    for ledger in names(&world.inner, "/ledger/").await {
        delete(&world.inner, &ledger).await;
    }
    let mut other = world.open().await;
    assert!(!other.bridge_gap().await.unwrap().is_empty());
    let ids = |chain: &Chain| Vec::from_iter(chain.packs().iter().map(|pack| pack.id));
    assert_eq!(ids(other.chain()), ids(world.vault.chain()));
    assert!(Log::list(other.chain()).await.unwrap().damaged().is_empty());
}

#[tokio::test]
async fn a_damaged_pack_that_the_lost_commit_gave_up_yields_to_its_replacement() {
    let mut world = World::with_snapshots(1).await;
    let mut writer = begin(&mut world.vault, world.etcd.revision).await.unwrap();
    for _ in 0..4 {
        world.etcd.put_keys(2, 40);
        append(&world.vault, &mut writer, &world.etcd, world.etcd.revision).await.unwrap();
    }
    world.snapshot().await;
    world.vault.pack(&packing()).await.unwrap();
    put(&world.inner, &names(&world.inner, "/pack/").await[0], vec![7; 900]).await;
    world.prune(Duration::ZERO, false).await;
    let pruned = world.vault.head().number;
    assert_eq!(world.vault.pack(&packing()).await.unwrap().packs, 1);
    delete(&world.inner, &world.commit(pruned)).await;
    let mut other = world.open().await;
    assert_eq!(other.bridge_gap().await.unwrap().len(), 1);
    assert_eq!(other.chain().packs(), world.vault.chain().packs());
    world.assert_sound("a replaced pack").await;
}
