//! What somebody without keys can do with a vault's ids, its recovery recipient and its store.

use crate::log::{append, begin};
use crate::support::*;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::ChainError;
use holdfast_vault::format::{Entropy, HEADER_BYTES, SeededEntropy, TRAILER_BYTES};
use holdfast_vault::keys::{Providers, RecoveryKey};
use holdfast_vault::proto::Status;
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::{Vault, VaultError, VaultOptions};

fn paper_key() -> RecoveryKey {
    RecoveryKey::random(&mut SeededEntropy::new(77))
}

async fn open_by_paper(inner: &Inner, fingerprint: Option<String>) -> Result<Vault, VaultError> {
    let options = VaultOptions::new(Providers::from_recovery_key(paper_key()));
    Vault::open(over(inner.clone()), VaultOptions { fingerprint, ..options }).await
}

/// Gives all vaults the same ids, which are the first three draws, and each its own secrets.
struct SameIds {
    draws: usize,
    shared: SeededEntropy,
    own: SeededEntropy,
}

impl Entropy for SameIds {
    fn fill(&mut self, buffer: &mut [u8]) {
        self.draws += 1;
        if self.draws <= 3 { &mut self.shared } else { &mut self.own }.fill(buffer);
    }
}

/// A vault with a snapshot, a log object and a status, wrapped for the paper key's recipient.
async fn vault_under(config: &str, seed: u64) -> (Inner, Vault) {
    let (inner, mut etcd) = (memory(), Etcd::filled(5, 40));
    let entropy =
        SameIds { draws: 0, shared: SeededEntropy::new(0), own: SeededEntropy::new(seed) };
    let options =
        VaultOptions::new(providers(config).with_recipient(Some(paper_key().recipient())));
    let options = VaultOptions { entropy: Box::new(entropy), ..options };
    let mut vault = Vault::init(over(inner.clone()), options).await.unwrap();
    small_snapshot(&mut vault, &etcd).await;
    etcd.put_keys(2, 40);
    let mut writer = begin(&mut vault, 5).await.unwrap();
    append(&vault, &mut writer, &etcd, 7).await.unwrap();
    vault.write_status(&Status::default()).await.unwrap();
    (inner, vault)
}

/// The owner's vault, and one with the same ids under another key.
async fn owners_and_forgers() -> [(Inner, Vault); 2] {
    let both =
        [vault_under(CONFIG, 1).await, vault_under(&CONFIG.replace("MDEy", "eHl6"), 2).await];
    let [owner, forger] = both.each_ref().map(|(_, vault)| vault.access());
    assert_eq!((owner.vault(), owner.cluster()), (forger.vault(), forger.cluster()));
    both
}

#[tokio::test]
async fn only_the_full_fingerprint_refuses_a_forged_vault_that_the_paper_key_opens() {
    let [(own, vault), (forged, _)] = owners_and_forgers().await;
    for fingerprint in [None, Some(vault.id_fingerprint())] {
        let mut opened = open_by_paper(&forged, fingerprint).await.unwrap();
        assert_eq!(read_inline(&mut opened, 2).await.unwrap().0.len(), 5);
    }
    let error = open_by_paper(&forged, Some(vault.fingerprint())).await.unwrap_err();
    assert!(matches!(error, VaultError::Fingerprint { .. }), "{error}");
    open_by_paper(&own, Some(vault.fingerprint())).await.unwrap();

    delete(&forged, "vault").await;
    let mut options = VaultOptions::new(Providers::from_recovery_key(paper_key()));
    options.fingerprint = Some(vault.fingerprint());
    let error = Vault::rebuild_root(over(forged.clone()), options).await.unwrap_err();
    assert!(matches!(error, VaultError::Fingerprint { .. }) && !exists(&forged, "vault").await);
}

#[tokio::test]
async fn a_log_object_or_status_under_a_sealing_key_that_no_commit_lists_is_refused() {
    let [(own, vault), (forged, forger)] = owners_and_forgers().await;
    let (epoch, fingerprint) = (vault.head().epoch, Some(vault.fingerprint()));
    let honest = open_by_paper(&own, fingerprint.clone()).await.unwrap();
    let log = honest.access().read_log(epoch, 1).await.unwrap();
    assert_eq!(honest.access().log_records(&log).await.unwrap().len(), 2);
    assert!(honest.read_status().await.known().is_some());

    for part in ["/keys", "/log/", "/status"] {
        for name in names(&forged, part).await {
            put(&own, &name, get(&forged, &name).await).await;
        }
    }
    let opened = open_by_paper(&own, fingerprint).await.unwrap();
    let key = forger.access().current_index_key().unwrap().sealing_key().id();
    // The second time, the sealing key is open already.
    for _ in 0..2 {
        let error = opened.access().read_log(epoch, 1).await.err().unwrap();
        assert!(matches!(error, ChainError::Keys(AccessError::NoWrap { .. })), "{error}");
        assert_eq!(opened.read_status().await.known(), None);
        opened.access().ensure_key(key).await.unwrap();
    }
}

#[tokio::test]
async fn the_clear_trailer_gives_the_exact_length_that_the_padding_hides() {
    let mut seen = Vec::new();
    for length in [10_000, 10_001, 10_007] {
        let (inner, mut etcd) = (memory(), Etcd::new());
        etcd.put("/registry/secrets/a", 0);
        etcd.records[0].1.value = vec![0; length];
        let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
        snapshot(&mut vault, &etcd, &SnapshotOptions::default()).await;
        let bytes = get(&inner, &names(&inner, "/seg/").await[0]).await;
        let offset = bytes[bytes.len() - TRAILER_BYTES..].first_chunk().unwrap();
        let frames = usize::try_from(u64::from_le_bytes(*offset)).unwrap() - HEADER_BYTES;
        seen.push((bytes.len(), frames - length));
    }
    assert_eq!(seen, [seen[0]; 3]);
}
