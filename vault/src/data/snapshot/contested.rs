//! The version of a contested record that the vault had first, for comparing others with it.
//!
//! Only indexes are opened, no record frames. A digest has 32 bits under the segment's own key, so
//! two different records match with a probability of 2^-32.

use super::SnapshotError;
use super::base::read_index;
use crate::chain::access::Access;
use crate::format::{Record, SegmentIndex};
use crate::proto::{Contested, Rev, SegmentRef};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most records of one snapshot for which a verdict is asked.
const MOST_VERDICTS: usize = 10;

/// The version of a record that a restore uses.
#[derive(Debug, Clone)]
pub struct StoredVersion {
    /// Main and sub revision.
    pub revision: (i64, i64),
    index: Arc<SegmentIndex>,
}

impl StoredVersion {
    /// Whether this record is that version.
    pub fn equals(&self, record: &Record<'_>) -> bool {
        let digest = self.index.digest(record);
        self.index.records().any(|stored| {
            stored.revision() == self.revision
                && stored.tombstone == record.tombstone
                && stored.value_len as usize == record.value.len()
                && stored.digest == digest
        })
    }
}

/// The stored versions of the first `contested` records, which are in these `segments`.
pub(super) async fn versions(
    access: &Access,
    segments: &[SegmentRef],
    contested: &[Contested],
) -> Result<Vec<StoredVersion>, SnapshotError> {
    let (mut indexes, mut found) = (BTreeMap::<_, Arc<SegmentIndex>>::new(), Vec::new());
    for record in contested.iter().take(MOST_VERDICTS) {
        let id = &record.live_segment_id;
        if !indexes.contains_key(id) {
            indexes.insert(id, read_index(access, segment_of(segments, id)?).await?.into());
        }
        found.push(StoredVersion { revision: rev(record), index: indexes[id].clone() });
    }
    Ok(found)
}

fn segment_of<'a>(segments: &'a [SegmentRef], id: &Bytes) -> Result<&'a SegmentRef, SnapshotError> {
    let has = |segment: &&SegmentRef| {
        segment.object.as_ref().is_some_and(|object| object.object_id == *id)
    };
    segments.iter().find(has).ok_or_else(|| SnapshotError::Base {
        detail: "a contested record names a segment that is not in the snapshot".to_owned(),
    })
}

fn rev(record: &Contested) -> (i64, i64) {
    let Rev { main, sub } = record.revision.unwrap_or_default();
    (main, sub)
}

/// Adds the results of asking the other members, as far as they are known.
pub(super) fn record(contested: &mut [Contested], verdicts: &BTreeMap<(i64, i64), String>) {
    for entry in contested {
        if let Some(verdict) = verdicts.get(&rev(entry)) {
            entry.verdict.clone_from(verdict);
        }
    }
}
