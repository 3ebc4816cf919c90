//! Whether the majority's data may replace a state of the vault. Two members on old disks can
//! outvote a sound one.

use super::Agreement;
use crate::etcd::continuity::HistoryEnd;
use crate::etcd::failures::{self, FailedMember, RUNBOOK};
use crate::etcd::vote::Dissent;
use crate::snapshot::admission::mark;
use crate::snapshot::{MemberSnapshot, Round, RoundError};
use holdfast_restore::evidence::is_refused;
use holdfast_vault::Vault;
use holdfast_vault::log::Log;
use holdfast_vault::restorable::{Restorable, Scope};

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
            || agreement.outvoted.iter().any(FailedMember::may_be_ahead)
        {
            return Err(self.refuse(vault, taken, MAY_HAVE_LOST));
        }
        Ok(())
    }

    /// Fails if a voter is missing from a majority that has left the vault's history: the others
    /// may have started on old disks. An agent that reaches only its own member cannot tell.
    pub(in crate::snapshot) async fn check_silent_voters(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<(), RoundError> {
        let agreement = self.agreement().await?;
        let Agreement { voters, ballots, majority, outvoted } = &*agreement;
        let mut silent = voters.ids.clone();
        silent.retain(|id| {
            ballots.iter().all(|one| one.id != *id) && !outvoted.iter().any(|one| one.is(*id))
        });
        if silent.is_empty()
            || voters.reached.len() < 2
            || self.takes_over
            || vault.newest_facts().await?.etcd_cluster_id != taken.choice.status.cluster_id
        {
            return Ok(());
        }
        for id in silent {
            let known = &mut self.context.shared.lock().state.failed_members;
            failures::outvote(known, (id, ""), Dissent::Silent, self.now_ms);
        }
        self.settle(voters.clone(), ballots, Some(majority.clone().unwrap_or_default()));
        Err(self.refuse(vault, taken, MAY_HAVE_LOST))
    }

    /// Fails if the majority may have lost writes, and has compacted the vault's last revision.
    #[holdfast_vault::boxed(?Send)]
    pub(in crate::snapshot) async fn check_hidden_loss(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<(), RoundError> {
        let agreement = self.agreement().await?;
        let may_have_lost = agreement.outvoted.iter().any(FailedMember::may_be_ahead);
        let records = self.context.shared.lock().seen.evidence.records.clone();
        let was_refused =
            is_refused(&records, &mark(vault, &taken.choice.status).cluster_id, self.now_ms);
        if self.takes_over || !may_have_lost && !was_refused {
            return Ok(());
        }
        let end = Restorable::of(vault.chain(), Scope::Newest).await?.recovery_point();
        let compacted = taken.content.source().facts().compact_revision;
        match end.is_some_and(|end| compacted > end.revision) {
            true if may_have_lost => Err(self.refuse(vault, taken, MAY_HAVE_LOST)),
            true if agreement.is_undecided() => Err(self.refuse(vault, taken, UNCONFIRMED)),
            true => self.check_silent_voters(vault, taken).await,
            false => Ok(()),
        }
    }

    /// Refuses the cluster like one that has lost its data, which binds the other agents too.
    fn refuse(&self, vault: &Vault, taken: &MemberSnapshot, why: &str) -> RoundError {
        self.context.shared.lock().state.unrelated = Some(mark(vault, &taken.choice.status));
        RoundError::Unrelated { reason: format!("{why} (see {RUNBOOK})") }
    }
}
