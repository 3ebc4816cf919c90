//! Compares one record: equal, different, new, or missing in the source.
//!
//! A bit that is off stays off, and each record is compared once. Only a limited number of findings
//! is listed, but all are counted.

use super::{
    BaseEntry, Emit, FINDINGS, Finding, Mode, Rev, SAMPLED_TAGS, SourceRecord, Target, Walk,
};
use crate::format::Record;

pub(super) enum Match {
    Equal { open: usize, ordinal: u32 },
    Differs { open: usize, kept: BaseEntry, known: Option<(usize, u32)> },
    Absent,
}

impl Walk {
    /// Handles the base's records below `rev`, which the source has not sent.
    pub(super) fn skip_to(&mut self, rev: Option<Rev>) {
        for place in 0..self.open.len() {
            while let Some(entry) = self.open[place].entry() {
                if rev.is_some_and(|rev| entry.rev >= rev) {
                    break;
                }
                self.open[place].next += 1;
                if self.segments[self.open[place].segment].only_differences {
                    self.add_unchanged(place, &entry);
                } else {
                    self.add_missing(place, &entry);
                }
            }
        }
        self.open.retain(|open| open.next < open.index.len());
    }

    /// A record that was named and not mentioned by the source: it is equal there.
    fn add_unchanged(&mut self, place: usize, entry: &BaseEntry) {
        let segment = self.open[place].segment;
        if !self.segments[segment].live.contains(entry.ordinal) {
            return;
        }
        self.count_common(entry.rev);
        self.keep_live(segment, entry.ordinal, entry.length);
        self.count(entry.tombstone, entry.length);
    }

    /// Handles the record that was named at `rev` and is gone in the source; returns false if there
    /// is none.
    pub(super) fn remove_named(&mut self, rev: Rev) -> bool {
        let mut found = false;
        for place in 0..self.open.len() {
            let Some(entry) = self.open[place].entry().filter(|entry| entry.rev == rev) else {
                continue;
            };
            let segment = &self.segments[self.open[place].segment];
            found |= segment.only_differences && segment.live.contains(entry.ordinal);
            self.add_missing(place, &entry);
        }
        found
    }

    fn count_common(&mut self, rev: Rev) {
        self.result.counts.common += 1;
        let highest = &mut self.result.counts.highest_common;
        *highest = (*highest).max(rev.0);
    }

    fn add_missing(&mut self, place: usize, entry: &BaseEntry) {
        let segment = self.open[place].segment;
        let alive = self.segments[segment].live.contains(entry.ordinal);
        if !alive || self.segments[segment].contested {
            return;
        }
        match self.mode {
            Mode::Same { compact_revision, .. } if entry.rev.0 > compact_revision => {
                self.result.counts.vanished += 1;
                let lowest = &mut self.result.counts.lowest_vanished;
                *lowest = (*lowest).min(entry.rev.0);
                self.add_finding(Finding::Vanished(entry.rev));
                // The record's bytes are not available here. So it stays where it is, and the
                // digest over all records cannot be computed.
                self.keep_live(segment, entry.ordinal, entry.length);
                self.exact = false;
                self.count(entry.tombstone, entry.length);
            }
            Mode::Same { .. } => {
                self.result.compacted += 1;
                if self.result.counts.common == 0 && self.gone_tags.len() < SAMPLED_TAGS {
                    self.gone_tags.insert(entry.tag);
                }
            }
            Mode::NewTimeline => {
                self.result.counts.vanished += 1;
                let lowest = &mut self.result.counts.lowest_vanished;
                *lowest = (*lowest).min(entry.rev.0);
            }
        }
    }

    /// Looks for the record in the open indexes. Only live records of the base count.
    pub(super) fn find(&self, record: &SourceRecord<'_>) -> Match {
        let mut differs = None;
        let mut known = None;
        for (place, open) in self.open.iter().enumerate() {
            let Some(entry) = open.entry() else { continue };
            let ordinal = entry.ordinal;
            let segment = &self.segments[open.segment];
            if entry.rev != record.rev() || !segment.live.contains(ordinal) {
                continue;
            }
            let same = entry.tombstone == record.tombstone
                && entry.length == record.value.len() as u64
                && entry.digest == open.index.digest(record);
            match (segment.contested, same) {
                (false, true) => return Match::Equal { open: place, ordinal },
                (false, false) => differs = Some((place, entry)),
                (true, true) => known = Some((place, ordinal)),
                (true, false) => {}
            }
        }
        match differs {
            Some((open, kept)) => Match::Differs { open, kept, known },
            None => Match::Absent,
        }
    }

    pub(super) fn add_equal<E: Emit>(
        &mut self,
        place: usize,
        ordinal: u32,
        record: &SourceRecord<'_>,
        emit: &mut E,
    ) -> Result<(), E::Error> {
        let segment = self.open[place].segment;
        self.count_common(record.rev());
        self.count_record(record);
        if let Some(group) = self.segments[segment].copy_group {
            return emit.emit(Target::Copied(group), record);
        }
        self.keep_live(segment, ordinal, record.value.len() as u64);
        Ok(())
    }

    pub(super) fn add_changed<E: Emit>(
        &mut self,
        (place, kept): (usize, BaseEntry),
        known: Option<(usize, u32)>,
        record: &SourceRecord<'_>,
        emit: &mut E,
    ) -> Result<(), E::Error> {
        self.result.counts.changed += 1;
        let lowest = &mut self.result.counts.lowest_changed;
        *lowest = (*lowest).min(record.main);
        if self.mode == Mode::NewTimeline {
            self.count_record(record);
            return emit.emit(new_target(record), record);
        }
        self.add_finding(Finding::Changed(record.rev()));
        self.exact = false;
        let segment = self.open[place].segment;
        self.keep_live(segment, kept.ordinal, kept.length);
        self.count(kept.tombstone, kept.length);
        let kept = self.segments[segment].id;
        match known {
            Some((other, other_ordinal)) => {
                let other_segment = self.open[other].segment;
                self.keep_live(other_segment, other_ordinal, record.value.len() as u64);
                let id = self.segments[other_segment].id;
                self.result.contested.push((record.rev(), kept, Some(id)));
                Ok(())
            }
            None => {
                self.result.contested.push((record.rev(), kept, None));
                emit.emit(Target::Contested, record)
            }
        }
    }

    pub(super) fn add_new<E: Emit>(
        &mut self,
        record: &SourceRecord<'_>,
        emit: &mut E,
    ) -> Result<(), E::Error> {
        if let Mode::Same { base_revision, compact_revision } = self.mode
            && record.main <= base_revision
            && !self.was_lost(record.rev())
            // Old versions of etcd drop a tombstone at the compaction revision, new ones keep it.
            && !(record.tombstone && record.main == compact_revision)
        {
            self.result.counts.appeared += 1;
            self.add_finding(Finding::Appeared(record.rev()));
        }
        self.compare_key(record);
        self.count_record(record);
        emit.emit(new_target(record), record)
    }

    fn was_lost(&self, rev: Rev) -> bool {
        self.lost.iter().any(|(first, last)| (*first..=*last).contains(&rev))
    }

    /// Checks whether the base had the record's key, as long as nothing else shows a common
    /// history.
    fn compare_key(&mut self, record: &SourceRecord<'_>) {
        let Some(key) = &self.tag_key else { return };
        if self.result.counts.common == 0 && !self.gone_tags.is_empty() {
            let tag = key.tag(record.key);
            if self.gone_tags.contains(&tag) {
                self.shared_tags.insert(tag);
            }
        }
    }

    /// Moves all open indexes past `rev`.
    pub(super) fn skip_past(&mut self, rev: Rev) {
        for open in &mut self.open {
            while open.entry().is_some_and(|entry| entry.rev == rev) {
                open.next += 1;
            }
        }
    }

    fn keep_live(&mut self, segment: usize, ordinal: u32, length: u64) {
        let walked = &mut self.walked[segment];
        assert!(self.segments[segment].live.contains(ordinal), "a bit that is off must stay off");
        assert!(walked.live.insert(ordinal), "a record is compared only once");
        walked.live_bytes += length;
    }

    pub(super) fn add_finding(&mut self, finding: Finding) {
        if self.result.findings.len() < FINDINGS {
            self.result.findings.push(finding);
        }
    }

    /// Counts a record that a restore gives.
    fn count(&mut self, tombstone: bool, length: u64) {
        self.result.record_count += 1;
        self.result.tombstone_count += u64::from(tombstone);
        self.result.live_bytes += length;
    }

    fn count_record(&mut self, record: &SourceRecord<'_>) {
        self.count(record.tombstone, record.value.len() as u64);
        if self.exact && self.totals.is_none() {
            let SourceRecord { main, sub, tombstone, value, .. } = *record;
            self.hash.update(&Record { main, sub, tombstone, value });
        }
    }
}

fn new_target(record: &SourceRecord<'_>) -> Target {
    if record.superseded { Target::Superseded } else { Target::Live }
}
