//! Incremental backups: after the first snapshot, the bundled server sends the agent only the
//! changes. From an upstream etcd the agent always reads the whole snapshot stream.
//!
//! The tests count the bytes that the agent receives. A proxy between the two damages or interrupts
//! the stream.

mod breaks;
mod proxy;
mod races;
mod rounds;

use holdfast_api::client::Client;
use holdfast_api::holdfast::ChangesRequest;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::objects::object;
use holdfast_tests::{contents, seed};
use proxy::{Proxy, Trouble};
use rounds::{Round, assert_restores, compact_behind, site_for, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_backup_transfers_little_more_than_new_records() {
    let mut etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    seed::records(&client).await.unwrap();
    write(&client, 4_000, 1..2).await;
    let first = Round::of(&site.back_up().await);
    assert!(first.whole && first.hash_equal && first.alarms == 0, "{first:?}");
    let new_bytes = write(&client, 500, 2..22).await;
    compact_behind(&client, 10).await;
    let second = Round::of(&site.back_up().await);
    assert!(!second.whole && second.hash_equal && second.alarms == 0, "{second:?}");
    // The margin is for revisions, versions and lengths, removed records, and the small buckets.
    let limit = new_bytes + 500 * 100 + 64 * 1024;
    println!("{first:?}\n{second:?}\nthe new records have {new_bytes} bytes");
    assert!(second.received_bytes > new_bytes, "{second:?}: the new records were sent");
    assert!(second.received_bytes < limit, "{second:?}, {new_bytes} bytes are new");
    assert!(second.uploaded_bytes < limit, "{second:?}, {new_bytes} bytes are new");
    assert!(second.received_bytes * 4 < first.received_bytes, "{first:?} {second:?}");
    assert_restores(&site, &etcd, "after-updates").await;
    // Without changes, only the small buckets are sent.
    let third = Round::of(&site.back_up().await);
    assert!(!third.whole && third.received_bytes < 64 * 1024, "{third:?}");
    assert_eq!(third.records, second.records);
    // The next backup is incremental also after a restart of the member.
    etcd.kill().await;
    etcd.boot().await;
    write(&etcd.client(), 10, 30..31).await;
    let fourth = Round::of(&site.back_up().await);
    assert!(!fourth.whole && fourth.hash_equal && fourth.received_bytes < 192 * 1024, "{fourth:?}");
    assert_restores(&site, &etcd, "after-a-restart").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn upstream_etcd_is_always_read_completely() {
    let etcd = Etcd::start("3.6").await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    write(&client, 50, 1..3).await;
    for _ in 0..2 {
        let output = site.back_up().await;
        let round = Round::of(&output);
        assert!(round.whole && round.hash_equal && round.alarms == 0, "{round:?}");
        let loud = output.err.lines().filter(|line| line.contains(" WARN ")).count();
        assert_eq!(loud, 0, "no warning about missing incremental backups");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_compaction_does_not_affect_a_backup() {
    let mut etcd = seed::half_compacted(BUNDLED).await.unwrap();
    // The flags make the compaction pause, so the second half does not begin.
    etcd.boot().await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    let first = Round::of(&site.back_up().await);
    write(&client, 5, 1..2).await;
    let second = Round::of(&site.back_up().await);
    assert!(first.whole && !second.whole && second.alarms == 0, "{first:?} {second:?}");
    assert_eq!(second.records, first.records + 5, "only the new records are added");
    assert_restores(&site, &etcd, "half-compacted").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_or_cut_change_streams_are_never_stored() {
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
        assert!(output.contains("stream of changes"), "{trouble:?}: {output}");
        proxy.cause(Trouble::None);
        assert_eq!(site.snapshots().await.len(), before, "{trouble:?}: no snapshot is saved");
        // After a failure, the next round reads everything.
        let next = Round::of(&site.back_up().await);
        assert!(next.whole && next.hash_equal && next.alarms == 0, "{trouble:?}: {next:?}");
        let after = Round::of(&site.back_up().await);
        assert!(!after.whole, "{trouble:?}: {after:?}");
    }
    assert_restores(&site, &etcd, "after-troubles").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_history_is_detected_from_changes() {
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
    let ours = Round::of(&site.back_up().await);
    assert!(!ours.whole);
    // The member returns to the old state, which is older than the vault's newest snapshot.
    etcd.stop().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    copy_folder(&copied, etcd.data_dir());
    etcd.boot().await;
    let agent = site.path("agent.yaml").display().to_string();
    let output = site.run(&["agent", "--once", "--config", &agent]).await;
    assert!(output.err.contains("beginning a new timeline"), "{}", output.err);
    let rolled_back = Round::of(&output);
    assert!(!rolled_back.whole && rolled_back.alarms == 1, "a new lineage: {rolled_back:?}");
    // Then other writes take it past the vault's revision.
    write(&etcd.client(), 80, 5..7).await;
    let parted = Round::of(&site.back_up().await);
    assert!(!parted.whole && parted.alarms == 0 && parted.hash_equal, "{parted:?}");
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

/// Calls the service without a list of known records. Dropping the result closes the call.
async fn request_changes(client: Client) -> Result<impl Sized, String> {
    let (held, mut queue) = tokio::sync::mpsc::channel::<ChangesRequest>(1);
    let silent = futures::stream::poll_fn(move |context| queue.poll_recv(context));
    let mut records = client.members()[0].records();
    let answer = records.changes(silent).await;
    answer.map(|answer| (answer, held)).map_err(|status| format!("{:?}", status.code()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_need_root_and_allow_two_callers() {
    let etcd = Etcd::start(BUNDLED).await;
    seed::records(&etcd.client()).await.unwrap();
    seed::authentication(&etcd.client()).await.unwrap();
    let refused = request_changes(etcd.client_as(seed::READER.0, seed::READER.1)).await;
    assert_eq!(refused.err().as_deref(), Some("PermissionDenied"));
    assert!(request_changes(etcd.client()).await.is_err(), "a call without a login is refused");
    let root = etcd.client_as(seed::ROOT.0, seed::ROOT.1);
    let (first, second) = (
        request_changes(root.clone()).await.map_err(drop),
        request_changes(root.clone()).await.map_err(drop),
    );
    assert!(first.is_ok() && second.is_ok());
    assert_eq!(request_changes(root.clone()).await.err().as_deref(), Some("ResourceExhausted"));
    // Writes continue meanwhile, and another call is accepted when one ends.
    contents::put(&root, (0..20).map(|at| object(1, at, 1)), 1).await.unwrap();
    drop(first);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while request_changes(root.clone()).await.is_err() {
        assert!(std::time::Instant::now() < deadline, "the next call is never accepted");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}
