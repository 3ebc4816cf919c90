//! Backups after the first one: each reads the whole database, and stores only what is new. A proxy
//! between agent and member damages or interrupts the stream.

mod breaks;
mod proxy;
mod races;
mod steps;

use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::seed;
use proxy::{Proxy, Trouble};
use steps::{LoggedBackup, assert_restores, compact_behind, site_for, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_uploads_little_more_than_new_records() {
    let etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    seed::records(&client).await.unwrap();
    write(&client, 4_000, 1..2).await;
    let first = LoggedBackup::of(&site.back_up().await);
    assert!(first.hash_equal && first.alarms == 0, "{first:?}");
    let new_bytes = write(&client, 500, 2..22).await;
    compact_behind(&client, 10).await;
    let second = LoggedBackup::of(&site.back_up().await);
    assert!(second.hash_equal && second.alarms == 0, "{second:?}");
    // The margin is for revisions, versions and lengths, removed records, and the small buckets.
    let limit = new_bytes + 500 * 100 + 64 * 1024;
    println!("{first:?}\n{second:?}\nthe new records have {new_bytes} bytes");
    assert!(second.uploaded_bytes < limit, "{second:?}, {new_bytes} bytes are new");
    assert_restores(&site, &etcd, "after-updates").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_compaction_does_not_affect_a_backup() {
    let mut etcd = seed::half_compacted(BUNDLED).await.unwrap();
    // The flags make the compaction pause, so the second half does not begin.
    etcd.boot().await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    let first = LoggedBackup::of(&site.back_up().await);
    write(&client, 5, 1..2).await;
    let second = LoggedBackup::of(&site.back_up().await);
    assert!(second.alarms == 0, "{first:?} {second:?}");
    assert_eq!(second.records, first.records + 5, "only the new records are added");
    assert_restores(&site, &etcd, "half-compacted").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_or_cut_streams_are_never_stored() {
    let etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    write(&client, 100, 1..2).await;
    site.back_up().await;
    let proxy = Proxy::start(&etcd.endpoint()).await;
    let config = std::fs::read_to_string(site.path("agent.yaml")).unwrap();
    let config = config.replace(&etcd.endpoint(), &proxy.endpoint());
    std::fs::write(site.path("agent.yaml"), config).unwrap();
    let agent = site.path("agent.yaml").display().to_string();
    for (version, trouble) in [(2, Trouble::Flip), (3, Trouble::Cut)] {
        write(&client, 100, version..version + 1).await;
        let before = site.snapshots().await.len();
        proxy.cause(trouble);
        let output = site.refuse(&["agent", "--once", "--config", &agent]).await;
        assert!(output.contains("stream"), "{trouble:?}: {output}");
        proxy.cause(Trouble::None);
        assert_eq!(site.snapshots().await.len(), before, "{trouble:?}: no snapshot is saved");
        let next = LoggedBackup::of(&site.back_up().await);
        assert!(next.hash_equal && next.alarms == 0, "{trouble:?}: {next:?}");
    }
    assert_restores(&site, &etcd, "after-troubles").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_history_begins_a_timeline() {
    let mut etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    write(&client, 60, 1..2).await;
    site.back_up().await;
    // An old copy of the data directory, which somebody restores without Holdfast.
    etcd.stop().await;
    let copy = tempfile::tempdir().unwrap();
    let copied = copy.path().join("data");
    copy_folder(etcd.data_dir(), &copied);
    etcd.boot().await;
    write(&etcd.client(), 60, 2..3).await;
    site.back_up().await;
    // The member returns to the old state, which is older than the vault's newest snapshot.
    etcd.stop().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    copy_folder(&copied, etcd.data_dir());
    etcd.boot().await;
    let agent = site.path("agent.yaml").display().to_string();
    let output = site.run(&["agent", "--once", "--config", &agent]).await;
    assert!(output.err.contains("beginning a new timeline"), "{}", output.err);
    let rolled_back = LoggedBackup::of(&output);
    assert!(rolled_back.alarms == 1, "a new timeline: {rolled_back:?}");
    // Then other writes take it past the vault's revision.
    write(&etcd.client(), 80, 5..7).await;
    let parted = LoggedBackup::of(&site.back_up().await);
    assert!(parted.alarms == 0 && parted.hash_equal, "{parted:?}");
    assert_restores(&site, &etcd, "parted").await;
}

pub(crate) fn copy_folder(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
