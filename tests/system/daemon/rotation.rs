//! A backup that succeeds opens with the present key file alone: in a key rotation, and after the
//! store has lost its root or its wrapped keys.

use super::logged::*;
use super::recorded::*;
use super::running::{Agent, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Provider, Site};
use holdfast_tests::workload::{eventually, until};

const OLD: (&str, u8) = ("first", 0x11);
const NEW: (&str, u8) = ("new", 0x22);

fn write_keys(site: &Site, keys: &[(&'static str, u8)]) {
    site.write_keys(&[Provider::Local("aesgcm", keys.to_vec())]);
}

/// Lets a hook append what it is told to a file. Gives the number of messages about a new key.
fn key_events(site: &Site) -> impl Fn() -> usize + use<> {
    let file = site.path("told");
    let hook = site.script("hook", &format!("#!/bin/sh\ncat >> {}\n", file.display()));
    configure(site, &format!("hooks: {{command: {hook}}}\n"), "");
    move || std::fs::read_to_string(&file).unwrap_or_default().matches(r#""event":"key""#).count()
}

async fn words(site: &Site, line: &str) -> String {
    Vec::from_iter(configured(site, line).await.out.split_whitespace()).join(" ")
}

#[tokio::test]
async fn the_steps_of_kubernetes_rotate_the_key_of_a_running_agent_and_its_replica() {
    let etcd = Etcd::start(any_etcd()).await;
    let (site, replica) = (Site::on_disk().with_short_timings(), Site::on_disk());
    prepare(&site, &etcd).await;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    let told = key_events(&site);
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("old key", "", 0)]).await).await;
    let before = State::of(&etcd).await;
    write_keys(&site, &[OLD, NEW]);
    site.back_up().await;
    write_keys(&site, &[NEW, OLD]);
    site.back_up().await;
    eventually(async || {
        let keys = words(&site, "vault keys").await;
        (keys.contains("not needed") && !keys.contains("still need")).then_some(()).ok_or(keys)
    })
    .await;
    until("the hook is told", || told() > 0).await;
    write_keys(&site, &[NEW]);
    write_keys(&replica, &[NEW]);
    write(&etcd.client(), [put("new key", "", 0)]).await;
    site.back_up().await;
    drop(agent);
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    before.assert_restored_by_revision(&site).await;
    before.assert_restored_by_revision(&replica).await;
    assert_eq!(told(), 1);
}

#[tokio::test]
async fn status_objects_until_a_backup_has_finished_the_rotation() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    site.back_up().await;
    let told = key_events(&site);
    write_keys(&site, &[NEW, OLD]);
    let status = configured(&site, "status").await;
    assert!(!status.succeeded && status.out.contains("the first key"), "{}", status.out);
    assert!(words(&site, "vault keys").await.contains("still needed"));
    site.back_up().await;
    assert!(configured(&site, "status").await.succeeded);
    assert_eq!(told(), 1);
    write_keys(&site, &[OLD, NEW]);
    site.back_up().await;
    assert_eq!(told(), 2, "the old key is the first again");
    write_keys(&site, &[NEW, OLD]);
    site.back_up().await;
    write_keys(&site, &[NEW]);
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_key_file_without_a_known_key_fails_the_backup_and_gets_no_data_key() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    site.back_up().await;
    write_keys(&site, &[NEW]);
    let refused = configured(&site, "backup").await;
    assert!(!refused.succeeded && messages(&refused).contains("none of its keys"));
    agent.says(503, "none of its keys").await;
    assert!(!on_vault(&site, "snapshots").await.succeeded);
    agent.stored(write(&etcd.client(), [put("the log goes on", "", 0)]).await).await;
    write_keys(&site, &[OLD]);
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    site.back_up().await;
}

#[tokio::test]
async fn a_running_agent_writes_the_root_and_all_wrapped_keys_again() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    site.back_up().await;
    agent.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    files(&site.path("vault"), "/keys").into_keys().try_for_each(std::fs::remove_file).unwrap();
    std::fs::remove_file(site.path("vault/vault")).unwrap();
    write(&etcd.client(), [put("later", "", 0)]).await;
    site.back_up().await;
    drop(agent);
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_backup_writes_a_lost_root_again_but_not_into_an_empty_folder() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    site.back_up().await;
    let replica = Site::on_disk();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    assert_eq!(files(&replica.path("vault"), "/agents/policy").len(), 2, "the node's policy");
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    for store in [&site, &replica] {
        std::fs::remove_file(store.path("vault/vault")).unwrap();
    }
    site.back_up().await;
    for store in [&site, &replica] {
        State::of(&etcd).await.assert_restored(store, &[]).await;
    }
    std::fs::rename(site.path("vault"), site.path("disk")).unwrap();
    std::fs::create_dir(site.path("vault")).unwrap();
    assert!(!configured(&site, "backup").await.succeeded);
    assert_eq!(site.path("vault").read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_backup_gets_the_lost_wrapped_keys_of_a_vault_from_its_replica() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    site.back_up().await;
    let replica = Site::on_disk();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    files(&site.path("vault"), "/keys").into_keys().try_for_each(std::fs::remove_file).unwrap();
    std::fs::remove_file(site.path("vault/vault")).unwrap();
    let first = site.path("first disk");
    std::fs::rename(site.path("vault"), &first).unwrap();
    std::fs::create_dir(site.path("vault")).unwrap();
    assert!(!configured(&site, "backup").await.succeeded);
    assert_eq!(site.path("vault").read_dir().unwrap().count(), 0, "an empty mount point");
    std::fs::rename(first, site.path("vault")).unwrap();
    site.back_up().await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    assert!(on_vault(&site, "vault check").await.succeeded);
}

#[tokio::test]
async fn an_old_replica_replaces_lost_wrapped_keys_without_bringing_back_a_retired_key() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    site.back_up().await;
    let before = State::of(&etcd).await;
    let replica = Site::on_disk();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    write_keys(&site, &[NEW, OLD]);
    site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    files(&site.path("vault"), "/keys").into_keys().try_for_each(std::fs::remove_file).unwrap();
    let opens_with = async |key| {
        write_keys(&site, &[key]);
        on_vault(&site, "snapshots").await.succeeded
    };
    write_keys(&site, &[OLD]);
    assert!(!configured(&site, "backup").await.succeeded, "a node with only the retired key");
    assert!(!opens_with(OLD).await);
    write_keys(&site, &[NEW, OLD]);
    write(&etcd.client(), [put("later", "", 0)]).await;
    site.back_up().await;
    assert!(!opens_with(OLD).await);
    assert!(opens_with(NEW).await);
    before.assert_restored_by_revision(&site).await;
    assert!(site.snapshots().await.iter().all(|entry| entry["condition"] == "restorable"));
}

#[tokio::test]
async fn an_old_replica_does_not_hide_the_wrapped_keys_of_a_current_one() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    let replicas = [Site::on_disk(), Site::on_disk()];
    for replica in &replicas {
        write(&etcd.client(), [put(replica.url(), "", 0)]).await;
        site.back_up().await;
        site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    }
    configure(&site, "", &format!("  replicas: [{}, {}]\n", replicas[0].url(), replicas[1].url()));
    files(&site.path("vault"), "/keys").into_keys().try_for_each(std::fs::remove_file).unwrap();
    site.back_up().await;
    assert!(site.snapshots().await.iter().all(|entry| entry["condition"] == "restorable"));
}

#[tokio::test]
async fn one_folder_of_wrapped_keys_is_enough_if_the_other_keeps_failing() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    site.back_up().await;
    let wrap = files(&site.path("vault"), "/keys/").into_keys().next().unwrap();
    let folder = wrap.ancestors().find(|folder| folder.ends_with("keys")).unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    // A link to itself gives an error that is worth another attempt, as a bad disk does.
    std::os::unix::fs::symlink(folder, folder).unwrap();
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn snapshots_marks_a_snapshot_that_needs_a_removed_key() {
    let (etcd, site) = super::running::cluster(3).await;
    site.init().await;
    site.back_up().await;
    write_keys(&site, &[NEW, OLD]);
    write(&etcd.client(), [put("new key", "", 0)]).await;
    site.back_up().await;
    write_keys(&site, &[OLD]);
    let snapshots = site.snapshots().await;
    let conditions = Vec::from_iter(snapshots.iter().map(|entry| &entry["condition"]));
    assert_eq!(conditions, ["restorable", "no_key"]);
    assert!(printed(&site, "snapshots").await.contains("NO KEY"));
}

#[tokio::test]
async fn an_agent_on_standby_makes_its_own_first_key_open_the_vault() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let _writer = active(&site).await;
    let other = site.neighbour();
    write_keys(&other, &[NEW, OLD]);
    let mut standby = Agent::start(&other, &[]);
    standby.logged("the first key is now").await;
    let reader = site.neighbour();
    write_keys(&reader, &[NEW]);
    assert_eq!(reader.snapshots().await[0]["condition"], "restorable");
}
