//! A running agent, with its log and its HTTP pages.

use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, free_ports};
use holdfast_tests::objects::object;
use holdfast_tests::site::{Login, Site};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The timeout for a condition; long for slow machines.
const DEADLINE: Duration = Duration::from_secs(90);

/// A schedule without further backups: there is one at the start, and one after each failure. With
/// a denser schedule, a backup could begin in the middle of a test.
pub(crate) const QUICK: &str =
    "schedule:\n  rounds: \"@yearly\"\n  jitter: 0s\n  retryAfter: 1s\n  longestRetry: 1s\n";

/// A running agent. Killed when dropped.
pub(crate) struct Agent<'a> {
    site: &'a Site,
    child: Child,
    port: u16,
    log: String,
}

/// A cluster with some objects, and a site for it whose vault does not exist yet.
pub(crate) async fn cluster(objects: u64) -> (Etcd, Site) {
    let etcd = Etcd::start(any_etcd()).await;
    let objects = (0..objects).map(|index| object(31, index, 1));
    contents::put(&etcd.client(), objects, 4).await.unwrap();
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login::default());
    (etcd, site)
}

/// The sections that a test's daemon has only if the test adds them, and their lines otherwise.
const OFF: [(&str, &str); 2] = [("revisionLog:", "revisionLog: false"), ("drill:", "drill: null")];
/// In a configuration, it leaves those sections out.
pub(crate) const DEFAULTS: &str = "# with the defaults\n";

/// Adds fields to the configuration: `more` at its end, `vault` to the section `vault:`.
pub(crate) fn configure(site: &Site, more: &str, vault: &str) {
    let path = site.path("agent.yaml");
    let text = std::fs::read_to_string(&path).unwrap();
    let is_replaced = |line: &&str| {
        OFF.iter().any(|(section, off)| line.trim_end() == *off && more.contains(section))
    };
    let text = String::from_iter(text.split_inclusive('\n').filter(|line| !is_replaced(line)));
    let text = text
        .replace("encryptionConfig: keys.yaml\n", &format!("encryptionConfig: keys.yaml\n{vault}"));
    std::fs::write(path, format!("{text}{more}")).unwrap();
}

impl<'a> Agent<'a> {
    /// Starts it with additional environment variables.
    pub(crate) fn start(site: &'a Site, environment: &[(&str, &str)]) -> Agent<'a> {
        Agent::start_as(&holdfast_peers::holdfast(), site, environment)
    }

    /// The same with another binary.
    pub(crate) fn start_as(
        program: &Path,
        site: &'a Site,
        environment: &[(&str, &str)],
    ) -> Agent<'a> {
        let port = free_ports().client;
        let config = site.path("agent.yaml");
        let text = std::fs::read_to_string(&config).unwrap();
        let is_added =
            |line: &str| line.starts_with("listen:") || OFF.iter().any(|it| it.1 == line);
        let mut kept: Vec<&str> = text.lines().filter(|line| !is_added(line)).collect();
        // A release has them off by default.
        if program == holdfast_peers::holdfast() && !text.contains(DEFAULTS) {
            let lacks = |section: &str| kept.iter().all(|line| !line.starts_with(section));
            let off = Vec::from_iter(OFF.iter().filter(|it| lacks(it.0)).map(|it| it.1));
            kept.extend(off);
        }
        let text = format!("{}\nlisten: 127.0.0.1:{port}\n", kept.join("\n"));
        std::fs::write(&config, text).unwrap();
        let log = format!("agent-{port}.log");
        let file = std::fs::File::create(site.path(&log)).unwrap();
        let args = ["agent", "--config", &config.display().to_string()];
        let mut command = site.command_of(program, &args);
        command.envs(environment.iter().copied()).env("HOLDFAST_LOG", "debug");
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn();
        Agent { site, child: child.unwrap(), port, log }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its log so far.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.site.path(&self.log)).unwrap_or_default()
    }

    /// The status and the body of a page; `None` if the port does not answer.
    pub(crate) fn page(&self, path: &str) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).ok()?;
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some((head.split_whitespace().nth(1)?.parse().ok()?, body.to_owned()))
    }

    /// The value of a metric. `name` includes the labels.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let (_, page) = self.page("/metrics")?;
        let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        line.parse().ok()
    }

    /// Waits until the value of a metric fulfils a condition.
    pub(crate) async fn until(&mut self, name: &str, holds: impl Fn(f64) -> bool) {
        let what = format!("{name} was {:?}", self.metric(name));
        self.wait(&what, |agent| agent.metric(name).is_some_and(&holds)).await;
    }

    /// Waits for a condition. The agent must not end meanwhile.
    pub(crate) async fn wait(&mut self, what: &str, holds: impl Fn(&Agent<'_>) -> bool) {
        let end = Instant::now() + DEADLINE;
        while !holds(self) {
            let ended = self.child.try_wait().unwrap();
            assert!(ended.is_none(), "{what}: the agent ended with {ended:?}\n{}", self.tail());
            let page = || self.page("/metrics").map(|page| page.1).unwrap_or_default();
            assert!(Instant::now() < end, "{what}\n{}\n{}", page(), self.tail());
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, name: &str) {
        holdfast_peers::signal(name, self.id());
        // While the thread that gets the signal waits for the disk, the others run on.
        let end = Instant::now() + DEADLINE;
        while name == "STOP" && !self.is_stopped() {
            assert!(Instant::now() < end, "the agent does not stop");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.id())).unwrap().flatten();
        threads
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok())
            .all(|status| status.contains("T (stopped)"))
    }

    /// Waits until it ends.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
        let end = Instant::now() + DEADLINE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < end, "the agent does not end\n{}", self.tail());
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    pub(crate) fn tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }
}

impl Drop for Agent<'_> {
    fn drop(&mut self) {
        let log = self.log();
        self.site.record_output(&log);
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
