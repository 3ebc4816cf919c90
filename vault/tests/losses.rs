//! Stored objects are lost or damaged: the root, segments, indexes, bodies. Backups must go on.

use crate::support::{
    Etcd, Inner, check_all, delete, exists, get, memory, names, options, over, put, read_inline,
    small, small_snapshot,
};
use holdfast_vault::check::{CheckFinding, CheckOptions, Level};
use holdfast_vault::format::ROOT_NAME;
use holdfast_vault::init::VaultError;
use holdfast_vault::snapshot::{Finding, Outcome, SnapshotOptions, Summary};
use holdfast_vault::store::faults::{Fault, Faulty};
use holdfast_vault::vault::Vault;
use std::sync::Arc;

/// If `vault init` wrote a new root beside existing chains, their vault id would not match any
/// more, and nobody could open them.
#[tokio::test]
async fn a_lost_root_is_rebuilt_from_the_chain_and_never_replaced() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let number = small_snapshot(&mut vault, &Etcd::filled(10, 300)).await.number;
    let old = get(&inner, ROOT_NAME).await;
    let error = Vault::rebuild_root(over(inner.clone()), options(2)).await.unwrap_err();
    assert!(matches!(error, VaultError::RootIntact { .. }), "{error}");
    delete(&inner, ROOT_NAME).await;

    for error in [
        Vault::open(over(inner.clone()), options(3)).await.unwrap_err(),
        Vault::init(over(inner.clone()), options(4)).await.unwrap_err(),
    ] {
        assert!(matches!(error, VaultError::RootMissing { .. }), "{error}");
        assert!(error.to_string().contains("--rebuild-root"), "{error}");
    }
    assert!(!exists(&inner, ROOT_NAME).await, "nothing was written");

    let rebuilt = Vault::rebuild_root(over(inner.clone()), options(5)).await.unwrap();
    assert_eq!(rebuilt.fingerprint(), vault.fingerprint());
    assert_eq!(get(&inner, ROOT_NAME).await, old);
    // A damaged root is overwritten.
    let mut damaged = old;
    damaged[20] ^= 1;
    put(&inner, ROOT_NAME, damaged).await;
    assert!(Vault::init(over(inner.clone()), options(6)).await.is_err());
    Vault::rebuild_root(over(inner.clone()), options(7)).await.unwrap();
    let mut again = Vault::open(over(inner.clone()), options(8)).await.unwrap();
    read_inline(&mut again, number).await.unwrap();
}

/// `vault init` on a vault that has a root but no cluster yet completes the vault.
#[tokio::test]
async fn an_interrupted_init_is_completed_with_the_same_root() {
    let inner = memory();
    let error = Vault::rebuild_root(over(inner.clone()), options(1)).await.unwrap_err();
    assert!(matches!(error, VaultError::Cluster { .. }), "{error}");
    let begun = Vault::init(over(inner.clone()), options(2)).await.unwrap();
    for name in names(&inner, "").await.iter().filter(|name| name.starts_with("c/")) {
        delete(&inner, name).await;
    }
    let vault = Vault::init(over(inner.clone()), options(3)).await.unwrap();
    assert_eq!(vault.id_fingerprint(), begun.id_fingerprint());
}

fn lost(summary: &Summary) -> Vec<String> {
    let lost = summary.findings.iter().map(|finding| match finding {
        Finding::Lost(id) => id.to_string(),
        other => panic!("{other:?}"),
    });
    lost.collect()
}

#[derive(Debug, Clone, Copy)]
enum Damage {
    Missing,
    Cut,
    /// A byte of the last kilobyte, where the encrypted index is.
    Flipped,
}

async fn damage_object(inner: &Inner, name: &str, damage: Damage) {
    let mut old = get(inner, name).await;
    match damage {
        Damage::Missing => return delete(inner, name).await,
        Damage::Cut => old.truncate(200),
        Damage::Flipped => {
            let at = old.len() - 80;
            old[at] ^= 1;
        }
    }
    put(inner, name, old).await;
}

/// The last part of a name, which is the object's id.
fn id(name: &str) -> &str {
    name.rsplit('/').next().unwrap()
}

#[tokio::test]
async fn backups_go_on_after_a_segment_is_lost() {
    for damage in [Damage::Missing, Damage::Cut, Damage::Flipped] {
        for all in [false, true] {
            let inner = memory();
            let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
            let mut etcd = Etcd::filled(40, 300);
            let first = small_snapshot(&mut vault, &etcd).await;
            let segments = names(&inner, "/seg/").await;
            let hit = if all { &segments[..] } else { &segments[1..2] };
            for name in hit {
                damage_object(&inner, name, damage).await;
            }
            etcd.put("later", 300);
            etcd.put("k3", 300);
            let mut fresh = Vault::open(over(inner.clone()), options(3)).await.unwrap();
            let second = small_snapshot(&mut fresh, &etcd).await;
            let mut expected: Vec<_> = hit.iter().map(|name| id(name).to_owned()).collect();
            let mut found = lost(&second);
            expected.sort();
            found.sort();
            assert_eq!(found, expected, "{damage:?}");
            let (records, verified) = read_inline(&mut fresh, second.number).await.unwrap();
            assert_eq!(records, etcd.plain());
            assert!(verified.digest_compared);
            assert!(read_inline(&mut fresh, first.number).await.is_err());
            // The next backup finds nothing to repair.
            etcd.put("k4", 300);
            let third = small_snapshot(&mut fresh, &etcd).await;
            assert!(third.findings.is_empty() && third.counts.common > 40, "{third:?}");
            assert_eq!(read_inline(&mut fresh, third.number).await.unwrap().0, etcd.plain());
        }
    }
}

/// A disk returns EIO: the object exists but cannot be read. That is damage, not an unreachable
/// store.
#[tokio::test]
async fn backups_and_checks_go_on_after_a_bad_sector() {
    for kind in ["/seg/", "/body/"] {
        let inner = memory();
        let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
        let mut etcd = Etcd::filled(40, 300);
        small_snapshot(&mut vault, &etcd).await;
        let bad = names(&inner, kind).await.remove(0);
        let faulty = Arc::new(Faulty::new(inner.clone()));
        faulty.on_name(&bad, Fault::BadSector);
        let faulty: Inner = faulty;
        let mut vault = Vault::open(over(faulty.clone()), options(2)).await.unwrap();
        let report = vault.check(&check_all()).await.unwrap();
        let about: Vec<_> = report.findings.iter().map(|one| one.object.as_str()).collect();
        assert_eq!(about, [&bad], "{:?}", report.findings);
        etcd.put("later", 300);
        let second = small_snapshot(&mut vault, &etcd).await;
        assert_eq!(lost(&second), [id(&bad)]);
        assert_eq!(read_inline(&mut vault, second.number).await.unwrap().0, etcd.plain());
    }
}

#[tokio::test]
async fn backups_go_on_after_the_newest_body_is_lost() {
    for damage in [Damage::Missing, Damage::Cut, Damage::Flipped] {
        let inner = memory();
        let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
        let mut etcd = Etcd::filled(40, 300);
        let first = small_snapshot(&mut vault, &etcd).await;
        etcd.put("k1", 300);
        let second = small_snapshot(&mut vault, &etcd).await;
        let body = holdfast_vault::format::ObjectId::from_bytes(&second.entry.body_id).unwrap();
        let newest = names(&inner, &format!("/body/{body}")).await;
        damage_object(&inner, &newest[0], damage).await;
        let late = etcd.clone();
        etcd.put("later", 300);
        let mut fresh = Vault::open(over(inner.clone()), options(3)).await.unwrap();
        let third = small_snapshot(&mut fresh, &etcd).await;
        assert_eq!(lost(&third), [body.to_string()], "{damage:?}");
        let before = Etcd::filled(40, 300).plain();
        for (number, expected) in [(first.number, before), (third.number, etcd.plain())] {
            assert_eq!(read_inline(&mut fresh, number).await.unwrap().0, expected, "{damage:?}");
        }
        // A late member is still recognised.
        let outcome = fresh.snapshot(late.source(), &small()).await.unwrap();
        assert!(matches!(outcome, Outcome::Late { .. }), "{outcome:?}");
    }
}

#[tokio::test]
async fn a_lost_bucket_is_stored_again() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(3, 300);
    etcd.put_leases(3000);
    small_snapshot(&mut vault, &etcd).await;
    let spill = names(&inner, "/spill/").await.remove(0);
    delete(&inner, &spill).await;
    etcd.put("later", 300);
    let second = small_snapshot(&mut vault, &etcd).await;
    assert_eq!(lost(&second), [id(&spill)]);
    let reader = vault.reader(second.number).await.unwrap();
    let lease = reader.buckets().iter().find(|bucket| bucket.name == b"lease"[..]).unwrap();
    assert_eq!(reader.bucket(lease).await.unwrap().len(), 3000);
}

/// A damaged frame is carried into every later snapshot until a check finds it. Then the next
/// backup stores its records again.
#[tokio::test]
async fn records_of_a_segment_known_to_be_damaged_are_stored_again() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(40, 300);
    small_snapshot(&mut vault, &etcd).await;
    let name = names(&inner, "/seg/").await.remove(1);
    let mut damaged = get(&inner, &name).await;
    damaged[300] ^= 1;
    put(&inner, &name, damaged).await;
    etcd.put("later", 300);
    let second = small_snapshot(&mut vault, &etcd).await;
    assert!(
        read_inline(&mut vault, second.number).await.is_err(),
        "no check has found the damage yet"
    );

    let snapshots = [second.number].into();
    let report = vault.check(&CheckOptions { level: Level::L1, snapshots }).await.unwrap();
    let named = |finding: &CheckFinding| vault.access().names().parse_object(&finding.object);
    let damaged = report.findings.iter().filter_map(named).map(|(_, id)| id).collect();
    etcd.put("again", 300);
    let options = SnapshotOptions { damaged, ..small() };
    let outcome = vault.snapshot(etcd.source(), &options).await.unwrap();
    let Outcome::Committed(third) = outcome else { panic!("{outcome:?}") };
    assert_eq!(lost(&third), [id(&name)]);
    assert_eq!(read_inline(&mut vault, third.number).await.unwrap().0, etcd.plain());
    let fourth = small_snapshot(&mut vault, &etcd).await;
    assert!(fourth.findings.is_empty());
}
