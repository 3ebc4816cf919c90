//! Released constructors of [`Restorable`]. Holdfast itself calls [`Restorable::of`].

use super::{Restorable, Scope};
use crate::chain::{Chain, ChainError};
use crate::data::log::Log;
use crate::data::snapshot::SnapshotError;

impl Restorable {
    /// Lists the store and finds out, without the damage that agents and checks have recorded.
    pub async fn find(chain: &Chain) -> Result<Restorable, SnapshotError> {
        Restorable::with_log(chain, Log::list_ends(chain)).await
    }

    /// Like [`Restorable::suspecting`], for a caller who wants only the newest state. Unless
    /// something is wrong with that, `spans` and `broken` say nothing of older snapshots.
    pub async fn newest_only(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
        suspects: &[String],
    ) -> Result<Restorable, SnapshotError> {
        chain.damage().adopt_findings(suspects.to_vec());
        Restorable::with_listing(chain, Scope::Newest, log).await
    }

    /// Like [`Restorable::find`], with a log that the caller lists.
    pub async fn with_log(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
    ) -> Result<Restorable, SnapshotError> {
        Restorable::suspecting(chain, log, &[]).await
    }

    /// Like [`Restorable::with_log`], but reads the named objects, which were found damaged before.
    pub async fn suspecting(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
        suspects: &[String],
    ) -> Result<Restorable, SnapshotError> {
        chain.damage().adopt_findings(suspects.to_vec());
        Restorable::with_listing(chain, Scope::All, log).await
    }

    /// Like [`Restorable::suspecting`], with the damage that agents and checks have recorded.
    pub async fn with_recorded_damage(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
    ) -> Result<Restorable, SnapshotError> {
        Restorable::with_listing(chain, Scope::All, log).await
    }
}
