//! The recovery key. On its own it opens a vault. If the KMS is away, backups go on, and
//! the missing wraps are added when it is back.

use crate::support::{Etcd, local_store, read};
use async_trait::async_trait;
use holdfast_vault::fallback::{begun_since, fallbacks, kms_away};
use holdfast_vault::format::SeededEntropy;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::{
    Encrypted, KmsService, Providers, Recipient, RecoveryKey, Sealing, ServiceError, ServiceStatus,
    parse_encryption_config,
};
use holdfast_vault::snapshot::{SnapshotOptions, Summary};
use holdfast_vault::vault::Vault;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use zeroize::Zeroizing;

const KMS: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
resources:\n- resources: [\"*.*\"]\n  providers:\n  - kms: {apiVersion: v2, name: hsm, \
endpoint: \"unix:///nowhere\"}\n";

/// A KMS that the test can switch off.
#[derive(Default)]
struct Service(AtomicBool);

impl Service {
    /// Switches the service off (`true`) or on.
    fn away(&self, away: bool) {
        self.0.store(away, Ordering::Relaxed);
    }

    fn answer<T>(&self, answer: T) -> Result<T, ServiceError> {
        let detail = "no socket".to_owned();
        let timeout = std::time::Duration::from_secs(3);
        let away = self.0.load(Ordering::Relaxed);
        if away { Err(ServiceError::Unavailable { timeout, detail }) } else { Ok(answer) }
    }
}

#[async_trait]
impl KmsService for Service {
    async fn status(&self) -> Result<ServiceStatus, ServiceError> {
        let (version, healthz, key_id) = ("v2".into(), "ok".into(), "kek-1".into());
        self.answer(ServiceStatus { version, healthz, key_id })
    }

    async fn encrypt(&self, _: &str, plain: &[u8]) -> Result<Encrypted, ServiceError> {
        let ciphertext = plain.iter().map(|byte| byte ^ 0x5a).collect();
        self.answer(Encrypted { ciphertext, key_id: "kek-1".into(), annotations: [].into() })
    }

    async fn decrypt(
        &self,
        _: &str,
        encrypted: &Encrypted,
    ) -> Result<Zeroizing<Vec<u8>>, ServiceError> {
        let plain = encrypted.ciphertext.iter().map(|byte| byte ^ 0x5a).collect();
        self.answer(Zeroizing::new(plain))
    }
}

fn service_options(service: &Arc<Service>, recipient: Option<Recipient>) -> VaultOptions {
    let config = parse_encryption_config(KMS).unwrap();
    let providers = Providers::from_config(&config, Sealing::Required, &mut |_| service.clone());
    VaultOptions::new(providers.with_recipient(recipient))
}

fn recovery_only(key: &RecoveryKey) -> VaultOptions {
    VaultOptions::new(Providers::from_recovery_key(RecoveryKey::parse(&key.to_text()).unwrap()))
}

async fn snapshot(vault: &mut Vault, etcd: &Etcd) -> Summary {
    crate::support::snapshot(vault, etcd, &SnapshotOptions::default()).await
}

fn etcd() -> Etcd {
    let mut etcd = Etcd::new();
    for i in 0..60 {
        etcd.put(&format!("/registry/pods/{i}"), 200);
    }
    etcd
}

fn key(seed: u64) -> RecoveryKey {
    RecoveryKey::random(&mut SeededEntropy::new(seed))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recovery_key_alone_opens_a_vault_without_its_kms() {
    let (dir, service, etcd) = (tempfile::tempdir().unwrap(), Arc::default(), etcd());
    let options = service_options(&service, Some(key(1).recipient()));
    let mut vault = Vault::init(local_store(dir.path()), options).await.unwrap();
    let number = snapshot(&mut vault, &etcd).await.number;
    assert_eq!(vault.recovery_only_keys(), 0);
    service.away(true);
    let mut opened = Vault::open(local_store(dir.path()), recovery_only(&key(1))).await.unwrap();
    assert_eq!(read(&mut opened, number).await.unwrap().0, etcd.plain());
    // Another recovery key opens nothing, and the error names the right one.
    let error =
        Vault::open(local_store(dir.path()), recovery_only(&key(2))).await.unwrap_err().to_string();
    assert!(error.contains(&key(1).recipient().key_id()), "{error}");
    assert!(error.contains("--recovery-key-file"), "{error}");
    // No object contains the public half of the recovery key unencrypted.
    for item in local_store(dir.path()).list_all("c", 1000).await.unwrap() {
        let bytes = local_store(dir.path()).get(&item.name, 1 << 24).await.unwrap();
        let public = key(1).recipient();
        assert!(!bytes.windows(32).any(|w| w == public.as_bytes()), "{}", item.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fallback_chain_takes_backups_and_gets_its_wraps_later() {
    let (dir, service, etcd) = (tempfile::tempdir().unwrap(), Arc::default(), etcd());
    let recipient = Some(key(1).recipient());
    let mut vault =
        Vault::init(local_store(dir.path()), service_options(&service, recipient)).await.unwrap();
    snapshot(&mut vault, &etcd).await;
    let cluster = vault.access().cluster();
    drop(vault);

    service.away(true);
    let error = Vault::open(local_store(dir.path()), service_options(&service, recipient))
        .await
        .unwrap_err();
    assert!(kms_away(&error).is_some(), "{error}");
    // Without a recovery key no fallback chain is begun, and no name is left behind. A name without
    // a commit would count as a fallback chain.
    let error =
        Vault::begin_fallback(local_store(dir.path()), service_options(&service, None)).await;
    assert!(kms_away(&error.unwrap_err()).is_some());
    let options = service_options(&service, recipient);
    assert_eq!(begun_since(&local_store(dir.path()), None, 0).await.unwrap(), []);
    let mut fallback = Vault::begin_fallback(local_store(dir.path()), options).await.unwrap();
    let begun = begun_since(&local_store(dir.path()), None, 0).await.unwrap();
    assert_eq!((begun.len(), begun[0].holds_snapshot), (1, false));
    let number = snapshot(&mut fallback, &etcd).await.number;
    assert_eq!((fallback.fallback_of(), fallback.recovery_only_keys()), (Some(cluster), 2));
    let id = fallback.access().cluster();
    assert!(fallbacks(&local_store(dir.path())).await.unwrap().iter().any(|one| one.cluster == id));
    let begun =
        begun_since(&local_store(dir.path()), Some(cluster), begun[0].begun_ms).await.unwrap();
    assert_eq!((begun[0].cluster, begun[0].holds_snapshot), (id, true));
    let later = begun[0].begun_ms + 1;
    assert_eq!(begun_since(&local_store(dir.path()), None, later).await.unwrap(), []);
    assert_eq!(begun_since(&local_store(dir.path()), Some(id), 0).await.unwrap(), []);

    // The recovery key opens it. If no cluster is named, the cluster's own chain is opened.
    let mut by_recovery_key = VaultOptions { cluster: Some(id), ..recovery_only(&key(1)) };
    let mut opened = Vault::open(local_store(dir.path()), by_recovery_key).await.unwrap();
    assert_eq!(read(&mut opened, number).await.unwrap().0, etcd.plain());
    by_recovery_key = recovery_only(&key(1));
    let own = Vault::open(local_store(dir.path()), by_recovery_key).await.unwrap();
    assert_eq!(own.access().cluster(), cluster);

    // The KMS is back: a rewrap adds the missing wraps, and then the service alone opens
    // the chain.
    assert!(fallback.rewrap().await.is_err(), "the KMS is still away");
    service.away(false);
    assert_eq!(fallback.rewrap().await.unwrap().rewrapped, 2);
    assert_eq!(fallback.recovery_only_keys(), 0);
    let options = VaultOptions { cluster: Some(id), ..service_options(&service, None) };
    let mut opened = Vault::open(local_store(dir.path()), options).await.unwrap();
    assert_eq!(read(&mut opened, number).await.unwrap().0, etcd.plain());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_key_made_without_the_kms_is_rewrapped_later() {
    let (dir, service, mut etcd) = (tempfile::tempdir().unwrap(), Arc::default(), etcd());
    let recipient = Some(key(1).recipient());
    let mut vault =
        Vault::init(local_store(dir.path()), service_options(&service, recipient)).await.unwrap();
    service.away(true);
    snapshot(&mut vault, &etcd).await;
    assert_eq!(vault.recovery_only_keys(), 1);
    drop(vault);
    service.away(false);
    // Another process has the service but not the recovery key. It reports the sealing key that it
    // cannot rewrap.
    let mut vault =
        Vault::open(local_store(dir.path()), service_options(&service, None)).await.unwrap();
    let report = vault.rewrap().await.unwrap();
    assert_eq!((report.locked, report.rewrapped, report.current), (1, 0, 1));
    // It can still take snapshots. Its own sealing key is also wrapped for the recovery key that
    // the vault names.
    etcd.put("more", 100);
    snapshot(&mut vault, &etcd).await;
    assert_eq!(vault.recovery_only_keys(), 1);
    let config = parse_encryption_config(KMS).unwrap();
    let providers = Providers::from_config(&config, Sealing::Required, &mut |_| service.clone());
    let options = VaultOptions::new(providers.with_recovery_key(key(1)));
    let mut vault = Vault::open(local_store(dir.path()), options).await.unwrap();
    assert_eq!(vault.rewrap().await.unwrap().rewrapped, 1);
    assert_eq!(vault.recovery_only_keys(), 0);
    service.away(true);
    let mut opened = Vault::open(local_store(dir.path()), recovery_only(&key(1))).await.unwrap();
    let newest = opened.chain().catalogue().latest().unwrap().number;
    assert_eq!(read(&mut opened, newest).await.unwrap().0, etcd.plain());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewrap_adds_or_replaces_the_recovery_key() {
    let (dir, service, etcd) = (tempfile::tempdir().unwrap(), Arc::default(), etcd());
    let mut vault =
        Vault::init(local_store(dir.path()), service_options(&service, None)).await.unwrap();
    snapshot(&mut vault, &etcd).await;
    for (old, new) in [(None, 1), (Some(1), 2)] {
        let options = service_options(&service, Some(key(new).recipient()));
        let mut vault = Vault::open(local_store(dir.path()), options).await.unwrap();
        assert_eq!(vault.rewrap().await.unwrap().rewrapped, 2, "{old:?}");
        assert_eq!(vault.rewrap().await.unwrap().number, None, "nothing is left to do");
        Vault::open(local_store(dir.path()), recovery_only(&key(new))).await.unwrap();
        let found = Recipient::from_bytes(&vault.head().recovery_public).unwrap();
        assert_eq!(found, key(new).recipient());
        let wraps = |sealing_key: &holdfast_vault::proto::SealingKey| sealing_key.wraps.len();
        assert_eq!(vault.head().sealing_keys.iter().map(wraps).collect::<Vec<_>>(), [2, 2]);
    }
}
