//! Decides whether a cluster with another history may become the vault's newest.
//!
//! A restored cluster looks like a rehearsal, and like an old node that returns. They differ in
//! whether the vault's history is still being written. A cluster whose log does not run cannot show
//! that, so a newcomer may get in; one that has run all the time then wins the vault back.

use super::{Round, RoundError};
use crate::etcd::member::MemberStatus;
use crate::report::health::keeps_schedule;
use crate::report::state::{AgentState, ClusterMark};

use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::format::hex;
use holdfast_vault::log::Log;
use holdfast_vault::proto::{Lineage, LogEpoch};
use jiff::Timestamp;

use std::time::{Duration, Instant};

/// What a writer may take beyond its schedule to store an object.
const DELAY: Duration = Duration::from_secs(2);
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
    /// Nor if that history has no log, but a recent snapshot: this cluster has lost against it.
    UnlessRecent,
}

/// `own`: the cluster, and the vault's lineage `head`, whose newest epoch is `epoch`.
/// `has_log`: this agent's configuration has one, so a living successor would write one too.
fn rule(state: &AgentState, own: &ClusterMark, head: &Lineage, epoch: u64, has_log: bool) -> Rule {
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
            match () {
                () if has_run_on && was_displaced => Rule::Confirm,
                () if has_log && !head.is_confirmed => Rule::UnlessAdvancing,
                () => Rule::UnlessRecent,
            }
        }
        _ => Rule::UnlessAdvancing,
    }
}

impl Round<'_> {
    /// Fails unless the cluster may begin a lineage. Gives whether that lineage is confirmed.
    pub(super) async fn succeed(
        &self,
        vault: &mut Vault,
        status: &MemberStatus,
        reason: &str,
    ) -> Result<bool, RoundError> {
        let (head, own) = (vault.head().lineage.clone().unwrap_or_default(), mark(vault, status));
        let rule = match self.takes_over {
            true => Rule::Confirm,
            false => rule(
                &self.state,
                &own,
                &head,
                vault.head().epoch,
                self.config.revision_log.is_some(),
            ),
        };
        let epoch = vault
            .head()
            .log_epochs()
            .last()
            .filter(|last| last.lineage_id == head.lineage_id)
            .cloned();
        let evidence = match (rule, epoch) {
            (Rule::Begin | Rule::Confirm, _) | (Rule::UnlessAdvancing, None) => None,
            (_, Some(epoch)) => self.advance(vault, &epoch).await?,
            (Rule::UnlessRecent, None) => self.recent_snapshot(vault),
        };
        match evidence {
            Some(evidence) => {
                Err(RoundError::StillWritten { evidence, reason: reason.to_owned(), refused: own })
            }
            None => Ok(rule == Rule::Confirm),
        }
    }

    fn recent_snapshot(&self, vault: &Vault) -> Option<String> {
        let latest = vault.chain().catalogue().latest()?;
        keeps_schedule(latest.taken_ms, &self.context.rounds(), Timestamp::now()).then(|| {
            format!("snapshot {} was taken at {}", latest.number, text::time(latest.taken_ms))
        })
    }

    /// Watches the log until even an idle cluster would have added to it, unless it is long
    /// overdue. Objects that only come late from a spool do not count.
    async fn advance(
        &self,
        vault: &mut Vault,
        epoch: &LogEpoch,
    ) -> Result<Option<String>, ChainError> {
        let last = Log::list(vault.chain()).await?.newest().await?;
        let last = last.filter(|last| last.position.epoch == epoch.epoch);
        let (mut number, last_ms) =
            last.map_or((0, epoch.begun_ms), |last| (last.position.number, last.message.sealed_ms));
        let (config, now_ms) = (self.config.revision_log.unwrap_or_default(), SystemClock.now_ms());
        let silence = Duration::from_millis((now_ms - last_ms).try_into().unwrap_or(0));
        if silence > config.overdue() {
            return Ok(None);
        }
        let every = config.recovery_point;
        let watch = config.heartbeat().saturating_sub(silence).max(every) + every + DELAY;
        tracing::info!(
            seconds = watch.as_secs(),
            "Watching whether another cluster still writes the revision log."
        );
        let (end, host) = (Instant::now() + watch, epoch.host.escape_debug());
        while Instant::now() < end {
            match vault.access().read_log(epoch.epoch, number + 1).await {
                Ok(next) if next.message.complete_ms > last_ms.max(now_ms - SKEW_MS) => {
                    let (revision, time) =
                        (next.position.through_revision, text::time(next.message.complete_ms));
                    return Ok(Some(format!(
                        "the agent on {host} stored revision {revision} at {time}"
                    )));
                }
                Ok(_) => number += 1,
                Err(error) if !error.is_loss() => return Err(error),
                Err(_) => {
                    tokio::time::sleep(Duration::from_millis(500)).await;
                    vault.refresh().await?;
                    match vault.head().log_epochs().last().filter(|new| new.epoch > epoch.epoch) {
                        Some(new) if new.lineage_id == epoch.lineage_id => {
                            return Ok(Some(format!(
                                "the agent on {} took the log over",
                                new.host.escape_debug()
                            )));
                        }
                        Some(_) => break,
                        None => {}
                    }
                }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_that_was_never_lost_wins_the_vault_back() {
        let head =
            Lineage { lineage_id: vec![2].into(), parent_id: vec![1].into(), ..Lineage::default() };
        let own = ClusterMark::new(&[2], 0xa, 7);
        let after = |followed, head: &Lineage| {
            rule(&AgentState { followed, ..AgentState::default() }, &own, head, 5, false)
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
        assert_eq!(rule(&refused, &own, &head, 5, true), Rule::UnlessRecent);
        let restarted = AgentState { followed: seen(1, 0xa, 6), ..AgentState::default() };
        assert_eq!(rule(&restarted, &own, &head, 5, true), Rule::UnlessAdvancing);
    }
}
