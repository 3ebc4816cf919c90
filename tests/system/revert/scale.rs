//! Many keys return in bounded memory. `make revert` measures this with 100,000 keys.

use super::Scene;
use crate::daemon::logged::write;
use holdfast_api::etcdserverpb::{DeleteRangeRequest, request_op::Request};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::Options;
use holdfast_tests::objects::{Object, Random};
use std::process::Stdio;
use std::time::{Duration, Instant};

const VALUE_BYTES: usize = 1024;
const MAX_MEMORY_KIB: u64 = 256 << 10;

async fn fill(scene: &Scene, count: u64, seed: u64) {
    let mut random = Random::new(seed);
    let object = |number| Object {
        key: format!("/routes/{number}"),
        value: (0..VALUE_BYTES / 8).flat_map(|_| random.next().to_le_bytes()).collect(),
    };
    contents::put(&scene.client, (0..count).map(object), 100).await.unwrap();
}

async fn measure(scene: &Scene, what: &str, revision: i64) {
    let line = ["revert", "/routes/", "--prefix", "--yes", "--revision", &revision.to_string()];
    let mut command = scene.site.command(&line);
    command.env("HOLDFAST_CONFIG", scene.site.path("agent.yaml")).env("HOLDFAST_LOG", "error");
    let (began, mut peak_kib) = (Instant::now(), 0);
    let mut command = tokio::process::Command::from(command);
    let mut child = command.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let path = format!("/proc/{}/status", child.id().unwrap());
    while child.try_wait().unwrap().is_none() {
        let status = std::fs::read_to_string(&path).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        peak_kib =
            line.map_or(peak_kib, |line| line.trim_end_matches("kB").trim().parse().unwrap());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let (seconds, server) = (began.elapsed().as_secs_f64(), scene.etcd.version());
    println!("{what} on the server {server}: {seconds:.1} s, {} MiB", peak_kib >> 10);
    assert!(child.wait().await.unwrap().success() && peak_kib < MAX_MEMORY_KIB);
}

#[tokio::test]
async fn many_keys_return_in_bounded_memory() {
    let count = std::env::var("HOLDFAST_REVERT_KEYS").map_or(1500, |text| text.parse().unwrap());
    let scene = Scene::start(Options::new(any_etcd())).await;
    let values = async || {
        let records = contents::read(&scene.client).await.unwrap().records;
        Vec::from_iter(records.into_values().map(|record| (record.key, record.value)))
    };
    fill(&scene, count, 1).await;
    let (wanted, revision) = (values().await, scene.revision().await);
    scene.site.back_up().await;

    let (key, range_end) = ("/routes/".into(), "/routes0".into());
    let all = DeleteRangeRequest { key, range_end, ..Default::default() };
    write(&scene.client, [Request::RequestDeleteRange(all)]).await;
    measure(&scene, &format!("{count} deleted keys"), revision).await;
    assert!(values().await == wanted);

    fill(&scene, count, 2).await;
    scene.compact().await;
    scene.site.back_up().await;
    measure(&scene, &format!("{count} overwritten keys"), revision).await;
    assert!(values().await == wanted);
}
