//! Refuses a new cluster for what the members cannot tell: a cluster that is cut off from this
//! machine still writes to the vault, or another store has a newer state.

use holdfast_vault::Vault;
use holdfast_vault::restorable::{RecoveryPoint, Restorable, Scope, Span};
use holdfast_vault::snapshot::SnapshotError;

use super::survey::Request;
use crate::recover::decide::{Situation, Way};
use crate::recover::{RecoverError, failed};

/// A state that another store has beyond the vault's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewerState {
    /// Its revision.
    pub revision: i64,
    /// Where it is, and how to choose it.
    pub text: String,
}

impl NewerState {
    /// A new cluster must not begin below this state, unless the operator has chosen.
    ///
    /// # Errors
    /// It would.
    pub fn check(&self, seen: &Situation, way: Way) -> Result<(), RecoverError> {
        match (way, seen.local.data()) {
            _ if seen.has_moment || seen.keeps_survivor => Ok(()),
            (Way::Restore, _) => Err(self.refusal(&format!("--revision {}", seen.revision))),
            (Way::Survivor, Some(own)) if own.revision < self.revision => {
                Err(self.refusal("--survivor"))
            }
            _ => Ok(()),
        }
    }

    /// The check for k3s and rke2, whose members are not asked. `revision` is to be restored.
    ///
    /// # Errors
    /// The node neither joins, nor was a moment chosen.
    pub fn check_distribution(&self, request: &Request, revision: i64) -> Result<(), RecoverError> {
        if request.has_moment || request.keeps_data || request.join.is_some() {
            return Ok(());
        }
        Err(self.refusal(&format!("--revision {revision}")))
    }

    fn refusal(&self, flag: &str) -> RecoverError {
        RecoverError::Unfit(format!("{}, or give {flag} to do without it", self.text))
    }
}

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

/// What a store can restore at its end.
///
/// # Errors
/// It cannot be read.
pub async fn newest_state(vault: &Vault) -> Result<Restorable, SnapshotError> {
    Restorable::of(vault.chain(), Scope::Newest).await
}

/// The end of `copy`, if it lies beyond the `newest` span of `vault`.
///
/// # Errors
/// The copy cannot be read.
pub async fn newer_in(
    copy: &Vault,
    vault: &Vault,
    newest: &Span,
) -> Result<Option<RecoveryPoint>, SnapshotError> {
    let is_newer = |span: &Span| match span.base.lineage_id == newest.base.lineage_id {
        true => span.end().revision > newest.end().revision,
        false => copy.head().number > vault.head().number,
    };
    Ok(newest_state(copy).await?.newest.filter(is_newer).map(|span| span.end()))
}
