//! The two pictures of a drill's page, as SVG. Marks differ in shape, so they need no colours.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::markup::Markup;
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

    /// Draws a line from `top` to `bottom` at some round times, and their labels below.
    fn draw(self, out: &mut Markup, top: i64, bottom: i64) {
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
        for time_ms in (self.from_ms / step + 1..=self.until_ms / step).map(|count| count * step) {
            let Ok(time) = Timestamp::from_millisecond(time_ms) else { continue };
            let x = self.x(time_ms);
            out.add(r#"<path class="grid" d="M{} {}V{}"/>"#, &[&x, &top, &bottom]);
            let label = r#"<text x="{}" y="{}" text-anchor="middle">{}</text>"#;
            out.add(label, &[&x, &(bottom + 16), &time.strftime(format)]);
        }
    }
}

/// The first of 1, 2, 5, 10, 20 … that is above `number`.
fn round_above(number: i64) -> i64 {
    let round = (0..18).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_i64.pow(power)));
    round.into_iter().find(|round| *round > number).unwrap_or(i64::MAX)
}

fn cross(out: &mut Markup, x: i64, y: i64) {
    out.add(r#"<path class="cross" d="M{} {}l10 10m0 -10l-10 10"/>"#, &[&(x - 5), &(y - 5)]);
}

fn ring(out: &mut Markup, x: i64, y: i64) {
    out.add(r#"<circle class="ring" cx="{}" cy="{}" r="10"/>"#, &[&x, &y]);
}

/// The snapshots and the log between two times, with a ring around the snapshot `drilled`.
pub(super) fn restorable_times(
    out: &mut Markup,
    history: &History,
    drilled: u64,
    (from_ms, until_ms): (i64, i64),
) {
    let axis = Axis::new(from_ms, until_ms, WIDTH);
    out.add(r#"<svg viewBox="0 0 800 92" role="img" aria-label="Restorable times">"#, &[]);
    axis.draw(out, 4, 70);
    out.add(r#"<text x="0" y="26">snapshots</text><text x="0" y="56">log</text>"#, &[]);
    let logged = history.logged.iter().filter(|(_, last)| *last >= axis.from_ms);
    // Sets, because many marks can fall on one place.
    for (x, end) in BTreeSet::from_iter(logged.map(|it| (axis.x(it.0), axis.x(it.1)))) {
        let bar = r#"<rect class="log" x="{}" y="42" width="{}" height="20"/>"#;
        out.add(bar, &[&x, &(end - x).max(1)]);
    }
    let shown = || history.snapshots.iter().filter(|it| it.taken_ms >= axis.from_ms);
    for (is_broken, x) in BTreeSet::from_iter(shown().map(|it| (it.is_broken, axis.x(it.taken_ms))))
    {
        match is_broken {
            true => cross(out, x, 22),
            false => out.add(r#"<path class="tick" d="M{} 15v14"/>"#, &[&x]),
        }
    }
    shown().filter(|it| it.number == drilled).for_each(|it| ring(out, axis.x(it.taken_ms), 22));
    out.add("</svg>\n", &[]);
}

/// The recovery time of each drill, with a ring around `own`.
pub(super) fn recovery_times(
    out: &mut Markup,
    drills: &[PastDrill],
    own: Option<&PastDrill>,
    width: i64,
) {
    const TOP: i64 = 14;
    const BOTTOM: i64 = 190;
    let times = || drills.iter().map(|it| it.finished_ms);
    let axis = Axis::new(times().min().unwrap_or(0), times().max().unwrap_or(0), width);
    let took = |drill: &PastDrill| drill.recovery_ms.unwrap_or(0).clamp(0, 365 * DAY_MS);
    let longest = drills.iter().map(took).max().unwrap_or_default();
    let (unit_ms, unit) = if longest > 10 * MINUTE_MS { (MINUTE_MS, "min") } else { (1_000, "s") };
    let step = round_above(longest * 10 / unit_ms / 5) * unit_ms / 10;
    let lines = longest / step + 1;
    let y = |ms: i64| BOTTOM - ms * (BOTTOM - TOP) / (lines * step);
    out.add(r#"<svg viewBox="0 0 {} 214" role="img" aria-label="Recovery times">"#, &[&width]);
    axis.draw(out, TOP, BOTTOM + 4);
    out.add(r#"<text x="0" y="{}">UTC</text>"#, &[&(BOTTOM + 20)]);
    for ms in (0..=lines).map(|line| line * step) {
        let tenths = ms * 10 / unit_ms;
        let number = format!("{}.{}", tenths / 10, tenths % 10);
        let number = if step % unit_ms == 0 { number.trim_end_matches(".0") } else { &number };
        out.add(r#"<path class="grid" d="M{} {}h{}"/>"#, &[&LEFT, &y(ms), &axis.length]);
        let label = r#"<text x="{}" y="{}" text-anchor="end">{} {}</text>"#;
        out.add(label, &[&(LEFT - 8), &(y(ms) + 4), &number, &unit]);
    }
    for drill in drills {
        let (x, y) = (axis.x(drill.finished_ms), y(took(drill)));
        out.add("<g><title>{}</title>", &[&text::time(drill.finished_ms)]);
        match drill.result {
            DrillResult::Passed => {
                out.add(r#"<circle class="dot" cx="{}" cy="{}" r="4"/>"#, &[&x, &y]);
            }
            DrillResult::Partial => {
                out.add(r#"<path class="triangle" d="M{} {}l6 10h-12z"/>"#, &[&x, &(y - 6)]);
            }
            DrillResult::Failed => cross(out, x, y),
        }
        out.add("</g>", &[]);
    }
    own.iter().for_each(|own| ring(out, axis.x(own.finished_ms), y(took(own))));
    out.add("</svg>\n", &[]);
}
