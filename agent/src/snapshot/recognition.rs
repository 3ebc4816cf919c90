//! Compares a cluster with all that the vault holds, where the newest snapshot does not settle it.
//!
//! A cluster that is refused for continuing nothing may be a disk that was rolled back far, or a
//! restore by etcdutl; both need `--take-over`.

use super::take::{Content, blocking};
use super::{BackupError, MemberSnapshot};
use holdfast_core::record::KeyValue;
use holdfast_policies::history::{self, Evidence, Relation};
use holdfast_restore::browse::{KeyHistory, Keys};
use holdfast_restore::fetch::FetchError;
use holdfast_restore::recover::contents::Contents;
use holdfast_vault::Vault;
use holdfast_vault::log::{LogTail, Until};
use holdfast_vault::restorable::{Restorable, Scope, Span};
use holdfast_vault::snapshot::{SourceError, SourceItem};

/// How many of the cluster's oldest records are looked up in the vault.
const SAMPLE: usize = 8;

/// A cluster compared with the vault's newest state, including the log.
pub(super) struct Recognition {
    pub(super) evidence: Evidence,
    stored: Restorable,
    /// The cluster has Kubernetes objects, whose UIDs nobody writes a second time.
    pub(super) is_installed: bool,
}

impl Recognition {
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn collect(
        vault: &mut Vault,
        taken: &MemberSnapshot,
    ) -> Result<Recognition, BackupError> {
        let stored = Restorable::of(vault.chain(), Scope::All).await?;
        let contents = newest_contents(vault, &stored).await?;
        let member = taken.client.member(&taken.choice.endpoint)?;
        let is_current = taken.linearizable && member.linearizable_header().await.is_ok();
        let (header, found) = contents.look_up(member).await?;
        let mut evidence =
            Evidence { is_copy: false, ..contents.evidence(header.revision, &found) };
        evidence.source.linearizable = is_current;
        let filled = vault.chain().catalogue().entries().filter(|entry| entry.record_count > 0);
        evidence.first_snapshot = filled.map(|entry| entry.revision).min();
        evidence.is_vault_empty = evidence.first_snapshot.is_none()
            && stored.problem.is_none()
            && stored.spans.iter().all(|span| span.route.through == span.base.revision);
        Ok(Recognition { evidence, stored, is_installed: found.is_installed })
    }

    /// For a cluster that differs after `fork`: whether it continues a state of the vault, and why.
    pub(super) async fn relation(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
        (fork, reason): (i64, String),
    ) -> Result<(Relation, String), BackupError> {
        let mut evidence =
            Evidence { shared_through: fork, difference: Some(reason), ..self.evidence.clone() };
        evidence.is_copy |= is_made_of_vault(vault, taken).await?;
        let (mut relation, mut reason) = history::compare(&evidence);
        if relation != Relation::Forked
            && let Some(known) = known_through(vault, &self.stored, &taken.content).await?
        {
            evidence.is_copy = taken.was_restored() || self.is_installed;
            evidence.shared_through = evidence.shared_through.max(known);
            relation = history::compare(&evidence).0;
            reason = "it was restored from an earlier state of the vault".to_owned();
        }
        Ok((relation, reason))
    }
}

/// Whether Holdfast has made the cluster of this vault's data, or of a member that the vault has
/// backed up. All its keys may have been overwritten since.
async fn is_made_of_vault(vault: &Vault, taken: &MemberSnapshot) -> Result<bool, BackupError> {
    let Some(restored) = taken.restored() else { return Ok(false) };
    let newest = vault.newest_facts().await?;
    if newest.etcd_cluster_id == restored.cluster_id {
        return Ok(false);
    }
    // A member that has lost its data begins again under its old cluster id.
    let has_keys = taken.content.source().facts().key_count * 2 > newest.key_count;
    let is_former = has_keys && restored.former_cluster_id == Some(newest.etcd_cluster_id);
    Ok(is_former || restored.vault == Some(vault.access().cluster().to_string()))
}

/// The newest state that can be read, with the log; empty if there is none.
async fn newest_contents(vault: &mut Vault, stored: &Restorable) -> Result<Contents, BackupError> {
    for Span { base, .. } in stored.spans.iter().rev() {
        let read = async {
            let tail = LogTail::find(&stored.log, vault.chain(), base, Until::End).await?;
            let (end, reader) = (tail.through, vault.reader(base.number).await?);
            Contents::read(&reader.with_tail((end > base.revision).then_some(tail)), end).await
        };
        match read.await {
            Err(FetchError::Snapshot(error)) if error.is_lost_or_unavailable() => {}
            Err(FetchError::Snapshot(error)) => return Err((*error).into()),
            read => return read.map_err(|error| BackupError::Thread(error.to_string())),
        }
    }
    Ok(Contents::default())
}

/// If the vault has at least half of the cluster's oldest records: the revision up to which it has
/// each of them. Later ones may be equal by chance.
async fn known_through(
    vault: &Vault,
    found: &Restorable,
    content: &Content,
) -> Result<Option<i64>, BackupError> {
    let content = content.clone();
    let mut records = blocking(move || Ok(oldest_records(&content)))
        .await?
        .map_err(|error| BackupError::Snapshot(error.into()))?;
    let highest = found.intervals().iter().map(|interval| interval.last).max().unwrap_or(0);
    records.retain(|(revision, _)| *revision <= highest);
    let (mut known, mut through) = (0, 0);
    for (place, (revision, record)) in records.iter().enumerate() {
        let Ok(record) = KeyValue::decode(record) else { continue };
        let mut history =
            KeyHistory::new(vault.chain(), found, Keys::Exact(record.key.to_vec())).with_values();
        // What cannot be read proves nothing.
        while let Ok(Some(change)) = history.next().await {
            let entry = &change.entry;
            let is_equal = (entry.mod_revision, entry.create_revision, entry.version)
                == (record.mod_revision, record.create_revision, record.version)
                && entry.value == record.value;
            if is_equal && !change.deleted {
                through = if known == place { *revision } else { through };
                known += 1;
                break;
            }
        }
        if known * 2 >= records.len() {
            return Ok(Some(through));
        }
    }
    Ok(None)
}

/// The oldest records with their revisions, except deletions and the record that raises a restored
/// cluster's revision.
fn oldest_records(content: &Content) -> Result<Vec<(i64, Vec<u8>)>, SourceError> {
    let (mut source, mut records) = (content.source(), Vec::new());
    while records.len() < SAMPLE
        && let Some(item) = source.next_item()?
    {
        if let SourceItem::Record(record) = item
            && !record.tombstone
            && !record.key.is_empty()
        {
            records.push((record.main, record.value.to_vec()));
        }
    }
    Ok(records)
}
