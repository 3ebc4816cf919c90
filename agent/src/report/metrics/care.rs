//! The metrics of the class "etcd needs care".

use holdfast_vault::care::Finding;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Default)]
pub(crate) struct CareMetrics {
    findings: Family<[(&'static str, String); 2], Gauge>,
    examined: Gauge,
}

impl CareMetrics {
    pub(crate) fn register(registry: &mut Registry) -> CareMetrics {
        let metrics = CareMetrics::default();
        let help =
            "What `holdfast doctor` finds in etcd; the severity is unknown, warning or urgent";
        registry.register("care_findings", help, metrics.findings.clone());
        let help = "When this agent last examined etcd; 0: another agent examines it";
        registry.register("care_timestamp_seconds", help, metrics.examined.clone());
        metrics
    }

    pub(crate) fn show(&self, findings: &[Finding], time_ms: i64) {
        self.examined.set(time_ms / 1000);
        self.findings.clear();
        for found in findings {
            let labels = [("kind", found.kind.clone()), ("severity", found.severity.name().into())];
            self.findings.get_or_create(&labels).inc();
        }
    }
}
