//! Declares metrics once: their field, type, name, labels and help.

use prometheus::core::{Atomic, GenericCounter, GenericCounterVec};
use prometheus::core::{GenericGauge, GenericGaugeVec};
use prometheus::{Opts, Result};

/// A type of metric.
pub(super) trait Metric: Sized {
    fn new(options: Opts, labels: &[&str]) -> Result<Self>;
}

impl<P: Atomic> Metric for GenericCounter<P> {
    fn new(options: Opts, _: &[&str]) -> Result<Self> {
        Self::with_opts(options)
    }
}

impl<P: Atomic> Metric for GenericGauge<P> {
    fn new(options: Opts, _: &[&str]) -> Result<Self> {
        Self::with_opts(options)
    }
}

impl<P: Atomic> Metric for GenericCounterVec<P> {
    fn new(options: Opts, labels: &[&str]) -> Result<Self> {
        Self::new(options, labels)
    }
}

impl<P: Atomic> Metric for GenericGaugeVec<P> {
    fn new(options: Opts, labels: &[&str]) -> Result<Self> {
        Self::new(options, labels)
    }
}

/// Creates a metric with the prefix `holdfast_`.
pub(super) fn metric<M: Metric>(name: &str, labels: &[&str], help: &str) -> M {
    let options = Opts::new(name, format!("{help}.")).namespace("holdfast");
    M::new(options, labels).expect("the names are constant and valid")
}

/// A struct of metrics, from rows `field: Type = "name" ["label"] "help";`. The fields after `and`
/// are other such structs.
macro_rules! metrics {
    (
        $(#[$doc:meta])* $public:vis struct $group:ident {
            $($shown:vis $field:ident: $kind:ty =
                $name:literal [$($label:literal),*] $help:literal;)*
        }
        $(and { $($(#[$part_doc:meta])* $part_shown:vis $part:ident: $part_kind:ty;)* })?
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        $public struct $group {
            $(#[doc = $help] $shown $field: $kind,)*
            $($($(#[$part_doc])* $part_shown $part: $part_kind,)*)?
        }

        impl Default for $group {
            fn default() -> $group {
                use $crate::report::metrics::table::metric;
                $group {
                    $($field: metric($name, &[$($label),*], $help),)*
                    $($($part: <$part_kind>::default(),)*)?
                }
            }
        }

        impl $group {
            pub(super) fn collectors(&self) -> Vec<&dyn prometheus::core::Collector> {
                let own: &[&dyn prometheus::core::Collector] = &[$(&self.$field),*];
                [own.to_vec() $($(, self.$part.collectors())*)?].concat()
            }
        }
    };
}
pub(super) use metrics;
