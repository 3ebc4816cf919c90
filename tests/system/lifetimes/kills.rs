//! SIGKILL at any time: during writes, lease changes, compactions, defragmentations and snapshot
//! files, and during a start.
//!
//! Each writer records what was acknowledged. After each kill, all of that must be there. Of an
//! unfinished transaction, either all keys or none are there, no write is applied twice, and
//! granted and revoked leases stay so. In some rounds upstream's etcd runs on the directory, and
//! must have the same data and HashKV.
//!
//! `HOLDFAST_KILLS` sets the number of kills (`make kills`: 200), `HOLDFAST_SEED` the seed.

use crate::checks::{self, State};
use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::{
    CompactionRequest, DefragmentRequest, LeaseGrantRequest, LeaseLeasesRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use holdfast_api::mvccpb::KeyValue;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use holdfast_tests::objects::Random;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinHandle;

/// The number of parallel writers.
const WRITERS: u64 = 4;
/// The number of keys that a writer updates in turn, in addition to two that every transaction
/// writes.
const SLOTS: u64 = 40;
/// The longest time until a kill.
const LONGEST_LIFE_MS: u64 = 1_500;
/// The longest time until a kill during a start.
const LONGEST_BOOT_MS: u64 = 60;
/// The default number of kills, for `make check`.
const FEW: u64 = 5;

/// The data that a writer expects.
#[derive(Debug, Clone, Default)]
struct Expected {
    /// The number of its last acknowledged transaction.
    acknowledged: u64,
    /// The ids of granted leases, each with a key.
    granted: BTreeSet<i64>,
    /// The ids of revoked leases.
    revoked: BTreeSet<i64>,
    /// A lease whose grant or revocation was not acknowledged.
    unsure: Option<i64>,
}

fn put(key: String, number: u64, lease: i64) -> RequestOp {
    // Some values are larger, so that pages of different sizes become free.
    let pad = usize::try_from(number * 7 % 3_000).unwrap_or(0);
    let value = format!("{number} {}", "x".repeat(pad)).into_bytes();
    let put = PutRequest { key: key.into_bytes(), value, lease, ..PutRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestPut(put)) }
}

async fn write(client: &Client, writer: u64, number: u64) -> Result<(), ClientError> {
    let success = ["first", "slot", "last"].map(|name| match name {
        "slot" => put(format!("w{writer}/slot/{:02}", number % SLOTS), number, 0),
        name => put(format!("w{writer}/{name}"), number, 0),
    });
    let txn = TxnRequest { success: success.into(), ..TxnRequest::default() };
    client.check("Txn", client.kv().txn(txn).await).map(|_| ())
}

async fn grant(client: &Client, writer: u64, id: i64) -> Result<(), ClientError> {
    let lease = LeaseGrantRequest { ttl: 3_600, id };
    client.check("LeaseGrant", client.lease().lease_grant(lease).await)?;
    let success = vec![put(format!("l{writer}/{id}"), 1, id)];
    let txn = TxnRequest { success, ..TxnRequest::default() };
    client.check("Txn", client.kv().txn(txn).await).map(|_| ())
}

async fn revoke(client: &Client, id: i64) -> Result<(), ClientError> {
    let revoked = client.lease().lease_revoke(LeaseRevokeRequest { id }).await;
    client.check("LeaseRevoke", revoked).map(|_| ())
}

/// Writes until the member is killed.
async fn keep_writing(client: Client, writer: u64, mut expected: Expected) -> Expected {
    loop {
        let number = expected.acknowledged + 1;
        if number.is_multiple_of(20) {
            // An id is never used again, even if its grant was not acknowledged.
            let next = expected.granted.last().max(expected.revoked.last()).copied();
            let id = next.unwrap_or(i64::try_from(writer).unwrap() * 1_000_000).max(1) + 1;
            expected.unsure = Some(id);
            if grant(&client, writer, id).await.is_err() {
                return expected;
            }
            expected.unsure = None;
            expected.granted.insert(id);
        }
        if number.is_multiple_of(30)
            && let Some(id) = expected.granted.pop_first()
        {
            expected.unsure = Some(id);
            if revoke(&client, id).await.is_err() {
                return expected;
            }
            expected.unsure = None;
            expected.revoked.insert(id);
        }
        if write(&client, writer, number).await.is_err() {
            return expected;
        }
        expected.acknowledged = number;
    }
}

/// Compacts and defragments until the member is killed.
async fn keep_compacting(client: Client) {
    for turn in 0u64.. {
        let Ok(revision) = contents::revision(&client).await else { return };
        let compaction = CompactionRequest {
            revision: (revision - 20).max(1),
            physical: turn.is_multiple_of(2),
        };
        // A compaction fails if there were no new writes.
        let _ = client.kv().compact(compaction).await;
        if turn % 3 == 2 {
            let _ = client.maintenance().defragment(DefragmentRequest {}).await;
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

fn number_in(record: &KeyValue) -> u64 {
    let text = String::from_utf8_lossy(&record.value);
    text.split(' ').next().unwrap().parse().unwrap()
}

async fn under(client: &Client, prefix: &str) -> Vec<KeyValue> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    let range = RangeRequest { key: prefix.into(), range_end: end, ..RangeRequest::default() };
    client.check("Range", client.kv().range(range).await).unwrap().kvs
}

/// Checks that the member has all data of the writer, and no partial transaction.
async fn check_writer(client: &Client, writer: u64, expected: &mut Expected, what: &str) {
    let records = under(client, &format!("w{writer}/")).await;
    let of = |name: &str| {
        let key = format!("w{writer}/{name}");
        records.iter().find(|record| *record.key == *key.as_bytes())
    };
    let (first, last) = (of("first"), of("last"));
    let kept = first.map_or(0, number_in);
    assert!(
        kept == expected.acknowledged || kept == expected.acknowledged + 1,
        "{what}: writer {writer} has acknowledged transaction {}, the member has {kept}",
        expected.acknowledged
    );
    assert_eq!(kept, last.map_or(0, number_in), "{what}: partial transaction of writer {writer}");
    for record in first.iter().chain(&last) {
        let version = u64::try_from(record.version).unwrap();
        assert_eq!(version, kept, "{what}: a write of writer {writer} is lost or applied twice");
    }
    for slot in 0..SLOTS {
        // The last transaction that wrote this slot.
        let newest = kept.saturating_sub((kept + SLOTS - slot) % SLOTS);
        let found = of(&format!("slot/{slot:02}")).map_or(0, number_in);
        assert_eq!(found, newest, "{what}: slot {slot} of writer {writer} at {kept}");
    }
    expected.acknowledged = kept;
    check_leases(client, writer, expected, what).await;
}

async fn check_leases(client: &Client, writer: u64, expected: &mut Expected, what: &str) {
    if let Some(id) = expected.unsure.take() {
        // Both results are correct. From here on the lease counts as revoked.
        let _ = revoke(client, id).await;
        expected.revoked.insert(id);
    }
    let leases = client.lease().lease_leases(LeaseLeasesRequest {}).await;
    let leases = client.check("LeaseLeases", leases).unwrap().leases;
    let standing: BTreeSet<i64> = leases.into_iter().map(|lease| lease.id).collect();
    let keys = under(client, &format!("l{writer}/")).await;
    for id in &expected.granted {
        assert!(standing.contains(id), "{what}: lease {id} is lost");
        assert!(keys.iter().any(|key| key.lease == *id), "{what}: the key of lease {id} is lost");
    }
    for id in &expected.revoked {
        assert!(!standing.contains(id), "{what}: lease {id} came back");
        assert!(
            keys.iter().all(|key| key.lease != *id),
            "{what}: a key of lease {id} still exists"
        );
    }
}

/// Runs all writers, kills the member, and collects what they expect.
async fn run_and_kill(etcd: &mut Etcd, expected: &mut Vec<Expected>, life: Duration) {
    let clients = || etcd.client();
    let writing: Vec<JoinHandle<Expected>> = (0u64..)
        .zip(expected.drain(..))
        .map(|(writer, expected)| tokio::spawn(keep_writing(clients(), writer, expected)))
        .collect();
    let tidying = tokio::spawn(keep_compacting(clients()));
    // A fixed time instead of a condition, because the kill may come at any time.
    tokio::time::sleep(life).await;
    etcd.kill().await;
    for writer in writing {
        expected.push(writer.await.unwrap());
    }
    tidying.await.unwrap();
}

fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_member_keeps_all_acknowledged_writes() {
    let kills = from_environment("HOLDFAST_KILLS").unwrap_or(FEW);
    let seed = from_environment("HOLDFAST_SEED").unwrap_or(1);
    let mut random = Random::new(seed);
    // With fsync, as in production, and with a snapshot file every few hundred entries.
    let options = Options { extra: Vec::new(), ..Options::new(BUNDLED) };
    let mut etcd = Etcd::start_with(options.with_flags(&["--snapshot-count=300"])).await;
    let mut expected = vec![Expected::default(); usize::try_from(WRITERS).unwrap()];
    for kill in 1..=kills {
        let what = format!("seed {seed}, kill {kill}");
        run_and_kill(&mut etcd, &mut expected, millis(random.below(LONGEST_LIFE_MS))).await;
        while random.below(3) == 0 {
            etcd.boot_for(millis(random.below(LONGEST_BOOT_MS))).await;
        }
        etcd.boot_as(BUNDLED).await;
        let client = etcd.client();
        for (writer, expected) in (0u64..).zip(&mut expected) {
            check_writer(&client, writer, expected, &what).await;
        }
        if kill.is_multiple_of(4) {
            let state = State::read(&client).await.unwrap();
            etcd.kill().await;
            checks::assert_valid_for_bbolt(&etcd.database());
            etcd.boot_as(any_etcd()).await;
            let theirs = State::read(&etcd.client()).await.unwrap();
            state.assert_same(&theirs, &format!("{what}, with etcd 3.6"));
            // Upstream runs until the next kill; then the bundled server continues.
        }
    }
    let writes: u64 = expected.iter().map(|expected| expected.acknowledged).sum();
    eprintln!("{kills} kills, {writes} transactions acknowledged, none lost");
    assert!(writes > kills, "the writers had no time");
}

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
