//! The metrics of the revision log and of the replicas.

use super::known::Count;
use super::seconds;
use super::table::metrics;
use prometheus::{GaugeVec, IntCounter};
use std::collections::BTreeMap;

metrics! {
    /// Only an agent with a revision log gives the log's gauges a value.
    pub struct LogMetrics {
        pub active: Count = "log_active" [] "1: this agent writes the revision log";
        pub revision: Count = "log_revision" [] "Newest revision that this agent stored in the log";
        pub spool_bytes: Count = "log_spool_bytes" []
            "Bytes of the revision log that wait for upload";
        pub outages: Count = "outages" []
            "Tasks that keep failing: writing the log, copying to a replica, or extending locks";
        pub uploaded_bytes: IntCounter = "log_uploaded_bytes_total" []
            "Bytes of stored log objects";
        pub incidents: IntCounter = "log_incidents_total" []
            "Problems in the revision log, such as gaps or events out of order";
        pub snapshots: IntCounter = "log_snapshots_total" []
            "Snapshots that were made from the log";
        recovery_points: GaugeVec = "store_recovery_point_timestamp_seconds" ["store"]
            "The time up to which this store has every acknowledged write";
    }
}

impl LogMetrics {
    /// Shows the time up to which each store has everything.
    pub(super) fn show_recovery_points(&self, times_ms: &BTreeMap<String, i64>) {
        self.recovery_points.reset();
        for (store, time_ms) in times_ms {
            self.recovery_points.with_label_values(&[store]).set(seconds(*time_ms));
        }
    }
}
