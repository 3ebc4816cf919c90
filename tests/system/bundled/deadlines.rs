//! Compares the handling of `grpc-timeout` with upstream. The client does not end its calls itself.
//!
//! Upstream ends a stream's handler and the stream itself at the same moment, so a client may get a
//! status or a reset. The bundled server always returns the status.

use std::time::Duration;

use holdfast_api::etcdserverpb as pb;
use holdfast_api::etcdserverpb::request_op::Request as Step;
use holdfast_api::health::HealthCheckRequest;
use holdfast_api::txn::step;
use holdfast_api::{v3electionpb, v3lockpb};
use holdfast_peers::each_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use holdfast_tests::workload::eventually;
use serde_json::{Value, json};

use crate::bundled::raw::{Call, CallResult};
use crate::bundled::services::{begin_with, finish, post, until};

const OK: i32 = 0;
const DEADLINE_EXCEEDED: i32 = 4;
const UNAVAILABLE: i32 = 14;

fn deadline_exceeded() -> CallResult {
    CallResult::Status(200, DEADLINE_EXCEEDED, "context deadline exceeded".to_owned())
}

/// Checks that the call returned `wanted`. Upstream may reset the stream instead.
fn assert_result(version: &str, what: &str, result: &CallResult, wanted: &CallResult) {
    let is_reset = matches!(result, CallResult::Reset(why) if why.contains("no longer needed"));
    assert!(result == wanted || version != BUNDLED && is_reset, "{version}, {what}: {result:?}");
}

async fn keys(etcd: &Etcd) -> Vec<String> {
    let all = pb::RangeRequest { key: vec![0], range_end: vec![0], ..Default::default() };
    let found = etcd.client().kv().range(all).await.unwrap().into_inner();
    found.kvs.iter().map(|record| String::from_utf8(record.key.to_vec()).unwrap()).collect()
}

async fn leases(etcd: &Etcd) -> usize {
    let leases = etcd.client().lease().lease_leases(pb::LeaseLeasesRequest {}).await;
    leases.unwrap().into_inner().leases.len()
}

/// Takes a lock and an election with lease 7, and grants lease 8.
async fn hold_lock_and_election(etcd: &Etcd) {
    for id in [7, 8] {
        let grant = pb::LeaseGrantRequest { ttl: 600, id };
        etcd.client().lease().lease_grant(grant).await.unwrap();
    }
    for call in [lock(7), campaign(7)] {
        assert_eq!(call.make(etcd).await.result, CallResult::Status(200, OK, String::new()));
    }
}

fn lock(lease: i64) -> Call {
    Call::new("Lock/Lock", &v3lockpb::LockRequest { name: b"lock".to_vec(), lease })
}

fn campaign(lease: i64) -> Call {
    let (name, value) = (b"elect".to_vec(), b"v".to_vec());
    Call::new("Election/Campaign", &v3electionpb::CampaignRequest { name, lease, value })
}

fn observe(name: &[u8]) -> Call {
    Call::new("Election/Observe", &v3electionpb::LeaderRequest { name: name.to_vec() })
}

fn watch() -> Call {
    let create = pb::WatchCreateRequest { key: b"k".to_vec(), ..Default::default() };
    let create = pb::watch_request::RequestUnion::CreateRequest(create);
    Call::new("Watch/Watch", &pb::WatchRequest { request_union: Some(create) }).open()
}

fn keep_alive() -> Call {
    Call::new("Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id: 8 }).open()
}

/// Calls that wait without end, and whether they get a message before their deadline.
fn waiting() -> Vec<(&'static str, Call, bool)> {
    let health = Call::new("Health/Watch", &HealthCheckRequest::default());
    vec![
        ("a lock", lock(8), false),
        ("a lock, by a lease of its own", lock(0), false),
        ("an election", campaign(8), false),
        ("an observer", observe(b"elect"), true),
        ("an observer without a leader", observe(b"nobody"), false),
        ("a watch", watch(), true),
        ("a watch without a request", watch().silent(), false),
        ("keep-alives", keep_alive(), true),
        ("a keep-alive stream without a request", keep_alive().silent(), false),
        ("health", health, true),
        (
            "a put without a message",
            Call::new("KV/Put", &pb::PutRequest::default()).silent(),
            false,
        ),
        (
            "a member list without a message",
            Call::new("Cluster/MemberList", &pb::MemberListRequest::default()).silent(),
            false,
        ),
        (
            "a snapshot without a message",
            Call::new("Maintenance/Snapshot", &pb::SnapshotRequest {}).silent(),
            false,
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn waiting_calls_end_at_their_deadline() {
    let mut left = Vec::new();
    for version in [BUNDLED, "3.6"] {
        let etcd = Etcd::start(version).await;
        hold_lock_and_election(&etcd).await;
        let calls = waiting().into_iter().map(async |(what, call, is_logged)| {
            (what, call.within("4S").make(&etcd).await, is_logged)
        });
        for (what, ended, is_logged) in futures::future::join_all(calls).await {
            // Upstream returns another status for the health watch.
            if what != "health" || version == BUNDLED {
                assert_result(version, what, &ended.result, &deadline_exceeded());
            }
            assert!(ended.took >= Duration::from_millis(3_990), "{version}, {what}: {ended:?}");
            assert_eq!(ended.first.is_some(), is_logged, "{version}, {what}: {ended:?}");
        }
        let held = ["elect/7", "lock/7"];
        until("calls that ended leave no key", async || keys(&etcd).await == held).await;
        left.push(leases(&etcd).await);
    }
    assert_eq!(left[0], left[1], "leases that the servers created");
}

const RECORDS: usize = 20_000;

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'v'; 100], ..Default::default() }
}

/// A transaction that takes long to apply: it also sorts all records `sorts` times.
fn slow_write(sorts: usize) -> Call {
    let range = || pb::RangeRequest {
        key: b"k".to_vec(),
        range_end: b"l".to_vec(),
        limit: 1,
        sort_order: pb::range_request::SortOrder::Ascend as i32,
        sort_target: pb::range_request::SortTarget::Value as i32,
        ..Default::default()
    };
    let mut success = vec![step(Step::RequestPut(put("long")))];
    success.extend((0..sorts).map(|_| step(Step::RequestRange(range()))));
    Call::new("KV/Txn", &pb::TxnRequest { success, ..Default::default() })
}

/// Calls that wait for earlier entries of the log, and whether they add an entry themselves.
fn waiting_behind_writes(round: usize) -> Vec<(&'static str, Call, bool)> {
    let read = || pb::RangeRequest { key: b"a".to_vec(), ..Default::default() };
    let txn =
        pb::TxnRequest { success: vec![step(Step::RequestRange(read()))], ..Default::default() };
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 1_000 + i64::try_from(round).unwrap() };
    let no_password = Some(holdfast_api::authpb::UserAddOptions { no_password: true });
    let user = pb::AuthUserAddRequest {
        name: format!("late-{round}").into(),
        options: no_password,
        ..Default::default()
    };
    let members = pb::MemberListRequest { linearizable: true };
    vec![
        ("a put", Call::new("KV/Put", &put(&format!("late-{round}"))), true),
        ("a lease", Call::new("Lease/LeaseGrant", &grant), true),
        ("a user", Call::new("Auth/UserAdd", &user), true),
        ("alarms", Call::new("Maintenance/Alarm", &pb::AlarmRequest::default()), true),
        ("a range", Call::new("KV/Range", &read()), false),
        ("a transaction that reads", Call::new("KV/Txn", &txn), false),
        ("the members", Call::new("Cluster/MemberList", &members), false),
    ]
}

/// Sends the calls of a round while a slow write is applied. `None` if that write ended too soon.
async fn run_behind_slow_write(
    etcd: &Etcd,
    round: usize,
    sorts: usize,
) -> Option<Vec<(&'static str, CallResult, bool)>> {
    let calls = waiting_behind_writes(round).into_iter();
    let (mut slow_write, mut finished) = (std::pin::pin!(slow_write(sorts).make(etcd)), Vec::new());
    let begun = tokio::time::timeout(Duration::from_millis(100), slow_write.as_mut()).await;
    let calls = calls.map(async |(what, call, proposes)| {
        let ended = call.within("400m").make(etcd).await;
        (what, ended.result, proposes)
    });
    let all = futures::future::join_all(calls);
    if begun.is_err() {
        tokio::select! {
            results = all => finished = results,
            _ = &mut slow_write => {}
        }
    }
    if finished.is_empty() {
        return None;
    }
    // The next round must begin with no write in progress. It may outlast its own call.
    slow_write.await;
    eventually(async || contents::revision(&etcd.client()).await).await;
    let is_late = |result: &CallResult| !matches!(result, CallResult::Status(_, OK, _));
    finished.iter().all(|(_, result, _)| is_late(result)).then_some(finished)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposed_writes_are_applied_after_a_timeout() {
    for version in each_etcd(&[BUNDLED, "3.6"]) {
        let options = Options::new(version).with_flags(&["--max-txn-ops", "100000"]);
        let etcd = Etcd::start_with(options).await;
        for from in (0..RECORDS).step_by(1_000) {
            let put = |at| step(Step::RequestPut(put(&format!("k{at:06}"))));
            let success = (from..from + 1_000).map(put).collect();
            let txn = pb::TxnRequest { success, ..Default::default() };
            etcd.client().kv().txn(txn).await.unwrap();
        }
        let mut rounds =
            (0..6).map(|round| (round, 20 * 3_usize.pow(u32::try_from(round).unwrap())));
        let (round, results) = loop {
            let (round, sorts) = rounds.next().expect("a write that takes long");
            if let Some(results) = run_behind_slow_write(&etcd, round, sorts).await {
                break (round, results);
            }
        };
        let late = CallResult::Status(200, UNAVAILABLE, "etcdserver: request timed out".to_owned());
        let deadline_exceeded = deadline_exceeded();
        for (what, result, proposes) in results {
            assert_result(
                version,
                what,
                &result,
                if proposes { &late } else { &deadline_exceeded },
            );
        }
        // Reads that ended at their deadline are logged as slow, with the error. Upstream does not
        // log such transactions.
        let prefixes = ["read-only range ", "read-only txn "];
        for prefix in &prefixes[..if version == BUNDLED { 2 } else { 1 }] {
            let is_logged = |line: &Value| line["prefix"] == *prefix && line["error"].is_string();
            assert!(
                crate::bundled::slow::lines(&etcd.log()).iter().any(is_logged),
                "{version}: {prefix}"
            );
        }
        let name = format!("late-{round}");
        let found = keys(&etcd).await;
        assert!(found.contains(&name), "{version}: the put was proposed");
        let id = 1_000 + i64::try_from(round).unwrap();
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let lease = etcd.client().lease().lease_time_to_live(request).await.unwrap().into_inner();
        assert_eq!(lease.granted_ttl, 600, "{version}: the lease was granted");
        let users = etcd.client().auth().user_list(pb::AuthUserListRequest {}).await;
        assert!(
            users.unwrap().into_inner().users.contains(&name.into()),
            "{version}: the user was added"
        );
    }
}

/// Values of the header: expired, valid, repeated and invalid ones.
const TIMES: [&[&str]; 22] = [
    &["0n"],
    &["1n"],
    &["0S"],
    &["00000000H"],
    &["10S", "1n"],
    &["1n", "10S"],
    &["10S", "bad"],
    &["99999999H"],
    &["12345678m"],
    &["1M"],
    &["3000000u"],
    &["x"],
    &[""],
    &["S"],
    &["1"],
    &["100"],
    &["5X"],
    &["123456789m"],
    &["-1m"],
    &["+1S"],
    &["1.5S"],
    &["1000000000n"],
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn grpc_timeout_values_match_upstream() {
    let mut servers = Vec::new();
    for version in [BUNDLED, "3.6"] {
        let etcd = Etcd::start(version).await;
        let mut answers = Vec::new();
        for times in TIMES {
            for method in ["KV/Put", "Maintenance/Status", "KV/Nope"] {
                let call = Call::new(method, &put("times"));
                let call = times.iter().fold(call, |call, time| call.within(time));
                answers.push((method, times, call.make(&etcd).await.result));
            }
        }
        // The version counts the puts: calls with an expired time must not write.
        let range = pb::RangeRequest { key: b"times".to_vec(), ..Default::default() };
        let found = etcd.client().kv().range(range).await.unwrap().into_inner();
        servers.push((answers, found.kvs[0].version));
    }
    let (theirs, ours) = (servers.pop().unwrap(), servers.pop().unwrap());
    for (our, their) in ours.0.iter().zip(&theirs.0) {
        assert_eq!(our, their);
    }
    assert_eq!(ours.1, theirs.1);
    assert_eq!(ours.1, 5, "one put for each time that is long enough");
}

/// Waits for a lock through the gateway, with a timeout.
async fn lock_through_gateway(etcd: &Etcd, time: &str) -> (u16, Value) {
    let wait = json!({ "name": "bG9jaw==", "lease": 8 });
    let header = format!("Grpc-Timeout: {time}\r\n");
    finish(begin_with(etcd, "lock/lock", &wait, &header).await).await
}

/// A gateway stream that fails before its first message must not return the HTTP status 200.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn gateway_deadlines_match_upstream() {
    let mut servers = Vec::new();
    for version in [BUNDLED, "3.6"] {
        let etcd = Etcd::start(version).await;
        hold_lock_and_election(&etcd).await;
        let mut answers = Vec::new();
        for time in ["2000m", "1n", "-1S", "+1S", "x", "5X", "100", "1.5S", "S"] {
            answers.push((time, lock_through_gateway(&etcd, time).await));
        }
        let observe = json!({ "name": "bm9ib2R5" });
        let header = "Grpc-Timeout: 2000m\r\n";
        let observer = begin_with(&etcd, "election/observe", &observe, header).await;
        answers.push(("observe", finish(observer).await));
        // The gateway ignores an empty time, zero, and a time in the metadata.
        let range = json!({ "key": "YQ==" });
        for header in
            ["Grpc-Timeout: \r\n", "Grpc-Timeout: 0S\r\n", "Grpc-Metadata-Grpc-Timeout: 1n\r\n"]
        {
            answers
                .push((header, finish(begin_with(&etcd, "kv/range", &range, header).await).await));
        }
        let held = ["elect/7", "lock/7"];
        until("calls that ended leave no key", async || keys(&etcd).await == held).await;
        let (status, _) = post(&etcd, "lock/unlock", json!({ "key": "bG9jay83" })).await;
        assert_eq!(status, 200);
        answers.push(("its turn", lock_through_gateway(&etcd, "1H").await));
        servers.push(answers);
    }
    let (theirs, ours) = (servers.pop().unwrap(), servers.pop().unwrap());
    for ((what, our), (_, their)) in ours.iter().zip(&theirs) {
        // Revisions differ, because they depend on the number of waiting calls.
        assert_eq!((our.0, &our.1["code"]), (their.0, &their.1["code"]), "{what}");
        let their = &their.1["message"];
        let is_reset = their.as_str().is_some_and(|text| text.contains("RST_STREAM"));
        assert!(is_reset || &our.1["message"] == their, "{what}: {} {their}", our.1);
    }
}
