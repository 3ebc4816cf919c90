//! The input and output types of a comparison. A finding's text says what to do.

use crate::data::snapshot::history::SourceFacts;
use crate::format::ObjectId;
use roaring::RoaringBitmap;

/// A revision: main and sub.
pub type Rev = (i64, i64);

/// One record of the source, exactly as it is in etcd's `key` bucket, and its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRecord<'a> {
    /// Main revision.
    pub main: i64,
    /// Position in its transaction.
    pub sub: i64,
    /// Whether it marks a deletion.
    pub tombstone: bool,
    /// The user's key.
    pub key: &'a [u8],
    /// The value in the bucket: the bytes of the KeyValue message. They are not parsed here.
    pub value: &'a [u8],
    /// Whether a newer record of the same key exists, so that the next compaction removes this one.
    pub superseded: bool,
    /// Whether it must not be compressed, nor share a frame with other records.
    pub sensitive: bool,
}

impl SourceRecord<'_> {
    /// Its revision.
    pub fn rev(&self) -> Rev {
        (self.main, self.sub)
    }
}

/// What a source reports for a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceItem<'a> {
    /// A record.
    Record(SourceRecord<'a>),
    /// The record that was named to the source is not live there.
    Gone(Rev),
}

impl SourceItem<'_> {
    /// Its revision.
    pub fn rev(&self) -> Rev {
        match self {
            SourceItem::Record(record) => record.rev(),
            SourceItem::Gone(rev) => *rev,
        }
    }
}

/// Counts and digest of all live records of a source that sends only differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LiveTotals {
    /// The number of live records.
    pub record_count: u64,
    /// How many of them are tombstones.
    pub tombstone_count: u64,
    /// The bytes of their values.
    pub live_bytes: u64,
    /// SHA-256 over them in order of revision, as [`crate::format::LiveHash`] computes it;
    /// `None` for the log, which has only checksums of the older records.
    pub live_sha256: Option<[u8; 32]>,
}

/// A record as an index describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BaseEntry {
    /// Its bit in the live bitmap.
    pub ordinal: u32,
    /// Its revision.
    pub rev: Rev,
    /// Whether it marks a deletion.
    pub tombstone: bool,
    /// Length of its value.
    pub length: u64,
    /// The keyed digest.
    pub digest: u32,
    /// The tag of its key.
    pub tag: u32,
}

/// An opened segment index.
pub(crate) trait BaseIndex: Send {
    /// The number of records.
    fn len(&self) -> u32;
    /// The record at this place, below `len`, in order of revision.
    fn entry(&self, place: u32) -> BaseEntry;
    /// The digest that this record would have in this segment.
    fn digest(&self, record: &SourceRecord<'_>) -> u32;
}

/// Which segment a record to be stored goes into.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Target {
    /// A new record, the newest one of its key.
    Live,
    /// A new record that a newer one of its key supersedes.
    Superseded,
    /// A live record that is copied forward, together with the others of this group.
    Copied(u32),
    /// The second version of a record that differs.
    Contested,
}

/// Receives the records that must be stored.
pub trait Emit {
    /// Its failure.
    type Error;
    /// Stores `record`.
    fn emit(&mut self, target: Target, record: &SourceRecord<'_>) -> Result<(), Self::Error>;
}

/// A segment of the base snapshot.
pub struct BaseSegment {
    /// Its id.
    pub id: ObjectId,
    /// Whether it holds second versions of contested records, which are never restored.
    pub contested: bool,
    /// The first and last revision in it, live or not.
    pub range: (Rev, Rev),
    /// The bits of the records that are live in the base.
    pub live: RoaringBitmap,
    /// Whether the source sends its records only where they differ, because they were named to it.
    pub only_differences: bool,
    /// If set, its live records are copied forward into a new segment, together with those of this
    /// group.
    pub copy_group: Option<u32>,
}

/// Something that people must look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// A record above the compaction revision is missing in the source. It stays live here.
    Vanished(Rev),
    /// A record has other bytes than before: it is corrupt in this member or in the one that was
    /// read before. Both versions are kept.
    Changed(Rev),
    /// The source has a record at or below the base's revision that the base didn't have.
    Appeared(Rev),
    /// An object of the newest snapshot is lost or damaged. Its content was stored again.
    Lost(ObjectId),
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Finding::Vanished((main, sub)) => {
                write!(
                    f,
                    "record {main}/{sub} is missing in the member, though it was not compacted"
                )
            }
            Finding::Changed((main, sub)) => {
                write!(
                    f,
                    "record {main}/{sub} has other bytes than in the last snapshot: it is corrupt \
                     in this member or in the one that was backed up before"
                )
            }
            Finding::Appeared((main, sub)) => {
                write!(f, "old record {main}/{sub} appeared; it was not in the last snapshot")
            }
            Finding::Lost(id) => write!(
                f,
                "object {id} is missing or damaged in the store. Its content was stored again, but \
                 older snapshots that need it are broken; run `holdfast vault check`"
            ),
        }
    }
}

/// How differences are treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The timeline continues. The values are the source's C (-1: none) and the base's revision.
    Same {
        /// Records at or below it may be missing in the source.
        compact_revision: i64,
        /// Records at or below it should be in the base.
        base_revision: i64,
    },
    /// A new timeline begins: all differences are taken over from the source.
    NewTimeline,
}

/// A base segment after the walk.
#[derive(Debug, Clone, PartialEq)]
pub struct WalkedSegment {
    /// Its id.
    pub id: ObjectId,
    /// The bits of the records that stay live in it.
    pub live: RoaringBitmap,
    /// The bytes of these records.
    pub live_bytes: u64,
}

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct WalkResult {
    /// The base's segments, in the order in which they were given.
    pub segments: Vec<WalkedSegment>,
    /// Counts for deciding whether it is the same cluster. The caller adds revisions, indexes and
    /// terms.
    pub counts: SourceFacts,
    /// Up to 1,000 findings; the numbers in `counts` are complete.
    pub findings: Vec<Finding>,
    /// Contested records: revision, segment of the version that stays live, and segment of the
    /// other version if that was stored before.
    pub contested: Vec<(Rev, ObjectId, Option<ObjectId>)>,
    /// The number of live records afterwards: all of the source, and those that are missing there
    /// wrongly.
    pub record_count: u64,
    /// How many of them are tombstones.
    pub tombstone_count: u64,
    /// The bytes of their values.
    pub live_bytes: u64,
    /// SHA-256 over them in order of revision; `None` if the vault keeps other records than the
    /// source has, or the source knows no digest.
    pub live_sha256: Option<[u8; 32]>,
    /// Whether the vault keeps exactly the records of the source.
    pub exact: bool,
    /// How many bits were turned off because of compaction.
    pub compacted: u64,
}

/// The source reported a record as gone that was not named to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the source reports record {}/{} as gone, but it was not named to the source", .0.0, .0.1)]
pub struct NotNamed(
    /// Its revision.
    pub Rev,
);

/// The source is not sorted, or repeats a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the source is not sorted: revision {}/{} comes after {}/{}",
    next.0, next.1, last.0, last.1
)]
pub struct Unsorted {
    /// The previous revision.
    pub last: Rev,
    /// The revision that is out of order.
    pub next: Rev,
}
