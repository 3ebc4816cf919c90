//! Data keys that the KMS has wrapped in advance, so that a process can begin to write while the
//! KMS is down. Each agent publishes the wraps in its record, and the others open them in advance,
//! so that they can read what it writes during the outage, and take over from it.

use super::wraps::{is_recovery, is_same_key};
use super::{Access, AccessError};
use crate::format::keys::{self, DataKey, Keyring, SealedWrap, ServiceError, WrapError};
use crate::format::{SealingKeyId, decode_wrap};
use crate::proto::{Commit, SealingKey, WrapRef};
use bytes::Bytes;
use std::sync::{MutexGuard, PoisonError};

/// For the snapshots, the node's files, and several epochs of the log.
const SPARES: usize = 8;
/// A longer wrap is not published, so that the agent's record stays within its limit.
const PUBLISHED_BYTES: usize = 8 << 10;

#[derive(Default)]
pub(super) struct Spares {
    /// Data keys that have sealed nothing, each with its wrap under the first provider.
    own: Vec<(DataKey, SealedWrap)>,
    /// Those that agents have published.
    published: Keyring,
}

impl Access {
    /// Replaces the spare data keys that are used up, or wrapped under an earlier key of the KMS.
    pub(crate) async fn renew_spares(&self) -> Result<(), AccessError> {
        let first = self.providers.first_key().await;
        let first = first.map_err(|source| AccessError::Service { source })?;
        self.spares().own.retain(|(_, wrap)| first.has_made(&wrap.reference));
        while self.spares().own.len() < SPARES {
            let key = DataKey::random(&mut **self.entropy());
            let wrap = self.wrap_with(&self.providers, key.sealing_key()).await?;
            self.spares().own.push((key, wrap));
        }
        Ok(())
    }

    /// A spare data key, wrapped under a key that `head` needs. Any other may have been destroyed.
    pub(crate) fn take_spare(&self, head: &Commit) -> Option<(DataKey, SealedWrap)> {
        self.spares()
            .own
            .pop_if(|(_, wrap)| head.sealing_keys.iter().any(|key| needs(key, &wrap.reference)))
    }

    /// The wraps of this process's spare data keys, for its agent's record.
    pub fn spare_wraps(&self) -> Vec<Bytes> {
        let spares = self.spares();
        let wraps = spares.own.iter().map(|(_, wrap)| Bytes::copy_from_slice(&wrap.bytes));
        wraps.filter(|wrap| wrap.len() <= PUBLISHED_BYTES).collect()
    }

    /// Opens the spare data keys of these records, and forgets those that they no longer have.
    /// A wrap that the KMS does not open is tried again by the next call.
    pub(crate) async fn open_spares(&self, records: &[Vec<Bytes>]) {
        let (mut known, mut published) = (self.spares().published.clone(), Keyring::new());
        self.spares().own.iter().for_each(|(key, _)| known.insert(key.sealing_key().clone()));
        let wraps = records.iter().flat_map(|wraps| wraps.iter().take(SPARES));
        for wrap in Vec::from_iter(wraps.flat_map(|bytes| decode_wrap(bytes))) {
            let Ok(id) = SealingKeyId::from_bytes(&wrap.sealing_key_id) else { continue };
            if let Some(key) = known.sealing_key(&id) {
                published.insert(key);
            } else if let Ok(opened) =
                self.providers.open(&wrap, id, self.owner(), self.unsealed).await
                && opened.by_first
            {
                published.insert(opened.sealing_key);
            }
        }
        self.spares().published = published;
    }

    /// The data key with this id, if an agent had published it as a spare one.
    pub(super) fn published_spare(&self, id: SealingKeyId) -> Option<keys::SealingKey> {
        self.spares().published.data(&id).map(|key| key.sealing_key().clone())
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

    fn spares(&self) -> MutexGuard<'_, Spares> {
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
