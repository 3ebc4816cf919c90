//! Copies one object between stores and verifies it at both ends.

use crate::chain::inventory::{Item, Proof};
use crate::data::log::store_verified;
use crate::store::digest::{read, unless_lost};
use crate::store::{Store, StoreError};
use std::collections::BTreeMap;

pub(super) enum Transferred {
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
            let Some(bytes) = unless_lost(source.get_sealed(name).await)?.flatten() else {
                return Ok(None);
            };
            store_verified(target, name, &bytes).await?;
            return Ok(Some(bytes.len() as u64));
        };
        let mut upload = target.upload(name);
        if !read(source, name, digest, Some(&mut upload)).await? {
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

pub(super) fn not_returned(target: &Store, name: &str) -> StoreError {
    StoreError::Unreachable {
        name: format!("{}/{name}", target.address()),
        detail: "it does not return what was written".to_owned(),
    }
}

/// Copies an object unless the target, which has the names `present`, has a sound one.
pub(super) async fn transfer(
    item: &Item,
    source: &Store,
    target: &Store,
    present: &BTreeMap<&str, u64>,
) -> Result<Transferred, StoreError> {
    if present.contains_key(item.name.as_str()) && item.is_sound(target).await? {
        return Ok(Transferred::Nothing);
    }
    // Twice, because the damage may have happened on the way.
    for _ in 0..2 {
        if let Some(bytes) = item.copy(source, target).await? {
            return Ok(Transferred::Bytes(bytes));
        }
    }
    Ok(if item.needed { Transferred::Unavailable(item.name.clone()) } else { Transferred::Nothing })
}
