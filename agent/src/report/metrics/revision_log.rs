//! The metrics of the revision log and of the replicas.

use super::known::Count;
use super::seconds;
use super::shortfalls::Shortfalls;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

/// Only an agent with a revision log gives the log's gauges a value.
#[derive(Debug, Clone, Default)]
pub struct LogMetrics {
    /// 1: this agent writes the log.
    pub active: Count,
    /// The newest revision that it has stored.
    pub revision: Count,
    /// Bytes that wait for the store.
    pub spool_bytes: Count,
    /// Bytes of stored log objects.
    pub uploaded_bytes: Counter,
    /// Problems in the revision log, such as gaps or events out of order.
    pub incidents: Counter,
    /// Snapshots that were made from the log.
    pub snapshots: Counter,
    /// Parts that have not worked for a while.
    pub outages: Count,
    pub(crate) shortfalls: Shortfalls,
    recovery_points: Family<[(&'static str, String); 1], Gauge<f64, AtomicU64>>,
}

impl LogMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let gauges = [
            ("log_active", "1: this agent writes the revision log", &self.active),
            ("log_revision", "Newest revision that this agent stored in the log", &self.revision),
            (
                "log_spool_bytes",
                "Bytes of the revision log that wait for upload",
                &self.spool_bytes,
            ),
            (
                "outages",
                "Tasks that keep failing: writing the log, copying to a replica, or extending \
                 locks",
                &self.outages,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        let counters = [
            ("log_uploaded_bytes", "Bytes of stored log objects", &self.uploaded_bytes),
            (
                "log_incidents",
                "Problems in the revision log, such as gaps or events out of order",
                &self.incidents,
            ),
            ("log_snapshots", "Snapshots that were made from the log", &self.snapshots),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        self.shortfalls.register(registry);
        let help = "The time up to which this store has every acknowledged write";
        registry.register(
            "store_recovery_point_timestamp_seconds",
            help,
            self.recovery_points.clone(),
        );
    }

    /// Records that `store` has everything up to this time; 0: unknown.
    pub fn stored(&self, store: &str, time_ms: i64) {
        if time_ms > 0 {
            self.recovery_points
                .get_or_create(&[("store", store.to_owned())])
                .set(seconds(time_ms));
        }
    }

    /// The time up to which `store` has everything, if that is known.
    #[expect(clippy::cast_possible_truncation, reason = "times in milliseconds fit")]
    pub(crate) fn recovery_point_ms(&self, store: &str) -> Option<i64> {
        let seconds = self.recovery_points.get(&[("store", store.to_owned())])?.get();
        Some((seconds * 1000.0).round() as i64)
    }

    /// Removes the recovery points, because another agent knows them better.
    pub fn stand_by(&self) {
        self.recovery_points.clear();
    }
}
