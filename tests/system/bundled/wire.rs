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
use tokio::io::{AsyncReadExt, AsyncWriteExt};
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

#[tokio::test]
async fn a_connection_outlasts_many_cancelled_calls() {
    let [headers, reset, settings, ping, go_away] = [1, 3, 4, 6, 7];
    let frame = |kind: u8, flags: u8, stream: u32, body: &[u8]| {
        [&[0, 0, body.len().try_into().unwrap(), kind, flags][..], &stream.to_be_bytes(), body]
            .concat()
    };
    // POST, http, the path and the content type, in HPACK.
    let call = b"\x83\x86\x04\x16/etcdserverpb.KV/Range\x0f\x10\x10application/grpc";
    let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    sent.extend(frame(settings, 0, 0, b""));
    for stream in (1..400).step_by(2) {
        sent.extend(frame(headers, 4, stream, call));
        sent.extend(frame(reset, 0, stream, &8u32.to_be_bytes()));
    }
    sent.extend(frame(ping, 0, 0, &[0; 8]));
    let etcd = Etcd::start(holdfast_peers::any_etcd()).await;
    let address = etcd.endpoint().replace("http://", "");
    let mut connection = tokio::net::TcpStream::connect(address).await.unwrap();
    connection.write_all(&sent).await.unwrap();
    let mut head = [0; 9];
    while head[3..5] != [ping, 1] {
        connection.read_exact(&mut head).await.unwrap();
        let mut body = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        connection.read_exact(&mut body).await.unwrap();
        assert_ne!(head[3], go_away, "{}", body.escape_ascii());
    }
}
