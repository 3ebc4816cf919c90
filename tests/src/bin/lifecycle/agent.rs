//! The agent of one node: its configuration, its daemon and its pages.

use crate::policy::{Policy, Retention};
use crate::site::{self, Output, Site};
use holdfast_peers::{free_ports, signal};
use holdfast_tests::workload::eventually;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The daemon is killed when this is dropped.
pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) policy: Policy,
    port: u16,
    daemon: Option<Child>,
}

/// The path of libfaketime.
pub(crate) fn faketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    folders.map(|one| one.path().join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())
}

impl Agent {
    pub(crate) fn new(name: String, site: &Site) -> Agent {
        let policy = Policy { retention: None, window: Some(site.window), names_replica: true };
        Agent { name, policy, port: free_ports()[0], daemon: None }
    }

    /// The name of its configuration file.
    pub(crate) fn config(&self) -> String {
        format!("{}.yaml", self.name)
    }

    pub(crate) fn configure(&self, site: &Site, endpoint: &str, node: usize) {
        let Agent { name, port, policy, .. } = self;
        let vault = &site.stores[0];
        let replicas =
            site.stores.get(1).filter(|_| policy.names_replica).map_or("", String::as_str);
        let window = policy.window.map(|window| format!(", window: {}s", window.minutes * 60));
        let window = window.unwrap_or_default();
        let (retention, zone) = match policy.retention {
            None => (String::new(), String::new()),
            Some(Retention::Last(count)) => {
                (format!("retention: {{last: {count}}}\n"), String::new())
            }
            Some(Retention::Daily(count, zone)) => {
                (format!("retention: {{daily: {count}}}\n"), format!(", timeZone: {}", zone.name))
            }
        };
        let login = if site.has_login { ", user: root, passwordFile: password" } else { "" };
        let mut text = format!(
            "etcd: {{endpoints: ['{endpoint}']{login}}}\n\
             vault: {{url: {vault}, encryptionConfig: keys.yaml, replicas: [{replicas}]}}\n\
             revisionLog: {{recoveryPoint: 1s{window}}}\ndrill: null\n\
             schedule: {{rounds: '0 0 1 1 *', retryAfter: 1s, longestRetry: 4s{zone}}}\n\
             stateDirectory: {name}\nlisten: 127.0.0.1:{port}\n{retention}"
        );
        if site.has_files {
            text += &format!("controlPlane: {{root: {}{node}, node: cp{node}}}\n", site.path("cp"));
        }
        site.write(&self.config(), &text);
    }

    fn command(&self, site: &Site, args: &[&str]) -> Command {
        let mut command = site.command(&self.config(), args);
        command.env("HOLDFAST_TEST_TIMINGS", "short");
        if site.fakes_clock {
            site::fake_time(&mut command).env_remove("FAKETIME").env("FAKETIME_NO_CACHE", "1");
            command.env("FAKETIME_TIMESTAMP_FILE", site.path("clock"));
        }
        command
    }

    /// One backup, with further flags: `agent --once` on a first node, `backup` on a second.
    pub(crate) async fn once(&self, site: &Site, flags: &[&str]) -> Output {
        let args: &[&str] =
            if self.name.ends_with('0') { &["agent", "--once"] } else { &["backup"] };
        let output = site::run(self.command(site, &[args, flags].concat())).await;
        let result = if output.succeeded { "stored" } else { output.error() };
        site.note(&format!("  {}: {}: {result}", self.name, output.words.join(" ")));
        output
    }

    pub(crate) fn is_running(&self) -> bool {
        self.daemon.is_some()
    }

    /// Whether the daemon has ended between the sealing and the upload of a log object.
    pub(crate) fn has_left_spool(&self, site: &Site) -> bool {
        let folder = site.path(&format!("{}/log", self.name));
        !self.is_running() && !site::files(folder.as_ref()).is_empty()
    }

    /// Starts the daemon unless it runs, and waits for its pages.
    pub(crate) async fn start(&mut self, site: &Site) {
        if self.is_running() {
            return;
        }
        let log = std::fs::File::options().create(true).append(true).open(self.log_path(site));
        let mut command = self.command(site, &["agent"]);
        command.stdout(Stdio::null()).stderr(log.expect("the folder is ours"));
        self.daemon = Some(command.spawn().expect("the binary starts"));
        eventually(async || {
            assert!(!self.has_ended(), "{} ended:\n{}", self.name, self.log_tail(site));
            self.page("/livez").await
        })
        .await;
    }

    fn has_ended(&mut self) -> bool {
        self.daemon.as_mut().is_none_or(|daemon| !matches!(daemon.try_wait(), Ok(None)))
    }

    /// Sends SIGTERM, and waits until the daemon ends.
    pub(crate) async fn stop(&mut self) {
        let Some(daemon) = &self.daemon else { return };
        signal("TERM", daemon.id());
        eventually(async || self.has_ended().then_some(()).ok_or("the agent ignores SIGTERM"))
            .await;
        self.kill();
    }

    pub(crate) fn kill(&mut self) {
        let Some(mut daemon) = self.daemon.take() else { return };
        let _ = daemon.kill();
        // libfaketime leaves these behind when its process is killed.
        for name in ["faketime_shm", "sem.faketime_sem"] {
            let _ = std::fs::remove_file(format!("/dev/shm/{name}_{}", daemon.id()));
        }
        let _ = daemon.wait();
    }

    /// Whether the status code is 200, and the body.
    async fn page(&self, path: &str) -> std::io::Result<(bool, String)> {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::InvalidData)?;
        Ok((head.split(' ').nth(1) == Some("200"), body.to_owned()))
    }

    /// The problems for which `/healthz` is not ok.
    pub(crate) async fn alarms(&self) -> Vec<String> {
        let (is_ok, body) = eventually(async || self.page("/healthz").await).await;
        let is_problem = |line: &&str| line.starts_with("not ok:") || line.starts_with("also:");
        let alarms: Vec<String> = body.lines().filter(is_problem).map(str::to_owned).collect();
        assert!(is_ok || !alarms.is_empty(), "/healthz is not ok, and gives no reason: {body}");
        if is_ok { Vec::new() } else { alarms }
    }

    pub(crate) async fn metrics(&self) -> Vec<String> {
        let (_, page) = eventually(async || self.page("/metrics").await).await;
        page.lines().map(str::to_owned).collect()
    }

    fn log_path(&self, site: &Site) -> String {
        site.path(&format!("{}.log", self.name))
    }

    pub(crate) fn log_tail(&self, site: &Site) -> String {
        let log = std::fs::read_to_string(self.log_path(site)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}
