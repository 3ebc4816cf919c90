//! The two pictures of a drill's page, as SVG. Marks differ in shape, so they need no colours.

use std::collections::BTreeSet;

use askama::Template;
use jiff::Timestamp;

use crate::support::text;
use crate::verify::drill::{DrillResult, History, PastDrill};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
/// The width of a picture on a page.
pub(super) const WIDTH: i64 = 800;
/// The room on both sides of the axis of time.
const LEFT: i64 = 64;
const RIGHT: i64 = 40;
/// The least room for one of its labels.
const LABEL: i64 = 100;
/// The ends of the axis of recovery times.
const TOP: i64 = 14;
const BOTTOM: i64 = 190;

/// The axis of time.
#[derive(Clone, Copy)]
struct Axis {
    from_ms: i64,
    until_ms: i64,
    length: i64,
}

impl Axis {
    /// With a margin at both ends. Times outside of the calendar are drawn at its ends.
    fn new(from_ms: i64, until_ms: i64, width: i64) -> Axis {
        let [from_ms, until_ms] =
            [from_ms, until_ms].map(|ms| ms.clamp(0, Timestamp::MAX.as_millisecond()));
        let margin = ((until_ms - from_ms) / 40).max(1_000);
        let length = (width - LEFT - RIGHT).clamp(LABEL, 100 * LABEL);
        Axis { from_ms: from_ms - margin, until_ms: until_ms.max(from_ms) + margin, length }
    }

    fn x(self, time_ms: i64) -> i64 {
        let passed = time_ms.clamp(self.from_ms, self.until_ms) - self.from_ms;
        LEFT + passed * self.length / (self.until_ms - self.from_ms)
    }

    /// The places and labels of some round times.
    fn ticks(self) -> Vec<(i64, String)> {
        let least = (self.until_ms - self.from_ms) / (self.length / LABEL);
        let steps = [1_000, MINUTE_MS].map(|unit| [1, 2, 5, 15, 30].map(|count| count * unit));
        let hours = [1, 2, 3, 6, 12].map(|count| count * HOUR_MS);
        let step = steps.into_iter().flatten().chain(hours).find(|step| *step > least);
        let step = step.unwrap_or_else(|| round_above(least / DAY_MS) * DAY_MS);
        let format = match step {
            ..MINUTE_MS => "%H:%M:%S",
            MINUTE_MS..DAY_MS => "%b %d %H:%M",
            _ => "%Y-%m-%d",
        };
        let times = (self.from_ms / step + 1..=self.until_ms / step).map(|count| count * step);
        let times = times.filter_map(|ms| Timestamp::from_millisecond(ms).ok());
        times
            .map(|time| (self.x(time.as_millisecond()), time.strftime(format).to_string()))
            .collect()
    }
}

/// The first of 1, 2, 5, 10, 20 … that is above `number`.
fn round_above(number: i64) -> i64 {
    let round = (0..18).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_i64.pow(power)));
    round.into_iter().find(|round| *round > number).unwrap_or(i64::MAX)
}

/// Marks are in sets, because many can fall on one place.
#[derive(Template)]
#[template(path = "restorable_times.html")]
pub(super) struct RestorableTimes {
    axis: Axis,
    bars: BTreeSet<(i64, i64)>,
    snapshots: BTreeSet<(bool, i64)>,
    rings: Vec<i64>,
}

/// The snapshots and the log between two times, with a ring around the snapshot `drilled`.
pub(super) fn restorable_times(
    history: &History,
    drilled: u64,
    (from_ms, until_ms): (i64, i64),
) -> RestorableTimes {
    let axis = Axis::new(from_ms, until_ms, WIDTH);
    let logged = history.logged.iter().filter(|(_, last)| *last >= axis.from_ms);
    let shown = || history.snapshots.iter().filter(|it| it.taken_ms >= axis.from_ms);
    RestorableTimes {
        axis,
        bars: logged.map(|it| (axis.x(it.0), (axis.x(it.1) - axis.x(it.0)).max(1))).collect(),
        snapshots: shown().map(|it| (it.is_broken, axis.x(it.taken_ms))).collect(),
        rings: shown().filter(|it| it.number == drilled).map(|it| axis.x(it.taken_ms)).collect(),
    }
}

#[derive(Template)]
#[template(path = "recovery_times.html")]
pub(super) struct RecoveryTimes<'a> {
    width: i64,
    axis: Axis,
    lines: Vec<(i64, String)>,
    drills: Vec<(&'a PastDrill, (i64, i64))>,
    own: Option<(i64, i64)>,
}

/// The recovery time of each drill, with a ring around `own`.
pub(super) fn recovery_times<'a>(
    drills: &'a [PastDrill],
    own: Option<&PastDrill>,
    width: i64,
) -> RecoveryTimes<'a> {
    let times = || drills.iter().map(|it| it.finished_ms);
    let axis = Axis::new(times().min().unwrap_or(0), times().max().unwrap_or(0), width);
    let took = |drill: &PastDrill| drill.recovery_ms.unwrap_or(0).clamp(0, 365 * DAY_MS);
    let longest = drills.iter().map(took).max().unwrap_or_default();
    let (unit_ms, unit) = if longest > 10 * MINUTE_MS { (MINUTE_MS, "min") } else { (1_000, "s") };
    let step = round_above(longest * 10 / unit_ms / 5) * unit_ms / 10;
    let lines = longest / step + 1;
    let y = |ms: i64| BOTTOM - ms * (BOTTOM - TOP) / (lines * step);
    let line = |ms: i64| match (ms * 10 / unit_ms, step % unit_ms) {
        (tenths, 0) => (y(ms), format!("{} {unit}", tenths / 10)),
        (tenths, _) => (y(ms), format!("{}.{} {unit}", tenths / 10, tenths % 10)),
    };
    let place = |drill: &PastDrill| (axis.x(drill.finished_ms), y(took(drill)));
    RecoveryTimes {
        width,
        axis,
        lines: (0..=lines).map(|count| line(count * step)).collect(),
        drills: drills.iter().map(|drill| (drill, place(drill))).collect(),
        own: own.map(place),
    }
}
