//! Evaluates a stored snapshot: raises alarms for its findings and lists missing objects.
//!
//! No finding is left out silently: if there are many, the first ones are listed and the others
//! counted.
//!
//! The check for lost revisions cannot see a loss of compacted revisions or of only the newest
//! records, so a compaction ends its alarm without bringing data back.

use super::{BackupError, MemberSnapshot};
use crate::admission::Refusal;
use crate::etcd::hash;
use crate::etcd::member::Choice;
use crate::report::problems::{Alarm, Kind};
use holdfast_vault::format::ObjectId;
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::{Finding, Outcome, Summary};
use holdfast_vault::vault::Vault;

/// The objects that were missing while the snapshot was stored.
pub(super) fn lost_objects(summary: &Summary) -> Vec<ObjectId> {
    let lost = |finding: &Finding| match finding {
        Finding::Lost(id) => Some(*id),
        _ => None,
    };
    summary.findings.iter().filter_map(lost).collect()
}

/// The number of findings that are listed one by one.
const MOST_FINDINGS: usize = 10;

/// Adds an alarm for each finding, and one if the HashKV differs. Gives whether the hash was equal.
pub(super) async fn raise_alarms(
    taken: &MemberSnapshot,
    summary: &Summary,
    alarms: &mut Vec<Alarm>,
) -> Option<bool> {
    let number = summary.number;
    let finding =
        |text: String| Alarm::new(Kind::SnapshotFinding, format!("snapshot {number}: {text}"));
    let listed = summary.findings.iter().take(MOST_FINDINGS);
    alarms.extend(listed.map(|one| finding(one.to_string())));
    let more = summary.findings.len().saturating_sub(MOST_FINDINGS);
    if more > 0 {
        alarms.push(finding(format!("{more} more findings")));
    }
    match taken.content.hashes() {
        Some((asked, computed)) if computed != asked.hash => {
            let endpoint = &taken.choice.endpoint;
            let others = hash::other_hashes(&taken.client, &taken.choice, &asked).await.join("; ");
            let (revision, answered) = (asked.revision, asked.hash);
            let text = format!(
                "snapshot {number}: HashKV at revision {revision} is {computed:08x} in what \
                 {endpoint} sent, but it answers {answered:08x}; {others}; run `etcdctl endpoint \
                 hashkv --cluster --rev {revision}`"
            );
            alarms.push(Alarm::new(Kind::HashMismatch, text));
            Some(false)
        }
        Some(_) => Some(true),
        None => None,
    }
}

/// The catalogue entry of the snapshot that protects the cluster now, and the summary if this
/// backup stored it.
pub(super) fn committed_entry(
    vault: &Vault,
    choice: &Choice,
    outcome: Outcome,
) -> Result<(CatalogueEntry, Option<Summary>), BackupError> {
    let unrelated = |reason| Err(Refusal::Unrelated(reason).into());
    match outcome {
        Outcome::Committed(summary) => Ok((summary.entry.clone(), Some(*summary))),
        Outcome::Covered { number } => {
            tracing::info!(
                snapshot = number,
                "Another agent has stored a snapshot that is as new; nothing to add."
            );
            Ok((vault.chain().catalogue().get(number).cloned().unwrap_or_default(), None))
        }
        Outcome::Late { reason } => {
            Err(BackupError::Late { endpoint: choice.endpoint.clone(), reason })
        }
        Outcome::Suspect { number, .. } => {
            unrelated(format!("it has hardly any key of snapshot {number}"))
        }
        Outcome::Contested(_) => unrelated("it has other versions of stored records".to_owned()),
        Outcome::Unrelated { reason } => unrelated(reason),
        Outcome::Diverged { fork, reason } => unrelated(format!(
            "{reason} (the histories are equal up to revision {fork}), and it does not fit as a \
             new timeline either"
        )),
    }
}
