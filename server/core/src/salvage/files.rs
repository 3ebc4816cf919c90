//! Where each record lies and what is known of it. Its bytes are read when they are needed.

use std::borrow::Cow;
use std::sync::{Arc, Mutex};

use holdfast_bolt::Disk;

use super::{Doubt, SalvageError, Source, ValueCheck};
use crate::backend::locked;
use crate::compaction::ScanError;
use crate::record::{KeyValue, Record};
use crate::revision::{BucketKey, Revision};

/// A file with records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Database,
    Backup,
    Scratch,
}

/// How the database refers to a record, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    /// Its tree leads there, so etcd would see it.
    Linked,
    /// Another version of a branch leads there.
    Relinked,
    /// Nothing leads there.
    Loose,
}

/// The checksums of a key and its value, by which a record and its request find each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Fingerprint {
    pub(super) key: u32,
    value: u32,
}

impl Fingerprint {
    pub(super) fn of(key: &[u8], value: &[u8]) -> Fingerprint {
        Fingerprint { key: crc32c::crc32c(key), value: crc32c::crc32c(value) }
    }
}

/// One record, in 40 bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Located {
    pub(super) main: i64,
    pub(super) sub: u32,
    pub(super) is_tombstone: bool,
    pub(super) has_lease: bool,
    pub(super) fingerprint: Fingerprint,
    pub(super) place: Place,
    pub(super) offset: u64,
    pub(super) len: u32,
    pub(super) link: Link,
    /// Whether it reaches into an overflow page, of which nothing shows that it was written.
    pub(super) overflows: bool,
    /// Whether a leaf or the relinked tree has its neighbours without it, so that a compaction has
    /// removed it.
    pub(super) is_compacted: bool,
    /// Whether the tree has other bytes for it.
    pub(super) is_replaced: bool,
    pub(super) doubt: Option<Doubt>,
}

impl Located {
    /// A record that has no bytes yet.
    pub(super) fn of(at: BucketKey, content: &KeyValue<'_>) -> Located {
        Located {
            main: at.revision.main,
            sub: u32::try_from(at.revision.sub).unwrap_or(u32::MAX),
            is_tombstone: at.tombstone,
            has_lease: content.lease != 0,
            fingerprint: Fingerprint::of(content.key, content.value),
            place: Place::Scratch,
            offset: 0,
            len: 0,
            link: Link::Loose,
            overflows: false,
            is_compacted: false,
            is_replaced: false,
            doubt: None,
        }
    }

    pub(super) fn revision(&self) -> Revision {
        Revision::new(self.main, self.sub.into())
    }

    pub(super) fn key(&self) -> BucketKey {
        BucketKey { revision: self.revision(), tombstone: self.is_tombstone }
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.doubt == Some(Doubt::Damaged)
    }

    pub(super) fn has_content_of(&self, other: &Located) -> bool {
        (self.fingerprint, self.len) == (other.fingerprint, other.len)
    }

    /// Decodes what [`Files::read`] gave for it.
    pub(super) fn content<'b>(&self, bytes: &'b [u8]) -> Result<KeyValue<'b>, ScanError> {
        Ok(Record { at: self.key(), raw_key: &[], raw_value: bytes }.key_value()?)
    }
}

/// The record at a revision, in sorted records.
pub(super) fn find(records: &[Located], at: Revision) -> Option<&Located> {
    records.binary_search_by_key(&at, Located::revision).ok().map(|place| &records[place])
}

/// Splits sorted records after a main revision.
pub(super) fn split_after(records: &[Located], main: i64) -> (&[Located], &[Located]) {
    records.split_at(records.partition_point(|record| record.main <= main))
}

pub(super) struct Files {
    /// Whether a checksum proves all bytes of the database.
    pub(super) is_verified: bool,
    check_value: fn(&[u8], &[u8]) -> ValueCheck,
    database: Source,
    backup: Source,
    /// The file and its length.
    scratch: Mutex<(Box<dyn Disk + Send>, u64)>,
}

impl Files {
    pub(super) fn new(
        database: Source,
        backup: Option<Source>,
        scratch: Box<dyn Disk + Send>,
        check_value: fn(&[u8], &[u8]) -> ValueCheck,
    ) -> Files {
        let backup = backup.unwrap_or_else(|| Arc::new(Vec::new()));
        let scratch = Mutex::new((scratch, 0));
        Files { is_verified: false, check_value, database, backup, scratch }
    }

    /// What the format of a record's value shows.
    pub(super) fn check(&self, content: &KeyValue<'_>) -> ValueCheck {
        match (self.check_value)(content.key, content.value) {
            ValueCheck::Damaged if self.is_verified => ValueCheck::Opaque,
            check => check,
        }
    }

    pub(super) fn database(&self, place: Place) -> &Source {
        if place == Place::Backup { &self.backup } else { &self.database }
    }

    /// A record's KeyValue message.
    pub(super) fn read(&self, record: &Located) -> Result<Cow<'_, [u8]>, SalvageError> {
        if record.place != Place::Scratch {
            return Ok(self.database(record.place).read_at(record.offset, record.len as usize)?);
        }
        let mut bytes = vec![0; record.len as usize];
        locked(&self.scratch).0.read_at(record.offset, &mut bytes)?;
        Ok(bytes.into())
    }

    pub(super) fn user_key(&self, record: &Located) -> Result<Vec<u8>, SalvageError> {
        Ok(record.content(&self.read(record)?)?.key.to_vec())
    }

    /// Stores a record that no database has.
    pub(super) fn add(
        &self,
        at: BucketKey,
        content: &KeyValue<'_>,
    ) -> Result<Located, SalvageError> {
        let bytes = content.to_bytes();
        let len = u32::try_from(bytes.len()).map_err(std::io::Error::other)?;
        let (disk, end) = &mut *locked(&self.scratch);
        let offset = *end;
        disk.write_at(offset, &bytes)?;
        *end += u64::from(len);
        Ok(Located { offset, len, ..Located::of(at, content) })
    }
}
