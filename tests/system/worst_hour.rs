//! What an operator types and sees in an emergency: short commands, output that fits on a terminal
//! of 80 by 24 and ends with the next step, and a document for every failure.

use crate::daemon::logged::{StoreClock, put, shift_clock, write};
use crate::tutorial::on_terminal;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::object;
use holdfast_tests::site::{Login, Provider, Site};
use holdfast_tests::{contents, seed};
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
    let config = site.path("agent.yaml").display().to_string();
    let member = site.refuse(&["member", "recover", "--config", &config, "--time", &future]).await;
    assert!(member.contains("is in the future"), "{member}");
    let wrong_port = site.refuse(&restore(&["--peer-url", &etcd.endpoint()])).await;
    assert!(wrong_port.contains("an address for clients"), "{wrong_port}");

    let plan = screen(&site, &restore(&["--dry-run"]));
    assert!(plan.contains(&etcd.peer_url()) && plan.ends_with("without --dry-run."), "{plan}");
    for flags in [&["-vo", "json"][..], &["-vojson"], &["-vo", "json", "--no-such-flag"]] {
        let printed = site.run(&restore(&[&["--dry-run"], flags].concat())).await.out;
        serde_json::from_str::<Value>(&printed).expect(&printed);
    }
    let restored = document(&site, &restore(&[])).await;
    assert_eq!(restored["plan"]["member"]["peer_urls"][0], etcd.peer_url());
    assert_eq!(restored["result"]["revision"], 2);
}

#[tokio::test]
async fn the_snapshots_member_does_not_replace_that_of_another_cluster() {
    let ((mut etcd, site), mut other) = (backed_up().await, Etcd::start(any_etcd()).await);
    etcd.kill().await;
    other.stop().await;
    let data_dir = other.data_dir().display().to_string();
    let restore = site.on_vault(&["restore", "--data-dir", &data_dir]);
    let told = site.refuse(&restore).await;
    assert!(
        told.contains("belongs to another cluster") && told.contains(&other.peer_url()),
        "{told}"
    );
    site.succeed(&[&restore[..], &["--peer-url".to_owned(), other.peer_url()]].concat()).await;
    // A damaged member is no obstacle.
    std::fs::write(other.database(), [7; 1 << 16]).unwrap();
    site.succeed(&restore).await;
}

#[tokio::test]
async fn the_revision_of_a_file_is_raised_by_its_age() {
    let (etcd, site) = backed_up().await;
    write(&etcd.client(), [put("/registry/pods/default/a", "k8s\0pod", 0)]).await;
    site.back_up().await;
    let (file, data_dir) = (site.export("s.db").await, site.path("new").display().to_string());
    let yesterday = std::time::SystemTime::now() - std::time::Duration::from_secs(86_400);
    std::fs::File::open(&file).unwrap().set_modified(yesterday).unwrap();
    let line = ["restore", "--dry-run", "--file", file.to_str().unwrap(), "--data-dir", &data_dir];
    let member = ["--name", "a", "--peer-url", "http://127.0.0.1:1"];
    let line = Vec::from_iter(line.into_iter().chain(member).map(str::to_owned));
    let to = document(&site, &line).await["plan"]["bump"]["to"].as_i64().unwrap();
    assert!(to > 100 * 86_400_000, "{to}");
}

#[tokio::test]
async fn grow_and_join_take_what_is_recorded_and_refuse_a_client_address() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    seed::authentication(&etcd.client()).await.unwrap();
    site.configure_agent(&etcd, Login { user: Some(seed::ROOT), pki: None });
    let (config, endpoint) = (site.path("agent.yaml").display().to_string(), etcd.endpoint());
    let grow = ["grow", "--dry-run", "--add", "second=http://127.0.0.1:1"];
    let plan = site.succeed(&[&grow[..], &["--config", &config]].concat()).await.out;
    assert!(plan.contains("second"), "{plan}");

    let binary = holdfast_peers::holdfast().display().to_string();
    let script = r#"echo "$0" | "$@" --user root --password-file /dev/stdin"#;
    let line = [&["-c", script, seed::ROOT.1, &binary], &grow[..], &["--endpoints", &endpoint]];
    let piped = site.command_of("sh".as_ref(), &line.concat()).output().unwrap();
    assert!(piped.status.success(), "{}", String::from_utf8_lossy(&piped.stderr));

    let join =
        ["join", "--dry-run", "--name", "b", "--endpoints", &endpoint, "--peer-url", &endpoint];
    assert!(site.refuse(&join).await.contains("an address for clients"));
}

#[tokio::test]
async fn a_password_file_from_windows_works_or_is_named_as_the_cause() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    seed::authentication(&etcd.client()).await.unwrap();
    let (file, endpoint) = (site.path("password").display().to_string(), etcd.endpoint());
    let grow = ["grow", "--dry-run", "--add", "b=http://127.0.0.1:1", "--endpoints", &endpoint];
    let grow = [&grow[..], &["--user", "root", "--password-file", &file]].concat();
    let marked = format!("\u{feff}{}\r\n", seed::ROOT.1);
    let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    for saved in [&utf16, marked.as_bytes()] {
        std::fs::write(&file, saved).unwrap();
        site.succeed(&grow).await;
    }
    for saved in [&utf16[2..], b"caf\xe9\n"] {
        std::fs::write(&file, saved).unwrap();
        let output = site.run(&grow).await;
        assert!(!output.succeeded && output.err.contains("as UTF-8"), "{}", output.err);
    }
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn a_sheet_alone_does_not_restore_from_a_vault_without_recent_backups() {
    let (etcd, mut site) = backed_up().await;
    let sheet = write_sheet(&site, &fingerprint(&site).await);
    let data_dir = site.path("new").display().to_string();
    let plan = ["restore", "--data-dir", &data_dir, "--dry-run"];
    let (file, endpoint) = (site.path("s.db").display().to_string(), etcd.endpoint());
    let export = ["vault", "export", "--to", &file];
    let revert = ["revert", "/key", "--snapshot", "latest", "--yes", "--endpoints", &endpoint];
    for (hours, line, succeeds) in [
        (23, &plan[..], true),
        (25, &plan, false),
        (25, &export, false),
        (25, &revert, false),
        (25, &["snapshots"], true),
    ] {
        shift_clock(&mut site, hours * 3600, StoreClock::Shifted);
        let mut command = site.command(&[line, &["--keys", &sheet]].concat());
        let output = command.env_remove("HOLDFAST_CONFIG").output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), succeeds, "{told}");
        assert_eq!(told.contains("the sheet may be outdated"), hours > 24, "{told}");
    }
    site.succeed(&[&plan[..], &["--keys", &sheet, "--from", site.url()]].concat()).await;
}

async fn fingerprint(site: &Site) -> String {
    let data_dir = site.path("new").display().to_string();
    let plan = ["restore", "--data-dir", &data_dir, "--dry-run", "-v"];
    let told = site.succeed(&site.on_vault(&plan)).await.err;
    told.split("fingerprint is ").nth(1).unwrap().split_whitespace().next().unwrap().to_owned()
}

/// Returns the sheet's path.
fn write_sheet(site: &Site, fingerprint: &str) -> String {
    let keys = std::fs::read_to_string(site.keys()).unwrap();
    let sheet = format!("# Vault {}\n# Fingerprint {fingerprint}\n{keys}", site.url());
    std::fs::write(site.path("sheet"), sheet).unwrap();
    site.path("sheet").display().to_string()
}

#[tokio::test]
async fn a_sheet_supplies_the_address_and_its_fingerprint_is_checked() {
    let (_etcd, site) = backed_up().await;
    let own = fingerprint(&site).await;
    let other = own.replace(|letter: char| letter.is_ascii_hexdigit(), "0");
    for (fingerprint, opens) in [(&own, true), (&other, false)] {
        let sheet = write_sheet(&site, fingerprint);
        // Through a pipe, which gives the address and the keys only once.
        let script = r#"cat "$1" | env -u HOLDFAST_CONFIG "$0" snapshots --keys /dev/stdin"#;
        let binary = holdfast_peers::holdfast().display().to_string();
        let output = site.command_of("sh".as_ref(), &["-c", script, &binary, &sheet]).output();
        let output = output.unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() == opens && (opens || told.contains("fingerprint")),
            "{told}"
        );
        let named = site.run(&["snapshots", "--from", site.url(), "--keys", &sheet]).await;
        assert_eq!(named.code, if opens { 0 } else { 3 }, "{}", named.err);
        assert_eq!(named.err.contains("not the cluster of the recovery sheet"), !opens);
    }
}

#[tokio::test]
async fn status_and_drill_fail_with_the_sheet_of_another_vault() {
    let (_etcd, site) = backed_up().await;
    let other = fingerprint(&site).await.replace(|letter: char| letter.is_ascii_hexdigit(), "0");
    let sheet = write_sheet(&site, &other);
    let status = site.run(&["status", "--from", site.url(), "--keys", &sheet]).await;
    assert!(!status.succeeded && !status.out.contains("nothing needs"), "{}", status.out);
    assert!(status.out.contains("- this is not the cluster of the recovery"), "{}", status.out);
    let drill = site.run(&["drill", "--from", site.url(), "--keys", &sheet]).await;
    assert!(!drill.succeeded && drill.err.contains("WARNING: this is not"), "{}", drill.err);
}

#[tokio::test]
async fn a_failure_after_a_list_of_objects_adds_no_second_document() {
    let (etcd, site) = backed_up().await;
    write(&etcd.client(), [put("/registry/namespaces/a", "k8s\0damaged", 0)]).await;
    site.back_up().await;
    let output = site.run(&site.on_vault(&["kube", "get", "ns", "-o", "json"])).await;
    let list: Value = serde_json::from_str(&output.out).expect(&output.out);
    assert!(!output.succeeded && list["kind"] == "List", "{list}");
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

    let [absent, keys] = [site.path("absent"), site.keys()].map(|path| path.display().to_string());
    let told = screen(&site, &["status", "--from", &absent, "--keys", &keys].map(str::to_owned));
    assert!(told.starts_with("holdfast: store address: the directory does not exist;"), "{told}");

    site.write_keys(&[Provider::Local("aesgcm", vec![("other", 9)])]);
    let told = screen(&site, &site.on_vault(&["status"]));
    assert!(told.contains("holdfast: the given keys do not open this vault. "), "{told}");
    assert_eq!(document(&site, &backup).await["ok"], false);
    for line in [&["status"][..], &["snapshots"], &["diff", "2", "now"], &["vault", "check"]] {
        let error = document(&site, &site.on_vault(line)).await["error"].to_string();
        assert!(error.contains("keys do not open"), "{line:?}: {error}");
    }
}
