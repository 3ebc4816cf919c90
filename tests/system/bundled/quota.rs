//! Compares members that are over their quota with upstream. Refused writes are not proposed, so
//! they use no revision, and requests that free space are accepted.

use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, PutRequest, RangeRequest, TxnRequest,
};
use holdfast_api::txn::step;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use tonic::{Response, Status};

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn delete(key: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() }
}

fn read(key: &str) -> RangeRequest {
    RangeRequest { key: key.into(), ..RangeRequest::default() }
}

/// A transaction without a condition: the second list is never executed.
fn txn(success: Vec<Request>, failure: Vec<Request>) -> TxnRequest {
    let steps = |all: Vec<Request>| all.into_iter().map(step).collect();
    TxnRequest { compare: Vec::new(), success: steps(success), failure: steps(failure) }
}

/// A request to a member that is over its quota.
enum Operation {
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Grant(i64),
    Revoke(i64),
    Compact(i64),
}

fn describe<T>(answer: Result<Response<T>, Status>) -> String {
    answer.map_or_else(
        |status| format!("{:?}: {}", status.code(), status.message()),
        |_| "done".to_owned(),
    )
}

async fn alarms(client: &Client, action: AlarmAction, member_id: u64) -> Vec<u64> {
    let (action, alarm) = (action.into(), AlarmType::None.into());
    let request = AlarmRequest { action, member_id, alarm };
    let answer = client.maintenance().alarm(request).await.unwrap().into_inner();
    answer.alarms.iter().map(|alarm| alarm.member_id).collect()
}

async fn disarm(client: &Client) {
    for member_id in alarms(client, AlarmAction::Get, 0).await {
        let alarm = AlarmType::Nospace.into();
        let action = AlarmAction::Deactivate.into();
        let request = AlarmRequest { action, member_id, alarm };
        client.maintenance().alarm(request).await.unwrap();
    }
}

/// Sends the request. Returns the answer, the content of the store, and whether the alarm is
/// raised.
async fn run(client: &Client, operation: Operation) -> String {
    let answer = match operation {
        Operation::Put(put) => describe(client.kv().put(put).await),
        Operation::Delete(delete) => describe(client.kv().delete_range(delete).await),
        Operation::Txn(txn) => describe(client.kv().txn(txn).await),
        Operation::Grant(id) => {
            describe(client.lease().lease_grant(LeaseGrantRequest { id, ttl: 600 }).await)
        }
        Operation::Revoke(id) => {
            describe(client.lease().lease_revoke(LeaseRevokeRequest { id }).await)
        }
        Operation::Compact(revision) => {
            let compaction = CompactionRequest { revision, physical: true };
            describe(client.kv().compact(compaction).await)
        }
    };
    let all = RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() };
    let found = client.kv().range(all).await.unwrap().into_inner();
    let keys = found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned());
    let keys: Vec<String> = keys.collect();
    let leases = client.lease().lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner();
    let is_raised = !alarms(client, AlarmAction::Get, 0).await.is_empty();
    format!(
        "{answer}; revision {}, keys {keys:?}, {} leases, alarm {is_raised}",
        found.header.unwrap().revision,
        leases.leases.len()
    )
}

/// A member with four keys and a lease, restarted with a quota of one byte.
async fn start_full_member(version: &str) -> (tempfile::TempDir, Etcd) {
    let folder = tempfile::tempdir().unwrap();
    let options = Options::new(version).with_data_dir(&folder.path().join("data"));
    let mut etcd = Etcd::start_with(options.clone()).await;
    let client = etcd.client();
    for key in ["a", "b", "c", "d"] {
        client.kv().put(put(key, "1")).await.unwrap();
    }
    client.lease().lease_grant(LeaseGrantRequest { id: 7, ttl: 600 }).await.unwrap();
    etcd.stop().await;
    let etcd = Etcd::start_with(options.with_flags(&["--quota-backend-bytes=1"])).await;
    (folder, etcd)
}

/// Sends all requests to a full member. With `disarms`, clears the alarm before each.
async fn results_of(version: &str, disarms: bool) -> Vec<String> {
    let (_folder, etcd) = start_full_member(version).await;
    let client = etcd.client();
    let calls = [
        Operation::Put(put("new", "1")),
        Operation::Grant(8),
        Operation::Txn(txn(vec![Request::RequestPut(put("new", ""))], vec![])),
        Operation::Txn(txn(vec![], vec![Request::RequestPut(put("new", "1"))])),
        Operation::Txn(txn(
            vec![Request::RequestTxn(txn(vec![], vec![Request::RequestPut(put("new", "1"))]))],
            vec![],
        )),
        Operation::Txn(txn(vec![Request::RequestRange(read("a"))], vec![])),
        Operation::Txn(txn(vec![Request::RequestDeleteRange(delete("a"))], vec![])),
        Operation::Txn(txn(
            vec![Request::RequestTxn(txn(
                vec![Request::RequestDeleteRange(delete("b"))],
                vec![Request::RequestRange(read("b"))],
            ))],
            vec![],
        )),
        Operation::Delete(delete("c")),
        Operation::Compact(7),
        Operation::Revoke(7),
    ];
    let mut results = Vec::new();
    for call in calls {
        if disarms {
            disarm(&client).await;
        }
        results.push(run(&client, call).await);
    }
    results
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn member_over_quota_refuses_writes_but_allows_deletions() {
    for disarms in [true, false] {
        let (ours, theirs) = tokio::join!(results_of(BUNDLED, disarms), results_of("3.6", disarms));
        assert_eq!(ours, theirs, "alarm cleared before each call: {disarms}");
        let refused = ours.iter().filter(|answer| answer.contains("database space exceeded"));
        assert_eq!(refused.count(), 5, "{ours:#?}");
        assert!(ours[10].contains("done; ") && ours[10].contains("[\"d\"], 0 leases"), "{ours:#?}");
    }
}
