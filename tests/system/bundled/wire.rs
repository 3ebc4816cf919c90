//! Compares compressed gRPC messages and the health service with upstream.

use futures::StreamExt;
use holdfast_api::etcdserverpb::kv_client::KvClient;
use holdfast_api::etcdserverpb::lease_client::LeaseClient;
use holdfast_api::etcdserverpb::watch_client::WatchClient;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{
    LeaseLeasesRequest, PutRequest, RangeRequest, TxnRequest, WatchCreateRequest, WatchRequest,
};
use holdfast_api::health::HealthListRequest;
use holdfast_api::health::health_client::HealthClient;
use holdfast_api::txn::created_at;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::{Channel, Endpoint};

async fn channel(etcd: &Etcd) -> Channel {
    Endpoint::from_shared(etcd.endpoint()).unwrap().connect().await.unwrap()
}

/// The answers to a client that compresses all messages.
async fn send_compressed(version: &str) -> Vec<String> {
    let etcd = Etcd::start(version).await;
    let channel = channel(&etcd).await;
    let mut kv = KvClient::new(channel.clone()).send_compressed(Gzip).accept_compressed(Gzip);
    let put = |bytes: usize| PutRequest {
        key: b"packed".to_vec(),
        value: vec![0; bytes],
        ..PutRequest::default()
    };
    let mut results = Vec::new();
    kv.put(put(100_000)).await.unwrap();
    // Small when compressed, but uncompressed larger than a request may be, and larger than the
    // server receives at all.
    for bytes in [1_700_000, 3_000_000] {
        let refused = kv.put(put(bytes)).await.unwrap_err();
        results.push(format!("{:?} {}", refused.code(), refused.message()));
    }
    let key = b"packed".to_vec();
    let range = RangeRequest { key, ..RangeRequest::default() };
    let found = kv.range(range).await.unwrap().into_inner();
    results.push(format!("{} {}", found.kvs[0].value.len(), found.kvs[0].version));
    let txn = TxnRequest { compare: vec![created_at(b"packed", 2)], ..TxnRequest::default() };
    results.push(format!("{}", kv.txn(txn).await.unwrap().into_inner().succeeded));
    let mut lease = LeaseClient::new(channel.clone()).send_compressed(Gzip).accept_compressed(Gzip);
    let leases = lease.lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner();
    results.push(format!("{:?}", leases.leases));
    let mut watch = WatchClient::new(channel).send_compressed(Gzip).accept_compressed(Gzip);
    let create = WatchCreateRequest { key: b"k".to_vec(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = futures::stream::iter([create]).chain(futures::stream::pending());
    let mut answers = watch.watch(requests).await.unwrap().into_inner();
    results.push(format!("{}", answers.message().await.unwrap().unwrap().created));
    results
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn compressed_messages_match_upstream() {
    let (ours, theirs) = tokio::join!(send_compressed(BUNDLED), send_compressed("3.6"));
    assert_eq!(ours, theirs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn health_list_matches_upstream() {
    let mut lists = Vec::new();
    for version in [BUNDLED, "3.6"] {
        let etcd = Etcd::start(version).await;
        let mut health = HealthClient::new(channel(&etcd).await);
        lists.push(health.list(HealthListRequest {}).await.unwrap().into_inner());
    }
    assert_eq!(lists[0], lists[1]);
    assert_eq!(lists[0].statuses.len(), 1);
}
