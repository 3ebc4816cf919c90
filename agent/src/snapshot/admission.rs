//! Where a round asks whether its cluster may write to the vault, and what it does with a refusal.

use super::recognition::Recognition;
use super::take::{Content, Target};
use super::{MemberSnapshot, Round, RoundError};
use crate::etcd::member::MemberStatus;
use crate::log::Role;
use crate::log::rival::{self, Rule};
use crate::report::alarm::{Alarm, AlarmId};
use crate::report::state::ClusterMark;
use holdfast_policies::duration::millis;
use holdfast_policies::health::Check;
use holdfast_policies::history::{self, Admission, Doubts};
use holdfast_vault::Vault;

impl Round<'_> {
    /// Fails unless the cluster may begin a lineage. Gives whether that lineage is confirmed.
    pub(super) async fn succeed(
        &self,
        vault: &mut Vault,
        status: &MemberStatus,
        reason: &str,
    ) -> Result<bool, RoundError> {
        let (head, refused) =
            (vault.head().lineage.clone().unwrap_or_default(), mark(vault, status));
        let has_log = self.config.revision_log.is_some();
        let rule = rival::rule(&self.state, &refused, &head, vault.head().epoch, has_log);
        let rule = if self.takes_over { Rule::Confirm } else { rule };
        match rival::evidence_against_successor(self.context, vault, rule).await? {
            Some(evidence) => {
                Err(RoundError::StillWritten { evidence, reason: reason.into(), refused })
            }
            None => Ok(rule == Rule::Confirm),
        }
    }

    /// Fails if another cluster writes the log, although this one has the same history so far.
    /// With `--take-over`, gives the reason for a new lineage instead.
    pub(super) async fn check_twin(&self, vault: &mut Vault) -> Result<Option<String>, RoundError> {
        let earlier = self.state.refused.as_ref().filter(|refused| refused.is_twin);
        let is_open = self.link.role() == Role::Undecided && rival::is_possible(vault, &self.state);
        if !is_open && earlier.is_none() {
            return Ok(None);
        }
        let Target { client, choice, .. } = self.choose().await?;
        // Another cluster id begins a lineage anyway.
        if ![0, choice.status.cluster_id].contains(&vault.newest_facts().await?.etcd_cluster_id) {
            return Ok(None);
        }
        let refused = ClusterMark { is_twin: true, ..mark(vault, &choice.status) };
        let was_refused = earlier.is_some_and(|earlier| earlier.lineage == refused.lineage);
        let evidence = match rival::is_lease_renewed(&client, vault).await {
            Ok(true) => None,
            _ if was_refused => Some(rival::EARLIER.to_owned()),
            Err(_) if !self.link.has_rival() => None,
            _ => rival::evidence_against_twin(self.context, vault, &client).await?,
        };
        let reason = "that agent does not hold the lease in this cluster".to_owned();
        match evidence {
            Some(_) if self.takes_over => Ok(Some(reason)),
            Some(evidence) => Err(RoundError::StillWritten { evidence, reason, refused }),
            None => Ok(None),
        }
    }

    /// Asks the whole vault first if agreement with the newest snapshot would prove too little:
    /// after a refusal, if that snapshot is empty, or if a compaction hides where most keys went.
    pub(super) async fn check_doubts(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        alarms: &mut Vec<Alarm>,
    ) -> Result<Option<Recognition>, RoundError> {
        let latest = vault.chain().catalogue().latest().filter(|_| vault.relief_of().is_none());
        let Some(latest) = latest.filter(|_| !matches!(taken.content, Content::Log(_))) else {
            return Ok(None);
        };
        let (status, now) = (&taken.choice.status, taken.content.source().facts());
        let has_shrunk = now.compact_revision > latest.revision
            && now.key_count * 2 < latest.record_count
            && now.key_count * 2 < vault.newest_facts().await?.key_count;
        // The vault remembers a refusal for agents without a state, but not whose it was: a wiped
        // member has the id of its cluster.
        let failed = self.context.shared.lock().seen.failed_checks(self.now_ms);
        let was_refused = self.state.was_refused(&mark(vault, status))
            || has_shrunk && failed.contains(&Check::History);
        let number = latest.number;
        if self.takes_over || !was_refused && !has_shrunk && latest.record_count > 0 {
            return Ok(None);
        }
        let mut found = Recognition::collect(vault, taken).await?;
        // Only a cluster with the vault's data is refused beside a living writer.
        let was_restored = taken.was_restored() || self.state.refused.is_some();
        let doubts = Doubts { was_refused, has_shrunk, was_restored };
        found.evidence.difference = match history::admit(&found.evidence, doubts) {
            Admission::Continue => None,
            Admission::Suspect => {
                let text = format!(
                    "it is not known whether etcd has lost its data: it has fewer than half of the \
                     keys of snapshot {number}, no compared key is unchanged, and it has compacted \
                     its history. If that is not intended, restore that snapshot"
                );
                let kept_ms = millis(self.config.agent_policy().retention.lineages);
                let until_ms = self.now_ms.saturating_add(kept_ms);
                vault.hold(number, "etcd may have lost its data", until_ms).await?;
                alarms.push(Alarm::new(AlarmId::SnapshotFinding, text));
                None
            }
            Admission::Refuse(reason) => {
                self.context.shared.lock().state.unrelated = Some(mark(vault, status));
                return Err(RoundError::Unrelated {
                    reason: format!("it was refused before, and {reason}"),
                });
            }
            Admission::Differs(reason) => Some(reason),
        };
        Ok(Some(found))
    }
}

/// The cluster, with the vault's lineage.
pub(super) fn mark(vault: &Vault, status: &MemberStatus) -> ClusterMark {
    let lineage = vault.head().lineage.clone().unwrap_or_default().lineage_id;
    ClusterMark::new(&lineage, status.cluster_id, status.raft_term)
}
