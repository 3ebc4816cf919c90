//! Iterates over the small buckets of a source: every bucket and every entry once, in order.

use holdfast_core::buckets::SmallBuckets;
use holdfast_vault::snapshot::{Entry, SourceBucket};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The position in the small buckets.
#[derive(Debug, Default)]
pub(crate) struct SmallBucketWalk {
    bucket: Option<Vec<u8>>,
    entry: Option<Vec<u8>>,
}

impl SmallBucketWalk {
    /// The next bucket.
    pub(crate) fn next_bucket(
        &mut self,
        small: &SmallBuckets,
        sequences: &BTreeMap<Vec<u8>, u64>,
    ) -> Option<SourceBucket> {
        let mut buckets = small.iter().map(|(name, _)| name);
        let next = match &self.bucket {
            None => buckets.next(),
            Some(last) => buckets.find(|name| *name > last.as_slice()),
        };
        let name = next?.to_vec();
        let sequence = sequences.get(&name).copied().unwrap_or(0);
        (self.bucket, self.entry) = (Some(name.clone()), None);
        Some(SourceBucket { name, sequence })
    }

    /// The next entry of the current bucket.
    pub(crate) fn next_entry<'s>(&mut self, small: &'s SmallBuckets) -> Option<Entry<'s>> {
        let bucket = self.bucket.as_ref()?;
        let (_, entries) = small.iter().find(|(name, _)| name == bucket)?;
        let start = self.entry.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let (key, value) = entries.range::<[u8], _>((start, Bound::Unbounded)).next()?;
        self.entry = Some(key.clone());
        Some((key, value))
    }
}
