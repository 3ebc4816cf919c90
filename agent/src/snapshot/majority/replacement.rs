//! What the members say about a snapshot that is to replace a state of the vault.

use super::Agreement;
use crate::admission::Members;
use crate::etcd::continuity::HistoryEnd;
use crate::etcd::failures::{self, FailedMember};
use crate::etcd::member::Choice;
use crate::etcd::vote::Dissent;
use crate::snapshot::{Backup, BackupError, MemberSnapshot};
use holdfast_vault::Vault;
use holdfast_vault::format::hex;
use holdfast_vault::log::Log;

impl Agreement {
    /// The members' state for an admission. A voter that this agent cannot reach counts as silent.
    pub(in crate::snapshot) fn members(&self, source: &Choice) -> Members {
        let Agreement { voters, ballots, outvoted, .. } = self;
        let mut silent = voters.ids.clone();
        silent.retain(|id| {
            ballots.iter().all(|one| one.id != *id) && !outvoted.iter().any(|one| one.is(*id))
        });
        Members {
            has_outvoted: !outvoted.is_empty(),
            may_be_ahead: outvoted.iter().any(FailedMember::may_be_ahead),
            is_undecided: self.is_undecided(),
            has_source_in_majority: self.is_in_majority(source),
            silent: if voters.ids.is_empty() {
                Err(voters.failures.join("; "))
            } else {
                Ok(silent)
            },
        }
    }
}

impl Backup<'_> {
    /// Has the members vote by their hashes, if they have not yet. Fails if `source` is outvoted.
    pub(in crate::snapshot) async fn vote_on(
        &self,
        source: &Choice,
    ) -> Result<Members, BackupError> {
        // Members may have started since the backup began.
        self.agreement.borrow_mut().take_if(|known| !known.voters.failures.is_empty());
        let mut agreement = self.agreement().await?;
        if agreement.majority.is_none() && agreement.voters.reached.len() > 1 {
            agreement = self.vote(&agreement.voters).await;
        }
        agreement.check_source(source)?;
        Ok(agreement.members(source))
    }

    /// Whether the snapshot's member has a lower revision than the vault.
    pub(in crate::snapshot) async fn is_behind(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<bool, BackupError> {
        // The log is read first, because another agent may still add to it.
        let logged = HistoryEnd::of(vault, &Log::list_ends(vault.chain()).await?).await?.0.revision;
        let stored = vault.chain().catalogue().latest().map_or(0, |latest| latest.revision);
        let now = self.agreement().await?.voters.revision(taken.choice.status.member_id).await;
        Ok(now.unwrap_or(taken.revision) < logged.max(stored))
    }

    /// Makes the alarms advise keeping the data of outvoted and `silent` members.
    pub(in crate::snapshot) async fn doubt_majority(
        &self,
        silent: &[u64],
    ) -> Result<(), BackupError> {
        let Agreement { voters, ballots, majority, .. } = &*self.agreement().await?;
        {
            let known = &mut self.context.shared.lock().state.failed_members;
            for id in silent {
                failures::outvote(known, (*id, ""), Dissent::Silent, self.now_ms);
            }
            failures::doubt_majority(known);
        }
        self.settle(voters.clone(), ballots, Some(majority.clone().unwrap_or_default()));
        Ok(())
    }

    /// Once another agent has begun a timeline, silent voters are no reason for a doubt any more.
    pub(in crate::snapshot) fn forget_settled_refusal(&self, vault: &Vault) {
        let timeline = hex(&vault.head().timeline.clone().unwrap_or_default().timeline_id);
        let state = &mut self.context.shared.lock().state;
        if vault.fallback_of().is_none()
            && state.unrelated.as_ref().is_some_and(|refused| refused.timeline != timeline)
        {
            failures::forget_silent(&mut state.failed_members);
        }
    }
}
