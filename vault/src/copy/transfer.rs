//! Copies one object between stores and verifies it at both ends.

use crate::inventory::{Item, Proof};
use crate::log::store_verified;
use crate::store::{Store, StoreError, Upload};
use aws_lc_rs::digest::{Context, SHA256};

use std::collections::BTreeMap;

const PIECE_BYTES: u64 = 4 << 20;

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

/// Whether an object exists and has this SHA-256.
pub async fn has_digest(store: &Store, name: &str, digest: &[u8]) -> Result<bool, StoreError> {
    read(store, name, digest, None).await
}

/// Reads an object piece by piece; whether it exists and has this digest.
async fn read(
    store: &Store,
    name: &str,
    digest: &[u8],
    mut into: Option<&mut Upload>,
) -> Result<bool, StoreError> {
    let Some(info) = unless_lost(store.head(name).await)? else { return Ok(false) };
    let (mut hash, mut at) = (Context::new(&SHA256), 0);
    while at < info.size_bytes {
        let end = info.size_bytes.min(at + PIECE_BYTES);
        let Some(piece) = unless_lost(store.get_range(name, at..end).await)? else {
            return Ok(false);
        };
        hash.update(&piece);
        if let Some(upload) = &mut into {
            upload.write(&piece).await?;
        }
        at = end;
    }
    Ok(hash.finish().as_ref() == digest)
}

fn unless_lost<T>(answer: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match answer {
        Err(error) if error.is_loss() => Ok(None),
        other => other.map(Some),
    }
}
