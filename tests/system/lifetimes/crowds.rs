//! Many clients of the bundled server: the memory that they need, and the effect of slow ones on
//! others.

use futures::StreamExt;
use holdfast_api::etcdserverpb::{PutRequest, WatchCreateRequest, WatchResponse};
use holdfast_tests::crowd::{self, anonymous_bytes};
use holdfast_tests::etcd::{BUNDLED, Etcd};
use std::time::{Duration, Instant};

/// The timeout for all requests.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of streams, and of watchers per stream.
const WATCHERS: (usize, usize) = (100, 100);
/// The limit for an idle watcher, with its share of the stream and the connection.
const WATCHER_BYTES: u64 = 1_000;
/// The number of connections that read once and are then idle.
const CONNECTIONS: usize = 1_000;
/// The limit for one of them.
const CONNECTION_BYTES: u64 = 40 << 10;
/// The limit for memory that stays in use after all clients have disconnected: the capacity of
/// tables, and pages that the allocator keeps for each thread.
const REST_BYTES: u64 = 28 << 20;

/// Waits until the member uses at most `most` bytes.
async fn wait_for_memory_below(etcd: &Etcd, most: u64) {
    let begun = Instant::now();
    let client = etcd.client();
    loop {
        // A request wakes the threads: an idle thread returns no memory.
        holdfast_tests::contents::revision(&client).await.unwrap();
        let now = anonymous_bytes(etcd.process()).unwrap();
        if now <= most {
            return;
        }
        assert!(begun.elapsed() < TIMEOUT, "{now} bytes are in use, the limit is {most}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_clients_stay_within_memory_limits() {
    // The connections need more than the usual limit of 1,024 open files.
    if holdfast_peers::passed_in_child(&[
        "sh",
        "-c",
        r#"ulimit -n "$(ulimit -Hn)"; exec "$0" "$@""#,
    ]) {
        return;
    }
    let etcd = Etcd::start(BUNDLED).await;
    let config = etcd.client_config();
    // Memory for the first client is not counted.
    drop(crowd::idle_watchers(&config, 1, 1).await.unwrap());
    let memory = || anonymous_bytes(etcd.process()).unwrap();
    let begin = memory();
    let mut first = None;
    for round in 0..3 {
        let before = memory();
        let watchers = crowd::idle_watchers(&config, WATCHERS.0, WATCHERS.1).await.unwrap();
        let watching = memory();
        let readers = crowd::idle_connections(&config, CONNECTIONS).await.unwrap();
        let all = memory();
        let each = watching.saturating_sub(before) / (WATCHERS.0 * WATCHERS.1) as u64;
        println!("round {round}: {each} bytes a watcher, {all} in all, {begin} before");
        assert!(each <= WATCHER_BYTES, "{each} bytes for each idle watcher");
        let each = all.saturating_sub(watching) / CONNECTIONS as u64;
        println!("round {round}: {each} bytes a connection");
        assert!(each <= CONNECTION_BYTES, "{each} bytes for each idle connection");
        drop((watchers, readers));
        wait_for_memory_below(&etcd, begin + REST_BYTES).await;
        // Later rounds reuse memory, so they must not need more than the first.
        let most = *first.get_or_insert(all) * 5 / 4;
        assert!(
            all <= most,
            "{all} bytes in round {round}, the limit of {most} is the first round's and a quarter"
        );
    }
}

/// The number of puts and their size: together far more than the member may keep in memory.
const PUTS: usize = 1_500;
const VALUE_BYTES: usize = 192 << 10;
/// The limit for the additional memory with a slow watcher: its queue (8 MiB, as events and
/// encoded), the buffers of its connection, and memory that the allocator keeps.
const SLOW_BYTES: u64 = 96 << 20;

/// Reads `count` events of a watch and returns their revisions.
async fn revisions(watches: &mut crowd::Watches, count: usize) -> Vec<i64> {
    let mut found = Vec::new();
    while found.len() < count {
        let next = tokio::time::timeout(TIMEOUT, watches.answers.next()).await;
        let answer: WatchResponse = next.expect("events in time").expect("the watch is open");
        assert!(!answer.canceled, "{answer:?}");
        let of = answer.events.iter().filter_map(|event| event.kv.as_ref());
        found.extend(of.map(|record| record.mod_revision));
    }
    found
}

/// Sends the puts one after the other, so that few are applied but not yet on disk.
async fn write_all(etcd: &Etcd) {
    let client = etcd.client();
    for at in 0..PUTS {
        let (key, value) = (format!("w/{}", at % 50).into_bytes(), vec![b'v'; VALUE_BYTES]);
        let put = PutRequest { key, value, ..PutRequest::default() };
        client.check("Put", client.kv().put(put).await).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_watcher_misses_nothing_and_delays_nobody() {
    let etcd = Etcd::start(BUNDLED).await;
    let create = || {
        let (key, range_end) = (b"w/".to_vec(), b"w0".to_vec());
        vec![WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }]
    };
    let mut slow = crowd::watch(&etcd.client(), create()).await.unwrap();
    let mut quick = Vec::new();
    for _ in 0..3 {
        let mut watches = crowd::watch(&etcd.client(), create()).await.unwrap();
        quick.push(tokio::spawn(async move { revisions(&mut watches, PUTS).await }));
    }
    let begin = anonymous_bytes(etcd.process()).unwrap();
    write_all(&etcd).await;
    let expected: Vec<i64> = (2..).take(PUTS).collect();
    for watcher in quick {
        assert!(watcher.await.unwrap() == expected, "a fast watcher has all events, in order");
    }
    // After all writes are on disk, only the slow watcher's queue uses memory. The log in memory
    // must not keep entries that are in the database file.
    wait_for_memory_below(&etcd, begin + SLOW_BYTES).await;
    assert!(revisions(&mut slow, PUTS).await == expected, "the slow watcher has each event once");
}
