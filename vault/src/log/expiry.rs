//! Decides what the recovery window needs, and which log objects expire.
//!
//! The *anchor* is the newest snapshot from before the window. It stays, with all later snapshots
//! and the log after it. What the anchor covers expires in one prune and is deleted by the next, so
//! that a running restore can finish.

use super::Run;
use crate::chain::{Chain, ChainError};
use crate::format::OpenedLog;
use crate::proto::{CatalogueEntry, Commit, RevisionLog};
use std::collections::{BTreeMap, BTreeSet};

/// The newest epoch stays listed for this long beyond the window. Its writer may be cut off from
/// the store, with objects in its spool.
const SPOOL_MS: i64 = 7 * 86_400_000;

/// What has expired.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    anchor: u64,
    first_numbers: BTreeMap<u64, u64>,
    ended: BTreeSet<u64>,
}

fn window_start_ms(chain: &Chain, now_ms: i64) -> Option<i64> {
    Some(now_ms.saturating_sub(chain.head().revision_log.as_ref()?.window_ms))
}

fn anchor<'c>(
    chain: &'c Chain,
    start_ms: i64,
    broken: &BTreeSet<u64>,
) -> Option<&'c CatalogueEntry> {
    chain
        .catalogue()
        .entries()
        .rev()
        .find(|entry| entry.time_ms <= start_ms && !broken.contains(&entry.number))
}

/// The number of the oldest snapshot that the window needs; `None`: there is no log.
pub(crate) fn first_needed(chain: &Chain, now_ms: i64, broken: &BTreeSet<u64>) -> Option<u64> {
    let first = chain.head().log_epochs().first()?;
    let before_log =
        chain.catalogue().entries().rev().find(|entry| {
            entry.number < first.since_number && entry.revision <= first.after_revision
        });
    let anchor = anchor(chain, window_start_ms(chain, now_ms)?, broken);
    Some(anchor.into_iter().chain(before_log).map(|entry| entry.number).max().unwrap_or(0))
}

impl Expiry {
    /// Looks up where the anchor lies in each epoch.
    pub(crate) async fn find(
        chain: &Chain,
        now_ms: i64,
        broken: &BTreeSet<u64>,
    ) -> Result<Expiry, ChainError> {
        let mut expiry = Expiry::default();
        let Some(start_ms) = window_start_ms(chain, now_ms) else { return Ok(expiry) };
        let Some(anchor) = anchor(chain, start_ms, broken) else { return Ok(expiry) };
        expiry.anchor = anchor.number;
        let (head, access) = (chain.head(), chain.access());
        for epoch in head.log_epochs().iter().filter(|epoch| epoch.since_number < anchor.number) {
            let covered =
                if epoch.lineage_id == anchor.lineage_id { anchor.revision } else { i64::MAX };
            let run = Run::find(access, epoch).await?;
            let is_expired =
                |log: &OpenedLog| log.through() <= covered && log.message.sealed_ms <= start_ms;
            let first = run.partition_point(access, is_expired).await?;
            let last = run.first_readable(access, run.numbers.clone().rev()).await?;
            let last_ms = last.as_ref().map_or(epoch.begun_ms, |log| log.message.sealed_ms);
            let may_continue =
                epoch.epoch == head.epoch && last_ms > start_ms.saturating_sub(SPOOL_MS);
            if last.as_ref().is_none_or(is_expired) && !may_continue {
                expiry.ended.insert(epoch.epoch);
            }
            // The last object tells the next writer where to go on.
            expiry.first_numbers.insert(epoch.epoch, first.min(run.numbers.end - 1));
        }
        Ok(expiry)
    }

    /// The log of `head` without what has expired; `None`: nothing changes.
    pub(crate) fn apply(&self, head: &Commit) -> Option<RevisionLog> {
        let before = head.revision_log.as_ref()?;
        let mut log = before.clone();
        log.epochs.retain(|epoch| !self.ended.contains(&epoch.epoch));
        for epoch in &mut log.epochs {
            let first = self.first_numbers.get(&epoch.epoch).copied().unwrap_or(0);
            epoch.first_number = epoch.first_number.max(first);
        }
        log.failed_audits.retain(|audit| audit.since_number > self.anchor);
        (log != *before).then_some(log)
    }
}
