//! Tests that the memory for a first backup is limited.

use crate::support::{Etcd, Site, parts};
use holdfast_agent::daemon::run::{RunEnd, once};
use holdfast_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};
use holdfast_peers::any_etcd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const VALUE_BYTES: usize = 4_000;
const PER_TXN: usize = 100;
const TXNS: usize = 320;
/// The limit that `make bench` sets for the whole process.
const MOST_BYTES: usize = 128 << 20;

/// RssAnon of this process.
fn anonymous_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// Fills the store with values that cannot be compressed.
async fn fill(etcd: &Etcd) {
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    let mut random = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    for txn in 0..TXNS {
        let puts = (0..PER_TXN).map(|number| {
            let value = (0..VALUE_BYTES / 8).flat_map(|_| random().to_le_bytes()).collect();
            let key = format!("k/{txn}/{number}").into_bytes();
            let put = PutRequest { key, value, ..PutRequest::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        });
        let request = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        let client = etcd.client();
        client.check("Txn", client.kv().txn(request).await).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_backup_takes_less_memory_than_its_store_has_bytes() {
    // The memory of other tests must not count.
    if holdfast_peers::passed_in_child(&[]) {
        return;
    }
    let (site, etcd) = (Site::new().await, Etcd::start(any_etcd()).await);
    fill(&etcd).await;
    let before = anonymous_bytes();
    static DONE: AtomicBool = AtomicBool::new(false);
    let watching = std::thread::spawn(|| {
        let mut peak = 0;
        while !DONE.load(Ordering::Relaxed) {
            peak = peak.max(anonymous_bytes());
            std::thread::sleep(Duration::from_millis(2));
        }
        peak
    });
    let (_terminate, signals) = mpsc::channel(1);
    let outcome = once(site.config(&etcd.endpoint, ""), parts(), signals).await;
    DONE.store(true, Ordering::Relaxed);
    let peak = watching.join().unwrap();
    let RunEnd::Backup(report) = outcome.unwrap() else { panic!("a round was asked for") };
    assert!(report.entry.uploaded_bytes > 100 << 20, "{report:?}");
    let taken = peak.saturating_sub(before);
    assert!(taken <= MOST_BYTES, "{taken} bytes above the {before} before");
}
