//! Recognises a cluster that was restored from an older state of the vault, and so shares no record
//! with the newest snapshot: its oldest records are looked up in the vault's whole history.

use super::RoundError;
use super::take::{Content, blocking};
use holdfast_core::record::KeyValue;
use holdfast_restore::browse::{KeyHistory, Keys};
use holdfast_vault::Vault;
use holdfast_vault::restorable::Restorable;
use holdfast_vault::snapshot::{SourceError, SourceItem};

/// How many records are looked up.
const SAMPLE: usize = 8;

/// How many of the oldest records were found in the vault; `None`: less than half.
pub(super) async fn known_records(
    vault: &Vault,
    content: &Content,
) -> Result<Option<u64>, RoundError> {
    let content = content.clone();
    let mut records = blocking(move || Ok(oldest_records(&content)))
        .await?
        .map_err(|error| RoundError::Snapshot(error.into()))?;
    let found = Restorable::find(vault.chain()).await?;
    let highest = found.intervals().iter().map(|interval| interval.last).max().unwrap_or(0);
    records.retain(|(revision, _)| *revision <= highest);
    let mut known = 0;
    for (_, record) in &records {
        let Ok(record) = KeyValue::decode(record) else { continue };
        let mut history = KeyHistory::new(vault.chain(), &found, Keys::Exact(record.key.to_vec()));
        // What cannot be read proves nothing.
        while let Ok(Some(change)) = history.next().await {
            let entry = &change.entry;
            let is_equal = (entry.mod_revision, entry.create_revision, entry.version)
                == (record.mod_revision, record.create_revision, record.version)
                && entry.value_bytes == record.value.len() as u64
                && record.value.starts_with(&entry.value);
            if is_equal && !change.deleted {
                known += 1;
                break;
            }
        }
        if known * 2 >= records.len() as u64 {
            return Ok(Some(known));
        }
    }
    Ok(None)
}

/// With their revisions; without deletions, and without the record that raises a revision.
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
