//! Vaults in Azure and Google under a retention policy, which refuses overwrites and deletions.

use super::scripted::Scripted;
use crate::support::*;
use holdfast_vault::chain::rules::ChainLimits;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::proto::Status;
use holdfast_vault::store::Service;
use holdfast_vault::store::doctor::{Verdict, examine};
use holdfast_vault::{Store, Vault, VaultOptions};
use holdfast_vault::{agents, nodes};
use std::time::Duration;

const SERVICES: [Service; 2] = [Service::Azure, Service::Google];
const DAY: Duration = Duration::from_secs(86_400);

fn retaining(days: u32) -> Scripted {
    let server = Scripted::start(|_| None);
    server.state.lock().unwrap().retention = DAY * days;
    server
}

/// A vault that keeps few commits, with eight snapshots of which each replaces all data.
async fn filled(store: Store) -> (Vault, Etcd) {
    let limits = ChainLimits { kept_commits: 2, ledger_every: 4, ..ChainLimits::default() };
    let mut vault = Vault::init(store, VaultOptions { limits, ..options(1) }).await.unwrap();
    let mut etcd = Etcd::new();
    for _ in 0..8 {
        etcd.put_keys(3, 100);
        etcd.compact(etcd.revision);
        small_snapshot(&mut vault, &etcd).await;
    }
    (vault, etcd)
}

async fn assert_sound(store: Store, etcd: &Etcd) {
    let mut vault = Vault::open(store, options(9)).await.unwrap();
    assert_eq!(vault.check(&check_all()).await.unwrap().findings, []);
    let newest = vault.snapshots().last().unwrap().number;
    assert_eq!(read_inline(&mut vault, newest).await.unwrap().0, etcd.plain());
}

/// The lowest commit, after a check that none is missing above it.
fn lowest_commit(server: &Scripted) -> u64 {
    let number = |key: &String| key.rsplit('/').next().unwrap().parse().unwrap();
    let numbers: Vec<u64> = server.keys("/commit/").iter().map(number).collect();
    assert!(numbers.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{numbers:?}");
    numbers[0]
}

/// Lets the retention of all objects end, except that of one commit.
fn release_all_but(server: &Scripted, commit: u64) {
    server.age(DAY * 31);
    let key = server.keys(&format!("/commit/0/{commit:020}")).remove(0);
    server.state.lock().unwrap().written.insert(key, jiff::Timestamp::now());
}

#[tokio::test]
async fn a_prune_leaves_to_a_later_one_what_the_store_retains() {
    for service in SERVICES {
        let server = retaining(30);
        let (mut vault, etcd) = filled(server.store_of(service)).await;
        let pruning = prune_all_but_newest(Duration::ZERO);
        server.age(DAY * 8);
        vault.plan_prune(&pruning).await.unwrap();
        let first = vault.prune(&pruning).await.unwrap();
        assert!(first.forgotten.len() == 7 && vault.head().floor > 4, "{first:?}");
        let refused = vault.prune(&pruning).await.unwrap();
        let due = first.retained + first.condemned;
        assert_eq!((refused.swept, refused.retained), (0, due), "{service:?}");
        assert_eq!((server.keys("/body/").len(), lowest_commit(&server)), (8, 1));

        // The commits are free by now, but the hint, which is younger, cannot name the head.
        server.age(DAY * 23);
        vault.prune(&pruning).await.unwrap();
        assert_eq!((server.keys("/body/").len(), lowest_commit(&server)), (1, 1));

        release_all_but(&server, 3);
        vault.prune(&pruning).await.unwrap();
        assert_eq!(lowest_commit(&server), 3, "{service:?}");
        assert_sound(server.store_of(service), &etcd).await;

        server.age(DAY * 31);
        let (floor, mut pruning) = (vault.head().floor, pruning);
        pruning.orphans = true;
        assert_eq!(vault.prune(&pruning).await.unwrap().retained, 0);
        assert_eq!(lowest_commit(&server), floor, "{service:?}");
        let probes = format!("{}/probe/", vault.access().names().folder());
        assert_eq!(server.keys(&probes), [""; 0]);
        assert_sound(server.store_of(service), &etcd).await;
    }
}

#[tokio::test]
async fn a_copy_leaves_to_a_later_one_what_the_store_retains() {
    for service in SERVICES {
        let (source, replica) = (retaining(0), retaining(30));
        let (mut vault, etcd) = filled(source.store()).await;
        let target = replica.store_of(service);
        let copy = async |vault: &mut Vault, written_ms| {
            vault.write_status(&Status { written_ms, ..Status::default() }).await.unwrap();
            let report = vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
            let status = Vault::open(target.clone(), options(8)).await.unwrap().read_status().await;
            assert_eq!(status.known().map(|it| it.written_ms), Some(written_ms), "{status:?}");
            assert_sound(target.clone(), &etcd).await;
            report.deleted
        };
        copy(&mut vault, 1).await;
        source.age(DAY * 8);
        replica.age(DAY * 8);
        for _ in 0..2 {
            vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        }
        assert!(lowest_commit(&source) > 4);
        assert_eq!(copy(&mut vault, 2).await, 0, "{service:?}");

        release_all_but(&replica, 3);
        copy(&mut vault, 3).await;
        assert_eq!(lowest_commit(&replica), 3, "{service:?}");
        replica.age(DAY * 31);
        copy(&mut vault, 4).await;
        assert_eq!(lowest_commit(&replica), lowest_commit(&source), "{service:?}");
        assert_eq!((replica.keys("/body/").len(), replica.keys("/statuses/").len()), (1, 0));
    }
}

#[tokio::test]
async fn the_newest_policy_of_a_node_is_read_wherever_it_had_to_go() {
    for service in SERVICES {
        let (server, clock) = (retaining(1), ManualClock::new(1_750_000_000_000));
        let store = server.store_of(service);
        let vault = Vault::init(store, options_with(1, clock.clone())).await.unwrap();
        let read = async || nodes::read(vault.access(), 0).await.unwrap();
        for (last, hours) in [(9, 0), (8, 0), (7, 0), (6, 25), (5, 1)] {
            server.age(Duration::from_secs(hours * 3600));
            clock.forward(1);
            let node = crate::nodes::keeping(1, last);
            nodes::write(vault.access(), &node).await.unwrap();
            assert_eq!(read().await.present[0].settings, node.settings, "{service:?}");
        }
        server.age(2 * DAY);
        read().await.sweep(vault.access()).await;
        assert_eq!(server.keys("/agents/policy-").len(), 1, "{service:?}");
        assert_eq!(read().await.policy(vault.head()).retention[0].1.last, 5, "{service:?}");
    }
}

#[tokio::test]
async fn the_newest_status_is_read_wherever_it_had_to_go() {
    for service in SERVICES {
        let (server, clock) = (retaining(1), ManualClock::new(1_750_000_000_000));
        let store = server.store_of(service);
        let vault = Vault::init(store.clone(), options_with(1, clock.clone())).await.unwrap();
        let reader = Vault::open(store, options(2)).await.unwrap();
        for (written_ms, hours, added) in [(1, 0, 0), (2, 1, 1), (3, 1, 2), (4, 23, 2), (5, 1, 3)] {
            server.age(Duration::from_secs(hours * 3600));
            clock.forward(1);
            let status = Status { written_ms, ..Status::default() };
            vault.write_status(&status).await.unwrap();
            assert_eq!(reader.read_status().await.known(), Some(&status), "{service:?}");
            assert_eq!(server.keys("/statuses/").len(), added, "{service:?}");
            agents::write(vault.access(), &status).await.unwrap();
            let [record] = agents::read(reader.access()).await.unwrap().try_into().unwrap();
            assert_eq!(record.content, Ok(status), "{service:?}");
        }
        server.age(Duration::from_secs(48 * 3600));
        agents::sweep(vault.access(), [0].into(), i64::MAX).await.unwrap();
        let left = agents::read(reader.access()).await.unwrap().remove(0).content.unwrap();
        assert_eq!((server.keys("/agents/").len(), left.written_ms), (1, 5), "{service:?}");
    }
}

#[tokio::test]
async fn the_doctor_warns_of_a_retention_policy_and_accepts_it() {
    for service in SERVICES {
        let now = jiff::Timestamp::now().as_millisecond();
        let report = examine(&retaining(1).store_of(service), "t", now).await;
        assert!(report.is_fit(), "{report:#?}");
        for check in ["overwrite", "delete"] {
            let found = report.outcome(check).unwrap();
            assert!(found.verdict == Verdict::Warn && found.detail.contains("retention policy"));
        }
    }
}
