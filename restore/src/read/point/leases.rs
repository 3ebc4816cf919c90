//! Finds in the snapshots the TTLs that the revision log lacks, because etcd gave no answer in time.

use holdfast_core::buckets::{LEASE, Lease};
use holdfast_vault::chain::Chain;
use holdfast_vault::log::LogTail;
use holdfast_vault::proto::{CatalogueEntry, LogLease};
use holdfast_vault::snapshot::SnapshotReader;

use crate::read::fetch::{FetchError, small_buckets};
use crate::support::text;

/// The most leases that a note names.
const MOST_NAMED: usize = 8;

/// Asks the snapshot that `tail` begins at, and the first one after its end. A lease that the later
/// one lacks has ended. A snapshot that cannot be read tells nothing.
pub(super) async fn answer_from_snapshots(
    tail: &mut LogTail,
    chain: &Chain,
    base: &CatalogueEntry,
) {
    let is_later = |entry: &&CatalogueEntry| {
        entry.lineage_id == base.lineage_id && entry.revision >= tail.through
    };
    let later = chain.catalogue().entries().filter(is_later).min_by_key(|entry| entry.revision);
    for entry in [base].into_iter().chain(later) {
        if tail.unanswered_leases().next().is_none() {
            return;
        }
        let Ok(stored) = leases_of(chain, entry.number).await else { continue };
        for Lease { id, ttl_seconds, .. } in stored {
            if let Some(lease) = tail.leases.get_mut(&id).filter(|lease| lease.is_unanswered) {
                *lease = LogLease { ttl_seconds, is_unanswered: false, ..*lease };
            }
        }
        tail.leases.retain(|_, lease| !lease.is_unanswered || lease.revision > entry.revision);
    }
}

async fn leases_of(chain: &Chain, number: u64) -> Result<Vec<Lease>, FetchError> {
    let small = small_buckets(&SnapshotReader::open(&mut chain.clone(), number).await?).await?;
    Ok(small.entries(LEASE).filter_map(|(_, value)| Lease::decode(value).ok()).collect())
}

/// The note about leases whose TTL nothing in the vault knows.
pub(super) fn note(tail: &LogTail) -> Option<String> {
    let stand_in = tail.unanswered_leases().next()?.ttl_seconds;
    let ids = tail.unanswered_leases().take(MOST_NAMED).map(|lease| format!("{:x}", lease.id));
    Some(format!(
        "etcd never told the TTL of {} ({}), so a restore grants {stand_in} s",
        text::count(tail.unanswered_leases().count(), "lease"),
        Vec::from_iter(ids).join(", ")
    ))
}
