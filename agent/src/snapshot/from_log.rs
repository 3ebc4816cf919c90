//! A backup of the agent that writes the revision log: audits the log, and makes the snapshot of
//! it.
//!
//! Nothing is committed from the log unless HashKV is equal. In every other case the same backup
//! reads the database.

mod buckets;

use super::facts::StreamFacts;
use super::take::{Content, MemberSnapshot, Target};
use super::{Backup, BackupError, BackupReport};
use crate::admission::{current_epoch, has_other_writer};
use crate::etcd::continuity::{Continuity, HistoryEnd};
use crate::etcd::hash;
use crate::log::{Incident, Role};
use crate::report::problems::{Alarm, Kind};
use crate::snapshot::audit::{AuditError, Checksums, Compacted, History, Logged, new_spool};
use crate::stop::Stop;
use buckets::OtherBuckets;
use holdfast_vault::blocking;
use holdfast_vault::format::ObjectId;
use holdfast_vault::log::Log;
use holdfast_vault::proto::{CatalogueEntry, Facts, HashKv};
use holdfast_vault::snapshot::{Differences, ReadOptions};
use holdfast_vault::{SnapshotReader, Vault};
use std::sync::Arc;

const NO_HASH: &str = "the member's HashKV cannot be compared";

/// The result of an audit.
pub(crate) enum Audit {
    /// No audit gave a snapshot: there was none, or the database is read although it passed.
    NoSnapshot,
    /// There is no result, for a reason that may pass.
    Postponed(String),
    Passed(Box<MemberSnapshot>),
    /// The stored log has lost objects.
    Incomplete(String),
    Failed(Box<Mismatch>),
}

/// A member's HashKV, for an audit that may come after etcd has compacted that revision.
pub(crate) struct Witness {
    target: Target,
    hash: HashKv,
    /// The vault's newest commit that was known before the member was asked.
    pub(crate) commit: u64,
}

/// A log that does not give a member's HashKV.
pub(crate) struct Mismatch {
    base: CatalogueEntry,
    history: Arc<History>,
    asked: HashKv,
    pub(crate) text: String,
}

/// How the answer of the member at `endpoint` contradicts `base` and the log after it.
fn difference(
    base: &CatalogueEntry,
    found: &Compacted,
    asked: HashKv,
    endpoint: &str,
) -> Result<Option<String>, AuditError> {
    // Raft replicates a compaction like any write, so only an old disk lacks one.
    if asked.compact_revision.max(0) < base.compact_revision {
        return Ok(Some(format!(
            "etcd was rolled back: snapshot {} is compacted at revision {}, but {endpoint} is not",
            base.number, base.compact_revision
        )));
    }
    if asked.compact_revision < base.compact_revision || found.liveness.alive_keys() == 0 {
        return Err(AuditError::Unfit(NO_HASH));
    }
    Ok((found.hash != asked.hash).then(|| {
        format!(
            "HashKV at revision {} is {:08x} by the revision log, but {endpoint} answers {:08x}",
            asked.revision, found.hash, asked.hash
        )
    }))
}

impl Backup<'_> {
    /// Why etcd does not continue the log after the newest snapshot. The active agent's watch finds
    /// that out itself and reports an incident, but etcd may have changed again since.
    pub(super) async fn left_log(
        &self,
        vault: &Vault,
        incident: Option<&Incident>,
    ) -> Option<String> {
        let latest = vault.chain().catalogue().latest()?;
        let reported =
            incident.filter(|open| open.left_timeline.as_ref() == Some(&latest.timeline_id));
        let is_settled = self.is_watch_sound().await || vault.head().log_epochs().is_empty();
        if is_settled && reported.is_none() {
            return None;
        }
        self.compare_with_log(vault, reported).await
    }

    /// Why etcd does not continue the stored log, by its own answer. `reported`: what the watch has
    /// found.
    pub(super) async fn compare_with_log(
        &self,
        vault: &Vault,
        reported: Option<&Incident>,
    ) -> Option<String> {
        let latest = vault.chain().catalogue().latest()?;
        let asking = async {
            // The log is read first, since it may be ahead of an earlier answer of etcd.
            let (end, _) = HistoryEnd::of(vault, &Log::list_ends(vault.chain()).await?).await?;
            if end.revision <= latest.revision && reported.is_none() {
                return Ok(None);
            }
            let client = self.connect().await?;
            Ok::<_, BackupError>(match end.ask(client.serving().await?.0).await? {
                Continuity::Continues { .. } => None,
                Continuity::Differs(reason) => {
                    Some(format!("etcd does not continue the revision log: {reason}"))
                }
            })
        };
        // A restore compares the snapshot with the log too, so the backup goes on.
        asking.await.unwrap_or_else(|error| {
            tracing::info!(%error, "Cannot compare etcd with the end of the revision log.");
            reported.map(|open| open.text.clone())
        })
    }

    /// Whether this agent writes the log, and has had the time to leave any member that differs.
    async fn is_watch_sound(&self) -> bool {
        let known = &self.state.failed_members;
        self.link.role() == Role::Active
            && self.agreement().await.is_ok_and(|members| !members.is_news(known))
    }

    /// Asks a member for its HashKV. `None`: it gives no usable one.
    pub(crate) async fn witness(&self) -> Result<Option<Witness>, BackupError> {
        let commit = *self.context.vault.commits().borrow();
        let target = self.choose().await?;
        let hash = hash::current(target.client.member(&target.choice.endpoint)?).await?;
        Ok(hash.map(|hash| Witness { target, hash, commit }))
    }

    /// Audits the log after the snapshot `base`. A failure is recorded in the vault at once, so
    /// that restores warn of it. With a `witness`, no snapshot is made.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn audit(
        &self,
        vault: &mut Vault,
        base: CatalogueEntry,
        witness: Option<&Witness>,
    ) -> Result<Audit, BackupError> {
        if !self.is_watch_sound().await {
            return Ok(Audit::Postponed("no sound member is being watched".to_owned()));
        }
        let (target, earlier) = match witness {
            Some(Witness { target, hash, .. }) => (target.clone(), Some(*hash)),
            None => (self.choose().await?, None),
        };
        let source = target.choice.clone();
        match self.timed("audit", self.try_audit(vault, target, base, earlier)).await {
            // Another cluster has taken the vault, and the recorder has not noticed that yet.
            Ok(Audit::Failed(_)) | Err(AuditError::Incomplete(_))
                if current_epoch(vault.head()).is_none()
                    || has_other_writer(vault.head(), &self.context.shared.lock().state) =>
            {
                Ok(Audit::Postponed("this agent's epoch has ended".to_owned()))
            }
            Ok(Audit::Failed(mismatch)) => {
                self.confirm(&source, Some(mismatch.asked)).await?;
                self.metrics.log.incidents.inc();
                // If the snapshot itself differs, so does every revision that continues it.
                let through = mismatch.history.revision.max(mismatch.base.revision + 1);
                vault.record_failed_audit(&mismatch.base, through).await?;
                Ok(Audit::Failed(mismatch))
            }
            Ok(audit) => Ok(audit),
            Err(error @ AuditError::Incomplete(_)) => Ok(Audit::Incomplete(error.to_string())),
            Err(reason) => {
                tracing::info!(%reason, "The revision log gives no snapshot.");
                Ok(match reason {
                    AuditError::Unfit(_) => Audit::NoSnapshot,
                    AuditError::Snapshot(error) if error.is_loss() => Audit::NoSnapshot,
                    _ => Audit::Postponed(reason.to_string()),
                })
            }
        }
    }

    async fn try_audit(
        &self,
        vault: &mut Vault,
        target: Target,
        base: CatalogueEntry,
        earlier: Option<HashKv>,
    ) -> Result<Audit, AuditError> {
        if base.contested {
            return Err(AuditError::Unfit("the snapshot differs from its source"));
        }
        if earlier.is_none() && target.survey.quorum_revision.is_none() {
            return Err(AuditError::Unfit("there is no quorum"));
        }

        let reader = vault.reader(base.number).await?;
        let checksums = self.checksums(&reader).await?;
        let member = target.client.member(&target.choice.endpoint)?;
        let (other, asked) = if let Some(hash) = earlier {
            (None, hash)
        } else {
            let other = OtherBuckets::ask(member, &target.choice.status, &reader).await?;
            (Some(other), hash::current(member).await?.ok_or(AuditError::Unfit(NO_HASH))?)
        };
        let taken_ms = self.context.env.clock.now_ms();
        if asked.revision < base.revision {
            return Err(AuditError::Unfit("the member is behind the newest snapshot"));
        }
        let flushed =
            tokio::time::timeout(self.config.etcd.stall_timeout, self.link.flush(asked.revision));
        let is_written =
            vault.head().timeline.as_ref().is_some_and(|it| it.timeline_id == base.timeline_id);
        if is_written && flushed.await != Ok(true) {
            return Err(AuditError::Behind);
        }
        vault.refresh().await?;
        let history = Arc::new(
            History::read(self.config, vault.chain(), (&base, checksums), asked.revision).await?,
        );
        let found =
            self.compact(&history, asked.compact_revision.max(base.compact_revision)).await?;
        if let Some(text) = difference(&base, &found, asked, member.endpoint())? {
            return Ok(Audit::Failed(Box::new(Mismatch { base, history, asked, text })));
        }
        tracing::info!(revision = asked.revision, "The revision log gives the member's HashKV.");
        let Some(other) = other else { return Ok(Audit::NoSnapshot) };
        let mut logged = self.logged(&target, &reader, other, history, (found, asked))?;
        logged.facts.taken_ms = taken_ms;
        let stream = StreamFacts { taken_ms, ..StreamFacts::default() };
        Ok(Audit::Passed(Box::new(MemberSnapshot::of(
            target,
            Content::Log(Arc::new(logged)),
            &stream,
            Stop::default(),
        ))))
    }

    async fn compact(
        &self,
        history: &Arc<History>,
        revision: i64,
    ) -> Result<Compacted, AuditError> {
        let (history, spool) = (history.clone(), new_spool(self.config)?);
        blocking::run(move || history.compact(revision, spool)).await?
    }

    /// The checksums of a snapshot: those of the last backup, or computed from the store.
    async fn checksums(&self, reader: &SnapshotReader) -> Result<Arc<Checksums>, AuditError> {
        let known = self.checksums.borrow().clone();
        if let Some(known) =
            known.filter(|known| known.snapshot.get() == Some(&reader.entry().number))
        {
            return Ok(known);
        }
        let options = ReadOptions { threads: 1, window_bytes: 8 << 20, verify_digest: false };
        let (stream, spool) = (reader.records(options), new_spool(self.config)?);
        let computed =
            Arc::new(blocking::run(move || Checksums::of_snapshot(stream, spool)).await??);
        self.checksums.replace(Some(computed.clone()));
        Ok(computed)
    }

    fn logged(
        &self,
        target: &Target,
        base: &SnapshotReader,
        other: OtherBuckets,
        history: Arc<History>,
        (found, hash): (Compacted, HashKv),
    ) -> Result<Logged, AuditError> {
        let ids =
            base.body().segments.iter().filter_map(|segment| {
                ObjectId::from_bytes(&segment.object.as_ref()?.object_id).ok()
            });
        let differences = Differences {
            number: base.entry().number,
            named: Arc::new(ids.collect()),
            totals: found.totals,
        };
        let before = base.facts();
        let mut facts = Facts {
            etcd_member_id: target.choice.status.member_id,
            endpoint: target.choice.endpoint.clone(),
            revision: hash.revision,
            last_record_revision: found.last_revision,
            scheduled_compact_revision: hash.compact_revision,
            finished_compact_revision: hash.compact_revision,
            compact_revision: hash.compact_revision,
            // Each revision took at least one raft entry. The member's applied index may be higher
            // than the one in its file, and would make the next whole reading look older.
            raft_index: before.raft_index + hash.revision.abs_diff(before.revision),
            key_count: found.liveness.alive_keys(),
            source_bytes: 0,
            quota_bytes: target.choice.status.quota_bytes,
            hash_kv: Some(hash),
            restored_hash_kv: None,
            stream_ms: 0,
            stream_sha256: bytes::Bytes::new(),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..before
        };
        let small = other.finish(&history.leases, &mut facts)?;
        let sequences =
            base.buckets().iter().map(|bucket| (bucket.name.to_vec(), bucket.sequence)).collect();
        Ok(Logged {
            history,
            live: found.checksums,
            differences,
            facts,
            small,
            sequences,
            sensitive_prefixes: self.config.vault.sensitive_prefixes(),
        })
    }

    /// After the commit: prepares the next audit, and adds the alarm of this one.
    pub(super) async fn finish_audit(
        &self,
        vault: &mut Vault,
        audit: Audit,
        report: &mut BackupReport,
    ) {
        let mut checksums = None;
        if report.whole
            && self.link.role() == Role::Active
            && let Ok(reader) = vault.reader(report.entry.number).await
        {
            // If this fails, the next audit tries again and gives the reason.
            checksums = self.timed("checksums", self.checksums(&reader)).await.ok();
        }
        let text = match audit {
            Audit::NoSnapshot | Audit::Postponed(_) | Audit::Passed(_) => return,
            Audit::Incomplete(text) => text,
            Audit::Failed(mismatch) => {
                let differing = checksums.and_then(|whole| {
                    mismatch.history.differences(&whole, report.entry.compact_revision).ok()
                });
                let named: Vec<String> = differing.iter().flatten().map(i64::to_string).collect();
                let named = if named.is_empty() {
                    "none that etcd still has".to_owned()
                } else {
                    named.join(", ")
                };
                format!(
                    "{}; the whole database was read. Revisions that differ: {named}",
                    mismatch.text
                )
            }
        };

        report.alarms.push(Alarm::new(Kind::LogIncident, text));
    }
}
