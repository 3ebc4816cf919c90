//! What a copy reads in its target before it brings the commits that forget snapshots and let packs
//! expire.
//!
//! The prune has asked [`needs`] and read the objects, but only in the source. The copy compares
//! the catalogues of both stores, and asks the same rule.

use crate::chain::{Chain, ChainError};
use crate::maintain::needs::{ContiguousPacks, Fate, needs};
use crate::proto::{CatalogueEntry, Commit, LogEpoch};
use crate::store::{ObjectInfo, Store};
use std::collections::{BTreeMap, BTreeSet};

/// The names of the objects that become the only way to a state in `target`, which has the `listed`
/// objects.
pub(super) async fn newly_needed(
    chain: &Chain,
    target: &Store,
    listed: &[ObjectInfo],
) -> Result<BTreeSet<String>, ChainError> {
    let live = chain.packs();
    let live = Vec::from_iter(live.iter().map(|pack| (pack.id, &pack.range)));
    let commits = listed.iter().filter_map(|item| chain.access().names().parse_commit(&item.name));
    let Some(copied) = commits.max().filter(|(_, number)| *number < chain.head().number) else {
        return Ok(BTreeSet::new());
    };
    if live.is_empty() {
        return Ok(BTreeSet::new());
    }
    let (head, catalogue) = match chain.catalogue_in(target, copied).await {
        Ok(read) => read,
        Err(ChainError::Store(error)) if !error.is_lost_or_unavailable() => {
            return Err(error.into());
        }
        // Without the target's head, any object may be the only way to a state.
        Err(_) => return Ok(chain.state().objects().keys().map(|id| chain.name_of(*id)).collect()),
    };
    let packs = ContiguousPacks::new(chain.head().log_epochs(), &live);
    let both = catalogue.entries().chain(chain.catalogue().entries());
    let both = BTreeMap::from_iter(both.map(|entry| (entry.number, entry)));
    let snapshots = Vec::from_iter(both.into_values().filter_map(|entry| {
        let fate = match (packs.reach(entry), chain.catalogue().get(entry.number)) {
            (true, Some(_)) => Fate::Kept,
            (true, None) => Fate::Replaced,
            (false, _) if was_continued(chain, &head, entry) => Fate::Expired,
            (false, _) => return None,
        };
        Some((entry, fate))
    }));
    let needed = needs(chain.state().objects(), &packs, &snapshots);
    Ok(needed.into_iter().map(|id| chain.name_of(id)).collect())
}

/// Whether the log of the `earlier` head reached back to a snapshot, and has expired there since.
fn was_continued(chain: &Chain, earlier: &Commit, entry: &CatalogueEntry) -> bool {
    let reaches = |epoch: &LogEpoch| {
        let first = epoch.first_number.max(1);
        let mut packs = chain.state().objects().values().flat_map(|stored| &stored.object.pack);
        // The chain knows an expired pack until it is deleted.
        let pack = packs.find(|pack| {
            pack.epoch == epoch.epoch && (pack.first_number..=pack.last_number).contains(&first)
        });
        pack.map_or(epoch.after_revision, |pack| pack.after_revision) <= entry.revision
    };
    earlier.log_epochs().iter().any(|epoch| {
        epoch.timeline_id == entry.timeline_id
            && chain.head().has_expired((epoch.epoch, epoch.first_number.max(1)))
            && reaches(epoch)
    })
}
