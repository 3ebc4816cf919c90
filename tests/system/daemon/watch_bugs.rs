//! A watch that drops, doubles or reorders events never gets into a snapshot.

use super::logged::*;
use holdfast_api::mvccpb::Event;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_tests::{contents, watch_proxy};

/// The events are: 3 puts a; 4 puts b, deletes a, puts c; 5 puts d; 6 puts e.
async fn is_detected(bug: fn(&mut Vec<Event>), alarm: &str) -> Site {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let client = etcd.client();
    write(&client, [put("a", "", 0)]).await;
    write(&client, [put("b", "", 0), delete("a"), put("c", "", 0)]).await;
    write(&client, [put("d", "", 0)]).await;
    write(&client, [put("e", "", 0)]).await;
    // The watch has to catch up, so they come in one response.
    let proxy = watch_proxy::start(&etcd.endpoint(), move |events| {
        if events.len() == 6 {
            bug(events);
        }
    })
    .await;
    reconfigure(&site, &etcd.endpoint(), &proxy);
    let mut agent = active(&site).await;
    agent.stored(6).await;
    contents::compact(&client, 5).await.unwrap();
    site.back_up().await;
    agent.logged(alarm).await;
    let log = agent.log();
    let first_backup = log.lines().find(|line| line.contains("Round complete")).unwrap();
    assert!(first_backup.contains("whole=true"), "{first_backup}");
    State::of(&etcd).await.assert_restored(&site, &["--snapshot", "latest"]).await;
    drop(agent);
    site
}

#[tokio::test]
async fn a_dropped_revision() {
    is_detected(|events| drop(events.remove(4)), "revision 6 where 5 was due").await;
}

/// As in etcd's issues 18089 and 19179.
#[tokio::test]
async fn a_dropped_deletion() {
    let site = is_detected(|events| drop(events.remove(2)), "Revisions that differ: 4").await;
    assert_eq!(
        printed(&site, "ls --revision 5").await,
        "b\nc\nd\nfirst\n",
        "the snapshot is preferred"
    );
    let doubtful = site.run(&site.on_vault(&["ls", "--revision", "4"])).await;
    assert_eq!(doubtful.code, 3);
    let doubtful = doubtful.err;
    assert!(
        doubtful.contains("WARNING: the log after revision 2 did not give etcd's HashKV"),
        "{doubtful}"
    );
}

#[tokio::test]
async fn a_doubled_event() {
    is_detected(|events| events.insert(4, events[4].clone()), "revision 5 twice").await;
}

#[tokio::test]
async fn reordered_revisions() {
    is_detected(|events| events.swap(4, 5), "revision 6 where 5 was due").await;
}

#[tokio::test]
async fn reordered_events_of_a_revision() {
    is_detected(|events| events.swap(1, 3), "Revisions that differ: 4").await;
}
