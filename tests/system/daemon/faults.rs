//! A fault at each call of a backup that makes its snapshot from the log.

use super::logged::*;
use super::running::configure;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::google::{Fault, Faults, Google};
use holdfast_tests::site::Site;

async fn nothing_is_lost(fault: Fault) {
    let (etcd, google) = (Etcd::start(any_etcd()).await, Google::start(1).await);
    let site = Site::in_store("gs://backups/prod", google.environment());
    prepare(&site, &etcd).await;
    configure(&site, "prune:\n  enabled: false\n", "");
    let (mut agent, client, mut revisions) = (active(&site).await, etcd.client(), Vec::new());
    for call in 0.. {
        revisions.push(write(&client, [put("key", &call.to_string(), 0)]).await);
        let newest = write(&client, [put("key", "in the snapshot", 0)]).await;
        google.set(Faults { once: Some((call, fault)), ..Faults::default() });
        let backup = site
            .run(&["agent", "--once", "--config", site.path("agent.yaml").to_str().unwrap()])
            .await;
        if google.heal().once.is_some() {
            break;
        }
        if !backup.succeeded {
            site.back_up().await;
        }
        agent.stored(newest).await;
        contents::compact(&client, newest).await.unwrap();
    }
    assert!(revisions.len() > 25, "{revisions:?}");
    assert_eq!(agent.metric(INCIDENTS), Some(0.0));
    drop(agent);
    for (call, revision) in revisions.iter().enumerate() {
        assert_eq!(
            printed(&site, &format!("get key --revision {revision}")).await,
            call.to_string()
        );
    }
    let changes = printed(&site, "log key").await;
    assert_eq!(changes.matches("Z ").count(), 2 * revisions.len(), "each is in the log: {changes}");
    site.succeed(&site.on_vault(&["vault", "check", "--level", "3"])).await;
    println!("{fault:?}: {} calls", revisions.len());
}

#[tokio::test]
async fn the_store_is_full() {
    nothing_is_lost(Fault::Full).await;
}

#[tokio::test]
async fn the_answer_is_cut() {
    nothing_is_lost(Fault::Cut).await;
}

#[tokio::test]
async fn the_call_arrives_late() {
    nothing_is_lost(Fault::Late).await;
}

#[tokio::test]
async fn the_store_lies() {
    nothing_is_lost(Fault::Corrupt).await;
}

#[tokio::test]
async fn the_log_goes_on_when_its_spool_cannot_be_written() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("spooled", "", 0)]).await).await;
    std::fs::rename(site.path("state/log"), site.path("gone")).unwrap();
    for key in ["from", "memory"] {
        agent.stored(write(&etcd.client(), [put(key, "", 0)]).await).await;
    }
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}
