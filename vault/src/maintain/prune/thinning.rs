//! Finds the snapshots in the log's window that packs make unnecessary.
//!
//! The window needs every snapshot of the last two days. Before that it needs the first of each
//! day, and each one that the packs do not lead to from the last needed one.
//!
//! A snapshot goes only after its replacement was read: the packs that lead to it, and what it does
//! not share with the snapshot before them. A whole day is thinned at once, so each is read once.
//! Likewise, packs expire only after the snapshot was read at which the window then begins.

use super::PruneOptions;
use super::expiry::first_needed;
use super::facts::verdicts;
use crate::chain::{Chain, ChainError};
use crate::data::log::{Log, Pack};
use crate::data::restorable::unshared_objects;
use crate::format::ObjectId;
use crate::proto::CatalogueEntry;
use crate::store::digest::has_digest;
use holdfast_policies::clocks::Clocks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const DAY_MS: i64 = 86_400_000;
/// Younger snapshots are all needed: they restore faster, and have their own users and roles.
const ALL_NEEDED_MS: i64 = 2 * DAY_MS;

/// Packs of one epoch that follow each other without a gap.
struct Row<'p> {
    lineage: &'p [u8],
    packs: Vec<&'p Arc<Pack>>,
}

impl<'p> Row<'p> {
    /// The packs that lead from `base` to `entry`, at least one; `None`: this row does not.
    fn between(&self, base: &CatalogueEntry, entry: &CatalogueEntry) -> Option<&[&'p Arc<Pack>]> {
        let is_own = base.lineage_id == self.lineage
            && entry.lineage_id == self.lineage
            && (self.packs[0].range.after_revision..=entry.revision).contains(&base.revision);
        let with = |revision: i64| {
            self.packs.partition_point(|pack| pack.range.through_revision < revision)
        };
        let last = with(entry.revision);
        self.packs.get(with(base.revision + 1).min(last)..=last).filter(|_| is_own)
    }
}

/// Reads each object once.
struct Verifier<'a> {
    chain: &'a Chain,
    sound: BTreeSet<ObjectId>,
    /// With their names.
    damaged: BTreeMap<ObjectId, String>,
}

impl Verifier<'_> {
    /// Stops at the first one that is damaged.
    async fn are_sound(&mut self, ids: Vec<ObjectId>) -> Result<bool, ChainError> {
        if ids.iter().any(|id| self.damaged.contains_key(id)) {
            return Ok(false);
        }
        let access = self.chain.access();
        for id in ids {
            let object = &self.chain.state().objects()[&id].object;
            let name = access.names().object(object.kind(), id);
            if !self.sound.contains(&id)
                && !has_digest(access.store(), &name, &object.sha256).await?
            {
                self.damaged.insert(id, name);
                return Ok(false);
            }
            self.sound.insert(id);
        }
        Ok(true)
    }

    /// The snapshots that need a damaged object.
    fn broken(&self) -> BTreeSet<u64> {
        let (objects, mut numbers) =
            (self.chain.state().objects(), self.chain.catalogue().numbers());
        numbers.retain(|number| self.damaged.keys().any(|id| objects[id].is_needed_by(*number)));
        numbers
    }
}

/// Sets `options.replaced`, and adds to `options.broken`. Gives the names of the damaged objects
/// that were not known before.
pub(super) async fn thin(
    chain: &Chain,
    log: &Log,
    options: &mut PruneOptions,
    clocks: Clocks,
) -> Result<Vec<String>, ChainError> {
    let mut verifier = Verifier { chain, sound: BTreeSet::new(), damaged: BTreeMap::new() };
    loop {
        verifier.are_sound(new_at_window_start(chain, log, options, clocks)).await?;
        options.replaced = replaced_by_packs(chain, log, options, clocks, &mut verifier).await?;
        let broken = verifier.broken();
        if broken.is_subset(&options.broken) {
            return Ok(verifier.damaged.into_values().collect());
        }
        // The window and the policy need other snapshots in place of these.
        options.broken.extend(broken);
    }
}

/// The objects of the window's first snapshot that were not needed while the packs before it led to
/// its state.
fn new_at_window_start(
    chain: &Chain,
    log: &Log,
    options: &PruneOptions,
    clocks: Clocks,
) -> Vec<ObjectId> {
    let first = first_needed(chain, options, clocks.now_ms());
    let Some(first) = first.and_then(|number| chain.catalogue().get(number)) else {
        return Vec::new();
    };
    let rows = rows(chain, log);
    let previous = chain.catalogue().entries().find(|entry| {
        let is_in = |row: &Row<'_>| {
            row.lineage == entry.lineage_id && row.packs[0].range.after_revision <= entry.revision
        };
        entry.lineage_id == first.lineage_id
            && entry.revision < first.revision
            && !options.broken.contains(&entry.number)
            && rows.iter().any(is_in)
    });
    previous.map_or(Vec::new(), |previous| unshared_objects(chain, first.number, previous.number))
}

/// The numbers of the unnecessary snapshots, also among the forgotten ones of the precautions.
async fn replaced_by_packs(
    chain: &Chain,
    log: &Log,
    options: &PruneOptions,
    clocks: Clocks,
    verifier: &mut Verifier<'_>,
) -> Result<BTreeSet<u64>, ChainError> {
    let (head, now_ms, mut replaced) = (chain.head(), clocks.now_ms(), BTreeSet::new());
    let Some(first) = first_needed(chain, options, now_ms).filter(|_| head.packs_log) else {
        return Ok(replaced);
    };
    let mut entries =
        Vec::from_iter(chain.catalogue().entries().chain(&options.precautions.forgotten));
    let first_unthinned_day = now_ms.saturating_sub(ALL_NEEDED_MS).div_euclid(DAY_MS);
    entries.retain(|entry| {
        entry.number >= first && entry.time_ms.div_euclid(DAY_MS) < first_unthinned_day
    });
    entries.sort_by_key(|entry| entry.number);
    if entries.len() < 2 {
        return Ok(replaced);
    }
    log.reread_packs(&options.suspects).await?;
    let retained = retained(chain, options, clocks);
    let (rows, mut base) = (rows(chain, log), None::<&CatalogueEntry>);
    for entry in entries {
        let leading = base.filter(|base| {
            base.time_ms.div_euclid(DAY_MS) == entry.time_ms.div_euclid(DAY_MS)
                && !head.has_failed_audit(&base.lineage_id, base.revision, entry.revision)
        });
        let packs = leading.and_then(|base| rows.iter().find_map(|row| row.between(base, entry)));
        match leading.zip(packs) {
            Some(_) if retained.contains(&entry.number) => {}
            Some((base, packs @ [.., last]))
                if was_compared(chain, last).await?
                    && verifier.are_sound(replacement(chain, base, packs, entry)).await? =>
            {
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

/// The objects that take the place of `entry`.
fn replacement(
    chain: &Chain,
    base: &CatalogueEntry,
    packs: &[&Arc<Pack>],
    entry: &CatalogueEntry,
) -> Vec<ObjectId> {
    let of_base = unshared_objects(chain, base.number, entry.number);
    packs.iter().rev().map(|pack| pack.id).chain(of_base).collect()
}

/// A prune deletes the originals, oldest first, once it has compared them.
async fn was_compared(chain: &Chain, pack: &Pack) -> Result<bool, ChainError> {
    let (epoch, number) = pack.last();
    Ok(!chain.access().store().exists(&chain.access().names().log(epoch, number)).await?)
}

fn rows<'p>(chain: &'p Chain, log: &'p Log) -> Vec<Row<'p>> {
    let lost = log.lost_packs();
    let is_sound =
        |pack: &&Arc<Pack>| !lost.contains_key(&pack.name) && log.has_seed(pack.range.epoch);
    let sound = Vec::from_iter(log.packs().iter().filter(is_sound));
    let rows = sound.chunk_by(|a, b| {
        (a.range.epoch, a.numbers().end, a.range.through_revision)
            == (b.range.epoch, b.numbers().start, b.range.after_revision)
    });
    let row = |packs: &[&'p Arc<Pack>]| {
        let epoch =
            chain.head().log_epochs().iter().find(|one| one.epoch == packs[0].range.epoch)?;
        Some(Row { lineage: &epoch.lineage_id, packs: packs.to_vec() })
    };
    rows.filter_map(row).collect()
}
