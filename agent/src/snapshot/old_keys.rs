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
use holdfast_vault::log::{LogTail, Obstacle, Until};
use holdfast_vault::ownership::replace_file;
use holdfast_vault::proto::Facts;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::{ReadOptions, SnapshotError, SourceItem};

/// In the state directory: which process of etcd gave the last snapshot. Its loss costs only a
/// comparison.
const SOURCE_FILE: &str = "last-source";

enum Compared {
    Equal,
    Differs(String),
    Unknown(String),
}

impl Round<'_> {
    /// Why the cluster cannot have continued the vault's newest state, whose last revision it has
    /// compacted. That reads both whole, so it is left out if there can have been no rollback.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn compare_old_keys(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        started_ms: Option<i64>,
    ) -> Result<Option<String>, RoundError> {
        let stored = vault.newest_facts().await?;
        // The facts of a damaged snapshot are empty.
        let is_other = ![0, taken.choice.status.cluster_id].contains(&stored.etcd_cluster_id);
        if vault.relief_of().is_some() || is_other {
            return Ok(None);
        }
        let now = taken.content.source().facts();
        let path = self.config.state_directory.join(SOURCE_FILE);
        let known = std::fs::read_to_string(&path).ok();
        if started_ms.is_none_or(|started_ms| known != Some(source(&stored, &now, started_ms))) {
            if !taken.is_whole() {
                let detail = "etcd may have restarted, and has compacted the vault's end".into();
                return Err(SnapshotError::Unfit { detail }.into());
            }
            tracing::info!("Comparing etcd's old keys with the vault's newest state.");
            let compared = if_readable(compare(vault, taken.content.clone()).await)?;
            match compared.unwrap_or_else(Compared::Unknown) {
                Compared::Differs(reason) => return Ok(Some(reason)),
                Compared::Unknown(reason) if !self.takes_over => self.keep_suspicion(format!(
                    "it is not known whether etcd has lost writes: it may have restarted, has \
                     compacted revision {}, and cannot be compared with the vault: {reason}. Check \
                     that no member has started on an old disk",
                    vault.chain().catalogue().latest().map_or(0, |latest| latest.revision)
                )),
                Compared::Equal | Compared::Unknown(_) => {}
            }
        }
        Ok(None)
    }

    /// Notes which process has given this snapshot, for the comparison in the next round.
    pub(super) fn note_source(&self, taken: &MemberSnapshot, started_ms: i64) {
        let (now, path) =
            (taken.content.source().facts(), self.config.state_directory.join(SOURCE_FILE));
        if let Err(error) = replace_file(&path, source(&now, &now, started_ms).as_bytes()) {
            tracing::warn!(%error, "Cannot note which process of etcd gave the snapshot.");
        }
    }

    /// When the member's process started, by its own clock, unless that was after the snapshot.
    /// A snapshot from the log has no such process.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn started_ms(&self, taken: &MemberSnapshot) -> Option<i64> {
        if matches!(taken.content, Content::Log(_)) {
            return None;
        }
        let (etcd, Choice { endpoint, status, .. }) = (&self.config.etcd, &taken.choice);
        let metrics = Scrape::ask(etcd, endpoint, status.member_id, etcd.dial_timeout).await;
        Some(metrics.ok()?.started_ms).filter(|ms| (1..taken.taken_ms() - 1000).contains(ms))
    }
}

/// Names a snapshot, and a process under one leader. The term alone proves nothing, because an old
/// disk repeats the terms that followed its copy. The times are only compared with themselves.
fn source(snapshot: &Facts, member: &Facts, started_ms: i64) -> String {
    format!(
        "revision {} taken {} member {:x} term {} started {started_ms}\n",
        snapshot.revision, snapshot.taken_ms, member.etcd_member_id, member.raft_term
    )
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
        let point =
            if_readable(found.map_err(Into::into))?.ok().and_then(|all| all.recovery_point());
        end = point.map_or(end, |point| point.revision.max(end));
    }
    Ok((end < compacted).then_some(end))
}

/// A damaged vault must not stop the backup. An outage must, since only this round can compare.
fn if_readable<T>(read: Result<T, RoundError>) -> Result<Result<T, String>, RoundError> {
    let is_damage = |error: &RoundError| match error {
        RoundError::Snapshot(error) => error.is_lost_or_unavailable(),
        _ => false,
    };
    match read {
        Err(error) if is_damage(&error) || !error.is_store() && error.key_service().is_none() => {
            Ok(Err(error.to_string()))
        }
        read => read.map(Ok),
    }
}

async fn compare(vault: &mut Vault, content: Content) -> Result<Compared, RoundError> {
    let stored = Restorable::of(vault.chain(), Scope::Newest).await?;
    let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
    let Some(span) = stored.newest else {
        return Ok(Compared::Unknown(stored.problem.unwrap_or_default()));
    };
    // It has records that etcd is known not to have.
    if latest.contested {
        return Ok(Compared::Unknown(format!("snapshot {} is contested", latest.number)));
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
    Ok(match (blocking(move || Ok(pass())).await??, span.route.obstacle) {
        (Some(reason), _) => Compared::Differs(reason),
        (None, Some(Obstacle::Lost(reason))) => Compared::Unknown(reason),
        (None, _) => Compared::Equal,
    })
}
