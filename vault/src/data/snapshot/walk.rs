//! Compares the sorted records of a source with the indexes of the base snapshot's segments. No
//! I/O.
//!
//! - Within a timeline a live bit is only ever turned off. The record must be at or below the
//!   compaction revision C, or copied forward, or its segment is lost. In the last case its records
//!   are uploaded again, and that is a finding.
//! - A record that is missing above C stays live and is a finding.
//! - If digests differ, the old record stays live, the new one is uploaded as contested, and that
//!   is a finding.
//! - Every record of the source is live exactly once afterwards.
//! - If the records of a segment were named to the source ([`BaseSegment::only_differences`]),
//!   those that the source doesn't mention are equal: the source has compared their digests.
//!
//! Memory: the indexes of the segments that overlap the current revision, never a map of all
//! records.

mod compare;
#[cfg(test)]
mod tests;
mod types;

pub(crate) use types::{BaseEntry, BaseIndex};
pub use types::{
    BaseSegment, Emit, Finding, LiveTotals, Mode, NotNamed, Rev, SourceItem, SourceRecord, Target,
    Unsorted, WalkResult, WalkedSegment,
};

use crate::data::snapshot::history::SourceFacts;
use crate::format::{BackgroundHash, ObjectId, TagKey};
use compare::Match;
use roaring::RoaringBitmap;
use std::collections::BTreeSet;

/// The largest number of findings that are listed.
const FINDINGS: usize = 1000;
/// How many missing keys are looked for in the source while no record is equal.
const SAMPLED_TAGS: usize = 4096;

struct Open {
    segment: usize,
    index: Box<dyn BaseIndex>,
    next: u32,
}

impl Open {
    fn entry(&self) -> Option<BaseEntry> {
        (self.next < self.index.len()).then(|| self.index.entry(self.next))
    }
}

/// A comparison in progress.
pub struct Walk {
    mode: Mode,
    segments: Vec<BaseSegment>,
    walked: Vec<WalkedSegment>,
    /// Segments in order of their first revision; `opened` counts those that were opened.
    queue: Vec<usize>,
    opened: usize,
    open: Vec<Open>,
    /// The ranges of lost segments, whose records cannot be compared.
    lost: Vec<(Rev, Rev)>,
    tag_key: Option<TagKey>,
    /// Tags of keys whose records were compacted, collected while no record is equal.
    gone_tags: BTreeSet<u32>,
    shared_tags: BTreeSet<u32>,
    last: Rev,
    hash: BackgroundHash,
    exact: bool,
    /// The source's own counts, if it sends only differences.
    totals: Option<LiveTotals>,
    result: WalkResult,
}

impl Walk {
    /// Starts a comparison with these segments, in any order.
    pub fn new(segments: Vec<BaseSegment>, mode: Mode) -> Walk {
        let mut queue: Vec<usize> = (0..segments.len()).collect();
        queue.sort_by_key(|index| segments[*index].range.0);
        let blank = |segment: &BaseSegment| WalkedSegment {
            id: segment.id,
            live: RoaringBitmap::new(),
            live_bytes: 0,
        };
        let counts = SourceFacts {
            lowest_changed: i64::MAX,
            lowest_vanished: i64::MAX,
            ..SourceFacts::default()
        };
        let result = WalkResult { counts, ..WalkResult::default() };
        let walked = segments.iter().map(blank).collect();
        let (open, last) = (Vec::new(), (i64::MIN, i64::MIN));
        Walk {
            mode,
            segments,
            walked,
            queue,
            opened: 0,
            open,
            lost: Vec::new(),
            tag_key: None,
            gone_tags: BTreeSet::new(),
            shared_tags: BTreeSet::new(),
            last,
            hash: BackgroundHash::default(),
            exact: true,
            totals: None,
            result,
        }
    }

    /// Sets the source's own counts and digest: it sends only differences.
    pub(crate) fn with_totals(mut self, totals: LiveTotals) -> Walk {
        self.totals = Some(totals);
        self
    }

    /// Whether the source sends the records of this segment only where they differ.
    pub(crate) fn has_only_differences(&self, segment: usize) -> bool {
        self.segments[segment].only_differences
    }

    /// Also compares keys as long as no record is equal.
    pub(crate) fn with_tag_key(mut self, key: TagKey) -> Walk {
        self.tag_key = Some(key);
        self
    }

    /// Skips the segment whose index was needed, because it is lost. None of its records stays
    /// live, so the source's records are uploaded again.
    pub(crate) fn skip_lost(&mut self, segment: usize) {
        assert_eq!(self.queue.get(self.opened), Some(&segment), "an index that was not needed");
        self.opened += 1;
        let BaseSegment { id, range, .. } = self.segments[segment];
        self.lost.push(range);
        self.add_finding(Finding::Lost(id));
    }

    /// Nothing is known of the base because its body, `id`, is lost.
    pub(crate) fn lose_base(&mut self, id: ObjectId) {
        self.lost.push(((i64::MIN, i64::MIN), (i64::MAX, i64::MAX)));
        self.add_finding(Finding::Lost(id));
    }

    /// The segment whose index must be added before a record at `rev` can be taken; with `None`,
    /// before `finish`. The number is its place in the list given to `new`.
    pub(crate) fn needed_index(&self, rev: Option<Rev>) -> Option<usize> {
        let next = *self.queue.get(self.opened)?;
        let reached = rev.is_none_or(|rev| self.segments[next].range.0 <= rev);
        reached.then_some(next)
    }

    /// Adds the index that was needed.
    pub(crate) fn add_index(&mut self, segment: usize, index: Box<dyn BaseIndex>) {
        assert_eq!(self.queue.get(self.opened), Some(&segment), "an index that was not needed");
        self.opened += 1;
        // The source has nothing more below this segment. Without this, one that sends few
        // differences would keep all indexes open.
        self.skip_to(Some(self.segments[segment].range.0));
        self.result.counts.base_live +=
            if self.segments[segment].contested { 0 } else { self.segments[segment].live.len() };
        self.open.push(Open { segment, index, next: 0 });
    }

    /// Takes the next record of the source.
    ///
    /// # Panics
    /// If an index is needed first.
    pub fn take<E: Emit>(
        &mut self,
        record: &SourceRecord<'_>,
        emit: &mut E,
    ) -> Result<Result<(), Unsorted>, E::Error> {
        let rev = record.rev();
        if rev <= self.last {
            return Ok(Err(Unsorted { last: self.last, next: rev }));
        }
        assert!(self.needed_index(Some(rev)).is_none(), "an index is needed first");
        self.last = rev;
        self.skip_to(Some(rev));
        match self.find(record) {
            Match::Equal { open, ordinal } => self.add_equal(open, ordinal, record, emit)?,
            Match::Differs { open, kept, known } => {
                self.add_changed((open, kept), known, record, emit)?;
            }
            Match::Absent => self.add_new(record, emit)?,
        }
        self.skip_past(rev);
        Ok(Ok(()))
    }

    /// Takes the next revision that the source reports as gone.
    ///
    /// # Panics
    /// If an index is needed first.
    pub(crate) fn take_gone(&mut self, rev: Rev) -> Result<Result<(), NotNamed>, Unsorted> {
        if rev <= self.last {
            return Err(Unsorted { last: self.last, next: rev });
        }
        assert!(self.needed_index(Some(rev)).is_none(), "an index is needed first");
        self.last = rev;
        self.skip_to(Some(rev));
        let found = self.remove_named(rev);
        self.skip_past(rev);
        Ok(if found { Ok(()) } else { Err(NotNamed(rev)) })
    }

    /// Ends the comparison after the source's last record.
    ///
    /// # Panics
    /// If an index is needed first.
    pub fn finish(mut self) -> WalkResult {
        assert!(self.needed_index(None).is_none(), "an index is needed first");
        self.skip_to(None);
        let mut result = self.result;
        result.counts.gone_keys = self.gone_tags.len() as u64;
        result.counts.shared_keys = self.shared_tags.len() as u64;
        result.segments = self.walked;
        let digest = match self.totals {
            Some(totals) => totals.live_sha256,
            None => Some(self.hash.finish()),
        };
        result.live_sha256 = digest.filter(|_| self.exact);
        result.exact = self.exact;
        result
    }
}
