//! A list that took long to read, which the console shows for a while.

use crate::daemon::logged::{active, delete, prepare, put, write};
use holdfast_tests::console::Console;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::site::Site;

#[tokio::test]
async fn the_timeline_marks_a_new_deletion_or_says_that_it_has_not() {
    let (etcd, site) = (Etcd::start(BUNDLED).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    for round in 0..100 {
        let keys = Vec::from_iter((0..100).map(|key| format!("early/{round}/{key}")));
        write(&client, keys.iter().map(|key| put(key, "1", 0))).await;
        write(&client, keys.iter().map(|key| delete(key))).await;
    }
    agent.stored(write(&client, [put("late", "1", 0)]).await).await;
    let command = site.command(&site.on_vault(&["console", "--refresh", "1s"]));
    let console = Console::logged_in(command).await;
    let cluster = console.first_cluster().await;
    console.shows(&format!("{cluster}deletions?since=all"), "early/").await;

    let revision = write(&client, [delete("late")]).await;
    console.shows(&format!("{cluster}deletions?all=1&reach={revision}"), ">late<").await;
    let page = console.get(&format!("{cluster}timeline")).await.1;
    assert!(page.contains("Deleted: late") || page.contains("are not marked"), "{page}");
}
