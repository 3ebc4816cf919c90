//! A server ends with the process that started it.

use holdfast_peers::any_etcd;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::peers::{Running, free_ports};

/// The process that the test kills.
async fn killed_process() {
    let root = tempfile::tempdir().unwrap();
    let running = Running::start(any_etcd(), &root.path().join("data"), free_ports()).await;
    println!("server {}", running.server.id());
    std::future::pending::<()>().await;
}

#[tokio::test]
async fn server_ends_when_its_parent_process_is_killed() {
    if holdfast_peers::is_child() {
        return killed_process().await;
    }
    // The killed process cannot remove its temporary directory, so it is created here.
    let root = tempfile::tempdir().unwrap();
    let mut owner = holdfast_peers::this_test(&[])
        .env("TMPDIR", root.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(owner.stdout.take().unwrap()).lines();
    let mut ids = lines
        .map_while(Result::ok)
        .filter_map(|line| line.rsplit_once("server ").and_then(|(_, id)| id.parse::<u32>().ok()));
    let id = ids.next().unwrap();
    let status = || std::fs::read_to_string(format!("/proc/{id}/status"));
    let runs = || status().is_ok_and(|status| !status.contains("(zombie)"));
    assert!(runs());
    owner.kill().unwrap();
    owner.wait().unwrap();
    let end = Instant::now() + Duration::from_secs(90);
    while runs() {
        assert!(Instant::now() < end, "etcd {id} still runs after its parent was killed");
        std::thread::sleep(Duration::from_millis(20));
    }
}
