//! Checks for a source that sends only differences: whether they belong to the current base, and
//! whether the counts match.
//!
//! Differences are valid only for the snapshot whose records were named. If the counts of the
//! comparison differ from the source's own, nothing is committed.

use crate::data::snapshot::walk::{BaseSegment, LiveTotals, WalkResult};
use crate::data::snapshot::{Differences, SnapshotError, base};

/// Marks the segments whose equal records the source leaves out.
pub(super) fn mark_named(
    segments: &mut [BaseSegment],
    base: &base::Base,
    differences: &Differences,
) -> Result<(), SnapshotError> {
    let number = base.entry().map_or(0, |entry| entry.number);
    if number != differences.number {
        let named = differences.number;
        let detail = format!("they were made for snapshot {named}, but the newest is {number}");
        return Err(SnapshotError::Unfit { detail });
    }
    for segment in segments {
        segment.only_differences = differences.named.contains(&segment.id);
        if segment.only_differences {
            // The source doesn't send the equal records of this segment, so they cannot be copied
            // forward.
            segment.copy_group = None;
        }
    }
    Ok(())
}

/// Compares the counts with the source's own. If the vault keeps other records than the source has,
/// there is nothing to compare.
pub(super) fn check_totals(totals: &LiveTotals, result: &WalkResult) -> Result<(), SnapshotError> {
    let source = (totals.record_count, totals.tombstone_count, totals.live_bytes);
    let found = (result.record_count, result.tombstone_count, result.live_bytes);
    if !result.exact || source == found {
        return Ok(());
    }
    let detail = format!(
        "the source has {} live records, {} tombstones and {} bytes, but {}, {} and {} were \
         counted",
        source.0, source.1, source.2, found.0, found.1, found.2
    );
    Err(SnapshotError::Unfit { detail })
}
