//! Compares the effect of `--max-request-bytes` with upstream, for every service. There is a limit
//! for received messages and one for log entries.

use holdfast_api::authpb::Permission;
use holdfast_api::etcdserverpb as pb;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use prost::Message;

use crate::bundled::raw::{Call, CallResult};

/// `--max-request-bytes`.
const MOST: usize = 1_000;
/// The margin that upstream adds for gRPC itself.
const OVERHEAD: usize = 512 * 1_024;

/// All methods with single messages, and stream methods that begin with a request.
const METHODS: [&str; 45] = [
    "KV/Range",
    "KV/Put",
    "KV/DeleteRange",
    "KV/Txn",
    "KV/Compact",
    "Watch/Watch",
    "Lease/LeaseGrant",
    "Lease/LeaseRevoke",
    "Lease/LeaseKeepAlive",
    "Lease/LeaseTimeToLive",
    "Lease/LeaseLeases",
    "Cluster/MemberAdd",
    "Cluster/MemberRemove",
    "Cluster/MemberUpdate",
    "Cluster/MemberList",
    "Cluster/MemberPromote",
    "Maintenance/Alarm",
    "Maintenance/Status",
    "Maintenance/Defragment",
    "Maintenance/Hash",
    "Maintenance/HashKV",
    "Maintenance/Snapshot",
    "Maintenance/MoveLeader",
    "Maintenance/Downgrade",
    "Auth/AuthEnable",
    "Auth/AuthDisable",
    "Auth/AuthStatus",
    "Auth/Authenticate",
    "Auth/UserAdd",
    "Auth/UserGet",
    "Auth/UserList",
    "Auth/UserDelete",
    "Auth/UserChangePassword",
    "Auth/UserGrantRole",
    "Auth/UserRevokeRole",
    "Auth/RoleAdd",
    "Auth/RoleGet",
    "Auth/RoleList",
    "Auth/RoleDelete",
    "Auth/RoleGrantPermission",
    "Auth/RoleRevokePermission",
    "Lock/Lock",
    "Lock/Unlock",
    "Election/Campaign",
    "Election/Leader",
];

/// A message of `bytes` bytes, with a field number that no request has.
fn of_bytes(bytes: usize) -> pb::Compare {
    let field = |range_end| pb::Compare { range_end: vec![b'x'; range_end], ..Default::default() };
    let head = field(bytes).encoded_len() - bytes;
    let message = field(bytes - head);
    assert_eq!(message.encoded_len(), bytes);
    message
}

/// Requests that are small enough to be received but too large for the log.
fn too_large_for_the_log() -> Vec<Call> {
    let text = || "x".repeat(MOST);
    let perm = Permission { perm_type: 2, key: text().into(), range_end: Vec::new() };
    let no_password = Some(holdfast_api::authpb::UserAddOptions { no_password: true });
    let user =
        pb::AuthUserAddRequest { name: text().into(), options: no_password, ..Default::default() };
    let put = pb::PutRequest { key: text().into(), ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: text().into(), ..Default::default() };
    let grant = pb::AuthUserGrantRoleRequest { user: text().into(), role: Vec::new() };
    let revoke = pb::AuthUserRevokeRoleRequest { name: text().into(), role: Vec::new() };
    let permit = pb::AuthRoleGrantPermissionRequest { name: text().into(), perm: Some(perm) };
    let forbid = pb::AuthRoleRevokePermissionRequest { role: text().into(), ..Default::default() };
    vec![
        Call::new("KV/Put", &put),
        Call::new("KV/DeleteRange", &delete),
        Call::new("Auth/UserAdd", &user),
        Call::new("Auth/UserGet", &pb::AuthUserGetRequest { name: text().into() }),
        Call::new("Auth/UserDelete", &pb::AuthUserDeleteRequest { name: text().into() }),
        Call::new("Auth/UserGrantRole", &grant),
        Call::new("Auth/UserRevokeRole", &revoke),
        Call::new("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: text().into() }),
        Call::new("Auth/RoleGet", &pb::AuthRoleGetRequest { role: text().into() }),
        Call::new("Auth/RoleDelete", &pb::AuthRoleDeleteRequest { role: text().into() }),
        Call::new("Auth/RoleGrantPermission", &permit),
        Call::new("Auth/RoleRevokePermission", &forbid),
        Call::new(
            "Lock/Lock",
            &holdfast_api::v3lockpb::LockRequest { name: text().into(), lease: 7 },
        ),
    ]
}

/// Streams need the limit too. Without an error, a stream that received a too large message would
/// end as if it had succeeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn size_limits_of_every_service_match_upstream() {
    let mut servers = Vec::new();
    for version in [BUNDLED, "3.6"] {
        let most = MOST.to_string();
        let options = Options::new(version).with_flags(&["--max-request-bytes", &most]);
        let etcd = Etcd::start_with(options).await;
        let mut answers = Vec::new();
        for method in METHODS {
            let call = Call::new(method, &of_bytes(MOST + OVERHEAD + 1));
            answers.push((method.to_owned(), call.make(&etcd).await.result));
        }
        // Exactly at the limit.
        for method in
            ["Lease/LeaseLeases", "Cluster/MemberList", "Auth/Authenticate", "Maintenance/Status"]
        {
            let call = Call::new(method, &of_bytes(MOST + OVERHEAD));
            answers.push((format!("{method} at the limit"), call.make(&etcd).await.result));
        }
        let grant = pb::LeaseGrantRequest { ttl: 600, id: 7 };
        etcd.client().lease().lease_grant(grant).await.unwrap();
        for call in too_large_for_the_log() {
            answers.push((format!("{call:.60?}"), call.make(&etcd).await.result));
        }
        servers.push(answers);
    }
    let text = format!(
        "grpc: received message larger than max ({} vs. {})",
        MOST + OVERHEAD + 1,
        MOST + OVERHEAD
    );
    for (at, (our, their)) in servers[0].iter().zip(&servers[1]).enumerate() {
        assert_eq!(our, their);
        if at < METHODS.len() {
            assert_eq!(our.1, CallResult::Status(200, 8, text.clone()), "{}", our.0);
        }
    }
}
