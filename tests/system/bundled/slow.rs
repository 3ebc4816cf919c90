//! Compares the log lines about slow requests with upstream. With a limit of one nanosecond, every
//! request is slow.

use holdfast_api::etcdserverpb as pb;
use holdfast_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request as Step;
use holdfast_api::txn::step;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use serde_json::Value;

use crate::bundled::services::until;

/// A value and a password that must not appear in the log.
const SECRET: &str = "Secret-5";

fn put(key: &[u8]) -> pb::PutRequest {
    pb::PutRequest { key: key.to_vec(), value: SECRET.into(), ..Default::default() }
}

fn range(key: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_vec(), ..Default::default() }
}

fn compare(result: CompareResult, target: CompareTarget, union: TargetUnion) -> pb::Compare {
    pb::Compare {
        result: result as i32,
        target: target as i32,
        key: b"c".to_vec(),
        target_union: Some(union),
        ..Default::default()
    }
}

fn txns() -> Vec<pb::TxnRequest> {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    let compares = vec![
        compare(Equal, CompareTarget::Version, TargetUnion::Version(3)),
        compare(Greater, CompareTarget::Create, TargetUnion::CreateRevision(2)),
        compare(Less, CompareTarget::Mod, TargetUnion::ModRevision(0)),
        compare(NotEqual, CompareTarget::Value, TargetUnion::Value(SECRET.into())),
        compare(NotEqual, CompareTarget::Value, TargetUnion::Value(Vec::new())),
        pb::Compare {
            range_end: b"d".to_vec(),
            ..compare(Equal, CompareTarget::Lease, TargetUnion::Lease(7))
        },
    ];
    let delete = pb::DeleteRangeRequest { key: b"q".to_vec(), prev_kv: true, ..Default::default() };
    let puts = |key: &[u8]| step(Step::RequestPut(put(key)));
    let reads = |key: &[u8]| step(Step::RequestRange(range(key)));
    let nested = pb::TxnRequest {
        compare: compares.clone(),
        success: vec![puts(b"n")],
        failure: vec![reads(b"n"), puts(b"o")],
    };
    let writes = pb::TxnRequest {
        compare: compares.clone(),
        success: vec![puts(b"p")],
        failure: vec![step(Step::RequestDeleteRange(delete)), reads(b"w"), puts(b"p")],
    };
    let of_all = vec![step(Step::RequestTxn(nested)), puts(b"r")];
    let only_reads = vec![reads(b"p"), reads(b"none")];
    vec![
        writes,
        pb::TxnRequest { success: of_all, ..Default::default() },
        pb::TxnRequest { compare: compares, success: Vec::new(), failure: only_reads },
        pb::TxnRequest::default(),
    ]
}

/// Sends requests of all kinds for keys.
async fn use_keys(etcd: &Etcd) {
    let (mut kv, mut lease) = (etcd.client().kv(), etcd.client().lease());
    lease.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    let odd = pb::PutRequest { lease: 7, prev_kv: true, ..put(b"a\"\x01\xff\xc3\xa9\n\r\t\\'z ") };
    kv.put(odd).await.unwrap();
    kv.put(pb::PutRequest { value: Vec::new(), ..put(b"e") }).await.unwrap();
    let (ignore_value, value) = (true, Vec::new());
    kv.put(pb::PutRequest { ignore_value, value, ..put(b"e") }).await.unwrap();
    kv.put(pb::PutRequest { lease: 99, ..put(b"x") }).await.unwrap_err();
    // An invalid request is not executed, so it is not logged as slow.
    kv.put(put(b"")).await.unwrap_err();
    let all = pb::RangeRequest {
        range_end: b"f".to_vec(),
        limit: 10,
        sort_order: pb::range_request::SortOrder::Descend as i32,
        sort_target: pb::range_request::SortTarget::Mod as i32,
        serializable: true,
        keys_only: true,
        min_mod_revision: 1,
        max_create_revision: 1_000,
        ..range(b"a")
    };
    kv.range(all).await.unwrap();
    kv.range(range(b"e")).await.unwrap();
    kv.range(pb::RangeRequest { revision: 1_000, ..range(b"e") }).await.unwrap_err();
    for txn in txns() {
        kv.txn(txn).await.unwrap();
    }
    let fails = pb::PutRequest { lease: 99, ..put(b"x") };
    let success = vec![step(Step::RequestPut(fails))];
    kv.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap_err();
    let delete = pb::DeleteRangeRequest { key: b"e".to_vec(), prev_kv: true, ..Default::default() };
    kv.delete_range(delete).await.unwrap();
    for (revision, physical) in [(3, true), (3, false), (4, false)] {
        let _ = kv.compact(pb::CompactionRequest { revision, physical }).await;
    }
    for id in [7, 8] {
        let _ = lease.lease_revoke(pb::LeaseRevokeRequest { id }).await;
    }
    let _ = lease.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 9 }).await;
    lease.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 9 }).await.unwrap_err();
}

/// Sends requests for alarms, users and roles.
async fn use_accounts(etcd: &Etcd) {
    let client = etcd.client();
    let (mut auth, mut maintenance) = (client.auth(), client.maintenance());
    for action in [0, 1, 2] {
        let alarm = pb::AlarmRequest { action, member_id: 5, alarm: i32::from(action > 0) };
        maintenance.alarm(alarm).await.unwrap();
    }
    let (name, password) = ("root".to_owned(), SECRET.to_owned());
    let add = pb::AuthUserAddRequest {
        name: name.into(),
        password: password.into(),
        ..Default::default()
    };
    auth.user_add(add).await.unwrap();
    let (name, password) = ("root".to_owned(), SECRET.to_owned());
    let change = pb::AuthUserChangePasswordRequest {
        name: name.into(),
        password: password.into(),
        ..Default::default()
    };
    auth.user_change_password(change).await.unwrap();
    auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await.unwrap();
    auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await.unwrap_err();
    let perm = holdfast_api::authpb::Permission {
        perm_type: 2,
        key: b"a".to_vec(),
        range_end: b"b".to_vec(),
    };
    let grant = pb::AuthRoleGrantPermissionRequest { name: "root".into(), perm: Some(perm) };
    auth.role_grant_permission(grant).await.unwrap();
    auth.role_get(pb::AuthRoleGetRequest { role: "root".into() }).await.unwrap();
    auth.role_list(pb::AuthRoleListRequest {}).await.unwrap();
    let (user, role) = ("root".to_owned(), "root".to_owned());
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
        .await
        .unwrap();
    auth.user_get(pb::AuthUserGetRequest { name: "root".into() }).await.unwrap();
    auth.user_list(pb::AuthUserListRequest {}).await.unwrap();
    auth.auth_status(pb::AuthStatusRequest {}).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    // A login, and a write by a user.
    etcd.client_as("root", SECRET).kv().put(put(b"by root")).await.unwrap();
    client.kv().put(put(b"by nobody")).await.unwrap_err();
    client.kv().range(range(b"by nobody")).await.unwrap_err();
}

/// The log lines about slow requests.
pub fn lines(log: &str) -> Vec<Value> {
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let lines = lines.filter(|line| line["msg"] == "apply request took too long");
    // Requests of the member itself come at any time.
    lines.filter(|line| !line["request"].as_str().unwrap().contains("> cluster_")).collect()
}

fn comparable_fields(line: &Value) -> Value {
    let mut line = line.clone();
    let fields = line.as_object_mut().unwrap();
    for own in ["ts", "caller", "took"] {
        let value = fields.remove(own).unwrap();
        // Durations have Go's format.
        assert!(own != "took" || value.as_str().unwrap().ends_with('s'), "{value}");
    }
    // The error must have the text that clients see.
    if let Some(error) = fields.get_mut("error") {
        *error = Value::Bool(true);
    }
    let request = fields["request"].as_str().unwrap().to_owned();
    // Request ids differ, and upstream logs the token of a login.
    let (from, to) = (request.find("ID:"), request.find('>').unwrap_or(0));
    let ends = |from: usize| request[from + 3..to].find(' ').map_or(to, |at| from + 3 + at);
    let mut shown = match from.filter(|_| request.starts_with("header:<")) {
        Some(from) => format!("{}{}", &request[..from], &request[ends(from)..]),
        None => request.clone(),
    };
    if let Some(token) = shown.find(" simple_token:") {
        shown.replace_range(token..shown.rfind('>').unwrap(), "");
    }
    fields["request"] = Value::String(shown);
    // The size differs, because ids of clusters and members take nine or ten bytes.
    let has_ids = request.contains("lease_") || request.contains("auth");
    if has_ids && let Some(response) = fields.get_mut("response") {
        let is_sized = response.as_str().unwrap().starts_with("size:");
        *response = Value::Bool(is_sized);
    }
    line
}

async fn slow_total(etcd: &Etcd) -> usize {
    let page = crate::bundled::services::page(etcd, "metrics").await;
    let line = page.lines().find_map(|line| line.strip_prefix("etcd_server_slow_apply_total "));
    line.unwrap().trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn slow_requests_are_logged_like_upstream() {
    let mut servers = Vec::new();
    for (version, flag) in [
        (BUNDLED, "--warning-apply-duration=1ns"),
        (BUNDLED, "--experimental-warning-apply-duration=1ns"),
        ("3.6", "--warning-apply-duration=1ns"),
    ] {
        let etcd = Etcd::start_with(Options::new(version).with_flags(&[flag])).await;
        let before = lines(&etcd.log()).len();
        use_keys(&etcd).await;
        use_accounts(&etcd).await;
        // The last request.
        let is_last = "read-only range ";
        until("all requests are logged", async || {
            lines(&etcd.log()).last().is_some_and(|line| {
                line["prefix"] == is_last && line["request"] == "key:\"by nobody\" "
            })
        })
        .await;
        let log = etcd.log();
        assert!(!log.contains(SECRET), "{version} logs a value or a password");
        if version == BUNDLED {
            assert!(!log.contains("token:"), "{version} logs a token");
            let all = log.matches("\"apply request took too long\"").count();
            assert_eq!(slow_total(&etcd).await, all);
        }
        servers.push(lines(&log)[before..].iter().map(comparable_fields).collect::<Vec<_>>());
    }
    let theirs = servers.pop().unwrap();
    for ours in servers {
        for (our, their) in ours.iter().zip(&theirs) {
            assert_eq!(our, their);
        }
        assert_eq!(ours.len(), theirs.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_requests_are_not_logged_as_slow() {
    let flags = ["--warning-apply-duration=1h"];
    let etcd = Etcd::start_with(Options::new(BUNDLED).with_flags(&flags)).await;
    use_keys(&etcd).await;
    assert!(lines(&etcd.log()).is_empty());
    assert_eq!(slow_total(&etcd).await, 0);
}
