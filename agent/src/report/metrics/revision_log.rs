//! The metrics of the revision log and of the replicas.

use super::known::Count;
use super::seconds;
use super::shortfalls::Shortfalls;
use super::table::{metrics, sample};
use prometheus::{GaugeVec, IntCounter};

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
    and {
        pub(crate) shortfalls: Shortfalls;
    }
}

impl LogMetrics {
    /// Records that `store` has everything up to this time; 0: unknown.
    pub fn stored(&self, store: &str, time_ms: i64) {
        if time_ms > 0 {
            self.recovery_points.with_label_values(&[store]).set(seconds(time_ms));
        }
    }

    /// The time up to which `store` has everything, if that is known.
    #[expect(clippy::cast_possible_truncation, reason = "times in milliseconds fit")]
    pub(crate) fn recovery_point_ms(&self, store: &str) -> Option<i64> {
        let seconds = sample(&self.recovery_points, store)?;
        Some((seconds * 1000.0).round() as i64)
    }

    /// Removes the recovery points, because another agent knows them better.
    pub(crate) fn stand_by(&self) {
        self.recovery_points.reset();
    }
}
