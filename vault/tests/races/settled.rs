//! The final checks of a schedule, when all processes have ended.

use crate::log::{between, follow};
use crate::races::checker::{Checker, Seen};
use crate::races::world::{DAY, Dice, LIMITS, World};
use crate::support::{check_all, read_inline};
use holdfast_vault::format::{Header, ObjectName};
use holdfast_vault::log::Until;
use holdfast_vault::proto::ObjectKind;
use holdfast_vault::vault::Vault;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Checks all invariants, and restores every snapshot.
pub(super) async fn settled(world: &World) -> (Vec<u64>, Seen) {
    tokio::time::sleep(Duration::from_millis(100 * DAY)).await;
    let store = world.reliable_store(&world.inner, 901);
    let mut vault = Vault::open(store, world.options(901)).await.expect("a vault that opens");
    vault.chain().state().check_invariants().unwrap();
    let numbers = everything_restores(world, &mut vault).await;
    let access = vault.access().clone();
    let notes = world.notes.lock().unwrap().clone();
    for change in &*notes {
        let bytes = change.bytes.as_ref().filter(|bytes| bytes.starts_with(b"HOLDFAST"));
        if let Some(bytes) = bytes {
            let name = ObjectName { kind: ObjectKind::Commit, id: None };
            let key = Header::parse(bytes, name).unwrap().index_key;
            // If the object was never committed, its sealing key may be deleted.
            drop(access.ensure_key(key).await);
        }
    }
    let owner = (access.vault(), access.cluster());
    let mut checker = Checker::new(access.names().clone(), owner, access.keyring(), LIMITS);
    let notes = world.notes.lock().unwrap().clone();
    // States after some of the changes. If the checker accepts such a state, all of its snapshots
    // must restore too.
    let cuts: BTreeSet<u64> = {
        let mut dice = Dice::new(world.seed * 77);
        (0..2).map(|_| dice.below(notes.len() as u64)).collect()
    };
    let copy: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    for (place, change) in notes.iter().enumerate() {
        checker.take(change).unwrap_or_else(|text| panic!("{text}"));
        let path = object_store::path::Path::from(change.name.as_str());
        match &change.bytes {
            Some(bytes) => drop(copy.put(&path, bytes.clone().into()).await.unwrap()),
            None => copy.delete(&path).await.unwrap(),
        }
        if cuts.contains(&(place as u64)) && checker.commit(1).is_some() {
            let store = world.reliable_store(&copy, 902);
            let mut vault = Vault::open(store, world.options(902)).await.unwrap();
            everything_restores(world, &mut vault).await;
        }
    }
    checker.finish().unwrap();
    checker.exchange(usize::try_from(world.seed).unwrap()).unwrap();
    for (number, witness) in &*world.witnesses.lock().unwrap() {
        let (_, sha256) = checker.commit(*number).expect("every head is a commit");
        let sha256: String = sha256.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(sha256, witness.sha256, "commit {number}");
    }
    for (entry, alive) in checker.snapshots().unwrap() {
        let expected = world.expected.lock().unwrap();
        let records = &expected[&(entry.raft_index, entry.revision)];
        let expected: Vec<(i64, i64)> = records.iter().map(|record| record.rev).collect();
        assert_eq!(alive, expected, "snapshot {}", entry.number);
    }
    for (number, body) in &*world.acknowledged.lock().unwrap() {
        let (commit, _) = checker.commit(*number).expect("an acknowledged commit exists");
        let entry = commit.catalogue.last();
        assert!(entry.is_some_and(|entry| entry.body_id == body), "snapshot {number} is lost");
    }
    (numbers, checker.seen)
}

async fn everything_restores(world: &World, vault: &mut Vault) -> Vec<u64> {
    let report = vault.check(&check_all()).await.unwrap();
    assert!(report.findings.is_empty(), "{:#?}", report.findings);
    for entry in &vault.snapshots() {
        let (records, _) = read_inline(vault, entry.number).await.unwrap();
        let expected = world.expected.lock().unwrap();
        assert_eq!(&records, &expected[&(entry.raft_index, entry.revision)]);
    }
    if !vault.head().log_epochs().is_empty() {
        let (tail, records) = follow(vault, Until::End).await;
        assert_eq!(records, between(&world.history(), tail.after, tail.through));
    }
    vault.snapshots().iter().map(|entry| entry.number).collect()
}
