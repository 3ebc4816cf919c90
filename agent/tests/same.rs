//! Tests of a round in which the member has the same records as in the round before.

use crate::support::fake::{Fake, Fault};
use crate::support::{Site, database, parts};
use holdfast_agent::daemon::run::{Outcome, once};
use holdfast_agent::snapshot::RoundReport;
use holdfast_bolt::Db;
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::ReadOptions;
use std::time::Duration;
use tokio::sync::mpsc;

/// Runs a round. `whole_reading`: after this time all records are compared one by one again.
async fn round(site: &Site, url: &str, whole_reading: Duration) -> RoundReport {
    let (_terminate, signals) = mpsc::channel(1);
    let mut config = site.config(url, "");
    config.etcd.whole_reading = whole_reading;
    match once(config, parts(), signals).await.unwrap() {
        Outcome::Round(report) => *report,
        Outcome::Stopped => panic!("one round was asked for"),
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

const LATER: Duration = Duration::from_secs(86_400);

/// The same database with another byte in its last record.
fn with_another_record() -> Vec<u8> {
    let mut bytes = database();
    let value = {
        let db = Db::open(&bytes[..]).unwrap();
        let mut cursor = db.bucket(b"key").unwrap().unwrap().cursor();
        cursor.last().unwrap().unwrap().value.to_vec()
    };
    let at = bytes.windows(value.len()).rposition(|window| window == value).unwrap();
    bytes[at + value.len() - 1] ^= 1;
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_records_are_compared_by_one_digest() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let first = round(&site, &url, LATER).await;
    assert_eq!((first.stored, first.whole, first.compared), (true, true, true));
    let before = content(&site, first.entry.number).await;
    assert!(before.1.len() > 100, "{} records", before.1.len());
    for (whole_reading, compared) in [(LATER, false), (Duration::ZERO, true)] {
        let next = round(&site, &url, whole_reading).await;
        assert_eq!((next.stored, next.whole, next.compared), (true, true, compared));
        assert!(next.entry.number > first.entry.number);
        assert_eq!(next.hash_equal, first.hash_equal);
        assert_eq!(before, content(&site, next.entry.number).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_at_the_same_revision_is_found() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let first = round(&site, &url, LATER).await;
    let (_, url) = Fake::start(with_another_record(), Fault::None).await;
    let second = round(&site, &url, LATER).await;
    assert_eq!((second.stored, second.compared), (true, true));
    assert_eq!(second.entry.revision, first.entry.revision);
    let is_reported = second
        .alarms
        .iter()
        .any(|alarm| alarm.text.contains("has other bytes than in the last snapshot"));
    assert!(is_reported, "{:?}", second.alarms);
}
