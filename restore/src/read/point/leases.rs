//! Finds in the snapshots the TTLs that the revision log lacks, because etcd answered too late.

use holdfast_core::buckets::{LEASE, Lease};
use holdfast_vault::chain::Chain;
use holdfast_vault::log::{LogTail, STAND_IN_TTL_SECONDS};
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::SnapshotReader;

use crate::read::fetch::{FetchError, small_buckets};
use crate::support::text;

/// The most leases that a note names.
const MOST_NAMED: usize = 8;

/// Asks the first snapshot after the end of `tail`. The one that `tail` begins at may know an
/// earlier grant of the same id, so it only improves a guess. An unreadable snapshot tells nothing.
pub(super) async fn answer_from_snapshots(
    tail: &mut LogTail,
    chain: &Chain,
    base: &CatalogueEntry,
) {
    let is_later = |entry: &&CatalogueEntry| {
        entry.timeline_id == base.timeline_id && entry.revision >= tail.through
    };
    let later = chain.catalogue().entries().filter(is_later).min_by_key(|entry| entry.revision);
    if tail.unanswered_leases().next().is_none() {
        return;
    }
    for earlier in leases_of(chain, base.number).await.unwrap_or_default() {
        if let Some(lease) = tail.leases.get_mut(&earlier.id)
            && lease.is_unanswered
            && lease.ttl_seconds == STAND_IN_TTL_SECONDS
        {
            lease.ttl_seconds = earlier.ttl_seconds;
        }
    }
    if let Some(later) = later
        && let Ok(stored) = leases_of(chain, later.number).await
    {
        stored.iter().for_each(|it| tail.answer_lease(it.id, it.ttl_seconds, later.revision));
        tail.end_unanswered_leases(later.revision, |_| false);
    }
}

async fn leases_of(chain: &Chain, number: u64) -> Result<Vec<Lease>, FetchError> {
    let small = small_buckets(&SnapshotReader::open(&mut chain.clone(), number).await?).await?;
    Ok(small.entries(LEASE).filter_map(|(_, value)| Lease::decode(value).ok()).collect())
}

/// The note about leases whose TTL is a guess.
pub fn note_on_leases(tail: &LogTail) -> Option<String> {
    let named = tail.unanswered_leases().take(MOST_NAMED);
    let named = Vec::from_iter(named.map(|it| format!("{:x} gets {} s", it.id, it.ttl_seconds)));
    let count = text::count(tail.unanswered_leases().count(), "lease");
    (!named.is_empty()).then(|| format!("etcd never told the TTL of {count}: {}", named.join(", ")))
}
