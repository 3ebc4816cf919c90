//! An agent restarts while its vault is away. Its log goes on in the replica.

use super::logged::*;
use super::recorded::files;
use super::running::{Agent, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;
use std::fs;

const REACHABLE: &str = "holdfast_store_reachable";

async fn with_replica(etcd: &Etcd) -> (Site, Site) {
    let (site, replica) = (Site::on_disk().with_short_timings(), Site::on_disk());
    prepare(&site, etcd).await;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    (site, replica)
}

async fn until_it_has(store: &Site, key: &str) {
    eventually(async || {
        store.run(&store.on_vault(&["get", key])).await.succeeded.then_some(()).ok_or(key)
    })
    .await;
}

/// Writes a key, and waits until the replica has it.
async fn copied(etcd: &Etcd, replica: &Site, key: &str) {
    write(&etcd.client(), [put(key, "", 0)]).await;
    until_it_has(replica, key).await;
}

/// An agent that has noted its epoch in its state file, and whose log arrives in the replica.
async fn logging<'a>(etcd: &Etcd, site: &'a Site, replica: &Site) -> Agent<'a> {
    let mut agent = active(site).await;
    agent.until(&recovery_point(replica), |seconds| seconds > 0.0).await;
    let state = || fs::read_to_string(site.path("state/agent.json")).unwrap();
    agent.wait("its epoch", |_| !state().contains("\"epoch\": 0")).await;
    copied(etcd, replica, "logged").await;
    agent
}

#[tokio::test]
async fn the_replica_gets_every_write_over_a_stop_and_a_kill_and_the_vault_catches_up() {
    let etcd = Etcd::start(any_etcd()).await;
    let (site, replica) = with_replica(&etcd).await;
    let mut agent = logging(&etcd, &site, &replica).await;
    fs::rename(site.path("vault"), site.path("away")).unwrap();
    // The mount point of the missing disk.
    fs::create_dir(site.path("vault")).unwrap();
    for signal in ["TERM", "KILL"] {
        agent.signal(signal);
        agent.ended().await;
        agent = Agent::start(&site, &[]);
        copied(&etcd, &replica, signal).await;
    }
    agent.says(503, "waits in the spool").await;
    assert_eq!(agent.metric(REACHABLE), Some(0.0));
    assert_eq!(agent.metric("holdfast_problems{kind=\"log_upload\"}"), Some(1.0));
    State::of(&etcd).await.assert_restored(&replica, &[]).await;
    assert!(files(&site.path("vault"), "").is_empty());

    fs::rename(site.path("away"), site.path("vault")).unwrap();
    copied(&etcd, &replica, "back").await;
    until_it_has(&site, "back").await;
    agent.until(REACHABLE, |reachable| reachable == 1.0).await;
    agent.says(200, "ok").await;
    let state = State::of(&etcd).await;
    for store in [&site, &replica] {
        state.assert_restored(store, &[]).await;
        store.succeed(&store.on_vault(&["vault", "check"])).await;
    }
}

#[tokio::test]
async fn an_agent_on_an_old_disk_adds_nothing_to_the_replica() {
    let etcd = Etcd::start(any_etcd()).await;
    let (site, replica) = with_replica(&etcd).await;
    let mut agent = logging(&etcd, &site, &replica).await;
    agent.signal("STOP");
    let old = files(&site.path("state/log"), "").into_keys();
    let old = Vec::from_iter(old.map(|path| (fs::read(&path).unwrap(), path)));
    agent.signal("CONT");
    copied(&etcd, &replica, "later").await;
    drop(agent);
    files(&site.path("state/log"), "").keys().for_each(|path| fs::remove_file(path).unwrap());
    old.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    fs::rename(site.path("vault"), site.path("away")).unwrap();

    agent = Agent::start(&site, &[]);
    agent.logged("it has later objects than this agent's disk").await;
    agent.says(503, "cannot begin the revision log").await;
}
