//! A backup under `holdfast run`, whose member compares its start with the vault.

use super::Backup;
use crate::config::{RUN_TAKE_OVER_FILE, is_start_unchecked};
use holdfast_vault::Vault;
use std::time::Duration;

/// How long a backup waits for the member to check its start.
const START_CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl Backup<'_> {
    /// Whether the member fails to compare its start with the vault.
    pub(super) async fn stays_unchecked(&self, vault: &Vault) -> bool {
        let checked = async {
            while vault.fallback_of().is_none() && is_start_unchecked() {
                tokio::time::sleep(START_CHECK_TIMEOUT / 100).await;
            }
        };
        tokio::time::timeout(START_CHECK_TIMEOUT, checked).await.is_err()
    }

    /// Lets the member count as checked, once a take-over has begun a timeline with its data.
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
