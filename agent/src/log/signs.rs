//! Tells a living writer of the log from one whose spool only runs empty. No input or output
//! happens here.
//!
//! An object that is new by this machine's or the store's clock shows life at once, but the
//! writer's clock may differ. The pace needs no common clock: a living writer's objects arrive
//! exactly as fast as its time passes, and those of a backlog do so only by chance.

use holdfast_policies::duration::millis;
use holdfast_vault::proto::LogObject;
use std::time::Duration;

/// What a writer may take beyond its schedule to store an object.
pub(super) const DELAY: Duration = Duration::from_secs(2);
/// The longest time between two looks at the log.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// A writer that still stores objects after this time counts as living, however late they are.
const LONGEST_WATCH: Duration = Duration::from_secs(20 * 60);
/// How far the writer's clock may be behind for an object to be new.
const SKEW_MS: i64 = 10_000;

/// What counts as a sign of life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// A recent time or a steady pace. This never misses a living writer, but mistakes a spool for
    /// one if the writer's clock is ahead.
    ClockOrPace,
    /// Only a steady pace. This takes longer, but also shows that the writer has no backlog.
    Pace,
}

impl Proof {
    /// How long the writer must keep its pace. If the clocks call its objects late, that must rule
    /// out a spool that runs empty only a little faster or slower.
    fn pace_time(self) -> Duration {
        Duration::from_secs(if self == Proof::Pace { 15 } else { 120 })
    }
}

/// One watch of the log.
pub(super) struct Signs {
    proof: Proof,
    /// When the last object before the watch was sealed, by the writer's clock.
    last_ms: i64,
    /// When the watch began, by the earlier of this machine's clock and the store's.
    began_ms: i64,
    /// The object since which the writer keeps its pace: when it was seen, and its time.
    paced_since: Option<(Duration, i64)>,
}

impl Signs {
    pub(super) fn new(proof: Proof, last_ms: i64, began_ms: i64) -> Signs {
        Signs { proof, last_ms, began_ms, paced_since: None }
    }

    /// Whether the `next` object shows a living writer. `seen` is the time since the watch began.
    pub(super) fn shows_life(&mut self, next: &LogObject, seen: Duration) -> bool {
        let is_new = next.complete_ms > self.last_ms.max(self.began_ms - SKEW_MS);
        // If the writer's clock was set back, nothing shows that the object is late.
        let is_set_back = next.sealed_ms < self.last_ms - SKEW_MS;
        self.keeps_pace(next.complete_ms, seen)
            || seen >= LONGEST_WATCH
            || self.proof == Proof::ClockOrPace && (is_new || is_set_back)
    }

    fn keeps_pace(&mut self, complete_ms: i64, seen: Duration) -> bool {
        let (since, from_ms) = *self.paced_since.get_or_insert((seen, complete_ms));
        let passed = seen.saturating_sub(since);
        let gained_ms = complete_ms.saturating_sub(from_ms).saturating_sub(millis(passed));
        if gained_ms.saturating_abs() > millis(LONGEST_PAUSE + DELAY) {
            self.paced_since = Some((seen, complete_ms));
            return false;
        }
        passed >= self.proof.pace_time()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const NOW_MS: i64 = 1 << 40;

    fn object(time_ms: i64) -> LogObject {
        LogObject { sealed_ms: time_ms, complete_ms: time_ms, ..LogObject::default() }
    }

    /// Whether any of the objects shows life. Each has its time, and the time until it is seen.
    fn lives(proof: Proof, last_ms: i64, mut objects: impl Iterator<Item = (i64, i64)>) -> bool {
        let mut signs = Signs::new(proof, last_ms, NOW_MS);
        objects.any(|(time_ms, seen_ms)| {
            signs.shows_life(&object(time_ms), Duration::from_millis(seen_ms.unsigned_abs()))
        })
    }

    proptest! {
        #[test]
        fn a_living_writer_is_seen_whatever_its_clock_says(
            skew_ms in -600_000..600_000_i64,
            every_ms in 1000..60_000_i64,
            delays_ms in vec(0..7000_i64, 140),
        ) {
            for proof in [Proof::ClockOrPace, Proof::Pace] {
                let objects = (1..).zip(&delays_ms).map(|(number, delay_ms)| {
                    (NOW_MS + skew_ms + number * every_ms, number * every_ms + delay_ms)
                });
                prop_assert!(lives(proof, NOW_MS + skew_ms, objects));
            }
        }

        #[test]
        fn a_spool_keeps_no_pace_and_is_new_only_by_a_clock_that_is_ahead(
            skew_ms in -600_000..600_000_i64,
            every_ms in 1000..60_000_i64,
            count in 1..2000_i64,
            speed in 2..100_i64,
        ) {
            let count = count.min((millis(LONGEST_WATCH) - 1) * speed / every_ms);
            let last_ms = NOW_MS + skew_ms - SKEW_MS - count * every_ms;
            let objects =
                (1..=count).map(|number| (last_ms + number * every_ms, number * every_ms / speed));
            prop_assert!(!lives(Proof::Pace, last_ms, objects.clone()));
            prop_assert_eq!(lives(Proof::ClockOrPace, last_ms, objects), skew_ms > 0);
        }
    }

    #[test]
    fn neither_a_slow_spool_nor_a_writer_that_catches_up_keeps_the_pace() {
        let last_ms = NOW_MS - 3_600_000;
        let objects = |step_ms: i64| (1..1000).map(move |n| (last_ms + n * step_ms, n * 1000));
        for step_ms in [0, 500, 900, 1100] {
            assert!(!lives(Proof::ClockOrPace, last_ms, objects(step_ms)), "{step_ms}");
        }
        assert!(!lives(Proof::Pace, last_ms, objects(0)));
    }

    #[test]
    fn a_writer_whose_late_objects_never_end_lives() {
        let last_ms = NOW_MS - 3_600_000;
        for proof in [Proof::ClockOrPace, Proof::Pace] {
            assert!(lives(proof, last_ms, (1..2000).map(|number| (last_ms, number * 1000))));
        }
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_hide_a_living_writer() {
        let objects = [(NOW_MS - 200_000, 0)].into_iter();
        assert!(lives(Proof::ClockOrPace, NOW_MS - 100_000, objects));
    }
}
