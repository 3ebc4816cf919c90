//! Reads a member's database: its small buckets, its records, and a summary.

use holdfast_bolt::{Bucket, Db, PageSource, ReadError};

use crate::buckets::{self, Alarm, KEY, SmallBuckets};
use crate::compaction::ScanError;
use crate::hashkv::RecordSource;
use crate::membership::Member;
use crate::meta::{Meta, MetaError};
use crate::rebuilt::{CLUSTER_VERSION, DOWNGRADE};
use crate::record::Record;
use crate::revision::Revision;
use crate::wire::WireError;

/// The size limit of the small buckets, keys and values. A million leases take 30 MB.
pub(crate) const SMALL_BUCKETS_LIMIT_BYTES: usize = 128 << 20;

/// The file cannot be read as the database of a member.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    /// The bolt file is damaged or cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record is damaged, or the records are out of order.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// The bucket `key` is missing.
    #[error("there is no bucket `key`: this is not an etcd database")]
    NoKeyBucket,
    /// A bucket contains a bucket, which etcd never creates.
    #[error("bucket {bucket} contains another bucket; etcd never nests buckets")]
    Nested {
        /// The name of the outer bucket.
        bucket: String,
    },
    /// The small buckets exceed their size limit.
    #[error("the buckets other than `key` hold more than {SMALL_BUCKETS_LIMIT_BYTES} bytes")]
    TooLarge,
    /// A value in `meta` cannot be read.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The JSON of a member cannot be read.
    #[error("members/{id}: {source}")]
    Member {
        /// The member's key.
        id: String,
        /// serde's error.
        source: serde_json::Error,
    },
    /// An alarm cannot be read.
    #[error("alarm: {0}")]
    Alarm(WireError),
}

/// The records of a database. They can be scanned repeatedly.
#[derive(Debug)]
pub struct DatabaseRecords<'d, S: PageSource> {
    db: &'d Db<S>,
}

/// Counts from one scan over the bucket `key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeyFacts {
    /// All records, including compacted ones.
    pub records: u64,
    /// Tombstones among them.
    pub tombstones: u64,
    /// Bytes of their bucket keys and values.
    pub size_bytes: u64,
    /// The last record's revision.
    pub last: Option<Revision>,
}

/// A summary of a database and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseFacts {
    /// The logical revision: that of the last record or the higher compaction mark, whichever is
    /// greater, at least 1.
    pub revision: i64,
    /// Counts of the bucket `key`.
    pub key: KeyFacts,
    /// The bucket `meta`.
    pub meta: Meta,
    /// Members, in the order of their keys.
    pub members: Vec<Member>,
    /// Ids of removed members, as stored.
    pub removed_members: Vec<String>,
    /// Raised alarms.
    pub alarms: Vec<Alarm>,
    /// Number of leases.
    pub leases: u64,
    /// Number of users.
    pub users: u64,
    /// Number of roles.
    pub roles: u64,
    /// Whether authentication is on.
    pub auth_enabled: bool,
    /// The cluster version as stored, such as `3.6.0`.
    pub cluster_version: Option<String>,
    /// The JSON of a running or cancelled downgrade.
    pub downgrade: Option<String>,
    /// Names of buckets that no known etcd version has, escaped.
    pub unknown_buckets: Vec<String>,
}

impl<'d, S: PageSource> DatabaseRecords<'d, S> {
    /// The records of `db`.
    pub fn new(db: &'d Db<S>) -> Self {
        DatabaseRecords { db }
    }

    fn bucket(&self) -> Result<Bucket<'d, S>, DatabaseError> {
        self.db.bucket(KEY)?.ok_or(DatabaseError::NoKeyBucket)
    }
}

impl<S: PageSource> RecordSource for DatabaseRecords<'_, S> {
    type Error = DatabaseError;

    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>) -> Result<(), ScanError>,
    ) -> Result<(), DatabaseError> {
        let mut cursor = self.bucket()?.cursor();
        while let Some(entry) = cursor.next()? {
            if entry.is_bucket {
                return Err(DatabaseError::Nested { bucket: "key".to_owned() });
            }
            let record = Record::parse(entry.key, entry.value).map_err(ScanError::from)?;
            visit(record)?;
        }
        Ok(())
    }
}

impl KeyFacts {
    /// Counts the next record.
    pub fn add(&mut self, record: &Record<'_>) {
        self.records += 1;
        self.tombstones += u64::from(record.at.tombstone);
        self.size_bytes += (record.raw_key.len() + record.raw_value.len()) as u64;
        self.last = Some(record.at.revision);
    }
}

impl DatabaseFacts {
    /// Reads a database, with one scan over its records.
    ///
    /// # Errors
    /// See [`DatabaseError`].
    pub fn read<S: PageSource>(db: &Db<S>) -> Result<Self, DatabaseError> {
        let mut key = KeyFacts::default();
        DatabaseRecords::new(db).scan(&mut |record| {
            key.add(&record);
            Ok(())
        })?;
        DatabaseFacts::of(&read_small(db)?, key)
    }

    /// Builds the summary from the small buckets and the counts of a scan.
    ///
    /// # Errors
    /// `meta`, a member or an alarm cannot be read.
    pub fn of(small: &SmallBuckets, key: KeyFacts) -> Result<Self, DatabaseError> {
        let meta = Meta::read(small)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let count = |bucket| small.entries(bucket).count() as u64;
        let members = small.entries(buckets::MEMBERS).map(|(id, json)| {
            Member::from_json(json).map_err(|source| DatabaseError::Member { id: text(id), source })
        });
        let alarms = small.entries(buckets::ALARM).map(|(alarm, _)| Alarm::decode(alarm));
        Ok(DatabaseFacts {
            revision: meta.marks.logical_revision(key.last.map(|last| last.main)),
            key,
            meta,
            members: members.collect::<Result<_, _>>()?,
            removed_members: small
                .entries(buckets::MEMBERS_REMOVED)
                .map(|(id, _)| text(id))
                .collect(),
            alarms: alarms.collect::<Result<_, _>>().map_err(DatabaseError::Alarm)?,
            leases: count(buckets::LEASE),
            users: count(buckets::AUTH_USERS),
            roles: count(buckets::AUTH_ROLES),
            auth_enabled: small.get(buckets::AUTH, b"authEnabled") == Some(&[1]),
            cluster_version: small.get(buckets::CLUSTER, CLUSTER_VERSION).map(text),
            downgrade: small.get(buckets::CLUSTER, DOWNGRADE).map(text),
            unknown_buckets: small.unknown().map(|name| name.escape_ascii().to_string()).collect(),
        })
    }
}

/// Reads all buckets except `key` completely.
///
/// # Errors
/// The file is damaged, buckets are nested, or they hold more than [`SMALL_BUCKETS_LIMIT_BYTES`].
pub fn read_small<S: PageSource>(db: &Db<S>) -> Result<SmallBuckets, DatabaseError> {
    let mut small = SmallBuckets::default();
    let mut size_bytes = 0usize;
    for named in db.buckets() {
        let (name, bucket) = named?;
        if name == KEY {
            continue;
        }
        small.create(&name);
        size_bytes += name.len();
        let mut cursor = bucket.cursor();
        while let Some(entry) = cursor.next()? {
            if entry.is_bucket {
                return Err(DatabaseError::Nested { bucket: name.escape_ascii().to_string() });
            }
            size_bytes = size_bytes.saturating_add(entry.key.len() + entry.value.len());
            if size_bytes > SMALL_BUCKETS_LIMIT_BYTES {
                return Err(DatabaseError::TooLarge);
            }
            small.put(&name, entry.key, entry.value);
        }
    }
    Ok(small)
}
