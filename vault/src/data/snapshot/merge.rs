//! Which frames a restore needs and when, and their live records in order of revision. No I/O.
//!
//! The revisions of segments may overlap, and a segment has two sorted lanes. So frames are taken
//! in order of their first revision, and the records of overlapping frames are merged. Frames
//! without live records are never needed. Records come out strictly ascending; the same revision
//! twice is an error. Only frames that overlap the current revision are in memory.

use crate::data::snapshot::walk::Rev;
use crate::format::{FrameEntry, FrameRecords, Record, SegmentFrame};
use roaring::RoaringBitmap;
use std::ops::Range;
use std::sync::Arc;

/// A frame that a restore needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedFrame {
    /// Its segment, by place in the body.
    pub segment: usize,
    /// Its number, place, lengths and digest.
    pub entry: FrameEntry,
    /// The first revision in it, live or not.
    pub first: Rev,
    /// The last one.
    pub last: Rev,
    /// Ordinals of its records.
    pub ordinals: Range<u32>,
    /// How many of its records are live.
    pub alive: u64,
}

/// The planned frame; `None`: it has no live records.
pub fn planned(segment: usize, frame: &SegmentFrame, live: &RoaringBitmap) -> Option<PlannedFrame> {
    let ordinals = frame.ordinals.clone();
    let alive = live.range_cardinality(ordinals.clone());
    let (entry, first, last) = (frame.entry, frame.first, frame.last);
    (alive > 0).then_some(PlannedFrame { segment, entry, first, last, ordinals, alive })
}

/// Sorts frames into the order in which a merge needs them.
pub fn order(frames: &mut [PlannedFrame]) {
    frames.sort_by_key(|frame| (frame.first, frame.segment, frame.entry.number));
}

/// Where a live record is in its frame's plaintext.
#[derive(Debug, Clone, Copy)]
struct Slot {
    rev: Rev,
    tombstone: bool,
    start: u32,
    end: u32,
}

/// An opened frame and the places of its live records.
#[derive(Debug, Default)]
pub struct Decoded {
    plain: Vec<u8>,
    slots: Vec<Slot>,
    next: usize,
}

impl Decoded {
    /// Finds the live records in `plain`. The memory of `spent`, a finished frame, is used again.
    pub fn new(
        frame: &PlannedFrame,
        live: &RoaringBitmap,
        plain: Vec<u8>,
        spent: Decoded,
    ) -> Result<Decoded, MergeError> {
        let wrong = |detail: String| MergeError::Frame {
            segment: frame.segment,
            frame: frame.entry.number,
            detail,
        };
        let count = frame.ordinals.end - frame.ordinals.start;
        let whole = frame.alive == u64::from(count);
        let mut slots = spent.slots;
        slots.clear();
        let base = plain.as_ptr() as usize;
        let mut ordinals = frame.ordinals.clone();
        for record in FrameRecords::new(&plain) {
            let record = record.map_err(|error| wrong(error.to_string()))?;
            let ordinal = ordinals
                .next()
                .ok_or_else(|| wrong("it has more records than the index".into()))?;
            if ordinal == frame.ordinals.start && record.revision() != frame.first {
                return Err(wrong("its first revision differs from the index".into()));
            }
            if whole || live.contains(ordinal) {
                let start = record.value.as_ptr() as usize - base;
                let place = u32::try_from(start).ok().zip(u32::try_from(record.value.len()).ok());
                let (start, length) = place.expect("a frame has at most 64 MiB");
                let end = start + length;
                let (rev, tombstone) = (record.revision(), record.tombstone);
                slots.push(Slot { rev, tombstone, start, end });
            }
        }
        if !ordinals.is_empty() || slots.len() as u64 != frame.alive {
            return Err(wrong("it has fewer records than the index".into()));
        }
        Ok(Decoded { plain, slots, next: 0 })
    }

    /// Takes the plaintext's memory out.
    pub(crate) fn take_plain(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.plain)
    }

    fn rev(&self) -> Option<Rev> {
        self.slots.get(self.next).map(|slot| slot.rev)
    }
}

/// The next step of a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pull {
    /// It needs this planned frame, opened. It is always the next one in order.
    Need(usize),
    /// A record is ready.
    Ready,
    /// There are no more records.
    End,
}

/// Why a merge failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// A frame's plaintext doesn't match the index.
    #[error("segment {segment} of the snapshot, frame {frame}: {detail}")]
    Frame {
        /// The segment, by place in the body.
        segment: usize,
        /// The frame's number.
        frame: u32,
        /// What is wrong.
        detail: String,
    },
    /// Two live records have the same revision, or the order is wrong.
    #[error(
        "segment {segment} of the snapshot: revision {}/{} comes after {}/{}",
        next.0, next.1, last.0, last.1
    )]
    Order {
        /// The segment, by place in the body.
        segment: usize,
        /// The previous revision.
        last: Rev,
        /// The revision that is out of order.
        next: Rev,
    },
}

struct Active {
    segment: usize,
    frame: Decoded,
    rev: Rev,
}

/// A merge in progress.
pub struct Merge {
    frames: Arc<[PlannedFrame]>,
    next: usize,
    active: Vec<Active>,
    current: Option<usize>,
    last: Rev,
    spent: Vec<Decoded>,
}

impl Merge {
    /// Starts a merge over frames in order.
    pub fn new(frames: Arc<[PlannedFrame]>) -> Merge {
        let last = (i64::MIN, i64::MIN);
        Merge { frames, next: 0, active: vec![], current: None, last, spent: vec![] }
    }

    /// Moves on to the next record.
    pub fn pull(&mut self) -> Result<Pull, MergeError> {
        if let Some(place) = self.current.take() {
            self.active[place].frame.next += 1;
            self.settle(place);
        }
        let least = self.active.iter().enumerate().min_by_key(|(_, active)| active.rev);
        let least = least.map(|(place, active)| (place, active.rev));
        if let Some(frame) = self.frames.get(self.next)
            && least.is_none_or(|(_, rev)| frame.first <= rev)
        {
            return Ok(Pull::Need(self.next));
        }
        let Some((place, rev)) = least else { return Ok(Pull::End) };
        if rev <= self.last {
            let segment = self.active[place].segment;
            return Err(MergeError::Order { segment, last: self.last, next: rev });
        }
        self.last = rev;
        self.current = Some(place);
        Ok(Pull::Ready)
    }

    /// Adds the frame that was needed.
    ///
    /// # Panics
    /// If it is not the next in order.
    pub fn give(&mut self, planned: usize, frame: Decoded) {
        assert_eq!(planned, self.next, "frames are given in order");
        self.next += 1;
        let segment = self.frames[planned].segment;
        self.active.push(Active { segment, frame, rev: self.last });
        self.settle(self.active.len() - 1);
    }

    /// The record that is ready.
    pub fn record(&self) -> Option<Record<'_>> {
        let active = &self.active[self.current?];
        let slot = active.frame.slots.get(active.frame.next)?;
        let value = &active.frame.plain[slot.start as usize..slot.end as usize];
        Some(Record { main: slot.rev.0, sub: slot.rev.1, tombstone: slot.tombstone, value })
    }

    /// A finished frame, whose memory can be used for the next one.
    pub fn spent(&mut self) -> Option<Decoded> {
        self.spent.pop()
    }

    /// Updates the next revision of an active frame, or removes the frame at its end.
    fn settle(&mut self, place: usize) {
        match self.active[place].frame.rev() {
            Some(rev) => self.active[place].rev = rev,
            None => self.spent.push(self.active.swap_remove(place).frame),
        }
    }
}
