//! Long-running commands of `holdfast ctl`, with the bundled server and with upstream: `check`, and
//! `elect` together with upstream's etcdctl.

use holdfast_peers::{each_etcd, peer};
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::holdfast;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const SERVERS: [&str; 2] = ["3.6", BUNDLED];
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running tool whose output goes to files.
struct Running {
    process: Child,
    folder: TempDir,
}

impl Running {
    fn start(mut command: Command, etcd: &Etcd, words: &[&str]) -> Running {
        let folder = TempDir::new().unwrap();
        let file = |name: &str| std::fs::File::create(folder.path().join(name)).unwrap();
        command.arg("--endpoints").arg(etcd.endpoint()).args(words).stdin(Stdio::null());
        let process = command.stdout(file("out")).stderr(file("err")).spawn().unwrap();
        Running { process, folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn out(&self) -> String {
        std::fs::read_to_string(self.path("out")).unwrap()
    }

    /// Sends SIGINT, like Ctrl-C, and returns its exit code.
    async fn interrupt(&mut self) -> Option<i32> {
        holdfast_peers::signal("INT", self.process.id());
        self.end().await
    }

    /// Waits until it ends and returns its exit code.
    async fn end(&mut self) -> Option<i32> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(status) = self.process.try_wait().unwrap() {
                return status.code();
            }
            assert!(Instant::now() < deadline, "it does not end: {}", self.out());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn ours() -> Command {
    holdfast::command(&["ctl"])
}

fn upstreams() -> Command {
    Command::new(peer("etcdctl-3.6"))
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn keys(etcd: &Etcd, prefix: &str) -> usize {
    let listed = etcd.ctl(&["get", "--prefix", "--keys-only", prefix]);
    listed.lines().filter(|line| line.starts_with(prefix)).count()
}

/// etcd's keys are bytes. If such an argument was converted to text, it would be a different key.
#[test]
fn non_utf8_arguments_are_refused() {
    let mut command = ours();
    command.args(["put"]).arg(OsStr::from_bytes(b"\xff")).args(["value", "--endpoints", "nobody"]);
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(128), "{text}");
    assert!(text.starts_with("Error: the argument \"\\xFF\" is not valid UTF-8"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_datascale_measures_and_cleans_up() {
    for version in each_etcd(&SERVERS) {
        let etcd = Etcd::start(version).await;
        etcd.ctl(&["put", "other", "stays"]);
        let words = ["check", "datascale", "--load", "s", "--auto-compact", "--auto-defrag"];
        let mut check = Running::start(ours(), &etcd, &words);
        let code = check.end().await;
        let text = check.out();
        assert_eq!(code, Some(0), "on {version}: {text}");
        let begins = "Start data scale check for work load [10000 key-value pairs, 1024 bytes per \
                      key-value, 50 concurrent clients].";
        assert!(text.starts_with(begins), "{text}");
        // 10,000 values of 1 KiB, and the overhead of the database.
        let megabytes = text.split("database size used : ").nth(1).unwrap();
        let megabytes: f64 = megabytes.split(' ').next().unwrap().parse().unwrap();
        assert!((9.7..60.0).contains(&megabytes), "on {version}: {text}");
        // The first put has revision 3, and the deletion the last one.
        assert!(text.contains("Compacted with revision 10003"), "on {version}: {text}");
        assert!(text.contains("Defragmented \""), "on {version}: {text}");
        assert_eq!(keys(&etcd, "/etcdctl-check-datascale/"), 0, "on {version}");
        assert_eq!(etcd.ctl(&["get", "other", "--print-value-only"]).trim(), "stays");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_check_perf_cleans_up() {
    let prefix = "/etcdctl-check-perf/";
    for version in each_etcd(&SERVERS) {
        let etcd = Etcd::start(version).await;
        let mut check = Running::start(ours(), &etcd, &["check", "perf", "--load", "s"]);
        until("keys come", || keys(&etcd, prefix) > 20).await;
        assert_eq!(check.interrupt().await, Some(5), "on {version}");
        assert_eq!(keys(&etcd, prefix), 0, "on {version}");
        // The check must delete only its own keys.
        etcd.ctl(&["put", &format!("{prefix}mine"), "x"]);
        let mut refused = Running::start(ours(), &etcd, &["check", "perf"]);
        assert_eq!(refused.end().await, Some(3), "on {version}");
        assert_eq!(keys(&etcd, prefix), 1, "on {version}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn elections_work_between_both_tools() {
    for version in SERVERS {
        let etcd = Etcd::start(version).await;
        let mut first = Running::start(ours(), &etcd, &["elect", "boss", "one"]);
        until("holdfast leads", || first.out().ends_with("one\n")).await;
        // Both programs print the key, then the proposal.
        assert!(first.out().starts_with("boss/"), "{}", first.out());
        let mut second = Running::start(upstreams(), &etcd, &["elect", "boss", "two"]);
        until("etcdctl waits", || keys(&etcd, "boss/") == 2).await;
        let mut third = Running::start(ours(), &etcd, &["elect", "boss", "three"]);
        until("holdfast waits after it", || keys(&etcd, "boss/") == 3).await;
        let listening = Running::start(ours(), &etcd, &["elect", "boss", "-l"]);
        until("the first leader is reported", || listening.out().ends_with("one\n")).await;
        assert_eq!((second.out(), third.out()), (String::new(), String::new()));
        assert_eq!(first.interrupt().await, Some(0), "on {version}");
        until("etcdctl leads", || second.out().ends_with("two\n")).await;
        until("the second leader is reported", || listening.out().ends_with("two\n")).await;
        assert_eq!(third.out(), "", "on {version}");
        assert_eq!(second.interrupt().await, Some(0), "on {version}");
        until("holdfast leads again", || third.out().ends_with("three\n")).await;
        assert_eq!(third.interrupt().await, Some(0), "on {version}");
        assert_eq!(keys(&etcd, "boss/"), 0, "on {version}: no candidate is left");
    }
}
