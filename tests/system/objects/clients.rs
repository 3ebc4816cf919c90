//! What other programs expect: clients of `kube serve`, and kubeconfigs that were made for kubectl.

use super::reading::Served;
use super::*;
use crate::daemon::recorded::Recorded;
use holdfast_kube::client::{Client, Kubeconfig, Method};
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const NAMESPACE: &str = r#"{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"lab"}}"#;

fn client(kubeconfig: &Path) -> Result<Client, String> {
    let config = Kubeconfig::load(&[kubeconfig.to_owned()], None);
    config.and_then(Client::new).map_err(|error| error.to_string())
}

/// Writes a kubeconfig with one context.
fn write_kubeconfig(site: &Site, cluster: &Value, user: &Value) -> std::path::PathBuf {
    let config = json!({"apiVersion": "v1", "kind": "Config", "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "c", "user": user}]});
    std::fs::write(site.path("kubeconfig"), config.to_string()).unwrap();
    site.path("kubeconfig")
}

async fn serve() -> (Recorded, Served) {
    let mut log = Recorded::start().await;
    log.write([put("/registry/namespaces/lab", NAMESPACE, 0)]).await;
    let served = Served::of(&log.site, "kube serve");
    (log, served)
}

/// The requests are those of the Python client 37 and of k9s 0.50.
#[tokio::test]
async fn serve_answers_what_generated_clients_ask() {
    let (_log, served) = serve().await;
    let client = client(&served.kubeconfig).unwrap();
    let get = async |path: &str| client.get(path).await.unwrap().unwrap_or_default();
    let version = get("/version/").await;
    for field in words("buildDate compiler gitCommit gitTreeState goVersion major minor platform") {
        assert!(version[field].is_string(), "{field}");
    }
    assert!(get("/api/").await["serverAddressByClientCIDRs"].is_array());
    // The answer is complete only when the watch has ended.
    let event = get("/api/v1/namespaces?watch=True&timeoutSeconds=1").await;
    assert_eq!([&event["type"], &event["object"]["metadata"]["name"]], ["ADDED", "lab"]);
    assert_eq!(get("/api/v1/namespaces?watch=False").await["kind"], "NamespaceList");
    assert_eq!(get("/api/v1/namespaces/lab/status").await["kind"], "Namespace");

    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    for (spec, is_allowed) in [
        (json!({"resourceAttributes": {"verb": "watch", "resource": "nodes"}}), true),
        (json!({"resourceAttributes": {"verb": "*", "resource": "*"}}), false),
        (json!({"resourceAttributes": {"verb": "get", "subresource": "log"}}), false),
        (json!({"nonResourceAttributes": {"verb": "post", "path": "/version"}}), false),
    ] {
        let review = client.call(Method::POST, path, Some(&json!({"spec": spec}))).await.unwrap();
        assert_eq!(review["status"]["allowed"], is_allowed, "{spec}");
        assert_eq!(review["kind"], "SelfSubjectAccessReview");
    }
    assert_eq!(client.call(Method::POST, path, Some(&json!([]))).await.unwrap_err().code, 400);
}

/// Speaks SOCKS5 with a password, or CONNECT. Returns all that the client has said to the proxy.
async fn greet(near: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut heard = vec![near.read_u8().await?];
    if heard != [5] {
        while !heard.ends_with(b"\r\n\r\n") {
            heard.push(near.read_u8().await?);
        }
        near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        return Ok(heard);
    }
    // Before each text with a length: the bytes to skip. After it: the answer.
    for (skipped, answer) in [(0, &[5, 2][..]), (1, &[]), (0, &[1, 0]), (4, &[])] {
        near.read_exact(&mut vec![0; skipped]).await?;
        let mut text = vec![0; near.read_u8().await?.into()];
        near.read_exact(&mut text).await?;
        heard.extend(text.into_iter().chain(*b":"));
        near.write_all(answer).await?;
    }
    heard.extend(near.read_u16().await?.to_string().bytes());
    near.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
    Ok(heard)
}

/// A proxy that leads only to `server`. Gives its port, and what it has heard up to the first
/// record of TLS.
async fn start_proxy(server: String) -> (u16, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, heard) = (listener.local_addr().unwrap().port(), Arc::new(Mutex::new(Vec::new())));
    let last = heard.clone();
    tokio::spawn(async move {
        loop {
            let mut near = listener.accept().await.unwrap().0;
            let (greeting, mut head) = (greet(&mut near).await.unwrap(), [0; 5]);
            near.read_exact(&mut head).await.unwrap();
            let mut hello = vec![0; u16::from_be_bytes([head[3], head[4]]).into()];
            near.read_exact(&mut hello).await.unwrap();
            *last.lock().unwrap() = [&greeting[..], &hello].concat();
            let mut far = TcpStream::connect(&server).await.unwrap();
            far.write_all(&[&head[..], &hello].concat()).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    (port, heard)
}

#[tokio::test]
async fn a_proxy_is_asked_for_the_server_and_tls_for_its_name() {
    let (log, served) = serve().await;
    let text = std::fs::read_to_string(&served.kubeconfig).unwrap();
    let field = |name: &str| text.split(name).nth(1).unwrap().lines().next().unwrap();
    let field = |name: &str| field(name).trim_matches('"');
    let (port, heard) = start_proxy(field("server: ").replace("https://", "")).await;
    let call = async |proxy: &str, name: &str| {
        let cluster = json!({"server": "https://api.invalid:7443", "tls-server-name": name,
            "certificate-authority-data": field("authority-data: "),
            "proxy-url": format!("{proxy}127.0.0.1:{port}")});
        let file = write_kubeconfig(&log.site, &cluster, &json!({"token": field("token: ")}));
        client(&file)?.get("/api/v1/namespaces/lab").await.map_err(|error| error.message)
    };
    let heard = || String::from_utf8_lossy(&heard.lock().unwrap()).into_owned();
    for (proxy, expected) in [
        ("socks5://me:p%40ss@", &["me:p@ss:api.invalid:7443"][..]),
        ("http://me:pass@", &["CONNECT api.invalid:7443 ", "Authorization: Basic bWU6cGFzcw=="]),
    ] {
        assert!(call(proxy, "127.0.0.1").await.unwrap().is_some());
        assert_has(&heard(), expected);
        assert_has(&call(proxy, "other.invalid").await.unwrap_err(), &["not valid for name"]);
        assert_has(&heard(), &["other.invalid"]);
    }
    let refused = call("socks4://me:hidden@", "127.0.0.1").await.unwrap_err();
    assert!(refused.contains("proxy-url is not") && !refused.contains("hidden"), "{refused}");
}

#[test]
fn credentials_of_the_wrong_form_are_refused_and_not_ignored() {
    let site = Site::on_disk();
    let cluster = json!({"server": "https://127.0.0.1:1", "insecure-skip-tls-verify": "Yes"});
    for (user, reason) in [
        (json!({"as": ["a"]}), "as must be text"),
        (json!({"as": "a", "as-groups": "viewers"}), "as-groups must be a list"),
        (json!({"as": "a", "as-user-extra": ["scope"]}), "as-user-extra must be a mapping"),
        (json!({"as": "a", "as-user-extra": {"scope": "view"}}), "as-user-extra must be a list"),
        (json!({"client-certificate": format!("{DATA}/version1.pem")}), "needs a client-key"),
    ] {
        assert_has(&client(&write_kubeconfig(&site, &cluster, &user)).err().unwrap(), &[reason]);
    }
}

#[tokio::test]
#[ignore = "needs kube-apiserver"]
async fn an_api_server_takes_us_for_the_same_user_as_kubectl() {
    let (site, pki, etcd) = (Site::on_disk(), Pki::new(), Etcd::start(BUNDLED).await);
    let (pem, port) = (format!("{DATA}/version1.pem"), free_ports().client);
    let api = ApiServer::start(&etcd.endpoint(), &pki, port, &["--client-ca-file", &pem]);
    let extension =
        json!({"name": "client.authentication.k8s.io/exec", "extension": {"for": "guest"}});
    let cluster = json!({"server": format!("https://127.0.0.1:{port}"), "certificate-authority": pki.ca(),
        "tls-server-name": "10.0.0.2", "extensions": [extension]});
    let version = "client.authentication.k8s.io/v1";
    let answer = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "guest-token"}});
    let script =
        format!("echo $KUBERNETES_EXEC_INFO | grep 10.0.0.2 | grep -q guest && echo '{answer}'");
    let exec = json!({"apiVersion": version, "command": "sh", "args": ["-c", script],
        "provideClusterInfo": true, "interactiveMode": "Never"});
    let impersonating = json!({"token": "admin-token", "tokenFile": "missing", "as": "jane",
        "as-uid": "7", "as-groups": ["a", "b"], "as-user-extra": {"example.com/scope": ["x", "y"]}});
    for (user, name) in [
        (json!({"client-certificate": pem, "client-key": pem}), "operator"),
        (json!({"exec": exec}), "guest"),
        (impersonating, "jane"),
    ] {
        let file = write_kubeconfig(&site, &cluster, &user);
        let theirs = run(api.kubectl(&words("auth whoami -o json")).env("KUBECONFIG", &file));
        let theirs = serde_json::from_str::<Value>(&theirs).unwrap();
        let (path, empty) = ("/apis/authentication.k8s.io/v1/selfsubjectreviews", json!({}));
        let ours = client(&file).unwrap().call(Method::POST, path, Some(&empty)).await.unwrap();
        assert_eq!(ours["status"], theirs["status"]);
        assert_eq!(ours["status"]["userInfo"]["username"], name);
    }
}
