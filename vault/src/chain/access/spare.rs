//! Data keys that the KMS has wrapped in advance, so that a process can begin to write while the
//! KMS is down. Each agent publishes the wraps in its record, and the others open them in advance,
//! so that they can read what it writes during the outage, and take over from it.

use super::wraps::{is_recovery, is_same_key};
use super::{Access, AccessError};
use crate::format::keys::{
    DataKey, Keyring, ProviderKind, SealedWrap, SealingKey, ServiceError, WrapError,
};
use crate::format::{SealingKeyId, decode_wrap};
use crate::proto::{Commit, WrapRef};
use bytes::Bytes;
use std::sync::{MutexGuard, PoisonError};

/// For the snapshots, the node's files, and several epochs of the log.
const SPARES: usize = 8;
/// A longer wrap is not published, so that the agent's record stays within its limit.
const PUBLISHED_BYTES: usize = 8 << 10;

/// A data key that has sealed nothing, with its wrap under the first provider.
type Spare = (DataKey, SealedWrap);

#[derive(Default)]
pub(super) struct Spares {
    own: Vec<Spare>,
    /// Those that agents have published.
    published: Keyring,
}

impl Access {
    /// Fills up the spare data keys under the present key of the KMS. Those under an earlier key
    /// stay while `head` needs that, since the new ones are of no use in an outage until then.
    pub(crate) async fn renew_spares(&self, head: &Commit) -> Result<(), AccessError> {
        let first = self.providers.first_key().await;
        let first = first.map_err(|source| AccessError::Service { source })?;
        let is_current = |(_, wrap): &Spare| first.has_made(&wrap.reference);
        let mut earlier = 0..SPARES;
        self.spares().own.retain(|spare| {
            is_current(spare) || needs(head, &spare.1.reference) && earlier.next().is_some()
        });
        while self.spares().own.iter().filter(|spare| is_current(spare)).count() < SPARES {
            let key = DataKey::random(&mut **self.entropy());
            let wrap = self.wrap_with(&self.providers, key.sealing_key()).await?;
            self.spares().own.push((key, wrap));
        }
        Ok(())
    }

    /// A data key that has sealed nothing, and its wrap under the first provider. The oldest spare
    /// one comes first, because the other agents have it open.
    pub(crate) async fn new_data_key(
        &self,
        head: &Commit,
    ) -> (DataKey, Result<SealedWrap, AccessError>) {
        let has_spares = !self.spares().own.is_empty();
        if has_spares
            && let Ok(first) = self.providers.first_key().await
            && let Some(spare) = self.take_spare(|wrap| first.has_made(wrap))
        {
            return (spare.0, Ok(spare.1));
        }
        let key = DataKey::random(&mut **self.entropy());
        let wrapped = self.wrap_with(&self.providers, key.sealing_key()).await;
        // A key of the KMS that the vault does not need may have been destroyed.
        if wrapped.as_ref().is_err_and(AccessError::is_kms)
            && let Some(spare) = self.take_spare(|wrap| needs(head, wrap))
        {
            return (spare.0, Ok(spare.1));
        }
        (key, wrapped)
    }

    fn take_spare(&self, is_usable: impl Fn(&WrapRef) -> bool) -> Option<Spare> {
        self.spares().own.extract_if(.., |(_, wrap)| is_usable(&wrap.reference)).next()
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
        let wraps = records.iter().flat_map(|wraps| wraps.iter().take(2 * SPARES));
        let wraps = wraps.flat_map(|bytes| decode_wrap(bytes));
        for wrap in
            Vec::from_iter(wraps.filter(|it| it.provider_kind == ProviderKind::Kms.as_str()))
        {
            let Ok(id) = SealingKeyId::from_bytes(&wrap.sealing_key_id) else { continue };
            if let Some(key) = known.sealing_key(&id) {
                published.insert(key);
            } else if let Ok(opened) =
                self.providers.open(&wrap, id, self.owner(), self.unsealed).await
            {
                published.insert(opened.sealing_key);
            }
        }
        self.spares().published = published;
    }

    /// The data key with this id, if an agent had published it as a spare one.
    pub(super) fn published_spare(&self, id: SealingKeyId) -> Option<SealingKey> {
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

/// Whether a sealing key in use is wrapped only under the key of `own` and a recovery key.
fn needs(head: &Commit, own: &WrapRef) -> bool {
    head.sealing_keys.iter().any(|key| {
        let mut wraps = key.wraps.iter().filter(|wrap| !is_recovery(wrap, None)).peekable();
        wraps.peek().is_some() && wraps.all(|wrap| is_same_key(wrap, own))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::SealingKey;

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
            let head = Commit { sealing_keys: vec![sealing_key], ..Commit::default() };
            assert_eq!(needs(&head, &old), is_needed, "{:?}", head.sealing_keys);
        }
    }
}
