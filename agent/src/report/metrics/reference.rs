//! The page of the manual that lists the metrics.

use super::care::CareMetrics;
use super::certificates::FileLabel;
use super::{JobLabel, Metrics, StepLabel};
use crate::report::http::Form;
use holdfast_vault::care::{Finding, Severity};
use std::time::Duration;

const INTRODUCTION: &str = "# Metrics

The agent serves these at `/metrics`. Timestamps are seconds since 1970. Names that end in \
`_total` are counters, which start at 0 with each process. Most of the gauges keep \
their values over a restart. A value that is not known yet has no sample. If a backup is overdue \
and there is none, its timestamp is 0.

";

/// The page, in Markdown.
pub fn reference() -> String {
    let (metrics, mut registry) = Metrics::new();
    CareMetrics::register(&mut registry).show(&[Finding::new("", "", Severity::Unknown, "")], 0);
    // A metric with labels is on the page only while it has a sample.
    metrics.step("", Duration::ZERO);
    metrics.failed("", "");
    metrics.done("");
    metrics.contested("");
    metrics.show_cluster("", "");
    metrics.log.stored("", 1);
    metrics.log.shortfalls.show(&[]);
    metrics.locks.set("", 0, 0);
    metrics.running.get_or_create(&JobLabel { job: "" }).set(0);
    metrics.drill_step_seconds.get_or_create(&StepLabel { step: String::new() }).set(0.0);
    metrics.certificate_expiries.get_or_create(&FileLabel { file: String::new() }).set(0.0);
    let page = metrics.page(&registry, Form::Prometheus, 0).unwrap_or_default();
    let row = |line: &str| {
        let (name, help) = line.strip_prefix("# HELP ")?.split_once(' ')?;
        let sample = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('{'));
        let labels = sample.map(|sample| {
            let names = sample.split(',').filter_map(|label| label.split('=').next());
            format!("{{{}}}", Vec::from_iter(names).join(","))
        });
        Some(format!("- `{name}{}`: {help}\n", labels.unwrap_or_default()))
    };
    let mut rows = Vec::from_iter(page.lines().filter_map(row));
    rows.sort();
    format!("{INTRODUCTION}{}", rows.concat())
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_registered_metric_is_listed() {
        let (_, mut registry) = super::Metrics::new();
        super::CareMetrics::register(&mut registry);
        let registered = format!("{registry:?}").matches("Descriptor").count();
        assert_eq!(super::reference().matches("\n- ").count(), registered);
    }
}
