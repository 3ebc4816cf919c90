//! Runs of `init` that overlap or are killed leave one vault with one cluster.

use crate::support::{Inner, check_all, memory, names, options, over};
use holdfast_vault::chain::Names;
use holdfast_vault::store::faults::{Fault, Faulty};
use holdfast_vault::{Store, Vault, VaultError};
use object_store::local::LocalFileSystem;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use std::sync::Arc;
use std::time::Duration;

/// A store in which each call takes 2 ms of the simulated time.
fn slow(inner: &Inner) -> Store {
    let wait = Duration::from_millis(2);
    let config = ThrottleConfig {
        wait_delete_per_call: wait,
        wait_get_per_call: wait,
        wait_list_per_call: wait,
        wait_list_with_delimiter_per_call: wait,
        wait_put_per_call: wait,
        ..ThrottleConfig::default()
    };
    over(Arc::new(ThrottledStore::new(inner.clone(), config)))
}

async fn open_and_check(inner: &Inner) -> Vault {
    let mut vault = Vault::open(over(inner.clone()), options(9)).await.unwrap();
    assert!(vault.check(&check_all()).await.unwrap().findings.is_empty());
    assert_eq!(vault.removed_clusters().await.unwrap(), []);
    vault
}

#[tokio::test(start_paused = true)]
async fn exactly_one_of_overlapping_inits_wins() {
    for delay_ms in 0..50 {
        let inner = memory();
        let init = async |store, seed, delay_ms| {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            Vault::init(store, options(seed)).await
        };
        // The third runs as a whole between two calls of the others.
        let (first, second, third) = tokio::join!(
            init(slow(&inner), 1, 0),
            init(slow(&inner), 2, delay_ms % 7),
            init(over(inner.clone()), 3, delay_ms)
        );
        let winners = [first, second, third].into_iter().filter_map(|result| match result {
            Err(VaultError::Exists { .. }) => None,
            created => Some(created.unwrap().fingerprint()),
        });
        assert_eq!(Vec::from_iter(winners), [open_and_check(&inner).await.fingerprint()]);
        assert!(names(&inner, "probe/").await.is_empty());
    }
}

#[tokio::test]
async fn init_continues_after_a_kill_at_any_call() {
    let counting = Arc::new(Faulty::new(memory()));
    Vault::init(over(counting.clone()), options(1)).await.unwrap();
    for call in 1..=counting.calls() {
        let folder = tempfile::tempdir().unwrap();
        let inner: Inner = Arc::new(LocalFileSystem::new_with_prefix(folder.path()).unwrap());
        let dying = Arc::new(Faulty::new(inner.clone()));
        (call..call + 100).for_each(|later| dying.at_call(later, Fault::FailBefore));
        let _ = Vault::init(over(dying), options(1)).await;
        // A kill within the write of the first commit leaves its folder.
        for cluster in std::fs::read_dir(folder.path().join("c")).into_iter().flatten() {
            let id = cluster.unwrap().file_name().to_str().unwrap().parse().unwrap();
            let commit = folder.path().join(Names::new(id).commit(0, 1));
            std::fs::create_dir_all(commit.parent().unwrap()).unwrap();
        }
        let again = Vault::init(over(inner.clone()), options(2)).await;
        assert!(matches!(again, Ok(_) | Err(VaultError::Exists { .. })), "call {call}");
        open_and_check(&inner).await;
    }
}

/// A gateway refuses a create if another run's deletion has just removed the folder.
#[tokio::test]
async fn a_refused_test_object_is_no_verdict_on_the_store() {
    let inner = memory();
    let dying = Arc::new(Faulty::new(inner.clone()));
    (2..100).for_each(|call| dying.at_call(call, Fault::FailBefore));
    assert!(Vault::init(over(dying), options(1)).await.is_err());
    // The same seed gives the same name.
    let name = names(&inner, "probe/").await.pop().unwrap();
    over(inner.clone()).put(&name, "second".into()).await.unwrap();
    Vault::init(over(inner.clone()), options(1)).await.unwrap();
    assert!(names(&inner, "probe/").await.is_empty());
}
