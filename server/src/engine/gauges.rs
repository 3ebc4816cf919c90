//! The member's metrics under upstream's names.

use std::time::Instant;

use holdfast_api::etcdserverpb::AlarmType;
use holdfast_core::wal::SyncObserver;

use super::handle::Handle;
use crate::locks::read;
use crate::member::Member;
use crate::metrics::{Gauge, Histogram, Metrics};

/// Measures the writes and fsyncs of the WAL.
pub(crate) struct WalMetrics {
    writes: Histogram,
    written_bytes: Gauge,
    syncs: Histogram,
    started_at: Instant,
}

impl WalMetrics {
    /// Registers them.
    pub(crate) fn new(metrics: &Metrics) -> WalMetrics {
        WalMetrics {
            writes: metrics.histogram("etcd_disk_wal_write_duration_seconds"),
            written_bytes: metrics.gauge("etcd_disk_wal_write_bytes_total"),
            syncs: metrics.histogram("etcd_disk_wal_fsync_duration_seconds"),
            started_at: Instant::now(),
        }
    }
}

impl SyncObserver for WalMetrics {
    fn begins(&mut self) {
        self.started_at = Instant::now();
    }

    fn ended(&mut self) {
        self.syncs.observe(self.started_at.elapsed().as_secs_f64());
    }

    fn writes(&mut self) {
        self.started_at = Instant::now();
    }

    #[expect(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
    fn wrote(&mut self, size_bytes: usize) {
        self.writes.observe(self.started_at.elapsed().as_secs_f64());
        self.written_bytes.add(size_bytes as f64);
    }
}

/// Updates the member's gauges each time the metrics page is read.
#[expect(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
pub(crate) fn register_gauges(handle: &Handle, metrics: &Metrics) {
    let member = handle.clone();
    let gauge = |name: &str| metrics.gauge(name);
    let has_leader = gauge("etcd_server_has_leader");
    let is_leader = gauge("etcd_server_is_leader");
    let is_learner = gauge("etcd_server_is_learner");
    let pending = gauge("etcd_server_proposals_pending");
    let applied = gauge("etcd_server_proposals_applied_total");
    let committed = gauge("etcd_server_proposals_committed_total");

    let size = gauge("etcd_mvcc_db_total_size_in_bytes");
    let in_use = gauge("etcd_mvcc_db_total_size_in_use_in_bytes");
    let revision = gauge("etcd_debugging_mvcc_current_revision");
    let compacted = gauge("etcd_debugging_mvcc_compact_revision");
    let watchers = gauge("etcd_debugging_mvcc_watcher_total");
    let slow = gauge("etcd_debugging_mvcc_slow_watcher_total");
    let pending_events = gauge("etcd_debugging_mvcc_pending_events_total");
    let readers = gauge("etcd_mvcc_db_open_read_transactions");
    let auth_revision = gauge("etcd_debugging_auth_revision");
    let changes = metrics.counter("etcd_server_leader_changes_seen_total");
    let id = format!("{:x}", handle.inner.member_id);
    metrics.gauge_with("etcd_server_id", &[&id]).set(1.0);
    // These lines have fixed values. They exist for dashboards that expect them.
    metrics.gauge_with("etcd_network_known_peers", &[&id, &id]).set(1.0);
    metrics.counter_with("etcd_debugging_store_writes_total", &["set"]).inc_by(0);
    metrics.counter_with("etcd_debugging_store_reads_total", &["getRecursive"]).inc_by(0);
    let (pages, versions) = (metrics.clone(), "etcd_cluster_version");
    metrics.refresh(Box::new(move |_| {
        let inner = &member.inner;
        let flag = |on: bool| f64::from(u8::from(on));
        if let Some(version) = member.cluster_version() {
            // Without the patch version, as upstream.
            let minor = version.rsplit_once('.').map_or(&*version, |(minor, _)| minor);
            pages.clear(versions);
            pages.gauge_with(versions, &[minor]).set(1.0);
        }
        has_leader.set(flag(inner.view.leader() != holdfast_core::raft::NOBODY));
        changes.inc_by(inner.view.leader_changes().saturating_sub(changes.get()));
        is_leader.set(flag(inner.view.leads()));
        is_learner.set(flag(member.is_learner()));
        pending.set(inner.waiters.count() as f64);
        applied.set(inner.applied.index() as f64);
        committed.set(inner.view.committed() as f64);

        let stats = inner.database.stats();
        size.set(stats.size_bytes as f64);
        in_use.set(stats.in_use_bytes() as f64);
        revision.set(inner.store.revision() as f64);
        compacted.set(inner.store.compacted() as f64);
        let (all, behind) = inner.watching.counts();
        watchers.set(all as f64);
        slow.set(behind as f64);
        pending_events.set(inner.watching.pending_events() as f64);
        readers.set(inner.database.readers() as f64);
        auth_revision.set(read(&inner.shared.auth).revision() as f64);
        show_alarms(&member, &pages);
    }));
}

fn show_alarms(handle: &Handle, metrics: &Metrics) {
    let name = "etcd_debugging_server_alarms";
    metrics.clear(name);
    for alarm in read(&handle.inner.shared.alarms).list(AlarmType::None as i32) {
        let labels = [alarm.alarm().as_str_name(), &format!("{:x}", alarm.member_id)];
        metrics.gauge_with(name, &labels).set(1.0);
    }
}
