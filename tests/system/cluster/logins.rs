//! Logins and names in clusters: a token holds on every member, also over a snapshot, and nothing
//! that upstream commits stops the bundled server.

use super::{exists, options, put};
use crate::bundled::services::page;
use holdfast_api::etcdserverpb::request_op::Request as Step;
use holdfast_api::etcdserverpb::{self as pb, auth_client::AuthClient, kv_client::KvClient};
use holdfast_api::txn::step;
use holdfast_api::v3lockpb::{LockRequest, lock_client::LockClient};
use holdfast_peers::signal;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, Options};
use holdfast_tests::workload::{eventually, until};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

fn channel(member: &Etcd) -> Channel {
    Endpoint::from_shared(member.endpoint()).unwrap().connect_lazy()
}

async fn log_in(member: &Etcd, name: &str) -> String {
    let login = pb::AuthenticateRequest { name: name.into(), password: "secret".into() };
    let answer =
        eventually(async || AuthClient::new(channel(member)).authenticate(login.clone()).await);
    answer.await.into_inner().token
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

/// The keys below `queue/`, unless the token is refused.
async fn queued(member: &Etcd, token: &str) -> Result<i64, Status> {
    let range =
        pb::RangeRequest { key: "queue/".into(), range_end: "queue0".into(), ..Default::default() };
    eventually(async || {
        match KvClient::new(channel(member)).range(with_token(token, range.clone())).await {
            Err(status) if status.code() != Code::Unauthenticated => Err(status),
            answer => Ok(answer.map(|it| it.into_inner().count)),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn token_of_any_member_holds_on_all() {
    let flags = options().with_flags(&["--bcrypt-cost=4"]);
    let options = Options { peer_delay_ms: 30, ..flags };
    let cluster = Cluster::of(&options, &[BUNDLED, "3.6", BUNDLED]).await;
    cluster.elect(1).await;
    super::enable_authentication(&cluster.members[0], &[]).await;
    for issuer in &cluster.members {
        let token = log_in(issuer, "root").await;
        // Ours first, which may not have applied the login yet; upstream's leader has.
        for at in [0, 2, 1] {
            assert_eq!(queued(&cluster.members[at], &token).await.unwrap(), 0);
        }
    }
    let forged = queued(&cluster.members[0], "abcdefghijklmnop.99999999").await;
    assert_eq!(forged.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_keeps_logins_and_leaves_no_lock_without_an_owner() {
    let flags = ["--bcrypt-cost=4", "--snapshot-count=20", "--snapshot-catchup-entries=5"];
    let cluster = Cluster::start(options().with_flags(&flags), 3).await;
    cluster.elect(0).await;
    let [leader, _, behind] = &cluster.members[..] else { unreachable!() };
    super::enable_authentication(leader, &["moved"]).await;
    let (root, moved) = (log_in(leader, "root").await, log_in(leader, "moved").await);
    let admin = leader.client_as("root", "secret");
    let mut waiters = Vec::new();
    // The holder, a waiter whose password will change, and one whose password stays.
    for (id, member, token) in [(1, leader, &root), (2, behind, &moved), (3, behind, &root)] {
        admin.lease().lease_grant(pb::LeaseGrantRequest { id, ttl: 3_600 }).await.unwrap();
        let request = with_token(token, LockRequest { name: "queue".into(), lease: id });
        let mut locks = LockClient::new(channel(member));
        waiters.push(tokio::spawn(async move { locks.lock(request).await }));
        eventually(async || (queued(behind, &root).await.unwrap() == id).then_some(()).ok_or(id))
            .await;
    }
    // A waiter that is stopped before it watches is still reading, and that read would time out.
    let watching = "\netcd_debugging_mvcc_watcher_total 2\n";
    eventually(async || {
        page(behind, "metrics").await.contains(watching).then_some(()).ok_or(watching)
    })
    .await;
    signal("STOP", behind.process());
    until("the leader gives it up", || leader.log().contains("no answer within")).await;
    let change = pb::AuthUserChangePasswordRequest {
        name: "moved".into(),
        password: "other".into(),
        ..Default::default()
    };
    // More than the buffers of a connection hold, so that it cannot catch up from them.
    for round in 0..100 {
        let put = pb::PutRequest {
            key: "filler".into(),
            value: vec![round; 200_000],
            ..Default::default()
        };
        eventually(async || admin.kv().put(put.clone()).await).await;
    }
    eventually(async || admin.auth().user_change_password(change.clone()).await).await;
    let saved = || leader.log().matches("saved snapshot to disk").count();
    let before = saved();
    while saved() < before + 3 {
        let put = pb::PutRequest { key: "filler".into(), ..Default::default() };
        eventually(async || admin.kv().put(put.clone()).await).await;
    }
    signal("CONT", behind.process());
    until("it gets a snapshot", || behind.log().contains("applied snapshot")).await;
    assert!(queued(behind, &root).await.is_ok() && queued(behind, &moved).await.is_err());
    admin.lease().lease_revoke(pb::LeaseRevokeRequest { id: 1 }).await.unwrap();
    let last = tokio::time::timeout(std::time::Duration::from_secs(120), waiters.remove(2));
    assert_eq!(last.await.unwrap().unwrap().unwrap().get_ref().key, b"queue/3");
    assert!(waiters.remove(1).await.unwrap().is_err());
    assert_eq!(queued(leader, &root).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn entries_that_only_go_could_read_are_applied_and_replayed() {
    let mut cluster = Cluster::of(&options(), &["3.6", BUNDLED]).await;
    let role = pb::AuthRoleAddRequest { name: b"\xf0\x9f\x97".to_vec() };
    let write = step(Step::RequestPut(pb::PutRequest { key: "deep".into(), ..Default::default() }));
    let nest = |inner, _| {
        step(Step::RequestTxn(pb::TxnRequest { success: vec![inner], ..Default::default() }))
    };
    let deep = pb::TxnRequest { success: vec![(0..120).fold(write, nest)], ..Default::default() };
    cluster.members[0].client().auth().role_add(role.clone()).await.unwrap();
    for member in &cluster.members {
        eventually(async || member.client().kv().txn(deep.clone()).await).await;
    }
    cluster.members[1].kill().await;
    cluster.members[1].boot().await;
    put(&cluster.members[1], "after", 0).await;
    assert!(exists(&cluster.members[1], "deep").await);
    let roles = cluster.members[1].client().auth().role_list(pb::AuthRoleListRequest {}).await;
    assert_eq!(roles.unwrap().into_inner().roles, [role.name]);
}
