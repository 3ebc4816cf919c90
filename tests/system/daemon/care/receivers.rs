//! A receiver of hooks hears a problem of the cluster once, whichever nodes name it.

use super::{Rig, add_hook, hears};
use crate::daemon::logged::{active, reconfigure};
use crate::daemon::running::Agent;
use holdfast_peers::any_etcd;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;

const SPACE: &str = "of its quota";
const CALLED: &str = "Called the hook.";

fn times_heard(site: &Site) -> usize {
    std::fs::read_to_string(site.path("hook")).unwrap_or_default().matches(SPACE).count()
}

/// Starts an agent on `site` once the status names the log's writer, and waits until it stands by.
async fn standby(site: &Site) -> Agent<'_> {
    eventually(async || {
        let status =
            site.run(&["status", "--config", site.path("agent.yaml").to_str().unwrap()]).await;
        status.out.contains("(in ").then_some(()).ok_or(status.out)
    })
    .await;
    let mut agent = Agent::start(site, &[]);
    agent.logged("Standby").await;
    agent
}

#[tokio::test]
async fn a_receiver_that_only_a_standby_names_hears_of_a_full_database() {
    let rig = Rig::start(any_etcd(), 1, "").await;
    let other = rig.site.neighbour();
    reconfigure(&other, "hooks:", "# hooks:");
    add_hook(&other);
    let mut first = active(&rig.site).await;
    let mut second = standby(&other).await;
    rig.fill(1, 85).await;
    hears(&mut first, &rig.site, SPACE).await;
    hears(&mut second, &other, SPACE).await;
}

#[tokio::test]
async fn a_receiver_of_both_nodes_hears_it_once_over_a_failover_and_then_its_end() {
    let rig = Rig::start(any_etcd(), 1, "").await;
    let (site, other) = (&rig.site, rig.site.neighbour());
    let mut first = active(site).await;
    let mut second = standby(&other).await;
    rig.fill(1, 85).await;
    hears(&mut first, site, SPACE).await;
    // The agent remembers a call only when the program has ended.
    let state = || std::fs::read_to_string(site.path("state/agent.json")).unwrap();
    first.wait("the call is remembered", |_| state().contains("care-space-urgent")).await;
    let before = times_heard(site);
    // A successor that is faster than the writer's record tells again.
    second.signal("STOP");
    first.signal("TERM");
    first.ended().await;
    second.signal("CONT");
    let state = || std::fs::read_to_string(other.path("state/agent.json")).unwrap_or_default();
    second.wait("the successor knows it", |_| state().contains("care-space-urgent")).await;
    assert_eq!(times_heard(site), before, "{}", second.tail());
    assert!(first.log().contains(CALLED) && !second.log().contains(CALLED));
    let revision = rig.revision().await.to_string();
    rig.etcd().ctl(&["compact", "--physical", &revision]);
    rig.etcd().ctl(&["defrag", "--command-timeout=1m"]);
    hears(&mut second, site, "no longer needs care").await;
}

#[tokio::test]
async fn the_standby_tells_a_receiver_that_the_writer_cannot_reach() {
    let rig = Rig::start(any_etcd(), 1, "").await;
    let (site, other) = (&rig.site, rig.site.neighbour());
    // The same command on both nodes, which fails on the first.
    let (broken, hook) = (site.path("broken"), site.path("hook"));
    let script = format!("! grep -qx $PPID {} && cat >> {}", broken.display(), hook.display());
    for site in [site, &other] {
        reconfigure(site, "hooks:", &format!("hooks: {{command: [sh, -c, '{script}']}}\n# "));
    }
    let mut first = active(site).await;
    std::fs::write(broken, first.id().to_string()).unwrap();
    let mut second = standby(&other).await;
    rig.fill(1, 85).await;
    first.logged("Calling the hook failed.").await;
    hears(&mut second, site, SPACE).await;
}
