//! Compares live records with listed records, both in revision order.

use super::wire::{Item, KnownRecord};
use crate::record::Record;
use crate::revision::Revision;
use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::hmac;

/// The length of a digest key in bytes.
pub const DIGEST_KEY_BYTES: usize = 32;

/// A key for record digests, sent by the caller.
#[derive(Clone)]
pub struct DigestKey(hmac::Key);

/// The records that the caller listed, in order.
pub trait KnownRecordSource {
    /// The error type.
    type Error;

    /// The next listed record; `None` after the last one.
    ///
    /// # Errors
    /// The list cannot be read.
    fn next(&mut self) -> Result<Option<KnownRecord>, Self::Error>;

    /// Whether a record is equal to the listed one.
    ///
    /// # Errors
    /// The listed record refers to a digest key that was not sent.
    fn is_same(&self, known: &KnownRecord, record: &Record<'_>) -> Result<bool, Self::Error>;
}

/// Counts of the live records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// Live records.
    pub records: u64,
    /// Tombstones among them.
    pub tombstones: u64,
    /// The size of their values in bytes.
    pub live_bytes: u64,
    /// Listed records that are equal.
    pub equal: u64,
}

/// A comparison in progress.
#[expect(missing_debug_implementations, reason = "the digest's context has none")]
pub struct Comparison<N> {
    names: N,
    next: Option<KnownRecord>,
    totals: Totals,
    sha256: Context,
}

impl DigestKey {
    /// Creates a key from its bytes.
    pub fn new(bytes: &[u8; DIGEST_KEY_BYTES]) -> DigestKey {
        DigestKey(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// The digest of a record, as in a vault's index (docs/internals/format.md, "segment index").
    pub fn digest(&self, record: &Record<'_>) -> u32 {
        let mut mac = hmac::Context::with_key(&self.0);
        let head = head(record);
        mac.update(&head[..17]);
        mac.update(record.raw_value);
        let tag = mac.sign();
        let mut first = [0; 4];
        first.copy_from_slice(&tag.as_ref()[..4]);
        u32::from_le_bytes(first)
    }
}

impl std::fmt::Debug for DigestKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DigestKey(..)")
    }
}

/// main u64 | sub u64 | flags u8 | value length u64, little-endian.
fn head(record: &Record<'_>) -> [u8; 25] {
    let mut head = [0; 25];
    head[..8].copy_from_slice(&record.at.revision.main.to_le_bytes());
    head[8..16].copy_from_slice(&record.at.revision.sub.to_le_bytes());
    head[16] = u8::from(record.at.tombstone);
    head[17..].copy_from_slice(&(record.raw_value.len() as u64).to_le_bytes());
    head
}

impl<N: KnownRecordSource> Comparison<N> {
    /// Starts a comparison.
    ///
    /// # Errors
    /// The list cannot be read.
    pub fn new(mut names: N) -> Result<Comparison<N>, N::Error> {
        let next = names.next()?;
        Ok(Comparison { names, next, totals: Totals::default(), sha256: Context::new(&SHA256) })
    }

    /// Compares the next live record. Records have to come in revision order. `emit` gets what has
    /// to be sent.
    ///
    /// # Errors
    /// The list cannot be read, or `emit` failed.
    pub fn take(
        &mut self,
        record: &Record<'_>,
        superseded: bool,
        emit: &mut impl FnMut(&Item<'_>) -> Result<(), N::Error>,
    ) -> Result<(), N::Error> {
        self.totals.records += 1;
        self.totals.tombstones += u64::from(record.at.tombstone);
        self.totals.live_bytes += record.raw_value.len() as u64;
        self.sha256.update(&head(record));
        self.sha256.update(record.raw_value);
        self.emit_missing_until(Some(record.at.revision), emit)?;
        if let Some(known) = self.next.filter(|known| known.at == record.at.revision) {
            self.next = self.names.next()?;
            if self.names.is_same(&known, record)? {
                self.totals.equal += 1;
                return Ok(());
            }
        }
        emit(&Item::Record { at: record.at, superseded, value: record.raw_value })
    }

    /// Ends the comparison after the last record. Returns the counts and the SHA-256 over all live
    /// records.
    ///
    /// # Errors
    /// As [`Comparison::take`].
    pub fn finish(
        mut self,
        emit: &mut impl FnMut(&Item<'_>) -> Result<(), N::Error>,
    ) -> Result<(Totals, [u8; 32]), N::Error> {
        self.emit_missing_until(None, emit)?;
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(self.sha256.finish().as_ref());
        Ok((self.totals, sha256))
    }

    fn emit_missing_until(
        &mut self,
        end: Option<Revision>,
        emit: &mut impl FnMut(&Item<'_>) -> Result<(), N::Error>,
    ) -> Result<(), N::Error> {
        while let Some(known) = self.next.filter(|known| end.is_none_or(|end| known.at < end)) {
            emit(&Item::Gone(known.at))?;
            self.next = self.names.next()?;
        }
        Ok(())
    }
}
