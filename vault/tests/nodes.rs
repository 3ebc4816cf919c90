//! The records in which nodes state their policies.

use crate::support::{ManualClock, memory, options_with, over};
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::nodes::{self, Node, PRESENCE_MS};
use holdfast_vault::proto::Status;
use holdfast_vault::store::faults::Clocked;
use holdfast_vault::{Store, Vault, agents};
use std::sync::Arc;
use std::time::Duration;

const START_MS: i64 = 1_750_000_000_000;

fn store(clock: &Arc<ManualClock>) -> Store {
    over(Arc::new(Clocked::new(memory(), clock.clone())))
}

async fn vault() -> (Vault, Arc<ManualClock>) {
    let clock = ManualClock::new(START_MS);
    (Vault::init(store(&clock), options_with(1, clock.clone())).await.unwrap(), clock)
}

pub(crate) fn keeping(id: u64, last: u32) -> Node {
    let mut node = Node { id, ..Node::default() };
    node.settings.retention = Some(RetentionPolicy { last, ..RetentionPolicy::default() });
    node
}

async fn present(vault: &Vault) -> nodes::Nodes {
    nodes::read(vault.access(), vault.access().clock().now_ms()).await.unwrap()
}

async fn kept(vault: &Vault) -> u32 {
    present(vault).await.policy(vault.head()).retention[0].1.last
}

async fn records(vault: &Vault, store: &Store) -> usize {
    store.list_all(&vault.access().names().agents(), 1000).await.unwrap().len()
}

#[tokio::test]
async fn a_record_is_read_back_and_is_no_finding() {
    let (vault, _) = vault().await;
    let mut node = keeping(7, 3);
    node.host = "cp-1".into();
    node.state_directory = "/state".into();
    node.lease_ms = 9;
    node.contact_ms = START_MS;
    node.copied.insert("s3://copies".into(), 4);
    node.settings.zone = "Asia/Kolkata".parse().ok();
    node.settings.grace = Some(Duration::from_secs(1));
    node.settings.interval = Some(Duration::from_secs(2));
    node.settings.window = Some(Duration::from_secs(3));
    node.settings.has_log = true;
    node.settings.replicas = ["s3://copies".to_owned(), "s3://others".to_owned()].into();
    nodes::write(vault.access(), &node).await.unwrap();
    assert!(agents::read(vault.access()).await.unwrap().is_empty());
    agents::sweep(vault.access(), [].into(), i64::MAX).await.unwrap();
    assert_eq!(present(&vault).await.present, [node]);
}

#[tokio::test]
async fn a_node_is_present_for_14_days_after_its_last_contact() {
    let (vault, clock) = vault().await;
    nodes::write(vault.access(), &keeping(1, 50)).await.unwrap();
    clock.forward(PRESENCE_MS);
    nodes::write(vault.access(), &keeping(2, 5)).await.unwrap();
    present(&vault).await.sweep(vault.access()).await;
    assert_eq!(kept(&vault).await, 50);
    clock.forward(1);
    assert_eq!(kept(&vault).await, 5);
    present(&vault).await.sweep(vault.access()).await;
    assert_eq!(records(&vault, vault.store()).await, 2);
}

#[tokio::test]
async fn nodes_that_are_new_at_each_start_leave_few_records_and_all_policies() {
    let (vault, clock) = vault().await;
    for id in 1..=40 {
        clock.forward(1000);
        nodes::write(vault.access(), &keeping(id, if id == 1 { 50 } else { 5 })).await.unwrap();
        present(&vault).await.sweep(vault.access()).await;
    }
    assert_eq!((kept(&vault).await, records(&vault, vault.store()).await), (50, 2 * 17));
}

#[tokio::test]
async fn other_bytes_in_the_place_of_a_record_are_a_doubt() {
    let (vault, _) = vault().await;
    let names = vault.access().names();
    let name = |id: u64| format!("{}/policy-{id:016x}", names.agents());
    nodes::write(vault.access(), &keeping(1, 5)).await.unwrap();
    vault.write_status(&Status { agent: 2, ..Status::default() }).await.unwrap();
    let read = async |name: String| vault.store().get(&name, 1 << 20).await.unwrap();
    for bytes in ["no record".into(), read(name(1)).await, read(names.status()).await] {
        vault.store().put(&name(2), bytes).await.unwrap();
        assert!(present(&vault).await.doubt().unwrap().contains(&name(2)));
    }
}

#[tokio::test]
async fn a_replica_gets_the_policies_and_keeps_one_that_the_vault_has_lost() {
    let (mut vault, clock) = vault().await;
    let replica = store(&clock);
    vault.copy_to(&replica, holdfast_vault::copy::CopyMode::Mirror).await.unwrap();
    let promoted = Vault::open(replica.clone(), options_with(2, clock.clone())).await.unwrap();
    for last in [40, 50] {
        clock.forward(1000);
        nodes::write(vault.access(), &keeping(1, last)).await.unwrap();
        nodes::copy(vault.access(), &replica).await.unwrap();
        assert_eq!(kept(&promoted).await, last);
    }
    let name = |copy: &str| format!("{}/{copy}-{:016x}", vault.access().names().agents(), 1);
    vault.store().delete(&name("policy")).await.unwrap();
    assert_eq!(kept(&vault).await, 50, "the second copy is left");
    vault.store().delete(&name("policy2")).await.unwrap();
    for (pause_ms, left) in [(PRESENCE_MS, 2), (1, 0)] {
        clock.forward(pause_ms);
        nodes::copy(vault.access(), &replica).await.unwrap();
        assert_eq!(records(&vault, &replica).await, left);
    }
}
