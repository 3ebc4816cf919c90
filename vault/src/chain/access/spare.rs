//! Data keys that the KMS has wrapped in advance, so that a process can begin to write while the
//! KMS is down. They stay in memory until they are used, and so leave nothing in the store.

use super::wraps::{is_recovery, is_same_key};
use super::{Access, AccessError};
use crate::format::keys::{DataKey, SealedWrap, ServiceError, WrapError};
use crate::proto::{Commit, SealingKey, WrapRef};
use std::sync::{MutexGuard, PoisonError};

/// Enough for a standby that takes over: the log, its snapshots, its node's files, and one retry.
const SPARES: usize = 4;

/// A data key that has sealed nothing, with its wrap under the first provider.
pub(super) type SpareKey = (DataKey, SealedWrap);

impl Access {
    /// Replaces the spare data keys that are used up, or wrapped under an earlier key of the KMS.
    pub(crate) async fn renew_spares(&self) -> Result<(), AccessError> {
        let first = self.providers.first_key().await;
        let first = first.map_err(|source| AccessError::Service { source })?;
        self.spares().retain(|(_, wrap)| first.has_made(&wrap.reference));
        while self.spares().len() < SPARES {
            let key = DataKey::random(&mut **self.entropy());
            let wrap = self.wrap_with(&self.providers, key.sealing_key()).await?;
            self.spares().push((key, wrap));
        }
        Ok(())
    }

    /// A spare data key, wrapped under a key that `head` needs. Any other may have been destroyed.
    pub(crate) fn take_spare(&self, head: &Commit) -> Option<SpareKey> {
        self.spares()
            .pop_if(|(_, wrap)| head.sealing_keys.iter().any(|key| needs(key, &wrap.reference)))
    }

    /// Whether `error` only means that the KMS is away. One that is well, but refuses to open a
    /// wrap, has lost or disabled that key.
    pub async fn is_kms_outage(&self, error: &AccessError) -> bool {
        let is_refusal = |(_, error): &(_, WrapError)| {
            matches!(error, WrapError::Service { source: ServiceError::Refused { .. }, .. })
        };
        let has_refused =
            matches!(error, AccessError::Locked { errors, .. } if errors.iter().any(is_refusal));
        error.is_kms() && !(has_refused && self.providers.first_key().await.is_ok())
    }

    fn spares(&self) -> MutexGuard<'_, Vec<SpareKey>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `sealing_key` is in use, and is wrapped only under the key of `own` and a recovery key.
fn needs(key: &SealingKey, own: &WrapRef) -> bool {
    let mut wraps = key.wraps.iter().filter(|wrap| !is_recovery(wrap, None)).peekable();
    wraps.peek().is_some() && wraps.all(|wrap| is_same_key(wrap, own))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::keys::ProviderKind;

    #[test]
    fn a_key_is_not_needed_once_a_rotation_has_added_another() {
        let wrap = |kind: ProviderKind, key: &str| WrapRef {
            provider_kind: kind.as_str().to_owned(),
            key_id: key.to_owned(),
            ..WrapRef::default()
        };
        let [old, new] = ["old", "new"].map(|key| wrap(ProviderKind::Kms, key));
        let recovery = wrap(ProviderKind::Recovery, "");
        for (wraps, is_needed) in [
            (vec![&old], true),
            (vec![&old, &recovery], true),
            (vec![&new, &old], false),
            (vec![&old, &new], false),
            (vec![&recovery], false),
            (vec![], false),
        ] {
            let sealing_key =
                SealingKey { wraps: wraps.into_iter().cloned().collect(), ..SealingKey::default() };
            assert_eq!(needs(&sealing_key, &old), is_needed, "{sealing_key:?}");
        }
    }
}
