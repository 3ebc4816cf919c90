//! Copies a snapshot from the vault into a rebuild or an export.
//!
//! The result is valid only after the reader has verified the whole snapshot. The reader's threads
//! fetch and decrypt ahead; this thread writes.

use holdfast_core::buckets::{KEY, LEASE, Lease, SmallBuckets};
use holdfast_core::compaction::ScanError;
use holdfast_policies::outcome::Noted;
use holdfast_vault::chain::Chain;
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::{ReadOptions, SnapshotError, SnapshotReader};

use crate::database::export::{Export, ExportError, Exported};
use crate::database::rebuild::RebuildError;
use crate::read::select::{Candidate, SelectError, Selected, Selector, select_from};
use crate::read::state::StateReader;
use crate::support::origin::Origin;

/// A snapshot that could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// Reading from the vault failed.
    #[error(transparent)]
    Snapshot(Box<SnapshotError>),
    /// Rebuilding the database failed.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// There are too many records.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// Writing the export failed.
    #[error(transparent)]
    Export(#[from] ExportError),
    /// One of the small buckets has the name of the streamed one.
    #[error("snapshot {number} contains the bucket `key` twice: do not restore it")]
    KeyTwice {
        /// The snapshot.
        number: u64,
    },
    /// The writing thread panicked.
    #[error("internal error: the writing thread failed: {0}")]
    Thread(String),
}

impl From<SnapshotError> for FetchError {
    fn from(error: SnapshotError) -> Self {
        FetchError::Snapshot(Box::new(error))
    }
}

/// The parts of a catalogue entry that a selection needs.
pub fn candidate(entry: &CatalogueEntry) -> Candidate {
    Candidate {
        number: entry.number,
        timeline: <[u8; 16]>::try_from(&entry.timeline_id[..]).unwrap_or_default(),
        revision: entry.revision,
        compact_revision: entry.compact_revision,
        taken_ms: entry.moment_ms(),
        proven_level: entry.proven_level.checked_sub(1),
        contested: entry.contested,
    }
}

/// Selects one of the snapshots in a chain's head, using the vault's clock.
///
/// # Errors
/// See [`SelectError`].
pub fn select_in(chain: &Chain, selector: Selector) -> Result<Noted<Selected>, SelectError> {
    let candidates: Vec<Candidate> = chain.catalogue().entries().map(candidate).collect();
    select_from(Origin::of(chain), &candidates, selector, chain.access().clock().now_ms())
}

/// Reads all buckets of a snapshot except `key`, with the leases at the end of its log.
///
/// # Errors
/// Missing or damaged objects, missing keys.
pub async fn small_buckets(reader: &SnapshotReader) -> Result<SmallBuckets, FetchError> {
    let mut small = SmallBuckets::default();
    for bucket in reader.buckets() {
        if bucket.name == KEY {
            return Err(FetchError::KeyTwice { number: reader.entry().number });
        }
        small.create(&bucket.name);
        for entry in reader.bucket(bucket).await? {
            small.put(&bucket.name, &entry.key, entry.value.to_vec());
        }
    }
    if let Some(tail) = reader.tail() {
        let leases = small.create(LEASE);
        if tail.has_all_leases {
            leases.clear();
        }
        for logged in tail.leases.values() {
            let lease =
                Lease { id: logged.id, ttl_seconds: logged.ttl_seconds, remaining_ttl_seconds: 0 };
            leases.insert(Lease::bucket_key(lease.id).to_vec(), lease.to_bytes());
        }
    }
    Ok(small)
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: From<FetchError> + Send + 'static,
{
    match holdfast_vault::blocking::run(work).await {
        Ok(done) => done,
        Err(error) => Err(FetchError::Thread(error.to_string()).into()),
    }
}

/// Writes a snapshot to an unencrypted file for `etcdutl`; see [`crate::database::export`].
///
/// # Errors
/// See [`FetchError`]; no file is left behind.
pub async fn export(
    state: &StateReader,
    to: &std::path::Path,
    bump_to: Option<i64>,
) -> Result<Exported, FetchError> {
    let begun = Export::begin(to, state.small_buckets().await?, state.trim_to)?;
    finish_export(state, begun.for_new_cluster(bump_to)).await
}

/// Copies the records into an export that has begun.
pub(crate) async fn finish_export(
    state: &StateReader,
    mut export: Export,
) -> Result<Exported, FetchError> {
    let records = state.records(ReadOptions::default());
    blocking(move || {
        records.copy_to(&mut export)?;
        Ok(export.finish()?)
    })
    .await
}

/// Writes a snapshot to a stream once it is complete; until then it is in an unnamed file in
/// `folder`.
///
/// # Errors
/// See [`FetchError`].
pub async fn export_into(
    state: &StateReader,
    folder: &std::path::Path,
    mut out: std::fs::File,
    bump_to: Option<i64>,
) -> Result<Exported, FetchError> {
    let mut export = Export::begin_stream(folder, state.small_buckets().await?, state.trim_to)?
        .for_new_cluster(bump_to);
    let records = state.records(ReadOptions::default());
    blocking(move || {
        records.copy_to(&mut export)?;
        Ok(export.finish_into(&mut out)?)
    })
    .await
}
