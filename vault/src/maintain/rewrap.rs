//! Keys: how much each key opens, new wraps under the first provider, new sealing keys.
//!
//! A rewrap changes no data. Afterwards each sealing key has a wrap under the first provider, and
//! one for the recovery key if there is one. New wraps are stored, read back and opened before one
//! commit names them and condemns the old ones. The old ones stay until the grace ends, so after a
//! crash at any point one of the two opens. A rewrap does not revoke a key: old wraps remain in
//! object versions, locked objects and copies. After a key was stolen, new sealing keys and a full
//! copy forward are needed.

use crate::chain::ChainError;
use crate::chain::access::{Access, AccessError, is_recovery};
use crate::chain::draft::Draft;
use crate::data::log::Log;
use crate::data::vault::Vault;
use crate::format::SealingKeyId;
use crate::format::keys::{IndexKey, Recipient};
use crate::proto::action::Kind;
use crate::proto::{SealingKey, WrapRef};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// One key, and how much it opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyUse {
    /// `aesgcm`, `kms` and so on.
    pub provider_kind: String,
    /// The provider's name.
    pub provider_name: String,
    /// The key's id.
    pub key_id: String,
    /// Sealing keys that it opens.
    pub sealing_keys: usize,
    /// Sealing keys that no other key opens.
    pub only_sealing_keys: usize,
    /// Objects sealed under those sealing keys.
    pub objects: usize,
    /// Their bytes.
    pub bytes: u64,
    /// Condemned wraps of it that are not deleted yet.
    pub condemned_wraps: usize,
    /// The first provider would use this key for a new wrap.
    pub current: bool,
}

/// What a rewrap did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RewrapReport {
    /// Sealing keys with a new wrap.
    pub rewrapped: usize,
    /// Sealing keys whose wraps were current.
    pub current: usize,
    /// Sealing keys that only the recovery key opens, which is not configured.
    pub locked: usize,
    /// Sealing keys that have no wrap left and cannot be opened.
    pub lost: usize,
    /// The number of the commit; `None`: there was nothing to do.
    pub number: Option<u64>,
}

/// Which wraps a sealing key lacks; later also the new ones.
#[derive(Default)]
struct Renewal {
    /// Wraps to condemn. Wraps that another rewrap adds meanwhile are not in this list and stay.
    replaced: BTreeSet<Bytes>,
    first: bool,
    recovery: bool,
    new: Vec<WrapRef>,
}

impl Renewal {
    /// `None`: the sealing key has a wrap under the first provider, one for the recovery key if
    /// there is one, and no other.
    async fn plan(access: &Access, key: &SealingKey) -> Result<Option<Renewal>, AccessError> {
        let recipient = access.recipient();
        let mut plan = Renewal { first: true, recovery: recipient.is_some(), ..Renewal::default() };
        let needs_old = access.needs_condemned(key).await;
        let mut has_old_key = false;
        for wrap in &key.wraps {
            // A lost one is made again while an old one still opens the sealing key.
            let current = access.is_current(wrap).await? && (!needs_old || is_recovery(wrap, None));
            plan.first &= !current;
            plan.recovery &= !is_recovery(wrap, recipient);
            has_old_key |= !current && !is_recovery(wrap, None);
        }
        // Old wraps give way only to one that this rewrap has made and opened. Otherwise two
        // rewraps with different keys could each retire the wrap that the other relies on.
        plan.first |= has_old_key && !access.providers().is_recovery_only();
        let is_replaced = |wrap: &&WrapRef| match is_recovery(wrap, None) {
            true => !is_recovery(wrap, recipient),
            false => plan.first,
        };
        plan.replaced =
            key.wraps.iter().filter(is_replaced).map(|wrap| wrap.wrap_id.clone()).collect();
        Ok((plan.first || plan.recovery).then_some(plan))
    }

    /// Opens the sealing key and stores the wraps that it lacks.
    async fn store_missing_wraps(
        mut self,
        access: &Access,
        key: &SealingKey,
    ) -> Result<Renewal, AccessError> {
        let id = SealingKeyId::from_bytes(&key.id).map_err(|_| AccessError::BadSealingKeyId)?;
        access.ensure_key(id).await?;
        let open =
            access.keyring().sealing_key(&id).ok_or(AccessError::NoWrap { sealing_key: id })?;
        if self.first {
            self.new.push(access.store_wrap(&open).await?);
        }
        if let (true, Some(recipient)) = (self.recovery, access.recipient()) {
            self.new.push(access.store_recovery_wrap(&open, recipient).await?);
        }
        Ok(self)
    }

    /// The sealing key's entry in the next commit.
    fn applied(&self, key: &SealingKey, now_ms: i64) -> SealingKey {
        let mut changed = key.clone();
        let old = std::mem::replace(&mut changed.wraps, self.new.clone());
        for wrap in old {
            if self.replaced.contains(&wrap.wrap_id) {
                changed.condemned_wraps.push(WrapRef { condemned_ms: now_ms, ..wrap });
            } else {
                changed.wraps.push(wrap);
            }
        }
        changed
    }
}

impl Vault {
    /// How much each key id still opens. Call `refresh` first.
    pub async fn key_uses(&self) -> Result<Vec<KeyUse>, ChainError> {
        self.key_uses_among(None).await
    }

    /// How much each key id is needed for: old keys count only for the sealing keys that the first
    /// key does not open.
    pub async fn key_needs(&self) -> Result<Vec<KeyUse>, ChainError> {
        self.key_uses_among(Some(&self.sealing_keys_without_first_key().await?)).await
    }

    /// `lacking`: the sealing keys for which old keys count; `None`: all.
    async fn key_uses_among(
        &self,
        lacking: Option<&BTreeSet<Bytes>>,
    ) -> Result<Vec<KeyUse>, ChainError> {
        let mut sealed: BTreeMap<Bytes, (usize, u64)> = BTreeMap::new();
        for extant in self.chain().state().objects().values() {
            for sealing_key in [&extant.object.data_key_id, &extant.object.index_key_id] {
                let entry = sealed.entry(sealing_key.clone()).or_default();
                entry.0 += 1;
                entry.1 += extant.object.size_bytes;
            }
        }
        for run in Log::list_ends(self.chain()).await?.runs() {
            let entry = sealed.entry(run.listed.data_key_id.clone()).or_default();
            *entry = (entry.0 + run.objects(), entry.1 + run.bytes());
        }
        let mut uses: BTreeMap<(String, String, String), KeyUse> = BTreeMap::new();
        for sealing_key in &self.head().sealing_keys {
            let needs_old = self.access().needs_condemned(sealing_key).await;
            let (objects, bytes) = sealed.get(&sealing_key.id).copied().unwrap_or_default();
            for (wrap, condemned) in sealing_key
                .wraps
                .iter()
                .map(|wrap| (wrap, false))
                .chain(sealing_key.condemned_wraps.iter().map(|wrap| (wrap, true)))
            {
                let (kind, name, id) = (&wrap.provider_kind, &wrap.provider_name, &wrap.key_id);
                let key = (kind.clone(), name.clone(), id.clone());
                let current =
                    !condemned && self.access().providers().is_current(wrap).await.unwrap_or(false);
                let line = uses.entry(key).or_insert_with(|| KeyUse {
                    provider_kind: kind.clone(),
                    provider_name: name.clone(),
                    key_id: id.clone(),
                    sealing_keys: 0,
                    only_sealing_keys: 0,
                    objects: 0,
                    bytes: 0,
                    condemned_wraps: 0,
                    current: false,
                });
                line.current |= current;
                if condemned && !needs_old {
                    line.condemned_wraps += 1;
                    continue;
                }
                let is_old = !current && !is_recovery(wrap, None);
                if is_old && lacking.is_some_and(|lacking| !lacking.contains(&sealing_key.id)) {
                    continue;
                }
                line.sealing_keys += 1;
                line.only_sealing_keys += usize::from(sealing_key.wraps.len() == 1);
                line.objects += objects;
                line.bytes += bytes;
            }
        }
        Ok(uses.into_values().collect())
    }

    /// The recovery key that the vault was created with, or that its last rewrap used.
    pub fn recovery_key(&self) -> Option<Recipient> {
        Recipient::from_bytes(&self.head().recovery_public)
    }

    /// The configured recovery key, if it is not the vault's. A rewrap would make it that.
    pub fn other_recovery_key(&self) -> Option<Recipient> {
        self.access().recipient().filter(|key| Some(*key) != self.recovery_key())
    }

    /// Says so if `configured` is not the vault's recovery key, or no single one opens everything.
    pub async fn recovery_key_problem(&self, configured: Option<Recipient>) -> Option<String> {
        let (own, sealing_keys) = (self.recovery_key(), &self.head().sealing_keys);
        let mut wraps = sealing_keys.iter().flat_map(|sealing_key| &sealing_key.wraps);
        let key_id = match configured.or(own) {
            Some(key) => key.key_id(),
            None => wraps.find(|wrap| is_recovery(wrap, None))?.key_id.clone(),
        };
        let opens = |wrap: &WrapRef| is_recovery(wrap, None) && wrap.key_id == key_id;
        let mut is_lacking = configured.is_some_and(|key| Some(key) != own);
        for sealing_key in sealing_keys.iter().filter(|sealing_key| {
            !sealing_key.wraps.is_empty() && !sealing_key.wraps.iter().any(opens)
        }) {
            let Ok(id) = SealingKeyId::from_bytes(&sealing_key.id) else { continue };
            // No rewrap helps a sealing key that is lost.
            is_lacking = is_lacking
                || !matches!(
                    self.access().ensure_key(id).await,
                    Err(AccessError::WrapsGone { .. })
                );
        }
        let vaults = own.map_or(String::new(), |own| {
            format!(" The vault's is {} ({}).", own.key_id(), own.to_text())
        });
        is_lacking.then(|| {
            format!(
                "some data is not wrapped for the recovery key {}.{vaults} Set `vault.recoveryRecipient` \
                 on every node to the key whose paper you have, reload the agents, and run \
                 `holdfast vault rewrap --config FILE`",
                key_id.escape_debug()
            )
        })
    }

    /// Leaves every sealing key with a wrap under the first provider, and retires those under other
    /// keys.
    #[crate::boxed]
    pub async fn rewrap(&mut self) -> Result<RewrapReport, ChainError> {
        let (providers, unsealed) = (self.access().providers(), self.is_unsealed());
        providers.check_wraps(unsealed).map_err(AccessError::from)?;
        self.refresh().await?;
        self.prepare_to_write().await?;
        self.access().repair_wraps(&self.head().sealing_keys).await;
        let access = self.access().clone();
        let operation = self.begin_operation();
        let mut report = RewrapReport::default();
        let mut fresh: BTreeMap<Bytes, Renewal> = BTreeMap::new();
        for sealing_key in &self.head().sealing_keys {
            if sealing_key.wraps.is_empty() {
                continue;
            }
            let Some(renewal) = Renewal::plan(&access, sealing_key).await? else {
                report.current += 1;
                continue;
            };
            let renewed = match renewal.store_missing_wraps(&access, sealing_key).await {
                Ok(renewed) => renewed,
                Err(error) if sealing_key.wraps.iter().all(|wrap| is_recovery(wrap, None)) => {
                    tracing::warn!(%error, "cannot rewrap a data key: only the recovery key opens it");
                    report.locked += 1;
                    continue;
                }
                Err(error @ AccessError::WrapsGone { .. }) => {
                    tracing::error!(%error, "cannot rewrap a data key: all its wraps are lost");
                    report.lost += 1;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            fresh.insert(sealing_key.id.clone(), renewed);
            report.rewrapped += 1;
        }
        let public = access.recipient().map(|key| Bytes::copy_from_slice(key.as_bytes()));
        let recovery_public = public.filter(|public| *public != self.head().recovery_public);
        if fresh.is_empty() && recovery_public.is_none() {
            return Ok(report);
        }
        let now_ms = access.clock().now_ms();
        report.number = self
            .small_commit_in(operation, |chain| {
                let mut draft = Draft::of(Kind::SealingKey, 0, "rewrap");
                draft.recovery_public.clone_from(&recovery_public);
                for sealing_key in &chain.head().sealing_keys {
                    // A sealing key that was retired meanwhile stays retired.
                    let renewal =
                        fresh.get(&sealing_key.id).filter(|_| !sealing_key.wraps.is_empty());
                    draft
                        .sealing_keys
                        .extend(renewal.map(|renewal| renewal.applied(sealing_key, now_ms)));
                }
                Ok(Some(draft))
            })
            .await?;
        Ok(report)
    }

    /// Creates a new index key, which seals commits, bodies and indexes from then on. Objects that
    /// were sealed under the old one stay readable with it.
    pub async fn rotate_index_key(&mut self) -> Result<u64, ChainError> {
        self.refresh().await?;
        self.prepare_to_write().await?;
        let access = self.access().clone();
        let operation = self.begin_operation();
        let index = IndexKey::random(&mut **access.entropy());
        let mut key = access.store_key(index.sealing_key()).await?;
        // The index key with the newest time seals, so it must be newer than all others even if the
        // clock is behind.
        let newest = self.head().sealing_keys.iter().map(|key| key.created_ms).max().unwrap_or(0);
        key.created_ms = key.created_ms.max(newest + 1);
        let before = access.current_index_key();
        // The commit that names the key is already sealed under it; its unencrypted header has the
        // key's id.
        access.add_key(index.sealing_key().clone());
        let number = self
            .small_commit_in(operation, |_| {
                let mut draft = Draft::of(Kind::SealingKey, 0, "a new index seed");
                draft.sealing_keys.push(key.clone());
                Ok(Some(draft))
            })
            .await;
        // Without a commit that names the key, its wraps would be deleted as orphans: seal under
        // the old one again.
        if let (Err(_), Some(before)) = (&number, before) {
            access.add_key(before.sealing_key().clone());
        }
        self.drop_writer_keys();
        number?.ok_or(ChainError::ReadOnly)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrap(id: &'static [u8]) -> WrapRef {
        WrapRef { wrap_id: Bytes::from_static(id), ..WrapRef::default() }
    }

    /// Two rewraps run at once, with different first keys. Without `replaced`, the loser condemns
    /// the winner's new wraps.
    #[test]
    fn a_rewrap_keeps_wraps_added_by_a_concurrent_rewrap() {
        let planned = Renewal {
            replaced: [Bytes::from_static(b"old")].into(),
            new: vec![wrap(b"ours")],
            ..Renewal::default()
        };
        let key =
            SealingKey { wraps: vec![wrap(b"theirs"), wrap(b"old")], ..SealingKey::default() };
        let changed = planned.applied(&key, 7);
        assert_eq!(changed.wraps, [wrap(b"ours"), wrap(b"theirs")]);
        assert_eq!(changed.condemned_wraps, [WrapRef { condemned_ms: 7, ..wrap(b"old") }]);
    }
}
