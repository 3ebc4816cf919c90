//! The revisions that can be restored, as text and as JSON.

use holdfast_restore::text;
use holdfast_vault::format::hex;
use holdfast_vault::restorable::Interval;
use serde_json::{Value, json};

/// The intervals that are printed; JSON has all.
const MOST_LINES: usize = 8;

/// A line for each interval of the log, newest first. Snapshots without a log share one.
pub(super) fn lines(intervals: &[Interval]) -> Vec<String> {
    let is_alike = |a: &Interval, b: &Interval| {
        a.timeline == b.timeline && !a.has_log && !b.has_log && a.obstacle.is_none()
    };
    let mut lines = Vec::new();
    for group in intervals.chunk_by(is_alike).rev() {
        let (first, last) = (&group[0], &group[group.len() - 1]);
        let (from, until) = (text::time(first.first_ms), text::time(last.last_ms));
        let times = if from == until { from } else { format!("{from} to {until}") };
        let revisions = format!("revisions {} to {}", first.first, last.last);
        let mut line = match group.len() {
            1 if first.has_log => format!("{revisions}, {times}"),
            1 => format!("{revisions} in snapshots, {times}"),
            _ => format!("some of the {revisions} in snapshots, {times}"),
        };
        if intervals.last().is_some_and(|newest| newest.timeline != last.timeline) {
            line.push_str(", of an earlier history");
        }
        lines.push(
            last.obstacle.iter().fold(line, |line, obstacle| format!("{line}; then {obstacle}")),
        );
    }
    if lines.len() > MOST_LINES {
        let more = lines.drain(MOST_LINES - 1..).count();
        lines.push(format!("{more} older intervals, which `holdfast status -o json` lists"));
    }
    lines
}

/// Oldest first.
pub(super) fn as_json(intervals: &[Interval]) -> Value {
    let one = |interval: &Interval| {
        json!({
            "lineage": hex(&interval.timeline),
            "first_revision": interval.first,
            "last_revision": interval.last,
            "first_ms": interval.first_ms,
            "last_ms": interval.last_ms,
            "has_log": interval.has_log,
            "obstacle": interval.obstacle.as_ref().map(ToString::to_string),
        })
    };
    intervals.iter().map(one).collect()
}
