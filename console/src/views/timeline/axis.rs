//! The axis of time. Positions are percentages, so that the picture fits any width.

use holdfast_restore::text;
use jiff::Timestamp;

const MINUTE_MS: i64 = 60_000;
pub(super) const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
/// The usual distances between two ticks. Longer ones are any number of days.
const STEPS_MS: [i64; 11] = [
    2000,
    5000,
    15_000,
    MINUTE_MS,
    2 * MINUTE_MS,
    5 * MINUTE_MS,
    10 * MINUTE_MS,
    30 * MINUTE_MS,
    HOUR_MS,
    3 * HOUR_MS,
    12 * HOUR_MS,
];
const MAX_TICKS: i64 = 8;
/// The number of places that can be clicked.
const SLICES: i64 = 240;

pub(super) struct Axis {
    first_ms: i64,
    last_ms: i64,
}

/// A stretch of the axis.
pub(super) struct Bar {
    pub(super) x: String,
    pub(super) width: String,
}

impl Axis {
    /// From a little before `first_ms` until now.
    pub(super) fn since(first_ms: i64, now_ms: i64) -> Axis {
        let length_ms = (now_ms - first_ms).max(10_000);
        Axis { first_ms: now_ms - length_ms - length_ms / 50, last_ms: now_ms }
    }

    /// It ends now, unless `time_ms` would then lie before it.
    pub(super) fn around(time_ms: i64, length_ms: i64, now_ms: i64) -> Axis {
        let last_ms = if time_ms < now_ms - length_ms { time_ms + length_ms / 2 } else { now_ms };
        Axis { first_ms: last_ms - length_ms, last_ms }
    }

    pub(super) fn ends_at(&self, time_ms: i64) -> bool {
        self.last_ms == time_ms
    }

    pub(super) fn start(&self) -> String {
        text::time(self.first_ms)
    }

    fn length_ms(&self) -> i64 {
        self.last_ms - self.first_ms
    }

    fn percent(&self, length_ms: i64) -> String {
        format!("{:.3}%", 100.0 * length_ms as f64 / self.length_ms() as f64)
    }

    /// `None`: it lies outside.
    pub(super) fn x(&self, time_ms: &i64) -> Option<String> {
        (self.first_ms..=self.last_ms)
            .contains(time_ms)
            .then(|| self.percent(time_ms - self.first_ms))
    }

    pub(super) fn bar(&self, (from_ms, until_ms): &(i64, i64)) -> Option<Bar> {
        let (from_ms, until_ms) = (self.first_ms.max(*from_ms), self.last_ms.min(*until_ms));
        let x = self.x(&from_ms).filter(|_| from_ms < until_ms)?;
        Some(Bar { x, width: self.percent(until_ms - from_ms) })
    }

    /// The number of the slice that a time lies in.
    pub(super) fn slice_of(&self, time_ms: i64) -> i64 {
        time_ms.saturating_sub(self.first_ms).saturating_mul(SLICES).div_euclid(self.length_ms())
    }

    /// Each with the time at which it begins.
    pub(super) fn slices(&self) -> Vec<(Bar, String)> {
        let start = |slice| self.first_ms + self.length_ms() * slice / SLICES;
        let slices = (0..SLICES).filter_map(|slice| {
            Some((
                self.bar(&(start(slice), start(slice + 1)))?,
                text::time(start(slice) / 1000 * 1000),
            ))
        });
        slices.collect()
    }

    /// The position, the time and the label of each tick.
    pub(super) fn ticks(&self) -> Vec<(String, i64, String)> {
        let (least_ms, margin_ms) = (self.length_ms() / MAX_TICKS, self.length_ms() / 30);
        let step_ms = STEPS_MS.into_iter().find(|step_ms| *step_ms >= least_ms);
        let step_ms = step_ms.unwrap_or((least_ms / DAY_MS + 1) * DAY_MS);
        let numbers =
            (self.first_ms + margin_ms) / step_ms + 1..=(self.last_ms - margin_ms) / step_ms;
        let ticks = numbers.map(|number| number * step_ms).filter_map(|time_ms| {
            let format = match step_ms {
                _ if time_ms % DAY_MS == 0 => "%-d %b",
                ..MINUTE_MS => "%H:%M:%S",
                _ => "%H:%M",
            };
            Some((
                self.x(&time_ms)?,
                time_ms,
                Timestamp::from_millisecond(time_ms).ok()?.strftime(format).to_string(),
            ))
        });
        ticks.collect()
    }

    pub(super) fn describe(&self) -> String {
        format!("{} to {}", text::time(self.first_ms), text::time(self.last_ms))
    }
}
