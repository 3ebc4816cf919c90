//! Finds a rollback that a compaction hides.
//!
//! Once etcd has compacted the vault's last revision, a key that it lacks may have been deleted.
//! But each key that it has names the revision that created it. If that revision is in the vault,
//! the vault must have the key too.

mod comparison;

use super::take::{Content, blocking};
use super::{MemberSnapshot, Round, RoundError};
use crate::etcd::member::Choice;
use crate::etcd::scrape::Scrape;
use comparison::OldKeys;
use holdfast_core::record::KeyValue;
use holdfast_vault::Vault;
use holdfast_vault::log::{LogTail, Until};
use holdfast_vault::proto::Facts;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::{ReadOptions, SnapshotError, SourceItem};

impl Round<'_> {
    /// Why the cluster cannot have continued the vault's newest state, whose last revision it has
    /// compacted. That reads both whole, so it is left out if there can have been no rollback.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn compare_old_keys(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
    ) -> Result<Option<String>, RoundError> {
        let stored = vault.newest_facts().await?;
        if vault.relief_of().is_some()
            || stored.etcd_cluster_id != taken.choice.status.cluster_id
            || self.has_run_since(&stored, taken).await
        {
            return Ok(None);
        }
        if !taken.is_whole() {
            let detail = "etcd may have restarted, and has compacted the vault's end".to_owned();
            return Err(SnapshotError::Unfit { detail }.into());
        }
        tracing::info!("Comparing etcd's old keys with the vault's newest state.");
        Ok(if_readable(compare(vault, taken.content.clone()).await)?.flatten())
    }

    /// Whether the member has run under one leader since the `stored` snapshot. The term alone
    /// proves nothing, because an old disk repeats the terms that followed its copy.
    async fn has_run_since(&self, stored: &Facts, taken: &MemberSnapshot) -> bool {
        let (etcd, Choice { endpoint, status, .. }) = (&self.config.etcd, &taken.choice);
        if stored.raft_term != taken.content.source().facts().raft_term
            || stored.taken_ms > self.now_ms
        {
            return false;
        }
        let metrics = Scrape::ask(etcd, endpoint, status.member_id, etcd.dial_timeout).await;
        metrics.is_ok_and(|own| (1..stored.taken_ms - 1000).contains(&own.started_ms))
    }
}

/// The revision of the vault's newest state, with the log, if the cluster has compacted it.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn compacted_end(
    vault: &Vault,
    taken: &MemberSnapshot,
) -> Result<Option<i64>, RoundError> {
    let latest = vault.chain().catalogue().latest();
    let Some(latest) = latest.filter(|_| !matches!(taken.content, Content::Log(_))) else {
        return Ok(None);
    };
    let (mut end, compacted) = (latest.revision, taken.content.source().facts().compact_revision);
    if end < compacted && !vault.head().log_epochs().is_empty() {
        let found = Restorable::of(vault.chain(), Scope::Newest).await;
        let point = if_readable(found.map_err(Into::into))?.and_then(|all| all.recovery_point());
        end = point.map_or(end, |point| point.revision.max(end));
    }
    Ok((end < compacted).then_some(end))
}

/// A damaged vault must not stop the backup. An outage must, since only this round can compare.
fn if_readable<T>(read: Result<T, RoundError>) -> Result<Option<T>, RoundError> {
    let is_damage = |error: &RoundError| match error {
        RoundError::Snapshot(error) => error.is_lost_or_unavailable(),
        _ => false,
    };
    match read {
        Err(error) if is_damage(&error) || !error.is_store() && error.key_service().is_none() => {
            tracing::warn!(%error, "Cannot compare etcd's keys with the vault's newest state.");
            Ok(None)
        }
        read => read.map(Some),
    }
}

async fn compare(vault: &mut Vault, content: Content) -> Result<Option<String>, RoundError> {
    let stored = Restorable::of(vault.chain(), Scope::Newest).await?;
    let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
    // A contested snapshot has records that etcd is known not to have.
    if latest.contested || stored.newest.is_none_or(|span| span.base.number != latest.number) {
        return Ok(None);
    }
    let tail = LogTail::find(&stored.log, vault.chain(), &latest, Until::End).await?;
    let end = tail.through;
    // Another agent may have added to the log, beyond what this member had.
    if end > content.source().facts().revision {
        return Ok(None);
    }
    let reader = vault.reader(latest.number).await?;
    let mut records =
        reader.with_tail((end > latest.revision).then_some(tail)).records(ReadOptions::default());
    let pass = move || {
        let (mut keys, mut source) = (OldKeys::new(latest.revision, end), content.source());
        while let Some(item) = source.next_item()? {
            if let SourceItem::Record(record) = item
                && let Ok(content) = KeyValue::decode(record.value)
            {
                keys.add_from_cluster(record.main, &content);
            }
        }
        while let Some(record) = records.next()? {
            keys.add_from_vault(record.main, &KeyValue::decode(record.value).unwrap_or_default());
        }
        records.finish()?;
        Ok::<_, SnapshotError>(keys.difference())
    };
    Ok(blocking(move || Ok(pass())).await??)
}
