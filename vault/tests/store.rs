//! The store doctor and the store's behaviour on errors, with healthy and faulty stores.

use bytes::Bytes;
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::store::PART_BYTES;
use holdfast_vault::store::doctor::{Verdict, examine, probe_collision};
use holdfast_vault::store::faults::{Fault, Faulty};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreError, StoreOptions};
use object_store::memory::InMemory;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

fn quick() -> StoreOptions {
    StoreOptions {
        create: true,
        first_pause: Duration::from_millis(1),
        max_pause: Duration::from_millis(2),
        call_timeout: Duration::from_secs(5),
        jitter_seed: Some(1),
        ..StoreOptions::default()
    }
}

fn faulty() -> (Arc<Faulty>, Store) {
    let faulty = Arc::new(Faulty::new(Arc::new(InMemory::new())));
    (faulty.clone(), Store::with_backend(faulty, "memory", quick()))
}

fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    i64::try_from(now.as_millis()).unwrap()
}

#[tokio::test]
async fn a_directory_a_temporary_file_and_memory_pass_the_doctor() {
    let dir = tempfile::tempdir().unwrap();
    let local = Store::open(&format!("file://{}/new", dir.path().display()), quick()).unwrap();
    let memory = Store::with_backend(Arc::new(InMemory::new()), "memory", quick());
    for store in [local, Store::temporary(dir.path(), "temporary").unwrap(), memory] {
        let report = examine(&store, "t", now_ms()).await;
        assert!(report.is_fit(), "{report:#?}");
        assert!(report.outcomes.len() >= 11);
        assert!(store.list_all("doctor", 10).await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn a_temporary_store_reads_across_the_parts_of_interleaved_uploads() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::temporary(dir.path(), "temporary").unwrap();
    let bytes = Bytes::from((0..251).collect::<Vec<u8>>().repeat(PART_BYTES / 100));
    let mut uploads = [store.upload("a/one"), store.upload("a/two")];
    for piece in bytes.chunks(1 << 20) {
        for upload in &mut uploads {
            upload.write(piece).await.unwrap();
        }
    }
    for upload in uploads {
        upload.finish().await.unwrap();
    }
    assert!(store.get("a/one", u64::MAX).await.unwrap() == bytes);
    for range in [PART_BYTES - 5..PART_BYTES + 5, 2 * PART_BYTES..bytes.len()] {
        let read = store.get_range("a/two", range.start as u64..range.end as u64).await;
        assert!(read.unwrap() == bytes[range]);
    }
    assert_eq!(store.folders("").await.unwrap(), ["a"]);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_missing_directory_is_refused_unless_created() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("absent");
    let options = StoreOptions { create: false, ..quick() };
    let error = Store::open(&path.display().to_string(), options).unwrap_err();
    assert!(matches!(error, StoreError::NoDirectory { .. }), "{error}");
}

#[tokio::test]
async fn the_doctor_reports_each_fault_under_its_check() {
    for (fault, check) in [
        (Fault::IgnoreAbsent, "put if absent"),
        (Fault::StaleList, "listing"),
        (Fault::IgnoreStartAfter, "listing"),
        (Fault::Flip(5000), "ranges"),
        (Fault::DeleteNothing, "delete"),
        (Fault::FailBefore, "write and read"),
    ] {
        let (faulty, store) = faulty();
        faulty.on_name("doctor", fault);
        let report = examine(&store, "t", now_ms()).await;
        let outcome = report.outcome(check).unwrap();
        assert_eq!(outcome.verdict, Verdict::Fail, "{fault:?}: {report:#?}");
        assert!(!outcome.advice.is_empty());
    }
}

#[tokio::test]
async fn exists_for_our_own_create_does_not_fail_the_put_if_absent_test() {
    let (faulty, store) = faulty();
    faulty.at_call(1, Fault::ExistsForOwn);
    assert!(probe_collision(&store, "p").await.unwrap());
    faulty.on_name("q", Fault::IgnoreAbsent);
    assert!(!probe_collision(&store, "q").await.unwrap());
}

#[tokio::test]
async fn reads_and_writes_are_retried_but_creates_are_not() {
    let (faulty, store) = faulty();
    faulty.at_call(1, Fault::FailBefore);
    store.put("a", Bytes::from_static(b"x")).await.unwrap();
    faulty.at_call(faulty.calls() + 1, Fault::Cut);
    assert_eq!(store.get("a", 9).await.unwrap(), Bytes::from_static(b"x"));
    faulty.at_call(faulty.calls() + 1, Fault::FailAfter);
    let before = faulty.calls();
    let error = store.put_if_absent("b", Bytes::from_static(b"x")).await.unwrap_err();
    assert!(error.is_temporary());
    assert_eq!(faulty.calls(), before + 1);
}

#[tokio::test]
async fn an_upload_survives_a_lost_answer_but_not_a_lost_part() {
    let (faulty, store) = faulty();
    let bytes = vec![7; 20 << 20];
    let mut upload = store.upload("big");
    upload.write(&bytes).await.unwrap();
    // The calls are: begin, two parts, the last part, complete.
    faulty.at_call(5, Fault::FailAfter);
    upload.finish().await.unwrap();
    assert_eq!(store.head("big").await.unwrap().size_bytes, 20 << 20);

    let start = faulty.calls();
    faulty.at_call(start + 2, Fault::FailBefore);
    let mut upload = store.upload("lost");
    let mut outcome = upload.write(&bytes).await;
    if outcome.is_ok() {
        outcome = upload.finish().await;
    }
    assert!(outcome.is_err());
    assert!(store.head("lost").await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn an_object_above_the_size_limit_is_refused() {
    let (_, store) = faulty();
    store.put("a", Bytes::from(vec![0; 100])).await.unwrap();
    assert!(matches!(store.get("a", 99).await, Err(StoreError::Size { .. })));
    assert!(store.get_range("a", 90..110).await.is_err());
}

#[tokio::test]
async fn errors_name_the_address_and_the_object() {
    let inner = Arc::new(InMemory::new());
    let store = Store::with_backend(inner, "s3://bucket/prefix", StoreOptions::default());
    let error = store.get("c/1/body/2", 9).await.unwrap_err().to_string();
    assert!(error.starts_with("s3://bucket/prefix/c/1/body/2: "), "{error}");
    store.put("a", Bytes::from(vec![0; 100])).await.unwrap();
    let error = store.get("a", 9).await.unwrap_err().to_string();
    assert!(error.starts_with("s3://bucket/prefix/a: "), "{error}");
}

/// All paths with the times of their last change. A file that was created and deleted shows in the
/// time of its folder.
fn tree(folder: &Path, found: &mut BTreeMap<PathBuf, (i64, i64)>) {
    let meta = std::fs::metadata(folder).unwrap();
    found.insert(folder.to_owned(), (meta.ctime(), meta.ctime_nsec()));
    if meta.is_dir() {
        for entry in std::fs::read_dir(folder).unwrap() {
            tree(&entry.unwrap().path(), found);
        }
    }
}

#[tokio::test]
async fn opening_and_reading_a_vault_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let address = dir.path().display().to_string();
    let mut vault =
        Vault::init(Store::open(&address, quick()).unwrap(), crate::support::options(1))
            .await
            .unwrap();
    let mut etcd = crate::support::Etcd::new();
    etcd.put("a", 50);
    vault.snapshot(etcd.source(), &SnapshotOptions::default()).await.unwrap();
    drop(vault);
    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    tree(dir.path(), &mut before);
    let store = Store::open(&address, StoreOptions::default()).unwrap();
    let mut vault = Vault::open(store, crate::support::options(2)).await.unwrap();
    assert_eq!(crate::support::read_inline(&mut vault, 2).await.unwrap().0, etcd.plain());
    tree(dir.path(), &mut after);
    assert_eq!(before, after);
}
