//! Brings back from a replica what a vault has lost.
//!
//! The vault's own chain says what is needed. So a replica that is behind brings back nothing that
//! a prune has deleted, and no new commit ever comes from a replica.

use super::transfer::Transfer;
use super::{CopyError, CopyReport};
use crate::chain::inventory::{Item, commits, list_outside_log, objects, wraps};
use crate::chain::newest_listed;
use crate::data::log::Log;
use crate::data::vault::Vault;
use crate::format::SeedId;
use crate::proto::SeedKind;
use crate::store::{MAX_LISTED, Store};
use std::collections::{BTreeMap, BTreeSet};

/// The log objects that one repair asks a replica for, the newest first.
const MOST_LOG_OBJECTS: usize = 20_000;

impl Vault {
    /// Copies the objects and commits that this vault lacks, those that its account of damage
    /// doubts, and those that `log` has found lost. Gives the names of the objects that were faulty
    /// and are sound now.
    ///
    /// # Errors
    /// A store fails, or the replica has a commit that this vault does not have.
    #[doc(hidden)]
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
        let unpacked =
            log.damaged().into_keys().rev().filter(|place| log.packs().of(*place).is_none());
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

    /// Copies this replica's wraps of the index seeds of which `vault` has no wrap at all, so that
    /// it opens again. A seed that still has one gets none, because an old replica must not bring
    /// back a retired key. Gives the number of copied objects.
    ///
    /// # Errors
    /// A store fails.
    #[doc(hidden)]
    #[crate::boxed(?Send)]
    pub async fn return_wraps_to(&self, vault: &Store) -> Result<usize, CopyError> {
        let names = self.access().names();
        // An empty path may be a disk that is not mounted.
        if newest_listed(vault, self.access().cluster()).await?.is_none() {
            return Ok(0);
        }
        let mut listed = Vec::new();
        for folder in names.keys() {
            listed.extend(vault.list_all(&folder, MAX_LISTED).await?);
        }
        let mut items = Vec::new();
        for seed in self.head().seeds.iter().filter(|seed| seed.kind() == SeedKind::Index) {
            let Ok(id) = SeedId::from_bytes(&seed.seed_id) else { continue };
            let folders = names.seed(id);
            let is_of_seed = |name: &str| folders.iter().any(|folder| name.starts_with(folder));
            if !listed.iter().any(|found| is_of_seed(&found.name)) {
                items.extend(wraps(self.access(), seed, &BTreeMap::new()));
            }
        }
        items.retain(|item| item.needed);
        let transfer = Transfer { source: self.store(), target: vault, is_doubted: &|_| false };
        let mut report = CopyReport::default();
        transfer.all(&items, &listed, 4, &mut report).await?;
        Ok(report.copied)
    }
}
