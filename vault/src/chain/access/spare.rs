//! Data seeds that the KMS has wrapped in advance, so that a process can begin to write while the
//! KMS is down. They stay in memory until they are used, and so leave nothing in the store.

use super::{Access, AccessError};
use crate::format::keys::{DataSeed, SealedWrap};
use crate::proto::{Commit, WrapRef};
use std::sync::{MutexGuard, PoisonError};

/// Enough for a standby that takes over: the log, its snapshots, its node's files, and one retry.
const SPARES: usize = 4;

/// A data seed that has sealed nothing, with its wrap under the first provider.
pub(super) type SpareKey = (DataSeed, SealedWrap);

impl Access {
    /// Replaces the spare seeds that are used up, or wrapped under an earlier key of the KMS.
    pub(crate) async fn renew_spares(&self) -> Result<(), AccessError> {
        let first = self.providers.first_key().await;
        let first = first.map_err(|source| AccessError::Service { source })?;
        self.spares().retain(|(_, wrap)| first.has_made(&wrap.reference));
        while self.spares().len() < SPARES {
            let seed = DataSeed::random(&mut **self.entropy());
            let wrap = self.wrap_with(&self.providers, seed.seed()).await?;
            self.spares().push((seed, wrap));
        }
        Ok(())
    }

    /// A spare seed under a key that `head` still uses. Any other key may have been destroyed since.
    pub(crate) fn take_spare(&self, head: &Commit) -> Option<SpareKey> {
        let is_in_use = |own: &WrapRef| {
            head.seeds.iter().flat_map(|seed| &seed.wraps).any(|used| {
                (&used.provider_kind, &used.provider_name, &used.key_id)
                    == (&own.provider_kind, &own.provider_name, &own.key_id)
            })
        };
        self.spares().pop_if(|(_, wrap)| is_in_use(&wrap.reference))
    }

    fn spares(&self) -> MutexGuard<'_, Vec<SpareKey>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
