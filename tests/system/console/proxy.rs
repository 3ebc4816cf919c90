//! The console behind nginx, which ends TLS and serves it below a path.

use super::pasted;
use crate::daemon::logged::{active, prepare};
use crate::daemon::recorded::on_vault;
use holdfast_tests::browser::Browser;
use holdfast_tests::console::{Console, client};
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd, free_ports, run};
use holdfast_tests::kubernetes::ApiServer;
use holdfast_tests::pki::Pki;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;
use serde_json::json;

const TOKEN: &str = "the-token-of-the-people";
/// What the timeline says if the deletions take long to read, or if it has kept an older list.
const SLOW: &str = "are not marked";

/// `rule` is the content of the location `/holdfast/`.
fn nginx(site: &Site, pki: &Pki, port: u16, rule: &str) -> tokio::process::Child {
    let (pair, folder) = (pki.server(), site.path(&format!("nginx-{port}")));
    let (certificate, key) = (pair.cert.display(), pair.key.display());
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = String::from_iter(kinds.map(|kind| format!("{kind}_temp_path {kind};")));
    let config = format!(
        "daemon off; master_process off; user root; pid pid; events {{}}
         http {{ access_log off; {temporary} server {{ listen 127.0.0.1:{port} ssl;
           ssl_certificate {certificate}; ssl_certificate_key {key}; location /holdfast/ {{ {rule} }} }} }}"
    );
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("nginx.conf"), config).unwrap();
    let path = format!("{}:/usr/sbin", std::env::var("PATH").unwrap());
    let mut command = tokio::process::Command::new("nginx");
    command.env("PATH", path).arg("-p").arg(folder).args(["-c", "nginx.conf", "-e", "stderr"]);
    command.kill_on_drop(true).spawn().expect("nginx is installed: run `make packages`")
}

async fn start_console(site: &Site, options: &str) -> Console {
    std::fs::write(site.path("token"), TOKEN).unwrap();
    let line =
        format!("console --refresh 1s --token-file {} {options}", site.path("token").display());
    Console::start(site.command(&site.on_vault(&Vec::from_iter(line.split(' '))))).await
}

#[tokio::test]
async fn an_external_address_needs_a_token_and_shows_only_health() {
    let (site, port) = (Site::on_disk(), free_ports().client);
    site.init().await;
    let options = format!("--external-url https://ops.example/holdfast/ --listen 127.0.0.1:{port}");
    assert!(
        on_vault(&site, &format!("console {options}")).await.err.contains("needs --token-file")
    );
    let mut console = start_console(&site, &options).await;
    assert_eq!(console.url, "https://ops.example/holdfast");
    console.url = format!("http://127.0.0.1:{port}");
    for path in ["/livez", "/holdfast/livez"] {
        assert_eq!(console.get(path).await, (200, "ok\n".to_owned()));
    }
    let log_in = async |origin: &str| {
        let request =
            console.client.post(format!("{}/login", console.url)).header("origin", origin);
        request.header("host", "ops.example").body(format!("token={TOKEN}")).send().await.unwrap()
    };
    assert_eq!(log_in("http://ops.example").await.status(), 403);
    let answer = log_in("https://ops.example").await;
    let cookie = answer.headers()["set-cookie"].to_str().unwrap();
    assert!(cookie.contains("; Path=/holdfast;") && cookie.ends_with("; Secure"), "{cookie}");
    assert_eq!(console.get("/holdfast/").await.0, 401);
    console.keep_session(&answer);
    let cluster = console.first_cluster().await;
    assert!(cluster.starts_with("/holdfast/clusters/"), "{cluster}");
    assert_eq!(console.get(&format!("{cluster}timeline")).await.0, 200);
    assert_eq!(console.get(&format!("{cluster}browse")).await.0, 404);
    let foreign = console.request("/").header("host", "other.example").send().await.unwrap();
    assert_eq!(foreign.status(), 421);
}

#[tokio::test]
#[ignore = "needs Chromium, nginx and kube-apiserver"]
async fn an_incident_is_seen_and_undone_behind_nginx() {
    let (etcd, site, pki) = (Etcd::start(BUNDLED).await, Site::on_disk(), Pki::new());
    let api = ApiServer::start(&etcd.endpoint(), &pki, free_ports().client, &[]);
    let kubectl = |line: &str| run(&mut api.kubectl(&Vec::from_iter(line.split(' '))));
    let create = |kind: &str, spec| {
        let object =
            json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "data"}, "spec": spec});
        std::fs::write(site.path("object.json"), object.to_string()).unwrap();
        kubectl(&format!("create -n shop -f {}", site.path("object.json").display()));
    };
    kubectl("create namespace shop");
    kubectl("create deployment checkout -n shop --image example/checkout:4.11");
    let (size, modes) = (json!({"storage": "1Gi"}), ["ReadWriteOnce"]);
    create(
        "PersistentVolumeClaim",
        json!({"accessModes": modes, "resources": {"requests": size}, "volumeName": "data"}),
    );
    create(
        "PersistentVolume",
        json!({"accessModes": modes, "capacity": size, "persistentVolumeReclaimPolicy": "Delete",
        "csi": {"driver": "disk.example.com", "volumeHandle": "a"}, "claimRef": {"namespace": "shop", "name": "data"}}),
    );
    prepare(&site, &etcd).await;
    assert!(on_vault(&site, "drill").await.succeeded);
    let mut agent = active(&site).await;
    kubectl("delete deploy/checkout -n shop");
    agent.stored(contents::revision(&etcd.client()).await.unwrap()).await;

    let (front, back) = (free_ports().client, free_ports().client);
    let url = format!("https://127.0.0.1:{front}/holdfast/");
    let options = format!("--external-url {url} --listen 127.0.0.1:{back} --level browse");
    let _console = start_console(&site, &options).await;
    let _nginx = nginx(&site, &pki, front, &format!("proxy_pass http://127.0.0.1:{back}/;"));
    let probe = client().tls_danger_accept_invalid_certs(true).build().unwrap();
    eventually(async || probe.get(format!("{url}livez")).send().await).await;

    let browser = Browser::start().await;
    browser.live_in("Asia/Tokyo").await;
    browser.open(&url).await;
    browser.submit("//input[@name='token']", TOKEN).await;
    browser.shows(&["1 of 1 current", "GMT+9"]).await;
    browser.follow("Passed").await;
    browser.follow("Timeline").await;
    browser.reload_while(SLOW).await;
    browser.click("//*[@class='deletions']//*[local-name()='a']").await;
    browser.shows(&["deployment shop/checkout", "The list reaches"]).await;
    let undo = browser.copy("kube undelete").await;
    run(pasted(&site, &format!("{undo} --yes --wait 1s")).env("KUBECONFIG", api.kubeconfig()));
    assert!(kubectl("get deploy/checkout -n shop -o yaml").contains("checkout:4.11"));

    kubectl("delete pvc/data -n shop --wait=false");
    agent.stored(contents::revision(&etcd.client()).await.unwrap()).await;
    // A typed time is in the reader's zone.
    let tokyo =
        jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::fixed(jiff::tz::offset(9)));
    let before = (&tokyo - jiff::Span::new().minutes(30)).strftime("%F %H:%M").to_string();
    browser.submit("//input[@name='since']", &format!("\u{e009}a\u{e000}{before}")).await;
    browser.shows(&["At risk: the disk of persistentvolume data", "shop/checkout"]).await;
    browser.inspect("incident-deletions").await;

    browser.follow("Clusters").await;
    browser.shows(&["1 disk at risk"]).await;
    browser.inspect("incident-clusters").await;
    browser.follow("vault (").await;
    browser.reload_while(SLOW).await;
    browser.shows(&["Disk at risk", "holdfast recover"]).await;
    browser.inspect("incident-timeline").await;
    browser.submit("//button[@id='zone']", "").await;
    browser.shows(&[" UTC", "Local time"]).await;
}
