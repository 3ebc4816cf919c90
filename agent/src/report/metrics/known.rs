//! A gauge without a sample until its value is known.
//!
//! Known values are stored as whole numbers (times and durations as milliseconds), so that the next
//! process can show them.

use super::table::Metric;
use prometheus::core::{Atomic, AtomicF64, AtomicI64, Collector, Desc, GenericGauge};
use prometheus::proto::MetricFamily;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A gauge that begins without a value. Clones are the same gauge.
#[derive(Debug)]
pub struct OptionalGauge<P: Atomic> {
    gauge: GenericGauge<P>,
    is_known: Arc<AtomicBool>,
}

/// Counts, levels, and 0 or 1 for no or yes.
pub type Count = OptionalGauge<AtomicI64>;
/// Times and durations.
pub type Seconds = OptionalGauge<AtomicF64>;

impl<P: Atomic> Clone for OptionalGauge<P> {
    fn clone(&self) -> Self {
        OptionalGauge { gauge: self.gauge.clone(), is_known: self.is_known.clone() }
    }
}

impl<P: Atomic> Metric for OptionalGauge<P> {
    fn new(options: prometheus::Opts, _: &[&str]) -> prometheus::Result<Self> {
        Ok(OptionalGauge { gauge: GenericGauge::with_opts(options)?, is_known: Arc::default() })
    }
}

impl<P: Atomic> OptionalGauge<P> {
    /// Sets the value.
    pub fn set(&self, value: P::T) {
        self.gauge.set(value);
        self.is_known.store(true, Ordering::Release);
    }

    /// The value; 0 if it is not known.
    pub fn get(&self) -> P::T {
        self.gauge.get()
    }

    /// Whether the value is known.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Acquire)
    }
}

impl<P: Atomic> Collector for OptionalGauge<P> {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        if self.is_known() { self.gauge.collect() } else { Vec::new() }
    }
}

/// A value that survives a restart.
pub(super) trait Persistent {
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
