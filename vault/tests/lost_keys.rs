//! Sealing keys whose wraps are all lost. What they encrypted is stored again, and backups go on. A
//! wrap that just cannot be read at the moment doesn't count as lost.

use crate::support::{
    Etcd, Inner, delete, exists, memory, names, options, over, read_inline, small_snapshot,
};
use holdfast_vault::chain::rules::ChainLimits;
use holdfast_vault::check::{CheckOptions, Level};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::proto::{ObjectKind, SealingKey, SealingKeyKind};
use holdfast_vault::snapshot::{Finding, Summary};
use holdfast_vault::store::faults::{Fault, Faulty};
use holdfast_vault::vault::Vault;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Options with which every third commit has a ledger. A ledger copies all wraps, and a lost one
/// must not stop it.
fn often(seed: u64) -> VaultOptions {
    let limits = ChainLimits { kept_commits: 256, ledger_every: 3, page_entries: 1024 };
    VaultOptions { limits, ..options(seed) }
}

/// The names of both copies of all wraps of a sealing key.
async fn copies(inner: &Inner, key: &SealingKey) -> Vec<String> {
    let hex: String = key.id.iter().map(|byte| format!("{byte:02x}")).collect();
    let found = names(inner, &hex).await;
    assert!(found.len() >= 2, "{found:?}");
    found
}

async fn lose(inner: &Inner, key: &SealingKey) {
    for name in copies(inner, key).await {
        delete(inner, &name).await;
    }
}

fn lost(summary: &Summary) -> BTreeSet<String> {
    let lost = summary.findings.iter().map(|finding| match finding {
        Finding::Lost(id) => id.to_string(),
        other => panic!("{other:?}"),
    });
    lost.collect()
}

/// The ids of live objects of this kind that a sealing key encrypts.
fn under(vault: &Vault, key: &SealingKey, kind: ObjectKind) -> BTreeSet<String> {
    let is = |object: &holdfast_vault::proto::ObjectRef| {
        object.kind() == kind && (object.data_key_id == key.id || object.index_key_id == key.id)
    };
    let live = vault.chain().state().live();
    live.filter(|(_, one)| is(&one.object)).map(|(id, _)| id.to_string()).collect()
}

fn oldest(vault: &Vault, kind: SealingKeyKind) -> SealingKey {
    let sealing_keys = vault.head().sealing_keys.iter().filter(|key| key.kind() == kind);
    sealing_keys.min_by_key(|key| key.created_ms).unwrap().clone()
}

async fn commits(vault: &mut Vault, snapshot: u64, count: usize) {
    for _ in 0..count {
        vault.pin(snapshot, "one more commit", 0).await.unwrap();
    }
}

#[tokio::test]
async fn records_under_a_lost_data_key_are_stored_again() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), often(1)).await.unwrap();
    let mut etcd = Etcd::filled(40, 300);
    let first = small_snapshot(&mut vault, &etcd).await;
    let key = oldest(&vault, SealingKeyKind::Data);
    etcd.put("of another process", 300);
    let mut other = Vault::open(over(inner.clone()), often(2)).await.unwrap();
    let second = small_snapshot(&mut other, &etcd).await;
    assert!(second.findings.is_empty());
    let expected = under(&other, &key, ObjectKind::Segment);
    assert!(expected.len() > 2, "{expected:?}");
    lose(&inner, &key).await;

    let mut fresh = Vault::open(over(inner.clone()), often(3)).await.unwrap();
    for level in [Level::L0, Level::L1, Level::L2] {
        let check = CheckOptions { level, snapshots: BTreeSet::new() };
        let report = fresh.check(&check).await.unwrap();
        let named = |id: &String| report.findings.iter().any(|one| one.object.ends_with(id));
        assert!(expected.iter().all(named), "{level:?}: {:?}", report.findings);
        assert!(report.sound.is_empty());
        let some = CheckOptions { level, snapshots: [second.number].into() };
        let report = fresh.check(&some).await.unwrap();
        assert_eq!(report.findings.is_empty(), level != Level::L2, "{:?}", report.findings);
    }
    etcd.put("later", 300);
    let third = small_snapshot(&mut fresh, &etcd).await;
    assert_eq!(lost(&third), expected);
    assert_eq!(read_inline(&mut fresh, third.number).await.unwrap().0, etcd.plain());
    let error = read_inline(&mut fresh, first.number).await.unwrap_err().to_string();
    assert!(error.contains("are missing from the store"), "{error}");
    // Further commits succeed, also those with a ledger.
    commits(&mut fresh, third.number, 4).await;
    etcd.put("k4", 300);
    let fourth = small_snapshot(&mut fresh, &etcd).await;
    assert!(fourth.findings.is_empty() && fourth.counts.common > 40, "{fourth:?}");
    assert_eq!(fresh.rewrap().await.unwrap().rewrapped, 0);
}

#[tokio::test]
async fn objects_under_a_lost_index_key_are_stored_again() {
    // Whether the newest body is encrypted under the new index key.
    for later in [true, false] {
        let inner = memory();
        let mut vault = Vault::init(over(inner.clone()), often(1)).await.unwrap();
        let mut etcd = Etcd::filled(40, 300);
        let mut newest = small_snapshot(&mut vault, &etcd).await;
        let key = oldest(&vault, SealingKeyKind::Index);
        vault.rotate_index_key().await.unwrap();
        if later {
            etcd.put("under the new key", 300);
            newest = small_snapshot(&mut vault, &etcd).await;
        }
        // Enough commits that the newest ledger, and everything after it, is encrypted under the
        // new index key.
        commits(&mut vault, newest.number, 6).await;
        let segments = under(&vault, &key, ObjectKind::Segment);
        assert!(segments.len() > 2, "{segments:?}");
        lose(&inner, &key).await;

        let mut fresh = Vault::open(over(inner.clone()), often(3)).await.unwrap();
        etcd.put("even later", 300);
        let third = small_snapshot(&mut fresh, &etcd).await;
        match later {
            true => assert_eq!(lost(&third), segments),
            // The body is lost, and with it the list of segments.
            false => {
                let body = newest.entry.body_id.iter().map(|byte| format!("{byte:02x}"));
                assert_eq!(lost(&third), BTreeSet::from([body.collect::<String>()]));
            }
        }
        assert_eq!(read_inline(&mut fresh, third.number).await.unwrap().0, etcd.plain());
        commits(&mut fresh, third.number, 4).await;
        etcd.put("k4", 300);
        assert!(small_snapshot(&mut fresh, &etcd).await.findings.is_empty());
    }
}

/// Any error except "not found" may be temporary, and one wrap of several is enough to open a
/// sealing key.
#[tokio::test]
async fn a_temporarily_unreadable_wrap_does_not_count_as_lost() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), often(1)).await.unwrap();
    let mut etcd = Etcd::filled(40, 300);
    small_snapshot(&mut vault, &etcd).await;
    let key = oldest(&vault, SealingKeyKind::Data);
    let names = copies(&inner, &key).await;
    delete(&inner, &names[1]).await;
    let faulty = Arc::new(Faulty::new(inner.clone()));
    faulty.on_name(&names[0], Fault::FailBefore);
    let flaky: Inner = faulty;
    etcd.put("later", 300);
    let mut fresh = Vault::open(over(flaky.clone()), often(2)).await.unwrap();
    let second = small_snapshot(&mut fresh, &etcd).await;
    assert!(second.findings.is_empty(), "{:?}", second.findings);
    assert!(!exists(&inner, &names[1]).await, "there is no readable copy to restore it from");
    // The store works again: the next snapshot restores the missing copy.
    let mut again = Vault::open(over(inner.clone()), often(3)).await.unwrap();
    etcd.put("later still", 300);
    assert!(small_snapshot(&mut again, &etcd).await.findings.is_empty());
    assert!(exists(&inner, &names[1]).await);
}
