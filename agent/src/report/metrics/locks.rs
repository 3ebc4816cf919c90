//! Metrics of the object locks, for each store.

use super::seconds;
use prometheus::GaugeVec;

super::table::metrics! {
    /// The metrics of the object locks. Clones are the same metrics.
    pub struct LockMetrics {
        expiry: GaugeVec = "object_lock_expiry_timestamp_seconds" ["store"]
            "When the first object lock under a kept snapshot ends; 0: an object has none";
        overdue: GaugeVec = "object_lock_overdue_timestamp_seconds" ["store"]
            "When the extension of the earliest object lock is overdue";
    }
}

impl LockMetrics {
    /// Records when the first lock in `store` ends.
    pub fn set(&self, store: &str, until_ms: i64, margin_ms: i64) {
        self.expiry.with_label_values(&[store]).set(seconds(until_ms));
        self.overdue.with_label_values(&[store]).set(seconds((until_ms - margin_ms).max(0)));
    }

    /// Removes the samples of a store whose locks another agent extends.
    pub fn forget(&self, store: &str) {
        drop(self.expiry.remove_label_values(&[store]));
        drop(self.overdue.remove_label_values(&[store]));
    }
}
