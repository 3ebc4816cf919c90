//! Compares watches with upstream where the result does not depend on timing: fragments of large
//! responses, and progress requests.

use futures::StreamExt;
use holdfast_api::etcdserverpb::kv_client::KvClient;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::watch_client::WatchClient;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{
    PutRequest, TxnRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse,
};
use holdfast_api::txn::step;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

/// Starts a server, opens a watch stream and sends these requests.
async fn watch_stream(
    version: &str,
    requests: Vec<RequestUnion>,
) -> (Etcd, Channel, Streaming<WatchResponse>) {
    let etcd = Etcd::start(version).await;
    let channel = Endpoint::from_shared(etcd.endpoint()).unwrap().connect().await.unwrap();
    let requests =
        requests.into_iter().map(|requests| WatchRequest { request_union: Some(requests) });
    let requests = futures::stream::iter(requests).chain(futures::stream::pending());
    let answers = WatchClient::new(channel.clone()).watch(requests).await.unwrap().into_inner();
    (etcd, channel, answers)
}

fn create(watch_id: i64, fragment: bool) -> RequestUnion {
    RequestUnion::CreateRequest(WatchCreateRequest {
        key: b"k".to_vec(),
        range_end: b"l".to_vec(),
        prev_kv: true,
        watch_id,
        fragment,
        ..WatchCreateRequest::default()
    })
}

/// Formats a response without ids of the server.
fn comparable(answer: &WatchResponse) -> String {
    let header = answer.header.unwrap_or_default();
    let keys: Vec<_> = answer.events.iter().map(|event| &event.kv.as_ref().unwrap().key).collect();
    format!(
        "{} at {}: created {}, canceled {}, {:?}, fragment {}, {keys:?}",
        answer.watch_id,
        header.revision,
        answer.created,
        answer.canceled,
        answer.cancel_reason,
        answer.fragment
    )
}

/// The responses of a watch to two transactions with 1.35 MB of values.
async fn pieces(version: &str, fragment: bool) -> Vec<String> {
    let (_etcd, channel, mut answers) = watch_stream(version, vec![create(5, fragment)]).await;
    let mut received = vec![comparable(&answers.message().await.unwrap().unwrap())];
    let put = |key: &str| {
        let (key, value) = (key.into(), vec![b'x'; 450_000]);
        step(Request::RequestPut(PutRequest { key, value, ..PutRequest::default() }))
    };
    let success = vec![put("k1"), put("k2"), put("k3")];
    let txn = TxnRequest { success, ..TxnRequest::default() };
    for _ in 0..2 {
        KvClient::new(channel.clone()).txn(txn.clone()).await.unwrap();
        loop {
            let answer = answers.message().await.unwrap().unwrap();
            let is_last = !answer.fragment;
            received.push(comparable(&answer));
            if is_last {
                break;
            }
        }
    }
    received
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn large_watch_responses_are_fragmented_like_upstream() {
    for fragment in [true, false] {
        let (ours, theirs) = tokio::join!(pieces(BUNDLED, fragment), pieces("3.6", fragment));
        assert_eq!(ours, theirs);
        assert_eq!(ours.len(), if fragment { 4 } else { 3 });
    }
}

/// The responses of a stream with progress requests before, between and after its watches.
async fn progress(version: &str) -> Vec<String> {
    let ask = || RequestUnion::ProgressRequest(WatchProgressRequest {});
    let cancel = |watch_id| RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
    let requests = vec![
        ask(),
        create(7, false),
        create(7, false),
        cancel(8),
        ask(),
        create(0, false),
        cancel(7),
        cancel(7),
        cancel(0),
        ask(),
        create(9, false),
    ];
    let (_etcd, _channel, mut answers) = watch_stream(version, requests).await;
    let (mut received, mut has_last, mut has_progress) = (Vec::new(), false, false);
    // Upstream sends progress responses and other responses in any order.
    while !(has_last && has_progress) {
        let answer =
            tokio::time::timeout(std::time::Duration::from_secs(60), answers.message()).await;
        let answer = answer.unwrap().unwrap().unwrap();
        has_last |= answer.watch_id == 9;
        has_progress |= !answer.created && !answer.canceled;
        received.push(comparable(&answer));
    }
    received.sort();
    received
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn watch_progress_matches_upstream() {
    let (ours, theirs) = tokio::join!(progress(BUNDLED), progress("3.6"));
    assert_eq!(ours, theirs);
}

/// Whether a watch misses a put that another connection sends right after it.
async fn misses(watches: &Channel, puts: &Channel, key: &str) -> bool {
    let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
    let create = RequestUnion::CreateRequest(create);
    let requests = futures::stream::iter([WatchRequest { request_union: Some(create) }]);
    let requests = requests.chain(futures::stream::pending());
    let mut watcher = WatchClient::new(watches.clone());
    let created = async {
        let mut answers = watcher.watch(requests).await.unwrap().into_inner();
        let created = answers.message().await.unwrap().unwrap();
        created.header.unwrap().revision
    };
    let put = PutRequest { key: key.into(), ..PutRequest::default() };
    let mut putter = KvClient::new(puts.clone());
    let (created, put) = futures::join!(created, putter.put(put));
    created >= put.unwrap().into_inner().header.unwrap().revision
}

/// Clients such as jetcd rely on seeing such puts. With both servers it depends on timing whether
/// the watch or the put comes first, but the bundled server must not miss them more often.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn put_sent_right_after_a_watch_is_seen_as_often_as_upstream() {
    const TRIES: usize = 200;
    let (ours, theirs) = tokio::join!(Etcd::start(BUNDLED), Etcd::start("3.6"));
    let connect = async |etcd: &Etcd| {
        Endpoint::from_shared(etcd.endpoint()).unwrap().connect().await.unwrap()
    };
    let servers = [&ours, &theirs];
    let mut channels = Vec::new();
    for etcd in servers {
        channels.push((connect(etcd).await, connect(etcd).await));
    }
    let mut missed = [0; 2];
    // The servers take turns, so that the load of the machine affects both.
    for at in 0..TRIES {
        for (missed, (watches, puts)) in missed.iter_mut().zip(&channels) {
            *missed += usize::from(misses(watches, puts, &format!("k{at}")).await);
        }
    }
    let [ours, theirs] = missed;
    assert!(ours <= theirs + TRIES / 4, "of {TRIES} ours misses {ours}, upstream's {theirs}");
}
