//! Marks the relief chains that a snapshot in the cluster's own chain has followed, so that a
//! restore need not ask about them.

use super::keyless::Keyless;
use holdfast_vault::Vault;
use holdfast_vault::relief::superseded::{MarkedRelief, marked_reliefs};

/// How long a listing counts that has found every chain marked.
const LISTING_MS: i64 = 86_400_000;

impl Keyless {
    /// The chains that a snapshot supersedes if it is taken from now on.
    pub(super) async fn list_unmarked(&mut self, vault: &Vault, now_ms: i64) -> Vec<MarkedRelief> {
        let is_recent = |at_ms: &i64| (*at_ms..at_ms + LISTING_MS).contains(&now_ms);
        self.all_marked_ms = self.all_marked_ms.filter(|at| is_recent(at) && self.relief.is_none());
        if self.all_marked_ms.is_some() {
            return Vec::new();
        }
        match marked_reliefs(vault.store(), vault.access().cluster()).await {
            Ok(mut chains) => {
                let newest = vault.head().number;
                chains.retain(|chain| !chain.is_superseded(chain.newest_commit, newest));
                self.all_marked_ms = chains.is_empty().then_some(now_ms);
                chains
            }
            Err(error) => {
                tracing::warn!(%error, "Cannot look for fallback chains.");
                Vec::new()
            }
        }
    }
}

/// The next round repeats what fails.
pub(super) async fn mark_superseded(vault: &Vault, chains: &[MarkedRelief], snapshot: u64) {
    for chain in chains {
        if let Err(error) = chain.supersede(vault.store(), snapshot).await {
            let cluster = chain.relief.cluster;
            tracing::warn!(%cluster, %error, "Cannot mark this fallback chain as superseded.");
        }
    }
}
