//! Compares a stored object with its SHA-256, without holding it in memory.

use super::{Store, StoreError, Upload};
use aws_lc_rs::digest::{Context, SHA256};

const PIECE_BYTES: u64 = 4 << 20;

/// Whether an object exists and has this SHA-256.
pub(crate) async fn has_digest(
    store: &Store,
    name: &str,
    digest: &[u8],
) -> Result<bool, StoreError> {
    read(store, name, digest, None).await
}

/// Reads an object piece by piece; whether it exists and has this digest.
pub(crate) async fn read(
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

pub(crate) fn unless_lost<T>(answer: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match answer {
        Err(error) if error.is_loss() => Ok(None),
        other => other.map(Some),
    }
}
