//! Decides whether a cluster with another history may become the vault's newest.
//!
//! A restored cluster looks like a rehearsal, and like an old node that returns. They differ in
//! whether the vault's history is still being written. An idle cluster shows that only once a
//! minute, so a newcomer may get in; the cluster that has run all the time then wins the vault
//! back.

use super::{Round, RoundError};
use crate::etcd::member::MemberStatus;
use crate::report::health::keeps_schedule;
use crate::report::state::{AgentState, ClusterMark};
use holdfast_policies::duration::millis;
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::format::hex;
use holdfast_vault::log::{Log, LogSummary};
use holdfast_vault::proto::Lineage;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time for which the log is watched for a sign of its writer.
const LONGEST_WATCH: Duration = Duration::from_secs(21);
/// How far the writer's clock may be behind.
const SKEW_MS: i64 = 10_000;

/// Whether a cluster may begin a lineage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Yes: this agent itself has written the end of the vault's history.
    Begin,
    /// Yes, and the cluster that it displaces must not win the vault back.
    Confirm,
    /// Unless the log is seen to go on.
    UnlessAdvancing,
    /// Unless the vault's history was written a short time ago: this cluster has lost against it.
    UnlessRecent,
}

/// `own`: the cluster, and the vault's lineage `head`, whose newest epoch is `epoch`.
fn rule(state: &AgentState, own: &ClusterMark, head: &Lineage, epoch: u64) -> Rule {
    let is_own = |mark: &ClusterMark| mark.cluster_id == own.cluster_id;
    if state.refused.as_ref().is_some_and(|mark| is_own(mark) && mark.lineage == own.lineage) {
        return Rule::UnlessRecent;
    }
    match &state.followed {
        Some(mark) if mark.lineage == own.lineage && mark.epoch == epoch => Rule::Begin,
        Some(mark) if mark.lineage != own.lineage && is_own(mark) => {
            // With the same leader as before, it was never lost.
            let has_run_on = mark.raft_term != 0 && mark.raft_term == own.raft_term;
            let was_displaced = !head.is_confirmed && hex(&head.parent_id) == mark.lineage;
            if has_run_on && was_displaced { Rule::Confirm } else { Rule::UnlessRecent }
        }
        _ => Rule::UnlessAdvancing,
    }
}

impl Round<'_> {
    /// Fails unless the cluster may begin a lineage. Gives whether that lineage is confirmed.
    pub(super) async fn succeed(
        &self,
        vault: &Vault,
        status: &MemberStatus,
        reason: &str,
    ) -> Result<bool, RoundError> {
        let (head, own) = (vault.head().lineage.clone().unwrap_or_default(), mark(vault, status));
        let rule = match self.takes_over {
            true => Rule::Confirm,
            false => rule(&self.state, &own, &head, vault.head().epoch),
        };
        let evidence = match rule {
            Rule::Begin | Rule::Confirm => None,
            Rule::UnlessAdvancing => self.advance(vault).await?,
            Rule::UnlessRecent => self.recent_write(vault).await?,
        };
        match evidence {
            Some(evidence) => {
                Err(RoundError::StillWritten { evidence, reason: reason.to_owned(), refused: own })
            }
            None => Ok(rule == Rule::Confirm),
        }
    }

    /// The last log object of the vault's lineage, unless it is overdue.
    async fn recent_object(&self, vault: &Vault) -> Result<Option<Arc<LogSummary>>, ChainError> {
        let lineage = vault.head().lineage.clone().unwrap_or_default().lineage_id;
        let last = Log::list(vault.chain()).await?.newest().await?;
        Ok(last.filter(|last| {
            last.position.lineage_id == lineage && self.is_recent(last.message.complete_ms)
        }))
    }

    fn is_recent(&self, time_ms: i64) -> bool {
        SystemClock.now_ms() - time_ms
            < millis(self.config.revision_log.unwrap_or_default().overdue())
    }

    async fn recent_write(&self, vault: &Vault) -> Result<Option<String>, ChainError> {
        if let Some(last) = self.recent_object(vault).await? {
            return Ok(Some(evidence(vault, last.through(), last.message.complete_ms)));
        }
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let has_log =
            vault.head().log_epochs().iter().any(|one| one.lineage_id == latest.lineage_id);
        let is_recent = self.is_recent(latest.taken_ms)
            || !has_log
                && keeps_schedule(latest.taken_ms, &self.context.rounds(), Timestamp::now());
        Ok(is_recent.then(|| {
            format!("snapshot {} was taken at {}", latest.number, text::time(latest.taken_ms))
        }))
    }

    /// Watches the log for two recovery points. Objects that only come late from a spool do not
    /// count.
    async fn advance(&self, vault: &Vault) -> Result<Option<String>, ChainError> {
        let Some(last) = self.recent_object(vault).await? else { return Ok(None) };
        let every = self.config.revision_log.unwrap_or_default().recovery_point;
        let end = Instant::now() + LONGEST_WATCH.min(every * 2 + Duration::from_secs(1));
        let after_ms = last.message.complete_ms.max(SystemClock.now_ms() - SKEW_MS);
        let mut number = last.position.number + 1;
        tracing::info!("Watching whether another cluster still writes the revision log.");
        while Instant::now() < end {
            match vault.access().read_log(last.position.epoch, number).await {
                Ok(next) if next.message.complete_ms > after_ms => {
                    return Ok(Some(evidence(
                        vault,
                        next.position.through_revision,
                        next.message.complete_ms,
                    )));
                }
                Ok(_) => number += 1,
                Err(error) if error.is_loss() => {
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// The cluster, with the vault's lineage.
pub(super) fn mark(vault: &Vault, status: &MemberStatus) -> ClusterMark {
    let lineage = vault.head().lineage.clone().unwrap_or_default().lineage_id;
    ClusterMark::new(&lineage, status.cluster_id, status.raft_term)
}

fn evidence(vault: &Vault, revision: i64, time_ms: i64) -> String {
    let host = vault.head().log_epochs().last().map_or("", |epoch| &epoch.host);
    format!(
        "the agent on {} stored revision {revision} at {}",
        host.escape_debug(),
        text::time(time_ms)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_that_was_never_lost_wins_the_vault_back() {
        let head =
            Lineage { lineage_id: vec![2].into(), parent_id: vec![1].into(), ..Lineage::default() };
        let own = ClusterMark::new(&[2], 0xa, 7);
        let after = |followed, head: &Lineage| {
            rule(&AgentState { followed, ..AgentState::default() }, &own, head, 5)
        };
        let seen = |lineage, cluster_id, raft_term| {
            Some(ClusterMark::new(&[lineage], cluster_id, raft_term))
        };
        assert_eq!(after(None, &head), Rule::UnlessAdvancing, "a newcomer");
        assert_eq!(after(seen(1, 0xb, 7), &head), Rule::UnlessAdvancing, "restored on an old node");
        assert_eq!(after(seen(2, 0xa, 7), &head), Rule::UnlessAdvancing, "another agent writes");
        let writer = Some(ClusterMark { epoch: 5, ..own.clone() });
        assert_eq!(after(writer.clone(), &head), Rule::Begin);
        assert_eq!(after(seen(1, 0xa, 7), &head), Rule::Confirm);
        for lost in [seen(1, 0xa, 6), seen(1, 0xa, 0), seen(9, 0xa, 7)] {
            assert_eq!(after(lost, &head), Rule::UnlessRecent);
        }
        let confirmed = Lineage { is_confirmed: true, ..head.clone() };
        assert_eq!(after(seen(1, 0xa, 7), &confirmed), Rule::UnlessRecent);
        let refused = AgentState { refused: Some(own.clone()), ..AgentState::default() };
        assert_eq!(rule(&refused, &own, &head, 5), Rule::UnlessRecent);
    }
}
