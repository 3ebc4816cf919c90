//! Finds the snapshots in the log's window that packs make unnecessary.
//!
//! The window needs every snapshot of the last two days. Before that it needs the first of each
//! day, and each one that the packs do not lead to from the last needed one.
//!
//! A choice stands only after the prune has read what it [`needs`]. If an object cannot be read,
//! the prune chooses again without it. A whole day is thinned at once, so each pack is read once.

use super::PruneOptions;
use super::expiry::first_needed;
use super::facts::verdicts;
use crate::chain::{Chain, ChainError};
use crate::data::log::Log;
use crate::maintain::needs::{ContiguousPacks, Fate, needs};
use crate::proto::{CatalogueEntry, PackRange};
use holdfast_policies::clocks::Clocks;
use std::collections::BTreeSet;

const DAY_MS: i64 = 86_400_000;
/// Younger snapshots are all needed: they restore faster, and have their own users and roles.
const ALL_NEEDED_MS: i64 = 2 * DAY_MS;

/// Sets `options.replaced`, and adds to `options.broken`. Gives the names of the objects that
/// reading has shown to be lost or unavailable, and that nobody had reported.
pub(super) async fn thin(
    chain: &Chain,
    log: &Log,
    options: &mut PruneOptions,
    clocks: Clocks,
) -> Result<Vec<String>, ChainError> {
    let store = chain.access().store();
    let mut unreadable = BTreeSet::new();
    loop {
        // The window and the policy need other snapshots in place of these.
        options.broken.extend(chain.broken_snapshots().into_keys());
        let packs = readable_packs(chain, log);
        options.replaced = replaced_by_packs(chain, &packs, options, clocks).await?;
        let snapshots = fates(chain, &packs, options, clocks);
        let known = unreadable.len();
        for id in needs(chain.state().objects(), &packs, &snapshots) {
            let name = chain.name_of(id);
            let condition =
                store.verify(&name, &chain.state().objects()[&id].object.sha256).await?;
            let Some(reason) = condition.fault() else { continue };
            if let Some(pack) = log.packs().iter().find(|pack| pack.id == id) {
                log.lose_pack(pack, reason.to_owned());
            }
            unreadable.insert(id);
        }
        if unreadable.len() == known {
            return Ok(store.damage().unreported());
        }
    }
}

/// All snapshots by number, with the forgotten ones of the precautions.
fn entries<'a>(chain: &'a Chain, options: &'a PruneOptions) -> Vec<&'a CatalogueEntry> {
    let mut all = Vec::from_iter(chain.catalogue().entries().chain(&options.precautions.forgotten));
    all.sort_by_key(|entry| entry.number);
    all
}

/// What the prune does to the snapshots that the log continues.
fn fates<'a>(
    chain: &'a Chain,
    packs: &ContiguousPacks<'_>,
    options: &'a PruneOptions,
    clocks: Clocks,
) -> Vec<(&'a CatalogueEntry, Fate)> {
    let Some(first) = first_needed(chain, options, clocks.now_ms()) else { return Vec::new() };
    let fate = |entry: &'a CatalogueEntry| {
        let number = entry.number;
        let fate = match number {
            _ if options.replaced.contains(&number) => Fate::Replaced,
            _ if options.broken.contains(&number) => return None,
            _ if chain.catalogue().get(number).is_none() => return None,
            _ if number >= first => Fate::Kept,
            _ if packs.reach(entry) => Fate::Expired,
            _ => return None,
        };
        Some((entry, fate))
    };
    entries(chain, options).into_iter().filter_map(fate).collect()
}

/// The snapshots that packs replace, including those that an earlier prune has forgotten.
async fn replaced_by_packs(
    chain: &Chain,
    packs: &ContiguousPacks<'_>,
    options: &PruneOptions,
    clocks: Clocks,
) -> Result<BTreeSet<u64>, ChainError> {
    let (head, now_ms, mut replaced) = (chain.head(), clocks.now_ms(), BTreeSet::new());
    let Some(first) = first_needed(chain, options, now_ms).filter(|_| head.packs_log) else {
        return Ok(replaced);
    };
    let mut entries = entries(chain, options);
    let first_unthinned_day = now_ms.saturating_sub(ALL_NEEDED_MS).div_euclid(DAY_MS);
    entries.retain(|entry| {
        entry.number >= first && entry.time_ms.div_euclid(DAY_MS) < first_unthinned_day
    });
    if entries.len() < 2 {
        return Ok(replaced);
    }
    let retained = retained(chain, options, clocks);
    let mut base = None::<&CatalogueEntry>;
    for entry in entries {
        let leading = base.filter(|base| {
            base.time_ms.div_euclid(DAY_MS) == entry.time_ms.div_euclid(DAY_MS)
                && !head.has_failed_audit(&base.timeline_id, base.revision, entry.revision)
        });
        match leading.and_then(|base| packs.between(base, entry)) {
            Some(_) if retained.contains(&entry.number) => {}
            Some([.., (_, last)]) if was_compared(chain, last).await? => {
                replaced.insert(entry.number);
            }
            _ if options.broken.contains(&entry.number) || entry.contested => {}
            _ => base = chain.catalogue().get(entry.number).or(base),
        }
    }
    Ok(replaced)
}

/// The snapshots that stay even without the window.
fn retained(chain: &Chain, options: &PruneOptions, clocks: Clocks) -> BTreeSet<u64> {
    let options = PruneOptions { replaced: chain.catalogue().numbers(), ..options.clone() };
    let verdicts = verdicts(chain, &options, clocks);
    verdicts.iter().filter(|verdict| verdict.is_kept()).map(|verdict| verdict.number).collect()
}

/// A prune deletes the originals, oldest first, once it has compared them.
async fn was_compared(chain: &Chain, pack: &PackRange) -> Result<bool, ChainError> {
    let last = chain.access().names().log(pack.epoch, pack.last_number);
    Ok(!chain.access().store().exists(&last).await?)
}

/// The packs that are not known to be lost or unavailable.
fn readable_packs<'p>(chain: &'p Chain, log: &'p Log) -> ContiguousPacks<'p> {
    let lost = log.lost_packs();
    let readable = log
        .packs()
        .iter()
        .filter(|pack| !lost.contains_key(&pack.name) && log.has_data_key(pack.range.epoch));
    let readable = Vec::from_iter(readable.map(|pack| (pack.id, &pack.range)));
    ContiguousPacks::new(chain.head().log_epochs(), &readable)
}
