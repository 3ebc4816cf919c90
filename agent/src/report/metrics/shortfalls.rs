//! The metric of the parts of the policy's promise that the vault does not keep.

use super::gauge;
use super::known::Persistent;
use holdfast_policies::promise::Shortfall;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The number of shortfalls of each kind. Clones are the same metric.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shortfalls {
    counts: Family<[(&'static str, &'static str); 1], Gauge>,
    /// Without a window that is merely unknown, whose place a hole may take.
    holes: Gauge,
}

impl Shortfalls {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Promises of the policy that are not kept: window, replica or log_writer";
        registry.register("shortfalls", help, self.counts.clone());
    }

    /// The number of shortfalls of one kind.
    pub(crate) fn of(&self, kind: &'static str) -> i64 {
        self.counts.get(&[("kind", kind)]).map_or(0, |count| count.get())
    }

    /// Shows these shortfalls, and gives the kinds of which there are more than before.
    pub(crate) fn show(&self, shortfalls: &[Shortfall]) -> Vec<&'static str> {
        let count = |is_counted: &dyn Fn(&Shortfall) -> bool| {
            gauge(shortfalls.iter().filter(|shortfall| is_counted(shortfall)).count() as u64)
        };
        let holes = count(&|shortfall| matches!(shortfall, Shortfall::Window(_)));
        let has_new_hole = self.holes.set(holes) < holes;
        let has_grown = |kind: &&'static str| {
            let count = count(&|shortfall| shortfall.kind() == *kind);
            let before = self.counts.get_or_create(&[("kind", *kind)]).set(count);
            before < count || *kind == "window" && has_new_hole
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
        self.counts.get_or_create(&[("kind", "window")]).set(written);
        self.holes.set(written);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_policies::promise::Hole;

    #[test]
    fn a_hole_is_new_once_also_where_the_window_was_unknown_before() {
        let metric = Shortfalls::default();
        let hole = [Shortfall::Window(Hole::new(1, 2, "lost".to_owned()))];
        assert_eq!(metric.show(&[Shortfall::UnknownWindow("denied".to_owned())]), ["window"]);
        assert_eq!(metric.show(&hole), ["window"]);
        assert!(metric.show(&hole).is_empty());
        let restarted = Shortfalls::default();
        restarted.read(metric.written().unwrap());
        assert!(restarted.show(&hole).is_empty());
    }
}
