//! Alerts of a running agent in a real Alertmanager, and its heartbeat.

use super::recorded::{configured, on_vault};
use super::running::{Agent, QUICK, cluster, configure};
use holdfast_tests::site::Site;
use holdfast_tests::workload::until;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use tokio::process::{Child, Command};

const ALERT: &str = "HoldfastNotProtected";

/// An Alertmanager that notifies nobody. Killed when dropped.
struct Alertmanager {
    child: Child,
    port: u16,
}

impl Alertmanager {
    async fn start(site: &Site, port: u16) -> Alertmanager {
        let config = "global: {resolve_timeout: 500ms}\nroute: {receiver: nobody}\n\
                      receivers: [{name: nobody}]\n";
        std::fs::write(site.path("alertmanager.yaml"), config).unwrap();
        let mut command = Command::new("prometheus-alertmanager");
        command.current_dir(site.path("")).stderr(Stdio::null()).kill_on_drop(true);
        command.args(["--config.file=alertmanager.yaml", "--storage.path=alertmanager"]);
        command.arg("--cluster.listen-address=");
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let child = command.spawn().expect("`make packages` installs prometheus-alertmanager");
        let manager = Alertmanager { child, port };
        until("Alertmanager's start", || manager.ask("GET", "").is_some()).await;
        manager
    }

    /// The body of the answer, if the request succeeds.
    fn ask(&self, method: &str, body: &str) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let head = format!("{method} /api/v2/alerts HTTP/1.0\r\ncontent-type: application/json");
        write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer.strip_prefix("HTTP/1.0 200")?.split_once("\r\n\r\n")?.1.to_owned())
    }

    fn firing(&self, name: &str) -> Vec<Value> {
        let all: Vec<Value> = serde_json::from_str(&self.ask("GET", "").unwrap()).unwrap();
        all.into_iter().filter(|alert| alert["labels"]["alertname"] == name).collect()
    }

    /// Checks that the alert stays, while three alerts without an end time out in turn.
    async fn assert_keeps(&self, alert: &Value) {
        let gist = |it: &Value| [it["fingerprint"].clone(), it["startsAt"].clone()];
        for _ in 0..3 {
            self.ask("POST", r#"[{"labels": {"alertname": "Clock"}}]"#).unwrap();
            until("resolve_timeout", || {
                assert_eq!(self.firing(ALERT).iter().map(gist).collect::<Vec<_>>(), [gist(alert)]);
                self.firing("Clock").is_empty()
            })
            .await;
        }
    }
}

/// A receiver that accepts everything.
pub(super) struct Pings {
    pub(super) url: String,
    paths: Arc<Mutex<Vec<String>>>,
}

impl Pings {
    pub(super) fn start() -> Pings {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/secret-path", listener.local_addr().unwrap());
        let paths = Arc::new(Mutex::new(Vec::new()));
        let received = paths.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(Ok(line)) = BufReader::new(&stream).lines().next() else { continue };
                received.lock().unwrap().push(line.replace(" /secret-path", " "));
                let _ = stream.write_all(b"HTTP/1.1 204 x\r\nconnection: close\r\n\r\n");
                let _ = std::io::copy(&mut stream, &mut std::io::sink());
            }
        });
        Pings { url, paths }
    }

    /// The number of requests with this method and this path below the URL.
    pub(super) fn count(&self, request: &str) -> usize {
        let line = format!("{request} HTTP/1.1");
        self.paths.lock().unwrap().iter().filter(|found| **found == line).count()
    }
}

fn rename(site: &Site, from: &str, to: &str) {
    std::fs::rename(site.path(from), site.path(to)).unwrap();
}

#[tokio::test]
#[ignore = "needs Alertmanager"]
async fn alertmanager_shows_an_alert_keeps_it_and_resolves_it() {
    let (_etcd, site) = cluster(5).await;
    site.init().await;
    let [port, _] = holdfast_peers::free_ports();
    let hooks = format!("{{format: alertmanager, url: 'http://127.0.0.1:{port}', interval: 1s}}");
    configure(&site, &format!("{QUICK}hooks: {hooks}\n"), "");
    let mut manager = Alertmanager::start(&site, port).await;
    assert!(configured(&site, "agent --test-hooks").await.succeeded);
    assert_eq!([manager.firing("HoldfastTest").len(), manager.firing(ALERT).len()], [1, 0]);

    rename(&site, "vault", "away");
    let mut agent = Agent::start(&site, &[]);
    agent.wait("the alert", |_| !manager.firing(ALERT).is_empty()).await;
    let alert = manager.firing(ALERT).remove(0);
    let labels = ["kind", "severity", "vault"].map(|name| &alert["labels"][name]);
    assert_eq!(labels, ["rounds", "critical", site.url()]);
    assert!(alert["annotations"]["summary"].as_str().unwrap().contains("failed"), "{alert}");
    manager.assert_keeps(&alert).await;

    // Alertmanager forgets its alerts when it is restarted.
    manager.child.kill().await.unwrap();
    let manager = Alertmanager::start(&site, port).await;
    agent.wait("the repeated alert", |_| !manager.firing(ALERT).is_empty()).await;

    // An agent that dies has solved nothing.
    drop(agent);
    manager.assert_keeps(&manager.firing(ALERT)[0]).await;
    let mut agent = Agent::start(&site, &[]);
    rename(&site, "away", "vault");
    agent.wait("the end of the alert", |_| manager.firing(ALERT).is_empty()).await;
    assert_eq!(site.snapshots().await.len(), 1);
}

#[tokio::test]
async fn the_heartbeat_is_called_only_while_the_cluster_is_protected() {
    let ((_etcd, site), pings) = (cluster(5).await, Pings::start());
    site.init().await;
    let ([closed, _], url) = (holdfast_peers::free_ports(), &pings.url);
    let hooks = format!(
        "{QUICK}hooks:\n  interval: 1s\n  heartbeat: {{url: '{url}/beat'}}\n  receivers:\n  \
         - {{format: healthchecks, url: '{url}'}}\n"
    );
    configure(&site, &hooks, "");
    let (beats, fails) = (|| pings.count("GET /beat"), || pings.count("POST /fail"));
    let tested = configured(&site, "agent --test-hooks").await;
    assert!(tested.succeeded && tested.out.contains("heartbeat: not tested"), "{}", tested.out);
    assert_eq!((pings.count("POST /log"), beats()), (1, 0));
    site.back_up().await;
    assert_eq!(beats(), 1);
    rename(&site, "vault", "away");
    assert!(!configured(&site, "agent --once").await.succeeded);
    assert_eq!((beats(), fails()), (1, 1));

    // The calls of healthchecks have the same interval, so they show that heartbeats were due.
    let unreachable =
        format!("  - {{format: slack, url: 'http://127.0.0.1:{closed}/secret-path'}}");
    configure(&site, &unreachable, "");
    let mut agent = Agent::start(&site, &[]);
    agent.wait("repeated failures", |_| fails() >= 4).await;
    agent.logged("Calling the hook failed.").await;
    assert_eq!(beats(), 1);
    rename(&site, "away", "vault");
    agent.wait("repeated heartbeats", |_| beats() >= 3).await;
    drop(agent);
    site.assert_not_printed(&[b"secret-path"]);
}

#[tokio::test]
async fn a_single_backup_reports_a_replica_that_it_cannot_write() {
    let ((_etcd, site), pings) = (cluster(5).await, Pings::start());
    site.init().await;
    let url = &pings.url;
    let hooks = format!(
        "hooks:\n  heartbeat: {{url: '{url}/beat'}}\n  receivers:\n  \
         - {{format: healthchecks, url: '{url}'}}\n"
    );
    let replica = format!("file://{}", site.path("replica").display());
    configure(&site, &hooks, &format!("  replicas: {replica}\n"));
    let calls = || (pings.count("GET /beat"), pings.count("POST /fail"));
    let is_reported = async || on_vault(&site, "status").await.out.contains("cannot copy");
    std::fs::write(site.path("replica"), "no folder").unwrap();
    site.back_up().await;
    assert_eq!((calls(), is_reported().await), ((0, 1), true));
    std::fs::remove_file(site.path("replica")).unwrap();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", &replica])).await;
    site.back_up().await;
    assert_eq!((calls(), is_reported().await), ((1, 1), false));
}

#[tokio::test]
async fn a_restart_in_an_outage_is_no_recovery() {
    let ((_etcd, site), pings) = (cluster(5).await, Pings::start());
    site.init().await;
    let url = &pings.url;
    let hooks = format!(
        "{QUICK}hooks:\n  interval: 1s\n  heartbeat: {{url: '{url}/beat'}}\n  receivers:\n  \
         - {{format: healthchecks, url: '{url}'}}\n"
    );
    site.back_up().await;
    configure(&site, &hooks, "");
    let (beats, fails) = (|| pings.count("GET /beat"), || pings.count("POST /fail"));
    let mut agent = Agent::start(&site, &[]);
    agent.wait("a heartbeat", |_| beats() > 0).await;
    agent.signal("TERM");
    agent.ended().await;
    // As a daemon leaves it that is stopped while its monitor has this alarm.
    let file = site.path("state/agent.json");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replacen('{', "{\"lastOutage\": \"no keys\",", 1)).unwrap();
    rename(&site, "vault", "away");
    let before = beats();
    for _ in 0..2 {
        let (failed, mut agent) = (fails(), Agent::start(&site, &[]));
        agent.wait("repeated failures", |_| fails() >= failed + 2).await;
        agent.signal("TERM");
        agent.ended().await;
        assert!(std::fs::read_to_string(&file).unwrap().contains("no keys"));
    }
    assert!(beats() <= before + 1, "only one that was on its way may arrive");
    rename(&site, "away", "vault");
    Agent::start(&site, &[]).wait("heartbeats", |_| beats() > before + 1).await;
}
