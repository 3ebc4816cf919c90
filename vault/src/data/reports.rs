//! Which reports of drills a chain keeps.
//!
//! Reports leave in the order of their commits, and only when a new one is added. So the kept ones
//! have no gap, and a vault whose drills have stopped keeps its last evidence.

use crate::chain::Chain;
use crate::format::ObjectId;
use crate::proto::{ObjectKind, ObjectRef};
use futures::future::join_all;
use std::collections::BTreeMap;

/// For how long a report is kept.
pub const KEPT_DAYS: i64 = 400;
/// No version removes a report that has fewer newer ones.
pub const FEWEST: usize = 64;
/// Verdicts depend on so many: a report, and those that stay beside it whatever their age.
pub const RECENT: usize = FEWEST + 1;
/// The most that are kept. That allows two drills a day, and fits into one page of a listing.
pub const MOST: usize = 900;
/// The most that one new report removes for their age. This limits the loss if all clocks are
/// wrong, as with a directory, which has no clock of its own.
const EXPIRING_AT_ONCE: usize = 2;

/// The commit that has added a report, and its object.
pub type ReportKey = (u64, ObjectId);

impl Chain {
    /// The reports that are kept, oldest first.
    pub fn reports(&self) -> BTreeMap<ReportKey, &ObjectRef> {
        let live = self.state().live().filter(|(_, one)| one.object.kind() == ObjectKind::Report);
        live.map(|(id, one)| ((one.added, *id), &one.object)).collect()
    }
}

/// The commit before which reports have expired when `new` is added; 0: none has.
///
/// Ages come from the store's time stamps, and end at the earlier of both clocks. The last expired
/// report stays, because it shows that no later one was removed.
#[crate::boxed]
pub(super) async fn expired_before(chain: &Chain, new: &ObjectRef) -> u64 {
    let (access, reports) = (chain.access(), chain.reports());
    let stored_ms = |id: ObjectId| async move {
        let found = access.store().head(&access.names().object(ObjectKind::Report, id)).await;
        found.ok().map(|found| found.modified_ms)
    };
    let count = reports.len().saturating_sub(FEWEST).min(EXPIRING_AT_ONCE);
    let (1.., Ok(new)) = (count, ObjectId::from_bytes(&new.object_id)) else { return 0 };
    let Some(store_ms) = stored_ms(new).await else { return 0 };
    let limit_ms = store_ms.min(access.clock().now_ms()).saturating_sub(KEPT_DAYS * 86_400_000);
    let (commits, ids): (Vec<_>, Vec<_>) = reports.into_keys().skip(1).take(count).unzip();
    let times = join_all(ids.into_iter().map(stored_ms)).await;
    let known = commits.into_iter().zip(times).filter_map(|(commit, ms)| Some((commit, ms?)));
    known.take_while(|(_, ms)| *ms < limit_ms).last().map_or(0, |(commit, _)| commit)
}

/// Those of the `kept` reports, oldest first, that make room for a new one.
pub(super) fn leaving(kept: &[ReportKey], expired_before: u64) -> &[ReportKey] {
    let expired = kept.partition_point(|(commit, _)| *commit < expired_before);
    &kept[..expired.clamp((kept.len() + 1).saturating_sub(MOST), kept.len().saturating_sub(FEWEST))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_reports_stays_within_both_limits() {
        let id = ObjectId::from_bytes(&[1; 16]).unwrap();
        let kept = Vec::from_iter((1..=900).map(|commit| (commit, id)));
        for (count, before, gone) in [(0, 9, 0), (64, 9, 0), (65, 9, 1), (899, 0, 0), (900, 0, 1)] {
            assert_eq!(leaving(&kept[..count], before), &kept[..gone], "{count}");
        }
    }
}
