//! The bodies of snapshots: they list objects and how to open them, and must match the chain.

use super::Checker;
use crate::format::ObjectId;
use crate::proto::{Body, ObjectKind, ObjectRef, SegmentRef, SmallBucket};
use std::collections::BTreeSet;

/// A segment or a spilled bucket, as a body describes it.
pub(super) enum BodyEntry {
    Segment(Box<SegmentRef>),
    Spill(Box<SmallBucket>),
}

impl BodyEntry {
    pub(super) fn object(&self) -> Option<&ObjectRef> {
        match self {
            BodyEntry::Segment(segment) => segment.object.as_ref(),
            BodyEntry::Spill(bucket) => bucket.spill.as_ref(),
        }
    }
}

impl Checker<'_> {
    /// Compares a body with the chain: the commit that it was made for, and its objects, which must
    /// be those that existed at that commit.
    pub(super) fn mismatch_with_chain(&self, body: &Body, object: &ObjectRef) -> Option<String> {
        if !self.vault.chain().gaps().is_empty() {
            return None;
        }
        let objects = self.vault.chain().state().objects();
        let extant = objects.get(&ObjectId::from_bytes(&object.object_id).ok()?)?;
        let number = extant.added;
        if body.base_number + 1 != number {
            return Some(format!("it was made for commit {}, not {number}", body.base_number + 1));
        }
        let listed: BTreeSet<&[u8]> = (body.segments.iter().filter_map(|one| one.object.as_ref()))
            .chain(body.buckets.iter().filter_map(|one| one.spill.as_ref()))
            .map(|object| &object.object_id[..])
            .collect();
        let alive: BTreeSet<&[u8]> = objects
            .values()
            .filter(|one| matches!(one.object.kind(), ObjectKind::Segment | ObjectKind::Spill))
            .filter(|one| one.added <= number && one.removed.is_none_or(|end| number < end))
            .map(|one| &one.object.object_id[..])
            .collect();
        let differ = listed.symmetric_difference(&alive).count();
        (differ > 0).then(|| {
            format!(
                "its objects are not those that the chain lists for snapshot {number}: {differ} \
                 differ"
            )
        })
    }

    /// Remembers the objects that a body lists.
    pub(super) fn remember_objects(&mut self, body: &Body) {
        for segment in &body.segments {
            let id = segment.object.as_ref().map(|object| ObjectId::from_bytes(&object.object_id));
            if let Some(Ok(id)) = id {
                self.bodies.insert(id, BodyEntry::Segment(Box::new(segment.clone())));
                self.needed_by.entry(id).or_default().push(body.base_number + 1);
            }
        }
        for bucket in &body.buckets {
            let id = bucket.spill.as_ref().map(|object| ObjectId::from_bytes(&object.object_id));
            if let Some(Ok(id)) = id {
                self.bodies.insert(id, BodyEntry::Spill(Box::new(bucket.clone())));
                self.needed_by.entry(id).or_default().push(body.base_number + 1);
            }
        }
    }
}
