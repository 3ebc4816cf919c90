//! What one agent of a cluster must not undo of the other's work.

use super::logged::*;
use super::recorded::{configured, files};
use super::running::{Agent, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;

async fn set_new_recovery_key(site: &Site) -> String {
    let printed = site.succeed(&["vault", "recovery-key"]).await.out;
    let line = printed.lines().find(|line| line.contains("recoveryRecipient")).unwrap();
    configure(site, "", &format!("{line}\n"));
    line.to_owned()
}

#[tokio::test]
async fn an_agent_with_another_recovery_key_raises_an_alarm_until_the_rewrap() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let other = site.neighbour();
    let (current, old) = (set_new_recovery_key(&site).await, set_new_recovery_key(&other).await);
    // First the rewrap is forgotten, and then the other agent's configuration.
    let assert_reported_after_backup = async |node: &Site| {
        write(&etcd.client(), [put("key", "", 0)]).await;
        node.back_up().await;
        let status = configured(&site, "status").await;
        assert!(!status.succeeded && status.out.contains("is not wrapped"), "{}", status.out);
    };
    assert_reported_after_backup(&site).await;
    assert!(configured(&site, "vault rewrap").await.succeeded);
    assert_reported_after_backup(&other).await;

    reconfigure(&other, &old, &current);
    let mut agent = active(&other).await;
    agent.says(503, "the recovery key does not open everything").await;
    assert!(configured(&site, "vault rewrap").await.succeeded);
    agent.says(200, "ok").await;

    // A rewrap on a node with another key leaves all data wrapped for that one.
    reconfigure(&site, &current, &old);
    assert!(configured(&site, "vault rewrap").await.out.contains("It REPLACES"));
    agent.says(503, old.split_whitespace().last().unwrap()).await;
}

#[tokio::test]
async fn a_standby_does_not_take_the_number_of_a_lost_commit() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let other = site.neighbour();
    other.back_up().await;
    write(&etcd.client(), [put("lost", "", 0)]).await;
    site.back_up().await;
    let chain = site.path("vault/c").read_dir().unwrap().next().unwrap().unwrap().path();
    let commits = chain.join("commit/0").read_dir().unwrap();
    let newest = commits.map(|entry| entry.unwrap().path()).max().unwrap();
    std::fs::rename(&newest, site.path("lost")).unwrap();
    let mut agent = Agent::start(&other, &[]);
    agent.logged("although the agent had seen it").await;
    assert!(!newest.exists());
    std::fs::rename(site.path("lost"), &newest).unwrap();
    agent.until(ACTIVE, |active| active == 1.0).await;
}

#[tokio::test]
async fn a_rewrap_does_not_give_the_recovery_key_to_another_vault() {
    let (etcd, site, other) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    other.init().await;
    set_new_recovery_key(&site).await;
    let refused = configured(&site, &format!("vault rewrap --from {}", other.url())).await;
    assert!(!refused.succeeded && refused.err.contains("to another cluster"), "{}", refused.err);
}

#[tokio::test]
async fn a_standby_prunes_only_if_the_active_agent_does_not() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (_active, other) = (active(&site).await, site.neighbour());
    let mut standby = Agent::start(&other, &[]);
    standby.logged("Standby").await;
    let hint = files(&site.path("vault"), "/hint").pop_first().unwrap().0;
    write(&etcd.client(), [put("key", "1", 0)]).await;
    other.back_up().await;
    standby.logged("Another agent has done this job").await;
    // A prune begins with the hint.
    std::fs::remove_file(&hint).unwrap();
    write(&etcd.client(), [put("key", "2", 0)]).await;
    other.back_up().await;
    standby.wait("its own prune", |_| hint.exists()).await;
}
