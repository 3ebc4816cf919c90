//! Tests of a backup in which the member has the same records as in the backup before.

use crate::support::fake::{Fake, Fault};
use crate::support::{Site, database, parts};
use holdfast_agent::daemon::run::{RunEnd, once};
use holdfast_agent::snapshot::BackupReport;
use holdfast_bolt::Db;
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::ReadOptions;

use tokio::sync::mpsc;

async fn backup(site: &Site, url: &str) -> BackupReport {
    let (_terminate, signals) = mpsc::channel(1);
    match once(site.config(url, ""), parts(), signals).await.unwrap() {
        RunEnd::Backup(report) => *report,
        RunEnd::Stopped => panic!("one round was asked for"),
    }
}

/// A snapshot's facts, except for its times and its endpoint, and its records.
async fn content(site: &Site, number: u64) -> (Facts, Vec<(i64, i64, Vec<u8>)>) {
    let mut vault = site.open().await;
    let reader = vault.reader(number).await.unwrap();
    let facts = Facts { taken_ms: 0, stream_ms: 0, endpoint: String::new(), ..reader.facts() };
    let reading = tokio::task::spawn_blocking(move || {
        let mut records = reader.records(ReadOptions::default());
        let mut found = Vec::new();
        while let Some(record) = records.next().unwrap() {
            found.push((record.main, record.sub, record.value.to_vec()));
        }
        assert!(records.finish().unwrap().digest_compared);
        found
    });
    (facts, reading.await.unwrap())
}

/// The same database with another byte in an old record.
fn with_another_record() -> Vec<u8> {
    let mut bytes = database();
    let value = {
        let db = Db::open(&bytes[..]).unwrap();
        let mut cursor = db.bucket(b"key").unwrap().unwrap().cursor();
        let mut values = Vec::new();
        while let Some(entry) = cursor.next().unwrap() {
            values.push(entry.value.to_vec());
        }
        values.swap_remove(values.len() - 2)
    };
    // Free pages may have copies of it.
    while let Some(at) = bytes.windows(value.len()).position(|window| window == value) {
        bytes[at + value.len() - 1] ^= 1;
    }
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_records_give_the_same_snapshot() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let first = backup(&site, &url).await;
    assert_eq!((first.stored, first.whole), (true, true));
    let before = content(&site, first.entry.number).await;
    assert!(before.1.len() > 100, "{} records", before.1.len());
    let next = backup(&site, &url).await;
    assert!(next.stored && next.entry.number > first.entry.number);
    assert_eq!(next.hash_equal, first.hash_equal);
    assert_eq!(before, content(&site, next.entry.number).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_at_the_same_revision_is_found() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let first = backup(&site, &url).await;
    let (_, url) = Fake::start(with_another_record(), Fault::None).await;
    let second = backup(&site, &url).await;
    assert!(second.stored);
    assert_eq!(second.entry.revision, first.entry.revision);
    let is_reported = second
        .alarms
        .iter()
        .any(|alarm| alarm.text.contains("has other bytes than in the last snapshot"));
    assert!(is_reported, "{:?}", second.alarms);
}
