//! What a round must observe under `holdfast run`: the vault's claim, and the member's check of its
//! start.

use super::admission::mark;
use super::{Round, RoundError};
use crate::config::{RUN_TAKE_OVER_FILE, is_start_unchecked};
use crate::etcd::member::MemberStatus;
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
