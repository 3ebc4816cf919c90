//! Deletes in a copy what the chain has let go of. What is merely missing in the source stays.
//!
//! Nothing is deleted that the source still has. Its prune may keep it on purpose, and the target
//! may be the source under another address, with the uploads of a running backup.

use super::CopyReport;
use crate::chain::{Chain, ChainError};
use crate::maintain::prune::{Page, Unneeded, unnamed};
use crate::store::{Deletions, ObjectInfo, Store, StoreError};
use std::collections::BTreeSet;

/// `listed`: the target's objects outside of the log.
pub(super) async fn delete_pruned(
    chain: &Chain,
    target: &Store,
    listed: &[ObjectInfo],
    keeps_unnamed: bool,
    report: &mut CopyReport,
) -> Result<(), ChainError> {
    let (head, names, is_unnamed) = (chain.head(), chain.access().names(), unnamed(chain));
    let source = chain.access().store();
    // Commits go from the lowest number up, and only if the hint names the head.
    let mut deletes_commits = match target.put(&names.hint(), head.number.to_string().into()).await
    {
        Err(StoreError::Retained { .. }) => false,
        written => written.map(|()| true)?,
    };
    let mut deletions = Deletions::default();
    for item in listed {
        let commit = names.parse_commit(&item.name);
        let is_pruned = !keeps_unnamed && is_unnamed(item)
            || deletes_commits && commit.is_some_and(|(_, number)| number < head.floor);
        if is_pruned && !source.exists(&item.name).await? {
            let is_gone = deletions.delete_listed(target, item).await?;
            report.deleted += usize::from(is_gone);
            deletes_commits &= is_gone || commit.is_none();
        }
    }
    // The source's prune has waited already.
    let mut unneeded = Unneeded::list(chain, target, i64::MAX).await?;
    while let Some(Page { mut expired, mut packed }) = unneeded.next().await? {
        let mut places =
            expired.iter().chain(&packed).filter_map(|item| names.parse_log(&item.name));
        let Some((epoch, first)) = places.next() else { continue };
        let end = places.next_back().map_or(first, |place| place.1).saturating_add(1);
        let kept = chain.access().list_log(source, epoch, first..end).await?;
        let kept = BTreeSet::from_iter(kept.iter().map(|item| &item.name));
        // The source deletes from the lowest number up, so it keeps the later ones too.
        if packed.last().is_some_and(|item| kept.contains(&item.name)) {
            unneeded.skip_epoch(epoch);
        }
        expired.retain(|item| !kept.contains(&item.name));
        packed.retain(|item| !kept.contains(&item.name) && !deletions.skips(item));
        expired.extend(unneeded.compare(&packed).await?);
        report.deleted += deletions.delete_all(target, &expired).await?.len();
    }
    report.unsound_packs.extend(unneeded.unsound.iter().map(|(pack, _)| pack.name.clone()));
    Ok(())
}
