//! Finds a rollback that a compaction hides.
//!
//! Once etcd has compacted the vault's last revision, a key that it lacks may have been deleted.
//! But each key that it has names the revision that created it. If that revision is in the vault,
//! the vault must have the key too. If etcd only lacks the vault's newest keys, and a member has
//! restarted, a person must decide.
//!
//! The loss of a key with a lease, or of a value that was overwritten since, may not show at all.

mod comparison;

use super::take::{Content, blocking};
use super::{Backup, BackupError, MemberSnapshot};
use crate::admission::{OldKeys, Processes};
use crate::etcd::member::Choice;
use crate::etcd::scrape::Scrape;
use comparison::{KeyComparison, WINDOW_KEYS};
use holdfast_core::record::KeyValue;
use holdfast_vault::Vault;
use holdfast_vault::log::{LogTail, Obstacle, Until};
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::{ReadOptions, SnapshotError, SourceItem};

impl Backup<'_> {
    /// Asks the voters when they have started.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn processes(&self, taken: &MemberSnapshot) -> Result<Processes, BackupError> {
        let (etcd, Choice { endpoint, status, .. }) = (&self.config.etcd, &taken.choice);
        let (own, facts) = (status.member_id, taken.content.source().facts());
        let mut started_ms = self.agreement().await?.voters.start_times(etcd).await;
        let own_ms = match started_ms.get(&own) {
            Some(known) => *known,
            None => Scrape::start_time(etcd, endpoint, own).await,
        };
        started_ms.insert(own, own_ms);
        // No process has given a snapshot from the log.
        let has_given = !matches!(taken.content, Content::Log(_))
            && own_ms.is_some_and(|own_ms| own_ms < taken.taken_ms - 1000);
        Ok(Processes {
            snapshot: (facts.revision, facts.taken_ms),
            term: facts.raft_term,
            source: has_given.then_some(own),
            started_ms,
        })
    }
}

/// The revision of the vault's newest state, with the log, if the cluster has compacted it.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn compacted_end(
    vault: &Vault,
    taken: &MemberSnapshot,
) -> Result<Option<i64>, BackupError> {
    let latest = vault.chain().catalogue().latest();
    let Some(latest) = latest.filter(|_| !matches!(taken.content, Content::Log(_))) else {
        return Ok(None);
    };
    let (mut end, compacted) = (latest.revision, taken.content.source().facts().compact_revision);
    if end < compacted && !vault.head().log_epochs().is_empty() {
        let found = Restorable::of(vault.chain(), Scope::Newest).await;
        let point =
            if_readable(found.map_err(Into::into))?.ok().and_then(|all| all.recovery_point());
        end = point.map_or(end, |point| point.revision.max(end));
    }
    Ok((end < compacted).then_some(end))
}

/// Turns damage in the vault into an inner error, which does not stop the backup. An outage of the
/// store or the KMS does stop it, since no later backup could make this comparison.
fn if_readable<T>(read: Result<T, BackupError>) -> Result<Result<T, String>, BackupError> {
    let is_damage = |error: &BackupError| match error {
        BackupError::Snapshot(error) => error.is_lost_or_unavailable(),
        _ => false,
    };
    match read {
        Err(error) if is_damage(&error) || !error.is_store() && error.kms_error().is_none() => {
            Ok(Err(error.to_string()))
        }
        read => read.map(Ok),
    }
}

/// Compares the cluster's keys with the vault's newest state. That reads both whole.
pub(super) async fn compare_old_keys(
    vault: &mut Vault,
    taken: &MemberSnapshot,
) -> Result<OldKeys, BackupError> {
    tracing::info!("Comparing etcd's old keys with the vault's newest state.");
    Ok(if_readable(compare(vault, taken.content.clone()).await)?
        .unwrap_or_else(OldKeys::Unreadable))
}

async fn compare(vault: &mut Vault, content: Content) -> Result<OldKeys, BackupError> {
    let stored = Restorable::of(vault.chain(), Scope::Newest).await?;
    let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
    let Some(span) = stored.newest else {
        return Ok(OldKeys::Unreadable(stored.problem.unwrap_or_default()));
    };
    // A contested snapshot has records that etcd is known not to have.
    if latest.contested {
        return Ok(OldKeys::Unreadable(format!("snapshot {} is contested", latest.number)));
    }
    // Another agent may have added to the log, beyond what this member had.
    let end = span.route.through.min(content.source().facts().revision);
    let mut reader = vault.reader(span.base.number).await?;
    if end > span.base.revision {
        let tail = LogTail::find(&stored.log, vault.chain(), &span.base, Until::Revision(end));
        reader = reader.with_tail(Some(tail.await?));
    }
    let mut records = reader.records(ReadOptions::default());
    let pass = move || {
        let mut keys = KeyComparison::new(latest.revision, end, WINDOW_KEYS);
        while let Some(record) = records.next()? {
            keys.add_from_vault(record.main, &KeyValue::decode(record.value).unwrap_or_default());
        }
        records.finish()?;
        let mut source = content.source();
        while let Some(item) = source.next_item()? {
            if let SourceItem::Record(record) = item
                && let Ok(content) = KeyValue::decode(record.value)
            {
                keys.add_from_cluster(record.main, &content);
            }
        }
        Ok::<_, SnapshotError>(keys.result())
    };
    Ok(match (blocking(move || Ok(pass())).await??, span.route.obstacle) {
        (differs @ OldKeys::Differs(_), _) => differs,
        (_, Some(Obstacle::Lost(reason))) => OldKeys::Unreadable(reason),
        (compared, _) => compared,
    })
}
