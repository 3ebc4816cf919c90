//! Reading single records of a snapshot by its indexes, without reading all of it.
//!
//! An index holds for each record its revision, the tag of its key and the frame that contains it.
//! Two keys may have the same tag, so each record that a tag finds must be compared with the key. A
//! frame is checked against its digest in the index, records that are not live are never returned,
//! and each index is read once.

use super::{SnapshotError, bitmap, read_body, read_index};
use crate::chain::Chain;
use crate::chain::access::Access;
use crate::chain::state::object_id;
use crate::data::snapshot::replan::is_missing;
use crate::format::{
    Bound, FrameBuffer, FrameOpener, FrameRecords, IndexRecord, ObjectId, OwnedRecord, Record,
    SegmentIndex, TagKey,
};
use crate::proto::segment_ref::Class;
use crate::proto::{CatalogueEntry, Facts, ObjectKind, SegmentRef};
use futures::{StreamExt, TryStreamExt};
use roaring::RoaringBitmap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many indexes of a remote store are read at the same time.
const AHEAD: usize = 4;
/// How often a search is tried if an object is missing.
const PLANS: u32 = 3;

/// A snapshot whose body is open, and none of its indexes yet.
pub struct SnapshotView {
    entry: CatalogueEntry,
    facts: Facts,
    tag_key: TagKey,
    segments: BTreeMap<ObjectId, (SegmentRef, RoaringBitmap)>,
}

impl std::fmt::Debug for SnapshotView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotView({}, {} segments)", self.entry.number, self.segments.len())
    }
}

/// A record as its segment's index describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocatedRecord {
    /// The segment that contains it.
    pub segment: ObjectId,
    /// The entry in the index.
    pub record: IndexRecord,
}

/// Segments with their indexes open, from which single records can be read.
pub struct OpenSegments {
    access: Arc<Access>,
    segments: BTreeMap<ObjectId, OpenSegment>,
    buffer: FrameBuffer,
}

struct OpenSegment {
    index: SegmentIndex,
    opener: FrameOpener,
}

impl std::fmt::Debug for OpenSegments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OpenSegments({} segments)", self.segments.len())
    }
}

impl SnapshotView {
    /// Opens the body of snapshot `number`.
    ///
    /// # Errors
    /// There is no such snapshot, or its body cannot be read.
    #[crate::boxed]
    pub async fn open(chain: &Chain, number: u64) -> Result<SnapshotView, SnapshotError> {
        let entry = chain.catalogue().get(number).cloned();
        let entry = entry.ok_or(SnapshotError::NoSnapshot { number, was_there: false })?;
        let body = read_body(chain, &entry).await?.body;
        let mut segments = BTreeMap::new();
        for segment in body.segments {
            if segment.class() != Class::Contested && segment.live_count > 0 {
                let object = segment.object.clone().unwrap_or_default();
                let id = object_id(&object).map_err(|detail| SnapshotError::Base { detail })?;
                let live = bitmap(&segment)?;
                segments.insert(id, (segment, live));
            }
        }
        let tag_key = TagKey::from_bytes(&chain.head().tag_key).ok_or_else(|| {
            let detail = "the chain's tag key doesn't have 32 bytes".to_owned();
            SnapshotError::Base { detail }
        })?;
        Ok(SnapshotView { entry, facts: body.facts.unwrap_or_default(), tag_key, segments })
    }

    /// What is known of its cluster.
    pub fn facts(&self) -> &Facts {
        &self.facts
    }

    /// Its catalogue entry.
    pub fn entry(&self) -> &CatalogueEntry {
        &self.entry
    }

    /// The segments that have live records, with the bitmap of these.
    pub fn segments(&self) -> impl Iterator<Item = (ObjectId, &SegmentRef, &RoaringBitmap)> {
        self.segments.iter().map(|(id, (segment, live))| (*id, segment, live))
    }

    /// The live records of a segment; `None`: it has none.
    pub fn live(&self, segment: &ObjectId) -> Option<&RoaringBitmap> {
        self.segments.get(segment).map(|(_, live)| live)
    }

    /// Its last records, at most `most`, oldest first. They are of the last `most` revisions, so
    /// there are none if a compaction has removed those.
    ///
    /// # Errors
    /// Missing or damaged objects, missing keys.
    #[crate::boxed]
    pub async fn last_records(
        &self,
        access: &Arc<Access>,
        most: u16,
    ) -> Result<Vec<OwnedRecord>, SnapshotError> {
        let after = self.entry.revision - i64::from(most);
        let newest =
            self.segments().filter(|(_, segment, _)| super::rev(segment.last.as_ref()).0 > after);
        let newest: Vec<_> = newest.map(|(id, segment, _)| (id, segment.clone())).collect();
        let mut opened = OpenSegments::open(access, newest).await?;
        let is_live = |one: &LocatedRecord| {
            self.live(&one.segment).is_some_and(|live| live.contains(one.record.ordinal))
        };
        let mut wanted: Vec<_> =
            opened.records().filter(|one| one.record.main > after && is_live(one)).collect();
        wanted.sort_by_key(|one| std::cmp::Reverse(one.record.revision()));
        wanted.truncate(most.into());
        let mut records = Vec::new();
        opened.read(&wanted, |_, record| records.push(OwnedRecord::of(record))).await?;
        records.sort_by_key(|record| record.revision);
        Ok(records)
    }

    /// The newest record of a key at or below revision `up_to`; `None`: there is none. `is_it` is
    /// called with each record whose tag matches, and decides whether it has this key.
    ///
    /// Indexes are read from the newest segment down, only as far as necessary.
    ///
    /// # Errors
    /// Missing or damaged objects, missing keys.
    pub async fn newest(
        &self,
        access: &Arc<Access>,
        (key, up_to): (&[u8], i64),
        mut is_it: impl FnMut(&Record<'_>) -> bool,
    ) -> Result<Option<OwnedRecord>, SnapshotError> {
        let tag = self.tag_key.tag(key);
        let first = |segment: &SegmentRef| super::rev(segment.first.as_ref());
        let last = |segment: &SegmentRef| super::rev(segment.last.as_ref());
        let mut segments: Vec<_> = self.segments.iter().map(|(id, (one, _))| (*id, one)).collect();
        segments.retain(|(_, segment)| first(segment).0 <= up_to);
        segments.sort_by_key(|(_, segment)| std::cmp::Reverse(last(segment)));
        let ahead = if access.store().local_file("").is_some() { 1 } else { AHEAD };
        let below: Vec<(i64, i64)> = segments.iter().skip(1).map(|(_, one)| last(one)).collect();
        let below = below.into_iter().map(Some).chain([None]);
        let reads: Vec<_> = segments
            .into_iter()
            .map(|(id, segment)| {
                let (access, segment) = (access.clone(), segment.clone());
                async move { Ok::<_, SnapshotError>((id, read_index(&access, &segment).await?)) }
            })
            .collect();
        let mut reads =
            futures::stream::iter(reads).buffered(ahead).zip(futures::stream::iter(below));
        let mut opened = OpenSegments::new(access.clone());
        let mut candidates: BTreeMap<(i64, i64), LocatedRecord> = BTreeMap::new();
        while let Some((read, below)) = reads.next().await {
            let (id, index) = read?;
            let alive = self.live(&id);
            let fits = |record: &IndexRecord| {
                record.tag == tag
                    && record.main <= up_to
                    && alive.is_some_and(|live| live.contains(record.ordinal))
            };
            let found = index.records().filter(fits);
            candidates.extend(
                found.map(|one| (one.revision(), LocatedRecord { segment: id, record: one })),
            );
            if candidates.is_empty() {
                continue;
            }
            opened.put(id, index).await?;
            // A record above all unread segments is the newest one.
            while let Some((rev, located)) = candidates.last_key_value()
                && below.is_none_or(|below| *rev > below)
            {
                let mut found = None;
                let wanted = [*located];
                opened
                    .read(&wanted, |_, record| {
                        found = is_it(record).then(|| OwnedRecord::of(record));
                    })
                    .await?;
                if found.is_some() {
                    return Ok(found);
                }
                candidates.pop_last();
            }
        }
        Ok(None)
    }
}

impl OpenSegments {
    /// Without any segment.
    pub fn new(access: Arc<Access>) -> OpenSegments {
        OpenSegments { access, segments: BTreeMap::new(), buffer: FrameBuffer::new() }
    }

    /// Reads the indexes of these segments.
    ///
    /// # Errors
    /// Missing or damaged objects, missing keys.
    pub async fn open(
        access: &Arc<Access>,
        segments: impl IntoIterator<Item = (ObjectId, SegmentRef)>,
    ) -> Result<OpenSegments, SnapshotError> {
        let mut opened = OpenSegments::new(access.clone());
        let reads = segments.into_iter().map(|(id, segment)| async move {
            let object = segment.object.clone().unwrap_or_default();
            let (index, sealing_keys) =
                futures::join!(read_index(access, &segment), access.ensure_keys(&object));
            let index = index?;
            sealing_keys?;
            Ok::<_, SnapshotError>((id, index))
        });
        let reads: Vec<_> = reads.collect();
        let mut reads = futures::stream::iter(reads).buffer_unordered(AHEAD);
        while let Some((id, index)) = reads.try_next().await? {
            opened.put(id, index).await?;
        }
        Ok(opened)
    }

    async fn put(&mut self, id: ObjectId, index: SegmentIndex) -> Result<(), SnapshotError> {
        if let Some(key) = index.object().header.data_key {
            self.access.ensure_key(key).await?;
        }
        let opener = index.frames_opener(&self.access.keyring())?;
        self.segments.insert(id, OpenSegment { index, opener });
        Ok(())
    }

    /// All records in the indexes, segment by segment, live or not.
    pub fn records(&self) -> impl Iterator<Item = LocatedRecord> + '_ {
        self.segments.iter().flat_map(|(id, segment)| {
            segment.index.records().map(|record| LocatedRecord { segment: *id, record })
        })
    }

    /// Reads these records, each frame once. They come ordered by segment and place, not in the
    /// order of `wanted`.
    ///
    /// # Errors
    /// Missing or damaged objects.
    pub async fn read(
        &mut self,
        wanted: &[LocatedRecord],
        mut each: impl FnMut(&LocatedRecord, &Record<'_>),
    ) -> Result<(), SnapshotError> {
        let mut frames: BTreeMap<(ObjectId, u32), BTreeMap<u32, &LocatedRecord>> = BTreeMap::new();
        for one in wanted {
            let frame = frames.entry((one.segment, one.record.frame)).or_default();
            frame.insert(one.record.ordinal, one);
        }
        for ((id, number), wanted) in frames {
            let missing = || SnapshotError::Base { detail: format!("segment {id} is not open") };
            let segment = self.segments.get(&id).ok_or_else(missing)?;
            let frame = segment.index.frames().get(number as usize).ok_or_else(missing)?;
            let name = self.access.names().object(ObjectKind::Segment, id);
            let range = frame.entry.offset..frame.entry.end();
            let sealed = self.access.store().get_range(&name, range).await?;
            let plain =
                segment.opener.open(&sealed, &frame.entry, Bound::ByFrame, &mut self.buffer)?;
            segment.index.check_frame(frame, plain)?;
            for (ordinal, record) in frame.ordinals.clone().zip(FrameRecords::new(plain)) {
                if let (Some(located), Ok(record)) = (wanted.get(&ordinal), record) {
                    each(located, &record);
                }
            }
        }
        Ok(())
    }
}

/// Calls `look` with the chain. If an object is missing, reads the chain again and repeats: a prune
/// may have moved the records.
///
/// # Errors
/// Those of `look`.
pub async fn retry_missing<T>(
    chain: &mut Chain,
    mut look: impl AsyncFnMut(&Chain) -> Result<T, SnapshotError>,
) -> Result<T, SnapshotError> {
    for _ in 1..PLANS {
        match look(chain).await {
            Err(error) if is_missing(&error) => {
                tracing::warn!(%error, "object missing; reading the chain again");
                chain.refresh().await?;
            }
            other => return other,
        }
    }
    look(chain).await
}

/// The segments of both snapshots, each once.
pub fn segments_of_both(a: &SnapshotView, b: &SnapshotView) -> BTreeMap<ObjectId, SegmentRef> {
    let all = a.segments().chain(b.segments());
    all.map(|(id, segment, _)| (id, segment.clone())).collect()
}

/// Whether both snapshots have the same live records.
pub fn is_same(a: &SnapshotView, b: &SnapshotView) -> bool {
    let ids = |view: &SnapshotView| view.segments.keys().copied().collect::<BTreeSet<_>>();
    ids(a) == ids(b) && a.segments().all(|(id, _, live)| b.live(&id) == Some(live))
}
