//! Clusters of several members: the bundled server among its own kind and beside upstream's.

mod joining;
mod migration;
mod mixed;
mod peer_port;
mod quorum;

use holdfast_api::etcdserverpb::{PutRequest, RangeRequest};
use holdfast_peers::signal;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use holdfast_tests::workload::eventually;

fn options() -> Options {
    Options::new(BUNDLED).with_flags(&["--log-level=info"])
}

async fn put(member: &Etcd, key: &str, lease: i64) {
    let request =
        PutRequest { key: key.into(), value: "value".into(), lease, ..Default::default() };
    eventually(async || member.client().kv().put(request.clone()).await).await;
}

async fn exists(member: &Etcd, key: &str) -> bool {
    let request = RangeRequest { key: key.into(), ..Default::default() };
    eventually(async || member.client().kv().range(request.clone()).await).await.get_ref().count > 0
}
