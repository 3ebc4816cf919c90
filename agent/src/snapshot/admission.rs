//! Where a round asks whether its cluster may write to the vault, and what it does with a refusal.

use super::recognition::Recognition;
use super::take::{Content, Target};
use super::{MemberSnapshot, Round, RoundError};
use crate::etcd::member::{Candidate, MemberStatus, NoMember};
use crate::log::rival::{self, Rule, Twin};
use crate::log::{Role, copy};
use crate::report::hooks::{self, Event};
use crate::report::problems::{Alarm, Kind};
use crate::report::state::ClusterMark;
use holdfast_policies::duration::millis;
use holdfast_policies::history::{self, Admission, Doubts};
use holdfast_restore::evidence::is_refused;
use holdfast_vault::Vault;
use holdfast_vault::snapshot::{IfSuspect, Outcome, SnapshotOptions};

pub(super) fn postponed(endpoint: String, reason: String) -> RoundError {
    NoMember::NoneUsable(vec![Candidate { endpoint, reason, usable: false }]).into()
}

impl Round<'_> {
    /// Fails unless the cluster may begin a lineage. Gives whether that lineage is confirmed.
    pub(super) async fn succeed(
        &self,
        vault: &mut Vault,
        (status, taken): (&MemberStatus, Option<&MemberSnapshot>),
        reason: &str,
    ) -> Result<bool, RoundError> {
        self.check_claim(vault, status, reason)?;
        let (head, refused) =
            (vault.head().lineage.clone().unwrap_or_default(), mark(vault, status));
        let has_log = self.config.revision_log.is_some() && !vault.head().log_epochs().is_empty();
        let rule = rival::rule(&self.state, &refused, &head, vault.head().epoch, has_log);
        let rule = match rule {
            _ if self.takes_over => Rule::Confirm,
            Rule::UnlessAdvancing if self.is_fed_by_outvoted(vault, status).await? => Rule::Begin,
            rule => rule,
        };
        let is_newcomer = matches!(rule, Rule::Begin | Rule::UnlessAdvancing)
            && !refused.is_cluster_of(self.state.followed.as_ref());
        let mut evidence = None;
        if let Some(taken) = taken.filter(|_| is_newcomer) {
            evidence = self.sign_of_predecessor(vault, taken).await?;
        }
        if evidence.is_none() {
            evidence = rival::evidence_against_successor(self.context, vault, rule).await?;
        }
        match evidence {
            Some(evidence) => {
                Err(RoundError::StillWritten { evidence, reason: reason.into(), refused })
            }
            None if matches!(rule, Rule::Begin | Rule::Confirm) => Ok(rule == Rule::Confirm),
            None => self.check_copy(vault).await.map(|_| false),
        }
    }

    /// Whether the log's writer is an agent of this cluster that may follow an outvoted member.
    async fn is_fed_by_outvoted(
        &self,
        vault: &Vault,
        status: &MemberStatus,
    ) -> Result<bool, RoundError> {
        Ok(!self.context.outvoted().is_empty()
            && !self.link.is_outsider()
            && vault.newest_facts().await?.etcd_cluster_id == status.cluster_id
            && rival::is_lease_renewed(&self.connect().await?, vault).await?)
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
            Ok(true) => return Ok(None),
            _ if was_refused => Some(Twin::Certain(rival::EARLIER.to_owned())),
            Err(_) if !self.link.has_rival() => None,
            _ => rival::evidence_against_twin(self.context, vault, &client).await?,
        };
        let reason = "that agent does not hold the lease in this cluster".to_owned();
        match evidence {
            Some(_) if self.takes_over => Ok(Some(reason)),
            Some(Twin::Possible(evidence)) => Err(postponed(
                choice.endpoint,
                format!(
                    "during NOSPACE, only the agent that writes the revision log takes one \
                     ({evidence}); run `holdfast reclaim`"
                ),
            )),
            Some(Twin::Certain(evidence)) => {
                Err(RoundError::StillWritten { evidence, reason, refused })
            }
            None => self.check_copy(vault).await,
        }
    }

    /// While the log's writer is silent: fails a backup of a full cluster that may be a
    /// copy. With `--take-over`, gives the reason for a new lineage instead.
    #[holdfast_vault::boxed(?Send)]
    async fn check_copy(&self, vault: &mut Vault) -> Result<Option<String>, RoundError> {
        if self.is_for_reclaim {
            return Ok(None);
        }
        let Target { client, choice, .. } = self.choose().await?;
        let may_be_copy = vault.newest_facts().await?.etcd_cluster_id == choice.status.cluster_id
            && rival::is_full(&client).await
            && copy::is_possible(self.context, &client, vault).await?;
        if may_be_copy && !self.takes_over {
            return Err(postponed(choice.endpoint, copy::MAY_BE_COPY.to_owned()));
        }
        Ok(may_be_copy.then(|| "it is full, and cannot be told from a copy".to_owned()))
    }

    /// Asks the whole vault first if agreement with the newest snapshot would prove too little:
    /// after a refusal, if that snapshot is empty, or if a compaction hides where most keys went.
    /// `compacted_end`: the vault's newest revision, if the cluster has compacted it.
    pub(super) async fn check_doubts(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        compacted_end: Option<i64>,
        alarms: &mut Vec<Alarm>,
    ) -> Result<Option<Recognition>, RoundError> {
        let latest = vault.chain().catalogue().latest().filter(|_| vault.relief_of().is_none());
        let Some(latest) = latest.filter(|_| !matches!(taken.content, Content::Log(_))) else {
            return Ok(None);
        };
        let (status, now) = (&taken.choice.status, taken.content.source().facts());
        let (own, incident, number) = (mark(vault, status), self.link.incident(), latest.number);
        let left = incident.as_ref().and_then(|open| open.left_lineage.as_ref());
        let has_differed = self.state.was_refused(&own) || left == Some(&latest.lineage_id);
        let records = self.context.shared.lock().seen.evidence.records.clone();
        let was_refused = is_refused(&records, &own.cluster_id, self.now_ms);
        let is_compacted = now.compact_revision > latest.revision;
        let is_far_below = |keys| is_compacted && now.key_count * 2 < keys;
        let has_shrunk = is_far_below(latest.record_count)
            && is_far_below(vault.newest_facts().await?.key_count);
        let is_doubted = has_differed || was_refused || has_shrunk || latest.record_count == 0;
        // The log may have far more keys than the snapshot.
        let has_gap = compacted_end.is_some_and(|end| end > latest.revision);
        if self.takes_over || !is_doubted && !has_gap {
            return Ok(None);
        }
        let mut found = Recognition::collect(vault, taken).await?;
        let has_shrunk = has_shrunk || is_far_below(found.evidence.created.len() as u64);
        if !is_doubted && !has_shrunk {
            return Ok(None);
        }
        found.evidence.base.cluster_id = vault.newest_facts().await?.etcd_cluster_id;
        found.evidence.source.cluster_id = status.cluster_id;
        // Only a cluster with the vault's data is refused beside a living writer.
        let has_old_data =
            taken.was_restored() || found.is_installed || self.state.refused.is_some();
        let doubts = Doubts { has_differed, was_refused, has_shrunk, has_old_data };
        found.evidence.difference = match history::admit(&found.evidence, doubts) {
            Admission::Continue => None,
            Admission::Suspect => {
                self.suspect_loss(vault, (number, found.evidence.base.revision), alarms).await?;
                None
            }
            Admission::Refuse(reason) => {
                self.context.shared.lock().state.unrelated = Some(own);
                return Err(RoundError::Unrelated {
                    reason: format!("it was refused before, and {reason}"),
                });
            }
            Admission::Differs(reason) => Some(reason),
        };
        Ok(Some(found))
    }

    /// Takes the snapshot. If the comparison of all records suggests a loss of data, the snapshot
    /// before it is secured first.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn admit_and_commit(
        &self,
        vault: &mut Vault,
        taken: &MemberSnapshot,
        options: &SnapshotOptions,
        alarms: &mut Vec<Alarm>,
    ) -> Result<Outcome, RoundError> {
        // The revision log has seen the keys go, or the whole vault has shown the loss already.
        let is_explained = matches!(taken.content, Content::Log(_))
            || alarms.iter().any(|alarm| alarm.kind == Kind::LostKeys);
        if !is_explained {
            let wary = SnapshotOptions { if_suspect: IfSuspect::Stop, ..options.clone() };
            let outcome = vault.snapshot(taken.content.source(), &wary).await?;
            let Outcome::Suspect { number, revision } = outcome else { return Ok(outcome) };
            self.suspect_loss(vault, (number, revision), alarms).await?;
        }
        Ok(vault.snapshot(taken.content.source(), options).await?)
    }

    async fn suspect_loss(
        &self,
        vault: &mut Vault,
        (number, revision): (u64, i64),
        alarms: &mut Vec<Alarm>,
    ) -> Result<(), RoundError> {
        let text = format!(
            "it is not known whether etcd has lost its data: it has fewer than half of the keys \
             of revision {revision}, and has compacted its history. If that is not intended, \
             restore that revision; snapshot {number} is kept"
        );
        self.keep_and_raise(vault, number, Alarm::new(Kind::LostKeys, text), alarms).await
    }

    /// Keeps the snapshot from before a possible loss of data, and raises an alarm. Both must
    /// outlast a crash: once the new snapshot is committed, no round finds the loss again. A later
    /// suspicion of a round is the graver one, and replaces the earlier.
    pub(super) async fn keep_and_raise(
        &self,
        vault: &mut Vault,
        number: u64,
        alarm: Alarm,
        alarms: &mut Vec<Alarm>,
    ) -> Result<(), RoundError> {
        self.check_doubt(vault, "it is not known whether etcd has lost writes")?;
        let kept_ms = millis(self.context.known_policy(vault.chain()).lineages());
        let until_ms = self.now_ms.saturating_add(kept_ms);
        let mut holds = vault.head().holds.iter();
        if !holds.any(|hold| (hold.snapshot, hold.expires_ms) == (number, until_ms)) {
            vault.hold(number, Vault::SUSPECTED_LOSS, until_ms).await?;
        }
        alarms.retain(|alarm| !matches!(alarm.kind, Kind::SnapshotFinding | Kind::LostKeys));
        self.keep_suspicion(alarm.text.clone());
        alarms.push(alarm);
        Ok(())
    }

    /// Makes this an alarm of the next round that completes. Hooks hear of no second alarm, and the
    /// log's gap is often the first, so they get an event too.
    pub(super) fn keep_suspicion(&self, text: String) {
        hooks::report_event(self.config, &self.context.shared, Event::Shortfall, &text);
        let mut current = self.context.shared.lock();
        current.state.problems.set(Kind::SuspectedLoss, "", [text]);
        if let Err(error) = current.save(&self.config.state_directory) {
            tracing::error!(%error, "Cannot write the state file.");
        }
    }
}

/// The cluster, with the vault's lineage.
pub(super) fn mark(vault: &Vault, status: &MemberStatus) -> ClusterMark {
    let lineage = vault.head().lineage.clone().unwrap_or_default().lineage_id;
    ClusterMark::new(&lineage, status.cluster_id, status.raft_term)
}
