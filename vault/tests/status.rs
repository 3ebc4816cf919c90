//! The agent's status object in the vault. It is overwritten again and again, and no reader depends
//! on it.

use crate::support::{Etcd, check_all, local_store, options};
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::proto::{LastBackup, Problem, Status};
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::status::{AgentStatus, STATUS_LIMIT_BYTES};
use holdfast_vault::vault::Vault;
use std::time::{Duration, SystemTime};

fn status(written_ms: i64) -> Status {
    let problem =
        Problem { id: "space".into(), text: "the disk is full".into(), since_ms: 5, origin: None };
    let last_backup =
        LastBackup { outcome: "stored".into(), completed: true, ..LastBackup::default() };
    Status {
        written_ms,
        host: "cp1".into(),
        next_run_ms: written_ms + 3_600_000,
        last_backup: Some(last_backup),
        problems: vec![problem],
        ..Status::default()
    }
}

fn reason(answer: &AgentStatus) -> &str {
    let AgentStatus::Unknown { reason } = answer else { panic!("{answer:?}") };
    reason
}

#[tokio::test]
async fn every_process_reads_the_last_status() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::init(local_store(folder.path()), options(1)).await.unwrap();
    assert!(reason(&vault.read_status().await).contains("no agent has written"));
    for written_ms in [1000, 2000] {
        vault.write_status(&status(written_ms)).await.unwrap();
        let other = Vault::open(local_store(folder.path()), options(2)).await.unwrap();
        assert_eq!(other.read_status().await.known(), Some(&status(written_ms)));
    }
}

#[tokio::test]
async fn an_unreadable_status_is_unknown_but_no_error() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::init(local_store(folder.path()), options(1)).await.unwrap();
    vault.write_status(&status(1)).await.unwrap();
    let file = folder.path().join(vault.access().names().status());
    let sound = std::fs::read(&file).unwrap();

    let mut flipped = sound.clone();
    flipped[300] ^= 1;
    let mut newer = sound.clone();
    (newer[8], newer[10]) = (2, 2);
    let mut other_key = sound.clone();
    other_key[96..112].fill(7);
    let long = vec![0; usize::try_from(STATUS_LIMIT_BYTES).unwrap() + 1];
    let cases = [
        (flipped, "damaged"),
        (sound[..200].to_vec(), "shorter"),
        (Vec::new(), "shorter"),
        (newer, "newer holdfast"),
        (other_key, "none of the configured keys"),
        (long, "at most"),
    ];
    for (bytes, expected) in cases {
        std::fs::write(&file, bytes).unwrap();
        let mut reader = Vault::open(local_store(folder.path()), options(2)).await.unwrap();
        let answer = reader.read_status().await;
        assert!(reason(&answer).contains(expected), "{expected}: {answer:?}");
        reader.refresh().await.unwrap();
        vault.write_status(&status(3)).await.unwrap();
        assert_eq!(reader.read_status().await.known(), Some(&status(3)), "after {expected}");
    }
}

#[tokio::test]
async fn checks_and_the_search_for_orphans_ignore_the_status() {
    let folder = tempfile::tempdir().unwrap();
    let mut vault = Vault::init(local_store(folder.path()), options(1)).await.unwrap();
    let mut etcd = Etcd::new();
    etcd.put("a", 50);
    vault.snapshot(etcd.source(), &SnapshotOptions::default()).await.unwrap();
    vault.write_status(&status(1)).await.unwrap();
    let names = vault.access().names().clone();
    let file = folder.path().join(names.status());
    let orphan = folder.path().join(names.folder()).join("seg/0102030405060708090a0b0c0d0e0f10");
    std::fs::write(&orphan, "x").unwrap();
    for path in [&file, &orphan] {
        let opened = std::fs::File::options().write(true).open(path).unwrap();
        opened.set_modified(SystemTime::now() - Duration::from_hours(24 * 30)).unwrap();
    }
    let pruning = PruneOptions::new(RetentionPolicy::default());
    let report = vault.prune(&PruneOptions { orphans: true, ..pruning }).await.unwrap();
    assert_eq!((report.orphans, orphan.exists()), (1, false), "{report:?}");
    assert_eq!(vault.read_status().await.known(), Some(&status(1)));
    let report = vault.check(&check_all()).await.unwrap();
    assert!(report.findings.is_empty(), "{report:#?}");
}
