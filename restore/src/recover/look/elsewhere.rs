//! Refuses a new cluster for what the members cannot tell: a cluster that is cut off from this
//! machine still writes to the vault.

use crate::recover::decide::{Situation, Way};
use crate::recover::{RecoverError, failed};

/// Members that give no answer here may still reach the store. `evidence` looks for a sign of them
/// in the vault. That takes time, so it is awaited only if the answer matters.
///
/// # Errors
/// There is such a sign, or the vault cannot be read.
pub async fn check_silence<E: std::error::Error + Send + Sync + 'static>(
    seen: &Situation,
    way: Way,
    evidence: impl Future<Output = Result<Option<String>, E>>,
) -> Result<(), RecoverError> {
    if !matches!(way, Way::Restore | Way::Survivor) || seen.local.living().is_some() {
        return Ok(());
    }
    match evidence.await.map_err(failed)? {
        Some(sign) => Err(RecoverError::Unfit(format!(
            "nothing was changed: the cluster lives, although this machine cannot reach it: {sign}"
        ))),
        None => Ok(()),
    }
}
