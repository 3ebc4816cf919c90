//! Reads back what a backup stored, before the snapshot counts as good.
//!
//! For each snapshot since a given commit, the body and all indexes are opened from the store's own
//! bytes (L2), bound to the commit by their digests. Every segment that was added since then must
//! have the length and the SHA-256 that the body records (L1). The oldest snapshot is read first,
//! so an error means that all earlier ones are verified. Memory: a piece of [`PIECE_BYTES`]
//! for each of the segments that are read at the same time.

use crate::stop::Stop;
use aws_lc_rs::digest::{Context, SHA256};
use futures::{StreamExt, TryStreamExt};
use holdfast_vault::StoreError;
use holdfast_vault::format::ObjectId;
use holdfast_vault::proto::{ObjectKind, ObjectRef};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::vault::Vault;
use std::collections::BTreeSet;
use tokio::task::JoinError;

/// Bytes that are read at once.
pub const PIECE_BYTES: u64 = 4 << 20;

/// Segments that are read and hashed at the same time.
const AT_ONCE: usize = 2;

/// Why a snapshot could not be verified.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The body or an index cannot be read.
    #[error("snapshot {number} cannot be read back: {source}")]
    Snapshot {
        /// The snapshot's number.
        number: u64,
        /// The error.
        source: SnapshotError,
    },
    /// The store does not return an object.
    #[error("snapshot {number}: {source}")]
    Store {
        /// The snapshot's number.
        number: u64,
        /// The error.
        source: StoreError,
    },
    /// An object's bytes differ from those that were sent.
    #[error(
        "snapshot {number}: {name} has other bytes in the store than were sent; run `holdfast \
         vault check`, and check the store's disks"
    )]
    Changed {
        /// The snapshot's number.
        number: u64,
        /// The object.
        name: String,
    },
    /// The backup was stopped.
    #[error("the backup was stopped")]
    Stopped,
}

impl VerifyError {
    /// The snapshot that is damaged; `None`: not known.
    pub(crate) fn damaged_snapshot(&self) -> Option<u64> {
        match self {
            VerifyError::Snapshot { number, .. } | VerifyError::Changed { number, .. } => {
                Some(*number)
            }
            VerifyError::Store { number, source } => {
                source.is_lost_or_unavailable().then_some(*number)
            }
            VerifyError::Stopped => None,
        }
    }
}

/// Verifies everything that was stored since commit `from`. Gives the number of bytes read.
///
/// # Errors
/// See [`VerifyError`].
pub async fn verify(vault: &mut Vault, from: u64, stop: &Stop) -> Result<u64, VerifyError> {
    let numbers = vault.chain().catalogue().numbers();
    let (mut read_bytes, mut seen) = (0, BTreeSet::new());
    for number in numbers.range(from..).copied() {
        let reader = vault.reader(number).await;
        let reader = reader.map_err(|source| VerifyError::Snapshot { number, source })?;
        let mut checks = Vec::new();
        for segment in &reader.body().segments {
            let Some(object) = &segment.object else { continue };
            let Ok(id) = ObjectId::from_bytes(&object.object_id) else { continue };
            let extant = vault.chain().state().objects().get(&id);
            if extant.is_none_or(|extant| extant.added < from) || !seen.insert(id) {
                continue;
            }
            let name = vault.access().names().object(object.kind(), id);
            let vault = &*vault;
            checks.push(async move { object_digest(vault, number, &name, object, stop).await });
        }
        let mut checks = futures::stream::iter(checks).buffered(AT_ONCE);
        while let Some(bytes) = checks.try_next().await? {
            read_bytes += bytes;
        }
    }
    Ok(read_bytes)
}

/// Reads all objects that the next snapshot may use again. Gives those that are lost or damaged.
///
/// # Errors
/// The store has failed.
pub async fn damaged_objects(vault: &Vault) -> Result<BTreeSet<ObjectId>, VerifyError> {
    let number = vault.chain().catalogue().latest().map_or(0, |latest| latest.number);
    let mut damaged = BTreeSet::new();
    for (id, live) in vault.chain().state().live() {
        let kind @ (ObjectKind::Segment | ObjectKind::Spill) = live.object.kind() else { continue };
        let name = vault.access().names().object(kind, *id);
        match object_digest(vault, number, &name, &live.object, &Stop::default()).await {
            Err(error) if error.damaged_snapshot().is_some() => _ = damaged.insert(*id),
            read => _ = read?,
        }
    }
    Ok(damaged)
}

async fn object_digest(
    vault: &Vault,
    number: u64,
    name: &str,
    object: &ObjectRef,
    stop: &Stop,
) -> Result<u64, VerifyError> {
    let store = vault.store();
    let failed = |source| VerifyError::Store { number, source };
    let changed = || VerifyError::Changed { number, name: name.to_owned() };
    if store.head(name).await.map_err(failed)?.size_bytes != object.size_bytes {
        return Err(changed());
    }
    let mut hash = Context::new(&SHA256);
    let mut at = 0;
    while at < object.size_bytes {
        if stop.is_set() {
            return Err(VerifyError::Stopped);
        }
        let end = (at + PIECE_BYTES).min(object.size_bytes);
        let piece = store.get_range(name, at..end).await.map_err(failed)?;
        let hashed = holdfast_vault::blocking::run(move || {
            hash.update(&piece);
            hash
        });
        hash = match hashed.await.map_err(JoinError::try_into_panic) {
            Ok(hash) => hash,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_cancelled)) => return Err(VerifyError::Stopped),
        };
        at = end;
    }
    if hash.finish().as_ref() == object.sha256 { Ok(at) } else { Err(changed()) }
}
