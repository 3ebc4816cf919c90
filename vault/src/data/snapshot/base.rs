//! The base of a new snapshot: the newest one. Its segments are the chain's live set.

use super::walk::{BaseEntry, BaseIndex, BaseSegment, SourceRecord, WalkResult};
use super::{SnapshotError, rev};
use crate::chain::Chain;
use crate::chain::access::Access;
use crate::chain::state::object_id;
use crate::format::{
    DigestKey, HEADER_BYTES, ObjectId, Record, SegmentIndex, encode_live, live_of,
};
use crate::proto::segment_ref::Class;
use crate::proto::{Body, CatalogueEntry, Facts, ObjectKind, SegmentRef, SmallBucket};
use holdfast_policies::merge::{self, MergePlan, SegmentFact};
use roaring::RoaringBitmap;
use std::collections::{BTreeMap, BTreeSet};

/// The newest snapshot with its body open; empty before the first snapshot.
pub struct Base {
    entry: Option<CatalogueEntry>,
    body: Body,
    live: Vec<RoaringBitmap>,
    objects: BTreeSet<ObjectId>,
    /// The id of its body, if that is lost.
    lost: Option<ObjectId>,
    /// If the body is lost, the head or an earlier snapshot tells it.
    cluster_id: u64,
}

impl Base {
    /// Opens the newest snapshot. If its body is lost, none of its objects are used again.
    #[crate::boxed]
    pub async fn load(chain: &Chain) -> Result<Base, SnapshotError> {
        let objects = live_set(chain);
        let Some(entry) = chain.catalogue().latest().cloned() else {
            return Ok(Base {
                entry: None,
                body: Body::default(),
                live: vec![],
                objects,
                lost: None,
                cluster_id: 0,
            });
        };
        let id = ObjectId::from_bytes(&entry.body_id);
        let id = id.map_err(|error| SnapshotError::Base { detail: error.to_string() })?;
        let is_given_up = chain.state().objects().get(&id).is_some_and(|body| body.is_given_up);
        let body = match super::read_body(chain, &entry).await {
            Err(error) if error.is_lost_or_unavailable() => Err(error.to_string()),
            Err(error) => return Err(error),
            Ok(opened) if !is_given_up && named_by(&opened.body)? == objects => Ok(opened.body),
            Ok(_) => Err("the chain does not know the objects that it names".to_owned()),
        };
        let body = match body {
            Ok(body) => body,
            Err(error) => {
                let number = entry.number;
                tracing::error!(snapshot = number, %error, "the newest snapshot's body cannot be used");
                let (entry, body, lost) = (Some(entry), Body::default(), Some(id));
                let cluster_id = super::newest_facts(chain).await?.etcd_cluster_id;
                return Ok(Base { entry, body, live: vec![], objects, lost, cluster_id });
            }
        };
        let live = body.segments.iter().map(bitmap).collect::<Result<_, _>>()?;
        let cluster_id = body.facts.as_ref().map_or(0, |facts| facts.etcd_cluster_id);
        Ok(Base { entry: Some(entry), body, live, objects, lost: None, cluster_id })
    }

    /// The snapshot's catalogue entry.
    pub fn entry(&self) -> Option<&CatalogueEntry> {
        self.entry.as_ref()
    }

    /// The snapshot's logical revision.
    pub fn revision(&self) -> Option<i64> {
        self.entry.as_ref().map(|entry| entry.revision)
    }

    /// The raft term of the snapshot's source.
    pub fn raft_term(&self) -> u64 {
        self.body.facts.as_ref().map_or(0, |facts| facts.raft_term)
    }

    /// etcd's cluster id of the snapshot's source; 0: unknown.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The facts about the snapshot's source.
    pub fn facts(&self) -> Option<&Facts> {
        self.body.facts.as_ref()
    }

    /// The id of the snapshot's body, if that is lost.
    pub fn lost(&self) -> Option<ObjectId> {
        self.lost
    }

    /// Whether this is still the newest snapshot, and its objects are still the chain's live set.
    /// The live set alone is not enough: another snapshot may have the same objects and belong to
    /// another timeline.
    pub(crate) fn is_of(&self, chain: &Chain) -> bool {
        let latest = chain.catalogue().latest().map(|entry| entry.number);
        latest == self.entry.as_ref().map(|entry| entry.number) && live_set(chain) == self.objects
    }

    /// The bucket with this name, if it is in an object of its own.
    pub fn spill(&self, name: &[u8]) -> Option<&SmallBucket> {
        self.body.buckets.iter().find(|bucket| bucket.name == name && bucket.spill.is_some())
    }

    /// All buckets that are in objects of their own.
    pub fn spills(&self) -> impl Iterator<Item = &SmallBucket> {
        self.body.buckets.iter().filter(|bucket| bucket.spill.is_some())
    }

    /// Which segments to copy forward, and the size of new segments. Before the first snapshot, the
    /// source's size is used to estimate the live bytes.
    pub(crate) fn merge_plan(&self, source_bytes: u64) -> MergePlan {
        let superseded = |segment: &&SegmentRef| segment.class() == Class::Superseded;
        let mut newer = self.body.segments.iter().filter(superseded).count();
        let mut short_lived = |segment: &SegmentRef| {
            let superseded = superseded(&segment);
            newer -= usize::from(superseded);
            superseded && merge::is_short_lived(newer)
        };
        let facts: Vec<SegmentFact> = self
            .body
            .segments
            .iter()
            .filter(|segment| segment.class() != Class::Contested)
            .filter_map(|segment| {
                Some(SegmentFact {
                    id: *id_of(segment).ok()?.as_bytes(),
                    sealed_bytes: segment.object.as_ref()?.size_bytes,
                    record_bytes: segment.record_bytes,
                    live_bytes: segment.live_bytes,
                    short_lived: short_lived(segment),
                })
            })
            .collect();
        let mut plan = merge::plan(&facts);
        if facts.is_empty() {
            plan.target_bytes = merge::target_bytes(source_bytes / 2);
        }
        plan
    }

    /// The segments, as the comparison with a source needs them.
    pub fn segments(&self, merge: &MergePlan, new_timeline: bool) -> Vec<BaseSegment> {
        let numbered = merge.copy.iter().zip(0u32..);
        let chosen: BTreeMap<[u8; 16], u32> = numbered
            .flat_map(|(group, number)| group.segments.iter().map(move |id| (*id, number)))
            .collect();
        let segments = self.body.segments.iter().zip(&self.live);
        let made = segments.filter_map(|(segment, live)| {
            let id = id_of(segment).ok()?;
            Some(BaseSegment {
                id,
                contested: segment.class() == Class::Contested,
                range: (rev(segment.first.as_ref()), rev(segment.last.as_ref())),
                live: live.clone(),
                only_differences: false,
                copy_group: chosen.get(id.as_bytes()).copied().filter(|_| !new_timeline),
            })
        });
        made.collect()
    }

    /// Reads and opens the index of the segment at `place`; `None`: the segment is lost,
    /// unavailable or one of `damaged`.
    pub async fn index(
        &self,
        access: &Access,
        place: usize,
        damaged: &BTreeSet<ObjectId>,
    ) -> Result<Option<OpenIndex>, SnapshotError> {
        let segment = self
            .body
            .segments
            .get(place)
            .ok_or_else(|| SnapshotError::Base { detail: format!("no segment {place}") })?;
        if damaged.contains(&id_of(segment)?) {
            return Ok(None);
        }
        match read_index(access, segment).await {
            Ok(index) => Ok(Some(OpenIndex::of(&index))),
            Err(error) if error.is_lost_or_unavailable() => {
                tracing::error!(%error, "a segment cannot be read; its records are uploaded again");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The segments that still have live records after `walk`, and the ids of the others.
    pub fn after(
        &self,
        walk: &WalkResult,
    ) -> Result<(Vec<SegmentRef>, Vec<ObjectId>), SnapshotError> {
        if self.lost.is_some() {
            return Ok((Vec::new(), self.objects.iter().copied().collect()));
        }
        let (mut kept, mut removed) = (Vec::new(), Vec::new());
        for (segment, walked) in self.body.segments.iter().zip(&walk.segments) {
            if walked.live.is_empty() {
                removed.push(walked.id);
                continue;
            }
            kept.push(SegmentRef {
                live: encode_live(&walked.live),
                live_count: walked.live.len(),
                live_bytes: walked.live_bytes,
                ..segment.clone()
            });
        }
        Ok((kept, removed))
    }
}

/// The segments and spills of a body.
fn named_by(body: &Body) -> Result<BTreeSet<ObjectId>, SnapshotError> {
    let spills = body.buckets.iter().filter_map(|bucket| bucket.spill.as_ref());
    let spills = spills.map(|it| object_id(it).map_err(|detail| SnapshotError::Base { detail }));
    body.segments.iter().map(id_of).chain(spills).collect()
}

/// Segments and spills in the chain's live set.
fn live_set(chain: &Chain) -> BTreeSet<ObjectId> {
    let kinds = [ObjectKind::Segment, ObjectKind::Spill];
    let live = chain.state().live();
    live.filter(|(_, stored)| kinds.contains(&stored.object.kind())).map(|(id, _)| *id).collect()
}

fn id_of(segment: &SegmentRef) -> Result<ObjectId, SnapshotError> {
    let object = segment.object.clone().unwrap_or_default();
    object_id(&object).map_err(|detail| SnapshotError::Base { detail })
}

/// The bitmap of a segment's live records.
pub fn bitmap(segment: &SegmentRef) -> Result<RoaringBitmap, SnapshotError> {
    live_of(segment).map_err(|error| SnapshotError::Base { detail: error.to_string() })
}

/// Reads header and index of a segment by range and opens them.
#[crate::boxed]
pub async fn read_index(
    access: &Access,
    segment: &SegmentRef,
) -> Result<SegmentIndex, SnapshotError> {
    let object = segment.object.clone().unwrap_or_default();
    let name = access.names().object(ObjectKind::Segment, id_of(segment)?);
    access.ensure_index_key(&object).await?;

    access.store().keep(&name, object.size_bytes, &object.sha256).await;
    let end = segment.index_offset.saturating_add(segment.index_length);
    let read = |range| access.store().get_range(&name, range);
    let (header, sealed) =
        futures::try_join!(read(0..HEADER_BYTES as u64), read(segment.index_offset..end))?;
    let owner = (access.vault(), access.cluster());
    let opened = SegmentIndex::open_ranges(&header, &sealed, segment, owner, &access.keyring());
    Ok(opened.map_err(crate::chain::access::AccessError::from)?)
}

/// An opened index with its entries in order of revision.
pub struct OpenIndex {
    entries: Vec<BaseEntry>,
    key: DigestKey,
}

impl OpenIndex {
    fn of(index: &SegmentIndex) -> OpenIndex {
        let entry = |record: crate::format::IndexRecord| BaseEntry {
            ordinal: record.ordinal,
            rev: record.revision(),
            tombstone: record.tombstone,
            length: u64::from(record.value_len),
            digest: record.digest,
            tag: record.tag,
        };
        OpenIndex {
            entries: index.ordered().map(entry).collect(),
            key: index.object().digest_key(),
        }
    }
}

impl BaseIndex for OpenIndex {
    fn len(&self) -> u32 {
        u32::try_from(self.entries.len()).unwrap_or(u32::MAX)
    }

    fn entry(&self, place: u32) -> BaseEntry {
        self.entries[place as usize]
    }

    fn digest(&self, record: &SourceRecord<'_>) -> u32 {
        let SourceRecord { main, sub, tombstone, value, .. } = *record;
        Record { main, sub, tombstone, value }.digest(&self.key)
    }
}
