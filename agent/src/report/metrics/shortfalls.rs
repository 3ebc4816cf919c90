//! The metric of the parts of the policy's promise that the vault does not keep.

use super::gauge;
use super::known::Persistent;
use holdfast_policies::promise::Shortfall;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The number of shortfalls of each kind. Clones are the same metric.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shortfalls(Family<[(&'static str, &'static str); 1], Gauge>);

impl Shortfalls {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Promises of the policy that are not kept: window, replica or log_writer";
        registry.register("shortfalls", help, self.0.clone());
    }

    /// The number of shortfalls of one kind.
    pub(crate) fn of(&self, kind: &'static str) -> i64 {
        self.0.get(&[("kind", kind)]).map_or(0, |count| count.get())
    }

    /// Shows these shortfalls, and gives the kinds of which there are more than before.
    pub(crate) fn show(&self, shortfalls: &[Shortfall]) -> Vec<&'static str> {
        let has_grown = |kind: &&'static str| {
            let count = shortfalls.iter().filter(|shortfall| shortfall.kind() == *kind).count();
            let count = gauge(count as u64);
            self.0.get_or_create(&[("kind", *kind)]).set(count) < count
        };
        Shortfall::KINDS.into_iter().filter(has_grown).collect()
    }

    /// Whether there is a shortfall of any kind.
    pub(crate) fn any(&self) -> bool {
        Shortfall::KINDS.into_iter().any(|kind| self.of(kind) > 0)
    }
}

/// The holes in the window outlast a restart, so that the hooks are not told of them again.
impl Persistent for Shortfalls {
    fn written(&self) -> Option<i64> {
        Some(self.of("window")).filter(|holes| *holes > 0)
    }

    fn read(&self, written: i64) {
        self.0.get_or_create(&[("kind", "window")]).set(written);
    }
}
