//! Compares two clocks: the machine's own, and the store's, as its responses show it.
//!
//! Everything that deletes data uses the earlier of both clocks as `now`. So a clock that runs
//! ahead never shortens what the policy promises. For retention, a time up to a minute after `now`
//! is not in the future, for a restore up to ten minutes. If the clocks are more than ten minutes
//! apart, nothing is forgotten or swept.

use std::fmt;

/// Above this difference, a warning is given, milliseconds.
pub(crate) const WARN_MS: i64 = 60_000;
/// Above this difference, nothing is forgotten, condemned or swept, milliseconds.
pub const STOP_MS: i64 = 10 * 60_000;

// Retention and restore use different limits for snapshots from the future on purpose, since a
// wrong decision has different costs.

/// Retention: a snapshot that is later than `now` by more than this is kept, but does not count for
/// any rule until its time has come. The limit is short, since a wrong decision costs only some
/// space for a while. Counting a snapshot with a wrong time would permanently delete a good one
/// instead. It is not 0, since clocks within a minute count as equal, and a store reports only
/// whole seconds.
pub(crate) const RETENTION_FUTURE_MS: i64 = WARN_MS;
/// Restore: a snapshot that is later than `now` by more than this gets a warning, and is never
/// selected by time. The limit is long, since a machine that restores was often just started and
/// its clock is not set yet. Beyond this difference, a vault also stops forgetting.
pub const RESTORE_FUTURE_MS: i64 = STOP_MS;

/// The time of both clocks, milliseconds since 1970-01-01T00:00:00Z.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clocks {
    /// The machine's own clock.
    pub own_ms: i64,
    /// The store's clock; `None` if the store reports no time.
    pub store_ms: Option<i64>,
}

/// How well the clocks agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agreement {
    /// They differ by at most a minute, or there is only one clock.
    Agree,
    /// They are more than a minute apart: a warning is given, and nothing stops.
    Warn(Skew),
    /// They are more than ten minutes apart: nothing is forgotten, condemned or swept.
    Stop(Skew),
}

/// By how much the machine's clock is ahead of the store's, milliseconds. Negative if it is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skew {
    /// The machine's time minus the store's time.
    pub ahead_ms: i64,
}

impl Clocks {
    /// For callers with only one clock.
    pub fn single(own_ms: i64) -> Clocks {
        Clocks { own_ms, store_ms: None }
    }

    /// The earlier of both clocks: the `now` for everything that deletes data.
    pub fn now_ms(&self) -> i64 {
        self.store_ms.map_or(self.own_ms, |store| store.min(self.own_ms))
    }

    /// The latest time that retention does not treat as the future; see [`RETENTION_FUTURE_MS`].
    pub fn latest_ms(&self) -> i64 {
        self.now_ms().saturating_add(RETENTION_FUTURE_MS)
    }

    /// Compares the two clocks.
    pub fn agreement(&self) -> Agreement {
        let Some(store_ms) = self.store_ms else { return Agreement::Agree };
        let skew = Skew { ahead_ms: self.own_ms.saturating_sub(store_ms) };
        let apart = skew.ahead_ms.saturating_abs();
        if apart > STOP_MS {
            Agreement::Stop(skew)
        } else if apart > WARN_MS {
            Agreement::Warn(skew)
        } else {
            Agreement::Agree
        }
    }
}

/// The time since which `span_ms` have passed, judged by the ascending `times_ms` at which
/// something was recorded, the last of which is now.
///
/// Where one clock is the only witness, its jump looks like a long pause between two records. So
/// the longest pause does not count, and any other counts for at most an hour or a quarter of the
/// span. Pauses within [`STOP_MS`] always count.
pub fn start_of_span(times_ms: &[i64], span_ms: i64) -> i64 {
    let most_ms = (span_ms / 4).max(3_600_000);
    let (mut left_ms, mut longest_ms) = (span_ms, 0);
    for pair in times_ms.windows(2).rev() {
        let mut pause_ms = pair[1].saturating_sub(pair[0]);
        if pause_ms > STOP_MS.max(longest_ms) {
            std::mem::swap(&mut pause_ms, &mut longest_ms);
        }
        if pause_ms.min(most_ms) >= left_ms {
            // The jump may be anywhere within a long pause.
            let is_short = pair[1].saturating_sub(pair[0]) <= STOP_MS;
            return if is_short { pair[1].saturating_sub(left_ms) } else { pair[0] };
        }
        left_ms -= pause_ms.min(most_ms);
    }
    times_ms.first().map_or(i64::MIN, |first_ms| first_ms.saturating_sub(left_ms))
}

impl fmt::Display for Skew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let apart = std::time::Duration::from_millis(self.ahead_ms.unsigned_abs());
        let side = if self.ahead_ms < 0 { "behind" } else { "ahead of" };
        write!(f, "this machine's clock is {} {side} the store's", crate::duration::text(apart))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apart(own_ms: i64, store_ms: i64) -> Clocks {
        Clocks { own_ms, store_ms: Some(store_ms) }
    }

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_span_moves_on_with_regular_records() {
        let hourly = Vec::from_iter((0..=100).map(|hour| hour * HOUR_MS));
        assert_eq!(start_of_span(&hourly, 24 * HOUR_MS), 75 * HOUR_MS);
        assert_eq!(start_of_span(&[0, 50_000, 100_000], 60_000), 40_000);
        let weekly = Vec::from_iter((0..=100).map(|week| week * 168 * HOUR_MS));
        assert_eq!(start_of_span(&weekly, 24 * HOUR_MS), weekly[95]);
    }

    proptest::proptest! {
        #[test]
        fn a_jump_of_the_clock_takes_nothing_out_of_a_span(
            pauses_ms in proptest::collection::vec(1..30 * HOUR_MS, 1..60),
            (at, jump_ms) in (0..60usize, STOP_MS..10_000 * HOUR_MS),
            span_ms in 1..900 * HOUR_MS,
        ) {
            let mut true_ms = vec![0];
            pauses_ms.iter().for_each(|pause| true_ms.push(true_ms[true_ms.len() - 1] + pause));
            let shift = |index| if index > at % pauses_ms.len() { jump_ms } else { 0 };
            let shown_ms = Vec::from_iter(true_ms.iter().zip(0..).map(|(ms, n)| ms + shift(n)));
            let (start_ms, now_ms) = (start_of_span(&shown_ms, span_ms), true_ms[pauses_ms.len()]);
            for (shown_ms, true_ms) in shown_ms.into_iter().zip(true_ms) {
                proptest::prop_assert!(shown_ms > start_ms || now_ms - true_ms >= span_ms);
            }
        }
    }

    #[test]
    fn now_is_the_earlier_clock() {
        assert_eq!(apart(5, 9).now_ms(), 5);
        assert_eq!(apart(9, 5).now_ms(), 5);
        assert_eq!(Clocks::single(7).now_ms(), 7);
    }

    #[test]
    fn future_begins_one_minute_after_now() {
        assert_eq!(apart(70_000, 5).latest_ms(), 60_005);
        assert_eq!(Clocks::single(i64::MAX).latest_ms(), i64::MAX);
    }

    #[test]
    fn limits_are_exact_in_both_directions() {
        for sign in [-1, 1] {
            assert_eq!(apart(sign * WARN_MS, 0).agreement(), Agreement::Agree);
            assert!(matches!(apart(sign * (WARN_MS + 1), 0).agreement(), Agreement::Warn(_)));
            assert!(matches!(apart(sign * STOP_MS, 0).agreement(), Agreement::Warn(_)));
            assert!(matches!(apart(sign * (STOP_MS + 1), 0).agreement(), Agreement::Stop(_)));
        }
        assert!(matches!(apart(i64::MIN, i64::MAX).agreement(), Agreement::Stop(_)));
    }

    #[test]
    fn skew_text_names_the_clock_that_is_behind() {
        let Agreement::Stop(skew) = apart(0, 1_020_000).agreement() else { panic!("17 minutes") };
        assert_eq!(skew.to_string(), "this machine's clock is 17m behind the store's");
    }
}
