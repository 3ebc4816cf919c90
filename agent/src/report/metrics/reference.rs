//! The page of the manual that lists the metrics.

use super::Metrics;
use prometheus::core::Desc;

const INTRODUCTION: &str = "# Metrics

The agent serves these at `/metrics`. Timestamps are seconds since 1970. Names that end in \
`_total` are counters, which start at 0 with each process. Most of the gauges keep \
their values over a restart. A value that is not known yet has no sample. If a backup is overdue \
and there is none, its timestamp is 0.

";

/// The page, in Markdown.
pub fn reference() -> String {
    let row = |Desc { fq_name, help, variable_labels, .. }: &Desc| match &variable_labels[..] {
        [] => format!("- `{fq_name}`: {help}\n"),
        labels => format!("- `{fq_name}{{{}}}`: {help}\n", labels.join(",")),
    };
    let metrics = Metrics::new();
    let mut rows = Vec::from_iter(metrics.collectors().iter().flat_map(|it| it.desc()).map(row));
    rows.sort();
    format!("{INTRODUCTION}{}", rows.concat())
}
