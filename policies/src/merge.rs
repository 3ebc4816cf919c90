//! Copying forward: selects the segments whose live records are uploaded again in new segments.
//!
//! - A segment is copied if less than 60 % of its bytes are live, or if at least eight neighbours
//!   below half the target size can be joined. A segment without live bytes is dropped without
//!   copying, and does not count for the budget.
//! - One backup uploads at most max(128 MiB, 5 % of the live bytes) again, beginning with the best
//!   gain per byte.
//! - A segment in a join is never larger than the others of its group together. So each time a
//!   record is joined again, the size of its segment at least doubles, and the upload volume grows
//!   with the logarithm of the number of backups.
//! - Short-lived segments (with superseded records that the next compaction removes) are dropped,
//!   never copied. After eight newer ones, such a segment no longer counts as short-lived.
//! - Each segment is in at most one group.
//!
//! Decisions depend on live bytes, never on record counts.

mod joins;

use std::cmp::Reverse;

/// 16 random bytes: a segment's object id.
pub type Id = [u8; 16];

/// One mebibyte.
const MIB: u64 = 1 << 20;
/// The target size of segments, sealed bytes, unless the vault is small or very large.
pub(crate) const TARGET_BYTES: u64 = 64 * MIB;
/// The smallest target size, for small vaults.
pub(crate) const TARGET_FLOOR_BYTES: u64 = 8 * MIB;
/// Segments with a smaller share of live bytes are copied forward, percent.
pub(crate) const SPARSE_PERCENT: u64 = 60;
/// The smallest number of neighbours that are joined.
pub(crate) const JOIN_NEIGHBOURS: usize = 8;
/// The minimum budget of a backup, sealed bytes.
pub(crate) const BUDGET_FLOOR_BYTES: u64 = 128 * MIB;
/// The share of live bytes that a backup may upload again, percent.
pub(crate) const BUDGET_PERCENT: u64 = 5;
/// The gain of having one object less, bytes. A request takes about as long as transferring this
/// much at 20 MiB/s.
pub(crate) const OBJECT_WORTH_BYTES: u64 = MIB;

/// Facts about one segment of the newest snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentFact {
    /// Its id.
    pub id: Id,
    /// Its size as stored.
    pub sealed_bytes: u64,
    /// The size of all its records before compression and encryption.
    pub record_bytes: u64,
    /// The size of its records that are live in the snapshot being created, before compression and
    /// encryption.
    pub live_bytes: u64,
    /// It contains superseded records that the next compaction removes.
    pub short_lived: bool,
}

/// The plan for one backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergePlan {
    /// Groups to copy forward, best first.
    pub copy: Vec<CopyForward>,
    /// Segments without live records. They are removed from the live set without copying.
    pub dead: Vec<Id>,
    /// Groups that exceed the budget of this backup, best first.
    pub postponed: Vec<CopyForward>,
    /// The budget, sealed bytes.
    pub budget_bytes: u64,
    /// The target for new segments, sealed bytes.
    pub target_bytes: u64,
}

/// Segments whose live records are uploaded together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyForward {
    /// The segments, in their order.
    pub segments: Vec<Id>,
    /// The reason.
    pub reason: CopyReason,
    /// The approximate number of sealed bytes to upload again.
    pub cost_bytes: u64,
    /// Dead bytes that are removed from the live set, plus [`OBJECT_WORTH_BYTES`] for each object
    /// less.
    pub gain_bytes: u64,
}

/// Why segments are copied forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyReason {
    /// Only a small part of it is live.
    Sparse {
        /// Share of live bytes, percent, rounded down.
        live_percent: u64,
    },
    /// Small neighbouring segments.
    Join {
        /// The number of segments.
        neighbours: usize,
    },
}

/// The target size of new segments for a vault with this many live sealed bytes: 64 MiB; a
/// sixteenth of a smaller vault, but at least 8 MiB; and never below 1/64 of a huge one.
pub fn target_bytes(live_sealed_bytes: u64) -> u64 {
    let usual = (live_sealed_bytes / 16).clamp(TARGET_FLOOR_BYTES, TARGET_BYTES);
    usual.max(live_sealed_bytes / 64)
}

/// Whether a segment of superseded records is still expected to become dead as a whole. `newer` is
/// the number of later segments of that kind. If the cluster is compacted, that happens within a
/// backup or two. Without compactions, such segments would accumulate without limit.
pub fn is_short_lived(newer: usize) -> bool {
    newer < JOIN_NEIGHBOURS
}

/// The number of bytes that one backup may upload again.
pub(crate) fn budget_bytes(live_sealed_bytes: u64) -> u64 {
    BUDGET_FLOOR_BYTES.max(share(live_sealed_bytes, BUDGET_PERCENT, 100))
}

/// Plans a backup. `segments` have to be sorted by revision, so that neighbours are next to each
/// other.
pub fn plan(segments: &[SegmentFact]) -> MergePlan {
    let live: u64 =
        segments.iter().map(SegmentFact::live_sealed_bytes).fold(0, u64::saturating_add);
    let (budget_bytes, target_bytes) = (budget_bytes(live), target_bytes(live));
    let dead = segments.iter().filter(|fact| fact.live_bytes == 0).map(|fact| fact.id).collect();
    let mut candidates = Vec::new();
    let mut grouped = vec![false; segments.len()];
    for group in joins::groups(segments, target_bytes) {
        group.iter().for_each(|at| grouped[*at] = true);
        let members: Vec<&SegmentFact> = group.iter().map(|at| &segments[*at]).collect();
        candidates.push(copy(&members, CopyReason::Join { neighbours: members.len() }));
    }
    for (fact, grouped) in segments.iter().zip(&grouped) {
        if !grouped && fact.is_sparse() {
            let live_percent = share(fact.live_bytes, 100, fact.record_bytes.max(1));
            candidates.push(copy(&[fact], CopyReason::Sparse { live_percent }));
        }
    }
    candidates.sort_by_key(|group| (Reverse(group.gain_per_mib()), group.segments.clone()));
    let mut left = budget_bytes;
    let (mut chosen, mut postponed) = (Vec::new(), Vec::new());
    for group in candidates {
        if group.cost_bytes <= left {
            left -= group.cost_bytes;
            chosen.push(group);
        } else {
            postponed.push(group);
        }
    }
    MergePlan { copy: chosen, dead, postponed, budget_bytes, target_bytes }
}

fn copy(members: &[&SegmentFact], reason: CopyReason) -> CopyForward {
    let sum = |of: fn(&SegmentFact) -> u64| -> u64 {
        members.iter().map(|fact| of(fact)).fold(0, u64::saturating_add)
    };
    let cost_bytes = sum(SegmentFact::live_sealed_bytes);
    let fewer = (members.len() as u64 - 1).saturating_mul(OBJECT_WORTH_BYTES);
    let dead_bytes = sum(|fact| fact.sealed_bytes).saturating_sub(cost_bytes);
    CopyForward {
        segments: members.iter().map(|fact| fact.id).collect(),
        reason,
        cost_bytes,
        gain_bytes: dead_bytes.saturating_add(fewer),
    }
}

impl SegmentFact {
    /// The stored size of its live records, estimated from their share and rounded up.
    pub(crate) fn live_sealed_bytes(&self) -> u64 {
        if self.live_bytes >= self.record_bytes {
            return if self.live_bytes == 0 { 0 } else { self.sealed_bytes };
        }
        let product = u128::from(self.sealed_bytes) * u128::from(self.live_bytes);
        let share = product.div_ceil(u128::from(self.record_bytes));
        u64::try_from(share).unwrap_or(u64::MAX)
    }

    /// Whether it has live records, is not short-lived, and less than 60 % of it is live.
    fn is_sparse(&self) -> bool {
        let sparse = u128::from(self.live_bytes) * 100
            < u128::from(self.record_bytes) * u128::from(SPARSE_PERCENT);
        self.live_bytes > 0 && !self.short_lived && sparse
    }
}

impl CopyForward {
    fn gain_per_mib(&self) -> u64 {
        share(self.gain_bytes, MIB, self.cost_bytes.max(1))
    }
}

impl std::fmt::Display for CopyReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CopyReason::Sparse { live_percent } => write!(f, "only {live_percent} % live"),
            CopyReason::Join { neighbours } => write!(f, "joins {neighbours} small neighbours"),
        }
    }
}

/// `value * times / by` without overflow, capped.
fn share(value: u64, times: u64, by: u64) -> u64 {
    let product = u128::from(value) * u128::from(times) / u128::from(by);
    u64::try_from(product).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
