//! What a round must observe under `holdfast run`: the vault's claim, and the member's check of its
//! start.

use super::admission::{mark, postponed};
use super::{Round, RoundError};
use crate::config::{RUN_DATA_DIR, RUN_TAKE_OVER_FILE, is_start_unchecked};
use crate::etcd::member::MemberStatus;
use crate::etcd::member_data::VaultEnd;
use holdfast_vault::Vault;
use std::time::Duration;

/// How long a backup waits for the member to check its start.
const START_CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl Round<'_> {
    /// Only a recovery or a person begins a lineage.
    pub(super) fn check_claim(
        &self,
        vault: &Vault,
        status: &MemberStatus,
        reason: &str,
    ) -> Result<(), RoundError> {
        match vault.head().claim.as_ref().filter(|_| !self.takes_over) {
            None => Ok(()),
            Some(claim) if claim.etcd_cluster_id != status.cluster_id => {
                Err(RoundError::Claimed(claim.installation.clone()))
            }
            Some(_) => {
                self.context.shared.lock().state.unrelated = Some(mark(vault, status));
                let reason = format!("{reason}, and no recovery of `holdfast run` explains that");
                Err(RoundError::Unrelated { reason })
            }
        }
    }

    /// Whether this is not a member's own agent, and so cannot know if the cluster has checked its
    /// start.
    fn is_outside_of_appliance(&self, vault: &Vault) -> bool {
        vault.head().claim.is_some() && std::env::var_os(RUN_DATA_DIR).is_none() && !self.takes_over
    }

    /// Leaves a cluster that may have old data to the agents of its members. A snapshot would
    /// replace the state with which they have to compare their start.
    pub(super) fn check_doubt(&self, vault: &Vault, doubt: &str) -> Result<(), RoundError> {
        if !self.is_outside_of_appliance(vault) {
            return Ok(());
        }
        let reason = format!("{doubt}. Only the agent of a member of `holdfast run` can tell");
        Err(postponed(self.config.etcd.endpoints.join(", "), reason))
    }

    /// The same doubt if the vault has lost the end of its log.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn check_end_of_log(&self, vault: &Vault) -> Result<(), RoundError> {
        if !self.is_outside_of_appliance(vault) {
            return Ok(());
        }
        let loss = VaultEnd::read(vault, self.config.revision_log.is_some()).await?.loss;
        loss.map_or(Ok(()), |loss| {
            self.check_doubt(vault, &format!("{loss}, so etcd may lack writes"))
        })
    }

    /// Whether the member fails to compare its start with the vault.
    pub(super) async fn stays_unchecked(&self, vault: &Vault) -> bool {
        let checked = async {
            while vault.relief_of().is_none() && is_start_unchecked() {
                tokio::time::sleep(START_CHECK_TIMEOUT / 100).await;
            }
        };
        tokio::time::timeout(START_CHECK_TIMEOUT, checked).await.is_err()
    }

    /// Lets the member count as checked, once a take-over has begun a lineage with its data.
    pub(super) async fn confirm_start(&self, vault: &Vault) {
        let path = self.config.state_directory.join(RUN_TAKE_OVER_FILE);
        match std::fs::write(&path, "") {
            Ok(()) => _ = self.stays_unchecked(vault).await,
            Err(error) => tracing::error!(%error, "Cannot tell the member of the take-over."),
        }
        // The member has usually removed it.
        let _ = std::fs::remove_file(&path);
    }
}
