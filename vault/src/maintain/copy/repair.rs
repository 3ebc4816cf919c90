//! Brings back from a replica what a vault has lost.
//!
//! The vault's own chain says what is needed. So a replica that is behind brings back nothing that
//! a prune has deleted, and no new commit ever comes from a replica.

use super::transfer::Transfer;
use super::{CopyError, CopyReport};
use crate::chain::inventory::{Item, commits, list_outside_log, objects};
use crate::chain::{Chain, newest_listed};
use crate::data::log::Log;
use crate::data::vault::Vault;
use crate::format::SealingKeyId;
use crate::open::init::{VaultError, VaultOptions, make_access};
use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The log objects that one repair asks a replica for, the newest first.
const MOST_LOG_OBJECTS: usize = 20_000;

impl Vault {
    /// Copies the objects and commits that this vault lacks, those that its account of damage
    /// doubts, and those that `log` has found lost. Gives the names of the objects that were faulty
    /// and are sound now.
    ///
    /// # Errors
    /// A store fails, or the replica has a commit that this vault does not have.
    #[crate::boxed(?Send)]
    pub async fn repair_from(&self, replica: &Vault, log: &Log) -> Result<Vec<String>, CopyError> {
        let (chain, names) = (self.chain(), self.access().names());
        chain.check_witness(&replica.witness()).await?;
        let listed = list_outside_log(names, self.store(), true).await?;
        let present = BTreeMap::from_iter(listed.iter().map(|item| (&*item.name, item.size_bytes)));
        let doubted = self.store().damage().doubted();
        let is_faulty = |item: &Item| doubted.contains(&item.name) || !item.is_in(&present);
        let mut items = objects(chain, &BTreeMap::new());
        items.extend(commits(chain, &BTreeMap::new()));
        items.retain(|item| item.needed && is_faulty(item));
        let named = BTreeSet::from_iter(items.iter().map(|item| item.name.clone()));
        let gaps = chain.gaps().iter().map(|gap| gap.name.clone());
        let mut lost = BTreeSet::from_iter(log.damaged().into_keys());
        lost.extend(log.holes().take(MOST_LOG_OBJECTS));
        let unpacked = lost.into_iter().rev().filter(|place| log.packs().of(*place).is_none());
        let logs = unpacked.take(MOST_LOG_OBJECTS).map(|(epoch, number)| names.log(epoch, number));
        let others = gaps.chain(logs).filter(|name| !named.contains(name));
        items.extend(others.map(|name| Item::sealed(name, None)));
        let transfer =
            Transfer { source: replica.store(), target: self.store(), is_doubted: &|_| true };
        let mut report = CopyReport::default();
        transfer.all(&items, &listed, 4, &mut report).await?;
        let unavailable = BTreeSet::from_iter(report.unavailable);
        let names = items.into_iter().map(|item| item.name);
        Ok(names.filter(|name| !unavailable.contains(name)).collect())
    }

    /// Opens the vault in `store` with this replica's sealing keys in place of those that no wrap
    /// there opens. They stay in memory, because an old replica must not bring back a retired key.
    /// `None`: the store has no commit of this cluster.
    ///
    /// # Errors
    /// A store fails, or the vault does not open with these sealing keys either.
    #[crate::boxed(?Send)]
    pub async fn lend_keys(
        &self,
        store: Store,
        options: VaultOptions,
    ) -> Result<Option<Vault>, VaultError> {
        let (own, cluster) = (self.access(), self.access().cluster());
        // An empty path may be a disk that is not mounted.
        if newest_listed(&store, cluster).await?.is_none() {
            return Ok(None);
        }
        let in_use = self.head().sealing_keys.iter().filter(|key| !key.wraps.is_empty());
        for id in Vec::from_iter(in_use.flat_map(|key| SealingKeyId::from_bytes(&key.id))) {
            if let Err(error) = own.ensure_key(id).await {
                tracing::warn!(%error, "Cannot open a data key of the replica.");
            }
        }
        let (witness, fingerprint) = (options.witness.clone(), options.fingerprint.clone());
        let mut access = make_access(store, self.root(), cluster, options)?;
        access.borrowed = own.keyring();
        let chain = Chain::open(Arc::new(access)).await?;
        if let Some(witness) = witness {
            chain.check_witness(&witness).await?;
        }
        let vault = Vault::from_chain(chain, self.root().clone());
        vault.check_fingerprint(fingerprint.as_deref())?;
        Ok(Some(vault))
    }
}
