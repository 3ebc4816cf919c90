//! Clusters of several members: the bundled server among its own kind and beside upstream's.

mod failed_joins;
mod founders;
mod joining;
mod logins;
mod metrics;
mod migration;
mod mixed;
mod peer_port;
mod quorum;
mod survivors;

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

/// Adds root and these users, all with the role root and the password `secret`.
async fn enable_authentication(member: &Etcd, users: &[&str]) {
    use holdfast_api::etcdserverpb as pb;
    // An attempt whose answer was lost has had its effect.
    let done = |answer: Result<(), tonic::Status>| match answer {
        Err(status) if status.code() == tonic::Code::Unavailable => Err(status),
        _ => Ok(()),
    };
    let auth = || member.client().auth();
    for name in users.iter().chain(&["root"]) {
        let (name, password) = (name.as_bytes().to_vec(), "secret".into());
        let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: "root".into() };
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        eventually(async || done(auth().user_add(add.clone()).await.map(drop))).await;
        eventually(async || done(auth().user_grant_role(grant.clone()).await.map(drop))).await;
    }
    eventually(async || done(auth().auth_enable(pb::AuthEnableRequest {}).await.map(drop))).await;
}
