//! Brings back from a replica what a vault has lost.
//!
//! The vault's own chain says what is needed. So a replica that is behind brings back nothing that
//! a prune has deleted, and no new commit ever comes from a replica.

use super::transfer::Transfer;
use super::{CopyError, CopyReport};
use crate::chain::inventory::{Item, commits, list_outside_log, objects};
use crate::data::log::Log;
use crate::data::vault::Vault;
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
        let present = BTreeMap::from_iter(listed.iter().map(|item| (&item.name, item.size_bytes)));
        let doubted = self.store().damage().doubted();
        let is_faulty = |item: &Item| {
            let has_size = |size: &u64| item.size_bytes.map_or(*size > 0, |own| own == *size);
            doubted.contains(&item.name) || !present.get(&item.name).is_some_and(has_size)
        };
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
}
