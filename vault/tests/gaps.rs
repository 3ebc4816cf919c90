//! An object of the chain itself is lost or damaged: a commit, the ledger, or a page of the
//! catalogue. Existing snapshots can still be restored and checked, but without a bridge
//! nothing is written or deleted.

use crate::support::{
    Etcd, Inner, check_all, delete, get, memory, names, options, over, put, read_inline, small,
};
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::chain::rules::ChainLimits;
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::store::faults::{Fault, Faulty};
use holdfast_vault::vault::Vault;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Options with which ledgers and pages are written soon.
fn short_chain(seed: u64) -> VaultOptions {
    let limits = ChainLimits { page_entries: 4, ledger_every: 6, ..ChainLimits::default() };
    VaultOptions { limits, ..options(seed) }
}

async fn back_up(vault: &mut Vault, etcd: &mut Etcd) -> Result<(), SnapshotError> {
    etcd.put("k", 100);
    vault.snapshot(etcd.source(), &small()).await.map(|_| ())
}

async fn names_without_hint(inner: &Inner) -> Vec<String> {
    let mut names = names(inner, "").await;
    names.retain(|name| !name.ends_with("/hint"));
    names
}

async fn copy(inner: &Inner) -> Inner {
    let copy = memory();
    for name in names_without_hint(inner).await {
        put(&copy, &name, get(inner, &name).await).await;
    }
    copy
}

#[tokio::test]
async fn snapshots_restore_after_any_object_of_the_chain_is_lost() {
    let sound = memory();
    let mut vault = Vault::init(over(sound.clone()), short_chain(1)).await.unwrap();
    let mut etcd = Etcd::new();
    for _ in 0..10 {
        back_up(&mut vault, &mut etcd).await.unwrap();
    }
    let all = vault.chain().catalogue().numbers();
    let parts = ["/commit/", "/ledger/", "/page/"];
    let mut chain = names(&sound, "").await;
    chain.retain(|name| parts.iter().any(|part| name.contains(part)));
    assert!(parts.iter().all(|part| chain.iter().any(|name| name.contains(part))), "{chain:?}");
    let newest = chain.iter().filter(|name| name.contains("/commit/")).max().unwrap().clone();
    let mut gaps = 0;
    for name in &chain {
        for flipped in [false, true] {
            if !flipped && *name == newest {
                continue; // that looks like an older copy of the store; only a witness shows it
            }
            let inner = copy(&sound).await;
            let old = get(&inner, name).await;
            delete(&inner, name).await;
            if flipped {
                let mut bytes = old.clone();
                bytes[300] ^= 1;
                put(&inner, name, bytes).await;
            }
            gaps += usize::from(check_damaged(&inner, name, &all, &newest).await);
            put(&inner, name, old).await;
            let mut healed = Vault::open(over(inner.clone()), short_chain(5)).await.unwrap();
            assert!(healed.chain().gaps().is_empty(), "{name}");
            back_up(&mut healed, &mut etcd).await.unwrap();
        }
    }
    assert!(gaps > 10, "only {gaps} of {} objects leave a gap", chain.len());
}

/// Every chain of two to six commits, without each one or two of the commits that the head doesn't
/// need.
#[tokio::test]
async fn snapshots_of_a_short_chain_restore_after_commits_are_lost() {
    for backups in 1..=5 {
        let sound = memory();
        let mut vault = Vault::init(over(sound.clone()), options(1)).await.unwrap();
        let mut etcd = Etcd::new();
        for _ in 0..backups {
            back_up(&mut vault, &mut etcd).await.unwrap();
        }
        if backups % 2 == 0 {
            // A prune writes the hint.
            vault.prune(&PruneOptions::new(RetentionPolicy::default())).await.unwrap();
        }
        let all = vault.chain().catalogue().numbers();
        let mut older = names(&sound, "/commit/").await;
        older.pop();
        for (at, first) in older.iter().enumerate() {
            for second in &older[at..] {
                for damaged in [None, Some(Vec::new()), Some(vec![7; 900])] {
                    let inner = copy(&sound).await;
                    for name in [first, second] {
                        match &damaged {
                            Some(bytes) => put(&inner, name, bytes.clone()).await,
                            None => delete(&inner, name).await,
                        }
                    }
                    let what = format!("{backups} backups, {first}, {second}, {damaged:?}");
                    let opened = Vault::open(over(inner), options(2)).await;
                    let mut opened = opened.unwrap_or_else(|error| panic!("{what}: {error}"));
                    assert!(!opened.chain().gaps().is_empty(), "{what}");
                    assert_eq!(opened.chain().catalogue().numbers(), all, "{what}");
                    for number in &all {
                        read_inline(&mut opened, *number).await.unwrap();
                    }
                    let refused = back_up(&mut opened, &mut Etcd::new()).await.unwrap_err();
                    assert!(refused.to_string().contains("--add-cluster"), "{what}: {refused}");
                }
            }
        }
    }
}

/// Checks what can be read and what is refused with this object damaged. Returns whether the chain
/// has a gap.
async fn check_damaged(inner: &Inner, name: &str, all: &BTreeSet<u64>, newest: &str) -> bool {
    let mut vault = Vault::open(over(inner.clone()), short_chain(2)).await.unwrap();
    let gap = !vault.chain().gaps().is_empty();
    let seen = vault.chain().catalogue().numbers();
    let lost: Vec<u64> = all.difference(&seen).copied().collect();
    match (name == newest, name.contains("/page/")) {
        (true, _) => assert_eq!(lost, [*all.last().unwrap()], "{name}"),
        (_, true) => assert!(!gap || lost.len() == 4, "{name}: {lost:?}"),
        _ => assert!(lost.is_empty(), "{name}: {lost:?}"),
    }
    for number in seen {
        read_inline(&mut vault, number).await.unwrap();
    }
    let report = vault.check(&check_all()).await.unwrap();
    let about: Vec<_> = report.findings.iter().map(|finding| finding.object.as_str()).collect();
    let condemned = name.contains("/ledger/") || name.contains("/page/");
    assert!(about == [name] || (condemned && !gap && about.is_empty()), "{name}: {about:?}");
    if gap {
        let before = names_without_hint(inner).await;
        let refused = back_up(&mut vault, &mut Etcd::new()).await.unwrap_err();
        let incomplete = |error: &ChainError| match error {
            ChainError::Incomplete { name: lost, .. } => lost == name,
            _ => false,
        };
        assert!(
            matches!(&refused, SnapshotError::Chain(error) if incomplete(error)),
            "{name}: {refused}"
        );
        let mut prune =
            PruneOptions::new(RetentionPolicy { last: 1, ..RetentionPolicy::default() });
        prune.orphans = true;
        let refused = vault.prune(&prune).await.unwrap_err();
        assert!(incomplete(&refused), "{name}: {refused}");
        assert_eq!(names_without_hint(inner).await, before, "nothing was written or deleted");
    }
    gap
}

#[tokio::test]
async fn a_chain_opens_whole_if_a_damaged_object_is_repaired_while_it_is_read() {
    let store = Arc::new(Faulty::new(memory()));
    let mut vault = Vault::init(over(store.clone()), short_chain(1)).await.unwrap();
    let mut etcd = Etcd::new();
    for _ in 0..10 {
        back_up(&mut vault, &mut etcd).await.unwrap();
    }
    let before = store.calls();
    Chain::open(vault.access().clone()).await.unwrap();
    for call in 1..=store.calls() - before {
        store.at_call(store.calls() + call, Fault::Flip(-20));
        let chain = Chain::open(vault.access().clone()).await.unwrap();
        assert_eq!((chain.head().number, chain.gaps()), (vault.head().number, &[][..]), "{call}");
    }
}
