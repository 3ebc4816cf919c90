//! Whether etcd has the history that the vault ends with, and how far it has compacted it.
//!
//! Revision numbers prove nothing: after a rollback or `--force-new-cluster`, etcd gives the same
//! numbers to other writes. So the vault's last records are looked up in etcd.

use bytes::Bytes;
use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::{RangeRequest, ResponseHeader};
use holdfast_core::record::KeyValue;
use holdfast_policies::history::{self, MARKS, Relation, Sample};
use holdfast_restore::recover::{contents::version, versions};
use holdfast_vault::Vault;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::ChainError;
use holdfast_vault::format::Record;
use holdfast_vault::log::{Log, LogEnd, LogSummary, record_digest};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::snapshot::view::SnapshotView;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The end of a history.
#[derive(Clone, Default)]
pub struct HistoryEnd {
    pub(crate) revision: i64,
    /// etcd's cluster id; 0: unknown.
    pub(crate) cluster_id: u64,
    /// The last record of `revision`; empty: unknown.
    last_record: Zeroizing<Vec<u8>>,
    last_records: Sample,
    /// The keys written in `revision` so far.
    written: Vec<Vec<u8>>,
    /// The last keys that were deleted, each with a revision at which it existed.
    deleted: Vec<(Vec<u8>, i64)>,
    /// The newest snapshot, while it is later than this end of the log.
    pub(super) snapshot: Option<Box<HistoryEnd>>,
}

/// What a member says about a history.
pub enum Continuity {
    /// Nothing contradicts it.
    Continues {
        /// The header of the member's answer.
        header: ResponseHeader,
        /// The member's compaction revision; -1: none.
        compact_revision: i64,
    },
    /// The member has another history, for this reason.
    Differs(String),
}

impl std::fmt::Debug for HistoryEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "HistoryEnd({})", self.revision)
    }
}

impl HistoryEnd {
    /// The end of the newest timeline's log and the log's last object, or else the end of the
    /// newest snapshot. If that snapshot is later than the log, a member must continue both.
    pub async fn of(
        vault: &Vault,
        log: &Log,
    ) -> Result<(HistoryEnd, Option<Arc<LogSummary>>), SnapshotError> {
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let logged = match log.end(&latest.timeline_id, MARKS.into()).await {
            // The key may be lost, or be the recovery key. Waiting for it would stop the log for
            // good, although the snapshot has all that this end has.
            Err(ChainError::Keys(error @ AccessError::Locked { .. }))
                if !error.is_kms()
                    && log
                        .newest()
                        .await?
                        .is_some_and(|last| last.through() <= latest.revision) =>
            {
                None
            }
            logged => logged?,
        };
        let (mut end, last) = HistoryEnd::after(vault, logged).await?;
        if end.revision < latest.revision {
            end.snapshot = Some(Box::new(HistoryEnd::after(vault, None).await?.0));
        }
        Ok((end, last))
    }

    async fn after(
        vault: &Vault,
        logged: Option<LogEnd>,
    ) -> Result<(HistoryEnd, Option<Arc<LogSummary>>), SnapshotError> {
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let (last, mut records) =
            logged.map(|end| (Some(end.last), end.records)).unwrap_or_default();
        let (revision, cluster_id) = match &last {
            Some(last) => (last.through(), last.message.etcd_cluster_id),
            None => (latest.revision, vault.newest_facts().await?.etcd_cluster_id),
        };
        // A contested snapshot has records that etcd is known not to have.
        if records.is_empty() && revision == latest.revision && !latest.contested {
            let view = SnapshotView::open(vault.chain(), latest.number).await;
            match async { view?.last_records(vault.access(), MARKS).await }.await {
                // The log must go on without a damaged snapshot.
                Err(error) if error.is_lost_or_unavailable() => {}
                read => records = read?,
            }
        }
        let mut end = HistoryEnd { cluster_id, ..HistoryEnd::default() };
        records.iter().for_each(|record| end.add(&record.as_record()));
        end.advance(revision);
        Ok((end, last))
    }

    fn advance(&mut self, revision: i64) {
        if revision > self.revision {
            self.revision = revision;
            self.last_record.clear();
            self.written.clear();
            self.snapshot.take_if(|snapshot| snapshot.revision <= revision);
        }
    }

    /// The digest of the last record of its revision; empty: unknown.
    pub(crate) fn digest(&self) -> Bytes {
        if self.last_record.is_empty() { Bytes::new() } else { record_digest(&self.last_record) }
    }

    /// Adds the next record; of one revision at most the last [`MARKS`].
    pub(crate) fn add(&mut self, record: &Record<'_>) {
        self.advance(record.main);
        let content = KeyValue::decode(record.value).unwrap_or_default();
        // The record that raises a restored cluster's revision has no key.
        if content.key.is_empty() {
            return;
        }
        if record.tombstone && self.written.iter().all(|key| key != content.key) {
            self.deleted.insert(0, (content.key.to_vec(), record.main - 1));
        }
        self.deleted.truncate(MARKS.into());
        self.written.push(content.key.to_vec());
        self.last_records.add_newest(content.key, version(record.main, &content));
        record.value.clone_into(&mut self.last_record);
    }

    /// Goes on at `revision`, after records that are not known.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        let snapshot = self.snapshot.take().filter(|snapshot| snapshot.revision >= revision);
        *self = HistoryEnd { revision, cluster_id: self.cluster_id, snapshot, ..Self::default() };
    }

    /// Asks a member whether it continues this history, which needs a quorum. If nothing can be
    /// compared, it counts as continuing, so that the log goes on.
    pub async fn ask(&self, member: &Member) -> Result<Continuity, ClientError> {
        let header = member.linearizable_header().await?;
        let compact_revision = compact_revision(member, -1, header.revision).await?;
        for end in [Some(self), self.snapshot.as_deref()].into_iter().flatten() {
            if let Some(reason) = end.difference(member, &header, compact_revision).await? {
                return Ok(Continuity::Differs(reason));
            }
        }
        Ok(Continuity::Continues { header, compact_revision })
    }

    async fn difference(
        &self,
        member: &Member,
        header: &ResponseHeader,
        compact_revision: i64,
    ) -> Result<Option<String>, ClientError> {
        let at = self.revision.min(header.revision).max(compact_revision);
        let found = versions(member, &self.last_records, at).await?;
        let (mut evidence, _) = self.last_records.evidence(self.revision, at, &found);
        (evidence.base.cluster_id, evidence.source.cluster_id) =
            (self.cluster_id, header.cluster_id);
        evidence.source.linearizable = true;
        // A key that is absent at the end proves nothing, so it must exist before its deletion.
        let readable = compact_revision.max(1)..=at;
        for (key, revision) in self.deleted.iter().filter(|(_, then)| readable.contains(then)) {
            if member.check("Range", member.kv().range(read(key, *revision)).await)?.count == 0 {
                evidence.difference =
                    Some(format!("its revision {} has other records", revision + 1));
            }
        }
        Ok(match history::compare(&evidence) {
            (Relation::Same | Relation::Unknown, _) => None,
            (_, reason) => Some(reason),
        })
    }
}

fn read(key: &[u8], revision: i64) -> RangeRequest {
    RangeRequest { key: key.to_vec(), revision, serializable: true, ..RangeRequest::default() }
}

/// The member's compaction revision; -1: none. It is at least `known`, and the member has reached
/// `revision`. No call gives it, but a read below it is refused, so it takes one cheap read if
/// nothing has changed, and a binary search otherwise.
pub(crate) async fn compact_revision(
    member: &Member,
    known: i64,
    revision: i64,
) -> Result<i64, ClientError> {
    let is_compacted = async |revision| match member.kv().range(read(&[0], revision)).await {
        Err(status) if status.message().ends_with("has been compacted") => Ok(true),
        answer => member.check("Range", answer).map(|_| false),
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
