//! Snapshots in a local directory, from creating the vault to reading them back.

use crate::support::{Etcd, local_store, options, read, read_inline, snapshot};
use holdfast_vault::format::SegmentSettings;
use holdfast_vault::snapshot::{Finding, Outcome, SnapshotOptions};
use holdfast_vault::vault::Vault;

fn small() -> SnapshotOptions {
    SnapshotOptions {
        segment: SegmentSettings { frame_bytes: 4096, zstd_level: 3 },
        target_bytes: Some(20_000),
        ..SnapshotOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_read_back_exactly_as_they_were_taken() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::new();
    for i in 0..300 {
        etcd.put(&format!("/registry/pods/{}", i % 120), 400);
        etcd.put(&format!("/registry/secrets/{}", i % 7), 300);
    }
    let first = snapshot(&mut vault, &etcd, &small()).await;
    assert_eq!(first.number, 2);
    assert!(first.segments > 3, "{first:?}");
    let before = etcd.plain();

    for i in 0..40 {
        etcd.put(&format!("/registry/pods/{i}"), 200);
    }
    etcd.delete("/registry/pods/3");
    etcd.compact(etcd.revision - 20);
    let second = snapshot(&mut vault, &etcd, &small()).await;
    assert!(second.findings.is_empty(), "{:?}", second.findings);
    assert!(second.counts.common > 0);

    // Another process, which has only the keys and the address.
    let mut other = Vault::open(local_store(dir.path()), options(2)).await.unwrap();
    assert_eq!(other.fingerprint(), vault.fingerprint());
    for (number, expected) in [(first.number, before), (second.number, etcd.plain())] {
        let (records, verified) = read(&mut other, number).await.unwrap();
        assert_eq!(records, expected);
        assert!(verified.digest_compared);
        assert_eq!(read_inline(&mut other, number).await.unwrap().0, expected);
    }
    let reader = other.reader(second.number).await.unwrap();
    let auth = reader.bucket(&reader.buckets()[0]).await.unwrap();
    assert_eq!((&auth[0].key[..], &auth[0].value[..]), (&b"authRevision"[..], &[1u8][..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_bucket_gets_its_own_object_and_is_stored_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::new();
    etcd.put("a", 10);
    etcd.put_leases(3000);
    let first = snapshot(&mut vault, &etcd, &small()).await;
    etcd.put("b", 10);
    let second = snapshot(&mut vault, &etcd, &small()).await;
    assert!(second.uploaded_bytes < 100_000 && first.uploaded_bytes > 5_000, "{second:?}");
    let reader = vault.reader(second.number).await.unwrap();
    let lease = reader.buckets().iter().find(|bucket| &bucket.name[..] == b"lease").unwrap();
    assert!(lease.spill.is_some());
    assert_eq!(reader.bucket(lease).await.unwrap().len(), 3000);
    let spills = vault.store().list_all("c", 1000).await.unwrap();
    assert_eq!(spills.iter().filter(|item| item.name.contains("/spill/")).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_record_is_contested_and_the_old_one_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(50, 100);
    vault.snapshot(etcd.source(), &small()).await.unwrap();
    let expected = etcd.plain();
    etcd.records[7].1.value.push(1);
    etcd.raft_index += 1;
    let second = snapshot(&mut vault, &etcd, &small()).await;
    assert_eq!(second.findings, [Finding::Changed((8, 0))]);
    assert!(second.entry.contested);
    let (records, verified) = read(&mut vault, second.number).await.unwrap();
    assert_eq!((records, verified.live_bytes), (expected, second.entry.live_bytes));
    assert!(!verified.digest_compared);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_members_other_clusters_and_restored_clusters_are_recognised() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(50, 100);
    let late = etcd.clone();
    etcd.put_keys(50, 100);
    vault.snapshot(etcd.source(), &small()).await.unwrap();
    let outcome = vault.snapshot(late.source(), &small()).await.unwrap();
    assert!(matches!(outcome, Outcome::Late { .. }), "{outcome:?}");

    let mut other = Etcd::new();
    other.noise = 99;
    for i in 0..200 {
        other.put(&format!("other{i}"), 120);
    }
    let outcome = vault.snapshot(other.source(), &small()).await.unwrap();
    assert!(matches!(outcome, Outcome::Unrelated { .. }), "{outcome:?}");

    // A cluster that was restored from an older backup: its revisions are higher, and raft was
    // started anew.
    let mut restored = late.clone();
    restored.raft_index = 3;
    restored.revision = 1_000_000;
    restored.compacted = 999_999;
    let outcome = vault.snapshot(restored.source(), &small()).await.unwrap();
    assert!(matches!(outcome, Outcome::Diverged { .. }), "{outcome:?}");
    let options = SnapshotOptions { new_timeline: Some("restored elsewhere".into()), ..small() };
    let summary = snapshot(&mut vault, &restored, &options).await;
    assert_eq!(vault.head().timeline.as_ref().unwrap().since_number, summary.number);
    assert_eq!(read(&mut vault, summary.number).await.unwrap().0, restored.plain());
}

/// If a cluster is never compacted, superseded records stay live, and their segments must be merged
/// like others.
#[tokio::test(flavor = "multi_thread")]
async fn segments_are_merged_in_a_cluster_that_is_never_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::new();
    let mut most = 0;
    for round in 0..40 {
        for i in 0..6 {
            etcd.put(&format!("/registry/leases/{}", i % 3), 200 + round);
        }
        let summary = snapshot(&mut vault, &etcd, &small()).await;
        most = most.max(summary.segments);
    }
    assert!(most < 40, "{most} segments after 40 rounds");
    let newest = vault.snapshots().last().unwrap().number;
    assert_eq!(read(&mut vault, newest).await.unwrap().0, etcd.plain());
}

/// The other cluster's compaction is above all revisions in the vault, so no record can be
/// compared. Its keys show that it is another cluster.
#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_with_a_high_compaction_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(40, 200);
    vault.snapshot(etcd.source(), &small()).await.unwrap();
    let mut other = Etcd::new();
    (other.revision, other.raft_index) = (5000, 9000);
    (0..30).for_each(|i| other.put(&format!("other{i}"), 200));
    other.compact(5010);
    let linearizable = SnapshotOptions { linearizable: true, ..small() };
    let outcome = vault.snapshot(other.source(), &linearizable).await.unwrap();
    assert!(matches!(outcome, Outcome::Unrelated { .. }), "{outcome:?}");
    // The same cluster, after all of its keys were written again.
    etcd.put_keys(40, 200);
    etcd.compact(etcd.revision);
    let summary = snapshot(&mut vault, &etcd, &linearizable).await;
    assert_eq!(read(&mut vault, summary.number).await.unwrap().0, etcd.plain());
}

/// Old versions of etcd drop the tombstone at the compaction revision, new ones keep it. So it may
/// be missing in one member and exist in another.
#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_at_the_compaction_revision_is_no_finding() {
    let dir = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(dir.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(20, 200);
    etcd.delete("k3");
    etcd.compact(etcd.revision);
    let mut old = etcd.clone();
    old.records.retain(|(key, _)| key != b"k3");
    for (round, mut member) in (1..).zip([old.clone(), etcd.clone(), old]) {
        member.raft_index += round;
        let summary = snapshot(&mut vault, &member, &small()).await;
        assert!(summary.findings.is_empty(), "{:?}", summary.findings);
        assert_eq!(read(&mut vault, summary.number).await.unwrap().0, member.plain());
    }
}
