//! Keeps a vault readable with the key file alone: the root exists, and the first configured key
//! opens every sealing key. Agents and `backup` see to that before they commit.
//!
//! Wraps are only added, so a key file that was changed by mistake destroys nothing. A wrap that
//! the store has lost is replaced, and only by one under the same key. A rewrap retires the others.

mod wraps;

use crate::chain::access::{Access, AccessError};
use crate::chain::draft::Draft;
use crate::chain::{Chain, ChainError};
use crate::data::agents;
use crate::data::vault::Vault;
use crate::format::keys::{KeyName, Keyring, ProviderKind, ServiceError};
use crate::format::{
    ClearError, MAX_CLEAR_BYTES, ROOT_NAME, SealingKeyId, decode_root, encode_root,
};
use crate::proto::action::Kind;
use crate::proto::{SealingKey, SealingKeyKind};
use crate::store::StoreError;
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use wraps::{Added, Depth, Lack};

/// The time between two checks of all wraps. Those in between read only what a backup needs.
const FULL_CHECK_EVERY_MS: i64 = 86_400_000;
/// Sealing keys whose wraps are read at the same time.
const WINDOW: usize = 16;
/// The agents whose spare keys are opened, the last to write first.
const MOST_AGENTS: usize = 16;

/// What [`Vault::ensure_readable`] has written.
#[derive(Debug, Default)]
pub struct KeyRepair {
    /// Whether the root was missing or damaged.
    pub has_written_root: bool,
    /// The number of sealing keys with a new wrap.
    pub wrapped: usize,
    /// The first key, unless a KMS has not told its key id.
    pub first_key: Option<KeyName>,
    /// The first key, if it did not open the vault before.
    pub new_first_key: Option<KeyName>,
    /// Why the KMS of the first provider wraps nothing at the moment.
    pub kms_failure: Option<AccessError>,
}

/// What a process has learned of the wraps.
#[derive(Debug, Default)]
pub(super) struct KeyChecks {
    /// When all wraps were last read, by the clock that counts from the boot.
    pub(super) full_check_ms: Option<i64>,
    /// The sealing keys that neither the configured keys nor this process can open.
    pub(super) locked: BTreeSet<Bytes>,
}

impl Vault {
    /// Writes the root and the wraps that are missing. `held`: further sealing keys that this
    /// process has in memory. The next snapshot stores again what lies under a sealing key that
    /// cannot be opened.
    ///
    /// # Errors
    /// The store or the first key fails, so that a new backup would not open.
    #[crate::boxed]
    pub async fn ensure_readable(&mut self, held: &Keyring) -> Result<KeyRepair, ChainError> {
        // This reads the head from the store, so an empty or unmounted path gets no root.
        self.refresh().await?;
        self.chain().check_writable()?;
        let access = self.access().clone();
        let operation = self.begin_operation();
        let mut repair =
            KeyRepair { has_written_root: self.ensure_root().await?, ..KeyRepair::default() };
        let first = access.providers().first_key().await.unwrap_or_else(|source| {
            repair.kms_failure = Some(AccessError::Service { source });
            access.providers().first_name()
        });
        let now_ms = access.clock().boot_ms();
        let is_recent = |last_ms| (0..FULL_CHECK_EVERY_MS).contains(&(now_ms - last_ms));
        let is_full = !self.writer().key_checks.full_check_ms.is_some_and(is_recent);
        let was_known = is_known_key(self.chain(), &first);
        let (mut added, mut locked) = (BTreeMap::new(), BTreeSet::new());
        for (key, lack) in self.lacking_sealing_keys(&first, held, is_full).await? {
            let is_sealing = is_sealing(&access, &key);
            let outcome = match &repair.kms_failure {
                None => wraps::add(&access, held, (&key, &lack), &first).await,
                Some(_) => Ok(Added::Nothing),
            };
            match outcome {
                Ok(Added::Wraps(wraps)) => {
                    added.insert(key.id.clone(), wraps);
                    continue;
                }
                Ok(Added::Locked) => drop(locked.insert(key.id.clone())),
                Ok(Added::Nothing) => {}
                Err(error) if error.is_kms() => repair.kms_failure = Some(error),
                Err(error) => return Err(error.into()),
            }
            locked.extend(lack.is_unreadable.then(|| key.id.clone()));
            if let Some(error) = repair.kms_failure.take_if(|_| is_sealing && lack.is_unreadable) {
                return Err(error.into());
            }
        }
        if !added.is_empty() {
            let reason = format!("added wrapped keys for {first}");
            let now_ms = access.clock().now_ms();
            let draft = |chain: &Chain| {
                let listed = chain.head().sealing_keys.iter();
                let changed = listed.filter_map(|key| added.get(&key.id)?.apply(key, now_ms));
                let draft = Draft {
                    sealing_keys: changed.collect(),
                    ..Draft::of(Kind::SealingKey, 0, &reason)
                };
                repair.wrapped = draft.sealing_keys.len();
                Ok((repair.wrapped > 0).then_some(draft))
            };
            self.small_commit_in(operation, draft).await?;
        }
        let is_new = repair.wrapped > 0 && !was_known && is_known_key(self.chain(), &first);
        repair.new_first_key = is_new.then(|| first.clone());
        repair.first_key = repair.kms_failure.is_none().then_some(first);
        let checks = &mut self.writer().key_checks;
        if is_full && repair.kms_failure.is_none() {
            *checks = KeyChecks { full_check_ms: Some(now_ms), locked };
        } else {
            checks.locked.retain(|key| !added.contains_key(key));
            checks.locked.extend(locked);
        }
        Ok(repair)
    }

    /// Does in advance what the next backup or log epoch would need the KMS for: has spare data
    /// keys wrapped, and opens the data keys that they read and the spare ones of other agents.
    ///
    /// # Errors
    /// The store or the KMS fails.
    #[crate::boxed]
    pub async fn prepare_for_kms_outage(&mut self) -> Result<(), ChainError> {
        let access = self.access().clone();
        if access.providers().first_name().kind != ProviderKind::Kms {
            return Ok(());
        }
        access.renew_spares(self.head()).await?;
        // The records come first: a key that has left them was used, and then the chain names it.
        let records = agents::read(&access).await?.into_iter().flat_map(|record| record.content);
        let spares = records.map(|record| record.spare_wraps).filter(|wraps| !wraps.is_empty());
        let spares = Vec::from_iter(spares.take(MOST_AGENTS));
        self.poll().await?;
        let needed = needed_by_next_backup(self.chain()).into_iter();
        for id in Vec::from_iter(needed.flat_map(|id| SealingKeyId::from_bytes(id))) {
            match access.ensure_key(id).await {
                Err(AccessError::Store(error)) if error.is_temporary() => return Err(error.into()),
                Err(error) if error.is_kms() => return Err(error.into()),
                // The next backup stores again what lies under a sealing key that does not open.
                Ok(()) | Err(_) => {}
            }
        }
        access.open_spares(&spares).await;
        Ok(())
    }

    /// Like [`Vault::ensure_readable`], but does nothing unless the vault lists a configured key. A
    /// node that has only a retired key must not bring it back. `false`: nothing was done.
    ///
    /// # Errors
    /// The store or the first key fails.
    #[crate::boxed]
    pub async fn replace_lost_wraps(&mut self) -> Result<bool, ChainError> {
        let providers = self.access().providers();
        let mut keys = providers.first_key().await.into_iter().chain(providers.names());
        let is_known = keys.any(|key| is_known_key(self.chain(), &key));
        if is_known {
            self.ensure_readable(&Keyring::new()).await?;
        }
        Ok(is_known)
    }

    /// The sealing keys that lack a wrap. Those that were found locked count only in a full check,
    /// or if they are `held` or another writer has wrapped them by now.
    async fn lacking_sealing_keys(
        &self,
        first: &KeyName,
        held: &Keyring,
        is_full: bool,
    ) -> Result<Vec<(SealingKey, Lack)>, StoreError> {
        let sealing_keys = self.head().sealing_keys.clone();
        self.writer().key_checks.locked.retain(|id| {
            let is_listed = |key: &SealingKey| key.wraps.iter().any(|wrap| first.has_made(wrap));
            sealing_keys.iter().any(|key| key.id == id && !is_listed(key))
        });
        let (access, needed) = (self.access(), needed_by_next_backup(self.chain()));
        let is_due = |key: &&SealingKey| {
            let is_held =
                SealingKeyId::from_bytes(&key.id).is_ok_and(|id| held.sealing_key(&id).is_some());
            let is_locked = self.writer().key_checks.locked.contains(&key.id);
            !key.wraps.is_empty() && (is_full || is_held || !is_locked)
        };
        let due = Vec::from_iter(sealing_keys.iter().filter(is_due));
        let mut lacking = Vec::new();
        for chunk in due.chunks(WINDOW) {
            let mut reads = Vec::new();
            for key in chunk {
                let depth = if is_full {
                    Depth::AllWraps
                } else if key.kind() == SealingKeyKind::Index || needed.contains(&key.id) {
                    Depth::FirstKey
                } else {
                    Depth::Head
                };
                reads.push(wraps::examine(access, key, first, depth));
            }
            let found = chunk.iter().zip(try_join_all(reads).await?);
            lacking.extend(found.filter_map(|(key, lack)| Some(((*key).clone(), lack?))));
        }
        Ok(lacking)
    }

    /// Writes the root again unless it can be read. `true`: it was written.
    async fn ensure_root(&self) -> Result<bool, ChainError> {
        let store = self.store();
        let own = Bytes::from(encode_root(self.root()));
        let stored = store.get(ROOT_NAME, MAX_CLEAR_BYTES as u64).await;
        match stored.map(|bytes| decode_root(&bytes)) {
            Ok(Ok((vault, _))) if vault == self.access().vault() => return Ok(false),
            Ok(Ok(_) | Err(ClearError::TooNew { .. })) => {
                let detail = "the root object is no longer that of this vault; move it away, and \
                              the next backup writes the right one"
                    .to_owned();
                return Err(ChainError::Damaged { name: ROOT_NAME.to_owned(), detail });
            }
            Err(StoreError::NotFound { .. }) => match store.put_if_absent(ROOT_NAME, own).await {
                Ok(()) | Err(StoreError::AlreadyExists { .. }) => {}
                Err(error) => return Err(error.into()),
            },
            Err(error) if !error.is_lost_or_unavailable() => {
                return Err(error.into());
            }
            Ok(Err(ClearError::Damaged { .. })) | Err(_) => store.put(ROOT_NAME, own).await?,
        }
        store.get(ROOT_NAME, MAX_CLEAR_BYTES as u64).await?;
        tracing::warn!("The vault's root object was lost or damaged; wrote it again.");
        Ok(true)
    }

    /// Says so if a key other than the first has opened a sealing key for this process, or if a KMS
    /// has needed an earlier version of its key for that. Call it after the sealing keys were
    /// opened.
    #[crate::boxed]
    pub async fn old_key_problem(&self) -> Option<String> {
        let providers = self.access().providers();
        if providers.is_recovery_only() {
            return None;
        }
        let first = providers.first_key().await.unwrap_or_else(|_| providers.first_name());
        let mut needed = BTreeSet::new();
        for key in self.head().sealing_keys.iter().filter(|key| !key.wraps.is_empty()) {
            let id = SealingKeyId::from_bytes(&key.id).ok();
            let Some(opener) = id.and_then(|id| self.access().opener(id)) else { continue };
            let is_listed = key.wraps.iter().any(|wrap| first.has_made(wrap));
            let is_by_first_key = opener.is_first && is_listed;
            if !is_by_first_key && !opener.is_recovery_key() {
                needed.insert(opener.key.to_string());
            }
        }
        (!needed.is_empty()).then(|| {
            format!(
                "the first key, {first}, does not open all backups yet; they still need {}. To \
                 finish the key rotation, run `holdfast backup` or `holdfast vault rewrap` with \
                 this key file. `holdfast vault keys` says when an old key can be removed",
                Vec::from_iter(needed).join(" and ")
            )
        })
    }

    /// The snapshots that another process with these keys could not open, each with the reason.
    /// The sealing keys in this one's memory do not count.
    ///
    /// # Errors
    /// The store fails.
    #[crate::boxed]
    pub async fn locked_snapshots(&self) -> Result<BTreeMap<u64, String>, StoreError> {
        let snapshots = self.chain().catalogue().numbers();
        let mut needed_by = BTreeMap::<SealingKeyId, BTreeSet<u64>>::new();
        for stored in self.chain().state().objects().values() {
            let numbers = stored.needed_by(&snapshots);
            let sealing_keys = [&stored.object.data_key_id, &stored.object.index_key_id];
            for key in sealing_keys.into_iter().flat_map(|key| SealingKeyId::from_bytes(key)) {
                needed_by.entry(key).or_default().extend(&numbers);
            }
        }
        let needed = Vec::from_iter(needed_by.iter().filter(|(_, numbers)| !numbers.is_empty()));
        let mut locked = BTreeMap::new();
        for chunk in needed.chunks(WINDOW) {
            let tries = Vec::from_iter(chunk.iter().map(|(id, _)| self.access().try_key(**id)));
            for ((_, numbers), tried) in chunk.iter().zip(join_all(tries).await) {
                let reason = match tried {
                    Ok(()) => continue,
                    Err(AccessError::Store(error)) if !error.is_lost_or_unavailable() => {
                        return Err(error);
                    }
                    Err(error @ AccessError::Locked { .. }) if !error.is_kms() => {
                        "none of the given keys opens it; see `holdfast vault keys`".to_owned()
                    }
                    Err(error) => error.to_string(),
                };
                locked.extend(numbers.iter().map(|number| (*number, reason.clone())));
            }
        }
        Ok(locked)
    }

    /// The sealing keys in use that the first key does not open, by the wraps in the store. Sealing
    /// keys with no wrap under any other key are not read.
    pub(crate) async fn sealing_keys_without_first_key(
        &self,
    ) -> Result<BTreeSet<Bytes>, StoreError> {
        let access = self.access();
        let first: Result<KeyName, ServiceError> = access.providers().first_key().await;
        let mut lacking = BTreeSet::new();
        for key in self.head().sealing_keys.iter().filter(|key| !key.wraps.is_empty()) {
            let is_opened = match &first {
                Ok(first) if wraps::has_only(key, first) => true,
                Ok(first) => {
                    let lack = wraps::examine(access, key, first, Depth::FirstKey).await?;
                    lack.is_none_or(|lack| !lack.first_key)
                }
                Err(_) => false,
            };
            lacking.extend((!is_opened).then(|| key.id.clone()));
        }
        Ok(lacking)
    }
}

/// The data keys of the newest snapshot, of the nodes' files and of the log's newest epoch.
fn needed_by_next_backup(chain: &Chain) -> BTreeSet<&Bytes> {
    let live = chain.state().live().filter(|(_, stored)| stored.object.pack.is_none());
    let epoch = chain.head().log_epochs().last().map(|epoch| &epoch.data_key_id);
    live.map(|(_, stored)| &stored.object.data_key_id).chain(epoch).collect()
}

/// Whether new commits are sealed under this key.
fn is_sealing(access: &Access, key: &SealingKey) -> bool {
    access.current_index_key().is_some_and(|sealing| sealing.id().to_bytes() == key.id)
}

/// Whether the head lists a wrap of the current index key under this key.
fn is_known_key(chain: &Chain, key: &KeyName) -> bool {
    let mut sealing = chain
        .head()
        .sealing_keys
        .iter()
        .filter(|sealing_key| is_sealing(chain.access(), sealing_key));
    sealing.any(|sealing_key| sealing_key.wraps.iter().any(|wrap| key.has_made(wrap)))
}
