//! The API client with every version of upstream's etcd: calls, failover, login, TLS, and error
//! messages.

use holdfast_api::client::{Client, ClientConfig, ClientError, Mark, Pem, Tls};
use holdfast_api::etcdserverpb::{
    AlarmRequest, AuthRoleAddRequest, AuthRoleDeleteRequest, HashKvRequest, MoveLeaderRequest,
    PutRequest, RangeRequest, SnapshotRequest, WatchCreateRequest, WatchRequest, watch_request,
};
use holdfast_peers::{VERSIONS, any_etcd, each_etcd};
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, Options, free_ports};
use holdfast_tests::pki::{Pair, Pki};
use holdfast_tests::seed;
use std::sync::Arc;
use std::time::{Duration, Instant};

async fn put(client: &Client, key: &str, value: &str) -> Result<(), ClientError> {
    let (key, value) = (key.into(), value.into());
    let request = PutRequest { key, value, ..PutRequest::default() };
    client.check("Put", client.kv().put(request).await).map(|_| ())
}

async fn get(client: &Client, key: &str) -> Result<Vec<u8>, ClientError> {
    let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
    let answer = client.check("Range", client.kv().range(request).await)?;
    Ok(answer.kvs.first().map(|record| record.value.to_vec()).unwrap_or_default())
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn client_works_with_every_etcd_version() {
    for version in VERSIONS {
        let etcd = Etcd::start(version).await;
        let client = Client::connect(etcd.client_config()).await.unwrap();
        put(&client, "key", "value").await.unwrap();
        assert_eq!(get(&client, "key").await.unwrap(), b"value");
        let status = client.members()[0].status().await.unwrap();
        assert!(status.version.starts_with(version), "{status:?}");
        assert!(status.db_size > 0 && status.leader != 0, "{status:?}");
        assert_eq!(status.db_size_quota > 0, version != "3.5", "{status:?}");
        assert_eq!(etcd.ctl(&["get", "key", "--print-value-only"]).trim(), "value");
        let alarms = client.maintenance().alarm(AlarmRequest::default()).await;
        assert!(client.check("Alarm", alarms).unwrap().alarms.is_empty());
    }
}

#[tokio::test]
async fn watch_delivers_past_and_new_events() {
    let etcd = Etcd::start(any_etcd()).await;
    let client = etcd.client();
    put(&client, "w", "1").await.unwrap();
    let create = WatchCreateRequest {
        key: vec![0],
        range_end: vec![0],
        start_revision: 2,
        ..WatchCreateRequest::default()
    };
    let request =
        WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) };
    let (asks, asked) = tokio::sync::mpsc::channel(1);
    asks.send(request).await.unwrap();
    let requests = futures::stream::unfold(asked, |mut asked| async {
        asked.recv().await.map(|request| (request, asked))
    });
    let mut stream = client.check("Watch", client.watch().watch(requests).await).unwrap();
    let mut seen = Vec::new();
    put(&client, "w", "2").await.unwrap();
    while seen.len() < 2 {
        let answer = stream.message().await.unwrap().expect("the watch is open");
        assert!(!answer.canceled, "{answer:?}");
        seen.extend(answer.events.into_iter().map(|event| event.kv.unwrap().value));
    }
    assert_eq!(seen, [b"1".as_slice(), b"2"]);
}

#[tokio::test]
async fn client_skips_an_endpoint_that_is_down() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    let client = cluster.client();
    // Stops a follower, so that no election is needed.
    let (first, second) =
        (client.members()[0].status().await.unwrap(), client.members()[1].status().await.unwrap());
    let ids = [first.header.unwrap().member_id, second.header.unwrap().member_id];
    if first.leader == ids[0] {
        let request = MoveLeaderRequest { target_id: ids[1] };
        client.members()[0].maintenance().move_leader(request).await.unwrap();
    }
    put(&client, "before", "1").await.unwrap();
    cluster.members[0].kill().await;
    assert_eq!(get(&client, "before").await.unwrap(), b"1");
    put(&client, "after", "2").await.unwrap();
    let gone = cluster.members[0].endpoint();
    let error = client.member(&gone).unwrap().status().await.unwrap_err();
    assert!(error.is_temporary(), "{error}");
    assert!(error.to_string().contains(&gone), "{error}");
    assert!(error.to_string().contains("check that the member runs"), "{error}");
}

#[tokio::test]
async fn lost_token_is_renewed_automatically() {
    let pki = Arc::new(Pki::new());
    for version in each_etcd(&VERSIONS) {
        check_token_renewal(Options::new(version)).await;
        // With TLS, Go's server sends the error after the headers instead of in them.
        check_token_renewal(Options::new(version).with_tls(&pki)).await;
    }
}

async fn check_token_renewal(options: Options) {
    let mut etcd = Etcd::start_with(options).await;
    seed::authentication(&etcd.client()).await.unwrap();
    let root = etcd.client_as(seed::ROOT.0, seed::ROOT.1);
    put(&root, "key", "1").await.unwrap();
    // Tokens exist only in the member's memory, so a restart invalidates them.
    etcd.stop().await;
    etcd.boot().await;
    put(&root, "key", "2").await.unwrap();
    assert_eq!(get(&root, "key").await.unwrap(), b"2");
    // The maintenance service returns another error text.
    let member = &root.members()[0];
    etcd.stop().await;
    etcd.boot().await;
    let hash = member.maintenance().hash_kv(HashKvRequest::default()).await;
    member.check("HashKV", hash).unwrap();
    etcd.stop().await;
    etcd.boot().await;
    let snapshot = member.maintenance().snapshot(SnapshotRequest {}).await;
    let mut snapshot = member.check("Snapshot", snapshot).unwrap();
    assert!(!snapshot.message().await.unwrap().unwrap().blob.is_empty());
    // The same with many calls at once.
    etcd.stop().await;
    etcd.boot().await;
    let many = (0..20).map(|n| {
        let root = root.clone();
        async move { put(&root, &format!("many/{n}"), "v").await }
    });
    futures::future::try_join_all(many).await.unwrap();
}

#[tokio::test]
async fn missing_rights_and_wrong_passwords_give_clear_errors() {
    let etcd = Etcd::start(any_etcd()).await;
    // With authentication off, credentials are ignored.
    put(&etcd.client_as("nobody", "nothing"), "open", "1").await.unwrap();
    seed::authentication(&etcd.client()).await.unwrap();

    let wrong = etcd.client_config().with_credentials(seed::ROOT.0, "wrong-password");
    let error = Client::connect(wrong).await.unwrap_err();
    assert!(matches!(error, ClientError::Login { .. }), "{error}");
    let shown = format!("{error} {error:?}");
    assert!(shown.contains("root") && !shown.contains("wrong-password"), "{shown}");

    let error = put(&etcd.client(), "key", "1").await.unwrap_err();
    assert!(error.to_string().contains("give a user and password"), "{error}");

    let reader = etcd.client_as(seed::READER.0, seed::READER.1);
    get(&reader, "/registry/x").await.unwrap();
    let error = put(&reader, "/registry/x", "1").await.unwrap_err();
    assert!(error.to_string().contains("permission denied"), "{error}");
}

/// The error of a client that cannot connect.
async fn failure(config: ClientConfig) -> ClientError {
    let config = ClientConfig { request_timeout: Duration::from_secs(5), ..config };
    Client::connect(config).await.unwrap_err()
}

async fn refused(config: ClientConfig) -> String {
    failure(config).await.to_string()
}

#[tokio::test]
async fn tls_errors_name_the_cause_and_the_setting() {
    for version in each_etcd(&["3.6", BUNDLED]) {
        let (pki, stranger) = (Arc::new(Pki::new()), Pki::new());
        let etcd = Etcd::start_with(Options::new(version).with_tls(&pki)).await;
        let client = Client::connect(etcd.client_config()).await.unwrap();
        put(&client, "key", "value").await.unwrap();
        assert_eq!(etcd.ctl(&["get", "key", "--print-value-only"]).trim(), "value");

        let own = |pair: Pair| Tls::from_files(pki.ca(), pair.cert, pair.key);
        let another_name = "cp9.example".to_owned();
        let named = Tls { server_name: Some(another_name), ..own(pki.client("root")) };
        let certificate = "etcd.certFile";
        let cases = [
            (Tls::new(Pem::File(pki.ca())), "none is given", certificate),
            (own(stranger.client("root")), "does not know the CA", certificate),
            (own(pki.expired_client("late")), "has expired", certificate),
            (Tls::new(Pem::File(stranger.ca())), "not in etcd.caFile", "/pki/etcd/ca.crt"),
            (
                named,
                "127.0.0.1, localhost, 10.0.0.1, 10.0.0.2, 10.0.0.3, not for cp9.example",
                "etcd.serverName",
            ),
        ];
        for (tls, cause, help) in cases {
            let error = failure(etcd.client_config().with_tls(tls)).await;
            let message = error.to_string();
            assert!(error.needs_other_settings(), "{version}: {message}");
            let is_stranger = cause == "does not know the CA";
            assert_eq!(error.has(Mark::UnknownAuthority), is_stranger, "{version}: {message}");
            assert!(message.contains(cause) && message.contains(help), "{version}: {message}");
            assert!(
                message.contains(&etcd.endpoint()) && !message.contains("transport"),
                "{message}"
            );
        }
        let plain = etcd.endpoint().replace("https", "http");
        let message = refused(ClientConfig::new([plain])).await;
        assert!(message.contains("speaks TLS") && message.contains("write https://"), "{message}");
        pki.expire_server();
        let message = refused(etcd.client_config().with_tls(own(pki.client("root")))).await;
        assert!(message.contains("the server's certificate expired"), "{version}: {message}");

        let without = Etcd::start(version).await;
        let secure = ClientConfig::new([without.endpoint().replace("http", "https")]);
        let message = refused(secure.with_tls(own(pki.client("root")))).await;
        assert!(
            message.contains("speak TLS") && message.contains("write http://"),
            "{version}: {message}"
        );
    }
    let none = refused(ClientConfig::new(["https://127.0.0.1:1"])).await;
    assert!(none.contains("https needs certificates"), "{none}");
    let missing = Tls::new(Pem::File("/nowhere/ca.crt".into()));
    let missing = refused(ClientConfig::new(["127.0.0.1:1"]).with_tls(missing)).await;
    assert!(missing.contains("/nowhere/ca.crt"), "{missing}");
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn metrics_port_is_named_as_the_wrong_one() {
    let metrics = free_ports().client;
    let flag = format!("--listen-metrics-urls=http://127.0.0.1:{metrics}");
    let _etcd = Etcd::start_with(Options::new("3.6").with_flags(&[&flag])).await;
    let message = refused(ClientConfig::new([format!("127.0.0.1:{metrics}")])).await;
    assert!(message.contains("not a client URL of etcd") && message.contains("2379"), "{message}");
}

/// A login writes an entry to the cluster's log, which needs a quorum. A client certificate needs
/// no login.
#[tokio::test]
async fn login_without_quorum_needs_a_certificate() {
    let pki = Arc::new(Pki::new());
    let mut cluster = Cluster::start(Options::new(any_etcd()).with_tls(&pki), 3).await;
    seed::authentication(&cluster.client()).await.unwrap();
    cluster.members[1].kill().await;
    cluster.members[2].kill().await;
    let (left, nobody) = (&cluster.members[0], pki.client("nobody"));
    let by_password = left
        .client_config()
        .with_tls(Tls::from_files(pki.ca(), nobody.cert, nobody.key))
        .with_credentials(seed::ROOT.0, seed::ROOT.1);
    let by_password = Client::lazy(by_password).unwrap();
    let message = by_password.members()[0].status().await.unwrap_err().to_string();
    for part in ["needs the cluster's quorum", "common name root", "etcd.certFile"] {
        assert!(message.contains(part), "{part}: {message}");
    }
    // The certificate and key of `root`.
    let by_certificate = left.client();
    let snapshot = by_certificate.maintenance().snapshot(SnapshotRequest {}).await;
    let mut snapshot = by_certificate.check("Snapshot", snapshot).unwrap();
    assert!(!snapshot.message().await.unwrap().unwrap().blob.is_empty());
}

/// When users or roles change during a request, etcd returns "revision of auth store is old". A
/// client with a certificate has no token to renew, so it must send the request again.
#[tokio::test]
async fn requests_succeed_while_roles_change() {
    for version in each_etcd(&["3.6", BUNDLED]) {
        let pki = Arc::new(Pki::new());
        let etcd = Etcd::start_with(Options::new(version).with_tls(&pki)).await;
        seed::authentication(&etcd.client()).await.unwrap();
        let pair = pki.client(seed::ROOT.0);
        let tls = Tls::from_files(pki.ca(), pair.cert, pair.key);
        let root = Client::connect(etcd.client_config().with_tls(tls)).await.unwrap();
        let changes = async {
            for _ in 0..150 {
                let name = "passing".to_owned();
                let add = AuthRoleAddRequest { name: name.clone().into() };
                root.check("RoleAdd", root.auth().role_add(add).await)?;
                let delete = AuthRoleDeleteRequest { role: name.into() };
                root.check("RoleDelete", root.auth().role_delete(delete).await)?;
            }
            Ok::<_, ClientError>(())
        };
        let puts = (0..8).map(|writer| {
            let root = &root;
            async move {
                for n in 0..50 {
                    put(root, &format!("{writer}/{n}"), "value").await?;
                }
                Ok::<_, ClientError>(())
            }
        });
        let (changed, written) = futures::join!(changes, futures::future::join_all(puts));
        changed.unwrap();
        written.into_iter().for_each(|outcome| outcome.unwrap());
    }
}

#[tokio::test]
async fn silent_member_costs_only_the_request_timeout() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let mut config = ClientConfig::new([endpoint.clone()]);
    config.request_timeout = Duration::from_millis(500);
    let begun = Instant::now();
    let error = Client::connect(config).await.unwrap_err();
    assert!(error.is_temporary(), "{error}");
    assert!(error.to_string().contains(&endpoint), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
}
