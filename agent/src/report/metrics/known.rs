//! A gauge without a sample until its value is known.
//!
//! Its name and type are always on the page. Known values are stored as whole numbers (times and
//! durations as milliseconds), so that the next process can show them.

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::{Atomic, Gauge};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

/// A gauge that begins without a value. Clones are the same gauge.
#[derive(Debug)]
pub struct OptionalGauge<N, A> {
    gauge: Gauge<N, A>,
    is_known: Arc<AtomicBool>,
}

/// Counts, levels, and 0 or 1 for no or yes.
pub type Count = OptionalGauge<i64, AtomicI64>;
/// Times and durations.
pub type Seconds = OptionalGauge<f64, AtomicU64>;

impl<N, A> Clone for OptionalGauge<N, A> {
    fn clone(&self) -> Self {
        OptionalGauge { gauge: self.gauge.clone(), is_known: self.is_known.clone() }
    }
}

impl<N, A: Default> Default for OptionalGauge<N, A> {
    fn default() -> Self {
        OptionalGauge { gauge: Gauge::default(), is_known: Arc::default() }
    }
}

impl<N, A: Atomic<N>> OptionalGauge<N, A> {
    /// Sets the value.
    pub fn set(&self, value: N) {
        self.gauge.set(value);
        self.is_known.store(true, Ordering::Release);
    }

    /// The value; 0 if it is not known.
    pub fn get(&self) -> N {
        self.gauge.get()
    }

    /// Whether the value is known.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Acquire)
    }
}

impl<N, A> EncodeMetric for OptionalGauge<N, A>
where
    Gauge<N, A>: EncodeMetric,
    A: Atomic<N>,
{
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        if self.is_known() { self.gauge.encode(encoder) } else { Ok(()) }
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

/// A value that survives a restart.
pub trait Persistent {
    /// The value for the state file; `None`: not known.
    fn written(&self) -> Option<i64>;
    /// Takes over a value of the state file.
    fn read(&self, written: i64);
}

impl Persistent for Count {
    fn written(&self) -> Option<i64> {
        self.is_known().then(|| self.get())
    }

    fn read(&self, written: i64) {
        self.set(written);
    }
}

impl Persistent for Seconds {
    #[expect(clippy::cast_possible_truncation, reason = "times in milliseconds fit")]
    fn written(&self) -> Option<i64> {
        self.is_known().then(|| (self.get() * 1000.0).round() as i64)
    }

    fn read(&self, written: i64) {
        self.set(super::seconds(written));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_value_is_restored_from_the_state_file() {
        let (count, seconds) = (Count::default(), Seconds::default());
        assert_eq!((count.written(), seconds.written()), (None, None));
        count.set(0);
        seconds.set(1_700_000_000.123);
        let next = (Count::default(), Seconds::default());
        next.0.read(count.written().unwrap());
        next.1.read(seconds.written().unwrap());
        assert!(next.0.is_known() && next.0.get() == 0);
        assert_eq!(next.1.written(), Some(1_700_000_000_123));
    }
}
