//! What an audit needs of each record, in a spool that is read as a stream.
//!
//! ```text
//! main i64 | sub i64 | key digest (16) | value length u32 | CRC u32 | flags u8
//! ```

use super::{AuditError, crc};
use bytes::{Buf, BufMut};
use holdfast_bolt::PageSource;
use holdfast_core::compaction::ScanError;
use holdfast_core::record::Record;
use holdfast_core::revision::{BucketKey, Revision};
use holdfast_restore::spool::{Spool, SpoolError, SpoolWriter};
use holdfast_vault::access::sha256;
use holdfast_vault::format;
use holdfast_vault::snapshot::RecordStream;
use std::io;
use std::sync::{Arc, OnceLock};

const ENTRY_BYTES: usize = 41;
const READ_BYTES: u64 = 4096 * ENTRY_BYTES as u64;

/// One record without its bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checksum {
    pub(super) at: BucketKey,
    pub(super) key: [u8; 16],
    pub(super) length: u32,
    /// The CRC-32C of the bucket key and the value.
    pub(super) crc: u32,
    /// Whether its key has a newer record. Known only after a compaction was applied.
    pub(super) superseded: bool,
}

/// The checksums of records, in order of revision.
#[derive(Debug)]
pub(crate) struct Checksums {
    spool: Arc<Spool>,
    /// The snapshot that has exactly these records.
    pub(crate) snapshot: OnceLock<u64>,
}

/// Iterates over [`Checksums`].
pub(super) struct Reader {
    spool: Arc<Spool>,
    offset: u64,
    buffer: bytes::Bytes,
}

impl Checksum {
    pub(super) fn of(record: &format::Record<'_>) -> Result<Checksum, ScanError> {
        let at = BucketKey {
            revision: Revision::new(record.main, record.sub),
            tombstone: record.tombstone,
        };
        let (raw_key, mut key) = (at.encode(), [0; 16]);
        key.copy_from_slice(
            &sha256(Record { at, raw_key: &raw_key, raw_value: record.value }.user_key()?)[..16],
        );
        let crc = crc32c::crc32c_append(crc32c::crc32c(&raw_key), record.value);
        Ok(Checksum {
            at,
            key,
            length: u32::try_from(record.value.len()).unwrap_or(u32::MAX),
            crc,
            superseded: false,
        })
    }

    /// Continues a HashKV with this record.
    pub(super) fn append_to(&self, hash: u32) -> u32 {
        crc::combine(hash, self.crc, self.length + 17 + u32::from(self.at.tombstone))
    }

    /// Shows it as a record whose key is the digest, which is all that a compaction looks at.
    pub(super) fn as_record<T>(&self, with: impl FnOnce(&Record<'_>) -> T) -> T {
        let mut message = [0; 18];
        // Field 1, with 16 bytes.
        message[..2].copy_from_slice(&[0x0a, 16]);
        message[2..].copy_from_slice(&self.key);
        with(&Record { at: self.at, raw_key: &[], raw_value: &message })
    }

    pub(super) fn write(&self, to: &mut SpoolWriter) -> Result<(), SpoolError> {
        let mut entry = [0; ENTRY_BYTES];
        let mut out = &mut entry[..];
        out.put_i64(self.at.revision.main);
        out.put_i64(self.at.revision.sub);
        out.put_slice(&self.key);
        out.put_u32(self.length);
        out.put_u32(self.crc);
        out.put_u8(u8::from(self.at.tombstone) | u8::from(self.superseded) << 1);
        to.write(&entry)
    }
}

impl Checksums {
    pub(super) fn new(written: SpoolWriter) -> Result<Checksums, SpoolError> {
        Ok(Checksums { spool: Arc::new(written.finish()?), snapshot: OnceLock::new() })
    }

    /// Computes the checksums of a stored snapshot. Must run on a thread that may block.
    pub(crate) fn of_snapshot(
        mut stream: RecordStream,
        mut to: SpoolWriter,
    ) -> Result<Checksums, AuditError> {
        while let Some(record) = stream.next()? {
            Checksum::of(&record)?.write(&mut to)?;
        }
        Ok(Checksums { snapshot: stream.finish()?.entry.number.into(), ..Checksums::new(to)? })
    }

    pub(super) fn iter(&self) -> Reader {
        Reader { spool: self.spool.clone(), offset: 0, buffer: bytes::Bytes::new() }
    }
}

impl Iterator for Reader {
    type Item = io::Result<Checksum>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.buffer.is_empty() {
            let length = READ_BYTES.min(self.spool.size_bytes() - self.offset);
            match self
                .spool
                .read_at(self.offset, usize::try_from(length).ok().filter(|length| *length > 0)?)
            {
                Ok(read) => self.buffer = read.into_owned().into(),
                Err(error) => return Some(Err(error)),
            }
            self.offset += length;
        }
        let from = &mut self.buffer;
        let (revision, key) =
            (Revision::new(from.get_i64(), from.get_i64()), from.get_u128().to_be_bytes());
        let (length, crc, flags) = (from.get_u32(), from.get_u32(), from.get_u8());
        Some(Ok(Checksum {
            at: BucketKey { revision, tombstone: flags & 1 != 0 },
            key,
            length,
            crc,
            superseded: flags & 2 != 0,
        }))
    }
}
