//! Names the records of the newest snapshot to a source, so that the source needs to send only the
//! differences.
//!
//! A name is a revision and the digest from the segment's index. The key of the digest is derived
//! for digests only and doesn't open anything. Names come in ascending order of revision, each
//! once. Live records are named if their segment's index can be read and the segment is not about
//! to be copied forward. All other records must be sent in full. Memory: the indexes of the
//! segments that overlap the current revision.

use super::SnapshotError;
use super::base::{Base, OpenIndex};
use super::walk::{BaseIndex, BaseSegment, Rev};
use crate::chain::access::Access;
use crate::data::vault::Vault;
use crate::format::{DIGEST_KEY_BYTES, ObjectId};
use crate::proto::Facts;
use roaring::RoaringBitmap;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The name of a record in the newest snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name {
    /// Main and sub revision.
    pub rev: Rev,
    /// The number of the digest's key, from 0 on.
    pub key: u32,
    /// The digest.
    pub digest: u32,
}

/// Produces the names of one snapshot's records, in order.
pub struct Naming {
    access: Arc<Access>,
    base: Base,
    damaged: BTreeSet<ObjectId>,
    segments: Vec<BaseSegment>,
    /// Segments in order of their first revision, so that few indexes are open at a time; `opened`
    /// counts those that were opened.
    queue: Vec<usize>,
    opened: usize,
    open: Vec<Open>,
    keys: u32,
    fresh_keys: Vec<[u8; DIGEST_KEY_BYTES]>,
    named: BTreeSet<ObjectId>,
}

struct Open {
    index: OpenIndex,
    live: RoaringBitmap,
    key: u32,
    next: u32,
}

impl Open {
    /// Skips to the next live record; `None`: there is none.
    fn current(&mut self) -> Option<Name> {
        while self.next < self.index.len() {
            let entry = self.index.entry(self.next);
            if self.live.contains(entry.ordinal) {
                return Some(Name { rev: entry.rev, key: self.key, digest: entry.digest });
            }
            self.next += 1;
        }
        None
    }
}

impl Vault {
    /// Begins to name the records of the newest snapshot; `None` before the first snapshot, or if
    /// its body cannot be read. `damaged`: objects that are known to be lost or damaged.
    ///
    /// # Errors
    /// The store failed, or the chain contradicts itself.
    pub async fn naming(
        &self,
        damaged: &BTreeSet<ObjectId>,
    ) -> Result<Option<Naming>, SnapshotError> {
        let base = Base::load(self.chain()).await?;
        if base.entry().is_none() || base.lost().is_some() {
            return Ok(None);
        }
        let merge = base.merge_plan(0);
        let segments = base.segments(&merge, false);
        // Damaged segments are left out only to save work: their index would not be opened anyway.
        let wanted = |place: &usize| {
            let segment: &BaseSegment = &segments[*place];
            !segment.contested && segment.copy_group.is_none() && !damaged.contains(&segment.id)
        };
        let mut queue: Vec<usize> = (0..segments.len()).filter(wanted).collect();
        queue.sort_by_key(|place| segments[*place].range.0);
        Ok(Some(Naming {
            access: Arc::clone(self.access()),
            base,
            damaged: damaged.clone(),
            segments,
            queue,
            opened: 0,
            open: Vec::new(),
            keys: 0,
            fresh_keys: Vec::new(),
            named: BTreeSet::new(),
        }))
    }
}

impl Naming {
    /// The number of the snapshot whose records are named.
    pub fn number(&self) -> u64 {
        self.base.entry().map_or(0, |entry| entry.number)
    }

    /// The facts about that snapshot's source.
    pub fn facts(&self) -> Facts {
        self.base.facts().cloned().unwrap_or_default()
    }

    /// Up to `limit` further names; fewer only at the end.
    ///
    /// # Errors
    /// The store failed.
    pub async fn next(&mut self, limit: usize) -> Result<Vec<Name>, SnapshotError> {
        let mut names = Vec::new();
        while names.len() < limit {
            let least = self.least();
            let next = self.queue.get(self.opened).copied();
            if let Some(place) = next
                && least.is_none_or(|(_, name)| self.segments[place].range.0 <= name.rev)
            {
                self.opened += 1;
                self.open_segment(place).await?;
                continue;
            }
            let Some((open, name)) = least else { break };
            self.open[open].next += 1;
            names.push(name);
        }
        Ok(names)
    }

    /// The digest keys that were added since the last call, in order of their numbers.
    pub fn fresh_keys(&mut self) -> Vec<[u8; DIGEST_KEY_BYTES]> {
        std::mem::take(&mut self.fresh_keys)
    }

    /// After the last name: the segments whose records were named.
    pub fn finish(self) -> BTreeSet<ObjectId> {
        assert!(self.opened == self.queue.len(), "all names must be taken first");
        self.named
    }

    fn least(&mut self) -> Option<(usize, Name)> {
        self.open.retain_mut(|open| open.current().is_some());
        let current = self.open.iter_mut().enumerate();
        let current = current.filter_map(|(place, open)| Some((place, open.current()?)));
        current.min_by_key(|(_, name)| name.rev)
    }

    /// Opens a segment's index. The records of a lost segment are not named, so the source sends
    /// them.
    async fn open_segment(&mut self, place: usize) -> Result<(), SnapshotError> {
        let index = self.base.index(&self.access, place, &self.damaged).await?;
        let Some(index) = index else { return Ok(()) };
        let (key, live) = (self.keys, self.segments[place].live.clone());
        self.keys += 1;
        self.fresh_keys.push(index.digest_key());
        self.named.insert(self.segments[place].id);
        self.open.push(Open { index, live, key, next: 0 });
        Ok(())
    }
}
