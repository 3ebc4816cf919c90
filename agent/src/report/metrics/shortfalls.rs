//! The metric of the parts of the policy's promise that the vault does not keep.

use super::gauge;
use super::known::Persistent;
use super::table::{metric, sample};
use holdfast_policies::promise::Shortfall;
use prometheus::IntGaugeVec;
use prometheus::core::Collector;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// In the state file, this and a hole's beginning name its end.
const HOLE_PREFIX: &str = "holeFrom";
/// The holes that are remembered one by one. Older ones count as one.
const MAX_HOLES: usize = 64;

/// The number of shortfalls of each kind. Clones are the same metric.
#[derive(Debug, Clone)]
pub(crate) struct Shortfalls {
    counts: IntGaugeVec,
    /// The beginning and the end of each hole that was shown last.
    holes: Arc<Mutex<Vec<(i64, i64)>>>,
}

impl Default for Shortfalls {
    fn default() -> Shortfalls {
        let help = "Ways in which the backups fall short of the configuration: window, replica \
            or log_writer";
        Shortfalls { counts: metric("shortfalls", &["kind"], help), holes: Arc::default() }
    }
}

impl Shortfalls {
    pub(super) fn collectors(&self) -> Vec<&dyn Collector> {
        vec![&self.counts]
    }

    /// The number of shortfalls of one kind.
    #[expect(clippy::cast_possible_truncation, reason = "it is a count")]
    pub(crate) fn of(&self, kind: &'static str) -> i64 {
        sample(&self.counts, kind).map_or(0, |count| count as i64)
    }

    /// Shows these shortfalls, and gives the kinds that have a new one.
    pub(crate) fn show(&self, shortfalls: &[Shortfall]) -> Vec<&'static str> {
        let has_new_hole = self.replace_holes(shortfalls);
        let has_new = |kind: &&'static str| {
            let count = shortfalls.iter().filter(|shortfall| shortfall.kind() == *kind).count();
            let count = gauge(count as u64);
            let before = self.of(kind);
            self.counts.with_label_values(&[kind]).set(count);
            before < count || *kind == "window" && has_new_hole
        };
        Shortfall::KINDS.into_iter().filter(has_new).collect()
    }

    /// `true`: a hole is new, or has grown.
    fn replace_holes(&self, shortfalls: &[Shortfall]) -> bool {
        let mut holes = Vec::from_iter(shortfalls.iter().filter_map(|shortfall| match shortfall {
            Shortfall::Window(hole) => Some((hole.from_ms, hole.until_ms)),
            _ => None,
        }));
        holes.sort_unstable();
        let mut known = self.holes();
        let is_known =
            |hole: &(i64, i64)| known.iter().any(|known| known.0 <= hole.0 && hole.1 <= known.1);
        let has_new = !holes.iter().all(is_known);
        if holes.len() > MAX_HOLES {
            holes.drain(..holes.len() - MAX_HOLES);
            holes[0].0 = i64::MIN;
        }
        *known = holes;
        has_new
    }

    fn holes(&self) -> MutexGuard<'_, Vec<(i64, i64)>> {
        self.holes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The holes, for the state file.
    pub(super) fn written_holes(&self) -> Vec<(String, i64)> {
        self.holes().iter().map(|(from, until)| (format!("{HOLE_PREFIX}{from}"), *until)).collect()
    }

    /// Takes over the holes of the last process.
    pub(super) fn read_holes(&self, written: &BTreeMap<String, i64>) {
        let hole = |(name, until): (&String, &i64)| {
            Some((name.strip_prefix(HOLE_PREFIX)?.parse().ok()?, *until))
        };
        *self.holes() = written.iter().filter_map(hole).collect();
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
        self.counts.with_label_values(&["window"]).set(written);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_policies::promise::Hole;

    fn hole(from_ms: i64, until_ms: i64) -> Shortfall {
        Shortfall::Window(Hole::new(from_ms, until_ms, "lost".to_owned()))
    }

    fn restarted(metric: &Shortfalls) -> Shortfalls {
        let next = Shortfalls::default();
        next.read(metric.written().unwrap());
        next.read_holes(&BTreeMap::from_iter(metric.written_holes()));
        next
    }

    #[test]
    fn a_hole_is_new_once_also_where_the_window_was_unknown_before_a_restart() {
        let metric = Shortfalls::default();
        assert_eq!(metric.show(&[Shortfall::UnknownWindow("denied".to_owned())]), ["window"]);
        let metric = restarted(&metric);
        assert_eq!(metric.show(&[hole(1, 2)]), ["window"]);
        assert!(metric.show(&[hole(1, 2)]).is_empty());
        assert!(restarted(&metric).show(&[hole(1, 2)]).is_empty());
        assert_eq!(metric.show(&[hole(1, 3)]), ["window"], "it has grown");
    }

    #[test]
    fn a_hole_is_new_although_another_expires_at_the_same_time() {
        let metric = Shortfalls::default();
        metric.show(&[hole(1, 2), hole(7, 8)]);
        assert_eq!(restarted(&metric).show(&[hole(2, 5), hole(7, 8)]), ["window"]);
    }

    #[test]
    fn many_holes_are_remembered_in_little_space() {
        let (metric, holes) = (Shortfalls::default(), (0..500).map(|at| hole(2 * at, 2 * at + 1)));
        let holes = Vec::from_iter(holes);
        metric.show(&holes);
        assert_eq!(metric.written_holes().len(), MAX_HOLES);
        assert!(restarted(&metric).show(&holes).is_empty());
    }
}
