//! Compatibility with the released version: flags, JSON output, metrics, the agent's state
//! directory, vaults and data directories.
//!
//! The files in `tests/data/released/` come from released binaries; the scripts there create
//! them. They define what must keep working, so never create them again to make a test pass.

mod logs;
mod node;
mod pages;
mod remarks;

use holdfast_tests::etcd::{BUNDLED, Etcd, Options, free_ports};
use holdfast_tests::holdfast::{command, succeed};
use holdfast_tests::workload::until;
use pages::{Flag, Sample, samples, shape, variables, verbs};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(90);

fn released(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/released").join(name)
}

fn text(name: &str) -> String {
    let file = std::fs::File::open(released(name)).unwrap();
    let mut text = String::new();
    match name.strip_suffix(".zst") {
        Some(_) => zstd::Decoder::new(file).unwrap().read_to_string(&mut text),
        None => std::io::BufReader::new(file).read_to_string(&mut text),
    }
    .unwrap();
    text
}

/// Unpacks an archive into a temporary folder.
fn unpack(name: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    unpack_to(&released(name), folder.path());
    folder
}

fn unpack_to(archive: &Path, folder: &Path) {
    let mut tar = std::process::Command::new("tar");
    let mut tar = tar.args(["-x", "-C"]).arg(folder).stdin(Stdio::piped()).spawn().unwrap();
    let archive = std::fs::File::open(archive).unwrap();
    let mut input = tar.stdin.take().unwrap();
    std::io::copy(&mut zstd::Decoder::new(archive).unwrap(), &mut input).unwrap();
    drop(input);
    assert!(tar.wait().unwrap().success());
}

/// Asserts that `now` has every value of `then` in its place. It may have more fields.
fn assert_contains(now: &Value, then: &Value, place: &str) {
    match (now, then) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, then) in fields {
                assert_contains(&now[name], then, &format!("{place}.{name}"));
            }
        }
        (Value::Array(now), Value::Array(then)) if now.len() == then.len() => {
            for (index, (now, then)) in now.iter().zip(then).enumerate() {
                assert_contains(now, then, &format!("{place}[{index}]"));
            }
        }
        _ => assert_eq!(now, then, "{place}"),
    }
}

fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

#[test]
fn released_flags_are_still_accepted() {
    let verbs = verbs(&text("help.txt.zst"));
    assert!(verbs.len() > 110, "{} pages", verbs.len());
    let (mut wrong, mut count) = (Vec::new(), 0);
    for (verb, page) in &verbs {
        let (others, flags): (Vec<Flag>, Vec<Flag>) =
            Flag::all(page).into_iter().partition(|flag| flag.is_alias);
        count += flags.len();
        let page_now = help(verb, &flags).unwrap_or_else(|why| {
            wrong.push(why);
            page.clone()
        });
        wrong.extend(help(verb, &others).err());
        let gone = variables(page).into_iter().filter(|name| !variables(&page_now).contains(name));
        wrong.extend(gone.map(|name| format!("{}: {name} is not accepted", verb.join(" "))));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(count > 600, "{count} flags");
}

/// Runs a command with these flags and `--help` at the end. The command does nothing, but an
/// invalid flag causes an error. Returns the help page or the error.
fn help(verb: &[String], flags: &[Flag]) -> Result<String, String> {
    let line: Vec<String> =
        verb.iter().cloned().chain(flags.iter().map(Flag::with_value)).collect();
    let words: Vec<&str> = line.iter().map(String::as_str).chain(["--help"]).collect();
    let output = command(&words).output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    let refused = ["unexpected argument", "unknown flag", "not defined", "invalid value"];
    if output.status.success() && !refused.iter().any(|words| printed.contains(words)) {
        return Ok(printed);
    }
    Err(format!("{}: {}", line.join(" "), printed.lines().next().unwrap_or_default()))
}

/// The state of the released version's agent, its vault and its cluster, in a temporary folder.
struct ReleasedState {
    folder: TempDir,
    etcd: Etcd,
}

impl ReleasedState {
    async fn unpack() -> ReleasedState {
        let folder = unpack("site.tar.zst");
        let options = Options::new(BUNDLED).with_data_dir(&folder.path().join("data"));
        let etcd = Etcd::start_with(options).await;
        ReleasedState { folder, etcd }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// One of its configurations, with the paths of the temporary folder.
    fn config(&self, name: &str, listen: &str) -> String {
        let text = std::fs::read_to_string(self.path(name)).unwrap();
        let text = text.replace("SITE", &self.folder.path().display().to_string());
        let text = text.replace("CLIENT", &self.etcd.endpoint()).replace("PAGES", listen);
        std::fs::write(self.path("now.yaml"), text).unwrap();
        std::fs::create_dir_all(self.path("drills")).unwrap();
        self.path("now.yaml")
    }

    fn numbers(&self) -> Vec<u64> {
        let config = self.path("now.yaml");
        let list = succeed(&["snapshots", "--config", &config, "-o", "json"]);
        let list: Value = serde_json::from_str(&list).unwrap();
        list.as_array().unwrap().iter().map(|one| one["number"].as_u64().unwrap()).collect()
    }
}

#[tokio::test]
async fn released_agent_state_vault_and_cluster_still_work() {
    let old = ReleasedState::unpack().await;
    let config = old.config("agent.yaml", "127.0.0.1:1");
    let before = old.numbers();
    let fingerprint = std::fs::read_to_string(old.path("fingerprint")).unwrap();
    let to = old.path("restored");
    let words = [
        "restore",
        "--config",
        &config,
        "--fingerprint",
        fingerprint.trim(),
        "--name",
        "n1",
        "--peer-url",
        "http://127.0.0.1:2380",
        "--data-dir",
        &to,
    ];
    succeed(&words);
    succeed(&["ctl", "--endpoints", &old.etcd.endpoint(), "put", "/since/then", "1"]);
    succeed(&["agent", "--once", "--config", &config]);
    let after = old.numbers();
    assert!(after.last() > before.last(), "{before:?} {after:?}");
    assert!(after.contains(&before[0]), "the pinned snapshot stays: {before:?} {after:?}");
    let state = std::fs::read_to_string(old.path("state/agent.json")).unwrap();
    let state: Value = serde_json::from_str(&state).unwrap();
    assert!(state["witness"]["number"].as_u64() >= after.last().copied(), "{state}");
    assert!(state["longestRestoreMs"].as_u64() >= Some(979), "the measurement stays: {state}");
}

#[tokio::test]
async fn a_released_vault_and_state_go_on_with_a_revision_log() {
    let old = ReleasedState::unpack().await;
    let address = format!("127.0.0.1:{}", free_ports().client);
    let config = old.config("agent.yaml", &address);
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text + "revisionLog: {recoveryPoint: 1s, window: 1d}\n").unwrap();
    let _agent =
        Running(command(&["agent", "--config", &config]).stderr(Stdio::null()).spawn().unwrap());
    let shows = |sample| page(&address, "/metrics").is_some_and(|page| page.contains(sample));
    until("the log is written", || shows("\nholdfast_log_active 1")).await;
    succeed(&["agent", "--once", "--config", &config]);
    old.etcd.ctl(&["put", "/since/then", "1"]);
    succeed(&["agent", "--once", "--config", &config]);
    assert!(shows("\nholdfast_log_snapshots_total ") && !shows("holdfast_log_snapshots_total 0"));
    assert_eq!(succeed(&["get", "/since/then", "--snapshot", "latest", "--config", &config]), "1");
    // The pinned snapshot of the recorded vault is damaged on purpose.
    succeed(&["vault", "unpin", "7", "--config", &config]);
    succeed(&["drill", "--config", &config]);
}

#[test]
fn documented_metrics_keep_their_names_and_labels() {
    let reference = holdfast_agent::report::metrics::reference();
    let names = text("agent-metric-names.txt");
    assert!(names.lines().count() > 50, "{names}");
    for name in names.lines() {
        assert!(reference.contains(&format!("- `{name}`: ")), "{name}");
    }
}

#[tokio::test]
async fn released_metrics_still_exist() {
    let old = ReleasedState::unpack().await;
    let address = format!("127.0.0.1:{}", free_ports().client);
    let config = old.config("failing.yaml", &address);
    let agent = command(&["agent", "--config", &config]).stderr(Stdio::null()).spawn().unwrap();
    let _agent = Running(agent);
    // No backup has that step, which the manual never named.
    let then = text("agent-metrics.txt").replace("\"changes\"", "\"stream\"");
    // It is recorded in OpenMetrics, whose types leave out the end of these names.
    let then = then.replace(" counter\n", "_total counter\n").replace(" info\n", "_info gauge\n");
    let then = samples(&then);
    assert!(then.len() > 40, "{} samples", then.len());
    let lacking = |page: &str, then: &[Sample]| -> Vec<Sample> {
        let now = samples(page);
        then.iter().filter(|sample| !now.contains(sample)).cloned().collect()
    };
    let end = Instant::now() + DEADLINE;
    loop {
        let page = page(&address, "/metrics").unwrap_or_default();
        let lacks = lacking(&page, &then);
        if lacks.is_empty() {
            break;
        }
        assert!(Instant::now() < end, "{lacks:#?}\n{page}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (_, health) = page_of(&address, "/healthz").unwrap();
    assert!(health.starts_with("not ok: "), "the drill fails in this test: {health}");

    // Metrics of jobs that never ran have no sample.
    old.etcd.ctl(&["put", "key", "value"]);
    let endpoint = old.etcd.endpoint();
    let page = page(endpoint.trim_start_matches("http://"), "/metrics").unwrap();
    let own = |sample: &Sample| sample.is_of_family();
    let then: Vec<Sample> =
        samples(&text("server-metrics.txt.zst")).into_iter().filter(own).collect();
    assert!(then.len() > 100, "{} families", then.len());
    assert_eq!(lacking(&page, &then), []);
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn page(address: &str, path: &str) -> Option<String> {
    page_of(address, path).filter(|(status, _)| *status == 200).map(|(_, body)| body)
}

fn page_of(address: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).ok()?;
    let head = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
    stream.write_all(head.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split_whitespace().nth(1)?.parse().ok()?, body.to_owned()))
}

/// A file in `json/`, and the command with that output.
const ONLINE: [(&str, &str); 19] = [
    ("get", "get /registry/pods/default/p1"),
    ("put", "put /registry/pods/default/p1 again --prev-kv"),
    ("del", "del /registry/pods/default/p7 --prev-kv"),
    ("endpoint-status", "endpoint status"),
    ("endpoint-health", "endpoint health"),
    ("endpoint-hashkv", "endpoint hashkv"),
    ("member-list", "member list"),
    ("lease-list", "lease list"),
    ("lease-grant", "lease grant 1000"),
    ("alarm-list", "alarm list"),
    ("user-add", "user add one:secret"),
    ("role-add", "role add reader"),
    ("role-grant", "role grant-permission reader read /registry/"),
    ("user-grant", "user grant-role one reader"),
    ("user-get", "user get one"),
    ("user-list", "user list"),
    ("role-get", "role get reader"),
    ("role-list", "role list"),
    ("auth-status", "auth status"),
];

#[tokio::test]
async fn released_json_fields_still_exist() {
    let old = ReleasedState::unpack().await;
    let config = old.config("agent.yaml", "127.0.0.1:1");
    let file = old.path("snap.db");
    succeed(&["vault", "export", "--config", &config, "--to", &file]);
    let doctor = format!("file://{}", old.path("doctor"));
    let mut lines: Vec<(String, Vec<String>)> = Vec::new();
    let mut line = |name: &str, words: &[&str]| {
        lines.push((name.to_owned(), words.iter().map(|word| (*word).to_owned()).collect()));
    };
    line("snapshots", &["snapshots", "--config", &config, "-o", "json"]);
    // Without a number, a drill also reads the pinned snapshot, which is damaged on purpose.
    let newest = old.numbers().into_iter().max().unwrap().to_string();
    let drill = ["drill", "--config", &config, "--snapshot", &newest];
    line("drill", &[&drill[..], &["--no-record", "-o", "json"]].concat());
    line("store-doctor", &["store", "doctor", &doctor, "-o", "json"]);
    line("utl-snapshot-status", &["utl", "snapshot", "status", &file, "-w", "json"]);
    line("utl-hashkv", &["utl", "hashkv", &file, "-w", "json"]);
    let endpoint = old.etcd.endpoint();
    for (name, verb) in ONLINE {
        let verb: Vec<&str> = verb.split(' ').collect();
        let fixed = ["ctl", "--endpoints", &endpoint, "-w", "json"];
        line(&format!("ctl-{name}"), &[&fixed[..], &verb].concat());
    }
    let recorded = std::fs::read_dir(released("json")).unwrap().count();
    assert_eq!(recorded, lines.len(), "every recorded output is compared");
    for (name, words) in lines {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let now = shape(&succeed(&words));
        for field in shape(&text(&format!("json/{name}.json"))) {
            assert!(now.contains(&field), "{name}: {field:?} is not in {now:#?}");
        }
    }
}

#[tokio::test]
async fn killed_member_of_the_released_server_recovers() {
    let folder = unpack("killed.tar.zst");
    let options = Options::new(BUNDLED).with_data_dir(&folder.path().join("killed"));
    let etcd = Etcd::start_with(options).await;
    let endpoint = etcd.endpoint();
    let ctl = |words: &[&str]| {
        let fixed = ["ctl", "--endpoints", &endpoint, "--user", "root:secret"];
        succeed(&[&fixed[..], words].concat())
    };
    let written = ctl(&["get", "/after/", "--prefix", "--count-only", "-w", "fields"]);
    assert!(written.contains("\"Count\" : 60"), "{written}");
    assert_eq!(ctl(&["get", "/registry/pods/default/p70", "--print-value-only"]), "value-70\n");
    ctl(&["put", "/since/then", "1"]);
}
