//! Every view in Chromium, by keyboard and mouse.

use super::pasted;
use crate::daemon::logged::{active, delete, prepare, put, write};
use crate::daemon::recorded::{Recorded, on_vault};
use crate::fleet::console_command;
use holdfast_tests::browser::Browser;
use holdfast_tests::console::Console;
use holdfast_tests::contents;
use holdfast_tests::delay::DelayProxy;
use holdfast_tests::etcd::{BUNDLED, Etcd, free_ports, run};
use holdfast_tests::kubernetes::ApiServer;
use holdfast_tests::pki::Pki;
use holdfast_tests::s3::{Kind, S3};
use holdfast_tests::site::{Provider, Site};

#[tokio::test]
#[ignore = "needs Chromium and kube-apiserver"]
async fn a_deleted_deployment_is_found_and_brought_back() {
    let (etcd, site, pki) = (Etcd::start(BUNDLED).await, Site::on_disk(), Pki::new());
    let api = ApiServer::start(&etcd.endpoint(), &pki, free_ports().client, &[]);
    let kubectl = |line: &str| run(&mut api.kubectl(&Vec::from_iter(line.split(' '))));
    kubectl("create namespace shop");
    kubectl("create deployment checkout -n shop --image example/checkout:4.11");
    prepare(&site, &etcd).await;
    assert!(on_vault(&site, "drill").await.succeeded);
    let mut agent = active(&site).await;
    let before = contents::revision(&etcd.client()).await.unwrap();
    kubectl("set image deploy/checkout -n shop checkout=example/checkout:4.12");
    kubectl("delete deploy/checkout -n shop");
    agent.stored(contents::revision(&etcd.client()).await.unwrap()).await;

    let console = Console::start(console_command(&site, &site.on_vault(&["console"]))).await;
    let browser = Browser::start().await;
    browser.open(&console.link).await;
    browser.shows(&["1 of 1 current"]).await;
    browser.follow("Passed").await;
    browser.shows(&["Recovery times", "✓ Passed"]).await;
    browser.inspect("drills").await;

    browser.follow("Timeline").await;
    let lossless = browser.copy("holdfast recover").await;
    assert!(!lossless.contains("--snapshot"), "{lossless}");
    browser.submit("//input[@name='at']", &format!("@{before}")).await;
    browser.shows(&[&format!("at revision {before}.")]).await;
    browser.inspect("timeline").await;
    assert!(browser.copy("holdfast recover").await.contains("--snapshot"));
    browser.click("//summary[.='Other ways']").await;
    run(&mut pasted(&site, &browser.copy("vault export").await));
    let exported =
        format!("holdfast kube get deploy/checkout -n shop -o yaml --file revision-{before}.db");
    assert!(run(&mut pasted(&site, &exported)).contains("checkout:4.11"));
    browser.follow("What has changed since").await;
    browser.follow("shop").await;
    browser.shows(&["checkout", "removed"]).await;

    browser.follow("Browse").await;
    browser.submit("//input[@type='search']", "checkout").await;
    browser.follow("checkout").await;
    browser.follow("field manager: kubectl-set").await;
    browser
        .shows(&["image: example/checkout:4.11", "image: example/checkout:4.12", "Deleted"])
        .await;
    browser.inspect("browse").await;

    browser.follow("Deletions").await;
    browser.shows(&["deployment shop/checkout"]).await;
    browser.inspect("deletions").await;
    let undo = browser.copy("kube undelete").await;
    run(pasted(&site, &format!("{undo} --yes")).env("KUBECONFIG", api.kubeconfig()));
    assert!(kubectl("get deploy/checkout -n shop -o yaml").contains("checkout:4.12"));

    kubectl("scale deploy/checkout -n shop --replicas 7");
    agent.stored(contents::revision(&etcd.client()).await.unwrap()).await;
    for link in ["shop/checkout", "replicas"] {
        browser.follow(link).await;
    }
    let undo = browser.copy("kube revert").await;
    run(pasted(&site, &format!("{undo} --yes --wait 1s")).env("KUBECONFIG", api.kubeconfig()));
    assert_eq!(kubectl("get deploy/checkout -n shop -o jsonpath={.spec.replicas}"), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium and versitygw"]
async fn an_overwritten_prefix_and_a_deleted_key_are_repaired_from_a_distant_bucket() {
    let (etcd, s3) = (Etcd::start(BUNDLED).await, S3::start(Kind::Versitygw, &["backups"]).await);
    let (site, client) = (Site::on_s3(&s3, "backups/gateway"), etcd.client());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    let route = |last: &str| format!("allow {}{last}", "10.20.30.0/24,".repeat(60));
    for last in ["10.30.0.0/24", "0.0.0.0/0"] {
        let routes = [1, 2, 3].map(|number| put(&format!("/routes/{number}"), &route(last), 0));
        write(&client, routes).await;
    }
    write(&client, [put("/config/db/password", "hunter2", 0), put("/config/size", "7", 0)]).await;
    agent.stored(write(&client, [delete("/config/size")]).await).await;

    let address = format!("127.0.0.1:{}", free_ports().client);
    let proxy = DelayProxy::start(&address, s3.endpoint().replace("http://", "")).await;
    proxy.set_delay_ms(50);
    let mut command = site.command(&site.on_vault(&["console", "--show-values", "/"]));
    command.env("AWS_ENDPOINT_URL", format!("http://{address}"));
    let (console, browser) = (Console::start(command).await, Browser::start().await);
    let confirm = |line: &str| {
        run(pasted(&site, &format!("{line} --yes")).env("ETCDCTL_ENDPOINTS", etcd.endpoint()))
    };
    let value = async |key: &str| {
        contents::read(&client).await.unwrap().records[key.as_bytes()].value.clone()
    };
    browser.open(&console.link).await;
    browser.shows(&["No drill yet"]).await;
    browser.follow("gateway (").await;
    let cluster = browser.address().await.replace("timeline", "");

    // With `further`, no time limit decides what the history has.
    browser.open(&format!("{cluster}browse?prefix=/routes/&further=1")).await;
    browser.shows(&["3 keys changed", "3 keys added"]).await;
    browser.inspect("folder").await;
    let undo = browser.copy("holdfast revert /routes/ --prefix").await;
    browser.click_through("//*[@id='value']//a[.='/routes/2']").await;
    browser.shows(&["10.30.0.0/24", "0.0.0.0/0", "⋯"]).await;
    browser.inspect("long-line").await;
    assert!(browser.copy("holdfast revert").await.starts_with("holdfast revert /routes/2 "));
    assert!(confirm(&undo).contains("3 keys of 3"));
    assert_eq!(value("/routes/3").await, route("10.30.0.0/24"));

    browser.open(&format!("{cluster}browse?prefix=/config/&key=/config/size")).await;
    browser.inspect("deleted-key").await;
    confirm(&browser.copy("holdfast revert").await);
    assert_eq!(value("/config/size").await, "7");
    browser.open(&format!("{cluster}browse?prefix=/config/db/&key=/config/db/password")).await;
    browser.shows(&["named like a credential"]).await;
    assert_eq!(run(&mut pasted(&site, &browser.copy("holdfast get").await)), "hunter2");

    for (name, wrong) in [("deletions", "since=yesterdy"), ("drills", "month=x")] {
        browser.open(&format!("{cluster}{name}?{wrong}")).await;
        browser.shows(&["✕", if name == "drills" { "Audit report" } else { "Namespace" }]).await;
        browser.inspect(&format!("wrong-{name}")).await;
    }
    browser.open(&format!("{cluster}space")).await;
    browser.inspect("space").await;
    browser.click_through("//button[.='Log out']").await;
    browser.shows(&["Log in"]).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn empty_failing_and_stale_pages_say_so() {
    let (mut log, home) = (Recorded::start().await, Site::on_disk());
    log.write([put("a", "", 0)]).await;
    let lacking = log.make_gap().await;
    log.write([put("b", "", 0)]).await;
    assert!(on_vault(&log.site, "status --accept holes").await.succeeded);
    for (name, fill) in [("empty", 0x11), ("keyless", 2)] {
        let site = Site::in_store(&format!("{}/{name}", home.url()), Vec::new());
        site.write_keys(&[Provider::Local("aesgcm", vec![("first", fill)])]);
        site.init().await;
    }
    let console = Console::start(console_command(
        &home,
        &home.on_vault(&["console", "--from", log.site.url()]),
    ))
    .await;
    let browser = Browser::start().await;
    browser.open(&console.url).await;
    browser.shows(&["Log in"]).await;
    browser.inspect("login").await;
    browser.open(&console.link).await;
    browser.shows(&["✕ Not recoverable", "none of the given keys", "? No drill yet"]).await;
    assert!(on_vault(&log.site, "drill").await.succeeded);
    browser.shows(&["✓ Protected", "2 of 3 clusters need attention"]).await;
    browser.inspect("clusters").await;

    browser.follow("vault (").await;
    browser.click("(//*[@class='snapshot'])[last()]").await;
    browser.submit("//input[@name='at' and @value > 0]", "").await;
    browser.shows(&["Gap in the log after revision 3", "at revision"]).await;
    browser.shows(&["holdfast restore"]).await;
    browser.inspect("gap").await;
    browser.follow("Timeline").await;
    browser.submit("//input[@name='at']", &format!("@{lacking}")).await;
    browser.shows(&["No state was chosen"]).await;
    browser.follow("Clusters").await;
    browser.follow("empty (").await;
    for view in ["Timeline", "Deletions", "Drills", "Browse"] {
        browser.follow(view).await;
        browser
            .shows(&[if view == "Drills" { "Nothing shows that" } else { "no snapshot yet" }])
            .await;
        browser.inspect(&format!("empty-{view}")).await;
    }
    browser.follow("Clusters").await;
    drop(console);
    browser.shows(&["Out of date", "The console does not answer"]).await;
    browser.inspect("stale").await;
}
