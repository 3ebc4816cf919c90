//! Deletes in a copy what the chain has let go of. What is merely missing in the source stays.
//!
//! Nothing is deleted that the source still has. Its prune may keep it on purpose, and the target
//! may be the source under another address, with the uploads of a running round.

use super::CopyReport;
use crate::chain::Chain;
use crate::data::log::ExpiredLog;
use crate::maintain::prune::unnamed;
use crate::store::{Deletions, MAX_LISTED, ObjectInfo, Store, StoreError};
use std::collections::BTreeSet;

/// `listed`: the target's objects outside of the log.
pub(super) async fn delete_pruned(
    chain: &Chain,
    target: &Store,
    listed: &[ObjectInfo],
    keeps_unnamed: bool,
    report: &mut CopyReport,
) -> Result<(), StoreError> {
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
    let mut expired = ExpiredLog::of(chain, target).await?;
    while let Some(mut items) = expired.next().await? {
        let (epoch, first) = names.parse_log(&items[0].name).unwrap_or_default();
        let (after, last) =
            (names.log(epoch, first.saturating_sub(1)), &items[items.len() - 1].name);
        let kept = source.list_between(&names.epoch(epoch), (&after, last), MAX_LISTED).await?;
        let kept = BTreeSet::from_iter(kept.iter().map(|item| &item.name));
        items.retain(|item| !kept.contains(&item.name));
        report.deleted += deletions.delete_all(target, &items).await?.len();
    }
    Ok(())
}
