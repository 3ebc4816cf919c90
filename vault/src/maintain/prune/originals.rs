//! Finds the log objects that a store no longer needs: the expired ones, and those that a pack
//! holds.
//!
//! Whoever deletes an original has compared it with the pack in the same store, and does not rely
//! on the packer. Otherwise an agent that may not delete could erase history with a forged pack.

use crate::chain::{Chain, ChainError};
use crate::data::log::{OldObjects, Pack, PackReader, Packs, fingerprint};
use crate::store::{ObjectInfo, Store};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

/// Originals that are read at the same time.
const AT_ONCE: usize = 16;

/// Goes through the old log objects of one store.
pub(crate) struct Unneeded<'a> {
    chain: &'a Chain,
    store: &'a Store,
    packs: Packs,
    /// Later packs do not count yet: a running reader may not know them.
    packed_until_ms: i64,
    old: OldObjects<'a>,
    /// The packs that are damaged or differ from their originals, with the reason.
    pub(crate) unsound: Vec<(Arc<Pack>, String)>,
}

/// Some of them.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) expired: Vec<ObjectInfo>,
    /// Those that a pack is said to hold, and that were not compared yet.
    pub(crate) packed: Vec<ObjectInfo>,
}

impl<'a> Unneeded<'a> {
    pub(crate) async fn list(
        chain: &'a Chain,
        store: &'a Store,
        packed_until_ms: i64,
    ) -> Result<Unneeded<'a>, ChainError> {
        let packs = chain.packs();
        let last = |epoch| {
            let due = packs
                .among(epoch, 0..u64::MAX)
                .filter(|pack| pack.range.packed_ms <= packed_until_ms);
            due.last().map_or(0, |pack| pack.range.last_number)
        };
        let old = OldObjects::list(chain, store, last).await?;
        Ok(Unneeded { chain, store, packs, packed_until_ms, old, unsound: Vec::new() })
    }

    fn pack_of(&self, item: &ObjectInfo) -> Option<&Arc<Pack>> {
        let pack = self.packs.of(self.chain.access().names().parse_log(&item.name)?)?;
        (pack.range.packed_ms <= self.packed_until_ms).then_some(pack)
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Page>, ChainError> {
        let (names, head, mut page) =
            (self.chain.access().names(), self.chain.head(), Page::default());
        let Some(items) = self.old.next().await? else { return Ok(None) };
        for item in items {
            if names.parse_log(&item.name).is_some_and(|place| head.has_expired(place)) {
                page.expired.push(item);
            } else if self.pack_of(&item).is_some() {
                page.packed.push(item);
            }
        }
        Ok(Some(page))
    }

    /// Leaves out the rest of an epoch.
    pub(crate) fn skip_epoch(&mut self, epoch: u64) {
        self.old.skip_epoch(epoch);
    }

    /// Those of a page's packed objects whose pack gives the same.
    #[crate::boxed]
    pub(crate) async fn compare(
        &mut self,
        packed: &[ObjectInfo],
    ) -> Result<Vec<ObjectInfo>, ChainError> {
        let (mut equal, mut unsound) = (Vec::new(), Vec::new());
        let id = |item: &ObjectInfo| self.pack_of(item).map(|pack| pack.id);
        for items in packed.chunk_by(|a, b| id(a) == id(b)) {
            let is_known =
                |pack: &&Arc<Pack>| self.unsound.iter().any(|(own, _)| own.id == pack.id);
            let Some(pack) = self.pack_of(&items[0]).filter(|pack| !is_known(pack)) else {
                continue;
            };
            match self.compare_with(pack, items).await {
                Ok(()) => equal.extend_from_slice(items),
                Err(error) if error.is_loss() => unsound.push((pack.clone(), error.to_string())),
                // Nothing is wrong with the pack, but its originals stay until they are compared.
                Err(error) if error.is_unavailable() => {
                    tracing::warn!(%error, "log objects stay, since they cannot be compared");
                }
                Err(error) => return Err(error),
            }
        }
        self.unsound.extend(unsound);
        Ok(equal)
    }

    /// Whether every log object of a pack can still be read under its own name.
    pub(crate) async fn has_all_originals(&self, pack: &Pack) -> Result<bool, ChainError> {
        let left =
            self.chain.access().list_log(self.store, pack.range.epoch, pack.numbers()).await?;
        if left.len() < pack.numbers().count() {
            return Ok(false);
        }
        let reads: Vec<_> = left.iter().map(|item| self.read(item)).collect();
        match futures::stream::iter(reads).buffered(AT_ONCE).try_collect::<Vec<_>>().await {
            Err(error) if error.is_unavailable() => Ok(false),
            read => Ok(read?.iter().all(Option::is_some)),
        }
    }

    async fn compare_with(&self, pack: &Arc<Pack>, items: &[ObjectInfo]) -> Result<(), ChainError> {
        let reader = PackReader::open(self.chain.access(), self.store, pack).await?;
        let packed = Vec::from_iter(pack.numbers().zip(reader.fingerprints().await?));
        let reads: Vec<_> = items.iter().map(|item| self.read(item)).collect();
        let mut reads = futures::stream::iter(reads).buffered(AT_ONCE);
        while let Some(original) = reads.try_next().await? {
            if let Some(original) = original.filter(|own| packed.binary_search(own).is_err()) {
                let detail = format!("it differs from log object {}", original.0);
                return Err(ChainError::Damaged { name: pack.name.clone(), detail });
            }
        }
        Ok(())
    }

    /// The number and the fingerprint of an original; `None`: it is damaged, so nothing is lost
    /// with it.
    async fn read(&self, item: &ObjectInfo) -> Result<Option<(u64, [u8; 32])>, ChainError> {
        let access = self.chain.access();
        let read = async {
            let place = access.names().parse_log(&item.name).unwrap_or_default();
            let Some(bytes) = self.store.get_sealed(&item.name).await? else { return Ok(None) };
            let object = access.open_log(place, bytes).await?;
            Ok(Some((place.1, fingerprint(&object, &access.log_records(&object).await?))))
        };
        read.await.or_else(|error: ChainError| if error.is_loss() { Ok(None) } else { Err(error) })
    }
}
