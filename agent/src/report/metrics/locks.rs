//! Metrics of the object locks, for each store.

use super::seconds;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type ByStore = Family<[(&'static str, String); 1], Gauge<f64, AtomicU64>>;

/// Clones are the same metrics.
#[derive(Debug, Clone, Default)]
pub struct LockMetrics {
    expiry: ByStore,
    overdue: ByStore,
}

impl LockMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "When the first object lock under a kept snapshot ends; 0: an object has none";
        registry.register("object_lock_expiry_timestamp_seconds", help, self.expiry.clone());
        let help = "When the extension of the earliest object lock is overdue";
        registry.register("object_lock_overdue_timestamp_seconds", help, self.overdue.clone());
    }

    /// Records when the first lock in `store` ends.
    pub fn set(&self, store: &str, until_ms: i64, margin_ms: i64) {
        let label = [("store", store.to_owned())];
        self.expiry.get_or_create(&label).set(seconds(until_ms));
        self.overdue.get_or_create(&label).set(seconds((until_ms - margin_ms).max(0)));
    }

    /// Another agent extends the locks.
    pub fn forget(&self, store: &str) {
        let label = [("store", store.to_owned())];
        self.expiry.remove(&label);
        self.overdue.remove(&label);
    }
}
