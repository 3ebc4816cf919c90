//! Streams a snapshot's records into a new member's database.
//!
//! Push the records in revision order ([`Rebuild::push`]), then call [`Rebuild::finish`]. The
//! bucket `key` is written on the way, all other buckets at the end by the rules of
//! `holdfast_core::rebuilt`. Records are not kept: memory holds only the bolt builder's buffers,
//! the sample, and the keys whose lease is missing.
//!
//! Every record up to `trim_to` is written exactly once, in order and unchanged. Every lease that a
//! live key refers to exists afterwards. The record that raises the revision, if any, is the last
//! one. The reader checks that the records are those that were backed up (`VerifiedSnapshot`).

use holdfast_bolt::{BuildError, BuildOptions, Builder, Disk, Summary};
use holdfast_core::buckets::{self, Lease, SmallBuckets};
use holdfast_core::membership::Founding;
use holdfast_core::meta::{CompactionMarks, MetaError, Restored};
use holdfast_core::rebuilt::{self, Bump, Change, ChangeKind, RebuildPlan};
use holdfast_core::record::{KeyValue, Record, RecordError};
use holdfast_core::revision::{BucketKey, Revision};
use holdfast_core::versions::EtcdVersion;
use holdfast_policies::gaps::{GapFinder, MissingRevisions};

use crate::database::leases::MissingLeases;
use crate::database::sample::{Sampled, Sampler};

/// One record of a snapshot. `value` is the KeyValue message as etcd stored it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRecord<'a> {
    /// Main revision.
    pub main: i64,
    /// Sub revision.
    pub sub: i64,
    /// Whether it marks a deletion.
    pub tombstone: bool,
    /// The encoded KeyValue message.
    pub value: &'a [u8],
}

/// Receives a snapshot's records in revision order.
pub trait RecordSink {
    /// Takes the next record.
    ///
    /// # Errors
    /// See [`RebuildError`]. Discard the rebuild after an error.
    fn push(&mut self, record: &SourceRecord<'_>) -> Result<(), RebuildError>;
}

/// What to build.
#[derive(Debug, Clone)]
pub struct RebuildSpec {
    /// The new single-member cluster.
    pub founding: Founding,
    /// The etcd version that will use the database.
    pub target: EtcdVersion,
    /// Records above this main revision are dropped.
    pub trim_to: Option<i64>,
    /// The revision to raise the store to; `None` keeps it.
    pub bump_to: Option<i64>,
    /// The record of the restore, for the first backup. Its cluster id is filled in.
    pub restored: Option<Restored>,
    /// Number of records to keep for a later comparison.
    pub sample: usize,
    /// Random seed of the sample.
    pub sample_seed: u64,
    /// Switches authentication off, for a sandbox without credentials.
    pub authentication_off: bool,
    /// Options of the bolt file.
    pub options: BuildOptions,
}

impl RebuildSpec {
    /// Builds everything at the snapshot's revision, without a sample.
    pub fn new(founding: Founding, target: EtcdVersion) -> RebuildSpec {
        RebuildSpec {
            founding,
            target,
            trim_to: None,
            bump_to: None,
            restored: None,
            sample: 0,
            sample_seed: 0,
            authentication_off: false,
            options: BuildOptions::default(),
        }
    }
}

/// A rebuild in progress.
#[derive(Debug)]
pub struct Rebuild<D: Disk> {
    builder: Builder<D>,
    spec: RebuildSpec,
    source: SmallBuckets,
    marks: CompactionMarks,
    counts: Counts,
    leases: MissingLeases,
    sampler: Sampler,
    gaps: GapFinder,
}

/// Counts of one rebuild or export.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct Counts {
    /// Records written, without the one that raises the revision.
    pub records: u64,
    /// Tombstones among them.
    pub tombstones: u64,
    /// Bytes of their values.
    pub value_bytes: u64,
    /// Records dropped because they are newer than `trim_to`.
    pub trimmed: u64,
    /// Records that raised the revision in an earlier restore. They are empty and cannot be read
    /// through the API.
    pub bump_records: u64,
    /// Main revision of the last record written; 0 without any.
    pub last_main: i64,
    /// Its sub revision.
    pub last_sub: i64,
}

/// The finished database.
#[derive(Debug, Clone)]
pub struct Rebuilt {
    /// Counts of records.
    pub counts: Counts,
    /// The store's revision before it was raised.
    pub revision: i64,
    /// The source's compaction revision; -1 for none.
    pub compact_revision: i64,
    /// The revision that the store will serve.
    pub served_revision: i64,
    /// Leases that were created because they were missing.
    pub created_leases: Vec<Lease>,
    /// The revisions that the source's database had lost.
    pub missing: Option<MissingRevisions>,
    /// All changes in the small buckets.
    pub changes: Vec<Change>,
    /// The sampled records.
    pub sample: Vec<Sampled>,
    /// Size and contents of the bolt file.
    pub summary: Summary,
}

/// A failed rebuild. Discard the written file.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// The database could not be written.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// A record cannot be decoded.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A negative revision.
    #[error("the snapshot contains a record with the invalid revision {main}.{sub}")]
    Revision {
        /// Main revision.
        main: i64,
        /// Sub revision.
        sub: i64,
    },
    /// The small buckets cannot be rebuilt.
    #[error(transparent)]
    Buckets(#[from] rebuilt::RebuildError),
    /// The source's compaction revisions cannot be decoded.
    #[error(transparent)]
    Marks(#[from] MetaError),
    /// `trim_to` is below the compaction revision.
    #[error(
        "this snapshot does not contain revision {trim_to}, because it was compacted at revision \
         {compacted}: choose a later revision or an older snapshot"
    )]
    TrimBelowCompaction {
        /// The requested revision.
        trim_to: i64,
        /// The compaction revision.
        compacted: i64,
    },
    /// `bump_to` is not above the restored revision.
    #[error(
        "cannot raise the revision to {bump_to}: the restored store is already at revision \
         {revision}"
    )]
    BumpTooLow {
        /// The requested revision.
        bump_to: i64,
        /// The restored revision.
        revision: i64,
    },
}

impl<D: Disk> Rebuild<D> {
    /// Begins a database on an empty disk. `source` has all buckets of the snapshot except `key`.
    ///
    /// # Errors
    /// Invalid compaction revisions, `trim_to` below the compaction revision, or a disk error.
    pub fn new(
        disk: D,
        source: SmallBuckets,
        spec: RebuildSpec,
    ) -> Result<Rebuild<D>, RebuildError> {
        let marks = CompactionMarks::read(&source)?;
        let compacted = marks.effective();
        if let Some(trim_to) = spec.trim_to.filter(|trim_to| *trim_to < compacted) {
            return Err(RebuildError::TrimBelowCompaction { trim_to, compacted });
        }
        let mut builder = Builder::new(disk, spec.options)?;
        builder.begin_bucket(buckets::KEY)?;
        let leases = MissingLeases::of(&source);
        let sampler = Sampler::new(spec.sample, spec.sample_seed, compacted);
        let (counts, gaps) = (Counts::default(), GapFinder::new(compacted));
        Ok(Rebuild { builder, spec, source, marks, counts, leases, sampler, gaps })
    }

    /// Writes the remaining buckets and makes the file durable. The caller must sync the directory.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub fn finish(mut self) -> Result<(D, Rebuilt), RebuildError> {
        let last = (self.counts.records > 0).then_some(self.counts.last_main);
        let revision = self.marks.logical_revision(last);
        let bump = self.bump(revision)?;
        let plan = RebuildPlan { founding: &self.spec.founding, target: self.spec.target, bump };
        let mut rebuilt = rebuilt::rebuild(&self.source, &plan)?;
        let created_leases = self.leases.create_in(&mut rebuilt.small);
        rebuilt.changes.extend(created_leases.iter().map(|Lease { id, ttl_seconds, .. }| Change {
            kind: ChangeKind::Added,
            place: "lease".to_owned(),
            what: format!("created lease {id:x}, which has ended, with a TTL of {ttl_seconds} s"),
        }));
        if let Some(restored) = self.spec.restored.take() {
            let cluster_id = self.spec.founding.cluster_id();
            Restored { cluster_id, ..restored }.write(&mut rebuilt.small);
        }
        if let Some(record) = &rebuilt.bump_record {
            self.builder.push(&record.raw_key, b"")?;
        }
        self.builder.end_bucket()?;
        if self.spec.authentication_off {
            switch_authentication_off(&mut rebuilt.small, &mut rebuilt.changes);
        }
        rebuilt.small.write(&mut self.builder)?;
        let (disk, summary) = self.builder.finish()?;
        let served_revision = bump.map_or(revision, |bump| bump.record().revision.main);
        let done = Rebuilt {
            counts: self.counts,
            revision,
            compact_revision: self.marks.effective(),
            served_revision,
            created_leases,
            missing: self.gaps.missing(),
            changes: rebuilt.changes,
            sample: self.sampler.finish(),
            summary,
        };
        Ok((disk, done))
    }

    fn bump(&self, revision: i64) -> Result<Option<Bump>, RebuildError> {
        let Some(bump_to) = self.spec.bump_to else { return Ok(None) };
        match bump_to.checked_sub(revision) {
            Some(by) if by > 0 => Ok(Some(Bump { from: revision, by })),
            _ => Err(RebuildError::BumpTooLow { bump_to, revision }),
        }
    }
}

impl<D: Disk> RecordSink for Rebuild<D> {
    fn push(&mut self, record: &SourceRecord<'_>) -> Result<(), RebuildError> {
        let Some(raw_key) = self.counts.admit(record, self.spec.trim_to)? else { return Ok(()) };
        let stored = Record::parse(&raw_key, record.value)?;
        let content = stored.key_value()?;
        self.builder.push(&raw_key, record.value)?;
        self.counts.note(record, &content);
        self.leases.observe(record.tombstone, &content);
        self.gaps.observe((record.main, record.sub), record.value);
        self.sampler.observe(record, &content);
        Ok(())
    }
}

impl Counts {
    /// The record's bucket key, or `None` if the record is newer than `trim_to`.
    pub(crate) fn admit(
        &mut self,
        record: &SourceRecord<'_>,
        trim_to: Option<i64>,
    ) -> Result<Option<holdfast_core::revision::BucketKeyBytes>, RebuildError> {
        let SourceRecord { main, sub, tombstone, .. } = *record;
        if main < 0 || sub < 0 {
            return Err(RebuildError::Revision { main, sub });
        }
        if trim_to.is_some_and(|trim_to| main > trim_to) {
            self.trimmed += 1;
            return Ok(None);
        }
        Ok(Some(BucketKey { revision: Revision::new(main, sub), tombstone }.encode()))
    }

    pub(crate) fn note(&mut self, record: &SourceRecord<'_>, content: &KeyValue<'_>) {
        self.records += 1;
        self.tombstones += u64::from(record.tombstone);
        self.value_bytes += record.value.len() as u64;
        self.bump_records += u64::from(!record.tombstone && content.key.is_empty());
        (self.last_main, self.last_sub) = (record.main, record.sub);
    }
}

fn switch_authentication_off(small: &mut SmallBuckets, changes: &mut Vec<Change>) {
    const ENABLED: &[u8] = b"authEnabled";
    if small.get(buckets::AUTH, ENABLED).is_none_or(|value| value == [0]) {
        return;
    }
    small.put(buckets::AUTH, ENABLED, [0]);
    changes.push(Change {
        kind: ChangeKind::Rewritten,
        place: "auth/authEnabled".to_owned(),
        what: "authentication is off in this sandbox; users and roles are unchanged".to_owned(),
    });
}

#[cfg(test)]
mod tests;
