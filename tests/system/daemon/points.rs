//! Every revision between snapshots can be restored and looked at, and snapshots come from the log.

use super::logged::*;
use holdfast_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::site::{Site, assert_encrypted};
use serde_json::Value;

const SECRET: &str = "a value that nobody may see";

async fn snapshots_come_from_the_log(version: &str) {
    let (etcd, site) = (Etcd::start(version).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client, mut states) = (active(&site).await, etcd.client(), Vec::new());
    // After this, upstream's HashKV of the newest revision is wrong.
    contents::compact(&client, 0).await.unwrap();
    for round in 1..=3 {
        let lease = grant(&client, 900 + round).await;
        write(
            &client,
            [put("a", "1", lease), put("/registry/secrets/s", SECRET, 0), put("b", "", 0)],
        )
        .await;
        write(&client, [put("large", &"x".repeat(1_200_000), 0)]).await;
        states.push(State::of(&etcd).await);
        let deleted = write(&client, [delete("b"), delete("large"), put("c", "2", lease)]).await;
        agent.stored(write(&client, [put("a", "2", 0)]).await).await;
        if round > 1 {
            contents::compact(&client, deleted).await.unwrap();
        }
        site.back_up().await;
        assert_eq!(agent.metric(FROM_LOG), Some(round as f64), "{}", agent.log());
    }
    states[1].assert_restored_by_revision(&site).await;
    State::of(&etcd).await.assert_restored(&site, &["--snapshot", "latest"]).await;
    let checked = site.succeed(&site.on_vault(&["vault", "check", "--level", "3"])).await.out;
    assert_eq!(checked.matches("HashKV equals").count(), 4, "{checked}");
    site.succeed(&site.on_vault(&["drill"])).await;

    // A whole reading finds every record as the log has left it.
    etcd.ctl(&["role", "add", "reader"]);
    site.back_up().await;
    agent.logged("users or roles have changed").await;
    assert_eq!((agent.metric(FROM_LOG), agent.metric("holdfast_alarms")), (Some(3.0), Some(0.0)));
    drop(agent);
    site.assert_not_printed(&[SECRET.as_bytes()]);
    assert_encrypted(&site.path("vault"), SECRET.as_bytes());
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn snapshots_come_from_the_log_of_3_4() {
    snapshots_come_from_the_log("3.4").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn snapshots_come_from_the_log_of_3_5() {
    snapshots_come_from_the_log("3.5").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn snapshots_come_from_the_log_of_3_6() {
    snapshots_come_from_the_log("3.6").await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn snapshots_come_from_the_log_of_3_7() {
    snapshots_come_from_the_log("3.7").await;
}

#[tokio::test]
async fn snapshots_come_from_the_log_of_the_bundled_server() {
    snapshots_come_from_the_log(BUNDLED).await;
}

#[tokio::test]
async fn a_lease_whose_id_was_granted_again_has_its_new_time() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    for ttl in [900, 86_400] {
        // Most likely within one log object.
        client.lease().lease_grant(LeaseGrantRequest { ttl: 500, id: 7 }).await.unwrap();
        write(&client, [put("key", "", 7)]).await;
        client.lease().lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap();
        client.lease().lease_grant(LeaseGrantRequest { ttl, id: 7 }).await.unwrap();
        agent.stored(write(&client, [put("key", "", 7)]).await).await;
        let state = State::of(&etcd).await;
        state.assert_restored(&site, &[]).await;
        site.back_up().await;
        state.assert_restored(&site, &["--snapshot", "latest"]).await;
        client.lease().lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap();
    }
    assert_eq!(agent.metric(FROM_LOG), Some(2.0), "{}", agent.log());
}

#[tokio::test]
async fn a_deleted_key_is_found_and_brought_back() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    write(&client, [put("key", "old", 0), put("brief", "", 0)]).await;
    agent.stored(write(&client, [put("key", "new", 0), delete("brief")]).await).await;
    let (time, before) = (jiff::Timestamp::now().to_string(), State::of(&etcd).await);
    assert_eq!(printed(&site, "get key").await, "new");
    agent
        .stored(write(&client, [delete("key"), put("first", "2", 0), put("late", "", 0)]).await)
        .await;
    let member = "--name n --peer-url http://127.0.0.1:2380 --data-dir";
    let line =
        format!("restore --dry-run --snapshot latest {member} {}", site.path("planned").display());
    let plan = printed(&site, &format!("{line} -v")).await;
    assert!(
        plan.contains("clients have seen revision 5,"),
        "the log knows the high-water mark: {plan}"
    );
    contents::compact(&client, 5).await.unwrap();
    site.back_up().await;

    let changes: Vec<Value> =
        serde_json::from_str(&printed(&site, "log key -o json").await).unwrap();
    let listed: Vec<String> = changes
        .iter()
        .map(|one| format!("{} {}", one["revision"], one["change"].as_str().unwrap()))
        .collect();
    assert_eq!(listed, ["5 delete", "4 update", "3 create"]);
    assert!(changes[0]["time_ms"].as_i64() > changes[1]["time_ms"].as_i64());
    assert_eq!(
        printed(&site, "log first").await.lines().count(),
        3,
        "one change is from a snapshot"
    );
    assert_eq!(printed(&site, "get key --revision 3").await, "old");
    assert_eq!(printed(&site, "get first --revision 3").await, "1");
    assert_eq!(printed(&site, &format!("get key --time {time}")).await, "new");
    assert_eq!(printed(&site, "ls --revision 3").await, "brief\nfirst\nkey\n");
    assert_eq!(printed(&site, "diff @2 @4").await, "+ key\n");
    assert_eq!(printed(&site, "diff latest @4").await, "~ first\n+ key\n- late\n");
    before.assert_restored(&site, &["--before-delete", "key"]).await;
    let refusal = site.refuse(&site.on_vault(&["ls", "--revision", "6"])).await;
    assert!(refusal.contains("reaches revision 5"), "{refusal}");
}

#[tokio::test]
async fn a_compaction_that_overtakes_the_log_is_an_alarm_and_a_snapshot() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let client = etcd.client();
    active(&site).await.stored(write(&client, [put("logged", "", 0)]).await).await;
    for value in ["4", "5", "6"] {
        write(&client, [put("missed", value, 0)]).await;
    }
    contents::compact(&client, 6).await.unwrap();
    let mut agent = active(&site).await;
    agent.until("holdfast_snapshot_revision", |revision| revision == 6.0).await;
    let (_, health) = agent.page("/healthz").unwrap();
    assert!(health.contains("alarm: revisions 4 to 6 are missing"), "{health}");
    agent.stored(write(&client, [delete("logged"), put("first", "2", 0)]).await).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    let refusal = site.refuse(&site.on_vault(&["ls", "--revision", "4"])).await;
    assert!(refusal.contains("etcd compacted them"), "{refusal}");
    assert_eq!(printed(&site, "diff @3 @7").await, "~ first\n- logged\n+ missed\n");
}

#[tokio::test]
async fn a_rollback_after_the_snapshot_begins_a_timeline() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    etcd.stop().await;
    holdfast_tests::etcd::run(
        std::process::Command::new("cp").arg("-a").arg(etcd.data_dir()).arg(site.path("copy")),
    );
    etcd.boot().await;
    active(&site).await.stored(write(&etcd.client(), [put("lost", "", 0)]).await).await;
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    std::fs::rename(site.path("copy"), etcd.data_dir()).unwrap();
    etcd.boot().await;
    // The revisions go on without a gap.
    for key in ["other", "history"] {
        write(&etcd.client(), [put(key, "", 0)]).await;
    }
    let mut agent = super::running::Agent::start(&site, &[]);
    agent.logged("it has other records from revision 3 on").await;
    agent.stored(4).await;
    agent.stored(write(&etcd.client(), [put("more", "", 0)]).await).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    assert_eq!(printed(&site, "ls --revision 3").await, "first\nother\n");
}
