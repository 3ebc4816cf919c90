//! Whether etcd has the history that the vault ends with, and how far it has compacted it.
//!
//! Revision numbers prove nothing: after a rollback or `--force-new-cluster`, etcd gives the same
//! numbers to other writes. So the vault's last records are looked up in etcd.

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::{RangeRequest, ResponseHeader};
use holdfast_core::record::KeyValue;
use holdfast_vault::Vault;
use holdfast_vault::format::Record;
use holdfast_vault::log::{Log, LogSummary, record_digest};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::snapshot::view::SnapshotView;
use prost::Message;
use std::collections::VecDeque;
use std::sync::Arc;

/// How many records are compared.
pub(crate) const RECORDS: u16 = 16;

/// The end of a history.
#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryEnd {
    pub(crate) revision: i64,
    /// 0: unknown.
    pub(crate) cluster_id: u64,
    /// The last records, oldest first, one for each key.
    records: VecDeque<KnownRecord>,
}

#[derive(Debug, Clone)]
struct KnownRecord {
    key: Vec<u8>,
    revision: i64,
    is_deletion: bool,
    /// It deletes a key that an earlier revision had.
    ends_older_key: bool,
    digest: Bytes,
}

/// What a member says about a history.
pub(crate) enum Continuity {
    /// Nothing contradicts it.
    Continues { header: ResponseHeader, compact_revision: i64 },
    /// It has another one, for this reason.
    Differs(String),
}

impl HistoryEnd {
    /// The end of the newest lineage's log with its last object, or else that of the newest
    /// snapshot.
    pub(crate) async fn of(
        vault: &Vault,
        log: &Log,
    ) -> Result<(HistoryEnd, Option<Arc<LogSummary>>), SnapshotError> {
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let (mut end, records, last) = match log.end(&latest.lineage_id, RECORDS.into()).await? {
            Some(end) => {
                let (revision, cluster_id) = (end.last.through(), end.last.message.etcd_cluster_id);
                (
                    HistoryEnd { revision, cluster_id, ..HistoryEnd::default() },
                    end.records,
                    Some(end.last),
                )
            }
            None => {
                let cluster_id = vault.newest_facts().await?.etcd_cluster_id;
                (
                    HistoryEnd { revision: latest.revision, cluster_id, ..HistoryEnd::default() },
                    Vec::new(),
                    None,
                )
            }
        };
        // A contested snapshot has records that etcd is known not to have.
        let records =
            match records.is_empty() && end.revision == latest.revision && !latest.contested {
                true => last_records(vault, latest.number).await?,
                false => records,
            };
        records.iter().for_each(|record| end.add(&record.as_record()));
        Ok((end, last))
    }

    /// Adds the next record.
    pub(crate) fn add(&mut self, record: &Record<'_>) {
        self.revision = self.revision.max(record.main);
        // The record that raises a restored cluster's revision has no key.
        let Some(content) = KeyValue::decode(record.value).ok().filter(|one| !one.key.is_empty())
        else {
            return;
        };
        let is_of_same_revision = self
            .records
            .iter()
            .any(|known| known.key == content.key && known.revision == record.main);
        self.records.retain(|known| known.key != content.key);
        if self.records.len() == usize::from(RECORDS) {
            self.records.pop_front();
        }
        self.records.push_back(KnownRecord {
            key: content.key.to_vec(),
            revision: record.main,
            is_deletion: record.tombstone,
            ends_older_key: record.tombstone && !is_of_same_revision,
            digest: record_digest(record.value),
        });
    }

    /// Goes on at `revision`, after records that are not known.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        self.revision = revision;
        self.records.clear();
    }

    /// The digest of the last record of its revision; empty: unknown.
    pub(crate) fn digest(&self) -> Bytes {
        let last = self.records.back().filter(|last| last.revision == self.revision);
        last.map(|last| last.digest.clone()).unwrap_or_default()
    }

    /// Asks a member, which needs a quorum for that.
    pub(crate) async fn ask(&self, member: &Member) -> Result<Continuity, ClientError> {
        let (header, ours) = (member.linearizable_header().await?, self.cluster_id);
        if ours != 0 && ours != header.cluster_id {
            let found = header.cluster_id;
            return Ok(Continuity::Differs(format!(
                "its cluster id is {found:x} and was {ours:x}"
            )));
        }
        if header.revision < self.revision {
            let reason =
                format!("it is at revision {} and was at {}", header.revision, self.revision);
            return Ok(Continuity::Differs(reason));
        }
        let compact_revision = compact_revision(member, -1, header.revision).await?;
        let asked =
            self.records.iter().map(|known| self.contradiction(member, known, compact_revision));
        Ok(match try_join_all(asked).await?.into_iter().flatten().min() {
            Some(revision) => {
                Continuity::Differs(format!("its revision {revision} has other records"))
            }
            None => Continuity::Continues { header, compact_revision },
        })
    }

    /// The record's revision, if the member's versions of its key rule it out.
    async fn contradiction(
        &self,
        member: &Member,
        known: &KnownRecord,
        compact_revision: i64,
    ) -> Result<Option<i64>, ClientError> {
        let version_at = async |revision| {
            let key = known.key.clone();
            let request =
                RangeRequest { key, revision, serializable: true, ..RangeRequest::default() };
            Ok::<_, ClientError>(member.check("Range", member.kv().range(request).await)?.kvs.pop())
        };
        let at = self.revision.max(compact_revision);
        let fits = match version_at(at).await? {
            Some(found) if found.mod_revision > self.revision => true,
            Some(found) => record_digest(&found.encode_to_vec()) == known.digest,
            // Another history lacks the key too, if it never had it.
            None if known.ends_older_key && known.revision > compact_revision.max(1) => {
                version_at(known.revision - 1).await?.is_some()
            }
            None => known.is_deletion || at > self.revision,
        };
        Ok((!fits).then_some(known.revision))
    }
}

/// None if the snapshot is damaged: the log must go on without it.
async fn last_records(
    vault: &Vault,
    number: u64,
) -> Result<Vec<holdfast_vault::format::OwnedRecord>, SnapshotError> {
    let read = async {
        SnapshotView::open(vault.chain(), number).await?.last_records(vault.access(), RECORDS).await
    };
    read.await.or_else(|error| if error.is_loss() { Ok(Vec::new()) } else { Err(error) })
}

/// The member's compaction revision; -1: none. It is at least `known`, and the member has reached
/// `revision`. No call gives it, but a read below it is refused, so it takes one cheap read if
/// nothing has changed, and a binary search otherwise.
pub(crate) async fn compact_revision(
    member: &Member,
    known: i64,
    revision: i64,
) -> Result<i64, ClientError> {
    let is_compacted = async |revision| {
        let request =
            RangeRequest { key: vec![0], revision, serializable: true, ..RangeRequest::default() };
        match member.kv().range(request).await {
            Err(status) if status.message().ends_with("has been compacted") => Ok(true),
            answer => member.check("Range", answer).map(|_| false),
        }
    };
    let (mut low, mut high) = (known.min(revision).max(1), revision);
    if !is_compacted(low).await? {
        return Ok(known);
    }
    while low + 1 < high {
        let middle = low.midpoint(high);
        *(if is_compacted(middle).await? { &mut low } else { &mut high }) = middle;
    }
    Ok(high)
}
