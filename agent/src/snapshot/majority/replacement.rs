//! Whether the majority's data may replace a state of the vault. Two members on old disks can
//! outvote a sound one.

use super::Agreement;
use crate::etcd::continuity::HistoryEnd;
use crate::etcd::failures::{self, FailedMember, RUNBOOK};
use crate::etcd::member::{Candidate, NoMember};
use crate::etcd::vote::Dissent;
use crate::snapshot::admission::mark;
use crate::snapshot::{MemberSnapshot, Round, RoundError};
use holdfast_restore::evidence::is_refused;
use holdfast_vault::Vault;
use holdfast_vault::format::hex;
use holdfast_vault::log::Log;

const MAY_HAVE_LOST: &str = "the majority may have lost writes";
const UNCONFIRMED: &str = "its data differs, and no majority confirms it";

impl Round<'_> {
    /// Fails unless the snapshot may replace a state of the vault that it does not continue.
    #[holdfast_vault::boxed(?Send)]
    pub(in crate::snapshot) async fn check_majority(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<(), RoundError> {
        // Members may have started since the round began.
        self.agreement.borrow_mut().take_if(|known| !known.voters.failures.is_empty());
        let mut agreement = self.agreement().await?;
        if agreement.majority.is_none() && agreement.voters.reached.len() > 1 {
            agreement = self.vote(&agreement.voters).await;
        }
        agreement.check_source(&taken.choice)?;
        if !agreement.has_dissent() || self.takes_over {
            return Ok(());
        }
        if !agreement.is_in_majority(&taken.choice) {
            return Err(self.refuse(vault, taken, UNCONFIRMED));
        }
        // The log is read first, because another agent may still add to it.
        let logged = HistoryEnd::of(vault, &Log::list_ends(vault.chain()).await?).await?.0.revision;
        let stored = vault.chain().catalogue().latest().map_or(0, |latest| latest.revision);
        let now = agreement.voters.revision(taken.choice.status.member_id).await;
        if now.unwrap_or(taken.revision()) < logged.max(stored)
            || self.doubts_majority(&agreement, vault, taken)
        {
            return Err(self.refuse_majority(&agreement, vault, taken));
        }
        Ok(())
    }

    /// Fails if a voter is missing from a majority that has left the vault's history: the others
    /// may have started on old disks. A voter that this agent cannot reach counts as missing.
    pub(in crate::snapshot) async fn check_silent_voters(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<(), RoundError> {
        let agreement = self.agreement().await?;
        let Agreement { voters, ballots, outvoted, .. } = &*agreement;
        let mut silent = voters.ids.clone();
        silent.retain(|id| {
            ballots.iter().all(|one| one.id != *id) && !outvoted.iter().any(|one| one.is(*id))
        });
        if silent.is_empty() && !voters.ids.is_empty()
            || self.takes_over
            || vault.newest_facts().await?.etcd_cluster_id != taken.choice.status.cluster_id
        {
            return Ok(());
        }
        if voters.ids.is_empty() {
            let reason = format!(
                "its history differs from the vault's, and the members are not known: {}",
                voters.failures.join("; ")
            );
            let endpoint = taken.choice.endpoint.clone();
            let member = Candidate { endpoint, reason, usable: false };
            return Err(NoMember::NoneUsable(vec![member]).into());
        }
        for id in silent {
            let known = &mut self.context.shared.lock().state.failed_members;
            failures::outvote(known, (id, ""), Dissent::Silent, self.now_ms);
        }
        Err(self.refuse_majority(&agreement, vault, taken))
    }

    /// Fails if a cluster that has compacted the vault's last revision may have lost writes.
    #[holdfast_vault::boxed(?Send)]
    pub(in crate::snapshot) async fn check_hidden_loss(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<(), RoundError> {
        let agreement = self.agreement().await?;
        let may_have_lost = self.doubts_majority(&agreement, vault, taken);
        let was_refused = self.was_refused(vault, taken);
        match () {
            () if self.takes_over || !may_have_lost && !was_refused => Ok(()),
            () if may_have_lost => Err(self.refuse_majority(&agreement, vault, taken)),
            () if agreement.is_undecided() => Err(self.refuse(vault, taken, UNCONFIRMED)),
            () => self.check_silent_voters(vault, taken).await,
        }
    }

    /// Whether an outvoted member may have writes that the majority has lost. After a refusal, its
    /// revision says nothing about that: the majority has gone on, and has sent it later writes.
    fn doubts_majority(
        &self,
        agreement: &Agreement,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> bool {
        agreement.outvoted.iter().any(FailedMember::may_be_ahead)
            || !agreement.outvoted.is_empty() && self.was_refused(vault, taken)
    }

    /// Whether any agent has refused this cluster as one that has lost data.
    fn was_refused(&self, vault: &Vault, taken: &MemberSnapshot) -> bool {
        let (own, current) = (mark(vault, &taken.choice.status), self.context.shared.lock());
        let here = current.state.unrelated.as_ref().filter(|known| known.lineage == own.lineage);
        own.is_cluster_of(here)
            || is_refused(&current.seen.evidence.records, &own.cluster_id, self.now_ms)
    }

    /// Also makes the alarms advise keeping the outvoted members' data.
    fn refuse_majority(
        &self,
        agreement: &Agreement,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> RoundError {
        failures::doubt_majority(&mut self.context.shared.lock().state.failed_members);
        let Agreement { voters, ballots, majority, .. } = agreement;
        self.settle(voters.clone(), ballots, Some(majority.clone().unwrap_or_default()));
        self.refuse(vault, taken, MAY_HAVE_LOST)
    }

    /// Once another agent has begun a lineage, silent voters are no reason for a doubt any more.
    pub(in crate::snapshot) fn forget_settled_refusal(&self, vault: &Vault) {
        let lineage = hex(&vault.head().lineage.clone().unwrap_or_default().lineage_id);
        let state = &mut self.context.shared.lock().state;
        if vault.relief_of().is_none()
            && state.unrelated.as_ref().is_some_and(|refused| refused.lineage != lineage)
        {
            failures::forget_silent(&mut state.failed_members);
        }
    }

    /// Refuses the cluster like one that has lost its data, which binds the other agents too.
    fn refuse(&self, vault: &Vault, taken: &MemberSnapshot, why: &str) -> RoundError {
        self.context.shared.lock().state.unrelated = Some(mark(vault, &taken.choice.status));
        RoundError::Unrelated { reason: format!("{why} (see {RUNBOOK})") }
    }
}
