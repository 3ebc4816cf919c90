//! Copies objects between stores and verifies them at both ends.

use super::CopyReport;
use crate::chain::inventory::{Item, Proof};
use crate::data::log::store_verified;
use crate::store::digest::{read, unless_lost};
use crate::store::{ObjectInfo, Store, StoreError};
use futures::StreamExt;
use std::collections::BTreeMap;

/// Two stores.
pub(super) struct Transfer<'a> {
    pub(super) source: &'a Store,
    pub(super) target: &'a Store,
    /// Whether an object in the target is read, even if it has the right length.
    pub(super) is_doubted: &'a dyn Fn(&String) -> bool,
}

impl Transfer<'_> {
    /// Copies the items that are not among the target's `listed` objects, or are damaged or
    /// unavailable there.
    pub(super) async fn all(
        &self,
        items: &[Item],
        listed: &[ObjectInfo],
        at_once: usize,
        report: &mut CopyReport,
    ) -> Result<(), StoreError> {
        let present = BTreeMap::from_iter(listed.iter().map(|item| (&*item.name, item.size_bytes)));
        let needed = items.iter().filter(|item| item.needed && item.is_in(&present));
        let needed = needed.map(|item| item.name.clone()).collect();
        let unavailable = self.target.unavailable(needed).await?;
        let wanted = items.iter().filter(|item| {
            !item.is_in(&present)
                || (self.is_doubted)(&item.name)
                || unavailable.contains_key(&item.name)
        });
        let copies = wanted.map(|item| transfer(item, self.source, self.target, &present));
        let mut copies = futures::stream::iter(copies).buffered(at_once);
        while let Some(transferred) = copies.next().await {
            match transferred? {
                Transferred::Nothing => {}
                Transferred::Bytes(bytes) => {
                    report.copied += 1;
                    report.copied_bytes += bytes;
                }
                Transferred::Unavailable(name) => report.unavailable.push(name),
            }
        }
        Ok(())
    }
}

enum Transferred {
    Nothing,
    Bytes(u64),
    Unavailable(String),
}

impl Item {
    /// Whether a store with these names and lengths seems to have it.
    pub(super) fn is_in(&self, present: &BTreeMap<&str, u64>) -> bool {
        present
            .get(self.name.as_str())
            .is_some_and(|size| self.size_bytes.map_or(*size > 0, |own| own == *size))
    }

    pub(crate) async fn is_sound(&self, store: &Store) -> Result<bool, StoreError> {
        Ok(match &self.proof {
            Proof::Digest(digest) => read(store, &self.name, digest, None).await?,
            Proof::Trailer => unless_lost(store.get_sealed(&self.name).await)?.flatten().is_some(),
        })
    }

    /// The bytes that were written; `None`: the source has no sound object.
    async fn copy(&self, source: &Store, target: &Store) -> Result<Option<u64>, StoreError> {
        let name = &self.name;
        let Proof::Digest(digest) = &self.proof else {
            let read = unless_unavailable(source.get_sealed(name).await);
            let Some(bytes) = unless_lost(read)?.flatten() else {
                return Ok(None);
            };
            store_verified(target, name, &bytes).await?;
            return Ok(Some(bytes.len() as u64));
        };
        let mut upload = target.upload(name);
        if !unless_unavailable(read(source, name, digest, Some(&mut upload)).await)? {
            upload.abort().await;
            return Ok(None);
        }
        let written = upload.written();
        upload.finish().await?;
        if self.is_sound(target).await? {
            return Ok(Some(written));
        }
        // Otherwise the next copy would take the name for a sound object.
        target.delete(name).await?;
        Err(not_returned(target, name))
    }
}

/// Gives `None` or `false` for an object that the store does not return.
pub(super) fn unless_unavailable<T: Default>(read: Result<T, StoreError>) -> Result<T, StoreError> {
    read.or_else(|error| if error.is_unavailable() { Ok(T::default()) } else { Err(error) })
}

pub(super) fn not_returned(target: &Store, name: &str) -> StoreError {
    StoreError::Unreachable {
        name: format!("{}/{name}", target.address()),
        detail: "it does not return what was written".to_owned(),
    }
}

/// Copies an object unless the target, which has the names `present`, has a sound one.
async fn transfer(
    item: &Item,
    source: &Store,
    target: &Store,
    present: &BTreeMap<&str, u64>,
) -> Result<Transferred, StoreError> {
    if present.contains_key(item.name.as_str()) && unless_unavailable(item.is_sound(target).await)?
    {
        target.damage().clear(&item.name);
        return Ok(Transferred::Nothing);
    }
    // Twice, because the damage may have happened on the way.
    for _ in 0..2 {
        if let Some(bytes) = item.copy(source, target).await? {
            target.damage().clear(&item.name);
            return Ok(Transferred::Bytes(bytes));
        }
    }
    Ok(if item.needed { Transferred::Unavailable(item.name.clone()) } else { Transferred::Nothing })
}
