//! Finds, opens and repairs the wraps of sealing keys.
//!
//! Each wrap is stored twice, with the same bytes under two names, because everything sealed under
//! a sealing key depends on these few hundred bytes. The second copy is read if the first is
//! missing or does not open. Wraps that the head lists are read by name, others are found by
//! listing. A sealing key counts as lost only if every copy of every wrap that the head lists is
//! missing by name: a listing may be stale, and any other error may be temporary.

use super::{Access, AccessError};
use crate::format::keys::{KeyName, OpenedKey, ProviderKind, Recipient, SealingKey, WrapError};
use crate::format::{SealingKeyId, WrapId, decode_wrap, hex};
use crate::proto::{Wrap, WrapRef};
use crate::store::StoreError;
use bytes::Bytes;
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::PoisonError;

/// Longest wrap that is read.
pub(crate) const WRAP_LIMIT: u64 = 1 << 20;
/// Copies of each wrap.
pub(super) const COPIES: u32 = 2;
/// Maximum number of wraps of one sealing key in a listing.
const LIST_LIMIT: usize = 10_000;
/// Wraps that are repaired concurrently.
const WINDOW: usize = 8;

/// A sealing key, with the digest of its wrap if that is for the recovery key.
type Opened = (OpenedKey, Option<super::Digest>);

/// The configured key that has opened a sealing key.
#[derive(Debug, Clone)]
pub(crate) struct Opener {
    pub(super) key_kind: &'static str,
    pub(crate) key: KeyName,
    /// Whether that is the first provider. A KMS may have used an earlier version of its key.
    pub(crate) is_first: bool,
}

impl Opener {
    pub(crate) fn is_recovery_key(&self) -> bool {
        self.key.kind == ProviderKind::Recovery
    }
}

/// What the attempts to open wraps returned.
#[derive(Default)]
struct Attempts {
    /// Why an existing wrap does not open.
    errors: Vec<(String, WrapError)>,
    /// Why a copy could not be read.
    failed: Option<StoreError>,
}

impl Access {
    /// Records which wraps a head lists, so that they are read by name.
    pub(crate) fn set_known_wraps(&self, sealing_keys: &[crate::proto::SealingKey]) {
        let ids = |key: &crate::proto::SealingKey| -> Vec<(WrapId, Bytes)> {
            let wraps = key.wraps.iter().chain(&key.condemned_wraps);
            wraps
                .filter_map(|wrap| {
                    Some((WrapId::from_bytes(&wrap.wrap_id).ok()?, wrap.sha256.clone()))
                })
                .collect()
        };
        let known = sealing_keys.iter().filter_map(|key| {
            let id = SealingKeyId::from_bytes(&key.id).ok()?;
            Some((id, ids(key)))
        });
        *self.known_wraps.write().unwrap_or_else(PoisonError::into_inner) = known.collect();
    }

    /// Opens a sealing key by one of its wraps: first those that the head lists, then those that a
    /// listing shows (before a head was read, there are only these). After a rewrap, old wraps
    /// remain beside the new ones for a while, so a wrap under the first key is preferred.
    pub(super) async fn open_wraps(
        &self,
        sealing_key: SealingKeyId,
    ) -> Result<SealingKey, AccessError> {
        let known: Vec<WrapId> =
            self.known_wraps(sealing_key).into_iter().map(|(id, _)| id).collect();
        let mut attempts = Attempts::default();
        let first =
            if known.is_empty() { self.wraps_listed_ahead(sealing_key) } else { known.clone() };
        let mut opened = self.try_wraps(sealing_key, &first, &mut attempts).await;
        if opened.is_none() {
            let mut listed: Vec<WrapId> = self.list_wraps(sealing_key).await?.into_iter().collect();
            listed.retain(|wrap| !first.contains(wrap));
            opened = self.try_wraps(sealing_key, &listed, &mut attempts).await;
        }
        if let Some((opened, recovered)) = opened {
            self.record_opened(&opened);
            self.recovered
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(recovered.map(|digest| (sealing_key, digest)));
            return Ok(opened.sealing_key);
        }
        Err(match attempts {
            Attempts { failed: Some(error), .. } => error.into(),
            Attempts { errors, .. } if !errors.is_empty() => {
                AccessError::Locked { sealing_key, errors }
            }
            _ if known.is_empty() => AccessError::NoWrap { sealing_key },
            _ => AccessError::WrapsGone { sealing_key, wraps: known.len() },
        })
    }

    /// Fails unless a stored wrap opens the sealing key, even if this process has it in memory.
    pub(crate) async fn try_key(&self, key: SealingKeyId) -> Result<(), AccessError> {
        self.open_wraps(key).await.map(drop)
    }

    fn known_wraps(&self, key: SealingKeyId) -> Vec<(WrapId, Bytes)> {
        let known = self.known_wraps.read().unwrap_or_else(PoisonError::into_inner);
        known.get(&key).cloned().unwrap_or_default()
    }

    /// Opens the sealing key of an object whose digest no commit has. Whoever knows the recovery
    /// recipient can wrap a sealing key of their own for it, so such a wrap counts only if the head
    /// has its digest.
    #[crate::boxed]
    pub(crate) async fn ensure_listed_key(
        &self,
        sealing_key: SealingKeyId,
    ) -> Result<(), AccessError> {
        self.ensure_key(sealing_key).await?;
        let recovered = || self.recovered.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(used) = recovered().get(&sealing_key).copied() else { return Ok(()) };
        let known = self.known_wraps(sealing_key);
        if known.iter().any(|(_, digest)| digest[..] == used) {
            return Ok(());
        }
        // It may have been opened before the head was known, by a wrap that a rewrap has left.
        for (wrap, digest) in known {
            for name in self.names.wrap(sealing_key, wrap) {
                let listed = WrapRef { sha256: digest.clone(), ..WrapRef::default() };
                let Some(bytes) = self.read_copy(&name, &listed).await? else { continue };
                if let Ok(opened) = self
                    .providers
                    .open_bytes(&bytes, sealing_key, self.owner(), self.unsealed)
                    .await
                {
                    self.keyring
                        .write()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(opened.sealing_key);
                    recovered().remove(&sealing_key);
                    return Ok(());
                }
            }
        }
        Err(AccessError::NoWrap { sealing_key })
    }

    async fn list_wraps(&self, key: SealingKeyId) -> Result<BTreeSet<WrapId>, StoreError> {
        let [first, second] = self.names.sealing_key(key);
        let list = |folder| self.store.list_all(folder, LIST_LIMIT);
        let (first, second) = match futures::join!(list(&first), list(&second)) {
            // Each folder has all wraps.
            (Ok(listed), Err(_)) | (Err(_), Ok(listed)) if !listed.is_empty() => {
                (listed, Vec::new())
            }
            (first, second) => (first?, second?),
        };
        let id = |name: &str| name.rsplit('/').next()?.parse::<WrapId>().ok();
        Ok(first.iter().chain(&second).filter_map(|item| id(&item.name)).collect())
    }

    /// Returns the first wrap that the first provider opens, or else the first that any provider
    /// opens.
    async fn try_wraps(
        &self,
        key: SealingKeyId,
        wraps: &[WrapId],
        attempts: &mut Attempts,
    ) -> Option<Opened> {
        let mut by_another = None;
        for wrap in wraps {
            match self.try_wrap(key, *wrap, attempts).await {
                Some(opened) if opened.0.by_first => return Some(opened),
                Some(opened) => {
                    by_another.get_or_insert(opened);
                }
                None => {}
            }
        }
        by_another
    }

    /// Opens one wrap; reads the second copy if the first is missing or does not open.
    async fn try_wrap(
        &self,
        key: SealingKeyId,
        wrap: WrapId,
        attempts: &mut Attempts,
    ) -> Option<Opened> {
        let (names, mut before) = (self.names.wrap(key, wrap), None::<Bytes>);
        if let Some((_, sha256)) = self.known_wraps(key).iter().find(|(id, _)| *id == wrap) {
            self.store.keep(&names[0], 0, sha256).await;
        }
        for name in names {
            let bytes = match self.get_once_ahead(&name, WRAP_LIMIT).await {
                Ok(bytes) if before.as_ref() == Some(&bytes) => continue,
                Ok(bytes) => bytes,
                // Missing, or swept by a prune after the listing.
                Err(StoreError::NotFound { .. }) => continue,
                Err(error) => {
                    tracing::warn!(seed = %key, name, %error, "cannot read a copy of a wrapped key");
                    attempts.failed.get_or_insert(error);
                    continue;
                }
            };
            let opened = self.providers.open_bytes(&bytes, key, self.owner(), self.unsealed);
            match opened.await {
                Ok(opened) => {
                    let kind =
                        decode_wrap(&bytes).map(|wrap| wrap.provider_kind).unwrap_or_default();
                    return Some((
                        opened,
                        (kind == ProviderKind::Recovery.as_str()).then(|| super::sha256(&bytes)),
                    ));
                }
                Err(error) => attempts.errors.push((name, error)),
            }
            before = Some(bytes);
        }
        None
    }

    fn record_opened(&self, opened: &OpenedKey) {
        let sealing_key = opened.sealing_key.id();
        let mut all = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if !opened.by_first && !all.values().any(|known| known.key == opened.by) {
            tracing::warn!(
                seed = %sealing_key,
                by = %opened.by,
                "this data key was opened with a key that is not the first in the key file: keep \
                 that key until `holdfast vault keys` calls it not needed"
            );
        }
        let key_kind = match opened.sealing_key.kind() {
            crate::proto::SealingKeyKind::Index => "index",
            _ => "data",
        };
        all.insert(
            sealing_key,
            Opener { key_kind, key: opened.by.clone(), is_first: opened.by_first },
        );
    }

    /// The key that has opened a sealing key; `None`: it is not open, or this process has created
    /// it.
    pub(crate) fn opener(&self, key: SealingKeyId) -> Option<Opener> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner).get(&key).cloned()
    }

    /// Reads the wraps in use of these sealing keys. Wraps that cannot be read under either name
    /// are left out, so that the caller can continue without them.
    pub(crate) async fn read_wraps(&self, sealing_keys: &[crate::proto::SealingKey]) -> Vec<Wrap> {
        let mut wraps = Vec::new();
        for key in sealing_keys {
            for wrap in &key.wraps {
                for name in self.wrap_names(key, wrap) {
                    match self.read_copy(&name, wrap).await {
                        Ok(None) => {
                            tracing::warn!(name, "a copy of a wrapped key is missing or damaged");
                        }
                        Err(error) => tracing::warn!(%error, "cannot read a copy of a wrapped key"),
                        Ok(Some(bytes)) => {
                            match decode_wrap(&bytes) {
                                Ok(found) => wraps.push(found),
                                Err(error) => {
                                    tracing::warn!(name, %error, "cannot decode a wrapped key");
                                }
                            }
                            break;
                        }
                    }
                }
            }
        }
        wraps
    }

    /// Reads one copy of a wrap; `None`: it is missing, or its bytes are not those that were
    /// written.
    pub(crate) async fn read_copy(
        &self,
        name: &str,
        wrap: &WrapRef,
    ) -> Result<Option<Bytes>, StoreError> {
        match self.store.get(name, WRAP_LIMIT).await {
            Ok(bytes) if super::sha256(&bytes)[..] == wrap.sha256[..] => Ok(Some(bytes)),
            Ok(_) | Err(StoreError::NotFound { .. } | StoreError::Size { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Restores missing or damaged copies of wraps from the other copy, and returns the sealing
    /// keys that have no wrap left. Errors are logged and left to the next run, since no other work
    /// depends on the repair.
    pub(crate) async fn repair_wraps(
        &self,
        sealing_keys: &[crate::proto::SealingKey],
    ) -> BTreeSet<Bytes> {
        let mut wraps = Vec::new();
        for key in sealing_keys {
            let with = |wrap: &WrapRef| (key.id.clone(), self.wrap_names(key, wrap), wrap.clone());
            wraps.extend(key.wraps.iter().map(with));
        }
        let mended: Vec<(Bytes, Result<bool, StoreError>)> = futures::stream::iter(wraps)
            .map(|(key, names, wrap)| async move { (key, self.repair_wrap(names, wrap).await) })
            .buffer_unordered(WINDOW)
            .collect()
            .await;
        let mut perhaps = BTreeSet::new();
        for (key, mended) in mended {
            match mended {
                Ok(false) => continue,
                Ok(true) => {}
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "cannot check the copies of a wrapped key; the next run tries again"
                    );
                }
            }
            perhaps.insert(key);
        }
        let mut gone = BTreeSet::new();
        for key in sealing_keys.iter().filter(|key| !perhaps.contains(&key.id)) {
            if self.is_key_lost(key).await {
                gone.insert(key.id.clone());
            }
        }
        gone
    }

    /// Whether at least one copy is sound. The other one is restored from it.
    async fn repair_wrap(&self, names: [String; 2], wrap: WrapRef) -> Result<bool, StoreError> {
        let [name, copy] = names;
        let first = self.read_copy(&name, &wrap).await?;
        let second = self.read_copy(&copy, &wrap).await?;
        let (to, bytes) = match (first, second) {
            (Some(_), Some(_)) => return Ok(true),
            (Some(bytes), None) => (copy, bytes),
            (None, Some(bytes)) => (name, bytes),
            (None, None) => {
                tracing::error!(name, copy, "both copies of a wrapped key are missing or damaged");
                return Ok(false);
            }
        };
        self.store.put(&to, bytes).await?;
        tracing::warn!(
            name = to,
            "restored a missing or damaged copy of a wrapped key from the other copy"
        );
        Ok(true)
    }

    /// Whether a sealing key in use has no wrap left: every copy of every wrap that the head lists
    /// is missing by name. After any other error the answer is no.
    pub(crate) async fn is_key_lost(&self, key: &crate::proto::SealingKey) -> bool {
        let Some(first) = key.wraps.first() else { return false };
        !self.store.keep(&self.wrap_names(key, first)[0], 0, &first.sha256).await
            && self.are_lost(key, key.wraps.iter().chain(&key.condemned_wraps)).await
    }

    /// Whether every copy of these wraps is missing by name. After any other error the answer is
    /// no.
    pub(crate) async fn are_lost(
        &self,
        key: &crate::proto::SealingKey,
        wraps: impl IntoIterator<Item = &WrapRef>,
    ) -> bool {
        let names: Vec<String> =
            wraps.into_iter().flat_map(|wrap| self.wrap_names(key, wrap)).collect();
        for name in names {
            if !self.store.head(&name).await.is_err_and(|error| error.is_not_found()) {
                return false;
            }
        }
        true
    }

    /// Whether the condemned wraps of a sealing key are needed, because one that replaced them is
    /// lost.
    pub(crate) async fn needs_condemned(&self, key: &crate::proto::SealingKey) -> bool {
        let is_own = |wrap: &&WrapRef| !is_recovery(wrap, None);
        let own: Vec<&WrapRef> = key.wraps.iter().filter(is_own).collect();
        !own.is_empty() && !key.condemned_wraps.is_empty() && self.are_lost(key, own).await
    }

    /// The store names of a wrap that a commit lists.
    pub(crate) fn wrap_names(&self, key: &crate::proto::SealingKey, wrap: &WrapRef) -> [String; 2] {
        let key = hex(&key.id);
        let wrap = hex(&wrap.wrap_id);
        self.names.keys().map(|folder| format!("{folder}/{key}/{wrap}"))
    }
}

/// Whether both are made with the same version of the same key.
pub(crate) fn is_same_key(one: &WrapRef, other: &WrapRef) -> bool {
    (&one.provider_kind, &one.provider_name, &one.key_id)
        == (&other.provider_kind, &other.provider_name, &other.key_id)
}

/// Whether a wrap is for a recovery key; with `recipient`, for that one.
pub(crate) fn is_recovery(wrap: &WrapRef, recipient: Option<Recipient>) -> bool {
    wrap.provider_kind == ProviderKind::Recovery.as_str()
        && recipient.is_none_or(|recipient| recipient.key_id() == wrap.key_id)
}
