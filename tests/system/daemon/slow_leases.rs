//! A lease keeps its TTL although etcd tells it too late for the log object that names the lease.

use super::logged::*;
use super::running::Agent;
use holdfast_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_tests::watch_proxy;
use holdfast_tests::workload::eventually;
use std::time::Duration;

const NEVER_TOLD: &str = "never told the TTL of 1 lease";

/// An agent that has stored a key with a new lease, and the state with that key.
async fn stored_late<'a>(site: &'a Site, etcd: &Etcd, delay_seconds: u64) -> (Agent<'a>, State) {
    prepare(site, etcd).await;
    let (proxy, delay) = watch_proxy::delaying(&etcd.endpoint(), "/LeaseTimeToLive").await;
    reconfigure(site, &etcd.endpoint(), &proxy);
    let (mut agent, client) = (active(site).await, etcd.client());
    delay.send_replace(Duration::from_secs(delay_seconds));
    let lease = grant(&client, 100_000).await;
    agent.stored(write(&client, [put("lock", "", lease)]).await).await;
    reconfigure(site, &proxy, &etcd.endpoint());
    (agent, State::of(etcd).await)
}

async fn plan(site: &Site, state: &State) -> String {
    let (revision, folder) = (state.contents.revision.to_string(), site.path("planned"));
    let line = ["restore", "--dry-run", "--revision", &revision, "--data-dir"];
    let ran = site.run(&site.on_vault(&[&line[..], &[folder.to_str().unwrap()]].concat())).await;
    assert_eq!(ran.code, 0, "{}", ran.err);
    ran.out + &ran.err
}

#[tokio::test]
async fn a_later_list_tells_the_ttl() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let (_agent, state) = stored_late(&site, &etcd, 2).await;
    assert_restored_once_told(&site, &state).await;
}

#[tokio::test]
async fn the_list_of_the_next_agent_tells_the_ttl_although_nothing_is_written() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let (agent, state) = stored_late(&site, &etcd, 3600).await;
    drop(agent);
    let _next = active(&site).await;
    assert_restored_once_told(&site, &state).await;
}

async fn assert_restored_once_told(site: &Site, state: &State) {
    eventually(async || match plan(site, state).await {
        plan if plan.contains(NEVER_TOLD) => Err(plan),
        _ => Ok(()),
    })
    .await;
    state.assert_restored_by_revision(site).await;
}

#[tokio::test]
async fn an_id_that_is_granted_again_gets_its_new_ttl() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (proxy, delay) = watch_proxy::delaying(&etcd.endpoint(), "/LeaseTimeToLive").await;
    reconfigure(&site, &etcd.endpoint(), &proxy);
    let (mut agent, client) = (active(&site).await, etcd.client());
    for ttl in [1000, 100_000] {
        drop(client.lease().lease_revoke(LeaseRevokeRequest { id: 7 }).await);
        client.lease().lease_grant(LeaseGrantRequest { id: 7, ttl }).await.unwrap();
        agent.stored(write(&client, [put("lock", "", 7)]).await).await;
        delay.send_replace(Duration::from_secs(2));
    }
    assert_restored_once_told(&site, &State::of(&etcd).await).await;
}

#[tokio::test]
async fn a_later_snapshot_tells_the_ttl_or_the_end() {
    for has_ended in [false, true] {
        let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
        let (agent, mut state) = stored_late(&site, &etcd, 3600).await;
        drop(agent);
        assert!(plan(&site, &state).await.contains(NEVER_TOLD));
        let (client, (id, ttl)) = (etcd.client(), state.leases.iter_mut().next().unwrap());
        if has_ended {
            client.lease().lease_revoke(LeaseRevokeRequest { id: *id }).await.unwrap();
            *ttl = 10;
        }
        write(&client, [put("later", "", 0)]).await;
        site.back_up().await;
        assert!(!plan(&site, &state).await.contains(NEVER_TOLD));
        state.assert_restored_by_revision(&site).await;
    }
}
