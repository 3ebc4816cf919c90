//! Keeps a vault readable with the key file alone: the root exists, and the first configured key
//! opens every seed. Agents and `backup` see to that before they commit.
//!
//! Wraps are only added, so a key file that was changed by mistake destroys nothing. A wrap that
//! the store has lost is replaced, and only by one under the same key. A rewrap retires the others.

mod wraps;

use crate::chain::access::{Access, AccessError};
use crate::chain::draft::Draft;
use crate::chain::{Chain, ChainError};
use crate::data::vault::Vault;
use crate::format::keys::{KeyName, Keyring, ProviderKind, ServiceError};
use crate::format::{ClearError, MAX_CLEAR_BYTES, ROOT_NAME, SeedId, decode_root, encode_root};
use crate::proto::action::Kind;
use crate::proto::{Seed, SeedKind};
use crate::store::StoreError;
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use wraps::{Added, Depth, Lack};

/// The time between two checks of all wraps. Those in between read only what a backup needs.
const FULL_CHECK_EVERY_MS: i64 = 86_400_000;
/// Seeds whose wraps are read at the same time.
const WINDOW: usize = 16;

/// What [`Vault::ensure_readable`] has written.
#[derive(Debug, Default)]
pub struct KeyRepair {
    /// Whether the root was missing or damaged.
    pub has_written_root: bool,
    /// The number of seeds with a new wrap.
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
    full_check_ms: Option<i64>,
    /// The seeds that neither the configured keys nor this process can open.
    pub(super) locked: BTreeSet<Bytes>,
}

impl Vault {
    /// Writes the root and the wraps that are missing. `held`: further seeds that this process has
    /// in memory. The next snapshot stores again what lies under a seed that cannot be opened.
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
        for (seed, lack) in self.lacking_seeds(&first, held, is_full).await? {
            let is_sealing = is_sealing(&access, &seed);
            let outcome = match &repair.kms_failure {
                None => wraps::add(&access, held, (&seed, &lack), &first).await,
                Some(_) => Ok(Added::Nothing),
            };
            match outcome {
                Ok(Added::Wraps(wraps)) => {
                    added.insert(seed.seed_id.clone(), wraps);
                    continue;
                }
                Ok(Added::Locked) => drop(locked.insert(seed.seed_id.clone())),
                Ok(Added::Nothing) => {}
                Err(error) if error.is_kms() => repair.kms_failure = Some(error),
                Err(error) => return Err(error.into()),
            }
            locked.extend(lack.is_unreadable.then(|| seed.seed_id.clone()));
            if let Some(error) = repair.kms_failure.take_if(|_| is_sealing && lack.is_unreadable) {
                return Err(error.into());
            }
        }
        if !added.is_empty() {
            let reason = format!("added wrapped keys for {first}");
            let now_ms = access.clock().now_ms();
            let draft = |chain: &Chain| {
                let listed = chain.head().seeds.iter();
                let changed =
                    listed.filter_map(|seed| added.get(&seed.seed_id)?.apply(seed, now_ms));
                let draft = Draft { seeds: changed.collect(), ..Draft::of(Kind::Seed, 0, &reason) };
                repair.wrapped = draft.seeds.len();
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
            checks.locked.retain(|seed| !added.contains_key(seed));
            checks.locked.extend(locked);
        }
        Ok(repair)
    }

    /// Does in advance what the next backup or log epoch would need the KMS for: opens the data
    /// seeds that they read, and has spare seeds wrapped.
    ///
    /// # Errors
    /// The store or the KMS fails.
    #[crate::boxed]
    pub async fn prepare_for_kms_outage(&self) -> Result<(), AccessError> {
        let access = self.access();
        if access.providers().first_name().kind != ProviderKind::Kms {
            return Ok(());
        }
        access.renew_spares().await?;
        let needed = needed_by_next_backup(self.chain()).into_iter();
        for id in Vec::from_iter(needed.flat_map(|id| SeedId::from_bytes(id))) {
            match access.ensure_seed(id).await {
                Err(AccessError::Store(error)) if error.is_temporary() => return Err(error.into()),
                Err(error) if error.is_kms() => return Err(error),
                // The next backup stores again what lies under a seed that does not open.
                Ok(()) | Err(_) => {}
            }
        }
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

    /// The seeds that lack a wrap. Those that were found locked count only in a full check, or if
    /// they are `held` or another writer has wrapped them by now.
    async fn lacking_seeds(
        &self,
        first: &KeyName,
        held: &Keyring,
        is_full: bool,
    ) -> Result<Vec<(Seed, Lack)>, StoreError> {
        let seeds = self.head().seeds.clone();
        self.writer().key_checks.locked.retain(|id| {
            let is_listed = |seed: &Seed| seed.wraps.iter().any(|wrap| first.has_made(wrap));
            seeds.iter().any(|seed| seed.seed_id == id && !is_listed(seed))
        });
        let (access, needed) = (self.access(), needed_by_next_backup(self.chain()));
        let is_due = |seed: &&Seed| {
            let is_held =
                SeedId::from_bytes(&seed.seed_id).is_ok_and(|id| held.seed(&id).is_some());
            let is_locked = self.writer().key_checks.locked.contains(&seed.seed_id);
            !seed.wraps.is_empty() && (is_full || is_held || !is_locked)
        };
        let due = Vec::from_iter(seeds.iter().filter(is_due));
        let mut lacking = Vec::new();
        for chunk in due.chunks(WINDOW) {
            let mut reads = Vec::new();
            for seed in chunk {
                let depth = if is_full {
                    Depth::AllWraps
                } else if seed.kind() == SeedKind::Index || needed.contains(&seed.seed_id) {
                    Depth::FirstKey
                } else {
                    Depth::Head
                };
                reads.push(wraps::examine(access, seed, first, depth));
            }
            let found = chunk.iter().zip(try_join_all(reads).await?);
            lacking.extend(found.filter_map(|(seed, lack)| Some(((*seed).clone(), lack?))));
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

    /// Says so if a key other than the first has opened a seed for this process, or if a KMS has
    /// needed an earlier version of its key for that. Call it after the seeds were opened.
    #[crate::boxed]
    pub async fn old_key_problem(&self) -> Option<String> {
        let providers = self.access().providers();
        if providers.is_recovery_only() {
            return None;
        }
        let first = providers.first_key().await.unwrap_or_else(|_| providers.first_name());
        let mut needed = BTreeSet::new();
        for seed in self.head().seeds.iter().filter(|seed| !seed.wraps.is_empty()) {
            let id = SeedId::from_bytes(&seed.seed_id).ok();
            let Some(opener) = id.and_then(|id| self.access().opener(id)) else { continue };
            let is_listed = seed.wraps.iter().any(|wrap| first.has_made(wrap));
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
    /// The seeds in this one's memory do not count.
    ///
    /// # Errors
    /// The store fails.
    #[crate::boxed]
    pub async fn locked_snapshots(&self) -> Result<BTreeMap<u64, String>, StoreError> {
        let snapshots = self.chain().catalogue().numbers();
        let mut needed_by = BTreeMap::<SeedId, BTreeSet<u64>>::new();
        for stored in self.chain().state().objects().values() {
            let numbers = stored.needed_by(&snapshots);
            let seeds = [&stored.object.data_seed_id, &stored.object.index_seed_id];
            for seed in seeds.into_iter().flat_map(|seed| SeedId::from_bytes(seed)) {
                needed_by.entry(seed).or_default().extend(&numbers);
            }
        }
        let needed = Vec::from_iter(needed_by.iter().filter(|(_, numbers)| !numbers.is_empty()));
        let mut locked = BTreeMap::new();
        for chunk in needed.chunks(WINDOW) {
            let tries = Vec::from_iter(chunk.iter().map(|(id, _)| self.access().try_seed(**id)));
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

    /// The seeds in use that the first key does not open, by the wraps in the store. Seeds with no
    /// wrap under any other key are not read.
    pub(crate) async fn seeds_without_first_key(&self) -> Result<BTreeSet<Bytes>, StoreError> {
        let access = self.access();
        let first: Result<KeyName, ServiceError> = access.providers().first_key().await;
        let mut lacking = BTreeSet::new();
        for seed in self.head().seeds.iter().filter(|seed| !seed.wraps.is_empty()) {
            let is_opened = match &first {
                Ok(first) if wraps::has_only(seed, first) => true,
                Ok(first) => {
                    let lack = wraps::examine(access, seed, first, Depth::FirstKey).await?;
                    lack.is_none_or(|lack| !lack.first_key)
                }
                Err(_) => false,
            };
            lacking.extend((!is_opened).then(|| seed.seed_id.clone()));
        }
        Ok(lacking)
    }
}

/// The data seeds of the newest snapshot, of the nodes' files and of the log's newest epoch.
fn needed_by_next_backup(chain: &Chain) -> BTreeSet<&Bytes> {
    let live = chain.state().live().filter(|(_, stored)| stored.object.pack.is_none());
    let epoch = chain.head().log_epochs().last().map(|epoch| &epoch.data_seed_id);
    live.map(|(_, stored)| &stored.object.data_seed_id).chain(epoch).collect()
}

/// Whether new commits are sealed under this seed.
fn is_sealing(access: &Access, seed: &Seed) -> bool {
    access.sealing_seed().is_some_and(|sealing| sealing.id().to_bytes() == seed.seed_id)
}

/// Whether the head lists a wrap of the sealing seed under this key.
fn is_known_key(chain: &Chain, key: &KeyName) -> bool {
    let mut sealing = chain.head().seeds.iter().filter(|seed| is_sealing(chain.access(), seed));
    sealing.any(|seed| seed.wraps.iter().any(|wrap| key.has_made(wrap)))
}
