//! What was read of one copy of a cluster.
//!
//! A check is that of `holdfast status`. A refresh asks for the end of the chain, the status
//! and the end of the log. It only moves the recovery point; anything else calls for a check.

use std::sync::Arc;
use std::time::Duration;

use holdfast_restore::readiness::{Findings, StorePoint};
use holdfast_vault::access::Access;
use holdfast_vault::chain::Witness;
use holdfast_vault::log::Place;
use holdfast_vault::proto::Status;
use holdfast_vault::restorable::RecoveryPoint;
use holdfast_vault::store::PAGE_OBJECTS;
use holdfast_vault::{Store, Vault, care, status};

/// A check, and the refreshes after it.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    pub(crate) findings: Arc<Findings>,
    /// When the check began. The findings are judged as of this time.
    pub(crate) checked_ms: i64,
    /// When the last refresh began.
    pub(crate) refreshed_ms: i64,
    /// The newest state at that time.
    pub(crate) point: Option<RecoveryPoint>,
    pub(crate) head: Witness,
    pub(crate) max_age: Option<Duration>,
    log_end: Option<Place>,
    access: Arc<Access>,
}

impl Reading {
    /// `store` is the vault's own without a cache.
    pub(crate) async fn check(
        vault: &Vault,
        store: Store,
        now_ms: i64,
        max_age: Option<Duration>,
    ) -> Reading {
        let findings = Findings::of(vault, now_ms).await;
        let holdings = findings.stores[0].holdings.as_ref().ok();
        Reading {
            checked_ms: now_ms,
            refreshed_ms: now_ms,
            point: holdings.and_then(|holdings| holdings.point),
            log_end: holdings.and_then(|holdings| holdings.log_end),
            head: vault.witness(),
            max_age,
            access: Arc::new(vault.access().index_only(store)),
            findings: Arc::new(findings),
        }
    }

    /// The store as the check has found it, with the recovery point of the last refresh.
    pub(crate) fn store(&self) -> StorePoint {
        let mut store = self.findings.stores[0].clone();
        store.holdings.iter_mut().for_each(|holdings| holdings.point = self.point);
        store
    }

    /// The age of the newest state at the last refresh.
    pub(crate) fn age_ms(&self) -> Option<i64> {
        Some((self.refreshed_ms - self.point?.time_ms).max(0))
    }

    /// How old the end of the log may be; 0: there is no log.
    pub(crate) fn log_limit_ms(&self) -> i64 {
        self.findings.status.as_ref().map_or(0, |status| status.log_overdue_ms)
    }

    /// `None`: the verdict may have changed, so a check is due.
    pub(crate) async fn refresh(&self, now_ms: i64) -> Option<Reading> {
        // The store may have been away only for a moment.
        self.findings.stores[0].holdings.as_ref().ok()?;
        let (has_same_head, status, next) =
            futures::join!(self.has_same_head(), status::read(&self.access), self.follow_log());
        let next = Reading { refreshed_ms: now_ms, ..next? };
        let problems = |status: &Status| {
            let ids = status.problems.iter().map(|problem| problem.id.clone());
            let care = care::Report::of(status).map(|report| report.ids());
            (Vec::from_iter(ids), care, status.has_stopped, status.log_overdue_ms)
        };
        let is_same = has_same_head
            && status.ok().as_ref().map(problems) == self.findings.status.as_ref().map(problems)
            && next.overdue() == self.overdue();
        is_same.then_some(next)
    }

    /// Whether the newest snapshot is too old, whether a writer that has stopped lacks a successor,
    /// and whether the end of the log is too old.
    fn overdue(&self) -> (bool, bool, bool) {
        let is_past = |due_ms: Option<i64>| due_ms.is_some_and(|due_ms| due_ms < self.refreshed_ms);
        (
            is_past(self.findings.overdue_ms(self.max_age)),
            is_past(self.findings.handover_due_ms()),
            self.store().problem(self.refreshed_ms, self.log_limit_ms()).is_some(),
        )
    }

    async fn has_same_head(&self) -> bool {
        let (names, Witness { era, number, .. }) = (self.access.names(), &self.head);
        let before = names.commit(*era, number - 1);
        let listed = self.access.store().list_after(&names.commits(), Some(&before), 1).await;
        matches!(listed.as_deref(), Ok([only]) if only.name == names.commit(*era, *number))
    }

    /// `None`: the log does not simply go on.
    async fn follow_log(&self) -> Option<Reading> {
        let Some(((epoch, known), point)) = self.log_end.zip(self.point) else {
            return Some(self.clone());
        };
        let (names, store) = (self.access.names(), self.access.store());
        // The known end is listed too. After a rollback of the store, the agent goes on behind it.
        let first = known.max(1);
        let after = names.log(epoch, first - 1);
        let listed =
            store.list_after(&names.epoch(epoch), Some(&after), PAGE_OBJECTS).await.ok()?;
        let mut numbered = listed.iter().zip(first..);
        let is_whole = numbered
            .all(|(one, number)| one.size_bytes > 0 && one.name == names.log(epoch, number));
        let number = first - 1 + listed.len() as u64;
        if number <= known {
            // A log that is no longer written ends up in packs.
            let is_same = is_whole && (number == known || self.log_limit_ms() == 0);
            return is_same.then(|| self.clone());
        }
        let last = self.access.read_log(epoch, number).await.ok()?;
        let revision = last.position.through_revision;
        let continues = (last.message.unbroken_after..=revision).contains(&point.revision);
        (is_whole && continues).then(|| Reading {
            point: Some(RecoveryPoint {
                revision,
                time_ms: last.message.complete_ms.max(point.time_ms),
            }),
            log_end: Some((epoch, number)),
            ..self.clone()
        })
    }
}
