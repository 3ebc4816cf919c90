//! The lines of a fleet for Prometheus. A figure that is not known is left out.

use holdfast_fleet::{Line, State};
use holdfast_policies::health::Outcome;
use holdfast_restore::readiness::verdict_name;
use prometheus::{IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};

pub(crate) const PATH: &str = "/metrics";
pub(crate) const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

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

pub(crate) fn encode(lines: &[Line]) -> prometheus::Result<String> {
    let registry = Registry::new_custom(Some("holdfast_fleet".to_owned()), None)?;
    let family = |name: &str, help: &str, labels: &[&str]| {
        let family = IntGaugeVec::new(Opts::new(name, help), labels)?;
        registry.register(Box::new(family.clone())).map(|()| family)
    };
    let gauges =
        GAUGES.map(|(name, help, figure)| Ok((family(name, help, &["id", "name"])?, figure)));
    let gauges = gauges.into_iter().collect::<prometheus::Result<Vec<_>>>()?;
    let help = "1 for the verdict of `holdfast status`";
    let verdicts = family("verdict", help, &["id", "name", "verdict"])?;
    let help = "1 for an address at which clusters may be missed";
    let places = family("address_failed", help, &["address"])?;
    let clusters = IntGauge::new("clusters", "The clusters that were found")?;
    registry.register(Box::new(clusters.clone()))?;
    for line in lines {
        let Some(id) = line.cluster.map(|cluster| cluster.to_string()) else {
            let has_failed = line.state == State::Unreadable;
            places.with_label_values(&[&line.address]).set(has_failed.into());
            continue;
        };
        clusters.inc();
        for (gauge, value) in
            gauges.iter().filter_map(|(gauge, figure)| Some((gauge, figure(line)?)))
        {
            gauge.with_label_values(&[&id, &line.name]).set(value);
        }
        for outcome in [Outcome::Passed, Outcome::Failed, Outcome::Unknown] {
            let labels = [&id, &line.name, verdict_name(outcome)];
            verdicts.with_label_values(&labels).set((line.verdict.outcome() == outcome).into());
        }
    }
    TextEncoder.encode_to_string(&registry.gather())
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
