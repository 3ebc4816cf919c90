//! The vault's source for a proven log: the snapshot's records that a compaction has removed, and
//! the log's records that it has left.

use super::checksums::{Checksum, Reader};
use super::{Checksums, History};
use crate::snapshot::whole::SmallBucketWalk;
use holdfast_bolt::PageSource;
use holdfast_core::buckets::SmallBuckets;
use holdfast_core::record::KeyValue;
use holdfast_kube::key_ids::{EncryptionKeys, is_sensitive};
use holdfast_vault::log::FROM_LOG;
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::{
    Differences, Entry, Source, SourceBucket, SourceError, SourceItem, SourceRecord, WalkResult,
};
use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::sync::Arc;

/// Everything that a snapshot from the log consists of.
pub(crate) struct Logged {
    pub(crate) history: Arc<History>,
    /// The records that the compaction has left.
    pub(crate) live: Arc<Checksums>,
    pub(crate) differences: Differences,
    pub(crate) facts: Facts,
    pub(crate) small: SmallBuckets,
    pub(crate) sequences: BTreeMap<Vec<u8>, u64>,
    pub(crate) sensitive_prefixes: Vec<Vec<u8>>,
}

/// Passes a [`Logged`] to the vault, record by record.
pub(crate) struct LogSource {
    logged: Arc<Logged>,
    old: Reader,
    new: Reader,
    live: Peekable<Reader>,
    offset: u64,
    value: Vec<u8>,
    keys: EncryptionKeys,
    small: SmallBucketWalk,
}

impl LogSource {
    pub(crate) fn new(logged: Arc<Logged>) -> LogSource {
        LogSource {
            old: logged.history.base.iter(),
            new: logged.history.logged.iter(),
            live: logged.live.iter().peekable(),
            offset: 0,
            value: Vec::new(),
            keys: EncryptionKeys::default(),
            small: SmallBucketWalk::default(),
            logged,
        }
    }

    fn if_live(&mut self, record: &Checksum) -> io::Result<Option<Checksum>> {
        self.live
            .next_if(|next| next.as_ref().map_or(true, |next| next.at == record.at))
            .transpose()
    }

    fn item(&mut self) -> io::Result<Option<SourceItem<'_>>> {
        while let Some(record) = self.old.next().transpose()? {
            if self.if_live(&record)?.is_none() {
                return Ok(Some(SourceItem::Gone((
                    record.at.revision.main,
                    record.at.revision.sub,
                ))));
            }
        }
        while let Some(record) = self.new.next().transpose()? {
            let offset = self.offset;
            self.offset += u64::from(record.length);
            let Some(Checksum { at, superseded, length, .. }) = self.if_live(&record)? else {
                continue;
            };
            self.value = self.logged.history.values.read_at(offset, length as usize)?.into_owned();
            let KeyValue { key, value, .. } =
                KeyValue::decode(&self.value).map_err(io::Error::other)?;
            self.keys.observe(value);
            let sensitive = is_sensitive(key, value, &self.logged.sensitive_prefixes);
            return Ok(Some(SourceItem::Record(SourceRecord {
                main: at.revision.main,
                sub: at.revision.sub,
                tombstone: at.tombstone,
                key,
                value: &self.value,
                superseded,
                sensitive,
            })));
        }
        Ok(None)
    }
}

impl Source for LogSource {
    fn rewind(&mut self) -> Result<(), SourceError> {
        *self = LogSource::new(self.logged.clone());
        Ok(())
    }

    fn facts(&self) -> Facts {
        self.logged.facts.clone()
    }

    fn differences(&self) -> Option<Differences> {
        Some(self.logged.differences.clone())
    }

    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError> {
        Err(SourceError("the log holds differences only".to_owned()))
    }

    fn next_item(&mut self) -> Result<Option<SourceItem<'_>>, SourceError> {
        self.item().map_err(|error| SourceError(error.to_string()))
    }

    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError> {
        Ok(self.small.next_bucket(&self.logged.small, &self.logged.sequences))
    }

    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, SourceError> {
        Ok(self.small.next_entry(&self.logged.small))
    }

    fn finish(&mut self, _: &WalkResult, facts: &mut Facts) -> Result<(), SourceError> {
        facts.encryption_key_ids = self.keys.ids_since(&facts.encryption_key_ids);
        facts.kubernetes |= self.keys.kubernetes();
        FROM_LOG.clone_into(&mut facts.disappearance_rule);
        Ok(())
    }
}
