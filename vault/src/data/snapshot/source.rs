//! The interface to the content of a snapshot: the agent's spool, the bundled server, or a test.

use crate::data::snapshot::walk::{LiveTotals, SourceItem, SourceRecord, WalkResult};
use crate::format::ObjectId;
use crate::proto::Facts;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The source failed. Nothing is committed.
#[derive(Debug, thiserror::Error)]
#[error("the snapshot's source: {0}")]
pub struct SourceError(
    /// What happened, as a text for people.
    pub String,
);

/// An entry of a bucket: key and value.
pub type Entry<'a> = (&'a [u8], &'a [u8]);

/// A bucket other than `key`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceBucket {
    /// Its name.
    pub name: Vec<u8>,
    /// Its sequence number in bbolt.
    pub sequence: u64,
}

/// What a source of differences was compared with.
#[derive(Debug, Clone)]
pub struct Differences {
    /// The snapshot whose records were named to the source. It must still be the newest.
    pub number: u64,
    /// The segments whose records were named.
    pub named: Arc<BTreeSet<ObjectId>>,
    /// Counts and digest of all live records of the source.
    pub totals: LiveTotals,
}

/// A consistent state of an etcd, read in order by a thread that may block. A writer whose commit
/// comes second reads it again from the start.
///
/// The records are exactly those that a compaction at C leaves, so that all members give the same
/// ones.
pub trait Source: Send {
    /// Starts over.
    fn rewind(&mut self) -> Result<(), SourceError>;

    /// The facts that are known before the first record: compaction revisions, revision, raft index
    /// and term, cluster and member. The vault adds counts and digests.
    fn facts(&self) -> Facts;

    /// The next record of the `key` bucket, ascending by revision.
    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError>;

    /// `None`: the source gives every record.
    fn differences(&self) -> Option<Differences> {
        None
    }

    /// The next item, ascending by revision. A source of differences leaves out records that were
    /// named to it and are equal, and reports those that are gone.
    fn next_item(&mut self) -> Result<Option<SourceItem<'_>>, SourceError> {
        Ok(self.next_record()?.map(SourceItem::Record))
    }

    /// After the last record: the next bucket except `key`, in order of names.
    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError>;

    /// The next entry of the current bucket, in order of keys.
    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, SourceError>;

    /// Called after everything was read, to add facts that need all records (HashKV, counts of
    /// keys, leases and users, key ids). May refuse the backup, for example if the source's own
    /// HashKV differs.
    fn finish(&mut self, walk: &WalkResult, facts: &mut Facts) -> Result<(), SourceError>;
}
