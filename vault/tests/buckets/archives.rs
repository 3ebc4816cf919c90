//! Objects that a bucket has but does not return: archived ones and forbidden ones.

use super::scripted::{Request, Scripted, refusal};
use crate::log::{append, begin};
use crate::packs::packing;
use crate::support::*;
use holdfast_vault::check::{CheckOptions, Level};
use holdfast_vault::copy::CopyMode;
use holdfast_vault::log::Obstacle;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::store::Service;
use holdfast_vault::{Store, Vault, VaultOptions};
use std::time::Duration;

const SERVICES: [Service; 2] = [Service::S3, Service::Azure];

/// Archives the objects whose keys contain `part`, and gives their number.
fn archive(server: &Scripted, part: &str, is_restored: bool) -> usize {
    let keys = server.keys(part);
    server.state.lock().unwrap().archived.extend(keys.iter().map(|key| (key.clone(), is_restored)));
    keys.len()
}

/// A vault with a snapshot of revision 5.
async fn started(store: Store) -> (Vault, Etcd) {
    let options = VaultOptions { packs_log: true, ..options(1) };
    let mut vault = Vault::init(store, options).await.unwrap();
    let etcd = Etcd::filled(5, 40);
    small_snapshot(&mut vault, &etcd).await;
    (vault, etcd)
}

/// What another process finds.
async fn look(store: Store, scope: Scope) -> Restorable {
    let vault = Vault::open(store, options(2)).await.unwrap();
    Restorable::of(vault.chain(), scope).await.unwrap()
}

#[tokio::test]
async fn an_archived_segment_breaks_its_snapshot_until_it_is_restored_or_stored_again() {
    for service in SERVICES {
        let server = Scripted::start(|_| None);
        let (mut vault, mut etcd) = started(server.store_of(service)).await;
        let first = vault.snapshots()[0].number;
        let segment = server.keys("/seg/").remove(0);
        for is_restored in [false, true, false] {
            archive(&server, &segment, is_restored);
            for scope in [Scope::Newest, Scope::All] {
                let found = Restorable::of(vault.chain(), scope).await.unwrap();
                assert_eq!(found.newest.is_some(), is_restored, "{service:?}, {scope:?}");
                let problem = look(server.store_of(service), scope).await.problem;
                assert_eq!(problem.is_some_and(|text| text.contains("archive")), !is_restored);
            }
        }
        for level in [Level::L0, Level::L2] {
            let report = vault.check(&CheckOptions { level, ..check_all() }).await.unwrap();
            let [finding] = &report.findings[..] else { panic!("{report:?}") };
            assert!(finding.detail.starts_with("it is unavailable"), "{finding:?}");
        }

        etcd.put("k", 40);
        let second = small_snapshot(&mut vault, &etcd).await.number;
        read_inline(&mut vault, second).await.unwrap();
        let found = look(server.store_of(service), Scope::All).await;
        assert_eq!((Vec::from_iter(found.broken.into_keys()), found.problem), (vec![first], None));
    }
}

#[tokio::test]
async fn a_prune_keeps_an_archived_snapshot_as_if_it_were_readable_and_a_readable_one_too() {
    let server = Scripted::start(|_| None);
    let (mut vault, mut etcd) = started(server.store()).await;
    let mut bodies = Vec::new();
    for _ in 0..3 {
        let before = server.keys("/body/");
        etcd.put("k", 40);
        small_snapshot(&mut vault, &etcd).await;
        bodies.extend(server.keys("/body/").into_iter().filter(|key| !before.contains(key)));
    }
    archive(&server, &bodies[1], false);
    let mut prune = prune_all_but_newest(Duration::ZERO);
    prune.policy = keep_newest(2);
    for _ in 0..2 {
        vault.prune(&prune).await.unwrap();
    }
    assert_eq!(Vec::from_iter(vault.snapshots().iter().map(|entry| entry.revision)), [6, 7, 8]);
    assert_eq!(server.keys(&bodies[1]).len(), 1);
}

#[tokio::test]
async fn an_archived_pack_or_log_object_ends_an_interval() {
    for service in SERVICES {
        let server = Scripted::start(|_| None);
        let (mut vault, mut etcd) = started(server.store_of(service)).await;
        let mut writer = begin(&mut vault, 5).await.unwrap();
        for number in 1..=13 {
            etcd.put_keys(1, 40);
            append(&vault, &mut writer, &etcd, etcd.revision).await.unwrap();
            if [2, 4, 6].contains(&number) {
                etcd.compact(etcd.revision);
                small_snapshot(&mut vault, &etcd).await;
                vault.pack(&packing()).await.unwrap();
            }
        }
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        let pack = vault.chain().packs().iter().nth(1).unwrap().name.clone();
        let object = vault.access().names().log(writer.last().epoch, 10);
        for (is_restored, ranges) in [(false, &[(1, 6), (7, 7), (9, 14)][..]), (true, &[(1, 18)])] {
            assert_eq!(archive(&server, &pack, is_restored), 1);
            assert_eq!(archive(&server, &object, is_restored), 1);
            let found = look(server.store_of(service), Scope::All).await.intervals();
            assert_eq!(Vec::from_iter(found.iter().map(|one| (one.first, one.last))), ranges);
            for interval in found.iter().filter(|_| !is_restored) {
                let Some(Obstacle::Lost(reason)) = &interval.obstacle else { panic!("{found:?}") };
                assert!(reason.contains("archive"), "{reason}");
            }
        }
    }
}

#[tokio::test]
async fn a_copy_writes_again_what_its_target_has_archived() {
    let server = Scripted::start(|_| None);
    let (mut vault, mut etcd) = started(over(memory())).await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    etcd.put_keys(1, 40);
    append(&vault, &mut writer, &etcd, etcd.revision).await.unwrap();
    vault.copy_to(&server.store(), CopyMode::Mirror).await.unwrap();
    let parts = ["/seg/", "/log/"];
    let archived: usize = parts.map(|part| archive(&server, part, false)).iter().sum();
    let report = vault.copy_to(&server.store(), CopyMode::Mirror).await.unwrap();
    assert_eq!((report.copied, report.unavailable), (archived, Vec::new()));
    assert_eq!(look(server.store(), Scope::All).await.recovery_point().unwrap().revision, 6);

    // The newest commit may be a backup that only the target has.
    archive(&server, "/commit/", false);
    vault.copy_to(&server.store(), CopyMode::Mirror).await.unwrap_err();
    vault.copy_to(&server.store(), CopyMode::Heal).await.unwrap_err();
}

#[tokio::test]
async fn a_refusal_is_the_objects_own_only_if_it_exists_and_the_root_can_be_read() {
    fn is_segment(request: &Request) -> bool {
        request.key.contains("/seg/")
    }
    type Refused = fn(&Request) -> bool;
    let cases: [(Refused, &str, bool); 3] = [
        (is_segment, "c/seg/there", true),
        (is_segment, "c/seg/missing", false),
        (|request| !request.key.is_empty(), "c/seg/there", false),
    ];
    for (is_refused, name, is_unavailable) in cases {
        let server = Scripted::start(move |request| {
            refusal(403, "AccessDenied").filter(|_| request.method != "PUT" && is_refused(request))
        });
        let store = server.store();
        for name in [holdfast_vault::format::ROOT_NAME, "c/seg/there"] {
            store.put(name, "bytes".into()).await.unwrap();
        }
        for error in [store.get(name, 9).await.unwrap_err(), store.head(name).await.unwrap_err()] {
            assert_eq!(error.is_unavailable(), is_unavailable, "{error}");
            assert!(!error.is_loss(), "{error}");
        }
    }
}
