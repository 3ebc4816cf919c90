//! Backups when the member changes or ends between two of them or during one.

use crate::backups::proxy::{Proxy, Trouble};
use crate::backups::steps::{
    LoggedBackup, another_agent, assert_restores, compact_behind, one_backup, site_for, write,
};
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::site::Site;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// All objects of the vault, by name.
fn objects(site: &Site) -> BTreeSet<PathBuf> {
    let (mut found, mut folders) = (BTreeSet::new(), vec![site.path("vault")]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                // The agent reports the failure there.
                true if path.ends_with("agents") => {}
                true => folders.push(path),
                false => drop(found.insert(path)),
            }
        }
    }
    found
}

/// 1,000 objects are some megabytes, more than the buffers between server and agent hold. So the
/// server is still sending when it is killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_killed_while_sending_leaves_no_objects() {
    let mut etcd = Etcd::start(BUNDLED).await;
    let site = site_for(&etcd).await;
    write(&etcd.client(), 1_000, 1..2).await;
    let proxy = Proxy::start(&etcd.endpoint()).await;
    let agent = another_agent(&site, &etcd, "proxied", &proxy.endpoint());
    assert!(one_backup(&site, &agent).await.succeeded);
    write(&etcd.client(), 1_000, 2..3).await;
    let before = objects(&site);
    proxy.cause(Trouble::Hold);
    let (output, ()) = tokio::join!(one_backup(&site, &agent), async {
        proxy.wait_for_hold().await;
        etcd.kill().await;
        proxy.release();
    });
    assert!(!output.succeeded && output.err.contains("stream"), "{}", output.err);
    assert_eq!(objects(&site), before, "no object was added");
    etcd.boot().await;
    let next = LoggedBackup::of(&one_backup(&site, &agent).await);
    assert!(next.hash_equal && next.alarms == 0, "{next:?}");
    assert_restores(&site, &etcd, "after-a-kill").await;
}

/// A defragmentation moves pages but does not change records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defragmentation_causes_no_upload() {
    let etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    write(&client, 4_000, 1..2).await;
    let first = LoggedBackup::of(&site.back_up().await);
    assert!(first.hash_equal && first.alarms == 0, "{first:?}");
    // A defragmentation replaces the file. It becomes smaller only if it had free pages.
    let file = |etcd: &Etcd| std::fs::metadata(etcd.database()).unwrap();
    // With new records, with a compaction that frees most pages, and without changes.
    for (name, versions, compacted) in
        [("news", 2..4, None), ("compacted", 4..34, Some(5)), ("nothing", 34..34, None)]
    {
        let count = versions.end - versions.start;
        let mut new_bytes = write(&client, 200, versions).await;
        // The compaction keeps the last version of each object, and a few more.
        match compacted {
            Some(behind) => compact_behind(&client, behind).await,
            None => new_bytes *= count,
        }
        let before = file(&etcd);
        etcd.ctl(&["defrag"]);
        let after = file(&etcd);
        assert_ne!(after.ino(), before.ino(), "{name}: the file was replaced");
        let (before, after) = (before.len(), after.len());
        assert!(after < before || compacted.is_none(), "{name}: {before} to {after}");
        let backup = LoggedBackup::of(&site.back_up().await);
        println!("{name}: {backup:?}, {new_bytes} bytes are new, the file {before} to {after}");
        assert!(backup.hash_equal && backup.alarms == 0, "{name}: {backup:?}");
        // The margin is for revisions, versions and lengths, removed records, and the small
        // buckets.
        let limit = new_bytes + 200 * 60 + 4_400 * 4 + 64 * 1024;
        assert!(backup.uploaded_bytes < limit, "{name}: {backup:?}, {new_bytes} bytes are new");
        assert_restores(&site, &etcd, name).await;
    }
}
