//! What an operator types and sees in an emergency: short commands, output that fits on a terminal
//! of 80 by 24 and ends with the next step, and a document for every failure.

use crate::tutorial::on_terminal;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::object;
use holdfast_tests::site::{Login, Provider, Site};
use serde_json::Value;

async fn backed_up() -> (Etcd, Site) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    contents::put(&etcd.client(), std::iter::once(object(5, 1, 1)), 1).await.unwrap();
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    site.back_up().await;
    (etcd, site)
}

/// Checks that the output fits on one screen, and returns its words.
fn screen(site: &Site, line: &[String]) -> String {
    let text = on_terminal(site.command(line), 80);
    let rows: usize = text.lines().map(|line| line.chars().count().div_ceil(80).max(1)).sum();
    assert!(rows <= 24, "{rows} rows:\n{text}");
    Vec::from_iter(text.split_whitespace()).join(" ")
}

async fn document(site: &Site, line: &[String]) -> Value {
    let output = site.run(&[line, &["-o".to_owned(), "json".to_owned()]].concat()).await;
    let document: Value = serde_json::from_str(&output.out).expect(&output.out);
    assert_eq!(document["ok"], output.succeeded, "{document}");
    document
}

#[tokio::test]
async fn a_restore_checks_first_and_takes_its_member_from_the_snapshot() {
    let (mut etcd, site) = backed_up().await;
    let data_dir = etcd.data_dir().display().to_string();
    let restore =
        |more: &[&str]| site.on_vault(&[&["restore", "--data-dir", &data_dir], more].concat());
    let running = screen(&site, &restore(&[]));
    assert!(running.starts_with("holdfast: etcd is running"), "{running}");
    etcd.kill().await;

    let future = (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(1)).to_string();
    assert!(site.refuse(&restore(&["--time", &future])).await.contains("is in the future"));
    let wrong_port = site.refuse(&restore(&["--peer-url", &etcd.endpoint()])).await;
    assert!(wrong_port.contains("an address for clients"), "{wrong_port}");

    let plan = screen(&site, &restore(&["--dry-run"]));
    assert!(plan.contains(&etcd.peer_url()) && plan.ends_with("without --dry-run."), "{plan}");
    let restored = document(&site, &restore(&[])).await;
    assert_eq!(restored["plan"]["member"]["peer_urls"][0], etcd.peer_url());
    assert_eq!(restored["result"]["revision"], 2);
}

#[tokio::test]
async fn a_sheet_supplies_the_address_and_its_fingerprint_is_checked() {
    let (_etcd, site) = backed_up().await;
    let data_dir = site.path("new").display().to_string();
    let plan = ["restore", "--data-dir", &data_dir, "--dry-run", "-v"];
    let told = site.succeed(&site.on_vault(&plan)).await.err;
    let own = told.split("fingerprint is ").nth(1).unwrap().split_whitespace().next().unwrap();
    let other = own.replace(|letter: char| letter.is_ascii_hexdigit(), "0");
    let keys = std::fs::read_to_string(site.keys()).unwrap();
    for (fingerprint, opens) in [(own, true), (&other, false)] {
        let sheet = format!("# Vault {}\n# Fingerprint {fingerprint}\n{keys}", site.url());
        std::fs::write(site.path("sheet"), sheet).unwrap();
        // Through a pipe, which gives the address and the keys only once.
        let script = r#"cat "$1" | env -u HOLDFAST_CONFIG "$0" snapshots --keys /dev/stdin"#;
        let [binary, sheet] =
            [holdfast_peers::holdfast(), site.path("sheet")].map(|path| path.display().to_string());
        let output = site.command_of("sh".as_ref(), &["-c", script, &binary, &sheet]).output();
        let output = output.unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() == opens && (opens || told.contains("fingerprint")),
            "{told}"
        );
        let sheet = site.path("sheet").display().to_string();
        let named = site.succeed(&["snapshots", "--from", site.url(), "--keys", &sheet]).await;
        assert_eq!(named.err.contains("not the cluster of the recovery sheet"), !opens);
    }
}

#[tokio::test]
async fn every_failure_has_a_short_message_and_a_document() {
    let (_etcd, site) = backed_up().await;
    let config = site.path("agent.yaml").display().to_string();
    let backup = ["backup", "--config", &config].map(str::to_owned);
    assert_eq!(document(&site, &backup).await["revision"], 2);
    assert_eq!(document(&site, &site.on_vault(&["vault", "check"])).await["level"], 2);
    assert!(document(&site, &site.on_vault(&["get", "/none"])).await["error"].is_string());
    assert_eq!(document(&site, &site.on_vault(&["status", "--no-such-flag"])).await["ok"], false);
    assert!(screen(&site, &site.on_vault(&["status"])).ends_with("run `holdfast drill`"));
    let page = site.succeed(&site.on_vault(&["drill", "--report", "-"])).await.out;
    assert!(page.starts_with("<!doctype html") && page.matches("<!doctype").count() == 1, "{page}");

    site.write_keys(&[Provider::Local("aesgcm", vec![("other", 9)])]);
    let told = screen(&site, &site.on_vault(&["status"]));
    assert!(told.contains("holdfast: the given keys do not open this vault. "), "{told}");
    assert_eq!(document(&site, &backup).await["ok"], false);
    for line in [&["status"][..], &["snapshots"], &["diff", "2", "now"], &["vault", "check"]] {
        let error = document(&site, &site.on_vault(line)).await["error"].to_string();
        assert!(error.contains("keys do not open"), "{line:?}: {error}");
    }
}
