//! Several clusters in one vault. Each has its own chain and sealing keys, and none is mistaken for
//! another.

use crate::support::{Etcd, Plain, memory, options, over, providers, read_inline, snapshot};
use holdfast_vault::init::{VaultError, VaultOptions};
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::vault::Vault;

fn named(seed: u64, name: &str) -> VaultOptions {
    VaultOptions { name: Some(name.to_owned()), ..options(seed) }
}

fn selecting(seed: u64, text: &str) -> VaultOptions {
    VaultOptions { cluster_text: Some(text.to_owned()), ..options(seed) }
}

async fn take(vault: &mut Vault, key: &str) -> (u64, Vec<Plain>) {
    let mut etcd = Etcd::new();
    (0..5).for_each(|i| etcd.put(&format!("{key}{i}"), 50));
    let summary = snapshot(vault, &etcd, &SnapshotOptions::default()).await;
    (summary.number, etcd.plain())
}

#[tokio::test]
async fn clusters_of_one_vault_have_separate_chains_and_sealing_keys() {
    let inner = memory();
    let mut prod = Vault::init(over(inner.clone()), named(1, "prod")).await.unwrap();
    let again = Vault::init(over(inner.clone()), options(2)).await.unwrap_err();
    assert!(matches!(&again, VaultError::Exists { .. }), "{again}");
    assert!(again.to_string().contains("--add-cluster"), "{again}");
    let mut edge = Vault::add_cluster(over(inner.clone()), named(3, "edge")).await.unwrap();
    assert_eq!(prod.id_fingerprint(), edge.id_fingerprint());
    assert_ne!(prod.fingerprint(), edge.fingerprint());
    assert_ne!(prod.access().cluster(), edge.access().cluster());
    assert_ne!(prod.head().tag_key, edge.head().tag_key);
    assert_ne!(prod.head().sealing_keys, edge.head().sealing_keys);

    let (prod_number, prod_records) = take(&mut prod, "p").await;
    let (edge_number, edge_records) = take(&mut edge, "e").await;
    let prod_id = prod.access().cluster().to_string();
    for text in ["prod", &prod_id, &prod_id[..8]] {
        let mut vault = Vault::open(over(inner.clone()), selecting(4, text)).await.unwrap();
        assert!(
            vault.cluster_name() == "prod"
                && vault.is_selected_by(text)
                && !vault.is_selected_by("edge")
        );
        assert_eq!(read_inline(&mut vault, prod_number).await.unwrap().0, prod_records);
    }
    let mut vault = Vault::open(over(inner.clone()), selecting(5, "edge")).await.unwrap();
    assert_eq!(read_inline(&mut vault, edge_number).await.unwrap().0, edge_records);
    assert_eq!(vault.cluster_name(), "edge", "a snapshot keeps the name");
}

#[tokio::test]
async fn an_ambiguous_or_unknown_cluster_name_lists_all_clusters() {
    let inner = memory();
    let nothing = Vault::add_cluster(over(inner.clone()), named(1, "edge")).await.unwrap_err();
    assert!(matches!(nothing, VaultError::NoVault { .. }), "{nothing}");
    let prod = Vault::init(over(inner.clone()), named(1, "prod")).await.unwrap();
    let edge = Vault::add_cluster(over(inner.clone()), named(2, "edge")).await.unwrap();
    let ids = [prod.access().cluster().to_string(), edge.access().cluster().to_string()];
    let of = |options| async {
        Vault::open(over(inner.clone()), options).await.unwrap_err().to_string()
    };
    for message in
        [of(options(3)).await, of(selecting(4, "staging")).await, of(selecting(5, "ffff")).await]
    {
        for (id, name) in ids.iter().zip(["prod", "edge"]) {
            assert!(message.contains(&format!("{id} ({name})")), "{message}");
        }
        assert!(message.contains("--cluster"), "{message}");
    }
    let taken = Vault::add_cluster(over(inner.clone()), named(6, "edge")).await.unwrap_err();
    assert!(taken.to_string().contains("is taken"), "{taken}");
    let wrong = Vault::add_cluster(over(inner.clone()), named(7, "no name")).await.unwrap_err();
    assert!(wrong.to_string().contains("letters"), "{wrong}");
    // With other keys the names cannot be read, so only the ids are listed.
    let other = crate::support::CONFIG.replace("MDEy", "MDEz");
    let strange = VaultOptions { providers: providers(&other), ..options(8) };
    let message = of(strange).await;
    assert!(ids.iter().all(|id| message.contains(id)) && !message.contains("(prod)"), "{message}");
}

#[tokio::test]
async fn a_name_may_be_hex_digits_unless_another_id_begins_so() {
    let inner = memory();
    let first = Vault::init(over(inner.clone()), named(1, "dc01")).await.unwrap();
    Vault::add_cluster(over(inner.clone()), named(2, "dc02")).await.unwrap();
    let opened = Vault::open(over(inner.clone()), selecting(3, "dc01")).await.unwrap();
    assert_eq!(opened.access().cluster(), first.access().cluster());
    let id = first.access().cluster().to_string();
    let taken = Vault::add_cluster(over(inner), named(4, &id[..4])).await.unwrap_err();
    assert!(taken.to_string().contains("is taken"), "{taken}");
}
