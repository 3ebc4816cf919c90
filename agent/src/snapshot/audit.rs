//! Proves the revision log by HashKV, and makes a snapshot of it.
//!
//! HashKV is a CRC over the records, so it can be combined from one CRC per record. The CRCs of the
//! newest snapshot are kept in an encrypted file, and the log adds the others. Both are computed
//! from bytes that were read back from the store, so an equal hash proves what a restore would get.
//! That includes the bundles, which drills leave out, and from which the next pack is made.

mod checksums;
mod crc;
mod source;

pub(crate) use checksums::Checksums;
pub(crate) use source::{LogSource, Logged};

use crate::config::Config;
use crate::etcd::leases::KnownLeases;
use checksums::Checksum;
use holdfast_api::client::ClientError;
use holdfast_core::compaction::{Liveness, LivenessBuilder, RecordState, ScanError, TombstoneRule};
use holdfast_restore::spool::{Spool, SpoolError, SpoolWriter};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::log::{Log, LogCursor};
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::{LiveTotals, SnapshotError};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// How many differing revisions are named.
const NAMED: usize = 10;

/// Why the log gives no snapshot. The backup then reads the database.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuditError {
    #[error("{0}")]
    Unfit(&'static str),
    #[error("the log has not reached the member's revision")]
    Behind,
    #[error("the stored revision log is incomplete: {0}")]
    Incomplete(String),
    #[error(transparent)]
    Etcd(#[from] ClientError),
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Fetch(#[from] holdfast_restore::fetch::FetchError),
    #[error(transparent)]
    Spool(#[from] SpoolError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error(transparent)]
    Thread(#[from] tokio::task::JoinError),
}

/// A snapshot and the log after it.
#[derive(Debug)]
pub(crate) struct History {
    base: Arc<Checksums>,
    logged: Checksums,
    /// The values of the log's records, one after the other.
    values: Spool,
    pub(crate) revision: i64,
    /// The leases that the log's records name, each with a revision of its last object.
    pub(crate) leases: KnownLeases,
}

/// What a compaction leaves of a history.
#[derive(Debug)]
pub(crate) struct Compacted {
    pub(crate) liveness: Liveness,
    /// HashKV, provided that any key exists.
    pub(crate) hash: u32,
    pub(crate) totals: LiveTotals,
    pub(crate) last_revision: i64,
    pub(crate) checksums: Arc<Checksums>,
}

pub(crate) fn new_spool(config: &Config) -> Result<SpoolWriter, SpoolError> {
    SpoolWriter::create(config.spool_directory(), config.spool.size_limit.bytes())
}

impl History {
    /// Reads the log from the snapshot `entry`, whose checksums are `base`, up to `revision`.
    pub(crate) async fn read(
        config: &Config,
        chain: &Chain,
        (entry, base): (&CatalogueEntry, Arc<Checksums>),
        revision: i64,
    ) -> Result<History, AuditError> {
        let log = Log::list_ends(chain).await?.with_bundles();
        let mut cursor = LogCursor::new(&log, &log.route(chain, entry).await?);
        let (mut logged, mut values, mut leases) =
            (new_spool(config)?, new_spool(config)?, KnownLeases::new());
        while let Some((log, records)) = cursor.next_records(revision).await? {
            for record in &records {
                Checksum::of(&record.as_record())?.write(&mut logged)?;
                values.write(&record.value)?;
            }
            let used = log.message.used_leases.iter().filter(|lease| lease.revision <= revision);
            leases.extend(used.map(|lease| (lease.id, *lease)));
        }
        if cursor.reached() < revision {
            return Err(AuditError::Incomplete(cursor.obstacle().map_or_else(
                || format!("it ends at revision {}", cursor.reached()),
                ToString::to_string,
            )));
        }
        Ok(History {
            base,
            logged: Checksums::new(logged)?,
            values: values.finish()?,
            revision,
            leases,
        })
    }

    fn records(&self) -> impl Iterator<Item = io::Result<Checksum>> {
        self.base.iter().chain(self.logged.iter())
    }

    /// Applies a compaction at `compact_revision`, and writes the checksums that remain to `kept`.
    pub(crate) fn compact(
        &self,
        compact_revision: i64,
        mut kept: SpoolWriter,
    ) -> Result<Compacted, AuditError> {
        let mut builder = LivenessBuilder::new(compact_revision, TombstoneRule::KeepAtCompaction);
        for record in self.records() {
            record?.as_record(|record| builder.observe(record))?;
        }
        let liveness = builder.finish();
        let (mut rescan, mut hash, mut last_revision) =
            (liveness.rescan(), crc32c::crc32c(b"key"), 0);
        let mut totals =
            LiveTotals { record_count: 0, tombstone_count: 0, live_bytes: 0, live_sha256: None };
        for record in self.records() {
            let record = record?;
            let RecordState::Live { superseded } =
                record.as_record(|record| rescan.next(record))?
            else {
                continue;
            };
            last_revision = record.at.revision.main;
            // The rule of `holdfast_core::hashkv`.
            if last_revision > compact_revision || !(superseded || record.at.tombstone) {
                hash = record.append_to(hash);
            }
            totals.record_count += 1;
            totals.tombstone_count += u64::from(record.at.tombstone);
            totals.live_bytes += u64::from(record.length);
            Checksum { superseded, ..record }.write(&mut kept)?;
        }
        rescan.finish()?;
        Ok(Compacted {
            liveness,
            hash,
            totals,
            last_revision,
            checksums: Arc::new(Checksums::new(kept)?),
        })
    }

    /// The first revisions in which this history differs from `whole`, a later reading of the
    /// database that is compacted at `compact_revision`.
    pub(crate) fn differences(
        &self,
        whole: &Checksums,
        compact_revision: i64,
    ) -> io::Result<BTreeSet<i64>> {
        let (mut ours, mut theirs, mut found) = (self.records(), whole.iter(), BTreeSet::new());
        let (mut logged, mut read) = (ours.next().transpose()?, theirs.next().transpose()?);
        while found.len() < NAMED {
            let lowest = logged.iter().chain(&read).map(|record| record.at.revision).min();
            let Some(at) = lowest.filter(|at| at.main <= self.revision) else { break };
            let [in_log, in_etcd] = [logged, read].map(|side| {
                side.filter(|one| one.at.revision == at).map(|one| (one.crc, one.length))
            });
            if in_log != in_etcd && (in_etcd.is_some() || at.main > compact_revision) {
                found.insert(at.main);
            }
            if in_log.is_some() {
                logged = ours.next().transpose()?;
            }
            if in_etcd.is_some() {
                read = theirs.next().transpose()?;
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests;
