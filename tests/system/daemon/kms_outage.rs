//! The KMS fails while the agents run. No duty stops, because the keys are in memory.

use super::logged::*;
use super::running::{Agent, configure};
use holdfast_api::etcdserverpb::PutRequest;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::kms::KeyPlugin;
use holdfast_tests::site::{Provider, Site};
use holdfast_tests::workload::eventually;

const REACHABLE: &str = "holdfast_key_service_reachable";
const PREPARED: &str = "Opened and wrapped data keys in advance.";

async fn site_with(plugin: &KeyPlugin, etcd: &Etcd) -> Site {
    let site = Site::on_disk().with_short_timings();
    site.write_keys(&[Provider::Kms("hsm", plugin.endpoint())]);
    prepare(&site, etcd).await;
    site
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn a_standby_takes_over_the_log_and_stores_a_snapshot() {
    let (mut plugin, etcd) = (KeyPlugin::start(), Etcd::start(any_etcd()).await);
    let (site, client) = (site_with(&plugin, &etcd).await, etcd.client());
    let other = site.neighbour();
    std::fs::copy(site.keys(), other.keys()).unwrap();
    let mut first = active(&site).await;
    first.stored(write(&client, [put("before", "", 0)]).await).await;
    let mut second = Agent::start(&other, &[]);
    second.logged("Standby").await;
    second.logged(PREPARED).await;

    plugin.kill();
    drop(first);
    second.stored(write(&client, [put("during", "", 0)]).await).await;
    other.back_up().await;
    second.until(REACHABLE, |reachable| reachable == 0.0).await;
    second.stored(write(&client, [put("after the snapshot", "", 0)]).await).await;
    // Nothing is left of the agents but what they have stored.
    drop(second);
    plugin.restart();
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn a_full_etcd_is_freed() {
    let flags = ["--quota-backend-bytes=4194304", "--backend-batch-limit=1"];
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_flags(&flags)).await;
    let (mut plugin, client) = (KeyPlugin::start(), etcd.client());
    let site = site_with(&plugin, &etcd).await;
    configure(
        &site,
        &format!("care: {{onNoSpace: true, dataDir: {}}}\n", etcd.data_dir().display()),
        "",
    );
    let mut agent = active(&site).await;
    agent.logged(PREPARED).await;

    plugin.kill();
    // That is three times the quota.
    for _ in 0..60 {
        let large =
            PutRequest { key: "large".into(), value: vec![7; 200_000], ..Default::default() };
        eventually(async || {
            // A small write waits for the room at less cost.
            client.kv().put(PutRequest { key: "small".into(), ..Default::default() }).await?;
            client.kv().put(large.clone()).await
        })
        .await;
    }
    agent.logged("Reclaimed space.").await;
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn a_key_that_a_healthy_kms_has_lost_is_no_outage() {
    let (plugin, etcd) = (KeyPlugin::start(), Etcd::start(any_etcd()).await);
    let site = site_with(&plugin, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("before", "", 0)]).await).await;
    plugin.rotate("kek-2");
    plugin.lose("kek-1");
    agent.until("holdfast_problems{kind=\"vault_loss\"}", |problems| problems == 1.0).await;
}
