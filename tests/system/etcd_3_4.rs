//! Debian 12's etcd 3.4, where it differs from later versions.

use crate::bundled::services::page;
use crate::daemon::logged::{FROM_LOG, State, active, delete, grant, prepare, put, write};
use crate::daemon::recorded::{messages, on_vault, plan};
use crate::growth::check_growth;
use holdfast_peers::{VERSIONS, program};
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, Options, free_ports};
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use holdfast_tests::{contents, seed};

async fn backed_up(version: &str) -> (Etcd, Site) {
    let (etcd, site) = (Etcd::start(version).await, Site::on_disk());
    prepare(&site, &etcd).await;
    (etcd, site)
}

async fn restored(site: &Site, options: &[&str]) -> Etcd {
    let data_dir = site.restore("old", "3.4", options).await;
    Etcd::start_with(Options::new("3.4").with_data_dir(&data_dir)).await
}

fn drill_on_3_4() -> String {
    format!("drill --server {}", program("etcd", "3.4").display())
}

async fn assert_drills_reach_l6(site: &Site) {
    for line in ["drill", &drill_on_3_4()] {
        let drill = on_vault(site, line).await;
        assert!(drill.out.contains("PASSED: verified up to L6"), "{line}: {}", drill.out);
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn logged_revision_is_restored_with_a_bump_and_can_be_upgraded() {
    let (etcd, site) = backed_up("3.4").await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    let lease = grant(&client, 900).await;
    let revision = write(&client, [put("leased", "1", lease), delete("first")]).await;
    let wanted = State::of(&etcd).await;
    agent.stored(write(&client, [delete("leased"), put("later", "2", 0)]).await).await;
    assert_drills_reach_l6(&site).await;
    wanted.assert_restored_by_revision(&site).await;

    let mut etcd = restored(&site, &["--revision", &revision.to_string(), "--bump", "1000"]).await;
    let refusal = etcd.ctl_refused(&["get", "leased", "--rev", &revision.to_string()]).await;
    assert!(refusal.contains("has been compacted"), "{refusal}");
    for version in ["3.4", "3.5"] {
        etcd.kill().await;
        etcd.boot_as(version).await;
        let found = State::of(&etcd).await;
        assert_eq!(wanted.contents.differences(&found.contents), [""; 0]);
        assert_eq!((found.contents.revision, &found.leases), (revision + 1000, &wanted.leases));
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn hash_is_compared_after_a_compaction_that_drops_the_newest_record() {
    let (etcd, site) = backed_up("3.4").await;
    let client = etcd.client();
    write(&client, [put("kept", "1", 0)]).await;
    let deleted = write(&client, [delete("first")]).await;
    site.back_up().await;
    contents::compact(&client, deleted).await.unwrap();
    etcd.ctl(&["defrag"]);
    let backup = site.back_up().await.out;
    assert!(backup.contains("HashKV equals"), "{backup}");
    assert_drills_reach_l6(&site).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn log_is_audited_and_a_changed_password_is_backed_up() {
    let (etcd, site) = backed_up("3.4").await;
    etcd.ctl(&["user", "add", "root:old"]);
    site.back_up().await;
    let mut agent = active(&site).await;
    etcd.ctl(&["user", "delete", "root"]);
    etcd.ctl(&["user", "add", "root:new"]);
    agent.stored(write(&etcd.client(), [put("second", "2", 0)]).await).await;
    site.back_up().await;
    agent.logged("The revision log gives the member's HashKV").await;
    assert_eq!(agent.metric(FROM_LOG), Some(0.0));

    let etcd = restored(&site, &[]).await;
    etcd.ctl(&["auth", "enable"]);
    assert_eq!(contents::read(&etcd.client_as("root", "new")).await.unwrap().records.len(), 2);
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn member_with_an_older_index_in_its_file_is_no_rollback() {
    let (mut cluster, site) = (Cluster::start(Options::new("3.4"), 2).await, Site::on_disk());
    // A raft snapshot saves the index, and a lease does not.
    let saving = &mut cluster.members[0];
    saving.kill().await;
    saving.flags().push("--snapshot-count=5".to_owned());
    saving.boot().await;
    let client = saving.client();
    prepare(&site, saving).await;
    for _ in 0..40 {
        grant(&client, 900).await;
    }
    for member in &cluster.members {
        site.configure_agent(member, Login::default());
        let backup = site.back_up().await.out;
        assert!(!backup.contains("ALARM"), "{backup}");
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn restored_member_grows_to_three_over_tls() {
    check_growth("3.4", &["second", "third"], None).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn bundled_server_does_not_join() {
    let (etcd, site, ports) = (Etcd::start("3.4").await, Site::on_disk(), free_ports());
    let line = format!(
        "join --endpoints {} --name new --data-dir {} --peer-url http://127.0.0.1:{} \
         --client-url http://127.0.0.1:{}",
        etcd.endpoint(),
        site.path("new").display(),
        ports.peer,
        ports.client
    );
    let refusal = site.refuse(&line.split(' ').collect::<Vec<_>>()).await;
    assert!(refusal.contains("cannot run in a cluster with etcd 3.4"), "{refusal}");
    assert_eq!(etcd.ctl(&["member", "list"]).lines().count(), 1);
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn data_of_a_later_version_is_refused() {
    let (_etcd, site) = backed_up(BUNDLED).await;
    for line in [plan(&site, "--target 3.4"), drill_on_3_4()] {
        let output = on_vault(&site, &line).await;
        let said = messages(&output);
        assert!(!output.succeeded && said.contains("data of etcd 3.6 for etcd 3.4"), "{said}");
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn hard_cases_restore_to_every_version() {
    let (source, site, (user, password)) = (Etcd::start("3.4").await, Site::on_disk(), seed::ROOT);
    seed::records(&source.client()).await.unwrap();
    seed::authentication(&source.client()).await.unwrap();
    site.configure_agent(&source, Login { user: Some(seed::ROOT), ..Login::default() });
    site.init().await;
    site.back_up().await;
    assert_drills_reach_l6(&site).await;
    let wanted = contents::read(&source.client_as(user, password)).await.unwrap();
    for target in ["3.4"].into_iter().chain(VERSIONS) {
        let data_dir = site.restore(target, target, &[]).await;
        let etcd = Etcd::start_with(Options::new(target).with_data_dir(&data_dir)).await;
        let found = contents::read(&etcd.client_as(user, password)).await.unwrap();
        assert_eq!(wanted.differences(&found), [""; 0], "{target}");
        assert!(contents::read(&etcd.client()).await.is_err(), "{target} needs no login");
    }
}

/// Its database has the member, but not the index of the entry that added it.
#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn bundled_server_takes_over_a_member_that_has_written_no_key() {
    let mut etcd = Etcd::start("3.4").await;
    eventually(async || {
        let versions = page(&etcd, "version").await;
        versions.contains(r#""etcdcluster":"3.4"#).then_some(()).ok_or(versions)
    })
    .await;
    etcd.stop().await;
    etcd.boot_as(BUNDLED).await;
    assert_eq!(write(&etcd.client(), [put("first", "1", 0)]).await, 2);
}
