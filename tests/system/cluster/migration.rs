//! A cluster under load moves from upstream's etcd to the bundled server and back, member by member
//! on the same directories. Each member leads when it is stopped, which is the worst case.

use super::options;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd};
use holdfast_tests::workload::Workload;
use std::time::{Duration, Instant};

async fn roll(steps: &[&str]) {
    let mut cluster = Cluster::of(&options(), &[steps[0]; 3]).await;
    let (began, load) =
        (Instant::now(), Workload::start(cluster.members.iter().map(Etcd::client), 4));
    let mut phases = Vec::new();
    for pair in steps.windows(2) {
        let start = began.elapsed();
        for at in 0..3 {
            cluster.elect(at).await;
            load.advance(100).await;
            let _drained = load.drain(at).await;
            cluster.members[at].stop().await;
            load.advance(100).await;
            cluster.members[at].boot_as(pair[1]).await;
        }
        phases.push((pair, start..began.elapsed()));
    }
    let history = load.finish().await;
    let mut table = comfy_table::Table::new();
    table.set_header(["rolling restart", "calls", "failed", "slowest answer"]);
    for (pair, time) in phases {
        let calls = history.calls.iter().filter(|call| time.contains(&call.began));
        let (answered, failed): (Vec<_>, Vec<_>) = calls.partition(|call| call.response.is_some());
        let slowest =
            answered.iter().map(|call| call.ended - call.began).max().unwrap_or(Duration::ZERO);
        table.add_row([
            pair.join(" to "),
            (answered.len() + failed.len()).to_string(),
            failed.len().to_string(),
            format!("{slowest:.0?}"),
        ]);
    }
    eprintln!("{table}");
    assert!(cluster.members.iter().any(|it| {
        it.log()
            .lines()
            .any(|line| line.contains("leadership.rs") && line.contains("transfer finished"))
    }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn rolling_migration_and_back_loses_no_write() {
    tokio::join!(roll(&["3.6", "3.6", BUNDLED, BUNDLED, "3.6"]), roll(&["3.7", BUNDLED, "3.7"]));
}

/// `make upgrade` begins with a released binary, which `HOLDFAST_RELEASED` names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_upgrade_with_authentication_loses_no_write() {
    let released = std::env::var("HOLDFAST_RELEASED").unwrap_or_else(|_| any_etcd().to_owned());
    let flags = options().with_flags(&["--bcrypt-cost=4"]);
    let mut cluster = Cluster::of(&flags, &[released.as_str(); 3]).await;
    super::enable_authentication(&cluster.members[0], &[]).await;
    let load = Workload::start(cluster.members.iter().map(|it| it.client_as("root", "secret")), 4);
    for member in &mut cluster.members {
        load.advance(300).await;
        member.stop().await;
        load.advance(100).await;
        member.boot_as(BUNDLED).await;
    }
    load.advance(300).await;
    let history = load.finish().await;
    let (calls, failed) = (history.calls.len(), history.failures());
    eprintln!("from {released}: {calls} calls, {failed} without an answer, none lost");
}
