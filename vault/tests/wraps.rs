//! Every wrap is stored twice. If one copy is lost or damaged, the vault still opens, a check names
//! the copy, and the next write restores it. If both are lost, the error says so. A rewrap and a
//! sweep delete both copies of the old wraps.

use crate::support::{
    CONFIG, Etcd, Inner, delete, get, memory, names, options, over, providers,
    prune_all_but_newest, put, read_inline, small_snapshot,
};
use holdfast_vault::check::{CheckFinding, CheckOptions, Level};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::proto::SealingKeyKind;
use holdfast_vault::vault::Vault;
use std::collections::BTreeSet;
use std::time::Duration;

fn filled() -> Etcd {
    Etcd::filled(20, 30)
}

/// A vault with one snapshot.
async fn with_one() -> (Inner, u64) {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let number = small_snapshot(&mut vault, &filled()).await.number;
    (inner, number)
}

async fn opened(inner: &Inner, seed: u64) -> Vault {
    Vault::open(over(inner.clone()), options(seed)).await.unwrap()
}

/// The names of all wraps, by folder: the first copies and the second ones.
async fn copies(inner: &Inner) -> [BTreeSet<String>; 2] {
    let [first, second] = ["/keys/", "/keys2/"].map(|folder| names(inner, folder));
    [first.await.into_iter().collect(), second.await.into_iter().collect()]
}

async fn findings(vault: &mut Vault) -> Vec<CheckFinding> {
    let options = CheckOptions { level: Level::L0, snapshots: BTreeSet::new() };
    vault.check(&options).await.unwrap().findings
}

#[derive(Debug, Clone, Copy)]
enum Damage {
    Missing,
    Flipped,
    Huge,
    /// The bytes of another sealing key's wrap.
    Exchanged,
}

const DAMAGES: [Damage; 4] = [Damage::Missing, Damage::Flipped, Damage::Huge, Damage::Exchanged];

async fn damage_copy(inner: &Inner, name: &str, damage: Damage, other: &str) {
    let mut old = get(inner, name).await;
    match damage {
        Damage::Missing => return delete(inner, name).await,
        Damage::Flipped => old[40] ^= 1,
        Damage::Huge => old.resize(2 << 20, 0),
        Damage::Exchanged => old = get(inner, other).await,
    }
    put(inner, name, old).await;
}

#[tokio::test]
async fn a_lost_or_damaged_copy_is_reported_and_restored() {
    let (inner, number) = with_one().await;
    let both = copies(&inner).await;
    assert_eq!((both[0].len(), both[1].len()), (2, 2), "an index key and a data key");
    assert!(findings(&mut opened(&inner, 2).await).await.is_empty());
    let all: Vec<String> = both.iter().flatten().cloned().collect();
    for name in &all {
        let other = all.iter().find(|other| *other != name && !same_wrap(other, name)).unwrap();
        for damage in DAMAGES {
            let before = get(&inner, name).await;
            damage_copy(&inner, name, damage, other).await;
            let mut vault = opened(&inner, 3).await;
            let records = read_inline(&mut vault, number).await.unwrap().0;
            assert_eq!(records, filled().plain(), "{name} {damage:?}");
            let found = findings(&mut vault).await;
            assert_eq!(found.len(), 1, "{name} {damage:?}: {found:?}");
            assert_eq!(&found[0].object, name, "{damage:?}");
            assert!(found[0].snapshots.is_empty(), "the other copy opens it: {found:?}");
            assert!(found[0].detail.contains("is sound"), "{found:?}");
            vault.rewrap().await.unwrap();
            assert_eq!(get(&inner, name).await, before, "{damage:?}: restored");
            assert!(findings(&mut vault).await.is_empty());
        }
    }
}

fn same_wrap(one: &str, other: &str) -> bool {
    one.rsplit('/').next() == other.rsplit('/').next()
}

/// The first snapshot of a process writes missing copies. That also adds them to vaults that were
/// made when each wrap was stored once.
#[tokio::test]
async fn the_first_snapshot_of_a_process_adds_missing_copies() {
    let (inner, _) = with_one().await;
    let before = copies(&inner).await;
    for name in &before[1] {
        delete(&inner, name).await;
    }
    let mut etcd = filled();
    etcd.put("later", 30);
    let mut vault = opened(&inner, 4).await;
    assert_eq!(findings(&mut vault).await.len(), 2);
    small_snapshot(&mut vault, &etcd).await;
    let after = copies(&inner).await;
    assert!(after[1].is_superset(&before[1]), "{after:?}");
    assert_eq!(after[0].len(), after[1].len());
    assert!(findings(&mut vault).await.is_empty());
}

#[tokio::test]
async fn if_both_copies_are_lost_the_error_names_the_sealing_key() {
    let (inner, number) = with_one().await;
    let both = copies(&inner).await;
    let head = opened(&inner, 5).await.head().clone();
    let index = head.sealing_keys.iter().find(|key| key.kind() == SealingKeyKind::Index).unwrap();
    let index = index.id.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    for name in both.iter().flatten() {
        let old = get(&inner, name).await;
        let twin = both.iter().flatten().find(|twin| *twin != name && same_wrap(twin, name));
        let twin = twin.unwrap();
        for damage in [Damage::Missing, Damage::Flipped] {
            damage_copy(&inner, name, damage, name).await;
            damage_copy(&inner, twin, damage, twin).await;
            match Vault::open(over(inner.clone()), options(6)).await {
                Err(error) => {
                    assert!(name.contains(&index), "{name}: {error}");
                    assert!(error.to_string().contains(&index), "{error}");
                }
                Ok(mut vault) => {
                    assert!(!name.contains(&index), "{name}");
                    let found = findings(&mut vault).await;
                    let named: BTreeSet<&str> =
                        found.iter().map(|one| one.object.as_str()).collect();
                    assert!(named.contains(name.as_str()) && named.contains(twin.as_str()));
                    assert!(found.iter().any(|one| one.snapshots == [number]), "{found:?}");
                    let error = read_inline(&mut vault, number).await.unwrap_err().to_string();
                    let key = name.rsplit('/').nth(1).unwrap();
                    assert!(error.contains(key), "{error}");
                }
            }
            put(&inner, name, old.clone()).await;
            put(&inner, twin, old.clone()).await;
        }
    }
}

/// Otherwise the old key could still open the vault.
#[tokio::test]
async fn a_rewrap_and_a_sweep_delete_both_copies_of_the_old_wraps() {
    let (inner, number) = with_one().await;
    let old = copies(&inner).await;
    let keys = CONFIG.replace(
        "          keys:\n",
        "          keys:\n            - name: new\n              secret: \
         QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVphYmNkZWY=\n",
    );
    let with = VaultOptions { providers: providers(&keys), ..options(7) };
    let mut vault = Vault::open(over(inner.clone()), with).await.unwrap();
    assert_eq!(vault.rewrap().await.unwrap().rewrapped, 2);
    let during = copies(&inner).await;
    assert!(during[0].is_superset(&old[0]) && during[1].is_superset(&old[1]));
    assert_eq!((during[0].len(), during[1].len()), (4, 4));
    // Wraps are due only a moment after they were condemned, so this may take several prunes.
    let began = std::time::Instant::now();
    loop {
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        let left = copies(&inner).await;
        if left[0].len() == 2 && left[1].len() == 2 {
            assert!(left[0].is_disjoint(&old[0]) && left[1].is_disjoint(&old[1]));
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(20), "{left:?}");
    }
    assert!(findings(&mut vault).await.is_empty());
    assert_eq!(read_inline(&mut vault, number).await.unwrap().0, filled().plain());
}

#[tokio::test]
async fn the_old_key_is_needed_while_the_wraps_of_the_new_one_are_lost() {
    let newer = "          - name: key2\n              secret: \
         YWJjZGVmZ2hpamtsbW5vcGFiY2RlZmdoaWprbG1ub3A=\n            - name: key1";
    let both = CONFIG.replace("          - name: key1", newer);
    let (inner, number) = with_one().await;
    let (old, rotated) = (copies(&inner).await, |seed| VaultOptions {
        providers: providers(&both),
        ..options(seed)
    });
    let mut vault = Vault::open(over(inner.clone()), rotated(3)).await.unwrap();
    vault.rewrap().await.unwrap();
    for (now, old) in copies(&inner).await.iter().zip(&old) {
        for name in now.difference(old) {
            delete(&inner, name).await;
        }
    }
    let old_sealing_keys = async |vault: &Vault| {
        vault
            .key_uses()
            .await
            .unwrap()
            .iter()
            .filter(|key| !key.current)
            .map(|key| key.sealing_keys)
            .sum::<usize>()
    };
    assert_eq!(old_sealing_keys(&vault).await, 2);
    vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    let mut vault = Vault::open(over(inner.clone()), rotated(4)).await.unwrap();
    assert_eq!(vault.rewrap().await.unwrap().rewrapped, 2);
    assert_eq!(old_sealing_keys(&vault).await, 0);
    assert_eq!(read_inline(&mut vault, number).await.unwrap().0, filled().plain());
}

/// The old wraps are still there until their grace is over, and a listing shows both.
#[tokio::test]
async fn after_a_rewrap_the_new_key_opens_every_sealing_key() {
    let newer = "          - name: key2\n              secret: \
                 YWJjZGVmZ2hpamtsbW5vcGFiY2RlZmdoaWprbG1ub3A=\n            - name: key1";
    let both = CONFIG.replace("          - name: key1", newer);
    let (inner, number) = with_one().await;
    let rotated = |seed| VaultOptions { providers: providers(&both), ..options(seed) };
    let mut vault = Vault::open(over(inner.clone()), rotated(3)).await.unwrap();
    let opened = vault.access().opened_by();
    assert!(opened.iter().all(|by| by.contains("key1")), "not rewrapped yet: {opened:?}");
    vault.rewrap().await.unwrap();
    for seed in 4..12 {
        let mut vault = Vault::open(over(inner.clone()), rotated(seed)).await.unwrap();
        read_inline(&mut vault, number).await.unwrap();
        let opened = vault.access().opened_by();
        assert!(opened.len() >= 2 && opened.iter().all(|by| by.contains("key2")), "{opened:?}");
    }
}
