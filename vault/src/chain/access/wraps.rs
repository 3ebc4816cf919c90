//! Finds, opens and repairs the wraps of seeds.
//!
//! Each wrap is stored twice, with the same bytes under two names, because everything sealed under
//! a seed depends on these few hundred bytes. The second copy is read if the first is missing or
//! does not open. Wraps that the head lists are read by name, others are found by listing. A seed
//! counts as lost only if every copy of every wrap that the head lists is missing by name: a
//! listing may be stale, and any other error may be temporary.

use super::{Access, AccessError};
use crate::format::keys::{KeyName, OpenedSeed, ProviderKind, Recipient, Seed, WrapError};
use crate::format::{SeedId, WrapId, decode_wrap, hex};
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
/// Maximum number of wraps of one seed in a listing.
const LIST_LIMIT: usize = 10_000;
/// Wraps that are repaired concurrently.
const WINDOW: usize = 8;

/// A seed, with the digest of its wrap if that is for the recovery key.
type Opened = (OpenedSeed, Option<super::Digest>);

/// The configured key that has opened a seed.
#[derive(Debug, Clone)]
pub(crate) struct Opener {
    pub(super) seed_kind: &'static str,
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
    pub(crate) fn set_known_wraps(&self, seeds: &[crate::proto::Seed]) {
        let ids = |seed: &crate::proto::Seed| -> Vec<(WrapId, Bytes)> {
            let wraps = seed.wraps.iter().chain(&seed.condemned_wraps);
            wraps
                .filter_map(|wrap| {
                    Some((WrapId::from_bytes(&wrap.wrap_id).ok()?, wrap.sha256.clone()))
                })
                .collect()
        };
        let known = seeds.iter().filter_map(|seed| {
            let id = SeedId::from_bytes(&seed.seed_id).ok()?;
            Some((id, ids(seed)))
        });
        *self.known_wraps.write().unwrap_or_else(PoisonError::into_inner) = known.collect();
    }

    /// Opens a seed by one of its wraps: first those that the head lists, then those that a listing
    /// shows (before a head was read, there are only these). After a rewrap, old wraps remain
    /// beside the new ones for a while, so a wrap under the first key is preferred.
    pub(super) async fn open_wraps(&self, seed: SeedId) -> Result<Seed, AccessError> {
        let known: Vec<WrapId> = self.known_wraps(seed).into_iter().map(|(id, _)| id).collect();
        let mut attempts = Attempts::default();
        let first = if known.is_empty() { self.wraps_listed_ahead(seed) } else { known.clone() };
        let mut opened = self.try_wraps(seed, &first, &mut attempts).await;
        if opened.is_none() {
            let mut listed: Vec<WrapId> = self.list_wraps(seed).await?.into_iter().collect();
            listed.retain(|wrap| !first.contains(wrap));
            opened = self.try_wraps(seed, &listed, &mut attempts).await;
        }
        if let Some((opened, recovered)) = opened {
            self.record_opened(&opened);
            self.recovered
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(recovered.map(|digest| (seed, digest)));
            return Ok(opened.seed);
        }
        Err(match attempts {
            Attempts { failed: Some(error), .. } => error.into(),
            Attempts { errors, .. } if !errors.is_empty() => AccessError::Locked { seed, errors },
            _ if known.is_empty() => AccessError::NoWrap { seed },
            _ => AccessError::WrapsGone { seed, wraps: known.len() },
        })
    }

    /// Fails unless a stored wrap opens the seed, even if this process has it in memory.
    pub(crate) async fn try_seed(&self, seed: SeedId) -> Result<(), AccessError> {
        self.open_wraps(seed).await.map(drop)
    }

    fn known_wraps(&self, seed: SeedId) -> Vec<(WrapId, Bytes)> {
        let known = self.known_wraps.read().unwrap_or_else(PoisonError::into_inner);
        known.get(&seed).cloned().unwrap_or_default()
    }

    /// Opens the seed of an object whose digest no commit has. Whoever knows the recovery recipient
    /// can wrap a seed of their own for it, so such a wrap counts only if the head has its digest.
    #[crate::boxed]
    pub(crate) async fn ensure_listed_seed(&self, seed: SeedId) -> Result<(), AccessError> {
        self.ensure_seed(seed).await?;
        let recovered = || self.recovered.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(used) = recovered().get(&seed).copied() else { return Ok(()) };
        let known = self.known_wraps(seed);
        if known.iter().any(|(_, digest)| digest[..] == used) {
            return Ok(());
        }
        // It may have been opened before the head was known, by a wrap that a rewrap has left.
        for (wrap, digest) in known {
            for name in self.names.wrap(seed, wrap) {
                let listed = WrapRef { sha256: digest.clone(), ..WrapRef::default() };
                let Some(bytes) = self.read_copy(&name, &listed).await? else { continue };
                if let Ok(opened) =
                    self.providers.open_bytes(&bytes, seed, self.owner(), self.unsealed).await
                {
                    self.keyring
                        .write()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(opened.seed);
                    recovered().remove(&seed);
                    return Ok(());
                }
            }
        }
        Err(AccessError::NoWrap { seed })
    }

    async fn list_wraps(&self, seed: SeedId) -> Result<BTreeSet<WrapId>, StoreError> {
        let [first, second] = self.names.seed(seed);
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
        seed: SeedId,
        wraps: &[WrapId],
        attempts: &mut Attempts,
    ) -> Option<Opened> {
        let mut by_another = None;
        for wrap in wraps {
            match self.try_wrap(seed, *wrap, attempts).await {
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
        seed: SeedId,
        wrap: WrapId,
        attempts: &mut Attempts,
    ) -> Option<Opened> {
        let (names, mut before) = (self.names.wrap(seed, wrap), None::<Bytes>);
        if let Some((_, sha256)) = self.known_wraps(seed).iter().find(|(id, _)| *id == wrap) {
            self.store.keep(&names[0], 0, sha256).await;
        }
        for name in names {
            let bytes = match self.get_once_ahead(&name, WRAP_LIMIT).await {
                Ok(bytes) if before.as_ref() == Some(&bytes) => continue,
                Ok(bytes) => bytes,
                // Missing, or swept by a prune after the listing.
                Err(StoreError::NotFound { .. }) => continue,
                Err(error) => {
                    tracing::warn!(%seed, name, %error, "cannot read a copy of a wrapped key");
                    attempts.failed.get_or_insert(error);
                    continue;
                }
            };
            let opened = self.providers.open_bytes(&bytes, seed, self.owner(), self.unsealed);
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

    fn record_opened(&self, opened: &OpenedSeed) {
        let seed = opened.seed.id();
        let mut all = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if !opened.by_first && !all.values().any(|known| known.key == opened.by) {
            tracing::warn!(
                %seed,
                by = %opened.by,
                "this data key was opened with a key that is not the first in the key file: keep \
                 that key until `holdfast vault keys` calls it not needed"
            );
        }
        let seed_kind = match opened.seed.kind() {
            crate::proto::SeedKind::Index => "index",
            _ => "data",
        };
        all.insert(seed, Opener { seed_kind, key: opened.by.clone(), is_first: opened.by_first });
    }

    /// The key that has opened a seed; `None`: it is not open, or this process has created it.
    pub(crate) fn opener(&self, seed: SeedId) -> Option<Opener> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner).get(&seed).cloned()
    }

    /// Reads the wraps in use of these seeds. Wraps that cannot be read under either name are left
    /// out, so that the caller can continue without them.
    pub(crate) async fn read_wraps(&self, seeds: &[crate::proto::Seed]) -> Vec<Wrap> {
        let mut wraps = Vec::new();
        for seed in seeds {
            for wrap in &seed.wraps {
                for name in self.wrap_names(seed, wrap) {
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

    /// Restores missing or damaged copies of wraps from the other copy, and returns the seeds that
    /// have no wrap left. Errors are logged and left to the next run, since no other work depends
    /// on the repair.
    pub(crate) async fn repair_wraps(&self, seeds: &[crate::proto::Seed]) -> BTreeSet<Bytes> {
        let mut wraps = Vec::new();
        for seed in seeds {
            let with =
                |wrap: &WrapRef| (seed.seed_id.clone(), self.wrap_names(seed, wrap), wrap.clone());
            wraps.extend(seed.wraps.iter().map(with));
        }
        let mended: Vec<(Bytes, Result<bool, StoreError>)> = futures::stream::iter(wraps)
            .map(|(seed, names, wrap)| async move { (seed, self.repair_wrap(names, wrap).await) })
            .buffer_unordered(WINDOW)
            .collect()
            .await;
        let mut perhaps = BTreeSet::new();
        for (seed, mended) in mended {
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
            perhaps.insert(seed);
        }
        let mut gone = BTreeSet::new();
        for seed in seeds.iter().filter(|seed| !perhaps.contains(&seed.seed_id)) {
            if self.is_seed_lost(seed).await {
                gone.insert(seed.seed_id.clone());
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

    /// Whether a seed in use has no wrap left: every copy of every wrap that the head lists is
    /// missing by name. After any other error the answer is no.
    pub(crate) async fn is_seed_lost(&self, seed: &crate::proto::Seed) -> bool {
        let Some(first) = seed.wraps.first() else { return false };
        !self.store.keep(&self.wrap_names(seed, first)[0], 0, &first.sha256).await
            && self.are_lost(seed, seed.wraps.iter().chain(&seed.condemned_wraps)).await
    }

    /// Whether every copy of these wraps is missing by name. After any other error the answer is
    /// no.
    pub(crate) async fn are_lost(
        &self,
        seed: &crate::proto::Seed,
        wraps: impl IntoIterator<Item = &WrapRef>,
    ) -> bool {
        let names: Vec<String> =
            wraps.into_iter().flat_map(|wrap| self.wrap_names(seed, wrap)).collect();
        for name in names {
            if !self.store.head(&name).await.is_err_and(|error| error.is_not_found()) {
                return false;
            }
        }
        true
    }

    /// Whether the condemned wraps of a seed are needed, because one that replaced them is lost.
    pub(crate) async fn needs_condemned(&self, seed: &crate::proto::Seed) -> bool {
        let is_own = |wrap: &&WrapRef| !is_recovery(wrap, None);
        let own: Vec<&WrapRef> = seed.wraps.iter().filter(is_own).collect();
        !own.is_empty() && !seed.condemned_wraps.is_empty() && self.are_lost(seed, own).await
    }

    /// The store names of a wrap that a commit lists.
    pub(crate) fn wrap_names(&self, seed: &crate::proto::Seed, wrap: &WrapRef) -> [String; 2] {
        let seed = hex(&seed.seed_id);
        let wrap = hex(&wrap.wrap_id);
        self.names.keys().map(|folder| format!("{folder}/{seed}/{wrap}"))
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
