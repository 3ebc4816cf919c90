//! The metrics of the class "etcd needs care".

use holdfast_vault::care::Finding;
use prometheus::{IntGauge, IntGaugeVec};

super::table::metrics! {
    pub(crate) struct CareMetrics {
        findings: IntGaugeVec = "care_findings" ["kind", "severity"]
            "What `holdfast doctor` finds in etcd; the severity is unknown, warning or urgent";
        examined: IntGauge = "care_timestamp_seconds" []
            "When this agent last examined etcd; 0: another agent examines it";
    }
}

impl CareMetrics {
    pub(crate) fn show(&self, findings: &[Finding], time_ms: i64) {
        self.examined.set(time_ms / 1000);
        self.findings.reset();
        for found in findings {
            self.findings.with_label_values(&[&found.kind, found.severity.name()]).inc();
        }
    }
}
