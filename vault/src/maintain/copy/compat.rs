//! Released ways to start a copy. Holdfast itself reports damage to the target's account.

use super::{CopyError, CopyMark, CopyMode, CopyReport};
use crate::data::vault::Vault;
use crate::store::Store;

impl Vault {
    /// Like [`Vault::copy_to`], but reads the named objects in the target in any mode.
    pub async fn copy_suspecting(
        &mut self,
        target: &Store,
        mode: CopyMode,
        suspects: &[String],
    ) -> Result<CopyReport, CopyError> {
        self.copy_since(target, mode, suspects, CopyMark::default()).await
    }

    /// Like [`Vault::copy_suspecting`], but takes the log and the packs before the mark of an
    /// earlier copy to be in the target, unless the objects at that mark are gone. Without a new
    /// commit, it takes all other objects to be there too.
    #[crate::boxed(?Send)]
    pub async fn copy_since(
        &mut self,
        target: &Store,
        mode: CopyMode,
        suspects: &[String],
        earlier: CopyMark,
    ) -> Result<CopyReport, CopyError> {
        target.damage().report(suspects.to_vec());
        self.copy_after(target, mode, earlier).await
    }
}
