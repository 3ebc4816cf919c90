//! A member of a cluster of three starts without the other two.

use holdfast_peers::{any_etcd, program};
use holdfast_tests::etcd::{BUNDLED, Etcd, Options, free_ports, run};
use holdfast_tests::{contents, holdfast, objects::object};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the process at the end of the test.
struct Running(std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_member_of_three_logs_how_to_continue_alone() {
    let folder = tempfile::tempdir().unwrap();
    let (snapshot, data_dir) = (folder.path().join("s.db"), folder.path().join("three"));
    let source = Etcd::start(any_etcd()).await;
    contents::put(&source.client(), (0..5).map(|at| object(3, at, 1)), 1).await.unwrap();
    let records = contents::read(&source.client()).await.unwrap().records;
    source.save_snapshot(&source.client(), &snapshot).await.unwrap();
    let mut restore = Command::new(program("etcdutl", any_etcd()));
    restore.args(["snapshot", "restore"]).arg(&snapshot).arg("--data-dir").arg(&data_dir);
    let [m2, m3] = holdfast_peers::free_ports().map(|port| format!("http://127.0.0.1:{port}"));
    let members = &format!("m1=http://127.0.0.1:1,m2={m2},m3={m3}");
    restore.args(["--name", "m1", "--initial-cluster", members]);
    run(restore.args(["--initial-advertise-peer-urls", "http://127.0.0.1:1"]));

    let (log, ports) = (folder.path().join("log"), free_ports());
    let (client, peers) =
        (format!("http://127.0.0.1:{}", ports.client), format!("http://127.0.0.1:{}", ports.peer));
    let mut server = holdfast::command(&["server", "--name", "m1", "--data-dir"]);
    server.arg(&data_dir).args(["--initial-cluster", &format!("m1={peers}")]);
    server.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    server.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    server.stdout(Stdio::null()).stderr(std::fs::File::create(&log).unwrap());
    let running = Running(server.spawn().unwrap());
    let deadline = Instant::now() + TIMEOUT;
    let log = loop {
        let text = std::fs::read_to_string(&log).unwrap();
        if let Some(line) = text.lines().find(|line| line.contains("--force-new-cluster")) {
            break line.to_owned();
        }
        assert!(Instant::now() < deadline, "{text}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert!(log.contains("\"level\":\"warn\"") && log.contains("waiting for a leader"), "{log}");
    assert!(log.contains(&format!("m2 at {m2}")) && !log.contains("m1 at"), "{log}");
    drop(running);

    let alone = Options::new(BUNDLED).with_data_dir(&data_dir).with_flags(&["--force-new-cluster"]);
    let alone = Etcd::start_with(alone).await;
    assert_eq!(contents::read(&alone.client()).await.unwrap().records, records);
    assert!(!alone.log().contains("waiting for a leader"));
}
