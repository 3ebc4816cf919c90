//! A vault in a store whose calls fail: each single call, or all calls from one on.

use crate::support::{
    Etcd, Inner, Plain, options, options_with, over, providers, prune_all_but_newest, read_inline,
    small,
};
use holdfast_vault::clock::Clock;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::store::faults::{Clocked, Fault, Faulty};
use holdfast_vault::vault::Vault;
use object_store::memory::InMemory;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// A clock that advances by a second whenever it is read. The store's time stamps use it too.
#[derive(Default)]
struct Steps(AtomicI64);

impl Clock for Steps {
    fn now_ms(&self) -> i64 {
        1_750_000_000_000 + self.0.fetch_add(1000, Ordering::SeqCst)
    }
    fn boot_ms(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}

fn clocked_memory() -> (Inner, Arc<Steps>) {
    let steps = Arc::new(Steps::default());
    (Arc::new(Clocked::new(Arc::new(InMemory::new()), steps.clone())), steps)
}

type Expected = BTreeMap<i64, Vec<Plain>>;

fn etcds() -> [Etcd; 2] {
    let mut first = Etcd::new();
    for i in 0..30 {
        first.put(&format!("k{}", i % 12), 60);
    }
    let mut second = first.clone();
    for i in 0..10 {
        second.put(&format!("k{i}"), 60);
    }
    second.compact(second.revision - 4);
    [first, second]
}

/// Creates a vault, takes two snapshots and prunes twice; stops at the first error.
async fn use_vault(inner: Inner, steps: &Arc<Steps>) -> Result<(), String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let mut vault =
        Vault::init(over(inner), options_with(7, steps.clone())).await.map_err(|e| text(&e))?;
    for etcd in etcds() {
        vault.snapshot(etcd.source(), &small()).await.map_err(|e| text(&e))?;
    }
    let pruning = prune_all_but_newest(Duration::ZERO);
    vault.prune(&pruning).await.map_err(|e| text(&e))?;
    vault.prune(&pruning).await.map_err(|e| text(&e))?;
    Ok(())
}

fn expected() -> Expected {
    etcds().iter().map(|etcd| (etcd.revision, etcd.plain())).collect()
}

/// Restores every snapshot and returns how many there are; 0 if the vault cannot be opened.
async fn everything_restores(inner: Inner, what: &str) -> usize {
    let mut vault = match Vault::open(over(inner), options(8)).await {
        Ok(vault) => vault,
        Err(_) => return 0,
    };
    let expected = expected();
    for entry in vault.snapshots() {
        let read = read_inline(&mut vault, entry.number).await;
        let (records, _) = read.unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(records, expected[&entry.revision], "{what}");
    }
    vault.snapshots().len()
}

#[tokio::test]
async fn all_snapshots_restore_after_any_single_store_call_fails() {
    let (inner, steps) = clocked_memory();
    let counting = Arc::new(Faulty::new(inner));
    use_vault(counting.clone(), &steps).await.unwrap();
    let calls = counting.calls();
    assert!(calls > 50, "{calls}");
    let mut survived = 0;
    for fault in [Fault::FailBefore, Fault::FailAfter, Fault::Cut, Fault::ExistsForOwn] {
        for call in 1..=calls {
            let (inner, steps) = clocked_memory();
            let faulty = Arc::new(Faulty::new(inner.clone()));
            faulty.at_call(call, fault);
            let _ = use_vault(faulty, &steps).await;
            survived += everything_restores(inner.clone(), &format!("{fault:?} at {call}")).await;
            // The next process can go on from there.
            if let Ok(mut vault) = Vault::open(over(inner.clone()), options(9)).await {
                let [_, second] = etcds();
                vault.snapshot(second.source(), &small()).await.unwrap();
                assert!(everything_restores(inner, "after going on").await > 0);
            }
        }
    }
    assert!(survived > 100, "{survived}");
}

#[tokio::test]
async fn all_snapshots_restore_after_the_store_stops_answering() {
    let (inner, steps) = clocked_memory();
    let counting = Arc::new(Faulty::new(inner));
    use_vault(counting.clone(), &steps).await.unwrap();
    for call in 1..=counting.calls() {
        let (inner, steps) = clocked_memory();
        let faulty = Arc::new(Faulty::new(inner.clone()));
        for later in call..call + 400 {
            faulty.at_call(later, Fault::FailBefore);
        }
        let _ = use_vault(faulty, &steps).await;
        everything_restores(inner, &format!("cut off at {call}")).await;
    }
}

#[tokio::test]
async fn a_store_that_ignores_put_if_absent_is_refused() {
    let faulty = Arc::new(Faulty::new(Arc::new(InMemory::new())));
    faulty.on_name("", Fault::IgnoreAbsent);
    let error = Vault::init(over(faulty), options(1)).await.unwrap_err().to_string();
    assert!(error.contains("put-if-absent"), "{error}");
}

/// The configuration after a rotation: a new key comes before the old one.
pub const NEW: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: ['*.*']
    providers:
      - secretbox: {keys: [{name: new, secret: QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVphYmNkZWY=}]}
      - aesgcm: {keys: [{name: key1, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}
";

pub fn only_new() -> String {
    NEW.lines().filter(|line| !line.contains("aesgcm")).collect::<Vec<_>>().join("\n")
}

fn with(config: &str) -> VaultOptions {
    VaultOptions { providers: providers(config), ..options(11) }
}

#[tokio::test]
async fn an_interrupted_rewrap_is_completed_by_the_next_one() {
    for call in 1.. {
        let (inner, steps) = clocked_memory();
        use_vault(inner.clone(), &steps).await.unwrap();
        let faulty = Arc::new(Faulty::new(inner.clone()));
        let mut vault = Vault::open(over(faulty.clone()), with(NEW)).await.unwrap();
        let first = faulty.calls() + call;
        for later in first..first + 400 {
            faulty.at_call(later, Fault::FailBefore);
        }
        let cut = vault.rewrap().await;
        if faulty.calls() < first {
            assert!(call > 10 && cut.is_ok(), "{call} calls: {cut:?}");
            break;
        }
        let mut vault = Vault::open(over(inner.clone()), with(NEW)).await.unwrap();
        vault.rewrap().await.unwrap();
        let opened = Vault::open(over(inner), with(&only_new())).await;
        let mut vault = opened.unwrap_or_else(|error| panic!("cut off at {call}: {error}"));
        let number = vault.snapshots()[0].number;
        assert_eq!(read_inline(&mut vault, number).await.unwrap().0, etcds()[1].plain());
    }
}

#[tokio::test]
async fn after_a_rewrap_the_new_key_alone_opens_the_vault() {
    let (inner, steps) = clocked_memory();
    use_vault(inner.clone(), &steps).await.unwrap();
    let only_new = only_new();
    let locked = Vault::open(over(inner.clone()), with(&only_new)).await.unwrap_err().to_string();
    assert!(locked.contains("key1"), "{locked}");
    let mut vault = Vault::open(over(inner.clone()), with(NEW)).await.unwrap();
    let report = vault.rewrap().await.unwrap();
    assert!(report.rewrapped >= 2 && report.number.is_some(), "{report:?}");
    assert_eq!(vault.rewrap().await.unwrap().rewrapped, 0);
    let uses = vault.key_uses().await.unwrap();
    let old = uses.iter().find(|line| line.provider_name == "key1").unwrap();
    assert_eq!((old.sealing_keys, old.current), (0, false));
    assert!(old.condemned_wraps >= 2);
    vault.rotate_index_key().await.unwrap();
    let mut vault = Vault::open(over(inner.clone()), with(&only_new)).await.unwrap();
    let number = vault.snapshots()[0].number;
    assert_eq!(read_inline(&mut vault, number).await.unwrap().0, etcds()[1].plain());
    let [_, second] = etcds();
    vault.snapshot(second.source(), &small()).await.unwrap();
    everything_restores(inner, "after rotation").await;
}
