//! The agent as a process: signals, systemd, HTTP pages, the state directory, resource limits.

use super::running::{Agent, QUICK, cluster, configure};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

const DONE: &str = "holdfast_jobs_completed_total{job=\"round\"}";
const RUNNING: &str = "holdfast_job_running{job=\"round\"}";

#[tokio::test]
async fn sigterm_abandons_a_slow_backup_without_partial_snapshot() {
    let (_etcd, site) = cluster(2_000).await;
    site.init().await;
    // So slow that the backup cannot finish within the grace period.
    configure(&site, &format!("{QUICK}shutdownGrace: 1s\n"), "  uploadLimit: 64KiB\n");
    let mut agent = Agent::start(&site, &[]);
    let begun = |agent: &Agent<'_>| {
        std::fs::read_dir(site.path("vault/c")).is_ok_and(|mut list| {
            list.next().is_some_and(|entry| entry.unwrap().path().join("seg").exists())
        }) || agent.log().contains("Received the whole stream.")
    };
    agent.wait("no backup began", begun).await;
    agent.signal("TERM");
    let status = agent.ended().await;
    assert_eq!(status.code(), Some(0), "{status}\n{}", agent.tail());
    assert!(agent.log().contains("Stopping the job"), "{}", agent.tail());
    drop(agent);
    assert_eq!(site.snapshots().await.len(), 0, "there is no partial snapshot");
    site.succeed(&site.on_vault(&["vault", "check", "--level", "2"])).await;
    let text = std::fs::read_to_string(site.path("agent.yaml")).unwrap();
    std::fs::write(site.path("agent.yaml"), text.replace("64KiB", "1GiB")).unwrap();
    site.back_up().await;
    assert_eq!(site.snapshots().await.len(), 1);
}

#[tokio::test]
async fn sigterm_lets_a_backup_finish_within_the_grace_period() {
    let (_etcd, site) = cluster(100).await;
    site.init().await;
    configure(&site, &format!("{QUICK}shutdownGrace: 30s\n"), "");
    let mut agent = Agent::start(&site, &[]);
    agent.wait("no backup began", |agent| agent.log().contains("Starting a job")).await;
    agent.signal("TERM");
    let status = agent.ended().await;
    assert_eq!(status.code(), Some(0), "{status}\n{}", agent.tail());
    drop(agent);
    assert_eq!(site.snapshots().await.len(), 1);
}

#[tokio::test]
async fn agent_reports_to_systemd_and_serves_its_pages() {
    let (_etcd, site) = cluster(20).await;
    site.init().await;
    configure(&site, QUICK, "");
    let socket = site.path("notify");
    let systemd = Systemd::listen(&socket);
    let path = socket.display().to_string();
    let mut agent = Agent::start(&site, &[("NOTIFY_SOCKET", &path), ("WATCHDOG_USEC", "900000")]);
    agent.until(DONE, |done| done >= 1.0).await;
    let count =
        |messages: &[String], word: &str| messages.iter().filter(|line| *line == word).count();
    let is_next =
        |messages: &[String]| messages.iter().any(|it| it.starts_with("STATUS=next backup at"));
    agent.wait("no watchdog messages", |_| count(&systemd.messages(), "WATCHDOG=1") >= 5).await;
    agent.wait("no status with the next backup", |_| is_next(&systemd.messages())).await;
    let messages = systemd.messages();
    assert_eq!(
        (count(&messages, "READY=1"), count(&messages, "STOPPING=1")),
        (1, 0),
        "{messages:?}"
    );

    let (status, reason) = agent.page("/healthz").unwrap();
    assert_eq!(status, 200, "{reason}");
    assert!(reason.contains("the last completed backup began"), "{reason}");
    assert_eq!(agent.page("/livez").unwrap().0, 200);
    assert_eq!(agent.page("/secrets").unwrap().0, 404);
    let (status, page) = agent.page("/metrics").unwrap();
    assert!(status == 200 && page.starts_with("# HELP "), "{page}");
    for (name, value) in
        [("holdfast_snapshot_number", 2.0), ("holdfast_store_reachable", 1.0), (RUNNING, 0.0)]
    {
        assert_eq!(agent.metric(name), Some(value), "{name}");
    }

    agent.signal("TERM");
    assert_eq!(agent.ended().await.code(), Some(0));
    let messages = systemd.end(&socket);
    assert_eq!(count(&messages, "STOPPING=1"), 1, "{messages:?}");
}

/// The lines that systemd receives. The socket holds ten messages and then blocks the agent, so a
/// thread receives them all the time.
struct Systemd {
    messages: Arc<Mutex<Vec<String>>>,
    listening: JoinHandle<()>,
}

/// The test's own message that ends the thread.
const THE_END: &[u8] = b"the end of the test";

impl Systemd {
    fn listen(socket: &Path) -> Systemd {
        let (socket, messages) = (UnixDatagram::bind(socket).unwrap(), Arc::default());
        let shared: Arc<Mutex<Vec<String>>> = Arc::clone(&messages);
        let listening = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length) = socket.recv(&mut buffer) {
                if &buffer[..length] == THE_END {
                    break;
                }
                let message = String::from_utf8_lossy(&buffer[..length]).into_owned();
                shared.lock().unwrap().extend(message.lines().map(str::to_owned));
            }
        });
        Systemd { messages, listening }
    }

    fn messages(&self) -> Vec<String> {
        self.messages.lock().unwrap().clone()
    }

    /// Ends the thread and returns all messages.
    fn end(self, socket: &Path) -> Vec<String> {
        UnixDatagram::unbound().unwrap().send_to(THE_END, socket).unwrap();
        self.listening.join().unwrap();
        self.messages.lock().unwrap().clone()
    }
}

#[tokio::test]
async fn agent_locks_secrets_and_refuses_a_second_agent() {
    let (_etcd, site) = cluster(20).await;
    site.init().await;
    configure(&site, QUICK, "");
    let mut agent = Agent::start(&site, &[]);
    agent.until(DONE, |done| done >= 1.0).await;
    let proc = format!("/proc/{}", agent.id());
    let limits = std::fs::read_to_string(format!("{proc}/limits")).unwrap();
    let core = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
    let words: Vec<&str> = core.split_whitespace().collect();
    assert_eq!(words[4..6], ["0", "0"], "{core}");
    // The process is not dumpable, so its files in /proc belong to root. There the test finds
    // locked pages, one for each sealing key.
    let status = std::fs::read_to_string(format!("{proc}/status")).unwrap();
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap();
    let locked: u64 = locked.trim().trim_end_matches(" kB").trim().parse().unwrap();
    assert!(locked >= 8, "the index key and the data key are locked: {locked} kB");

    // A second agent with the same state directory and another port.
    let text = std::fs::read_to_string(site.path("agent.yaml")).unwrap();
    let second = text.lines().filter(|line| !line.starts_with("listen:")).collect::<Vec<_>>();
    std::fs::write(site.path("second.yaml"), second.join("\n")).unwrap();
    let config = site.path("second.yaml").display().to_string();
    let message = site.refuse(&["agent", "--config", &config]).await;
    assert!(message.contains(&format!("process {}", agent.id())), "{message}");
    assert!(message.contains("stateDirectory"), "{message}");
    assert_eq!(agent.metric(DONE), Some(1.0), "the first one is still running");
    // With --once, the running agent makes the backup.
    let once = site.succeed(&["agent", "--once", "--config", &config]).await;
    assert!(once.out.starts_with("snapshot "), "{}", once.out);
    assert_eq!(agent.metric(DONE), Some(2.0));
}

/// As in `holdfast snapshots | head -1`.
#[tokio::test]
async fn closed_pipe_ends_the_command_without_panic() {
    let (_etcd, site) = cluster(5).await;
    site.init().await;
    site.back_up().await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = site.command(&site.on_vault(&["snapshots"]));
    let output = command.stdout(writer).stderr(std::process::Stdio::piped()).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!stderr.contains("panicked"), "{stderr}");
    assert_eq!(output.status.code(), Some(141), "as if SIGPIPE had ended it");
}
