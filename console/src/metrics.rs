//! The lines of a fleet for Prometheus. A figure that is not known is left out.

use std::fmt;

use holdfast_fleet::{Line, State};
use holdfast_policies::health::Outcome;
use holdfast_restore::readiness::verdict_name;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

pub(crate) const PATH: &str = "/metrics";
pub(crate) const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Labels = Vec<(&'static str, String)>;
type Figure = fn(&Line) -> Option<i64>;

/// The name, the help and the value of each gauge of a cluster.
const GAUGES: [(&str, &str, Figure); 9] = [
    ("readable", "Whether the cluster's vault was read recently", |line| {
        Some(line.findings.is_some().into())
    }),
    ("recoverable", "0 if the newest data is known not to restore", |line| {
        line.findings.as_ref().map(|_| (line.state != State::NotRecoverable).into())
    }),
    ("problems", "The problems that leave the cluster unprotected", |line| {
        line.findings.as_ref().and(line.verdict.problems.len().try_into().ok())
    }),
    ("care_findings", "The things in etcd that need care", |line| {
        line.care()?.needs().count().try_into().ok()
    }),
    ("checked_timestamp_seconds", "When the verdict was made", |line| {
        Some(line.checked_ms? / 1000)
    }),
    ("recovery_point_timestamp_seconds", "The time of the newest state", |line| {
        Some(line.copies.first()?.point?.time_ms / 1000)
    }),
    ("drill_passed_timestamp_seconds", "When the newest state last passed a drill, or 0", |line| {
        Some(line.findings.as_ref()?.newest_passed_ms / 1000)
    }),
    ("copies", "The copies that were found", |line| line.copies.len().try_into().ok()),
    ("current_copies", "The copies that are sound and recent", |line| {
        line.current_copies().try_into().ok()
    }),
];

pub(crate) fn encode(lines: &[Line]) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("holdfast_fleet");
    let mut family = |name: &str, help: &str| {
        let family = Family::<Labels, Gauge>::default();
        registry.register(name, help, family.clone());
        family
    };
    let gauges = GAUGES.map(|(name, help, figure)| (family(name, help), figure));
    let verdicts = family("verdict", "1 for the verdict of `holdfast status`");
    let places = family("address_failed", "1 for an address at which clusters may be missed");
    let clusters = Gauge::<i64>::default();
    registry.register("clusters", "The clusters that were found", clusters.clone());
    for line in lines {
        let Some(cluster) = line.cluster else {
            let has_failed = line.state == State::Unreadable;
            places.get_or_create(&vec![("address", line.address.clone())]).set(has_failed.into());
            continue;
        };
        clusters.inc();
        let labels = vec![("id", cluster.to_string()), ("name", line.name.clone())];
        for (gauge, value) in
            gauges.iter().filter_map(|(gauge, figure)| Some((gauge, figure(line)?)))
        {
            gauge.get_or_create(&labels).set(value);
        }
        for outcome in [Outcome::Passed, Outcome::Failed, Outcome::Unknown] {
            let labels = [&labels[..], &[("verdict", verdict_name(outcome).into())]].concat();
            verdicts.get_or_create(&labels).set((line.verdict.outcome() == outcome).into());
        }
    }
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).map(|()| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unread_cluster_is_unknown_and_its_name_stays_text() {
        let cluster = "ab".repeat(16).parse().ok();
        let line = Line { cluster, name: "a\"} 1\n\\".to_owned(), ..Line::default() };
        let text = encode(&[line]).unwrap();
        assert!(text.contains(r#"name="a\"} 1\n\\",verdict="unknown"} 1"#), "{text}");
        assert!(!text.contains("holdfast_fleet_recoverable{"), "{text}");
    }
}
