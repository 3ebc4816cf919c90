//! The changes of one key, newest first.
//!
//! The history is read backwards, from one snapshot to the one before, so that a recent change is
//! found without reading the whole window. Where the log has nothing, the later snapshot gives the
//! changes that etcd had not compacted yet, without their times.

use std::collections::BTreeMap;

use holdfast_core::record::KeyValue;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::Record;
use holdfast_vault::log::{LogCursor, Run};
use holdfast_vault::proto::{CatalogueEntry, LogLease};
use holdfast_vault::snapshot::view::SnapshotView;

use super::list::START_BYTES;
use super::{BrowseError, KeyEntry};

/// One change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// The key after it, with the first bytes of the value.
    pub entry: KeyEntry,
    /// Whether it deleted the key.
    pub deleted: bool,
    /// When the agent received it; `None`: it is known from a snapshot.
    pub time_ms: Option<i64>,
    /// The key's lease, as the log knows it.
    pub lease: Option<LogLease>,
    /// The history that it belongs to.
    pub lineage: Vec<u8>,
}

/// Reads the changes of one key.
pub struct KeyHistory<'a> {
    chain: &'a Chain,
    key: &'a [u8],
    /// Pairs of neighbouring snapshots of a lineage that are still to be read, oldest first.
    intervals: Vec<[Option<&'a CatalogueEntry>; 2]>,
    runs: BTreeMap<&'a [u8], Vec<Run>>,
    /// The rest of the current interval, oldest first.
    changes: Vec<KeyChange>,
    unknown: Vec<(i64, i64)>,
}

impl<'a> KeyHistory<'a> {
    /// Begins at the end of the newest lineage.
    pub fn new(chain: &'a Chain, key: &'a [u8]) -> KeyHistory<'a> {
        let entries: Vec<&CatalogueEntry> = chain.catalogue().entries().collect();
        let mut intervals = Vec::new();
        for lineage in entries.chunk_by(|a, b| a.lineage_id == b.lineage_id) {
            let mut before = None;
            for entry in lineage {
                intervals.push([before.replace(*entry), Some(*entry)]);
            }
            intervals.push([before, None]);
        }
        KeyHistory {
            chain,
            key,
            intervals,
            runs: BTreeMap::new(),
            changes: Vec::new(),
            unknown: Vec::new(),
        }
    }

    /// The first and last revision of each range so far whose changes may be missing, newest first.
    pub fn unknown(&self) -> &[(i64, i64)] {
        &self.unknown
    }

    /// The change before the last one.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn next(&mut self) -> Result<Option<KeyChange>, BrowseError> {
        while self.changes.is_empty()
            && let Some([earlier, later]) = self.intervals.pop()
        {
            let through = later.map_or(i64::MAX, |entry| entry.revision);
            let reached = match earlier {
                Some(earlier) => self.read_log(earlier, through).await?,
                None => 1,
            };
            if let Some(later) = later.filter(|_| reached < through) {
                self.read_snapshot(later, reached).await?;
            }
        }
        Ok(self.changes.pop())
    }

    fn change(&self, record: &Record<'_>, lineage: &[u8]) -> Option<KeyChange> {
        let content =
            KeyValue::decode(record.value).ok().filter(|content| content.key == self.key)?;
        let value = content.value[..content.value.len().min(START_BYTES)].to_vec();
        let entry = KeyEntry { mod_revision: record.main, value, ..KeyEntry::of(&content) };
        Some(KeyChange {
            entry,
            deleted: record.tombstone,
            time_ms: None,
            lease: None,
            lineage: lineage.to_vec(),
        })
    }

    /// Gives the revision that the log reaches.
    async fn read_log(
        &mut self,
        base: &'a CatalogueEntry,
        through: i64,
    ) -> Result<i64, BrowseError> {
        let lineage = &base.lineage_id[..];
        if !self.runs.contains_key(lineage) {
            self.runs.insert(lineage, Run::of_lineage(self.chain, lineage).await?);
        }
        let mut cursor =
            LogCursor::new(self.chain.access().clone(), self.runs[lineage].clone(), base.revision);
        while let Some((log, records)) = cursor.next_records(through).await? {
            let mut times = log.times().peekable();
            for record in &records {
                let Some(change) = self.change(&record.as_record(), lineage) else { continue };
                while times.next_if(|(revision, _)| *revision < record.revision.0).is_some() {}
                let lease = log
                    .message
                    .used_leases
                    .iter()
                    .find(|lease| lease.id == change.entry.lease)
                    .copied();
                self.changes.push(KeyChange {
                    time_ms: times.peek().map(|(_, time_ms)| *time_ms),
                    lease,
                    ..change
                });
            }
        }
        if let Some(obstacle) = cursor.obstacle().filter(|_| through == i64::MAX) {
            tracing::warn!("the newest changes may be missing: {obstacle}");
        }
        Ok(cursor.reached())
    }

    async fn read_snapshot(
        &mut self,
        entry: &CatalogueEntry,
        after: i64,
    ) -> Result<(), BrowseError> {
        if after + 1 < entry.compact_revision {
            self.unknown.push((after + 1, entry.compact_revision - 1));
        }
        let (view, mut found) = (SnapshotView::open(self.chain, entry.number).await?, Vec::new());
        let is_known = |record: &Record<'_>| {
            found.extend(self.change(record, &entry.lineage_id).filter(|_| record.main > after));
            record.main <= after
        };
        view.newest(self.chain.access(), (self.key, i64::MAX), is_known).await?;
        self.changes.extend(found.into_iter().rev());
        Ok(())
    }
}
