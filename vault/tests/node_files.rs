//! The files of nodes: stored once, kept with their snapshots, copied, checked and rewrapped.

use crate::log::FAULTS;
use crate::support::*;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::files::FilesError;
use holdfast_vault::keys::{Providers, Sealing, parse_encryption_config};
use holdfast_vault::proto::{NodeFile, NodeFiles};
use holdfast_vault::store::faults::Faulty;
use holdfast_vault::{Vault, VaultOptions};
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn node(name: &str, content: &str) -> NodeFiles {
    let (path, content) = ("/etc/kubernetes/pki/ca.key".to_owned(), content.to_owned().into());
    let files = vec![NodeFile { path, content, mode: 0o600, ..NodeFile::default() }];
    NodeFiles { node: name.to_owned(), files, ..NodeFiles::default() }
}

/// The contents of all kept versions, newest first.
pub(crate) async fn kept(vault: &Vault) -> Vec<String> {
    let mut all = Vec::new();
    for object in vault.chain().all_files() {
        let node = vault.chain().read_files(object).await.unwrap();
        all.push(format!("{} {}", node.node, node.files[0].content.escape_ascii()));
    }
    all
}

async fn sound(inner: &Inner, options: VaultOptions) -> Vault {
    let mut vault = Vault::open(over(inner.clone()), options).await.unwrap();
    assert_eq!(vault.check(&check_all()).await.unwrap().findings, []);
    vault
}

#[tokio::test]
async fn a_version_lasts_as_long_as_a_snapshot_of_its_time() {
    let mut etcd = Etcd::filled(9, 9);
    let mut vault = Vault::init(over(memory()), options(1)).await.unwrap();
    vault.store_files(&node("cp2", "idle")).await.unwrap();
    let mut numbers = Vec::new();
    for version in ["first", "second", "third"] {
        assert!(vault.store_files(&node("cp1", version)).await.unwrap().is_some());
        let again = NodeFiles { taken_ms: 7, ..node("cp1", version) };
        assert_eq!(vault.store_files(&again).await.unwrap(), None);
        for _ in 0..3 {
            etcd.put_keys(1, 9);
            small_snapshot(&mut vault, &etcd).await;
            numbers.push(vault.snapshots().last().unwrap().number);
        }
    }
    let mut prune = async |vault: &mut Vault| {
        for _ in 0..4 {
            etcd.put_keys(1, 9);
            small_snapshot(vault, &etcd).await;
            vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        }
    };
    vault.pin(numbers[0], "needs the first", 0).await.unwrap();
    prune(&mut vault).await;
    assert_eq!(kept(&vault).await, ["cp1 third", "cp1 first", "cp2 idle"]);
    vault.unpin(numbers[0]).await.unwrap();
    prune(&mut vault).await;
    assert_eq!(kept(&vault).await, ["cp1 third", "cp2 idle"]);
    assert!(vault.forget_files("cp2").await.unwrap().is_some());
    assert_eq!(vault.forget_files("cp2").await.unwrap(), None);
    assert_eq!(vault.chain().current_files().len(), 1);
}

#[tokio::test]
async fn they_are_encrypted_copied_rewrapped_checked_and_replaced_if_damaged() {
    let (inner, replica) = (memory(), memory());
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    vault.store_files(&node("cp1", "the-secret")).await.unwrap();
    for name in names(&inner, "").await {
        let bytes = get(&inner, &name).await.escape_ascii().to_string();
        assert!(!bytes.contains("the-secret") && !bytes.contains("ca.key"), "{name}");
    }
    let key = "- name: new\n              secret: QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVphYmNkZWY=\n";
    let new = format!("{}{key}", CONFIG.split("- name: key1").next().unwrap());
    let both = CONFIG.replace("- name: key1", &format!("{key}            - name: key1"));
    let with = |keys: &str| VaultOptions { providers: providers(keys), ..options(2) };
    let mut vault = sound(&inner, with(&both)).await;
    vault.rewrap().await.unwrap();
    vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    assert_eq!(kept(&sound(&replica, with(&new)).await).await, ["cp1 the-secret"]);

    let name = names(&inner, "/files/").await.remove(0);
    let mut bytes = get(&inner, &name).await;
    bytes[200] ^= 1;
    put(&inner, &name, bytes).await;
    assert_eq!(vault.check(&check_all()).await.unwrap().findings[0].object, name);
    assert!(vault.store_files(&node("cp1", "the-secret")).await.unwrap().is_some());
    vault.chain().read_files(vault.chain().current_files()[0].1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_fault_at_any_call_leaves_the_old_or_the_new_version() {
    for fault in FAULTS {
        for call in 1.. {
            let inner = memory();
            let faulty = Arc::new(Faulty::new(inner.clone()));
            let mut vault = Vault::init(over(faulty.clone()), options(1)).await.unwrap();
            vault.store_files(&node("cp1", "old")).await.unwrap();
            let call = faulty.calls() + call;
            faulty.at_call(call, fault);
            let stored = vault.store_files(&node("cp1", "new")).await;
            let found = kept(&sound(&inner, options(2)).await).await;
            assert!(found[0] == "cp1 new" || stored.is_err() && found[0] == "cp1 old", "{found:?}");
            if faulty.calls() < call {
                break;
            }
        }
    }
}

#[tokio::test]
async fn an_unencrypted_vault_and_a_path_that_leads_elsewhere_are_refused() {
    let text = format!("{}- identity: {{}}\n", CONFIG.split("- aesgcm").next().unwrap());
    let config = parse_encryption_config(&text).unwrap();
    let providers = Providers::from_config(&config, Sealing::None, &mut |_| unreachable!());
    let mut plain =
        Vault::init(over(memory()), VaultOptions { providers, ..options(1) }).await.unwrap();
    assert!(matches!(plain.store_files(&node("cp1", "")).await, Err(FilesError::Unsealed)));

    let mut vault = Vault::init(over(memory()), options(1)).await.unwrap();
    for path in ["/etc/../root/x", "etc/x", "/etc//x", "/etc/x\n", "/"] {
        let mut node = node("cp1", "");
        path.clone_into(&mut node.files[0].path);
        assert!(vault.store_files(&node).await.is_err(), "{path}");
    }
}
