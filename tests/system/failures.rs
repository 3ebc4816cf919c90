//! What a script sees when a command fails: the `kind` in its JSON, the output under `--quiet`, and
//! the exit code if its output cannot be written.

use holdfast_peers::free_ports;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::holdfast;
use holdfast_tests::site::{Login, Provider, Site};
use holdfast_tests::workload::until;
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Output, Stdio};
use std::sync::LazyLock;
use tokio::process::Command;

/// A cluster with one key, and a vault with one snapshot of it.
async fn backed_up() -> (Etcd, Site) {
    let (etcd, site) = (Etcd::start(BUNDLED).await, Site::on_disk());
    etcd.ctl(&["put", "color", "green"]);
    site.init().await;
    site.configure_agent(&etcd, Login { user: None, pki: None });
    let config = fs::read_to_string(site.path("agent.yaml")).unwrap();
    fs::write(site.path("agent.yaml"), config.replace("log:\n  level: trace\n", "")).unwrap();
    site.back_up().await;
    (etcd, site)
}

/// The URL of an S3 server that denies every request.
static DENYING_STORE: LazyLock<String> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
            let body = "<Error><Code>AccessDenied</Code></Error>";
            let _ = write!(client, "HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n{body}");
        }
    });
    url
});

/// A command line that runs in the site's folder.
fn command(site: &Site, line: &str) -> Command {
    let mut command = Command::from(holdfast::command(&Vec::from_iter(line.split(' '))));
    command.current_dir(site.path("")).env("XDG_STATE_HOME", site.path("xdg")).kill_on_drop(true);
    command
        .stdin(Stdio::null())
        .env("AWS_ENDPOINT_URL", &*DENYING_STORE)
        .env("AWS_ALLOW_HTTP", "true");
    command
        .envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"].map(|name| (name, "x")));
    command
}

async fn run(site: &Site, line: &str) -> Output {
    command(site, line).output().await.unwrap()
}

/// Runs the lines side by side.
async fn expect_kinds(site: &Site, table: impl IntoIterator<Item = (String, &'static str)>) {
    let check = async |(line, kind): (String, &str)| {
        let done = run(site, &format!("{line} -o json")).await;
        let report: Value = serde_json::from_slice(&done.stdout).unwrap_or_default();
        let code = if kind == "usage" { 2 } else { 1 };
        let is_right =
            done.status.code() == Some(code) && report["ok"] == false && report["kind"] == kind;
        (!is_right).then(|| format!("{line}: {}, not {kind}: {report}", done.status))
    };
    let wrong = futures::future::join_all(table.into_iter().map(check)).await;
    let wrong = Vec::from_iter(wrong.into_iter().flatten());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

const RESTORE: &str = "restore --name a --peer-url http://127.0.0.1:2380 --data-dir restored";
const READERS: [&str; 6] = ["status", "snapshots", "get color", RESTORE, "drill", "files ls"];

#[tokio::test]
async fn a_failure_has_the_kind_of_its_cause() {
    let (mut etcd, site) = backed_up().await;
    let other = Site::on_disk();
    other.write_keys(&[Provider::Local("aesgcm", vec![("other", 99)])]);
    fs::copy(other.keys(), site.path("other.yaml")).unwrap();
    let config = fs::read_to_string(site.path("agent.yaml")).unwrap();
    fs::create_dir(site.path("empty")).unwrap();

    let (endpoint, mut table) = (etcd.endpoint(), Vec::new());
    for (vault, keys, kind) in [
        ("./empty", "keys.yaml", "no_vault"),
        ("./unmounted", "keys.yaml", "no_vault"),
        ("./vault", "other.yaml", "wrong_key"),
        ("./vault", "missing.yaml", "configuration"),
        ("s3://backups/a", "keys.yaml", "store_unreachable"),
    ] {
        let url = vault.replace("./", &format!("file://{}", site.path("").display()));
        let changed = config.replace(site.url(), &url).replace("keys.yaml", keys);
        let changed = changed.replace("stateDirectory: state", &format!("stateDirectory: {kind}"));
        fs::write(site.path(&format!("{kind}.yaml")), changed).unwrap();
        table.extend(READERS.map(|line| (format!("{line} --from {vault} --keys {keys}"), kind)));
        table.extend(
            ["status", "backup"].map(|line| (format!("{line} --config {kind}.yaml"), kind)),
        );
        table.push((format!("backup --endpoints {endpoint} --to {vault} --keys {keys}"), kind));
        expect_kinds(&site, table.drain(..)).await;
    }
    let configured = |(line, kind): (&str, _)| (format!("{line} --config agent.yaml"), kind);
    table.extend(
        ["backup", "doctor", "status"]
            .map(|line| (format!("{line} --config keys.yaml"), "configuration")),
    );
    table.extend(
        [
            ("get shape", "not_found"),
            ("get color --snapshot 9", "not_found"),
            ("drill --snapshot 9", "not_found"),
            ("files ls", "not_found"),
            ("vault export --to keys.yaml", "refused"),
            (&*format!("{RESTORE} --client-url http://127.0.0.1:2380"), "refused"),
            ("restore", "usage"),
            ("status --no-such-flag", "usage"),
        ]
        .map(configured),
    );
    expect_kinds(&site, table.drain(..)).await;

    etcd.stop().await;
    let asking = ["backup", "doctor", "reclaim --yes"];
    table.extend(asking.map(|line| configured((line, "etcd_unreachable"))));
    let line = format!("backup --endpoints {endpoint} --to ./vault --keys keys.yaml");
    table.push((line, "etcd_unreachable"));
    expect_kinds(&site, table.drain(..)).await;

    fs::write(site.path("vault/vault"), "damaged").unwrap();
    expect_kinds(&site, READERS.map(|line| configured((line, "damaged")))).await;
}

#[tokio::test]
async fn quiet_prints_nothing_on_success_and_everything_otherwise() {
    let (_etcd, site) = backed_up().await;
    for line in ["backup", "snapshots", "top", "top -o json", "doctor", "reclaim --yes", RESTORE] {
        let done = run(&site, &format!("{line} --config agent.yaml --quiet")).await;
        assert!(
            done.status.success() && done.stdout.is_empty() && done.stderr.is_empty(),
            "{line}: {done:?}"
        );
    }
    for line in ["files ls --config agent.yaml", "salvage keys.yaml", "salvage keys.yaml -o json"] {
        let loud = run(&site, line).await;
        assert!(!loud.status.success() && !loud.stderr.is_empty(), "{line}: {loud:?}");
        assert_eq!(run(&site, &format!("{line} --quiet")).await, loud, "{line}");
    }
}

fn full_disk() -> Stdio {
    File::options().write(true).open("/dev/full").unwrap().into()
}

fn closed_pipe() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

#[tokio::test]
async fn an_output_that_cannot_be_written_fails_a_reader_and_stops_no_change() {
    let (_etcd, site) = backed_up().await;
    let readers = ["get color", "ls", "snapshots", "snapshots -o json", "top", "doctor"];
    let readers = readers.map(|line| format!("{line} --config agent.yaml"));
    for (broken, code) in [(full_disk as fn() -> Stdio, 1), (closed_pipe as fn() -> Stdio, 141)] {
        let ends = async |line: &str, stdout: Stdio, stderr: Stdio| {
            command(&site, line).stdout(stdout).stderr(stderr).status().await.unwrap().code()
        };
        for line in readers.iter().map(String::as_str).chain(["generate --bash-completion -"]) {
            assert_eq!(ends(line, broken(), broken()).await, Some(code), "{line}");
        }
        let before = site.snapshots().await.len();
        for line in ["backup", "vault prune", RESTORE] {
            let line = format!("{line} --config agent.yaml --log-level debug");
            assert_eq!(ends(&line, broken(), broken()).await, Some(0), "{line}");
        }
        assert_eq!(site.snapshots().await.len(), before + 1);
        assert_eq!(ends("get color --config agent.yaml", Stdio::null(), broken()).await, Some(0));
        for line in [
            "--help",
            "no-such-command",
            "server --version",
            "server --no-such-flag",
            "ctl version",
        ] {
            let code = ends(line, broken(), broken()).await;
            assert!(code.is_some_and(|code| code != 101), "{line}: {code:?}");
        }
    }
}

#[tokio::test]
async fn servers_serve_although_their_log_cannot_be_written() {
    let (_etcd, site) = backed_up().await;
    let ([client, peer], [console, _]) = (free_ports(), free_ports());
    let server = format!(
        "server --data-dir data --listen-client-urls http://127.0.0.1:{client} --advertise-client-urls \
         http://127.0.0.1:{client} --listen-peer-urls http://127.0.0.1:{peer}"
    );
    let pages =
        format!("console --config agent.yaml --listen 127.0.0.1:{console} --log-level debug");
    let start = |line: &str| {
        command(&site, line).stdout(closed_pipe()).stderr(full_disk()).spawn().unwrap()
    };
    let _running = [start(&server), start(&pages)];
    let is_open = |port: u16| TcpStream::connect(("127.0.0.1", port)).is_ok();
    until("the ports", || is_open(client) && is_open(console)).await;
    let put = format!("ctl --endpoints 127.0.0.1:{client} --command-timeout 1m put a b");
    assert!(run(&site, &put).await.status.success());
    let mut page = TcpStream::connect(("127.0.0.1", console)).unwrap();
    page.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    assert!(std::io::read_to_string(page).unwrap().starts_with("HTTP/"));
}
