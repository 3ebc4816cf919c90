//! Compacts a snapshot and the log after it while they are restored.
//!
//! The log has every record, also those that etcd has compacted since, so a member with all of them
//! could be many times as large as its source. The rule is that of `holdfast_core::compaction`.
//!
//! A snapshot has one record of each key up to its own compaction revision. So a first pass reads
//! only the *recent* records, those above it. It keeps 30 to 60 bytes for each key that they
//! change, and forgets keys that are created and deleted again.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};
use std::num::NonZeroU32;

use holdfast_core::compaction::ScanError;
use holdfast_core::record::KeyValue;

use crate::database::rebuild::SourceRecord;

/// The revisions that matter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// The snapshot's compaction revision.
    pub(crate) snapshot_compacted: i64,
    /// The snapshot's revision.
    pub(crate) snapshot: i64,
    /// The compaction revision of the result.
    pub(crate) compacted: i64,
}

/// The result of the first pass.
#[derive(Debug)]
pub(crate) struct Compaction {
    pub(crate) bounds: Bounds,
    keys: HashMap<Digest, Recent, BuildHasherDefault<LastWord>>,
    random: RandomState,
    ordinal: Ordinal,
    /// About how many records the compaction removes, and their bytes.
    pub(crate) removed: (u64, u64),
    /// The mean length of the snapshot's records.
    mean_bytes: u64,
}

/// Stands for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Digest(u64, u64);

/// The hasher for a [`Digest`], which is random already.
#[derive(Default)]
struct LastWord(u64);

impl Hasher for LastWord {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(self.0, |word| u64::from_ne_bytes(*word));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The recent records of a key.
#[derive(Debug, Clone, Copy, Default)]
struct Recent {
    /// The newest one that the compaction covers, and its length.
    compacted: Option<NonZeroU32>,
    length: u32,
    /// The newest one in the snapshot.
    in_snapshot: Option<NonZeroU32>,
    /// The snapshot has no record of the key that could stay.
    is_new: bool,
}

/// Numbers the recent records from 1.
#[derive(Debug, Default)]
pub(crate) struct Ordinal(u32);

/// What becomes of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fate {
    /// It is written.
    pub(crate) stays: bool,
    /// The snapshot has a newer record of its key.
    pub(crate) is_superseded: bool,
}

impl Ordinal {
    fn next(&mut self) -> Result<Option<NonZeroU32>, ScanError> {
        self.0 = self.0.checked_add(1).ok_or(ScanError::TooMany)?;
        Ok(NonZeroU32::new(self.0))
    }
}

impl Compaction {
    pub(crate) fn new(bounds: Bounds, mean_bytes: u64) -> Compaction {
        let (keys, random, ordinal) = Default::default();
        Compaction { bounds, keys, random, ordinal, removed: (0, 0), mean_bytes }
    }

    /// 128 bits tell keys apart. The hasher has a random key, so nobody can choose a collision.
    fn digest(&self, key: &[u8]) -> Digest {
        let mut hasher = self.random.build_hasher();
        hasher.write(key);
        let first = hasher.finish();
        hasher.write_u64(first);
        Digest(first, hasher.finish())
    }

    /// The first pass can end after this revision.
    pub(crate) fn last_needed(&self) -> i64 {
        self.bounds.snapshot.max(self.bounds.compacted)
    }

    /// Takes the next record of the first pass. Those that are not recent may be left out.
    pub(crate) fn observe(
        &mut self,
        record: &SourceRecord<'_>,
        content: &KeyValue<'_>,
    ) -> Result<(), ScanError> {
        let Bounds { snapshot_compacted, snapshot, compacted } = self.bounds;
        if record.main <= snapshot_compacted {
            return Ok(());
        }
        let (ordinal, digest) = (self.ordinal.next()?, self.digest(content.key));
        let is_new = content.version == 1 && record.main > snapshot;
        let recent = self.keys.entry(digest).or_insert(Recent { is_new, ..Recent::default() });
        if record.main <= snapshot {
            recent.in_snapshot = ordinal;
        }
        if record.main > compacted {
            return Ok(());
        }
        // A record that is not recent is taken to be as long as its successor.
        let replaced = match recent.compacted {
            Some(_) => Some(u64::from(recent.length)).filter(|length| *length > 0),
            None if record.tombstone => Some(self.mean_bytes),
            None => (content.version != 1).then_some(record.value.len() as u64),
        };
        let is_dropped = record.tombstone && record.main < compacted;
        for length in replaced.into_iter().chain(is_dropped.then_some(record.value.len() as u64)) {
            self.removed = (self.removed.0 + 1, self.removed.1 + length);
        }
        recent.compacted = ordinal;
        recent.length =
            if is_dropped { 0 } else { u32::try_from(record.value.len()).unwrap_or(u32::MAX) };
        if is_dropped && recent.is_new {
            self.keys.remove(&digest);
        }
        Ok(())
    }

    /// Decides about the next record of the second pass, which has all records.
    pub(crate) fn fate(
        &self,
        ordinal: &mut Ordinal,
        record: &SourceRecord<'_>,
        key: &[u8],
    ) -> Result<Fate, ScanError> {
        if record.main > self.last_needed() {
            return Ok(Fate { stays: true, is_superseded: false });
        }
        let recent = self.keys.get(&self.digest(key)).copied().unwrap_or_default();
        let own = if record.main > self.bounds.snapshot_compacted { ordinal.next()? } else { None };
        let is_dropped = record.tombstone && record.main < self.bounds.compacted;
        let stays = record.main > self.bounds.compacted || recent.compacted == own && !is_dropped;
        Ok(Fate { stays, is_superseded: recent.in_snapshot != own })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Revision, key, and version; version 0 is a deletion.
    type Change = (i64, u8, i64);

    fn compact(changes: &[Change], at: i64) -> Vec<Change> {
        let stays = |(main, key, version): &&Change| {
            let is_replaced =
                changes.iter().any(|one| one.1 == *key && *main < one.0 && one.0 <= at);
            *main > at || !is_replaced && (*version > 0 || *main == at)
        };
        changes.iter().filter(stays).copied().collect()
    }

    fn with_record<T>(
        change: Change,
        call: impl FnOnce(&SourceRecord<'_>, &KeyValue<'_>) -> T,
    ) -> T {
        let (main, key, version) = change;
        let record = SourceRecord { main, sub: 0, tombstone: version == 0, value: &[0; 10] };
        call(&record, &KeyValue { key: &[key], version, ..KeyValue::default() })
    }

    proptest! {
        #[test]
        fn it_leaves_what_a_compaction_of_the_whole_history_leaves(
            writes in prop::collection::vec((0u8..6, any::<bool>()), 1..60),
            marks in [0i64..62, 0i64..62, 0i64..62],
        ) {
            let (mut versions, mut all) = ([0; 6], Vec::new());
            for (main, (key, deletes)) in (2..).zip(writes) {
                let version = &mut versions[usize::from(key)];
                *version = if deletes && *version > 0 { 0 } else { *version + 1 };
                all.push((main, key, *version));
            }
            let first = marks.into_iter().min().unwrap();
            let (snapshot, compacted) = (marks[1], marks[2]);
            let bounds = Bounds { snapshot_compacted: first, snapshot, compacted };
            let (stored, mut compaction) = (compact(&all, first), Compaction::new(bounds, 10));
            for change in &stored {
                with_record(*change, |one, content| compaction.observe(one, content)).unwrap();
            }
            let (mut ordinal, mut left) = (Ordinal::default(), Vec::new());
            for change @ (main, key, _) in stored.iter().copied() {
                let fate = with_record(change, |record, content| {
                    compaction.fate(&mut ordinal, record, content.key)
                });
                let fate = fate.unwrap();
                left.extend(fate.stays.then_some(change));
                let newer = |one: &Change| one.1 == key && main < one.0 && one.0 <= bounds.snapshot;
                let is_superseded = stored.iter().any(newer);
                prop_assert!(main > bounds.snapshot || fate.is_superseded == is_superseded);
            }
            // The tombstone at the snapshot's compaction revision is not counted.
            let removed = (stored.len() - left.len()) as u64;
            prop_assert!((removed.saturating_sub(1)..=removed).contains(&compaction.removed.0));
            prop_assert_eq!(left, compact(&all, bounds.compacted));
        }
    }

    #[test]
    fn short_lived_keys_take_no_memory() {
        let bounds = Bounds { snapshot_compacted: -1, snapshot: 1, compacted: 1000 };
        let mut compaction = Compaction::new(bounds, 10);
        for (key, main) in (0..200).zip((2..).step_by(2)) {
            for change in [(main, key, 1), (main + 1, key, 0)] {
                with_record(change, |record, content| compaction.observe(record, content)).unwrap();
            }
        }
        assert!(compaction.keys.is_empty());
    }
}
