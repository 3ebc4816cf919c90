//! Copies between stores: interrupted at every call, after prunes, with damage, and with branches.

use crate::log::{FAULTS, append, begin, between, follow, started};
use crate::support::*;
use holdfast_vault::Vault;
use holdfast_vault::copy::{CopyError, CopyMode};
use holdfast_vault::log::Until;
use holdfast_vault::store::faults::Faulty;
use std::sync::Arc;
use std::time::Duration;

async fn sound(inner: &Inner) -> Vault {
    let mut vault = Vault::open(over(inner.clone()), options(9)).await.unwrap();
    assert_eq!(vault.check(&check_all()).await.unwrap().findings, []);
    vault
}

async fn mirror(vault: &mut Vault, to: &Inner) {
    vault.copy_to(&over(to.clone()), CopyMode::Mirror).await.unwrap();
}

async fn add_log_and_snapshot(vault: &mut Vault, etcd: &Etcd) {
    let mut writer = begin(vault, 5).await.unwrap();
    append(vault, &mut writer, etcd, 9).await.unwrap();
    small_snapshot(vault, etcd).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_sound_after_a_fault_at_any_call() {
    for fault in FAULTS {
        for call in 1.. {
            let ((mut vault, etcd), replica) = (started(&memory(), 4).await, memory());
            mirror(&mut vault, &replica).await;
            add_log_and_snapshot(&mut vault, &etcd).await;
            let faulty = Arc::new(Faulty::new(replica.clone()));
            faulty.at_call(call, fault);
            let _ = vault.copy_to(&over(faulty.clone()), CopyMode::Mirror).await;
            sound(&replica).await;
            mirror(&mut vault, &replica).await;
            let copy = sound(&replica).await;
            assert_eq!(
                (copy.head(), follow(&copy, Until::End).await.1),
                (vault.head(), between(&etcd, 5, 9))
            );
            if faulty.calls() < call {
                break;
            }
        }
    }
}

#[tokio::test]
async fn prunes_reach_the_replica_and_losses_do_not() {
    let (inner, replica) = (memory(), memory());
    let (mut vault, mut etcd) = started(&inner, 5).await;
    mirror(&mut vault, &replica).await;
    etcd.compact(9);
    small_snapshot(&mut vault, &etcd).await;
    while names(&inner, "/body/").await.len() > 1 {
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    }
    mirror(&mut vault, &replica).await;
    assert_eq!(names(&replica, "").await, names(&inner, "").await);
    delete(&inner, &names(&inner, "/seg/").await[0]).await;
    mirror(&mut vault, &replica).await;
    sound(&replica).await;
    assert_eq!(
        vault.copy_to(&over(memory()), CopyMode::Mirror).await.unwrap().unavailable.len(),
        1
    );
}

#[tokio::test]
async fn each_object_is_healed_from_a_replica_that_is_behind() {
    let (inner, replica) = (memory(), memory());
    let (mut vault, etcd) = started(&inner, 4).await;
    add_log_and_snapshot(&mut vault, &etcd).await;
    mirror(&mut vault, &replica).await;
    let (all, mut copy) = (names(&inner, "").await, sound(&replica).await);
    small_snapshot(&mut vault, &etcd).await;
    for (name, is_lost) in all.iter().flat_map(|name| [(name, true), (name, false)]) {
        let bytes = get(&inner, name).await;
        if is_lost {
            delete(&inner, name).await;
        } else {
            put(&inner, name, bytes[1..].to_vec()).await;
        }
        copy.copy_to(vault.store(), CopyMode::Heal).await.unwrap();
        assert_eq!(get(&inner, name).await, bytes, "{name}");
    }
    assert_eq!(sound(&inner).await.head(), vault.head());
}

#[tokio::test]
async fn a_branch_and_another_vault_are_left_alone() {
    let ((mut vault, etcd), replica) = (started(&memory(), 4).await, memory());
    mirror(&mut vault, &replica).await;
    small_snapshot(&mut sound(&replica).await, &etcd).await;
    for mode in [CopyMode::Mirror, CopyMode::Heal, CopyMode::Mirror] {
        let refused = vault.copy_to(&over(replica.clone()), mode).await;
        assert!(matches!(refused, Err(CopyError::Branch { number: 3, .. })), "{refused:?}");
        small_snapshot(&mut vault, &etcd).await;
    }
    let other = Vault::init(over(memory()), options(7)).await.unwrap();
    assert!(matches!(
        vault.copy_to(other.store(), CopyMode::Mirror).await,
        Err(CopyError::OtherVault(_))
    ));
}

#[tokio::test]
async fn another_version_of_an_epoch_stays_and_is_reported_if_it_ends_earlier() {
    for (through, is_shorter) in [(8, true), (9, false)] {
        let ((mut vault, etcd), replica) = (started(&memory(), 4).await, memory());
        let mut writer = begin(&mut vault, 5).await.unwrap();
        append(&vault, &mut writer, &etcd, 6).await.unwrap();
        mirror(&mut vault, &replica).await;
        let copy = sound(&replica).await;
        let mut other = copy.resume_epoch(writer.last().clone()).await.unwrap();
        append(&copy, &mut other, &etcd, through).await.unwrap();
        for revision in [7, 9] {
            append(&vault, &mut writer, &etcd, revision).await.unwrap();
        }
        for mode in [CopyMode::Mirror, CopyMode::Heal] {
            let report = vault.copy_to(&over(replica.clone()), mode).await.unwrap();
            assert_eq!(
                report.shorter_epochs,
                Vec::from_iter(is_shorter.then_some(writer.last().epoch))
            );
            let restored = follow(&sound(&replica).await, Until::End).await.1;
            assert_eq!(restored, between(&etcd, 5, through));
        }
    }
}
