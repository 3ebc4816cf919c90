//! When the database will reach its quota.
//!
//! The space in use rises and falls with each compaction, so only its lows count. A window is cut
//! into quarters, each with a whole cycle. The forecast takes the smallest of the three rises
//! between their lows, because one large import can cause two of them.

use super::{DAY_MS, HOUR_MS, MINUTE_MS};
use crate::care::cluster::Cluster;
use crate::report::care::Kind;
use holdfast_restore::text;
use holdfast_vault::care::{Finding, Sample, Severity};

const URGENT_MS: i64 = 4 * HOUR_MS;
/// Each window, and how far ahead it may look.
const WINDOWS_MS: [(i64, i64); 4] =
    [(HOUR_MS, URGENT_MS), (6 * HOUR_MS, DAY_MS), (DAY_MS, 7 * DAY_MS), (6 * DAY_MS, 7 * DAY_MS)];
const KEPT_MS: i64 = 7 * DAY_MS;

/// Adds a measurement. The last two hours keep a sample for every 5 minutes, the rest one an hour.
pub(super) fn record(samples: &mut Vec<Sample>, cluster: &Cluster, now_ms: i64) {
    samples.retain(|sample| (now_ms - KEPT_MS..=now_ms).contains(&sample.time_ms));
    samples.extend(cluster.fullest().map(|member| {
        let (quota, compacted) =
            (member.quota.unwrap_or(0), cluster.compact_revision.unsigned_abs());
        Sample::new(now_ms, [member.file_bytes(), member.used_bytes(), quota, compacted])
    }));
    samples.dedup_by(|later, earlier| {
        let step_ms = if now_ms - later.time_ms < 2 * HOUR_MS { 5 * MINUTE_MS } else { HOUR_MS };
        let is_merged = later.time_ms / step_ms == earlier.time_ms / step_ms;
        if is_merged {
            later.used_bytes = later.used_bytes.min(earlier.used_bytes);
            *earlier = *later;
        }
        is_merged
    });
}

/// The forecast, if the quota is near. One that is among the findings `before` ends only with a
/// margin, so that it does not come and go.
pub(super) fn finding(samples: &[Sample], before: &[Finding]) -> Option<Finding> {
    let last = samples.last().filter(|last| last.quota_bytes > 0)?;
    let limit = |limit_ms: i64, severity| {
        let stands = before.iter().any(|old| Kind::Forecast.has(old) && old.severity >= severity);
        if stands { limit_ms * 2 } else { limit_ms }
    };
    let known = WINDOWS_MS
        .map(|(window_ms, horizon_ms)| Some((hourly_rise(samples, window_ms)?, horizon_ms)));
    if known.iter().all(Option::is_none) {
        let text = "how fast the database grows: an agent must watch it for an hour, and for four \
                    compactions";
        return Some(Kind::Forecast.finding("samples", Severity::Unknown, text));
    }
    let left = last.quota_bytes.saturating_sub(last.used_bytes);
    let soon = known.into_iter().flatten().filter_map(|(rise, horizon_ms)| {
        let left_ms: i64 =
            left.saturating_mul(HOUR_MS.unsigned_abs()).checked_div(rise)?.try_into().ok()?;
        (left_ms < limit(horizon_ms, Severity::Warning)).then_some((left_ms, rise))
    });
    let (left_ms, rise) = soon.min()?;
    let is_urgent = left_ms < limit(URGENT_MS, Severity::Urgent);
    let text = format!(
        "the database grows by {} an hour, and will reach its quota around {}",
        text::bytes(rise),
        text::time(last.time_ms + left_ms)
    );
    let severity = if is_urgent { Severity::Urgent } else { Severity::Warning };
    Some(Kind::Forecast.finding("", severity, &text).advise("`holdfast top` shows what is written"))
}

/// The growth in bytes per hour. `None`: the samples do not cover the window, or the window is too
/// short for etcd's compactions.
fn hourly_rise(samples: &[Sample], window_ms: i64) -> Option<u64> {
    let (last, quarter_ms) = (samples.last()?, window_ms / 4);
    let in_quarter = |sample: &Sample| (last.time_ms - sample.time_ms) / quarter_ms;
    let compactions =
        samples.windows(2).filter(|pair| pair[0].compact_revision != pair[1].compact_revision);
    let compactions = Vec::from_iter(compactions.map(|pair| in_quarter(&pair[1])));
    let has_cycles = (0..4).all(|quarter| compactions.contains(&quarter));
    // Compactions that have stopped for three windows will not come in time.
    let watched = in_quarter(samples.first()?);
    let has_none = last.compact_revision == 0 || *compactions.last().unwrap_or(&watched) >= 12;
    if watched < 4 || !has_cycles && !has_none {
        return None;
    }
    let low = |quarter| {
        samples
            .iter()
            .filter(|sample| in_quarter(sample) == quarter)
            .map(|one| one.used_bytes)
            .min()
    };
    let lows = [low(0)?, low(1)?, low(2)?, low(3)?];
    let rise = lows.windows(2).map(|pair| pair[0].saturating_sub(pair[1])).min()?;
    Some(rise.saturating_mul(HOUR_MS.unsigned_abs()) / quarter_ms.unsigned_abs())
}
