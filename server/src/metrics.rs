//! Metrics in Prometheus' text format, under upstream's names.
//!
//! Invariants:
//! - Every family of [`names::FAMILIES`] is on the page from the start, at zero.
//! - The number of series per family is bounded, because some labels come from clients.

mod families;
mod names;
mod process;

pub use process::Runtime;
pub use prometheus::{Gauge, Histogram, IntCounter as Counter};

use families::Families;
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, HistogramOpts, HistogramVec, IntCounterVec, Opts};
use prometheus::{Registry, TextEncoder};
use std::sync::{Arc, Mutex, PoisonError};

const VALID: &str = "the names are constant and valid";

/// The type of a family.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum FamilyKind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts values in buckets with these upper bounds.
    Histogram(&'static [f64]),
}

/// All metrics of the process. Cheap to clone; clones share the values.
#[derive(Clone)]
pub struct Metrics {
    inner: Arc<Inner>,
}

struct Inner {
    registry: Registry,
    counters: Families<Counter>,
    gauges: Families<Gauge>,
    histograms: Families<Histogram>,
    refreshers: Mutex<Vec<Refresher>>,
}

/// Runs before the page is written. It updates gauges, or adds families of its own.
pub(crate) type Refresher = Box<dyn Fn(&mut Vec<MetricFamily>) + Send + Sync>;

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Metrics")
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// Creates all families at zero.
    pub fn new() -> Metrics {
        let metrics = Metrics { inner: Arc::new(Inner::new().expect(VALID)) };
        for status in ["200", "500", "503"] {
            metrics.counter_with("promhttp_metric_handler_requests_total", &[status]);
        }
        metrics
    }

    /// A counter without labels. An unknown name gives a counter that isn't on the page.
    pub fn counter(&self, name: &str) -> Counter {
        self.counter_with(name, &[])
    }

    /// The counter of a family with these label values.
    pub(crate) fn counter_with(&self, name: &str, labels: &[&str]) -> Counter {
        self.inner.counters.series(name, labels)
    }

    /// A gauge without labels.
    pub fn gauge(&self, name: &str) -> Gauge {
        self.gauge_with(name, &[])
    }

    /// The gauge of a family with these label values.
    pub(crate) fn gauge_with(&self, name: &str, labels: &[&str]) -> Gauge {
        self.inner.gauges.series(name, labels)
    }

    /// A histogram without labels.
    pub(crate) fn histogram(&self, name: &str) -> Histogram {
        self.histogram_with(name, &[])
    }

    /// The histogram of a family with these label values.
    pub(crate) fn histogram_with(&self, name: &str, labels: &[&str]) -> Histogram {
        self.inner.histograms.series(name, labels)
    }

    /// Removes all series of a gauge. For one whose only series changes its labels.
    pub fn clear(&self, name: &str) {
        self.inner.gauges.clear(name);
    }

    /// For families that are not in [`names::FAMILIES`].
    pub(crate) fn registry(&self) -> &Registry {
        &self.inner.registry
    }

    /// Adds a function that runs before the page is written.
    pub(crate) fn refresh(&self, refresher: Refresher) {
        self.inner.refreshers.lock().unwrap_or_else(PoisonError::into_inner).push(refresher);
    }

    /// The text of the page, with its families sorted by name.
    pub fn page(&self) -> String {
        let mut families = Vec::new();
        for refresh in self.inner.refreshers.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            refresh(&mut families);
        }
        families.extend(self.inner.registry.gather());
        families.sort_by(|one, other| one.name().cmp(other.name()));
        TextEncoder.encode_to_string(&families).expect("each family has a name and a sample")
    }
}

impl Inner {
    fn new() -> prometheus::Result<Inner> {
        let hidden = || Opts::new("hidden", "Not on the page.");
        let mut inner = Inner {
            registry: Registry::new(),
            counters: Families::new(Counter::with_opts(hidden())?),
            gauges: Families::new(Gauge::with_opts(hidden())?),
            histograms: Families::new(Histogram::with_opts(hidden().into())?),
            refreshers: Mutex::default(),
        };
        for row in names::FAMILIES {
            let options = Opts::new(row.name, row.help);
            inner.registry.register(match row.kind {
                FamilyKind::Counter => {
                    inner.counters.add(row, IntCounterVec::new(options, row.labels)?)
                }
                FamilyKind::Gauge => inner.gauges.add(row, GaugeVec::new(options, row.labels)?),
                FamilyKind::Histogram(bounds) => {
                    let options = HistogramOpts::from(options).buckets(bounds.to_vec());
                    inner.histograms.add(row, HistogramVec::new(options, row.labels)?)
                }
            })?;
        }
        Ok(inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_upstreams_format() {
        let metrics = Metrics::new();
        metrics.counter("etcd_mvcc_put_total").inc_by(2);
        metrics.gauge_with("etcd_server_version", &["3.6.16"]).set(1.0);
        metrics.histogram("etcd_disk_wal_fsync_duration_seconds").observe(0.003);
        let page = metrics.page();
        for line in [
            "etcd_mvcc_put_total 2",
            "etcd_server_version{server_version=\"3.6.16\"} 1",
            "etcd_mvcc_delete_total 0",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.002\"} 0",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.004\"} 1",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 1",
            "etcd_disk_wal_fsync_duration_seconds_sum 0.003",
            "etcd_disk_wal_fsync_duration_seconds_count 1",
            "# TYPE etcd_mvcc_put_total counter",
        ] {
            assert!(page.lines().any(|found| found == line), "{line} in\n{page}");
        }
        metrics.clear("etcd_server_version");
        assert!(!metrics.page().contains("etcd_server_version{"));
    }

    #[test]
    fn client_labels_are_bounded_and_escaped() {
        let metrics = Metrics::new();
        for number in 0..5_000 {
            let version = format!("v\"{number}\n");
            metrics.counter_with("etcd_server_client_requests_total", &[&version, "unary"]).inc();
        }
        let page = metrics.page();
        let series =
            page.lines().filter(|line| line.starts_with("etcd_server_client_requests_total{"));
        assert_eq!(series.count(), families::MAX_SERIES);
        assert!(page.contains("client_api_version=\"v\\\"0\\n\""), "{page}");
        metrics.counter("no_such_metric").inc();
        assert!(!metrics.page().contains("no_such_metric"));
    }
}
