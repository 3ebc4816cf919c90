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

use holdfast_vault::format::hex;

use holdfast_vault::proto::Lineage;
use jiff::Timestamp;

use crate::etcd::survey;
use crate::log::{Role, rival};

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
        let has_log = vault.head().log_epochs().iter().any(|one| one.lineage_id == head.lineage_id);

        let evidence = match rule {
            Rule::Begin | Rule::Confirm => None,
            Rule::UnlessRecent if !has_log => self.recent_snapshot(vault),
            _ => rival::evidence_against_successor(self.config, vault).await?,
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

    /// Fails if another cluster writes the log, although this one has the same history so far: it
    /// runs on a copy of a member's disk. With `--take-over`, gives the reason for a new lineage
    /// instead.
    pub(super) async fn check_rival(
        &self,
        vault: &mut Vault,
    ) -> Result<Option<String>, RoundError> {
        if self.link.role() != Role::Undecided || !rival::is_possible(vault, &self.state) {
            return Ok(None);
        }
        if self.takes_over {
            // Another cluster id begins a lineage anyway, and a recovery should not wait a minute.
            let own = self.choose().await?.choice.status.cluster_id;
            if vault.newest_facts().await.is_ok_and(|it| ![0, own].contains(&it.etcd_cluster_id)) {
                return Ok(None);
            }
        }
        // A writer in this cluster has the lease. Without a quorum that is unknown.
        let client = survey::connect(&self.config.etcd)?;
        if !self.link.has_rival()
            && !matches!(rival::is_lease_renewed(&client, vault).await, Ok(false))
        {
            return Ok(None);
        }
        let Some(evidence) = rival::evidence(self.config, vault).await? else { return Ok(None) };
        let reason = "that agent does not hold the lease in this cluster".to_owned();
        if self.takes_over {
            return Ok(Some(reason));
        }
        Err(RoundError::StillWritten {
            evidence,
            reason,
            refused: mark(vault, &self.choose().await?.choice.status),
        })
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
