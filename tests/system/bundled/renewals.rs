//! Compares the answer to a keep-alive of an expired lease with upstream: its revision is the one
//! before the lease was revoked.

use holdfast_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest};
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use std::time::Duration;

/// Expired leases are revoked after at most half a second, so several attempts may be needed to
/// send a keep-alive before that.
const TRIES: usize = 30;

/// Whether one of the answers reports a missing lease at a revision at which its key still existed.
async fn has_answer_before_revocation(version: &str) -> bool {
    let flags = ["--heartbeat-interval=10", "--election-timeout=100"];
    let etcd = Etcd::start_with(Options::new(version).with_flags(&flags)).await;
    let client = etcd.client();
    for id in (1..).take(TRIES) {
        client.lease().lease_grant(LeaseGrantRequest { id, ttl: 1 }).await.unwrap();
        let put = PutRequest { key: b"k".to_vec(), lease: id, ..PutRequest::default() };
        let put = client.kv().put(put).await.unwrap().into_inner().header.unwrap().revision;
        tokio::time::sleep(Duration::from_millis(1_010)).await;
        let asks = futures::stream::iter([LeaseKeepAliveRequest { id }]);
        let answers = client.lease().lease_keep_alive(asks).await.unwrap();
        let answer = answers.into_inner().message().await.unwrap().unwrap();
        if answer.ttl == 0 && answer.header.unwrap().revision == put {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn keep_alive_of_an_expired_lease_returns_the_old_revision() {
    let (ours, theirs) =
        tokio::join!(has_answer_before_revocation(BUNDLED), has_answer_before_revocation("3.6"));
    assert!(ours && theirs, "ours {ours}, upstream's {theirs}");
}
