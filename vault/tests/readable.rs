//! A writer keeps the vault readable with the first key alone, and takes no key's access away.

use crate::support::{
    Etcd, Inner, delete, exists, memory, names, options, over, providers, put, read_inline,
    small_snapshot,
};
use async_trait::async_trait;
use holdfast_vault::format::SeededEntropy;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::{
    Encrypted, Keyring, KmsService, Providers, RecoveryKey, Sealing, ServiceError, ServiceStatus,
    parse_encryption_config,
};
use holdfast_vault::readable::KeyRepair;
use holdfast_vault::vault::Vault;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;
use zeroize::Zeroizing;

fn key_file(provider: &str) -> String {
    format!(
        "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: \
         [{{resources: ['*.*'], providers: [{provider}]}}]}}"
    )
}

/// Options with randomness of their own.
fn with(providers: Providers) -> VaultOptions {
    static SEED: AtomicU64 = AtomicU64::new(1);
    VaultOptions { providers, ..options(SEED.fetch_add(1, Ordering::Relaxed)) }
}

/// Local keys, each named by one letter. The first one wraps.
fn keys(letters: &str) -> Providers {
    let key =
        |letter: char| format!("{{name: {letter}, secret: {}A=}}", letter.to_string().repeat(42));
    let list = Vec::from_iter(letters.chars().map(key)).join(", ");
    providers(&key_file(&format!("{{aesgcm: {{keys: [{list}]}}}}")))
}

async fn open(inner: &Inner, providers: Providers) -> Vault {
    Vault::open(over(inner.clone()), with(providers)).await.unwrap()
}

async fn backed_up(providers: Providers) -> (Inner, Vault, Etcd) {
    let (inner, etcd) = (memory(), Etcd::filled(20, 300));
    let mut vault = Vault::init(over(inner.clone()), with(providers)).await.unwrap();
    small_snapshot(&mut vault, &etcd).await;
    (inner, vault, etcd)
}

async fn repair(vault: &mut Vault) -> KeyRepair {
    vault.ensure_readable(&Keyring::new()).await.unwrap()
}

async fn assert_opens(inner: &Inner, providers: Providers, etcd: &Etcd) {
    let mut vault = open(inner, providers).await;
    let newest = vault.snapshots().last().unwrap().number;
    assert_eq!(read_inline(&mut vault, newest).await.unwrap().0, etcd.plain());
}

async fn lose_all(inner: &Inner, part: &str) {
    for name in names(inner, part).await {
        delete(inner, &name).await;
    }
}

async fn old_key_needs(vault: &Vault) -> usize {
    let needs = vault.key_needs().await.unwrap();
    needs.iter().filter(|key| !key.current).map(|key| key.sealing_keys).sum()
}

#[tokio::test]
async fn a_new_first_key_opens_everything_and_only_a_rewrap_retires_the_old_one() {
    let (inner, _, etcd) = backed_up(keys("a")).await;
    assert_eq!(repair(&mut open(&inner, keys("ab")).await).await.wrapped, 0);
    let mut vault = open(&inner, keys("ba")).await;
    assert!(vault.old_key_problem().await.unwrap().contains("still need aesgcm \"a\""));
    assert_eq!(old_key_needs(&vault).await, 2);
    let done = repair(&mut vault).await;
    assert_eq!((done.wrapped, done.new_first_key.unwrap().name.as_str()), (2, "b"));
    let again = repair(&mut vault).await;
    assert_eq!((again.wrapped, again.new_first_key), (0, None));
    let mut vault = open(&inner, keys("ba")).await;
    assert_eq!((vault.old_key_problem().await, old_key_needs(&vault).await), (None, 0));
    assert_opens(&inner, keys("b"), &etcd).await;
    assert!(vault.head().sealing_keys.iter().all(|key| key.condemned_wraps.is_empty()));
    assert_opens(&inner, keys("a"), &etcd).await;

    assert_eq!(vault.rewrap().await.unwrap().rewrapped, 2);
    let wraps = Vec::from_iter(vault.head().sealing_keys.iter().flat_map(|key| &key.wraps));
    assert!(wraps.len() == 2 && wraps.iter().all(|wrap| wrap.provider_name == "b"), "{wraps:?}");
}

#[tokio::test]
async fn the_old_key_is_needed_again_when_the_wraps_of_the_new_one_are_lost() {
    let (inner, _, etcd) = backed_up(keys("a")).await;
    let old = names(&inner, "/keys").await;
    repair(&mut open(&inner, keys("ba")).await).await;
    for name in names(&inner, "/keys").await.iter().filter(|name| !old.contains(name)) {
        delete(&inner, name).await;
    }
    let mut vault = open(&inner, keys("ba")).await;
    assert!(vault.old_key_problem().await.is_some());
    assert_eq!(old_key_needs(&vault).await, 2);
    assert_eq!(repair(&mut vault).await.wrapped, 2);
    assert_opens(&inner, keys("b"), &etcd).await;
}

#[tokio::test]
async fn lost_wraps_and_a_lost_root_are_written_again_for_every_key() {
    let paper = || RecoveryKey::random(&mut SeededEntropy::new(9));
    let recipient = Some(paper().recipient());
    let (inner, _, etcd) = backed_up(keys("a").with_recipient(recipient)).await;
    let mut vault = open(&inner, keys("ba")).await;
    repair(&mut vault).await;
    lose_all(&inner, "/keys").await;
    delete(&inner, "vault").await;
    let done = repair(&mut vault).await;
    assert_eq!((done.has_written_root, done.wrapped, done.new_first_key), (true, 2, None));
    for providers in [keys("a"), keys("b"), Providers::from_recovery_key(paper())] {
        assert_opens(&inner, providers, &etcd).await;
    }
    let check = crate::support::check_all();
    let findings = open(&inner, keys("b")).await.check(&check).await.unwrap().findings;
    assert!(findings.is_empty(), "{findings:?}");
    put(&inner, "vault", Vec::new()).await;
    assert!(repair(&mut vault).await.has_written_root);
    assert_opens(&inner, keys("b"), &etcd).await;
}

#[tokio::test]
async fn no_root_is_written_into_an_empty_store_or_over_that_of_another_vault() {
    let (inner, mut vault, _) = backed_up(keys("a")).await;
    let (other, ..) = backed_up(keys("a")).await;
    let foreign = crate::support::get(&other, "vault").await;
    put(&inner, "vault", foreign.clone()).await;
    vault.ensure_readable(&Keyring::new()).await.unwrap_err();
    assert_eq!(crate::support::get(&inner, "vault").await, foreign);
    lose_all(&inner, "").await;
    vault.ensure_readable(&Keyring::new()).await.unwrap_err();
    assert!(!exists(&inner, "vault").await && names(&inner, "").await.is_empty());
}

#[tokio::test]
async fn records_under_a_removed_key_are_stored_again_and_do_not_count_as_lost() {
    let (inner, _, mut etcd) = backed_up(keys("a")).await;
    repair(&mut open(&inner, keys("ba")).await).await;
    // A node that still has the old key first.
    etcd.put("of the other node", 300);
    let mut other = open(&inner, keys("ab")).await;
    let theirs = small_snapshot(&mut other, &etcd).await.number;
    let mut vault = open(&inner, keys("b")).await;
    assert_eq!(repair(&mut vault).await.wrapped, 0);
    etcd.put("later", 300);
    let summary = small_snapshot(&mut vault, &etcd).await;
    assert!(summary.findings.is_empty(), "{:?}", summary.findings);
    assert_opens(&inner, keys("b"), &etcd).await;

    // A sealing key that the process holds needs no key.
    assert_eq!(vault.ensure_readable(&other.access().keyring()).await.unwrap().wrapped, 1);
    read_inline(&mut open(&inner, keys("b")).await, theirs).await.unwrap();
}

/// Why the key `a` does not open a sealing key.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Cause {
    OtherKey,
    WrapsLost,
    WrapsDamaged,
    OnlyWrapOfOtherKeyLeft,
}

#[tokio::test]
async fn a_snapshot_that_does_not_open_neither_counts_for_retention_nor_goes_early() {
    use Cause::*;
    for cause in [OtherKey, WrapsLost, WrapsDamaged, OnlyWrapOfOtherKeyLeft] {
        let (inner, first, mut etcd) = backed_up(keys("a")).await;
        let readable = first.snapshots()[0].number;
        let mut known = names(&inner, "/keys").await;
        etcd.put("under another key", 300);
        let is_of_other_key = matches!(cause, OtherKey | OnlyWrapOfOtherKeyLeft);
        let mut other = open(&inner, keys(if is_of_other_key { "ba" } else { "a" })).await;
        let locked = small_snapshot(&mut other, &etcd).await.number;
        if is_of_other_key {
            known = names(&inner, "/keys").await;
        }
        // This one has the sealing key in memory, unless the cause is another key.
        let mut running = open(&inner, keys("ab")).await;
        if cause != OtherKey {
            repair(&mut running).await;
            read_inline(&mut running, locked).await.unwrap();
        }
        for name in names(&inner, "/keys").await.iter().filter(|name| !known.contains(name)) {
            match cause {
                WrapsDamaged => put(&inner, name, b"other bytes".to_vec()).await,
                _ => delete(&inner, name).await,
            }
        }
        let mut vaults = vec![open(&inner, keys("a")).await];
        vaults.extend((!is_of_other_key).then_some(running));
        for mut vault in vaults {
            vault.prune(&crate::support::prune_all_but_newest(Duration::ZERO)).await.unwrap();
            let left = Vec::from_iter(vault.snapshots().iter().map(|entry| entry.number));
            assert_eq!(left, [readable, locked], "{cause:?}");
        }
    }
}

/// A KMS whose key has versions.
#[derive(Default)]
struct Versions {
    reported: AtomicU8,
    used: AtomicU8,
    oldest: AtomicU8,
}

impl Versions {
    fn rotate(&self) {
        self.reported.fetch_add(1, Ordering::Relaxed);
        self.used.fetch_add(1, Ordering::Relaxed);
    }

    fn providers(self: &Arc<Self>) -> Providers {
        let text = key_file("{kms: {apiVersion: v2, name: hsm, endpoint: 'unix:///nowhere'}}");
        let config = parse_encryption_config(&text).unwrap();
        Providers::from_config(&config, Sealing::Required, &mut |_| self.clone())
    }
}

#[async_trait]
impl KmsService for Versions {
    async fn status(&self) -> Result<ServiceStatus, ServiceError> {
        let key_id = self.reported.load(Ordering::Relaxed).to_string();
        Ok(ServiceStatus { version: "v2".into(), healthz: "ok".into(), key_id })
    }

    async fn encrypt(&self, _: &str, plain: &[u8]) -> Result<Encrypted, ServiceError> {
        let key_id = self.used.load(Ordering::Relaxed).to_string();
        Ok(Encrypted { ciphertext: plain.to_vec(), key_id, annotations: [].into() })
    }

    async fn decrypt(&self, _: &str, from: &Encrypted) -> Result<Zeroizing<Vec<u8>>, ServiceError> {
        if from.key_id.parse::<u8>().unwrap() < self.oldest.load(Ordering::Relaxed) {
            return Err(ServiceError::Refused { detail: "the version is disabled".into() });
        }
        Ok(Zeroizing::new(from.ciphertext.clone()))
    }
}

#[tokio::test]
async fn a_new_version_of_the_kms_key_opens_everything_up_to_a_limit() {
    let kms = Arc::new(Versions::default());
    let (inner, mut vault, etcd) = backed_up(kms.providers()).await;
    kms.rotate();
    assert!(open(&inner, kms.providers()).await.old_key_problem().await.is_some());
    assert_eq!(repair(&mut vault).await.new_first_key.unwrap().key_id.unwrap(), "1");
    kms.oldest.store(1, Ordering::Relaxed);
    assert_opens(&inner, kms.providers(), &etcd).await;
    for _ in 0..20 {
        kms.rotate();
        repair(&mut vault).await;
    }
    assert!(vault.head().sealing_keys.iter().all(|key| key.wraps.len() == 8));
    assert!(open(&inner, kms.providers()).await.old_key_problem().await.is_some());
    vault.rewrap().await.unwrap();
    assert!(vault.head().sealing_keys.iter().all(|key| key.wraps.len() == 1));
}

#[tokio::test]
async fn a_kms_that_reports_another_key_than_it_uses_adds_no_wraps() {
    let kms = Arc::new(Versions::default());
    let (_, mut vault, _) = backed_up(kms.providers()).await;
    kms.reported.store(1, Ordering::Relaxed);
    let done = repair(&mut vault).await;
    assert!(done.wrapped == 0 && done.kms_failure.is_some(), "{done:?}");
}
