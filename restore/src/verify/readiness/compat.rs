//! Released ways to look at a store. Holdfast itself reports damage to the store's account.

use super::{Findings, Holdings};
use holdfast_vault::Vault;
use holdfast_vault::chain::Chain;
use holdfast_vault::snapshot::SnapshotError;

impl Holdings {
    /// Looks into a store. `suspects`: objects that were found damaged before.
    ///
    /// # Errors
    /// It cannot be read, or the keys do not open its newest state.
    pub async fn find(chain: &Chain, suspects: &[String]) -> Result<Holdings, SnapshotError> {
        chain.damage().adopt_findings(suspects.to_vec());
        Holdings::of(chain).await
    }
}

impl Findings {
    /// Reads the state of a vault. For `suspects` see [`Holdings::find`].
    pub async fn gather(vault: &Vault, suspects: &[String], now_ms: i64) -> Findings {
        vault.chain().damage().report(suspects.to_vec());
        Findings::of(vault, now_ms).await
    }
}
